//! Waits until each imported pin has its replicas or has failed.

use std::time::{Duration, Instant};

use cluster_client::RestClient;
use cluster_types::{Pin, Purpose, ReplicaCount, Threshold, TrackerStatus};

use super::Report;
use super::listing::Entry;
use super::progress::Progress;
use super::submit::retry;
use crate::answer::essence;
use crate::lookup::peer_names::label;
use crate::pinset::pin::POLL_INTERVAL;
use crate::pinset::private;

/// Number of CIDs in one status request, whose URL must stay below 4 KiB.
const BATCH: usize = 30;

/// How long a pin is waited for while no peer works on it or reports a failure. It may still be on
/// its way to them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A pin whose content has not arrived yet.
pub(super) struct Pending<'a> {
    entry: &'a Entry,
    pin: Pin,
    /// Whether a failure may be that of an earlier run, and so deserves a retry.
    may_recover: bool,
    idle_since: Option<Instant>,
    /// The latest states of the peers that lack the content.
    state: String,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Arrived,
    /// The pin is sharded, and a Go peer cannot say more about it.
    Unchecked,
    Working,
    Idle,
    Failed,
}

impl<'a> Pending<'a> {
    pub(super) fn new(entry: &'a Entry, pin: Pin, may_recover: bool) -> Self {
        Self {
            entry,
            pin,
            may_recover,
            idle_since: None,
            state: "no status".to_owned(),
        }
    }

    /// Takes in the latest count of the pin's replicas.
    fn update(&mut self, count: &ReplicaCount) -> Verdict {
        if count.is_unsupported() {
            return Verdict::Unchecked;
        }

        let threshold = if self.pin.is_pin_everywhere() {
            Threshold::All
        } else {
            Threshold::Minimum
        };
        if count.has(threshold) {
            return Verdict::Arrived;
        }

        self.state = describe(count);
        if count.n_trying() > 0 {
            Verdict::Working
        } else if count.has_status(TrackerStatus::PIN_ERROR) {
            Verdict::Failed
        } else {
            Verdict::Idle
        }
    }

    /// Decides whether to keep waiting for a pin that has not arrived. A failure that may be from
    /// an earlier run is retried once.
    async fn keeps_waiting(&mut self, client: &RestClient, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Working => {
                self.idle_since = None;
                true
            }
            Verdict::Failed => {
                let may_recover = std::mem::take(&mut self.may_recover);
                may_recover && client.recover(self.entry.cid, false).await.is_ok()
            }
            Verdict::Idle => {
                self.idle_since.get_or_insert_with(Instant::now).elapsed() < IDLE_TIMEOUT
            }
            Verdict::Arrived | Verdict::Unchecked => false,
        }
    }
}

/// Returns the number of replicas, and the states of the first peers that lack one.
fn describe(count: &ReplicaCount) -> String {
    if !count.error.is_empty() {
        return count.error.clone();
    }

    let mut text = format!("replicas: {}", count.confirmed);
    for row in count.lacking.iter().take(3) {
        let peer = label(&row.peername, row.peer.to_string());
        let state = match row.error.as_str() {
            "" => row.status.to_string(),
            error => essence(error),
        };
        text.push_str(&format!("; {peer}: {state}"));
    }
    text
}

/// Returns whether an existing pin is known to need no content.
pub(super) async fn has_arrived(client: &RestClient, entry: &Entry, pin: &Pin) -> bool {
    let counts = client
        .count_replicas(&[pin], Purpose::Report)
        .await
        .unwrap_or_default();
    let verdict = counts
        .first()
        .map(|count| Pending::new(entry, pin.clone(), false).update(count));
    matches!(verdict, Some(Verdict::Arrived | Verdict::Unchecked))
}

/// Polls the pins until none is left or `timeout` has passed, and records the results in `report`.
/// A timeout of zero means no limit.
pub(super) async fn wait(
    client: &RestClient,
    mut pending: Vec<Pending<'_>>,
    timeout: Duration,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) {
    progress.start("Arrived:", pending.len());
    let started_at = Instant::now();
    let mut n_arrived = 0;
    let mut failure = None;
    let mut may_explain = true;

    while !pending.is_empty() {
        let round_at = Instant::now();
        let mut rest = std::mem::take(&mut pending).into_iter();
        while failure.is_none() && rest.len() > 0 {
            let batch: Vec<Pending<'_>> = rest.by_ref().take(BATCH).collect();
            let pins: Vec<&Pin> = batch.iter().map(|pending| &pending.pin).collect();
            let counts = match retry(|| client.count_replicas(&pins, Purpose::Report)).await {
                Ok(counts) => counts,
                Err(error) => {
                    failure = Some(error.message);
                    Vec::new()
                }
            };

            for mut pin in batch {
                let count = counts.iter().find(|count| count.cid == pin.entry.cid);
                match count.map_or(Verdict::Idle, |count| pin.update(count)) {
                    Verdict::Arrived => n_arrived += 1,
                    Verdict::Unchecked => {
                        n_arrived += 1;
                        progress.note(&format!(
                            "Warning: the existing pin {} is sharded, and counts as arrived; \
                             \"audit\" checks its shards",
                            pin.entry.cid
                        ));
                    }
                    verdict => {
                        if pin.keeps_waiting(client, verdict).await {
                            pending.push(pin);
                        } else {
                            report.not_arrived.push(pin.entry.missing(pin.state));
                        }
                    }
                }
            }
            progress.set(n_arrived);
        }
        pending.extend(rest);

        if may_explain
            && started_at.elapsed() >= private::EXPLAIN_AFTER
            && let Some(first) = pending.first()
        {
            may_explain = false;
            if private::is_out_of_reach(client, first.entry.cid).await {
                progress.note(private::ADVICE);
            }
        }

        let left = if timeout.is_zero() {
            Duration::MAX
        } else {
            timeout.saturating_sub(started_at.elapsed())
        };
        if failure.is_some() || left.is_zero() || pending.is_empty() {
            break;
        }
        // A long round is followed by a long pause, which leaves the peers time for the pins.
        tokio::time::sleep(round_at.elapsed().max(POLL_INTERVAL).min(left)).await;
    }

    report.arrived = Some(n_arrived);
    for pin in &pending {
        let reason = match &failure {
            Some(cause) => format!("cannot read its status: {cause}"),
            None => format!("still waiting after --wait-timeout; {}", pin.state),
        };
        report.not_arrived.push(pin.entry.missing(reason));
    }
}
