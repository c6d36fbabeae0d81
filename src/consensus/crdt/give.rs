//! Gives the whole pinset to peers of ours that ask for it ([`crate::wire::set_pb`]).

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::core::{self, share};
use super::digests::Digests;
use super::nodes::{PATIENCE, answer_each, read_request};
use crate::net::{self, Admission, Network, Quota};
use crate::store::{Db, kv};
use crate::task::Tasks;
use crate::wire::set_pb::{Frame, MAX_REQUEST_BYTES, PROTOCOL, Request};

/// Requests that wait for their turn.
const WAITING_REQUESTS: usize = 16;

/// Requests that are answered at the same time; each reads as fast as the disk and the asker allow.
const TRUSTED_REQUESTS: Quota = Quota { per_peer: 2, total: 8 };
const UNTRUSTED_REQUESTS: Quota = Quota { per_peer: 1, total: 4 };

/// How long an untrusted peer may take to read one response. The database cannot reuse pages while an extent is sent,
/// and other followers may be waiting. A transfer of rows resumes where it was cut off.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(300);

/// Bytes of keys and values read in one snapshot, and sent as one frame.
const PAGE_BYTES: usize = 512 * 1024;

/// Names of nodes in one frame.
const NAMES: usize = 8192;

/// Frames that are read ahead of what is sent.
const FRAMES_AHEAD: usize = 4;

/// Answers requests for the pinset.
pub(super) fn serve(
    network: &Network,
    db: Db,
    digests: Arc<Digests>,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let streams = network.accept(&[PROTOCOL], WAITING_REQUESTS)?;
    let admission = (network.clone(), Admission::new(TRUSTED_REQUESTS, UNTRUSTED_REQUESTS));
    let network = network.clone();
    let answer = move |peer, stream| {
        let answered = answer(stream, db.clone(), Arc::clone(&digests));
        let is_trusted = network.has_trusted_quota(&peer);
        async move { if is_trusted { answered.await } else { timeout(UNTRUSTED_TIMEOUT, answered).await? } }
    };
    tasks.spawn("crdt sets", answer_each(streams, "set", admission, answer, tasks.clone()));
    Ok(())
}

/// Reads one request and sends what it asks for.
async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    db: Db,
    digests: Arc<Digests>,
) -> io::Result<()> {
    let message = read_request(&mut stream, MAX_REQUEST_BYTES).await?;
    let request = Request::decode(&message).map_err(io::Error::other)?;
    let (out, mut frames) = mpsc::channel(FRAMES_AHEAD);
    let reading = tokio::task::spawn_blocking(move || give(&db, &digests, request, &out));
    while let Some(frame) = frames.recv().await {
        timeout(PATIENCE, stream.write_all(&frame)).await??;
    }
    reading.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
    timeout(PATIENCE, stream.close()).await?
}

/// Where encoded frames go; a receiver that does not want them any more has closed it.
struct Out<'a>(&'a mpsc::Sender<Vec<u8>>);

impl Out<'_> {
    fn send(&self, frame: &Frame) -> ControlFlow<()> {
        let message = frame.encode();
        let mut length = unsigned_varint::encode::usize_buffer();
        let length = unsigned_varint::encode::usize(message.len(), &mut length);
        match self.0.blocking_send([length, &message].concat()) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }

    /// Adds an item to a frame, and sends it when it is full.
    fn add(&self, items: &mut Vec<Vec<u8>>, item: &[u8], make: fn(Vec<Vec<u8>>) -> Frame) -> ControlFlow<()> {
        items.push(item.to_vec());
        if items.len() < NAMES { ControlFlow::Continue(()) } else { self.send(&make(std::mem::take(items))) }
    }
}

/// Reads what was requested; blocks.
fn give(
    db: &Db,
    digests: &Digests,
    request: Request,
    out: &mpsc::Sender<Vec<u8>>,
) -> Result<(), core::Error> {
    let out = Out(out);
    match request {
        Request::Extent => kv::read(db, |view| give_extent(view, &out)),
        Request::Digests => {
            for digests in digests.list(db)?.chunks(NAMES) {
                if out.send(&Frame::Digests(digests.to_vec())).is_break() {
                    return Ok(());
                }
            }
            let _ = out.send(&Frame::End);
            Ok(())
        }
        Request::Rows { ranges, after } => give_rows(db, &ranges, after, &out),
    }
}

fn give_rows(db: &Db, ranges: &[String], mut after: String, out: &Out<'_>) -> Result<(), core::Error> {
    for range in ranges {
        loop {
            let rows = kv::read(db, |view| share::rows(view, range, &after, PAGE_BYTES))?;
            let last = rows.last().map(|last| last.key.clone());
            if out.send(&Frame::Rows(rows)).is_break() {
                return Ok(());
            }
            let Some(last) = last else { break };
            after = last;
        }
        after.clear();
    }
    let _ = out.send(&Frame::End);
    Ok(())
}

fn give_extent(view: &dyn crate::store::KvRead, out: &Out<'_>) -> Result<(), core::Error> {
    let Some(extent) = share::extent(view)? else {
        let _ = out.send(&Frame::Refused("its own pinset is not whole".into()));
        return Ok(());
    };
    let mut flow = out.send(&Frame::Extent(extent));
    let mut items = Vec::new();
    if flow.is_continue() {
        share::nodes(view, &mut |node| {
            flow = out.add(&mut items, node, Frame::Nodes);
            flow
        })?;
    }
    if flow.is_continue() && !items.is_empty() {
        flow = out.send(&Frame::Nodes(std::mem::take(&mut items)));
    }
    if flow.is_continue() {
        share::deletes_ahead(view, &mut |pair| {
            flow = out.add(&mut items, pair, Frame::Deletes);
            flow
        })?;
    }
    if flow.is_continue() && !items.is_empty() {
        flow = out.send(&Frame::Deletes(items));
    }
    if flow.is_continue() {
        let _ = out.send(&Frame::End);
    }
    Ok(())
}
