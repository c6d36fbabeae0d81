//! The `top` command: a full-screen, live dashboard of the cluster.
//!
//! A background task polls the contacted peer every [`POLL_INTERVAL`], and the screen shows the
//! latest result. The cost does not grow with the pinset, because the statuses come from the
//! trackers' tables of pending and failed operations.

use std::collections::{BTreeMap, HashMap};
use std::io::IsTerminal as _;
use std::time::Duration;

use cluster_client::{RestClient, status_filter};
use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::{
    Alert, HealthPeer, HealthProblem, HealthState, HealthSummary, Metric, PeerId, Summary,
    TrackerStatus,
};
use ctl::escape::clean;
use ctl::lookup::peer_names::ping_names;
use ctl::render::colour::Tone;
use ctl::render::view::{relative, width};
use futures::StreamExt as _;
use ratatui::Frame;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table, TableState, Wrap};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::shell::error::{CommandError, CommandResult};
use crate::shell::health;
use crate::shell::screen::Screen;

/// Interval between polls of the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum wait for a key press before the screen is redrawn.
const KEY_TIMEOUT: Duration = Duration::from_millis(100);

/// Maximum number of pending or failed pins that one poll counts.
const MAX_COUNTED: usize = 50_000;

/// Maximum number of alerts that one poll processes.
const MAX_ALERTS: usize = 100;

/// Status filter for operations that are queued, in progress or failed.
const UNFINISHED: TrackerStatus = TrackerStatus(
    TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNPIN_ERROR.0
        | TrackerStatus::PINNING.0
        | TrackerStatus::UNPINNING.0
        | TrackerStatus::QUEUED.0,
);

/// One row of the dashboard's peer table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PeerRow {
    name: String,
    is_online: bool,
    queue: u64,
    errors: u64,
    free: Option<u64>,
    seen_at: Time,
    id: String,
    is_daemon_down: bool,
    is_drained: bool,
    /// The lines that only the peer's own page shows.
    details: Vec<String>,
}

impl PeerRow {
    fn state(&self) -> (&'static str, Tone) {
        if !self.is_online {
            ("offline", Tone::Bad)
        } else if self.is_daemon_down {
            ("IPFS offline", Tone::Bad)
        } else if self.is_drained {
            ("draining", Tone::Waiting)
        } else {
            ("online", Tone::Good)
        }
    }
}

/// The state of the cluster from one poll.
#[derive(Debug, Clone, Default)]
struct Sample {
    at: Time,
    peers: Vec<PeerRow>,
    summary: Option<Summary>,
    states: BTreeMap<String, u64>,
    rates: Option<(f64, f64)>,
    health: HealthState,
    /// The lines of each problem. The list shows the first line.
    problems: Vec<Vec<String>>,
    failure: Option<String>,
}

/// Polls the cluster once. Only a failure to get the pings fails the poll.
async fn sample(client: &RestClient) -> Result<Sample, cluster_client::Error> {
    let now = Time::now();
    let pings = client.metrics("ping").await?.unwrap_or_default();
    let (free, queues, alerts, summary, traffic, report) = tokio::join!(
        client.metrics("freespace"),
        client.metrics("pinqueue"),
        client.alerts(),
        client.summary(),
        client.bandwidth(),
        health::fetch(client)
    );
    let alerts = alerts.ok().flatten().unwrap_or_default();

    let mut peers = PeerRows::from_pings(&pings, &alerts);
    peers.set_weights(free.ok().flatten(), |row, weight| row.free = Some(weight));
    peers.set_weights(queues.ok().flatten(), |row, weight| row.queue = weight);

    let problems = match &report {
        Ok(report) => {
            for member in &report.peers {
                peers.add_member(member, &report.problems);
            }
            problem_lines(report)
        }
        Err(cause) => {
            // Without a health summary, the alerts are the only source for offline peers.
            let mut problems = vec![vec![format!("Health is unknown: {cause}.")]];
            for alert in alerts.iter().take(MAX_ALERTS) {
                problems.push(vec![peers.add_alert(alert, now)]);
            }
            problems
        }
    };

    let states = count_unfinished(client, &mut peers).await;
    let rates = traffic.ok().flatten().map(|all| {
        all.values().fold((0.0, 0.0), |(down, up), one| {
            (down + one.rate_in, up + one.rate_out)
        })
    });

    Ok(Sample {
        at: now,
        peers: peers
            .rows
            .into_iter()
            .map(|(id, row)| PeerRow { id, ..row })
            .collect(),
        summary: summary.ok(),
        states,
        rates,
        health: report.map_or(HealthState::Unknown, |report| report.state),
        problems,
        failure: None,
    })
}

