//! CRDT consensus: every peer writes to its own replica of the pinset, and the replicas converge by
//! merging a Merkle DAG.
//!
//! The design is described in `docs/design/crdt.md`.
//!
//! ```text
//!  log_pin ─┐                     ┌─▶ events (tracker)
//!  log_pin ─┼─▶ worker ─▶ core ───┤
//!  log_pin ─┘   ▲  ▲  │           ├─▶ heads ─▶ announcer ─▶ gossip
//!               │  │  │           └─▶ nodes to fetch ─▶ fetcher ─▶ bitswap, node streams
//!  gossip ─▶ inbox │  └─ group commit: one transaction, one fsync
//!                  └───── fetched nodes
//! ```
//!
//! [`core`] makes all decisions, and the worker thread applies them to the database. The [`Pinset`]
//! reads the database directly.
//!
//! If walking the DAG takes too long, the `snapshot` module downloads the set of a trusted Rust
//! peer, and the worker joins it with the local set ([`core::snapshot_merge`]). The skipped blocks
//! are backfilled in the background. While all members are Rust peers, `compaction_policy` has old
//! blocks deleted. A Go peer that joins later gets a checkpoint with the whole set.
//!
//! Invariants:
//! - A head is announced only after its block is durable, so other peers can fetch it.
//! - Announcements are deduplicated instead of being dropped for arriving too fast. Merging the
//!   announced DAG nodes delays a local write by at most one transaction.
//! - An acknowledged write is durable. Without batching it is also visible. With batching it stays
//!   in a database table (the journal) until its batch is committed, and a restart commits that
//!   batch before the pinset can be read.
//! - Events are sent in write order, after the writes are durable and before they are acknowledged.
//! - Without batching, a single write becomes its own DAG node, as in Go. Concurrent writes in one
//!   group commit share a node, because a Go peer needs about 20 ms for each node of a chain.

mod announce;
mod commands;
mod compaction_policy;
mod confirm;
pub mod core;
mod events;
mod fetch;
mod inbox;
mod lag;
mod node_stream;
pub mod offline;
pub mod protocol;
mod replication;
mod snapshot;
pub mod takeover;
#[cfg(test)]
mod tests;
mod transaction;
mod transfer_error;
mod trust;
mod unannounced;
mod unfetched;
mod view;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_config as config;
use cluster_types::api::phrases::NO_REMOVAL;
use cluster_types::{Cid, PeerId, Pin};
use md5::{Digest, Md5};
use net::Network;
use state::consensus::{Consensus, Error, PinsetEvent, Replacement};
use state::{Pinset, index};
use store::Db;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::{error, info};
use wire::edit::PinVersion;
use wire::{crdt_pb, key, pin_pb};

use self::announce::Announcer;
use self::commands::{Cmd, OwnedReplacement, watch_age};
pub use self::compaction_policy::MemberTraits;
use self::compaction_policy::{AnnouncedHeads, CompactionPolicy};
use self::fetch::{Arrival, Fetcher, LocalDag as _};
use self::inbox::Inbox;
use self::node_stream::BlockServer;
use self::replication::{RecentHeads, Replication};
use self::snapshot::client::SnapshotClient;
use self::snapshot::digests::Digests;
use self::snapshot::history::HistoryDownload;
use self::snapshot::install::Installer;
use self::snapshot::lease::Leases;
use self::snapshot::server::SnapshotServer;
pub use self::transaction::Committed;
use self::trust::Trust;
use self::unannounced::UnannouncedNodes;
use self::unfetched::UnfetchedHeads;
pub use self::view::SetReads;
use self::worker::{Batching, OnStored, SHUTTING_DOWN, Worker, WorkerArgs};
use crate::protocol::context_pb;

/// Maximum number of fetched DAG nodes (normally up to 4 MiB each) that wait to be merged. A full
/// queue applies backpressure to fetches.
const MAX_QUEUED_NODES: usize = 32;

/// Maximum number of commands queued for the CRDT's worker thread if batching is off. A full queue
/// makes callers wait.
const MAX_QUEUED_WRITES: usize = 1024;

