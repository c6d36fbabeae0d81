//! What a peer remembers about the roots of its daemon's MFS. It releases only the roots that it
//! has pinned itself, and only for a root that it knows to be newer.

use cluster_types::{Cid, parse_cid};
use serde::{Deserialize, Serialize};

/// Number of past roots by which a daemon that was restored from an older image is recognised.
const MAX_SEEN: usize = 1024;

/// The stored history of an MFS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The roots that this peer has pinned and may release, the oldest first.
    pinned: Vec<String>,
    /// The newest root that was replicated with all its files.
    complete: Option<String>,
    /// Fingerprints of the recent roots, the current one last. An empty MFS is 0.
    seen: Vec<u32>,
    /// The rivals up to this ordinal need no report.
    settled: i64,
}

fn fingerprint(root: Option<Cid>) -> u32 {
    let Some(root) = root else { return 0 };
    match root.hash().digest().last_chunk() {
        Some(tail) => u32::from_be_bytes(*tail).max(1),
        None => 1,
    }
}

impl History {
    /// Returns whether `root` is the root that was read last.
    pub(super) fn is_current(&self, root: Option<Cid>) -> bool {
        self.seen.last().copied().unwrap_or(0) == fingerprint(root)
    }

    /// Returns whether a root that no reported write explains may be older than the pinned ones.
    /// That is the case if MFS has become empty, has returned to an earlier root, or has changed
    /// while it `was_unwatched`. A write before a crash looks the same as an older disk image.
    pub(super) fn may_be_rollback(&self, root: Option<Cid>, was_unwatched: bool) -> bool {
        if self.is_current(root) || self.pinned.is_empty() {
            return false;
        }

        let was_seen = self.seen.contains(&fingerprint(root));
        root.is_none() || was_seen || was_unwatched
    }

    pub(super) fn observe(&mut self, root: Option<Cid>) {
        if !self.is_current(root) {
            self.seen.push(fingerprint(root));
            self.seen.drain(..self.seen.len().saturating_sub(MAX_SEEN));
        }
    }

    /// Returns the roots that this peer may release, the newest first.
    pub(super) fn pinned(&self) -> Vec<Cid> {
        self.pinned
            .iter()
            .rev()
            .filter_map(|text| parse_cid(text).ok())
            .collect()
    }

    /// Returns the pinned roots that were current before `root`.
    pub(super) fn before(&self, root: Cid) -> Vec<Cid> {
        let from_root = self.pinned().into_iter().skip_while(|other| *other != root);
        from_root.skip(1).collect()
    }

    /// Records a root as the newest that this peer has pinned.
    pub(super) fn add(&mut self, root: Cid) {
        self.remove(root);
        self.pinned.push(root.to_string());
    }

    pub(super) fn remove(&mut self, root: Cid) {
        self.pinned.retain(|text| *text != root.to_string());
    }

    /// Gives up the pinned roots, so that they are never released.
    pub(super) fn abandon(&mut self) {
        self.pinned = Vec::new();
        self.complete = None;
    }

    pub(super) const fn is_settled(&self, ordinal: i64) -> bool {
        ordinal <= self.settled
    }

    pub(super) const fn settle(&mut self, ordinal: i64) {
        self.settled = ordinal;
    }

    pub(super) fn complete(&self) -> Option<Cid> {
        parse_cid(self.complete.as_ref()?).ok()
    }

    pub(super) fn set_complete(&mut self, root: Option<Cid>) {
        self.complete = root.as_ref().map(Cid::to_string);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_newer_only_if_it_is_new_and_the_daemon_was_watched() {
        let root = |n: u8| Some(wire::crdt_pb::node_cid(&[n]));
        let mut history = History::default();
        for n in [1, 2] {
            history.observe(root(n));
            if let Some(root) = root(n) {
                history.add(root);
            }
        }
        for (found, was_unwatched, expected) in [
            (root(2), true, false),
            (root(3), false, false),
            (root(3), true, true),
            (root(1), false, true),
            (None, false, true),
        ] {
            assert_eq!(
                history.may_be_rollback(found, was_unwatched),
                expected,
                "{found:?} {was_unwatched}"
            );
        }
    }
}
