//! Finds out whether the other members of a CRDT cluster trust this peer.
//!
//! A member drops the updates of an untrusted peer without a reply, but it refuses that peer's
//! calls. One trusting member is enough, because it passes the updates on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use net::rpc::{self, Call};
use net::{Network, PeerEvent};
use state::consensus::Consensus;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::{sleep, timeout};
use tracing::warn;
use wire::msgpack::Writer;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of the checks while no member has accepted a call.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// Pause before a check, so that it covers a burst of new connections.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Keeps track of whether the members trust this peer.
pub struct TrustMonitor {
    network: Network,
    consensus: Arc<dyn Consensus>,
    is_untrusted: AtomicBool,
}

/// What the connected members say about this peer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// At least one trusts it.
    Trusted,
    /// All refuse its calls.
    Untrusted,
    /// One that might trust it has not responded.
    Unknown,
    /// No member is connected.
    Alone,
}

impl TrustMonitor {
    /// Starts checking in the background.
    pub fn start(network: Network, consensus: Arc<dyn Consensus>, tasks: &Tasks) -> Arc<Self> {
        let monitor = Arc::new(Self {
            network,
            consensus,
            is_untrusted: AtomicBool::new(false),
        });
        tasks.spawn_until_stopped("trust monitor", Arc::clone(&monitor).run());
        monitor
    }

    /// Returns whether all members refused this peer when they last responded.
    pub fn is_untrusted(&self) -> bool {
        self.is_untrusted.load(Ordering::Relaxed)
    }

    async fn run(self: Arc<Self>) {
        loop {
            let changed = self.wait_for_change(self.network.peer_events());
            let verdict = self.ask_members().await;
            self.record(verdict);

            if matches!(verdict, Verdict::Trusted | Verdict::Alone) {
                // A member withdraws its trust by a restart.
                changed.await;
            } else {
                let _ = timeout(RETRY_EVERY, changed).await;
            }
            sleep(DEBOUNCE).await;
        }
    }

    /// Waits until a trusted member has connected or disconnected.
    async fn wait_for_change(&self, mut events: Receiver<PeerEvent>) {
        loop {
            match events.recv().await {
                Ok(PeerEvent::Identified(peer) | PeerEvent::Disconnected(peer))
                    if self.consensus.is_trusted(&peer) =>
                {
                    return;
                }
                Ok(_) => {}
                Err(RecvError::Lagged(_)) => return,
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }

    /// Asks for the status of a CID that is not pinned, which is cheap for Go peers too.
    async fn ask_members(&self) -> Verdict {
        let mut members = self.network.connected_peers();
        members.retain(|peer| {
            self.consensus.is_trusted(peer) && self.network.speaks(peer, rpc::PROTOCOL)
        });

        let client = rpc::Client::new(self.network.clone());
        let cid = wire::crdt_pb::node_cid(b"trust");
        let mut verdict = Verdict::Alone;
        for peer in members {
            let argument = Writer::one(|out| out.cid(&cid));
            match client
                .call(peer, Call::Status, argument, Some(CALL_TIMEOUT))
                .await
            {
                Ok(_) | Err(rpc::Error::Method(_)) => return Verdict::Trusted,
                Err(cause) if cause.is_refusal() && verdict != Verdict::Unknown => {
                    verdict = Verdict::Untrusted;
                }
                Err(_) => verdict = Verdict::Unknown,
            }
        }
        verdict
    }

    fn record(&self, verdict: Verdict) {
        if verdict == Verdict::Trusted {
            self.is_untrusted.store(false, Ordering::Relaxed);
        } else if verdict == Verdict::Untrusted && !self.is_untrusted.swap(true, Ordering::Relaxed)
        {
            warn!(
                target: "cluster",
                "no connected member trusts this peer, so they ignore its changes; add {} to their \
                 trusted_peers, or set cluster.follower_mode here",
                self.network.local_peer()
            );
        }
    }
}
