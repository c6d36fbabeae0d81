//! Raft consensus for the pinset: one leader orders all writes, and a write is committed once a
//! quorum has stored it.
//!
//! ```text
//!   log_pin ─▶ propose ─▶ openraft on the leader ─▶ log ─▶ network ─▶ logs of the followers
//!                                │ committed
//!                                ▼
//!                          state_machine ─▶ pinset, events for the pin tracker
//! ```
//!
//! openraft implements the core algorithm. This crate adds:
//! - storage in LMDB: `log`, `unstable_log`, `state_machine`, `snapshot`, and group commit in
//!   `disk`;
//! - the transport: `network`, `link`, `server` and [`protocol`];
//! - elections with pre-vote: `pre_vote`;
//! - fencing of members that lost their state: `incarnation`, `join_fence` and `divergence`;
//! - the decision to found, join or resume a cluster: `startup`;
//! - batching and forwarding of writes, and linearizable reads: `propose`, `leader_client` and
//!   `read_index`.
//!
//! Invariants:
//! - An acknowledged write is on the disks of a quorum.
//! - A write takes effect at most once, however often it is retried internally.
//! - The pinset stays on disk. Neither start-up nor a snapshot loads all pins into memory.
//! - A member whose disk fails stops participating, logs the cause, and restarts from its durable
//!   state.
//!
//! The design is described in `docs/design/raft.md`, and the wire formats in
//! `docs/protocols/raft*.proto`.

mod address_book;
mod disk;
mod divergence;
mod error;
mod framing;
mod health;
mod heartbeats;
mod identity;
mod incarnation;
mod join_fence;
mod leader_client;
mod link;
mod log;
mod membership;
mod network;
mod node;
pub mod offline;
mod pre_vote;
mod propose;
pub mod protocol;
mod read_index;
mod replace;
mod restart;
mod rng;
mod schema;
mod server;
#[cfg(test)]
mod sim;
mod snapshot;
mod startup;
mod state_machine;
#[cfg(test)]
mod tests;
mod types;
mod unstable_log;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_config as config;
use cluster_types::{Multiaddr, PeerId, Pin, RaftHealth};
use futures::future::BoxFuture;
use net::Network;
use openraft::{Config, SnapshotPolicy};
use state::Pinset;
use state::Stored;
use state::consensus::{Consensus, Error, PinsetEvent, Replacement};
use state::index::Indexer;
use store::{Db, kv};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use self::disk::{Disk, Lmdb, WriteQueue};
use self::incarnation::IncarnationGate;
use self::join_fence::JoinFence;
use self::leader_client::LeaderClient;
use self::link::Links;
use self::network::Transport;
use self::node::{RaftNode, RaftNodeArgs};
use self::pre_vote::{ElectionTimer, LoggedLeader};
use self::propose::Proposals;
use self::restart::EngineDeps;
pub use self::startup::{Startup, StartupArgs, forget_members, recorded_members};
use self::types::Metrics;
use self::unstable_log::UnstableLog;
use crate::protocol::{
    EncodedChange, Entry, Member, Membership, Payload, Reply, Request, first_log_id,
};

/// Error text that explains why a Go peer cannot be in the same Raft cluster as a Rust peer.
pub(crate) const GO_PEER_ADVICE: &str = "runs the Go implementation in raft mode, whose log has \
    another format: restart all members of its cluster with ipfs-cluster-rs, which takes their \
    logs over";

/// Interval at which a starting peer checks whether it has become a voter with a leader.
const READY_POLL_EVERY: Duration = Duration::from_millis(20);

/// Time added to `wait_for_leader_timeout` before a starting peer that makes no progress gives up.
/// Go: `cmd/ipfs-cluster-service/daemon.go`.
const READY_MARGIN: Duration = Duration::from_secs(5);

/// Arguments for starting a Raft member.
pub struct RaftArgs {
    /// The `consensus.raft` section of the configuration.
    pub config: config::Raft,
    /// The id of this peer.
    pub peer: PeerId,
    /// The database in the Raft data directory.
    pub db: Db,
    /// The libp2p network that connects this peer to the other members.
    pub network: Network,
    /// Whether this peer waits to be added to an existing cluster instead of founding one.
    pub is_staging: bool,
    /// Receives an event for every change of the pinset.
    pub events: mpsc::Sender<PinsetEvent>,
    /// The task group in which the member's background tasks run.
    pub tasks: Tasks,
}

