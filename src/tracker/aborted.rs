//! Pins that were aborted while the daemon was working on them.
//!
//! The daemon notices a closed request only after a moment. If the last block arrives meanwhile, it makes the pin after the
//! unpin that replaced it has found nothing to remove. So each such CID is looked up once more a little later.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::go::time::Time;
use cluster_compat::types::Cid;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::Shared;
use super::operation::{Kind, Operation, Phase};
use crate::store::{kv, pending};
use crate::wire::key;

/// How long a daemon may continue with a request that was closed.
const AFTERMATH: Duration = Duration::from_secs(3);

/// CIDs that wait for their lookup. A pin that is left over beyond that is listed by `orphans ls --all`.
const MAX_WAITING: usize = 10_000;

/// The CIDs to look up, and when.
#[derive(Default)]
pub(super) struct AbortedPins {
    /// Never held across an await.
    waiting: Mutex<VecDeque<(Instant, Cid)>>,
    added: Notify,
}

impl AbortedPins {
    /// An unpin or a handover is about to replace this operation.
    pub(super) fn on_replaced(&self, operation: &Operation) {
        let was_requested = operation.n_attempts > 0 || operation.n_yields > 0;
        let age = Time::now().unix_nanos().saturating_sub(operation.changed_at.unix_nanos());
        let is_recent = u128::try_from(age).is_ok_and(|age| age < AFTERMATH.as_nanos());
        let mut waiting = self.waiting.lock();
        if operation.kind == Kind::Pin
            && (operation.phase == Phase::InProgress || was_requested && is_recent)
            && waiting.len() < MAX_WAITING
        {
            waiting.push_back((Instant::now() + AFTERMATH, operation.pin.cid));
            self.added.notify_one();
        }
    }

    async fn next(&self) -> Cid {
        loop {
            let first = self.waiting.lock().pop_front();
            if let Some((at, cid)) = first {
                sleep_until(at).await;
                return cid;
            }
            self.added.notified().await;
        }
    }
}

/// Puts the CIDs that the daemon has pinned after all back into the outbox. Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        let cid = shared.aborted_pins.next().await;
        let is_tracked = shared.lock().ops.get(&cid).is_some();
        if is_tracked || shared.ipfs.has_pin(&cid).await != Ok(true) {
            continue;
        }
        let store = Arc::clone(&shared.kv);
        let note = move || kv::write(&*store, |t| pending::note(t, key::of_cid(&cid).as_bytes()));
        match tokio::task::spawn_blocking(note).await {
            Ok(Err(cause)) => {
                warn!(target: "pintracker", %cid, "an aborted pin stays in the IPFS daemon: {cause}")
            }
            _ => shared.sync(&cid, None),
        }
    }
}
