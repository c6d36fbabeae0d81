//! The commands and questions of an operator, which go through `ClusterApi`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::acknowledgement::Notice;
use cluster_compat::api::{ClusterApi, MfsWrite, Operations as _, Result};
use cluster_compat::types::{
    AuditRow, Drain, HealthState, HealthSummary, Pin, PinAtRisk, PinOptions, ProblemKind,
};
use futures::TryStreamExt as _;

use super::{Content, Sim, mins, peer_id, secs};

/// Returns the options of a pin with the given replication factors.
pub(crate) fn replicas(min: i64, max: i64) -> PinOptions {
    PinOptions {
        replication_factor_min: min,
        replication_factor_max: max,
        ..PinOptions::default()
    }
}

/// Returns the options that allocate a pin to exactly the given machines.
pub(crate) fn on(machines: &[usize]) -> PinOptions {
    let user_allocations = Some(machines.iter().map(|n| peer_id(0, *n)).collect());
    PinOptions {
        user_allocations,
        ..replicas(machines.len() as i64, machines.len() as i64)
    }
}

/// How `peers rm` has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    Refused,
    /// The peer was removed, and the operator was told to keep its repository.
    Warned,
    /// The peer was removed without a warning.
    Silent,
}

impl Sim {
    /// Pins content through a peer, without giving it to any daemon.
    pub(crate) async fn pin(
        &self,
        via: usize,
        content: &Content,
        options: PinOptions,
    ) -> Result<Pin> {
        self.peer(via)
            .pin(Pin::with_options(content.cid, options))
            .await
    }

    /// Returns the API of a peer for one request, whose writes report to `notice`.
    pub(crate) fn reporting_to(&self, via: usize, notice: &Notice) -> Arc<dyn ClusterApi> {
        Arc::new(self.peer(via).clone()).reporting_to(notice.clone())
    }

    /// Gives the numbered DAGs to a machine's daemon and pins them through its peer. Waits until
    /// exactly the allocated peers hold them.
    pub(crate) async fn store(
        &self,
        via: usize,
        numbers: Range<usize>,
        options: PinOptions,
    ) -> Vec<Content> {
        let contents: Vec<Content> = numbers.map(Content::new).collect();
        let mut holders = Vec::new();
        for content in &contents {
            self.ipfs.put(via, content);
            self.pin(via, content, options.clone()).await.unwrap();
            let running = (0..self.ids.len()).filter(|at| self.is_running(*at));
            holders.push(
                Some(self.allocations(via, content))
                    .filter(|peers| !peers.is_empty())
                    .unwrap_or(running.collect()),
            );
        }
        let is_stored = async || {
            contents
                .iter()
                .zip(&holders)
                .all(|(content, holders)| self.ipfs.holders(content) == *holders)
        };
        self.until("the allocated peers hold the content", mins(10), is_stored)
            .await;
        // The peers record their confirmations in batches.
        tokio::time::sleep(Duration::from_secs(1)).await;
        contents
    }

    /// Returns the machines that a pin is allocated to in one machine's database, in ascending
    /// order.
    pub(crate) fn allocations(&self, at: usize, content: &Content) -> Vec<usize> {
        let pin = self.disk(at).pinset().get(&content.cid).unwrap();
        let peers = pin.and_then(|pin| pin.allocations).unwrap_or_default();
        (0..self.ids.len())
            .filter(|n| peers.contains(&self.ids[*n]))
            .collect()
    }

    /// Waits until each pin is allocated to exactly the given machines, and their daemons hold it.
    pub(crate) async fn until_on(
        &self,
        contents: &[Content],
        machines: &[usize],
        limit: Duration,
    ) -> Duration {
        let is_there = |content: &Content| {
            let holders = self.ipfs.holders(content);
            machines.iter().all(|at| holders.contains(at))
                && self.allocations(machines[0], content) == machines
        };
        self.until(
            &format!("the pins are on {machines:?}"),
            limit,
            async || contents.iter().all(is_there),
        )
        .await
    }