/// A running Raft member, which implements [`Consensus`].
pub struct Raft {
    local: Arc<RaftNode>,
    pinset: Pinset,
    proposals: Proposals,
    removed: watch::Receiver<bool>,
    wait_for_leader: Duration,
    tasks: Tasks,
    /// The start-up decision to found, join or resume a cluster. It is unset in simulations, which
    /// have no libp2p network.
    startup: OnceLock<Startup>,
}

impl Raft {
    /// Starts a member according to the start-up decision. The caller must run [`Raft::supervise`].
    pub fn launch(
        args: RaftArgs,
        startup: Startup,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(Self::assemble(args, startup))
    }

    async fn assemble(args: RaftArgs, startup: Startup) -> Result<Arc<Self>, Error> {
        let RaftArgs {
            config,
            peer,
            db,
            network,
            is_staging,
            events,
            tasks,
        } = args;
        let pinset = Pinset::new(Arc::new(db.clone()));
        let indexer = Indexer::start(&tasks, &db, |row| Ok(row));
        let directory = db.folder().to_owned();

        let disk: Arc<dyn Disk> = Arc::new(Lmdb(db));
        let writes = WriteQueue::start(&disk, &tasks);
        let gate = Arc::new(IncarnationGate::open(&disk, &writes, peer).await?);
        let recorder = startup.apply(&gate, &writes).await?;

        let stall_timeout = config.network_timeout.to_std();
        let links = Links::new(
            network.clone(),
            Arc::clone(&gate),
            stall_timeout,
            tasks.clone(),
        );
        let raft = Self::run(RunArgs {
            config,
            peer,
            disk,
            writes,
            gate: Arc::clone(&gate),
            transport: Arc::new(links),
            is_staging,
            events,
            tasks: tasks.clone(),
            pinset,
            indexer,
        });
        let raft = raft.await?;

        let departures = address_book::run(Arc::clone(&raft.local), network.clone());
        tasks.spawn_until_stopped("raft contacts", departures);
        let members = Arc::downgrade(&raft);
        network.protect_members(Arc::new(move || {
            members
                .upgrade()
                .map(|raft| raft.members())
                .unwrap_or_default()
        }));

        server::start(&network, &raft.local, &gate, directory, &tasks)
            .map_err(|cause| Error::Message(cause.to_string()))?;

        tasks.spawn_until_stopped(
            "raft cluster id",
            identity::assign_id(Arc::clone(&raft.local)),
        );
        tasks.spawn_until_stopped("raft member file", recorder.run(Arc::clone(&raft.local)));
        raft.startup.get_or_init(|| startup).report(&raft.local);
        Ok(raft)
    }

    /// Finishes the member's start-up and then monitors it. Calls `join` with peer addresses if
    /// this peer has to ask a cluster to add it. Returns only if the peer must stop, with the
    /// reason.
    pub async fn supervise(&self, join: impl Fn(Vec<Multiaddr>)) -> String {
        match self.startup.get() {
            Some(startup) => startup.supervise(&self.local, join).await,
            None => std::future::pending().await,
        }
    }

    /// Whether the cluster has committed the removal of this member. Until then the cluster may
    /// still need its vote.
    pub async fn is_removal_confirmed(&self) -> bool {
        let Some(startup) = self.startup.get() else {
            return false;
        };
        startup.is_removal_confirmed(&self.local).await
    }

