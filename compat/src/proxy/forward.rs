//! The streaming reverse proxy for all requests that are not intercepted.

use std::io::Write as _;
use std::time::Duration;

use bytes::Bytes;
use cluster_http::admission::{self, TRANSFER_BYTES};
use cluster_http::client::{self, Client, ClientBody, Reply, no_body};
use cluster_http::conn::{PeerAddr, Request, RequestBody};
use cluster_http::long_query::MoreArgs;
use cluster_http::respond::{self, Body, BodyError, Response, UnannouncedTrailers};
use cluster_types::headers::ROOTS_BOUNDARY;
use flate2::write::GzDecoder;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap,
    HeaderName, HeaderValue, RANGE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE, USER_AGENT,
};
use http::{Method, StatusCode, Uri, Version};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, BodyStream};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::error::{daemon_is_down, with_status};

/// Hop-by-hop headers, which a proxy must not forward.
const HOP_BY_HOP: [HeaderName; 9] = [
    CONNECTION,
    HeaderName::from_static("proxy-connection"),
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-authenticate"),
    HeaderName::from_static("proxy-authorization"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// A body as a stream of frames.
pub(super) type Frames = BoxStream<'static, Result<Frame<Bytes>, BodyError>>;

/// Why the proxy has no usable response of the daemon.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Target(http::Error),
    #[error(transparent)]
    Client(client::Error),
    #[error("no answer in {0:?}")]
    Timeout(Duration),
    #[error("unsupported transfer encoding: {0:?}")]
    Encoding(Vec<HeaderValue>),
    #[error("bad Content-Length {0:?}")]
    Length(HeaderValue),
}

/// Reverse proxy to the IPFS daemon.
pub(super) struct ReverseProxy {
    daemon: Client,
    tunnels: TaskTracker,
    stop: CancellationToken,
}

impl ReverseProxy {
    pub(super) fn new(daemon: Client, tunnels: TaskTracker, stop: CancellationToken) -> Self {
        Self {
            daemon,
            tunnels,
            stop,
        }
    }

    /// Forwards a request and returns the daemon's response, or a 502 if the daemon does not
    /// respond.
    pub(super) async fn send(&self, request: Request, peer: &PeerAddr) -> Response {
        self.try_send(request, peer)
            .await
            .unwrap_or_else(|cause| daemon_is_down(&cause, ""))
    }

    /// Like [`ReverseProxy::send`], but returns the cause if the daemon does not respond.
    pub(super) async fn try_send(
        &self,
        mut request: Request,
        peer: &PeerAddr,
    ) -> Result<Response, client::Error> {
        admission::hold(relay_bytes(&request)).await;

        let on_upgrade = request.extensions_mut().remove::<OnUpgrade>();
        let is_head = request.method() == Method::HEAD;
        let (request, decompresses) = match self.outgoing(request, peer) {
            Ok(outgoing) => outgoing,
            Err(e) => return Ok(bad_gateway(&e.to_string())),
        };

        let sent = if request.headers().contains_key(UPGRADE) {
            self.daemon.send_upgradable(request, &self.tunnels).await
        } else {
            self.daemon.send(request).await
        };
        let response = sent?;

        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(self.tunnel(response, on_upgrade));
        }
        Ok(match frame(response) {
            Ok(response) => incoming(response, decompresses, is_head).await,
            Err(cause) => bad_gateway(&cause.to_string()),
        })
    }

    /// Builds the request for the daemon. The flag is `true` if the proxy added
    /// `Accept-Encoding: gzip` and must therefore decompress the response.
    fn outgoing(
        &self,
        request: Request,
        peer: &PeerAddr,
    ) -> Result<(http::Request<ClientBody>, bool), http::Error> {
        let (mut head, body) = request.into_parts();
        let target = head
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());
        let uri = self.daemon.uri(target)?;

        remove_request_hop_by_hop(&mut head.headers, &body);
        add_forwarded_for(&mut head.headers, peer)?;
        set_host(&head.uri, &mut head.headers)?;
        keep_first_agent(&mut head.headers);
        let decompresses = add_accept_encoding(&head.method, &mut head.headers);

        let mut outgoing = http::Request::new(client_body(&head.method, &mut head.headers, body));
        *outgoing.method_mut() = head.method;
        *outgoing.uri_mut() = uri;
        *outgoing.headers_mut() = head.headers;
        if let Some(more) = head.extensions.remove::<MoreArgs>() {
            outgoing.extensions_mut().insert(more);
        }
        Ok((outgoing, decompresses))
    }

    /// Relays bytes between the client and the daemon after a protocol upgrade.
    fn tunnel(&self, mut response: http::Response<Reply>, client: Option<OnUpgrade>) -> Response {
        let daemon = hyper::upgrade::on(&mut response);
        let Some(client) = client else {
            return bad_gateway("the daemon switched to a protocol that was not asked for");
        };

        let stop = self.stop.clone();
        self.tunnels.spawn(async move {
            let joined = async {
                let (client, daemon) =
                    tokio::try_join!(client, daemon).map_err(std::io::Error::other)?;
                tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(daemon))
                    .await
            };
            tokio::select! {
                () = stop.cancelled() => {}
                // An I/O error ends the tunnel just as a clean close does.
                _ = joined => {}
            }
        });

        let (head, _) = response.into_parts();
        let mut response = respond::empty(StatusCode::SWITCHING_PROTOCOLS);
        *response.headers_mut() = head.headers;
        response
    }
}

