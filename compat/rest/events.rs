//! The event stream, as newline-delimited JSON or as server-sent events.
//!
//! The response stays open indefinitely. When idle, it sends a heartbeat with the ID to resume
//! from, which also detects dead connections. A slow reader applies backpressure only to its own
//! connection; the peer's event feed later lets it catch up or reports the gap.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_api::access::Caller;
use cluster_api::{Error, PublicHosts};
use cluster_http::respond::{self, Body, Subscription};
use cluster_types::go::quote::quote;
use cluster_types::{About, Event, EventBatch, EventFilter, EventForm, EventKind};
use futures::stream::{self, BoxStream, StreamExt};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName};
use http::{HeaderValue, StatusCode};
use http_body::Frame;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::error::Failure;
use super::{Answer, Call};

/// Idle time after which a heartbeat is sent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The media type that a browser's `EventSource` requests.
const EVENT_STREAM: &str = "text/event-stream";

/// The header in which a reconnecting `EventSource` sends the ID of the last event it received.
const LAST_EVENT_ID: &str = "last-event-id";

/// Header that disables response buffering in nginx.
const UNBUFFERED: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The response to `GET /about`.
#[derive(Serialize)]
struct AboutResponse {
    #[serde(flatten)]
    peer: About,
    /// The version and commit of the program that serves the request.
    build: &'static str,
    /// Whether the caller's token has the scope `own`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    own: bool,
    /// Whether the peer has an address for shares that other machines can reach.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_link_address: bool,
    /// The scope of the caller's token, if the request has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<&'static str>,
    /// The party of the caller's claims, unless that is the users.
    #[serde(skip_serializing_if = "Option::is_none")]
    party: Option<cluster_types::Party>,
    #[serde(skip_serializing_if = "cluster_types::Privacy::is_unknown")]
    privacy: cluster_types::Privacy,
    #[serde(flatten)]
    hosts: PublicHosts,
}

/// Handles `GET /about`: returns facts about this peer from which a user interface decides which
/// actions to offer.
pub(super) async fn about(call: Call) -> Answer {
    let session = Caller::session(&call.request);
    let token = session.map(|session| &session.token);
    let scope = token.map(|token| token.scope.as_str());
    let may_add = token.filter(|token| token.scope == cluster_types::Scope::Add);
    let party = may_add.map(cluster_types::Party::of_token);
    // A guest is refused this, and cannot create shares.
    let access = call.api.access();

    let about = AboutResponse {
        scope,
        party,
        hosts: call.public_hosts(),
        privacy: call.api.privacy(),
        peer: call.api.about().await?,
        build: cluster_types::build(),
        own: session.is_some_and(|session| session.is_guest),
        has_link_address: access.is_ok_and(|access| access.has_share_address()),
    };
    Ok(respond::json(StatusCode::OK, &about))
}

/// Handles `GET /events`: streams the cluster events that match the request's filter.
pub(super) async fn events(call: Call) -> Answer {
    let query = &call.query;
    let filter = EventFilter::parse(query.get("type"), query.get("cid"), query.get("peer"))
        .map_err(Failure::bad_request)?;

    let headers = call.request.headers();
    let requested = id("parameter after", query.get("after"))?;
    let resumed = headers
        .get(LAST_EVENT_ID)
        .map_or("", |value| value.to_str().unwrap_or("?"));
    let resumed = id("header Last-Event-ID", resumed)?;

    let form = if wants_sse(headers) {
        EventForm::Sse
    } else {
        EventForm::Lines
    };

    // `EventSource` reconnects to its original URL, so the header is newer than the parameter and
    // takes precedence.
    let feed = call.api.operations()?.events(resumed.or(requested)).await?;

    // If the requested events are no longer available, a client that sent `Last-Event-ID` gets a
    // `missed` event instead of an error, because `EventSource` stops reconnecting after an HTTP
    // error.
    if feed.is_gone
        && resumed.is_none()
        && let Some(requested) = requested
    {
        return Err(Failure::gone(Error::absent(format!(
            "the events after {requested} are no longer stored; read the current state and \
             resume after {}",
            feed.after
        ))));
    }

    let kind = if feed.is_gone {
        EventKind::Missed
    } else {
        EventKind::Alive
    };
    let first = encode_marker(kind, feed.after, form);
    let reader = Reader {
        batches: feed.batches,
        filter,
        form,
        last_id: feed.after,
        heartbeat_at: Instant::now() + HEARTBEAT_INTERVAL,
    };
    let frames = stream::once(async move { first })
        .chain(stream::unfold(reader, Reader::next))
        .map(|bytes| Ok(Frame::data(bytes)));

    let mut response = http::Response::new(Body::frames(frames));
    response.extensions_mut().insert(Subscription);

    let headers = response.headers_mut();
    let media_type = match form {
        EventForm::Sse => EVENT_STREAM,
        EventForm::Lines => "application/json",
    };
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(UNBUFFERED, HeaderValue::from_static("no"));
    Ok(response)
}

/// Parses an event ID. Empty text yields `None`.
fn id(what: &str, text: &str) -> Result<Option<u64>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }

    let refused = |_| Failure::bad_request(format!("{what} is not an event ID: {}", quote(text)));
    text.parse().map(Some).map_err(refused)
}

fn wants_sse(headers: &HeaderMap) -> bool {
    let accepted = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let mut types = accepted.flat_map(|value| value.split(','));
    types.any(|item| {
        item.split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .eq_ignore_ascii_case(EVENT_STREAM)
    })
}

/// Encodes a heartbeat or `missed` event, which is sent only to this subscriber.
fn encode_marker(kind: EventKind, id: u64, form: EventForm) -> Bytes {
    EventBatch::new(vec![Event::mark(kind, id)]).whole(form)
}

/// State of one open event stream.
struct Reader {
    batches: BoxStream<'static, Arc<EventBatch>>,
    filter: EventFilter,
    form: EventForm,
    last_id: u64,
    heartbeat_at: Instant,
}

impl Reader {
    async fn next(mut self) -> Option<(Bytes, Self)> {
        loop {
            let bytes = match timeout_at(self.heartbeat_at, self.batches.next()).await {
                Ok(batch) => {
                    let batch = batch?;
                    let bytes = batch.encode(self.form, &self.filter, self.last_id);
                    self.last_id = batch.last_id().unwrap_or(self.last_id).max(self.last_id);
                    bytes
                }
                Err(_) => encode_marker(EventKind::Alive, self.last_id, self.form),
            };

            if !bytes.is_empty() {
                self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                return Some((bytes, self));
            }
        }
    }
}
