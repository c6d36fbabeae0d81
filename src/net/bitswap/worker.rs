//! The bitswap worker, which drives all fetches, and the tasks that read messages from inbound
//! streams.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::task::Tasks;
use bytes::Bytes;
use cluster_types::{Cid, PeerId};
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use wire::bitswap_pb::{Message, Part, Want};

use super::super::{Cmd, PeerEvent};
use super::fetch::{Effect, Wants};
use super::frames::{self, Allowance, Budget, Reader};
use super::peer::{self, Outbox};
use super::unwanted::Unwanted;
use super::{
    Error, Event, Fetched, Network, PROTOCOLS, Received, ReceivedBlock, Stream, Waiter, compute_cid,
};

/// Capacity of the queue of inbound streams that wait for a reader task.
const MAX_STREAMS: usize = 256;

/// Maximum number of events handled before sending, so that a burst of wants is batched into one
/// message.
const MAX_BURST: usize = 256;

/// Interval at which a public node classifies its peers again.
const CLASSIFY_EVERY: Duration = Duration::from_secs(1);

/// The two CID prefixes that a bitswap 1.0 block may have: CIDv0 and CIDv1, both with dag-pb and
/// SHA2-256.
const OLD_PREFIXES: [[u8; 4]; 2] = [[0, 0x70, 0x12, 0x20], [1, 0x70, 0x12, 0x20]];

/// The receiving end of the event queue of [`super::Bitswap`].
pub(crate) struct Inbox(mpsc::Receiver<Event>);

impl Inbox {
    pub(super) const fn new(events: mpsc::Receiver<Event>) -> Self {
        Self(events)
    }
}

/// Registers the bitswap protocols and starts the worker and the accept loop.
pub(crate) fn start(network: &Network, inbox: Inbox, tasks: &Tasks) -> Result<(), Error> {
    let streams = network.accept(&PROTOCOLS, MAX_STREAMS)?;
    let worker = Worker {
        peer_events: network.peer_events(),
        network: network.clone(),
        tasks: tasks.clone(),
        inbox: inbox.0,
        wants: Wants::default(),
        waiting: HashMap::new(),
        peers: HashMap::new(),
        effects: Vec::new(),
    };

    tasks.spawn("bitswap", worker.run(tasks.token()));
    tasks.spawn(
        "bitswap streams",
        accept(streams, network.clone(), tasks.clone()),
    );
    Ok(())
}

struct Worker {
    network: Network,
    tasks: Tasks,
    inbox: mpsc::Receiver<Event>,
    peer_events: broadcast::Receiver<PeerEvent>,
    wants: Wants,
    waiting: HashMap<Cid, Vec<Waiter>>,
    peers: HashMap<PeerId, Peer>,
    /// Actions that the request scheduler has asked for, such as sending a want, and that have not
    /// been performed yet.
    effects: Vec<Effect>,
}

/// The outbox and the sending task of a connected bitswap peer.
struct Peer {
    outbox: Arc<Outbox>,
    stop: CancellationToken,
    unwanted: Unwanted,
    /// Whether the peer had announced bitswap when its task started.
    was_announced: bool,
}

impl Worker {
    async fn run(mut self, stop: CancellationToken) {
        let cancelled = Arc::clone(&self.network.shared.bitswap.cancelled);
        let is_public = self.network.shared.bitswap.is_public;
        let mut classification = tokio::time::interval(CLASSIFY_EVERY);
        classification.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            let next_deadline = self.wants.next_deadline();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                event = self.peer_events.recv() => self.on_peer_event(event),
                () = cancelled.wake.notified() => self.on_cancelled(cancelled.take()),
                _ = classification.tick(), if is_public => self.classify_peers(),
                () = until(next_deadline) => self.wants.on_timer(Instant::now(), &mut self.effects),
                Some(event) = self.inbox.recv() => self.on_event(event),
            }

            for _ in 1..MAX_BURST {
                let Ok(event) = self.inbox.try_recv() else {
                    break;
                };
                self.on_event(event);
            }

