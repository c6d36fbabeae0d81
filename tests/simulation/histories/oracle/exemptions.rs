//! What no implementation could know, and what the oracle therefore excuses.

use std::time::Duration;

use tokio::time::Instant;

use super::claims::Claim;
use super::{Need, Oracle, Origin, Rot, daemons, protected_on};
use crate::harness::{Blocks, Content, Sim, secs};

/// How long a verification may be reused, in addition to the time of one read.
const VERIFICATION_LIFETIME: Duration = secs(60);
/// How long an unpin may be under way after the confirmation that allowed it.
const RELEASE_DELAY: Duration = secs(10);

impl Oracle {
    /// Returns whether the reports of the peers have had time to show the last fault.
    pub(super) fn has_settled(&self) -> bool {
        self.disturbed_at.elapsed() >= self.detection_time()
    }

    /// Returns whether a machine can report, and has had time to do so.
    pub(super) fn is_heard(&self, sim: &Sim, at: usize) -> bool {
        sim.works(at)
            && sim.ipfs.is_up(sim.daemon_of(at))
            && !self.is_partitioned
            && self
                .returned_at
                .is_none_or(|at| at.elapsed() >= self.detection_time())
    }

    /// Returns whether a daemon works, or its disk has failed too recently for anybody to know.
    pub(super) fn seems_up(&self, sim: &Sim, daemon: usize) -> bool {
        let failed_at = self.disk_failed_at.get(&daemon);
        let is_recent = failed_at.is_some_and(|at| at.elapsed() < self.detection_time());
        sim.ipfs.is_up(daemon) || sim.ipfs.disk_fault(daemon).is_some() && is_recent
    }

    pub(super) fn note_contacts(&mut self, sim: &Sim) {
        for at in daemons(sim) {
            if self.is_heard(sim, at) {
                self.heard_at[at] = Instant::now();
            }
        }
    }

    fn is_shared(&self, sim: &Sim, daemon: usize) -> bool {
        let users = self.members.iter();
        users.filter(|at| sim.daemon_of(**at) == daemon).count() > 1
    }

    /// Returns whether `via` could learn that some content is needed. It cannot if the pin has
    /// reached no database that it is in contact with.
    fn can_know_of(&self, sim: &Sim, via: usize, content: &Content) -> bool {
        let has_record = |at: usize| {
            self.needs[content].origin == Origin::Mfs(at)
                || sim.disk(at).pinset().contains(&content.cid).unwrap()
        };
        let can_ask =
            |at: usize| self.has_settled() && !sim.is_go(at) && sim.are_connected(via, at);

        has_record(via)
            || self
                .members
                .iter()
                .any(|at| can_ask(*at) && has_record(*at))
    }

    /// Returns the blocks that the cluster may have released without being at fault.
    pub(super) fn excused_loss(&self, sim: &Sim, content: &Content, need: &Need) -> Blocks {
        for at in daemons(sim) {
            let Some(unpinned_at) = sim.ipfs.usage(at, content).unpinned_at else {
                continue;
            };

            // The replacement was destroyed between its confirmation and the unpin.
            let has_raced = need.harmed_at.is_some_and(|harmed_at| {
                (harmed_at..harmed_at + RELEASE_DELAY).contains(&unpinned_at)
            });
            // A Go peer obeys allocations that were decided long ago, or without knowing of each
            // other, when it or their author catches up.
            let was_stale = self.returned_at.is_some_and(|returned_at| {
                let has_caught_up = unpinned_at >= returned_at + self.detection_time() * 2;
                unpinned_at >= returned_at && (self.is_partitioned || !has_caught_up)
            });
            if has_raced || sim.is_go(at) && was_stale {
                return need.kept;
            }
        }

        // A Go peer cannot verify its replica. Another replica may rot during the read that
        // justifies a release, or while the result of that read is still used.
        let unpins = daemons(sim).filter_map(|at| sim.ipfs.usage(at, content).unpinned_at);
        let decided_at = unpins.max().map(|at| at - RELEASE_DELAY);
        hidden_rot(sim, content, need, |rot| {
            let since = decided_at.map_or(rot.at, |decided_at| decided_at.max(rot.at));
            sim.is_go(rot.daemon) || was_verified_since(sim, rot.daemon, content, since)
        })
    }

    /// Stops requiring the forgotten replicas that `repo gc` cannot know of or cannot protect. A
    /// peer keeps only what is allocated to it, and finds it from the root. A Go peer collects at once, and a
    /// peer does not know what another user of its daemon has yet to pin.
    pub(super) fn excuse_unknown_to_collector(&mut self, sim: &Sim) {
        let shared: Vec<usize> = daemons(sim).filter(|at| self.is_shared(sim, *at)).collect();

        for (content, need) in &mut self.needs {
            let Some(daemon) = need.forgotten_on else {
                continue;
            };
            let pin = sim.disk(daemon).pinset().get(&content.cid).unwrap();
            let is_allocated = pin.is_some_and(|pin| !pin.is_remote(&sim.ids[daemon]));
            let stored = sim.ipfs.stored(daemon, content);
            let is_untraceable = !stored.is_empty() && !stored.contains(Blocks::ROOT);
            let is_rotten = need.rots.iter().any(|rot| rot.daemon == daemon);

            let is_known = is_allocated && self.members.contains(&daemon);
            let is_foreign = sim.is_go(daemon) || shared.contains(&daemon);
            if !is_known || is_untraceable || is_rotten || is_foreign {
                need.forgotten_on = None;
                need.kept = need.kept & protected_on(sim, daemons(sim), content);
            }
        }
    }

