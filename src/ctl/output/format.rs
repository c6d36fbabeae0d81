//! Text output of ctl for each type of API response, identical byte for byte to the Go
//! implementation.
//!
//! Go: `cmd/ipfs-cluster-ctl/formatters.go`.

use std::collections::BTreeMap;
use std::fmt::Display;

use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::text::one_line;
use cluster_types::{
    AddedOutput, Alert, Bandwidth, GlobalPinInfo, GlobalRepoGc, Id, Metric, Multiaddr, PeerId, Pin,
    PinMode, RaftHealth, Version,
};

use super::rows;
use crate::answer::{Cell, Rows};
use crate::omissions::is_silent;
use crate::render::view;

/// An API response that can be printed as text.
pub trait Text {
    /// Appends the response as complete lines. Relative times are computed from `now`.
    fn text(&self, now: Time, out: &mut Lines);

    /// Returns the response as table rows, or `None` if it has no tabular form. A response that is
    /// displayed on its own may include more detail.
    fn rows(&self, _is_alone: bool) -> Option<Rows> {
        None
    }

    /// Like [`Self::rows`], for a terminal. No script reads these columns.
    fn table(&self, is_alone: bool) -> Option<Rows> {
        self.rows(is_alone)
    }

    /// Returns whether the response is about a member that did not respond itself.
    fn has_silent_member(&self) -> bool {
        false
    }
}

/// A buffer for text output that escapes all control characters, including line feeds. Names and
/// errors can therefore neither control a terminal nor forge a line. Only `Lines::line` and
/// `Lines::end_line` end a line.
#[derive(Default)]
pub struct Lines {
    text: String,
    is_for_person: bool,
}

impl Lines {
    /// Formats a list of responses as text.
    pub fn of<T: Text>(responses: &[T], now: Time, is_for_person: bool) -> String {
        let mut lines = Self {
            text: String::new(),
            is_for_person,
        };
        for response in responses {
            response.text(now, &mut lines);
        }
        lines.text
    }

    /// Formats a size for the reader of these lines.
    pub(crate) fn size(&self, n_bytes: u64) -> String {
        view::size(n_bytes, self.is_for_person)
    }

    /// Appends escaped text to the current line.
    pub(crate) fn push(&mut self, text: impl Display) {
        self.text.push_str(&one_line(&text.to_string()));
    }

    /// Appends escaped text to the current line and ends the line.
    pub(crate) fn line(&mut self, text: impl Display) {
        self.push(text);
        self.end_line();
    }

    /// Ends the current line.
    pub(crate) fn end_line(&mut self) {
        self.text.push('\n');
    }
}

/// Like `write!`, for [`Lines`].
macro_rules! put {
    ($out:expr, $($arg:tt)*) => { $out.push(format_args!($($arg)*)) };
}

/// Like `writeln!`, for [`Lines`].
macro_rules! put_line {
    ($out:expr, $($arg:tt)*) => { $out.line(format_args!($($arg)*)) };
}

pub(crate) use put;
pub(crate) use put_line;

impl<T: Text> Text for Option<T> {
    fn text(&self, now: Time, out: &mut Lines) {
        if let Some(response) = self {
            response.text(now, out);
        }
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        self.as_ref()?.rows(is_alone)
    }
}

pub(super) fn sorted(addresses: Option<&Vec<Multiaddr>>) -> Vec<String> {
    let mut texts: Vec<String> = addresses
        .into_iter()
        .flatten()
        .map(Multiaddr::to_string)
        .collect();
    texts.sort();
    texts
}

fn peer(id: Option<PeerId>) -> String {
    id.map(|id| id.to_string()).unwrap_or_default()
}

impl Text for Id {
    fn text(&self, _: Time, out: &mut Lines) {
        let id = peer(self.id);
        if !self.error.is_empty() {
            put_line!(out, "{id} | ERROR: {}", self.error);
            return;
        }

        let others = self.cluster_peers.as_ref().map_or(0, Vec::len) as i64 - 1;
        put_line!(out, "{id} | {} | Sees {others} other peers", self.peername);
        out.line("  > Addresses:");
        for address in sorted(self.addresses.as_ref()) {
            put_line!(out, "    - {address}");
        }

        if !self.ipfs.error.is_empty() {
            put_line!(out, "  > IPFS ERROR: {}", self.ipfs.error);
            return;
        }
        put_line!(out, "  > IPFS: {}", peer(self.ipfs.id));
        for address in sorted(self.ipfs.addresses.as_ref()) {
            put_line!(out, "    - {address}");
        }
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        Some(rows::id(self, is_alone))
    }
}

