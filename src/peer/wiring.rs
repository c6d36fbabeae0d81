//! Builds the components of a peer in dependency order and starts their tasks.

use std::sync::{Arc, OnceLock};

use cluster_config as config;
use cluster_http::admission::Admission;
use cluster_types::{Multiaddr, PeerId};
use members::{Membership, MembershipArgs, PinsetSync, TrustMonitor};
use net::monitor::Monitor;
use net::rpc::RpcStream;
use net::{SharedNetwork, rpc};
use placement::{Placement, PlacementArgs};
use state::consensus::Consensus;

use super::archive::Archives;
use super::feed::Feed;
use super::file_info::{self, Files};
use super::handles::Handles;
use super::health::Health;
use super::ipfs::content::Content;
use super::ipfs::daemon_connector::DaemonConnector;
use super::ipfs::daemons::Daemons;
use super::ipfs::ipns::IpnsPublisher;
use super::ipfs::mfs::MfsReplicator;
use super::ipfs::orphans::Orphans;
use super::ipfs::repos::Repos;
use super::ipfs::temp_pins::TempPinReleaser;
use super::jobs::conflicts::Conflicts;
use super::jobs::events::EventDispatcher;
use super::jobs::expiry::Expiry;
use super::jobs::guest_garbage::GuestGarbage;
use super::jobs::shard_keeper::ShardKeeper;
use super::jobs::successors::Successors;
use super::jobs::undo::Undo;
use super::lifecycle::Lifecycle;
use super::membership::alerts::Alerts;
use super::membership::connector::Connector;
use super::membership::go_recovery::GoRecovery;
use super::membership::join::Joiner;
use super::membership::members::MemberClient;
use super::membership::peers::PeerDirectory;
use super::membership::publisher::MetricPublisher;
use super::membership::removal::PeerRemoval;
use super::names::directory::NameDirectory;
use super::names::followed::FollowedNames;
use super::names::publisher::Publisher;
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
use crate::folders::{ClusterHost, Folders};
use crate::shares::Shares;
use crate::memory::Memory;
use crate::tokens::Tokens;

/// The components and handles that [`Cluster`](super::Cluster) delegates to.
pub(super) struct Components {
    pub(super) peer: PeerId,
    pub(super) config: Arc<config::Cluster>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) db: Arc<dyn store::Storage>,
    pub(super) network: SharedNetwork,
    pub(super) monitor: Monitor,
    pub(super) placement: Placement,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) feed: Feed,
    pub(super) list_memory: Memory,
    /// The directory for temporary files.
    pub(super) scratch: std::path::PathBuf,
    pub(super) transfers: Arc<Transfers>,
    pub(super) members: Arc<MemberClient>,
    pub(super) reader: Arc<PinReader>,
    pub(super) ipfs: kubo::Client,
    pub(super) ipns: Arc<IpnsPublisher>,
    pub(super) followed: Arc<FollowedNames>,
    pub(super) writer: Arc<PinWriter>,
    pub(super) successors: Arc<Successors>,
    pub(super) undo: Arc<Undo>,
    pub(super) quotas: Arc<Quotas>,
    pub(super) files: Arc<Files>,
    pub(super) names: Arc<Publisher>,
    pub(super) daemons: Arc<Daemons>,
    pub(super) content: Arc<Content>,
    pub(super) links: Arc<Shares>,
    pub(super) folders: Folders,
    pub(super) fetcher: Arc<PinFetcher>,
    pub(super) mfs: Arc<MfsReplicator>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) statuses: Arc<StatusQueries>,
    pub(super) orphans: Arc<Orphans>,
    pub(super) auditor: Arc<Auditor>,
    pub(super) repos: Arc<Repos>,
    pub(super) directory: Arc<PeerDirectory>,
    pub(super) removal: Arc<PeerRemoval>,
    pub(super) diagnostics: Arc<Diagnostics>,
    pub(super) joiner: Arc<Joiner>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) storage_probe: Arc<StorageProbe>,
    pub(super) health: Arc<Health>,
    pub(super) alerts: Arc<Alerts>,
    pub(super) backups: Arc<Backups>,
    pub(super) archives: Arc<Archives>,
    /// The gateway addresses of the embedded IPFS node. Set once during startup.
    pub(super) gateways: OnceLock<Vec<Multiaddr>>,
    /// Set once during startup.
    pub(super) share_addresses: OnceLock<crate::shares::AddressFinder>,
    /// The admission control of the HTTP APIs. Set once during startup.
    pub(super) admission: OnceLock<Arc<Admission>>,
    /// Set once during startup, unless the peer is a follower or uses Raft.
    pub(super) trust: OnceLock<Arc<TrustMonitor>>,
    /// The scoped API tokens. Set once during startup.
    pub(super) tokens: Arc<OnceLock<Tokens>>,
}

