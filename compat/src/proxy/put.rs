//! `block/put`, `dag/put` and `dag/import`: the daemon stores the blocks, and the cluster pins what
//! the daemon reports.
//!
//! The daemon's output is relayed unchanged, but a line is held back until its CID is pinned in the
//! cluster.

use std::sync::Arc;

use bytes::Bytes;
use cluster_api::held_lines::spool_error;
use cluster_api::rpc::lines::{lines, parse_line};
use cluster_api::{self as api, ClusterApi, Items, PinRequest, Requester};
use cluster_http::admission::{self, Spool};
use cluster_http::conn::{PeerAddr, Request};
use cluster_http::respond::{Body, BodyError, Coalesce, Response, X_STREAM_ERROR, header_safe};
use cluster_types::go::query::Query;
use cluster_types::headers::FROM_CLUSTER;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Cid, Pin, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use http::header::{ACCEPT_ENCODING, HOST, HeaderMap, HeaderValue, USER_AGENT};
use http::{StatusCode, Uri};
use http_body::Frame;
use http_body_util::BodyStream;
use serde::Deserialize;

use super::forward::{Frames, add_accept_encoding, client_body};
use super::lines::streamed;
use super::upper::requester;
use super::{Shared, claims, error, forward, kubo_mode, options};

/// Maximum size of an error body that is buffered and sent with `Content-Length`. Larger ones are
/// streamed.
const MAX_BUFFERED_ERROR_BYTES: usize = 2048;

/// Maximum size of the output of one `dag/put` request, which is enough for about 200,000 nodes.
const MAX_HELD_BYTES: usize = 16 << 20;

/// Maximum number of pins of one request that are written at the same time.
const MAX_CONCURRENT_PINS: usize = 32;

const UPGRADE: &str = "upgrade-cidv0-in-output";

/// A command that stores blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Put {
    Block,
    Dag,
    Import,
}

/// One line of the JSON output of any of the commands.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Line {
    key: Option<String>,
    cid: Option<Link>,
    root: Option<Box<Line>>,
    #[serde(default)]
    pin_error_msg: String,
}

#[derive(Deserialize)]
struct Link {
    #[serde(rename = "/")]
    cid: String,
}

impl Put {
    /// Returns whether the daemon may pin something for a request with this query.
    pub(super) fn may_pin(self, query: &Query) -> bool {
        self == Self::Import
            || options::switch(query, &["pin"]) == Ok(Some(true))
            || options::is_on_strict(query, &["pin"])
    }

    /// Returns whether the daemon must not pin the blocks itself. It would not fetch the blocks
    /// that they link to. Such a pin would pass for a complete replica, and would make the daemon's
    /// garbage collection fail.
    fn needs_fetching(self, query: &Query) -> bool {
        let is_raw = |names: &[&str]| matches!(options::text(query, names), "" | "raw");
        match self {
            Self::Dag => true,
            Self::Block => !(is_raw(&["cid-codec"]) && is_raw(&["format", "f"])),
            Self::Import => false,
        }
    }

    /// Returns the CID that a line of the daemon's output reports as pinned, if there is one.
    fn pinned_in(self, line: &[u8], is_text: bool) -> api::Result<Option<Cid>> {
        let text = String::from_utf8_lossy(line);
        let cid = match (self, text.trim()) {
            (_, "") => None,
            (Self::Import, text) if is_text => text.split('\t').nth(1).map(str::to_owned),
            (_, text) if is_text => Some(text.to_owned()),
            (Self::Import, _) => {
                let root = parse_line::<Line>(line)?
                    .root
                    .filter(|root| root.pin_error_msg.is_empty());
                root.and_then(|root| root.cid).map(|link| link.cid)
            }
            (Self::Block, _) => Some(parse_line::<Line>(line)?.key.unwrap_or_default()),
            (Self::Dag, _) => {
                let link = parse_line::<Line>(line)?.cid;
                Some(link.map(|link| link.cid).unwrap_or_default())
            }
        };

        cid.map(|cid| parse_cid(&cid).map_err(api::Error::internal))
            .transpose()
    }
}

/// Pins the CIDs in the output of one request.
struct Pinner {
    api: Arc<dyn ClusterApi>,
    put: Put,
    requester: Requester,
    is_kubo_mode: bool,
    is_text: bool,
    /// Whether the client wants no output. The daemon is asked for it anyway, because it names the
    /// CIDs.
    is_silent: bool,
    /// The client's format of CIDs, if it may turn a CIDv0 into a CIDv1. The two are different
    /// pins, so the daemon is asked for the true version, and the proxy converts it.
    encoder: Option<Encoder>,
}

