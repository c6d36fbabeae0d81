//! Server connections: one task each, which runs hyper's HTTP/1.1 server adapted to behave like
//! Go's net/http.
//!
//! [`serve`] accepts connections until its token is cancelled. A [`Handler`] receives a [`Request`]
//! and the client's [`PeerAddr`], and returns a [`Response`]. A panic in a handler closes only that
//! connection.

use std::future::Future;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use http::header::{CONNECTION, EXPECT, HeaderMap, HeaderName, HeaderValue, TE, TRAILER};
use http::{Method, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use super::admission::{Client, Gate};
use super::conn_limit::ConnectionLimiter;
use super::cutoff::Cutoff;
use super::exchange::{Exchange, HIDDEN_TRAILER, RENAMED_TRAILER, Rewrite, Shared};
use super::listen::Listener;
use super::local_user;
pub use super::options::{ConnOptions, limit_connections};
use super::progress::unacknowledged_bytes;
use super::relay::Relay;
use super::respond::{self, Body, Response, Subscription, UnannouncedTrailers};
pub use super::stream::PeerAddr;
use super::tls;
use super::wire::Wire;

/// Maximum bytes of an unread request body that are discarded to keep the connection alive (Go:
/// 256 KiB).
const MAX_DRAIN: usize = 256 << 10;
/// Timeout for discarding a request body that the handler did not read.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of hyper's buffer in each direction. A large buffer saves system calls on large
/// bodies.
const MAX_BUFFER_BYTES: usize = 128 << 10;

/// An HTTP request as passed to a [`Handler`].
pub type Request = http::Request<RequestBody>;

/// A function that handles HTTP requests. Dropping its future, or the body of its response, cancels
/// the work.
pub type Handler = Arc<dyn Fn(Request, PeerAddr) -> BoxFuture<'static, Response> + Send + Sync>;

/// A request extension with the target exactly as the client sent it. Present only if
/// `Request::uri` had to be escaped.
#[derive(Debug, Clone)]
pub struct RawTarget(pub Bytes);

/// Middleware: a function that wraps a [`Handler`] and so sees each request and response.
pub type Layer = fn(Handler) -> Handler;

/// Serves connections from `listener` until `stop` is cancelled. Requests in flight then get 2
/// seconds to finish.
pub async fn serve(
    listener: Listener,
    handler: Handler,
    options: ConnOptions,
    stop: CancellationToken,
) {
    serve_with_tls(listener, None, handler, options, stop).await;
}

/// Like [`serve`], but if `tls` is given, every connection starts with a TLS handshake.
pub async fn serve_with_tls(
    listener: Listener,
    tls: Option<tls::Server>,
    handler: Handler,
    options: ConnOptions,
    stop: CancellationToken,
) {
    let mut limiter = ConnectionLimiter::new(options.max_connections);
    let accept_all = async {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = limiter.reap() => continue,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(e) => {
                    // Accepting usually fails because too many files are open. Pause before
                    // retrying, so that other connections can close.
                    error!(address = %listener.local_addr(), "http: Accept error: {e}; retrying");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };

            let tls = tls.clone();
            let handler = Arc::clone(&handler);
            let stop = stop.child_token();
            let options = ConnOptions {
                ends: stream.ends(),
                ..options
            };

            let socket = stream.tcp_descriptor();
            let is_restricted = listener.is_restricted();
            let serve = move |shared| async move {
                let handler = if is_restricted {
                    Box::pin(local_user::identify(handler, options.ends)).await
                } else {
                    handler
                };

                let Some(tls) = tls else {
                    return serve_shared(stream, socket, peer, handler, options, stop, shared)
                        .await;
                };
                // The TLS future is boxed so that it does not enlarge the tasks of plain
                // connections.
                Box::pin(async move {
                    if let Some(Some(stream)) =
                        stop.run_until_cancelled(tls.accept(stream, &options)).await
                    {
                        serve_shared(stream, socket, peer, handler, options, stop, shared).await;
                    }
                })
                .await;
            };
            limiter.admit(serve).await;
        }
    };

    stop.run_until_cancelled(accept_all).await;
    drop(listener);
    limiter.shut_down().await;
}