impl Text for GlobalPinInfo {
    fn has_silent_member(&self) -> bool {
        self.peer_map.values().any(is_silent)
    }

    fn text(&self, _: Time, out: &mut Lines) {
        if let Some(cid) = self.cid {
            out.push(cid);
        }
        if !self.name.is_empty() {
            put!(out, " | {}", self.name);
        }
        out.line(":");

        for (id, info) in self.peer_map.iter() {
            let name = if info.peername.is_empty() {
                id
            } else {
                &info.peername
            };
            put!(
                out,
                "    > {name:<20} : {}",
                info.status.to_string().to_uppercase()
            );
            if !info.error.is_empty() {
                put!(out, ": {}", info.error);
            }

            let time = info.timestamp;
            let attempts = info.attempt_count;
            let priority = info.priority_pin;
            put!(
                out,
                " | {time} | Attempts: {attempts} | Priority: {priority}"
            );

            if let Some(retained) = &info.retained {
                put!(
                    out,
                    " | Retained: {}",
                    retained.describe(|peer| rows::name_in(self, peer))
                );
            }
            out.end_line();
        }
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        Some(rows::status(self, is_alone))
    }
}

impl Text for Pin {
    fn text(&self, _: Time, out: &mut Lines) {
        let direct = if self.options.mode == PinMode::Direct {
            "-DIRECT"
        } else {
            ""
        };
        let kind = self.pin_type.as_str().to_uppercase();
        put!(
            out,
            "{} | {} | {kind}{direct} | ",
            self.cid,
            self.options.name
        );

        if self.is_pin_everywhere() {
            out.push("Repl. Factor: -1 | Allocations: [everywhere]");
        } else {
            let min = self.options.replication_factor_min;
            let max = self.options.replication_factor_max;
            let mut peers: Vec<String> = self
                .allocations
                .iter()
                .flatten()
                .map(PeerId::to_string)
                .collect();
            peers.sort();
            put!(
                out,
                "Repl. Factor: {min}--{max} | Allocations: [{}]",
                peers.join(" ")
            );
        }

        match self.max_depth {
            0 => out.push(" | Direct"),
            -1 => out.push(" | Recursive"),
            depth => put!(out, " | Recursive-{depth}"),
        }

        let has_metadata = self
            .options
            .metadata
            .as_ref()
            .is_some_and(|metadata| !metadata.is_empty());
        put!(
            out,
            " | Metadata: {}",
            if has_metadata { "yes" } else { "no" }
        );

        let expires = match self.options.expire_at {
            never if never.is_zero() => "∞".into(),
            time => view::date(time),
        };
        let added = match self.timestamp {
            unknown if unknown.is_zero() => "unknown".into(),
            time => view::date(time),
        };
        put_line!(out, " | Exp: {expires} | Added: {added}");
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        Some(rows::pin(self, is_alone))
    }
}

impl Text for AddedOutput {
    fn text(&self, _: Time, out: &mut Lines) {
        let cid = self.cid.map(|cid| cid.to_string()).unwrap_or_default();
        put_line!(out, "added {cid} {}", self.name);
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::added(self))
    }
}

impl Text for Version {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(&self.version);
    }
}

impl Text for String {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(self);
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(&["name"], vec![Cell::text(self)]))
    }
}

impl Text for Metric {
    fn text(&self, now: Time, out: &mut Lines) {
        let value = match u64::try_from(self.weight) {
            Ok(weight) if weight > 0 && self.name == "freespace" => size::bytes(weight),
            _ => self.value.clone(),
        };
        let expires = relative(now, Time::from_unix_nanos(self.expire));
        put_line!(
            out,
            "{} | {}: {value} | Expires in: {expires}",
            peer(self.peer),
            self.name
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::metric(self))
    }
}

impl Text for Alert {
    fn text(&self, now: Time, out: &mut Lines) {
        let metric = &self.metric;
        let expired = relative(now, Time::from_unix_nanos(metric.expire));
        let triggered = relative(now, self.triggered_at);
        let peer = peer(metric.peer);
        put_line!(
            out,
            "{peer}: {}. Expired at: {expired}. Triggered at: {triggered}",
            metric.name
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::alert(self))
    }
}

