//! One HTTP exchange: connecting with failover, sending the request, and decoding one or many JSON
//! documents.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use cluster_api::{
    self as api, Code, FAILURE_HEADER, PREFERS_ERROR_CODES, PREFERS_REASONS, Upload,
};
use cluster_http::client::Reply;
use cluster_http::log::CONSOLE_HEADER;
use cluster_http::relay::{HALF_DUPLEX, PREFERENCE_APPLIED, STREAM_END, StreamEnd};
use cluster_http::respond::{X_FILTERED, X_NEXT_CURSOR};
use cluster_types::headers::{ONE_MACHINE, PREFERS_OMISSIONS, UPLOAD_SIZE};
use cluster_types::{Omissions, Page};
use futures::stream::{self, Stream, StreamExt};
use http::header::{
    AUTHORIZATION, CONTENT_TYPE, HOST, RETRY_AFTER, SERVER, TRAILER, TRANSFER_ENCODING, USER_AGENT,
    VIA,
};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tracing::debug;

use super::transport::Endpoint;
use super::upload::{UploadError, boundary, frames};
use super::{Error, ErrorKind, Items, RestClient, Result};

/// Maximum size of one JSON document in a response. The status of a CID on thousands of peers is
/// far smaller.
const MAX_DOCUMENT_BYTES: usize = 256 * 1024 * 1024;

/// Longest time for which a request is repeated while it is refused with 429.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Value of the `User-Agent` header.
const AGENT: HeaderValue = HeaderValue::from_static("ipfs-cluster-rs");

/// Log facility of the client. Go: `api/rest/client/client.go`.
const LOG: &str = "apiclient";

/// The end of every message about a missing route.
const MISSING_ROUTE_ADVICE: &str = "contact a peer that runs a recent release of ipfs-cluster-rs";

pub(super) type Body = UnsyncBoxBody<Bytes, api::Error>;

/// The body of a request.
pub(super) enum Payload {
    None,
    /// No body, and this `Range` header.
    Range(String),
    Document(Vec<u8>),
    Files(Box<dyn Upload>),
}

impl Payload {
    /// Returns a copy to send again, or `None` for an upload, which can be read only once.
    fn copy(&self) -> Option<Self> {
        match self {
            Self::None => Some(Self::None),
            Self::Range(range) => Some(Self::Range(range.clone())),
            Self::Document(bytes) => Some(Self::Document(bytes.clone())),
            Self::Files(_) => None,
        }
    }
}

/// A response whose headers have arrived and whose body is still unread.
struct OpenResponse {
    status: StatusCode,
    /// The meaning of a refusal, if the peer has named one that this client knows.
    code: Option<Code>,
    /// Cursor of the next page, if the response is one page of a list.
    next: Option<String>,
    /// Whether the peer says that it has applied the query.
    is_filtered: bool,
    /// Whether the peer has promised a [`StreamEnd`] line.
    has_end_line: bool,
    /// Whether the headers show the work of a reverse proxy, which may also drop trailers.
    is_proxied: bool,
    /// How long to wait, if the request was refused with 429 and `Retry-After`.
    retry_after: Option<Duration>,
    body: Reply<Body>,
    context: ErrorContext,
    deadline: Option<Instant>,
}

/// Information about a request that its error messages need.
struct ErrorContext {
    /// Prefix of error messages, such as `Get "<url>"`.
    name: String,
    failure: UploadError,
}

impl ErrorContext {
    /// Builds the error for a request that got no response. If reading the upload failed, that
    /// error is reported instead of `cause`, because it is the root cause.
    fn failed(&self, cause: &str) -> Error {
        let cause = self.failure.get().unwrap_or_else(|| cause.to_owned());
        Error::unanswered(format_args!("{}: {cause}", self.name))
    }
}

/// The JSON body of an error response.
#[derive(Deserialize)]
struct ErrorBody {
    code: u16,
    message: String,
}

