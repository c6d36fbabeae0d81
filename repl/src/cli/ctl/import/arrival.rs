//! Waits until each imported pin has its replicas or has failed.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_compat::client::{self, RestClient};
use cluster_compat::types::{Cid, GlobalPinInfo, Pin, PinType, TrackerStatus};
use futures::TryStreamExt as _;

use super::Report;
use super::listing::Entry;
use super::progress::Progress;
use super::submit::retry;
use crate::answer::essence;
use crate::cli::ctl::peer_names::label;
use crate::cli::ctl::pin::POLL_INTERVAL;

/// Number of CIDs in one status request, whose URL must stay below 4 KiB.
const BATCH: usize = 30;

/// How long a pin is waited for while no peer works on it or reports a failure. It may still be on its way to them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A pin whose content has not arrived yet.
pub(super) struct Pending<'a> {
    entry: &'a Entry,
    /// The minimum replication factor, or `None` for every peer that responds.
    n_needed: Option<usize>,
    /// The root of a sharded pin is allocated to no peer, and is pinned only after its shards.
    is_sharded: bool,
    /// Whether a failure may be that of an earlier run, and so deserves a retry.
    may_recover: bool,
    idle_since: Option<Instant>,
    /// The latest states of the peers that lack the content.
    state: String,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Arrived,
    Working,
    Idle,
    Failed,
}

impl<'a> Pending<'a> {
    pub(super) fn new(entry: &'a Entry, pin: &Pin, may_recover: bool) -> Self {
        let n_needed = usize::try_from(pin.options.replication_factor_min).ok().filter(|n| *n > 0);
        let is_sharded = pin.pin_type == PinType::Meta;
        Self { entry, n_needed, is_sharded, may_recover, idle_since: None, state: "no status".to_owned() }
    }

    /// Takes in the latest status of the pin.
    fn update(&mut self, info: &GlobalPinInfo) -> Verdict {
        use TrackerStatus as Status;
        let count = |any: &[Status]| info.peer_map.values().filter(|row| any.contains(&row.status)).count();
        let n_responding = info.peer_map.len() - count(&[Status::REMOTE, Status::CLUSTER_ERROR]);
        let n_pinned = count(&[Status::PINNED]);
        if self.is_sharded || n_pinned >= self.n_needed.unwrap_or(n_responding).max(1) {
            return Verdict::Arrived;
        }
        let lacking =
            info.peer_map.iter().filter(|(_, row)| ![Status::PINNED, Status::REMOTE].contains(&row.status));
        let states = lacking.take(3).map(|(id, row)| match row.error.as_str() {
            "" => format!("; {}: {}", label(&row.peername, id), row.status),
            error => format!("; {}: {}", label(&row.peername, id), essence(error)),
        });
        self.state = format!("replicas: {n_pinned}{}", states.collect::<String>());
        let n_failed = count(&[Status::PIN_ERROR]);
        match () {
            () if count(&[Status::PIN_QUEUED, Status::PINNING]) > 0 => Verdict::Working,
            () if n_failed > 0 && n_failed + n_pinned == n_responding => Verdict::Failed,
            () => Verdict::Idle,
        }
    }
}

/// Polls the pins until none is left or `timeout` has passed, and records the results in `report`. A timeout of zero
/// means no limit.
pub(super) async fn wait(
    client: &RestClient,
    mut pending: Vec<Pending<'_>>,
    timeout: Duration,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) {
    progress.start("Arrived:", pending.len());
    let (started_at, mut n_arrived, mut failure) = (Instant::now(), 0, None);
    while !pending.is_empty() {
        let round_at = Instant::now();
        let mut rest = std::mem::take(&mut pending).into_iter();
        while failure.is_none() && rest.len() > 0 {
            let batch: Vec<Pending<'_>> = rest.by_ref().take(BATCH).collect();
            let cids: Vec<Cid> = batch.iter().map(|pin| pin.entry.cid).collect();
            let statuses = retry(|| statuses(client, &cids)).await;
            let statuses = statuses.map_err(|error| failure = Some(error.message)).unwrap_or_default();
            for mut pin in batch {
                match statuses.get(&pin.entry.cid).map_or(Verdict::Idle, |info| pin.update(info)) {
                    Verdict::Arrived => n_arrived += 1,
                    Verdict::Working => pending.push(Pending { idle_since: None, ..pin }),
                    Verdict::Failed
                        if pin.may_recover && client.recover(pin.entry.cid, false).await.is_ok() =>
                    {
                        pending.push(Pending { may_recover: false, ..pin });
                    }
                    Verdict::Idle if pin.idle_since.is_none_or(|at| at.elapsed() < IDLE_TIMEOUT) => {
                        pending.push(Pending { idle_since: pin.idle_since.or(Some(Instant::now())), ..pin });
                    }
                    Verdict::Idle | Verdict::Failed => report.not_arrived.push(pin.entry.missing(pin.state)),
                }
            }
            progress.set(n_arrived);
        }
        pending.extend(rest);
        let left =
            if timeout.is_zero() { Duration::MAX } else { timeout.saturating_sub(started_at.elapsed()) };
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

async fn statuses(client: &RestClient, cids: &[Cid]) -> client::Result<HashMap<Cid, GlobalPinInfo>> {
    let infos: Vec<GlobalPinInfo> = client.status_cids(cids, false).try_collect().await?;
    Ok(infos.into_iter().filter_map(|info| Some((info.cid?, info))).collect())
}
