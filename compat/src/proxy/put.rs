//! `block/put` and `dag/put` with `pin=true`: the daemon stores the blocks and the cluster pins them. The daemon's
//! trailers are relayed, because they carry mid-stream errors.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::StatusCode;
use http::header::{HOST, HeaderMap, HeaderValue, USER_AGENT};
use http_body::Frame;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::forward::{Frames, add_accept_encoding, client_body};
use super::lines::streamed;
use super::{Shared, error, forward};
use crate::access::Caller;
use crate::api::{ClusterApi, NO_LEADER};
use crate::go::query::Query;
use crate::go::quote::quote_char;
use crate::http::conn::Request;
use crate::http::respond::{Body, BodyError, Coalesce, Lines, Response, X_STREAM_ERROR, header_safe};
use crate::types::{Cid, Pin, PinOptions, parse_cid};

/// Maximum size of an error body that is buffered and sent with `Content-Length`. Larger ones are streamed.
const MAX_BUFFERED_ERROR_BYTES: usize = 2048;
/// Maximum size of one JSON object in the daemon's response.
const MAX_OBJECT_BYTES: usize = 1 << 20;

/// The daemon's response object for one stored block or DAG node.
trait PutResult: DeserializeOwned + Serialize + Send + 'static {
    /// Returns the CID as the daemon wrote it.
    fn cid(&self) -> &str;
    /// Replaces the CID text, to normalise its multibase.
    fn set_cid(&mut self, cid: String);
}

#[derive(Serialize, Deserialize)]
struct Block {
    #[serde(rename = "Key", default)]
    key: String,
    #[serde(rename = "Size", default)]
    size: i64,
}

impl PutResult for Block {
    fn cid(&self) -> &str {
        &self.key
    }

    fn set_cid(&mut self, cid: String) {
        self.key = cid;
    }
}

#[derive(Serialize, Deserialize)]
struct Node {
    #[serde(rename = "Cid")]
    cid: Link,
}

#[derive(Serialize, Deserialize)]
struct Link {
    #[serde(rename = "/")]
    cid: String,
}

impl PutResult for Node {
    fn cid(&self) -> &str {
        &self.cid.cid
    }

    fn set_cid(&mut self, cid: String) {
        self.cid.cid = cid;
    }
}

/// Handles `block/put`. The daemon gets the query unchanged.
pub(super) async fn block(shared: Arc<Shared>, _query: Query, request: Request) -> Response {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str()).to_string();
    put::<Block>(shared, &target, request).await
}

/// Handles `dag/put`. The daemon gets `pin=false`, because the cluster does the pinning.
pub(super) async fn dag(shared: Arc<Shared>, mut query: Query, request: Request) -> Response {
    query.set("pin", "false");
    let target = format!("{}?{}", request.uri().path(), query.encode());
    put::<Node>(shared, &target, request).await
}

async fn put<T: PutResult>(shared: Arc<Shared>, target: &str, request: Request) -> Response {
    let api = Caller::api_for(&request, &shared.api);
    let (mut head, body) = request.into_parts();
    let uri = match shared.daemon.uri(target) {
        Ok(uri) => uri,
        Err(e) => return error::internal(&e.to_string()),
    };
    head.headers.remove(HOST);
    if head.headers.contains_key(USER_AGENT) {
        forward::keep_first_agent(&mut head.headers);
    } else {
        head.headers.insert(USER_AGENT, HeaderValue::from_static("Go-http-client/1.1"));
    }
    let decompresses = add_accept_encoding(&head.method, &mut head.headers);
    let mut outgoing = http::Request::new(client_body(&head.method, &mut head.headers, body));
    *outgoing.method_mut() = head.method;
    *outgoing.uri_mut() = uri;
    *outgoing.headers_mut() = head.headers;
    let response = match shared.daemon.send(outgoing).await {
        Ok(response) => forward::frame(response),
        Err(e) => Err(e.to_string()),
    };
    let response = match response {
        Ok(response) => response,
        Err(cause) => return error::internal(&cause),
    };
    if response.status() != StatusCode::OK {
        let (daemon, body) = response.into_parts();
        return relay_error(daemon.status, forward::frames(&daemon.headers, body, decompresses)).await;
    }
    let (head, body) = response.into_parts();
    let reader = Reader::<T> {
        api,
        body: forward::frames(&head.headers, body, decompresses),
        buffer: BytesMut::new(),
        lines: Lines::default(),
        trailers: HeaderMap::new(),
        kind: std::marker::PhantomData,
    };
    let frames = stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        match reader.next().await {
            Some(line) => Some((Ok(Frame::data(line)), Some(reader))),
            None if reader.trailers.is_empty() => None,
            None => Some((Ok::<_, BodyError>(Frame::trailers(std::mem::take(&mut reader.trailers))), None)),
        }
    });
    streamed(frames)
}