impl Components {
    pub(super) fn start<S: Into<Box<dyn RpcStream>> + Send + 'static>(args: PeerArgs<S>) -> Self {
        let peer = args.network.local_peer();
        args.ipfs.identify_as(peer);
        let feed = Feed::start(args.db.clone(), &args.tasks);
        let rpc = rpc::Client::on(args.network.clone());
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
            ipns: IpnsPublisher::new(&args.ipfs, &args.tasks),
            followed: Arc::default(),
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
        let mfs = MfsReplicator::new(&handles, args.db.clone(), &daemons, &writer);

        let successors = Successors::start(&handles, &writer);
        let name_directory = NameDirectory::start(&handles);
        let names = Publisher::start(&handles, &name_directory, &writer);
        let links = Shares::start(&handles, &writer, &name_directory, &content);
        let undo = Undo::start(
            &handles,
            args.undo,
            args.db.clone(),
            &members,
            &daemons,
            &writer,
            &links,
        );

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
        let folder_host = ClusterHost::new(
            &handles, &members, &daemons, &allocator, &writer, &names, &uploads,
        );
        let folders = Folders::start(&handles, folder_host);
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
            &mfs,
            &daemon_connector,
            &shard_keeper,
        );
        let alerts = Alerts::new(&handles, &members);
        let repos = Repos::new(&handles, &members, &daemons, &health, &undo);
        GuestGarbage::start(&handles, args.db.clone(), &daemons, &repos);

        let dispatcher = EventDispatcher::new(
            &handles,
            conflicts.clone(),
            &health,
            &writer,
            &learner,
            &successors,
            &links,
        );
        let backups = Backups::new(&handles, &writer, &records, scratch.clone());

        let files = Arc::new(Files {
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
            foreign: handles.network.foreign_peers().clone(),
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            tasks: handles.tasks.clone(),
            writer: Arc::clone(&writer),
            daemons: Arc::clone(&daemons),
            undo: Arc::clone(&undo),
            folders: Arc::clone(&folders.coordinators),
            file_exchange,
            archives: Arc::clone(&archives),
            fetcher: Arc::clone(&fetcher),
            statuses: Arc::clone(&statuses),
            orphans: Arc::clone(&orphans),
            repos: Arc::clone(&repos),
            directory: Arc::clone(&directory),
            removal: Arc::clone(&removal),
            diagnostics: Arc::clone(&diagnostics),
            health: Arc::clone(&health),
        };

        handles
            .feed
            .record_tracker_events(&handles.tracker, peer, handles.config.peername.clone());
        dispatcher.spawn_events(args.events);
        alerts.spawn_alerts(args.alerts);
        if !handles.config.follower_mode {
            conflicts.start(&handles.tasks);
        }
        lifecycle.spawn_ready();
        readiness.spawn_initial_sync();

        let server = rpc::Server::new(Arc::new(rpc_handler));
        handles.tasks.spawn(
            "calls of peers",
            server.run(args.calls, handles.tasks.token()),
        );

        Self {
            peer,
            config: handles.config,
            consensus: handles.consensus,
            db: args.db,
            network: handles.network,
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
            ipns: handles.ipns,
            followed: handles.followed,
            share_addresses: OnceLock::new(),
            writer,
            successors,
            names,
            undo,
            files,
            daemons,
            content,
            links,
            folders,
            fetcher,
            mfs,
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
        }
    }
}