    async fn run(args: RunArgs) -> Result<Arc<Self>, Error> {
        let RunArgs {
            config,
            peer,
            disk,
            writes,
            gate,
            transport,
            is_staging,
            events,
            tasks,
            pinset,
            indexer,
        } = args;
        bootstrap_log(&config, peer, &disk, &writes, is_staging).await?;

        let (applied_tx, applied) = watch::channel(0);
        let unstable = Arc::new(UnstableLog::new());
        let deps = EngineDeps {
            config: Arc::new(engine_config(&config)),
            peer,
            disk,
            writes: writes.clone(),
            unstable: Arc::clone(&unstable),
            events,
            indexer,
            applied: Arc::new(applied_tx),
            progress: Arc::default(),
            gate: Arc::clone(&gate),
            transport: Arc::clone(&transport),
            disk_stall_timeout: config.election_timeout.to_std(),
            panic_guard: tasks.panic_guard("the Raft engine"),
        };

        let disk = Arc::clone(&deps.disk);
        let progress = Arc::clone(&deps.progress);
        let (engine_tx, engine) = watch::channel(deps.start().await?);
        let local = Arc::new(RaftNode::new(RaftNodeArgs {
            peer,
            heartbeat_timeout: config.heartbeat_timeout.to_std(),
            election_timeout: config.election_timeout.to_std(),
            leader_lease: config.leader_lease_timeout.to_std(),
            network_timeout: config.network_timeout.to_std(),
            engine,
            applied,
            progress,
            disk,
            unstable,
            pinset: pinset.clone(),
            join_fence: JoinFence::open(&deps, &config)?,
            gate: Arc::clone(&gate),
            transport: Arc::clone(&transport),
        }));

        let (removed_tx, removed) = watch::channel(false);
        let election_timer = ElectionTimer {
            local: Arc::clone(&local),
            transport: Arc::clone(&transport),
            gate,
            writes,
            removed: removed_tx,
            logged: LoggedLeader::default(),
            led_at: tokio::time::Instant::now(),
        };
        tasks.spawn_until_stopped("raft elections", election_timer.run());
        tasks.spawn_until_stopped("raft engine", deps.keep_running(engine_tx, tasks.token()));
        tasks.spawn_until_stopped(
            "raft members",
            membership::complete_changes(Arc::clone(&local)),
        );
        let compaction = compact_log(Arc::clone(&local), config.clone());
        tasks.spawn_until_stopped("raft snapshots", compaction);

        let client = LeaderClient {
            local: Arc::clone(&local),
            transport,
            wait_for_leader: config.wait_for_leader_timeout.to_std(),
            n_retries: u32::try_from(config.commit_retries).unwrap_or(0),
            retry_delay: config.commit_retry_delay.to_std(),
            read_barrier: leader_client::ReadBarrier::default(),
        };
        let proposals = Proposals::start(client, &tasks);

        let wait_for_leader = config.wait_for_leader_timeout.to_std();
        Ok(Arc::new(Self {
            local,
            pinset,
            proposals,
            removed,
            wait_for_leader,
            tasks,
            startup: OnceLock::new(),
        }))
    }

    /// Returns the peers in the latest membership, both voters and learners.
    pub fn members(&self) -> Vec<PeerId> {
        let metrics: Metrics = self.local.metrics();
        let members = metrics.membership_config.membership();

        let mut peers: Vec<PeerId> = members.nodes().map(|(member, _)| member.0).collect();
        if *self.removed.borrow() {
            peers.retain(|peer| *peer != self.local.peer);
        }
        peers
    }

    /// Waits until this node is a voter, knows a leader, and has applied everything that was
    /// committed at that point.
    async fn join(&self) {
        loop {
            let metrics = self.local.metrics();
            let mut voters = metrics.membership_config.membership().voter_ids();
            let is_voter = voters.any(|voter| voter.0 == self.local.peer);
            if is_voter && self.local.leader_of(&metrics).is_some() && self.apply_committed().await
            {
                return;
            }

            tokio::time::sleep(READY_POLL_EVERY).await;
        }
    }

    /// Asks the leader for its commit index, and waits without a timeout until that entry is
    /// applied. Returns whether it succeeded.
    async fn apply_committed(&self) -> bool {
        let reply = self.proposals.client.deliver(Request::ReadIndex).await;
        let Ok(Reply::Index(index)) = reply else {
            return false;
        };

        let mut applied = self.local.applied.clone();
        applied.wait_for(|applied| *applied >= index).await.is_ok()
    }

    async fn change_members(&self, peer: PeerId, is_removal: bool) -> Result<(), Error> {
        let request = Request::Members { peer, is_removal };
        self.proposals.client.deliver(request).await.map(drop)
    }
}

/// Arguments of [`Raft::run`], which both real peers and the simulation call.
struct RunArgs {
    config: config::Raft,
    peer: PeerId,
    disk: Arc<dyn Disk>,
    writes: WriteQueue,
    gate: Arc<IncarnationGate>,
    transport: Arc<dyn Transport>,
    is_staging: bool,
    events: mpsc::Sender<PinsetEvent>,
    tasks: Tasks,
    pinset: Pinset,
    indexer: Indexer,
}

