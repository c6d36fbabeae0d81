//! The `why` report, which explains the state of one CID and suggests what to do next.
//!
//! The report is built from a single API response, so ctl and the shell print the same content.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use cluster_api::SpaceRemedy;
use cluster_client::RestClient;
use cluster_types::api::failure::PinFailure;
use cluster_types::go::time::Time;
use cluster_types::values::format_duration;
use cluster_types::{
    Claim, FetchPercentage, Metric, PeerId, Pin, PinType, Replica, TrackerStatus, Why, WhyPeer,
};
use serde::{Serialize, Serializer};

use super::private;
use crate::answer::{Cell, Rows, essence};
use crate::escape::clean;
use crate::lookup::labels;
use crate::lookup::namesakes::Namesakes;
use crate::output::format::{Lines, Text};
use crate::output::rows::{factors, replication_factor};
use crate::output::{Failure, Output};
use crate::render::colour::Tone;
use crate::render::table::{Table, wrap};
use crate::render::view::{View, excerpt, relative};
use crate::request::{Request, cid};

/// The columns of the table of peers. The last one is shown only if a peer has an error.
static PEER_COLUMNS: [&str; 8] = [
    "peer",
    "should",
    "state",
    "since",
    "tries",
    "next try",
    "last seen",
    "error",
];

/// Width of the label column of the report.
const LABEL_WIDTH: usize = 10;

/// Age of a ping, in seconds, below which its sender is considered alive.
const RECENT_PING_SECS: i64 = 10;

/// Maximum number of candidate peers listed for each allocation metric.
const MAX_VALUES: usize = 8;

/// Width of the report if the output is not a terminal.
const PLAIN_WIDTH: usize = 100;

/// Runs the `why` command.
pub(crate) async fn why(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let cid = cid(&request.arg(0))?;
    let why = request.client.explain(cid).await;
    let why = why.map_err(|error| Failure::during("", error))?;
    let why = if output.is_data() {
        why
    } else {
        with_labels(&request.client, why).await
    };

    let progress = progress(&request.client, &why).await;
    output.show(&Report {
        why,
        progress,
        view: output.view().cloned(),
    })?;

    if !output.is_data() && private::is_out_of_reach(&request.client, cid).await {
        output.note(private::ADVICE);
    }
    Ok(())
}

/// Gives the pin and its peers the names that people read.
pub async fn with_labels(client: &RestClient, why: Why) -> Why {
    let (mut why, namesakes) = tokio::join!(labels::name(client, why), Namesakes::fetch(client));
    for peer in &mut why.peers {
        namesakes.tell_apart(&peer.peer, &mut peer.peername);
    }
    why
}

/// Requests the progress of the peers that are fetching the content. The report does without it if
/// that fails.
pub async fn progress(client: &RestClient, why: &Why) -> Vec<FetchPercentage> {
    if why
        .peers
        .iter()
        .any(|peer| peer.status == TrackerStatus::PINNING)
    {
        client.fetch_percentages(why.cid).await.unwrap_or_default()
    } else {
        Vec::new()
    }
}

/// The report of the `why` command about one CID, with the settings for displaying it.
pub struct Report {
    pub why: Why,
    pub progress: Vec<FetchPercentage>,
    /// The display settings, or `None` for those of a script.
    pub view: Option<View>,
}

impl Text for Report {
    fn text(&self, now: Time, out: &mut Lines) {
        let plain = || View {
            width: None,
            colour: false,
            absolute: false,
            has_variables: false,
            names: Default::default(),
            now,
        };
        let view = View {
            colour: false,
            ..self.view.clone().unwrap_or_else(plain)
        };
        for line in page(&self.why, &self.progress, &view).lines() {
            out.line(line);
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(peers(&self.why, true))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        None
    }
}

impl Serialize for Report {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.why.serialize(serializer)
    }
}

