//! The HTTP layer of a call: rate limiting, redirects, status handling and streaming of the
//! response.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use base::observe::trace::TRACEPARENT;
use bytes::{Bytes, BytesMut};
use cluster_config::ApiAuth;
use cluster_http::client::{self, Client};
use cluster_http::dial::Endpoint;
use cluster_types::headers::{CLUSTER_ID, FROM_CLUSTER, MERGES_PINS, PEER_KEY};
use futures::future::BoxFuture;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, LOCATION,
    PROXY_AUTHORIZATION, SERVER, TRANSFER_ENCODING, USER_AGENT,
};
use http::{HeaderValue, Method, Request, Response, Uri};
use tokio::time::Instant;
use tracing::{debug, error};

use super::http_proxy::ProxyChoice;
use super::no_response::{BadRedirect, NoResponse};
use super::reply::{Body, Reply};
use super::throttle::{PAUSE, Throttle};
use super::traced::Traced;
use super::upload::Outgoing;
use super::{Cause, Error, InProcessDaemon};

/// Maximum number of redirects to follow. Go: `net/http`, `defaultCheckRedirect`.
pub(super) const MAX_REDIRECTS: usize = 10;

/// Maximum size of a response that is buffered in memory. The largest real ones are blocks and peer
/// lists.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// Prefix of the `Server` header that a cluster's IPFS proxy sends. Go: `ipfsproxy.go`,
/// `setHeaders`.
const PROXY: &[u8] = b"ipfs-cluster/ipfsproxy/";

/// Go's default user agent. Kubo would reject the user agent of a browser or of another Kubo
/// version.
const AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");

/// An optional deadline for a call, and the error to return when it passes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub(super) at: Option<Instant>,
    pub(super) cause: Cause,
}

impl Limit {
    pub(super) const NONE: Self = Self {
        at: None,
        cause: Cause::DeadlineExceeded,
    };

    /// Returns a deadline that expires after the duration `span`.
    pub(super) fn after(span: std::time::Duration) -> Self {
        Self {
            at: Instant::now().checked_add(span),
            cause: Cause::DeadlineExceeded,
        }
    }

    pub(super) fn is_expired(self) -> bool {
        self.at.is_some_and(|at| at <= Instant::now())
    }

    pub(super) async fn enforce<T>(self, work: impl Future<Output = T>) -> Result<T, Cause> {
        match self.at {
            None => Ok(work.await),
            // `timeout_at` would poll the work once, which may send a request that is already late.
            Some(_) if self.is_expired() => Err(self.cause),
            Some(at) => tokio::time::timeout_at(at, work)
                .await
                .map_err(|_| self.cause),
        }
    }
}

/// An HTTP response whose body has not been read yet.
type RawResponse = Response<client::Reply<Outgoing>>;

/// What the daemon is, according to its `pin/ls` responses.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Kind {
    /// Whether a response has shown all of this.
    pub(super) is_known: bool,
    /// Whether the last response came from the IPFS proxy of another cluster rather than from Kubo.
    pub(super) is_cluster: bool,
    /// Whether that proxy keeps the options of an existing pin if it is pinned again.
    pub(super) merges_pins: bool,
    /// The ID by which that proxy names its cluster.
    pub(super) cluster_id: Option<cluster_types::PeerId>,
    /// Whether a response has shown that the daemon is not such a proxy.
    is_kubo: bool,
}

/// The HTTP endpoint of the daemon, with its connection pool and rate limiter.
#[derive(Debug)]
pub(super) struct Daemon {
    /// Connections to the daemon, or to the HTTP proxy if there is one.
    server: Client<Outgoing>,
    proxy: ProxyChoice,
    /// Takes the place of `server` in a simulation.
    pub(super) in_process: OnceLock<Arc<dyn InProcessDaemon>>,
    is_unix: bool,
    /// The scheme and host of request URLs, as Go prints them in errors.
    origin: String,
    host: HeaderValue,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) throttle: Throttle,
    /// The lock is held only to copy or replace it.
    kind: parking_lot::Mutex<Kind>,
    /// Notified when the kind becomes known or changes.
    pub(super) kind_changed: tokio::sync::Notify,
    /// The ID of this peer, by which a lower cluster tells its claims from those of others.
    pub(super) identity: OnceLock<HeaderValue>,
    /// The key by which the embedded node recognises this peer.
    pub(super) peer_key: OnceLock<HeaderValue>,
}

