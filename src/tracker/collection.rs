//! Prepares the daemon for a garbage collection, which deletes every block that it has not pinned.
//!
//! The whole pinset is [joined](super::merge_join) with the daemon's pins. If the daemon lacks a
//! pin but has its blocks, it pins them without downloading anything. This covers:
//! - the temporary pins;
//! - the pins that are allocated to this peer, whether they are lost, queued or failing;
//! - the pins of other peers that have an outbox row or no [reported replica](ReportedReplicas),
//!   unless the release rule lets them go;
//! - all other pins of other peers, on the same condition. They are looked up only if the daemon
//!   may have lost pins, because with Kubo each costs a request.
//!
//! The embedded node is asked about another peer's pin only if its [block index](BlockIndex) may
//! have the root.
//!
//! An incomplete DAG cannot be pinned. It is returned to the caller, which protects its blocks.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::api::is_no_space;
use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, Pin, PinType, Replica, TrackerStatus};
use futures::{StreamExt as _, stream};
use kubo::LocalContent;

use super::merge_join::{MergeJoin, Next};
use super::{Shared, Tracker};

/// Maximum number of pins that the daemon is asked to restore concurrently.
const MAX_CONCURRENT_PINS: usize = 8;

/// Maximum number of pins without a local root that are returned. The newest are chosen.
const MAX_WITHOUT_ROOT: usize = 10_000;

/// A direct lookup in the embedded node's index of blocks. It returns false only if the node
/// certainly does not store the root block of a CID. Performs blocking I/O.
pub type BlockIndex = Arc<dyn Fn(&Cid) -> bool + Send + Sync>;

/// Why the daemon must not collect garbage yet.
#[derive(Debug, thiserror::Error)]
pub enum Unprotected {
    /// The daemon has failed to list its pins, or to pin local blocks.
    #[error("could not restore the pins of the IPFS daemon: {0}")]
    Daemon(#[from] kubo::Error),
    /// The pinset could not be read.
    #[error("could not read the pinset: {0}")]
    Pinset(#[from] state::Error),
}

/// A pin that the daemon has not pinned, and of which it may have blocks.
#[derive(Debug, Clone)]
pub struct UnpinnedDag {
    /// The pin.
    pub pin: Pin,
    /// What the daemon's blocks are to the cluster.
    pub possessed: Possessed,
    /// Whether the last attempt to pin it has failed for lack of space.
    pub lacks_space: bool,
}

/// What a daemon has of a DAG that it has not pinned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Possessed {
    /// The whole DAG or what remains of a replica, and no other peer confirms one.
    LastReplica,
    /// The root and perhaps more, but never a replica. No other peer confirms one.
    Part,
    /// A part of a DAG of which another peer confirms a replica.
    Spare,
    /// At most some blocks below the root.
    NoRoot,
}

/// Counts the signs that the daemon may have lost pins. The start of the peer is the first.
pub(super) struct LossSigns {
    n_seen: AtomicU64,
    /// The value that `n_seen` had when the last successful search of all pins began.
    n_handled: AtomicU64,
}

impl LossSigns {
    pub(super) const fn new() -> Self {
        Self {
            n_seen: AtomicU64::new(1),
            n_handled: AtomicU64::new(0),
        }
    }

    pub(super) fn record(&self) {
        self.n_seen.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of signs so far, unless all of them have been handled.
    fn unhandled(&self) -> Option<u64> {
        let n_seen = self.n_seen.load(Ordering::Relaxed);
        (self.n_handled.load(Ordering::SeqCst) < n_seen).then_some(n_seen)
    }
}

impl Tracker {
    /// Returns a number that grows with each sign that the daemon may have lost data.
    pub fn n_loss_signs(&self) -> u64 {
        self.shared.loss_signs.n_seen.load(Ordering::Relaxed)
    }
}

/// The replicas that other peers have just confirmed. For any other pin, the unpinned blocks of
/// this daemon may be the only source.
#[derive(Default)]
pub struct ReportedReplicas {
    exceptions: HashMap<PeerId, HashSet<Cid>>,
}

impl ReportedReplicas {
    /// Records that a peer confirms all pins that are allocated to it, apart from `exceptions`.
    pub fn insert(&mut self, peer: PeerId, exceptions: HashSet<Cid>) {
        self.exceptions.insert(peer, exceptions);
    }

    fn includes(&self, pin: &Pin) -> bool {
        let peers = pin.allocations.iter().flatten();
        peers
            .filter_map(|peer| self.exceptions.get(peer))
            .any(|exceptions| !exceptions.contains(&pin.cid))
    }
}

/// Collects the DAGs that the daemon cannot pin.
struct Unpinned<'a> {
    reported: &'a ReportedReplicas,
    with_root: Vec<UnpinnedDag>,
    /// The newest recursive pins that have no reported replica, and no root in the daemon.
    without_root: BTreeMap<(Time, Cid), UnpinnedDag>,
}

impl<'a> Unpinned<'a> {
    const fn new(reported: &'a ReportedReplicas) -> Self {
        Self {
            reported,
            with_root: Vec::new(),
            without_root: BTreeMap::new(),
        }
    }

