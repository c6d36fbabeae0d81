//! Checks that facts outlive the machine that they concern: that content was once stored, and that
//! a replica is damaged.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::types::HealthSummary;
use tokio::time::Instant;

use super::{Oracle, Violation};
use crate::harness::{Content, Sim, secs};

/// How long a peer may take to write a finding to its database.
const WRITE_DELAY: Duration = secs(2);

/// What the cluster has had the chance to remember.
#[derive(Default)]
pub(super) struct Memory {
    /// The content that a peer has stored, and has had time to tell the members of.
    stored: BTreeSet<Content>,
    n_lost_databases: u32,
    /// When a database last lost what was in it, or could not be written.
    erased_at: Option<Instant>,
    killed_at: Vec<Instant>,
}

impl Memory {
    pub(super) fn on_database_lost(&mut self) {
        self.n_lost_databases += 1;
        self.erased_at = Some(Instant::now());
    }

    pub(super) fn on_peer_killed(&mut self, sim: &Sim, at: usize) {
        self.killed_at.push(Instant::now());
        if sim.disk(at).has_failed() {
            self.erased_at = Some(Instant::now());
        }
    }

    /// Returns whether a finding of damage at `found_at` must still be known.
    pub(super) fn keeps_finding(&self, found_at: Instant) -> bool {
        let is_unwritten = |at: &Instant| (found_at..found_at + WRITE_DELAY).contains(at);
        self.erased_at.is_none_or(|at| at < found_at) && !self.killed_at.iter().any(is_unwritten)
    }
}

impl Oracle {
    /// Records the content that an allocated Rust peer has had while all members were in contact.
    pub(super) fn note_stored(&mut self, sim: &Sim) {
        let mut rust_peers = self.members.clone();
        rust_peers.retain(|at| !sim.is_go(*at));
        let are_in_contact = self.members.iter().all(|at| self.is_heard(sim, *at));
        if rust_peers.len() < 2 || !are_in_contact {
            return;
        }

        for content in self.needs.keys() {
            let has_confirmed = |at: &usize| {
                let daemon = sim.daemon_of(*at);
                let pinned_at = sim.ipfs.usage(daemon, content).pinned_at;
                let is_allocated = || {
                    let pin = sim.disk(*at).pinset().get(&content.cid).unwrap();
                    pin.is_some_and(|pin| !pin.is_remote(&sim.ids[*at]))
                };

                pinned_at.is_some_and(|at| at.elapsed() >= self.detection_time() / 2)
                    && sim.ipfs.is_recursive(daemon, content).is_some()
                    && is_allocated()
            };

            if !self.memory.stored.contains(content) && rust_peers.iter().any(has_confirmed) {
                self.memory.stored.insert(content.clone());
            }
        }
    }

    /// Truth: the loss of one database does not make stored content pass for content that has never
    /// arrived.
    pub(super) fn check_denials(&mut self, via: usize, summary: &HealthSummary) {
        if self.memory.n_lost_databases > 1 || self.is_partitioned {
            return;
        }

        let denials = summary.problems.iter();
        let denials = denials.filter(|problem| problem.message.contains("never been stored"));
        for cid in denials.flat_map(|problem| &problem.examples) {
            if self.memory.stored.contains(&Content::of(*cid)) {
                let text = format!("n{via} says that {cid} has never been stored");
                self.report(Violation::DeniedLoss, text);
            }
        }
    }
}