/// Maximum time to wait for missing DAG nodes to be merged when checking whether this peer has
/// caught up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum time to wait for the last writes during shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Error message for a full batch queue. Go: `consensus/crdt/consensus.go`.
const QUEUE_FULL: &str = "error batching item: batching max_queue_size reached. Too many \
    operations are waiting to be batched. Try increasing the max_queue_size or adjusting the \
    batching options";

/// Arguments for [`Crdt::start`].
pub struct CrdtArgs {
    /// The `crdt` section of the configuration.
    pub config: config::Crdt,
    /// The ID of the local peer.
    pub peer: PeerId,
    /// The database that stores the replica.
    pub db: Db,
    /// The network to replicate over; `None` for offline use and in tests.
    pub network: Option<Network>,
    /// Returns the online cluster members: the peers whose last ping has not expired.
    pub members: Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>,
    /// Receives an event for each change of the pinset.
    pub events: mpsc::Sender<PinsetEvent>,
    /// The task group that owns the CRDT's background tasks.
    pub tasks: Tasks,
    /// Peers to trust in addition to those in the configuration.
    pub trusted: Vec<PeerId>,
    /// What the members say about themselves, which compaction considers.
    pub traits: MemberTraits,
}

/// The CRDT consensus component of a running peer.
pub struct Crdt {
    db: Db,
    peer: PeerId,
    commands: mpsc::Sender<Cmd>,
    is_batching: bool,
    heads: watch::Receiver<Vec<Cid>>,
    members: Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>,
    long_gone: watch::Sender<Vec<PeerId>>,
    is_isolated: watch::Sender<bool>,
    trust: Arc<Trust>,
    unfetched: Arc<UnfetchedHeads>,
    network: Option<Network>,
    digests: Arc<Digests>,
    /// Number of other peers subscribed to the cluster's gossip topic.
    subscribers: watch::Receiver<usize>,
    /// The time since which ancestors of announced heads have been missing, or `None` if none are
    /// missing.
    walking: watch::Receiver<Option<Instant>>,
    /// The time since which missing DAG nodes or a snapshot have been downloading, or `None` if
    /// nothing is.
    fetching: lag::Since,
    inbox: Arc<Inbox>,
    stopped: watch::Receiver<bool>,
}

/// Returns the name of a cluster's gossip topic: the MD5 multihash of the cluster name, in base58.
pub fn topic(cluster_name: &str) -> String {
    let mut multihash = vec![0xd5, 0x01, 0x10];
    multihash.extend_from_slice(&Md5::digest(cluster_name));
    multibase::Base::Base58Btc.encode(multihash)
}

/// The handles through which the replication tasks work with the worker thread.
struct WorkerHandles {
    fetcher: Arc<Fetcher>,
    recent: Arc<RecentHeads>,
    arrivals: mpsc::Sender<Arrival>,
    installer: Installer,
    leases: Arc<Leases>,
    unannounced: Arc<UnannouncedNodes>,
    repair: Arc<Notify>,
    n_created: watch::Receiver<usize>,
    has_deferred: watch::Receiver<bool>,
}

