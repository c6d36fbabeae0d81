//! The IPFS proxy of a lower Go cluster as the daemon.
//!
//! That proxy lists its pinset, whether or not any daemon has the content, and it does not know who
//! needs a pin. So a listed pin has the status `pinned`, but is evidence of a replica only if the
//! proxy's daemon has pinned it and its whole DAG has been read offline. This peer unpins only what
//! it has recorded as its own.
//!
//! Two upper peers can use the same lower cluster, and then share its one pin for each CID. The
//! proxy does not say which cluster it belongs to, so a peer pins a marker there before others rely
//! on its replicas, and they look for that marker.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin, parse_cid};
use ipld::names::IDENTITY;
use multihash::Multihash;
use parking_lot::Mutex;
use store::pin_ownership::{self, Ownership};
use store::{Kv, KvWrite, Table, kv, meta};
use tokio::time::Instant;
use tracing::warn;

use super::json::{self, Documents, Text};
use super::request::Limit;
use super::{Client, Error, IpfsPinStatus};

/// The daemon's pins are listed again after this multiple of the time that the last listing took,
/// at the earliest.
const IDLE_FACTOR: u32 = 10;
/// How long a listing shows that the daemon has a pin, so that the reads after it need no other.
const LISTED_PIN_LIFETIME: Duration = Duration::from_secs(1);
/// Maximum time for which the daemon may read one pin while it lists them.
const LISTING_TIMEOUT: Duration = Duration::from_hours(24);
/// Time that a new marker is given to reach the other peers of the lower cluster.
const MARKER_DELAY: Duration = Duration::from_secs(10);

json::object! {
    /// One line of a `pin/verify` response.
    VerifyLine {
        cid: Text<'a> = "Cid",
    }
}

/// The recursive pins of the daemon behind the proxy.
struct DaemonPins {
    hashes: HashSet<u64>,
    listed_at: Instant,
    took: Duration,
}

/// What this peer knows about the pins of a lower Go cluster.
#[derive(Default)]
pub(super) struct GoCluster {
    /// The database with the pins that this peer has made or read. Without one, all pins count as
    /// its own.
    ledger: OnceLock<Arc<dyn Kv>>,
    is_trusted: AtomicBool,
    hasher: RandomState,
    /// The hashes of the CIDs whose DAGs have been read. The lock is never held across an await.
    observed: Mutex<HashSet<u64>>,
    /// The lock is never held across an await.
    daemon_pins: Mutex<Option<DaemonPins>>,
    /// When this peer last found its marker missing. The lock is never held across an await.
    unmarked_at: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for GoCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GoCluster").finish_non_exhaustive()
    }
}

impl GoCluster {
    /// Returns whether the listing of a pin may be taken for its content.
    pub(super) fn has_evidence(&self, cid: &Cid) -> bool {
        self.is_trusted.load(Ordering::Relaxed)
            || self.observed.lock().contains(&self.hasher.hash_one(cid))
    }

    /// Records whether a pin has been read, so that a restart does not cause another read.
    pub(super) async fn set_observed(&self, cid: &Cid, is_whole: bool) -> Result<(), Error> {
        let hash = self.hasher.hash_one(cid);
        let has_changed = if is_whole {
            self.observed.lock().insert(hash)
        } else {
            self.observed.lock().remove(&hash)
        };
        if !has_changed {
            return Ok(());
        }

        let row = [meta::LOWER_OBSERVED_PREFIX, &cid.to_bytes()].concat();
        self.write(move |t| {
            if is_whole {
                t.put(Table::Meta, &row, b"")
            } else {
                t.delete(Table::Meta, &row).map(drop)
            }
        })
        .await
    }

    /// Performs blocking I/O.
    fn load_observed(&self, db: &dyn Kv) -> Result<(), store::Error> {
        let prefix = meta::LOWER_OBSERVED_PREFIX;
        let mut observed = self.observed.lock();

        kv::read(db, |view| {
            view.scan(Table::Meta, prefix, None, &mut |row, _| {
                let cid = row.strip_prefix(prefix).map(Cid::try_from);
                if let Some(Ok(cid)) = cid {
                    observed.insert(self.hasher.hash_one(cid));
                }
                ControlFlow::Continue(())
            })
        })
    }