impl RestClient {
    /// Sends a request and decodes one JSON document. Returns `None` for status 202 and 204.
    pub(super) async fn optional<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        payload: Payload,
    ) -> Result<Option<T>> {
        let response = self.open(method, target, payload).await?;
        let status = response.status;
        let body = response.collect().await?;
        debug!(target: LOG, "Response body: {}", String::from_utf8_lossy(&body));

        if status == StatusCode::ACCEPTED || status == StatusCode::NO_CONTENT {
            return Ok(None);
        }
        decode(&body, status).map(Some)
    }

    /// Sends a request without a body and decodes one JSON document.
    pub(super) async fn document<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
    ) -> Result<T> {
        let document = self.optional(method, target, Payload::None).await?;
        document.ok_or_else(no_document)
    }

    /// Sends a request and streams the JSON documents of the response.
    pub(super) fn stream<T: DeserializeOwned + Send + 'static>(
        &self,
        method: Method,
        target: String,
        payload: Payload,
    ) -> Items<T> {
        self.stream_matching(method, target, payload, |_| true)
    }

    /// Like [`Self::stream`], for a query. A Go peer ignores the query and sends all items, so
    /// `is_match` selects them unless the peer has.
    pub(super) fn stream_matching<T: DeserializeOwned + Send + 'static>(
        &self,
        method: Method,
        target: String,
        payload: Payload,
        is_match: impl Fn(&T) -> bool + Clone + Send + 'static,
    ) -> Items<T> {
        let client = self.clone();
        let opened = async move { client.documents(method, &target, payload).await };

        stream::once(opened)
            .flat_map(move |opened| match opened {
                Err(error) => stream::once(async { Err(error) }).boxed(),
                Ok(documents) => {
                    let is_filtered = documents.response.is_filtered;
                    let is_match = is_match.clone();
                    let is_wanted = move |item: &Result<T>| match item {
                        Ok(item) => is_filtered || is_match(item),
                        Err(_) => true,
                    };
                    documents
                        .into_items::<T>()
                        .filter(move |item| std::future::ready(is_wanted(item)))
                        .boxed()
                }
            })
            .boxed()
    }

    /// Fetches one page of a list, with the cursor of the next page. `is_match` is as in
    /// [`Self::stream_matching`].
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        target: &str,
        is_match: impl Fn(&T) -> bool,
    ) -> Result<Page<T>> {
        let mut documents = self.documents(Method::GET, target, Payload::None).await?;
        let mut items = Vec::new();
        let next = documents.response.next.take();

        while let Some(item) = documents.next().await? {
            if documents.response.is_filtered || is_match(&item) {
                items.push(item);
            }
        }

        Ok(Page { items, next })
    }

    pub(super) fn documents<'a>(
        &'a self,
        method: Method,
        target: &'a str,
        payload: Payload,
    ) -> futures::future::BoxFuture<'a, Result<Documents>> {
        Box::pin(self.open_documents(method, target, payload))
    }

    async fn open_documents(
        &self,
        method: Method,
        target: &str,
        payload: Payload,
    ) -> Result<Documents> {
        let response = self.open(method, target, payload).await?;
        let status = response.status;
        if status != StatusCode::OK && status != StatusCode::NO_CONTENT {
            let message = "expected streaming response with code 200/204";
            return Err(Error::bad_response(status, message));
        }

        Ok(Documents {
            response,
            buffer: BytesMut::new(),
            searched: 0,
            end: None,
            is_at_end: false,
        })
    }

    /// Streams the bytes of a response.
    pub(super) async fn download(&self, target: &str, payload: Payload) -> Result<Items<Bytes>> {
        let expected = if matches!(payload, Payload::Range(_)) {
            StatusCode::PARTIAL_CONTENT
        } else {
            StatusCode::OK
        };

        let response = self.open(Method::GET, target, payload).await?;
        let status = response.status;
        if status != expected {
            let message = format!("expected the status {expected}, but got {status}");
            return Err(Error::bad_response(status, message));
        }

        let pieces = stream::try_unfold(response, |mut response| async move {
            let frame = response.frame().await?;
            Ok::<_, Error>(frame.map(|frame| (frame.into_data().unwrap_or_default(), response)))
        });
        Ok(pieces.boxed())
    }

    /// Sends a request, and converts a 4xx or 5xx response to an error.
    async fn open(&self, method: Method, target: &str, payload: Payload) -> Result<OpenResponse> {
        let response = self.send_repeatedly(method, target, payload).await?;
        let status = response.status;
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }

        let code = response.code;
        let body = response.collect().await?;
        debug!(target: LOG, "Response body: {}", String::from_utf8_lossy(&body));

        let mut error = refusal(status, &body);
        if let Some(code) = code {
            error.kind = ErrorKind::Refusal(code);
        }
        Err(explain_missing_route(error, target))
    }

    /// Sends a request, and repeats it while the response asks for that. A request that got 429 has
    /// had no effect.
    async fn send_repeatedly(
        &self,
        method: Method,
        target: &str,
        payload: Payload,
    ) -> Result<OpenResponse> {
        if let Some(rehearsal) = &self.rehearsal
            && method != Method::GET
        {
            return Err(rehearsal.record(&method, target, &payload));
        }

        let deadline = self
            .timeout
            .filter(|limit| *limit > Duration::ZERO)
            .map(|limit| Instant::now() + limit);
        let mut last_retry_at = Instant::now() + RETRY_FOR;
        if let Some(deadline) = deadline {
            last_retry_at = last_retry_at.min(deadline);
        }

        while let Some(copy) = payload.copy() {
            let response = self.send(&method, target, copy, deadline).await?;
            match response.retry_after {
                Some(pause) if pause < last_retry_at.saturating_duration_since(Instant::now()) => {
                    drop(response);
                    tokio::time::sleep(pause).await;
                }
                _ => return Ok(response),
            }
        }

        // An upload cannot be copied, so it is sent only once.
        self.send(&method, target, payload, deadline).await
    }

    /// Records the headers that qualify a successful response.
    fn note_warnings(&self, headers: &http::HeaderMap) {
        if headers.contains_key(cluster_api::UNTRUSTED_HEADER) {
            self.has_untrusted_writes.store(true, Ordering::Relaxed);
        }
        if headers.contains_key(ONE_MACHINE) {
            self.has_unconfirmed_writes.store(true, Ordering::Relaxed);
        }
        self.omissions
            .lock()
            .merge(Omissions::from_headers(headers));
    }

    /// Sends a request to each endpoint in turn until one responds.
    fn send<'a>(
        &'a self,
        method: &'a Method,
        target: &'a str,
        payload: Payload,
        deadline: Option<Instant>,
    ) -> futures::future::BoxFuture<'a, Result<OpenResponse>> {
        // The future is boxed, so that its code is compiled once and not in every crate that awaits
        // it.
        Box::pin(self.try_endpoints(method, target, payload, deadline))
    }

    async fn try_endpoints(
        &self,
        method: &Method,
        target: &str,
        payload: Payload,
        deadline: Option<Instant>,
    ) -> Result<OpenResponse> {
        let mut payload = Some(payload);
        let mut last_error = Error::unanswered("no API endpoint is configured");

        let mut untried = self.endpoints.iter();
        let mut repeated = None;
        while let Some(endpoint) = repeated.take().or_else(|| untried.next()) {
            let context = ErrorContext {
                name: format!("{} \"{}\"", go_method_name(method), endpoint.url(target)),
                failure: UploadError::default(),
            };
            debug!(target: LOG, "{method}: {}", endpoint.url(target));

            let kept = endpoint.kept_link().await;
            // The server may close a kept connection at any time, and a read can be sent again.
            let may_repeat = kept.is_some() && method == Method::GET;
            let connected = match kept {
                Some(link) => Ok(Ok(link)),
                None => with_deadline(deadline, endpoint.connect()).await,
            };
            let link = match connected {
                Ok(Ok(link)) => link,
                Ok(Err((failure, cause))) => {
                    last_error = context.failed(&cause);
                    last_error.kind = ErrorKind::Transport(failure);
                    debug!(target: LOG, "{last_error}");
                    continue;
                }
                Err(timeout_message) => return Err(context.failed(timeout_message)),
            };

            // An upload cannot be copied, so only the first endpoint that connects gets it.
            let copy = payload.as_ref().and_then(Payload::copy);
            let Some(body) = copy.or_else(|| payload.take()) else {
                break;
            };
            let request = self.request(endpoint, method, target, body, &context.failure);
            let request = request.map_err(|error| context.failed(&error.to_string()))?;

            match with_deadline(deadline, link.send(request)).await {
                Ok(Ok(response)) => {
                    self.note_warnings(response.headers());
                    debug!(target: LOG, "{}", response.status());
                    return Ok(OpenResponse::new(response, context, deadline));
                }
                Ok(Err(_)) if may_repeat => repeated = Some(endpoint),
                Ok(Err(error)) => last_error = context.failed(&error.to_string()),
                Err(timeout_message) => return Err(context.failed(timeout_message)),
            }
        }

        Err(last_error)
    }

    fn request(
        &self,
        endpoint: &Endpoint,
        method: &Method,
        target: &str,
        payload: Payload,
        failure: &UploadError,
    ) -> std::result::Result<Request<Body>, http::Error> {
        let mut request = Request::builder()
            .method(method)
            .uri(endpoint.request_target(target))
            .header(HOST, endpoint.authority())
            .header(USER_AGENT, AGENT)
            .header("Prefer", STREAM_END)
            .header("Prefer", PREFERS_OMISSIONS)
            .header("Prefer", PREFERS_ERROR_CODES);
        if self.is_console {
            request = request.header(CONSOLE_HEADER, "1");
        }
        let authorization = endpoint
            .authorization
            .as_ref()
            .or(self.authorization.as_ref());
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        if let Payload::Range(range) = &payload {
            request = request.header(http::header::RANGE, range);
        }

        match payload {
            Payload::None | Payload::Range(_) => {
                request.body(Empty::new().map_err(|never| match never {}).boxed_unsync())
            }
            Payload::Document(bytes) => request.body(
                Full::from(bytes)
                    .map_err(|never| match never {})
                    .boxed_unsync(),
            ),
            Payload::Files(upload) => {
                if let Some(n_bytes) = upload.size_hint() {
                    request = request.header(UPLOAD_SIZE, n_bytes);
                }

                let boundary = boundary();
                request
                    .header(
                        CONTENT_TYPE,
                        format!("multipart/form-data; boundary={boundary}"),
                    )
                    .header(TRANSFER_ENCODING, "chunked")
                    .header("Prefer", format!("{PREFERS_REASONS}, {HALF_DUPLEX}"))
                    .body(StreamBody::new(frames(upload, boundary, failure.clone())).boxed_unsync())
            }
        }
    }
}

