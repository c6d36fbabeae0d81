//! Serves snapshots of the pinset to other Rust peers ([`crate::protocol::set_pb`]).

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use futures::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use net::{Admission, Network, Quota};
use store::{Db, kv};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::core::snapshot_export::Page;
use crate::core::{self, snapshot_export};
use crate::node_stream::{IO_TIMEOUT, answer_each, read_request};
use crate::protocol::set_pb;
use crate::protocol::set_pb::{
    FRAGMENT_BYTES, Frame, MAX_FRAME_BYTES, MAX_REQUEST_BYTES, PROTOCOL, Request,
};
use crate::snapshot::digests::Digests;

/// Maximum number of snapshot requests that wait to be served.
const MAX_QUEUED_REQUESTS: usize = 16;

/// Limits on concurrently served snapshot requests. Each one reads as fast as the disk and the
/// client allow.
const TRUSTED_REQUESTS: Quota = Quota {
    per_peer: 2,
    total: 8,
};
const UNTRUSTED_REQUESTS: Quota = Quota {
    per_peer: 1,
    total: 4,
};

/// How long an untrusted peer may take to read one snapshot response. A slow reader keeps a
/// database transaction open, which prevents the reuse of freed pages, and may keep other untrusted
/// peers waiting. A client that is cut off while it receives entries resumes after its last key.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(300);

/// Target payload size of one snapshot frame.
const PAGE_BYTES: usize = 512 * 1024;

/// Maximum number of range digests in one frame.
const DIGESTS_PER_FRAME: usize = 8192;

/// Maximum number of encoded frames that wait to be sent. A slow client exerts backpressure on the
/// database reader.
const MAX_BUFFERED_FRAMES: usize = 4;

/// Starts serving snapshot requests.
pub(crate) fn serve(
    network: &Network,
    db: Db,
    digests: Arc<Digests>,
    tasks: &Tasks,
) -> Result<(), net::Error> {
    let streams = network.accept(&[PROTOCOL], MAX_QUEUED_REQUESTS)?;
    let admission = (
        network.clone(),
        Admission::new(TRUSTED_REQUESTS, UNTRUSTED_REQUESTS),
    );

    let network = network.clone();
    let respond = move |peer, stream| {
        let responding = respond(stream, db.clone(), Arc::clone(&digests));
        let is_trusted = network.has_trusted_quota(&peer);
        async move {
            if is_trusted {
                responding.await
            } else {
                timeout(UNTRUSTED_TIMEOUT, responding).await?
            }
        }
    };

    tasks.spawn(
        "crdt sets",
        answer_each(streams, "set", admission, respond, tasks.clone()),
    );
    Ok(())
}

/// Reads one snapshot request from `stream` and sends the response.
async fn respond(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    db: Db,
    digests: Arc<Digests>,
) -> io::Result<()> {
    let message = read_request(&mut stream, MAX_REQUEST_BYTES).await?;
    let request = Request::decode(&message).map_err(io::Error::other)?;

    let (out, mut frames) = mpsc::channel(MAX_BUFFERED_FRAMES);
    let out = FrameSink {
        frames: out,
        can_split: set_pb::has_flag(&message),
    };
    let reading = tokio::task::spawn_blocking(move || send_response(&db, &digests, request, &out));

    while let Some(frame) = frames.recv().await {
        timeout(IO_TIMEOUT, stream.write_all(&frame)).await??;
    }

    reading
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)?;
    timeout(IO_TIMEOUT, stream.close()).await?
}

/// Passes encoded frames from the database reader to the network task. Sending returns `Break` once
/// the client is gone.
struct FrameSink {
    frames: mpsc::Sender<Vec<u8>>,
    /// Whether the client accepts entries that are split across frames, and frames that are split
    /// into fragments.
    can_split: bool,
}

/// DAG node hashes or tombstones that are being collected for one snapshot message.
#[derive(Default)]
struct FrameBuffer {
    items: Vec<Vec<u8>>,
    n_bytes: usize,
}

impl FrameSink {
    fn send(&self, frame: &Frame) -> ControlFlow<()> {
        self.send_encoded(&frame.encode())
    }

    fn send_encoded(&self, message: &[u8]) -> ControlFlow<()> {
        if self.can_split && message.len() > FRAGMENT_BYTES {
            return set_pb::fragments(message).try_for_each(|fragment| self.write(&fragment));
        }
        self.write(message)
    }

    fn write(&self, message: &[u8]) -> ControlFlow<()> {
        let mut length = unsigned_varint::encode::usize_buffer();
        let length = unsigned_varint::encode::usize(message.len(), &mut length);
        match self.frames.blocking_send([length, message].concat()) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }

    /// Adds an item to `buffer`, and sends the buffer as a frame when it is full.
    fn add(
        &self,
        buffer: &mut FrameBuffer,
        item: &[u8],
        make: fn(Vec<Vec<u8>>) -> Frame,
    ) -> ControlFlow<()> {
        buffer.items.push(item.to_vec());
        buffer.n_bytes += item.len();

        if buffer.n_bytes < PAGE_BYTES {
            ControlFlow::Continue(())
        } else {
            self.finish(buffer, make)
        }
    }