/// Waits for `work` and returns true. Returns false if `progress` is not notified for
/// `stall_timeout`.
async fn wait_while_progressing(
    work: impl Future<Output = ()>,
    mut progress: watch::Receiver<()>,
    stall_timeout: Duration,
) -> bool {
    tokio::pin!(work);
    loop {
        tokio::select! {
            biased;
            () = &mut work => return true,
            step = tokio::time::timeout(stall_timeout, progress.changed()) => {
                if !matches!(step, Ok(Ok(()))) {
                    return false;
                }
            }
        }
    }
}

/// Builds openraft's configuration. Automatic elections are disabled in favour of pre-vote, so
/// openraft's election timeout serves only as the leader lease.
fn engine_config(config: &config::Raft) -> Config {
    let millis = |span: cluster_types::go::time::Duration| {
        u64::try_from(span.to_std().as_millis()).unwrap_or(u64::MAX)
    };

    let lease = millis(config.leader_lease_timeout).max(4);
    Config {
        cluster_name: "ipfs-cluster".into(),
        heartbeat_interval: (millis(config.heartbeat_timeout) / 10)
            .min(lease / 3)
            .max(1),
        election_timeout_min: lease - 1,
        election_timeout_max: lease,
        enable_elect: false,
        // A restarted leader must pass the pre-vote and the join fence like any other candidate.
        enable_leader_restore: Some(false),
        // A slow pin tracker delays the state machine, which must not stop the heartbeats.
        enable_unbounded_state_machine_buffer: Some(true),
        install_snapshot_timeout: millis(config.network_timeout),
        max_payload_entries: u64::try_from(config.max_append_entries).unwrap_or(1).max(1),
        // openraft's automatic snapshots are off, because `compact_log` decides when to take one.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: config.trailing_logs,
        purge_batch_size: 1,
        ..Config::default()
    }
}

/// Writes the first log entry of a new cluster, which is its initial membership. All founders write
/// an identical entry.
async fn bootstrap_log(
    config: &config::Raft,
    peer: PeerId,
    disk: &Arc<dyn Disk>,
    writes: &WriteQueue,
    is_staging: bool,
) -> Result<(), Error> {
    if kv::read(disk.kv(), schema::last)?.is_some() {
        info!(target: "raft", routine = true, "existing Raft state found! raft.InitPeerset will be ignored");
        return Ok(());
    }
    if is_staging {
        info!(target: "raft", routine = true, "peer is ready to join a cluster");
        return Ok(());
    }

    let members: std::collections::BTreeSet<Member> = config
        .init_peerset
        .iter()
        .copied()
        .chain([peer])
        .map(Member)
        .collect();

    let names: Vec<String> = members
        .iter()
        .map(|member| format!("        {member}\n"))
        .collect();
    info!(
        target: "raft",
        routine = true,
        multiline = true,
        "initializing raft cluster with the following voters:\n{}",
        names.concat()
    );

    let entry = Entry {
        log_id: first_log_id(),
        payload: Payload::Membership(Membership::new_with_defaults(vec![members], [])),
    };
    let initial = writes.commit(move |t| {
        schema::put_entry(t, &entry)?;
        schema::put_min_log_id(t, &entry.log_id)?;
        schema::put_last(t, Some(&entry.log_id))
    });
    Ok(initial.await?)
}

/// Log compaction. Every `snapshot_interval`, if `snapshot_threshold` entries were applied since
/// the last snapshot, deletes the applied entries except for the last `trailing_logs`.
async fn compact_log(local: Arc<RaftNode>, config: config::Raft) {
    // `snapshot_threshold` only counts entries applied since this process started, so the first
    // pass purges the entries that the previous run left in the log.
    let mut is_first = true;
    loop {
        let metrics = local.metrics();
        let applied = metrics.last_applied.map_or(0, |at| at.index);
        let included = metrics.snapshot.map_or(0, |at| at.index);
        let engine = local.engine();

        if applied.saturating_sub(included) >= config.snapshot_threshold && applied > included {
            let _ = engine.trigger().snapshot().await;
        } else if is_first && applied > config.trailing_logs {
            let unneeded = (applied - config.trailing_logs).min(included);
            let _ = engine.trigger().purge_log(unneeded).await;
        }

        is_first = false;
        tokio::time::sleep(config.snapshot_interval.to_std()).await;
    }
}

#[async_trait]
impl Consensus for Raft {
    async fn log_pin(&self, pin: Pin) -> Result<(), Error> {
        self.proposals.write(EncodedChange::pin(&pin)).await?;
        info!(target: "raft", routine = true, "pin committed to global state: {}", pin.cid);
        Ok(())
    }