/// Capitalises an HTTP method as in Go's error messages: `GET` becomes `Get`.
fn go_method_name(method: &Method) -> String {
    let name = method.as_str();
    name.chars()
        .take(1)
        .chain(name.chars().skip(1).map(|c| c.to_ascii_lowercase()))
        .collect()
}

/// Awaits `work`, or fails with Go's timeout message at `deadline`.
async fn with_deadline<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = T>,
) -> std::result::Result<T, &'static str> {
    match deadline {
        None => Ok(work.await),
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.map_err(
            |_| "context deadline exceeded (Client.Timeout exceeded while awaiting headers)",
        ),
    }
}

/// Reads the body of a 4xx or 5xx response.
fn refusal(status: StatusCode, body: &[u8]) -> Error {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(error) => Error::refusal(error.code, error.message),
        Err(_) => Error::refusal(status.as_u16(), String::from_utf8_lossy(body)),
    }
}

/// Replaces the router's response to a route that Go peers lack. A peer that has the route may also
/// respond with 404, and its message is kept. So is every message for Go's own routes.
fn explain_missing_route(error: Error, target: &str) -> Error {
    // These are the words of Go's handler for unknown routes, and of Go's `net/http`.
    let is_from_router = matches!(
        (error.code, error.message.trim()),
        (404, "not found" | "404 page not found") | (405, _)
    );
    if !is_from_router {
        return error;
    }

    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    let lack = match segments[..] {
        ["content", ..] => "does not serve content",
        ["files", ..] | ["health", "capacity"] => "knows no sizes or file names",
        ["names", ..] => "does not know published names",
        ["pins", _, "claims"] => "cannot end single claims",
        ["removed", ..] => "does not remember removed pins",
        ["space"] | ["tokens", _, "quota"] => {
            "knows no quotas, and cannot tell what takes the space"
        }
        ["tokens", ..] => "knows no tokens or links",
        ["trash", ..] => "does not have the trash of files and folders",
        ["tree", ..] => "does not know folders",
        _ => return error,
    };

    let message = format!("this peer {lack}; {MISSING_ROUTE_ADVICE}");
    Error::new(404, message, ErrorKind::MissingRoute)
}

