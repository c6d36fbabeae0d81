//! Starts the peer monitor and the configured consensus component, CRDT or Raft.
//!
//! The start order depends on the consensus. In CRDT mode the members are the peers that send
//! pings, so the monitor starts first. In Raft mode the log defines the members and the monitor
//! filters metrics by them, so Raft starts first.

use std::sync::Arc;

use base::task::{GRACE, Tasks};
use cluster_compat::config::{Config, Consensus as Kind};
use cluster_compat::types::{Alert, Multiaddr, PeerId, multiaddr_peer};
use crdt::{Crdt, CrdtArgs, MemberTraits};
use net::Network;
use net::monitor::{HubArgs, Members, Monitor, MonitorArgs, PING};
use raft::{Raft, RaftArgs, Startup, StartupArgs};
use state::consensus::{Consensus, PinsetEvent};
use store::Db;
use tokio::sync::mpsc;
use tracing::{error, warn};

use super::build::{SLOW_START_WARNING_AFTER, notify_ready};
use super::{Error, RunArgs, offline};

/// Dependencies of the monitor and the consensus component.
pub(super) struct ConsensusDeps<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) db: &'a Db,
    pub(super) network: &'a Network,
    pub(super) alerts: mpsc::Sender<Alert>,
    pub(super) events: mpsc::Sender<PinsetEvent>,
    pub(super) monitor_tasks: &'a Tasks,
    pub(super) consensus_tasks: &'a Tasks,
}

/// The monitor and the consensus component of a running peer.
pub(super) struct StartedConsensus {
    pub(super) monitor: Monitor,
    pub(super) consensus: Arc<dyn Consensus>,
    /// The Raft component (the same object as `consensus`), or `None` in CRDT mode.
    pub(super) raft: Option<Arc<Raft>>,
}

/// In Raft mode, decides whether the peer resumes, creates or joins a cluster. Must be called
/// before the database is opened.
pub(super) async fn prepare(
    args: &RunArgs,
    peerstore: Vec<Multiaddr>,
    network: &Network,
    tasks: &Tasks,
) -> Result<Option<Startup>, Error> {
    let config = &args.config;
    if config.consensus() != Some(Kind::Raft) {
        return Ok(None);
    }

    let startup = Startup::decide(StartupArgs {
        config: config.raft.value.clone(),
        directory: offline::raft_folder(config),
        config_directory: args.folder.clone(),
        peerstore_file: config.peerstore_path(),
        peerstore,
        peer_addresses: config.cluster.peer_addresses.clone(),
        bootstrap: args.bootstrap.clone(),
        leaves_on_shutdown: args.leave || config.cluster.leave_on_shutdown,
        network: network.clone(),
        tasks: tasks.clone(),
    });

    // The members of a Go cluster wait for each other without a limit. `systemctl start` must not
    // wait with them.
    let has_go_state = store::backups::is_go_state(&config.raft.data_path(&config.folder));
    let mut startup = std::pin::pin!(startup);
    let decided = match tokio::time::timeout(SLOW_START_WARNING_AFTER, &mut startup).await {
        Ok(decided) => decided,
        Err(_) => {
            if has_go_state {
                notify_ready("Waiting for the other members of the Go cluster");
            }
            startup.await
        }
    };

    decided
        .map(Some)
        .map_err(Error::step("setting up Consensus"))
}

/// Starts the monitor and the consensus component. `startup` is set in Raft mode only.
pub(super) async fn start(
    deps: ConsensusDeps<'_>,
    startup: Option<Startup>,
) -> Result<StartedConsensus, Error> {
    let config = &deps.args.config;
    let peer = deps.args.identity.id;

    if let Some(startup) = startup {
        let args = RaftArgs {
            config: config.raft.value.clone(),
            peer,
            db: deps.db.clone(),
            network: deps.network.clone(),
            is_staging: startup.is_staging(),
            events: deps.events.clone(),
            tasks: deps.consensus_tasks.clone(),
        };
        let raft = Raft::launch(args, startup)
            .await
            .map_err(Error::step("setting up Consensus"))?;

        let members = Arc::clone(&raft);
        let monitor = start_monitor(&deps, peer, Some(Arc::new(move || members.members())))?;
        return Ok(StartedConsensus {
            monitor,
            consensus: Arc::<Raft>::clone(&raft),
            raft: Some(raft),
        });
    }

    let monitor = start_monitor(&deps, peer, None)?;
    let crdt = Crdt::start(CrdtArgs {
        config: config.crdt.value.clone(),
        peer,
        db: deps.db.clone(),
        network: Some(deps.network.clone()),
        members: members(&monitor, config.crdt.peerset_metric.clone()),
        events: deps.events.clone(),
        tasks: deps.consensus_tasks.clone(),
        trusted: trusted(deps.args),
        traits: member_traits(deps.args, &monitor),
    })
    .map_err(Error::step("setting up Consensus"))?;

    if !config.crdt.trust_all {
        start_hub(&deps, &monitor, &crdt)?;
    }

    Ok(StartedConsensus {
        monitor,
        consensus: crdt,
        raft: None,
    })
}