/// Renders the report at the width of the terminal.
pub fn page(why: &Why, progress: &[FetchPercentage], view: &View) -> String {
    lines(why, progress, view, view.width.unwrap_or(PLAIN_WIDTH))
}

/// Renders the report, wrapped at `width` columns.
pub fn lines(why: &Why, progress: &[FetchPercentage], view: &View, width: usize) -> String {
    let mut names = HashMap::clone(&view.names);
    let named = why.peers.iter().filter(|peer| !peer.peername.is_empty());
    names.extend(named.map(|peer| (peer.peer, peer.peername.clone())));
    let view = &View {
        names: Arc::new(names),
        ..view.clone()
    };

    let mut page = ReportPage {
        text: String::new(),
        view,
        width,
    };
    page.field("content", &why.cid.to_string());
    match &why.pin {
        Some(pin) => page.pin_fields(why, pin),
        None => page.field("pinset", "not in it"),
    }

    page.text.push('\n');
    page.peer_table(why);
    page.peer_errors(why);

    for fetch in progress {
        if let (Some(percent), Some(total)) = (fetch.percent, fetch.total_bytes) {
            let text = format!(
                "{} has {percent}% of {}",
                view.peer(&fetch.peer),
                view.size(total)
            );
            page.field("fetching", &text);
        }
    }
    for peer in &why.peers {
        if let Some(retained) = &peer.retained {
            let waits_for = retained.describe(|other| view.peer(other));
            let text = format!("{} keeps its replica: {waits_for}", name(peer, view));
            page.field("retained", &text);
        }
    }

    page.list("chosen", &chosen(why, view));
    page.list("next", &advice(why, progress, view));
    page.text
}

/// The text of a report while it is being written.
struct ReportPage<'a> {
    text: String,
    view: &'a View,
    width: usize,
}

impl ReportPage<'_> {
    /// Appends a label and its value, which wraps in its own column.
    fn field(&mut self, label: &str, value: &str) {
        let _ = write!(self.text, "{label:LABEL_WIDTH$}");
        let width = self.width.saturating_sub(LABEL_WIDTH);
        wrap(value, width, &" ".repeat(LABEL_WIDTH), &mut self.text);
        self.text.push('\n');
    }

    /// Appends several values under one label.
    fn list(&mut self, label: &str, values: &[String]) {
        for (n, value) in values.iter().enumerate() {
            self.field(if n == 0 { label } else { "" }, value);
        }
    }

    fn pin_fields(&mut self, why: &Why, pin: &Pin) {
        let view = self.view;
        if !pin.options.name.is_empty() {
            self.field("name", &clean(&pin.options.name));
        }
        self.field("pinset", &pinset_line(pin, view));
        if !pin.options.expire_at.is_zero() {
            self.field("expires", &date_and_age(pin.options.expire_at, view));
        }
        self.field("copies", &replicas_line(why, pin));

        if pin.options.has_marks() {
            let claims: Vec<String> = pin
                .claims()
                .iter()
                .map(|claim| claim_line(claim, view))
                .collect();
            self.list("needed by", &claims);
        }
    }

    fn peer_table(&mut self, why: &Why) {
        let rows = peers(why, false);
        if rows.rows.is_empty() {
            return;
        }

        let mut table = Table::default();
        table.take(rows, self.view, &mut self.text);
        table.flush(self.view, &mut self.text);
        self.text.push('\n');
    }

    fn peer_errors(&mut self, why: &Why) {
        for peer in why.peers.iter().filter(|peer| !peer.error.is_empty()) {
            let name = name(peer, self.view);
            let _ = write!(self.text, "{}: ", Tone::Bad.paint(&name, self.view.colour));

            let width = self.width.saturating_sub(name.chars().count() + 2);
            wrap(&clean(&essence(&peer.error)), width, "  ", &mut self.text);
            self.text.push('\n');
        }
    }
}

fn date_and_age(time: Time, view: &View) -> String {
    format!(
        "{} ({})",
        crate::render::view::date(time),
        relative(view.now, time)
    )
}