    async fn log_unpin(&self, pin: Pin) -> Result<(), Error> {
        self.proposals.write(EncodedChange::unpin(&pin.cid)).await?;
        info!(target: "raft", routine = true, "unpin committed to global state: {}", pin.cid);
        Ok(())
    }

    async fn log_if(
        &self,
        read: Option<&Stored>,
        pin: Pin,
        is_removal: bool,
    ) -> Result<bool, Error> {
        let change = if is_removal {
            EncodedChange::unpin(&pin.cid)
        } else {
            EncodedChange::pin(&pin)
        };

        let condition = protocol::Condition::of(read.map(|read| &read.bytes[..]));
        let is_written = self.proposals.try_write(change.on(&condition)).await?;
        if is_written {
            let kind = if is_removal { "unpin" } else { "pin" };
            info!(target: "raft", routine = true, "{kind} committed to global state: {}", pin.cid);
        }
        Ok(is_written)
    }

    async fn replace(&self, replacements: Vec<Replacement>) -> Result<Vec<bool>, Error> {
        self.proposals.client.replace(&replacements).await
    }

    /// The leader is the first to take over the repairs of a member that does nothing.
    fn may_replace(&self) -> Option<bool> {
        Some(self.local.leader() == Some(self.local.peer))
    }

    fn pinset(&self) -> Pinset {
        self.pinset.clone()
    }

    fn kind(&self) -> &'static str {
        "raft"
    }

    /// Returns the members sorted by the text form of their ids, as the Go implementation does.
    async fn peers(&self) -> Result<Vec<PeerId>, Error> {
        let mut peers = self.members();
        peers.sort_by_cached_key(ToString::to_string);
        Ok(peers)
    }

    /// In Raft mode, every peer that knows the cluster secret is trusted.
    fn is_trusted(&self, _: &PeerId) -> bool {
        true
    }

    async fn add_peer(&self, peer: PeerId) -> Result<(), Error> {
        self.change_members(peer, false).await?;
        info!(target: "raft", "peer added to Raft: {peer}");
        Ok(())
    }

    async fn rm_peer(&self, peer: PeerId) -> Result<(), Error> {
        self.change_members(peer, true).await?;
        info!(target: "raft", "peer removed from Raft: {peer}");

        // The leader's reply can overtake its entry, and the caller would take the peer for one
        // that has joined again. A removed peer itself may never get the entry.
        if peer != self.local.peer {
            self.local.wait_until_removed(peer).await;
        }
        Ok(())
    }

    fn can_remove(&self) -> bool {
        true
    }

    async fn ready(&self) -> bool {
        let mut removed = self.removed.clone();
        let stall_timeout = self.wait_for_leader + READY_MARGIN;
        let progress = self.local.progress.subscribe();
        let joining = wait_while_progressing(self.join(), progress, stall_timeout);

        tokio::select! {
            biased;
            has_joined = joining => has_joined,
            Ok(_) = removed.wait_for(|is_removed| *is_removed) => false,
        }
    }

    async fn why_not_ready(&self) -> Option<String> {
        self.startup.get()?.why_not_ready(&self.local).await
    }

    async fn refresh(&self) {
        if let Err(cause) = self.proposals.client.catch_up().await {
            warn!(target: "raft", "reading the pinset as this peer knows it: {cause}");
        }
    }

    async fn read_barrier(&self) -> Result<(), Error> {
        self.proposals
            .client
            .catch_up()
            .await
            .map_err(Error::not_applied)
    }

    async fn wait_for_pending_writes(&self) {
        self.proposals.wait_for_pending().await;
    }

    async fn health(&self, ask_leader: bool) -> Option<RaftHealth> {
        Some(health::report(&self.local, &self.proposals.client, ask_leader).await)
    }

    async fn prepare_backup(&self) -> Result<(), Error> {
        self.proposals
            .client
            .catch_up()
            .await
            .map_err(|cause| Error::Message(cause.to_string()))
    }

    async fn stop(&self) -> Result<(), Error> {
        info!(target: "raft", routine = true, "stopping Consensus component");
        self.tasks.stop();
        let stopped = self.local.engine().shutdown().await;
        stopped.map_err(|cause| Error::Message(cause.to_string()))
    }
}