fn decode<T: DeserializeOwned>(document: &[u8], status: StatusCode) -> Result<T> {
    serde_json::from_slice(document).map_err(|error| {
        Error::bad_response(status, format!("the response cannot be decoded: {error}"))
    })
}

/// Returns the error for a successful response that lacks the expected document.
pub(super) fn no_document() -> Error {
    Error::bad_response(StatusCode::NO_CONTENT, "the response has no JSON document")
}

impl OpenResponse {
    /// Reads what the client needs from the headers of `response`.
    fn new(
        response: http::Response<Reply<Body>>,
        context: ErrorContext,
        deadline: Option<Instant>,
    ) -> Self {
        let (head, body) = response.into_parts();
        let headers = &head.headers;

        let code = headers
            .get(FAILURE_HEADER)
            .and_then(|code| code.to_str().ok());
        let next = headers
            .get(X_NEXT_CURSOR)
            .and_then(|next| next.to_str().ok());
        let has_end_line = headers
            .get(PREFERENCE_APPLIED)
            .is_some_and(|one| one == STREAM_END);
        let is_proxied = headers.contains_key(SERVER)
            || headers.contains_key(VIA)
            || !headers.contains_key(TRAILER);

        Self {
            status: head.status,
            code: code.and_then(|code| code.parse().ok()),
            next: next.map(str::to_owned),
            is_filtered: headers.contains_key(X_FILTERED),
            has_end_line,
            is_proxied,
            retry_after: retry_after(&head),
            body,
            context,
            deadline,
        }
    }

