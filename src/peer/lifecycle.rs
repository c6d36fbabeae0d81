//! Startup and self-initiated shutdown of a peer.
//!
//! The peer waits for its consensus and its IPFS daemon, and then starts the periodic jobs. Each
//! job is a named task.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::PeerId;
use members::PinsetSync;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::watch;
use tracing::{error, info};

use super::handles::Handles;
use super::ipfs::daemon_connector::DaemonConnector;
use super::ipfs::temp_pins::TempPinReleaser;
use super::membership::connector::Connector;
use super::membership::peers::PeerDirectory;
use super::membership::publisher::MetricPublisher;
use super::pins::pinset_watch::PinsetWatch;
use super::{End, Stage, VERSION};

/// Number of known peers to connect to at startup. Go: `cluster.go`, `bootstrapCount`.
const BOOTSTRAP_PEERS: usize = 3;

/// Interval at which a peer with too few connections dials known peers. Go: `cluster.go`,
/// `reBootstrapInterval`.
const RECONNECT_EVERY: Duration = Duration::from_secs(30);

/// Troubleshooting advice that is logged if the peer fails to join its cluster. Go: `cluster.go`.
const TIPS: &str = "
**************************************************
This peer was not able to become part of the cluster.
This might be due to one or several causes:
  - Check the logs above this message for errors
  - Check that there is connectivity to the \"peers\" multiaddresses
  - Check that all cluster peers are using the same \"secret\"
  - Check that this peer is reachable on its \"listen_multiaddress\" by all peers
  - Check that the current cluster is healthy (has a leader). Otherwise make
    sure to start enough peers so that a leader election can happen.
  - Check that the peer(s) you are trying to connect to is running the
    same version of IPFS-cluster.
**************************************************
";

/// Tracks the startup stage of the peer and the reason for which it must stop.
pub struct Lifecycle {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    placement: Placement,
    sync: Arc<PinsetSync>,
    tasks: Tasks,
    publisher: Arc<MetricPublisher>,
    directory: Arc<PeerDirectory>,
    pinset_watch: Arc<PinsetWatch>,
    connector: Arc<Connector>,
    daemon_connector: Arc<DaemonConnector>,
    temp_pins: Arc<TempPinReleaser>,
    stage: watch::Sender<Stage>,
    end: watch::Sender<Option<End>>,
}

