//! Builds a peer from the bottom up, as the daemon does, on a simulated disk, network and IPFS
//! daemon.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::config::Config;
use cluster_compat::types::PeerId;
use kubo::InProcessDaemon;
use members::{Contacts, SavedMember};
use net::monitor::{ALERTS_CAPACITY, HubArgs, Monitor, MonitorArgs, PING};
use net::{SharedNetwork, rpc};
use peer::informer::{Informer, QueueSize};
use peer::memory::Memory;
use peer::tokens::{Tokens, TokensArgs};
use peer::{DaemonSeen, PeerArgs};
use requests::{Cluster, Parts};
use state::consensus::Consensus;
use tokio::sync::{broadcast, mpsc};
use tracker::{Tracker, TrackerArgs};

use super::Disk;
use super::consensus::{Members, Replica, Roster};
use super::go_peer::{GoPeer, GoPeerArgs};
use super::network::Switch;

/// Capacity of the channel that carries pinset changes to the peer, as in the daemon.
const PINSET_EVENTS: usize = 1024;

/// What a machine keeps across restarts of its peer.
pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) disk: Disk,
    pub(super) peerstore: BTreeSet<PeerId>,
    /// The list of members that is kept outside the database.
    pub(super) members: Vec<SavedMember>,
    pub(super) process: Option<Process>,
    pub(super) running: super::proxy::Running,
    /// The machine whose proxy is the daemon of this one.
    pub(super) lower: Option<(usize, super::Lower)>,
    /// The machine whose daemon the peer uses. That is usually its own.
    pub(super) daemon: usize,
    pub(super) is_go: bool,
    pub(super) has_tokens: bool,
    pub(super) roster: Option<Roster>,
}

/// A running peer.
pub(super) struct Process {
    /// `None` for a Go peer.
    pub(super) cluster: Option<Cluster>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) tasks: Tasks,
}

impl Process {
    pub(super) fn start(
        peer: PeerId,
        machine: &Machine,
        switch: &Arc<Switch>,
        daemon: Arc<dyn InProcessDaemon>,
    ) -> Self {
        let Machine {
            config,
            disk,
            peerstore,
            ..
        } = machine;
        let tasks = Tasks::new();
        let (port, calls) = switch.plug(peer, peerstore.clone(), disk.clone());
        let network: SharedNetwork = Arc::new(port.clone());
        let ipfs = kubo::Client::in_process((&*config.ipfshttp).into(), daemon).unwrap();
        ipfs.load_temp_pins(Arc::new(disk.clone())).unwrap();
        let (alerts_tx, alerts) = mpsc::channel(ALERTS_CAPACITY);
        let (events_tx, events) = mpsc::channel(PINSET_EVENTS);
        let monitor_args = MonitorArgs {
            config: config.pubsubmon.value.clone(),
            peer,
            network: Some(Arc::clone(&network)),
            alerts: alerts_tx,
            members: None,
            tasks: tasks.clone(),
        };
        let monitor = Monitor::start(monitor_args).unwrap();
        let pings = monitor.clone();
        let pinging = Box::new(move || {
            pings
                .latest_valid(PING)
                .into_iter()
                .filter_map(|ping| ping.peer)
                .collect()
        });
        let members = match &machine.roster {
            Some(roster) => Members::Listed(Arc::clone(roster)),
            None => Members::Pinging(pinging),
        };
        let consensus =
            Replica::start(&config.crdt, disk.clone(), port, members, events_tx, &tasks);

        if machine.is_go {
            let args = GoPeerArgs {
                config: config.clone(),
                network,
                monitor,
                ipfs,
                pinset: consensus.pinset(),
                tasks: tasks.clone(),
            };
            GoPeer::start(args, events, calls);
            return Self {
                cluster: None,
                consensus,
                tasks,
            };
        }

        if !config.crdt.trust_all && machine.roster.is_none() {
            let replica = consensus.clone();
            let args = HubArgs {
                ping_every: config.cluster.monitor_ping_interval.to_std(),
                is_trusted: Arc::new(move |peer| replica.is_trusted(peer)),
                is_listed: config.crdt.trusted_peers.contains(&peer),
                tasks: tasks.clone(),
            };
            monitor.start_hub(args).unwrap();
        }

        let daemon_seen = DaemonSeen::default();
        let seen = daemon_seen.clone();
        let tracker = Tracker::start(TrackerArgs {
            config: config.stateless.value.clone(),
            verify: config.verify.value.clone(),
            max_retry_pause: config.cluster.pin_recover_interval,
            memory_bytes: 0,
            peer,
            peername: config.cluster.peername.clone(),
            ipfs: ipfs.clone(),
            pinset: consensus.pinset(),
            kv: Arc::new(disk.clone()),
            ipfs_id: Arc::new(move || seen.get()),
            tasks: tasks.clone(),
        });
        let queue = tracker.clone();
        let queue_size: QueueSize = Arc::new(move || queue.pin_queue_size());
        let contacts = Contacts {
            bootstrap: Vec::new(),
            saved: machine.members.clone(),
            rebroadcast_interval: config.crdt.rebroadcast_interval.to_std(),
            bars: None,
        };
        let args = PeerArgs {
            undo: config.undo.value.clone(),
            contacts,
            config: config.cluster.clone(),
            allocate_by: config.balanced.allocate_by.clone(),
            connect_swarms_delay: config.ipfshttp.connect_swarms_delay.to_std(),
            db: Arc::new(disk.clone()),
            informers: Informer::configured(config, &ipfs, &queue_size),
            memory: Memory::new(0),
            closed: rpc::closed_calls(false, config.cluster.follower_mode),
            tasks: tasks.clone(),
            consensus: consensus.clone(),
            events,
            network: Arc::clone(&network),
            ipfs,
            tracker,
            monitor,
            alerts,
            daemon_seen,
            calls,
        };
        let cluster = Cluster::start(args);
        if machine.has_tokens {
            attach_tokens(&cluster, machine, network, consensus.clone(), &tasks);
        }
        if config.writes.waits_for_second_machine() {
            cluster.wait_for_second_machine();
        }
        cluster.file_layer().follow_names(&config.names);
        if config.ipfsproxy.is_kubo_mode() {
            cluster.replicate_mfs();
        }
        Self {
            cluster: Some(cluster),
            consensus,
            tasks,
        }
    }
}

fn attach_tokens(
    cluster: &Cluster,
    machine: &Machine,
    network: SharedNetwork,
    consensus: Arc<dyn Consensus>,
    tasks: &Tasks,
) {
    let tokens = Tokens::start(TokensArgs {
        kv: Arc::new(machine.disk.clone()),
        // Only a revocation would write there.
        directory: "/nonexistent".as_ref(),
        streams: network.accept_streams(wire::tokens::PROTOCOL, 16).unwrap(),
        network,
        peer_events: broadcast::channel(1).1,
        consensus,
        membership: Arc::clone(cluster.membership()),
        cluster: "simulation".to_owned(),
        knows_peers: machine.peerstore.len() > 1,
        tasks,
    });

    let parts = Parts {
        tokens: Some(tokens.unwrap()),
        ..Parts::default()
    };
    parts.attach_to(cluster);
}