/// Returns the lines of each problem and each note of a health summary.
fn problem_lines(report: &HealthSummary) -> Vec<Vec<String>> {
    let notes = report.notes.iter().map(|note| vec![note.clone()]);
    report
        .problems
        .iter()
        .map(health::details)
        .chain(notes)
        .collect()
}

/// Counts the unfinished operations by status, and adds the failed ones to the rows of their peers.
async fn count_unfinished(client: &RestClient, peers: &mut PeerRows) -> BTreeMap<String, u64> {
    let unfinished = client
        .status_all(&status_filter(UNFINISHED), false)
        .take(MAX_COUNTED);
    let mut unfinished = std::pin::pin!(unfinished);

    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    while let Some(Ok(info)) = unfinished.next().await {
        for (id, short) in info.peer_map.iter() {
            if short.status.0 & UNFINISHED.0 == 0 {
                continue;
            }

            *states.entry(short.status.to_string()).or_default() += 1;
            let has_failed = short.status.0 & TrackerStatus::ERROR.0 != 0;
            if has_failed && let Some(row) = peers.rows.get_mut(id) {
                row.errors += 1;
            }
        }
    }
    states
}

/// The rows of the peer table while a poll assembles them.
struct PeerRows {
    /// The rows by peer ID.
    rows: BTreeMap<String, PeerRow>,
    names: HashMap<PeerId, String>,
}

impl PeerRows {
    /// Starts with a row for each peer that has a current ping.
    fn from_pings(pings: &[Metric], alerts: &[Alert]) -> Self {
        // The names of offline peers come from the alerts about their expired ping metrics.
        let expired = alerts
            .iter()
            .map(|alert| &alert.metric)
            .filter(|metric| metric.name == "ping");
        let names = ping_names(&pings.iter().chain(expired).cloned().collect::<Vec<_>>());

        let mut peers = Self {
            rows: BTreeMap::new(),
            names,
        };
        for ping in pings {
            let Some(peer) = ping.peer else { continue };
            let row = PeerRow {
                name: peers.name(&peer),
                is_online: true,
                seen_at: Time::from_unix_nanos(ping.received_at),
                ..PeerRow::default()
            };
            peers.rows.insert(peer.to_string(), row);
        }

        peers
    }

    fn name(&self, peer: &PeerId) -> String {
        self.names
            .get(peer)
            .cloned()
            .unwrap_or_else(|| peer.to_string())
    }

    /// Passes the weight of each metric to `set`, with the row of its peer.
    fn set_weights(&mut self, metrics: Option<Vec<Metric>>, set: fn(&mut PeerRow, u64)) {
        for metric in metrics.unwrap_or_default() {
            if let Some(peer) = metric.peer
                && let Some(row) = self.rows.get_mut(&peer.to_string())
            {
                set(row, metric.weight.unsigned_abs());
            }
        }
    }

    /// Adds what the health summary says about a member, including those of `problems` that concern
    /// it.
    fn add_member(&mut self, member: &HealthPeer, problems: &[HealthProblem]) {
        let name = if member.name.is_empty() {
            self.name(&member.id)
        } else {
            member.name.clone()
        };
        let row = self.rows.entry(member.id.to_string()).or_default();
        row.name = name;
        row.is_online = member.online;
        row.is_drained = member.drained;
        row.is_daemon_down = member.daemon_up == Some(false);

        if let Some(build) = &member.build {
            row.details.push(format!("Version: {build}"));
        }
        if let Some(pins) = member.pins {
            row.details.push(format!("Allocated pins: {pins}"));
        }
        if let Some((used, total)) = member.used_bytes.zip(member.total_bytes) {
            row.details.push(format!(
                "Storage: {} of {} used",
                size::bytes(used),
                size::bytes(total)
            ));
        }

        let own = problems
            .iter()
            .filter(|problem| problem.peer == Some(member.id));
        row.details.extend(own.flat_map(health::details));
    }

