//! Avoids relaying gossip in a cluster whose peers all hear each other directly.
//!
//! Gossip delivers each message once for every mesh neighbour, and announces it to many other
//! peers. That is most of the traffic of a cluster. But a peer with a few dozen subscribers sends
//! its own messages to each of them. It then adds a digest of those peers and itself, which Go peers
//! ignore. A receiver with the same digest knows that all of its neighbours have
//! the message.
//!
//! A link can fail without closing. So a peer that hears nothing from a subscriber stops adding
//! the digest, and publishes again before its metrics expire on the other side. The others then
//! relay its messages as usual.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::Instant;
use wire::crdt_pb;

/// With up to this many subscribers, announcements of heads are always relayed. That costs little,
/// and a link that fails without closing then delays no change.
const MAX_PEERS_THAT_RELAY_HEADS: usize = 8;

/// The start of the trailer of a metric. Eight bytes of the digest follow.
const MAGIC: [u8; 4] = *b"\xc1dir";
const TRAILER_BYTES: usize = MAGIC.len() + size_of::<u64>();

/// What this peer has heard from the subscribers of the metrics topic.
pub(super) struct DirectDelivery {
    local_peer: PeerId,
    /// Maximum number of subscribers to which gossipsub sends each message of this peer.
    max_peers: usize,
    /// When a frame last came from each subscriber. `None` if the subscriber is overdue.
    heard_at: HashMap<PeerId, Option<Instant>>,
    /// The subscribers whose last metric had no trailer, such as Go peers.
    without_trailer: HashSet<PeerId>,
    /// How long a subscriber may be silent. `None` until this peer has published a ping.
    max_silence: Option<Duration>,
}

impl DirectDelivery {
    pub(super) fn new(local_peer: PeerId, max_peers: usize) -> Self {
        Self {
            local_peer,
            max_peers,
            heard_at: HashMap::new(),
            without_trailer: HashSet::new(),
            max_silence: None,
        }
    }

    pub(super) fn on_joined(&mut self, peer: PeerId, now: Instant) {
        self.heard_at.insert(peer, Some(now));
    }

    pub(super) fn on_left(&mut self, peer: &PeerId) {
        self.heard_at.remove(peer);
        self.without_trailer.remove(peer);
    }

    /// Records that the link to a peer worked at some time.
    pub(super) fn on_frame(&mut self, peer: &PeerId, at: Instant) {
        if let Some(heard_at) = self.heard_at.get_mut(peer) {
            *heard_at = Some(at);
        }
    }

    /// Records the lifetime of this peer's pings. They are published after half of it.
    pub(super) fn set_ping_lifetime(&mut self, lifetime: Duration) {
        self.max_silence = Some(lifetime / 8 * 5);
    }

    /// Returns the digest of this peer and its subscribers, unless it cannot send to all of them.
    fn digest(&self) -> Option<u64> {
        if self.heard_at.len() > self.max_peers {
            return None;
        }

        let last_bytes = |peer: &PeerId| {
            peer.to_bytes()
                .last_chunk()
                .copied()
                .map_or(0, u64::from_be_bytes)
        };
        let peers = self.heard_at.keys().chain([&self.local_peer]);
        Some(peers.map(last_bytes).fold(0, u64::wrapping_add))
    }

    /// Returns the digest for this peer's messages, unless they must be relayed.
    fn own_digest(&self) -> Option<u64> {
        let hears_all = self.max_silence.is_some() && self.heard_at.values().all(Option::is_some);
        self.digest()
            .filter(|_| hears_all && self.without_trailer.is_empty())
    }

    /// Returns whether a message with `digest` has been sent to all of this peer's subscribers.
    fn has_reached_all(&self, digest: Option<u64>) -> bool {
        digest.is_some_and(|digest| digest != 0 && Some(digest) == self.digest())
    }

    /// Appends the trailer to a metric of this peer. Its digest is zero if the metric must be
    /// relayed.
    pub(super) fn append_trailer(&self, metric: &mut Vec<u8>) {
        metric.extend(MAGIC);
        metric.extend(self.own_digest().unwrap_or(0).to_be_bytes());
    }