    async fn write(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<(), Error> {
        let Some(db) = self.ledger.get() else {
            return Ok(());
        };

        kv::write_async(db, job).await.map_err(ledger_error)
    }
}

fn row_of(cid: &Cid) -> Vec<u8> {
    [meta::LOWER_PIN_PREFIX, &cid.to_bytes()].concat()
}

/// Returns the marker of an upper peer. The CID contains its own content, so no daemon has to fetch
/// it.
fn marker_of(peer: &PeerId) -> Result<Cid, Error> {
    let hash = Multihash::wrap(IDENTITY, format!("upper {peer}").as_bytes())
        .map_err(|cause| Error::Reply(format!("the marker of the peer {peer}: {cause}")))?;
    Ok(Cid::new_v1(ipld::RAW, hash))
}

fn journal_error(cause: impl std::fmt::Display) -> Error {
    Error::Journal(cause.to_string())
}

fn ledger_error(cause: impl std::fmt::Display) -> Error {
    Error::Reply(format!(
        "the list of this peer's pins in the lower cluster: {cause}"
    ))
}

impl Client {
    /// Prepares for a daemon that turns out to be a Go cluster. `db` records the pins that this
    /// peer makes there. If `is_trusted` is set, that cluster's list of pins counts as evidence.
    /// Performs blocking I/O.
    pub fn expect_go_cluster(&self, db: Arc<dyn Kv>, is_trusted: bool) {
        if let Err(cause) = self.inner.go_cluster.load_observed(&*db) {
            warn!(target: "ipfshttp", "the pins of a lower Go cluster are read again: {cause}");
        }

        self.inner.go_cluster.ledger.get_or_init(|| db);
        self.inner
            .go_cluster
            .is_trusted
            .store(is_trusted, Ordering::Relaxed);
    }

    /// Returns whether the daemon is known to be the proxy of a lower cluster that has no claims.
    pub fn is_go_cluster(&self) -> bool {
        let kind = self.inner.daemon.kind();
        kind.is_cluster && !kind.merges_pins
    }

    /// Returns the ID by which a lower Rust cluster names itself.
    pub fn lower_cluster_id(&self) -> Option<PeerId> {
        self.inner.daemon.kind().cluster_id
    }

    /// Returns whether the operator relies on the list of pins of a lower Go cluster.
    pub fn trusts_go_cluster(&self) -> bool {
        self.inner.go_cluster.is_trusted.load(Ordering::Relaxed)
    }

    /// Waits until a response has shown for the first time whether the daemon is a cluster, or that
    /// has changed.
    pub async fn kind_changed(&self) {
        self.inner.daemon.kind_changed.notified().await;
    }

    /// Returns whether the daemon is a lower Go cluster whose pin of a CID has not been read.
    pub fn is_unobserved(&self, cid: &Cid) -> bool {
        self.is_go_cluster() && !self.inner.go_cluster.has_evidence(cid)
    }

    /// Keeps those of `pins` that the daemon behind a Go proxy has pinned. It takes one request.
    pub async fn retain_pinned_behind_proxy(&self, pins: &mut Vec<Pin>) -> Result<(), Error> {
        let go_cluster = &self.inner.go_cluster;
        let listed = self.list_pins_behind_proxy().await?;

        pins.retain(|pin| listed.hashes.contains(&go_cluster.hasher.hash_one(pin.cid)));
        *go_cluster.daemon_pins.lock() = Some(listed);
        Ok(())
    }

    /// Withdraws the evidence for a pin of a lower Go cluster if the proxy's daemon lacks its root
    /// block. Returns whether evidence is left.
    pub async fn recheck_root(&self, cid: &Cid) -> Result<bool, Error> {
        if !self.trusts_go_cluster() && !self.has_block(cid).await? {
            self.inner.go_cluster.set_observed(cid, false).await?;
        }
        Ok(self.inner.go_cluster.has_evidence(cid))
    }

