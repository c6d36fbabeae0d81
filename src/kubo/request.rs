//! One call: the rate limit, a connection, redirects, the status, and the reply as it arrives.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use base::observe::http::TRACEPARENT;
use bytes::{Bytes, BytesMut};
use cluster_compat::config::ApiAuth;
use cluster_compat::http::client::{self, Client};
use cluster_compat::http::dial::Endpoint;
use futures::future::BoxFuture;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, LOCATION,
    PROXY_AUTHORIZATION, SERVER, TRANSFER_ENCODING, USER_AGENT,
};
use http::{HeaderValue, Method, Request, Response, Uri};
use hyper::body::Body as _;
use tokio::time::Instant;
use tracing::{debug, error};

use super::http_proxy::HttpProxy;
use super::inflate::Inflate;
use super::json::{self, Text};
use super::throttle::{PAUSE, Throttle};
use super::traced::Traced;
use super::upload::Outgoing;
use super::{Cause, Error};

/// Redirects that are followed (Go: `net/http`, `defaultCheckRedirect`).
const MAX_REDIRECTS: usize = 10;

/// Bytes of a refusal that become part of an error.
const MAX_ERROR_BYTES: usize = 64 * 1024;

/// Longest reply that is read as a whole; the longest real ones are blocks and lists of peers.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// Frames of a reply between two looks at the clock.
const FRAMES_PER_LOOK: u32 = 32;

/// What a cluster's proxy calls itself where it answers for the daemon. (Go: `ipfsproxy.go`, setHeaders)
const PROXY: &[u8] = b"ipfs-cluster/ipfsproxy/";

/// Trailer in which Kubo reports a failure after the first byte of output.
const STREAM_ERROR: &str = "x-stream-error";

/// Go's own name; Kubo turns browsers and `/kubo/` clients of other versions away.
const AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");

/// Until when a call may last, and its error when that is over.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub(super) at: Option<Instant>,
    pub(super) cause: Cause,
}

impl Limit {
    pub(super) const NONE: Self = Self { at: None, cause: Cause::DeadlineExceeded };

    /// A deadline `span` from now.
    pub(super) fn after(span: std::time::Duration) -> Self {
        Self { at: Instant::now().checked_add(span), cause: Cause::DeadlineExceeded }
    }

    fn is_over(self) -> bool {
        self.at.is_some_and(|at| at <= Instant::now())
    }

    pub(super) async fn hold<T>(self, work: impl Future<Output = T>) -> Result<T, Cause> {
        match self.at {
            None => Ok(work.await),
            Some(_) if self.is_over() => Err(self.cause),
            Some(at) => tokio::time::timeout_at(at, work).await.map_err(|_| self.cause),
        }
    }
}

json::object! {
    /// The document of an error.
    ErrorReply {
        message: Text<'a> = "Message",
    }
}

/// The head of an answer, and the body behind it.
type Answer = Response<client::Reply<Outgoing>>;

/// The daemon: its address and its rate limit.
#[derive(Debug)]
pub(super) struct Daemon {
    /// Connections to the daemon, or to the proxy before it.
    server: Client<Outgoing>,
    proxy: Option<HttpProxy>,
    is_unix: bool,
    /// What stands before the path in a URL, as Go prints it in errors.
    origin: String,
    host: HeaderValue,
    pub(super) authorization: Option<HeaderValue>,
    throttle: Throttle,
    /// Whether another cluster's proxy answers in its place, as the last `pin/ls` showed.
    pub(super) is_cluster: AtomicBool,
}

/// Counts a request that ends in any way without a response.
struct InFlight<'a> {
    throttle: &'a Throttle,
    answered: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.throttle.unanswered();
        }
    }
}

/// Header lines that not all requests have.
#[derive(Clone)]
struct Extra {
    content_type: Option<HeaderValue>,
    traceparent: Option<HeaderValue>,
}

/// Where a request goes; a redirect changes it.
struct Target {
    method: Method,
    /// `None` is the daemon itself.
    elsewhere: Option<Endpoint>,
    uri: Uri,
}

