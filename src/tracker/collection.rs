//! Prepares the daemon for a garbage collection, which deletes every block that it has not pinned.
//!
//! The whole pinset is [joined](super::merge_join) with the daemon's pins. If the daemon lacks a
//! pin but has its blocks, it pins them without downloading anything. This covers:
//! - the temporary pins;
//! - the pins that are allocated to this peer, whether they are lost, queued or failing;
//! - the pins of other peers that have an outbox row or no [reported replica](ReportedReplicas),
//!   unless the release rule lets them go;
//! - all other pins of other peers, on the same condition. Each costs a request, so they are looked
//!   up only if the daemon may have lost pins.
//!
//! An incomplete DAG cannot be pinned. It is given up, because a collection is the remedy for a
//! full disk, unless it is what may remain of a replica and no other peer has the content. The
//! caller checks whether other daemons have the rest of it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, Pin, PinType, Replica, TrackerStatus};
use futures::{StreamExt as _, stream};
use kubo::LocalContent;

use super::merge_join::{MergeJoin, Next};
use super::{Shared, Tracker};

/// Maximum number of pins that the daemon is asked to restore concurrently.
const MAX_CONCURRENT_PINS: usize = 8;

/// Maximum number of pins without a reported replica that are returned. The newest are chosen.
const MAX_UNREPORTED: usize = 10_000;

/// Why the daemon must not collect garbage yet.
#[derive(Debug, thiserror::Error)]
pub enum Unprotected {
    /// The daemon has failed to list its pins, or to pin local blocks.
    #[error("could not restore the pins of the IPFS daemon: {0}")]
    Daemon(#[from] kubo::Error),
    /// The pinset could not be read.
    #[error("could not read the pinset: {0}")]
    Pinset(#[from] state::Error),
    /// What may remain of a replica cannot be pinned, and no other peer has the content.
    #[error(
        "the IPFS daemon has lost its pin of {0} and may lack some of the blocks, and no other \
         peer confirms a replica. Start a peer that has the content, add the content again, or \
         give it up with `ipfs-cluster-ctl pin rm {0}`"
    )]
    LastReplica(Cid),
    /// The daemon fails to pin a complete DAG, and no other peer has the content.
    #[error(
        "the IPFS daemon has all blocks of {0} but fails to pin them, and no other peer confirms \
         a replica. Correct the error that `ipfs-cluster-ctl status {0}` shows, or give the \
         content up with `ipfs-cluster-ctl pin rm {0}`"
    )]
    PinFailed(Cid),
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
        (self.n_handled.load(Ordering::Relaxed) < n_seen).then_some(n_seen)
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

/// The newest recursive pins that the daemon has not listed, and that have no reported replica.
struct Unreported<'a> {
    reported: &'a ReportedReplicas,
    newest: BTreeSet<(Time, Cid)>,
}

impl Unreported<'_> {
    fn consider(&mut self, pin: &Pin) {
        if pin.pin_type != PinType::Data || pin.max_depth == 0 || self.reported.includes(pin) {
            return;
        }

        self.newest.insert((pin.timestamp, pin.cid));
        if self.newest.len() > MAX_UNREPORTED {
            self.newest.pop_first();
        }
    }
}

impl Tracker {
    /// Pins whatever the cluster needs of the daemon's unpinned blocks, as a garbage collection
    /// requires. Returns the pins that may have no replica, the newest first and at most 10,000.
    pub async fn protect_all(&self, reported: &ReportedReplicas) -> Result<Vec<Pin>, Unprotected> {
        let shared = &self.shared;
        // A lower cluster keeps its own pinset, and prepares its own daemons.
        if shared.ipfs.is_cluster() {
            return Ok(Vec::new());
        }

        shared.require_storage()?;
        shared.ipfs.restore_temp_pins().await?;

        let mut unreported = Unreported {
            reported,
            newest: BTreeSet::new(),
        };
        let signs = &shared.loss_signs;
        if signs.unhandled().is_none() {
            self.restore_pins(reported, &mut unreported).await?;
        }
        // The first search may have found a lost pin.
        if let Some(n_seen) = signs.unhandled() {
            self.restore_pins(&ReportedReplicas::default(), &mut unreported)
                .await?;
            signs.n_handled.fetch_max(n_seen, Ordering::Relaxed);
        }

        let mut pins = Vec::new();
        for (_, cid) in unreported.newest.iter().rev() {
            pins.extend(shared.pinset.get(cid)?);
        }
        Ok(pins)
    }