/// Like [`serve`], but takes connections from a stream instead of a listener.
pub async fn serve_streams<S>(
    streams: impl Stream<Item = (S, PeerAddr)>,
    handler: Handler,
    options: ConnOptions,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut limiter = ConnectionLimiter::new(options.max_connections);
    let mut streams = std::pin::pin!(streams.take_until(stop.cancelled()));
    while let Some((stream, peer)) = streams.next().await {
        let serve = |shared| {
            let handler = Arc::clone(&handler);
            serve_shared(
                stream,
                None,
                peer,
                handler,
                options,
                stop.child_token(),
                shared,
            )
        };
        stop.run_until_cancelled(limiter.admit(serve)).await;
    }
    limiter.shut_down().await;
}

/// Serves HTTP on one byte stream until the connection ends or `stop` is cancelled.
pub async fn serve_stream<S>(
    stream: S,
    peer: PeerAddr,
    handler: Handler,
    options: ConnOptions,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    serve_shared(stream, None, peer, handler, options, stop, Arc::default()).await;
}

/// `socket` is the TCP socket that `stream` owns, if there is one.
async fn serve_shared<S>(
    stream: S,
    socket: Option<RawFd>,
    peer: PeerAddr,
    handler: Handler,
    options: ConnOptions,
    stop: CancellationToken,
    shared: Arc<Shared>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let client = Client(Arc::clone(&shared));
    let watched = Arc::clone(&shared);
    let wire = Wire::new(stream, Arc::clone(&shared), options);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let exchange = shared.exchange();
        handle_request(request, exchange, peer.clone(), Arc::clone(&handler))
    });

    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .title_case_headers(true)
        .max_buf_size(MAX_BUFFER_BYTES)
        .writev(options.large_bodies)
        .serve_connection(TokioIo::new(wire), service)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);

    let served = async {
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = watched.progress.watch(|| unacknowledged_bytes(socket?)) => Ok(()),
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.as_mut().await
            }
        };
        if let Err(e) = ended {
            debug!("http: connection ended: {e}");
        }
    };
    client.serve(std::pin::pin!(served)).await;
}

/// Handles one request, with the processing that Go's server does before and after a handler.
async fn handle_request(
    mut request: http::Request<Incoming>,
    exchange: Exchange,
    peer: PeerAddr,
    handler: Handler,
) -> Result<http::Response<ResponseBody>, std::convert::Infallible> {
    let is_head = request.method() == Method::HEAD;
    let is_connect = request.method() == Method::CONNECT;
    let version = request.version();
    let relay = Relay::detect(request.headers());
    if relay != Relay::default() {
        request.extensions_mut().insert(relay);
    }

    if version == Version::HTTP_11 {
        remove_injected_te(request.headers_mut());
    }
    if let Some(raw) = &exchange.raw_target {
        request.extensions_mut().insert(RawTarget(raw.clone()));
    }
    if let Some(more) = &exchange.more_args {
        request.extensions_mut().insert(more.clone());
    }

    let unread = UnreadBody::default();
    if request.body().is_end_stream() {
        unread.0.finished.cancel();
    }
    let expectation = Expectation::of(request.headers());
    let request = request.map(|body| RequestBody {
        inner: Inner::Incoming(body),
        unread: Some(unread.clone()),
    });

    let mut response = if expectation == Expectation::Unsupported {
        let mut response = respond::empty(StatusCode::EXPECTATION_FAILED);
        close_after(&mut response);
        response
    } else if request.method() == Method::OPTIONS && request.uri() == "*" {
        respond::empty(StatusCode::OK)
    } else {
        handler(request, peer).await
    };

    // This must precede everything that polls the response body or reads the request body.
    if let Some(cutoff) = response.extensions_mut().remove::<Cutoff>() {
        exchange.set_cutoff(cutoff);
    }

    if relay != Relay::default() {
        // The future is boxed so that it does not enlarge the tasks of direct clients.
        Box::pin(relay.adapt(&mut response, &unread.0.finished)).await;
    }

    // If `100 Continue` was never sent, the client may or may not send the body, so the connection
    // cannot be reused.
    let is_reusable = if expectation == Expectation::Continue {
        !unread.has_body()
    } else {
        unread.drain().await
    };
    if unread.is_broken() || !is_reusable {
        close_after(&mut response);
    }

    set_reason_phrase(&mut response);
    let status = response.status();
    exchange.set_upgraded(
        status == StatusCode::SWITCHING_PROTOCOLS || (is_connect && status.is_success()),
    );

    let is_subscription = response.extensions().get::<Subscription>().is_some();
    exchange.set_subscribed(is_subscription);
    if let Some(rewrite) = order_headers(&mut response, is_head, version) {
        exchange.set_rewrite(rewrite);
    }

    Ok(response.map(|body| ResponseBody {
        body,
        gate: Gate::new(is_subscription),
        exchange,
    }))
}