impl Crdt {
    /// Loads the replica from the database, and starts the worker thread and the replication tasks.
    pub fn start(args: CrdtArgs) -> Result<Arc<Self>, Error> {
        let CrdtArgs {
            config,
            peer,
            db,
            network,
            members,
            events,
            tasks,
            trusted,
            traits,
        } = args;

        store::sync_state::init(&db)?;
        let trusted = config.trusted_peers.iter().copied().chain(trusted);
        let foreign = network.as_ref().map(Network::foreign_peers);
        let foreign = foreign.cloned().unwrap_or_default();
        foreign.set_own_topic(&topic(&config.cluster_name));
        let trust = Arc::new(Trust::new(peer, config.trust_all, trusted).without(foreign));
        if let Some(network) = &network {
            reserve_for_trusted(network, Arc::clone(&trust));
        }

        let batching = batching(&config);
        let (commands, receiver) = mpsc::channel(queue_capacity(&config, batching));
        let (arrivals_tx, arrivals) = mpsc::channel(MAX_QUEUED_NODES);
        let (parts_tx, parts) = mpsc::channel(1);
        let inbox = Arc::new(Inbox::default());
        let repair = Arc::new(Notify::new());
        let unfetched = Arc::new(UnfetchedHeads::default());
        let unannounced = Arc::new(UnannouncedNodes::default());
        let digests = Arc::new(Digests::default());
        let leases = Arc::new(Leases::new(config.compaction.check_interval.to_std()));
        let fetcher = Arc::new(Fetcher::default());
        let recent = Arc::new(RecentHeads::new(db.clone()));

        let worker = Worker::new(WorkerArgs {
            kv: Arc::new(db.clone()),
            commands: receiver,
            events,
            batching,
            inbox: Arc::clone(&inbox),
            arrivals,
            parts,
            repair: Arc::clone(&repair),
            replication: Replication::new(Arc::clone(&fetcher), Arc::clone(&recent)),
            unfetched: Arc::clone(&unfetched),
            unannounced: Arc::clone(&unannounced),
            digests: Arc::clone(&digests),
            leases: Arc::clone(&leases),
            on_stored: on_stored(network.clone()),
            indexer: index::Indexer::start(&tasks, &db, |row| Ok(core::Row::parse(row)?.value)),
        })?;
        log_loaded(worker.state(), &db, config.trust_all)?;

        let (stopped_tx, stopped) = watch::channel(false);
        let mut crdt = Self {
            db,
            peer,
            commands,
            is_batching: batching.is_some(),
            heads: worker.heads(),
            members,
            long_gone: watch::Sender::default(),
            is_isolated: watch::Sender::default(),
            trust,
            unfetched,
            network: network.clone(),
            digests,
            subscribers: watch::channel(0).1,
            walking: worker.walking(),
            fetching: worker.fetching(),
            inbox,
            stopped,
        };
        let handles = WorkerHandles {
            fetcher,
            recent,
            arrivals: arrivals_tx,
            installer: Installer(parts_tx),
            leases,
            unannounced,
            repair,
            n_created: worker.n_created(),
            has_deferred: worker.has_deferred(),
        };
        let due = worker.due();

        spawn_worker(&tasks, worker, stopped_tx);
        spawn_stopper(&tasks, crdt.commands.clone());
        if let Some(batching) = batching {
            let size = batching.max_size;
            let age = config.batching.max_batch_age;
            info!(target: "crdt", routine = true, "'crdt batching' enabled: {size} items / {age}");
            tasks.spawn("crdt batch age", watch_age(due, crdt.commands.clone()));
        }

        if let Some(network) = network {
            crdt.protect_members(&network);
            crdt.start_replication(network, &config, traits, handles, &tasks)?;
        }
        Ok(Arc::new(crdt))
    }

    /// Has the network protect the trusted peers, or all members if every peer is trusted.
    fn protect_members(&self, network: &Network) {
        let trust = Arc::clone(&self.trust);
        // The reference is weak to avoid a cycle, because the `members` closure may own the
        // network.
        let members = Arc::downgrade(&self.members);

        network.protect_members(Arc::new(move || {
            trust
                .allowlist()
                .or_else(|| Some(members.upgrade()?()))
                .unwrap_or_default()
        }));
    }

