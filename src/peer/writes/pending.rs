//! This peer's writes that have not reached its pinset yet, because they are being prepared,
//! committed or batched.
//!
//! Pinset events arrive in order, so the event before that of a write shows what the write has
//! replaced. If that is not what the writer had read, another peer's claim may have been lost.

use std::collections::HashMap;
use std::time::Duration;

use cluster_types::{Cid, Party, Pin};
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::pin_pb;

/// How long the event of a write is expected. A CRDT batch can delay it, and a write that loses has
/// none.
const MAX_EVENT_DELAY: Duration = Duration::from_secs(3600);

/// After this time, an event that matches a write is not trusted to show what that write has
/// replaced.
const MAX_RACE: Duration = Duration::from_secs(30);

/// Maximum number of writes that wait for their event. At the limit, all are forgotten.
const MAX_WRITES: usize = 100_000;

/// The pending writes. The locks are never held across an await.
#[derive(Default)]
pub(crate) struct PendingWrites {
    writes: Mutex<HashMap<Cid, Write>>,
    /// The number of guards that protect the content of each CID for a write that is being
    /// prepared.
    n_guards: Mutex<HashMap<Cid, usize>>,
}

struct Write {
    /// The encoded pin, or `None` for a removal.
    value: Option<Vec<u8>>,
    author: String,
    at: Instant,
    /// The parties of the claims that the writer has read, if the write is unconditional and must
    /// keep all others.
    seen: Option<Vec<Party>>,
    /// The pin of the latest event of another write.
    replaced: Option<Box<Pin>>,
    /// The value and author of this peer's previous write, if its event has not arrived yet.
    overtaken: Option<(Option<Vec<u8>>, String)>,
}

/// What is known about the write that caused an event.
#[derive(Default)]
pub(crate) struct Applied {
    /// The name of the client's token. Empty if there is none.
    pub(crate) author: String,
    /// The replaced pin, with only those claims that the writer had not seen.
    pub(crate) lost: Option<Box<Pin>>,
}

impl PendingWrites {
    pub(super) fn insert(
        &self,
        cid: Cid,
        pin: Option<&Pin>,
        author: &str,
        seen: Option<Vec<Party>>,
    ) {
        let value = pin.map(pin_pb::encode);
        let author = author.to_owned();

        let mut writes = self.writes.lock();
        if writes.len() >= MAX_WRITES {
            writes.clear();
        }

        let previous = writes.remove(&cid);
        let overtaken = previous
            .filter(|write| write.at.elapsed() < MAX_RACE)
            .map(|write| (write.value, write.author));
        writes.insert(
            cid,
            Write {
                value,
                author,
                at: Instant::now(),
                seen,
                replaced: None,
                overtaken,
            },
        );
    }

    /// Forgets a write that will not take effect.
    pub(super) fn remove(&self, cid: &Cid) {
        self.writes.lock().remove(cid);
    }

    pub(super) fn add_guard(&self, cid: Cid) {
        *self.n_guards.lock().entry(cid).or_default() += 1;
    }

    pub(super) fn remove_guard(&self, cid: &Cid) {
        let mut n_guards = self.n_guards.lock();
        if let Some(n) = n_guards.remove(cid).filter(|n| *n > 1) {
            n_guards.insert(*cid, n - 1);
        }
    }

    /// Returns whether a pin of this CID is about to be written.
    pub(crate) fn is_expected(&self, cid: &Cid) -> bool {
        // A guard ends only after its write has been recorded, so the guards are checked first.
        let is_prepared = self.n_guards.lock().contains_key(cid);
        is_prepared || self.is_written(cid)
    }

    /// Returns whether a pin of this CID has been passed to the consensus, and may still appear.
    pub(super) fn is_written(&self, cid: &Cid) -> bool {
        self.writes
            .lock()
            .get(cid)
            .is_some_and(|write| write.value.is_some() && write.at.elapsed() < MAX_EVENT_DELAY)
    }

