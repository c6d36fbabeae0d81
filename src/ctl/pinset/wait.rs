//! Implements `--wait`. On a terminal, a progress line shows how many peers have finished and how
//! far the others are.

use std::convert::Infallible;
use std::time::Duration;

use cluster_api::{is_no_space, no_space_message};
use cluster_client::{RestClient, Wait, WaitError};
use cluster_types::{FetchPercentage, GlobalPinInfo, TrackerStatus};
use indicatif::{ProgressBar, ProgressStyle};

use super::private;
use crate::answer::essence;
use crate::lookup::peer_names::label;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Redraw interval of the progress line.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum number of unfinished or failed peers that the output of `--wait` lists by name.
const MAX_SHOWN: usize = 3;

/// Waits until enough peers report the target status for a pin.
pub(crate) async fn wait(
    request: &Request<'_>,
    output: &mut Output<'_>,
    wait: Wait,
) -> Result<GlobalPinInfo, Failure> {
    let client = &request.client;
    if !output.wants_progress() {
        return wait_quietly(client, wait).await;
    }

    let style = ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}");
    let bar = ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    bar.enable_steady_tick(REDRAW_INTERVAL);
    output.show_progress(&bar);

    let waited = tokio::select! {
        waited = wait_quietly(client, wait) => waited,
        never = update_progress(client, &wait, &bar) => match never {},
    };
    bar.finish_and_clear();
    waited
}

/// Waits without a progress line. If the pin fails, the error has the reasons of the peers.
pub(crate) async fn wait_quietly(
    client: &RestClient,
    wait: Wait,
) -> Result<GlobalPinInfo, Failure> {
    match client.wait(wait).await {
        // An untrusted peer cannot ask the others, so its status is only about itself.
        Ok(_) if client.has_untrusted_writes() => Err(Failure::new(
            "waiting for pin status",
            format!("{} is {} only on this peer", wait.cid, wait.target),
        )),
        Ok(status) => Ok(status),
        Err(error @ WaitError::Failed(_)) => Err(with_peer_errors(client, &wait, error).await),
        Err(error) => Err(error.into()),
    }
}

/// Updates the progress line with each peer's state until the future is dropped.
async fn update_progress(client: &RestClient, wait: &Wait, bar: &ProgressBar) -> Infallible {
    let mut may_explain = wait.target == TrackerStatus::PINNED;
    loop {
        let is_late = bar.elapsed() >= private::EXPLAIN_AFTER;
        if may_explain && is_late && private::is_out_of_reach(client, wait.cid).await {
            bar.println(private::ADVICE);
        }
        may_explain &= !is_late;

        // Ignore a failed status request here, because the task that waits for the pin reports the
        // same error.
        if let Ok(status) = client.status(wait.cid, false).await {
            let fetching = client.fetch_percentages(wait.cid).await.unwrap_or_default();
            bar.set_message(progress_line(&status, &fetching, wait.target));
        }
        tokio::time::sleep(wait.every).await;
    }
}

/// Formats the progress line, for example `pinned on 1 of 3 peers; beta: 40%; gamma: pin_queued`.
fn progress_line(
    status: &GlobalPinInfo,
    fetching: &[FetchPercentage],
    target: TrackerStatus,
) -> String {
    let allocated = status
        .peer_map
        .iter()
        .filter(|(_, info)| info.status != TrackerStatus::REMOTE);
    let (done, others): (Vec<_>, Vec<_>) = allocated.partition(|(_, info)| info.status == target);
    let mut text = format!(
        "{target} on {} of {} peers",
        done.len(),
        done.len() + others.len()
    );

    for (id, info) in others.iter().take(MAX_SHOWN) {
        let state = match fetching.iter().find(|peer| peer.peer.to_string() == **id) {
            Some(FetchPercentage {
                percent: Some(percent),
                ..
            }) => format!("{percent}%"),
            Some(FetchPercentage { blocks: 1, .. }) => "1 block".to_owned(),
            Some(FetchPercentage { blocks, .. }) => format!("{blocks} blocks"),
            None => info.status.to_string(),
        };
        text.push_str(&format!("; {}: {state}", label(&info.peername, id)));
    }
    text
}

/// Appends the error message of each peer on which the pin failed to the error that `--wait`
/// reports.
async fn with_peer_errors(client: &RestClient, wait: &Wait, error: WaitError) -> Failure {
    let status = client.status(wait.cid, false).await.unwrap_or_default();
    let failed = status
        .peer_map
        .iter()
        .filter(|(_, info)| !info.error.is_empty());

    let reasons = failed.take(MAX_SHOWN).map(|(id, info)| {
        format!(
            "{}: {}",
            label(&info.peername, id),
            crate::escape::clean(&essence(&info.error))
        )
    });
    let reasons: Vec<String> = reasons.collect();
    if reasons.is_empty() {
        return error.into();
    }

    let summary = if reasons.iter().any(|reason| is_no_space(reason)) {
        no_space_message(client.health_summary().await.ok().as_ref())
    } else {
        error.to_string()
    };
    Failure::new(
        "waiting for pin status",
        format!("{summary} ({})", reasons.join("; ")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_counts_finished_peers_and_describes_the_rest() {
        const BETA: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";
        let peers = [
            ("1", "alpha", "pinned"),
            (BETA, "beta", "pinning"),
            ("3", "", "pin_queued"),
            ("4", "d", "remote"),
        ];
        let rows = peers.map(|(id, name, status)| {
            format!(r#""{id}":{{"peername":"{name}","status":"{status}"}}"#)
        });
        let status: GlobalPinInfo =
            serde_json::from_str(&format!(r#"{{"peer_map":{{{}}}}}"#, rows.join(","))).unwrap();
        let fetching = [FetchPercentage::new(
            BETA.parse().unwrap(),
            120,
            Some(40),
            None,
        )];
        let expected = "pinned on 1 of 3 peers; beta: 120 blocks; 3: pin_queued";
        assert_eq!(
            progress_line(&status, &fetching, TrackerStatus::PINNED),
            expected
        );
        let fetching = [FetchPercentage::new(
            BETA.parse().unwrap(),
            120,
            Some(40),
            Some(100),
        )];
        assert!(progress_line(&status, &fetching, TrackerStatus::PINNED).contains("; beta: 40%; "));
    }
}
