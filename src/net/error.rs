//! The errors of network operations.

use std::time::Duration;

use cluster_types::api::failure::dial::{BANNED, NO_ANSWER};
use cluster_types::{Cid, Multiaddr, PeerId};

use super::MAX_COMMANDS;
use super::worker::offence;

/// An error of a network operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process already listens on the address.
    #[error("listen address {addr} is already in use")]
    AddressInUse {
        /// The configured listen address.
        addr: Multiaddr,
    },
    /// The operating system refused to listen on the address.
    #[error("cannot listen on {addr}: {reason}")]
    Listen {
        /// The configured listen address.
        addr: Multiaddr,
        /// Why listening on the address failed.
        reason: String,
    },
    /// The listen address uses an unsupported transport.
    #[error(
        "listen address {addr} is not supported: only /ip4 and /ip6 with /tcp, with /tcp and \
         /ws, and for the embedded node with /udp and /quic-v1 are"
    )]
    UnsupportedListenAddress {
        /// The configured listen address.
        addr: Multiaddr,
    },
    /// None of the configured listen addresses is usable.
    #[error("none of the listen addresses can be used: {addrs}")]
    NoListenAddress {
        /// The configured listen addresses, separated by commas.
        addrs: String,
    },
    /// The identity key cannot be used for the Noise or TLS handshake.
    #[error("cannot use the identity's key: {reason}")]
    Keypair {
        /// Why the identity key cannot be used.
        reason: String,
    },
    /// `LIBP2P_FORCE_PNET` requires a private network, but no secret is set. Go: go-libp2p
    /// `core/pnet/error.go`.
    #[error("private network was not configured but is enforced by the environment")]
    NotPrivate,
    /// The `cluster.pubsub` settings are inconsistent.
    #[error("cluster.pubsub: {reason}")]
    GossipSettings {
        /// A description of the invalid setting.
        reason: String,
    },
    /// The address of another peer lacks the `/p2p/<id>` suffix.
    #[error("invalid p2p multiaddr: {addr} does not end in /p2p/<peer id>")]
    NoPeerId {
        /// The address that lacks a peer id.
        addr: Multiaddr,
    },
    /// A `/dnsaddr` address did not resolve to any peer.
    #[error("{addr}: no resolved addresses")]
    Unresolved {
        /// The `/dnsaddr` address that resolved to no peers.
        addr: Multiaddr,
    },
    /// A peer could not be reached.
    #[error("failed to dial {peer}: {reason}")]
    Dial {
        /// The peer that was dialled.
        peer: PeerId,
        /// Why the peer could not be dialled.
        reason: DialReason,
    },
    /// The caller tried to open a stream to the local peer.
    #[error("cannot open a stream to ourselves")]
    OpenToSelf,
    /// A stream to a peer could not be opened.
    #[error("cannot open a stream to {peer}: {reason}")]
    Open {
        /// The peer to which the stream could not be opened.
        peer: PeerId,
        /// The proposed protocols and the cause of the failure.
        reason: String,
    },
    /// Opening a stream to a peer timed out.
    #[error("cannot open a stream to {peer}: {protocols}: {NO_ANSWER} in {limit:?}")]
    OpenTimeout {
        /// The remote peer.
        peer: PeerId,
        /// The proposed protocols, separated by commas.
        protocols: String,
        /// The timeout that expired.
        limit: Duration,
    },
    /// The peer supports none of the proposed protocols.
    #[error("{peer} does not speak {protocols}")]
    Unsupported {
        /// The remote peer.
        peer: PeerId,
        /// The proposed protocols, separated by commas.
        protocols: String,
    },
    /// The protocol already has an acceptor for its inbound streams.
    #[error("streams for {protocol} are accepted already")]
    AlreadyAccepted {
        /// The id of the protocol that is already registered.
        protocol: &'static str,
    },
    /// The block cannot be fetched, because its hash cannot be verified.
    #[error(
        "cannot fetch {cid}: its hash function 0x{code:x}, or the length of its digest, is not \
         supported"
    )]
    Unverifiable {
        /// The CID of the block.
        cid: Cid,
        /// The multihash code of the CID.
        code: u64,
    },
    /// The topic already has a local subscriber.
    #[error("topic {topic} is subscribed already")]
    AlreadySubscribed {
        /// The name of the topic.
        topic: String,
    },
    /// The routing tables of both DHTs are empty.
    #[error("failed to find any peer in table")]
    NoDhtPeers,
    /// No DHT peer accepted the record.
    #[error("no peer of the DHT took the record")]
    NotProvided,
    /// The command queue is full.
    #[error("the network has {MAX_COMMANDS} requests waiting")]
    Busy,
    /// The peer is shutting down.
    #[error("the network has stopped")]
    Stopped,
}

impl Error {
    /// Returns why a dial failed, or `None` if this is not an [`Error::Dial`].
    pub const fn dial_failure(&self) -> Option<DialFailure> {
        let Self::Dial { reason, .. } = self else {
            return None;
        };

        Some(match reason {
            DialReason::NoAddresses => DialFailure::NoAddresses,
            DialReason::WrongPeer(..) => DialFailure::WrongPeer,
            DialReason::ToSelf | DialReason::Banned(_) | DialReason::Other(_) => DialFailure::Other,
        })
    }
}

/// Why a peer could not be dialled. All callers that wait for one attempt get a clone. API clients
/// see the text, so it follows go-libp2p's wording as far as possible.
#[derive(Debug, Clone, thiserror::Error)]
pub enum DialReason {
    /// No address of the peer is known.
    #[error("no addresses")]
    NoAddresses,
    /// This other peer has answered at this address. The words are those of libp2p.
    #[error("Dial error: Unexpected peer ID {0} at {1:?}.")]
    WrongPeer(Box<PeerId>, Multiaddr),
    /// The peer is the local one.
    #[error("it is this peer")]
    ToSelf,
    /// The peer is banned for this many more seconds.
    #[error("it is {BANNED} for another {0} s, because it {offence}", offence = offence())]
    Banned(u64),
    /// What libp2p or the transports have reported, with a line for each address.
    #[error("{0}")]
    Other(String),
}

/// The kinds of [`DialReason`] that callers treat differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialFailure {
    /// No address of the peer is known.
    NoAddresses,
    /// A peer with another ID answered at the address.
    WrongPeer,
    /// Any other failure, such as a refused connection or a failed handshake.
    Other,
}
