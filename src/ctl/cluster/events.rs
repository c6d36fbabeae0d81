//! The `events` command: streams cluster events as they occur.

use cluster_types::go::time::Time;
use cluster_types::{Event, EventFilter, EventKind, PeerId};
use futures::{StreamExt as _, future};

use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text, put};
use crate::output::{Failure, Output};
use crate::render::view::excerpt;
use crate::request::Request;

/// Runs the `events` command.
pub(crate) async fn events(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flag = |name| request.flags.string(name);
    let filter = EventFilter::parse(flag("type"), flag("cid"), flag("peer"))
        .map_err(|cause| Failure::new("reading the filter", cause))?;

    let after = match flag("after") {
        "" => None,
        text => {
            let refused = |_| {
                Failure::new(
                    "reading --after",
                    format!("\"{}\" is not an event ID", excerpt(text, 40)),
                )
            };
            Some(text.parse().map_err(refused)?)
        }
    };

    let mut last = None;
    let events = request.client.events(after, &filter).inspect(|event| {
        if let Ok(event) = event {
            last = Some(event.id);
        }
    });
    // Keep-alive events are hidden. They only advance the event ID from which a client can resume.
    let is_shown = |event: &Result<Event, _>| {
        future::ready(!matches!(event, Ok(event) if event.kind == EventKind::Alive))
    };
    let ended = output.stream(events.filter(is_shown)).await;

    match (ended, last) {
        (Ok(()) | Err(Failure::Call(_)), Some(last)) => Err(Failure::new(
            "following the events",
            format!("the peer closed the stream; resume with --after {last}"),
        )),
        (ended, _) => ended,
    }
}

fn names(peers: Option<&Vec<PeerId>>) -> String {
    match peers {
        Some(peers) if peers.is_empty() => "everywhere".to_owned(),
        peers => peers
            .into_iter()
            .flatten()
            .map(PeerId::to_string)
            .collect::<Vec<_>>()
            .join(","),
    }
}

impl Text for Event {
    fn text(&self, _: Time, out: &mut Lines) {
        let peer = match (self.peername.as_str(), self.peer) {
            ("", Some(peer)) => peer.to_string(),
            (name, _) => name.to_owned(),
        };
        let parts = [
            self.cid.map(|cid| cid.to_string()).unwrap_or_default(),
            self.name.clone(),
            peer,
            self.status
                .map(|status| status.to_string())
                .unwrap_or_default(),
            self.error.clone(),
            self.metric.clone(),
            names(self.allocations.as_ref()),
            if self.token.is_empty() {
                String::new()
            } else {
                format!("token {}", self.token)
            },
        ];

        put!(out, "{} | {} | {}", self.id, self.at, self.kind);
        for part in parts.iter().filter(|part| !part.is_empty()) {
            put!(out, " | {part}");
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(
            &["time", "event", "cid", "name", "peer", "state", "error"],
            vec![
                Cell::Time(self.at),
                Cell::text(self.kind.name()),
                self.cid.map_or(Cell::Empty, Cell::Cid),
                Cell::text(match self.kind {
                    EventKind::Write => format!("{}: {}", self.token, self.name),
                    _ => self.name.clone(),
                }),
                self.peer.map_or(Cell::Empty, Cell::Peer),
                self.status.map_or(Cell::Empty, Cell::State),
                Cell::error(if self.metric.is_empty() {
                    &self.error
                } else {
                    &self.metric
                }),
            ],
        ))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        None
    }
}
