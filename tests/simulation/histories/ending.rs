//! The end of a history: the faults are healed, and drains and repairs must finish.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{Cid, Drain, Pin, PinType};
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep};

use super::oracle::Violation;
use super::swarm::{Peers, Step};
use super::{History, note};
use crate::harness::{Content, DiskFault, Shape, mins, secs};

/// How long drains and repairs may take apart from copies and reads. It covers the longest backoff
/// of a failed pin, and the grace period of a peer that has been flapping.
const BASE_TIME: Duration = mins(45);
/// How long a drain that cannot end may name no pin at all, apart from copies and reads.
const EXPLANATION_TIME: Duration = mins(8);
/// How many times in a row each DAG may be copied and read within the time limit.
const PASSES: u32 = 4;
/// How long a Go peer waits for content that does not arrive.
const GO_PIN_TIMEOUT: Duration = mins(2);
/// Maximum number of pins that the operator deals with one at a time, as a drain names them.
const MAX_SINGLE_OBSTACLES: usize = 20;

impl History {
    pub(super) async fn end(&mut self) {
        note("the faults end");
        self.heal().await;
        self.correct_clocks();
        for at in 0..self.swarm.n_machines {
            self.sim.ipfs.set_block_time(at, secs(1) / 50);
        }
        for content in &self.slow_downloads {
            let shape = Shape {
                copy_time: Duration::ZERO,
                ..self.sim.ipfs.shape(content)
            };
            self.sim.ipfs.define(content, shape);
        }
        sleep(self.oracle.detection_time()).await;
        self.oracle.check_safety(&self.sim);
        self.ask_questions().await;

        if self.chance.one_in(4) {
            self.lose_machine().await;
        }
        let via = self.any_rust_peer().await;
        if self.swarm.has(Step::Drain) && self.drains(via).await.is_empty() {
            self.drain().await;
            sleep(secs(5)).await;
        }

        self.finish_drains(via).await;
        if self.swarm.repairs {
            self.finish_repairs(via).await;
        }

        for at in self.oracle.members().to_vec() {
            if !self.sim.works(at) {
                self.give_up(via, at).await;
            }
        }
        self.repeat_lost_removals(via).await;
        Box::pin(self.finish_upkeep(via)).await;
    }

    /// A removal is lost if the peer that took it was cut off, and was then removed itself.
    async fn repeat_lost_removals(&self, via: usize) {
        for of in 0..self.swarm.n_machines {
            if !self.oracle.members().contains(&of) && !self.sim.is_running(of) {
                self.sim.remove_peer(via, of).await;
            }
        }
    }

    /// Destroys one machine for good, if a Rust peer and another peer remain.
    async fn lose_machine(&mut self) {
        if self.oracle.members().len() < 3 {
            return;
        }

        let dead = self.any_member();
        let daemon = self.sim.daemon_of(dead);
        let is_shared = self.oracle.daemons_only_of(&self.sim, &[dead]).is_empty();
        if self.swarm.has(Step::FailDisk) && !self.sim.is_go(dead) && !is_shared {
            note(format!("the disk of n{dead} fails for good"));
            self.sim.disk(dead).set_failed(true);
            self.sim.ipfs.fail_disk(daemon, DiskFault::Errors);
            self.oracle.on_disk_failed(&self.sim, dead);
            self.oracle
                .replace_repo(&self.sim, daemon, || self.sim.ipfs.lose_blocks(daemon));
            return;
        }

        self.kill_peer(dead).await;
        for daemon in self.oracle.daemons_only_of(&self.sim, &[dead]) {
            self.sim.ipfs.stop(daemon);
            self.wipe_daemon(daemon, true);
        }
    }

    /// Returns the drains of members, each with the number of the machine.
    async fn drains(&self, via: usize) -> Vec<(usize, Drain)> {
        let mut drains = Vec::new();
        for of in self.oracle.members() {
            if let Some(drain) = self.sim.drain_of(via, *of).await {
                drains.push((*of, drain));
            }
        }
        drains
    }

    async fn pinset(&self, via: usize) -> Vec<Pin> {
        let pins = self.sim.disk(via).pinset().stream();
        pins.try_collect().await.unwrap()
    }

