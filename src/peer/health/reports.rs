//! Collects the members' reports about their daemons, disks, failing pins and unconfirmed replicas.
//!
//! Members are asked only when the health summary is requested. Each is asked in a task of its own,
//! so a member that does not respond holds up neither the others nor the response.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use cluster_api::Error;
use cluster_http::admission::Pool;
use cluster_types::go::time::{self, Time};
use cluster_types::{Cid, PeerId, Replica, TrackerStatus};
use futures::StreamExt as _;
use futures::future::join_all;
use members::PinsetSync;
use net::rpc::{self, Call, Encoding, Method, NOTHING};
use parking_lot::Mutex;
use placement::Placement;
use state::Pinset;
use state::census::Allocation;
use state::consensus::Consensus;
use store::Storage;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracker::{FailureCursor, Tracker};
use wire::health::{Adopted, MAX_LISTED, MAX_UNCONFIRMED, Report, StoreReport, Unconfirmed};
use wire::replicas::{Position, decode_position, encode_position};

use super::adopted::AdoptedPins;
use super::diagnosis::Fault;
use super::{COLD_WAIT, WARM_WAIT, go_losses};
use crate::handles::Handles;
use crate::hooks::{FileFaults, WeakHooks};
use crate::ipfs::daemon_connector::DaemonConnector;
use crate::membership::members::MemberClient;

/// A report is reused for this long, or for one ping interval if that is shorter.
const MAX_REUSE: Duration = Duration::from_secs(5);

/// How long a write may take to reach the other members. A report from that time may not include
/// it.
const REPLICATION_DELAY: Duration = Duration::from_secs(1);

/// A report that is older than this is ignored.
const MAX_AGE: Duration = Duration::from_secs(20);

/// A request that has waited this long for memory is reported. The connections of stalled clients
/// are closed sooner.
const LONG_MEMORY_WAIT: Duration = Duration::from_secs(15);

/// Timeout for the local IPFS daemon to report its size.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(8);

/// Timeout for a member's report. It exceeds [`DAEMON_TIMEOUT`], so that a frozen daemon is not
/// taken for a frozen peer.
const REPORT_TIMEOUT: Duration = Duration::from_secs(12);

/// How long each side of a request waits for the changes that only the other has.
const MERGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest pinset for which a Go peer is asked for the pins that it lacks, because it reads the
/// whole pinset to list them.
const MAX_PINS_FOR_GO_PEERS: u64 = 10_000;
/// Such a peer does not say whether a download is its first. It is taken to be one if the pin is
/// younger than this.
const MAX_FIRST_DOWNLOAD_AGE: time::Duration = time::Duration::from_mins(1);
/// The statuses of a pin or unpin that has failed.
const FAILED: TrackerStatus = TrackerStatus::PIN_ERROR.union(TrackerStatus::UNPIN_ERROR);
/// The other statuses of an allocated pin that is not confirmed.
const UNCONFIRMED: TrackerStatus = TrackerStatus::PIN_QUEUED
    .union(TrackerStatus::PINNING)
    .union(TrackerStatus::UNEXPECTEDLY_UNPINNED);

/// A member's report, and what it means for the pins in the local pinset.
#[derive(Debug, Default)]
pub(super) struct MemberReport {
    pub(super) report: Report,
    /// The unconfirmed replicas of pins that the local pinset allocates to the member.
    pub(super) unconfirmed: Vec<(Unconfirmed, Allocation)>,
}

/// Asks for a member's report, once it has tried to merge these heads of the pinset.
pub(crate) struct GetReport(pub(crate) Vec<Cid>);

impl rpc::Request for GetReport {
    type Reply = Report;
    const METHOD: Method = Method::new("Cluster", "Health");
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| {
            encode_position(&Position {
                heads: request.0.clone(),
                ..Position::default()
            })
        },
        read: |data| Ok(Some(Self(decode_position(data)?.heads))),
        write_reply: |report| wire::health::encode(&report),
        read_reply: |_, data, _| wire::health::decode(data),
    };
}

/// A report, or the reason why there is none.
pub(super) type Outcome = Result<Arc<MemberReport>, Error>;

/// Returns the current state of the embedded IPFS node's block store, without blocking.
pub type StoreReporter = Box<dyn Fn() -> StoreReport + Send + Sync>;

/// Returns the description of a fault, or nothing if there is none. It does not block.
pub type FaultReporter = Box<dyn Fn() -> String + Send + Sync>;

/// The state of the requests to one member.
#[derive(Default)]
struct Slot {
    /// The latest outcome, with the time at which it arrived.
    latest: Option<(Instant, Outcome)>,
    /// While a request is running, the time until which a response may wait for it.
    awaited_until: Option<Instant>,
}

