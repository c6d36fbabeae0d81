//! Asks one server to dial one address, with AutoNAT version 2, or else version 1.
//! See <https://github.com/libp2p/specs/tree/master/autonat>.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::{AsyncWriteExt as _, StreamExt as _};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{sleep, timeout};

use crate::framing::{self, write};
use crate::{Error, Network, Stream, addrs};

/// The protocols of a request, in order of preference.
pub(super) const REQUESTS: [&str; 2] = ["/libp2p/autonat/2/dial-request", "/libp2p/autonat/1.0.0"];
const DIAL_BACK: &str = "/libp2p/autonat/2/dial-back";

/// Timeout of a test. Servers give up a dial after at most 15 seconds.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for handling a dial-back, and the number that are handled at the same time.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_DIAL_BACKS: usize = 32;

/// Time by which a response of version 1 may overtake the end of its dial-back's handshake.
const DIAL_BACK_DELAY: Duration = Duration::from_millis(250);

/// The most data that a server may demand before it dials, which it does against amplification, and
/// the size of a part.
const MAX_PADDING_BYTES: u64 = 100_000;
const PADDING_PART_BYTES: usize = 4000;

/// Maximum size of a message. Go allows half as much.
const MAX_MESSAGE_BYTES: usize = 16 << 10;

/// Status codes. `DIAL_ERROR` is the same in both versions.
const V1_OK: i32 = 0;
const V2_OK: i32 = 200;
const DIAL_ERROR: i32 = 100;

/// The result of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Reached,
    /// The server has dialled the address without success.
    Failed,
    /// The server has refused or has not responded, which says nothing about the address.
    Untested,
}

/// The nonces of the running tests, and whether each has come back. The lock is held only briefly.
type Nonces = Arc<Mutex<HashMap<u64, bool>>>;

/// Runs tests, and receives the connections that servers make for them.
pub(super) struct Client {
    network: Network,
    nonces: Nonces,
}

impl Client {
    pub(super) fn start(network: &Network, tasks: &Tasks) -> Result<Self, Error> {
        let mut streams = network.accept(&[DIAL_BACK], MAX_DIAL_BACKS)?;
        let nonces = Nonces::default();
        let expected = Arc::clone(&nonces);

        tasks.spawn_until_stopped("autonat dial-backs", async move {
            let streams = futures::stream::poll_fn(|cx| streams.poll_recv(cx));
            let respond = async |(_, stream)| {
                drop(timeout(DIAL_BACK_TIMEOUT, dial_back(stream, &expected)).await);
            };
            streams.for_each_concurrent(MAX_DIAL_BACKS, respond).await;
        });

        Ok(Self {
            network: network.clone(),
            nonces,
        })
    }

    /// Tests an address. A Go server refuses UDP addresses in version 2 until its own UDP dials
    /// have succeeded, so a refusal is followed by a request in version 1.
    pub(super) async fn test(&self, server: PeerId, addr: &Multiaddr) -> Outcome {
        let outcome = self.test_with(server, addr, &REQUESTS[..1]).await;
        if outcome != Outcome::Untested {
            return outcome;
        }

        let earlier = self.inbound_addrs(server);
        let outcome = self.test_with(server, addr, &REQUESTS[1..]).await;

        // Plain rust-libp2p servers leave their dial-backs open.
        // They would reach their own limit of connections, and then report failures.
        if outcome == Outcome::Reached {
            sleep(DIAL_BACK_DELAY).await;
            for dial_back in self.inbound_addrs(server).difference(&earlier) {
                // This fails only during shutdown.
                let _ = self
                    .network
                    .disconnect(server, Some(dial_back.clone()))
                    .await;
            }
        }
        outcome
    }

    /// Returns the remote addresses of the connections that a server has opened to this node.
    fn inbound_addrs(&self, server: PeerId) -> HashSet<Multiaddr> {
        let connections = self.network.connections().into_iter();
        connections
            .filter(|known| known.peer == server && !known.is_outbound)
            .map(|known| known.addr)
            .collect()
    }

