//! What other members open streams for.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use bytes::Bytes;
use cluster_compat::types::PeerId;
use futures::StreamExt as _;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use futures::stream::FuturesUnordered;
use net::answer::answer_each;
use net::{Admission, Network, Quota, Stream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::debug;

use super::frames;
use super::gate::{Gate, parse_greeting};
use super::image::PassingFile;
use super::link::CHUNK_BYTES;
use super::member::Local;
use crate::protocol::{
    IDENTIFIED_PROTOCOL, IDENTIFIED_SNAPSHOT_PROTOCOL, MAX_FRAME_BYTES, PROTOCOL, SNAPSHOT_PROTOCOL,
    decode_head, decode_request, encode_reply,
};

/// Streams that wait to be taken in; a member has one, and one more for a snapshot.
const WAITING_STREAMS: usize = 256;

/// Streams that are served at the same time. Streams of broken connections may linger beside a member's current one.
const STREAMS: Quota = Quota { per_peer: 16, total: 256 };

/// Requests of one member that are worked on at the same time; more are read when one is done.
const MAX_REQUESTS: usize = 1024;

/// Pinsets that are received at the same time. There is one leader, and one that was.
const MAX_SNAPSHOTS: usize = 2;

/// While a pinset is put in place, the sender is notified this often that it goes on.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(1);

/// Answers others, from now on.
pub(super) fn start(
    network: &Network,
    local: &Arc<Local>,
    gate: &Arc<Gate>,
    folder: std::path::PathBuf,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let requests = network.accept(&[IDENTIFIED_PROTOCOL, PROTOCOL], WAITING_STREAMS)?;
    let snapshots = network.accept(&[IDENTIFIED_SNAPSHOT_PROTOCOL, SNAPSHOT_PROTOCOL], MAX_SNAPSHOTS)?;
    // Under Raft, every peer that has the secret is trusted.
    let limited = |quota| (network.clone(), Admission::new(quota, Quota::each(0)));
    let (member, admission) = (Arc::clone(local), Arc::clone(gate));
    let serve =
        move |peer, stream| logged(peer, talk(stream, peer, Arc::clone(&member), Arc::clone(&admission)));
    let answers = answer_each(requests, "raft stream".into(), limited(STREAMS), tasks.clone(), serve);
    tasks.spawn("raft requests", answers);
    let (member, admission) = (Arc::clone(local), Arc::clone(gate));
    let serve = move |peer, stream| {
        let file = PassingFile::new(&folder);
        logged(peer, receive(stream, peer, Arc::clone(&member), Arc::clone(&admission), file))
    };
    let quota = Quota { per_peer: MAX_SNAPSHOTS, total: MAX_SNAPSHOTS };
    let answers = answer_each(snapshots, "raft stream".into(), limited(quota), tasks.clone(), serve);
    tasks.spawn("raft snapshots", answers);
    Ok(())
}

async fn logged(peer: PeerId, served: impl Future<Output = io::Result<()>>) {
    if let Err(cause) = served.await {
        debug!(target: "raft", %peer, "stream: {cause}");
    }
}

/// Reads the other peer's greeting, and responds in the same protocol version.
async fn greet(stream: &mut Stream, peer: &PeerId, gate: &Gate, limit: Duration) -> io::Result<()> {
    let theirs = timeout(limit, frames::read(stream, MAX_FRAME_BYTES)).await??.unwrap_or_default();
    let is_identified = parse_greeting(&theirs).is_some_and(|greeting| greeting.cluster.is_some());
    frames::write(stream, &gate.greeting(is_identified).map_err(io::Error::other)?).await?;
    stream.flush().await?;
    gate.admit(peer, &theirs).map_err(io::Error::other)
}

/// Answers the requests of one member. They are begun in their order; what takes long holds up nothing else.
async fn talk(mut stream: Stream, peer: PeerId, local: Arc<Local>, gate: Arc<Gate>) -> io::Result<()> {
    greet(&mut stream, &peer, &gate, local.network_timeout).await?;
    let (mut reader, writer) = stream.split();
    let (frames_tx, mut frames_rx) = mpsc::channel::<Bytes>(1);
    let reads = async {
        while let Some(frame) = frames::read(&mut reader, MAX_FRAME_BYTES).await? {
            if frames_tx.send(frame).await.is_err() {
                break;
            }
        }
        drop(frames_tx);
        Ok::<_, io::Error>(())
    };
    let answers = async {
        let mut writer = BufWriter::new(writer);
        let mut working = FuturesUnordered::new();
        loop {
            tokio::select! {
                frame = frames_rx.recv(), if working.len() < MAX_REQUESTS => {
                    let Some(frame) = frame else { return Ok(()) };
                    let (number, request) = decode_request(&frame).map_err(io::Error::other)?;
                    let local = &local;
                    working.push(async move { (number, local.answer(peer, request).await) });
                }
                Some((number, reply)) = working.next() => {
                    frames::write(&mut writer, &encode_reply(number, &reply)).await?;
                    writer.flush().await?;
                }
            }
        }
    };
    tokio::select! {
        read = reads => read,
        answered = answers => answered,
    }
}

/// Takes a pinset.
async fn receive(
    mut stream: Stream,
    peer: PeerId,
    local: Arc<Local>,
    gate: Arc<Gate>,
    file: PassingFile,
) -> io::Result<()> {
    let limit = local.network_timeout;
    greet(&mut stream, &peer, &gate, limit).await?;
    let cut = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let head = timeout(limit, frames::read(&mut stream, MAX_FRAME_BYTES)).await??.ok_or_else(cut)?;
    let head = decode_head(&head).map_err(io::Error::other)?;
    let mut pins = tokio::fs::File::create(file.path()).await?;
    loop {
        let chunk = timeout(limit, frames::read(&mut stream, CHUNK_BYTES)).await??.ok_or_else(cut)?;
        if chunk.is_empty() {
            break;
        }
        tokio::io::AsyncWriteExt::write_all(&mut pins, &chunk).await?;
        local.progress.send_replace(());
    }
    tokio::io::AsyncWriteExt::flush(&mut pins).await?;
    drop(pins);
    let installed = local.on_snapshot(head, file);
    tokio::pin!(installed);
    let reply = loop {
        match timeout(SIGN_OF_LIFE_EVERY, &mut installed).await {
            Ok(reply) => break encode_reply(0, &reply),
            Err(_) => {
                frames::write(&mut stream, b"").await?;
                stream.flush().await?;
            }
        }
    };
    frames::write(&mut stream, &reply).await?;
    stream.close().await
}
