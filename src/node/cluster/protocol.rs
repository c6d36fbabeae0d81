//! The libp2p protocol between the embedded nodes of a cluster, and its client.
//!
//! A stream carries one request and one response. Each is a big-endian 16-bit length, a byte for
//! the kind, and the payload. Kubo does not announce the protocol, and is not asked.

use std::io;
use std::time::Duration;

use cluster_types::{Cid, PeerId};
use futures::stream::{self, BoxStream};
use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use tracing::debug;

use super::Cluster;
use crate::names::ipns;

pub(super) const PROTOCOL: &str = "/ipfs-cluster-rs/ipfs-node/1.0.0";

/// Timeout for a request and its response.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a message, which leaves space for a name beside the largest IPNS record.
const MAX_BYTES: usize = ipns::MAX_BYTES + 128;

/// Maximum number of members to which one request is sent concurrently.
const MAX_CONCURRENT: usize = 32;

/// A request or a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// Asks for a recursive pin that contains a block. The response is `Pin`, `Indexing` or
    /// `Nothing`.
    FindPin(Cid),
    /// Asks for the IPNS record of a name. The response is `Record` or `Nothing`.
    GetRecord(PeerId),
    /// An IPNS record. As a request it is to be stored, and the response is `Nothing`. `is_guest`
    /// is set if the record came from a client of `/routing/v1`, and not from a member's operator.
    Record {
        name: PeerId,
        bytes: Vec<u8>,
        is_guest: bool,
    },
    Pin(Cid),
    /// The member has not finished indexing its pins.
    Indexing,
    Nothing,
}

impl Message {
    fn encode(&self) -> Vec<u8> {
        let (kind, payload) = match self {
            Self::Nothing => (0, Vec::new()),
            Self::Indexing => (1, Vec::new()),
            Self::FindPin(cid) => (2, cid.to_bytes()),
            Self::Pin(cid) => (3, cid.to_bytes()),
            Self::GetRecord(name) => (4, name.to_bytes()),
            Self::Record {
                name,
                bytes,
                is_guest,
            } => (
                5 + u8::from(*is_guest),
                [&name.to_bytes()[..], bytes].concat(),
            ),
        };
        [&[kind], &payload[..]].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, mut payload) = bytes.split_first()?;
        Some(match kind {
            0 => Self::Nothing,
            1 => Self::Indexing,
            2 => Self::FindPin(Cid::try_from(payload).ok()?),
            3 => Self::Pin(Cid::try_from(payload).ok()?),
            4 => Self::GetRecord(PeerId::from_bytes(payload).ok()?),
            5 | 6 => {
                let name =
                    PeerId::from_multihash(multihash::Multihash::read(&mut payload).ok()?).ok()?;
                Self::Record {
                    name,
                    bytes: payload.to_vec(),
                    is_guest: *kind == 6,
                }
            }
            _ => return None,
        })
    }

    pub(super) async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let bytes = self.encode();
        let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;

        stream
            .write_all(&[&length.to_be_bytes()[..], &bytes].concat())
            .await?;
        stream.close().await
    }

    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut length = [0; 2];
        stream.read_exact(&mut length).await?;
        let length = usize::from(u16::from_be_bytes(length));
        if length > MAX_BYTES {
            return Err(io::Error::other(format!(
                "the message has {length} bytes, the limit is {MAX_BYTES}"
            )));
        }

        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).await?;

        // Reading to the end of the stream lets it close without a reset, which could discard the
        // response.
        if stream.read(&mut [0]).await? > 0 {
            return Err(io::Error::other("the stream continues after the message"));
        }

        Self::decode(&bytes).ok_or_else(|| io::Error::other("the message is invalid"))
    }
}

impl Cluster {
    /// Returns the connected nodes of trusted members that speak the protocol.
    pub(super) fn responders(&self) -> Vec<PeerId> {
        let trusted = self
            .members()
            .into_iter()
            .filter(|member| member.is_trusted);
        trusted
            .map(|member| member.node.peer)
            .filter(|node| self.swarm.speaks(node, PROTOCOL))
            .collect()
    }

    /// Sends a request to the trusted members, and yields the responses that arrive in time.
    pub(crate) fn ask_members(&self, request: Message) -> BoxStream<'static, Message> {
        let this = self.clone();
        let responses = stream::iter(self.responders()).map(move |node| {
            let this = this.clone();
            let request = request.clone();
            async move { this.ask(node, &request).await }
        });

        responses
            .buffer_unordered(MAX_CONCURRENT)
            .filter_map(std::future::ready)
            .boxed()
    }

    /// Sends a request to one node. Returns `None` if it fails or times out.
    pub(super) async fn ask(&self, node: PeerId, request: &Message) -> Option<Message> {
        let exchange = async {
            let mut stream = self
                .swarm
                .open(node, PROTOCOL)
                .await
                .map_err(io::Error::other)?;
            request.write(&mut stream).await?;
            Message::read(&mut stream).await
        };

        let response = tokio::time::timeout(TIMEOUT, exchange)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        response
            .inspect_err(
                |cause| debug!(target: "node", %node, "a member has not responded: {cause}"),
            )
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::block;

    #[tokio::test]
    async fn messages_round_trip_and_truncated_ones_are_rejected() {
        let cid = block(b"a").cid;
        let name = PeerId::random();
        let record = |is_guest| Message::Record {
            name,
            bytes: vec![7; ipns::MAX_BYTES],
            is_guest,
        };
        let others = [
            Message::FindPin(cid),
            Message::Pin(cid),
            Message::GetRecord(name),
            Message::Indexing,
        ];
        for message in others
            .into_iter()
            .chain([Message::Nothing, record(false), record(true)])
        {
            let mut bytes = Vec::new();
            message.write(&mut bytes).await.unwrap();
            assert_eq!(Message::read(&mut &bytes[..]).await.unwrap(), message);
            assert!(Message::read(&mut &bytes[..bytes.len() - 1]).await.is_err());
        }
        for invalid in [
            &[0, 0][..],
            &[0, 1, 99],
            &[0, 2, 2, 1],
            &[0xff, 0xff],
            &[0, 1, 0, 0],
        ] {
            assert!(
                Message::read(&mut &invalid[..]).await.is_err(),
                "{invalid:?}"
            );
        }
    }
}
