//! Reads blocks from one given IPFS daemon, in order to learn what that daemon stores.
//!
//! A reader has a host and an identity of its own, so it needs no IPFS node. It listens on no
//! address and serves nothing. Unlike a fetch, a read also returns corrupt blocks.

use std::io;
use std::time::Duration;

use base::task::Tasks;
use bytes::Bytes;
use cluster_types::{Multiaddr, PeerId};
use futures::stream::{self, BoxStream};
use futures::{AsyncWriteExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;
use wire::bitswap_pb::{Builder, Entry, MAX_MESSAGE_BYTES, Message, Part, Want};

use super::PROTOCOLS;
use crate::host::Host;
use crate::{Error, Stream, framing};

/// A reader closes after this long without a response, whether or not it waits for one.
const IDLE_TIMEOUT: Duration = Duration::from_mins(3);

/// Maximum number of the daemon's streams that are read at a time. Kubo opens one per response.
const MAX_STREAMS: usize = 16;

/// The daemon's response to the request for one block.
#[derive(Debug, PartialEq, Eq)]
pub enum BlockResponse {
    /// The unchecked bytes of a block. Only their hash tells which one it is.
    Block(Bytes),
    /// The binary CID of a block that the daemon does not serve.
    Absent(Vec<u8>),
}

/// A Bitswap connection to one daemon. Dropping it closes the connection.
pub struct DirectReader {
    requests: Stream,
    responses: mpsc::Receiver<BlockResponse>,
    _stop: DropGuard,
}

impl DirectReader {
    /// Connects to a daemon that has no swarm key.
    pub async fn connect(
        daemon: PeerId,
        addrs: &[Multiaddr],
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let tasks = tasks.child();
        let stop = tasks.token().drop_guard();
        let (host, inbound) = Host::for_ipfs(tasks.clone(), PROTOCOLS[0], MAX_STREAMS).await?;
        let requests = host.open(daemon, addrs, PROTOCOLS[0]).await?;

        let (tx, responses) = mpsc::channel(1);
        let stop_when_idle = tasks.token().drop_guard();
        tasks.spawn_until_stopped("direct bitswap reader", async move {
            forward(daemon, inbound, tx).await;
            drop(stop_when_idle);
        });

        Ok(Self {
            requests,
            responses,
            _stop: stop,
        })
    }

    /// Returns whether the reader can be used for another read.
    pub fn is_ready(&self) -> bool {
        !self.responses.is_closed() && self.responses.is_empty()
    }

    /// Asks for a few different blocks, and returns one response for each, in any order. The reader
    /// is unusable if this fails or is cancelled.
    pub async fn read(&mut self, cids: &[Vec<u8>]) -> io::Result<Vec<BlockResponse>> {
        self.send(cids.iter().map(|cid| want(cid))).await?;

        let mut responses = Vec::new();
        while responses.len() < cids.len() {
            let response = self.responses.recv().await.ok_or(io::ErrorKind::TimedOut)?;
            // The daemon would otherwise send the block as soon as it gets it.
            if let BlockResponse::Absent(cid) = &response {
                let cancellation = Entry {
                    is_cancelled: true,
                    ..want(cid)
                };
                self.send([cancellation]).await?;
            }
            responses.push(response);
        }
        Ok(responses)
    }

    async fn send(&mut self, entries: impl IntoIterator<Item = Entry<'_>>) -> io::Result<()> {
        let mut message = Builder::default();
        for entry in entries {
            message.entry(&entry);
        }

        self.requests.write_all(&message.build()).await?;
        self.requests.flush().await
    }
}

const fn want(cid: &[u8]) -> Entry<'_> {
    Entry {
        cid,
        priority: 1,
        is_cancelled: false,
        want: Want::Block,
        wants_dont_have: true,
    }
}

/// Passes on the responses from all streams of the daemon, until there has been none for too long.
async fn forward(
    daemon: PeerId,
    mut inbound: mpsc::Receiver<(PeerId, Stream)>,
    tx: mpsc::Sender<BlockResponse>,
) {
    let mut responses = stream::poll_fn(move |context| inbound.poll_recv(context))
        .filter(move |(sender, _)| std::future::ready(*sender == daemon))
        .flat_map_unordered(MAX_STREAMS, |(_, stream)| responses_on(stream))
        .boxed();

    while let Ok(Some(response)) = timeout(IDLE_TIMEOUT, responses.next()).await {
        if tx.send_timeout(response, IDLE_TIMEOUT).await.is_err() {
            return;
        }
    }
}

fn responses_on(stream: Stream) -> BoxStream<'static, BlockResponse> {
    stream::unfold(stream, next_message)
        .flat_map(stream::iter)
        .boxed()
}

/// Reads the responses in one message. The daemon's own wants are ignored.
async fn next_message(mut stream: Stream) -> Option<(Vec<BlockResponse>, Stream)> {
    let read = framing::read_bytes(&mut stream, MAX_MESSAGE_BYTES).await;
    let bytes = Bytes::from(read.ok()?);

    let parts = Message::decode(&bytes).ok()?.parts();
    let responses = parts.filter_map(|part| match part {
        Part::Block { data, .. } => Some(BlockResponse::Block(bytes.slice_ref(data))),
        Part::Presence { cid, has: false } => Some(BlockResponse::Absent(cid.to_vec())),
        _ => None,
    });
    Some((responses.collect(), stream))
}