            self.perform();
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            // The caller cancelled the fetch while the event was queued.
            Event::Fetch { waiter, .. } if waiter.respond_to.is_closed() => {}
            Event::Fetch {
                cid,
                session,
                likely,
                waiter,
            } => {
                let waiting = self.waiting.entry(cid).or_default();
                waiting.push(waiter);
                self.wants.wanted(
                    cid,
                    session,
                    &likely,
                    allowed_peers(waiting),
                    Instant::now(),
                    &mut self.effects,
                );
            }
            Event::Provider { peer, cid } => {
                self.wants
                    .on_provider(peer, cid, Instant::now(), &mut self.effects);
            }
            Event::Stat { respond_to } => {
                let mut peers: Vec<PeerId> = self.peers.keys().copied().collect();
                peers.sort_unstable();
                let _ = respond_to.send((self.waiting.keys().copied().collect(), peers));
            }
            Event::Received(received) => self.on_received(received),
            Event::Unsupported(peer) => self.on_unsupported(peer),
        }
    }

    fn on_received(&mut self, received: Received) {
        let now = Instant::now();
        let peer = received.peer;
        // A peer that sends responses supports bitswap, even if it has not announced the protocol.
        self.add_peer(peer);

        for n_bytes in received.unverifiable {
            self.discard(peer, n_bytes, now);
        }
        for block in received.blocks {
            if !self.deliver(peer, &block, now) {
                let counters = &self.network.shared.bitswap.counters;
                counters.received_duplicate(block.data.len());
                self.discard(peer, block.data.len(), now);
            } else if let Some(known) = self.peers.get_mut(&peer) {
                known.unwanted.on_wanted_block();
            }
        }

        for (cid, has) in received.presences {
            self.wants
                .on_presence(peer, &cid, has, now, &mut self.effects);
        }
    }

    /// Charges an unwanted block to its sender, and reports a sender that exceeds its budget.
    fn discard(&mut self, peer: PeerId, n_bytes: usize, now: Instant) {
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };

        let is_flooding = known.unwanted.on_unwanted_block(n_bytes, now);
        if is_flooding
            && self.network.shared.bitswap.bans_floods
            && let Err(cause) = self.network.command(Cmd::Flooded { peer })
        {
            warn!(target: "node", "cannot ban {peer}, which sends unwanted blocks: {cause}");
        }
    }

    /// Hands a block from `peer` to the callers that wait for it. Returns whether it was wanted.
    fn deliver(&mut self, peer: PeerId, block: &ReceivedBlock, now: Instant) -> bool {
        let mut is_wanted = false;
        for cid in block.cids() {
            if !self.wants.received(peer, &cid, now, &mut self.effects) {
                continue;
            }

            is_wanted = true;
            for waiter in self.waiting.remove(&cid).unwrap_or_default() {
                let _ = waiter.respond_to.send(Fetched {
                    block: block.data.clone(),
                    from: Some(peer),
                });
            }
        }
        is_wanted
    }

    fn on_cancelled(&mut self, cids: Vec<Cid>) {
        for cid in cids {
            let Some(waiting) = self.waiting.get_mut(&cid) else {
                continue;
            };

            waiting.retain(|waiter| !waiter.respond_to.is_closed());
            if waiting.is_empty() {
                self.waiting.remove(&cid);
                self.wants
                    .cancelled(&cid, Instant::now(), &mut self.effects);
            } else {
                self.wants.limit(
                    &cid,
                    allowed_peers(waiting),
                    Instant::now(),
                    &mut self.effects,
                );
            }
        }
    }

    fn on_peer_event(&mut self, event: Result<PeerEvent, broadcast::error::RecvError>) {
        match event {
            Err(broadcast::error::RecvError::Closed) => {}
            // Identify may be slow or fail, so a peer is asked until it is known to lack bitswap.
            Ok(PeerEvent::Connected(peer)) => self.add_peer(peer),
            Ok(PeerEvent::Identified(peer)) => self.on_identified(peer),
            // Ignore a stale disconnect event if the peer has already reconnected.
            Ok(PeerEvent::Disconnected(peer))
                if self.network.shared.streams.is_connected(&peer) => {}
            Ok(PeerEvent::Disconnected(peer)) => self.on_disconnected(peer),
            Err(broadcast::error::RecvError::Lagged(n_missed)) => {
                debug!(target: "bitswap", n_missed, "looking at all connections again");
                self.review_connections();
            }
        }
    }

    fn on_disconnected(&mut self, peer: PeerId) {
        self.network.shared.bitswap.server.remove_peer(&peer);
        self.forget(peer);
    }

    /// Brings the registered peers in line with the connections, after events were missed.
    fn review_connections(&mut self) {
        let connected = self.network.connected_peers();
        let known: Vec<PeerId> = self.peers.keys().copied().collect();

        for peer in known.into_iter().filter(|peer| !connected.contains(peer)) {
            self.on_disconnected(peer);
        }
        for peer in connected {
            self.add_peer(peer);
        }
    }

    fn announces_bitswap(&self, peer: &PeerId) -> bool {
        PROTOCOLS
            .iter()
            .any(|protocol| self.network.speaks(peer, protocol))
    }

    fn on_unsupported(&mut self, peer: PeerId) {
        let was_early = self
            .peers
            .get(&peer)
            .is_some_and(|known| !known.was_announced);
        self.forget(peer);

        // A starting peer may have refused the stream just before it announced bitswap.
        if was_early {
            self.on_identified(peer);
        }
    }

    fn on_identified(&mut self, peer: PeerId) {
        if self.announces_bitswap(&peer) {
            self.add_peer(peer);
        } else {
            self.forget(peer);
        }
    }

    /// Registers a connected bitswap peer and starts the task that sends it our wants.
    fn add_peer(&mut self, peer: PeerId) {
        // The peer may have disconnected while its event was queued.
        if self.peers.contains_key(&peer) || !self.network.shared.streams.is_connected(&peer) {
            return;
        }

        let stop = self.tasks.token().child_token();
        let outbox = Arc::new(Outbox::default());
        let sending = peer::send_wants(self.network.clone(), peer, Arc::clone(&outbox));
        let until = stop.clone();
        let events = self.network.shared.bitswap.events.clone();
        self.tasks.spawn("bitswap wants", async move {
            tokio::select! {
                () = until.cancelled() => {}
                () = sending => {
                    let _ = events.send(Event::Unsupported(peer)).await;
                }
            }
        });

        let known = Peer {
            outbox,
            stop,
            unwanted: Unwanted::new(Instant::now()),
            was_announced: self.announces_bitswap(&peer),
        };
        self.peers.insert(peer, known);

        let relation = self.network.relation_of(&peer);
        self.wants
            .peer_up(peer, relation, Instant::now(), &mut self.effects);
    }

    /// Notices the peers that have become members, or whose relation has changed in another way.
    fn classify_peers(&mut self) {
        self.network.refresh_members();

        let now = Instant::now();
        for peer in self.peers.keys() {
            let relation = self.network.relation_of(peer);
            self.wants.peer_up(*peer, relation, now, &mut self.effects);
        }
    }

    /// Unregisters a peer and stops the task that sends it our wants.
    fn forget(&mut self, peer: PeerId) {
        if let Some(removed) = self.peers.remove(&peer) {
            removed.stop.cancel();
            self.wants
                .peer_down(&peer, Instant::now(), &mut self.effects);
        }
    }

    /// Puts the pending effects into the outboxes, and then wakes each affected sender once.
    fn perform(&mut self) {
        let mut changed: Vec<PeerId> = Vec::new();
        for effect in self.effects.drain(..) {
            let peer = match effect {
                Effect::Request { peer, .. }
                | Effect::Cancel { peer, .. }
                | Effect::Forget { peer, .. } => peer,
                Effect::Missing { cid } => {
                    let waiters = self.waiting.get(&cid).into_iter().flatten();
                    for missing in waiters.flat_map(|waiter| &waiter.missing) {
                        missing.notify_one();
                    }
                    continue;
                }
            };
            let Some(known) = self.peers.get_mut(&peer) else {
                continue;
            };

            match effect {
                Effect::Request { cid, terms, .. } => {
                    if terms.want == Want::Block {
                        known.unwanted.on_request();
                    }
                    known.outbox.ask(cid, terms);
                }
                Effect::Cancel { cid, .. } => known.outbox.cancel(&cid),
                Effect::Forget { cid, .. } => known.outbox.forget(&cid),
                Effect::Missing { .. } => {}
            }
            if !changed.contains(&peer) {
                changed.push(peer);
            }
        }

        for peer in changed {
            if let Some(known) = self.peers.get(&peer) {
                known.outbox.send();
            }
        }
    }
}