/// Removes the hop-by-hop headers of a request, except those that announce trailers, accept
/// trailers or ask for a protocol upgrade.
fn remove_request_hop_by_hop(headers: &mut HeaderMap, body: &RequestBody) {
    let upgrade = if has_token(headers, &CONNECTION, "upgrade") {
        headers.get(UPGRADE).cloned()
    } else {
        None
    };
    let wants_trailers = has_token(headers, &TE, "trailers");
    let is_chunked = !body.is_end_stream() && body.size_hint().exact().is_none();
    let announced: Vec<HeaderValue> = if is_chunked {
        headers.get_all(TRAILER).iter().cloned().collect()
    } else {
        Vec::new()
    };

    remove_hop_by_hop(headers);

    for names in announced {
        headers.append(TRAILER, names);
    }
    if wants_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(upgrade) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, upgrade);
    }
}

/// Appends the client's IP address, if it has one, to `X-Forwarded-For`.
fn add_forwarded_for(headers: &mut HeaderMap, peer: &PeerAddr) -> Result<(), http::Error> {
    let PeerAddr::Ip(ip) = peer else {
        return Ok(());
    };

    let mut hops: Vec<String> = headers
        .get_all(X_FORWARDED_FOR)
        .iter()
        .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        .collect();
    hops.push(ip.to_string());
    headers.insert(
        X_FORWARDED_FOR,
        HeaderValue::from_bytes(hops.join(", ").as_bytes())?,
    );
    Ok(())
}

/// Sets `Host` from an absolute request target. An empty `Host` is removed, so that the daemon's
/// address is used.
fn set_host(target: &Uri, headers: &mut HeaderMap) -> Result<(), http::Error> {
    if let Some(authority) = target.authority() {
        let host = authority.as_str().rsplit('@').next().unwrap_or_default();
        headers.insert(HOST, HeaderValue::from_str(host)?);
    } else if headers.get(HOST).is_some_and(HeaderValue::is_empty) {
        headers.remove(HOST);
    }
    Ok(())
}

/// Keeps only the first `User-Agent` header, and none if it is empty, like Go's HTTP client.
pub(super) fn keep_first_agent(headers: &mut HeaderMap) {
    if let Some(first) = headers.remove(USER_AGENT).filter(|agent| !agent.is_empty()) {
        headers.insert(USER_AGENT, first);
    }
}

