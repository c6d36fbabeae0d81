//! Checks that facts outlive the machine that they concern: that content was once stored, and that
//! a replica is damaged.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::types::HealthSummary;
use tokio::time::Instant;

use super::{Oracle, Violation};
use crate::harness::{Content, Sim, secs};

/// How long a peer may take to write a finding to its database.
const WRITE_DELAY: Duration = secs(1);

/// What the cluster has had the chance to remember.
#[derive(Default)]
pub(super) struct Memory {
    /// The content that a peer has stored, and has had time to tell the members of.
    stored: BTreeSet<Content>,
    n_lost_databases: u32,
    /// When a database last lost what was in it, or could not be written.
    erased_at: Option<Instant>,
    killed_at: Vec<Instant>,
    rewritten_at: Vec<(Content, Instant)>,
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

    /// Records that a pin was written again. Its peers need a moment to note that they had it.
    pub(super) fn on_rewritten(&mut self, content: &Content) {
        self.rewritten_at.push((content.clone(), Instant::now()));
    }

    fn must_know_of(&self, content: &Content) -> bool {
        let mut rewrites = self.rewritten_at.iter();
        self.stored.contains(content)
            && !rewrites.any(|(rewritten, at)| rewritten == content && self.was_killed_after(*at))
    }

    /// Returns whether a peer was killed before it could write down what it had learned `at`.
    fn was_killed_after(&self, at: Instant) -> bool {
        let mut kills = self.killed_at.iter();
        kills.any(|killed_at| (at..at + WRITE_DELAY).contains(killed_at))
    }

    /// Returns whether a finding of damage at `found_at` must still be known.
    pub(super) fn keeps_finding(&self, found_at: Instant) -> bool {
        self.erased_at.is_none_or(|at| at < found_at) && !self.was_killed_after(found_at)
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
                    && sim.ipfs.holders(content).contains(&daemon)
                    && is_allocated()
            };

            if !self.memory.stored.contains(content) && rust_peers.iter().any(has_confirmed) {
                self.memory.stored.insert(content.clone());
            }
        }
    }

    /// Truth: the loss of one database does not make stored content pass for content that has never
    /// arrived. Neither does the removal of a member.
    pub(super) fn check_denials(&mut self, sim: &Sim, via: usize, summary: &HealthSummary) {
        if self.memory.n_lost_databases > 1 || self.is_partitioned {
            return;
        }

        let denials = summary.problems.iter();
        let denials = denials.filter(|problem| problem.message.contains("never been stored"));
        for cid in denials.flat_map(|problem| &problem.examples) {
            let content = Content::of(*cid);
            let is_lost = sim.ipfs.copies(&content).is_empty();
            if is_lost && self.memory.must_know_of(&content) {
                let text = format!("n{via} says that {cid} has never been stored");
                self.report(Violation::DeniedLoss, text);
            }
        }
    }
}
