//! The server side of the Raft transport: serves request streams and receives snapshots.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use bytes::Bytes;
use cluster_types::PeerId;
use futures::StreamExt as _;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use futures::stream::FuturesUnordered;
use net::answer::answer_each;
use net::{Admission, Network, Quota, Stream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::debug;

use super::framing;
use super::incarnation::IncarnationGate;
use super::link::CHUNK_BYTES;
use super::node::RaftNode;
use super::snapshot::TempFile;
use crate::protocol::{
    MAX_FRAME_BYTES, PROTOCOL, Request, SNAPSHOT_PROTOCOL, TermHistory, decode_request,
    decode_snapshot_header, encode_reply,
};

/// Maximum number of incoming request streams that wait to be accepted. Each member normally opens
/// one.
const ACCEPT_BACKLOG: usize = 256;

/// Limits on concurrently served request streams. Streams of broken connections may linger beside a
/// member's current one.
const STREAMS: Quota = Quota {
    per_peer: 16,
    total: 256,
};

/// Maximum number of concurrent requests on one stream. At the limit, reading pauses to apply
/// backpressure.
const MAX_REQUESTS: usize = 1024;

/// Maximum number of snapshots received concurrently: one from the current leader and one from a
/// deposed leader.
const MAX_SNAPSHOTS: usize = 2;

/// Interval of the keepalive frames that a follower sends to the leader while it installs a
/// snapshot.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// Starts serving the Raft request and snapshot protocols.
pub(super) fn start(
    network: &Network,
    local: &Arc<RaftNode>,
    gate: &Arc<IncarnationGate>,
    directory: std::path::PathBuf,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let requests = network.accept(&[PROTOCOL], ACCEPT_BACKLOG)?;
    let snapshots = network.accept(&[SNAPSHOT_PROTOCOL], MAX_SNAPSHOTS)?;
    // Under Raft, every peer that has the secret is trusted.
    let limited = |quota| (network.clone(), Admission::new(quota, Quota::each(0)));

    let member = Arc::clone(local);
    let admission = Arc::clone(gate);
    let serve = move |peer, stream| {
        log_failure(
            peer,
            serve_requests(stream, peer, Arc::clone(&member), Arc::clone(&admission)),
        )
    };
    let responses = answer_each(
        requests,
        "raft stream".into(),
        limited(STREAMS),
        tasks.clone(),
        serve,
    );
    tasks.spawn("raft requests", responses);

    let member = Arc::clone(local);
    let admission = Arc::clone(gate);
    let serve = move |peer, stream| {
        let file = TempFile::new(&directory);
        log_failure(
            peer,
            receive_snapshot(
                stream,
                peer,
                Arc::clone(&member),
                Arc::clone(&admission),
                file,
            ),
        )
    };
    let quota = Quota {
        per_peer: MAX_SNAPSHOTS,
        total: MAX_SNAPSHOTS,
    };
    let responses = answer_each(
        snapshots,
        "raft stream".into(),
        limited(quota),
        tasks.clone(),
        serve,
    );
    tasks.spawn("raft snapshots", responses);
    Ok(())
}

async fn log_failure(peer: PeerId, served: impl Future<Output = io::Result<()>>) {
    if let Err(cause) = served.await {
        debug!(target: "raft", %peer, "stream: {cause}");
    }
}

/// Reads the other peer's handshake, responds, and checks whether the peer is admitted.
async fn exchange_handshakes(
    stream: &mut Stream,
    peer: &PeerId,
    gate: &IncarnationGate,
    limit: Duration,
) -> io::Result<()> {
    let theirs = timeout(limit, framing::read(stream, MAX_FRAME_BYTES))
        .await??
        .unwrap_or_default();

    let own = gate.handshake().map_err(io::Error::other)?;
    framing::write(stream, &own).await?;
    stream.flush().await?;

    gate.admit(peer, &theirs).map_err(io::Error::other)
}

/// Serves one member's request stream. Requests start in order and run concurrently, so a slow one
/// blocks no other.
async fn serve_requests(
    mut stream: Stream,
    peer: PeerId,
    local: Arc<RaftNode>,
    gate: Arc<IncarnationGate>,
) -> io::Result<()> {
    exchange_handshakes(&mut stream, &peer, &gate, local.network_timeout).await?;

    let (mut reader, writer) = stream.split();
    let (frames_tx, mut frames_rx) = mpsc::channel::<Bytes>(1);

    let reads = async {
        while let Some(frame) = framing::read(&mut reader, MAX_FRAME_BYTES).await? {
            if frames_tx.send(frame).await.is_err() {
                break;
            }
        }
        drop(frames_tx);
        Ok::<_, io::Error>(())
    };

    let responses = async {
        let mut writer = BufWriter::new(writer);
        let mut working = FuturesUnordered::new();
        loop {
            tokio::select! {
                frame = frames_rx.recv(), if working.len() < MAX_REQUESTS => {
                    let Some(frame) = frame else { return Ok(()) };
                    let (number, request) = decode_request(&frame).map_err(io::Error::other)?;
                    if let Request::Append { vote, .. } = &request {
                        let history = TermHistory::decode(&frame).map_err(io::Error::other)?;
                        local.on_term_history(*vote, &history);
                    }

                    let local = &local;
                    working.push(async move {
                        (number, local.handle_request(peer, request).await)
                    });
                }
                Some((number, reply)) = working.next() => {
                    framing::write(&mut writer, &encode_reply(number, &reply)).await?;
                    writer.flush().await?;
                }
            }
        }
    };

    tokio::select! {
        read = reads => read,
        responded = responses => responded,
    }
}

/// Receives a snapshot into `file`, installs it, and sends the reply.
async fn receive_snapshot(
    mut stream: Stream,
    peer: PeerId,
    local: Arc<RaftNode>,
    gate: Arc<IncarnationGate>,
    file: TempFile,
) -> io::Result<()> {
    let limit = local.network_timeout;
    exchange_handshakes(&mut stream, &peer, &gate, limit).await?;

    let header = read_snapshot_frame(&mut stream, MAX_FRAME_BYTES, limit).await?;
    let history = TermHistory::decode(&header).map_err(io::Error::other)?;
    let header = decode_snapshot_header(&header).map_err(io::Error::other)?;

    let mut pins = tokio::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(file.path())
        .await?;
    loop {
        let chunk = read_snapshot_frame(&mut stream, CHUNK_BYTES, limit).await?;
        if chunk.is_empty() {
            break;
        }
        tokio::io::AsyncWriteExt::write_all(&mut pins, &chunk).await?;
        local.progress.send_replace(());
    }
    tokio::io::AsyncWriteExt::flush(&mut pins).await?;
    drop(pins);

    let installed = local.on_snapshot(header, history, file);
    tokio::pin!(installed);
    let reply = loop {
        match timeout(KEEPALIVE_EVERY, &mut installed).await {
            Ok(reply) => break encode_reply(0, &reply),
            Err(_) => {
                framing::write(&mut stream, b"").await?;
                stream.flush().await?;
            }
        }
    };

    framing::write(&mut stream, &reply).await?;
    stream.close().await
}

/// Reads the next frame of a snapshot within `limit`. The end of the stream is an error.
async fn read_snapshot_frame(
    stream: &mut Stream,
    max_bytes: usize,
    limit: Duration,
) -> io::Result<Bytes> {
    let frame = timeout(limit, framing::read(stream, max_bytes)).await??;
    frame.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