    /// Describes an alert. If a ping has expired and its peer has no row, adds one as offline.
    fn add_alert(&mut self, alert: &Alert, now: Time) -> String {
        let metric = &alert.metric;
        let name = metric.peer.map(|peer| self.name(&peer)).unwrap_or_default();
        let since = relative(now, alert.triggered_at);
        let problem = format!("The {} metric of {name} expired {since}.", metric.name);

        if let (Some(peer), "ping") = (metric.peer, metric.name.as_str()) {
            let offline = PeerRow {
                name,
                seen_at: Time::from_unix_nanos(metric.received_at),
                ..PeerRow::default()
            };
            self.rows.entry(peer.to_string()).or_insert(offline);
        }
        problem
    }
}

/// The columns by which the peer table can be sorted.
const SORT_COLUMNS: [&str; 5] = ["name", "queue", "errors", "free", "seen"];

/// A page with details, which replaces the lists.
#[derive(Debug)]
enum Page {
    /// The peer with this ID.
    Peer(String),
    /// A problem as it was when it was opened.
    Problem(Vec<String>),
}

/// The dashboard settings that the user changes with keys.
#[derive(Debug, Default)]
struct Controls {
    order: usize,
    filter: String,
    is_typing: bool,
    is_paused: bool,
    /// The index of the selected row. The problems follow the peers.
    selected: usize,
    opened: Option<Page>,
}

impl Controls {
    /// Handles a key press. Returns `false` if the key exits `top`.
    fn on_key(&mut self, code: KeyCode, has_control: bool, sample: &Sample) -> bool {
        let peers = self.sorted(&sample.peers);
        let last = (peers.len() + sample.problems.len()).saturating_sub(1);
        self.selected = self.selected.min(last);

        match code {
            KeyCode::Char('c' | 'd') if has_control => return false,
            KeyCode::Enter | KeyCode::Esc if self.is_typing => self.is_typing = false,
            KeyCode::Backspace if self.is_typing => drop(self.filter.pop()),
            KeyCode::Char(c) if self.is_typing => self.filter.push(c),
            KeyCode::Esc | KeyCode::Enter if self.opened.is_some() => self.opened = None,
            KeyCode::Char('q') | KeyCode::Esc => return false,
            KeyCode::Down | KeyCode::Char('j') => self.selected = (self.selected + 1).min(last),
            KeyCode::Up | KeyCode::Char('k') => self.selected = self.selected.saturating_sub(1),
            KeyCode::Tab => {
                self.selected = if self.selected < peers.len() {
                    peers.len().min(last)
                } else {
                    0
                }
            }
            KeyCode::Enter => {
                self.opened = match self.selected.checked_sub(peers.len()) {
                    None => Some(Page::Peer(peers[self.selected].id.clone())),
                    Some(at) => sample.problems.get(at).cloned().map(Page::Problem),
                };
            }
            KeyCode::Char('s') => self.order = (self.order + 1) % SORT_COLUMNS.len(),
            KeyCode::Char('/') => {
                self.filter.clear();
                self.is_typing = true;
            }
            KeyCode::Char(' ') => self.is_paused = !self.is_paused,
            _ => {}
        }
        true
    }

    fn sorted<'a>(&self, peers: &'a [PeerRow]) -> Vec<&'a PeerRow> {
        let mut shown: Vec<&PeerRow> = peers
            .iter()
            .filter(|peer| {
                peer.name
                    .to_lowercase()
                    .contains(&self.filter.to_lowercase())
            })
            .collect();

        shown.sort_by(|a, b| match SORT_COLUMNS[self.order] {
            "queue" => b.queue.cmp(&a.queue),
            "errors" => b.errors.cmp(&a.errors),
            "free" => a.free.cmp(&b.free),
            "seen" => a.seen_at.unix_nanos().cmp(&b.seen_at.unix_nanos()),
            _ => a.name.cmp(&b.name),
        });
        shown
    }
}

