//! Queues the DAG heads that other peers announce, until the CRDT's worker thread handles them.
//!
//! Adding heads never blocks. The queue keeps each head once, in order of first arrival, however
//! often it was announced.

use std::collections::{HashMap, HashSet, VecDeque};

use cluster_types::{Cid, PeerId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Maximum number of queued heads; further heads are dropped until they are announced again. The
/// queue is drained promptly, so the limit is only reached if thousands of peers write concurrently
/// or a peer announces bogus heads.
const MAX_WAITING: usize = 16 * 1024;

/// Maximum number of peers remembered as sources for one head.
const MAX_HOLDERS: usize = 4;

/// An announced DAG head and the peers that probably have its block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Announced {
    pub(super) head: Cid,
    /// Peers that probably have the head's block: those that announced the head or forwarded the
    /// announcement.
    pub(super) holders: Vec<PeerId>,
}

/// The DAG heads that other peers have announced and that this peer has not started to fetch yet.
#[derive(Default)]
pub(super) struct Inbox {
    /// Locked briefly to add or take heads; never held across an await.
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Default)]
struct Waiting {
    order: VecDeque<Cid>,
    holders: HashMap<Cid, Vec<PeerId>>,
    /// The queued heads of each peer's latest announcement.
    latest: HashMap<Option<PeerId>, Vec<Cid>>,
}

impl Inbox {
    /// Queues heads that the first of `holders` has announced. Returns the number of heads that
    /// were dropped because the queue is full.
    pub(super) fn put(&self, heads: &[Cid], holders: &[PeerId]) -> usize {
        let mut waiting = self.lock();
        let mut n_dropped = 0;
        for head in heads {
            if !waiting.holders.contains_key(head) {
                if waiting.order.len() >= MAX_WAITING {
                    n_dropped += 1;
                    continue;
                }
                waiting.order.push_back(*head);
            }

            let known = waiting.holders.entry(*head).or_default();
            for peer in holders {
                if known.len() < MAX_HOLDERS && !known.contains(peer) {
                    known.push(*peer);
                }
            }
        }

        if n_dropped == 0 && waiting.latest.len() < MAX_WAITING {
            let source = holders.first().copied();
            waiting.latest.insert(source, heads.to_vec());
        }

        drop(waiting);
        self.wake.notify_one();
        n_dropped
    }

    /// Drops all but the latest announcement of each peer. After a long pause, the earlier ones
    /// name its ancestors, and fetching each of those separately would take long.
    pub(super) fn keep_latest(&self) {
        let mut waiting = self.lock();
        let latest: HashSet<Cid> = waiting.latest.values().flatten().copied().collect();
        waiting.order.retain(|head| latest.contains(head));
        waiting.holders.retain(|head, _| latest.contains(head));
    }

    /// Removes and returns all queued DAG heads that other peers have announced.
    pub(super) fn take(&self) -> Vec<Announced> {
        let Waiting {
            order, mut holders, ..
        } = std::mem::take(&mut *self.lock());

        order
            .into_iter()
            .map(|head| Announced {
                head,
                holders: holders.remove(&head).unwrap_or_default(),
            })
            .collect()
    }

    /// Waits until [`Inbox::put`] has been called since the previous wait ended.
    pub(super) async fn filled(&self) {
        self.wake.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    #[test]
    fn repeated_heads_are_deduplicated_in_arrival_order() {
        let inbox = Inbox::default();
        let heads: Vec<Cid> = (0..3u8).map(|n| node_cid(&[n])).collect();
        let peers: Vec<PeerId> = (0..2).map(|_| PeerId::random()).collect();
        inbox.put(&heads[..2], &peers[..1]);
        inbox.put(&heads[1..], &peers);
        let taken = inbox.take();
        assert_eq!(
            taken
                .iter()
                .map(|announced| announced.head)
                .collect::<Vec<_>>(),
            heads
        );
        assert_eq!(
            (&taken[0].holders[..], &taken[1].holders[..]),
            (&peers[..1], &peers[..])
        );
        assert!(inbox.take().is_empty());
    }

    #[test]
    fn latest_announcement_of_each_peer_is_kept() {
        let inbox = Inbox::default();
        let heads: Vec<Cid> = (0..4u8).map(|n| node_cid(&[n])).collect();
        let [busy, quiet] = [PeerId::random(), PeerId::random()];
        inbox.put(&heads[..1], &[quiet, busy]);
        inbox.put(&heads[1..2], &[busy]);
        inbox.put(&heads[2..], &[busy]);

        inbox.keep_latest();

        let kept: Vec<Cid> = inbox.take().iter().map(|one| one.head).collect();
        assert_eq!(kept, [heads[0], heads[2], heads[3]]);
    }

    #[tokio::test]
    async fn notification_before_wait_is_not_lost() {
        let inbox = Inbox::default();
        inbox.put(&[node_cid(b"a")], &[]);
        inbox.filled().await;
        assert_eq!(inbox.take().len(), 1);
    }

    #[test]
    fn inbox_size_is_bounded() {
        let inbox = Inbox::default();
        let heads: Vec<Cid> = (0..=MAX_WAITING)
            .map(|n| node_cid(&n.to_be_bytes()))
            .collect();
        assert_eq!(
            (inbox.put(&heads, &[]), inbox.take().len()),
            (1, MAX_WAITING)
        );
    }
}