/// Produces this peer's report, and caches those of all members.
pub struct Reports {
    peer: PeerId,
    name: String,
    reuse_for: Duration,
    consensus: Arc<dyn Consensus>,
    sync: Arc<PinsetSync>,
    db: Arc<dyn Storage>,
    pinset: Pinset,
    ipfs: kubo::Client,
    tracker: Tracker,
    placement: Placement,
    members: Arc<MemberClient>,
    hooks: WeakHooks,
    daemon_connector: Arc<DaemonConnector>,
    /// The pool of `memory_limit`, if there is a limit.
    memory: Option<Pool>,
    /// Unset if the peer has no embedded IPFS node.
    pub store: OnceLock<StoreReporter>,
    /// Unset if the peer has no embedded IPFS node.
    pub network_fault: OnceLock<FaultReporter>,
    pub denylist_fault: OnceLock<FaultReporter>,
    pub(super) adopted: Arc<AdoptedPins>,
    tasks: Tasks,
    /// The lock is never held across an await.
    slots: Mutex<HashMap<PeerId, Slot>>,
    /// The time of the last write to the pinset. The lock is never held across an await.
    written_at: Mutex<Option<Instant>>,
    arrived: watch::Sender<()>,
}

impl Reports {
    pub(super) fn new(
        handles: &Handles,
        db: Arc<dyn Storage>,
        members: &Arc<MemberClient>,
        daemon_connector: &Arc<DaemonConnector>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            name: handles.config.peername.clone(),
            reuse_for: handles.config.monitor_ping_interval.to_std().min(MAX_REUSE),
            consensus: Arc::clone(&handles.consensus),
            sync: Arc::clone(&handles.sync),
            db,
            pinset: handles.consensus.pinset(),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            hooks: handles.hooks.clone(),
            daemon_connector: Arc::clone(daemon_connector),
            memory: handles.memory.pool(),
            store: OnceLock::new(),
            network_fault: OnceLock::new(),
            denylist_fault: OnceLock::new(),
            adopted: AdoptedPins::new(
                handles.consensus.pinset(),
                handles.ipfs.clone(),
                handles.tasks.clone(),
            ),
            tasks: handles.tasks.clone(),
            slots: Mutex::default(),
            written_at: Mutex::default(),
            arrived: watch::channel(()).0,
        })
    }

    /// Records a write to the pinset or a garbage collection. Earlier reports are not reused: a peer
    /// that has just been allocated a pin would appear to hold it, and freed space would look used.
    pub(crate) fn on_change(&self) {
        *self.written_at.lock() = Some(Instant::now());
    }

    /// Builds this peer's report for a member whose pinset has the given heads.
    pub(super) async fn own(&self, heads: &[Cid]) -> Report {
        let mut report = Report {
            name: self.name.clone(),
            build: cluster_types::build().to_owned(),
            adopted: self.adopted.missing(),
            ..Report::default()
        };
        if let Some(fault) = self.tracker.storage_fault() {
            report.daemon_error = fault.text;
            return report;
        }

        let db = Arc::clone(&self.db);
        let is_full = base::task::spawn_blocking(move || db.is_full());

        // A peer that has not heard of a pin cannot list it as unconfirmed.
        let caught_up = timeout(MERGE_TIMEOUT, async {
            self.consensus.merge_heads(None, heads).await;
            self.consensus.refresh().await;
        });
        let is_behind = caught_up.await.is_err();
        self.add_daemon_state(&mut report).await;

        if !self.sync.is_synced() {
            report.gap = "it has not received the pinset".to_owned();
        } else if let Some(loss) = self.sync.database_loss() {
            report.gap = loss.to_owned();
        } else if is_behind {
            report.gap = "its pinset lags behind".to_owned();
        }

        report.store = self.store.get().map(|report| report()).unwrap_or_default();
        let of_files = self.hooks.get().map(|hooks| hooks.faults());
        let of_files = of_files.unwrap_or_default();
        report.lost_mfs_root = of_files.lost_mfs_root;
        report.faults = self.faults(of_files);
        report.unreachable = self.daemon_connector.unreachable();
        report.is_database_full = matches!(is_full.await, Ok(Ok(true)));

        self.add_failures(&mut report);
        report
    }

    /// Returns this peer's faults. A source without a fault gives no detail.
    fn faults(&self, of_files: FileFaults) -> Vec<wire::health::Fault> {
        let ask = |source: &OnceLock<FaultReporter>| source.get().map_or_else(String::new, |f| f());
        let memory_wait = self.memory.as_ref().and_then(Pool::longest_wait);
        let long_wait = memory_wait.filter(|wait| wait.duration >= LONG_MEMORY_WAIT);
        let largest_user = long_wait.map_or_else(String::new, |wait| wait.largest_user);

        let details = [
            (Fault::MfsIncomplete, of_files.mfs_gaps),
            (Fault::MfsUnpinned, of_files.mfs_unpinned),
            (Fault::NodeCutOff, ask(&self.network_fault)),
            (Fault::IpnsFailing, of_files.ipns),
            (Fault::FollowFailing, of_files.following),
            (Fault::DenylistFailing, ask(&self.denylist_fault)),
            (Fault::JobsWaiting, self.sync.waits()),
            (Fault::MemoryExhausted, largest_user),
        ];
        let present = details.into_iter().filter(|(_, detail)| !detail.is_empty());
        present.map(|(fault, detail)| fault.with(detail)).collect()
    }

    /// Fills in the size of the IPFS repository and the unconfirmed replicas, or why they are
    /// unknown.
    async fn add_daemon_state(&self, report: &mut Report) {
        let deadline = Instant::now() + DAEMON_TIMEOUT;
        match timeout_at(deadline, self.ipfs.repo_usage()).await {
            Ok(Ok(usage)) => {
                report.repo = usage.without_trash();
                report.trash_bytes = usage.trash_bytes;
            }
            Ok(Err(cause)) => report.daemon_error = cause.to_string(),
            Err(_) => report.daemon_error = format!("no response within {DAEMON_TIMEOUT:?}"),
        }
        if !report.daemon_error.is_empty() {
            return;
        }

        // The daemon has just responded, so a late list does not show that it is offline.
        match timeout_at(deadline, self.tracker.unconfirmed()).await {
            Ok(Ok(listed)) => {
                report.unconfirmed = listed.pins;
                report.gap = listed.gap;
            }
            Ok(Err(cause)) => report.gap = shortened(&cause.to_string()),
            Err(_) => report.gap = format!("it has not listed them within {DAEMON_TIMEOUT:?}"),
        }
    }

    /// Fills in the pins and unpins that are failing on this peer.
    fn add_failures(&self, report: &mut Report) {
        let mut failing = self
            .tracker
            .failing_after(FailureCursor::default(), MAX_LISTED);
        let n_unlisted = match failing.len() {
            MAX_LISTED => self.tracker.n_failing().saturating_sub(MAX_LISTED),
            _ => 0,
        };
        failing.retain(|failure| failure.status != TrackerStatus::REMOTE);

        report.n_failing = (failing.len() + n_unlisted) as u64;
        report.failing = failing.iter().map(|failure| failure.cid).collect();
        report.last_error = failing
            .pop()
            .map(|failure| failure.reason)
            .unwrap_or_default();
    }

    /// Asks those of `peers` whose reports are due, waits briefly for them, and forgets all other
    /// peers.
    pub(super) async fn refresh(self: &Arc<Self>, peers: &BTreeSet<PeerId>) {
        let mut arrived = self.arrived.subscribe();
        self.start_requests(peers);
        while let Some(deadline) = self.wait_deadline() {
            let _ = timeout_at(deadline, arrived.changed()).await;
        }
    }

    /// Like [`Self::refresh`], but waits until every request has ended.
    pub(super) async fn wait_for(self: &Arc<Self>, peers: &BTreeSet<PeerId>) {
        let mut arrived = self.arrived.subscribe();
        self.start_requests(peers);

        let is_done = |_: &()| {
            self.slots
                .lock()
                .values()
                .all(|slot| slot.awaited_until.is_none())
        };

        let _ = timeout(REPORT_TIMEOUT, async {
            arrived.wait_for(is_done).await.is_ok()
        })
        .await;
    }

    /// Asks all of `peers` now, however recent their reports are, and waits for the outcomes.
    pub(super) async fn renew(self: &Arc<Self>, peers: &BTreeSet<PeerId>) {
        let requests = peers.iter().map(|peer| Arc::clone(self).update_slot(*peer));
        join_all(requests).await;
    }

    fn start_requests(self: &Arc<Self>, peers: &BTreeSet<PeerId>) {
        let replicated_at = self.written_at.lock().map(|at| at + REPLICATION_DELAY);
        let mut slots = self.slots.lock();
        let now = Instant::now();
        slots.retain(|peer, slot| peers.contains(peer) || slot.awaited_until.is_some());

        for peer in peers.iter().copied() {
            let slot = slots.entry(peer).or_default();
            if slot.awaited_until.is_some() {
                continue;
            }

            let wait = match &slot.latest {
                // The report may lack the latest write.
                Some((at, Ok(_))) if Some(*at) < replicated_at => COLD_WAIT,
                Some((at, _)) if now < *at + self.reuse_for => continue,
                Some((_, Err(_))) => WARM_WAIT,
                // The report can still be used if the new one is late.
                Some((at, Ok(_))) if now + COLD_WAIT < *at + MAX_AGE => WARM_WAIT,
                _ => COLD_WAIT,
            };
            slot.awaited_until = Some(now + wait);
            self.tasks
                .spawn_until_stopped("health report", Arc::clone(self).update_slot(peer));
        }
    }

    /// Asks a member for its report, stores the outcome, and wakes those who wait for it.
    async fn update_slot(self: Arc<Self>, peer: PeerId) {
        let outcome = timeout(REPORT_TIMEOUT, self.request(peer)).await;
        let outcome = outcome.unwrap_or_else(|_| {
            Err(Error::internal(format!(
                "no response within {REPORT_TIMEOUT:?}"
            )))
        });

        let slot = Slot {
            latest: Some((Instant::now(), outcome)),
            awaited_until: None,
        };
        self.slots.lock().insert(peer, slot);
        self.arrived.send_replace(());
    }

    /// Returns the time until which to wait for running requests, or `None` if there is nothing to
    /// wait for.
    fn wait_deadline(&self) -> Option<Instant> {
        let latest = self
            .slots
            .lock()
            .values()
            .filter_map(|slot| slot.awaited_until)
            .max();
        latest.filter(|deadline| *deadline > Instant::now())
    }

    /// Returns a peer's recent report.
    pub(super) fn latest(&self, peer: &PeerId) -> Outcome {
        let slots = self.slots.lock();
        match slots.get(peer).and_then(|slot| slot.latest.as_ref()) {
            Some((at, outcome)) if outcome.is_err() || at.elapsed() < MAX_AGE => outcome.clone(),
            _ => Err(Error::internal("no response yet")),
        }
    }

    /// Asks a member which of its adopted pins are not in the pinset.
    pub(super) async fn adopted_by(&self, peer: PeerId) -> Adopted {
        if peer == self.peer {
            return self.adopted.missing();
        }

        let report = self
            .members
            .send(peer, &GetReport(Vec::new()), Some(REPORT_TIMEOUT))
            .await;
        report.unwrap_or_default().adopted
    }

    async fn request(&self, peer: PeerId) -> Outcome {
        let mut report = if peer == self.peer {
            self.own(&[]).await
        } else {
            let lags = self.sync.lags_behind(peer, MERGE_TIMEOUT);
            let (report, lags) = tokio::join!(self.request_remote(peer), lags);
            let mut report = report.map_err(Error::internal)?;
            if lags && report.gap.is_empty() {
                report.gap = "it has changes of the pinset that this peer lacks".to_owned();
            }
            report
        };

        let mut listed = std::mem::take(&mut report.unconfirmed);
        for cid in self.placement.damaged_on(peer) {
            listed.push(Unconfirmed {
                cid,
                replica: Replica::Lost,
                has_failed: false,
            });
        }

        let pinset = self.pinset.clone();
        let resolved =
            base::task::spawn_blocking(move || with_allocations(&pinset, &peer, listed)).await;
        let unconfirmed = resolved
            .map_err(Error::internal)?
            .map_err(Error::internal)?;

        Ok(Arc::new(MemberReport {
            report,
            unconfirmed,
        }))
    }

    /// Returns another member's report. That of a Go peer is assembled from other calls.
    async fn request_remote(&self, peer: PeerId) -> Result<Report, rpc::Error> {
        let request = GetReport(self.consensus.dag_heads().unwrap_or_default());
        let mut report = match self
            .members
            .send(peer, &request, Some(REPORT_TIMEOUT))
            .await
        {
            Ok(report) => return Ok(report),
            Err(rpc::Error::Server(_)) => self.request_repo_stat(peer).await?,
            Err(cause) => return Err(cause),
        };

        if !report.daemon_error.is_empty() {
            return Ok(report);
        }

        let is_small = self
            .pinset
            .len()
            .is_ok_and(|n_pins| n_pins <= MAX_PINS_FOR_GO_PEERS);
        if is_small {
            self.add_statuses(peer, &mut report).await?;
        } else {
            report.gap = "Go peers are not asked about a large pinset".to_owned();
        }
        Ok(report)
    }

    /// Starts the report of a Go peer with the size of its repository.
    async fn request_repo_stat(&self, peer: PeerId) -> Result<Report, rpc::Error> {
        let reply = self
            .members
            .request(peer, Call::RepoStat, NOTHING, Some(REPORT_TIMEOUT))
            .await;

        let mut report = Report::default();
        match reply {
            Ok(reply) => report.repo = wire::gc::decode_stat(&reply)?.stat,
            Err(rpc::Error::Method(cause)) => report.daemon_error = shortened(&cause),
            Err(cause) => return Err(cause),
        }
        Ok(report)
    }

    /// Fills in the failing and unconfirmed pins of a report from a Go peer's statuses.
    async fn add_statuses(&self, peer: PeerId, report: &mut Report) -> Result<(), rpc::Error> {
        let mut unconfirmed = Vec::new();
        let mut failing = Vec::new();
        let now = Time::now();

        // The member has no status for a pin that has not reached it, so only a row confirms one.
        let mut unlisted = self.allocated_to(&peer).await?;
        let statuses = FAILED.union(UNCONFIRMED).union(TrackerStatus::PINNED);
        let filter = wire::status::encode_filter(statuses);
        let mut rows = self
            .members
            .request_list(peer, Call::StatusAll.method(), vec![filter]);

        while let Some(reply) = rows.next().await {
            let row = wire::status::decode(&reply?, peer)?;
            unlisted.remove(&row.cid);
            if row.short.status == TrackerStatus::PINNED {
                continue;
            }

            let has_failed = row.short.status.0 & FAILED.0 != 0 || row.short.attempt_count > 1;
            let is_direct =
                || matches!(self.pinset.get(&row.cid), Ok(Some(pin)) if pin.max_depth == 0);
            let replica = match Replica::of(&row.short) {
                // A Go peer lists every direct pin as lost.
                Replica::Lost if is_direct() => continue,
                Replica::Missing => missing_replica(row.created, now),
                replica => replica,
            };

            if unconfirmed.len() == MAX_UNCONFIRMED {
                report.gap = format!("it has more than {MAX_UNCONFIRMED} unfinished pins");
                break;
            }
            unconfirmed.push(Unconfirmed {
                cid: row.cid,
                replica,
                has_failed,
            });
            if has_failed {
                failing.push(row.cid);
                if !row.short.error.is_empty() {
                    report.last_error = shortened(&row.short.error);
                }
            }
        }

        for (cid, created) in unlisted {
            unconfirmed.push(Unconfirmed {
                cid,
                replica: missing_replica(created, now),
                has_failed: false,
            });
        }

        Box::pin(go_losses::remove_refuted(
            &self.members,
            peer,
            &mut unconfirmed,
        ))
        .await;
        report.n_failing = failing.len() as u64;
        report.failing = failing;
        report.unconfirmed = unconfirmed;
        Ok(())
    }

    /// Returns the pins of a small pinset that a peer should store, with their creation times.
    async fn allocated_to(&self, peer: &PeerId) -> Result<BTreeMap<Cid, Time>, rpc::Error> {
        let mut allocated = BTreeMap::new();
        let mut pins = self.pinset.stream();
        while let Some(pin) = pins.next().await {
            let pin = pin.map_err(|cause| rpc::Error::Method(cause.to_string()))?;
            if !pin.is_remote(peer) {
                allocated.insert(pin.cid, pin.timestamp);
            }
        }
        Ok(allocated)
    }
}

/// Classifies a replica that a Go peer lacks, by the age of its pin.
fn missing_replica(created: Time, now: Time) -> Replica {
    if now < created.add(MAX_FIRST_DOWNLOAD_AGE) {
        Replica::Pending
    } else {
        Replica::Missing
    }
}

fn shortened(error: &str) -> String {
    wire::text::shorten(error, wire::health::MAX_TEXT_CHARS)
}

/// Keeps the listed pins that are allocated to `peer`, and adds their allocations. Performs
/// blocking I/O.
fn with_allocations(
    pinset: &Pinset,
    peer: &PeerId,
    listed: Vec<Unconfirmed>,
) -> Result<Vec<(Unconfirmed, Allocation)>, state::Error> {
    let mut unconfirmed = Vec::new();
    let mut seen = HashSet::new();
    let now = Time::now();

    for listed in listed {
        if !listed.replica.is_lacking() || !seen.insert(listed.cid) {
            continue;
        }

        if let Some(pin) = pinset.get(&listed.cid)?
            && !pin.is_remote(peer)
            && let Some(allocation) = Allocation::of(&pin, now)
        {
            unconfirmed.push((listed, allocation));
        }
    }
    Ok(unconfirmed)
}
