//! Events that describe changes in the cluster, as observed by one peer.
//!
//! Each event is encoded once, as a JSON line in an [`EventBatch`], and all subscribers share those
//! bytes.

use std::fmt;
use std::sync::OnceLock;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::misc::or_default;
use super::{
    Cid, CidError, Metric, PeerId, PeerIdError, Pin, TrackerStatus, as_text, excerpt, parse_cid,
    parse_peer_id,
};
use crate::api::failure::PinFailure;
use crate::go::json;
use crate::go::quote::quote;
use crate::go::time::Time;

/// Maximum number of characters in an event's name or error. Longer text is truncated.
const MAX_TEXT_CHARS: usize = 1024;

/// The type of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// A heartbeat. Its ID is the position from which to resume the stream.
    Alive,
    /// The peer has started. There are no events for changes that happened while it was down.
    Started,
    /// The subscriber has missed events up to this ID and must reload its state.
    Missed,
    /// A pin was added to the pinset or overwritten.
    Pinned,
    /// A pin was removed from the pinset.
    Unpinned,
    /// An existing pin was allocated to different peers.
    Reallocated,
    /// The status of a pin changed on the contacted peer.
    State,
    /// The status of a pin changed to an error on the contacted peer.
    Error,
    /// A peer started or resumed sending pings.
    PeerUp,
    /// A peer stopped sending pings.
    PeerDown,
    /// A peer's metric expired without being renewed.
    Alert,
    /// A request that may change something was accepted with a scoped token.
    Write,
    /// An event type that this version does not know.
    Unknown,
}

/// The name of each known event type.
const KINDS: [(EventKind, &str); 12] = [
    (EventKind::Alive, "alive"),
    (EventKind::Started, "started"),
    (EventKind::Missed, "missed"),
    (EventKind::Pinned, "pinned"),
    (EventKind::Unpinned, "unpinned"),
    (EventKind::Reallocated, "reallocated"),
    (EventKind::State, "state"),
    (EventKind::Error, "error"),
    (EventKind::PeerUp, "peer_up"),
    (EventKind::PeerDown, "peer_down"),
    (EventKind::Alert, "alert"),
    (EventKind::Write, "write"),
];

impl EventKind {
    /// Returns the name used in JSON and in queries.
    pub fn name(self) -> &'static str {
        KINDS
            .iter()
            .find(|(kind, _)| *kind == self)
            .map_or("unknown", |(_, name)| name)
    }

    /// Returns the names of all known event types.
    pub fn names() -> impl Iterator<Item = &'static str> {
        KINDS.iter().map(|(_, name)| *name)
    }

    fn parse(text: &str) -> Option<Self> {
        KINDS
            .iter()
            .find(|(_, name)| *name == text)
            .map(|(kind, _)| *kind)
    }

    /// Returns whether events of this type describe the stream itself. Filters never remove such
    /// events.
    pub fn is_about_events(self) -> bool {
        matches!(self, Self::Alive | Self::Started | Self::Missed)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for EventKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for EventKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = std::borrow::Cow::<str>::deserialize(deserializer)?;
        Ok(Self::parse(&name).unwrap_or(Self::Unknown))
    }
}

/// A change in the cluster. Empty fields are omitted from the JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The event's ID. IDs increase monotonically on each peer and never exceed 2^53.
    pub id: u64,
    /// The type of the event.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// Time of the event.
    #[serde(default, deserialize_with = "or_default")]
    pub at: Time,
    /// CID of the affected pin.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "as_text")]
    pub cid: Option<Cid>,
    /// Name of the pin; for [`EventKind::Write`], the method and path of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// ID of the affected peer.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "as_text")]
    pub peer: Option<PeerId>,
    /// Name of the affected peer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peername: String,
    /// The pin's new status on the peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<TrackerStatus>,
    /// The error message, if the new status is an error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The peers that the pin is allocated to. An empty list means all peers.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "as_text")]
    pub allocations: Option<Vec<PeerId>>,
    /// The pin's previous allocations, for [`EventKind::Reallocated`].
    #[serde(default, skip_serializing_if = "Option::is_none", with = "as_text")]
    pub before: Option<Vec<PeerId>>,
    /// Name of the expired metric, for [`EventKind::Alert`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metric: String,
    /// Name of the scoped token whose request to this peer caused the event.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}