    /// Returns the daemons of the running members, apart from the `drained` ones.
    fn remaining_daemons(&self, drained: &[usize]) -> BTreeSet<usize> {
        let members = self.oracle.members().iter();
        members
            .filter(|at| self.sim.works(**at) && !drained.contains(at))
            .map(|at| self.sim.daemon_of(*at))
            .collect()
    }

    /// Adds the time for copying, reading and detecting to `base`.
    fn time_limit(&self, base: Duration, pins: &[Pin]) -> Duration {
        let shapes = pins
            .iter()
            .map(|pin| self.sim.ipfs.shape(&Content::of(pin.cid)));
        let work: Duration = shapes.map(|shape| shape.copy_time + shape.read_time).sum();
        base + (work + self.oracle.detection_time() + self.go_delay(pins)) * PASSES
    }

    /// Returns how long a Go peer spends on pins that nobody has. It waits out the timeout of each,
    /// while the other pins stay in its queue.
    fn go_delay(&self, pins: &[Pin]) -> Duration {
        if !matches!(self.swarm.peers, Peers::FirstIsGo | Peers::LastIsGo) {
            return Duration::ZERO;
        }

        let is_lost = |pin: &&Pin| self.sim.ipfs.holders(&Content::of(pin.cid)).is_empty();
        pins.iter().filter(is_lost).map(|_| GO_PIN_TIMEOUT).sum()
    }

    /// Waits for a while that grows with the time since `began`, and then checks safety.
    async fn pause(&mut self, began: Instant) {
        sleep((began.elapsed() / 4).max(secs(5))).await;
        self.oracle.check_safety(&self.sim);
    }

    /// Progress: every drain with enough space ends. A drain may wait for content that cannot be
    /// copied, but must then name it, and end once the operator has dealt with it.
    async fn finish_drains(&mut self, via: usize) {
        let pins = self.pinset(via).await;
        let drained = self.make_space(via, &pins).await;
        let limit = self.time_limit(BASE_TIME, &pins);
        let explanation_limit = self.time_limit(EXPLANATION_TIME, &pins);
        let began = Instant::now();
        let mut deadline = began + limit;
        let mut explained_at = began;
        let mut helped = BTreeSet::new();

        loop {
            self.oracle.check_drains(&self.sim, via).await;
            let mut drains = self.drains(via).await;
            drains.retain(|(_, drain)| drain.left != Some(0));
            if drains.is_empty() {
                return;
            }

            let current = self.pinset(via).await;
            for (of, drain) in &drains {
                let obstacles = self.obstacles(via, *of, &drained).await;
                let names = |cid: &Cid| drain.reason.contains(&cid.to_string());
                let named = obstacles.iter().find(|content| names(&content.cid));
                if obstacles.is_empty() || pins.iter().any(|pin| names(&pin.cid)) {
                    explained_at = Instant::now();
                }
                let is_overdue =
                    Instant::now() >= deadline || explained_at.elapsed() >= explanation_limit;

                if let Some(content) = named.filter(|content| !helped.contains(*content)) {
                    // An operator would take a long list from `audit`, and not one pin at a time.
                    let is_long = obstacles.len() > MAX_SINGLE_OBSTACLES;
                    for content in obstacles
                        .iter()
                        .filter(|other| is_long || *other == content)
                    {
                        if helped.insert(content.clone()) {
                            self.clear_obstacle(via, content, &drained).await;
                        }
                    }
                    deadline = Instant::now() + limit;
                } else if is_overdue {
                    return self.report_drain(*of, drain, &obstacles, &pins, began);
                } else if drain.reason.contains("health assume-synced") {
                    self.assume_synced(drain).await;
                } else if let Some(dead) = self.awaited_dead_peer(drain) {
                    self.give_up(via, dead).await;
                } else if self.waits_for_dead_mfs(*of, drain, began)
                    || self.waits_for_dead_index(*of, drain, &current)
                {
                    self.give_up(via, *of).await;
                }
            }
            self.pause(began).await;
        }
    }