/// A guard that reports a failure to the rate limiter if its request ends without a response.
struct InFlight<'a> {
    throttle: &'a Throttle,
    has_response: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.has_response {
            self.throttle.on_no_response();
        }
    }
}

#[derive(Clone)]
struct ExtraHeaders {
    content_type: Option<HeaderValue>,
    traceparent: Option<HeaderValue>,
}

/// The destination of a request, which changes with each redirect.
struct Target {
    method: Method,
    /// The host that a redirect named, or `None` for the daemon itself.
    other_host: Option<Endpoint>,
    uri: Uri,
}

impl Target {
    /// Returns the first target of a request. `path` is the part of the URL after `/api/v0/`.
    fn of_command(path: &str) -> Result<Self, Error> {
        let uri = Uri::try_from(format!("/api/v0/{path}"))
            .map_err(|e| Error::Reply(format!("{path} is not part of a URL: {e}")))?;

        Ok(Self {
            method: Method::POST,
            other_host: None,
            uri,
        })
    }
}

impl Daemon {
    pub(super) fn new(
        address: Endpoint,
        proxy: ProxyChoice,
        auth: &ApiAuth,
    ) -> Result<Self, Error> {
        let is_unix = matches!(address, Endpoint::Unix(_));
        let host = if is_unix {
            "ipfs".to_owned()
        } else {
            address.authority()
        };
        let origin = format!("{}://{host}", if is_unix { "http+unix" } else { "http" });
        let host = HeaderValue::try_from(&host)
            .map_err(|_| Error::Reply(format!("{host} is not a host name")))?;

        let mut authorization = auth
            .header()
            .map(|text| HeaderValue::from_bytes(text.as_bytes()))
            .transpose()
            .map_err(|_| {
                // The error message omits the value, because it contains the daemon's credentials.
                Error::Argument("ipfshttp.api_auth cannot be sent in a header".into())
            })?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }

        let endpoint = match &proxy {
            Some(Ok(proxy)) => proxy.endpoint.clone(),
            Some(Err(_)) | None => address,
        };
        Ok(Self {
            server: Client::with_bodies(endpoint),
            proxy,
            in_process: OnceLock::new(),
            is_unix,
            origin,
            host,
            authorization,
            throttle: Throttle::new(PAUSE),
            kind: parking_lot::Mutex::default(),
            kind_changed: tokio::sync::Notify::new(),
            identity: OnceLock::new(),
            peer_key: OnceLock::new(),
        })
    }

    /// Whether the last request got a response.
    #[cfg(test)]
    pub(super) fn is_responding(&self) -> bool {
        self.throttle.is_open()
    }

    /// Sends a POST request without a body, and returns the complete response body.
    pub(super) async fn call(self: &Arc<Self>, path: &str, limit: Limit) -> Result<Bytes, Error> {
        let mut reply = self.post(path, None, Outgoing::Empty, limit).await?;
        let Some(first) = reply.chunk().await? else {
            return Ok(Bytes::new());
        };
        // A response of one chunk is returned without a copy.
        let Some(second) = reply.chunk().await? else {
            return Ok(first);
        };

        let mut buffer = BytesMut::from(first);
        let mut next = Some(second);
        while let Some(chunk) = next {
            if buffer.len() + chunk.len() > MAX_REPLY_BYTES {
                return Err(Error::Reply(format!(
                    "reply to {path} is longer than {MAX_REPLY_BYTES} bytes"
                )));
            }
            buffer.extend_from_slice(&chunk);
            next = reply.chunk().await?;
        }

        Ok(buffer.freeze())
    }

    /// Sends a POST request, and returns the response for streaming if its status is 200. `path` is
    /// the part of the URL after `/api/v0/`.
    pub(super) fn post<'a>(
        self: &'a Arc<Self>,
        path: &'a str,
        content_type: Option<HeaderValue>,
        body: Outgoing,
        limit: Limit,
    ) -> futures::future::BoxFuture<'a, Result<Reply, Error>> {
        // The future is boxed, so that its code is compiled once and not in every crate that awaits
        // it.
        Box::pin(self.post_unboxed(path, content_type, body, limit))
    }

    async fn post_unboxed(
        self: &Arc<Self>,
        path: &str,
        content_type: Option<HeaderValue>,
        body: Outgoing,
        limit: Limit,
    ) -> Result<Reply, Error> {
        debug!(target: "ipfshttp", "posting /{path}");

        if !self.throttle.is_open() {
            let passed = limit.enforce(self.throttle.pass()).await?;
            passed
                .map_err(|cause| self.unreachable(path, NoResponse::OtherRequestFailed(cause)))?;
        }

        // A guard counts the failure, because the caller may drop this future at any await.
        let mut in_flight = InFlight {
            throttle: &self.throttle,
            has_response: false,
        };
        let mut traced = Traced::begin(path, body.n_sent());
        let traceparent = traced.as_ref().and_then(|traced| traced.traceparent());
        let extra = ExtraHeaders {
            content_type,
            traceparent,
        };

        let exchange = self.exchange(path, extra, body, &mut in_flight);
        let mut reply = match limit.enforce(exchange).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(failure)) => {
                if let Some(traced) = &mut traced {
                    traced.failed(&failure);
                }
                error!(target: "ipfshttp", routine = true, "error posting to IPFS: {failure}");
                return Err(failure);
            }
            Err(cause) => {
                if let Some(traced) = &mut traced {
                    traced.failed(cause);
                }
                return Err(self.unreachable(path, NoResponse::Aborted(cause)));
            }
        };

        drop(in_flight);
        if let Some(traced) = &mut traced {
            traced.on_response(reply.status);
        }
        reply.traced = traced;
        reply.limit = limit;
        reply.error_for_status().await
    }

    /// Builds and logs the error of a request for which no redirect is known.
    fn unreachable(&self, path: &str, cause: NoResponse) -> Error {
        let failure = cause.into_error(&Method::POST, format!("{}/api/v0/{path}", self.origin));
        error!(target: "ipfshttp", routine = true, "error posting to IPFS: {failure}");
        failure
    }

    /// Sends a request and follows redirects.
    async fn exchange(
        self: &Arc<Self>,
        path: &str,
        extra: ExtraHeaders,
        mut body: Outgoing,
        in_flight: &mut InFlight<'_>,
    ) -> Result<Reply, Error> {
        if let Some(daemon) = self.in_process.get() {
            let response = match body {
                Outgoing::Blocks(upload) => daemon.upload(path, &upload.into_blocks().await),
                _ => daemon.run(path),
            };
            let (status, body) = response
                .await
                .map_err(|cause| self.unreachable(path, NoResponse::connection(cause)))?;

            in_flight.has_response = true;
            self.throttle.on_response();
            self.note_kind(path, &daemon.headers(), status == 200);
            return Ok(Reply::new(
                path,
                status,
                http::HeaderMap::new(),
                Body::InProcess(body),
            ));
        }

        let mut target = Target::of_command(path)?;

        for _ in 0..=MAX_REDIRECTS {
            let is_streamed = !matches!(body, Outgoing::Empty);
            let request = self.request(&target, extra.clone(), std::mem::take(&mut body));
            let response = self
                .send(&target, request)
                .await
                .map_err(|cause| self.failed(&target, cause))?;

            in_flight.has_response = true;
            self.throttle.on_response();

            let next = target.redirect(&response, is_streamed);
            match next.map_err(|cause| self.failed(&target, NoResponse::Redirect(cause)))? {
                Some(next) => target = next,
                None => return Ok(self.reply(path, response)),
            }
        }

        Err(self.failed(&target, NoResponse::Redirect(BadRedirect::TooMany)))
    }

    /// Learns from the headers of a `pin/ls` response whether the daemon is the proxy of a cluster,
    /// and of which kind.
    fn note_kind(&self, path: &str, headers: &http::HeaderMap, is_success: bool) {
        if !path.starts_with("pin/ls?stream=true") {
            return;
        }

        let is_cluster = headers
            .get(SERVER)
            .is_some_and(|name| name.as_bytes().starts_with(PROXY));
        // Only the response to a request for statuses tells a Rust cluster from a Go cluster.
        let is_known = !is_cluster || path.ends_with(super::ls::WITH_STATUSES);

        let mut kind = self.kind.lock();
        if is_known {
            let id = headers.get(CLUSTER_ID).and_then(|id| id.to_str().ok());
            kind.cluster_id = id.and_then(|id| id.parse().ok());
            kind.merges_pins = headers.contains_key(MERGES_PINS);
        }

        let was_known = kind.is_known && kind.is_cluster == is_cluster;
        // An error page may come from a reverse proxy, so only a success shows that this is Kubo.
        kind.is_kubo = !is_cluster && is_success;
        kind.is_cluster = is_cluster;
        kind.is_known = is_known || was_known;
        drop(kind);

        if is_known && !was_known {
            self.kind_changed.notify_one();
        }
    }

    pub(super) fn kind(&self) -> Kind {
        *self.kind.lock()
    }

    fn reply(&self, path: &str, response: RawResponse) -> Reply {
        self.note_kind(path, response.headers(), response.status().is_success());
        let (head, body) = response.into_parts();
        Reply::new(path, head.status.as_u16(), head.headers, Body::Http(body))
    }

    /// Starts a request on a dedicated connection, with a body that is supplied later. Redirects
    /// are not followed.
    pub(super) async fn post_deferred(
        self: &Arc<Self>,
        path: &str,
        content_type: HeaderValue,
        body: Outgoing,
        limit: Limit,
    ) -> Result<Deferred, Error> {
        if self.in_process.get().is_some() {
            return Err(Error::Refused {
                path: path.to_owned(),
                status: 501,
                body: "no request bodies in this process".into(),
            });
        }

        let target = Target::of_command(path)?;

        let extra = ExtraHeaders {
            content_type: Some(content_type),
            traceparent: None,
        };
        let mut request = self.request(&target, extra, body);
        request
            .headers_mut()
            .insert(EXPECT, HeaderValue::from_static("100-continue"));

        let opened = limit.enforce(self.server.connect()).await?;
        let connection =
            opened.map_err(|cause| self.failed(&target, NoResponse::connection(cause)))?;
        let has_received = connection.has_received();
        let daemon = Arc::clone(self);
        let path = path.to_owned();

        let exchange = Box::pin(async move {
            match connection.send(request).await {
                Ok(response) => Ok(daemon.reply(&path, response)),
                Err(cause) => Err(daemon.failed(&target, NoResponse::connection(cause))),
            }
        });
        Ok(Deferred {
            exchange,
            has_received,
        })
    }

    fn failed(&self, target: &Target, cause: NoResponse) -> Error {
        let origin = match &target.other_host {
            None => self.origin.clone(),
            Some(other_host) => format!("http://{}", other_host.authority()),
        };

        cause.into_error(&target.method, format!("{origin}{}", target.uri))
    }

    /// Builds a request with the same headers as Go, in the same order, including an empty
    /// `Content-Type`.
    fn request(&self, target: &Target, extra: ExtraHeaders, body: Outgoing) -> Request<Outgoing> {
        let is_streamed = !matches!(body, Outgoing::Empty);
        // Go's proxy discards a part of an unfinished upload when the response starts, unless the
        // connection will close.
        let must_close = matches!(body, Outgoing::Blocks(_)) && self.kind().is_cluster;

        let mut request = Request::new(body);
        *request.method_mut() = target.method.clone();
        *request.uri_mut() = target.uri.clone();

        let headers = request.headers_mut();
        headers.reserve(5);
        let host = match &target.other_host {
            None => self.host.clone(),
            Some(address) => {
                HeaderValue::try_from(address.authority()).unwrap_or_else(|_| self.host.clone())
            }
        };
        headers.insert(HOST, host);
        headers.insert(USER_AGENT, AGENT);
        if is_streamed {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        } else if target.method == Method::POST {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        if must_close {
            headers.insert(http::header::CONNECTION, HeaderValue::from_static("close"));
        }

        headers.insert(
            CONTENT_TYPE,
            extra
                .content_type
                .unwrap_or_else(|| HeaderValue::from_static("")),
        );
        if let Some(traceparent) = extra.traceparent {
            headers.insert(TRACEPARENT, traceparent);
        }
        if let Some(identity) = self.identity.get()
            && !self.kind().is_kubo
        {
            headers.insert(FROM_CLUSTER, identity.clone());
        }

        // Credentials are sent only to the daemon, never to a host that a redirect names.
        let is_for_daemon = target.other_host.is_none();
        if is_for_daemon && let Some(key) = self.peer_key.get() {
            headers.insert(PEER_KEY, key.clone());
        }
        if is_for_daemon && let Some(authorization) = &self.authorization {
            headers.insert(AUTHORIZATION, authorization.clone());
        }
        if !self.is_unix || !is_for_daemon {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }

        if is_for_daemon && let Some(Ok(proxy)) = &self.proxy {
            if let Some(authorization) = &proxy.authorization {
                headers.insert(PROXY_AUTHORIZATION, authorization.clone());
            }
            if let Ok(uri) = Uri::try_from(format!("{}{}", self.origin, target.uri)) {
                *request.uri_mut() = uri;
            }
        }

        request
    }

    async fn send(
        &self,
        target: &Target,
        request: Request<Outgoing>,
    ) -> Result<RawResponse, NoResponse> {
        if let Some(Err(unusable)) = &self.proxy {
            return Err(NoResponse::Proxy(*unusable));
        }

        if let Some(other_host) = &target.other_host {
            let server = Client::with_bodies(other_host.clone());
            return server
                .send_as_is(request)
                .await
                .map_err(NoResponse::connection);
        }

        self.server
            .send_as_is(request)
            .await
            .map_err(|failure| self.on_send_error(failure))
    }

    /// Classifies a failure to reach the daemon. If it could not connect, the requests that wait
    /// for the rate limiter fail too.
    fn on_send_error(&self, failure: client::Error) -> NoResponse {
        let has_connected = !matches!(failure, client::Error::Dial { .. } | client::Error::Tls(_));
        if has_connected {
            return NoResponse::connection(failure);
        }

        let cause = if self.proxy.is_some() {
            NoResponse::ProxyConnect(failure.to_string())
        } else {
            NoResponse::connection(failure)
        };
        self.throttle.on_connect_error(&cause.to_string());
        cause
    }
}

