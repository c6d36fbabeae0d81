//! Collects the members' reports about their daemons, disks and failing pins.
//!
//! Members are asked only when the health summary is requested. Each is asked in a task of its own, so a member that
//! does not respond holds up neither the others nor the response.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, PeerId, TrackerStatus};
use futures::{StreamExt as _, future};
use net::rpc::{self, Call, NOTHING};
use parking_lot::Mutex;
use state::Pinset;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracker::{FailureCursor, Tracker};
use wire::health::{MAX_LISTED, Report};

use super::census::Allocation;
use super::{COLD_WAIT, WARM_WAIT};
use crate::cluster::handles::Handles;
use crate::cluster::members::MemberClient;

/// A report is reused for this long, or for one ping interval if that is shorter.
const MAX_REUSE: Duration = Duration::from_secs(5);

/// How long a write may take to reach the other members. A report from that time may not include it.
const REPLICATION_DELAY: Duration = Duration::from_secs(1);

/// A report that is older than this is ignored.
const MAX_AGE: Duration = Duration::from_secs(20);

/// Timeout for the local IPFS daemon to report its size.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(8);

/// Timeout for a member's report. It exceeds [`DAEMON_TIMEOUT`], so that a frozen daemon is not taken for a frozen peer.
const REPORT_TIMEOUT: Duration = Duration::from_secs(12);

/// Largest pinset for which a Go peer is asked for its failed pins, because it reads the whole pinset to list them.
const MAX_PINS_FOR_GO_PEERS: u64 = 10_000;

/// The statuses of a pin that a peer is still working on.
const PENDING: TrackerStatus = TrackerStatus(TrackerStatus::PIN_QUEUED.0 | TrackerStatus::PINNING.0);

/// The statuses of a pin or unpin that has failed.
const FAILED: TrackerStatus = TrackerStatus(TrackerStatus::PIN_ERROR.0 | TrackerStatus::UNPIN_ERROR.0);

/// A replica that an allocated peer has reported not to have.
#[derive(Debug, Clone)]
pub(super) struct AbsentReplica {
    pub(super) cid: Cid,
    pub(super) allocation: Allocation,
    /// Whether the peer has failed to pin the content. Otherwise it has not finished its first attempt.
    pub(super) has_failed: bool,
}

/// A member's report, and what it means for the pins in the local pinset.
#[derive(Debug, Default)]
pub(super) struct MemberReport {
    pub(super) report: Report,
    pub(super) absent: Vec<AbsentReplica>,
    /// Whether the member was not asked for its failing pins.
    pub(super) omits_pins: bool,
}

/// A report, or the reason why there is none.
pub(super) type Outcome = Result<Arc<MemberReport>, String>;

/// The state of the requests to one member.
#[derive(Default)]
struct Slot {
    /// The latest outcome, with the time at which it arrived.
    latest: Option<(Instant, Outcome)>,
    /// While a request is running, the time until which a response may wait for it.
    awaited_until: Option<Instant>,
}

/// Produces this peer's report, and caches those of all members.
pub(super) struct Reports {
    peer: PeerId,
    name: String,
    reuse_for: Duration,
    pinset: Pinset,
    ipfs: kubo::Client,
    tracker: Tracker,
    members: Arc<MemberClient>,
    tasks: Tasks,
    /// The lock is never held across an await.
    slots: Mutex<HashMap<PeerId, Slot>>,
    /// The time of the last write to the pinset. The lock is never held across an await.
    written_at: Mutex<Option<Instant>>,
    arrived: watch::Sender<()>,
}