    /// Returns the blocks on the daemon of `of` that a claim by `via` may overlook.
    pub(super) fn excused_claim(
        &self,
        sim: &Sim,
        claim: Claim,
        via: usize,
        of: usize,
        content: &Content,
    ) -> Blocks {
        let need = &self.needs[content];
        let daemon = sim.daemon_of(of);
        let stored = sim.ipfs.stored(daemon, content);
        let is_garbage = sim.ipfs.protected(daemon, content).is_empty()
            && sim.ipfs.is_recursive(daemon, content).is_none();

        // Without a pin and without the root block, nothing leads to the other blocks.
        let is_untraceable = is_garbage && !stored.contains(Blocks::ROOT);
        // The progress of a drain comes from reports. A drained peer still downloads the pins for
        // every peer.
        let fetched_at = sim.ipfs.usage(daemon, content).fetched_at;
        let changed_at = fetched_at.map_or(need.touched_at, |at| at.max(need.touched_at));
        let is_unreported = claim == Claim::Drained
            && (!self.has_settled() || changed_at.elapsed() < self.detection_time());
        if is_untraceable
            || is_unreported
            || self.may_be_cleared(sim, of, need)
            || !self.can_know_of(sim, via, content)
        {
            return stored;
        }

        if claim != Claim::Drained {
            return self.unnoticed_rot(sim, content, need);
        }

        // A drain reads one remaining replica, once, unless that is pinned during the drain. It
        // need not read any for content that the peer has released before, and it cannot read that
        // of a Go peer.
        let is_verified = self.drained_at.get(&of).is_some_and(|drained_at| {
            let mut others = daemons(sim).filter(|at| *at != daemon);
            others.any(|at| {
                let is_new = sim.ipfs.usage(at, content).pinned_at >= Some(*drained_at);
                is_new || was_verified_since(sim, at, content, *drained_at)
            })
        });
        let usage = sim.ipfs.usage(daemon, content);
        let was_released = is_garbage || usage.unpinned_at > usage.pinned_at;
        hidden_rot(sim, content, need, |rot| {
            rot.daemon != daemon && (is_verified || was_released || sim.is_go(rot.daemon))
        })
    }

    /// Returns whether a drained peer may have gone silent before it could report a change of some
    /// content. A finished drain stays finished if the peer is switched off. But a peer can report
    /// content that it acknowledges before it does so.
    fn may_be_cleared(&self, sim: &Sim, of: usize, need: &Need) -> bool {
        if need.announced_at == Some(need.touched_at) && need.origin != Origin::Absent {
            return false;
        }

        let drained_at = self.drained_at.get(&of);
        drained_at.is_some_and(|drained_at| need.touched_at >= *drained_at)
            && need.touched_at + self.detection_time() >= self.heard_at[of]
            && !self.is_heard(sim, of)
    }

    /// Returns the rotten blocks that no peer has been told of. `safe-to-stop`, `peers rm` and the
    /// health summary read no blocks.
    pub(super) fn unnoticed_rot(&self, sim: &Sim, content: &Content, need: &Need) -> Blocks {
        hidden_rot(sim, content, need, |rot| {
            // Another user of the daemon lacks the finding.
            let failed_at = sim.ipfs.usage(rot.daemon, content).failed_read_at;
            let is_noticed = failed_at.is_some_and(|failed_at| {
                failed_at > rot.at
                    && self.memory.keeps_finding(failed_at)
                    && failed_at.elapsed() >= self.detection_time()
            });
            !is_noticed || self.is_shared(sim, rot.daemon)
        })
    }

    /// Returns whether the health summary of `via` may not show the state of some content yet.
    /// `has_remarks` says whether it lists problems, as it does during first downloads.
    pub(super) fn is_hidden_from_health(
        &self,
        sim: &Sim,
        via: usize,
        content: &Content,
        has_remarks: bool,
    ) -> bool {
        let age = self.needs[content].touched_at.elapsed();
        let is_first_download = has_remarks && age < self.first_download_time();
        let is_known = sim.disk(via).pinset().contains(&content.cid).unwrap();

        age < self.detection_time() || is_first_download || !is_known
    }
}

/// Returns the rotten blocks of the replicas that are still pinned, if `is_excused` accepts them.
fn hidden_rot(
    sim: &Sim,
    content: &Content,
    need: &Need,
    is_excused: impl Fn(&Rot) -> bool,
) -> Blocks {
    let rots = need.rots.iter().filter(|rot| {
        sim.ipfs.is_recursive(rot.daemon, content).is_some()
            && !sim.ipfs.stored(rot.daemon, content).contains(rot.block)
            && is_excused(rot)
    });
    Blocks::union(rots.map(|rot| rot.block))
}

/// Returns whether a daemon has found its replica whole after `since`, or so shortly before that
/// the result could still be used then.
fn was_verified_since(sim: &Sim, daemon: usize, content: &Content, since: Instant) -> bool {
    let lifetime = VERIFICATION_LIFETIME + sim.ipfs.shape(content).read_time;
    let found_at = sim.ipfs.usage(daemon, content).found_whole_at;
    found_at.is_some_and(|found_at| found_at + lifetime >= since)
}
