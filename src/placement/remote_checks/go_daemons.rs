//! Keeps Bitswap connections to the daemons of Go peers. Kubo limits the rate of new connections,
//! so each serves many checks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId, Pin};
use net::rpc::{self, Call};
use net::{DirectReader, SharedNetwork};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Fault, sources};
use crate::probe::STATUS_TIMEOUT;

/// How long a daemon is not dialled again after a failure.
const REDIAL_AFTER: Duration = Duration::from_mins(1);

/// The pauses before a failed dial is repeated. The replicas on an unreachable daemon count without
/// a check, so one refused connection must not decide that.
const DIAL_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// Maximum number of addresses that are dialled.
const MAX_ADDRESSES: usize = 16;

#[derive(Default)]
struct Connections {
    idle: Vec<DirectReader>,
    has_connected: bool,
    last_failure: Option<(Instant, String)>,
}

impl Connections {
    /// A daemon that can be read is not trusted blindly just because it is unreachable now.
    const fn fault(&self, cause: String) -> Fault {
        if self.has_connected {
            Fault::Interrupted(cause)
        } else {
            Fault::Unreadable(cause)
        }
    }
}

/// The daemons of the trusted Go peers.
pub(super) struct GoDaemons {
    network: SharedNetwork,
    tasks: Tasks,
    /// The lock is never held across an await.
    by_peer: Mutex<HashMap<PeerId, Connections>>,
}

impl GoDaemons {
    pub(super) fn new(network: SharedNetwork, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            network,
            tasks,
            by_peer: Mutex::default(),
        })
    }

    /// Reads and hashes the replica of a Go peer.
    pub(super) async fn check(self: Arc<Self>, peer: PeerId, pin: Pin) -> Result<(), Fault> {
        // An idle connection does not notice that the daemon has restarted.
        if let Some(reader) = self.take_idle(peer)? {
            let result = self.check_with(reader, peer, &pin).await;
            if !matches!(result, Err(Fault::Interrupted(_))) {
                return result;
            }
        }

        let reader = self.connect(peer).await?;
        self.check_with(reader, peer, &pin).await
    }

    async fn check_with(
        &self,
        mut reader: DirectReader,
        peer: PeerId,
        pin: &Pin,
    ) -> Result<(), Fault> {
        let result = sources::check(&mut reader, pin).await;
        if !matches!(result, Err(Fault::Interrupted(_))) {
            let mut by_peer = self.by_peer.lock();
            by_peer.entry(peer).or_default().idle.push(reader);
        }
        result
    }

    /// Fails if there is no idle connection, and a dial has just failed.
    fn take_idle(&self, peer: PeerId) -> Result<Option<DirectReader>, Fault> {
        let mut by_peer = self.by_peer.lock();
        let connections = by_peer.entry(peer).or_default();
        connections.idle.retain(DirectReader::is_ready);
        if let Some(reader) = connections.idle.pop() {
            return Ok(Some(reader));
        }

        match &connections.last_failure {
            Some((at, cause)) if at.elapsed() < REDIAL_AFTER => {
                Err(connections.fault(cause.clone()))
            }
            _ => Ok(None),
        }
    }

    async fn connect(&self, peer: PeerId) -> Result<DirectReader, Fault> {
        let (daemon, addresses) = self.locate(peer).await?;
        let dialled = if addresses.is_empty() {
            Err("its IPFS daemon has no address".to_owned())
        } else {
            let reader = self.dial(daemon, &addresses).await;
            reader.map_err(|cause| format!("cannot connect to its IPFS daemon: {cause}"))
        };

        let mut by_peer = self.by_peer.lock();
        let connections = by_peer.entry(peer).or_default();
        connections.has_connected |= dialled.is_ok();
        dialled.map_err(|cause| {
            connections.last_failure = Some((Instant::now(), cause.clone()));
            connections.fault(cause)
        })
    }

    async fn dial(
        &self,
        daemon: PeerId,
        addresses: &[Multiaddr],
    ) -> Result<DirectReader, net::Error> {
        let mut pauses = DIAL_PAUSES.into_iter();
        loop {
            let dialled = DirectReader::connect(daemon, addresses, &self.tasks).await;
            match (dialled, pauses.next()) {
                (Err(_), Some(pause)) => sleep(pause).await,
                (dialled, _) => return dialled,
            }
        }
    }

    /// Asks a peer for the ID and the addresses of its daemon.
    async fn locate(&self, peer: PeerId) -> Result<(PeerId, Vec<Multiaddr>), Fault> {
        let client = rpc::Client::on(Arc::clone(&self.network));
        let call = client.call(peer, Call::Id, rpc::NOTHING.to_vec(), Some(STATUS_TIMEOUT));
        let reply = call.await.map_err(Fault::interrupted)?;

        let daemon = wire::id::decode(&reply).map_err(Fault::interrupted)?.ipfs;
        let Some(id) = daemon.id else {
            return Err(Fault::interrupted(cluster_types::excerpt(&daemon.error)));
        };

        let announced = daemon.addresses.unwrap_or_default();
        let guessed = net::guessed_addresses(&announced, self.network.ips_of(&peer).into_iter());
        let addresses = guessed.into_iter().chain(announced);
        Ok((id, net::most_useful(addresses, MAX_ADDRESSES)))
    }
}
