//! Builds the components of a peer in dependency order and starts their tasks.

use std::sync::{Arc, OnceLock, Weak};

use base::task::Tasks;
use cluster_config as config;
use cluster_http::admission::Admission;
use cluster_types::{Multiaddr, PeerId};
use members::{Membership, MembershipArgs, PinsetSync, TrustMonitor};
use net::monitor::Monitor;
use net::rpc::RpcStream;
use net::{SharedNetwork, rpc};
use placement::{Placement, PlacementArgs};
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracker::Tracker;

use super::archive::Archives;
use super::feed::Feed;
use super::file_info::{self, FileInfos};
use super::handles::Handles;
use super::health::Health;
use super::hooks::{Hooks, WeakHooks};
use super::ipfs::content::Content;
use super::ipfs::daemon_connector::DaemonConnector;
use super::ipfs::daemons::Daemons;
use super::ipfs::orphans::Orphans;
use super::ipfs::repos::Repos;
use super::ipfs::temp_pins::TempPinReleaser;
use super::jobs::conflicts::Conflicts;
use super::jobs::events::EventDispatcher;
use super::jobs::expiry::Expiry;
use super::jobs::guest_garbage::GuestGarbage;
use super::jobs::shard_keeper::ShardKeeper;
use super::jobs::successors::Successors;
use super::lifecycle::Lifecycle;
use super::membership::alerts::Alerts;
use super::membership::connector::Connector;
use super::membership::go_recovery::GoRecovery;
use super::membership::join::Joiner;
use super::membership::members::MemberClient;
use super::membership::peers::PeerDirectory;
use super::membership::publisher::MetricPublisher;
use super::membership::removal::PeerRemoval;
use super::pins::allocate::PinAllocator;
use super::pins::backup::Backups;
use super::pins::pinset_watch::PinsetWatch;
use super::pins::reader::PinReader;
use super::pins::sharded::ShardedPins;
use super::quotas::{Measurer, Quotas};
use super::readiness::Readiness;
use super::reports::audit::Auditor;
use super::reports::diagnostics::Diagnostics;
use super::reports::status::StatusQueries;
use super::rpc_handler::RpcHandler;
use super::storage_probe::StorageProbe;
use super::transfers::Transfers;
use super::uploads::add::Uploads;
use super::uploads::blocks::BlockSender;
use super::writes::PinWriter;
use super::writes::fetch::PinFetcher;
use super::{DEFAULT_LIST_MEMORY_BYTES, PeerArgs};
use crate::acknowledgement::Acknowledger;
use crate::memory::Memory;
use crate::tokens::Tokens;

/// The components of a running peer, and the handles that they share.
pub struct Peer {
    pub tasks: Tasks,
    pub allocator: Arc<PinAllocator>,
    pub id: PeerId,
    pub config: Arc<config::Cluster>,
    pub consensus: Arc<dyn Consensus>,
    pub db: Arc<dyn store::Storage>,
    pub network: SharedNetwork,
    /// Takes the handlers of calls, until the file layer is built.
    pub calls: rpc::Registry,
    pub tracker: Tracker,
    /// Has the local daemon connected to the members' daemons now.
    pub connect_daemons: Arc<Notify>,
    pub monitor: Monitor,
    pub placement: Placement,
    pub sync: Arc<PinsetSync>,
    pub feed: Feed,
    pub list_memory: Memory,
    /// The directory for temporary files.
    pub scratch: std::path::PathBuf,
    pub transfers: Arc<Transfers>,
    pub members: Arc<MemberClient>,
    pub reader: Arc<PinReader>,
    pub ipfs: kubo::Client,
    pub writer: Arc<PinWriter>,
    pub successors: Arc<Successors>,
    pub quotas: Arc<Quotas>,
    pub file_info: Arc<FileInfos>,
    pub daemons: Arc<Daemons>,
    pub content: Arc<Content>,
    pub fetcher: Arc<PinFetcher>,
    pub uploads: Arc<Uploads>,
    pub statuses: Arc<StatusQueries>,
    pub orphans: Arc<Orphans>,
    pub auditor: Arc<Auditor>,
    pub repos: Arc<Repos>,
    pub directory: Arc<PeerDirectory>,
    pub removal: Arc<PeerRemoval>,
    pub diagnostics: Arc<Diagnostics>,
    pub joiner: Arc<Joiner>,
    pub lifecycle: Arc<Lifecycle>,
    pub readiness: Arc<Readiness>,
    pub storage_probe: Arc<StorageProbe>,
    pub health: Arc<Health>,
    pub alerts: Arc<Alerts>,
    pub backups: Arc<Backups>,
    pub archives: Arc<Archives>,
    /// The gateway addresses of the embedded IPFS node. Set once during startup.
    pub gateways: OnceLock<Vec<Multiaddr>>,
    /// The admission control of the HTTP APIs. Set once during startup.
    pub admission: OnceLock<Arc<Admission>>,
    /// Set once during startup, unless the peer is a follower or uses Raft.
    pub trust: OnceLock<Arc<TrustMonitor>>,
    /// The scoped API tokens. Set once during startup.
    pub tokens: Arc<OnceLock<Tokens>>,
}