impl Daemon {
    pub(super) fn new(address: Endpoint, proxy: Option<HttpProxy>, auth: &ApiAuth) -> Result<Self, Error> {
        let is_unix = matches!(address, Endpoint::Unix(_));
        let host = if is_unix { "ipfs".to_owned() } else { address.authority() };
        let origin = format!("{}://{host}", if is_unix { "http+unix" } else { "http" });
        let host =
            HeaderValue::try_from(&host).map_err(|_| Error::Reply(format!("{host} is not a host name")))?;
        let mut authorization = auth.header().map(HeaderValue::try_from).transpose().map_err(|_| {
            // the secret is not part of the message
            Error::Argument("ipfshttp.api_auth cannot be sent in a header".into())
        })?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }
        let server = Client::with_bodies(proxy.as_ref().map_or(address, |proxy| proxy.endpoint.clone()));
        let (throttle, is_cluster) = (Throttle::new(PAUSE), AtomicBool::new(false));
        Ok(Self { server, proxy, is_unix, origin, host, authorization, throttle, is_cluster })
    }

    /// Whether the last request got a response.
    #[cfg(test)]
    pub(super) fn is_answering(&self) -> bool {
        self.throttle.is_open()
    }

    /// Posts without a body and reads the whole reply.
    pub(super) async fn call(self: &Arc<Self>, path: &str, limit: Limit) -> Result<Bytes, Error> {
        let mut reply = self.post(path, None, Outgoing::Empty, limit).await?;
        let Some(first) = reply.piece().await? else { return Ok(Bytes::new()) };
        let Some(second) = reply.piece().await? else { return Ok(first) };
        let mut whole = BytesMut::from(first);
        let mut next = Some(second);
        while let Some(piece) = next {
            if whole.len() + piece.len() > MAX_REPLY_BYTES {
                return Err(Error::Reply(format!("reply to {path} is longer than {MAX_REPLY_BYTES} bytes")));
            }
            whole.extend_from_slice(&piece);
            next = reply.piece().await?;
        }
        Ok(whole.freeze())
    }

    /// Posts and returns the reply once its status is known to be 200. `path` is all that follows `/api/v0/`.
    pub(super) async fn post(
        self: &Arc<Self>,
        path: &str,
        content_type: Option<HeaderValue>,
        body: Outgoing,
        limit: Limit,
    ) -> Result<Reply, Error> {
        debug!(target: "ipfshttp", "posting /{path}");
        if !self.throttle.is_open() {
            limit.hold(self.throttle.pass()).await?.map_err(|cause| self.unreachable(path, &*cause))?;
        }
        let mut in_flight = InFlight { throttle: &self.throttle, answered: false };
        let mut traced = Traced::begin(path, body.n_sent());
        let traceparent = traced.as_ref().and_then(|traced| traced.traceparent());
        let exchange = self.exchange(path, Extra { content_type, traceparent }, body, &mut in_flight);
        let mut reply = match limit.hold(exchange).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(failure)) => {
                if let Some(traced) = &mut traced {
                    traced.failed(&failure);
                }
                error!(target: "ipfshttp", "error posting to IPFS: {failure}");
                return Err(failure);
            }
            Err(cause) => {
                if let Some(traced) = &mut traced {
                    traced.failed(cause);
                }
                return Err(self.unreachable(path, cause));
            }
        };
        drop(in_flight);
        if let Some(traced) = &mut traced {
            traced.answered(reply.status);
        }
        reply.traced = traced;
        reply.limit = limit;
        reply.accepted().await
    }

    fn unreachable(&self, path: &str, cause: impl ToString) -> Error {
        let url = format!("{}/api/v0/{path}", self.origin);
        let failure = Error::Unreachable { method: "Post", url, cause: cause.to_string() };
        error!(target: "ipfshttp", "error posting to IPFS: {failure}");
        failure
    }

    /// Sends a request and follows where the replies lead.
    async fn exchange(
        self: &Arc<Self>,
        path: &str,
        extra: Extra,
        mut body: Outgoing,
        in_flight: &mut InFlight<'_>,
    ) -> Result<Reply, Error> {
        let uri = format!("/api/v0/{path}");
        let uri =
            Uri::try_from(uri).map_err(|e| Error::Reply(format!("{path} is not part of a URL: {e}")))?;
        let mut target = Target { method: Method::POST, elsewhere: None, uri };
        for _ in 0..=MAX_REDIRECTS {
            let is_streamed = !matches!(body, Outgoing::Empty);
            let request = self.request(&target, extra.clone(), std::mem::take(&mut body));
            let response = self.send(&target, request).await.map_err(|cause| self.failed(&target, cause))?;
            in_flight.answered = true;
            self.throttle.answered();
            match self.redirect(&target, &response, is_streamed) {
                Some(next) => target = next.map_err(|cause| self.failed(&target, cause))?,
                None => return Ok(self.reply(path, response)),
            }
        }
        Err(self.failed(&target, format!("stopped after {MAX_REDIRECTS} redirects")))
    }

    fn reply(&self, path: &str, response: Answer) -> Reply {
        let encoding = response.headers().get(CONTENT_ENCODING);
        let is_packed = encoding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"));
        if path.starts_with("pin/ls") {
            let server = response.headers().get(SERVER);
            let is_cluster = server.is_some_and(|name| name.as_bytes().starts_with(PROXY));
            self.is_cluster.store(is_cluster, Ordering::Relaxed);
        }
        Reply {
            path: path.to_owned(),
            status: response.status().as_u16(),
            body: Some(response.into_body()),
            inflate: is_packed.then(|| Box::new(Inflate::new())),
            n_frames: 0,
            late: None,
            traced: None,
            limit: Limit::NONE,
        }
    }

    /// Begins a request whose body comes later, on a connection of its own. Redirects are not followed.
    pub(super) async fn post_later(
        self: &Arc<Self>,
        path: &str,
        content_type: HeaderValue,
        body: Outgoing,
        limit: Limit,
    ) -> Result<Later, Error> {
        let uri = Uri::try_from(format!("/api/v0/{path}"))
            .map_err(|e| Error::Reply(format!("{path} is not part of a URL: {e}")))?;
        let target = Target { method: Method::POST, elsewhere: None, uri };
        let extra = Extra { content_type: Some(content_type), traceparent: None };
        let mut request = self.request(&target, extra, body);
        request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
        let opened = limit.hold(self.server.connect()).await?;
        let link = opened.map_err(|cause| self.failed(&target, cause))?;
        let has_received = link.has_received();
        let (daemon, path) = (Arc::clone(self), path.to_owned());
        let exchange = Box::pin(async move {
            match link.send(request).await {
                Ok(response) => Ok(daemon.reply(&path, response)),
                Err(cause) => Err(daemon.failed(&target, cause)),
            }
        });
        Ok(Later { exchange, has_received })
    }

    fn failed(&self, target: &Target, cause: impl ToString) -> Error {
        let origin = match &target.elsewhere {
            None => self.origin.clone(),
            Some(elsewhere) => format!("http://{}", elsewhere.authority()),
        };
        let method = if target.method == Method::GET { "Get" } else { "Post" };
        Error::Unreachable { method, url: format!("{origin}{}", target.uri), cause: cause.to_string() }
    }

    /// The head as Go writes it: names, order, the empty content type.
    fn request(
        &self,
        target: &Target,
        Extra { content_type, traceparent }: Extra,
        body: Outgoing,
    ) -> Request<Outgoing> {
        let is_streamed = !matches!(body, Outgoing::Empty);
        let mut request = Request::new(body);
        *request.method_mut() = target.method.clone();
        *request.uri_mut() = target.uri.clone();
        let headers = request.headers_mut();
        headers.reserve(5);
        let host = match &target.elsewhere {
            None => self.host.clone(),
            Some(address) => HeaderValue::try_from(address.authority()).unwrap_or_else(|_| self.host.clone()),
        };
        headers.insert(HOST, host);
        headers.insert(USER_AGENT, AGENT);
        if is_streamed {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        } else if target.method == Method::POST {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        headers.insert(CONTENT_TYPE, content_type.unwrap_or_else(|| HeaderValue::from_static("")));
        if let Some(traceparent) = traceparent {
            headers.insert(TRACEPARENT, traceparent);
        }
        // for this daemon alone, not for where it sends us
        if let (Some(authorization), None) = (&self.authorization, &target.elsewhere) {
            headers.insert(AUTHORIZATION, authorization.clone());
        }
        if !self.is_unix || target.elsewhere.is_some() {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        if let (Some(proxy), None) = (&self.proxy, &target.elsewhere) {
            if let Some(authorization) = &proxy.authorization {
                headers.insert(PROXY_AUTHORIZATION, authorization.clone());
            }
            if let Ok(uri) = Uri::try_from(format!("{}{}", self.origin, target.uri)) {
                *request.uri_mut() = uri;
            }
        }
        request
    }

    async fn send(&self, target: &Target, request: Request<Outgoing>) -> Result<Answer, String> {
        if let Some(elsewhere) = &target.elsewhere {
            let server = Client::with_bodies(elsewhere.clone());
            return server.send_as_is(request).await.map_err(|failure| failure.to_string());
        }
        self.server.send_as_is(request).await.map_err(|failure| {
            let has_connected = !matches!(failure, client::Error::Dial { .. } | client::Error::Tls(_));
            if has_connected {
                return failure.to_string();
            }
            let before = if self.proxy.is_some() { "proxyconnect tcp: " } else { "" };
            let cause = format!("{before}{failure}");
            self.throttle.refused(&cause);
            cause
        })
    }

    /// Where a reply sends us, if it does. A body that was streamed cannot be sent again.
    fn redirect(
        &self,
        target: &Target,
        response: &Answer,
        is_streamed: bool,
    ) -> Option<Result<Target, String>> {
        let method = match response.status().as_u16() {
            301..=303 => Method::GET,
            307 | 308 if !is_streamed => target.method.clone(),
            _ => return None,
        };
        let location = response.headers().get(LOCATION)?;
        let found =
            location.to_str().map_err(|_| "failed to parse Location header".to_owned()).and_then(|text| {
                let bad = || format!("failed to parse Location header {text:?}");
                // A relative reference: resolved against the directory of the current path.
                let text = if text.starts_with('/') || text.contains("://") {
                    text.to_owned()
                } else {
                    let path = target.uri.path();
                    format!("{}/{text}", &path[..path.rfind('/').unwrap_or_default()])
                };
                let uri = Uri::try_from(text.as_str()).map_err(|_| bad())?;
                match uri.scheme_str() {
                    None | Some("http") => {}
                    Some(scheme) => return Err(format!("unsupported protocol scheme {scheme:?}")),
                }
                let elsewhere = match uri.authority() {
                    Some(authority) => Some(Endpoint::of_authority(authority)),
                    None => target.elsewhere.clone(),
                };
                let path = uri.path_and_query().map_or("/", |path| path.as_str());
                Ok(Target { method, elsewhere, uri: Uri::try_from(path).map_err(|_| bad())? })
            });
        Some(found)
    }
}

/// A request whose body has yet to come. Dropping it ends the request.
pub(super) struct Later {
    exchange: BoxFuture<'static, Result<Reply, Error>>,
    has_received: Arc<AtomicBool>,
}

/// What a daemon does with a request before it has the body.
pub(super) enum Begun {
    /// It has sent `100 Continue`.
    Reading,
    /// It has answered already, whatever that is.
    Answered(Box<Reply>),
}

impl Later {
    /// Waits until the daemon wants the body.
    pub(super) async fn begun(&mut self) -> Result<Begun, Error> {
        std::future::poll_fn(|cx| match self.exchange.as_mut().poll(cx) {
            Poll::Ready(reply) => Poll::Ready(reply.map(|reply| Begun::Answered(Box::new(reply)))),
            Poll::Pending if self.has_received.load(Ordering::Relaxed) => Poll::Ready(Ok(Begun::Reading)),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// The reply, once the body is on its way.
    pub(super) async fn reply(self) -> Result<Reply, Error> {
        self.exchange.await
    }
}

/// A reply whose body is read piece by piece. Dropping it aborts the request.
#[derive(Debug)]
pub(super) struct Reply {
    path: String,
    status: u16,
    /// `None` behind its end, or where the rest is not worth reading.
    body: Option<client::Reply<Outgoing>>,
    /// Present when the body is packed, until its end.
    inflate: Option<Box<Inflate>>,
    /// Frames read.
    n_frames: u32,
    /// The error of the trailer.
    late: Option<String>,
    /// While requests are traced.
    traced: Option<Box<Traced>>,
    /// May be moved while the reply is read.
    pub(super) limit: Limit,
}

impl Reply {
    /// The reply itself if its status is 200, or the error that it is.
    pub(super) async fn accepted(self) -> Result<Self, Error> {
        match self.status {
            200 => Ok(self),
            _ => Err(self.refusal().await),
        }
    }

    /// The next piece of the body, `None` at its end. A failure reported in the trailer is an error here.
    pub(super) async fn piece(&mut self) -> Result<Option<Bytes>, Error> {
        // Taken out while it works: after an error or at the end there is nothing left to unpack.
        let Some(mut inflate) = self.inflate.take() else { return self.frame().await };
        loop {
            let piece = inflate.next().map_err(Error::Reply)?;
            if !piece.is_empty() {
                self.inflate = Some(inflate);
                return Ok(Some(piece));
            }
            match self.frame().await? {
                Some(packed) => inflate.feed(packed),
                None => {
                    let rest = inflate.finish().map_err(Error::Reply)?;
                    return Ok(Some(rest).filter(|rest| !rest.is_empty()));
                }
            }
        }
    }

    /// The next piece as it was sent.
    async fn frame(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let Some(body) = self.body.as_mut() else { return Ok(None) };
            let mut body = Pin::new(body);
            // A frame that is there already costs no timer; a daemon that never stops talking is looked at
            // now and then.
            let frame = match std::future::poll_fn(|cx| Poll::Ready(body.as_mut().poll_frame(cx))).await {
                Poll::Ready(frame) => {
                    self.n_frames = self.n_frames.wrapping_add(1);
                    if self.n_frames.is_multiple_of(FRAMES_PER_LOOK) && self.limit.is_over() {
                        return Err(self.limit.cause.into());
                    }
                    frame
                }
                Poll::Pending => {
                    self.limit.hold(std::future::poll_fn(|cx| body.as_mut().poll_frame(cx))).await?
                }
            };
            match frame {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(piece) if piece.is_empty() => {}
                    Ok(piece) => {
                        if let Some(traced) = &mut self.traced {
                            traced.received(piece.len());
                        }
                        return Ok(Some(piece));
                    }
                    Err(frame) => {
                        let trailer = frame.trailers_ref().and_then(|trailers| trailers.get(STREAM_ERROR));
                        self.late = trailer.map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
                    }
                },
                Some(Err(cause)) => {
                    self.body = None;
                    return Err(Error::Reply(cause.to_string()));
                }
                None => {
                    self.body = None;
                    return match self.late.take() {
                        Some(message) if !message.is_empty() => Err(self.failure(message)),
                        _ => Ok(None),
                    };
                }
            }
        }
    }

    /// Reads to the end, so that the connection can serve again, and a late failure is seen.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        let mut n_bytes = 0;
        while let Some(piece) = self.piece().await? {
            n_bytes += piece.len();
            if n_bytes > MAX_ERROR_BYTES {
                self.body = None;
            }
        }
        Ok(())
    }

    /// A failure the daemon reported after the status 200.
    pub(super) fn failure(&self, message: String) -> Error {
        Error::Daemon { path: self.path.clone(), status: self.status, message }
    }

    /// The error behind a status other than 200.
    async fn refusal(mut self) -> Error {
        let mut body = Vec::new();
        let is_whole = loop {
            match self.piece().await {
                Ok(Some(piece)) => body.extend_from_slice(&piece),
                Ok(None) => break true,
                Err(_) => break false,
            }
            if body.len() > MAX_ERROR_BYTES {
                body.truncate(MAX_ERROR_BYTES);
                break false;
            }
        };
        let Self { path, status, .. } = self;
        if is_whole && let Ok(reply) = json::document::<ErrorReply<'_>>(&body) {
            return Error::Daemon { path, status, message: reply.message.0.into_owned() };
        }
        Error::Refused { path, status, body: String::from_utf8_lossy(&body).into_owned() }
    }
}
