//! The wantlist that a remote peer has sent, and the order in which its wants are served.
//!
//! This is a pure state machine without I/O. A want is queued, then in progress during its lookup,
//! and then idle if the block was not found. An idle want stays until the block is stored, the peer
//! cancels it, or it is evicted.

use std::collections::{BTreeMap, HashMap};

use cluster_types::Cid;
use wire::bitswap_pb::{Entry, MAX_CID_BYTES, Message, Part, Want};

/// Maximum number of wants stored for one peer, as in the Go implementation.
pub(super) const MAX_WANTS: usize = 1024;

/// Multihash code of identity CIDs, which contain their block inline.
const IDENTITY: u64 = 0;

/// A want whose block must be looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) cid: Cid,
    pub(super) want: Want,
    pub(super) wants_dont_have: bool,
}

/// How a want was served after its lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The block is sent to the peer.
    Sent,
    /// A HAVE is sent to the peer.
    Reported,
    /// The block is not stored locally.
    Missing,
}

/// The wantlist of one remote peer.
#[derive(Debug, Default)]
pub(super) struct Wantlist {
    wants: HashMap<Cid, WantState>,
    queue: BTreeMap<u64, Cid>,
    /// Wants whose block was not found, oldest first. They are evicted if the wantlist is full.
    idle: BTreeMap<u64, Cid>,
    next: u64,
}

#[derive(Debug, Clone, Copy)]
struct WantState {
    want: Want,
    wants_dont_have: bool,
    stage: Stage,
    /// The want's position in `queue` or `idle`. It is kept while the block is looked up, so that
    /// the want can return to its old place in the queue.
    number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    /// The block is being looked up. `again` is set if the lookup must be repeated because its
    /// result may be stale.
    InProgress {
        again: bool,
    },
    Idle,
}

impl Wantlist {
    /// Applies the wantlist entries of a message. Returns whether any want is queued for lookup.
    pub(super) fn apply(&mut self, message: &Message<'_>) -> bool {
        if message.is_full {
            self.wants.clear();
            self.queue.clear();
            self.idle.clear();
        }

        for part in message.parts() {
            let Part::Entry(entry) = part else { continue };
            // Oversized CIDs and identity CIDs get no response, as in the Go implementation.
            if entry.cid.len() > MAX_CID_BYTES {
                continue;
            }
            let Ok(cid) = Cid::try_from(entry.cid) else {
                continue;
            };
            if cid.hash().code() == IDENTITY {
                continue;
            }

            if entry.is_cancelled {
                self.remove(&cid);
            } else {
                self.want(cid, &entry);
            }
        }

        !self.queue.is_empty()
    }

    fn want(&mut self, cid: Cid, entry: &Entry<'_>) {
        let number = self.next;
        self.next += 1;

        if let Some(wanted) = self.wants.get_mut(&cid) {
            // A later WANT_HAVE does not downgrade a WANT_BLOCK for the same CID.
            if entry.want == Want::Block {
                wanted.want = Want::Block;
            }
            wanted.wants_dont_have = entry.wants_dont_have;
            self.again(&cid);
            return;
        }

        // Go also evicts wants of a lower priority. Peers give newer wants the lower priorities, so
        // dropping the new one has the same effect, and its sender repeats it.
        if self.wants.len() >= MAX_WANTS {
            let Some((_, oldest)) = self.idle.pop_first() else {
                return;
            };
            self.wants.remove(&oldest);
        }

        let wanted = WantState {
            want: entry.want,
            wants_dont_have: entry.wants_dont_have,
            stage: Stage::Queued,
            number,
        };
        self.wants.insert(cid, wanted);
        self.queue.insert(number, cid);
    }

