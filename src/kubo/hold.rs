//! The daemon's GC lock, which protects blocks between their arrival and their pin.
//!
//! Kubo has no command for this lock, but `dag/import` takes it before it reads its body, holds it until the body
//! ends, and then pins the roots that the body names. So the request is opened before the first block, and its body, a
//! CAR that consists of a header, is sent after the last. The daemon's `100 Continue` shows that it has the lock.
//!
//! A collection that waits for the lock blocks every later pin, so callers hold it for a few seconds at most and do not
//! request anything that needs it meanwhile. If the daemon has no `dag/import`, the roots are pinned with `pin/add`.

use std::time::Duration;

use base::observe::metrics;
use bytes::Bytes;
use cluster_compat::types::{Block, Cid};
use http::HeaderValue;
use ipld::car::{header, put_section};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, warn};

use super::json::{self, Documents, Text};
use super::request::{Begun, Later, Limit, Reply};
use super::upload::Outgoing;
use super::{Client, Error};

/// What separates the parts of the body; no header of a CAR holds it.
const BOUNDARY: &str = "ipfs-cluster-roots";

/// Bytes that a daemon walks in a second at the very least, while it pins what it has.
const SLOWEST_WALK: u64 = 4 << 20;

/// How long a request may wait for the GC lock before stalled pins are asked to release it.
const CONTENDED_AFTER: Duration = Duration::from_secs(1);

json::object! {
    /// A line of `dag/import`.
    ImportLine {
        root: Option<RootLine<'a>> = "Root",
        message: Text<'a> = "Message",
    }
}

json::object! {
    RootLine {
        pin_error: Text<'a> = "PinErrorMsg",
    }
}

/// A daemon that collects no garbage; dropped, it may again.
pub struct Hold {
    pub(super) client: Client,
    /// `None` where the daemon cannot be held.
    import: Option<Import>,
}

struct Import {
    roots: oneshot::Sender<Bytes>,
    state: State,
}

enum State {
    Waiting(Later),
    Answering(Box<Reply>),
}

impl Client {
    /// Waits until the daemon collects no garbage, for `patience` at most.
    pub async fn hold(&self, patience: Duration) -> Hold {
        let import = match self.contending(self.begin(patience), || false).await {
            Ok(import) => Some(import),
            Err(failure) => {
                debug!(target: "ipfshttp", "blocks are added without a lock: {failure}");
                None
            }
        };
        Hold { client: self.clone(), import }
    }

    /// Resolves when one of this client's requests has waited too long for the GC lock. The usual cause is a pin that
    /// holds the lock while it waits for a block, with a garbage collection queued behind it.
    pub async fn lock_contended(&self) {
        self.inner.lock_contention.notified().await;
    }

    /// Runs a request that needs the GC lock, and signals [`Client::lock_contended`] until it `has_lock`.
    pub(super) async fn contending<T>(
        &self,
        request: impl Future<Output = T>,
        has_lock: impl Fn() -> bool,
    ) -> T {
        let mut request = std::pin::pin!(request);
        loop {
            match tokio::time::timeout(CONTENDED_AFTER, &mut request).await {
                Ok(result) => return result,
                Err(_) if has_lock() => return request.await,
                Err(_) => self.inner.lock_contention.notify_waiters(),
            }
        }
    }

    /// Whether the daemon has a whole DAG of so many bytes, more or less; nothing is fetched, and no lock taken.
    pub async fn has_all(&self, root: &Cid, n_bytes: u64) -> bool {
        let path = format!("dag/stat?arg={root}&progress=false&offline=true");
        match self.inner.daemon.call(&path, self.walk_limit(n_bytes)).await {
            Ok(_) => true,
            Err(failure) => {
                debug!(target: "ipfshttp", "not all of {root} is there: {failure}");
                false
            }
        }
    }

    /// How long the daemon may take to walk so many bytes.
    fn walk_limit(&self, n_bytes: u64) -> Limit {
        let span = self.inner.options.pin_timeout;
        if span.is_zero() {
            return Limit::NONE;
        }
        Limit::after(span.saturating_add(Duration::from_secs(n_bytes / SLOWEST_WALK)))
    }