impl Lifecycle {
    pub(super) fn new(
        handles: &Handles,
        publisher: &Arc<MetricPublisher>,
        directory: &Arc<PeerDirectory>,
        pinset_watch: &Arc<PinsetWatch>,
        connector: &Arc<Connector>,
        daemon_connector: &Arc<DaemonConnector>,
        temp_pins: &Arc<TempPinReleaser>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            tasks: handles.tasks.clone(),
            publisher: Arc::clone(publisher),
            directory: Arc::clone(directory),
            pinset_watch: Arc::clone(pinset_watch),
            connector: Arc::clone(connector),
            daemon_connector: Arc::clone(daemon_connector),
            temp_pins: Arc::clone(temp_pins),
            stage: watch::Sender::new(Stage::Joining),
            end: watch::Sender::new(None),
        })
    }

    /// Returns a channel that reports changes of the peer's startup stage.
    pub fn stage(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    /// Returns a receiver of the reason for which the peer must stop.
    pub fn end(&self) -> watch::Receiver<Option<End>> {
        self.end.subscribe()
    }

    /// Starts the task that waits for the consensus and the IPFS daemon and then starts the
    /// periodic jobs.
    pub(super) fn spawn_ready(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("ready", async move { this.become_ready().await });
    }

    async fn become_ready(self: &Arc<Self>) {
        self.connector.spawn_reconciliation();
        self.connector.connect_to_known_peers(BOOTSTRAP_PEERS).await;
        self.log_listen_addrs();

        if !self.wait_for_consensus().await {
            return;
        }
        let sync = Arc::clone(&self.sync);
        let ipfs = self.ipfs.clone();
        self.tasks
            .spawn_until_stopped("first synchronisation", async move {
                sync.run().await;
                let compared = sync.compare_after_start();
                tokio::join!(compared, Box::pin(sync.recover_from_loss(&ipfs)));
            });
        self.log_members().await;

        self.stage.send_replace(Stage::Daemon);
        info!(target: "cluster", routine = true, "Waiting for IPFS to be ready...");
        self.ipfs.wait_ready(&self.tasks.token()).await;
        if let Ok(daemon) = self.ipfs.id().await
            && let Some(id) = daemon.id
        {
            info!(target: "cluster", routine = true, "IPFS is ready. Peer ID: {id}");
        }

        info!(target: "cluster", "** IPFS Cluster is READY **");
        self.stage.send_replace(Stage::Ready);
        self.spawn_loops();
    }

    fn log_listen_addrs(&self) {
        let mut listening = format!("IPFS Cluster v{VERSION} listening on:\n");
        for addr in self.directory.own_addrs() {
            listening.push_str(&format!("        {addr}\n"));
        }
        info!(target: "cluster", routine = true, multiline = true, "{listening}\n");
    }

    async fn log_members(&self) {
        let members = self.consensus.peers().await.unwrap_or_default();
        info!(target: "cluster", routine = true, "Cluster Peers (without including ourselves):");
        let others: Vec<&PeerId> = members.iter().filter(|peer| **peer != self.peer).collect();
        if others.is_empty() {
            info!(target: "cluster", routine = true, "    - No other peers");
        }
        for peer in others {
            info!(target: "cluster", routine = true, "    - {peer}");
        }
    }

    /// Waits until the consensus is ready. If that fails, logs the reason, requests a shutdown and
    /// returns `false`.
    async fn wait_for_consensus(&self) -> bool {
        if self.consensus.ready().await {
            return true;
        }

        if let Some(reason) = self.consensus.why_not_ready().await {
            error!(target: "cluster", "{reason}");
        } else {
            error!(
                target: "cluster",
                "***** ipfs-cluster consensus start timed out (tips below) *****"
            );
            error!(target: "cluster", multiline = true, "{TIPS}");
        }
        self.end.send_replace(Some(End::NotReady));
        false
    }

    /// Starts the job that requests a shutdown when this peer has been removed from the cluster.
    fn spawn_peer_watch(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let every = self.config.peer_watch_interval.to_std();
        self.tasks.every("peer watch", every, false, move || {
            let this = Arc::clone(&this);
            async move { this.end_if_removed().await }
        });
    }

    async fn end_if_removed(&self) {
        match self.consensus.peers().await {
            Ok(peers) if !peers.contains(&self.peer) && self.end.borrow().is_none() => {
                info!(target: "cluster", "peer no longer in peerset. Initiating shutdown");
                self.end.send_replace(Some(End::Removed));
            }
            Ok(_) => {}
            Err(cause) => error!(target: "cluster", "{cause}"),
        }
    }

    fn spawn_loops(self: &Arc<Self>) {
        self.spawn_peer_watch();

        let ping_every = self.config.monitor_ping_interval.to_std();
        let this = Arc::clone(self);
        self.tasks.every("pings", ping_every, true, move || {
            let this = Arc::clone(&this);
            async move { this.publisher.ping().await }
        });

        self.publisher.spawn_informers();
        self.pinset_watch.spawn_pinset_watch();
        self.placement.start();
        self.temp_pins.spawn_releases();
        self.daemon_connector.spawn_connect_swarms();

        let this = Arc::clone(self);
        self.tasks
            .every("reconnects", RECONNECT_EVERY, true, move || {
                let this = Arc::clone(&this);
                async move {
                    this.connector
                        .connect_to_known_peers(this.connector.low_water())
                        .await;
                }
            });
    }
}