impl Pinner {
    /// Reads what it needs from a request, and adjusts the request so that the daemon's output can
    /// be read.
    fn new(
        shared: &Shared,
        api: Arc<dyn ClusterApi>,
        put: Put,
        mut query: Query,
        request: &mut Request,
    ) -> Result<Self, Box<Response>> {
        let is_text = match options::text(&query, &["encoding", "enc"]) {
            "" | "json" => false,
            "text" => true,
            other => {
                let message = format!(
                    "option \"encoding\" is not supported with the value {other:?} for a command \
                     that pins; use json or text"
                );
                return Err(Box::new(error::with_status(
                    StatusCode::BAD_REQUEST,
                    &message,
                )));
            }
        };

        let is_silent = is_text && put == Put::Import && options::is_on(&query, &["silent"]);
        let before = query.encode();
        if is_silent {
            query.remove("silent");
        }
        // A lower cluster gets its pin from this peer, which records it.
        let has_lower_cluster = shared
            .is_cluster
            .as_ref()
            .is_some_and(|is_cluster| is_cluster());
        if put.needs_fetching(&query) || put == Put::Block && has_lower_cluster {
            query.set("pin", "false");
        }
        let encoder = if is_text || put == Put::Block {
            requested_encoder(&query)
        } else {
            None
        };
        if encoder.is_some() {
            query.set(UPGRADE, "false");
        }
        if query.encode() != before {
            let target = Uri::try_from(format!("{}?{}", request.uri().path(), query.encode()));
            *request.uri_mut() =
                target.map_err(|cause| Box::new(error::internal(&cause.to_string())))?;
        }

        let requester = requester(request.headers());
        if has_lower_cluster {
            let peer = api
                .daemon_peers()
                .first()
                .and_then(|peer| HeaderValue::try_from(peer.to_string()).ok());
            let sender = peer.unwrap_or(HeaderValue::from_static("true"));
            request.headers_mut().insert(FROM_CLUSTER, sender);
        }

        Ok(Self {
            api,
            put,
            requester,
            is_kubo_mode: shared.is_kubo_mode,
            is_text,
            is_silent,
            encoder,
        })
    }

    async fn pin(self: Arc<Self>, mut line: Bytes) -> api::Result<Bytes> {
        if let Some(cid) = self.put.pinned_in(&line, self.is_text)? {
            let mut request = PinRequest::new(Pin::new(cid), self.requester);
            request.is_stored = true;
            request.is_imported = self.put == Put::Import;
            self.api.merge_pin(request).await?;
            if self.is_kubo_mode {
                kubo_mode::commit_batch(&*self.api, cid).await;
            }

            if let Some(encoder) = self.encoder {
                line = String::from_utf8_lossy(&line)
                    .replace(&cid.to_string(), &encoder.text(&cid))
                    .into();
            }
        }

        Ok(if self.is_silent { Bytes::new() } else { line })
    }

    /// Converts the daemon's output to the frames for the client, or to an error response if the
    /// first line fails.
    async fn relay(self, body: Frames) -> Result<Frames, Response> {
        let pinner = Arc::new(self);
        let mut output = lines(data_of(body));
        if pinner.put == Put::Dag {
            // Kubo reports the nodes of `dag/put` before it stores them, and stores none if a later
            // one is invalid.
            output = stream::once(hold_back(output)).try_flatten().boxed();
        }

        let pinned = output.map_ok(move |line| Arc::clone(&pinner).pin(line));
        // A failure of the daemon is passed on in order, so that the lines before it are pinned and
        // sent first.
        let mut pinned = pinned
            .map(|pin| async { pin?.await })
            .buffered(MAX_CONCURRENT_PINS);
        let first = pinned
            .next()
            .await
            .transpose()
            .map_err(|cause| error::from_api(&cause))?;

        let frames = stream::iter(first.map(Ok))
            .chain(pinned)
            .scan(false, |has_failed, line| {
                let frame = match line {
                    _ if *has_failed => None,
                    Ok(line) => Some(Frame::data(line)),
                    Err(cause) => {
                        *has_failed = true;
                        let message = header_safe(&cause.after_other_writes().message);
                        let trailers = HeaderMap::from_iter([(X_STREAM_ERROR, message)]);
                        Some(Frame::trailers(trailers))
                    }
                };
                future::ready(frame.map(Ok::<_, BodyError>))
            });
        Ok(frames.boxed())
    }
}

/// Returns the format of CIDs that the query asks for. It is `None` if there is none or if it is
/// invalid, because the daemon rejects invalid values itself.
fn requested_encoder(query: &Query) -> Option<Encoder> {
    if !query.contains("cid-base") && !query.contains(UPGRADE) {
        return None;
    }

    let upgrades = options::switch(query, &[UPGRADE]).ok()?;
    Encoder::new(query.get("cid-base"), upgrades).ok()
}

