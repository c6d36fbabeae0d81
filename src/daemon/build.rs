//! The composition root: builds the components of a peer in dependency order and connects them.

use std::sync::Arc;
use std::time::Duration;

use base::observe::trace;
use base::task::Tasks;
use cluster_compat::config::{Config, go_error, peerstore};
use cluster_compat::http::admission::Admission;
use cluster_compat::http::conn::Layer;
use cluster_compat::proxy;
use cluster_compat::types::Multiaddr;
use members::{Bars, BarsArgs, Contacts, TrustMonitor};
use net::{ClusterNetwork as _, Network, NetworkArgs, rpc};
use node::Node;
use peer::informer::{Informer, QueueSize};
use peer::memory::Memory;
use peer::tokens::{Tokens, TokensArgs};
use peer::{DaemonSeen, PeerArgs, Stage};
use raft::Raft;
use requests::{Cluster, Parts};
use state::consensus::Consensus;
use store::pages::Scope;
use store::{Db, Table};
use tokio::sync::mpsc;
use tracing::{info, warn};
use tracker::{Tracker, TrackerArgs};

use super::addresses::{Addresses, WEB_UI};
use super::apis::{ApiSockets, BoundAddresses, bind};
use super::carry_over;
use super::consensus::{self, ConsensusDeps, StartedConsensus};
use super::judgement::judge;
use super::peerstore::PeerstoreWriter;
use super::takeover::{self, GoDatastore};
use super::{Error, OnReady, RunArgs, data, database_marker, members_file, metrics, notify, ports};

/// The pin tracker's queues may use `memory_limit` divided by this number. The rest is for the
/// requests of clients.
const QUEUE_MEMORY_DIVISOR: u64 = 4;

/// Capacity of the channel that carries pinset changes to the tracker. Bursts of writes and long
/// imports fill it.
const PINSET_EVENTS: usize = 1024;

/// Capacity of the queue of incoming streams on which peers exchange API tokens. It fills when many
/// peers connect at once.
const TOKEN_STREAMS: usize = 64;

/// Capacity of the channel that carries the monitor's alerts. Go: `monitor/metrics`,
/// `alertChannelCap`.
const ALERTS: usize = 256;

/// Time after which a peer that is not ready yet logs what it is waiting for.
pub(super) const SLOW_START_WARNING_AFTER: Duration = Duration::from_secs(5);

/// A running peer, with the handles that are needed for an orderly shutdown.
pub(super) struct RunningPeer {
    pub(super) cluster: Cluster,
    pub(super) consensus: Arc<dyn Consensus>,
    /// The Raft component (the same object as `consensus`), or `None` in CRDT mode.
    pub(super) raft: Option<Arc<Raft>>,
    pub(super) config: Config,
    pub(super) db: Db,
    pub(super) peerstore_writer: PeerstoreWriter,
    pub(super) leaves: bool,
    pub(super) apis: Tasks,
    pub(super) jobs: Tasks,
    pub(super) consensus_tasks: Tasks,
    pub(super) monitor_tasks: Tasks,
    pub(super) tracker_tasks: Tasks,
    pub(super) network_tasks: Tasks,
    pub(super) trace_tasks: Tasks,
    pub(super) node: Option<Node>,
    pub(super) bound: BoundAddresses,
    pub(super) addresses: Addresses,
}

