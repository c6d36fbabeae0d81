//! Garbage collection and repository sizes of the members' IPFS daemons. Go: `cluster.go`,
//! `RepoGC`.

mod deletion;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::{GcReport, IpfsRepoStat, KeptBlocks, Party, PeerId, RepoGc, TrackerStatus};
use futures::{StreamExt as _, future, stream};
use members::Membership;
use net::rpc::{self, Call, NOTHING};
use state::consensus::Consensus;
use tokio::time::timeout;
use tracing::{debug, error, info};

use super::collection_gate::CollectionGate;
use super::daemons::Daemons;
use super::spared_trash::SparedTrash;
use crate::handles::Handles;
use crate::health::Health;
use crate::hooks::WeakHooks;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use crate::quotas::Quotas;

/// How long a garbage collection waits to become safe before it is refused.
const GATE_TIMEOUT: Duration = Duration::from_secs(10);

/// What one peer has removed, and what it has kept.
type Collected = (RepoGc, KeptBlocks);

/// Operations on the repositories of the members' IPFS daemons.
pub struct Repos {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    membership: Arc<Membership>,
    members: Arc<MemberClient>,
    health: Arc<Health>,
    hooks: WeakHooks,
    quotas: Arc<Quotas>,
    /// Shared with the embedded node, which also starts collections by itself.
    pub gate: Arc<CollectionGate>,
}