/// Relays the daemon's error response. A short body is sent with `Content-Length`.
async fn relay_error(status: StatusCode, mut frames: Frames) -> Response {
    let mut start = Vec::new();
    let body = loop {
        match frames.next().await {
            None => break Body::whole(start),
            Some(Ok(frame)) => {
                let Ok(data) = frame.into_data() else { continue };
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

/// Reads the daemon's response objects, pins each one, and collects errors for the trailer.
struct Reader<T> {
    api: Arc<dyn ClusterApi>,
    body: Frames,
    buffer: BytesMut,
    lines: Lines,
    trailers: HeaderMap,
    kind: std::marker::PhantomData<T>,
}

impl<T: PutResult> Reader<T> {
    /// Pins the next object and returns it as a response line. Returns `None` at the end or if the response is invalid.
    async fn next(&mut self) -> Option<Bytes> {
        let mut object = match self.object().await {
            Ok(object) => object?,
            Err(message) => {
                self.record_error(&message);
                return None;
            }
        };
        match parse_cid(object.cid()) {
            Err(message) => {
                self.record_error(&message);
                return None;
            }
            Ok(cid) => {
                object.set_cid(cid.to_string());
                self.pin(cid).await;
            }
        }
        Some(self.lines.line(&object))
    }

    async fn pin(&mut self, cid: Cid) {
        // Fail fast after a "no leader" error. Otherwise each further block would wait for the leader timeout.
        let errors = self.trailers.get_all(X_STREAM_ERROR);
        if errors.iter().any(|error| error.as_bytes().starts_with(NO_LEADER.as_bytes())) {
            return self.record_error(&format!("{cid} was not pinned, because the cluster has no leader"));
        }
        let pin = Pin::with_options(cid, PinOptions::default());
        if let Err(e) = self.api.pin_stored_block(pin).await {
            tracing::error!(target: "ipfsproxy", %cid, "error pinning: {e}");
            self.record_error(&e.message);
        }
    }

    fn record_error(&mut self, message: &str) {
        self.trailers.append(X_STREAM_ERROR, header_safe(message));
    }

    /// Reads the next JSON object of the daemon's response, or `None` at the end.
    async fn object(&mut self) -> Result<Option<T>, String> {
        loop {
            let start = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            self.buffer.advance(start);
            if let Some(first) = self.buffer.first() {
                if *first != b'{' {
                    let c = quote_char(char::from(*first));
                    return Err(format!("invalid character {c} looking for beginning of value"));
                }
                let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<T>();
                match values.next() {
                    Some(Ok(value)) => {
                        let used = values.byte_offset();
                        self.buffer.advance(used);
                        return Ok(Some(value));
                    }
                    Some(Err(e)) if e.is_eof() => {}
                    Some(Err(e)) => return Err(e.to_string()),
                    None => {}
                }
            }
            if self.buffer.len() > MAX_OBJECT_BYTES {
                return Err("the daemon's answer is too long".to_string());
            }
            match self.body.next().await {
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err("unexpected EOF".to_string()),
                Some(Err(_)) => return Err("unexpected EOF".to_string()),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    Err(frame) => {
                        // Relay the error in the daemon's trailer to the client.
                        for value in frame
                            .trailers_ref()
                            .into_iter()
                            .flat_map(|trailers| trailers.get_all(X_STREAM_ERROR))
                        {
                            self.trailers.append(X_STREAM_ERROR, value.clone());
                        }
                    }
                },
            }
        }
    }
}