    /// Adds the digest to this peer's announcement of heads, unless it must be relayed.
    pub(super) fn mark_heads(&self, heads: Vec<u8>) -> Vec<u8> {
        if self.heard_at.len() <= MAX_PEERS_THAT_RELAY_HEADS {
            return heads;
        }

        let marked = self
            .own_digest()
            .and_then(|digest| crdt_pb::with_recipients(&heads, digest));
        marked.unwrap_or(heads)
    }

    /// Returns whether other peers may still need an announcement of heads.
    pub(super) fn heads_need_relay(&self, source: PeerId, from: PeerId, heads: &[u8]) -> bool {
        source != from || !self.has_reached_all(crdt_pb::recipients(heads))
    }

    /// Removes the trailer from a received metric, and returns whether other peers may still need
    /// it.
    pub(super) fn on_metric(&mut self, source: PeerId, from: PeerId, metric: &mut Vec<u8>) -> bool {
        let digest = take_trailer(metric);
        if digest.is_some() {
            self.without_trailer.remove(&source);
        } else if self.heard_at.contains_key(&source) {
            self.without_trailer.insert(source);
        }

        source != from || !self.has_reached_all(digest)
    }

    /// Returns when the next subscriber is overdue, as long as this peer's messages are not relayed.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.heard_at.len() > self.max_peers || !self.without_trailer.is_empty() {
            return None;
        }

        // `None` is the smallest value, so one overdue subscriber is enough.
        let oldest = self.heard_at.values().copied().min().flatten()?;
        Some(oldest + self.max_silence?)
    }

    /// Marks the subscriber as overdue whose [`Self::deadline`] has passed, if any, and returns it.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Option<PeerId> {
        self.deadline().filter(|deadline| *deadline <= now)?;
        let (peer, heard_at) = self
            .heard_at
            .iter_mut()
            .min_by_key(|(_, heard_at)| **heard_at)?;
        heard_at.take().map(|_| *peer)
    }
}