fn pinset_line(pin: &Pin, view: &View) -> String {
    let kind = if pin.pin_type == PinType::Data {
        ""
    } else {
        pin.pin_type.as_str()
    };
    let mut line = "in it".to_owned();
    if !pin.timestamp.is_zero() {
        let _ = write!(line, " since {}", date_and_age(pin.timestamp, view));
    }
    if !kind.is_empty() {
        let _ = write!(line, ", as {kind}");
    }
    line
}

/// Formats a party that needs the pin, with the name, replication factors and expiry that it has
/// asked for.
fn claim_line(claim: &Claim, view: &View) -> String {
    let mut details = Vec::new();
    if !claim.options.name.is_empty() {
        details.push(format!("name {}", clean(&claim.options.name)));
    }
    if claim.factors() != (0, 0) {
        details.push(format!("replicas {}", factors(claim.factors())));
    }
    if !claim.options.expire_at.is_zero() {
        details.push(format!(
            "expires {}",
            date_and_age(claim.options.expire_at, view)
        ));
    }

    let party = clean(&claim.describe()).into_owned();
    if details.is_empty() {
        party
    } else {
        format!("{party}: {}", details.join("; "))
    }
}

/// Formats the current, missing and wanted numbers of replicas.
fn replicas_line(why: &Why, pin: &Pin) -> String {
    if pin.pin_type == PinType::Meta {
        return format!("those of its shards; wanted: {}", replication_factor(pin));
    }

    let n_held = why.peers.iter().filter(|peer| is_held(peer)).count();
    let n_allocated = why.peers.iter().filter(|peer| peer.allocated).count();
    let (min, max) = pin.options.factors();
    let min = usize::try_from(min).unwrap_or(1);
    let max = usize::try_from(max).unwrap_or(n_allocated);
    let missing = Replica::n_needed(n_allocated, min, max).saturating_sub(n_held);

    let missing = if missing > 0 {
        format!("; {missing} missing")
    } else {
        String::new()
    };
    format!("{n_held} now{missing}; wanted: {}", replication_factor(pin))
}

fn is_held(peer: &WhyPeer) -> bool {
    // A peer above a Go cluster reports `pinned` with a message until it has seen the content.
    let is_confirmed = peer.status == TrackerStatus::PINNED && peer.error.is_empty();
    peer.held.unwrap_or(is_confirmed)
}

fn name(peer: &WhyPeer, view: &View) -> String {
    if peer.peername.is_empty() {
        view.peer(&peer.peer)
    } else {
        clean(&peer.peername).into_owned()
    }
}

/// Returns a table row for each peer. In a cluster of more than 10 peers, peers unrelated to the
/// pin are omitted.
fn peers(why: &Why, with_errors: bool) -> Rows {
    let matters = |peer: &&WhyPeer| {
        peer.allocated || peer.held == Some(true) || !peer.error.is_empty() || why.peers.len() <= 10
    };
    let mut shown: Vec<&WhyPeer> = why.peers.iter().filter(matters).collect();
    shown.sort_by_key(|peer| (!peer.allocated, peer.peername.clone()));

    let rows = shown.into_iter().map(|peer| {
        let should = if why.pin.is_none() {
            Cell::Empty
        } else {
            Cell::text(if peer.allocated { "yes" } else { "no" })
        };

        let mut row = vec![
            if peer.peername.is_empty() {
                Cell::Peer(peer.peer)
            } else {
                Cell::text(&peer.peername)
            },
            should,
            Cell::State(peer.status),
            Cell::time(peer.timestamp),
            if peer.attempt_count == 0 {
                Cell::Empty
            } else {
                Cell::number(peer.attempt_count)
            },
            peer.next_try.map_or(Cell::Empty, Cell::time),
            match peer.last_seen {
                Some(at) if !peer.member => Cell::time(at),
                _ => Cell::Empty,
            },
        ];

        if with_errors {
            row.push(Cell::error(&peer.error));
        }
        row
    });

    let columns = if with_errors {
        &PEER_COLUMNS[..]
    } else {
        &PEER_COLUMNS[..PEER_COLUMNS.len() - 1]
    };
    Rows::new(columns, rows.collect())
}

