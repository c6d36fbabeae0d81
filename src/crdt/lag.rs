//! Tells whether this replica lags behind the others, and waits for it to catch up.
//!
//! DAG nodes that no peer serves do not count as lag. Every member may lack the same nodes, and all
//! members would then be unready together.

use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId};
use store::{Db, blocks, kv};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::core;
use super::inbox::Inbox;

/// Time for connected peers to announce their heads to a new subscriber, and to repeat that once.
const HEADS_DELAY: Duration = Duration::from_secs(3);

/// How long the initial sync waits for DAG nodes that no peer serves. A snapshot may replace them
/// meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A running replica lags if it has been fetching for this long without a break.
const MAX_FETCH_TIME: Duration = Duration::from_secs(10);

/// The pauses between checks of whether some heads have been merged.
const MERGE_POLL: Policy = Policy::new(Duration::from_millis(5), Duration::from_millis(250));

/// The time since which a condition has held, or `None` if it does not hold.
pub(super) type Since = watch::Receiver<Option<Instant>>;

/// Records whether a condition holds, and keeps the time at which it began to hold.
pub(super) fn record(since: &watch::Sender<Option<Instant>>, holds: bool) {
    since.send_if_modified(|since| {
        let has_changed = since.is_some() != holds;
        if has_changed {
            *since = holds.then(Instant::now);
        }
        has_changed
    });
}

/// Waits for the heads of the connected peers, and then until their history or a snapshot has been
/// merged.
pub(super) async fn wait_for_initial_sync(mut walking: Since, mut fetching: Since) {
    sleep(HEADS_DELAY).await;
    // The waits fail only if the worker thread has stopped.
    let _ = timeout(STALL_TIMEOUT, walking.wait_for(Option::is_none)).await;
    let _ = fetching.wait_for(Option::is_none).await;
}

/// Returns whether a DAG node has been merged, or `false` if the database cannot be read.
pub(super) fn is_merged(db: &Db, node: &Cid) -> bool {
    kv::read(db, |view| core::is_merged(&blocks::key(node), view)).unwrap_or(false)
}

/// Treats `heads` as an announcement of `source`, and waits until they and their ancestors have
/// been merged.
pub(super) async fn merge_heads(
    db: &Db,
    inbox: &Inbox,
    mut own_heads: watch::Receiver<Vec<Cid>>,
    mut fetching: Since,
    source: Option<PeerId>,
    heads: &[Cid],
) {
    own_heads.mark_unchanged();
    let mut missing: Vec<Cid> = heads
        .iter()
        .copied()
        .filter(|head| !is_merged(db, head))
        .collect();
    if !missing.is_empty() {
        inbox.put(&missing, source.as_slice());
    }

    let mut backoff = MERGE_POLL.start();
    while !missing.is_empty() {
        // A merged node does not always change the heads at once.
        tokio::select! {
            Ok(()) = own_heads.changed() => {}
            () = sleep(backoff.next_delay()) => {}
        }
        missing.retain(|head| !is_merged(db, head));
    }

    // The wait fails only if the worker thread has stopped.
    let _ = fetching.wait_for(Option::is_none).await;
}

/// Returns whether the replica is idle, or has been fetching only briefly.
pub(super) fn is_keeping_up(fetching: &Since) -> bool {
    fetching
        .borrow()
        .is_none_or(|since| since.elapsed() < MAX_FETCH_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_fetch_counts_as_lag() {
        let (since, fetching) = watch::channel(None);
        record(&since, true);
        assert!(is_keeping_up(&fetching));
        sleep(MAX_FETCH_TIME).await;
        record(&since, true);
        assert!(!is_keeping_up(&fetching));
        record(&since, false);
        assert!(is_keeping_up(&fetching));
    }

    #[tokio::test(start_paused = true)]
    async fn initial_sync_waits_for_a_fetch_but_not_for_lost_nodes() {
        let (_missing, walking) = watch::channel(Some(Instant::now()));
        let (since, fetching) = watch::channel(Some(Instant::now()));
        let mut sync = std::pin::pin!(wait_for_initial_sync(walking, fetching));
        assert!(timeout(STALL_TIMEOUT * 10, &mut sync).await.is_err());
        record(&since, false);
        assert!(timeout(HEADS_DELAY, sync).await.is_ok());
    }
}
