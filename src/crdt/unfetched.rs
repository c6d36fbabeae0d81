//! Tracks local heads that no other peer has fetched yet, so that shutdown can wait for them to be
//! replicated.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::Cid;
use tokio::sync::watch;
use tracing::warn;

/// Maximum time that shutdown waits for local heads to be fetched. Peers normally fetch an
/// announced head within milliseconds.
const FETCH_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The heads created by this process that no other peer is known to have.
pub(super) struct UnfetchedHeads {
    heads: watch::Sender<BTreeSet<Cid>>,
}

impl Default for UnfetchedHeads {
    fn default() -> Self {
        Self {
            heads: watch::Sender::new(BTreeSet::new()),
        }
    }
}

impl UnfetchedHeads {
    /// Updates the tracked heads after a commit that created the DAG nodes `made`. Replaced heads
    /// are no longer tracked, because a peer that fetches the new heads also fetches their
    /// ancestors.
    pub(super) fn on_heads(&self, made: &[Cid], heads: &[Cid]) {
        self.heads.send_if_modified(|unfetched| {
            let n_before = unfetched.len();
            unfetched.retain(|head| heads.contains(head));
            let n_left = unfetched.len();
            unfetched.extend(made.iter().filter(|cid| heads.contains(cid)));
            n_left != n_before || unfetched.len() != n_left
        });
    }

    /// Records that another peer has fetched or announced these DAG nodes.
    pub(super) fn on_fetched(&self, cids: &[Cid]) {
        if self.heads.borrow().is_empty() {
            return;
        }

        self.heads.send_if_modified(|unfetched| {
            let n_before = unfetched.len();
            unfetched.retain(|head| !cids.contains(head));
            unfetched.len() != n_before
        });
    }

    /// Waits until all tracked heads have been fetched, no peer is subscribed to the topic, or the
    /// timeout expires.
    pub(super) async fn wait(&self, mut subscribers: watch::Receiver<usize>) {
        let mut heads = self.heads.subscribe();
        let received = async {
            tokio::select! {
                _ = heads.wait_for(BTreeSet::is_empty) => {}
                _ = subscribers.wait_for(|n_subscribers| *n_subscribers == 0) => {}
            }
        };

        if tokio::time::timeout(FETCH_WAIT_TIMEOUT, received)
            .await
            .is_err()
        {
            let n_heads = self.heads.borrow().len();
            warn!(
                target: "crdt",
                "{n_heads} heads written here were fetched by nobody within \
                 {FETCH_WAIT_TIMEOUT:?}; they are announced again at the next start"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    #[tokio::test]
    async fn shutdown_waits_only_for_latest_local_heads() {
        let [old, new, other] = [1u8, 2, 3].map(|n| node_cid(&[n]));
        let unfetched = UnfetchedHeads::default();
        unfetched.on_heads(&[old], &[old]);
        unfetched.on_heads(&[new], &[new, other]);
        assert_eq!(*unfetched.heads.borrow(), BTreeSet::from([new]));
        let (_subscribers, one) = watch::channel(1);
        let wait = unfetched.wait(one);
        tokio::pin!(wait);
        assert!(futures::poll!(&mut wait).is_pending());
        unfetched.on_fetched(&[other]);
        assert!(futures::poll!(&mut wait).is_pending());
        unfetched.on_fetched(&[new, old]);
        wait.await;
    }

    #[tokio::test]
    async fn peer_without_subscribers_does_not_wait() {
        let unfetched = UnfetchedHeads::default();
        let head = node_cid(b"a");
        unfetched.on_heads(&[head], &[head]);
        unfetched.wait(watch::channel(0).1).await;
    }
}