    pub(crate) async fn health(&self, via: usize) -> HealthSummary {
        self.peer(via).diagnose().await.unwrap().health
    }

    /// Returns the kinds of the problems in a peer's health summary.
    pub(crate) async fn problems(&self, via: usize) -> Vec<ProblemKind> {
        self.health(via)
            .await
            .problems
            .iter()
            .map(|problem| problem.kind)
            .collect()
    }

    pub(crate) async fn audit(&self, via: usize) -> Vec<AuditRow> {
        self.peer(via).audit(false).try_collect().await.unwrap()
    }

    /// Collects the garbage of a peer's daemon, and returns whether that has worked.
    pub(crate) async fn can_collect(&self, via: usize) -> bool {
        let Ok(collected) = self.peer(via).repo_gc(true).await else {
            return false;
        };
        let mut peers = collected.peer_map.values();
        peers.all(|peer| peer.error.is_empty())
    }

    /// Waits until some peers list a machine's peer as offline.
    pub(crate) async fn until_missing(&self, observers: &[usize], of: usize) {
        for via in observers {
            let is_missing = async || {
                self.peer(*via)
                    .missing_peers()
                    .await
                    .unwrap()
                    .iter()
                    .any(|peer| peer.id == self.ids[of])
            };
            self.until("the peer is offline", mins(1), is_missing).await;
        }
    }

    /// Waits until a peer's health summary has the given state, and returns it.
    pub(crate) async fn until_health(
        &self,
        via: usize,
        state: HealthState,
        limit: Duration,
    ) -> HealthSummary {
        let began = tokio::time::Instant::now();
        loop {
            let summary = self.health(via).await;
            if summary.state == state {
                return summary;
            }
            assert!(
                began.elapsed() < limit,
                "not {state} within {limit:?}: {summary:#?}"
            );
            tokio::time::sleep((began.elapsed() / 10).max(Duration::from_secs(1))).await;
        }
    }

    /// Runs `safe-to-stop` for a machine's peer.
    pub(crate) async fn at_risk(&self, via: usize, of: usize) -> Result<Vec<PinAtRisk>> {
        self.peer(via)
            .safe_to_stop(self.ids[of].to_string())
            .try_collect()
            .await
    }

    /// Runs `peers rm` for a machine's peer, as ctl does.
    pub(crate) async fn remove_peer(&self, via: usize, of: usize) -> Removal {
        let mut pins = self.peer(via).last_replicas(self.ids[of].to_string());
        let first = tokio::time::timeout(secs(30), pins.try_next()).await;
        let has_warning = !matches!(first, Ok(Ok(None)));
        drop(pins);

        match self.peer(via).peer_rm(self.ids[of]).await {
            Err(_) => Removal::Refused,
            Ok(()) if has_warning => Removal::Warned,
            Ok(()) => Removal::Silent,
        }
    }

    /// Replaces the root of MFS through a peer's proxy, which must be in `kubo` mode.
    pub(crate) async fn write_mfs(&self, via: usize, root: &Content) {
        self.peer(via).on_mfs_write(MfsWrite::Starting).await;
        self.ipfs.set_mfs(self.daemon_of(via), root);
        self.peer(via).on_mfs_write(MfsWrite::Finished).await;
    }

    pub(crate) async fn drain(&self, via: usize, of: usize) -> Result<Drain> {
        self.peer(via).drain(&self.ids[of].to_string(), None).await
    }

    /// Returns what a peer says about the drain of a machine's peer.
    pub(crate) async fn drain_of(&self, via: usize, of: usize) -> Option<Drain> {
        self.peer(via)
            .drains()
            .await
            .unwrap()
            .into_iter()
            .find(|drain| drain.id == self.ids[of])
    }

    /// Returns whether a peer says that no pin is left on a drained machine.
    pub(crate) async fn is_drained(&self, via: usize, of: usize) -> bool {
        self.drain_of(via, of)
            .await
            .is_some_and(|drain| drain.left == Some(0))
    }
}