    /// Removes a peer that does not work. One with a failed disk must be stopped first.
    async fn give_up(&mut self, via: usize, of: usize) {
        if self.sim.is_running(of) {
            self.kill_peer(of).await;
        }
        self.remove_peer(via, of).await;
    }

    /// Ends drains until the other daemons suffice for every pin's minimum. Returns the peers that
    /// are still drained.
    async fn make_space(&mut self, via: usize, pins: &[Pin]) -> Vec<usize> {
        let minimums = pins.iter().map(|pin| pin.options.replication_factor_min);
        let n_needed = usize::try_from(minimums.fold(1, i64::max)).unwrap();

        let drains = self.drains(via).await;
        let mut drained: Vec<usize> = drains.into_iter().map(|(of, _)| of).collect();
        while self.remaining_daemons(&drained).len() < n_needed && !drained.is_empty() {
            let of = drained.remove(self.chance.below(drained.len()));
            self.undrain(via, of).await;
        }
        drained
    }

    /// Returns the content for which the drain of `of` may wait for ever.
    async fn obstacles(&self, via: usize, of: usize, drained: &[usize]) -> Vec<Content> {
        // Nobody can find out what a dead peer or a Go peer has outside its allocations.
        let is_opaque = !self.sim.works(of) || self.sim.is_go(of);
        let sources = self.remaining_daemons(if is_opaque { drained } else { &[] });

        let mut obstacles = Vec::new();
        for pin in self.pinset(via).await {
            let content = Content::of(pin.cid);
            let copies = self.sim.ipfs.copies(&content);
            let has_source = self.sim.ipfs.shape(&content).is_public
                || copies.iter().any(|at| sources.contains(at));
            if !has_source || self.is_stranded(via, &content, drained) {
                obstacles.push(content);
            }
        }
        obstacles
    }

    /// Returns whether a pin stays allocated to a dead peer, because repair is off.
    fn is_stranded(&self, via: usize, content: &Content, drained: &[usize]) -> bool {
        let is_dead = |at: &usize| !self.sim.works(*at) && !drained.contains(at);
        !self.swarm.repairs && self.sim.allocations(via, content).iter().any(is_dead)
    }

    /// Unpins the content that a drain waits for, or supplies it.
    async fn clear_obstacle(&mut self, via: usize, content: &Content, drained: &[usize]) {
        // A peer would pin the current root of its MFS again, which helps only if it is stranded.
        let must_unpin = self.is_stranded(via, content, drained);
        if must_unpin && self.oracle.is_mfs_root(content) {
            // The new pin must not be allocated to a dead peer that still seems to be online.
            sleep(self.oracle.detection_time()).await;
        }

        if must_unpin || !self.oracle.is_mfs_root(content) && self.chance.one_in(2) {
            return self.unpin_content(via, content).await;
        }

        note(format!("the operator supplies {}", content.cid));
        for daemon in self.remaining_daemons(drained) {
            // An upload that meets corrupt blocks fails, and is repeated after their removal.
            self.sim.ipfs.remove_corrupt(daemon, content);
            self.sim.ipfs.put(daemon, content);
        }
        self.oracle.on_supplied(content);
        let _ = self.sim.peer(via).recover(content.cid, false).await;
    }

    /// Follows the advice of a coordinator that waits for the pinset of a peer that is gone.
    async fn assume_synced(&self, drain: &Drain) {
        let is_coordinator = |at: &usize| self.sim.ids[*at] == drain.moved_by;
        let coordinator = (0..self.swarm.n_machines).find(is_coordinator);
        let has_lost_peer = (0..self.swarm.n_machines).any(|at| !self.sim.works(at));

        if let Some(at) = coordinator.filter(|at| has_lost_peer && self.sim.works(*at)) {
            note(format!(
                "the operator declares the pinset of n{at} complete"
            ));
            let _ = self.sim.peer(at).assume_synced().await;
        }
    }

    /// Returns a dead peer that a drain names as the only one with space for a replica, together
    /// with the advice to remove it.
    fn awaited_dead_peer(&self, drain: &Drain) -> Option<usize> {
        (0..self.swarm.n_machines).find(|at| {
            let advice = format!("like {} (make that peer available", self.sim.ids[*at]);
            !self.sim.works(*at) && drain.reason.contains(&advice)
        })
    }

