//! Tells the peers of other clusters from those of this one.
//!
//! CRDT clusters can share a secret and differ only in `cluster_name`. Their peers then connect,
//! and hear each other's metrics. Each name has its own gossip topic, by which a peer shows its
//! cluster: every peer subscribes to it, and a Rust peer also sends it with its calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::PeerId;
use parking_lot::RwLock;

/// Maximum number of peers that are remembered.
const MAX_PEERS: usize = 4096;

/// Maximum number of characters of a topic that are remembered. A cluster's topic has 26.
const MAX_TOPIC_CHARS: usize = 64;

/// The peers that have shown another cluster's topic. Clones share the same state.
#[derive(Clone, Default)]
pub struct ForeignPeers(Arc<RwLock<Topics>>);

#[derive(Default)]
struct Topics {
    /// `None` if the cluster has no name, as with Raft. No peer is foreign then.
    own: Option<String>,
    foreign: BTreeMap<PeerId, String>,
}

impl ForeignPeers {
    /// Sets the topic of this peer's cluster.
    pub fn set_own_topic(&self, topic: &str) {
        self.0.write().own = Some(topic.to_owned());
    }

    /// Returns the topic of this peer's cluster.
    pub fn own_topic(&self) -> Option<String> {
        self.0.read().own.clone()
    }

    /// Records the topic that a peer has shown. It holds until the peer shows another.
    pub fn note(&self, peer: PeerId, topic: &str) {
        let mut topics = self.0.write();
        if topics.own.as_ref().is_none_or(|own| own == topic) {
            topics.foreign.remove(&peer);
            return;
        }

        if topics.foreign.len() >= MAX_PEERS {
            topics.foreign.pop_first();
        }
        let topic = topic.chars().take(MAX_TOPIC_CHARS).collect();
        topics.foreign.insert(peer, topic);
    }

    /// Returns whether a peer belongs to another cluster.
    pub fn contains(&self, peer: &PeerId) -> bool {
        self.0.read().foreign.contains_key(peer)
    }

    /// Returns the peers of other clusters, each with its topic.
    pub fn all(&self) -> BTreeMap<PeerId, String> {
        self.0.read().foreign.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_is_foreign_until_it_shows_the_own_topic() {
        let peer = PeerId::random();
        let foreign = ForeignPeers::default();
        foreign.note(peer, "test");
        assert!(!foreign.contains(&peer));

        foreign.set_own_topic("production");
        foreign.note(peer, "test");
        assert!(foreign.contains(&peer));

        foreign.note(peer, "production");
        assert!(!foreign.contains(&peer));
    }
}