    /// Returns whether the daemon behind a Go proxy has pinned a CID, and does not just have its
    /// blocks in its cache.
    pub(super) async fn is_pinned_behind_proxy(&self, cid: &Cid) -> Result<bool, Error> {
        let go_cluster = &self.inner.go_cluster;
        let hash = go_cluster.hasher.hash_one(cid);
        if let Some(pins) = go_cluster.daemon_pins.lock().as_ref() {
            let is_listed = pins.hashes.contains(&hash);
            let age = pins.listed_at.elapsed();
            if age < pins.took * IDLE_FACTOR || is_listed && age < LISTED_PIN_LIFETIME {
                return Ok(is_listed);
            }
        }

        let pins = self.list_pins_behind_proxy().await?;
        let is_pinned = pins.hashes.contains(&hash);
        *go_cluster.daemon_pins.lock() = Some(pins);
        Ok(is_pinned)
    }

    /// The proxy answers `pin/ls` itself. `pin/verify` is the only command with which its daemon
    /// names its pins.
    async fn list_pins_behind_proxy(&self) -> Result<DaemonPins, Error> {
        let began = Instant::now();

        let mut hashes = HashSet::new();
        let mut documents = Documents::default();
        let limit = Limit::after(LISTING_TIMEOUT);
        let mut reply = self.open_reply("pin/verify?verbose=true", limit).await?;

        while let Some(chunk) = reply.chunk().await? {
            documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<VerifyLine<'_>>()? {
                    let cid = parse_cid(&line.cid.0).ok();
                    hashes.extend(cid.map(|cid| self.inner.go_cluster.hasher.hash_one(cid)));
                }
                Ok(())
            })?;
            reply.limit = Limit::after(LISTING_TIMEOUT);
        }

        documents.finish()?;
        Ok(DaemonPins {
            hashes,
            listed_at: Instant::now(),
            took: began.elapsed(),
        })
    }

    /// Must precede each request that pins a CID, as it does in this client's own methods. In a
    /// lower Go cluster it records the pin as this peer's, unless somebody else has made it.
    /// With any daemon, it does the same for a CID that has a record in [`pin_ownership`].
    pub async fn before_pin(&self, cid: &Cid) -> Result<(), Error> {
        if self.is_go_cluster() && self.pin_ls_cid(cid, -1).await? == IpfsPinStatus::Unpinned {
            self.inner.go_cluster.set_observed(cid, false).await?;
            self.adopt_pins(vec![*cid]).await?;
        }

        let Some(db) = self.inner.go_cluster.ledger.get() else {
            return Ok(());
        };
        let recorded = kv::read(&**db, |view| pin_ownership::get(view, cid));
        if recorded
            .map_err(journal_error)?
            .is_some_and(Ownership::is_foreign)
        {
            Box::pin(self.take_ownership(Arc::clone(db), *cid)).await?;
        }
        Ok(())
    }

    /// Records a pin as this peer's, unless the daemon has it already. A lower cluster keeps the
    /// pins of its other users by other means.
    async fn take_ownership(&self, db: Arc<dyn Kv>, cid: Cid) -> Result<(), Error> {
        if self.pin_ls_cid(&cid, -1).await?.is_pinned(-1) && !self.is_cluster() {
            return Ok(());
        }
        let was_direct = !self.is_cluster() && self.pin_ls_cid(&cid, 0).await?.is_pinned(0);

        let written = base::task::spawn_blocking(move || {
            kv::write(&*db, |t| pin_ownership::take_over(t, &cid, was_direct))
        });
        written.await.map_err(journal_error)?.map_err(journal_error)
    }

    /// Follows an import that has pinned `roots`. A Go proxy only forwards that command, so its
    /// cluster must take the pins over, or no unpin would ever reach them.
    pub(super) async fn after_import(&self, roots: &[Cid]) -> Result<(), Error> {
        for root in roots {
            self.learn_kind(root).await?;
            if self.is_go_cluster() && self.pin_ls_cid(root, -1).await? == IpfsPinStatus::Unpinned {
                self.pin_offline(root, -1).await?;
            }
        }
        Ok(())
    }

    /// Finds out what the daemon is, with a question about `cid`, unless that is known.
    async fn learn_kind(&self, cid: &Cid) -> Result<(), Error> {
        if self.inner.go_cluster.ledger.get().is_some() && !self.inner.daemon.kind().is_known {
            self.pin_ls_cid(cid, -1).await?;
        }
        Ok(())
    }

    /// Pins the marker of this peer, `me`, in a lower Go cluster that lacks it. Returns whether
    /// other upper peers can tell by now if they share this peer's pins, which is always so for
    /// other daemons.
    pub async fn ensure_marker(&self, me: &PeerId) -> Result<bool, Error> {
        if !self.is_go_cluster() {
            return Ok(true);
        }

        let marker = marker_of(me)?;
        let go_cluster = &self.inner.go_cluster;
        if self.pin_ls_cid(&marker, -1).await? == IpfsPinStatus::Unpinned {
            *go_cluster.unmarked_at.lock() = Some(Instant::now());
            self.request(&format!("pin/add?arg={marker}")).await?;
            return Ok(false);
        }

        let unmarked_at = *go_cluster.unmarked_at.lock();
        Ok(unmarked_at.is_none_or(|at| at.elapsed() >= MARKER_DELAY))
    }

    /// Returns whether a pin is allocated to a peer that uses the same lower Go cluster. An unpin
    /// would remove its replica.
    pub async fn is_shared_pin(&self, pin: &Pin) -> Result<bool, Error> {
        if !self.is_go_cluster() {
            return Ok(false);
        }

        for peer in pin.allocations.as_deref().unwrap_or_default() {
            if self.has_marker_of(peer).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the lower cluster has the marker of an upper peer, which therefore uses it.
    pub async fn has_marker_of(&self, peer: &PeerId) -> Result<bool, Error> {
        let status = self.pin_ls_cid(&marker_of(peer)?, -1).await?;
        Ok(status != IpfsPinStatus::Unpinned)
    }

    /// Records pins of a lower Go cluster as this peer's.
    pub async fn adopt_pins(&self, cids: Vec<Cid>) -> Result<(), Error> {
        let record = move |t: &mut dyn KvWrite| {
            cids.iter()
                .try_for_each(|cid| t.put(Table::Meta, &row_of(cid), b""))
        };
        self.inner.go_cluster.write(record).await
    }

    /// Returns whether the daemon is a lower Go cluster in which this peer has not pinned the CID.
    pub fn is_foreign_pin(&self, cid: &Cid) -> Result<bool, Error> {
        let Some(db) = self.inner.go_cluster.ledger.get() else {
            return Ok(false);
        };
        if !self.is_go_cluster() {
            return Ok(false);
        }

        let is_own = kv::read(&**db, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, &row_of(cid))?.is_some())
        });
        Ok(!is_own.map_err(ledger_error)?)
    }

    /// Returns whether this peer may unpin a CID, and warns if a pin stays.
    pub(super) async fn may_unpin(&self, cid: &Cid) -> Result<bool, Error> {
        self.learn_kind(cid).await?;
        if !self.is_foreign_pin(cid)? {
            return Ok(true);
        }

        if self.pin_ls_cid(cid, -1).await? != IpfsPinStatus::Unpinned {
            warn!(
                target: "ipfshttp",
                "{cid} stays pinned in the lower Go cluster, because this peer has no record of \
                 pinning it there; unpin it there if nobody else needs it"
            );
        }
        self.inner.go_cluster.set_observed(cid, false).await?;
        Ok(false)
    }

    /// Forgets a pin that this peer has removed.
    pub(super) async fn after_unpin(&self, cid: &Cid) -> Result<(), Error> {
        if !self.is_go_cluster() {
            return Ok(());
        }

        self.inner.go_cluster.set_observed(cid, false).await?;
        let row = row_of(cid);
        self.inner
            .go_cluster
            .write(move |t| t.delete(Table::Meta, &row).map(drop))
            .await
    }
}