fn start_monitor(
    deps: &ConsensusDeps<'_>,
    peer: PeerId,
    members: Option<Members>,
) -> Result<Monitor, Error> {
    Monitor::start(MonitorArgs {
        config: deps.args.config.pubsubmon.value.clone(),
        peer,
        network: Some(Arc::new(deps.network.clone())),
        alerts: deps.alerts.clone(),
        members,
        tasks: deps.monitor_tasks.clone(),
    })
    .map_err(Error::step("setting up PeerMonitor"))
}

/// Lets the metrics of followers travel through trusted peers.
fn start_hub(deps: &ConsensusDeps<'_>, monitor: &Monitor, crdt: &Arc<Crdt>) -> Result<(), Error> {
    let config = &deps.args.config;
    let crdt = Arc::clone(crdt);
    let args = HubArgs {
        ping_every: config.cluster.monitor_ping_interval.to_std(),
        is_trusted: Arc::new(move |peer| crdt.is_trusted(peer)),
        is_listed: is_listed(deps.args),
        tasks: deps.monitor_tasks.clone(),
    };
    monitor
        .start_hub(args)
        .map_err(Error::step("setting up PeerMonitor"))
}

/// Returns whether this peer's own `trusted_peers` includes it.
fn is_listed(args: &RunArgs) -> bool {
    let crdt = &args.config.crdt;
    crdt.trust_all || crdt.trusted_peers.contains(&args.identity.id)
}

fn member_traits(args: &RunArgs, monitor: &Monitor) -> MemberTraits {
    let monitor = monitor.clone();
    let takes_snapshots = move |peer: &PeerId| {
        let Some(metric) = monitor.latest_of(PING, peer) else {
            return false;
        };
        serde_json::from_str(&metric.value).is_ok_and(|ping: members::Ping| ping.takes_snapshots())
    };

    MemberTraits {
        is_follower: args.config.cluster.follower_mode && !is_listed(args),
        takes_snapshots: Box::new(takes_snapshots),
    }
}

/// Returns the peers to trust in addition to the configured ones: the bootstrap peers, unless
/// `--no-trust` is set.
fn trusted(args: &RunArgs) -> Vec<PeerId> {
    if args.no_trust {
        Vec::new()
    } else {
        args.bootstrap.iter().filter_map(multiaddr_peer).collect()
    }
}

/// Returns a function that lists the CRDT members: the peers for which the monitor has a valid
/// `metric`.
fn members(monitor: &Monitor, metric: String) -> Arc<dyn Fn() -> Vec<PeerId> + Send + Sync> {
    let monitor = monitor.clone();
    Arc::new(move || {
        monitor
            .latest_valid(&metric)
            .into_iter()
            .filter_map(|metric| metric.peer)
            .collect()
    })
}

/// Removes this peer from the cluster if the consensus has explicit membership (Raft). Returns
/// false if the removal failed.
pub(super) async fn leave(consensus: &dyn Consensus, peer: PeerId) -> bool {
    warn!(target: "cluster", "attempting to leave the cluster. This may take some seconds");
    if consensus.can_remove()
        && let Err(cause) = consensus.rm_peer(peer).await
    {
        error!(target: "cluster", "leaving cluster: {cause}");
        return false;
    }
    true
}

/// Deletes the consensus state of a peer that has left the cluster. This also applies in CRDT mode,
/// which has no explicit membership. Performs blocking I/O.
pub(super) fn wipe(config: &Config, db: Db) {
    let wiped = if config.consensus() == Some(Kind::Raft) {
        // A Raft task may keep the database open briefly after Raft has shut down, so closing waits
        // for it.
        if !db.close(GRACE) {
            error!(target: "cluster", "the database is still in use after {} s", GRACE.as_secs());
        }
        offline::remove_raft_state(config)
    } else {
        crdt::offline::clean(&db)
    };

    if let Err(cause) = wiped {
        error!(target: "cluster", "cleaning consensus: {cause}");
    }
}