    /// Like [`Self::protect_all`], for pins that have yet to reach the local pinset. Their arrival
    /// releases those that are allocated to other peers.
    pub async fn protect_missed(&self, cids: HashSet<Cid>) -> Result<Vec<Pin>, Unprotected> {
        let ipfs = &self.shared.ipfs;
        let mut unpinned = Vec::new();
        if ipfs.is_cluster() {
            return Ok(unpinned);
        }

        for cid in cids {
            let pin = Pin::new(cid);
            match ipfs.pin_local(&pin).await? {
                LocalContent::WasPinned | LocalContent::Pinned => {}
                LocalContent::Incomplete if ipfs.has_all(&cid, 0).await => {
                    return Err(Unprotected::PinFailed(cid));
                }
                LocalContent::Incomplete | LocalContent::Absent | LocalContent::Unsupported => {
                    unpinned.push(pin);
                    unpinned.truncate(MAX_UNREPORTED);
                }
            }
        }
        Ok(unpinned)
    }

    /// Restores the pins that the daemon does not list. A pin that cannot be restored does not keep
    /// the others from it.
    async fn restore_pins(
        &self,
        reported: &ReportedReplicas,
        unreported: &mut Unreported<'_>,
    ) -> Result<(), Unprotected> {
        let shared = &self.shared;
        if shared.pinset.is_empty()? {
            return Ok(());
        }

        let mut join = MergeJoin::new(shared, shared.n_held.load(Ordering::Relaxed));
        let mut first_refusal = None;
        loop {
            let mut pins = match join.next(shared).await {
                Next::Pins(pins) => pins,
                Next::Progress => continue,
                Next::DaemonFailed(cause) => return Err(cause.into()),
                Next::PinsetFailed(cause) => return Err(cause.into()),
                Next::End => return first_refusal.map_or(Ok(()), Err),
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
            for pin in &pins {
                unreported.consider(pin);
            }

            let mut results = stream::iter(pins)
                .map(|pin| self.restore_pin(pin))
                .buffer_unordered(MAX_CONCURRENT_PINS);
            while let Some(result) = results.next().await {
                match result {
                    Ok(()) => {}
                    Err(refusal @ (Unprotected::LastReplica(_) | Unprotected::PinFailed(_))) => {
                        first_refusal.get_or_insert(refusal);
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
    }

    async fn restore_pin(&self, pin: Pin) -> Result<(), Unprotected> {
        let shared = &self.shared;
        if pin.is_remote(&shared.peer) && !self.must_retain(&pin).await? {
            return Ok(());
        }

        let was_confirmed = shared.is_confirmed(&pin);
        shared.wait_for_release(&pin.cid).await;
        let content = shared.ipfs.pin_local(&pin).await?;
        if was_confirmed && content != LocalContent::WasPinned {
            shared.loss_signs.record();
        }

        match content {
            LocalContent::WasPinned | LocalContent::Absent => Ok(()),
            LocalContent::Pinned => {
                // A pin that is not allocated to this peer, or no longer, needs an outbox row in
                // order to be released later.
                let current = shared.pinset.get(&pin.cid)?;
                if current.is_none_or(|current| current.is_remote(&shared.peer)) {
                    self.resync(pin.cid).await;
                }
                Ok(())
            }
            LocalContent::Incomplete | LocalContent::Unsupported => {
                self.check_expendable(&pin, content).await
            }
        }
    }

    /// Returns whether the daemon has the root block of another peer's pin, and the release
    /// rule does not let its blocks go.
    async fn must_retain(&self, pin: &Pin) -> Result<bool, kubo::Error> {
        match self.shared.ipfs.may_have_block(&pin.cid).await {
            Ok(true) => Ok(!self.shared.may_collect(pin).await),
            // A daemon that does not offer the lookup could otherwise never collect.
            Ok(false)
            | Err(kubo::Error::Refused {
                status: 401 | 403 | 404,
                ..
            }) => Ok(false),
            Err(cause) => Err(cause),
        }
    }

    /// Fails unless a collection may delete the blocks of a pin that could not be restored.
    async fn check_expendable(&self, pin: &Pin, content: LocalContent) -> Result<(), Unprotected> {
        let shared = &self.shared;
        let cid = pin.cid;
        let replica = self.replicas(&[cid]).await.pop().map(|found| found.replica);

        let refusal = match replica {
            Some(Replica::Confirmed) => return Ok(()),
            _ if content == LocalContent::Incomplete && shared.ipfs.has_all(&cid, 0).await => {
                Unprotected::PinFailed(cid)
            }
            Some(Replica::Lost | Replica::Missing | Replica::Unknown) => {
                Unprotected::LastReplica(cid)
            }
            // A retained replica keeps its outbox row.
            Some(Replica::Unallocated) if shared.has_unfinished_work(&cid) => {
                Unprotected::LastReplica(cid)
            }
            _ => return Ok(()),
        };
        if shared.may_collect(pin).await {
            return Ok(());
        }

        // Another IPFS node may have the missing blocks. If the queue is full, the next recovery
        // asks for them.
        if shared.is_confirmed(pin) {
            let _ = self.retry(&cid, TrackerStatus::UNEXPECTEDLY_UNPINNED).await;
        }
        Err(refusal)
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
