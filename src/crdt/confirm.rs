//! Asks cluster members whether they have merged this peer's DAG heads. Older versions of rewritten
//! pins may only be removed once all members have ([`core::prune`]).

use std::io;
use std::sync::Arc;

use base::task::Tasks;
use cluster_types::{Cid, PeerId};
use futures::io::AsyncWriteExt as _;
use net::{Admission, Network, Quota, Stream};
use store::{Db, kv};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use wire::crdt_pb::{decode_heads, encode_heads};

use super::commands::Cmd;
use super::core::{self, prune};
use super::node_stream::{IO_TIMEOUT, answer_each, read_request};
use super::trust::Trust;
use crate::protocol::set_pb::CONFIRM_PROTOCOL;

/// Maximum number of queued requests in which other peers ask whether this peer has merged their
/// heads.
const MAX_QUEUED_REQUESTS: usize = 16;

/// Limits on concurrently served requests to confirm that DAG heads have been merged. A peer sends
/// at most one such request per compaction round.
const REQUESTS: Quota = Quota {
    per_peer: 1,
    total: 8,
};

/// Maximum size of a confirmation request or response: about 6,000 heads.
const MAX_MESSAGE_BYTES: usize = 256 << 10;

/// Serves requests to confirm that DAG heads have been merged, which peers send before they remove
/// old versions of pins. Untrusted peers are refused, because this peer would ignore their
/// removals.
pub(super) fn serve(
    network: &Network,
    db: Db,
    trust: Arc<Trust>,
    commands: mpsc::Sender<Cmd>,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let streams = network.accept(&[CONFIRM_PROTOCOL], MAX_QUEUED_REQUESTS)?;
    let admission = (network.clone(), Admission::new(REQUESTS, REQUESTS));

    let respond = move |peer, stream| {
        let is_trusted = trust.is_trusted(&peer);
        let responding = respond(stream, db.clone(), commands.clone());
        async move {
            if is_trusted {
                responding.await
            } else {
                Err(io::Error::other("the peer is not trusted"))
            }
        }
    };

    tasks.spawn(
        "crdt confirmations",
        answer_each(streams, "confirmation", admission, respond, tasks.clone()),
    );
    Ok(())
}

async fn respond(mut stream: Stream, db: Db, commands: mpsc::Sender<Cmd>) -> io::Result<()> {
    let request = read_request(&mut stream, MAX_MESSAGE_BYTES).await?;
    let remote_heads = decode_heads(&request).map_err(io::Error::other)?;

    let mut heads = complete_heads(&db, remote_heads).await?;
    if !heads.is_empty() {
        // The requester must learn of every delete that this peer accepted before it merged the
        // requester's heads. Such a delete may still be in the uncommitted batch, so commit the
        // batch before reading the heads for the response.
        flush_batch(&commands).await?;
        heads = complete_heads(&db, Vec::new()).await?;
    }

    timeout(IO_TIMEOUT, stream.write_all(&encode_heads(&heads))).await??;
    timeout(IO_TIMEOUT, stream.close()).await?
}

/// Has the worker thread commit its pending batch, and waits until it has.
async fn flush_batch(commands: &mpsc::Sender<Cmd>) -> io::Result<()> {
    let (respond_to, flushed) = oneshot::channel();
    let flush = Cmd::Flush {
        key: None,
        respond_to,
    };
    if commands.send(flush).await.is_err() {
        return Err(io::Error::other("the peer is stopping"));
    }

    let result = flushed.await.map_err(io::Error::other)?;
    result.map_err(io::Error::other)
}

async fn complete_heads(db: &Db, merged: Vec<Cid>) -> io::Result<Vec<Cid>> {
    let db = db.clone();
    let read = tokio::task::spawn_blocking(move || {
        kv::read(&db, |view| prune::complete_heads(&merged, view))
    });
    let heads: Result<_, core::Error> = read.await.map_err(io::Error::other)?;
    Ok(heads.map_err(io::Error::other)?.unwrap_or_default())
}

/// Asks `peer` to confirm that it has merged `heads`. Returns the peer's own heads, or an error if
/// it cannot confirm.
pub(super) async fn request_confirmation(
    network: &Network,
    peer: PeerId,
    heads: &[Cid],
) -> io::Result<Vec<Cid>> {
    let exchange = async {
        let (mut stream, _) = network
            .open(peer, &[CONFIRM_PROTOCOL])
            .await
            .map_err(io::Error::other)?;
        stream.write_all(&encode_heads(heads)).await?;
        stream.close().await?;
        read_request(&mut stream, MAX_MESSAGE_BYTES).await
    };

    let response = timeout(IO_TIMEOUT, exchange).await??;

    let remote_heads = decode_heads(&response).map_err(io::Error::other)?;
    if remote_heads.is_empty() {
        return Err(io::Error::other("it has not merged all updates yet"));
    }
    Ok(remote_heads)
}
