//! The `top` command: a full-screen, live dashboard of the cluster.
//!
//! A background task polls the contacted peer every [`POLL_INTERVAL`], and the screen shows the latest result. The cost
//! does not grow with the pinset, because the statuses come from the trackers' tables of pending and failed operations.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use cluster_compat::client::{RestClient, status_filter};
use cluster_compat::go::size;
use cluster_compat::go::time::Time;
use cluster_compat::types::{PeerId, Summary, TrackerStatus};
use futures::StreamExt as _;
use ratatui::Frame;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::escape::clean;
use crate::render::view::{Tone, relative, width};
use crate::shell::cache::names;
use crate::shell::error::{CommandError, CommandResult};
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
}

/// The state of the cluster from one poll.
#[derive(Debug, Clone, Default)]
struct Sample {
    at: Time,
    peers: Vec<PeerRow>,
    summary: Option<Summary>,
    states: BTreeMap<String, u64>,
    rates: Option<(f64, f64)>,
    alerts: Vec<String>,
    failure: Option<String>,
}

async fn sample(client: &RestClient) -> Result<Sample, cluster_compat::client::Error> {
    let now = Time::now();
    let pings = client.metrics("ping").await?.unwrap_or_default();
    let (free, queues, alerts, summary, traffic) = tokio::join!(
        client.metrics("freespace"),
        client.metrics("pinqueue"),
        client.alerts(),
        client.summary(),
        client.bandwidth()
    );
    let alerts = alerts.ok().flatten().unwrap_or_default();
    // The names of offline peers come from the alerts about their expired ping metrics.
    let offline = alerts.iter().map(|alert| &alert.metric).filter(|metric| metric.name == "ping");
    let names = names(&pings.iter().chain(offline).cloned().collect::<Vec<_>>());
    let name = |peer: &PeerId| names.get(peer).cloned().unwrap_or_else(|| peer.to_string());
    let mut peers: BTreeMap<String, PeerRow> = BTreeMap::new();
    for ping in &pings {
        let Some(peer) = ping.peer else { continue };
        let seen_at = Time::from_unix_nanos(ping.received_at);
        let line = PeerRow { name: name(&peer), is_online: true, seen_at, ..PeerRow::default() };
        peers.insert(peer.to_string(), line);
    }
    let weights = |metrics: Result<Option<Vec<cluster_compat::types::Metric>>, _>| {
        let metrics = metrics.ok().flatten().unwrap_or_default().into_iter();
        metrics.filter_map(|metric| Some((metric.peer?.to_string(), metric.weight.unsigned_abs())))
    };
    for (peer, weight) in weights(free) {
        peers.entry(peer).and_modify(|line| line.free = Some(weight));
    }
    for (peer, weight) in weights(queues) {
        peers.entry(peer).and_modify(|line| line.queue = weight);
    }
    let mut lines = Vec::new();
    for alert in alerts.iter().take(MAX_ALERTS) {
        let peer = alert.metric.peer.map(|peer| name(&peer)).unwrap_or_default();
        lines.push(format!("{peer} lost {} {}", alert.metric.name, relative(now, alert.triggered_at)));
        if let (Some(id), "ping") = (alert.metric.peer, alert.metric.name.as_str()) {
            let seen_at = Time::from_unix_nanos(alert.metric.received_at);
            let offline = PeerRow { name: peer, seen_at, ..PeerRow::default() };
            peers.entry(id.to_string()).or_insert(offline);
        }
    }
    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    let unfinished = client.status_all(&status_filter(UNFINISHED), false).take(MAX_COUNTED);
    let mut unfinished = std::pin::pin!(unfinished);
    while let Some(Ok(info)) = unfinished.next().await {
        for (id, short) in info.peer_map.iter().filter(|(_, short)| short.status.0 & UNFINISHED.0 != 0) {
            *states.entry(short.status.to_string()).or_default() += 1;
            if short.status.0 & TrackerStatus::ERROR.0 != 0 {
                peers.entry(id.clone()).and_modify(|line| line.errors += 1);
            }
        }
    }
    let traffic = traffic
        .ok()
        .flatten()
        .map(|all| all.values().fold((0.0, 0.0), |(down, up), one| (down + one.rate_in, up + one.rate_out)));
    Ok(Sample {
        at: now,
        peers: peers.into_values().collect(),
        summary: summary.ok(),
        states,
        rates: traffic,
        alerts: lines,
        failure: None,
    })
}

/// The columns by which the peer table can be sorted.
const SORT_COLUMNS: [&str; 5] = ["name", "queue", "errors", "free", "seen"];