    /// Stores `blocks` and pins `roots` with the commands that every daemon has.
    async fn pin_without_import(&self, roots: &[Cid], blocks: &[Block]) -> Result<(), Error> {
        if !blocks.is_empty() {
            let (tx, rx) = mpsc::channel(1);
            // the other end is here
            let _ = tx.try_send(blocks.to_vec());
            drop(tx);
            self.block_stream(rx).await?;
        }
        for root in roots {
            self.pin_offline(root, -1).await?;
        }
        Ok(())
    }

    async fn begin(&self, patience: Duration) -> Result<Import, Error> {
        let (roots, body) = oneshot::channel();
        let content_type = HeaderValue::try_from(format!("multipart/form-data; boundary={BOUNDARY}"))
            .map_err(|_| Error::Argument(format!("{BOUNDARY} is not a boundary")))?;
        let path = "dag/import?pin-roots=true";
        let limit = Limit::after(patience);
        let mut later =
            self.inner.daemon.post_later(path, content_type, Outgoing::Later(body), limit).await?;
        let state = match limit.hold(later.begun()).await?? {
            Begun::Reading => State::Waiting(later),
            Begun::Answered(reply) => State::Answering(Box::new(reply.accepted().await?)),
        };
        Ok(Import { roots, state })
    }
}

impl Hold {
    /// Pins `roots` in the daemon, which has `n_bytes` below them, and lets it go. An error if something is missing.
    pub async fn keep(self, roots: &[Cid], n_bytes: u64) -> Result<(), Error> {
        self.finish(roots, &[], n_bytes).await
    }

    /// The same, with blocks that the daemon gets ahead of the pins.
    pub(super) async fn finish(self, roots: &[Cid], blocks: &[Block], n_bytes: u64) -> Result<(), Error> {
        let limit = self.client.walk_limit(n_bytes);
        let Some(import) = self.import else {
            return self.client.pin_without_import(roots, blocks).await;
        };
        // a daemon that does not listen any more has answered
        let _ = import.roots.send(body(roots, blocks));
        let mut reply = match import.state {
            State::Answering(reply) => *reply,
            State::Waiting(later) => match limit.hold(later.reply()).await??.accepted().await {
                Err(refusal) if is_not_offered(&refusal) => {
                    debug!(target: "ipfshttp", "blocks were added without a lock: {refusal}");
                    return self.client.pin_without_import(roots, blocks).await;
                }
                reply => reply?,
            },
        };
        reply.limit = limit;
        let mut documents = Documents::default();
        let (mut n_pinned, mut failure) = (0, None);
        while let Some(piece) = reply.piece().await? {
            let read = documents.feed(&piece, |lines| {
                while let Some(line) = lines.next::<ImportLine<'_>>()? {
                    match line.root {
                        Some(root) if root.pin_error.0.is_empty() => n_pinned += 1,
                        Some(root) => failure = Some(root.pin_error.0.into_owned()),
                        None if !line.message.0.is_empty() => failure = Some(line.message.0.into_owned()),
                        None => {}
                    }
                }
                Ok(())
            });
            read.map_err(Error::Reply)?;
        }
        documents.finish().map_err(Error::Reply)?;
        if let Some(message) = failure {
            return Err(reply.failure(message));
        }
        if n_pinned < roots.len() {
            warn!(target: "ipfshttp", "the daemon pinned {n_pinned} of {} roots", roots.len());
            return Err(Error::Reply(format!("dag/import: {n_pinned} of {} roots were pinned", roots.len())));
        }
        metrics::IPFS_PINS.add(i64::try_from(n_pinned).unwrap_or_default());
        Ok(())
    }
}

/// Whether a command is unknown or forbidden. A proxy in front of the daemon may read the whole body before it answers so.
fn is_not_offered(failure: &Error) -> bool {
    let (Error::Daemon { status, .. } | Error::Refused { status, .. }) = failure else { return false };
    matches!(status, 401 | 403..=405 | 501)
}

/// A form with one file: a CAR, mostly without blocks.
fn body(roots: &[Cid], blocks: &[Block]) -> Bytes {
    let mut body = format!(
        "--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"roots\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    )
    .into_bytes();
    put_section(&mut body, &header(roots), &[]);
    for block in blocks {
        put_section(&mut body, &block.cid.to_bytes(), &block.data);
    }
    body.extend_from_slice(format!("\r\n--{BOUNDARY}--\r\n").as_bytes());
    body.into()
}