    /// Returns whether a drain may be waiting for the MFS of a dead peer, whose last root nobody
    /// can know. It must give some reason.
    fn waits_for_dead_mfs(&self, of: usize, drain: &Drain, began: Instant) -> bool {
        self.swarm.has(Step::WriteMfs)
            && !self.sim.works(of)
            && !drain.reason.is_empty()
            && began.elapsed() > self.oracle.detection_time() * 4
    }

    /// Returns whether a drain names the index of an unpinned sharded file, which only a dead peer
    /// may have, and advises removing that peer. Without the index, nobody knows the shards.
    fn waits_for_dead_index(&self, of: usize, drain: &Drain, pins: &[Pin]) -> bool {
        let has_root = |index: &Pin| pins.iter().any(|pin| index.reference == Some(pin.cid));
        let is_named_leftover = |pin: &Pin| {
            pin.pin_type == PinType::ClusterDag
                && !has_root(pin)
                && drain.reason.contains(&pin.cid.to_string())
        };

        !self.sim.works(of)
            && drain.reason.contains("give it up with")
            && pins.iter().any(is_named_leftover)
    }

    fn report_drain(
        &mut self,
        of: usize,
        drain: &Drain,
        obstacles: &[Content],
        pins: &[Pin],
        began: Instant,
    ) {
        let state = format!(
            "after {} min, the drain of n{of} has {:?} pins left and the reason {:?}",
            began.elapsed().as_secs() / 60,
            drain.left,
            drain.reason
        );
        if let Some(obstacle) = obstacles.first() {
            let text = format!("{state}, which does not name {}", obstacle.cid);
            return self.oracle.report(Violation::UnexplainedWait, text);
        }

        let mut n_reads = 0;
        for pin in pins {
            for daemon in 0..self.swarm.n_machines {
                let usage = self.sim.ipfs.usage(daemon, &Content::of(pin.cid));
                n_reads = n_reads.max(usage.n_reads);
            }
        }
        let text = format!("{state}; one replica was read {n_reads} times");
        self.oracle.report(Violation::EndlessDrain, text);
    }

    /// Progress: every pin that still has a holder regains its replicas, up to its maximum or on
    /// all running daemons.
    async fn finish_repairs(&mut self, via: usize) {
        for (of, _) in self.drains(via).await {
            self.undrain(via, of).await;
        }

        let limit = self.time_limit(BASE_TIME, &self.pinset(via).await);
        let began = Instant::now();
        loop {
            let pins = self.pinset(via).await;
            let Some(pin) = pins.iter().find(|pin| self.lacks_replicas(pin)) else {
                return;
            };

            if began.elapsed() >= limit {
                let content = Content::of(pin.cid);
                let text = format!(
                    "{} is only on {:?}, although it is allocated to {:?} and its maximum is {}",
                    pin.cid,
                    self.sim.ipfs.holders(&content),
                    self.sim.allocations(via, &content),
                    pin.options.replication_factor_max
                );
                return self.oracle.report(Violation::NoRepair, text);
            }
            self.pause(began).await;
        }
    }

    fn lacks_replicas(&self, pin: &Pin) -> bool {
        let content = Content::of(pin.cid);
        if !self.oracle.is_needed(&content) || self.sim.ipfs.holders(&content).is_empty() {
            return false;
        }

        // Two allocations on one daemon may use up the maximum. A change of the factors adds
        // replicas only up to the minimum.
        let is_shared = self.swarm.peers == Peers::LastSharesDaemon;
        let factor = if is_shared || self.oracle.has_changed_factors(&content) {
            pin.options.replication_factor_min
        } else {
            pin.options.replication_factor_max
        };
        let daemons = self.remaining_daemons(&[]);
        let n_wanted = usize::try_from(factor).map_or(daemons.len(), |n| n.min(daemons.len()));

        // A rotten replica counts, because only the daily verification would find it.
        let is_pinned = |at: &&usize| self.sim.ipfs.is_recursive(**at, &content) == Some(true);
        daemons.iter().filter(is_pinned).count() < n_wanted
    }
}