/// What the `Expect` header of a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expectation {
    Nothing,
    Continue,
    Unsupported,
}

impl Expectation {
    fn of(headers: &HeaderMap) -> Self {
        match headers.get(EXPECT).map(HeaderValue::as_bytes) {
            None | Some([]) => Self::Nothing,
            Some(value) if value.eq_ignore_ascii_case(b"100-continue") => Self::Continue,
            Some(_) => Self::Unsupported,
        }
    }
}

/// Makes `response` the last one on its connection.
fn close_after(response: &mut Response) {
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Sets Go's reason phrase on a response if it differs from hyper's.
fn set_reason_phrase(response: &mut Response) {
    let status = response.status();
    let phrase = match status.as_u16() {
        203 => "Non-Authoritative Information".to_string(),
        413 => "Request Entity Too Large".to_string(),
        416 => "Requested Range Not Satisfiable".to_string(),
        code if status.canonical_reason().is_none() => format!("status code {code}"),
        _ => return,
    };
    if let Ok(phrase) = ReasonPhrase::try_from(phrase.into_bytes()) {
        response.extensions_mut().insert(phrase);
    }
}

/// Removes the `TE: trailers` header that the `wire` module inserts into requests to make hyper
/// send trailers.
fn remove_injected_te(headers: &mut HeaderMap) {
    let mut values = headers.get_all(TE).iter();
    let is_alone = values.next().is_some() && values.next().is_none();
    let own: Vec<HeaderValue> = if is_alone {
        Vec::new()
    } else {
        headers.get_all(TE).iter().skip(1).cloned().collect()
    };

    headers.remove(TE);
    for value in own {
        headers.append(TE, value);
    }
}

/// Sorts response headers by name, as Go does. Also renames or adds a `Trailer` header if hyper
/// would otherwise drop that header or the trailers. Returns the [`Rewrite`] that undoes this
/// change in the bytes that hyper writes.
fn order_headers(response: &mut Response, is_head: bool, version: Version) -> Option<Rewrite> {
    let rewrite = prepare_trailer_header(response, is_head, version);
    let renames_trailer = rewrite == Some(Rewrite::RestoreTrailer);

    let is_sorted = response
        .headers()
        .keys()
        .is_sorted_by(|one, next| one.as_str() <= next.as_str());
    if is_sorted && !renames_trailer {
        return rewrite;
    }

    let lines = sorted_lines(std::mem::take(response.headers_mut()));
    let mut sorted = HeaderMap::with_capacity(lines.len());
    for (mut name, value) in lines {
        if renames_trailer && name == TRAILER {
            name = HeaderName::from_static(RENAMED_TRAILER);
        }
        sorted.append(name, value);
    }
    *response.headers_mut() = sorted;
    rewrite
}

/// Returns the [`Rewrite`] that the `Trailer` header of a response needs, if any. Adds the
/// placeholder that [`Rewrite::RemoveTrailer`] removes.
fn prepare_trailer_header(
    response: &mut Response,
    is_head: bool,
    version: Version,
) -> Option<Rewrite> {
    let status = response.status();
    let has_chunked_body = !is_head
        && version != Version::HTTP_10
        && !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);

    if response.headers().contains_key(TRAILER) {
        // hyper drops this header unless the body is chunked.
        return (!has_chunked_body).then_some(Rewrite::RestoreTrailer);
    }

    if has_chunked_body && response.extensions().get::<UnannouncedTrailers>().is_some() {
        response
            .headers_mut()
            .insert(TRAILER, HeaderValue::from_static(HIDDEN_TRAILER));
        return Some(Rewrite::RemoveTrailer);
    }
    None
}

/// Returns one line for each header value, sorted by name. Values of one name keep their order.
fn sorted_lines(headers: HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    let mut lines: Vec<(HeaderName, HeaderValue)> = Vec::with_capacity(headers.len());
    for (name, value) in headers {
        // `HeaderMap::into_iter` yields a header's name only with its first value.
        let name = match (name, lines.last()) {
            (Some(name), _) => name,
            (None, Some((last, _))) => last.clone(),
            (None, None) => continue,
        };
        lines.push((name, value));
    }

    lines.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
    lines
}

/// Passes a request body that a handler dropped back to the connection, which drains it.
#[derive(Clone, Default)]
struct UnreadBody(Arc<UnreadBodyState>);