    /// Starts the tasks that exchange DAG nodes, snapshots and heads with other peers, and those
    /// that maintain the history.
    fn start_replication(
        &mut self,
        network: Network,
        config: &config::Crdt,
        traits: MemberTraits,
        handles: WorkerHandles,
        tasks: &Tasks,
    ) -> Result<(), Error> {
        self.start_snapshots(&network, &handles, tasks)?;
        let WorkerHandles {
            fetcher,
            recent,
            arrivals,
            unannounced,
            repair,
            n_created,
            ..
        } = handles;

        let stored = BlockServer {
            db: self.db.clone(),
            unfetched: Arc::clone(&self.unfetched),
            unannounced: Arc::clone(&unannounced),
        };
        spawn_fetcher(
            tasks,
            &network,
            stored,
            fetcher,
            Arc::clone(&recent),
            arrivals,
        )?;
        confirm::serve(
            &network,
            self.db.clone(),
            Arc::clone(&self.trust),
            self.commands.clone(),
            tasks,
        )
        .map_err(|cause| Error::Message(cause.to_string()))?;

        let announced = Arc::new(AnnouncedHeads::default());
        let policy = CompactionPolicy {
            me: self.peer,
            network: network.clone(),
            db: self.db.clone(),
            members: Arc::clone(&self.members),
            traits,
            long_gone: self.long_gone.subscribe(),
            is_isolated: self.is_isolated.subscribe(),
            commands: self.commands.clone(),
            config: config.compaction.clone(),
            trust: Arc::clone(&self.trust),
            announced: Arc::clone(&announced),
        };
        let awaits_checkpoint = policy.awaits_checkpoint();
        let max_hold = policy.checkpoint_delay();
        policy.spawn(tasks);
        spawn_repair(tasks, config.repair_interval.to_std(), Arc::clone(&repair));

        let topic = topic(&config.cluster_name);
        let gossip = join_topic(&network, &topic, Arc::clone(&self.trust), recent, announced)?;
        if let Some(subscribers) = network.subscribers(&topic) {
            self.subscribers = subscribers;
        }

        let announcer = Announcer {
            publish: Arc::new(move |data| network.publish(&topic, data)),
            heads: self.heads.clone(),
            n_created,
            gossip,
            inbox: Arc::clone(&self.inbox),
            unfetched: Arc::clone(&self.unfetched),
            unannounced,
            repair,
            subscribers: self.subscribers.clone(),
            rebroadcast_interval: config.rebroadcast_interval.to_std(),
            awaits_checkpoint,
            max_hold,
        };
        tasks.spawn("crdt announcements", announcer.run(tasks.token()));
        Ok(())
    }

    /// Starts the snapshot server and client.
    fn start_snapshots(
        &self,
        network: &Network,
        handles: &WorkerHandles,
        tasks: &Tasks,
    ) -> Result<(), Error> {
        let server = SnapshotServer {
            db: self.db.clone(),
            digests: Arc::clone(&self.digests),
            leases: Arc::clone(&handles.leases),
        };
        server
            .serve(network, tasks)
            .map_err(|cause| Error::Message(cause.to_string()))?;

        let client = SnapshotClient {
            network: network.clone(),
            trust: Arc::clone(&self.trust),
            installer: handles.installer.clone(),
            db: self.db.clone(),
            digests: Arc::clone(&self.digests),
        };
        let history = HistoryDownload {
            client: client.clone(),
            leases: Arc::clone(&handles.leases),
            has_deferred: handles.has_deferred.clone(),
        };
        tasks.spawn_until_stopped("crdt taker", client.run(self.walking.clone()));
        tasks.spawn_until_stopped("crdt old hashes", history.run());
        Ok(())
    }

    /// Returns the current heads, sorted by the bytes of their CIDs.
    pub fn heads(&self) -> Vec<Cid> {
        self.heads.borrow().clone()
    }

    async fn write(&self, key: String, value: Option<Vec<u8>>) -> Result<(), Error> {
        if let Some(value) = &value {
            check_size(value)?;
        }

        let (respond_to, response) = oneshot::channel();
        let command = Cmd::Write {
            key,
            value,
            respond_to,
        };

        if self.is_batching {
            match self.commands.try_send(command) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => {
                    error!(target: "crdt", "{QUEUE_FULL}");
                    return Err(Error::Message(QUEUE_FULL.into()));
                }
                Err(mpsc::error::TrySendError::Closed(_)) => return Err(shutting_down()),
            }
        } else {
            self.commands
                .send(command)
                .await
                .map_err(|_| shutting_down())?;
        }

        response.await.unwrap_or_else(|_| Err(shutting_down()))
    }

    /// Sends a command to the CRDT's worker thread and waits for the result. If the command queue
    /// is full, this waits instead of failing as a batched write does.
    async fn command<T>(
        &self,
        make: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> Cmd,
    ) -> Result<T, Error> {
        let (respond_to, response) = oneshot::channel();
        self.commands
            .send(make(respond_to))
            .await
            .map_err(|_| shutting_down())?;
        response.await.unwrap_or_else(|_| Err(shutting_down()))
    }
}