/// The dashboard settings that the user changes with keys.
#[derive(Debug, Default)]
struct Controls {
    order: usize,
    filter: String,
    is_typing: bool,
    is_paused: bool,
}

impl Controls {
    /// Handles a key press. Returns `false` if the key exits `top`.
    fn on_key(&mut self, code: KeyCode, has_control: bool) -> bool {
        match code {
            KeyCode::Char('c' | 'd') if has_control => return false,
            KeyCode::Enter | KeyCode::Esc if self.is_typing => self.is_typing = false,
            KeyCode::Backspace if self.is_typing => drop(self.filter.pop()),
            KeyCode::Char(c) if self.is_typing => self.filter.push(c),
            KeyCode::Char('q') | KeyCode::Esc => return false,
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
            .filter(|peer| peer.name.to_lowercase().contains(&self.filter.to_lowercase()))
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
            "top needs a terminal; health metrics and errors print the same figures".into(),
        ));
    }
    let (tx, rx) = watch::channel(Sample::default());
    let mut poller = JoinSet::new();
    poller.spawn(async move {
        loop {
            match sample(&client).await {
                Ok(sample) => drop(tx.send_replace(sample)),
                // If a poll of the cluster fails, keep showing the last successful result together with the error.
                Err(error) => tx.send_modify(|sample| {
                    sample.failure = Some(crate::shell::error::describe_call_error(&error))
                }),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    let mut terminal = ratatui::try_init().map_err(|error| CommandError::Message(format!("top: {error}")))?;
    let _guard = TerminalGuard;
    let mut controls = Controls::default();
    let mut shown = Sample::default();
    loop {
        if !controls.is_paused {
            shown = rx.borrow().clone();
        }
        let drawn = terminal.draw(|frame| draw(frame, &shown, &controls, screen.colour));
        drawn.map_err(|error| CommandError::Message(format!("top: {error}")))?;
        // Waiting for a key blocks this thread, but the task that polls the cluster continues on the runtime's worker
        // threads.
        let key = event::poll(KEY_TIMEOUT).and_then(|has_event| has_event.then(event::read).transpose());
        match key.map_err(|error| CommandError::Message(format!("top: {error}")))? {
            Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                if !controls.on_key(key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
                    return Ok(());
                }
            }
            _ => tokio::task::yield_now().await,
        }
    }
}

fn draw(frame: &mut Frame<'_>, sample: &Sample, controls: &Controls, colour: bool) {
    let paint = |tone: Tone| match tone {
        _ if !colour => Style::default(),
        Tone::Plain => Style::default(),
        Tone::Good => Style::default().fg(Color::Green),
        Tone::Waiting => Style::default().fg(Color::Yellow),
        Tone::Bad => Style::default().fg(Color::Red),
        Tone::Faint => Style::default().fg(Color::DarkGray),
    };
    let n_alerts = u16::try_from(sample.alerts.len().clamp(1, 5)).unwrap_or(1);
    let areas = Layout::vertical([
        Constraint::Length(2),
        Constraint::Min(3),
        Constraint::Length(n_alerts + 1),
        Constraint::Length(1),
    ]);
    let [top, middle, below, bottom] = areas.areas(frame.area());

    let mut pins = vec![Span::raw(match &sample.summary {
        Some(summary) => format!("{} pins", summary.pins),
        None => "… pins".to_owned(),
    })];
    for (state, n) in &sample.states {
        let tone =
            TrackerStatus::all().find(|known| known.name() == Some(state)).map_or(Tone::Plain, Tone::of);
        pins.push(Span::raw(" · "));
        pins.push(Span::styled(format!("{n} {state}"), paint(tone)));
    }
    let n_online = sample.peers.iter().filter(|peer| peer.is_online).count();
    let mut head = format!("{n_online} of {} peers", sample.peers.len());
    if let Some((down, up)) = sample.rates {
        let rate = |rate: f64| size::ibytes(rate.max(0.0) as u64);
        head.push_str(&format!(" · this peer {}/s in, {}/s out", rate(down), rate(up)));
    }
    let state = match (&sample.failure, controls.is_paused, sample.at.is_zero()) {
        (Some(failure), ..) => Span::styled(format!(" · {}", clean(failure)), paint(Tone::Bad)),
        (None, true, _) => Span::styled(" · stopped", paint(Tone::Waiting)),
        (None, false, true) => Span::raw(" · …"),
        (None, false, false) => Span::raw(""),
    };
    frame
        .render_widget(Paragraph::new(vec![Line::from(vec![Span::raw(head), state]), Line::from(pins)]), top);

    let shown = controls.sorted(&sample.peers);
    let widest = shown.iter().map(|peer| width(&clean(&peer.name))).max().unwrap_or(0);
    let widest = u16::try_from(widest + 1).unwrap_or(u16::MAX);
    let rows = shown.into_iter().map(|peer| {
        let (state, tone) = if peer.is_online { ("up", Tone::Good) } else { ("gone", Tone::Bad) };
        let errors = if peer.errors > 0 { Tone::Bad } else { Tone::Plain };
        Row::new(vec![
            Span::raw(clean(&peer.name).into_owned()),
            Span::styled(state, paint(tone)),
            Span::raw(peer.queue.to_string()),
            Span::styled(peer.errors.to_string(), paint(errors)),
            Span::raw(peer.free.map_or("…".to_owned(), size::ibytes)),
            Span::raw(relative(sample.at, peer.seen_at)),
        ])
    });
    let columns = [
        Constraint::Max(widest.clamp(4, 52)),
        Constraint::Length(6),
        Constraint::Length(8),
        Constraint::Length(8),
        Constraint::Length(10),
        Constraint::Length(10),
    ];
    let heading = ["PEER", "STATE", "QUEUE", "ERRORS", "FREE", "SEEN"];
    let heading = Row::new(heading).style(Style::default().add_modifier(Modifier::BOLD));
    frame.render_widget(Table::new(rows, columns).header(heading).column_spacing(1), middle);

    let mut alerts = vec![Line::raw("ALERTS")];
    alerts.extend(sample.alerts.iter().take(5).map(|line| Line::raw(clean(line).into_owned())));
    if sample.alerts.is_empty() {
        alerts.push(Line::styled("none", paint(Tone::Faint)));
    }
    frame.render_widget(Paragraph::new(alerts), below);

    let keys = if controls.is_typing {
        format!("/{}", clean(&controls.filter))
    } else {
        let filter = if controls.filter.is_empty() {
            String::new()
        } else {
            format!(" ({})", clean(&controls.filter))
        };
        format!("s sort: {}   / filter{filter}   space stop   q leave", SORT_COLUMNS[controls.order])
    };
    frame.render_widget(Line::styled(keys, paint(Tone::Faint)), bottom);
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn peer(name: &str, errors: u64) -> PeerRow {
        let seen_at = Time::from_unix(990, 0);
        PeerRow { name: name.into(), is_online: errors == 0, errors, free: Some(1 << 30), queue: 2, seen_at }
    }

    fn drawn(controls: &Controls) -> String {
        let sample = Sample {
            at: Time::from_unix(1000, 0),
            peers: vec![peer("alpha", 0), peer("beta\x1b[2J", 3)],
            summary: Some(Summary { pins: 12, ..Summary::default() }),
            states: [("pin_error".to_owned(), 3)].into(),
            alerts: vec!["beta lost ping 3 m ago".into()],
            ..Sample::default()
        };
        let mut terminal = Terminal::new(TestBackend::new(60, 10)).unwrap();
        terminal.draw(|frame| draw(frame, &sample, controls, true)).unwrap();
        let buffer = terminal.backend().buffer();
        let line = |y| (0..60).map(|x| buffer[(x, y)].symbol()).collect::<String>().trim_end().to_owned();
        (0..10).map(line).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn peers_pins_and_alerts_are_on_one_screen() {
        let expected = "\
1 of 2 peers
12 pins · 3 pin_error
PEER          STATE  QUEUE    ERRORS   FREE       SEEN
alpha         up     2        0        1.0 GiB    10 s ago
beta\\u{1b}[2J gone   2        3        1.0 GiB    10 s ago


ALERTS
beta lost ping 3 m ago
s sort: name   / filter   space stop   q leave";
        assert_eq!(drawn(&Controls::default()), expected);
    }

    #[test]
    fn keys_sort_filter_pause_and_exit() {
        let mut controls = Controls::default();
        for c in ['s', 's', '/', 'b', 'e', 'q'] {
            assert!(controls.on_key(KeyCode::Char(c), false));
        }
        assert_eq!((SORT_COLUMNS[controls.order], controls.filter.as_str()), ("errors", "beq"));
        controls.on_key(KeyCode::Backspace, false);
        controls.on_key(KeyCode::Enter, false);
        assert!(!drawn(&controls).contains("alpha") && drawn(&controls).contains("filter (be)"));
        controls.on_key(KeyCode::Char(' '), false);
        assert!(controls.is_paused);
        assert!(!controls.on_key(KeyCode::Char('q'), false) && !controls.on_key(KeyCode::Char('c'), true));
    }
}