/// Builds and starts a peer. Its configuration and its ports are checked first, before anything
/// listens or writes to disk.
pub(super) async fn build(mut args: RunArgs) -> Result<RunningPeer, Error> {
    if args.follows {
        ports::check_follower(&args.config)?;
    } else {
        ports::check(&args.config)?;

        let has_node = args.config.embedded.present || args.embedded;
        if let Some(fault) = judge(&args.config, has_node).faults.into_iter().next() {
            return Err(fault.into());
        }
    }

    takeover::start::run(&args)
        .await
        .map_err(Error::step("creating datastore"))?;

    let metrics_addr = args
        .config
        .metrics
        .enable_stats
        .then(|| vec![args.config.metrics.prometheus_endpoint.clone()]);
    let metrics_listeners = bind(metrics_addr.as_ref(), "setting up Metrics").await?;
    let trace_tasks = Tasks::new();
    let layer =
        start_tracing(&args.config, &trace_tasks).map_err(Error::step("setting up Tracing"))?;

    let bars = Bars::open(BarsArgs {
        peer: args.identity.id,
        directory: &args.config.folder,
        cluster: cluster_domain(&args.config),
        bars_removed_peers: args.config.cluster.bar_removed_peers == Some(true),
    })
    .map_err(Error::step("reading the barred peers"))?;

    let node = super::embedded::start(&mut args, bars.node_gate()).await?;

    let turn = net::ports::Turn::wait(&args.config.cluster.listen_multiaddress).await;
    if args.follows {
        ports::take_free("the follower", &mut args.config.cluster.listen_multiaddress);
    }
    let RunArgs {
        config, identity, ..
    } = &args;

    let network_tasks = Tasks::new();
    let known_addrs = peerstore::read(&config.peerstore_path())
        .map_err(|cause| go_error("read", &config.peerstore_path(), &cause))
        .map_err(Error::step("reading the peerstore file"))?;
    let network_args = NetworkArgs {
        keypair: identity.keypair.clone(),
        secret: config.cluster.secret,
        config: &config.cluster,
        peerstore: known_addrs.clone(),
        gate: bars.peer_gate(),
        tasks: network_tasks.clone(),
    };
    let network = Network::start(network_args)
        .await
        .map_err(Error::step("creating libp2p host"))?;
    drop(turn);
    bars.watch_refusals(&network, &network_tasks);

    let monitor_tasks = Tasks::new();
    let consensus_tasks = Tasks::new();
    // This must be asked before the database is opened, which creates a missing one.
    let is_database_lost = database_marker::is_database_lost(config);
    let startup = consensus::prepare(&args, known_addrs, &network, &consensus_tasks).await?;
    let db = open_store(config, is_database_lost).await?;

    let calls = network
        .accept(&[rpc::PROTOCOL], rpc::MAX_WAITING)
        .map_err(Error::step("creating RPC server"))?;
    let token_streams = network
        .accept_streams(wire::tokens::PROTOCOL, TOKEN_STREAMS)
        .map_err(Error::step("setting up API tokens"))?;

    let sockets = ApiSockets::bind(config, &network, &network_tasks).await?;

    let ipfs = kubo::Client::new(&config.ipfshttp)
        .map_err(Error::step("creating IPFS Connector component"))?;
    if let Some(node) = &node {
        ipfs.set_peer_key(&node.peer_keys().own);
    }
    ipfs.enable_syncing(&config.folder);
    let daemon_rules = daemon_rules(config, &ipfs, node.is_some());
    ipfs.load_temp_pins(Arc::new(db.clone()))
        .map_err(Error::step("creating IPFS Connector component"))?;

    let (alerts_tx, alerts) = mpsc::channel(ALERTS);
    let (events_tx, events) = mpsc::channel(PINSET_EVENTS);
    let deps = ConsensusDeps {
        args: &args,
        db: &db,
        network: &network,
        alerts: alerts_tx,
        events: events_tx,
        monitor_tasks: &monitor_tasks,
        consensus_tasks: &consensus_tasks,
    };
    let StartedConsensus {
        monitor,
        consensus,
        raft,
    } = consensus::start(deps, startup).await?;
    bars.replicate(&network, &consensus, &network_tasks)
        .map_err(Error::step("sharing the barred peers"))?;

    let tracker_tasks = Tasks::new();
    let queue_bytes = config.cluster.memory_limit / QUEUE_MEMORY_DIVISOR;
    let privacy = super::privacy::of(config, node.as_ref());
    let daemon_seen = DaemonSeen::with_privacy(privacy);
    let seen = daemon_seen.clone();
    let tracker = Tracker::start(TrackerArgs {
        config: config.stateless.value.clone(),
        verify: config.verify.value.clone(),
        max_retry_pause: config.cluster.pin_recover_interval,
        memory_bytes: queue_bytes,
        peer: identity.id,
        peername: config.cluster.peername.clone(),
        ipfs: ipfs.clone(),
        pinset: consensus.pinset(),
        kv: Arc::new(db.clone()),
        ipfs_id: Arc::new(move || seen.get()),
        tasks: tracker_tasks.clone(),
    });
    if let Some(node) = &node {
        tracker.follow_damaged_pins(node.store().damaged_pins());
        tracker.set_block_index(Arc::new(node.block_index()));
        if config.blockstore.auto_gc {
            let store = node.store();
            ipfs.set_reclaimable(Arc::new(move || store.reclaimable_bytes()));
        }
    }

    let queue = tracker.clone();
    let queue_size: QueueSize = Arc::new(move || queue.pin_queue_size());
    let informers = Informer::configured(config, &ipfs, &queue_size);
    if informers.is_empty() {
        return Err(Error::step("starting cluster")("no informers are passed"));
    }

    let jobs = Tasks::new();
    let contacts = Contacts {
        bootstrap: args.bootstrap.clone(),
        saved: members_file::read(&members_file::path(config)),
        rebroadcast_interval: config.crdt.rebroadcast_interval.to_std(),
        bars: Some(bars),
    };
    let memory = Memory::new(config.cluster.memory_limit - queue_bytes);
    let admission = Admission::new(memory.pool(), config.limits.value.clone())
        .with_visitors_budget(base::machine::public_budget_bytes(
            config.cluster.memory_limit,
        ))
        .spilling_to(store::Storage::scratch_directory(&db));
    let peer_args = PeerArgs {
        config: config.cluster.clone(),
        undo: config.undo.value.clone(),
        contacts,
        allocate_by: config.balanced.allocate_by.clone(),
        connect_swarms_delay: config.ipfshttp.connect_swarms_delay.to_std(),
        db: Arc::new(db.clone()),
        consensus: Arc::clone(&consensus),
        events,
        network: Arc::new(network.clone()),
        ipfs,
        tracker: tracker.clone(),
        monitor,
        alerts,
        informers,
        daemon_seen,
        memory,
        calls,
        closed: rpc::closed_calls(args.follows, config.cluster.follower_mode),
        tasks: jobs.clone(),
    };
    let cluster = Cluster::start(peer_args);
    if config.writes.waits_for_second_machine() {
        cluster.wait_for_second_machine();
    }

    let sources = metrics::Sources {
        db: db.clone(),
        network: network.clone(),
        tracker,
        cluster: cluster.clone(),
        consensus: Arc::clone(&consensus),
        store: node.as_ref().map(Node::store),
        connectivity: node.as_ref().map(Node::connectivity),
    };

    let tokens = Tokens::start(TokensArgs {
        kv: Arc::new(db.clone()),
        directory: &config.folder,
        network: Arc::new(network.clone()),
        peer_events: network.peer_events(),
        consensus: Arc::clone(&consensus),
        membership: Arc::clone(cluster.membership()),
        cluster: cluster_domain(config),
        knows_peers: args.knows_peers(),
        streams: token_streams,
        tasks: &jobs,
    });
    let mut parts = Parts {
        tokens: Some(tokens.map_err(Error::step("setting up API tokens"))?),
        admission: Some(admission),
        settings: Some(super::settings::of(config)),
        share_addresses: Some(super::shares::addresses(config, node.as_ref())),
        denylist_fault: super::embedded::denylist_fault(config, node.as_ref()),
        ..Parts::default()
    };
    if consensus.kind() == "crdt" && !config.cluster.follower_mode {
        let trust = TrustMonitor::start(network.clone(), Arc::clone(&consensus), &jobs);
        parts.trust_monitor = Some(trust);
    }
    parts.attach_to(&cluster);
    if let Some(node) = &node {
        connect_node(config, &cluster, node)?;
    }

    cluster.watch_adopted_pins(config.folder.join(super::ADOPTED_PINS));
    super::names::start(config, &cluster, node.as_ref());
    let is_private = node.as_ref().is_some_and(Node::has_swarm_key);
    super::names::follow(config, &cluster, is_private, &jobs);
    let bound = sockets.addresses(&network);
    let addresses = browser_addresses(&args, &bound.rest, node.as_ref());

    // The servers start last, so that no request finds a part missing.
    let apis = Tasks::new();
    sockets.serve(&args, &cluster, layer, &daemon_rules, &apis)?;
    for listener in metrics_listeners {
        apis.spawn(
            "metrics",
            metrics::serve(listener, sources.clone(), apis.token()),
        );
    }

    net::usage::start(&network, &jobs);
    if raft.is_none() {
        cluster.join_in_background(args.bootstrap.clone());
    }
    let peerstore_writer = PeerstoreWriter::start(&cluster, &network, &args, &jobs);

    Ok(RunningPeer {
        cluster,
        consensus,
        raft,
        db,
        peerstore_writer,
        config: config.clone(),
        leaves: args.leave || config.cluster.leave_on_shutdown,
        apis,
        jobs,
        consensus_tasks,
        monitor_tasks,
        tracker_tasks,
        network_tasks,
        trace_tasks,
        node,
        bound,
        addresses,
    })
}