impl Event {
    /// Creates an event with the current time and no other data. The event log assigns the ID
    /// later.
    pub fn new(kind: EventKind) -> Self {
        Self {
            id: 0,
            kind,
            at: Time::now(),
            cid: None,
            name: String::new(),
            peer: None,
            peername: String::new(),
            status: None,
            error: String::new(),
            allocations: None,
            before: None,
            metric: String::new(),
            token: String::new(),
        }
    }

    /// Creates a heartbeat ([`EventKind::Alive`]) or a notice of missed events
    /// ([`EventKind::Missed`]), with the ID to resume the stream from.
    pub fn mark(kind: EventKind, id: u64) -> Self {
        Self {
            id,
            ..Self::new(kind)
        }
    }

    /// Creates the event for a pin that was written to the pinset.
    pub fn pinned(pin: &Pin) -> Self {
        Self {
            cid: Some(pin.cid),
            name: truncated(&pin.options.name),
            allocations: Some(pin.allocations.clone().unwrap_or_default()),
            ..Self::new(EventKind::Pinned)
        }
    }

    /// Creates the event for a CID that was removed from the pinset.
    pub fn unpinned(cid: Cid) -> Self {
        Self {
            cid: Some(cid),
            ..Self::new(EventKind::Unpinned)
        }
    }

    /// Creates the event for a change of a pin's allocations.
    pub fn reallocated(cid: Cid, before: Vec<PeerId>, now: Vec<PeerId>) -> Self {
        Self {
            cid: Some(cid),
            before: Some(before),
            allocations: Some(now),
            ..Self::new(EventKind::Reallocated)
        }
    }

    /// Creates the event for a change of a pin's status. Its type is [`EventKind::Error`] if the
    /// status is an error.
    pub fn state(pin: &Pin, status: TrackerStatus, error: &str) -> Self {
        let has_failed = status.0 & TrackerStatus::ERROR.0 != 0;
        let kind = if has_failed {
            EventKind::Error
        } else {
            EventKind::State
        };

        Self {
            cid: Some(pin.cid),
            name: truncated(&pin.options.name),
            status: Some(status),
            error: truncated(error),
            ..Self::new(kind)
        }
    }

    /// Creates the event for an expired metric.
    pub fn alert(metric: &Metric) -> Self {
        Self {
            peer: metric.peer,
            metric: truncated(&metric.name),
            ..Self::new(EventKind::Alert)
        }
    }

    /// Creates the event for a write request made with a scoped token.
    pub fn write(token: &str, request: &str) -> Self {
        Self {
            name: truncated(request),
            token: token.to_owned(),
            ..Self::new(EventKind::Write)
        }
    }

    /// Sets the peer that the event concerns.
    #[must_use]
    pub fn of(self, peer: PeerId, peername: &str) -> Self {
        Self {
            peer: Some(peer),
            peername: truncated(peername),
            ..self
        }
    }
}

fn truncated(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Selects events. An event must match every non-empty list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// The event types to include.
    pub kinds: Vec<EventKind>,
    /// Include only events about these CIDs.
    pub cids: Vec<Cid>,
    /// Include only events about these peers, or about pins that are or were allocated to them.
    pub peers: Vec<PeerId>,
}

/// An invalid item in one of the lists of an [`EventFilter`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventFilterError {
    #[error(
        "there are no events of type {}; there are {}",
        quote(.0),
        EventKind::names().collect::<Vec<_>>().join(", ")
    )]
    Kind(String),
    #[error("error decoding Cid {}: {}", quote(&excerpt(.0)), .1)]
    Cid(String, CidError),
    #[error("error decoding peer {}: {}", quote(&excerpt(.0)), .1)]
    Peer(String, PeerIdError),
}

