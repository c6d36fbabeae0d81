//! Waits until each imported pin has its replicas or has failed.

use std::time::{Duration, Instant};

use cluster_compat::client::RestClient;
use cluster_compat::types::{Pin, Purpose, ReplicaCount, Threshold, TrackerStatus};

use super::Report;
use super::listing::Entry;
use super::progress::Progress;
use super::submit::retry;
use crate::answer::essence;
use crate::cli::ctl::lookup::peer_names::label;
use crate::cli::ctl::pinset::pin::POLL_INTERVAL;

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
    /// The pin is sharded, and a Go peer or an older Rust peer cannot say more about it.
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
        if count.has(if self.pin.is_pin_everywhere() {
            Threshold::All
        } else {
            Threshold::Minimum
        }) {
            return Verdict::Arrived;
        }
        let states = count
            .lacking
            .iter()
            .take(3)
            .map(|row| match row.error.as_str() {
                "" => format!(
                    "; {}: {}",
                    label(&row.peername, row.peer.to_string()),
                    row.status
                ),
                error => format!(
                    "; {}: {}",
                    label(&row.peername, row.peer.to_string()),
                    essence(error)
                ),
            });
        self.state = match count.error.as_str() {
            "" => format!(
                "replicas: {}{}",
                count.confirmed,
                states.collect::<String>()
            ),
            error => error.to_owned(),
        };
        match () {
            () if count.n_trying() > 0 => Verdict::Working,
            () if count.has_status(TrackerStatus::PIN_ERROR) => Verdict::Failed,
            () => Verdict::Idle,
        }
    }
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
    while !pending.is_empty() {
        let round_at = Instant::now();
        let mut rest = std::mem::take(&mut pending).into_iter();
        while failure.is_none() && rest.len() > 0 {
            let batch: Vec<Pending<'_>> = rest.by_ref().take(BATCH).collect();
            let pins: Vec<&Pin> = batch.iter().map(|pending| &pending.pin).collect();
            let counts = retry(|| client.count_replicas(&pins, Purpose::Report)).await;
            let counts = counts
                .map_err(|error| failure = Some(error.message))
                .unwrap_or_default();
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
                    Verdict::Working => pending.push(Pending {
                        idle_since: None,
                        ..pin
                    }),
                    Verdict::Failed
                        if pin.may_recover
                            && client.recover(pin.entry.cid, false).await.is_ok() =>
                    {
                        pending.push(Pending {
                            may_recover: false,
                            ..pin
                        });
                    }
                    Verdict::Idle
                        if pin.idle_since.is_none_or(|at| at.elapsed() < IDLE_TIMEOUT) =>
                    {
                        pending.push(Pending {
                            idle_since: pin.idle_since.or(Some(Instant::now())),
                            ..pin
                        });
                    }
                    Verdict::Idle | Verdict::Failed => {
                        report.not_arrived.push(pin.entry.missing(pin.state))
                    }
                }
            }
            progress.set(n_arrived);
        }
        pending.extend(rest);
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
    report.not_arrived.extend(pending.iter().map(|pin| {
        pin.entry.missing(match &failure {
            Some(cause) => format!("cannot read its status: {cause}"),
            None => format!("still waiting after --wait-timeout; {}", pin.state),
        })
    }));
}