    fn finish(&self, buffer: &mut FrameBuffer, make: fn(Vec<Vec<u8>>) -> Frame) -> ControlFlow<()> {
        let items = std::mem::take(buffer).items;
        if items.is_empty() {
            ControlFlow::Continue(())
        } else {
            self.send(&make(items))
        }
    }

    /// Sends a page of entries. Returns the last key of the page, or `None` if the page is empty.
    fn send_page(&self, page: Page<'_>) -> ControlFlow<(), Option<String>> {
        let entry = match page {
            Page::Large(entry) => entry,
            Page::Entries(rows) => {
                let last = rows.last().map(|last| last.key.clone());
                self.send(&Frame::Rows(rows))?;
                return ControlFlow::Continue(last);
            }
        };

        let key = entry.key.clone();
        let n_bytes = entry.size();
        if self.can_split {
            let mut parts = entry.into_parts(PAGE_BYTES).peekable();
            while let Some(part) = parts.next() {
                let message = Frame::Rows(vec![part]).encode();
                let is_last = parts.peek().is_none();
                if is_last {
                    self.send_encoded(&message)?;
                } else {
                    self.send_encoded(&set_pb::set_flag(&message))?;
                }
            }
        } else if n_bytes <= 2 * MAX_FRAME_BYTES {
            // The entry may be too large for this client, which cannot read split messages. Send it
            // anyway, because the computed size is only an upper bound. The client rejects the
            // message if it really is too large.
            self.send(&Frame::Rows(vec![entry.to_entry()]))?;
        } else {
            self.send(&Frame::Refused(format!(
                "the versions of {key} take {n_bytes} bytes, and this peer reads at most \
                 {MAX_FRAME_BYTES}: upgrade it"
            )))?;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(Some(key))
    }
}

/// Reads the requested data from the database and sends it as frames. Performs blocking I/O.
fn send_response(
    db: &Db,
    digests: &Digests,
    request: Request,
    out: &FrameSink,
) -> Result<(), core::Error> {
    match request {
        Request::Extent => kv::read(db, |view| send_header(view, out)),
        Request::Digests => {
            for digests in digests.list(db)?.chunks(DIGESTS_PER_FRAME) {
                if out.send(&Frame::Digests(digests.to_vec())).is_break() {
                    return Ok(());
                }
            }
            let _ = out.send(&Frame::End);
            Ok(())
        }
        Request::Rows { ranges, after } => send_rows(db, &ranges, after, out),
    }
}

fn send_rows(
    db: &Db,
    ranges: &[String],
    mut after: String,
    out: &FrameSink,
) -> Result<(), core::Error> {
    for range in ranges {
        loop {
            match send_next_page(db, range, &after, out)? {
                ControlFlow::Continue(Some(last)) => after = last,
                ControlFlow::Continue(None) => break,
                ControlFlow::Break(()) => return Ok(()),
            }
        }
        after.clear();
    }

    let _ = out.send(&Frame::End);
    Ok(())
}

/// Reads and sends the next entries of a range. Continues with their last key, or with `None` at
/// the end of the range.
fn send_next_page(
    db: &Db,
    range: &str,
    after: &str,
    out: &FrameSink,
) -> Result<ControlFlow<(), Option<String>>, core::Error> {
    // The parts of an entry that is split across frames are sent within one read transaction, so
    // that they are consistent. Ordinary entries are sent after the transaction has ended.
    let mut entries = Vec::new();
    let sent = kv::read(db, |view| {
        match snapshot_export::page(view, range, after, PAGE_BYTES)? {
            Page::Entries(page) => {
                entries = page;
                Ok::<_, core::Error>(None)
            }
            large @ Page::Large(_) => Ok(Some(out.send_page(large))),
        }
    })?;

    Ok(sent.unwrap_or_else(|| out.send_page(Page::Entries(entries))))
}

/// Sends the snapshot header, the hashes of the merged DAG nodes, and the tombstones for unmerged
/// ones. Stops early if the client is gone.
fn send_header(view: &dyn store::KvRead, out: &FrameSink) -> Result<(), core::Error> {
    let Some(header) = snapshot_export::header(view)? else {
        let _ = out.send(&Frame::Refused("its own pinset is not whole".into()));
        return Ok(());
    };
    if out.send(&Frame::Extent(header)).is_break() {
        return Ok(());
    }

    let mut items = FrameBuffer::default();
    let mut flow = ControlFlow::Continue(());
    snapshot_export::nodes(view, &mut |node| {
        flow = out.add(&mut items, node, Frame::Nodes);
        flow
    })?;
    if flow.is_break() || out.finish(&mut items, Frame::Nodes).is_break() {
        return Ok(());
    }

    snapshot_export::deletes_ahead(view, &mut |pair| {
        flow = out.add(&mut items, pair, Frame::Deletes);
        flow
    })?;
    if flow.is_break() || out.finish(&mut items, Frame::Deletes).is_break() {
        return Ok(());
    }

    let _ = out.send(&Frame::End);
    Ok(())
}
