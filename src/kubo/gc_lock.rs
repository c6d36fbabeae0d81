//! The daemon's GC lock, which protects blocks between their arrival and their pin.
//!
//! Kubo has no command for this lock. However, `dag/import` takes the lock before it reads the
//! request body, holds it until the body ends, and then pins the roots that the body names. So the
//! client opens that request before the first block, and sends the body (a CAR header) after the
//! last. A `100 Continue` response shows that the lock is held.
//!
//! A garbage collection that waits for the lock blocks every later pin. Callers therefore hold the
//! lock for a few seconds at most, and meanwhile send no other request that needs it. If the daemon
//! has no `dag/import`, the roots are pinned with `pin/add`.

use std::time::Duration;

use base::observe::metrics;
use bytes::Bytes;
use cluster_types::headers::ROOTS_BOUNDARY;
use cluster_types::{Block, Cid};
use http::HeaderValue;
use ipld::RAW;
use ipld::car::{header, put_section};
use tokio::sync::oneshot;
use tracing::{debug, warn};

use super::json::{self, Documents, Text};
use super::reply::Reply;
use super::request::{Deferred, EarlyResponse, Limit};
use super::upload::{Outgoing, form_content_type, form_end};
use super::{Client, Error};

/// Lowest expected speed, in bytes per second, at which a daemon traverses a local DAG. Used to
/// scale timeouts.
const MIN_WALK_BYTES_PER_SEC: u64 = 4 << 20;

/// The request that takes the GC lock and pins the roots of a CAR file.
const PIN_PATH: &str = "dag/import?pin-roots=true";

/// How long a request may wait for the daemon's GC lock before stalled pins, which hold the lock,
/// are asked to abort.
const CONTENDED_AFTER: Duration = Duration::from_secs(1);