/// A guard that restores the terminal when it is dropped.
struct TerminalGuard;

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// Runs the `top` command until the user exits it.
pub(crate) async fn run(client: RestClient, screen: &Screen) -> CommandResult {
    if !screen.is_full_terminal() || !std::io::stdin().is_terminal() {
        return Err(CommandError::Message(
            "top needs a terminal; in a script, use health summary, peers or errors".into(),
        ));
    }

    let (tx, rx) = watch::channel(Sample::default());
    let mut poller = JoinSet::new();
    poller.spawn(async move {
        loop {
            match sample(&client).await {
                Ok(sample) => drop(tx.send_replace(sample)),
                // If a poll of the cluster fails, keep showing the last successful result together
                // with the error.
                Err(error) => tx.send_modify(|sample| {
                    sample.health = HealthState::Unknown;
                    sample.failure = Some(crate::shell::error::describe_call_error(&error));
                }),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });

    let mut terminal =
        ratatui::try_init().map_err(|error| CommandError::Message(format!("top: {error}")))?;
    let _guard = TerminalGuard;

    let mut controls = Controls::default();
    let mut shown = Sample::default();
    loop {
        if !controls.is_paused {
            shown = rx.borrow().clone();
        }
        let drawn = terminal.draw(|frame| draw(frame, &shown, &controls, screen.colour));
        drawn.map_err(|error| CommandError::Message(format!("top: {error}")))?;

        // Waiting for a key blocks this thread, but the task that polls the cluster continues on
        // the runtime's worker threads.
        let key =
            event::poll(KEY_TIMEOUT).and_then(|has_event| has_event.then(event::read).transpose());
        match key.map_err(|error| CommandError::Message(format!("top: {error}")))? {
            Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                let has_control = key.modifiers.contains(KeyModifiers::CONTROL);
                if !controls.on_key(key.code, has_control, &shown) {
                    return Ok(());
                }
            }
            _ => tokio::task::yield_now().await,
        }
    }
}

fn draw(frame: &mut Frame<'_>, sample: &Sample, controls: &Controls, colour: bool) {
    let areas = Layout::vertical([
        Constraint::Length(2),
        Constraint::Fill(1),
        Constraint::Length(1),
    ]);
    let [top, body, bottom] = areas.areas(frame.area());

    let head = vec![
        health_line(sample, controls.is_paused, colour),
        pins_line(sample, colour),
    ];
    frame.render_widget(Paragraph::new(head), top);

    let keys = if let Some(page) = &controls.opened {
        let lines: Vec<_> = page_lines(page, sample)
            .iter()
            .map(|line| Line::raw(clean(line).into_owned()))
            .collect();
        frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), body);
        "Esc back  q quit".to_owned()
    } else {
        draw_lists(frame, body, sample, controls, colour);
        list_keys(controls)
    };
    frame.render_widget(Line::styled(keys, Tone::Faint.style(colour)), bottom);
}

/// Returns the line with the health, the number of peers, the traffic and the state of the polling.
fn health_line(sample: &Sample, is_paused: bool, colour: bool) -> Line<'static> {
    let tone = match sample.health {
        HealthState::Healthy => Tone::Good,
        HealthState::DataUnavailable => Tone::Bad,
        HealthState::Degraded | HealthState::Unknown => Tone::Waiting,
    };
    let health = Span::styled(format!("Health: {}", sample.health), tone.style(colour));

    let n_online = sample.peers.iter().filter(|peer| peer.is_online).count();
    let mut numbers = format!(" · {n_online} of {} peers", sample.peers.len());
    if let Some((down, up)) = sample.rates {
        let rate = |rate: f64| size::bytes(rate.max(0.0) as u64);
        numbers.push_str(&format!(
            " · this peer {}/s in, {}/s out",
            rate(down),
            rate(up)
        ));
    }

    let state = if let Some(failure) = &sample.failure {
        Span::styled(format!(" · {}", clean(failure)), Tone::Bad.style(colour))
    } else if is_paused {
        Span::styled(" · paused", Tone::Waiting.style(colour))
    } else if sample.at.is_zero() {
        Span::raw(" · …")
    } else {
        Span::raw("")
    };

    Line::from(vec![health, Span::raw(numbers), state])
}