impl Text for BTreeMap<String, Bandwidth> {
    fn text(&self, _: Time, out: &mut Lines) {
        for (protocol, stat) in self {
            let bytes = |total: i64| size::bytes(total as u64);
            put!(
                out,
                "{protocol:>25}: In: {:>7}. Out: {:>7}. ",
                bytes(stat.total_in),
                bytes(stat.total_out)
            );
            put_line!(
                out,
                "RateIn: {:.2}B/s. RateOut: {:.2}B/s",
                stat.rate_in,
                stat.rate_out
            );
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::bandwidth(self))
    }
}

impl Text for RaftHealth {
    fn text(&self, _: Time, out: &mut Lines) {
        let leader = self
            .leader
            .map_or_else(|| "none".into(), |leader| leader.to_string());
        let applied = self.applied_index;
        let last = self.last_index;
        put!(
            out,
            "{} | {} | Term: {} | Leader: {leader}",
            self.peer,
            self.state,
            self.term
        );
        put_line!(out, " | Applied: {applied} of {last}");

        out.line("  > Members:");
        for member in &self.members {
            put!(
                out,
                "    - {} | {} | {}",
                member.peer,
                member.peername,
                rows::role(self, member)
            );
            match member.lag {
                Some(lag) => put_line!(out, " | Behind: {lag}"),
                None => out.line(" | Behind: unknown"),
            }
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::raft(self))
    }
}

