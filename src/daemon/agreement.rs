//! The monitor and the consensus: the one place that knows which of the two a peer has.
//!
//! Under CRDT the members are the peers that ping, so the monitor is there first. Under raft the log names them, and the
//! monitor looks at theirs alone.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_compat::config::{Config, Consensus as Kind};
use cluster_compat::types::{Alert, Multiaddr, PeerId, multiaddr_peer};
use tokio::sync::mpsc;
use tracing::{error, info, warn};

use super::{Error, RunArgs, offline};
use crate::consensus::crdt::{Crdt, CrdtArgs};
use crate::consensus::raft::{Raft, RaftArgs};
use crate::consensus::{Consensus, PinsetEvent, crdt, raft};
use crate::monitor::{Members, Monitor, MonitorArgs};
use crate::net::Network;
use crate::store::Db;
use crate::task::{GRACE, Tasks};
use crate::{rpc, wire};

/// What both need.
pub(super) struct Needs<'a> {
    pub(super) args: &'a RunArgs,
    /// Whether the peer has others to join.
    pub(super) joins: bool,
    pub(super) db: &'a Db,
    pub(super) network: &'a Network,
    pub(super) alerts: mpsc::Sender<Alert>,
    pub(super) events: mpsc::Sender<PinsetEvent>,
    pub(super) monitor_tasks: &'a Tasks,
    pub(super) consensus_tasks: &'a Tasks,
}

/// How long the bootstrap peers may take to report whether this one is a member.
const MEMBERSHIP_LIMIT: Duration = Duration::from_secs(5);

/// Pause between two attempts to reach them: a cluster may start as a whole.
const PAUSE: Duration = Duration::from_millis(250);

/// Before the database is opened: a raft peer that joins others leaves behind what it had. One that is a member already keeps it,
/// since a majority that has forgotten its log could not go on; it need not join then. Returns the peers to join by.
pub(super) async fn prepare(args: &RunArgs, network: &Network) -> Result<Vec<Multiaddr>, Error> {
    if args.config.consensus() != Some(Kind::Raft) || args.bootstrap.is_empty() {
        return Ok(args.bootstrap.clone());
    }
    let (folder, peer) = (offline::raft_folder(&args.config), args.identity.id);
    let read = folder.clone();
    let fellows = tokio::task::spawn_blocking(move || raft::offline::fellows(&read, peer)).await;
    let fellows = fellows.map_err(Error::step("reading consensus"))?;
    if !fellows.is_empty() && is_member(args, network, &fellows).await {
        info!(target: "service", "this peer is a member of the cluster already: its Raft data folder stays");
        return Ok(Vec::new());
    }
    raft::offline::clean(&folder).map_err(Error::step("cleaning consensus"))?;
    Ok(args.bootstrap.clone())
}

/// Whether the peers to join by have this one among their members. Where none of them answers, its own state decides.
async fn is_member(args: &RunArgs, network: &Network, fellows: &[PeerId]) -> bool {
    let (client, began) = (rpc::Client::new(network.clone()), Instant::now());
    let mut known = Vec::new();
    for addr in &args.bootstrap {
        known.extend(network.import_addr(addr).await.ok().filter(|peer| *peer != args.identity.id));
    }
    while began.elapsed() < MEMBERSHIP_LIMIT {
        for peer in &known {
            let reply =
                client.call(*peer, rpc::Call::Id, rpc::NOTHING.to_vec(), Some(MEMBERSHIP_LIMIT)).await;
            let members = reply.ok().and_then(|reply| wire::id::decode(&reply).ok()?.cluster_peers);
            if let Some(members) = members.filter(|members| !members.is_empty()) {
                return members.contains(&args.identity.id);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    known.iter().any(|peer| fellows.contains(peer))
}

/// Starts both.
pub(super) async fn start(needs: Needs<'_>) -> Result<(Monitor, Arc<dyn Consensus>), Error> {
    let config = &needs.args.config;
    let peer = needs.args.identity.id;
    if config.consensus() == Some(Kind::Raft) {
        let raft = Raft::start(RaftArgs {
            config: config.raft.value.clone(),
            peer,
            db: needs.db.clone(),
            network: needs.network.clone(),
            is_staging: needs.joins,
            events: needs.events.clone(),
            tasks: needs.consensus_tasks.clone(),
        });
        let raft = raft.await.map_err(Error::step("setting up Consensus"))?;
        let members = Arc::clone(&raft);
        let monitor = start_monitor(&needs, peer, Some(Arc::new(move || members.members())))?;
        return Ok((monitor, raft));
    }
    let monitor = start_monitor(&needs, peer, None)?;
    let crdt = Crdt::start(CrdtArgs {
        config: config.crdt.value.clone(),
        peer,
        db: needs.db.clone(),
        network: Some(needs.network.clone()),
        members: members(&monitor, config.crdt.peerset_metric.clone()),
        events: needs.events,
        tasks: needs.consensus_tasks.clone(),
        trusted: trusted(needs.args),
    })
    .map_err(Error::step("setting up Consensus"))?;
    Ok((monitor, crdt))
}

fn start_monitor(needs: &Needs<'_>, peer: PeerId, members: Option<Members>) -> Result<Monitor, Error> {
    Monitor::start(MonitorArgs {
        config: needs.args.config.pubsubmon.value.clone(),
        peer,
        network: Some(needs.network.clone()),
        alerts: needs.alerts.clone(),
        members,
        tasks: needs.monitor_tasks.clone(),
    })
    .map_err(Error::step("setting up PeerMonitor"))
}

/// Peers to trust besides the configured ones: those to bootstrap from, unless `--no-trust`.
fn trusted(args: &RunArgs) -> Vec<PeerId> {
    if args.no_trust { Vec::new() } else { args.bootstrap.iter().filter_map(multiaddr_peer).collect() }
}

/// The peers with a live ping, as the monitor knows them.
fn members(monitor: &Monitor, metric: String) -> Arc<dyn Fn() -> Vec<PeerId> + Send + Sync> {
    let monitor = monitor.clone();
    Arc::new(move || monitor.latest_valid(&metric).into_iter().filter_map(|metric| metric.peer).collect())
}

/// Removes this peer from the members, where the consensus can.
pub(super) async fn leave(consensus: &dyn Consensus, peer: PeerId) {
    warn!(target: "cluster", "attempting to leave the cluster. This may take some seconds");
    if consensus.can_remove()
        && let Err(cause) = consensus.rm_peer(peer).await
    {
        error!(target: "cluster", "leaving cluster: {cause}");
    }
}

/// Removes the state of a peer that has left. In CRDT mode there are no members to remove, and the data is wiped all
/// the same. Blocks.
pub(super) fn wipe(config: &Config, db: Db) {
    let wiped = if config.consensus() == Some(Kind::Raft) {
        // the engine's last task may hold it for a moment longer than it is waited for
        if !db.close(GRACE) {
            error!(target: "cluster", "the database is still in use after {} s", GRACE.as_secs());
        }
        raft::offline::clean(&offline::raft_folder(config))
    } else {
        crdt::offline::clean(&db)
    };
    if let Err(cause) = wiped {
        error!(target: "cluster", "cleaning consensus: {cause}");
    }
}
