//! Server and client of the protocol that streams a DAG node together with its ancestors
//! ([`crate::protocol::nodes_pb`]). Also implements the fetcher's network interface, [`Exchange`],
//! on libp2p.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_types::{Cid, PeerId};
use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use net::{Admission, Network, Quota, answer};
use store::{Db, KvRead, blocks, kv};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{debug, error};
use wire::crdt_pb;

use super::fetch::{Exchange, NodeStream};
use super::unannounced::UnannouncedNodes;
use super::unfetched::UnfetchedHeads;
use crate::protocol::nodes_pb::{MAX_REQUEST_BYTES, PROTOCOL, Request};
use crate::protocol::set_pb::MAX_ITEM_BYTES;
use crate::transfer_error::TransferError;

/// Maximum number of requests for DAG nodes that wait to be served.
const MAX_QUEUED_REQUESTS: usize = 64;

/// Limits on concurrently served requests for DAG nodes.
const TRUSTED_REQUESTS: Quota = Quota {
    per_peer: 8,
    total: 32,
};
const UNTRUSTED_REQUESTS: Quota = Quota {
    per_peer: 2,
    total: 16,
};

/// Bytes of blocks that are read in one transaction and buffered until they are sent.
const CHUNK_BYTES: usize = 256 * 1024;

/// Maximum number of visited DAG nodes that the server remembers for one response, at about 100
/// bytes each. A client that needs more nodes sends another request.
const MAX_NODES: usize = 32 * 1024;

/// Timeout for one read or write on a libp2p stream of the CRDT protocols.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts serving other peers' requests for a DAG node and its ancestors.
pub(super) fn serve(
    network: &Network,
    stored: BlockServer,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let streams = network.accept(&[PROTOCOL], MAX_QUEUED_REQUESTS)?;
    let respond = move |_, stream| respond(stream, stored.clone());
    let admission = (
        network.clone(),
        Admission::new(TRUSTED_REQUESTS, UNTRUSTED_REQUESTS),
    );

    tasks.spawn(
        "crdt nodes",
        answer_each(streams, "nodes", admission, respond, tasks.clone()),
    );
    Ok(())
}

/// Serves each incoming libp2p stream in its own task, within the limits on concurrent requests,
/// and logs failures.
pub(super) async fn answer_each<F: Future<Output = io::Result<()>> + Send + 'static>(
    requests: mpsc::Receiver<(PeerId, net::Stream)>,
    what: &'static str,
    admission: (Network, Admission),
    respond: impl Fn(PeerId, net::Stream) -> F,
    tasks: Tasks,
) {
    let respond = |peer, stream| {
        let responding = respond(peer, stream);
        async move {
            if let Err(cause) = responding.await {
                debug!(target: "crdt", %peer, "request for {what}: {cause}");
            }
        }
    };

    answer::answer_each(
        requests,
        format!("crdt {what} request"),
        admission,
        tasks,
        respond,
    )
    .await;
}

/// Reads until the remote side closes its half of the stream. Fails if the message exceeds
/// `max_bytes`.
pub(super) async fn read_request(
    stream: &mut (impl AsyncRead + Unpin),
    max_bytes: usize,
) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    let mut limited = stream.take(max_bytes as u64 + 1);
    timeout(IO_TIMEOUT, limited.read_to_end(&mut message)).await??;

    if message.len() > max_bytes {
        return Err(io::Error::other(format!(
            "request of more than {max_bytes} bytes"
        )));
    }
    Ok(message)
}

/// Reads one request for a DAG node and its ancestors, and sends their blocks.
async fn respond(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    stored: BlockServer,
) -> io::Result<()> {
    let message = read_request(&mut stream, MAX_REQUEST_BYTES).await?;
    let request = Request::decode(&message).map_err(io::Error::other)?;

    let want = request.want;
    let mut ancestry = Ancestry::new(&request, Arc::clone(&stored.unannounced));
    loop {
        let db = stored.db.clone();
        let read = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::new();
            kv::read(&db, |view| ancestry.read(view, &mut chunk)).map(|()| (ancestry, chunk))
        });
        let chunk;
        (ancestry, chunk) = read
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;

        if chunk.is_empty() {
            return timeout(IO_TIMEOUT, stream.close()).await?;
        }
        timeout(IO_TIMEOUT, stream.write_all(&chunk)).await??;
        stored.unfetched.on_fetched(&[want]);
    }
}

/// A breadth-first traversal of a DAG node and its ancestors.
struct Ancestry {
    queue: VecDeque<Cid>,
    /// DAG nodes that have been queued or that the client already has; at most [`MAX_NODES`].
    seen: HashSet<Cid>,
    bytes_left: u64,
    min_height: u64,
    unannounced: Arc<UnannouncedNodes>,
    is_first: bool,
}