/// Lets calls and pinset events in, once the file layer is there to get them.
type Opening = Box<dyn FnOnce()>;

impl Peer {
    /// Starts a peer, and the layer that `build` makes of it. The peer serves calls at once, and
    /// becomes ready in the background.
    pub fn start<S, H>(args: PeerArgs<S>, build: impl FnOnce(Arc<Self>) -> H) -> Arc<H>
    where
        S: Into<Box<dyn RpcStream>> + Send + 'static,
        H: Hooks + 'static,
    {
        let mut opening = None;
        let layer = Arc::new_cyclic(|hooks: &Weak<H>| {
            let (peer, open) = Self::new(args, WeakHooks(hooks.clone()));
            opening = Some(open);
            build(Arc::new(peer))
        });

        if let Some(open) = opening {
            open();
        }
        layer
    }

    fn new<S>(args: PeerArgs<S>, hooks: WeakHooks) -> (Self, Opening)
    where
        S: Into<Box<dyn RpcStream>> + Send + 'static,
    {
        let peer = args.network.local_peer();
        args.ipfs.identify_as(peer);
        let feed = Feed::start(args.db.clone(), &args.tasks);
        let rpc = rpc::Client::on(args.network.clone());
        let calls = rpc::Registry::default();
        let events = feed.clone();
        let scratch = args.db.scratch_directory().to_owned();

        let membership = Membership::new(MembershipArgs {
            config: &args.config,
            contacts: &args.contacts,
            db: args.db.clone(),
            consensus: Arc::clone(&args.consensus),
            network: args.network.clone(),
            monitor: args.monitor.clone(),
            events: Arc::new(move |event| events.record(event)),
        });
        let sync = PinsetSync::new(
            &args.config,
            &args.contacts,
            Arc::clone(&membership),
            Arc::clone(&args.consensus),
            Arc::clone(&args.network),
            args.db.clone(),
            &calls,
        );

        let placement = Placement::new(PlacementArgs {
            config: args.config.clone(),
            allocate_by: args.allocate_by.clone(),
            peer,
            db: args.db.clone(),
            consensus: Arc::clone(&args.consensus),
            monitor: args.monitor.clone(),
            network: args.network.clone(),
            rpc: rpc.clone(),
            calls: calls.clone(),
            sync: Arc::clone(&sync),
            ipfs: args.ipfs.clone(),
            tracker: args.tracker.clone(),
            privacy: args.daemon_seen.privacy,
            membership,
            tasks: args.tasks.clone(),
        });

        let tokens = Arc::default();
        let quotas = Quotas::new(
            peer,
            &args.config,
            &args.consensus,
            &args.ipfs,
            &tokens,
            &args.tasks,
        );
        let handles = Handles {
            peer,
            config: Arc::new(args.config),
            allocate_by: args.allocate_by,
            connect_swarms_delay: args.connect_swarms_delay,
            consensus: args.consensus,
            network: args.network,
            rpc,
            calls: calls.clone(),
            hooks,
            ipfs: args.ipfs,
            tracker: args.tracker,
            monitor: args.monitor,
            placement,
            sync,
            feed,
            pending: Arc::default(),
            connect_daemons: Arc::default(),
            daemon_seen: args.daemon_seen,
            list_memory: args.memory.or_limit(DEFAULT_LIST_MEMORY_BYTES),
            transfers: Arc::new(Transfers::new()),
            memory: args.memory,
            tokens,
            quotas,
            tasks: args.tasks,
        };

        let members = MemberClient::new(&handles);
        let reader = PinReader::new(&handles);
        let publisher = MetricPublisher::new(&handles, args.informers);
        let allocator = PinAllocator::new(&handles, &publisher);
        let daemons = Daemons::new(&handles, &members);
        let shards = ShardedPins::new(&handles, &daemons);
        let (records, file_exchange, learner) =
            file_info::start(&handles, args.db.clone(), &members, &daemons);
        let acknowledger =
            Acknowledger::start(&handles, &members, &allocator, &daemons, &file_exchange);
        let writer = PinWriter::new(
            &handles,
            &members,
            &reader,
            &allocator,
            &shards,
            &acknowledger,
        );

        let conflicts = Conflicts::new(&handles, &writer);
        let content = Content::new(&handles, &reader, &daemons);
        let fetcher = PinFetcher::new(&handles, &members, &writer, &daemons);

        let successors = Successors::start(&handles, &writer);

        let block_sender = BlockSender::new(&handles, &members, &daemons, &acknowledger);
        let uploads = Uploads::new(
            &handles,
            &members,
            &allocator,
            &writer,
            &block_sender,
            &records,
            &daemons,
        );
        Measurer::start(&handles, &daemons, &writer);
        let shard_keeper = ShardKeeper::start(&handles, args.db.clone(), &writer, &uploads.running);
        GoRecovery::start(&handles, &members);

        let statuses = StatusQueries::new(&handles, &members, &reader, &shards, scratch.clone());
        let orphans = Orphans::new(&handles, &members);
        let auditor = Auditor::new(
            &handles,
            &members,
            &reader,
            &writer.replicas,
            &statuses,
            &orphans,
        );

        let directory = PeerDirectory::new(&handles, &members);
        let removal = PeerRemoval::new(&handles, &members, &daemons);
        let expiry = Expiry::new(&handles, &reader, &writer);
        let pinset_watch = PinsetWatch::new(&handles, &expiry);
        let diagnostics = Diagnostics::new(&handles, &members, &reader, &allocator, &pinset_watch);

        let connector = Connector::new(&handles, &members);
        let daemon_connector = DaemonConnector::new(&handles, &members, &directory, &daemons);
        let joiner = Joiner::new(
            &handles,
            &members,
            &publisher,
            &pinset_watch,
            &connector,
            &daemon_connector,
        );

        let temp_pins = TempPinReleaser::new(&handles, &members, &reader);
        let lifecycle = Lifecycle::new(
            &handles,
            &publisher,
            &directory,
            &pinset_watch,
            &connector,
            &daemon_connector,
            &temp_pins,
        );

        let readiness = Readiness::new(&handles, Arc::clone(&args.db), &joiner, &lifecycle);
        let storage_probe = StorageProbe::start(
            &handles,
            Arc::clone(&args.db),
            &publisher,
            &daemon_connector,
        );
        let archives = Archives::new(&handles, Arc::clone(&args.db));
        let health = Health::new(
            &handles,
            Arc::clone(&args.db),
            &members,
            &readiness,
            &daemon_connector,
            &shard_keeper,
        );
        let alerts = Alerts::new(&handles, &members);
        let repos = Repos::new(&handles, &members, &daemons, &health);
        GuestGarbage::start(&handles, args.db.clone(), &daemons, &repos);

        let dispatcher = EventDispatcher::new(
            &handles,
            conflicts.clone(),
            &health,
            &writer,
            &learner,
            &successors,
        );
        let backups = Backups::new(&handles, &writer, &records, scratch.clone());

        let file_info = Arc::new(FileInfos {
            acknowledger,
            public_hosts: std::sync::OnceLock::new(),
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            records,
            learner,
            reader: Arc::clone(&reader),
            diagnostics: Arc::clone(&diagnostics),
            health: Arc::clone(&health),
        });

        let rpc_handler = RpcHandler {
            closed: args.closed,
            routes: Arc::default(),
            foreign: handles.network.foreign_peers().clone(),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            tasks: handles.tasks.clone(),
            statuses: Arc::clone(&statuses),
            repos: Arc::clone(&repos),
            directory: Arc::clone(&directory),
            removal: Arc::clone(&removal),
        };

        handles
            .feed
            .record_tracker_events(&handles.tracker, peer, handles.config.peername.clone());

        let tasks = handles.tasks.clone();
        let is_follower = handles.config.follower_mode;
        let started = (alerts.clone(), lifecycle.clone(), readiness.clone());
        let open = move || {
            let (alerts, lifecycle, readiness) = started;
            dispatcher.spawn_events(args.events);
            alerts.spawn_alerts(args.alerts);
            if !is_follower {
                conflicts.start(&tasks);
            }
            lifecycle.spawn_ready();
            readiness.spawn_initial_sync();

            // The file layer has added its handlers by now.
            let server = rpc::Server::new(Arc::new(RpcHandler {
                routes: Arc::new(calls.finish()),
                ..rpc_handler
            }));
            tasks.spawn("calls of peers", server.run(args.calls, tasks.token()));
        };

        let peer = Self {
            id: peer,
            config: handles.config,
            consensus: handles.consensus,
            db: args.db,
            network: handles.network,
            calls: handles.calls,
            tracker: handles.tracker,
            connect_daemons: handles.connect_daemons,
            monitor: handles.monitor,
            placement: handles.placement,
            sync: handles.sync,
            feed: handles.feed,
            list_memory: handles.list_memory,
            scratch,
            transfers: handles.transfers,
            members,
            reader,
            ipfs: handles.ipfs,
            writer,
            successors,
            file_info,
            allocator,
            tasks: handles.tasks,
            daemons,
            content,
            fetcher,
            uploads,
            statuses,
            orphans,
            auditor,
            repos,
            directory,
            removal,
            diagnostics,
            joiner,
            lifecycle,
            readiness,
            storage_probe,
            health,
            alerts,
            backups,
            archives,
            gateways: OnceLock::new(),
            admission: OnceLock::new(),
            trust: OnceLock::new(),
            tokens: handles.tokens,
            quotas: handles.quotas,
        };
        (peer, Box::new(open))
    }
}