impl Reports {
    pub(super) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            name: handles.config.peername.clone(),
            reuse_for: handles.config.monitor_ping_interval.to_std().min(MAX_REUSE),
            pinset: handles.consensus.pinset(),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            members: Arc::clone(members),
            tasks: handles.tasks.clone(),
            slots: Mutex::default(),
            written_at: Mutex::default(),
            arrived: watch::channel(()).0,
        })
    }

    /// Records a write to the pinset. Earlier reports are not reused, because a peer that has just been allocated a
    /// pin would appear to hold it.
    pub(super) fn on_change(&self) {
        *self.written_at.lock() = Some(Instant::now());
    }

    /// Builds this peer's report.
    pub(super) async fn own(&self) -> Report {
        let mut report = Report {
            name: self.name.clone(),
            build: cluster_compat::build().to_owned(),
            ..Report::default()
        };
        match timeout(DAEMON_TIMEOUT, self.ipfs.repo_stat()).await {
            Ok(Ok(repo)) => report.repo = repo,
            Ok(Err(cause)) => report.daemon_error = cause.to_string(),
            Err(_) => report.daemon_error = format!("no response within {DAEMON_TIMEOUT:?}"),
        }
        let pending = self.tracker.status_all(PENDING).take(MAX_LISTED);
        report.pending = pending.filter_map(|row| future::ready(row.ok().map(|row| row.cid))).collect().await;
        let mut failing = self.tracker.failing_after(FailureCursor::default(), MAX_LISTED);
        let n_unlisted = match failing.len() {
            MAX_LISTED => self.tracker.n_failing().saturating_sub(MAX_LISTED),
            _ => 0,
        };
        failing.retain(|failure| failure.status != TrackerStatus::REMOTE);
        report.n_failing = (failing.len() + n_unlisted) as u64;
        report.failing = failing.iter().map(|failure| failure.cid).collect();
        report.last_error = failing.pop().map(|failure| failure.reason).unwrap_or_default();
        report
    }

    /// Asks those of `peers` whose reports are due, waits briefly for them, and forgets all other peers.
    pub(super) async fn refresh(self: &Arc<Self>, peers: &HashSet<PeerId>) {
        let mut arrived = self.arrived.subscribe();
        self.start_requests(peers);
        while let Some(deadline) = self.wait_deadline() {
            let _ = timeout_at(deadline, arrived.changed()).await;
        }
    }

    fn start_requests(self: &Arc<Self>, peers: &HashSet<PeerId>) {
        let replicated_at = self.written_at.lock().map(|at| at + REPLICATION_DELAY);
        let (mut slots, now) = (self.slots.lock(), Instant::now());
        slots.retain(|peer, slot| peers.contains(peer) || slot.awaited_until.is_some());
        for peer in peers.iter().copied() {
            let slot = slots.entry(peer).or_default();
            let wait = match &slot.latest {
                _ if slot.awaited_until.is_some() => continue,
                Some((at, Ok(_))) if Some(*at) < replicated_at => COLD_WAIT,
                Some((at, _)) if now < *at + self.reuse_for => continue,
                Some((_, Err(_))) => WARM_WAIT,
                Some((at, Ok(_))) if now + COLD_WAIT < *at + MAX_AGE => WARM_WAIT,
                _ => COLD_WAIT,
            };
            slot.awaited_until = Some(now + wait);
            let this = Arc::clone(self);
            self.tasks.spawn_until_stopped("health report", async move {
                let outcome = timeout(REPORT_TIMEOUT, this.request(peer)).await;
                let outcome =
                    outcome.unwrap_or_else(|_| Err(format!("no response within {REPORT_TIMEOUT:?}")));
                let slot = Slot { latest: Some((Instant::now(), outcome)), awaited_until: None };
                this.slots.lock().insert(peer, slot);
                this.arrived.send_replace(());
            });
        }
    }

    /// Returns the time until which to wait for running requests, or `None` if there is nothing to wait for.
    fn wait_deadline(&self) -> Option<Instant> {
        let latest = self.slots.lock().values().filter_map(|slot| slot.awaited_until).max();
        latest.filter(|deadline| *deadline > Instant::now())
    }

    /// Returns a peer's recent report.
    pub(super) fn latest(&self, peer: &PeerId) -> Outcome {
        let slots = self.slots.lock();
        match slots.get(peer).and_then(|slot| slot.latest.as_ref()) {
            Some((at, outcome)) if outcome.is_err() || at.elapsed() < MAX_AGE => outcome.clone(),
            _ => Err("no response yet".to_owned()),
        }
    }

    async fn request(&self, peer: PeerId) -> Outcome {
        let (report, omits_pins) = if peer == self.peer {
            (self.own().await, false)
        } else {
            self.request_remote(peer).await.map_err(|cause| cause.to_string())?
        };
        let pinset = self.pinset.clone();
        let resolved = tokio::task::spawn_blocking(move || {
            let absent = absent_replicas(&pinset, &peer, &report).map_err(|cause| cause.to_string())?;
            Ok::<_, String>(Arc::new(MemberReport { report, absent, omits_pins }))
        });
        resolved.await.map_err(|cause| cause.to_string())?
    }

    /// Returns another member's report, and whether it omits the failing pins.
    async fn request_remote(&self, peer: PeerId) -> Result<(Report, bool), rpc::Error> {
        match self.members.request(peer, Call::Health, NOTHING, Some(REPORT_TIMEOUT)).await {
            Ok(reply) => return Ok((wire::health::decode(&reply)?, false)),
            // Go peers and older Rust peers lack the call, so their report is assembled from other calls.
            Err(rpc::Error::Server(_)) => {}
            Err(cause) => return Err(cause),
        }
        let mut report = Report::default();
        match self.members.request(peer, Call::RepoStat, NOTHING, Some(REPORT_TIMEOUT)).await {
            Ok(reply) => report.repo = wire::gc::decode_stat(&reply)?,
            Err(rpc::Error::Method(cause)) => {
                return Ok((Report { daemon_error: shortened(&cause), ..report }, false));
            }
            Err(cause) => return Err(cause),
        }
        if !self.pinset.len().is_ok_and(|n_pins| n_pins <= MAX_PINS_FOR_GO_PEERS) {
            return Ok((report, true));
        }
        let filter = wire::status::encode_filter(TrackerStatus(FAILED.0 | PENDING.0));
        let mut rows = self.members.request_list(peer, Call::StatusAll, vec![filter]);
        while let Some(reply) = rows.next().await {
            let row = wire::status::decode(&reply?, peer)?;
            let is_retry = row.short.attempt_count > 1;
            let cids = if row.short.status.0 & FAILED.0 != 0 || is_retry {
                report.n_failing += 1;
                &mut report.failing
            } else {
                &mut report.pending
            };
            if cids.len() < MAX_LISTED {
                cids.push(row.cid);
            }
            if !row.short.error.is_empty() {
                report.last_error = shortened(&row.short.error);
            }
        }
        Ok((report, false))
    }
}

fn shortened(error: &str) -> String {
    cluster_compat::types::excerpt(error).into_owned()
}

/// Looks up the reported CIDs that are allocated to `peer`. Performs blocking I/O.
fn absent_replicas(
    pinset: &Pinset,
    peer: &PeerId,
    report: &Report,
) -> Result<Vec<AbsentReplica>, state::Error> {
    let (mut absent, mut seen, now) = (Vec::new(), HashSet::new(), Time::now());
    for (cids, has_failed) in [(&report.failing, true), (&report.pending, false)] {
        for cid in cids.iter().copied().filter(|cid| seen.insert(*cid)) {
            let pin = pinset.get(&cid)?.filter(|pin| !pin.is_remote(peer));
            let allocation = pin.and_then(|pin| Allocation::of(&pin, now));
            absent.extend(allocation.map(|allocation| AbsentReplica { cid, allocation, has_failed }));
        }
    }
    Ok(absent)
}