    fn again(&mut self, cid: &Cid) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };

        match &mut wanted.stage {
            Stage::Queued => {}
            Stage::InProgress { again } => *again = true,
            Stage::Idle => {
                self.idle.remove(&wanted.number);
                wanted.number = self.next;
                wanted.stage = Stage::Queued;
                self.queue.insert(self.next, *cid);
                self.next += 1;
            }
        }
    }

    fn remove(&mut self, cid: &Cid) {
        if let Some(wanted) = self.wants.remove(cid) {
            self.queue.remove(&wanted.number);
            self.idle.remove(&wanted.number);
        }
    }

    /// Returns the CIDs of all wants.
    pub(super) fn cids(&self) -> Vec<Cid> {
        self.wants.keys().copied().collect()
    }

    /// Requeues the want for a newly stored block, if there is one. Returns whether any want is
    /// queued for lookup.
    pub(super) fn stored(&mut self, cid: &Cid) -> bool {
        self.again(cid);
        !self.queue.is_empty()
    }

    /// Requeues all wants whose block was not found earlier, because the blocks may be available
    /// now.
    pub(super) fn requeue_idle(&mut self) {
        for (_, cid) in std::mem::take(&mut self.idle) {
            self.again(&cid);
        }
    }

    /// Dequeues up to `n_wants` wants in order and marks their lookup as in progress.
    pub(super) fn take(&mut self, n_wants: usize) -> Vec<Item> {
        let mut items = Vec::new();
        while items.len() < n_wants
            && let Some((_, cid)) = self.queue.pop_first()
        {
            if let Some(wanted) = self.wants.get_mut(&cid) {
                wanted.stage = Stage::InProgress { again: false };
                items.push(Item {
                    cid,
                    want: wanted.want,
                    wants_dont_have: wanted.wants_dont_have,
                });
            }
        }
        items
    }

    /// Returns dequeued wants to their old positions in the queue. Used for wants whose blocks were
    /// not looked up.
    pub(super) fn put_back(&mut self, items: &[Item]) {
        for item in items {
            if let Some(wanted) = self.wants.get_mut(&item.cid)
                && matches!(wanted.stage, Stage::InProgress { .. })
            {
                wanted.stage = Stage::Queued;
                self.queue.insert(wanted.number, item.cid);
            }
        }
    }

    /// Records the outcome of the lookup of a dequeued want.
    pub(super) fn done(&mut self, cid: &Cid, outcome: Outcome) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };
        // If the want was cancelled and added again during the lookup, this outcome does not apply
        // to it.
        let Stage::InProgress { again } = wanted.stage else {
            return;
        };

        match outcome {
            Outcome::Sent => self.remove(cid),
            Outcome::Reported if !again => self.remove(cid),
            Outcome::Missing if !again => {
                wanted.stage = Stage::Idle;
                self.idle.insert(wanted.number, *cid);
            }
            Outcome::Reported | Outcome::Missing => {
                wanted.stage = Stage::Queued;
                self.queue.insert(wanted.number, *cid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use multihash_codetable::{Code, MultihashDigest as _};
    use wire::bitswap_pb::Builder;

    use super::*;

    fn cid(n: u32) -> Cid {
        Cid::new_v1(0x70, Code::Sha2_256.digest(&n.to_be_bytes()))
    }

    fn entry(cid: &[u8], want: Want) -> Entry<'_> {
        Entry {
            cid,
            priority: 1,
            is_cancelled: false,
            want,
            wants_dont_have: true,
        }
    }

    /// Applies a wantlist message with the given wants and cancels.
    fn apply(
        wantlist: &mut Wantlist,
        is_full: bool,
        wants: &[(Cid, Want)],
        cancels: &[Cid],
    ) -> bool {
        let mut builder = Builder::default();
        if is_full {
            builder.full();
        }
        for (cid, want) in wants {
            builder.entry(&entry(&cid.to_bytes(), *want));
        }
        for cid in cancels {
            builder.entry(&Entry {
                is_cancelled: true,
                ..entry(&cid.to_bytes(), Want::Block)
            });
        }
        let frame = builder.build();
        let start = frame.iter().position(|byte| *byte < 0x80).unwrap() + 1;
        wantlist.apply(&Message::decode(&frame[start..]).unwrap())
    }

    fn dequeue_all(wantlist: &mut Wantlist) -> Vec<(Cid, Want)> {
        wantlist
            .take(usize::MAX)
            .into_iter()
            .map(|item| (item.cid, item.want))
            .collect()
    }

    #[test]
    fn wants_are_looked_up_in_order_and_again_when_the_block_comes() {
        let mut wantlist = Wantlist::default();
        let [a, b, c] = [cid(1), cid(2), cid(3)];
        assert!(apply(
            &mut wantlist,
            false,
            &[(a, Want::Block), (b, Want::Have), (c, Want::Block)],
            &[]
        ));
        assert_eq!(wantlist.take(1)[0].cid, a);
        let rest = wantlist.take(2);
        wantlist.put_back(&rest);
        assert_eq!(
            dequeue_all(&mut wantlist),
            [(b, Want::Have), (c, Want::Block)]
        );
        wantlist.done(&a, Outcome::Sent);
        wantlist.done(&b, Outcome::Missing);
        // A block that is stored during its lookup is looked up again, because the first result may
        // be stale.
        assert!(!wantlist.stored(&c));
        wantlist.done(&c, Outcome::Missing);
        assert_eq!(dequeue_all(&mut wantlist), [(c, Want::Block)]);
        wantlist.done(&c, Outcome::Sent);
        assert!(!wantlist.stored(&a) && !wantlist.stored(&c));
        assert!(wantlist.stored(&b));
        assert_eq!(dequeue_all(&mut wantlist), [(b, Want::Have)]);
        wantlist.done(&b, Outcome::Reported);
        assert!(wantlist.wants.is_empty() && wantlist.idle.is_empty() && wantlist.queue.is_empty());
    }

    #[test]
    fn cancels_full_lists_and_upgrades_change_what_is_wanted() {
        let mut wantlist = Wantlist::default();
        let [a, b] = [cid(1), cid(2)];
        apply(
            &mut wantlist,
            false,
            &[(a, Want::Have), (b, Want::Have)],
            &[],
        );
        assert!(apply(&mut wantlist, false, &[], &[a]));
        assert_eq!(dequeue_all(&mut wantlist), [(b, Want::Have)]);
        // A WANT_BLOCK arrives while the lookup for the WANT_HAVE is in progress.
        apply(&mut wantlist, false, &[(b, Want::Block)], &[]);
        wantlist.done(&b, Outcome::Reported);
        assert_eq!(dequeue_all(&mut wantlist), [(b, Want::Block)]);
        wantlist.done(&b, Outcome::Missing);
        // A later WANT_HAVE does not downgrade the WANT_BLOCK.
        apply(&mut wantlist, false, &[(b, Want::Have)], &[]);
        assert_eq!(dequeue_all(&mut wantlist), [(b, Want::Block)]);
        wantlist.done(&b, Outcome::Missing);
        apply(&mut wantlist, true, &[(a, Want::Block)], &[]);
        assert!(wantlist.stored(&a) && wantlist.queue.len() == 1);
        wantlist.stored(&b);
        assert_eq!(dequeue_all(&mut wantlist), [(a, Want::Block)]);
        // A want that is cancelled during its block lookup is not kept to wait for the block.
        apply(&mut wantlist, false, &[], &[a]);
        wantlist.done(&a, Outcome::Missing);
        assert!(wantlist.wants.is_empty() && wantlist.idle.is_empty());
    }

    #[test]
    fn full_wantlist_evicts_idle_wants() {
        let mut wantlist = Wantlist::default();
        let flood: Vec<(Cid, Want)> = (0..5000).map(|n| (cid(n), Want::Block)).collect();
        apply(&mut wantlist, false, &flood, &[]);
        assert_eq!(wantlist.wants.len(), MAX_WANTS);
        for (cid, _) in dequeue_all(&mut wantlist) {
            wantlist.done(&cid, Outcome::Missing);
        }
        assert_eq!(wantlist.idle.len(), MAX_WANTS);
        apply(&mut wantlist, false, &[(cid(9999), Want::Block)], &[]);
        assert_eq!(wantlist.wants.len(), MAX_WANTS);
        assert_eq!(dequeue_all(&mut wantlist), [(cid(9999), Want::Block)]);
        assert!(!wantlist.wants.contains_key(&cid(0)));
        // Repeatedly adding and cancelling a want does not grow the wantlist.
        for _ in 0..3000 {
            apply(
                &mut wantlist,
                false,
                &[(cid(7777), Want::Block)],
                &[cid(7777)],
            );
        }
        assert!(wantlist.queue.is_empty() && wantlist.wants.len() <= MAX_WANTS);
        wantlist.requeue_idle();
        assert_eq!(wantlist.queue.len() + 1, wantlist.wants.len());
    }

    #[test]
    fn identity_and_oversized_cids_are_ignored() {
        let mut wantlist = Wantlist::default();
        let identity = hex::decode("01550004abababab").unwrap();
        let long = [&[1, 0x55, 0, 0x80, 2][..], &[7; 256]].concat();
        let mut builder = Builder::default();
        for cid in [&identity[..], &long[..], b"garbage"] {
            builder.entry(&entry(cid, Want::Block));
        }
        let frame = builder.build();
        let start = frame.iter().position(|byte| *byte < 0x80).unwrap() + 1;
        assert!(!wantlist.apply(&Message::decode(&frame[start..]).unwrap()));
        assert!(wantlist.wants.is_empty());
    }
}
