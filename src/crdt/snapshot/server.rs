//! Serves snapshots of the pinset to other Rust peers ([`crate::protocol::set_pb`]).

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::PeerId;
use futures::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use net::{Admission, Network, Quota};
use store::{Db, kv};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::core::snapshot_export::Page;
use crate::core::{self, snapshot_export};
use crate::node_stream::{IO_TIMEOUT, answer_each, read_request};
use crate::protocol::set_pb::{FRAGMENT_BYTES, Frame, MAX_REQUEST_BYTES, PROTOCOL, Request};
use crate::protocol::{context_pb, set_pb};
use crate::snapshot::digests::Digests;
use crate::snapshot::lease::Leases;

/// Number of bytes after which a response renews its client's lease.
const WRITE_BYTES: usize = 64 * 1024;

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
pub(super) const PAGE_BYTES: usize = 512 * 1024;

/// Maximum number of range digests in one frame.
const DIGESTS_PER_FRAME: usize = 8192;

/// Maximum number of encoded frames that wait to be sent. A slow client exerts backpressure on the
/// database reader.
const MAX_BUFFERED_FRAMES: usize = 4;

/// Responds to other peers' requests for snapshots.
#[derive(Clone)]
pub(crate) struct SnapshotServer {
    pub(crate) db: Db,
    pub(crate) digests: Arc<Digests>,
    pub(crate) leases: Arc<Leases>,
}

/// Decodes a request, and sends the frames of its response. Performs blocking I/O.
type Handler = fn(&SnapshotServer, PeerId, &[u8], &FrameSink) -> io::Result<()>;

impl SnapshotServer {
    /// Starts serving the snapshot protocol and the context protocol.
    pub(crate) fn serve(&self, network: &Network, tasks: &Tasks) -> Result<(), net::Error> {
        let protocols: [(_, _, _, Handler); 2] = [
            ("set", PROTOCOL, MAX_REQUEST_BYTES, Self::on_set_request),
            (
                "context",
                context_pb::PROTOCOL,
                context_pb::MAX_REQUEST_BYTES,
                Self::on_context_request,
            ),
        ];

        for (name, protocol, max_request_bytes, handler) in protocols {
            let streams = network.accept(&[protocol], MAX_QUEUED_REQUESTS)?;
            let quotas = Admission::new(TRUSTED_REQUESTS, UNTRUSTED_REQUESTS);
            let admission = (network.clone(), quotas);

            let server = self.clone();
            let network = network.clone();
            let respond = move |peer, stream| {
                let responding = server
                    .clone()
                    .respond(peer, stream, max_request_bytes, handler);
                let is_trusted = network.has_trusted_quota(&peer);
                async move {
                    if is_trusted {
                        responding.await
                    } else {
                        timeout(UNTRUSTED_TIMEOUT, responding).await?
                    }
                }
            };

            let answering = answer_each(streams, name, admission, respond, tasks.clone());
            tasks.spawn("crdt sets", answering);
        }
        Ok(())
    }

    /// Reads one request from `stream` and sends the response.
    async fn respond(
        self,
        peer: PeerId,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        max_request_bytes: usize,
        handler: Handler,
    ) -> io::Result<()> {
        let message = read_request(&mut stream, max_request_bytes).await?;

        let (out, mut frames) = mpsc::channel(MAX_BUFFERED_FRAMES);
        let out = FrameSink { frames: out };
        let leases = Arc::clone(&self.leases);
        let reading = tokio::task::spawn_blocking(move || handler(&self, peer, &message, &out));

        while let Some(frame) = frames.recv().await {
            for part in frame.chunks(WRITE_BYTES) {
                timeout(IO_TIMEOUT, stream.write_all(part)).await??;
                leases.renew(&peer);
            }
        }

        reading.await.map_err(io::Error::other)??;
        timeout(IO_TIMEOUT, stream.close()).await?
    }

    fn on_set_request(&self, _peer: PeerId, message: &[u8], out: &FrameSink) -> io::Result<()> {
        let request = match Request::decode(message) {
            Ok(request) => request,
            Err(cause) => {
                let reason = format!("it serves only peers of 0.4.0 or newer: {cause}");
                let _ = out.send(&Frame::Refused(reason));
                return Ok(());
            }
        };

        let sent = match request {
            Request::Digests => self.send_digests(out),
            Request::Rows { ranges, after } => send_rows(&self.db, &ranges, after, out),
        };
        sent.map_err(io::Error::other)
    }

    fn send_digests(&self, out: &FrameSink) -> Result<(), core::Error> {
        for digests in self.digests.list(&self.db)?.chunks(DIGESTS_PER_FRAME) {
            if out.send(&Frame::Digests(digests.to_vec())).is_break() {
                return Ok(());
            }
        }
        let _ = out.send(&Frame::End);
        Ok(())
    }
}

/// Passes encoded frames from the database reader to the network task. Sending returns `Break` once
/// the client is gone.
pub(super) struct FrameSink {
    frames: mpsc::Sender<Vec<u8>>,
}

impl FrameSink {
    fn send(&self, frame: &Frame) -> ControlFlow<()> {
        self.send_encoded(&frame.encode())
    }

    pub(super) fn send_encoded(&self, message: &[u8]) -> ControlFlow<()> {
        if message.len() > FRAGMENT_BYTES {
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
        ControlFlow::Continue(Some(key))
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