#[async_trait]
impl Consensus for Crdt {
    async fn log_pin(&self, pin: Pin) -> Result<(), Error> {
        self.write(key::of_cid(&pin.cid), Some(pin_pb::encode(&pin)))
            .await
    }

    async fn log_unpin(&self, pin: Pin) -> Result<(), Error> {
        self.write(key::of_cid(&pin.cid), None).await
    }

    async fn replace(&self, replacements: Vec<Replacement>) -> Result<Vec<bool>, Error> {
        let items: Vec<_> = replacements
            .into_iter()
            .map(OwnedReplacement::from)
            .collect();
        for item in &items {
            check_size(&item.value)?;
        }

        self.command(|respond_to| Cmd::Replace { items, respond_to })
            .await
    }

    async fn edit(&self, replacement: Replacement) -> Result<bool, Error> {
        let survives_deletes = replacement.survives_deletes();
        let item = OwnedReplacement::from(replacement);
        check_size(&item.value)?;

        let replaced = self
            .command(|respond_to| Cmd::Edit {
                item,
                survives_deletes,
                respond_to,
            })
            .await?;
        Ok(replaced == [true])
    }

    async fn refresh_pin(&self, cid: &Cid) -> Result<(), Error> {
        if !self.is_batching {
            return Ok(());
        }

        let key = Some(key::of_cid(cid));
        self.command(|respond_to| Cmd::Flush { key, respond_to })
            .await
    }

    fn version_of(&self, cid: &Cid) -> Option<u64> {
        let version = store::kv::read(&self.db, |view| {
            let row = view.get(store::Table::Values, key::of_cid(cid).as_bytes())?;
            let row = row.map(core::Row::parse).transpose()?;
            Ok::<_, store::Error>(row.map(|row| row.priority))
        });

        // If the database cannot be read, report version 0. The edit of the pin that follows will
        // report the failure.
        Some(version.ok().flatten().unwrap_or(0))
    }

    fn pin_version(&self, cid: &Cid) -> Result<PinVersion, Error> {
        store::kv::read(&self.db, |view| core::version(&key::of_cid(cid), view))
            .map_err(|cause| Error::Message(cause.to_string()))
    }

    fn has_merged(&self, nodes: &[Cid]) -> bool {
        nodes.iter().all(|node| lag::is_merged(&self.db, node))
    }

    async fn is_caught_up(&self) -> bool {
        let mut walking = self.walking.clone();
        tokio::time::timeout(CATCH_UP_TIMEOUT, walking.wait_for(Option::is_none))
            .await
            .is_ok_and(|idle| idle.is_ok())
    }

    fn dag_heads(&self) -> Option<Vec<Cid>> {
        Some(self.heads())
    }

    async fn merge_heads(&self, source: Option<PeerId>, heads: &[Cid]) {
        let own_heads = self.heads.clone();
        let fetching = self.fetching.clone();
        lag::merge_heads(&self.db, &self.inbox, own_heads, fetching, source, heads).await;
    }

    async fn wait_for_initial_sync(&self) {
        let has_peers = self
            .network
            .as_ref()
            .is_some_and(|network| !network.connected_peers().is_empty());
        if has_peers {
            lag::wait_for_initial_sync(self.walking.clone(), self.fetching.clone()).await;
        }
    }

    async fn is_keeping_up(&self) -> bool {
        lag::is_keeping_up(&self.fetching)
    }

    async fn settle(&self, cid: &Cid) -> Result<(), Error> {
        let key = key::of_cid(cid);
        if !store::kv::read(&self.db, |view| core::is_unsettled(&key, view))? {
            return Ok(());
        }

        self.command(|respond_to| Cmd::ResolveConflict { key, respond_to })
            .await
    }