/// Names the cluster for the exchanges of API tokens and of barred peers.
fn cluster_domain(config: &Config) -> String {
    if config.consensus() == Some(cluster_compat::config::Consensus::Raft) {
        "raft".into()
    } else {
        format!("crdt/{}", config.crdt.cluster_name)
    }
}

/// Gives the peer and its embedded IPFS node access to each other.
fn connect_node(config: &Config, cluster: &Cluster, node: &Node) -> Result<(), Error> {
    let has_gateway = !node.gateways().is_empty();
    let reported = node.store();
    let probed = node.store();
    let connectivity = node.connectivity();
    let parts = Parts {
        gateways: Some(node.gateways().to_vec()),
        public_hosts: Some(super::settings::public_hosts(config, has_gateway)),
        embedded_content: Some((node.stored_blocks(), node.denylist())),
        store_report: Some(Box::new(move || {
            super::embedded::store_report(reported.status())
        })),
        store_probe: Some(Arc::new(move || probed.probe())),
        network_fault: Some(Box::new(move || connectivity.status().fault().to_owned())),
        ..Parts::default()
    };
    parts.attach_to(cluster);

    let relay = kubo::Client::new(&config.ipfshttp)
        .map_err(Error::step("creating IPFS Connector component"))?;
    relay.set_peer_key(&node.peer_keys().relayed);
    node.set_member_blocks(cluster.relay_reads_through(relay));

    node.set_holders(Box::new(cluster.holders()));
    node.set_cluster(super::embedded::cluster_view(cluster));
    node.store().set_trash(super::embedded::trash(cluster));
    let is_provisional = cluster.provisional_pins();
    node.store().set_provisional(Box::new(is_provisional));
    let forecast = cluster.upload_forecast();
    node.store().set_forecast(Box::new(forecast));
    node.set_collection_gate(Box::new(cluster.collection_gate()));
    super::shares::serve_on_gateway(cluster, node);
    Ok(())
}

