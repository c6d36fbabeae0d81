//! What the cluster has acknowledged to its clients.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cluster_compat::go::time::Time;
use tokio::time::Instant;

use super::requests::Confirmation;

/// What must be true of a CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is in the pinset, and its content is stored.
    Pinned,
    /// Its content is stored as a part of some peer's MFS.
    InMfs,
    Unpinned,
    /// Any state is right, for example because an unpin may or may not have taken effect.
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) fate: Fate,
    pub(super) changed_at: Instant,
    /// When the fate was acknowledged, if the cluster then had to have it on only one machine.
    pub(super) unconfirmed_at: Option<Instant>,
    /// Whether a client has ever been content with one replica.
    pub(super) allows_one_replica: bool,
    /// In CRDT mode, pinning again wins over a concurrent unpin on another peer.
    pub(super) was_repinned: bool,
    pub(super) has_guest_claim: bool,
    /// Whether the run has damaged one of its replicas.
    pub(super) has_changed_bit: bool,
    /// The content of a small file.
    pub(super) text: Option<String>,
    history: Vec<String>,
}

impl Entry {
    pub(super) fn is_kept(&self) -> bool {
        matches!(self.fate, Fate::Pinned | Fate::InMfs)
    }
}

/// No content is uploaded twice, so a loss is permanent and any later check finds it.
#[derive(Default)]
pub(super) struct Ledger(RefCell<BTreeMap<String, Entry>>);

impl Ledger {
    pub(super) fn record(&self, cid: &str, event: &str, change: impl FnOnce(&mut Entry)) {
        let mut entries = self.0.borrow_mut();
        let entry = entries.entry(cid.to_owned()).or_insert(Entry {
            fate: Fate::Unknown,
            changed_at: Instant::now(),
            unconfirmed_at: None,
            allows_one_replica: false,
            was_repinned: false,
            has_guest_claim: false,
            has_changed_bit: false,
            text: None,
            history: Vec::new(),
        });

        entry.changed_at = Instant::now();
        entry.history.push(format!("{} {event}", Time::now()));
        change(entry);
    }

    pub(super) fn set_fate(&self, cid: &str, fate: Fate, event: &str) {
        self.record(cid, event, |entry| entry.fate = fate);
    }

    /// Records the response to a write.
    pub(super) fn acknowledge(&self, cid: &str, fate: Fate, by: Confirmation, event: &str) {
        self.record(cid, &format!("{event} ({by:?})"), |entry| {
            entry.fate = fate;
            entry.unconfirmed_at = match by {
                Confirmation::OneMachine => Some(Instant::now()),
                Confirmation::TwoMachines => None,
            };
        });
    }

    pub(super) fn get(&self, cid: &str) -> Option<Entry> {
        self.0.borrow().get(cid).cloned()
    }

    pub(super) fn select(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<String> {
        let entries = self.0.borrow();
        let wanted = entries.iter().filter(|(_, entry)| is_wanted(entry));
        wanted.map(|(cid, _)| cid.clone()).collect()
    }

    /// Returns the CIDs whose content the cluster must have.
    pub(super) fn kept(&self) -> Vec<String> {
        self.select(Entry::is_kept)
    }

    pub(super) fn fate(&self, cid: &str) -> Fate {
        let entries = self.0.borrow();
        entries.get(cid).map_or(Fate::Unknown, |entry| entry.fate)
    }

    pub(super) fn is_kept(&self, cid: &str) -> bool {
        self.0.borrow().get(cid).is_some_and(Entry::is_kept)
    }

    /// States a fact about a CID, followed by its history.
    pub(super) fn describe(&self, cid: &str, fact: &str) -> String {
        let history = self.get(cid).map(|entry| entry.history.join("; "));
        format!("{cid} {fact} [{}]", history.unwrap_or_default())
    }
}