    async fn test_with(
        &self,
        server: PeerId,
        addr: &Multiaddr,
        protocols: &[&'static str],
    ) -> Outcome {
        let nonce: u64 = rand::random();
        self.nonces.lock().insert(nonce, false);

        let exchange = async {
            let opened = self.network.open_connected(server, protocols).await;
            let (mut stream, protocol) = opened.map_err(io::Error::other)?;
            let outcome = if protocol == REQUESTS[0] {
                self.request(&mut stream, addr, nonce).await?
            } else {
                self.request_v1(&mut stream, addr).await?
            };

            // The result is known, whether or not the stream closes in order.
            let _ = stream.close().await;
            io::Result::Ok(outcome)
        };

        let outcome = timeout(TEST_TIMEOUT, exchange).await;
        self.nonces.lock().remove(&nonce);

        match outcome {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Outcome::Untested,
        }
    }

    async fn request(
        &self,
        stream: &mut Stream,
        addr: &Multiaddr,
        nonce: u64,
    ) -> io::Result<Outcome> {
        let request = V2Message {
            request: Some(DialRequest {
                addrs: vec![addr.to_vec()],
                nonce,
            }),
            ..V2Message::default()
        };
        write(stream, &request).await?;

        let mut message: V2Message = read(stream).await?;
        if let Some(PaddingRequest { n_bytes }) = message.padding_request
            && n_bytes <= MAX_PADDING_BYTES
        {
            write_padding(stream, n_bytes).await?;
            message = read(stream).await?;
        }

        // Only the nonce proves that the server has connected.
        let has_nonce = self.nonces.lock().get(&nonce) == Some(&true);
        Ok(match message.response {
            Some(DialResponse { status: V2_OK, .. }) if has_nonce => Outcome::Reached,
            Some(DialResponse {
                status: V2_OK,
                dial_status: DIAL_ERROR,
            }) => Outcome::Failed,
            _ => Outcome::Untested,
        })
    }

    async fn request_v1(&self, stream: &mut Stream, addr: &Multiaddr) -> io::Result<Outcome> {
        let local_peer = self.network.local_peer();
        let peer = Some(V1Peer {
            id: local_peer.to_bytes(),
            addrs: vec![addr.to_vec()],
        });
        let request = V1Message {
            kind: Some(0),
            dial: Some(V1Dial { peer }),
            response: None,
        };
        write(stream, &request).await?;

        let Some(response) = read::<V1Message>(stream).await?.response else {
            return Ok(Outcome::Untested);
        };

        // A version 1 server dials the IP address that it observes, whichever one the request
        // names.
        let dialled = Multiaddr::try_from(response.addr)
            .ok()
            .and_then(|addr| addrs::claimed_by(&local_peer, &addr));
        Ok(match response.status {
            V1_OK if dialled.as_ref() == Some(addr) => Outcome::Reached,
            V1_OK | DIAL_ERROR => Outcome::Failed,
            _ => Outcome::Untested,
        })
    }
}

/// Sends at least `n_bytes` of padding, which a server may demand before it dials.
async fn write_padding(stream: &mut Stream, n_bytes: u64) -> io::Result<()> {
    let part = V2Message {
        padding: Some(Padding {
            data: vec![0; PADDING_PART_BYTES],
        }),
        ..V2Message::default()
    };

    for _ in 0..n_bytes.div_ceil(PADDING_PART_BYTES as u64) {
        write(stream, &part).await?;
    }
    Ok(())
}

/// Notes the nonce of a server's dial-back, and acknowledges it if a test expects it.
async fn dial_back(mut stream: Stream, expected: &Nonces) -> io::Result<()> {
    let DialBack { nonce } = read(&mut stream).await?;
    match expected.lock().get_mut(&nonce) {
        Some(has_come) => *has_come = true,
        None => return Ok(()),
    }

    // The acknowledgement has only a status, whose value for success is the default.
    write(&mut stream, &()).await?;
    stream.close().await
}

async fn read<M: Message + Default>(stream: &mut Stream) -> io::Result<M> {
    framing::read(stream, MAX_MESSAGE_BYTES).await
}

#[derive(Message)]
struct V2Message {
    #[prost(message, optional, tag = "1")]
    request: Option<DialRequest>,
    #[prost(message, optional, tag = "2")]
    response: Option<DialResponse>,
    #[prost(message, optional, tag = "3")]
    padding_request: Option<PaddingRequest>,
    #[prost(message, optional, tag = "4")]
    padding: Option<Padding>,
}

#[derive(Message)]
struct DialRequest {
    #[prost(bytes = "vec", repeated, tag = "1")]
    addrs: Vec<Vec<u8>>,
    #[prost(fixed64, tag = "2")]
    nonce: u64,
}

#[derive(Message)]
struct DialResponse {
    #[prost(int32, tag = "1")]
    status: i32,
    #[prost(int32, tag = "3")]
    dial_status: i32,
}

#[derive(Message)]
struct PaddingRequest {
    #[prost(uint64, tag = "2")]
    n_bytes: u64,
}

#[derive(Message)]
struct Padding {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
}

#[derive(Message)]
struct DialBack {
    #[prost(fixed64, tag = "1")]
    nonce: u64,
}

#[derive(Message)]
struct V1Message {
    #[prost(int32, optional, tag = "1")]
    kind: Option<i32>,
    #[prost(message, optional, tag = "2")]
    dial: Option<V1Dial>,
    #[prost(message, optional, tag = "3")]
    response: Option<V1Response>,
}

#[derive(Message)]
struct V1Dial {
    #[prost(message, optional, tag = "1")]
    peer: Option<V1Peer>,
}

#[derive(Message)]
struct V1Peer {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    addrs: Vec<Vec<u8>>,
}

#[derive(Message)]
struct V1Response {
    #[prost(int32, tag = "1")]
    status: i32,
    #[prost(bytes = "vec", tag = "3")]
    addr: Vec<u8>,
}