impl Repos {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
        health: &Arc<Health>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            membership: Arc::clone(handles.placement.membership()),
            members: Arc::clone(members),
            health: Arc::clone(health),
            hooks: handles.hooks.clone(),
            quotas: Arc::clone(&handles.quotas),
            gate: CollectionGate::new(handles, daemons),
        });

        this.serve_deletions(&handles.calls);
        this
    }

    /// Runs garbage collection on the daemons of the trusted members one at a time, and on those of
    /// untrusted members in parallel. A member's failure is reported in its row of the response.
    pub async fn repo_gc(&self, local: bool) -> Result<GcReport> {
        let mut report = GcReport::default();
        if local {
            add_row(&mut report, self.gc_local().await?);
            return Ok(report);
        }

        let members = self.membership.roster().await?.present;
        let (trusted, untrusted): (Vec<_>, Vec<_>) = members
            .into_iter()
            .partition(|peer| self.consensus.is_trusted(peer));

        let in_turn = async {
            let mut collected = Vec::new();
            for peer in trusted {
                collected.push(self.gc_member(peer).await);
            }
            collected
        };
        let at_once: Vec<_> = untrusted
            .into_iter()
            .map(|peer| self.gc_member(peer))
            .collect();
        let (trusted, untrusted) = tokio::join!(in_turn, future::join_all(at_once));

        for (peer, collected) in trusted.into_iter().chain(untrusted).flatten() {
            let failed = |error: Error| {
                (
                    self.failed_gc_row(peer, error.message),
                    KeptBlocks::default(),
                )
            };
            add_row(&mut report, collected.unwrap_or_else(failed));
        }

        self.health.reports.on_change();
        Ok(report)
    }

    /// Like [`Self::repo_gc`], and reports by how much each repository has shrunk.
    pub async fn repo_gc_with_sizes(&self, local: bool) -> Result<GcReport> {
        let peers = if local {
            vec![self.peer]
        } else {
            self.membership.roster().await?.present
        };

        let before = self.sizes_of(&peers).await;
        let mut report = self.repo_gc(local).await?;
        for (peer, n_bytes) in self.sizes_of(&peers).await {
            let id = peer.to_string();
            let has_collected = report
                .peer_map
                .get(&id)
                .is_some_and(|it| it.error.is_empty());
            if let Some(n_earlier_bytes) = before.get(&peer).filter(|_| has_collected) {
                let n_freed_bytes = n_earlier_bytes.saturating_sub(n_bytes);
                report.freed.insert(id, n_freed_bytes);
            }
        }
        Ok(report)
    }

    /// Returns the sizes of the repositories of those peers that respond in time.
    async fn sizes_of(&self, peers: &[PeerId]) -> HashMap<PeerId, u64> {
        let size_of = |peer: PeerId| async move {
            let stat = timeout(REQUEST_TIMEOUT, self.stat_of(peer)).await;
            Some((peer, stat.ok()?.ok()?.repo_size))
        };

        let requests = stream::iter(peers.to_vec()).map(size_of);
        let sizes = requests.buffer_unordered(MAX_CONCURRENT_REQUESTS);
        sizes.filter_map(future::ready).collect().await
    }

    /// Logs that a member's garbage collection has failed, and returns its row of the response.
    fn failed_gc_row(&self, peer: PeerId, error: String) -> RepoGc {
        let own = self.peer;
        error!(target: "cluster", routine = true, "{own}: error in broadcast response from {peer}: {error}");

        let peername = if peer == own {
            self.config.peername.clone()
        } else {
            self.members
                .status_from_ping(&peer, TrackerStatus::UNDEFINED, String::new())
                .peername
        };
        RepoGc {
            peer,
            peername,
            keys: Some(Vec::new()),
            error,
        }
    }

    /// Runs garbage collection on one member's IPFS daemon. Returns `None` if the member refuses
    /// the call.
    async fn gc_member(&self, peer: PeerId) -> Option<(PeerId, Result<Collected>)> {
        if peer == self.peer {
            return Some((peer, self.gc_local().await));
        }

        match self.gc_remote(peer).await {
            Err(cause) if cause.is_refusal() => {
                debug!(target: "cluster", %peer, "{cause}");
                None
            }
            collected => Some((peer, collected.map_err(Error::internal))),
        }
    }

    /// Runs garbage collection on this peer's IPFS daemon, once that is safe.
    pub(crate) async fn gc_local(&self) -> Result<Collected> {
        let permit = self.gate.pass(GATE_TIMEOUT).await?;
        let (keys, failure) = self.ipfs.repo_gc().await;
        self.health.reports.on_change();
        self.hooks.get()?.on_collected();
        if let Some(cause) = failure {
            return Err(Error::internal(cause));
        }

        if permit.kept.pins > 0 {
            info!(target: "cluster", "garbage collection has kept {}", permit.kept);
        }
        let removed = RepoGc {
            peer: self.peer,
            peername: self.config.peername.clone(),
            keys: Some(keys),
            error: String::new(),
        };
        Ok((removed, permit.kept))
    }

    /// Like [`Self::gc_local`], but keeps the trash, and that of a guest within her quota. Returns
    /// how much each guest keeps.
    pub(crate) async fn gc_sparing_trash(&self, quotas: &Quotas) -> Result<HashMap<Party, u64>> {
        // Reading the trash takes long, and a permit gets outdated. So only the removals since then
        // are read with the permit.
        let hooks = self.hooks.get()?;
        let mut trash = SparedTrash::default();
        trash.update(&*hooks, &self.gate.keeper, quotas).await?;
        let permit = self.gate.pass(GATE_TIMEOUT).await?;
        trash.update(&*hooks, &self.gate.keeper, quotas).await?;
        for protection in &trash.protections {
            permit.spare(&protection.roots);
        }

        let (keys, failure) = self.ipfs.repo_gc().await;
        self.health.reports.on_change();
        self.hooks.get()?.on_collected();
        if let Some(cause) = failure {
            return Err(Error::internal(cause));
        }
        if let Some(failed) = keys.into_iter().find(|key| !key.error.is_empty()) {
            return Err(Error::internal(failed.error));
        }
        Ok(trash.n_bytes_by_guest)
    }

    async fn gc_remote(&self, peer: PeerId) -> Result<Collected, rpc::Error> {
        let reply = self
            .members
            .request(peer, Call::RepoGcLocal, NOTHING, None)
            .await?;
        Ok(wire::gc::decode(&reply, peer)?)
    }

    /// Sums the repository sizes of all members. Members that fail are skipped, and the call fails
    /// only if all of them do.
    pub async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        let members = self.membership.roster().await?.present;
        let requests = members
            .into_iter()
            .map(|peer| async move { (peer, self.stat_of(peer).await) });
        let responses: Vec<_> = stream::iter(requests)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;

        let mut sum = None::<IpfsRepoStat>;
        let mut last_failure = None;
        for (peer, response) in responses {
            match response {
                Ok(stat) => {
                    let sum = sum.get_or_insert_default();
                    // An unlimited repository reports the maximum value, so the sum must saturate.
                    sum.repo_size = sum.repo_size.saturating_add(stat.repo_size);
                    sum.storage_max = sum.storage_max.saturating_add(stat.storage_max);
                }
                Err(failure) => {
                    error!(target: "ipfsproxy", routine = true, "{peer} repo/stat errored: {failure}");
                    last_failure = Some(failure);
                }
            }
        }

        match (sum, last_failure) {
            (None, Some(failure)) => Err(Error::internal(failure)),
            (sum, _) => Ok(sum.unwrap_or_default()),
        }
    }

    async fn stat_of(&self, peer: PeerId) -> Result<IpfsRepoStat> {
        if peer == self.peer {
            return self.ipfs.repo_stat().await.map_err(Error::internal);
        }

        let reply = self.members.request(peer, Call::RepoStat, NOTHING, None);
        let reply = reply.await.map_err(Error::internal)?;
        Ok(wire::gc::decode_stat(&reply).map_err(Error::internal)?.stat)
    }
}

fn add_row(report: &mut GcReport, (removed, kept): Collected) {
    let id = removed.peer.to_string();
    if kept.pins > 0 {
        report.kept.insert(id.clone(), kept);
    }
    report.peer_map.insert(id, removed);
}