impl Ancestry {
    fn new(request: &Request, unannounced: Arc<UnannouncedNodes>) -> Self {
        let mut seen: HashSet<Cid> = request.have.iter().copied().collect();
        seen.insert(request.want);
        Self {
            queue: [request.want].into(),
            seen,
            bytes_left: request.max_bytes,
            min_height: request.min_height,
            unannounced,
            is_first: true,
        }
    }

    /// Appends the next length-prefixed blocks to `chunk`. Appends nothing once the traversal is
    /// finished.
    fn read(&mut self, view: &dyn KvRead, chunk: &mut Vec<u8>) -> Result<(), store::Error> {
        while chunk.len() < CHUNK_BYTES
            && let Some(cid) = self.queue.pop_front()
        {
            let Some(block) = blocks::get(view, &blocks::key(&cid))? else {
                continue;
            };

            let node = crdt_pb::decode_node(block.data).ok();
            let height = node.as_ref().map_or(u64::MAX, |node| node.delta.priority);
            if height < self.min_height && !self.is_first && !self.unannounced.contains(&cid) {
                continue;
            }

            let size = block.data.len() as u64;
            if size > self.bytes_left && !self.is_first {
                self.queue.clear();
                return Ok(());
            }
            self.bytes_left = self.bytes_left.saturating_sub(size);
            self.is_first = false;

            let mut buffer = unsigned_varint::encode::usize_buffer();
            let length = unsigned_varint::encode::usize(block.data.len(), &mut buffer);
            chunk.extend_from_slice(length);
            chunk.extend_from_slice(block.data);

            for parent in node.into_iter().flat_map(|node| node.links) {
                if self.seen.len() < MAX_NODES && self.seen.insert(parent) {
                    self.queue.push_back(parent);
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Exchange for Network {
    async fn block(&self, cid: Cid, likely: &[PeerId]) -> Result<Vec<u8>, TransferError> {
        Ok(self.fetch_block(cid, likely).await?.into())
    }

    fn streamers(&self, likely: &[PeerId]) -> Vec<PeerId> {
        let connected = self.connected_peers();
        let is_any_connected = likely.iter().any(|peer| connected.contains(peer));
        let candidates: &[PeerId] = if is_any_connected { likely } else { &connected };

        // Only trusted peers are asked to stream DAG nodes. Peers are tried one after another, so
        // an unresponsive untrusted peer would delay the fetch. The bitswap fallback still asks
        // untrusted peers.
        let is_streamer =
            |peer: &&PeerId| self.speaks(peer, PROTOCOL) && self.has_trusted_quota(peer);
        candidates.iter().filter(is_streamer).copied().collect()
    }

    async fn stream(
        &self,
        peer: PeerId,
        request: Request,
    ) -> Result<Box<dyn NodeStream>, TransferError> {
        let (mut stream, _) = self.open(peer, &[PROTOCOL]).await?;
        stream.write_all(&request.encode()).await?;
        stream.close().await?;

        Ok(Box::new(BlockReader(BufReader::new(stream))))
    }
}

/// Reads the blocks of the DAG nodes that a peer streams in response to a request.
struct BlockReader<S>(BufReader<S>);

#[async_trait]
impl<S: AsyncRead + Unpin + Send> NodeStream for BlockReader<S> {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, TransferError> {
        Ok(self.read().await?)
    }
}

impl<S: AsyncRead + Unpin> BlockReader<S> {
    async fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        read_length_prefixed(&mut self.0, MAX_ITEM_BYTES).await
    }
}

/// Reads a message that is prefixed with its length as an unsigned varint. Returns `None` at the
/// end of the stream.
pub(super) async fn read_length_prefixed(
    stream: &mut (impl AsyncRead + Unpin),
    max_bytes: usize,
) -> io::Result<Option<Vec<u8>>> {
    let Some(length) = read_length(stream).await? else {
        return Ok(None);
    };
    if length > max_bytes {
        return Err(io::Error::other(format!(
            "{length} bytes where {max_bytes} are the most"
        )));
    }

    // Memory grows with the bytes that arrive, not with the announced length.
    let mut data = Vec::with_capacity(length.min(4 * CHUNK_BYTES));
    let n_read = stream.take(length as u64).read_to_end(&mut data).await?;
    if n_read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(data))
}

async fn read_length(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<usize>> {
    let mut buffer = unsigned_varint::encode::usize_buffer();
    for at in 0..buffer.len() {
        match stream.read(&mut buffer[at..=at]).await? {
            0 if at == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            _ => {}
        }

        if let Ok((length, _)) = unsigned_varint::decode::usize(&buffer[..=at]) {
            return Ok(Some(length));
        }
    }
    Err(io::Error::other("a length that does not end"))
}

/// Serves the stored DAG blocks to other peers.
#[derive(Clone)]
pub(super) struct BlockServer {
    pub(super) db: Db,
    /// Records which local heads other peers have fetched.
    pub(super) unfetched: Arc<UnfetchedHeads>,
    pub(super) unannounced: Arc<UnannouncedNodes>,
}

impl net::Blocks for BlockServer {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        let block = blocks::load(&self.db, cid).unwrap_or_else(|cause| {
            error!(target: "crdt", "cannot serve {cid}: {cause}");
            None
        });
        self.unfetched.on_fetched(std::slice::from_ref(cid));
        block
    }
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;
    use store::Mem;
    use wire::crdt_pb::{Delta, Element, encode_node, node_cid};

    use super::*;

    /// Returns a store with a chain of `n` DAG nodes, and their CIDs, oldest first.
    fn chain(n: usize) -> (Mem, Vec<Cid>) {
        let store = Mem::new();
        let mut cids: Vec<Cid> = Vec::new();
        kv::write(&store, |transaction| {
            for i in 0..n {
                let element = Element {
                    key: &format!("/K{i}"),
                    id: "",
                    value: b"v",
                };
                let delta = Delta {
                    elements: vec![element],
                    priority: i as u64 + 1,
                    ..Delta::default()
                };
                let block = encode_node(&cids[i.saturating_sub(1)..i], &delta);
                let cid = node_cid(&block);
                transaction.put(
                    store::Table::Blocks,
                    &blocks::key(&cid),
                    &blocks::row(&block, true),
                )?;
                cids.push(cid);
            }
            Ok::<_, store::Error>(())
        })
        .unwrap();
        (store, cids)
    }

    /// Encodes and decodes the response to `request`, and returns the CIDs of its blocks.
    async fn respond(store: &Mem, request: &Request) -> Vec<Cid> {
        read_all(store, Ancestry::new(request, Arc::default())).await
    }

    async fn read_all(store: &Mem, mut ancestry: Ancestry) -> Vec<Cid> {
        let mut bytes = Vec::new();
        loop {
            let mut chunk = Vec::new();
            kv::read(store, |view| ancestry.read(view, &mut chunk)).unwrap();
            if chunk.is_empty() {
                break;
            }
            bytes.extend(chunk);
        }
        let mut reading = BlockReader(BufReader::new(Cursor::new(bytes)));
        let mut cids = Vec::new();
        while let Some(block) = reading.next().await.unwrap() {
            cids.push(node_cid(&block));
        }
        cids
    }

    #[tokio::test]
    async fn response_runs_from_wanted_node_to_known_ancestors() {
        let (store, mut cids) = chain(5000);
        cids.reverse();
        let request = |want: Cid, have: &[Cid], max_bytes| Request {
            want,
            have: have.to_vec(),
            max_bytes,
            min_height: 0,
        };
        for (min_height, n_sent) in [(4998, 3), (6000, 1)] {
            let above = Request {
                min_height,
                ..request(cids[0], &[], u64::MAX)
            };
            assert_eq!(respond(&store, &above).await, cids[..n_sent]);
        }
        assert_eq!(
            respond(&store, &request(cids[0], &[], u64::MAX)).await,
            cids
        );
        assert_eq!(
            respond(&store, &request(cids[10], &cids[15..16], u64::MAX)).await,
            cids[10..15]
        );
        assert_eq!(respond(&store, &request(cids[0], &[], 0)).await, cids[..1]);
        assert!(
            respond(&store, &request(node_cid(b"unknown"), &[], u64::MAX))
                .await
                .is_empty()
        );
        let some = respond(&store, &request(cids[0], &[], 1000)).await;
        assert!(
            some.len() > 5 && some.len() < 20 && cids.starts_with(&some),
            "{}",
            some.len()
        );
    }

    #[tokio::test]
    async fn response_has_the_own_nodes_since_the_previous_announcement() {
        let (store, cids) = chain(10);
        let unannounced = Arc::new(UnannouncedNodes::default());
        unannounced.on_made(&cids);
        unannounced.on_announced(&[cids[6], cids[9]]);
        let request = Request {
            want: cids[9],
            have: Vec::new(),
            max_bytes: u64::MAX,
            min_height: 100,
        };

        let sent = read_all(&store, Ancestry::new(&request, unannounced)).await;

        assert_eq!(sent, [cids[9], cids[8], cids[7]]);
    }

    #[tokio::test]
    async fn malformed_responses_are_errors() {
        for bad in ["05aabb", "8080", "ffffffffffffffffff7f", "818001"] {
            let mut reading = BlockReader(BufReader::new(Cursor::new(hex::decode(bad).unwrap())));
            assert!(reading.next().await.is_err(), "{bad}");
        }
    }
}