/// Removes the trailer from a metric, and returns its digest. Returns `None` if there is none.
fn take_trailer(metric: &mut Vec<u8>) -> Option<u64> {
    let trailer = metric.last_chunk::<TRAILER_BYTES>()?;
    let digest = trailer.strip_prefix(&MAGIC)?.try_into().ok()?;

    metric.truncate(metric.len() - TRAILER_BYTES);
    Some(u64::from_be_bytes(digest))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_types::Metric;
    use cluster_types::go::time::Time;

    use super::*;
    use crate::monitor;
    use crate::testing::{TestPeer, within};

    const LIFETIME: Duration = Duration::from_secs(30);
    const MAX_PEERS: usize = 16;

    fn peer_among(local: PeerId, subscribers: &[PeerId], now: Instant) -> DirectDelivery {
        let mut peer = DirectDelivery::new(local, MAX_PEERS);
        for subscriber in subscribers {
            peer.on_joined(*subscriber, now);
        }
        peer.set_ping_lifetime(LIFETIME);
        peer
    }

    fn is_relayed(sender: &DirectDelivery, receiver: &mut DirectDelivery) -> bool {
        let mut metric = b"metric".to_vec();
        sender.append_trailer(&mut metric);
        let is_relayed = receiver.on_metric(sender.local_peer, sender.local_peer, &mut metric);
        assert_eq!(metric, b"metric");
        is_relayed
    }

    #[test]
    fn metric_is_relayed_unless_its_author_reaches_every_neighbour() {
        let [a, b, c] = [(); 3].map(|()| PeerId::random());
        let now = Instant::now();
        let mut middle = peer_among(b, &[a, c], now);
        assert!(!is_relayed(&peer_among(a, &[b, c], now), &mut middle));
        assert!(is_relayed(&peer_among(a, &[b], now), &mut middle));
        assert!(middle.on_metric(c, c, &mut b"of a Go peer".to_vec()));
        assert!(is_relayed(&middle, &mut peer_among(a, &[b, c], now)));
    }

    #[test]
    fn heads_are_relayed_in_small_and_huge_clusters_and_past_a_silent_link() {
        let head = "bafkqaaa".parse().unwrap();
        let now = Instant::now();
        let is_relayed = |n_subscribers: usize, has_silent_link: bool| {
            let peers: Vec<PeerId> = (0..=n_subscribers).map(|_| PeerId::random()).collect();
            let mut sender = peer_among(peers[0], &peers[1..], now);
            let receiver = peer_among(peers[n_subscribers], &peers[..n_subscribers], now);
            if has_silent_link {
                sender.take_overdue(now + LIFETIME);
            }

            let heads = sender.mark_heads(crdt_pb::encode_heads(&[head]));
            receiver.heads_need_relay(peers[0], peers[0], &heads)
        };

        assert!(!is_relayed(MAX_PEERS, false));
        assert!(is_relayed(MAX_PEERS, true));
        assert!(is_relayed(MAX_PEERS + 1, false));
        assert!(is_relayed(MAX_PEERS_THAT_RELAY_HEADS, false));
    }

    #[tokio::test]
    async fn each_member_of_a_large_cluster_receives_one_copy_of_the_heads() {
        const N_PEERS: usize = 16;
        const N_ROUNDS: usize = 20;
        const HEADS: &str = "heads";

        let mut peers: Vec<TestPeer> = Vec::new();
        let mut inboxes = Vec::new();
        for _ in 0..N_PEERS {
            let peer = TestPeer::start().await;
            let subscribe = |topic| peer.network.subscribe(topic, Arc::new(|_, _| true));
            inboxes.push((
                subscribe(HEADS).unwrap(),
                subscribe(monitor::TOPIC).unwrap(),
            ));
            for other in &peers {
                peer.knows(other);
                peer.network.dial(other.id()).await.unwrap();
            }
            peers.push(peer);
        }
        for peer in &peers {
            for topic in [HEADS, monitor::TOPIC] {
                let mut subscribers = peer.network.subscribers(topic).unwrap();
                let all = subscribers.wait_for(|n| *n == N_PEERS - 1);
                within("the subscriptions", all).await.unwrap();
            }
        }

        let author = &peers[0];
        let ping = Metric {
            name: monitor::PING.into(),
            expire: Time::now().unix_nanos() + 3_600_000_000_000,
            ..Metric::default()
        };
        let ping = wire::metric::encode(&ping);
        author.network.publish(monitor::TOPIC, ping);
        for (_, metrics) in &mut inboxes[1..] {
            within("the ping", metrics.recv()).await.unwrap();
        }

        let n_sent = || {
            let protocols = peers.iter().flat_map(|peer| peer.network.bandwidth());
            let gossip = protocols.filter(|(protocol, _)| protocol.starts_with("/meshsub/"));
            gossip.map(|(_, traffic)| traffic.total_out).sum::<i64>()
        };
        let n_before = n_sent();
        let heads = crdt_pb::encode_heads(&[crdt_pb::node_cid(b"node")]);
        for _ in 0..N_ROUNDS {
            author.network.publish(HEADS, heads.clone());
            for (inbox, _) in &mut inboxes[1..] {
                within("the heads", inbox.recv()).await.unwrap();
            }
        }

        // One signed announcement has about 200 bytes.
        let n_bytes = usize::try_from(n_sent() - n_before).unwrap();
        let per_delivery = n_bytes / (N_ROUNDS * (N_PEERS - 1));
        assert!(per_delivery < 350, "{per_delivery} bytes for each delivery");
    }

    #[test]
    fn silent_link_is_noticed_before_the_pings_expire() {
        let [a, b, c] = [(); 3].map(|()| PeerId::random());
        let now = Instant::now();
        let mut sender = peer_among(a, &[b, c], now);
        let mut middle = peer_among(b, &[a, c], now);
        sender.on_frame(&b, now + LIFETIME / 2);
        assert_eq!(sender.take_overdue(now + LIFETIME / 2), None);
        assert!(
            sender
                .deadline()
                .is_some_and(|at| at > now + LIFETIME / 2 && at < now + LIFETIME * 3 / 4)
        );
        assert_eq!(sender.take_overdue(now + LIFETIME), Some(c));
        assert_eq!(sender.deadline(), None);
        assert!(is_relayed(&sender, &mut middle));

        // A duplicate is enough, because relayed copies may always arrive first.
        sender.on_frame(&c, now + LIFETIME);
        assert!(!is_relayed(&sender, &mut middle));
    }
}