/// Returns the peers that at least one of the callers allows to be asked, or `None` for all peers.
fn allowed_peers(waiting: &[Waiter]) -> Option<BTreeSet<PeerId>> {
    let lists: Option<Vec<&[PeerId]>> = waiting
        .iter()
        .map(|waiter| waiter.only.as_deref())
        .collect();
    Some(lists?.into_iter().flatten().copied().collect())
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Starts a reader task for each inbound bitswap stream.
async fn accept(mut streams: mpsc::Receiver<(PeerId, Stream)>, network: Network, tasks: Tasks) {
    let stop = tasks.token();
    let admission = frames::admission();

    loop {
        let (peer, stream) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            stream = streams.recv() => match stream {
                Some(stream) => stream,
                None => return,
            },
        };

        let is_trusted = network.has_trusted_quota(&peer);
        let allowance = Allowance {
            admission: Arc::clone(&admission),
            peer,
            is_trusted,
        };

        let network = network.clone();
        let of_reader = tasks.clone();
        let stop = stop.clone();
        tasks.spawn("bitswap reader", async move {
            let activity = network.shared.streams.activity(&peer);
            let mut reader = Reader::new(stream, allowance, activity);
            tokio::select! {
                () = stop.cancelled() => {}
                end = read(peer, &mut reader, &network, &of_reader) => {
                    if let Err(e) = end {
                        debug!(target: "bitswap", %peer, "stream refused: {e}");
                    }
                }
            }
        });
    }
}