    fn kind(&self) -> &'static str {
        "crdt"
    }

    fn pinset(&self) -> Pinset {
        Pinset::new(Arc::new(SetReads(self.db.clone())))
    }

    async fn peers(&self) -> Result<Vec<PeerId>, Error> {
        let mut peers = (self.members)();
        peers.push(self.peer);
        peers.sort_unstable_by_key(|peer| peer.to_bytes());
        peers.dedup();
        Ok(peers)
    }

    fn is_trusted(&self, peer: &PeerId) -> bool {
        self.trust.is_trusted(peer)
    }

    fn would_trust(&self, peer: &PeerId) -> bool {
        self.trust.is_allowed(peer)
    }

    fn set_long_gone(&self, members: &[PeerId]) {
        self.long_gone.send_replace(members.to_vec());
    }

    fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.send_replace(is_isolated);
    }

    async fn differing(&self, peer: PeerId) -> Result<Option<Vec<Cid>>, Error> {
        let Some(network) = self
            .network
            .as_ref()
            .filter(|network| network.speaks(&peer, context_pb::PROTOCOL))
        else {
            return Ok(None);
        };

        let keys = snapshot::diff::keys(network, &self.db, &self.digests, peer)
            .await
            .map_err(|cause| Error::Message(cause.to_string()))?;

        Ok(keys.map(|keys| {
            keys.iter()
                .filter_map(|key| key::to_cid(key.as_bytes()))
                .collect()
        }))
    }

    /// Does nothing, because in CRDT mode every peer that sends pings is a member.
    async fn add_peer(&self, _peer: PeerId) -> Result<(), Error> {
        Ok(())
    }

    async fn rm_peer(&self, _peer: PeerId) -> Result<(), Error> {
        Err(Error::Message(NO_REMOVAL.into()))
    }

    async fn prepare_backup(&self) -> Result<(), Error> {
        self.command(|respond_to| Cmd::Flush {
            key: None,
            respond_to,
        })
        .await?;

        if self.is_caught_up().await {
            Ok(())
        } else {
            Err(Error::Message(
                "it is still fetching changes from other peers".into(),
            ))
        }
    }

    async fn stop(&self) -> Result<(), Error> {
        info!(target: "crdt", routine = true, "stopping Consensus component");
        // Sending only fails if the worker thread has stopped, and then that thread has already
        // committed its batch.
        let _ = self.commands.send(Cmd::Stop).await;

        let mut stopped = self.stopped.clone();
        if tokio::time::timeout(STOP_TIMEOUT, stopped.wait_for(|stopped| *stopped))
            .await
            .is_err()
        {
            return Err(Error::Message(format!(
                "the last writes took longer than {STOP_TIMEOUT:?}"
            )));
        }

        // Wait for other peers to fetch the last writes, which would otherwise be unavailable until
        // this peer restarts.
        self.unfetched.wait(self.subscribers.clone()).await;
        Ok(())
    }
}

fn shutting_down() -> Error {
    Error::Message(SHUTTING_DOWN.into())
}

/// Logs the state in which the replica was found at startup.
fn log_loaded(state: &core::State, db: &Db, trusts_all: bool) -> Result<(), store::Error> {
    if !state.can_merge_snapshot() {
        info!(
            target: "crdt",
            "the pinset of another peer was not taken whole when this one stopped: it is begun anew"
        );
    }

    info!(
        target: "crdt",
        routine = true,
        "crdt Datastore created. Number of heads: {}. Current max-height: {}. Dirty: {}",
        state.heads().list().len(),
        state.heads().max_height(),
        store::kv::read(db, core::is_dirty)?,
    );

    if trusts_all {
        info!(
            target: "crdt",
            routine = true,
            "'trust all' mode enabled. Any peer in the cluster can modify the pinset."
        );
    }
    Ok(())
}

fn check_size(value: &[u8]) -> Result<(), Error> {
    crdt_pb::check_value_size(value.len()).map_err(state::consensus::import::message)
}

/// Tells the network which peers get the resources that it reserves for trusted peers.
fn reserve_for_trusted(network: &Network, trust: Arc<Trust>) {
    let allowlist = trust.allowlist().unwrap_or_default();
    network.reserve_for(Arc::new(move |peer| trust.is_trusted(peer)), allowlist);
}

