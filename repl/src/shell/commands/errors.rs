//! The `errors` command: shows health problems, groups failed pins by cause and retries them.

use std::collections::{BTreeMap, BTreeSet};

use args::table::Run;
use cluster_client::{RestClient, status_filter};
use cluster_types::api::failure::{FAILED, without_details};
use cluster_types::api::phrases::INCOMPLETE_LIST;
use cluster_types::text::counted;
use cluster_types::text::one_line;
use cluster_types::{Cid, HealthState, TrackerStatus};
use ctl::answer::{Answer, Cell, Rows, Sink as _};
use ctl::cluster::headlines;
use ctl::escape::{clean, quote};
use ctl::render::view::{excerpt, relative};
use futures::{StreamExt as _, stream};

use crate::shell::catalog::DRY_RUN;
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::guard::Confirmer;
use crate::shell::health;
use crate::shell::host::Host;
use crate::shell::pipe::Pipe;

/// Maximum number of distinct error causes. Errors with further causes are counted under "other
/// causes".
const MAX_GROUPS: usize = 200;

/// Maximum number of CIDs stored for `errors retry`. Each takes about 100 bytes.
const MAX_STORED_CIDS: usize = 100_000;

/// Maximum number of concurrent recover requests.
const MAX_CONCURRENT_RETRIES: usize = 16;

/// The pins that failed on one peer with the same status and cause.
#[derive(Debug, Clone, Default)]
pub(crate) struct ErrorGroup {
    peer: String,
    status: TrackerStatus,
    cause: String,
    n_pins: u64,
    cids: Vec<Cid>,
}

/// Runs the `errors` command. `groups` stores the numbered error groups last shown, so that
/// `errors retry N` can find group `N`.
pub(crate) async fn run(
    host: &mut Host,
    groups: &mut Vec<ErrorGroup>,
    confirmer: Confirmer<'_>,
    run: &Run,
    args: &[&str],
    pipe: &mut Pipe,
) -> CommandResult {
    match args {
        [] => {
            let completeness;
            (*groups, completeness) = fetch_groups(host).await?;
            let has_no_failures = groups.is_empty() && completeness.is_ok();
            if has_no_failures || !groups.is_empty() {
                show(groups, pipe)?;
            }
            report_health(host, has_no_failures, pipe).await;
            completeness
        }
        ["retry", which @ ..] if which.len() < 2 => {
            let which = which.first().copied();
            let is_dry_run = run.flags.bool(DRY_RUN);
            let mut completeness = Ok(());
            if groups.is_empty() || which.is_none() {
                (*groups, completeness) = fetch_groups(host).await?;
            }
            retry(host, groups, confirmer, which, is_dry_run, pipe).await?;
            completeness
        }
        _ => Err(CommandError::Usage("usage: errors [retry [N]]".into())),
    }
}

/// Fetches all failed pins and returns them in groups, largest group first. Also returns the error
/// if a peer has not listed its pins, which must not hide those of the others.
async fn fetch_groups(host: &mut Host) -> Result<(Vec<ErrorGroup>, CommandResult), CommandError> {
    let client = host.client.clone();
    let mut groups: BTreeMap<(String, u64, String), ErrorGroup> = BTreeMap::new();
    let mut n_stored = 0;
    let mut completeness = Ok(());

    let mut items = client.status_all(&status_filter(FAILED), false);
    while let Some(item) = items.next().await {
        let info = match item {
            Err(cause) if cause.message.contains(INCOMPLETE_LIST) => {
                completeness = Err(cause.into());
                break;
            }
            item => host.track(item)?,
        };
        for (id, short) in info
            .peer_map
            .iter()
            .filter(|(_, short)| short.status.0 & FAILED.0 != 0)
        {
            let peer = if short.peername.is_empty() {
                id
            } else {
                &short.peername
            };
            let mut key = (peer.clone(), short.status.0, without_details(&short.error));
            if groups.len() >= MAX_GROUPS && !groups.contains_key(&key) {
                key.2 = "other causes".to_owned();
            }

            let group = groups
                .entry(key)
                .or_insert_with_key(|(peer, status, cause)| ErrorGroup {
                    peer: peer.clone(),
                    status: TrackerStatus(*status),
                    cause: cause.clone(),
                    ..ErrorGroup::default()
                });
            group.n_pins += 1;
            if let Some(cid) = info.cid
                && n_stored < MAX_STORED_CIDS
            {
                group.cids.push(cid);
                n_stored += 1;
            }
        }
    }

    let mut groups: Vec<ErrorGroup> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.n_pins));
    Ok((groups, completeness))
}

fn show(groups: &[ErrorGroup], pipe: &mut Pipe) -> CommandResult {
    for (at, group) in groups.iter().enumerate() {
        let rows = Rows::one(
            &["group", "pins", "peer", "state", "error"],
            vec![
                Cell::number(at + 1),
                Cell::number(group.n_pins),
                Cell::text(&group.peer),
                Cell::State(group.status),
                Cell::error(&group.cause),
            ],
        );

        let peer = one_line(&group.peer);
        let cause = one_line(&group.cause);
        let text = format!("{} | {peer} | {} | {cause}\n", group.n_pins, group.status);
        let json = serde_json::json!({
            "group": at + 1,
            "pins": group.n_pins,
            "peer": group.peer,
            "status": group.status.to_string(),
            "error": group.cause,
        });

        if !pipe.take(Answer {
            rows: Some(rows),
            text,
            json: json.to_string(),
        }) {
            return Err(CommandError::OutputClosed);
        }
    }

    if !groups.is_empty() {
        pipe.note("To retry a group: errors retry N. To inspect a pin: why CID.");
    }
    Ok(())
}