/// Reads and dispatches the messages of a stream until the stream ends.
async fn read(
    peer: PeerId,
    reader: &mut Reader<Stream>,
    network: &Network,
    tasks: &Tasks,
) -> std::io::Result<()> {
    let bitswap = &network.shared.bitswap;
    while let Some((bytes, budget)) = reader.next().await? {
        let bytes = Bytes::from(bytes);
        let message = Message::decode(&bytes).map_err(std::io::Error::other)?;
        let mut received = Received::new(peer, budget);
        let mut n_data_bytes = 0;
        let mut has_wants = message.is_full;

        for part in message.parts() {
            match part {
                Part::Entry(_) => has_wants = true,
                Part::Block { prefix, data } => {
                    n_data_bytes += data.len();
                    let cid = compute_cid(bitswap.digest, prefix, data);
                    received.add_block(cid, None, &bytes, data);
                }
                Part::OldBlock(data) => {
                    n_data_bytes += data.len();
                    let [v0, v1] =
                        OLD_PREFIXES.map(|prefix| compute_cid(bitswap.digest, &prefix, data));
                    received.add_block(v0, v1, &bytes, data);
                }
                Part::Presence { cid, has } => {
                    if let Ok(cid) = Cid::try_from(cid) {
                        received.presences.push((cid, has));
                    }
                }
            }
        }

        if has_wants {
            bitswap.server.wanted(peer, &message, network, tasks);
        }

        let n_blocks = received.blocks.len() + received.unverifiable.len();
        bitswap.counters.received(n_blocks, n_data_bytes);
        if n_data_bytes > 0 {
            let activity = network.shared.streams.activity(&peer);
            activity.record_block(Instant::now());
        }

        if n_blocks == 0 && received.presences.is_empty() {
            continue;
        }
        let sent = bitswap.events.send(Event::Received(received)).await;
        if sent.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

impl Received {
    fn new(peer: PeerId, budget: Budget) -> Self {
        Self {
            peer,
            blocks: Vec::new(),
            unverifiable: Vec::new(),
            presences: Vec::new(),
            _budget: budget,
        }
    }

    /// Adds the block `data` of `message`. Without a `cid`, it only counts as unverifiable.
    fn add_block(&mut self, cid: Option<Cid>, other: Option<Cid>, message: &Bytes, data: &[u8]) {
        let Some(cid) = cid else {
            self.unverifiable.push(data.len());
            return;
        };

        let data = owned(message, data);
        self.blocks.push(ReceivedBlock { cid, other, data });
    }
}

impl ReceivedBlock {
    /// Returns the CIDs under which the block may be wanted.
    fn cids(&self) -> impl Iterator<Item = Cid> {
        std::iter::once(self.cid).chain(self.other)
    }
}

/// Copies a block out of its message, so that the block does not keep the whole message buffer
/// alive. If the block makes up nearly all of the message, the buffer is shared instead.
fn owned(message: &Bytes, block: &[u8]) -> Bytes {
    if block.len() + 256 > message.len() {
        message.slice_ref(block)
    } else {
        Bytes::copy_from_slice(block)
    }
}