    /// Returns whether a pending write of this CID has claims of other parties than the users.
    pub(super) fn has_marks(&self, cid: &Cid) -> bool {
        self.writes
            .lock()
            .get(cid)
            .and_then(|write| write.value.as_deref())
            .is_some_and(pin_pb::may_have_marks)
    }

    /// Handles the event that a pin was written, or was removed if `pin` is `None`.
    pub(crate) fn on_event(&self, cid: &Cid, pin: Option<&Pin>) -> Applied {
        let mut writes = self.writes.lock();
        let Some(write) = writes.get_mut(cid) else {
            return Applied::default();
        };
        let value = pin.map(pin_pb::encode);
        if write.value != value {
            write.replaced = pin.cloned().map(Box::new);
            return match write.overtaken.take_if(|(earlier, _)| *earlier == value) {
                Some((_, author)) => Applied { author, lost: None },
                None => Applied::default(),
            };
        }

        let Some(Write {
            author,
            at,
            seen,
            replaced,
            ..
        }) = writes.remove(cid)
        else {
            return Applied::default();
        };

        let lost = match (seen, replaced) {
            (Some(seen), Some(replaced)) if at.elapsed() < MAX_RACE => {
                unseen_claims(&replaced, seen, pin)
            }
            _ => None,
        };
        Applied { author, lost }
    }
}

/// Reduces a replaced pin to the claims whose parties the writer has neither `seen` nor `written`.
/// Returns `None` if there are none.
fn unseen_claims(replaced: &Pin, mut seen: Vec<Party>, written: Option<&Pin>) -> Option<Box<Pin>> {
    // The last write of a party wins.
    if let Some(written) = written {
        seen.extend(written.claims().into_iter().map(|claim| claim.party));
    }

    let mut claims = replaced.claims();
    claims.retain(|claim| !seen.contains(&claim.party) && !claim.party.is_handover());
    if claims.is_empty() {
        return None;
    }
    Some(Box::new(replaced.with_only(claims)))
}

#[cfg(test)]
mod tests {
    use cluster_types::{Claim, PinOptions};

    use super::*;

    #[test]
    fn write_keeps_its_author_if_the_next_one_precedes_its_event() {
        let pending = PendingWrites::default();
        let pin = Pin::new(Cid::default());
        pending.insert(pin.cid, None, "first", None);
        pending.insert(pin.cid, Some(&pin), "second", None);

        assert_eq!(pending.on_event(&pin.cid, None).author, "first");
        assert_eq!(pending.on_event(&pin.cid, Some(&pin)).author, "second");
    }

    #[test]
    fn concurrent_write_of_the_same_party_is_not_reported_as_lost() {
        let pending = PendingWrites::default();
        let own = Pin::new(Cid::default());
        pending.insert(own.cid, Some(&own), "", Some(Vec::new()));
        pending.on_event(
            &own.cid,
            Some(&Pin {
                max_depth: 0,
                ..own.clone()
            }),
        );
        assert!(pending.on_event(&own.cid, Some(&own)).lost.is_none());
    }

    #[test]
    fn claim_that_an_unconditional_write_has_not_seen_is_reported_as_lost() {
        let pending = PendingWrites::default();
        let own = Pin::new(Cid::default());
        let party = Party::secret("ci");
        let mut other = own.clone();
        other.set_claims(vec![Claim::new(party.clone(), PinOptions::default())]);
        for written in [Some(&own), None] {
            for (seen, is_lost) in [
                (Some(vec![Party::users()]), true),
                (Some(vec![party.clone()]), false),
                (None, false),
            ] {
                pending.insert(own.cid, written, "ops", seen);
                assert!(pending.on_event(&own.cid, Some(&other)).author.is_empty());
                let Applied { author, lost } = pending.on_event(&own.cid, written);
                assert_eq!((author.as_str(), lost.is_some()), ("ops", is_lost));
                assert!(!pending.is_expected(&own.cid));
            }
        }
    }
}
