//! The `health summary` command, and the hint of `status` about unavailable pins.

use std::time::Duration;

use args::exit;
use cluster_client::{self as client, RestClient};
use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::values::format_duration;
use cluster_types::{HealthReport, HealthState, HealthSummary, ProblemKind, Severity};
use tokio::time::{sleep, timeout};

use super::headlines;
use crate::cluster::space::usable_space;
use crate::escape::clean;
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// How long the peer may take at most. A check that hangs would alert nobody.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the summary is requested again while its state is unknown, as it is at first for a
/// large pinset.
const MAX_RETRIES: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// How long a command waits for the figures of a hint before it omits that.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the `health summary` command. The exit code tells the state.
pub(crate) async fn summary(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let mut report = read_report(&request.client).await?;
    for _ in 0..MAX_RETRIES {
        if report.health.state != HealthState::Unknown {
            break;
        }
        sleep(RETRY_PAUSE).await;
        report = read_report(&request.client).await?;
    }

    if output.is_for_person() {
        show_to_person(&request.client, &report, output).await?;
    } else {
        report.headlines.clear();
        output.show(&report)?;
    }
    let health = report.health;

    let code = match health.state {
        HealthState::Healthy => return Ok(()),
        HealthState::DataUnavailable => 4,
        HealthState::Degraded => 5,
        HealthState::Unknown => 6,
    };
    let line = if output.view().is_some() {
        String::new()
    } else {
        format!("cluster health: {}", health.state)
    };
    Err(Failure::Line(exit::Failure { line, code }))
}

/// Prints the summary with the space that files can use, and with one line for each cause.
async fn show_to_person(
    client: &RestClient,
    report: &HealthReport,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let health = &report.health;
    let mut first = state_line(health);
    if let Ok(Ok(capacity)) = timeout(HINT_TIMEOUT, client.capacity(None)).await
        && capacity.peers > 0
    {
        first.push_str(&format!(" | Free: {}", usable_space(&capacity, output)));
    }

    let mut lines = vec![first];
    lines.extend(headlines::lines(client, report).await);
    lines.extend(
        health
            .notes
            .iter()
            .map(|note| format!("incomplete: {}", clean(note))),
    );
    lines.extend(archive_line(report, Time::now()));
    output.raw(&(lines.join("\n") + "\n"))
}

fn state_line(health: &HealthSummary) -> String {
    let n_online = health.peers.iter().filter(|peer| peer.online).count();
    let n_peers = health.peers.len();
    let line = format!(
        "Health: {} | Peers online: {n_online} of {n_peers}",
        health.state
    );
    match health.pins {
        Some(pins) => format!("{line} | Pins: {pins}"),
        None => line,
    }
}

fn archive_line(report: &HealthReport, now: Time) -> Option<String> {
    let age = now.unix().saturating_sub(report.archived_at?.unix());
    let age = format_duration(u64::try_from(age).unwrap_or(0));
    Some(format!("Last good archive run: {age} ago"))
}

/// Says below a list of files that some of them lack copies, if the health summary shows that.
pub(crate) async fn hint_at_missing_copies(client: &RestClient, output: &mut Output<'_>) {
    let Ok(Ok(health)) = timeout(HINT_TIMEOUT, client.health_summary()).await else {
        return;
    };

    let lacks_copies = health.problems.iter().any(|problem| {
        use ProblemKind::{PinsFetching, PinsUnavailable, PinsUnderReplicated};
        matches!(
            problem.kind,
            PinsFetching | PinsUnavailable | PinsUnderReplicated
        ) && problem.severity != Severity::Info
    });
    if lacks_copies {
        output.note("Some files lack copies. \"audit\" lists them.");
    }
}

async fn read_report(client: &RestClient) -> client::Result<HealthReport> {
    let report = client.health_headlines();
    let silence = client::Error::unanswered(format!(
        "the peer has not responded for {REPORT_TIMEOUT:?}, so the health is unknown; check \
             its machine, or ask another peer with --host"
    ));
    timeout(REPORT_TIMEOUT, report).await.map_err(|_| silence)?
}

/// Warns on standard error if pins are unavailable, because a status filter cannot match a replica
/// on an offline peer. Prints nothing if the peer has no health summary.
pub(crate) async fn hint_at_unavailable_pins(request: &Request<'_>, output: &mut Output<'_>) {
    let has_matches = output.has_items();
    if let Some(message) = unavailable_pins_message(&request.client, has_matches).await {
        let advice =
            "The filter may hide such pins. Run \"ipfs-cluster-ctl health summary\" for details.";
        output.note(&format!("{message} {advice}"));
    }
}

/// Returns the health summary's message about unavailable pins, if a status filter may have hidden
/// them.
pub async fn unavailable_pins_message(client: &RestClient, has_matches: bool) -> Option<String> {
    let health = timeout(HINT_TIMEOUT, client.health_summary())
        .await
        .ok()?
        .ok()?;

    let has_outage = health
        .peers
        .iter()
        .any(|peer| !peer.online || peer.daemon_up == Some(false));
    if has_matches && !has_outage {
        return None;
    }

    let problem = health
        .problems
        .into_iter()
        .find(|problem| problem.kind == ProblemKind::PinsUnavailable)?;
    Some(problem.message)
}

impl Text for HealthSummary {
    fn text(&self, _: Time, out: &mut Lines) {
        out.push(state_line(self));
        if let (Some(used), Some(total)) = (self.used_bytes, self.total_bytes) {
            put!(
                out,
                " | Used: {} of {}",
                size::bytes(used),
                size::bytes(total)
            );
        }
        out.end_line();

        for problem in &self.problems {
            put_line!(out, "  > {}: {}", problem.severity, problem.message);
            for cid in &problem.examples {
                put_line!(out, "    - {cid}");
            }
            put_line!(out, "    Next: {}", problem.command);
        }
        for note in &self.notes {
            put_line!(out, "  > incomplete: {note}");
        }
    }
}

impl Text for HealthReport {
    fn text(&self, now: Time, out: &mut Lines) {
        self.health.text(now, out);
        if let Some(line) = archive_line(self, now) {
            out.line(line);
        }
    }
}