impl Text for GlobalRepoGc {
    fn text(&self, _: Time, out: &mut Lines) {
        for (id, item) in self.peer_map.iter() {
            let name = if item.peername.is_empty() {
                id
            } else {
                &item.peername
            };
            if item.error.is_empty() {
                put_line!(out, "{name:<15}");
            } else {
                put_line!(out, "{name:<15} | ERROR: {}", item.error);
            }

            out.line("  > CIDs:");
            for key in item.keys.iter().flatten() {
                match key.key {
                    Some(cid) if key.error.is_empty() => put_line!(out, "    - {cid}"),
                    _ => put_line!(out, "    - ERROR: {}", key.error),
                }
            }

            let n_removed = item
                .keys
                .iter()
                .flatten()
                .filter(|key| key.error.is_empty())
                .count();
            if n_removed == rows::MAX_LISTED_GC_BLOCKS {
                put_line!(
                    out,
                    "  > Only the first {n_removed} removed blocks are listed."
                );
            }
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(rows::repo_gc(self))
    }
}

/// Formats a relative time such as `3 minutes ago`, like the go-humanize library.
fn relative(now: Time, then: Time) -> String {
    const SECOND: i64 = 1_000_000_000;
    const MINUTE: i64 = 60 * SECOND;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const WEEK: i64 = 7 * DAY;
    const MONTH: i64 = 30 * DAY;
    const YEAR: i64 = 12 * MONTH;
    /// For each range of durations: its exclusive upper bound, the unit to divide by (0 for none),
    /// and the label.
    const STEPS: [(i64, i64, &str); 15] = [
        (2 * SECOND, 0, "1 second"),
        (MINUTE, SECOND, "seconds"),
        (2 * MINUTE, 0, "1 minute"),
        (HOUR, MINUTE, "minutes"),
        (2 * HOUR, 0, "1 hour"),
        (DAY, HOUR, "hours"),
        (2 * DAY, 0, "1 day"),
        (WEEK, DAY, "days"),
        (2 * WEEK, 0, "1 week"),
        (MONTH, WEEK, "weeks"),
        (2 * MONTH, 0, "1 month"),
        (YEAR, MONTH, "months"),
        (18 * MONTH, 0, "1 year"),
        (2 * YEAR, 0, "2 years"),
        (37 * YEAR, YEAR, "years"),
    ];

    let difference = now.unix_nanos().saturating_sub(then.unix_nanos());
    let side = if difference < 0 { "from now" } else { "ago" };
    let difference = difference.saturating_abs();
    if difference < SECOND {
        return "now".into();
    }

    match STEPS.iter().find(|(bound, ..)| difference < *bound) {
        Some((_, 0, name)) => format!("{name} {side}"),
        Some((_, unit, name)) => format!("{} {name} {side}", difference / unit),
        None => format!("a long while {side}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_795_273_458;

    #[track_caller]
    fn check<T: Text + serde::de::DeserializeOwned>(json: &str, expected: &str) {
        let response = serde_json::from_str::<T>(json).unwrap();
        assert_eq!(
            Lines::of(&[response], Time::from_unix(NOW, 0), false),
            expected
        );
    }

    #[test]
    fn peers_show_their_addresses_or_why_they_failed() {
        check::<Id>(
            r#"{"id":"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt","peername":"cluster0",
                "addresses":["/ip4/192.168.1.2/tcp/9096","/ip4/127.0.0.1/tcp/9096"],
                "cluster_peers":["12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"],
                "ipfs":{"error":"no daemon"}}"#,
            "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt | cluster0 | Sees 0 other peers
  > Addresses:
    - /ip4/127.0.0.1/tcp/9096
    - /ip4/192.168.1.2/tcp/9096
  > IPFS ERROR: no daemon
",
        );
        check::<Id>(
            r#"{"id":"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt","error":"dial backoff"}"#,
            "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt | ERROR: dial backoff\n",
        );
    }

    #[test]
    fn raft_health_shows_leader_and_member_lag() {
        check::<RaftHealth>(
            r#"{"peer":"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt","state":"follower",
                "leader":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","term":3,"last_index":9,
                "applied_index":8,"members":[
                {"peer":"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt","peername":"a","voter":true,"lag":1},
                {"peer":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","peername":"b","voter":true,"lag":0}]}"#,
            "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt | follower | Term: 3 | Leader: \
             12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M | Applied: 8 of 9\n  > Members:\n    - \
             12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt | a | follower | Behind: 1\n    - \
             12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M | b | leader | Behind: 0\n",
        );
    }

    #[test]
    fn pins_are_one_line() {
        check::<Pin>(
            r#"{"cid":"QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6","type":"pin","mode":"direct","max_depth":0,
                "replication_factor_min":1,"replication_factor_max":2,"metadata":{"a":"b"},
                "expire_at":"2027-01-02T03:04:05+02:00",
                "allocations":["12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"]}"#,
            "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6 |  | PIN-DIRECT | Repl. Factor: 1--2 | Allocations: \
             [12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt] | Direct | Metadata: yes | \
             Exp: 2027-01-02 03:04:05 | Added: unknown\n",
        );
        check::<Pin>(
            r#"{"cid":"QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6","name":"my pin","type":"pin","max_depth":-1,
                "replication_factor_min":-1,"replication_factor_max":-1,"timestamp":"2026-05-11T10:20:30Z"}"#,
            "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6 | my pin | PIN | Repl. Factor: -1 | Allocations: \
             [everywhere] | Recursive | Metadata: no | Exp: ∞ | Added: 2026-05-11 10:20:30\n",
        );
    }

    #[test]
    fn status_lists_peers_with_aligned_names() {
        check::<GlobalPinInfo>(
            r#"{"cid":"QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6","name":"n","peer_map":{
                "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt":{"peername":"clüster0","status":"pinned",
                "timestamp":"2026-05-11T10:20:30.123456789Z","error":"","attempt_count":0,"priority_pin":false},
                "12D3KooWMkHC3xeDUkNkT3bWSM7XAshpRqt6pYw1VRxCufeXQNhU":{"peername":"","status":"pin_error",
                "timestamp":"2026-05-11T10:20:30Z","error":"no","attempt_count":2,"priority_pin":true}}}"#,
            "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6 | n:
    > clüster0             : PINNED | 2026-05-11T10:20:30.123456789Z | Attempts: 0 | Priority: false
    > 12D3KooWMkHC3xeDUkNkT3bWSM7XAshpRqt6pYw1VRxCufeXQNhU : PIN_ERROR: no | 2026-05-11T10:20:30Z | \
             Attempts: 2 | Priority: true
",
        );
    }

    #[test]
    fn bandwidth_is_aligned() {
        check::<BTreeMap<String, Bandwidth>>(
            r#"{"/ipfscluster/1.0/rpc":{"total_in":123999,"total_out":99,"rate_in":1.234,"rate_out":0}}"#,
            "     /ipfscluster/1.0/rpc: In:  124 kB. Out:    99 B. RateIn: 1.23B/s. RateOut: 0.00B/s\n",
        );
    }

    #[test]
    fn relative_times_are_humanised() {
        for (seconds, expected) in [
            (0, "now"),
            (1, "1 second from now"),
            (59, "59 seconds from now"),
            (-60, "1 minute ago"),
            (-3599, "59 minutes ago"),
            (7200, "2 hours from now"),
            (-86400 * 6, "6 days ago"),
            (-86400 * 29, "4 weeks ago"),
            (86400 * 359, "11 months from now"),
            (86400 * 360 * 3, "3 years from now"),
            (86400 * 360 * 40, "a long while from now"),
        ] {
            assert_eq!(
                relative(Time::from_unix(NOW, 0), Time::from_unix(NOW + seconds, 0)),
                expected
            );
        }
    }
}