/// Adds `Accept-Encoding: gzip` in the cases in which Go's HTTP client does. Returns whether it was
/// added.
pub(super) fn add_accept_encoding(method: &Method, headers: &mut HeaderMap) -> bool {
    let has = |name: HeaderName| headers.get(name).is_some_and(|value| !value.is_empty());
    let asks = !has(ACCEPT_ENCODING) && !has(RANGE) && method != Method::HEAD;
    if asks {
        headers.append(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    }
    asks
}

/// Returns whether an upper cluster may hold the GC lock with a request while it sends blocks in
/// others. Many such locks would leave no memory for those, so they are charged only once their
/// body is long.
fn may_be_gc_lock(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().ends_with(ROOTS_BOUNDARY.as_bytes()))
}

/// Returns the memory of the buffers that the body of a request fills on its way to the daemon.
pub(super) fn relay_bytes(request: &Request) -> u64 {
    let body = request.body();
    match body.size_hint().exact() {
        _ if body.is_end_stream() || may_be_gc_lock(request.headers()) => 0,
        Some(length) => length.min(TRANSFER_BYTES),
        None => TRANSFER_BYTES,
    }
}

/// Converts the client's body for forwarding, and sets `Content-Length` or `Transfer-Encoding` to
/// match.
pub(super) fn client_body(
    method: &Method,
    headers: &mut HeaderMap,
    body: RequestBody,
) -> ClientBody {
    headers.remove(CONTENT_LENGTH);
    headers.remove(TRANSFER_ENCODING);

    if body.is_end_stream() {
        if matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        return no_body();
    }

    match body.size_hint().exact() {
        Some(length) => headers.insert(CONTENT_LENGTH, HeaderValue::from(length)),
        // The header is set explicitly, because hyper otherwise assumes that a GET has no body.
        None => headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };

    let body = body.map_err(BodyError::from);
    if may_be_gc_lock(headers) {
        admission::charged_when_long(body).boxed_unsync()
    } else {
        body.boxed_unsync()
    }
}

/// Validates and normalises the framing headers of a response. If two parsers disagreed on the body
/// length, one would read part of the body as the next response (response smuggling).
pub(super) fn frame(mut response: http::Response<Reply>) -> Result<http::Response<Reply>, Error> {
    let has_body = !matches!(
        response.status(),
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED
    );
    let is_http_11 = response.version() == Version::HTTP_11;
    let headers = response.headers_mut();

    let codings: Vec<&HeaderValue> = headers.get_all(TRANSFER_ENCODING).iter().collect();
    match codings[..] {
        [] => {}
        [coding] if !is_http_11 || coding.as_bytes().eq_ignore_ascii_case(b"chunked") => {
            headers.remove(CONTENT_LENGTH);
        }
        _ => return Err(Error::Encoding(codings.into_iter().cloned().collect())),
    }

    let Some(length) = headers.get(CONTENT_LENGTH).cloned() else {
        return Ok(response);
    };
    let is_number = !length.is_empty() && length.as_bytes().iter().all(u8::is_ascii_digit);
    let is_ambiguous = headers
        .get_all(CONTENT_LENGTH)
        .iter()
        .any(|other| *other != length);
    if !is_number || is_ambiguous {
        return Err(Error::Length(length));
    }

    if has_body {
        headers.insert(CONTENT_LENGTH, length);
    } else {
        headers.remove(CONTENT_LENGTH);
    }
    Ok(response)
}

/// Converts the daemon's response to the response for the client.
async fn incoming(response: http::Response<Reply>, decompresses: bool, is_head: bool) -> Response {
    let is_chunked = response.headers().contains_key(TRANSFER_ENCODING);
    let is_http_11 = response.version() == Version::HTTP_11;
    let (mut head, body) = response.into_parts();

    if has_token(&head.headers, &CONNECTION, "close") {
        head.headers.remove(CONNECTION);
    }
    let announced: Vec<HeaderValue> = head.headers.get_all(TRAILER).iter().cloned().collect();
    remove_hop_by_hop(&mut head.headers);
    for value in announced {
        head.headers.append(TRAILER, value);
    }

    let must_decompress =
        decompresses && is_gzip(&head.headers) && !is_head && !body.is_end_stream();
    let must_sniff = needs_content_type(&head.headers)
        && !is_head
        && body.size_hint().exact().is_some_and(|length| length > 0);
    let body = if must_decompress {
        head.headers.remove(CONTENT_ENCODING);
        head.headers.remove(CONTENT_LENGTH);
        Body::frames(decompress(body))
    } else if must_sniff {
        match sniff_content_type(body, &mut head.headers).await {
            Ok(body) => body,
            Err(e) => return bad_gateway(&e.to_string()),
        }
    } else {
        Body::upstream(body)
    };

    let mut response = http::Response::new(body);
    *response.status_mut() = head.status;
    *response.headers_mut() = head.headers;
    if is_chunked && is_http_11 {
        response.extensions_mut().insert(UnannouncedTrailers);
    }
    response
}

