//! Avoids relaying metrics in a small cluster whose peers all hear each other directly.
//!
//! Gossip delivers each message once for every mesh neighbour, and that is most of the work of an
//! idle peer. But a peer with few subscribers sends its own metrics to each of them. It then
//! appends a digest of those peers and itself, which Go peers and older peers ignore. A receiver
//! with the same digest knows that all of its neighbours have the message.
//!
//! A link can fail without closing. So a peer that misses the metrics of a subscriber stops
//! appending the digest, and publishes again before its metrics expire on the other side. The
//! others then relay them as usual.

use std::collections::HashMap;
use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::Instant;

/// Maximum number of subscribers to which a peer sends each of its metrics itself.
pub(crate) const MAX_DIRECT_PEERS: usize = 12;

/// The start of the trailer of a metric. Eight bytes of the digest follow.
const MAGIC: [u8; 4] = *b"\xc1dir";
const TRAILER_BYTES: usize = MAGIC.len() + size_of::<u64>();

/// What this peer has heard from the subscribers of the metrics topic.
pub(super) struct DirectDelivery {
    local_peer: PeerId,
    /// When a message last came from each subscriber. `None` if that one had no trailer, or the
    /// subscriber is overdue.
    heard_at: HashMap<PeerId, Option<Instant>>,
    /// How long a subscriber may be silent. `None` until this peer has published a ping.
    max_silence: Option<Duration>,
}

impl DirectDelivery {
    pub(super) fn new(local_peer: PeerId) -> Self {
        Self {
            local_peer,
            heard_at: HashMap::new(),
            max_silence: None,
        }
    }

    pub(super) fn on_joined(&mut self, peer: PeerId, now: Instant) {
        self.heard_at.insert(peer, Some(now));
    }

    pub(super) fn on_left(&mut self, peer: &PeerId) {
        self.heard_at.remove(peer);
    }

    /// Records the lifetime of this peer's pings. They are published after half of it.
    pub(super) fn set_ping_lifetime(&mut self, lifetime: Duration) {
        self.max_silence = Some(lifetime / 8 * 5);
    }

    /// Returns the digest of this peer and its subscribers, unless it cannot send to all of them.
    fn digest(&self) -> Option<u64> {
        if self.heard_at.len() > MAX_DIRECT_PEERS {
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

    /// Appends the trailer to a metric of this peer. Its digest is zero if the metric must be
    /// relayed.
    pub(super) fn append_trailer(&self, metric: &mut Vec<u8>) {
        let hears_all = self.max_silence.is_some() && self.heard_at.values().all(Option::is_some);
        let digest = if hears_all {
            self.digest().unwrap_or(0)
        } else {
            0
        };

        metric.extend(MAGIC);
        metric.extend(digest.to_be_bytes());
    }

    /// Removes the trailer from a received metric, and returns whether other peers may still need
    /// it.
    pub(super) fn on_received(
        &mut self,
        source: PeerId,
        from: PeerId,
        metric: &mut Vec<u8>,
        now: Instant,
    ) -> bool {
        let digest = take_trailer(metric);
        let is_direct = source == from;
        if let Some(heard_at) = self.heard_at.get_mut(&source) {
            if digest.is_none() {
                *heard_at = None;
            } else if is_direct {
                *heard_at = Some(now);
            }
        }

        let has_reached_all =
            is_direct && digest.is_some_and(|digest| digest != 0 && Some(digest) == self.digest());
        !has_reached_all
    }

    /// Returns when the next subscriber is overdue, as long as this peer's metrics are not relayed.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.heard_at.len() > MAX_DIRECT_PEERS {
            return None;
        }

        // `None` is the smallest value, so one overdue subscriber is enough.
        let oldest = self.heard_at.values().copied().min().flatten()?;
        Some(oldest + self.max_silence?)
    }

    /// Marks the subscriber as overdue whose [`Self::deadline`] has passed, and returns it.
    pub(super) fn take_overdue(&mut self) -> Option<PeerId> {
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
    use super::*;

    const LIFETIME: Duration = Duration::from_secs(30);

    fn peer_among(local: PeerId, subscribers: &[PeerId], now: Instant) -> DirectDelivery {
        let mut peer = DirectDelivery::new(local);
        for subscriber in subscribers {
            peer.on_joined(*subscriber, now);
        }
        peer.set_ping_lifetime(LIFETIME);
        peer
    }

    fn is_relayed(sender: &DirectDelivery, receiver: &mut DirectDelivery, now: Instant) -> bool {
        let mut metric = b"metric".to_vec();
        sender.append_trailer(&mut metric);
        let is_relayed =
            receiver.on_received(sender.local_peer, sender.local_peer, &mut metric, now);
        assert_eq!(metric, b"metric");
        is_relayed
    }

    #[test]
    fn metric_is_relayed_unless_its_author_reaches_every_neighbour() {
        let [a, b, c] = [(); 3].map(|()| PeerId::random());
        let now = Instant::now();
        let mut middle = peer_among(b, &[a, c], now);
        assert!(!is_relayed(&peer_among(a, &[b, c], now), &mut middle, now));
        assert!(is_relayed(&peer_among(a, &[b], now), &mut middle, now));
        assert!(middle.on_received(c, c, &mut b"of a Go peer".to_vec(), now));
        assert!(is_relayed(&middle, &mut peer_among(a, &[b, c], now), now));
    }

    #[test]
    fn silent_link_is_noticed_before_the_pings_expire() {
        let [a, b, c] = [(); 3].map(|()| PeerId::random());
        let now = Instant::now();
        let mut sender = peer_among(a, &[b, c], now);
        let mut middle = peer_among(b, &[a, c], now);
        is_relayed(&middle, &mut sender, now + LIFETIME / 2);
        assert!(
            sender
                .deadline()
                .is_some_and(|at| at > now + LIFETIME / 2 && at < now + LIFETIME * 3 / 4)
        );
        assert_eq!((sender.take_overdue(), sender.deadline()), (Some(c), None));
        assert!(is_relayed(&sender, &mut middle, now));
    }
}
