//! Events: what changes in a cluster, as one peer sees it.
//!
//! An event is encoded once, as a line of JSON in an [`EventBatch`]; every reader gets parts of the same bytes.

use std::fmt;
use std::sync::OnceLock;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cid::{CidJson, deserialize_cid};
use super::misc::or_default;
use super::peer::{PeerJson, PeersJson, deserialize_peer, deserialize_peers};
use super::{Cid, Metric, PeerId, Pin, TrackerStatus, parse_cid, parse_peer_id};
use crate::go::json;
use crate::go::quote::quote;
use crate::go::time::Time;

/// Longest name or error of an event, in characters; the rest is cut off and stands for itself elsewhere.
const MAX_TEXT_CHARS: usize = 1024;

/// What an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// Nothing has happened: its id is where to go on.
    Alive,
    /// The peer has started. What changed while it did not run has no events.
    Started,
    /// Events up to this id are lost to this reader, who has to read the state anew.
    Missed,
    /// A pin was written to the pinset, as a new one or in place of an earlier one.
    Pinned,
    /// A CID has left the pinset.
    Unpinned,
    /// A pin that was there before is for other peers now.
    Reallocated,
    /// The state of a pin has changed on the contacted peer.
    State,
    /// The same, to an error.
    Error,
    /// A peer pings, for the first time or again.
    PeerUp,
    /// A peer does not ping any more.
    PeerDown,
    /// A metric of a peer has stopped.
    Alert,
    /// A request that may change something was accepted with a scoped token.
    Write,
    /// A kind that this version does not know.
    Unknown,
}

/// Every kind with its name.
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
    /// Its name in documents and queries.
    pub fn name(self) -> &'static str {
        KINDS.iter().find(|(kind, _)| *kind == self).map_or("unknown", |(_, name)| name)
    }

    /// The names of all kinds.
    pub fn names() -> impl Iterator<Item = &'static str> {
        KINDS.iter().map(|(_, name)| *name)
    }

    fn parse(text: &str) -> Option<Self> {
        KINDS.iter().find(|(_, name)| *name == text).map(|(kind, _)| *kind)
    }

    /// Whether it is about the events themselves, so that no filter leaves it out.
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

/// Something that happened. Empty fields are left out of the document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Larger than those of all events before it on the same peer; never above 2^53.
    pub id: u64,
    /// What it is about.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// When.
    #[serde(default, deserialize_with = "or_default")]
    pub at: Time,
    /// The content.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "write_cid",
        deserialize_with = "deserialize_cid"
    )]
    pub cid: Option<Cid>,
    /// Name of the pin; for [`EventKind::Write`], the method and path of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The peer that it is about.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "write_peer",
        deserialize_with = "deserialize_peer"
    )]
    pub peer: Option<PeerId>,
    /// Its name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peername: String,
    /// Where the pin stands on that peer now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<TrackerStatus>,
    /// Why that failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The peers that the pin is for; an empty list is all of them.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "write_peers",
        deserialize_with = "deserialize_peers"
    )]
    pub allocations: Option<Vec<PeerId>>,
    /// The peers that it was for before.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "write_peers",
        deserialize_with = "deserialize_peers"
    )]
    pub before: Option<Vec<PeerId>>,
    /// The metric that has stopped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metric: String,
    /// Name of the scoped token whose request to this peer caused it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}

fn write_cid<S: Serializer>(cid: &Option<Cid>, serializer: S) -> Result<S::Ok, S::Error> {
    CidJson(cid.as_ref()).serialize(serializer)
}

fn write_peer<S: Serializer>(peer: &Option<PeerId>, serializer: S) -> Result<S::Ok, S::Error> {
    PeerJson(peer.as_ref()).serialize(serializer)
}

fn write_peers<S: Serializer>(peers: &Option<Vec<PeerId>>, serializer: S) -> Result<S::Ok, S::Error> {
    PeersJson(peers.as_deref()).serialize(serializer)
}

impl Event {
    /// An event of now with nothing but its kind. Its id is given by the log that takes it.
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

    /// A reader's place: [`EventKind::Alive`] or [`EventKind::Missed`] with the id to go on after.
    pub fn mark(kind: EventKind, id: u64) -> Self {
        Self { id, ..Self::new(kind) }
    }

    /// A pin was written.
    pub fn pinned(pin: &Pin) -> Self {
        Self {
            cid: Some(pin.cid),
            name: clipped(&pin.options.name),
            allocations: Some(pin.allocations.clone().unwrap_or_default()),
            ..Self::new(EventKind::Pinned)
        }
    }