/// Explains the allocation: first the metrics that decided it, then each candidate's metric values.
fn chosen(why: &Why, view: &View) -> Vec<String> {
    let Some(pin) = why.pin.as_ref().filter(|pin| !pin.is_pin_everywhere()) else {
        return Vec::new();
    };

    let metrics = why
        .choice
        .as_ref()
        .map_or(&why.metrics, |choice| &choice.metrics);
    let mut names: Vec<&str> = metrics.iter().map(|metric| metric.name.as_str()).collect();
    names.dedup();

    // Initially, a Go peer may report only its own metrics. Without metrics of an allocated peer,
    // the allocation cannot be explained.
    let is_known = |peer: &PeerId| {
        metrics
            .iter()
            .any(|metric| metric.peer.as_ref() == Some(peer))
    };
    if names.is_empty() || !pin.allocations.iter().flatten().any(is_known) {
        return Vec::new();
    }

    let by = criteria(why, &names, metrics, view);
    let mut lines = vec![match &why.choice {
        Some(choice) => format!(
            "by {by}; {} did it {} (* was chosen)",
            view.peer(&choice.by),
            relative(view.now, choice.at)
        ),
        None => format!(
            "by {by}; these are the current metrics, because the original ones are not stored (* \
             was chosen)"
        ),
    }];

    let allocations = pin.allocations.as_deref().unwrap_or_default();
    for name in names {
        lines.push(ranking(name, metrics, allocations, view));
    }
    lines
}

/// Says what decided the allocation: the request, and then those of the metrics `names` that differ
/// between peers.
fn criteria(why: &Why, names: &[&str], metrics: &[Metric], view: &View) -> String {
    let decisive: Vec<_> = names
        .iter()
        .filter(|name| differs_between_peers(name, metrics))
        .map(|name| clean(name))
        .collect();
    let by_metrics = if decisive.is_empty() {
        "peer ID, because all metrics were equal".into()
    } else {
        decisive.join(", then ")
    };

    let preferred = why.choice.iter().flat_map(|choice| &choice.preferred);
    let preferred: Vec<String> = preferred.map(|peer| view.peer(peer)).collect();
    if preferred.is_empty() {
        by_metrics
    } else {
        format!("request ({}), then {by_metrics}", preferred.join(", "))
    }
}

fn differs_between_peers(name: &str, metrics: &[Metric]) -> bool {
    let mut values = metrics
        .iter()
        .filter(|metric| metric.name == name)
        .map(|metric| (&metric.value, metric.weight));
    let first = values.next();
    values.any(|value| Some(value) != first)
}

/// Lists the peers' values of the metric `name`, the best first.
fn ranking(name: &str, metrics: &[Metric], allocations: &[PeerId], view: &View) -> String {
    let mut sorted: Vec<&Metric> = metrics
        .iter()
        .filter(|metric| metric.name == name)
        .collect();
    sorted.sort_by_key(|metric| std::cmp::Reverse(metric.weight));

    let values: Vec<String> = sorted
        .iter()
        .take(MAX_VALUES)
        .map(|metric| value(metric, allocations, view))
        .collect();
    let more = match sorted.len().saturating_sub(MAX_VALUES) {
        0 => String::new(),
        n_more => format!(", and {n_more} more"),
    };
    format!("{}: {}{more}", clean(name), values.join(", "))
}

/// Formats a peer with its value of a metric. A star marks an allocated peer.
fn value(metric: &Metric, allocations: &[PeerId], view: &View) -> String {
    let Some(peer) = &metric.peer else {
        return String::new();
    };

    let mark = if allocations.contains(peer) { "*" } else { "" };
    let value = match u64::try_from(metric.weight) {
        Ok(weight) if metric.name == "freespace" && weight > 0 => view.size(weight),
        _ => excerpt(&metric.value, 40),
    };
    format!("{}{mark} {value}", view.peer(peer))
}

