//! Reads the identify message of a peer if libp2p has failed to.
//!
//! libp2p has a fixed limit of 4 KiB, which a Go peer with many addresses exceeds. Without its
//! message, such a peer would be unknown as a DHT server, a relay and an AutoNAT server.

use std::io;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use futures::AsyncWriteExt as _;
use libp2p::StreamProtocol;
use libp2p::identify::Info;
use libp2p::identity::PublicKey;
use libp2p::swarm::ConnectionId;
use tokio::time::timeout;

use super::framing;
use super::streams::{IDENTIFY, Streams};

/// Maximum size of a message. Go: go-libp2p `identify.signedIDSize`.
const MAX_MESSAGE_BYTES: usize = 8 << 10;

/// Timeout for the message. Go allows five seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(prost::Message)]
struct Message {
    #[prost(bytes = "vec", tag = "1")]
    public_key: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    listen_addrs: Vec<Vec<u8>>,
    #[prost(string, repeated, tag = "3")]
    protocols: Vec<String>,
    #[prost(bytes = "vec", tag = "4")]
    observed_addr: Vec<u8>,
    #[prost(string, tag = "5")]
    protocol_version: String,
    #[prost(string, tag = "6")]
    agent_version: String,
}

/// Asks a peer to identify itself on one connection. Go may send a second message, which is not
/// read because it only repeats the addresses with a signature.
pub(super) async fn read(
    streams: &Streams,
    peer: PeerId,
    connection: ConnectionId,
) -> io::Result<Info> {
    let opened = streams.open_on(&peer, connection, IDENTIFY).await;
    let mut stream = opened.ok_or(io::ErrorKind::Unsupported)?;
    let message = timeout(READ_TIMEOUT, framing::read(&mut stream, MAX_MESSAGE_BYTES));
    let message: Message = message.await??;
    // The message is complete, whether or not the stream closes in order.
    let _ = timeout(READ_TIMEOUT, stream.close()).await;

    let public_key =
        PublicKey::try_decode_protobuf(&message.public_key).map_err(io::Error::other)?;
    if public_key.to_peer_id() != peer {
        return Err(io::Error::other("the message has another peer's key"));
    }

    let addrs = message.listen_addrs.into_iter();
    let protocols = message.protocols.into_iter();
    let observed_addr = Multiaddr::try_from(message.observed_addr);
    Ok(Info {
        public_key,
        protocol_version: message.protocol_version,
        agent_version: message.agent_version,
        listen_addrs: addrs.flat_map(Multiaddr::try_from).collect(),
        protocols: protocols.flat_map(StreamProtocol::try_from_owned).collect(),
        observed_addr: observed_addr.unwrap_or_else(|_| Multiaddr::empty()),
        signed_peer_record: None,
    })
}
