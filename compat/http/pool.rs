//! Client connections and the pool of idle connections.
//!
//! A connection has no task of its own. The request that borrowed the connection polls it while
//! waiting for the response. This avoids task switches and keeps data that was read together in one
//! piece. Dropping a request or its response closes the connection, which tells the server to
//! cancel. Idle connections are not polled, so a closed one is only detected when it is taken from
//! the pool.
//!
//! The pool of `hyper-util` does not serve here. It keeps its connections to itself, so a request
//! cannot ask whether the first byte of its response has arrived. That byte ends a timeout of the
//! client of Kubo, and decides whether a closed connection is reported as Go's `EOF`.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use super::attentive::Attentive;
use super::client_error::{Error, error_text};
use super::paced::Paced;
use super::stream::Stream;

/// How long an idle connection is kept (Go: `net/http.DefaultTransport`).
const MAX_IDLE_TIME: Duration = Duration::from_secs(90);
/// Maximum number of idle connections per server.
const MAX_IDLE: usize = 64;
/// Size of the read buffer, which also limits the size of response headers.
const MAX_READ_AHEAD: usize = 256 << 10;
/// Maximum number of response headers: slightly more than the Go implementation was observed to
/// forward. hyper allocates space for this many with every response.
const MAX_HEADERS: usize = 320;

/// An error that ends a streaming body early.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The boxed body of an outgoing request.
pub type ClientBody = UnsyncBoxBody<Bytes, BodyError>;

/// The bounds that the body type of an outgoing request must meet. Implemented for every type that
/// meets them.
pub trait Outgoing:
    Body<Data = Bytes, Error: Into<BodyError>> + fmt::Debug + Send + Unpin + 'static
{
}

impl<B> Outgoing for B where
    B: Body<Data = Bytes, Error: Into<BodyError>> + fmt::Debug + Send + Unpin + 'static
{
}

/// A newtype around [`ClientBody`]. It hides the lifetime in the boxed error type, which prevents
/// the compiler from proving that a future with a generic connection is `Send`.
#[derive(Debug)]
pub struct AnyBody(pub(super) ClientBody);

impl Body for AnyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// Idle connections to one server.
#[derive(Debug)]
pub struct Pool<B: Outgoing> {
    /// A stack of idle connections, most recently used last. The lock is never held across an
    /// await.
    #[allow(
        clippy::vec_box,
        reason = "a connection stays in its box while it goes from the pool to a reply and back"
    )]
    idle: Mutex<Vec<Box<Http1<B>>>>,
}

impl<B: Outgoing> Default for Pool<B> {
    fn default() -> Self {
        Self {
            idle: Mutex::new(Vec::new()),
        }
    }
}

impl<B: Outgoing> Pool<B> {
    /// Takes the most recently used idle connection that is still open.
    pub(super) async fn take(self: &Arc<Self>) -> Option<Link<B>> {
        self.take_recent(MAX_IDLE_TIME).await
    }

    /// Takes an open connection that has been idle for less than `max_idle_time`.
    pub async fn take_recent(self: &Arc<Self>, max_idle_time: Duration) -> Option<Link<B>> {
        std::future::poll_fn(|cx| {
            loop {
                let idle = self.idle.lock().pop();
                let Some(mut http) = idle else {
                    return Poll::Ready(None);
                };
                if http.idle_since.elapsed() < max_idle_time && http.is_idle(cx) {
                    return Poll::Ready(Some(Link {
                        http,
                        pool: Arc::downgrade(self),
                    }));
                }
            }
        })
        .await
    }

    fn put(&self, mut http: Box<Http1<B>>) {
        http.idle_since = Instant::now();

        let mut idle = self.idle.lock();
        // The oldest connections are at the front, so the expired ones form a prefix.
        let n_old = idle
            .iter()
            .take_while(|old| old.idle_since.elapsed() >= MAX_IDLE_TIME)
            .count();
        drop(idle.drain(..n_old));

        if idle.len() < MAX_IDLE {
            idle.push(http);
        }
    }
}

/// A client connection that is reserved for one request.
#[derive(Debug)]
pub struct Link<B: Outgoing = AnyBody> {
    http: Box<Http1<B>>,
    /// The pool to which the connection returns once the response has been fully read.
    pool: Weak<Pool<B>>,
}

/// A hyper HTTP/1.1 client connection: the handle that sends requests and the future that performs
/// the I/O.
#[derive(Debug)]
struct Http1<B: Outgoing> {
    sender: SendRequest<B>,
    connection: Connection<TokioIo<Attentive<Paced>>, B>,
    /// Whether the connection future has completed, after which it must not be polled again.
    has_ended: bool,
    has_received: Arc<AtomicBool>,
    idle_since: Instant,
}

/// A failed request, classified by whether a retry is safe.
pub(super) enum SendError<B> {
    /// The request was never sent, so it can be retried on another connection.
    NotSent(Box<Request<B>>, Error),
    /// The request may have reached the server.
    Lost(Error),
}

impl<B> From<SendError<B>> for Error {
    fn from(failure: SendError<B>) -> Self {
        match failure {
            SendError::NotSent(_, cause) | SendError::Lost(cause) => cause,
        }
    }
}

/// Sets up hyper's HTTP/1.1 client on a new stream.
pub(super) async fn handshake<B: Outgoing>(
    stream: Attentive<Paced>,
) -> Result<(SendRequest<B>, Connection<TokioIo<Attentive<Paced>>, B>), Error> {
    let handshake = Builder::new()
        .title_case_headers(true)
        .max_buf_size(MAX_READ_AHEAD)
        .max_headers(MAX_HEADERS)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream));
    handshake.await.map_err(Error::Broken)
}