/// Returns the data of a daemon's response. The failure in its trailer becomes an error.
fn data_of(body: Frames) -> Items<Bytes> {
    let data = body.map(|frame| match frame.map(Frame::into_data) {
        Ok(Ok(data)) => Ok(data),
        Ok(Err(frame)) => match frame
            .trailers_ref()
            .and_then(|trailers| trailers.get(X_STREAM_ERROR))
        {
            Some(message) if !message.is_empty() => Err(api::Error::internal(
                String::from_utf8_lossy(message.as_bytes()),
            )),
            _ => Ok(Bytes::new()),
        },
        Err(cause) => Err(api::Error::internal(format!(
            "the response of the IPFS daemon was cut off: {cause}"
        ))),
    });
    data.boxed()
}

/// Reads all lines before it yields the first.
async fn hold_back(mut lines: Items<Bytes>) -> api::Result<Items<Bytes>> {
    let mut held = Spool::default();
    while let Some(line) = lines.try_next().await? {
        if held.n_bytes() + line.len() > MAX_HELD_BYTES {
            let message = format!(
                "the output of dag/put exceeds {MAX_HELD_BYTES} bytes; pin fewer nodes in one \
                 request"
            );
            return Err(api::Error::internal(message));
        }
        held.push(line).await.map_err(spool_error)?;
    }
    Ok(held.into_stream().map_err(spool_error).boxed())
}

/// Forwards the request like any other, so the daemon checks the client's access and chooses the
/// response headers.
pub(super) async fn forwarded(
    shared: Arc<Shared>,
    put: Put,
    query: Query,
    mut request: Request,
    peer: PeerAddr,
) -> Response {
    let api = claims::api_for(&shared, &request).await;
    let pinner = match Pinner::new(&shared, api, put, query, &mut request) {
        Ok(pinner) => pinner,
        Err(refusal) => return *refusal,
    };

    request.headers_mut().remove(ACCEPT_ENCODING);
    let response = shared.forward.send(request, &peer).await;
    if response.status() != StatusCode::OK {
        return response;
    }

    let (mut head, body) = response.into_parts();
    head.headers.remove(http::header::CONTENT_LENGTH);
    match pinner.relay(BodyStream::new(body).boxed()).await {
        Ok(frames) => Response::from_parts(head, Body::frames(frames)),
        Err(mut failure) => {
            let is_cors = |(name, _): &(&http::HeaderName, &HeaderValue)| {
                name.as_str().starts_with("access-control-")
            };
            failure.headers_mut().extend(
                head.headers
                    .iter()
                    .filter(is_cors)
                    .map(|(name, value)| (name.clone(), value.clone())),
            );
            failure
        }
    }
}

/// Sends the request as the Go implementation does.
pub(super) async fn like_go(
    shared: &Shared,
    api: Arc<dyn ClusterApi>,
    put: Put,
    query: Query,
    mut request: Request,
) -> Response {
    let pinner = match Pinner::new(shared, api, put, query, &mut request) {
        Ok(pinner) => pinner,
        Err(refusal) => return *refusal,
    };

    admission::hold(forward::relay_bytes(&request)).await;

    let (mut head, body) = request.into_parts();
    let target = head
        .uri
        .path_and_query()
        .map_or("/", |target| target.as_str());
    let uri = match shared.daemon.uri(target) {
        Ok(uri) => uri,
        Err(e) => return error::internal(&e.to_string()),
    };

    head.headers.remove(HOST);
    if head.headers.contains_key(USER_AGENT) {
        forward::keep_first_agent(&mut head.headers);
    } else {
        head.headers
            .insert(USER_AGENT, HeaderValue::from_static("Go-http-client/1.1"));
    }
    add_accept_encoding(&head.method, &mut head.headers);

    let mut outgoing = http::Request::new(client_body(&head.method, &mut head.headers, body));
    *outgoing.method_mut() = head.method;
    *outgoing.uri_mut() = uri;
    *outgoing.headers_mut() = head.headers;

    let response = shared
        .daemon
        .send(outgoing)
        .await
        .map_err(forward::Error::Client);
    let (head, body) = match response.and_then(forward::frame) {
        Ok(response) => response.into_parts(),
        Err(cause) => return error::internal(&cause.to_string()),
    };

    let body = forward::frames(&head.headers, body);
    if head.status != StatusCode::OK {
        return relay_error(head.status, body).await;
    }
    match pinner.relay(body).await {
        Ok(frames) => streamed(frames),
        Err(failure) => failure,
    }
}

/// Relays the daemon's error response. A short body is sent with `Content-Length`.
async fn relay_error(status: StatusCode, mut frames: Frames) -> Response {
    let mut start = Vec::new();
    let body = loop {
        match frames.next().await {
            None => break Body::whole(start),
            Some(Ok(frame)) => {
                let Ok(data) = frame.into_data() else {
                    continue;
                };
                start.extend_from_slice(&data);
                if start.len() > MAX_BUFFERED_ERROR_BYTES {
                    let start = stream::once(async { Ok(Frame::data(Bytes::from(start))) });
                    break Body::frames(Coalesce::new(start.chain(frames).boxed()));
                }
            }
            Some(Err(e)) => break Body::frames(stream::once(async { Err(e) })),
        }
    };

    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}
