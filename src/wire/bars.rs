//! The list of barred peers, which the members refuse because they were removed. It is JSON, both
//! between peers and on disk.

use std::collections::BTreeSet;

use cluster_types::{Multiaddr, PeerId};
use serde::{Deserialize, Serialize};

/// Protocol id of the exchange of lists. Each end sends one [`Message`] and closes its side.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/bars/1.0.0";

/// Takes the place of the stream multiplexer on a connection that one end refuses. Each end sends
/// one [`Message`] with a length prefix.
pub const REFUSAL_PROTOCOL: &str = "/ipfs-cluster-rs/refusal/1.0.0";

/// Maximum size of an encoded [`Message`].
pub const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// The states that a bar goes through, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BarState {
    /// The members refuse the peer.
    Barred,
    /// The operator has admitted the peer, which has not heard of that yet.
    Admitted,
    /// The bar has no effect any more.
    Ended,
}

/// The latest removal of one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bar {
    #[serde(with = "text")]
    pub peer: PeerId,
    /// Counts the removals of the peer.
    pub round: u64,
    pub state: BarState,
    /// When the peer was removed, in Unix nanoseconds.
    pub removed_at: i64,
    pub name: String,
    /// The IDs of the peer's IPFS daemon.
    #[serde(with = "texts")]
    pub daemons: BTreeSet<PeerId>,
    /// The peer's last addresses.
    #[serde(with = "texts")]
    pub addrs: BTreeSet<Multiaddr>,
}

/// The IPFS daemon that a member has announced last. It is only stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDaemon {
    #[serde(with = "text")]
    pub peer: PeerId,
    #[serde(with = "text")]
    pub daemon: PeerId,
}

/// One peer's list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Keeps apart the clusters that share a secret.
    pub cluster: String,
    pub bars: Vec<Bar>,
    /// The peers to which the sender is connected. Empty on a refused connection.
    #[serde(with = "texts")]
    pub connected: BTreeSet<PeerId>,
}

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        cluster_types::go::json::to_string(self).into_bytes()
    }

    pub fn decode(data: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(data)
    }
}

/// Writes a peer ID as text.
mod text {
    use cluster_types::{PeerId, parse_peer_id};
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(peer: &PeerId, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(peer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<PeerId, D::Error> {
        parse_peer_id(&String::deserialize(input)?).map_err(D::Error::custom)
    }
}

/// Writes a set as a list of texts.
mod texts {
    use std::collections::BTreeSet;
    use std::fmt::Display;

    use cluster_types::{Multiaddr, PeerId, parse_multiaddr, parse_peer_id};
    use serde::de::Error;
    use serde::{Deserialize as _, Deserializer, Serializer};

    /// A value with a parser that is safe for untrusted text.
    pub(super) trait Item: Display + Ord + Sized {
        fn parse<E: Error>(text: &str) -> Result<Self, E>;
    }

    impl Item for PeerId {
        fn parse<E: Error>(text: &str) -> Result<Self, E> {
            parse_peer_id(text).map_err(E::custom)
        }
    }

    impl Item for Multiaddr {
        fn parse<E: Error>(text: &str) -> Result<Self, E> {
            parse_multiaddr(text).map_err(E::custom)
        }
    }

    pub(super) fn serialize<T: Item, S: Serializer>(
        items: &BTreeSet<T>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        out.collect_seq(items.iter().map(ToString::to_string))
    }

    pub(super) fn deserialize<'de, T: Item, D: Deserializer<'de>>(
        input: D,
    ) -> Result<BTreeSet<T>, D::Error> {
        let texts = Vec::<String>::deserialize(input)?;
        texts.iter().map(|text| T::parse(text)).collect()
    }
}