    /// Reads the next frame of the response body.
    async fn frame(&mut self) -> Result<Option<http_body::Frame<Bytes>>> {
        let timeout_message =
            "context deadline exceeded (Client.Timeout or context cancellation while reading body)";
        match with_deadline(self.deadline, self.body.frame()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(frame))) => Ok(Some(frame)),
            Ok(Some(Err(error))) => match self.context.failure.get() {
                Some(_) => Err(self.context.failed("")),
                None => Err(Error::bad_response(self.status, error)),
            },
            Err(_) => Err(Error::bad_response(self.status, timeout_message)),
        }
    }

    /// Reads the entire response body.
    async fn collect(mut self) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        while let Some(frame) = self.frame().await? {
            if let Ok(data) = frame.into_data() {
                if body.len() + data.len() > MAX_DOCUMENT_BYTES {
                    return Err(too_long(self.status));
                }
                body.extend_from_slice(&data);
            }
        }
        Ok(body)
    }
}

/// Returns the pause that a 429 response asks for, which is at least one second.
fn retry_after(head: &http::response::Parts) -> Option<Duration> {
    if head.status != StatusCode::TOO_MANY_REQUESTS {
        return None;
    }

    let text = head.headers.get(RETRY_AFTER)?.to_str().ok()?;
    let seconds: u64 = text.parse().ok()?;
    Some(Duration::from_secs(seconds.max(1)))
}

fn too_long(status: StatusCode) -> Error {
    let message = format!("a document in the response has more than {MAX_DOCUMENT_BYTES} bytes");
    Error::bad_response(status, message)
}

