//! Serves snapshots of the pinset to other Rust peers ([`crate::protocol::set_pb`]).

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::PeerId;
use futures::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use net::{Admission, Network, Quota};
use store::{Db, KvRead, kv};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::core::deferred::DeferredHistory;
use crate::core::snapshot_export::Page;
use crate::core::{self, snapshot_export};
use crate::node_stream::{IO_TIMEOUT, answer_each, read_request};
use crate::protocol::set_pb::{
    FRAGMENT_BYTES, Frame, MAX_FRAME_BYTES, MAX_REQUEST_BYTES, PROTOCOL, Request, SnapshotHeader,
};
use crate::protocol::{context_pb, set_pb};
use crate::snapshot::digests::Digests;
use crate::snapshot::lease::Leases;

/// Why a peer that is catching up itself serves no snapshot.
pub(super) const NOT_WHOLE: &str = "its own pinset is not whole";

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
const PAGE_BYTES: usize = 512 * 1024;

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
type Handler = fn(&SnapshotServer, PeerId, &[u8], &mut FrameSink) -> io::Result<()>;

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
        let mut out = FrameSink {
            frames: out,
            can_split: true,
        };
        let leases = Arc::clone(&self.leases);
        let reading = tokio::task::spawn_blocking(move || handler(&self, peer, &message, &mut out));

        while let Some(frame) = frames.recv().await {
            for part in frame.chunks(WRITE_BYTES) {
                timeout(IO_TIMEOUT, stream.write_all(part)).await??;
                leases.renew(&peer);
            }
        }

        reading.await.map_err(io::Error::other)??;
        timeout(IO_TIMEOUT, stream.close()).await?
    }

    fn on_set_request(&self, peer: PeerId, message: &[u8], out: &mut FrameSink) -> io::Result<()> {
        let request = Request::decode(message).map_err(io::Error::other)?;
        out.can_split = set_pb::has_flag(message);

        let sent = match request {
            Request::Extent => kv::read(&self.db, |view| self.send_header(peer, view, out)),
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

    /// Sends an older release the snapshot header, the hashes of all merged DAG nodes, and the
    /// tombstones for unmerged ones. Stops early if the client is gone.
    fn send_header(
        &self,
        peer: PeerId,
        view: &dyn KvRead,
        out: &FrameSink,
    ) -> Result<(), core::Error> {
        let has_deferred = DeferredHistory::load(view)?.is_some();
        let Some(header) = snapshot_export::header(view)?.filter(|_| !has_deferred) else {
            let _ = out.send(&Frame::Refused(NOT_WHOLE.into()));
            return Ok(());
        };
        self.grant_lease(peer, &header);
        if out.send(&Frame::Extent(header)).is_break() {
            return Ok(());
        }

        let encode = |nodes| Frame::Nodes(nodes).encode();
        let flow = out.send_all(encode, |visit| snapshot_export::nodes(view, visit))?;
        if flow.is_break() {
            return Ok(());
        }

        let encode = |pairs| Frame::Deletes(pairs).encode();
        let flow = out.send_all(encode, |visit| snapshot_export::deletes_ahead(view, visit))?;
        if flow.is_continue() {
            let _ = out.send(&Frame::End);
        }
        Ok(())
    }

    /// Keeps the blocks that `peer` will need after a snapshot with this header.
    pub(super) fn grant_lease(&self, peer: PeerId, header: &SnapshotHeader) {
        let heights = header.heads.iter().map(|(_, height)| *height);
        self.leases.grant(peer, heights.max().unwrap_or(0));
    }
}

/// Passes encoded frames from the database reader to the network task. Sending returns `Break` once
/// the client is gone.
pub(super) struct FrameSink {
    frames: mpsc::Sender<Vec<u8>>,
    /// Whether the client accepts entries that are split across frames, and frames that are split
    /// into fragments.
    can_split: bool,
}

impl FrameSink {
    fn send(&self, frame: &Frame) -> ControlFlow<()> {
        self.send_encoded(&frame.encode())
    }

    pub(super) fn send_encoded(&self, message: &[u8]) -> ControlFlow<()> {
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

    /// Sends the hashes or tombstones that `scan` visits, in as many frames as they need.
    pub(super) fn send_all(
        &self,
        encode: impl Fn(Vec<Vec<u8>>) -> Vec<u8>,
        scan: impl FnOnce(&mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> Result<(), store::Error>,
    ) -> Result<ControlFlow<()>, store::Error> {
        let mut items = Vec::new();
        let mut n_bytes = 0;
        let mut flow = ControlFlow::Continue(());

        scan(&mut |item| {
            items.push(item.to_vec());
            n_bytes += item.len();
            if n_bytes >= PAGE_BYTES {
                n_bytes = 0;
                flow = self.send_encoded(&encode(std::mem::take(&mut items)));
            }
            flow
        })?;

        if items.is_empty() {
            return Ok(flow);
        }
        Ok(self.send_encoded(&encode(items)))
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
