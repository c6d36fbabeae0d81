//! Anti-entropy for the bars: a peer exchanges its list after each change, and with each peer that
//! connects.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::PeerId;
use futures::{StreamExt as _, future, stream};
use net::answer::answer_each;
use net::rpc::RpcStream;
use net::{Admission, Network, PeerEvent, Quota, SharedNetwork};
use state::consensus::Consensus;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};
use tracing::debug;
use wire::bars::{MAX_MESSAGE_BYTES, Message, PROTOCOL};

use super::Bars;

/// Timeout for one exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause before a failed exchange is repeated.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of concurrent exchanges that this peer starts, and of those that wait for it.
const MAX_EXCHANGES: usize = 64;

/// Limits on the concurrent exchanges that other peers start.
const TRUSTED_QUOTA: Quota = Quota {
    per_peer: 2,
    total: 16,
};
const UNTRUSTED_QUOTA: Quota = Quota {
    per_peer: 1,
    total: 2,
};

/// A running Raft member learns of its removal over the connections that it has, and then stops.
/// They stay open for this long.
const RAFT_EVICTION_DELAY: Duration = Duration::from_secs(15);

impl Bars {
    /// Starts to exchange the list with other peers, and to disconnect those that are on it.
    pub fn replicate(
        self: &Arc<Self>,
        network: &Network,
        consensus: &Arc<dyn Consensus>,
        tasks: &Tasks,
    ) -> Result<(), net::Error> {
        let _ = self.consensus.set(Arc::downgrade(consensus));

        let streams = network.accept(&[PROTOCOL], MAX_EXCHANGES)?;
        let bars = Arc::clone(self);
        let shared: SharedNetwork = Arc::new(network.clone());
        let serve = move |peer, stream| Arc::clone(&bars).serve(Arc::clone(&shared), peer, stream);
        let admission = Admission::new(TRUSTED_QUOTA, UNTRUSTED_QUOTA);
        let responses = answer_each(
            streams,
            "bars of a peer".into(),
            (network.clone(), admission),
            tasks.clone(),
            serve,
        );
        tasks.spawn("bars of other peers", responses);

        let eviction_delay = if consensus.can_remove() {
            RAFT_EVICTION_DELAY
        } else {
            Duration::ZERO
        };
        tasks.spawn_until_stopped("evictions", Arc::clone(self).evict(eviction_delay));
        tasks.spawn_until_stopped("bars", Arc::clone(self).spread(network.clone()));
        Ok(())
    }

    /// Closes the connections of barred peers, `delay` after the latest change.
    async fn evict(self: Arc<Self>, delay: Duration) {
        let mut changes = self.generation.subscribe();
        loop {
            while timeout(delay, changes.changed()).await.is_ok() {}
            self.peer_gate.evict();
            let _ = changes.changed().await;
        }
    }

    /// Exchanges the list with each connected peer that may lack its latest version.
    async fn spread(self: Arc<Self>, network: Network) {
        let mut events = network.peer_events();
        let mut changes = self.generation.subscribe();
        let network: SharedNetwork = Arc::new(network);
        let mut informed: BTreeMap<PeerId, u64> = BTreeMap::new();

        loop {
            let generation = *changes.borrow_and_update();
            let mut due = Vec::new();
            if self.bars_removed_peers || !self.list.lock().is_empty() {
                due = self.partners(&network);
                due.retain(|peer| informed.get(peer) != Some(&generation));
            }

            let n_due = due.len();
            let reached = self.exchange_with(&network, due).await;
            let has_failed = reached.len() < n_due;
            informed.extend(reached.into_iter().map(|peer| (peer, generation)));

            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(RETRY_EVERY), if has_failed => {}
                event = events.recv() => match event {
                    Ok(PeerEvent::Disconnected(peer)) => drop(informed.remove(&peer)),
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => informed.clear(),
                    Err(RecvError::Closed) => return,
                },
            }

            // One round covers all events that have arrived, so a slow peer cannot pile them up.
            while let Ok(event) = events.try_recv() {
                if let PeerEvent::Disconnected(peer) = event {
                    informed.remove(&peer);
                }
            }
        }
    }

    /// Returns the connected peers that exchange lists, the trusted ones first.
    pub(super) fn partners(&self, network: &SharedNetwork) -> Vec<PeerId> {
        let mut peers = network.connected_peers();
        peers.retain(|peer| network.speaks(peer, PROTOCOL) && !self.is_barred(peer));
        peers.sort_by_cached_key(|peer| !self.trusts(peer));
        peers
    }

    /// Exchanges lists with `peers`, and returns those with which that has succeeded.
    pub(super) async fn exchange_with(
        &self,
        network: &SharedNetwork,
        peers: Vec<PeerId>,
    ) -> Vec<PeerId> {
        let exchanges = peers.into_iter().map(|peer| async move {
            let exchange = async {
                let opened = network.open_stream(peer, PROTOCOL).await;
                let mut stream = opened.map_err(io::Error::other)?;
                self.send(network, &mut stream).await?;
                self.receive(peer, &mut stream).await
            };
            succeeds(peer, exchange).await.then_some(peer)
        });

        let results = stream::iter(exchanges).buffer_unordered(MAX_EXCHANGES);
        results.filter_map(future::ready).collect().await
    }

    async fn serve(self: Arc<Self>, network: SharedNetwork, peer: PeerId, stream: net::Stream) {
        let mut stream: Box<dyn RpcStream> = stream.into();
        let exchange = async {
            self.receive(peer, &mut stream).await?;
            self.send(&network, &mut stream).await
        };
        succeeds(peer, exchange).await;
    }

    async fn send(
        &self,
        network: &SharedNetwork,
        stream: &mut Box<dyn RpcStream>,
    ) -> io::Result<()> {
        let connected = network.connected_peers().into_iter().collect();
        let message = self.message(&self.list.lock(), connected);

        stream.write_all(&message.encode()).await?;
        stream.shutdown().await
    }

    /// Reads the list of a peer, and merges it if the peer is a trusted member.
    async fn receive(&self, peer: PeerId, stream: &mut Box<dyn RpcStream>) -> io::Result<()> {
        let mut data = Vec::new();
        let mut limited = stream.take(MAX_MESSAGE_BYTES as u64);
        limited.read_to_end(&mut data).await?;
        let theirs = Message::decode(&data)?;

        if self.is_barred(&peer) {
            return Err(io::Error::other("the peer is barred"));
        }
        if theirs.cluster != self.cluster || !self.trusts(&peer) {
            return Ok(());
        }

        let before = *self.generation.borrow();
        self.change(|list| list.merge(peer, &theirs));
        let has_changed = *self.generation.borrow() != before;
        if has_changed {
            self.save_or_log().await;
        }
        Ok(())
    }
}

/// Runs an exchange within its timeout, and logs a failure.
async fn succeeds(peer: PeerId, exchange: impl Future<Output = io::Result<()>>) -> bool {
    let result = timeout(EXCHANGE_TIMEOUT, exchange).await;
    let result = result.map_err(io::Error::from).flatten();
    if let Err(cause) = &result {
        debug!(target: "cluster", %peer, "exchanging the barred peers: {cause}");
    }
    result.is_ok()
}