impl Target {
    /// Returns the target of a redirect, or `None` if the response is final. Statuses 307 and 308
    /// are not followed for a streamed body, which cannot be sent again.
    fn redirect(
        &self,
        response: &RawResponse,
        is_streamed: bool,
    ) -> Result<Option<Self>, BadRedirect> {
        let method = match response.status().as_u16() {
            301..=303 => Method::GET,
            307 | 308 if !is_streamed => self.method.clone(),
            _ => return Ok(None),
        };
        let Some(location) = response.headers().get(LOCATION) else {
            return Ok(None);
        };

        let location = location.to_str().map_err(|_| BadRedirect::NotText)?;
        self.resolve(method, location).map(Some)
    }

    /// Resolves the value of a `Location` header against this target.
    fn resolve(&self, method: Method, location: &str) -> Result<Self, BadRedirect> {
        let invalid = |_| BadRedirect::Invalid(location.to_owned());

        // A relative reference is resolved against the directory of the current path.
        let absolute = if location.starts_with('/') || location.contains("://") {
            location.to_owned()
        } else {
            let path = self.uri.path();
            let directory = &path[..path.rfind('/').unwrap_or_default()];
            format!("{directory}/{location}")
        };
        let uri = Uri::try_from(absolute.as_str()).map_err(invalid)?;
        match uri.scheme_str() {
            None | Some("http") => {}
            Some(scheme) => return Err(BadRedirect::Scheme(scheme.to_owned())),
        }

        let other_host = match uri.authority() {
            Some(authority) => Some(Endpoint::of_authority(authority)),
            None => self.other_host.clone(),
        };
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(Self {
            method,
            other_host,
            uri: Uri::try_from(path).map_err(invalid)?,
        })
    }
}

/// A request whose body has not been sent yet. Dropping this value aborts the request.
pub(super) struct Deferred {
    exchange: BoxFuture<'static, Result<Reply, Error>>,
    has_received: Arc<AtomicBool>,
}

/// The daemon's reaction to request headers with `Expect: 100-continue`.
pub(super) enum EarlyResponse {
    /// The daemon has sent `100 Continue` and waits for the body.
    Continue,
    /// The daemon has sent its final response without waiting for the body.
    Final(Box<Reply>),
}

impl Deferred {
    /// Waits until the daemon asks for the body or sends its final response.
    pub(super) async fn early_response(&mut self) -> Result<EarlyResponse, Error> {
        std::future::poll_fn(|cx| match self.exchange.as_mut().poll(cx) {
            Poll::Ready(reply) => {
                Poll::Ready(reply.map(|reply| EarlyResponse::Final(Box::new(reply))))
            }
            Poll::Pending if self.has_received.load(Ordering::Relaxed) => {
                Poll::Ready(Ok(EarlyResponse::Continue))
            }
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Waits for the final response. The body must have been supplied.
    pub(super) async fn reply(self) -> Result<Reply, Error> {
        self.exchange.await
    }
}