impl<B: Outgoing> Link<B> {
    /// Creates an unpooled HTTP/1.1 connection over `stream`, for a single request.
    pub async fn over(stream: Stream) -> Result<Self, Error> {
        Self::of_pool(stream, Weak::new()).await
    }

    /// Creates a connection over `stream` that joins `pool` once its response has been read.
    pub async fn of_pool(stream: Stream, pool: Weak<Pool<B>>) -> Result<Self, Error> {
        let ends = stream.names();
        let stream = Attentive::between(Paced::new(stream), ends);
        let has_received = stream.has_received();
        let (sender, connection) = handshake(stream).await?;

        let http = Http1 {
            sender,
            connection,
            has_ended: false,
            has_received,
            idle_since: Instant::now(),
        };
        Ok(Self {
            http: Box::new(http),
            pool,
        })
    }

    /// Returns a flag that is set when the first byte of the current request's response arrives.
    pub fn has_received(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.http.has_received)
    }

    /// Sends a request and waits for the response headers.
    pub async fn send(self, request: Request<B>) -> Result<Response<Reply<B>>, Error> {
        Ok(self.try_send(request).await?)
    }

    /// Like [`Self::send`], but returns the request in the error if it was never sent.
    pub(super) async fn try_send(
        mut self,
        request: Request<B>,
    ) -> Result<Response<Reply<B>>, SendError<B>> {
        let http = &mut *self.http;
        http.has_received.store(false, Ordering::Relaxed);

        // If the task has used up its Tokio budget, a response that has arrived would look pending,
        // and so look lost.
        let mut response = std::pin::pin!(tokio::task::unconstrained(
            http.sender.try_send_request(request)
        ));

        let connection = &mut http.connection;
        let has_ended = &mut http.has_ended;
        let mut cause = None;
        // The outcome is `None` if the connection ends while the response is still pending.
        let outcome = std::future::poll_fn(|cx| {
            if !*has_ended && let Poll::Ready(ended) = Pin::new(&mut *connection).poll(cx) {
                *has_ended = true;
                cause = ended.err();
            }
            match response.as_mut().poll(cx) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending if *has_ended => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        })
        .await;

        let response = match outcome {
            Some(Ok(response)) => response,
            Some(Err(mut refused)) => {
                if let Some(request) = refused.take_message() {
                    let error = self.http.failure(refused.into_error());
                    return Err(SendError::NotSent(Box::new(request), error));
                }
                let cause = cause.unwrap_or_else(|| refused.into_error());
                return Err(SendError::Lost(self.http.failure(cause)));
            }
            None => {
                let error = cause.map_or(Error::Ended, |cause| self.http.failure(cause));
                return Err(SendError::Lost(error));
            }
        };

        let (head, body) = response.into_parts();
        let mut reply = Reply {
            body,
            link: Some(self),
        };
        if reply.body.is_end_stream() {
            std::future::poll_fn(|cx| {
                reply.return_to_pool(cx);
                Poll::Ready(())
            })
            .await;
        }
        Ok(Response::from_parts(head, reply))
    }
}

impl<B: Outgoing> Http1<B> {
    fn failure(&self, cause: hyper::Error) -> Error {
        Error::lost(cause, self.has_received.load(Ordering::Relaxed))
    }

    /// Polls the connection once. Returns an error if the connection has just ended with one.
    fn drive(&mut self, cx: &mut Context<'_>) -> hyper::Result<()> {
        if !self.has_ended
            && let Poll::Ready(ended) = Pin::new(&mut self.connection).poll(cx)
        {
            self.has_ended = true;
            return ended;
        }
        Ok(())
    }

    /// Returns whether the connection is open and ready for another request.
    fn is_idle(&mut self, cx: &mut Context<'_>) -> bool {
        self.drive(cx).is_ok() && !self.has_ended && self.sender.is_ready()
    }
}

/// A streaming response body. It holds its connection until the body ends.
#[derive(Debug)]
pub struct Reply<B: Outgoing = AnyBody> {
    body: Incoming,
    /// The connection. `None` after the body has ended, or if a separate task drives the
    /// connection.
    link: Option<Link<B>>,
}

impl<B: Outgoing> Reply<B> {
    /// Wraps a response body whose connection is driven by a separate task.
    pub(super) fn driven(body: Incoming) -> Self {
        Self { body, link: None }
    }

    /// Returns the connection to its pool if it can be reused. Called at the end of the body.
    fn return_to_pool(&mut self, cx: &mut Context<'_>) {
        if let Some(mut link) = self.link.take()
            && let Some(pool) = link.pool.upgrade()
            && link.http.is_idle(cx)
        {
            pool.put(link.http);
        }
    }
}

impl<B: Outgoing> Body for Reply<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        let mut polled = Pin::new(&mut this.body).poll_frame(cx);

        // The body gets its data only while the connection is polled.
        let mut cause = None;
        if polled.is_pending()
            && let Some(link) = &mut this.link
        {
            cause = link.http.drive(cx).err();
            let has_ended = link.http.has_ended;
            polled = Pin::new(&mut this.body).poll_frame(cx);
            if polled.is_pending() && has_ended {
                this.link = None;
                return Poll::Ready(Some(Err("unexpected EOF".into())));
            }
        }

        match polled {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Some(Err(failure))) => {
                this.link = None;
                // The connection's error is preferred, because the body's error lacks the
                // underlying cause.
                Poll::Ready(Some(Err(error_text(&cause.unwrap_or(failure)).into())))
            }
            Poll::Ready(frame) => {
                if frame.is_none() || this.body.is_end_stream() {
                    this.return_to_pool(cx);
                }
                Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
