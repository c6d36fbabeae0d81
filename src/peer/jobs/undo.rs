//! Lists, restores and forgets the pins in the log of removed pins ([`state::removed`]), and keeps
//! that log within its limits.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::go::time::{self, Time};
use cluster_types::{
    Cid, Claim, ContentState, Party, PeerId, Pin, PinType, RemovedPin, RestoredPin, VersionClaim,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::Call;
use placement::Placement;
use state::consensus::{Consensus, operation};
use state::removed::{self, Position};
use store::{Kv, KvRead, KvWrite, kv};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::links::Links;
use crate::membership::members::{MemberClient, REQUEST_TIMEOUT};
use crate::names::directory::NameDirectory;
use crate::pins::parts;
use crate::writes::{Change, PinWriter, Request};
use crate::{internal_error, refuse_follower};

/// Number of records that one transaction reads or deletes.
const PAGE_RECORDS: usize = 256;

/// Number of results of [`class_of`].
const N_CLASSES: usize = 4;

/// Interval at which the records that exceed the limits are deleted.
const TRIM_EVERY: Duration = Duration::from_secs(60);

/// Number of pins that are restored concurrently.
const MAX_RESTORING: usize = 16;

/// How long the daemons may take to find all blocks of a restored pin.
const CONTENT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the peers may take to receive a restored pin, and to learn that its content is lost.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a peer that has not received the pin is told again.
const REPORT_EVERY: Duration = Duration::from_millis(100);

/// Restores removed pins.
pub(crate) struct Undo {
    peer: PeerId,
    config: Arc<config::Cluster>,
    limits: config::Undo,
    db: Arc<dyn Kv>,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
    writer: Arc<PinWriter>,
    names: Arc<NameDirectory>,
    links: Arc<Links>,
}

impl Undo {
    pub(crate) fn start(
        handles: &Handles,
        limits: config::Undo,
        db: Arc<dyn Kv>,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
        writer: &Arc<PinWriter>,
        links: &Arc<Links>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            limits,
            db,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            daemons: Arc::clone(daemons),
            writer: Arc::clone(writer),
            names: Arc::clone(&links.names),
            links: Arc::clone(links),
        });

        let trimming = Arc::clone(&this);
        handles
            .tasks
            .every("trimming removed pins", TRIM_EVERY, false, move || {
                let this = Arc::clone(&trimming);
                async move {
                    if let Err(cause) = this.trim().await {
                        warn!(target: "cluster", "cannot forget the oldest removed pins: {cause}");
                    }
                }
            });
        this
    }

    async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn KvRead) -> Result<T, store::Error> + Send + 'static,
    ) -> Result<T> {
        let db = Arc::clone(&self.db);
        base::task::spawn_blocking(move || kv::read(&*db, job))
            .await
            .map_err(internal_error)?
            .map_err(internal_error)
    }

    async fn write(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<()> {
        kv::write_async(&self.db, job).await.map_err(internal_error)
    }

    /// Returns the time before which removals are older than `age` or than the retention.
    fn horizon(&self, age: Option<time::Duration>) -> Time {
        let age = age.map_or(self.limits.retention, |age| age.min(self.limits.retention));
        Time::from_unix_nanos(Time::now().unix_nanos().saturating_sub(age.0))
    }

    /// Deletes the records that are too old or too many.
    async fn trim(&self) -> Result<()> {
        let horizon = self.horizon(None);
        let max_pins = self.limits.max_pins;
        let n_records = self.read(|view| {
            let mut n_records: u64 = 0;
            removed::scan(view, None, |_| {
                n_records += 1;
                ControlFlow::Continue(())
            })?;
            Ok(n_records)
        });
        let is_full = n_records.await? > max_pins;

        let mut n_kept = [0_u64; N_CLASSES];
        let mut after = None;
        loop {
            let page = self.page(after).await?;
            let Some(last) = page.last().cloned() else {
                return Ok(());
            };

            let classified = self.read(move |view| {
                page.into_iter()
                    .map(|position| {
                        // The kind of a record matters only if one of the limits can be exceeded.
                        let record = match position.cid() {
                            Some(cid) if is_full => removed::get(view, &cid)?,
                            _ => None,
                        };
                        Ok((position, record.map_or(0, |record| class_of(&record.pin))))
                    })
                    .collect::<Result<Vec<_>, store::Error>>()
            });

            let mut surplus = classified.await?;
            surplus.retain(|(position, class)| {
                let n_kept = &mut n_kept[*class];
                *n_kept += 1;
                *n_kept > max_pins || position.time() <= horizon
            });

            if !surplus.is_empty() {
                self.write(move |t| {
                    surplus
                        .iter()
                        .try_for_each(|(position, _)| removed::forget_at(t, position))
                })
                .await?;
            }
            after = Some(last);
        }
    }

    /// Returns the records that are next after `after`, the most recent first.
    async fn page(&self, after: Option<Position>) -> Result<Vec<Position>> {
        self.read(move |view| {
            let mut page = Vec::new();
            removed::scan(view, after.as_ref(), |position| {
                page.push(position);
                if page.len() < PAGE_RECORDS {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            Ok(page)
        })
        .await
    }

    /// Returns the record of a CID with the claims that the pinset lacks, unless there are none.
    async fn record(&self, cid: Cid) -> Result<Option<RemovedPin>> {
        let record = self.read(move |view| removed::get(view, &cid)).await?;
        let Some(mut record) = record.filter(|record| record.removed_at > self.horizon(None))
        else {
            return Ok(None);
        };

        let present = self
            .writer
            .reader
            .get_local(&cid)?
            .as_ref()
            .map(Pin::claims)
            .unwrap_or_default();

        let mut claims = record.pin.claims();
        if !present.is_empty() && record.pin.has_versions() {
            // No content is lost while the pin is there, so only the versions that their name would
            // keep are offered.
            let mut restored = record.pin.clone();
            self.names.prepare_restore(&mut restored).await?;
            let kept = restored.claims();
            claims.retain(|claim| match VersionClaim::of(&claim.party, &cid) {
                Some(version) => {
                    has_version(&kept, &cid, &version) && !has_version(&present, &cid, &version)
                }
                None => true,
            });
        }

        // An expiry of one claim has removed nothing if the pin is still there, and a restore would
        // make it permanent. But nobody can rely on the pin of a guest.
        claims.retain(|claim| {
            let is_replaced = present
                .iter()
                .any(|other| !other.is_guest || claim.is_guest);
            let has_ended =
                claim.is_given_up() || is_replaced && claim.is_expired_at(record.removed_at);
            let is_lacking = present.iter().all(|other| other.party != claim.party);
            is_lacking && !has_ended && !claim.party.is_internal()
        });

        let is_restorable = !claims.is_empty();
        if present.is_empty() {
            record.pin.set_claims(claims);
        } else {
            record.pin = record.pin.with_only(claims);
        }
        Ok(is_restorable.then_some(record))
    }

    /// Lists the pins that can be restored, the most recently removed first.
    pub(crate) fn list(self: &Arc<Self>, since: Option<time::Duration>) -> Items<RemovedPin> {
        let pager = Arc::clone(self);
        let this = Arc::clone(self);
        let horizon = self.horizon(since);

        let pages = stream::try_unfold(None, move |after| {
            let this = Arc::clone(&pager);
            async move {
                let page = this.page(after).await?;
                let Some(last) = page.last().cloned() else {
                    return Ok::<_, Error>(None);
                };
                Ok(Some((stream::iter(page).map(Ok), Some(last))))
            }
        });

        let recent = pages
            .try_flatten()
            .try_take_while(move |position: &Position| {
                future::ready(Ok(position.time() > horizon))
            });

        let records = recent.try_filter_map(move |position| {
            let this = Arc::clone(&this);
            async move {
                let Some(cid) = position.cid() else {
                    return Ok(None);
                };
                let record = this.record(cid).await?;
                Ok(record.filter(|record| !record.pin.is_internal()))
            }
        });

        // The log can exceed its limits until it is trimmed.
        let max_pins = self.limits.max_pins;
        let mut n_listed = [0_u64; N_CLASSES];
        let limited = records.try_filter(move |record| {
            let n_listed = &mut n_listed[class_of(&record.pin)];
            *n_listed += 1;
            future::ready(*n_listed <= max_pins)
        });
        limited.boxed()
    }

    /// Restores the pins of clients and published names that were removed within `since`. A pin
    /// that fails does not stop the others.
    pub(crate) fn restore_recent(
        self: &Arc<Self>,
        since: time::Duration,
        author: String,
    ) -> Items<RestoredPin> {
        let this = Arc::clone(self);
        // An upper cluster pins again by itself what it still needs.
        let has_client = |record: &RemovedPin| {
            future::ready(
                record.pin.has_versions()
                    || record
                        .pin
                        .claims()
                        .iter()
                        .any(|claim| claim.party.is_client()),
            )
        };

        let restored = self
            .list(Some(since))
            .try_filter(has_client)
            .map_ok(move |record| {
                let this = Arc::clone(&this);
                let author = author.clone();
                async move {
                    let restored = this.restore(record.pin.cid, &author).await;
                    Ok(restored
                        .unwrap_or_else(|cause| RestoredPin::failed(record.pin, cause.message)))
                }
            });
        restored.try_buffered(MAX_RESTORING).boxed()
    }

    /// Restores a removed pin, and checks whether its content is still there.
    pub(crate) async fn restore(&self, cid: Cid, author: &str) -> Result<RestoredPin> {
        refuse_follower(&self.config)?;
        let is_pinned = operation(self.writer.reader.get_fresh(&cid))
            .await?
            .is_some();
        let record = match self.record(cid).await? {
            Some(record) if !record.pin.is_internal() => record,
            _ => return Err(nothing_to_restore(&cid, is_pinned)),
        };

        let roots = match record.pin.reference {
            Some(index) if record.pin.pin_type == PinType::Meta => {
                self.restore_parts(&record.pin, index, author).await?
            }
            _ => vec![cid],
        };
        let (pin, was_expired) = self.write_back(record.pin.clone(), author).await?;
        Box::pin(self.links.on_restored(&record.pin)).await?;

        let is_direct = pin.pin_type == PinType::Data && pin.max_depth == 0;
        let content = self.content_state(&roots, is_direct).await;
        if content != ContentState::Present {
            self.report_losses(cid, roots).await;
        }

        self.writer.acknowledger.wait_for_record(cid).await?;
        Ok(RestoredPin::new(pin, content, was_expired))
    }

    /// Tells the peers of a restored pin that the content below `roots` is not new. They would
    /// otherwise report it as never stored, which fails no archive run.
    pub(crate) async fn report_losses(&self, cid: Cid, roots: Vec<Cid>) {
        let reports =
            stream::iter(roots).for_each_concurrent(MAX_RESTORING, |root| self.report_loss(root));
        if timeout(REPORT_TIMEOUT, Box::pin(reports)).await.is_err() {
            warn!(target: "cluster", %cid, "a peer may take the restored pin for a new one");
        }
    }

    async fn report_loss(&self, cid: Cid) {
        let mut peers = self.daemons.peers();
        if let Ok(Some(pin)) = self.writer.reader.get_local(&cid) {
            peers.retain(|peer| !pin.is_remote(peer));
        }

        // One peer that knows is enough, and Go peers and older ones refuse the message.
        let reports = peers.into_iter().map(|peer| async move {
            while matches!(self.daemons.report_loss(peer, cid).await, Ok(false)) {
                sleep(REPORT_EVERY).await;
            }
        });
        future::join_all(reports).await;
    }

    /// Returns whether the daemons still have the content below all `roots`.
    async fn content_state(&self, roots: &[Cid], is_direct: bool) -> ContentState {
        let mut content = ContentState::Present;
        for &root in roots {
            match timeout(CONTENT_TIMEOUT, self.daemons.find_content(root, is_direct)).await {
                Ok(ContentState::Present) if self.is_damaged(&root).await => {
                    return ContentState::Missing;
                }
                Ok(ContentState::Present) => {}
                Ok(ContentState::Missing) => return ContentState::Missing,
                _ => content = ContentState::Unknown,
            }
        }
        content
    }

    /// Returns whether all replicas of a restored pin turn out to be corrupt. Kubo finds blocks
    /// without checking their hashes.
    async fn is_damaged(&self, cid: &Cid) -> bool {
        let Ok(Some(pin)) = self.writer.reader.get_local(cid) else {
            return false;
        };

        Box::pin(self.writer.replicas.wait_for_leftovers(&pin)).await;
        self.placement.are_all_damaged(&pin).await
    }

    /// Restores the cluster DAG and the shards of a sharded pin, and returns the CIDs of those that
    /// hold its content. If no daemon has the list of the shards, the root gets them back when that
    /// list returns.
    async fn restore_parts(&self, meta: &Pin, index: Cid, author: &str) -> Result<Vec<Cid>> {
        let shards = self
            .writer
            .shards
            .shards_in(index)
            .await
            .map(|shards| shards.to_vec())
            .unwrap_or_default();

        let mut forgotten = Vec::new();
        for cid in shards.iter().chain([&index]) {
            match self.record(*cid).await? {
                Some(part) => drop(self.write_back(part.pin, author).await?),
                None => forgotten.push(*cid),
            }
        }

        parts::keep(&self.writer, meta, forgotten).await?;
        Ok(if shards.is_empty() {
            vec![index]
        } else {
            shards
        })
    }

    /// Writes the claims of a removed pin again. Returns the pin, and whether an expiry time had to
    /// be removed.
    async fn write_back(&self, mut pin: Pin, author: &str) -> Result<(Pin, bool)> {
        let mut claims = pin.claims();
        let now = Time::now();
        let mut was_expired = false;
        for claim in &mut claims {
            if claim.is_expired_at(now) {
                claim.options.expire_at = Time::ZERO;
                was_expired = true;
            }
        }

        pin.set_claims(claims);
        self.names.prepare_restore(&mut pin).await?;

        let request = Request {
            author: author.to_owned(),
            ..Request::new(pin.cid, Party::users(), Change::Restore(Box::new(pin)))
        };
        let pin = operation(self.writer.apply(request)).await?;
        Ok((pin, was_expired))
    }

    /// Makes all members forget a removed pin.
    pub(crate) async fn forget(&self, cid: Cid) -> Result<()> {
        refuse_follower(&self.config)?;
        if self.record(cid).await?.is_none()
            && operation(self.writer.reader.get_fresh(&cid))
                .await?
                .is_some()
        {
            return Err(Error::bad_request(format!(
                "{cid} is pinned; remove the pin before it can be forgotten"
            )));
        }

        self.forget_local(cid, &[]).await?;

        let mut heads = self.consensus.dag_heads().unwrap_or_default();
        heads.truncate(wire::replicas::MAX_ASKED - 1);
        let argument = wire::replicas::encode_request(&[&[cid], &heads[..]].concat());
        let mut others = self.placement.membership().members();
        others.retain(|peer| *peer != self.peer);

        let calls = others
            .into_iter()
            .map(|peer| self.call_forget(peer, &argument));
        let missed: Vec<String> = future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect();

        if missed.is_empty() {
            return Ok(());
        }
        Err(Error::internal(format!(
            "some members may still remember {cid}; repeat the command when they are online: {}",
            missed.join(", ")
        )))
    }

    /// Asks a member to forget a pin. If that fails, returns the member's id with the reason.
    async fn call_forget(&self, peer: PeerId, argument: &[u8]) -> Option<String> {
        let reply = self
            .members
            .request(peer, Call::Forget, argument, Some(REQUEST_TIMEOUT))
            .await;
        match reply {
            // Go peers and older peers lack the call, and remember nothing.
            Err(cause) if !cause.is_unknown_method() => Some(format!(
                "{peer} ({})",
                cause.to_string().lines().next().unwrap_or_default()
            )),
            _ => None,
        }
    }

    /// Forgets a removed pin and its parts on this peer, once the pinset has the caller's heads.
    pub(crate) async fn forget_local(&self, cid: Cid, heads: &[Cid]) -> Result<()> {
        let caught_up = timeout(
            CONTENT_TIMEOUT,
            future::join(
                self.consensus.merge_heads(None, heads),
                self.consensus.refresh(),
            ),
        );
        caught_up
            .await
            .map_err(|_| Error::internal("its pinset lags behind"))?;

        let mut cids = vec![cid];
        let record = self.read(move |view| removed::get(view, &cid)).await?;
        if let Some(index) = record.and_then(|record| record.pin.reference) {
            cids.push(index);
            let shards = timeout(Duration::from_secs(2), self.writer.shards.shards_in(index)).await;
            if let Ok(Ok(shards)) = shards {
                cids.extend(shards.iter());
            }
        }

        self.write(move |t| cids.iter().try_for_each(|cid| removed::forget(t, cid)))
            .await
    }
}

/// Returns which limit a record counts against. Parts, guests and other restricted parties each
/// have their own, so that they cannot push out the records of others.
fn class_of(pin: &Pin) -> usize {
    let claims = pin.claims();
    if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) {
        1
    } else if claims.iter().all(|claim| claim.is_guest) {
        2
    } else if claims.iter().all(|claim| claim.party.is_restricted()) {
        3
    } else {
        0
    }
}

/// Returns whether one of the `claims` on `cid` is the version `wanted` of a published name.
fn has_version(claims: &[Claim], cid: &Cid, wanted: &VersionClaim) -> bool {
    claims
        .iter()
        .filter_map(|claim| VersionClaim::of(&claim.party, cid))
        .any(|version| version.is_same_version(wanted))
}

fn nothing_to_restore(cid: &Cid, is_pinned: bool) -> Error {
    if is_pinned {
        return Error::bad_request(format!("{cid} is pinned, so there is nothing to restore"));
    }
    Error {
        message: format!(
            "this peer does not remember a removed pin of {cid}; unless it was forgotten, a peer \
             that has been a member for longer may"
        ),
        ..Error::not_found()
    }
}