/// Decoder for a newline-delimited JSON response body.
pub(super) struct Documents {
    response: OpenResponse,
    buffer: BytesMut,
    /// Number of leading bytes of the buffer that have already been searched for a line feed.
    searched: usize,
    /// The outcome of the stream, from its last line or its trailers.
    end: Option<StreamEnd>,
    is_at_end: bool,
}

impl Documents {
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        // Yield regularly, or a fast server would starve the caller's other work, such as handling
        // Ctrl-C.
        tokio::task::coop::consume_budget().await;

        loop {
            if let Some(line) = self.take_line() {
                if line.trim_ascii().is_empty() {
                    continue;
                }
                if line.starts_with(StreamEnd::PREFIX) {
                    self.end = Some(decode(&line, self.response.status)?);
                    continue;
                }
                return decode(&line, self.response.status).map(Some);
            }

            if self.is_at_end {
                // The last document may lack its line feed.
                let rest = self.buffer.split();
                self.searched = 0;
                if rest.trim_ascii().is_empty() {
                    return self.check_stream_error().map(|()| None);
                }
                return decode(&rest, self.response.status).map(Some);
            }

            self.read_frame().await?;
        }
    }

    /// Streams the remaining documents, up to the first error.
    fn into_items<T: DeserializeOwned + Send + 'static>(
        self,
    ) -> impl Stream<Item = Result<T>> + Send + 'static {
        stream::unfold(Some(self), |documents| async move {
            let mut documents = documents?;
            match documents.next::<T>().await {
                Ok(Some(item)) => Some((Ok(item), Some(documents))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// Removes the first complete line from the buffer, and returns it without its line feed.
    fn take_line(&mut self) -> Option<BytesMut> {
        let unsearched = &self.buffer[self.searched..];
        let Some(at) = unsearched.iter().position(|&byte| byte == b'\n') else {
            self.searched = self.buffer.len();
            return None;
        };

        let line = self.buffer.split_to(self.searched + at);
        self.buffer.advance(1);
        self.searched = 0;
        Some(line)
    }

    /// Appends the next frame of the body to the buffer, or records the trailers or the end.
    async fn read_frame(&mut self) -> Result<()> {
        if self.buffer.len() > MAX_DOCUMENT_BYTES {
            return Err(too_long(self.response.status));
        }

        let Some(frame) = self.response.frame().await? else {
            self.is_at_end = true;
            return Ok(());
        };
        match frame.into_data() {
            Ok(data) => self.buffer.extend_from_slice(&data),
            Err(frame) if self.end.is_none() => {
                self.end = frame.trailers_ref().map(StreamEnd::from_trailers);
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Returns whether the stream may have ended with an error that a reverse proxy has dropped.
    /// That can happen only with peers that send no [`StreamEnd`] line.
    pub(super) fn may_hide_error(&self) -> bool {
        self.end.is_none() && self.response.is_proxied
    }

    /// Fails if reading the upload failed, or if the stream has ended with an error or prematurely.
    fn check_stream_error(&self) -> Result<()> {
        if self.response.context.failure.get().is_some() {
            return Err(self.response.context.failed(""));
        }

        // The status was sent before the failure, so these errors get 500.
        match &self.end {
            Some(end) if !end.errors.is_empty() => Err(Error::refusal(500, end.errors.join("; "))),
            None if self.response.has_end_line => Err(Error::bad_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the response is incomplete; try again",
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_routers_response_to_an_extension_is_explained() {
        for (code, message) in [(404, "not found"), (404, "404 page not found\n"), (405, "")] {
            let refusal = Error::refusal(code, message);
            let explained = explain_missing_route(refusal.clone(), "/removed?files=true");
            assert!(explained.is_missing_route(), "{refusal:?}");
            assert!(explained.message.contains("removed pins"), "{explained}");

            assert_eq!(explain_missing_route(refusal.clone(), "/pins"), refusal);
        }

        for refusal in [
            Error::refusal(404, "no removed pin has this CID"),
            Error::refusal(500, "not found"),
        ] {
            assert!(!refusal.is_missing_route());
            assert_eq!(explain_missing_route(refusal.clone(), "/removed"), refusal);
        }
    }
}
