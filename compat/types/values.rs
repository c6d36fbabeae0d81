//! How users type and read durations, sizes and peers, in ctl, the shell and the REST API.
//!
//! The web UI follows the same rules. Its tests and the tests here check the examples in
//! `fixtures/values.json`.

use std::collections::HashMap;

use crate::go::size;
use crate::go::time::{Duration, DurationError};
use crate::model::{Metric, PeerId, excerpt, parse_peer_id};
use crate::text::one_line;

pub use crate::model::value_error::ValueError;

/// The units of a duration that Go lacks, with their length in nanoseconds.
const DAYS_AND_WEEKS: [(&str, u64); 2] = [("d", 86_400_000_000_000), ("w", 604_800_000_000_000)];

/// Maximum number of names that the error for an unknown peer offers.
const MAX_OFFERED: usize = 20;

/// Parses a duration in Go's syntax, with the further units `d` and `w`: `90s`, `1h30m`, `30d`,
/// `2w`. The errors are Go's, and quote the text.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    Duration::parse_with_units(text, &DAYS_AND_WEEKS)
}

/// Formats seconds with a single unit, rounded down: `59 s`, `3 m`, `2 h`, `5 d` or `3 y`.
pub fn format_duration(seconds: u64) -> String {
    const DAY: u64 = 24 * 3600;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} m", seconds / 60),
        3600..172_800 => format!("{} h", seconds / 3600),
        172_800..63_072_000 => format!("{} d", seconds / DAY),
        _ => format!("{} y", seconds / (365 * DAY)),
    }
}

/// Parses a number of bytes with an optional unit: `4096`, `50GB`, `1.5 GiB`.
pub fn parse_size(text: &str) -> Result<u64, ValueError> {
    size::parse_bytes(text).ok_or_else(|| ValueError::Size(text.to_owned()))
}

/// Formats a number of bytes: `82 B`, `1.5 KiB`, `79 MiB`.
pub fn format_size(bytes: u64) -> String {
    size::ibytes(bytes)
}

/// The reason why text does not identify one peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    /// No peer has this name.
    #[error("there is no peer {text}; {advice}")]
    Unknown {
        /// The text, escaped and shortened.
        text: String,
        /// The names to choose from.
        advice: String,
    },
    /// Several peers match.
    #[error("{} peers are called {text}; use one of these IDs: {}", .ids.len(), .ids.join(", "))]
    Ambiguous {
        /// The text, escaped and shortened.
        text: String,
        /// The IDs of the peers, sorted.
        ids: Vec<String>,
    },
}

/// Finds the peer that `text` identifies: by its ID, by its name, or by an ID that a table has
/// abbreviated with `…`. A full ID does not have to be in `names`.
pub fn find_peer(text: &str, names: &HashMap<PeerId, String>) -> Result<PeerId, PeerError> {
    if let Ok(peer) = parse_peer_id(text) {
        return Ok(peer);
    }

    let matches: Vec<PeerId> = names
        .iter()
        .filter(|(id, name)| *name == text || abbreviates(text, id))
        .map(|(id, _)| *id)
        .collect();

    let text = one_line(&excerpt(text)).into_owned();
    match matches[..] {
        [peer] => Ok(peer),
        [] => Err(PeerError::Unknown {
            text,
            advice: advice_on_names(names),
        }),
        _ => {
            let mut ids: Vec<String> = matches.iter().map(PeerId::to_string).collect();
            ids.sort_unstable();
            Err(PeerError::Ambiguous { text, ids })
        }
    }
}

/// Returns whether `text` is `id` with a part replaced by `…`.
fn abbreviates(text: &str, id: &PeerId) -> bool {
    let Some((start, end)) = text.split_once('…') else {
        return false;
    };

    let id = id.to_string();
    start.len() + end.len() > 0 && id.starts_with(start) && id.ends_with(end)
}

/// Tells a user who has named an unknown peer which names there are.
fn advice_on_names(names: &HashMap<PeerId, String>) -> String {
    if names.is_empty() {
        return "run \"peers ls\" to list the peers".to_owned();
    }

    let mut known: Vec<_> = names.values().map(|name| one_line(name)).collect();
    known.sort_unstable();
    let more = if known.len() > MAX_OFFERED {
        " and more"
    } else {
        ""
    };
    known.truncate(MAX_OFFERED);
    format!("choose from {}{more}", known.join(", "))
}

/// Returns the peers that have a name in their `ping` metric, with that name.
pub fn names_in_pings(pings: &[Metric]) -> impl Iterator<Item = (PeerId, String)> {
    pings.iter().filter_map(|ping| {
        let value: serde_json::Value = serde_json::from_str(&ping.value).ok()?;
        let name = value
            .get("peer_name")?
            .as_str()
            .filter(|name| !name.is_empty())?;
        Some((ping.peer?, name.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    struct Examples {
        format_size: Vec<(u64, String)>,
        readable_size: Vec<(u64, String)>,
        format_duration: Vec<(u64, String)>,
        parse_duration: Vec<(String, Option<f64>)>,
        parse_size: Vec<(String, Option<u64>)>,
    }

    #[test]
    fn values_match_the_examples_of_the_web_ui() {
        let examples: Examples =
            serde_json::from_str(include_str!("../../fixtures/values.json")).unwrap();
        for (bytes, text) in examples.format_size {
            assert_eq!(format_size(bytes), text);
        }
        for (bytes, text) in examples.readable_size {
            assert_eq!(size::bytes(bytes), text);
        }
        for (seconds, text) in examples.format_duration {
            assert_eq!(format_duration(seconds), text);
        }
        for (text, seconds) in examples.parse_duration {
            let parsed = parse_duration(&text)
                .inspect_err(|error| assert!(error.to_string().contains(&text), "{error}"));
            assert_eq!(
                parsed.ok().map(|span| span.0 as f64 / 1e9),
                seconds,
                "{text}"
            );
        }
        for (text, bytes) in examples.parse_size {
            let parsed = parse_size(&text)
                .inspect_err(|error| assert!(error.to_string().contains(&text), "{error}"));
            assert_eq!(parsed.ok(), bytes, "{text}");
        }
    }

    #[test]
    fn peers_resolve_by_name_or_id() {
        let ids = [
            "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
            "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
            "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
        ];
        let called = ids.iter().zip(["alpha", "twin", "twin"]);
        let names = called
            .map(|(id, name)| (id.parse().unwrap(), name.to_owned()))
            .collect();
        let found = |text| {
            find_peer(text, &names)
                .map(|id| id.to_string())
                .map_err(|error| error.to_string())
        };
        for text in ["alpha", ids[0], "12D3Ko…hFJgSt"] {
            assert_eq!(found(text).as_deref(), Ok(ids[0]), "{text}");
        }
        let several = format!(
            "2 peers are called twin; use one of these IDs: {}, {}",
            ids[1], ids[2]
        );
        assert_eq!(found("twin"), Err(several));
        assert_eq!(
            found("alp"),
            Err("there is no peer alp; choose from alpha, twin, twin".into())
        );
        assert!(found("…").unwrap_err().starts_with("there is no peer"));
    }
}