#[derive(Default)]
struct UnreadBodyState {
    /// The request body that the handler dropped before reading it to the end. The lock is never
    /// held across an await.
    body: Mutex<Option<Incoming>>,
    /// Whether reading the body failed or timed out, so that the start of the next request cannot
    /// be found.
    is_broken: AtomicBool,
    /// Cancelled when the handler has read the body to its end, or has dropped it.
    finished: CancellationToken,
}

impl UnreadBody {
    fn put(&self, body: Incoming) {
        *self.0.body.lock() = Some(body);
    }

    fn has_body(&self) -> bool {
        self.0.body.lock().is_some()
    }

    fn is_broken(&self) -> bool {
        self.0.is_broken.load(Ordering::Acquire)
    }

    /// Discards the unread body, up to `MAX_DRAIN` and `DRAIN_TIMEOUT`. Returns whether the
    /// connection can be reused.
    async fn drain(&self) -> bool {
        let Some(mut body) = self.0.body.lock().take() else {
            return true;
        };
        if body.size_hint().lower() > MAX_DRAIN as u64 {
            return false;
        }

        let all = async {
            let mut read = 0;
            while let Some(frame) =
                std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
            {
                let Ok(frame) = frame else { return false };
                read += frame.data_ref().map_or(0, Bytes::len);
                if read > MAX_DRAIN {
                    return false;
                }
            }
            true
        };

        tokio::time::timeout(DRAIN_TIMEOUT, all)
            .await
            .unwrap_or(false)
    }
}

/// A streaming request body. If it is dropped early, the server discards a small remainder to keep
/// the connection alive.
pub struct RequestBody {
    inner: Inner,
    unread: Option<UnreadBody>,
}

enum Inner {
    Incoming(Incoming),
    Buffered(Option<Bytes>),
    Dropped,
}

impl RequestBody {
    /// Returns whether the body is known to have no further bytes.
    pub fn is_empty(&self) -> bool {
        http_body::Body::is_end_stream(self)
    }
}

impl From<Bytes> for RequestBody {
    fn from(bytes: Bytes) -> Self {
        let inner = Inner::Buffered(if bytes.is_empty() { None } else { Some(bytes) });
        Self {
            inner,
            unread: None,
        }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = &mut *self;
        match &mut this.inner {
            Inner::Incoming(body) => {
                let polled = Pin::new(&mut *body).poll_frame(cx);
                let Some(unread) = &this.unread else {
                    return polled;
                };

                let has_failed = matches!(polled, Poll::Ready(Some(Err(_))));
                let has_ended = matches!(polled, Poll::Ready(None)) || body.is_end_stream();
                if has_failed || has_ended {
                    unread.0.finished.cancel();
                }
                if has_failed {
                    unread.0.is_broken.store(true, Ordering::Release);
                }
                polled
            }
            Inner::Buffered(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Inner::Dropped => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Incoming(body) => body.is_end_stream(),
            Inner::Buffered(bytes) => bytes.is_none(),
            Inner::Dropped => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Inner::Incoming(body) => body.size_hint(),
            Inner::Buffered(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            Inner::Dropped => SizeHint::with_exact(0),
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Inner::Incoming(body) = std::mem::replace(&mut self.inner, Inner::Dropped)
            && let Some(unread) = &self.unread
            && !body.is_end_stream()
        {
            unread.put(body);
        }
        if let Some(unread) = &self.unread {
            unread.0.finished.cancel();
        }
    }
}

/// A response body that holds the request's [`Exchange`] guard, so that the request counts as in
/// flight until the body is dropped.
struct ResponseBody {
    body: Body,
    gate: Gate,
    exchange: Exchange,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = respond::BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, respond::BodyError>>> {
        // A buffered body was complete before the cutoff, or is the refusal that reports it.
        if !self.body.is_buffered()
            && let Poll::Ready(end) = self.exchange.poll_cutoff(cx)
        {
            return Poll::Ready(end.err().map(|cause| Err(cause.into())));
        }

        let Self { body, gate, .. } = &mut *self;
        gate.poll_frame(body, cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && !self.gate.is_delaying()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns the message of an error from reading a request body: the underlying I/O error, without
/// hyper's wrapper text.
pub fn body_error(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = Some(error);
    while let Some(found) = cause {
        if let Some(found) = found.downcast_ref::<std::io::Error>() {
            return found.to_string();
        }
        cause = found.source();
    }
    error.to_string()
}

/// Boxes a future so that a [`Handler`] can return it.
pub fn boxed(
    future: impl Future<Output = Response> + Send + 'static,
) -> BoxFuture<'static, Response> {
    Box::pin(future)
}

#[cfg(test)]
mod tests;
