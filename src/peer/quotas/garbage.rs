//! Counts what each guest has left behind: her ended claims, and the blocks that got no claim.
//!
//! Every peer sees a claim end, and counts it for its own daemon. Blocks without a claim are known
//! only to the peer that she has contacted, which therefore counts them for the others too.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_api::{Error, Result};
use cluster_types::Party;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::Quotas;

/// Upper bounds of one guest's garbage and trash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Garbage {
    /// What this peer's daemon may have.
    #[serde(rename = "here")]
    pub(super) n_bytes_here: u64,
    /// What another daemon may have without its peer's knowledge.
    #[serde(rename = "elsewhere")]
    pub(super) n_bytes_elsewhere: u64,
}

impl Garbage {
    pub(super) const fn add_here(&mut self, n_bytes: u64) {
        self.n_bytes_here = self.n_bytes_here.saturating_add(n_bytes);
    }

    pub(super) const fn add_elsewhere(&mut self, n_bytes: u64) {
        self.n_bytes_elsewhere = self.n_bytes_elsewhere.saturating_add(n_bytes);
    }
}

/// The garbage of all guests who have some, by the text of their party.
pub(crate) type GarbageCounts = BTreeMap<String, Garbage>;

/// What requests and the job that collects guests' garbage tell each other.
#[derive(Default)]
pub(crate) struct Collections {
    /// Notified when a request waits for a collection.
    pub(crate) is_awaited: Notify,
    /// Whether another peer has asked for one.
    pub(crate) is_requested: AtomicBool,
    /// Why the collection that is due has failed. It is sent after each round of the job.
    pub(crate) failure: watch::Sender<Option<Error>>,
}

impl Quotas {
    /// Waits until a guest's garbage in this peer's daemon is within her quota. Fails if it cannot
    /// be collected at present.
    pub(crate) async fn wait_for_collection(&self, guest: &Party) -> Result<()> {
        let mut rounds = self.collections.failure.subscribe();
        while self.has_excess_here(guest) {
            if let Some(cause) = &*rounds.borrow_and_update() {
                return Err(Error::internal(format!(
                    "the removed files and failed uploads of {} exceed her quota, and cannot be \
                     deleted yet: {}",
                    guest.id(),
                    cause.message
                )));
            }

            self.collections.is_awaited.notify_one();
            // `self` has the sender, so this cannot fail.
            let _ = rounds.changed().await;
        }
        Ok(())
    }

    /// Returns whether this peer must collect guests' garbage. An embedded node with `auto_gc` does
    /// that by itself, and a collection in a lower cluster would empty that cluster's trash.
    pub(crate) fn needs_collections(&self) -> bool {
        !self.ipfs.measures_trash() && !self.ipfs.is_cluster()
    }

    /// Returns whether a guest's garbage in this peer's daemon is due for a collection.
    pub(crate) fn has_excess_here(&self, guest: &Party) -> bool {
        let n_bytes = self.with(guest, |it| it.account.garbage.n_bytes_here);
        self.needs_collections() && self.limit_of(guest).is_some_and(|limit| n_bytes > limit)
    }

    /// Returns whether a guest's new blocks must stay on this peer until they have a claim. The
    /// others protect received blocks for minutes, so they cannot collect them at once.
    pub(crate) fn has_excess_elsewhere(&self, guest: &Party) -> bool {
        let n_bytes = self.with(guest, |it| it.account.garbage.n_bytes_elsewhere);
        self.limit_of(guest).is_some_and(|limit| n_bytes > limit)
    }

    /// Records that another peer has sent guests' garbage to this one.
    pub(crate) fn request_collection(&self) {
        let is_requested = &self.collections.is_requested;
        is_requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn garbage(&self) -> GarbageCounts {
        let mut counts = GarbageCounts::new();
        for (party, guest) in self.guests.lock().iter() {
            if guest.account.garbage != Garbage::default() {
                counts.insert(party.to_string(), guest.account.garbage);
            }
        }
        counts
    }

    /// Adds the counts from before the start.
    pub(crate) fn restore_garbage(&self, saved: &GarbageCounts) {
        for (party, garbage) in saved {
            self.with(&Party::from(party.clone()), |it| {
                it.account.garbage.add_here(garbage.n_bytes_here);
                it.account.garbage.add_elsewhere(garbage.n_bytes_elsewhere);
            });
        }
    }

    /// Records a collection, which has left only the `kept` trash of what was counted `before` it.
    pub(crate) fn on_collected_here(&self, before: &GarbageCounts, kept: &HashMap<Party, u64>) {
        for (party, guest) in self.guests.lock().iter_mut() {
            let counted = before.get(&party.to_string()).copied().unwrap_or_default();
            let garbage = &mut guest.account.garbage;
            garbage.n_bytes_here = garbage.n_bytes_here.saturating_sub(counted.n_bytes_here);
            garbage.add_here(kept.get(party).copied().unwrap_or(0));
            guest.account.wasted.clear();
        }
    }

    /// Records that the other peers have been asked to collect a guest's garbage.
    pub(crate) fn on_collected_elsewhere(&self, guest: &Party) {
        self.with(guest, |it| it.account.garbage.n_bytes_elsewhere = 0);
    }
}