/// Returns the line with the number of pins, and the number of unfinished operations by status.
fn pins_line(sample: &Sample, colour: bool) -> Line<'static> {
    let mut spans = vec![Span::raw(match &sample.summary {
        Some(summary) => format!("{} pins", summary.pins),
        None => "… pins".to_owned(),
    })];

    for (state, n) in &sample.states {
        let tone = TrackerStatus::all()
            .find(|known| known.name() == Some(state))
            .map_or(Tone::Plain, Tone::of);
        spans.push(Span::raw(" · "));
        spans.push(Span::styled(format!("{n} {state}"), tone.style(colour)));
    }
    Line::from(spans)
}

/// Draws the table of peers and, below it, the list of problems.
fn draw_lists(
    frame: &mut Frame<'_>,
    body: Rect,
    sample: &Sample,
    controls: &Controls,
    colour: bool,
) {
    let shown = controls.sorted(&sample.peers);
    let n_peers = shown.len();

    // The peers get the rows that they need, as long as that leaves up to half of the screen for
    // the problems.
    let height = usize::from(body.height);
    let reserved = (sample.problems.len().max(1) + 1).min(height / 2);
    let n_rows = u16::try_from((n_peers + 2).min(height - reserved)).unwrap_or(0);
    let [middle, below] =
        Layout::vertical([Constraint::Length(n_rows), Constraint::Fill(1)]).areas(body);

    let selected = controls
        .selected
        .min((n_peers + sample.problems.len()).saturating_sub(1));
    let bold = Style::default().add_modifier(Modifier::BOLD);
    let reversed = Style::default().add_modifier(Modifier::REVERSED);

    let table = peer_table(&shown, sample.at, colour)
        .header(Row::new(["PEER", "STATE", "QUEUE", "ERRORS", "FREE", "SEEN"]).style(bold))
        .row_highlight_style(reversed);
    let mut state = TableState::default().with_selected((selected < n_peers).then_some(selected));
    frame.render_stateful_widget(table, middle, &mut state);

    let rows = sample
        .problems
        .iter()
        .filter_map(|lines| lines.first())
        .map(|line| Row::new([clean(line).into_owned()]));
    let heading = Row::new([format!("PROBLEMS ({})", sample.problems.len())]).style(bold);
    let table = Table::new(rows, [Constraint::Fill(1)])
        .header(heading)
        .row_highlight_style(reversed);
    let mut state = TableState::default().with_selected(selected.checked_sub(n_peers));
    frame.render_stateful_widget(table, below, &mut state);
}

/// Returns the rows and the column widths of the peer table.
fn peer_table(shown: &[&PeerRow], now: Time, colour: bool) -> Table<'static> {
    let widest = shown
        .iter()
        .map(|peer| width(&clean(&peer.name)))
        .max()
        .unwrap_or(0);
    let widest = u16::try_from(widest + 1).unwrap_or(u16::MAX);
    let state_width = shown
        .iter()
        .map(|peer| peer.state().0.len())
        .fold(9, usize::max);

    let rows = shown.iter().map(|peer| {
        let (state, tone) = peer.state();
        let errors = if peer.errors > 0 {
            Tone::Bad
        } else {
            Tone::Plain
        };

        Row::new(vec![
            Span::raw(clean(&peer.name).into_owned()),
            Span::styled(state, tone.style(colour)),
            Span::raw(peer.queue.to_string()),
            Span::styled(peer.errors.to_string(), errors.style(colour)),
            Span::raw(peer.free.map_or("…".to_owned(), size::bytes)),
            Span::raw(if peer.seen_at.is_zero() {
                "…".to_owned()
            } else {
                relative(now, peer.seen_at)
            }),
        ])
    });

    let columns = [
        Constraint::Max(widest.clamp(4, 52)),
        Constraint::Length(u16::try_from(state_width).unwrap_or(u16::MAX)),
        Constraint::Length(7),
        Constraint::Length(7),
        Constraint::Length(10),
        Constraint::Length(10),
    ];
    Table::new(rows, columns)
}

