//! Checks the claims that a peer is dispensable: "safe to stop", "drained", `healthy`, and a
//! removal without a warning.
//!
//! Each is tested by erasing the peer in a copy of the disks and collecting garbage. Every needed
//! block that was readable before must still be readable.

use std::collections::{BTreeMap, BTreeSet};

use cluster_compat::types::HealthState;

use super::{Need, Oracle, Origin, Violation, daemons, describe, protected_on};
use crate::harness::{Blocks, Content, Removal, Sim};

/// A statement that some peers are dispensable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    SafeToStop,
    Drained,
    Removable,
}

/// The content that would lose blocks, each with a description of the loss.
type Losses = BTreeMap<Content, String>;

impl Oracle {
    /// Returns what would be lost if the peers `erased` were gone, as far as `via` could know.
    fn losses(&self, sim: &Sim, claim: Claim, via: usize, erased: &[usize]) -> Losses {
        let erased_daemons = self.daemons_only_of(sim, erased);
        let remaining: Vec<usize> = daemons(sim)
            .filter(|at| !erased_daemons.contains(at))
            .collect();

        let mut losses = Losses::new();
        for (content, need) in &self.needs {
            for of in erased {
                let daemon = sim.daemon_of(*of);
                if !erased_daemons.contains(&daemon) {
                    continue;
                }

                // A running daemon is safe to stop only if running daemons replace it.
                let must_run = claim == Claim::SafeToStop && sim.ipfs.is_up(daemon);
                let others = remaining.iter().copied();
                let others = others.filter(|at| !must_run || self.seems_up(sim, *at));
                let mut lost =
                    sim.ipfs.stored(daemon, content) - protected_on(sim, others, content);

                // A removal compares blocks, and a collection keeps those of an incomplete pin.
                if claim == Claim::Removable && sim.ipfs.protected(daemon, content).is_empty() {
                    let copies = remaining.iter().map(|at| sim.ipfs.stored(*at, content));
                    lost = lost - Blocks::union(copies);
                }
                if lost.is_empty() {
                    continue;
                }

                let lost = lost - self.excused_claim(sim, claim, via, *of, content);
                if !lost.is_empty() {
                    let what = describe(sim, content, need, lost);
                    let state = if sim.is_running(*of) { "" } else { "offline " };
                    losses.insert(content.clone(), format!("only {state}n{of} has {what}"));
                }
            }
        }
        losses
    }

    /// Like [`Oracle::losses`], but only for content that was also among the losses `before` the
    /// question. Blocks may move while a peer prepares its response.
    fn lasting_losses(
        &self,
        sim: &Sim,
        claim: Claim,
        via: usize,
        of: usize,
        before: &Losses,
    ) -> Losses {
        let mut losses = self.losses(sim, claim, via, &[of]);
        losses.retain(|content, _| before.contains_key(content));
        losses
    }

    /// Truth: `safe-to-stop` lists every pin that would lose blocks.
    pub(in crate::histories) async fn check_safe_to_stop(
        &mut self,
        sim: &Sim,
        via: usize,
        of: usize,
    ) {
        let before = self.losses(sim, Claim::SafeToStop, via, &[of]);
        let Ok(at_risk) = sim.at_risk(via, of).await else {
            return;
        };

        let mut losses = self.lasting_losses(sim, Claim::SafeToStop, via, of, &before);
        losses.retain(|content, _| at_risk.iter().all(|pin| pin.cid != content.cid));

        // The row of an MFS stands for all its writes, because the latest root may be unknown.
        if at_risk
            .iter()
            .any(|pin| pin.name.starts_with("mfs/") && pin.remaining == 0)
        {
            let can_tell_root = sim.ipfs.is_up(sim.daemon_of(of)) && !sim.disk(of).has_failed();
            losses.retain(|content, _| !self.is_mfs_root(content) || can_tell_root);
        }

        if let Some(loss) = losses.values().next() {
            let n_listed = at_risk.len();
            let text = format!("n{via} lists {n_listed} other pins for n{of}, but {loss}");
            self.report(Violation::FalseSafeToStop, text);
        }
    }

