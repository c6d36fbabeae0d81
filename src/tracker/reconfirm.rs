//! Confirms replicas again, in batches, after only the other holders of their pins have changed.
//!
//! Such a write queues a pin like any other. It would wait behind all downloads, although the
//! daemon has the pin, and hold up the peer that wants to release its own replica. A pin that is
//! not confirmed here stays queued for a worker.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_types::Cid;
use parking_lot::Mutex;
use tokio::sync::Notify;
use wire::replicas::MAX_ASKED;

use super::operation::{Kind, OpId, Phase};
use super::{Shared, State};

/// Maximum number of pins that wait. The workers handle any others.
const MAX_WAITING: usize = 8192;

/// The pins to confirm again. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Reconfirmations {
    waiting: Mutex<VecDeque<Cid>>,
    added: Notify,
}

/// A queued operation, and the version of the outbox row that it handles.
type Version = (OpId, Option<u64>);

impl Reconfirmations {
    pub(super) fn add(&self, cid: Cid) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < MAX_WAITING {
            waiting.push_back(cid);
        }
        self.added.notify_one();
    }

    fn next_batch(&self) -> Vec<Cid> {
        let mut waiting = self.waiting.lock();
        let n_pins = waiting.len().min(MAX_ASKED);
        waiting.drain(..n_pins).collect()
    }
}

/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        let cids = shared.reconfirmations.next_batch();
        if cids.is_empty() {
            shared.reconfirmations.added.notified().await;
        } else {
            shared.reconfirm(cids).await;
        }
    }
}

impl Shared {
    async fn reconfirm(&self, cids: Vec<Cid>) {
        let (cids, versions): (Vec<Cid>, Vec<Version>) = cids
            .into_iter()
            .filter_map(|cid| Some((cid, self.needs_only_lookup(&self.lock(), &cid)?)))
            .unzip();
        if !self.holds_all(&cids).await {
            return;
        }

        for (cid, version) in cids.iter().zip(versions) {
            let mut state = self.lock();
            if self.needs_only_lookup(&state, cid) == Some(version)
                && let Some(operation) = state.ops.finish_queued(version.0)
            {
                self.on_pinned(&operation.pin, operation.noted_by);
            }
        }
    }

    /// Returns the queued operation of a CID if a recursive pin in the daemon completes it.
    fn needs_only_lookup(&self, state: &State, cid: &Cid) -> Option<Version> {
        let operation = state.ops.get(cid)?;
        let is_queued = operation.kind == Kind::Pin && operation.phase == Phase::Queued;
        let is_damaged =
            operation.is_damaged || state.damaged.contains(cid) || self.outbox.is_damaged(cid);

        // The workers also end temporary pins, and load the pins that are queued on disk.
        let needs_worker = operation.pin.max_depth == 0
            || operation.pin.options.owners().nth(1).is_some()
            || state.releasing.contains(cid)
            || state.spill.has_spilled
            || self.ipfs.is_awaited(cid);
        if !is_queued || is_damaged || needs_worker {
            return None;
        }
        Some((state.ops.id(cid)?, operation.noted_by))
    }
}