/// Returns the capacity of the worker thread's command queue.
fn queue_capacity(config: &config::Crdt, batching: Option<Batching>) -> usize {
    match batching {
        Some(_) => usize::try_from(config.batching.max_queue_size)
            .unwrap_or(1)
            .max(1),
        None => MAX_QUEUED_WRITES,
    }
}

fn batching(config: &config::Crdt) -> Option<Batching> {
    let max_size = usize::try_from(config.batching.max_batch_size).ok()?;
    let max_age = config.batching.max_batch_age.to_std();
    config
        .batching
        .is_enabled()
        .then_some(Batching { max_size, max_age })
}

/// Runs the worker, which performs all CRDT writes, on a blocking thread. A panic in the worker is
/// propagated to the owning task.
fn spawn_worker(tasks: &Tasks, worker: Worker, stopped: watch::Sender<bool>) {
    tasks.spawn("crdt worker", async move {
        let runtime = Handle::current();
        let ended = tokio::task::spawn_blocking(move || worker.run(&runtime)).await;
        let _ = stopped.send(true);
        if let Err(failure) = ended
            && failure.is_panic()
        {
            std::panic::resume_unwind(failure.into_panic());
        }
    });
}

/// Makes the worker thread commit its batch and exit even if the background tasks are stopped
/// without [`Consensus::stop`].
fn spawn_stopper(tasks: &Tasks, commands: mpsc::Sender<Cmd>) {
    let stop = tasks.token();
    tasks.spawn("crdt stop", async move {
        tokio::select! {
            () = commands.closed() => {}
            () = stop.cancelled() => {
                let _ = commands.send(Cmd::Stop).await;
            }
        }
    });
}

/// Subscribes to the cluster's gossip topic. Messages from untrusted peers are neither delivered
/// nor forwarded.
fn join_topic(
    network: &Network,
    topic: &str,
    trust: Arc<Trust>,
    known: Arc<RecentHeads>,
    announced: Arc<AnnouncedHeads>,
) -> Result<mpsc::Receiver<net::Message>, Error> {
    let accepts = move |peer: &PeerId, message: &[u8]| {
        let heads = crdt_pb::decode_heads(message).unwrap_or_default();
        announced.record(*peer, &heads);
        trust.accepts_update_of(peer, &heads, std::time::Instant::now(), |head| {
            known.is_processed(head)
        })
    };

    let gossip = network.subscribe(topic, Arc::new(accepts));
    gossip.map_err(|cause| Error::Message(cause.to_string()))
}

/// Starts serving local DAG nodes to other peers, and fetching missing DAG nodes from those peers.
fn spawn_fetcher(
    tasks: &Tasks,
    network: &Network,
    stored: BlockServer,
    fetcher: Arc<Fetcher>,
    recent: Arc<RecentHeads>,
    arrivals: mpsc::Sender<Arrival>,
) -> Result<(), Error> {
    network.serve_blocks(Arc::new(stored.clone()));
    node_stream::serve(network, stored, tasks)
        .map_err(|cause| Error::Message(cause.to_string()))?;

    let exchange = Arc::new(network.clone());
    tasks.spawn(
        "crdt fetcher",
        fetcher.run(exchange, recent, arrivals, tasks.token()),
    );
    Ok(())
}

/// Triggers a DAG repair at startup and then every `interval`. As in Go, an interval of 0 disables
/// the periodic repair.
fn spawn_repair(tasks: &Tasks, interval: Duration, repair: Arc<Notify>) {
    repair.notify_one();
    if !interval.is_zero() {
        tasks.every("crdt repair", interval, false, move || {
            repair.notify_one();
            std::future::ready(())
        });
    }
}

/// Returns the callback that sends newly stored blocks to the peers that are waiting for them.
fn on_stored(network: Option<Network>) -> OnStored {
    match network {
        Some(network) => Arc::new(move |cids| network.blocks_stored(cids)),
        None => Arc::new(|_| {}),
    }
}