/// Returns the suggested next steps. Peers that need the same remedy share one line.
pub(crate) fn advice(why: &Why, progress: &[FetchPercentage], view: &View) -> Vec<String> {
    let cid = if view.is_terminal() && view.has_variables {
        "$_".to_owned()
    } else {
        why.cid.to_string()
    };

    let Some(pin) = &why.pin else {
        return vec![advice_without_pin(why, &cid, view)];
    };

    if pin.pin_type == PinType::Meta {
        return vec!["It is sharded. To see whether a shard lacks replicas: audit".to_owned()];
    }

    // Each remedy, with the names of the peers that need it.
    let mut remedies: Vec<(String, Vec<String>)> = Vec::new();
    let has_replica = why.peers.iter().any(is_held);
    for peer in why
        .peers
        .iter()
        .filter(|peer| peer.allocated && !is_held(peer))
    {
        let has_no_block = progress
            .iter()
            .any(|fetch| fetch.peer == peer.peer && fetch.blocks == 0);
        let text = if peer.status == TrackerStatus::PINNING && has_no_block {
            no_block_remedy(has_replica).to_owned()
        } else {
            remedy(peer, pin, &cid, has_replica, view)
        };

        match remedies.iter_mut().find(|(known, _)| *known == text) {
            Some((_, names)) => names.push(name(peer, view)),
            None => remedies.push((text, vec![name(peer, view)])),
        }
    }
    if !remedies.is_empty() {
        return remedies
            .into_iter()
            .map(|(text, names)| format!("{}: {text}", names.join(", ")))
            .collect();
    }

    let n_allocated = why.peers.iter().filter(|peer| peer.allocated).count();
    let wanted = usize::try_from(pin.options.replication_factor_min).unwrap_or(0);
    if n_allocated < wanted {
        return vec![format!(
            "{n_allocated} of {wanted} replicas have a peer. To allocate more, run repin {cid} \
             in the shell"
        )];
    }
    if why.peers.iter().any(|peer| !peer.error.is_empty()) {
        return vec!["see the message above".to_owned()];
    }
    vec!["no action is needed".to_owned()]
}

/// Returns the next step for a CID that is not in the pinset.
fn advice_without_pin(why: &Why, cid: &str, view: &View) -> String {
    let leaving = why.peers.iter().find(|peer| {
        matches!(
            peer.status,
            TrackerStatus::UNPIN_ERROR | TrackerStatus::UNPINNING | TrackerStatus::UNPIN_QUEUED
        )
    });
    match leaving {
        Some(peer) => format!(
            "{} still has to unpin it; recover {cid} retries now",
            name(peer, view)
        ),
        None => format!("pin add {cid} adds it to the pinset; find TEXT searches for other pins"),
    }
}

/// Explains a running attempt that has received nothing. `has_replica` says whether another peer
/// holds the pin.
const fn no_block_remedy(has_replica: bool) -> &'static str {
    if has_replica {
        "is being fetched, but no block has arrived yet, although another peer has a replica. If \
         that lasts, run ipfs-cluster-service doctor there to check that the IPFS daemons are \
         connected"
    } else {
        "is being fetched, but no block has arrived yet. If that lasts, no reachable IPFS node \
         has the content. Start a peer that has it, or add the files again with add --no-pin"
    }
}

/// Returns whether the peer's last ping is recent enough to show that the peer is alive.
fn was_seen_recently(peer: &WhyPeer, view: &View) -> bool {
    peer.last_seen
        .is_some_and(|at| view.now.unix().saturating_sub(at.unix()) < RECENT_PING_SECS)
}