impl EventFilter {
    /// Parses a filter from three comma-separated lists.
    pub fn parse(kinds: &str, cids: &str, peers: &str) -> Result<Self, EventFilterError> {
        Ok(Self {
            kinds: items(kinds).map(kind_item).collect::<Result<_, _>>()?,
            cids: items(cids).map(cid_item).collect::<Result<_, _>>()?,
            peers: items(peers).map(peer_item).collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether the filter matches all events.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty() && self.cids.is_empty() && self.peers.is_empty()
    }

    /// Returns whether `event` passes the filter.
    pub fn matches(&self, event: &Event) -> bool {
        if event.kind.is_about_events() {
            return true;
        }
        if !self.kinds.is_empty() && !self.kinds.contains(&event.kind) {
            return false;
        }
        if !self.cids.is_empty() && !event.cid.is_some_and(|cid| self.cids.contains(&cid)) {
            return false;
        }

        let allocated = event.allocations.iter().chain(&event.before).flatten();
        let mut concerned = event.peer.iter().chain(allocated);
        self.peers.is_empty() || concerned.any(|peer| self.peers.contains(peer))
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn kind_item(text: &str) -> Result<EventKind, EventFilterError> {
    EventKind::parse(text).ok_or_else(|| EventFilterError::Kind(text.to_owned()))
}

fn cid_item(text: &str) -> Result<Cid, EventFilterError> {
    parse_cid(text).map_err(|cause| EventFilterError::Cid(text.to_owned(), cause))
}

fn peer_item(text: &str) -> Result<PeerId, EventFilterError> {
    parse_peer_id(text).map_err(|cause| EventFilterError::Peer(text.to_owned(), cause))
}

/// The wire format of an event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventForm {
    /// Newline-delimited JSON.
    Lines,
    /// Server-sent events, for a browser's `EventSource`.
    Sse,
}

/// Consecutive events, encoded once for all subscribers.
#[derive(Debug)]
pub struct EventBatch {
    events: Vec<Event>,
    /// End offset of each event's line in `lines`.
    ends: Vec<usize>,
    lines: Bytes,
    /// The batch as server-sent events, encoded on first use.
    sse: OnceLock<Bytes>,
}

/// An event as subscribers get it.
#[derive(Serialize)]
struct EventLine<'a> {
    #[serde(flatten)]
    event: &'a Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<PinFailure>,
}

impl EventBatch {
    /// Encodes `events` into a batch.
    pub fn new(events: Vec<Event>) -> Self {
        let mut lines = Vec::with_capacity(events.len() * 256);
        let mut ends = Vec::with_capacity(events.len());
        for event in &events {
            let failure = event
                .status
                .and_then(|status| PinFailure::of(status, &event.error));
            json::write_into(&mut lines, &EventLine { event, failure });
            lines.push(b'\n');
            ends.push(lines.len());
        }

        Self {
            events,
            ends,
            lines: lines.into(),
            sse: OnceLock::new(),
        }
    }

    /// Decodes a batch from JSON lines. An incomplete last line is ignored.
    pub fn from_lines(lines: Bytes) -> Result<Self, serde_json::Error> {
        let mut events = Vec::new();
        let mut ends = Vec::new();
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', &lines).map(|at| at + 1) {
            events.push(serde_json::from_slice(&lines[start..end])?);
            ends.push(end);
            start = end;
        }

        Ok(Self {
            events,
            ends,
            lines: lines.slice(..start),
            sse: OnceLock::new(),
        })
    }

    /// Returns the events in order.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the events as newline-delimited JSON.
    pub fn lines(&self) -> &Bytes {
        &self.lines
    }

    /// Returns the ID of the last event, or `None` if the batch is empty.
    pub fn last_id(&self) -> Option<u64> {
        self.events.last().map(|event| event.id)
    }

    /// Encodes the events that have an ID greater than `after` and match `filter`. The result may
    /// be empty.
    pub fn encode(&self, form: EventForm, filter: &EventFilter, after: u64) -> Bytes {
        if filter.is_empty() && self.events.first().is_none_or(|first| first.id > after) {
            self.whole(form)
        } else {
            self.join(form, |event| event.id > after && filter.matches(event))
        }
    }

    /// Returns all events of the batch in the given format.
    pub fn whole(&self, form: EventForm) -> Bytes {
        match form {
            EventForm::Lines => self.lines.clone(),
            EventForm::Sse => self.sse.get_or_init(|| self.join(form, |_| true)).clone(),
        }
    }

    fn join(&self, form: EventForm, is_wanted: impl Fn(&Event) -> bool) -> Bytes {
        let mut out = Vec::new();
        let mut start = 0;
        for (event, end) in self.events.iter().zip(&self.ends) {
            let line = &self.lines[start..*end];
            start = *end;
            if !is_wanted(event) {
                continue;
            }

            match form {
                EventForm::Lines => out.extend_from_slice(line),
                EventForm::Sse => {
                    let fields = format!("id: {}\nevent: {}\ndata: ", event.id, event.kind);
                    out.extend_from_slice(fields.as_bytes());
                    out.extend_from_slice(line);
                    out.push(b'\n');
                }
            }
        }
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";
    const PEER: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";

    fn named(id: u64, name: &str) -> Event {
        let mut pin = Pin::new(parse_cid(CID).unwrap());
        pin.options.name = name.into();
        Event {
            id,
            at: Time::from_unix(0, 0),
            ..Event::pinned(&pin)
        }
    }

    #[test]
    fn newlines_and_markup_in_names_are_escaped() {
        let name = "a\r\n\ndata: <script>\u{2028}";
        let batch = EventBatch::new(vec![named(7, name), named(8, "b")]);
        let sse = batch.encode(EventForm::Sse, &EventFilter::default(), 0);
        let text = std::str::from_utf8(&sse).unwrap();
        let blocks: Vec<&str> = text.split_terminator("\n\n").collect();
        assert_eq!(blocks.len(), 2, "{text}");
        assert!(
            blocks[0].starts_with("id: 7\nevent: pinned\ndata: {\"id\":7,") && !text.contains('<')
        );
        assert_eq!(blocks[0].lines().count(), 3);
        let again = EventBatch::from_lines(batch.lines().clone()).unwrap();
        assert_eq!(again.events(), batch.events());
        assert_eq!(again.events()[0].name, name);
    }

    #[test]
    fn unfiltered_batches_are_shared_and_others_are_filtered() {
        let peer: PeerId = PEER.parse().unwrap();
        let up = Event {
            id: 9,
            ..Event::new(EventKind::PeerUp).of(peer, "x")
        };
        let batch = EventBatch::new(vec![named(7, "a"), named(8, "b"), up]);
        let all = EventFilter::default();
        for form in [EventForm::Lines, EventForm::Sse] {
            let one = batch.encode(form, &all, 6);
            let other = batch.encode(form, &all, 0);
            assert_eq!(one.as_ptr(), other.as_ptr());
        }
        let ids = |filter: &EventFilter, after| {
            let lines = batch.encode(EventForm::Lines, filter, after);
            let events = EventBatch::from_lines(lines).unwrap();
            events
                .events()
                .iter()
                .map(|event| event.id)
                .collect::<Vec<_>>()
        };
        assert_eq!((ids(&all, 7), ids(&all, 9)), (vec![8, 9], vec![]));
        let filter = |kinds, cids, peers| EventFilter::parse(kinds, cids, peers).unwrap();
        assert_eq!(ids(&filter("pinned, unpinned", "", ""), 7), [8]);
        assert_eq!(
            (ids(&filter("", CID, ""), 0), ids(&filter("", "", PEER), 0)),
            (vec![7, 8], vec![9])
        );
    }

    #[test]
    fn filter_errors_name_the_invalid_item() {
        let refused = |kinds, cids, peers| {
            EventFilter::parse(kinds, cids, peers)
                .unwrap_err()
                .to_string()
        };
        assert!(
            refused("pinned,x", "", "")
                .starts_with("there are no events of type \"x\"; there are alive, ")
        );
        assert!(refused("", "x", "").starts_with("error decoding Cid \"x\": "));
        assert!(refused("", "", "x").starts_with("error decoding peer \"x\": "));
        assert!(EventFilter::parse("", "", "").unwrap().is_empty());
    }

    #[test]
    fn unknown_kinds_are_accepted_and_long_texts_are_truncated() {
        let event: Event =
            serde_json::from_str(r#"{"id":1,"type":"moon","at":"2026-05-01T10:00:00Z"}"#).unwrap();
        assert_eq!((event.kind, event.name.as_str()), (EventKind::Unknown, ""));
        assert_eq!(
            named(1, &"é".repeat(5000)).name.chars().count(),
            MAX_TEXT_CHARS + 1
        );
    }
}