    /// A CID has left the pinset.
    pub fn unpinned(cid: Cid) -> Self {
        Self { cid: Some(cid), ..Self::new(EventKind::Unpinned) }
    }

    /// A pin is for other peers than before.
    pub fn reallocated(cid: Cid, before: Vec<PeerId>, now: Vec<PeerId>) -> Self {
        Self {
            cid: Some(cid),
            before: Some(before),
            allocations: Some(now),
            ..Self::new(EventKind::Reallocated)
        }
    }

    /// A pin stands elsewhere on a peer.
    pub fn state(pin: &Pin, status: TrackerStatus, error: &str) -> Self {
        let has_failed = status.0 & TrackerStatus::ERROR.0 != 0;
        Self {
            cid: Some(pin.cid),
            name: clipped(&pin.options.name),
            status: Some(status),
            error: clipped(error),
            ..Self::new(if has_failed { EventKind::Error } else { EventKind::State })
        }
    }

    /// A metric has stopped.
    pub fn alert(metric: &Metric) -> Self {
        Self { peer: metric.peer, metric: clipped(&metric.name), ..Self::new(EventKind::Alert) }
    }

    /// A token has sent a request that may change something.
    pub fn write(token: &str, request: &str) -> Self {
        Self { name: clipped(request), token: token.to_owned(), ..Self::new(EventKind::Write) }
    }

    /// The same about a peer.
    #[must_use]
    pub fn of(self, peer: PeerId, peername: &str) -> Self {
        Self { peer: Some(peer), peername: clipped(peername), ..self }
    }
}

fn clipped(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Which events a reader wants. Empty lists want all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Of these kinds.
    pub kinds: Vec<EventKind>,
    /// About these CIDs.
    pub cids: Vec<Cid>,
    /// About these peers, or pins that are or were for them.
    pub peers: Vec<PeerId>,
}

impl EventFilter {
    /// From comma-separated texts; the error names what cannot be read.
    pub fn parse(kinds: &str, cids: &str, peers: &str) -> Result<Self, String> {
        let kind = |text: &str| {
            EventKind::parse(text).ok_or_else(|| {
                let known = EventKind::names().collect::<Vec<_>>().join(", ");
                format!("there are no events of type {}; there are {known}", quote(text))
            })
        };
        let cid = |text: &str| {
            parse_cid(text)
                .map_err(|cause| format!("error decoding Cid {}: {cause}", quote(&super::excerpt(text))))
        };
        let peer = |text: &str| {
            parse_peer_id(text)
                .map_err(|cause| format!("error decoding peer {}: {cause}", quote(&super::excerpt(text))))
        };
        Ok(Self {
            kinds: items(kinds).map(kind).collect::<Result<_, _>>()?,
            cids: items(cids).map(cid).collect::<Result<_, _>>()?,
            peers: items(peers).map(peer).collect::<Result<_, _>>()?,
        })
    }