/// Prints the problems of the health summary. If other programs or stages read the output, they go
/// to standard error.
async fn report_health(host: &Host, has_no_groups: bool, pipe: &mut Pipe) {
    let report = match health::diagnose(&host.client).await {
        Ok(report) => report,
        Err(cause) => return report_without_summary(host, &cause, pipe).await,
    };

    let summary = &report.health;
    let is_healthy = summary.state == HealthState::Healthy;
    let mut lines = Vec::new();
    if !is_healthy {
        lines.push(format!("Health: {}", summary.state));
    }
    if pipe.is_terminal_table() {
        lines.extend(headlines::lines(&host.client, &report).await);
    } else {
        lines.extend(summary.problems.iter().flat_map(health::details));
    }
    lines.extend(summary.notes.iter().map(|note| clean(note).into_owned()));

    let is_output = !is_healthy && pipe.accepts_reports() && !pipe.has_stages();
    for line in &lines {
        if is_output {
            pipe.print_line(line);
        } else {
            pipe.warn(line);
        }
    }

    if is_healthy && has_no_groups {
        pipe.note("nothing has failed");
    }
}

/// Says what could not be checked, and reports the offline peers and dead daemons that any peer can
/// name.
async fn report_without_summary(host: &Host, cause: &str, pipe: &mut Pipe) {
    pipe.warn(&format!("Health is unknown: {}.", clean(cause)));
    pipe.warn("Replicas, disk space and quorum could not be checked. To check replicas: audit");

    let client = &host.client;
    let mut members = client.peers();
    while let Some(Ok(id)) = members.next().await {
        if id.error.is_empty() && !id.ipfs.error.is_empty() {
            pipe.warn(&format!(
                "The IPFS daemon of {} is offline. For details: peers",
                clean(&id.peername)
            ));
        }
    }

    let (pings, alerts) = tokio::join!(client.metrics("ping"), client.alerts());
    let pings = pings.ok().flatten().unwrap_or_default();
    let mut reported = BTreeSet::new();
    for alert in alerts.ok().flatten().unwrap_or_default() {
        let (Some(peer), "ping") = (alert.metric.peer, alert.metric.name.as_str()) else {
            continue;
        };
        let is_back = pings.iter().any(|ping| ping.peer == Some(peer));
        if is_back || !reported.insert(peer) {
            continue;
        }

        let name = pipe.view().peer(&peer);
        let since = relative(pipe.view().now, alert.triggered_at);
        let condition = quote(&format!("peer={name}"));
        pipe.warn(&format!(
            "{name} is offline (noticed {since}). To list its pins: pins where {condition}"
        ));
    }
}

/// Runs the `errors retry` command.
async fn retry(
    host: &mut Host,
    groups: &[ErrorGroup],
    confirmer: Confirmer<'_>,
    which: Option<&str>,
    is_dry_run: bool,
    pipe: &mut Pipe,
) -> CommandResult {
    let selected: Vec<&ErrorGroup> = match which {
        None => groups.iter().collect(),
        Some(number) => vec![numbered(groups, number)?],
    };

    let cids: BTreeSet<Cid> = selected
        .iter()
        .flat_map(|group| group.cids.iter().copied())
        .collect();
    if cids.is_empty() {
        pipe.note("There are no failed pins to retry.");
        return Ok(());
    }

    if is_dry_run {
        return print_requests(&host.client, cids, pipe).await;
    }

    if which.is_none() {
        confirmer.confirm(&format!("Retry {}", counted(cids.len(), "pin", "pins")))?;
    }
    recover_all(&host.client, cids, pipe).await
}

/// Returns the group with a number as `errors` shows it, which counts from 1.
fn numbered<'a>(groups: &'a [ErrorGroup], number: &str) -> Result<&'a ErrorGroup, CommandError> {
    let index = number.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
    index.and_then(|at| groups.get(at)).ok_or_else(|| {
        let number = excerpt(number, 40);
        CommandError::Usage(format!(
            "there is no group {number}; errors shows {}",
            groups.len()
        ))
    })
}

/// Prints the requests that would retry the pins, and sends none.
async fn print_requests(
    client: &RestClient,
    cids: BTreeSet<Cid>,
    pipe: &mut Pipe,
) -> CommandResult {
    let (client, dry_run) = client.rehearsing();
    for cid in cids {
        // In a dry run, the client records the recover request instead of sending it, so its
        // result is ignored.
        let _ = client.recover(cid, false).await;
        if !pipe.print_line(&dry_run.take().join("\n")) {
            return Err(CommandError::OutputClosed);
        }
    }
    Ok(())
}

/// Retries all the pins, and then fails with the last error, if there was one.
async fn recover_all(client: &RestClient, cids: BTreeSet<Cid>, pipe: &mut Pipe) -> CommandResult {
    let mut tried = stream::iter(cids)
        .map(|cid| {
            let client = client.clone();
            async move { client.recover(cid, false).await }
        })
        .buffer_unordered(MAX_CONCURRENT_RETRIES);

    let mut n_tried = 0;
    let mut failure = None;
    while let Some(result) = tried.next().await {
        match result {
            Ok(_) => n_tried += 1,
            Err(error) => failure = Some(error),
        }
    }

    pipe.print_line(&format!(
        "Retrying {}. To follow the progress: watch errors",
        counted(n_tried, "pin", "pins")
    ));
    failure.map_or(Ok(()), |error| Err(error.into()))
}