json::object! {
    /// One line of a `dag/import` response.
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

/// A guard that keeps the daemon from collecting garbage. Dropping the guard releases the lock.
pub struct GcLock {
    pub(super) client: Client,
    import: Import,
}

/// The `dag/import` request that pins the roots.
enum Import {
    /// The request is open and holds the lock. It waits for its body, a multipart form with this
    /// boundary.
    Open {
        body: oneshot::Sender<Bytes>,
        boundary: String,
        state: State,
    },
    /// The request is sent only when there is something to pin. It also stores `blocks`, and the
    /// daemon has `timeout` for each root.
    Postponed {
        blocks: Vec<Block>,
        timeout: Duration,
    },
    /// The daemon has refused the request or has not granted the lock in time.
    Failed { is_unsupported: bool },
}

enum State {
    Waiting(Deferred),
    Responding(Box<Reply>),
}

impl Client {
    /// Acquires the daemon's GC lock, waiting at most `timeout`. On failure, the returned guard
    /// holds no lock but can still pin.
    pub async fn lock_gc(&self, timeout: Duration) -> GcLock {
        self.lock_gc_within(Limit::after(timeout)).await
    }

    pub(super) async fn lock_gc_within(&self, limit: Limit) -> GcLock {
        let opened = self
            .signal_contention(self.open_import(limit), || false)
            .await;
        let import = match opened {
            Ok(import) => import,
            Err(failure) => {
                debug!(target: "ipfshttp", "blocks are added without a lock: {failure}");
                Import::Failed {
                    is_unsupported: is_unsupported(&failure),
                }
            }
        };

        GcLock {
            client: self.clone(),
            import,
        }
    }

    /// Returns a guard that holds no lock but can still pin.
    pub(super) fn without_gc_lock(&self) -> GcLock {
        debug!(target: "ipfshttp", "blocks are added without a lock: it was not reported");
        GcLock {
            client: self.clone(),
            import: Import::Failed {
                is_unsupported: false,
            },
        }
    }

    /// Returns a guard that holds the GC lock only while it stores `blocks` and pins, which saves a
    /// connection and a round trip. Pinning fails if a garbage collection has removed another block
    /// by then, or if a root takes longer than `timeout`.
    pub fn lock_gc_later(&self, blocks: Vec<Block>, timeout: Duration) -> GcLock {
        GcLock {
            client: self.clone(),
            import: Import::Postponed { blocks, timeout },
        }
    }

    /// Resolves when one of this client's requests has waited too long for the GC lock. The usual
    /// cause is a pin that holds the lock while it waits for a block, with a garbage collection
    /// queued behind it.
    pub async fn lock_contended(&self) {
        self.inner.lock_contention.notified().await;
    }

    /// Runs a request that needs the daemon's GC lock. While `has_lock` returns false, it signals
    /// [`Client::lock_contended`] every second, so that stalled pins that hold the lock can be
    /// aborted.
    pub(super) async fn signal_contention<T>(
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

    /// Returns whether the daemon has every block of a DAG, without fetching blocks or taking the
    /// GC lock. `n_bytes` is the approximate size of the DAG, and scales the timeout.
    pub async fn has_all(&self, root: &Cid, n_bytes: u64) -> bool {
        let path = format!("dag/stat?arg={root}&progress=false&offline=true");
        let walked = self.request_within(&path, self.walk_limit(n_bytes)).await;

        match walked {
            Ok(_) => true,
            Err(failure) => {
                debug!(target: "ipfshttp", "not all of {root} is there: {failure}");
                false
            }
        }
    }

    /// Returns the deadline for the daemon to traverse a local DAG of `n_bytes`.
    fn walk_limit(&self, n_bytes: u64) -> Limit {
        let span = self.inner.options.pin_timeout;
        if span.is_zero() {
            return Limit::NONE;
        }

        Limit::after(span.saturating_add(Duration::from_secs(n_bytes / MIN_WALK_BYTES_PER_SEC)))
    }

    /// Stores `blocks` with `block/put` and pins `roots` with `pin/add`, for daemons that lack
    /// `dag/import`.
    async fn pin_without_import(&self, roots: &[Cid], blocks: &[Block]) -> Result<(), Error> {
        if !blocks.is_empty() {
            self.put_blocks(blocks.to_vec()).await?;
        }

        for root in roots {
            self.pin_offline(root, -1).await?;
        }
        Ok(())
    }

    async fn open_import(&self, limit: Limit) -> Result<Import, Error> {
        let (body, later) = oneshot::channel();
        let (boundary, content_type) = new_boundary()?;

        let mut deferred = self
            .inner
            .daemon
            .post_deferred(PIN_PATH, content_type, Outgoing::Deferred(later), limit)
            .await?;

        let state = match limit.enforce(deferred.early_response()).await?? {
            EarlyResponse::Continue => State::Waiting(deferred),
            EarlyResponse::Final(reply) => {
                State::Responding(Box::new(reply.error_for_status().await?))
            }
        };

        Ok(Import::Open {
            body,
            boundary,
            state,
        })
    }

    /// Like [`Client::post_import`], but also stores the `content` of an upload. There is no
    /// fallback for that.
    async fn import_content(
        &self,
        roots: &[Cid],
        mut content: Vec<Block>,
        nodes: &[Block],
        timeout: Duration,
    ) -> Result<Reply, Error> {
        let _event = self.event_at_end();

        for block in &mut content {
            // The daemon stores a block under its multihash. The raw codec spares it from decoding
            // the block.
            block.cid = Cid::new_v1(RAW, *block.cid.hash());
            metrics::BLOCKS_ADDED.inc();
            metrics::BLOCKS_ADDED_SIZE.inc_by(block.data.len() as u64);
        }
        content.extend_from_slice(nodes);

        self.post_import(roots, &content, Limit::after(timeout))
            .await
            .inspect_err(|_| self.inner.burst.end())
    }

    /// Sends a complete `dag/import` request on a pooled connection.
    pub(super) async fn post_import(
        &self,
        roots: &[Cid],
        blocks: &[Block],
        limit: Limit,
    ) -> Result<Reply, Error> {
        let (boundary, content_type) = new_boundary()?;
        let body = Outgoing::Buffer(form(&boundary, roots, blocks));

        let request = self
            .inner
            .daemon
            .post(PIN_PATH, Some(content_type), body, limit);
        self.signal_contention(request, || false).await
    }
}

impl GcLock {
    /// Returns whether the daemon has granted the lock.
    pub const fn is_held(&self) -> bool {
        matches!(self.import, Import::Open { .. })
    }

    /// Returns whether the daemon lacks or forbids the command that takes the lock.
    pub const fn is_unsupported(&self) -> bool {
        matches!(
            self.import,
            Import::Failed {
                is_unsupported: true
            }
        )
    }

    /// Pins `roots`, whose DAGs total about `n_bytes`, and releases the GC lock. Fails if a block
    /// is missing.
    pub async fn pin_roots(self, roots: &[Cid], n_bytes: u64) -> Result<(), Error> {
        let client = self.client.clone();
        self.finish(roots, &[], n_bytes).await?;
        client.after_import(roots).await
    }

    /// Stores `blocks`, pins `roots` and releases the GC lock.
    pub(super) async fn finish(
        self,
        roots: &[Cid],
        blocks: &[Block],
        n_bytes: u64,
    ) -> Result<(), Error> {
        let limit = self.client.walk_limit(n_bytes);
        // Kubo searches the network for a block that was collected, so without the lock each root
        // gets a short timeout.
        let root_timeout = match self.import {
            Import::Postponed { timeout, .. } => Some(timeout),
            Import::Open { .. } | Import::Failed { .. } => None,
        };

        let reply = match self.import {
            Import::Failed { .. } => return self.client.pin_without_import(roots, blocks).await,
            Import::Postponed {
                blocks: content,
                timeout,
            } if !content.is_empty() => {
                let import = self.client.import_content(roots, content, blocks, timeout);
                Ok(import.await?)
            }
            Import::Postponed { timeout, .. } => {
                self.client
                    .post_import(roots, blocks, Limit::after(timeout))
                    .await
            }
            Import::Open {
                body,
                boundary,
                state,
            } => {
                // A failed send means that the daemon has already responded. The response is read
                // below.
                let _ = body.send(form(&boundary, roots, blocks));
                match state {
                    State::Responding(reply) => Ok(*reply),
                    State::Waiting(deferred) => {
                        let reply = limit.enforce(deferred.reply()).await??;
                        reply.error_for_status().await
                    }
                }
            }
        };

        let mut reply = match reply {
            Err(refusal) if is_unsupported(&refusal) => {
                debug!(target: "ipfshttp", "blocks were added without a lock: {refusal}");
                return self.client.pin_without_import(roots, blocks).await;
            }
            reply => reply?,
        };

        let n_pinned = count_pinned_roots(&mut reply, limit, root_timeout).await?;
        let n_roots = roots.len();
        if n_pinned < n_roots {
            warn!(target: "ipfshttp", "the daemon pinned {n_pinned} of {n_roots} roots");
            return Err(Error::Reply(format!(
                "dag/import: {n_pinned} of {n_roots} roots were pinned"
            )));
        }

        metrics::IPFS_PINS.add(i64::try_from(n_pinned).unwrap_or_default());
        Ok(())
    }
}

/// Reads a `dag/import` response to its end, and fails if it reports an error. `root_timeout`
/// replaces `limit`, and starts again with each chunk.
async fn count_pinned_roots(
    reply: &mut Reply,
    limit: Limit,
    root_timeout: Option<Duration>,
) -> Result<usize, Error> {
    let mut documents = Documents::default();
    let mut n_pinned = 0;
    let mut failure = None;

    reply.limit = root_timeout.map_or(limit, Limit::after);
    while let Some(chunk) = reply.chunk().await? {
        documents.feed(&chunk, |lines| {
            while let Some(line) = lines.next::<ImportLine<'_>>()? {
                match line.root {
                    Some(root) if root.pin_error.0.is_empty() => n_pinned += 1,
                    Some(root) => failure = Some(root.pin_error.0.into_owned()),
                    None if !line.message.0.is_empty() => {
                        failure = Some(line.message.0.into_owned());
                    }
                    None => {}
                }
            }
            Ok(())
        })?;
        reply.limit = root_timeout.map_or(limit, Limit::after);
    }

    documents.finish()?;
    match failure {
        Some(message) => Err(reply.failure(message)),
        None => Ok(n_pinned),
    }
}

/// Returns whether the error means that the command is unknown or forbidden. A reverse proxy may
/// send such a status only after it has read the whole body.
fn is_unsupported(failure: &Error) -> bool {
    let (Error::Daemon { status, .. } | Error::Refused { status, .. }) = failure else {
        return false;
    };
    matches!(status, 401 | 403..=405 | 501)
}

/// Returns a multipart boundary and its `Content-Type`. The boundary starts with random digits,
/// because the body contains bytes that the user chose.
fn new_boundary() -> Result<(String, HeaderValue), Error> {
    let boundary = format!("{:032x}-{ROOTS_BOUNDARY}", rand::random::<u128>());
    let content_type = form_content_type(&boundary)?;
    Ok((boundary, content_type))
}

/// Builds the multipart body of `dag/import`: a single CAR file with the given roots and blocks.
fn form(boundary: &str, roots: &[Cid], blocks: &[Block]) -> Bytes {
    let mut body = format!(
        "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"roots\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    )
    .into_bytes();

    put_section(&mut body, &header(roots), &[]);
    for block in blocks {
        put_section(&mut body, &block.cid.to_bytes(), &block.data);
    }

    body.extend_from_slice(form_end(boundary).as_bytes());
    body.into()
}