/// Returns whether Go's HTTP server would sniff a `Content-Type` for a response with these headers.
fn needs_content_type(headers: &HeaderMap) -> bool {
    !headers.contains_key(CONTENT_TYPE) && !headers.contains_key(CONTENT_ENCODING)
}

/// Sets `Content-Type` to text or binary, based on the first chunk of the body.
async fn sniff_content_type(mut body: Reply, headers: &mut HeaderMap) -> Result<Body, BodyError> {
    let Some(first) = body.frame().await.transpose()? else {
        return Ok(Body::empty());
    };

    let first = first.into_data().unwrap_or_default();
    let is_binary = first
        .iter()
        .take(512)
        .any(|byte| matches!(byte, 0..=8 | 0x0b | 0x0e..=0x1a | 0x1c..=0x1f));
    let kind = if is_binary {
        "application/octet-stream"
    } else {
        "text/plain; charset=utf-8"
    };

    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok(Body::upstream_behind(&first, body))
}

/// Decompresses a gzip body that the proxy requested but the client did not.
fn decompress(body: Reply) -> Frames {
    let gzip = GzipBody {
        body: Some(BodyStream::new(body)),
        decoder: GzDecoder::new(Vec::new()),
        last: None,
    };

    let frames = futures::stream::try_unfold(gzip, |mut gzip| async move {
        // Yield so that the headers are sent first. Corrupt data then aborts the body, not the
        // entire response.
        tokio::task::yield_now().await;
        Ok(gzip.next().await?.map(|frame| (frame, gzip)))
    });
    frames.boxed()
}

/// State of the decompression of a gzip body.
struct GzipBody {
    body: Option<BodyStream<Reply>>,
    decoder: GzDecoder<Vec<u8>>,
    /// The trailers, held back until the decoder's remaining output has been sent.
    last: Option<Frame<Bytes>>,
}

impl GzipBody {
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        while let Some(body) = &mut self.body {
            match body.next().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => {
                    self.decoder.write_all(&data)?;
                    self.decoder.flush()?;
                }
                Some(Err(trailers)) => {
                    self.last = Some(trailers);
                    self.finish()?;
                }
                None => self.finish()?,
            }

            let decompressed = std::mem::take(self.decoder.get_mut());
            if !decompressed.is_empty() {
                return Ok(Some(Frame::data(Bytes::from(decompressed))));
            }
        }
        Ok(self.last.take())
    }

    fn finish(&mut self) -> Result<(), BodyError> {
        self.body = None;
        Ok(self.decoder.try_finish()?)
    }
}

/// Returns a body's frames, decompressed if the body is gzip-encoded.
pub(super) fn frames(headers: &HeaderMap, body: Reply) -> Frames {
    if is_gzip(headers) && !body.is_end_stream() {
        return decompress(body);
    }
    StreamExt::boxed(BodyStream::new(body))
}

fn is_gzip(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_ENCODING)
        .is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(b"gzip"))
}

fn bad_gateway(cause: &str) -> Response {
    with_status(
        StatusCode::BAD_GATEWAY,
        &format!("cannot relay the request to the IPFS daemon: {cause}"),
    )
}

/// Removes the standard hop-by-hop headers and those listed in `Connection`. For
/// `Connection: close` in a response, the caller removes that header first, as Go's HTTP client
/// does.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let listed: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();

    for name in listed
        .iter()
        .filter(|name| **name != HOST)
        .chain(&HOP_BY_HOP)
    {
        headers.remove(name);
    }
}

fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|item| item.trim().eq_ignore_ascii_case(token))
}