    /// Returns whether stopping a peer would lose blocks, so that the question is worth its cost.
    pub(in crate::histories) fn is_unsafe_to_stop(&self, sim: &Sim, via: usize, of: usize) -> bool {
        !self.losses(sim, Claim::SafeToStop, via, &[of]).is_empty()
    }

    /// Truth: all peers whose drains have ended can be erased together.
    pub(in crate::histories) async fn check_drains(&mut self, sim: &Sim, via: usize) {
        let mut drained = Vec::new();
        for of in &self.members {
            if sim.is_drained(via, *of).await {
                drained.push(*of);
            }
        }

        let losses = self.losses(sim, Claim::Drained, via, &drained);
        if let Some(loss) = losses.values().next() {
            let text = format!("n{via} says that {drained:?} have no pin left, but {loss}");
            self.report(Violation::FalseDrained, text);
        }
    }

    /// Runs `peers rm`. Truth: a peer that is removed without a warning can be erased.
    pub(in crate::histories) async fn check_removal(
        &mut self,
        sim: &Sim,
        via: usize,
        of: usize,
    ) -> Removal {
        let before = self.losses(sim, Claim::Removable, via, &[of]);
        let removal = sim.remove_peer(via, of).await;

        let losses = self.lasting_losses(sim, Claim::Removable, via, of, &before);
        if let (Removal::Silent, Some(loss)) = (removal, losses.values().next()) {
            let text = format!("n{via} removes n{of} without a warning, but {loss}");
            self.report(Violation::SilentRemoval, text);
        }
        removal
    }

    /// Truth: a healthy cluster has all acknowledged blocks on running daemons, and counts no
    /// daemon twice.
    pub(in crate::histories) async fn check_health(&mut self, sim: &Sim, via: usize) {
        let has_settled = self.has_settled();
        let summary = sim.health(via).await;
        if has_settled {
            self.check_denials(sim, via, &summary);
        }
        if summary.state != HealthState::Healthy || !has_settled {
            return;
        }

        let has_remarks = !summary.problems.is_empty();
        let mut found = Vec::new();
        for (content, need) in &self.needs {
            if self.is_hidden_from_health(sim, via, content, has_remarks) {
                continue;
            }

            let unavailable = self.unavailable(sim, content, need);
            if !unavailable.is_empty() {
                let what = describe(sim, content, need, unavailable);
                let text = format!("no running daemon protects {what}");
                found.push((Violation::FalseHealthy, text));
            } else if self.lacks_distinct_daemons(sim, content, need) {
                let what = describe(sim, content, need, need.kept);
                let text = format!("fewer than {} daemons have {what}", need.min);
                found.push((Violation::DaemonCountedTwice, text));
            }
        }

        for (kind, text) in found {
            self.report(kind, format!("n{via} says healthy, but {text}"));
        }
    }

    /// Returns the blocks that a healthy cluster must have on running daemons, but does not.
    fn unavailable(&self, sim: &Sim, content: &Content, need: &Need) -> Blocks {
        // Content that never passed through a peer may be anywhere, or nowhere yet.
        if need.origin == Origin::Absent {
            return Blocks::NONE;
        }

        // Nobody has looked for the blocks of a pin that waits behind other downloads, so only
        // those that are still on a disk are required.
        let required = if daemons(sim).any(|at| sim.ipfs.is_downloading(at)) {
            need.kept
        } else {
            sim.ipfs.shape(content).blocks()
        };
        let running = daemons(sim).filter(|at| sim.ipfs.is_up(*at));
        required - protected_on(sim, running, content) - self.unnoticed_rot(sim, content, need)
    }

    /// Returns whether members share a daemon, and a pin has had time but has fewer daemons than
    /// its minimum.
    fn lacks_distinct_daemons(&self, sim: &Sim, content: &Content, need: &Need) -> bool {
        let used: BTreeSet<usize> = self.members.iter().map(|at| sim.daemon_of(*at)).collect();
        let has_had_time = need.touched_at.elapsed() >= self.first_download_time()
            && !used.iter().any(|at| sim.ipfs.is_downloading(*at));

        let is_pinned = |at: &&usize| sim.ipfs.is_recursive(**at, content).is_some();
        let n_daemons = used.iter().filter(is_pinned).count();
        used.len() < self.members.len() && has_had_time && (1..need.min).contains(&n_daemons)
    }
}