/// Returns the bottom line of the lists: the keys, or the filter while it is being typed.
fn list_keys(controls: &Controls) -> String {
    if controls.is_typing {
        return format!("/{}", clean(&controls.filter));
    }

    let filter = if controls.filter.is_empty() {
        String::new()
    } else {
        format!(" ({})", clean(&controls.filter))
    };
    format!(
        "q quit  ↑↓ select  Enter open  s sort: {}  / filter{filter}  Space pause",
        SORT_COLUMNS[controls.order]
    )
}

/// Returns the lines of a page with details.
fn page_lines(page: &Page, sample: &Sample) -> Vec<String> {
    let id = match page {
        Page::Problem(lines) => return lines.clone(),
        Page::Peer(id) => id,
    };

    let Some(peer) = sample.peers.iter().find(|peer| peer.id == *id) else {
        return vec![format!("{id} is no longer a member.")];
    };

    let mut lines = vec![
        format!("Peer: {}", peer.name),
        format!("ID: {id}"),
        format!("State: {}", peer.state().0),
        format!("Queued pins: {}", peer.queue),
        format!("Failed pins: {}", peer.errors),
    ];
    lines.extend_from_slice(&peer.details);
    lines
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn cluster() -> Sample {
        let peer = |name: &str, is_online| PeerRow {
            name: name.into(),
            id: name.into(),
            is_online,
            ..PeerRow::default()
        };
        Sample {
            at: Time::from_unix(1000, 0),
            peers: vec![peer("alpha", true), peer("beta\x1b[2J", false)],
            health: HealthState::Degraded,
            problems: vec![vec![
                "warning: A disk is full.".into(),
                "  Next: rebalance".into(),
            ]],
            ..Sample::default()
        }
    }

    /// Presses the keys and returns the screen.
    fn drawn(controls: &mut Controls, keys: &[KeyCode]) -> String {
        let sample = cluster();
        assert!(keys.iter().all(|key| controls.on_key(*key, false, &sample)));
        let mut terminal = Terminal::new(TestBackend::new(80, 12)).unwrap();
        terminal
            .draw(|frame| draw(frame, &sample, controls, true))
            .unwrap();
        let buffer = terminal.backend().buffer();
        let line = |y| {
            (0..80)
                .map(|x| buffer[(x, y)].symbol())
                .collect::<String>()
                .trim_end()
                .to_owned()
        };
        (0..12).map(line).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn peers_and_problems_can_be_selected_and_opened() {
        let mut controls = Controls::default();
        let text = drawn(&mut controls, &[]);
        for expected in [
            "Health: degraded · 1 of 2 peers",
            r"beta\u{1b}[2J",
            "A disk is full.",
        ] {
            assert!(text.contains(expected), "{text}");
        }
        assert!(drawn(&mut controls, &[KeyCode::Down, KeyCode::Enter]).contains("State: offline"));
        let keys = [KeyCode::Esc, KeyCode::Tab, KeyCode::Down, KeyCode::Enter];
        assert!(drawn(&mut controls, &keys).contains("Next: rebalance"));
    }

    #[test]
    fn keys_sort_filter_pause_and_exit() {
        let mut controls = Controls::default();
        drawn(
            &mut controls,
            &['s', 's', '/', 'b', 'e', 'q'].map(KeyCode::Char),
        );
        assert_eq!(
            (SORT_COLUMNS[controls.order], controls.filter.as_str()),
            ("errors", "beq")
        );
        let text = drawn(
            &mut controls,
            &[KeyCode::Backspace, KeyCode::Enter, KeyCode::Char(' ')],
        );
        assert!(
            !text.contains("alpha") && text.contains("filter (be)") && text.contains("paused"),
            "{text}"
        );
        assert!(!controls.on_key(KeyCode::Char('q'), false, &cluster()));
        assert!(!controls.on_key(KeyCode::Char('c'), true, &cluster()));
    }
}