/// Returns the URLs of the REST API, the web UI and the embedded node's gateways.
fn browser_addresses(args: &RunArgs, rest_addrs: &[Multiaddr], node: Option<&Node>) -> Addresses {
    let RunArgs { config, folder, .. } = args;
    let mut addresses = Addresses::default();
    for addr in rest_addrs {
        let has_tls = config.restapi.tls_paths(folder).is_some();
        addresses.add("REST API", addr, has_tls, "/id");
        if config.restapi.ui {
            addresses.add(WEB_UI, addr, has_tls, "/ui/");
        }
    }

    if let Some(node) = node {
        for addr in node.gateways() {
            addresses.add("Files in a browser", addr, false, "/ipfs/<CID>");
        }
    }
    addresses
}

impl RunningPeer {
    /// Waits until a task of the peer panics, and returns the task's name.
    pub(super) async fn panicked(&self) -> String {
        let owners = [
            &self.apis,
            &self.jobs,
            &self.consensus_tasks,
            &self.monitor_tasks,
            &self.tracker_tasks,
            &self.network_tasks,
            &self.trace_tasks,
        ];
        let node = async {
            match &self.node {
                Some(node) => node.panicked().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            (name, ..) = futures::future::select_all(owners.map(|owner| Box::pin(owner.panicked()))) => name,
            name = node => name,
        }
    }

    /// In Raft mode, completes the member's startup, joining a cluster if necessary. Returns only
    /// if the peer must stop, and then returns the reason.
    pub(super) async fn supervise_raft(&self) -> String {
        match &self.raft {
            Some(raft) => {
                raft.supervise(|addrs| self.cluster.join_in_background(addrs))
                    .await
            }
            None => std::future::pending().await,
        }
    }

    /// Notifies systemd and logs the browser URLs when the peer is ready. If that takes long, logs
    /// what the peer is waiting for. Never returns.
    pub(super) async fn announce_and_wait(&self, on_ready: OnReady<'_>) {
        if tokio::time::timeout(SLOW_START_WARNING_AFTER, self.cluster.ready())
            .await
            .is_err()
        {
            let waiting_message = self.waiting_message();
            warn!(target: "service", "{waiting_message}");
            // systemd is told "ready" although the peer is not ready yet, because `systemctl start`
            // would otherwise block. The APIs are already serving.
            notify_ready(&waiting_message);
            self.cluster.ready().await;
        }

        self.addresses.log();
        on_ready(self.addresses.web_ui());
        notify_ready("The peer is ready");
        std::future::pending::<()>().await;
    }

    /// Describes what a peer that is not ready is waiting for, and what the user can do.
    fn waiting_message(&self) -> String {
        match self.cluster.stage() {
            Stage::Joining => "Waiting for the other members of the cluster".to_owned(),
            Stage::Daemon | Stage::Ready => format!(
                "Waiting for the IPFS daemon at {}: start it, set \
                 ipfs_connector.ipfshttp.node_multiaddress in service.json, or run \
                 `ipfs-cluster-service daemon --embedded`, which needs none",
                self.config.ipfshttp.node_multiaddress
            ),
        }
    }
}

pub(super) fn notify_ready(status: &str) {
    if let Err(cause) = notify::ready(status) {
        warn!(target: "service", "notifying systemd: {cause}");
    }
}

/// Starts tracing if it is enabled. Returns the HTTP middleware that creates a span for each
/// request.
fn start_tracing(config: &Config, tasks: &Tasks) -> Result<Layer, trace::Error> {
    if !config.tracing.enable_tracing {
        return Ok(|handler| handler);
    }

    trace::start(&trace::TraceArgs {
        jaeger_agent_endpoint: &config.tracing.jaeger_agent_endpoint,
        sampling_prob: config.tracing.sampling_prob,
        service: format!(
            "{}-{}",
            config.tracing.service_name, config.cluster.peername
        ),
        env: &|name| std::env::var(name).ok(),
        tasks,
    })?;
    Ok(super::observe_http::layer)
}

/// Returns the IPFS proxy's access settings: the IPFS daemon's credentials, and whether the
/// cluster's API tokens are refused, as they are on a follower.
fn daemon_rules(config: &Config, ipfs: &kubo::Client, is_embedded: bool) -> proxy::Daemon {
    let mut rules = proxy::Daemon::default();
    rules.secret = ipfs.authorization();
    let ipfs = ipfs.clone();
    rules.is_cluster = Some(Arc::new(move || ipfs.is_cluster()));
    rules.connector_multiaddress = Some(config.ipfshttp.node_multiaddress.clone());
    rules.is_private = config.cluster.follower_mode;
    if is_embedded {
        rules.api_token.clone_from(&config.embedded.api_token);
    }
    rules
}

/// Opens the peer's database. Warns if it has no pins although a Go datastore beside it is being
/// ignored.
async fn open_store(config: &Config, is_database_lost: bool) -> Result<Db, Error> {
    let config = config.clone();
    let opened = tokio::task::spawn_blocking(move || {
        let db = data::open_checked(&config, Scope::Start)?;
        info!(target: "service", routine = true, "Datastore backend: lmdb");
        db.add_missing_checksums()?;
        db.make_damage_fatal();

        if is_database_lost {
            database_marker::record_loss(&config, &db)?;
        }
        database_marker::create(&config);
        carry_over::check_cluster(&config, &db)?;

        if db.len(Table::Values)? == 0
            && let Ok(Some(found)) = GoDatastore::find(&config)
            && found.recorded_outcome() == Some(false)
        {
            let path = found.path();
            let advice = found.how_to_prefer_it();
            warn!(
                target: "service",
                "the pinset is empty, and the pins of the Go peer in {path} are ignored. {advice}"
            );
        }
        Ok::<_, store::Error>(db)
    });

    opened
        .await
        .map_err(Error::step("opening datastore"))?
        .map_err(Error::step("opening datastore"))
}
