//! Notices that the leader's log lacks entries which this node has applied.
//!
//! Raft rules that out only while no member forgets an entry that it has acknowledged. A machine
//! that returns to a disk snapshot does, and can then elect a leader without that entry. Following
//! that leader would leave this node with another pinset for good, so the peer stops instead.

use cluster_types::PeerId;
use tokio::sync::watch;

use super::types::Metrics;
use crate::protocol::{LogId, TermHistory, Vote};

/// Remembers the first leader whose log contradicts the local pinset.
pub(super) struct Divergence(watch::Sender<Option<PeerId>>);

impl Divergence {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    /// Compares ids from the log of the leader with this `vote` with the last applied one. Returns
    /// whether this node has diverged, now or earlier.
    pub(super) fn check(
        &self,
        local: &Metrics,
        vote: Vote,
        mut ids: impl Iterator<Item = LogId>,
    ) -> bool {
        if self.0.borrow().is_some() {
            return true;
        }

        // A deposed leader may have entries that were never committed.
        let Some(applied) = local.last_applied.filter(|_| vote >= local.vote) else {
            return false;
        };
        if ids.all(|id| can_share_a_log(&id, &applied)) {
            return false;
        }

        self.0.send_replace(Some(vote.leader_id.node_id.0));
        true
    }

    /// Compares the term history of the leader with this `vote` with this node's. That still works
    /// after the leader has compacted its log.
    pub(super) fn check_history(
        &self,
        local: &Metrics,
        vote: Vote,
        leaders: &TermHistory,
        own: &TermHistory,
    ) {
        if self.check(local, vote, leaders.entries().map(|(at, _)| at)) {
            return;
        }

        // A leader that has forgotten its term can win it again, and then reuses its log ids.
        let has_other_batch = leaders.entries().any(|(at, batch)| {
            matches!((batch, own.batch_at(&at)), (Some(one), Some(other)) if one != other)
        });
        if has_other_batch && vote >= local.vote {
            self.0.send_replace(Some(vote.leader_id.node_id.0));
        }
    }

    /// Waits until this node has diverged, and returns the leader of the other log.
    pub(super) async fn wait(&self) -> PeerId {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(leader) = *changes.borrow_and_update() {
                return leader;
            }

            // The wait cannot fail, because `self` keeps the sender alive.
            let _ = changes.changed().await;
        }
    }
}

/// Log ids are ordered by their leader first. Along one log, that order agrees with the index.
fn can_share_a_log(one: &LogId, other: &LogId) -> bool {
    one.cmp(other) == one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::protocol::{Member, log_id};

    #[test]
    fn terms_never_fall_along_a_log() {
        let id = |term, index| log_id(term, Member::default(), index);
        let applied = id(3, 10);

        for possible in [id(2, 9), id(3, 9), applied, id(3, 11), id(4, 11)] {
            assert!(can_share_a_log(&possible, &applied), "{possible}");
        }
        for impossible in [id(4, 9), id(2, 10), id(4, 10), id(2, 11)] {
            assert!(!can_share_a_log(&impossible, &applied), "{impossible}");
        }
    }
}
