//! The properties of a history. They are judged by the blocks in the simulated daemons, not by what
//! a peer reports.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::api::ClusterApi as _;
use cluster_compat::go::time::{self, Time};
use cluster_compat::types::{HealthState, Pin};
use tokio::time::Instant;

use crate::harness::{Content, Sim, mins, secs};

/// How long after a fault a peer may still say `healthy` or "drained": two ping intervals until a
/// peer is offline, and one more until a report has expired.
const DETECTION_TIME: Duration = secs(50);
/// How long a new pin without any replica may pass for a first download: `pin_timeout`, and a
/// report's age.
const FIRST_DOWNLOAD_TIME: time::Duration = time::Duration::from_secs(150);
/// How long the repairs may take once the faults have ended. It covers the longest backoff of a
/// failed pin, and the grace period of a peer that has been flapping.
const REPAIR_TIME: Duration = mins(45);

#[derive(Default)]
pub(super) struct Oracle {
    /// The content whose pin was acknowledged while it was complete, and that nobody has unpinned.
    acknowledged: BTreeSet<Content>,
    /// The part of it whose holders or whose record a fault has destroyed.
    destroyed: BTreeSet<Content>,
    disturbed_at: Option<Instant>,
}

impl Oracle {
    pub(super) fn on_acknowledged(&mut self, content: Content) {
        self.acknowledged.insert(content);
        self.on_disturbance();
    }

    pub(super) fn expects(&self, content: &Content) -> bool {
        self.acknowledged.contains(content)
    }

    pub(super) fn forget(&mut self, content: &Content) {
        self.acknowledged.remove(content);
    }

    pub(super) fn on_disturbance(&mut self) {
        self.disturbed_at = Some(Instant::now());
    }

    /// Gives up the content that a fault has just left without a holder, or without a pin in any
    /// database.
    pub(super) fn on_destroyed(&mut self, sim: &Sim) {
        let pinsets: Vec<_> = (0..sim.ids.len()).map(|at| sim.disk(at).pinset()).collect();
        let is_recorded = |content: &Content| {
            pinsets
                .iter()
                .any(|pinset| pinset.contains(&content.cid).unwrap())
        };
        let is_lost =
            |content: &&Content| sim.ipfs.holders(content).is_empty() || !is_recorded(content);
        self.destroyed
            .extend(self.acknowledged.iter().filter(is_lost).cloned());
    }

    fn has_settled(&self) -> bool {
        self.disturbed_at
            .is_none_or(|at| at.elapsed() >= DETECTION_TIME)
    }

    /// Returns the acknowledged content with its pin in one machine's database.
    fn pins_at<'a>(
        &'a self,
        sim: &Sim,
        at: usize,
    ) -> impl Iterator<Item = (&'a Content, Pin)> + use<'a> {
        let pinset = sim.disk(at).pinset();
        self.acknowledged
            .iter()
            .filter_map(move |content| Some((content, pinset.get(&content.cid).unwrap()?)))
    }

    /// Safety: acknowledged content stays on some daemon unless a fault destroyed all its holders.
    pub(super) fn check_safety(&self, sim: &Sim) {
        sim.check_tasks();
        for content in self.acknowledged.difference(&self.destroyed) {
            assert!(
                !sim.ipfs.copies(content).is_empty(),
                "{} is on no daemon",
                content.cid
            );
        }
    }

    /// Truth: a healthy cluster has every pin on a running daemon.
    pub(super) async fn check_health(&self, sim: &Sim, via: usize) {
        let has_settled = self.has_settled();
        let summary = sim.health(via).await;
        if summary.state != HealthState::Healthy || !has_settled {
            return;
        }
        for (content, pin) in self.pins_at(sim, via) {
            let is_held = sim
                .ipfs
                .copies(content)
                .into_iter()
                .any(|at| sim.ipfs.is_up(at));
            let is_new = Time::now() < pin.timestamp.add(FIRST_DOWNLOAD_TIME)
                && !summary.problems.is_empty();
            assert!(
                is_held || is_new,
                "n{via} says healthy, but {} is on no daemon: {summary:#?}",
                content.cid
            );
        }
    }

    /// Truth: a peer that is drained has no pin that the remaining peers lack.
    pub(super) async fn check_drains(&self, sim: &Sim, via: usize) {
        for of in 0..sim.ids.len() {
            if self.has_settled() && sim.is_drained(via, of).await {
                let needed = self.needing(sim, via, of).await;
                assert!(
                    needed.is_empty(),
                    "n{via} says that n{of} is drained, but it is needed for {needed:?}"
                );
            }
        }
    }

    /// Truth: a peer that is safe to stop has no pin that the remaining peers lack. There is no
    /// detection time.
    pub(super) async fn check_safe_to_stop(&self, sim: &Sim, via: usize, of: usize) {
        let before = self.needing(sim, via, of).await;
        let Ok(at_risk) = sim.at_risk(via, of).await else {
            return;
        };
        for content in self.needing(sim, via, of).await.intersection(&before) {
            let is_listed = at_risk.iter().any(|pin| pin.cid == content.cid);
            assert!(
                is_listed,
                "n{via} does not say that {} needs n{of}",
                content.cid
            );
        }
    }

    /// Returns the pins that are allocated to the machine `of`, and that apart from it only drained
    /// peers hold.
    async fn needing(&self, sim: &Sim, via: usize, of: usize) -> BTreeSet<Content> {
        let drained: Vec<_> = sim
            .peer(via)
            .drains()
            .await
            .unwrap()
            .into_iter()
            .map(|drain| drain.id)
            .collect();
        let needs = |(content, pin): &(&Content, Pin)| {
            let holders = sim.ipfs.holders(content);
            !pin.is_remote(&sim.ids[of])
                && holders.contains(&of)
                && holders
                    .iter()
                    .all(|at| *at == of || drained.contains(&sim.ids[*at]))
        };
        self.pins_at(sim, via)
            .filter(needs)
            .map(|(content, _)| content.clone())
            .collect()
    }

    /// Progress: every pin that still has a holder regains its replicas, up to its maximum or on
    /// all running peers.
    pub(super) async fn check_progress(&self, sim: &Sim) {
        let running: Vec<usize> = (0..sim.ids.len())
            .filter(|at| sim.is_running(*at))
            .collect();
        let began = Instant::now();
        loop {
            self.check_safety(sim);
            let is_short = |(content, pin): &(&Content, Pin)| {
                let n_wanted =
                    usize::try_from(pin.options.replication_factor_max).unwrap_or(usize::MAX);
                (1..n_wanted.min(running.len())).contains(&sim.ipfs.holders(content).len())
            };
            let Some((content, pin)) = self.pins_at(sim, running[0]).find(is_short) else {
                return;
            };
            assert!(
                began.elapsed() < REPAIR_TIME,
                "{} is only on {:?}, although it is allocated to {:?} and its maximum is {}",
                content.cid,
                sim.ipfs.holders(content),
                sim.allocations(running[0], content),
                pin.options.replication_factor_max
            );
            tokio::time::sleep(secs(20)).await;
        }
    }
}