    fn add(&mut self, dag: UnpinnedDag) {
        if dag.possessed != Possessed::NoRoot {
            return self.with_root.push(dag);
        }

        let pin = &dag.pin;
        if pin.pin_type != PinType::Data || pin.max_depth == 0 || self.reported.includes(pin) {
            return;
        }
        self.without_root.insert((pin.timestamp, pin.cid), dag);
        if self.without_root.len() > MAX_WITHOUT_ROOT {
            self.without_root.pop_first();
        }
    }

    fn into_dags(mut self) -> Vec<UnpinnedDag> {
        self.with_root.extend(self.without_root.into_values());
        self.with_root
    }
}

impl Tracker {
    /// Installs the embedded node's index of blocks. Later calls have no effect.
    pub fn set_block_index(&self, index: BlockIndex) {
        let _ = self.shared.block_index.set(index);
    }

    /// Pins whatever the cluster needs of the daemon's unpinned blocks, as a garbage collection
    /// requires. Returns the DAGs that cannot be pinned.
    pub async fn pin_needed(
        &self,
        reported: &ReportedReplicas,
    ) -> Result<Vec<UnpinnedDag>, Unprotected> {
        let shared = &self.shared;
        // A lower cluster keeps its own pinset, and prepares its own daemons.
        if shared.ipfs.is_cluster() {
            return Ok(Vec::new());
        }

        shared.require_storage()?;
        shared.ipfs.restore_temp_pins().await?;

        let mut unpinned = Unpinned::new(reported);
        let signs = &shared.loss_signs;
        if signs.unhandled().is_none() {
            self.restore_pins(reported, &mut unpinned).await?;
        }
        // The first search may have found a lost pin. The second covers everything again.
        if let Some(n_seen) = signs.unhandled() {
            unpinned = Unpinned::new(reported);
            self.restore_pins(&ReportedReplicas::default(), &mut unpinned)
                .await?;
            signs.n_handled.fetch_max(n_seen, Ordering::SeqCst);
        }
        Ok(unpinned.into_dags())
    }

    /// Like [`Self::pin_needed`], for pins that have yet to reach the local pinset. Their arrival
    /// releases those that are allocated to other peers.
    pub async fn pin_missed(&self, cids: HashSet<Cid>) -> Result<Vec<UnpinnedDag>, Unprotected> {
        let ipfs = &self.shared.ipfs;
        if ipfs.is_cluster() {
            return Ok(Vec::new());
        }

        let reported = ReportedReplicas::default();
        let mut unpinned = Unpinned::new(&reported);
        for cid in cids {
            let pin = Pin::new(cid);
            let possessed = match ipfs.pin_local(&pin).await? {
                LocalContent::WasPinned | LocalContent::Pinned => continue,
                LocalContent::Incomplete if ipfs.has_all(&cid, 0).await => Possessed::LastReplica,
                LocalContent::Incomplete => Possessed::Part,
                LocalContent::Absent | LocalContent::Unsupported => Possessed::NoRoot,
            };
            unpinned.add(self.shared.unpinned_dag(pin, possessed));
        }
        Ok(unpinned.into_dags())
    }

    /// Restores the pins that the daemon does not list.
    async fn restore_pins(
        &self,
        reported: &ReportedReplicas,
        unpinned: &mut Unpinned<'_>,
    ) -> Result<(), Unprotected> {
        let shared = &self.shared;
        if shared.pinset.is_empty()? {
            return Ok(());
        }

        let mut join = MergeJoin::new(shared, shared.n_held.load(Ordering::Relaxed));
        loop {
            let mut pins = match join.next(shared).await {
                Next::Pins(pins) => pins,
                Next::Progress => continue,
                Next::DaemonFailed(cause) => return Err(cause.into()),
                Next::PinsetFailed(cause) => return Err(cause.into()),
                Next::End => return Ok(()),
            };
            // The listing may be the first response that shows what the daemon is.
            if shared.ipfs.is_cluster() {
                return Ok(());
            }

            // Kubo cannot pin while it lists its pins, so nothing is pinned until the listing ends.
            pins.retain(|pin| {
                let is_listed = join.take(&pin.cid).is_some();
                shared.may_be_unprotected(pin, is_listed, reported) && !join.defer(&pin.cid)
            });

            let (without_root, pins) = shared.split_off_absent(pins).await?;
            for pin in without_root {
                unpinned.add(shared.unpinned_dag(pin, Possessed::NoRoot));
            }

            let mut results = stream::iter(pins)
                .map(|pin| async move { (self.restore_pin(&pin).await, pin) })
                .buffer_unordered(MAX_CONCURRENT_PINS);
            while let Some((result, pin)) = results.next().await {
                if let Some(possessed) = result? {
                    unpinned.add(shared.unpinned_dag(pin, possessed));
                }
            }
        }
    }