    /// Whether every event is wanted.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty() && self.cids.is_empty() && self.peers.is_empty()
    }

    /// Whether an event is wanted.
    pub fn matches(&self, event: &Event) -> bool {
        if event.kind.is_about_events() {
            return true;
        }
        let is_of = |peer: &PeerId| {
            let allocated = event.allocations.iter().chain(&event.before).flatten();
            event.peer.iter().chain(allocated).any(|one| one == peer)
        };
        (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && (self.cids.is_empty() || event.cid.is_some_and(|cid| self.cids.contains(&cid)))
            && (self.peers.is_empty() || self.peers.iter().any(is_of))
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// How events are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventForm {
    /// A JSON document a line.
    Lines,
    /// Server-sent events, as `EventSource` reads them.
    Sse,
}

/// Events that came one after the other, encoded once for all who read them.
#[derive(Debug)]
pub struct EventBatch {
    events: Vec<Event>,
    /// Where the line of each event ends.
    ends: Vec<usize>,
    lines: Bytes,
    /// All of them as server-sent events, made for the first reader who wants them so.
    sse: OnceLock<Bytes>,
}

impl EventBatch {
    /// Encodes events.
    pub fn new(events: Vec<Event>) -> Self {
        let mut lines = Vec::with_capacity(events.len() * 256);
        let mut ends = Vec::with_capacity(events.len());
        for event in &events {
            json::write_into(&mut lines, event);
            lines.push(b'\n');
            ends.push(lines.len());
        }
        Self { events, ends, lines: lines.into(), sse: OnceLock::new() }
    }

    /// Reads events back from their lines.
    pub fn from_lines(lines: Bytes) -> Result<Self, serde_json::Error> {
        let (mut events, mut ends) = (Vec::new(), Vec::new());
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', &lines).map(|at| at + 1) {
            events.push(serde_json::from_slice(&lines[start..end])?);
            ends.push(end);
            start = end;
        }
        Ok(Self { events, ends, lines: lines.slice(..start), sse: OnceLock::new() })
    }

    /// The events, in order.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// A line of JSON for each.
    pub fn lines(&self) -> &Bytes {
        &self.lines
    }

    /// The id of the last one.
    pub fn last_id(&self) -> Option<u64> {
        self.events.last().map(|event| event.id)
    }

    /// The events after an id that a filter wants, in the form a reader wants; empty where there are none.
    pub fn encode(&self, form: EventForm, filter: &EventFilter, after: u64) -> Bytes {
        match filter.is_empty() && self.events.first().is_none_or(|first| first.id > after) {
            true => self.whole(form),
            false => self.join(form, |event| event.id > after && filter.matches(event)),
        }
    }

    /// All events in a form.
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
            if form == EventForm::Sse {
                out.extend_from_slice(format!("id: {}\nevent: {}\ndata: ", event.id, event.kind).as_bytes());
            }
            out.extend_from_slice(line);
            if form == EventForm::Sse {
                out.push(b'\n');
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
        Event { id, at: Time::from_unix(0, 0), ..Event::pinned(&pin) }
    }

    #[test]
    fn names_with_line_ends_and_markup_stay_within_their_line() {
        let name = "a\r\n\ndata: <script>\u{2028}";
        let batch = EventBatch::new(vec![named(7, name), named(8, "b")]);
        let sse = batch.encode(EventForm::Sse, &EventFilter::default(), 0);
        let text = std::str::from_utf8(&sse).unwrap();
        let blocks: Vec<&str> = text.split_terminator("\n\n").collect();
        assert_eq!(blocks.len(), 2, "{text}");
        assert!(blocks[0].starts_with("id: 7\nevent: pinned\ndata: {\"id\":7,") && !text.contains('<'));
        assert_eq!(blocks[0].lines().count(), 3);
        let again = EventBatch::from_lines(batch.lines().clone()).unwrap();
        assert_eq!(again.events(), batch.events());
        assert_eq!(again.events()[0].name, name);
    }

    #[test]
    fn whole_batches_are_shared_and_others_are_cut_to_what_is_wanted() {
        let peer: PeerId = PEER.parse().unwrap();
        let up = Event { id: 9, ..Event::new(EventKind::PeerUp).of(peer, "x") };
        let batch = EventBatch::new(vec![named(7, "a"), named(8, "b"), up]);
        let all = EventFilter::default();
        for form in [EventForm::Lines, EventForm::Sse] {
            let (one, other) = (batch.encode(form, &all, 6), batch.encode(form, &all, 0));
            assert_eq!(one.as_ptr(), other.as_ptr());
        }
        let ids = |filter: &EventFilter, after| {
            let lines = batch.encode(EventForm::Lines, filter, after);
            let events = EventBatch::from_lines(lines).unwrap();
            events.events().iter().map(|event| event.id).collect::<Vec<_>>()
        };
        assert_eq!((ids(&all, 7), ids(&all, 9)), (vec![8, 9], vec![]));
        let filter = |kinds, cids, peers| EventFilter::parse(kinds, cids, peers).unwrap();
        assert_eq!(ids(&filter("pinned, unpinned", "", ""), 7), [8]);
        assert_eq!((ids(&filter("", CID, ""), 0), ids(&filter("", "", PEER), 0)), (vec![7, 8], vec![9]));
    }

    #[test]
    fn filters_name_what_they_cannot_read() {
        let refused = |kinds, cids, peers| EventFilter::parse(kinds, cids, peers).unwrap_err();
        assert!(
            refused("pinned,x", "", "").starts_with("there are no events of type \"x\"; there are alive, ")
        );
        assert!(refused("", "x", "").starts_with("error decoding Cid \"x\": "));
        assert!(refused("", "", "x").starts_with("error decoding peer \"x\": "));
        assert!(EventFilter::parse("", "", "").unwrap().is_empty());
    }

    #[test]
    fn kinds_of_later_versions_are_read_and_long_texts_are_cut() {
        let event: Event =
            serde_json::from_str(r#"{"id":1,"type":"moon","at":"2026-05-01T10:00:00Z"}"#).unwrap();
        assert_eq!((event.kind, event.name.as_str()), (EventKind::Unknown, ""));
        assert_eq!(named(1, &"é".repeat(5000)).name.chars().count(), MAX_TEXT_CHARS + 1);
    }
}