/// Suggests a remedy for an allocated peer that does not hold the pin. `has_replica` says whether
/// another peer does.
fn remedy(peer: &WhyPeer, pin: &Pin, cid: &str, has_replica: bool, view: &View) -> String {
    let failure = PinFailure::of(peer.status, &peer.error);
    let next = match peer.next_try {
        Some(at) if at.unix() > view.now.unix() => {
            format!(
                "the next try is in {}",
                format_duration(at.unix().abs_diff(view.now.unix()))
            )
        }
        _ => "the pin will be retried".to_owned(),
    };
    // `pin rm` ends all claims, and not only that of the users.
    let for_whom = if pin.options.has_marks() {
        " for everybody who needs it"
    } else {
        ""
    };

    match (peer.status, failure) {
        (TrackerStatus::PINNED, _) => format!("run status {} in its lower cluster", pin.cid),
        (TrackerStatus::PIN_QUEUED, _) => {
            format!("is queued; in the shell: watch status {cid} --until pinned")
        }
        (TrackerStatus::PINNING, _) => {
            format!("is being fetched; in the shell: watch status {cid} --until pinned")
        }
        _ if !peer.member && was_seen_recently(peer, view) => {
            "the peer is online, but the contacted peer cannot reach it; check their addresses \
             and firewalls"
                .to_owned()
        }
        _ if !peer.member => offline_remedy(peer, pin, cid, has_replica, view),
        (_, Some(PinFailure::Lost)) => {
            format!("the IPFS daemon has lost it; recover {cid} pins it again")
        }
        // A Raft peer stays a member while it is down.
        (_, Some(PinFailure::PeerUnreachable)) => {
            "the peer cannot be reached. Start it, or run peers replace if it is lost".to_owned()
        }
        (_, Some(PinFailure::PeerSilent)) => {
            "the peer does not respond; peers shows whether it is online".to_owned()
        }
        (_, Some(PinFailure::DaemonUnreachable)) => format!(
            "the IPFS daemon does not respond. Start it; {next}. To retry now, run recover {cid}"
        ),
        // The health summary has no advice for a peer that has room, but too little for this pin.
        (_, Some(PinFailure::NoSpace)) => format!(
            "it has no space left. {} Afterwards, run recover {cid}",
            SpaceRemedy::Grow.advice()
        ),
        (_, Some(PinFailure::QueueFull)) => {
            format!("its pin queue is full; wait, or raise max_pin_queue_size; {next}")
        }
        (_, Some(PinFailure::NoSource)) => format!(
            "no reachable IPFS node has the content. Start a peer that has it, or add the files \
             again with add --no-pin; {next}. To retry now, run recover {cid}. To remove the \
             pin{for_whom}, run pin rm {cid}"
        ),
        (_, Some(PinFailure::DiskFailed)) => {
            "it cannot store content. Repair its disk, or run peers replace".to_owned()
        }
        (_, Some(PinFailure::Damaged)) if !has_replica => format!(
            "blocks are damaged, and no other peer has a replica. Add the files again, and check \
             its disk; {next}"
        ),
        (_, Some(PinFailure::DaemonSlow | PinFailure::Damaged | PinFailure::Refused) | None) => {
            format!("{next}. To retry now, run recover {cid}")
        }
    }
}

/// Suggests to start an offline peer, or else how to do without it.
fn offline_remedy(peer: &WhyPeer, pin: &Pin, cid: &str, has_replica: bool, view: &View) -> String {
    let seen = match peer.last_seen {
        Some(at) => format!(", last seen {}", relative(view.now, at)),
        None => String::new(),
    };
    let alternative = if has_replica && pin.is_pin_everywhere() {
        "remove it with peers rm if it is gone for good".to_owned()
    } else if has_replica {
        format!("run repin {cid} in the shell to allocate the pin to another peer")
    } else {
        "add the content again with add --no-pin, because no reachable peer has a replica"
            .to_owned()
    };

    format!("the peer is offline{seen}. Start it, or {alternative}")
}

#[cfg(test)]
mod tests;