    /// Returns what the daemon has of a pin, unless that is pinned now or is not needed.
    async fn restore_pin(&self, pin: &Pin) -> Result<Option<Possessed>, Unprotected> {
        let shared = &self.shared;
        if pin.is_remote(&shared.peer) {
            if !shared.may_have_root(pin).await? {
                return Ok(Some(Possessed::NoRoot));
            }
            if shared.may_collect(pin).await {
                return Ok(None);
            }
        }

        let was_confirmed = shared.is_confirmed(pin);
        shared.wait_for_release(&pin.cid).await;
        let content = shared.ipfs.pin_local(pin).await?;
        if was_confirmed && content != LocalContent::WasPinned {
            shared.loss_signs.record();
        }

        match content {
            LocalContent::WasPinned => Ok(None),
            LocalContent::Absent => Ok(Some(Possessed::NoRoot)),
            LocalContent::Pinned => {
                // A pin that is not allocated to this peer, or no longer, needs an outbox row in
                // order to be released later.
                let current = shared.pinset.get(&pin.cid)?;
                if current.is_none_or(|current| current.is_remote(&shared.peer)) {
                    self.resync(pin.cid).await;
                }
                Ok(None)
            }
            LocalContent::Incomplete | LocalContent::Unsupported => {
                Ok(Some(self.judge_unpinned(pin, content).await))
            }
        }
    }

    /// Decides what the blocks of a pin that could not be restored are to the cluster.
    async fn judge_unpinned(&self, pin: &Pin, content: LocalContent) -> Possessed {
        let shared = &self.shared;
        let cid = pin.cid;
        let replica = self.replicas(&[cid]).await.pop().map(|found| found.replica);
        if replica == Some(Replica::Confirmed) || shared.may_collect(pin).await {
            return Possessed::Spare;
        }

        let was_replica = match replica {
            Some(Replica::Lost | Replica::Missing | Replica::Unknown) => true,
            // A retained replica keeps its outbox row.
            Some(Replica::Unallocated) => shared.has_unfinished_work(&cid),
            _ => false,
        };
        let is_whole =
            async || content == LocalContent::Incomplete && shared.ipfs.has_all(&cid, 0).await;
        if !was_replica && !is_whole().await {
            return Possessed::Part;
        }

        // Another IPFS node may have the missing blocks. If the queue is full, the next recovery
        // asks for them.
        if shared.is_confirmed(pin) {
            let _ = self.retry(&cid, TrackerStatus::UNEXPECTEDLY_UNPINNED).await;
        }
        Possessed::LastReplica
    }
}

impl Shared {
    /// Returns whether the daemon must be asked about a pin, given whether it has listed the CID.
    fn may_be_unprotected(&self, pin: &Pin, is_listed: bool, reported: &ReportedReplicas) -> bool {
        if pin.pin_type == PinType::Meta {
            return false;
        }

        let is_unfinished = || self.has_unfinished_work(&pin.cid);
        if pin.is_remote(&self.peer) {
            return !is_listed && (!reported.includes(pin) || is_unfinished());
        }

        // The daemon may list a direct pin that has yet to become recursive.
        !is_listed || pin.max_depth != 0 && is_unfinished()
    }

    /// Returns the pins of other peers whose roots are not in the block index, and then the rest.
    async fn split_off_absent(&self, pins: Vec<Pin>) -> Result<(Vec<Pin>, Vec<Pin>), state::Error> {
        let Some(index) = self.block_index.get().filter(|_| !pins.is_empty()) else {
            return Ok((Vec::new(), pins));
        };

        let may_have_root = Arc::clone(index);
        let peer = self.peer;
        let is_absent = move |pin: &Pin| pin.is_remote(&peer) && !may_have_root(&pin.cid);
        let split = base::task::spawn_blocking(move || pins.into_iter().partition(is_absent));
        split
            .await
            .map_err(|cause| state::Error::Aborted(cause.to_string()))
    }

    async fn may_have_root(&self, pin: &Pin) -> Result<bool, kubo::Error> {
        match self.ipfs.may_have_block(&pin.cid).await {
            // A daemon that does not offer the lookup could otherwise never collect.
            Err(kubo::Error::Refused {
                status: 401 | 403 | 404,
                ..
            }) => Ok(false),
            found => found,
        }
    }

    fn unpinned_dag(&self, pin: Pin, possessed: Possessed) -> UnpinnedDag {
        let lacks_space = self.lock().ops.get(&pin.cid).is_some_and(|op| {
            let failure = op.retry_state.as_ref();
            failure.is_some_and(|failure| is_no_space(&failure.message))
        });

        UnpinnedDag {
            pin,
            possessed,
            lacks_space,
        }
    }

    /// Returns whether a CID has an outbox row. One that cannot be read counts too.
    fn has_unfinished_work(&self, cid: &Cid) -> bool {
        !matches!(self.outbox.open_row(cid), Ok(None))
    }

    async fn may_collect(&self, pin: &Pin) -> bool {
        match self.replica_check.get() {
            Some(check) => check.may_collect(pin).await,
            None => false,
        }
    }
}
