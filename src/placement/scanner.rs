//! Finds the pins whose allocations need an automatic change: those with lost, failed or surplus
//! replicas.
//!
//! The scanner compares the pinset with the working peers, so it also finds replicas that were lost
//! while no peer was running. Each pin has an order of peers. The first one repairs it, and a later
//! one takes over after a delay, unless an earlier one reports that it is still working.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::observe::metrics;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use members::{MassFailure, Uptime};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::closest::rank;
use super::context::Context;
use super::controller::{Controller, Lane, NO_SOURCE_DELAY};
use super::failed_replicas::FailedReplicas;
use super::moves::PAGE;
use super::plan::Replication;
use super::view::ClusterView;

/// Longest time without a scan of the pinset.
const SCAN_EVERY: Duration = Duration::from_secs(3600);

/// Number of pinset pages that a scan reads before it is throttled. Scans are throttled only if
/// repair is off.
const PAGES_AT_ONCE: u32 = 40;

/// In a throttled scan, the pause before each page grows by this much, up to the maximum. A scan
/// then takes 20 seconds for 100,000 pins and an hour for ten million.
const PAGE_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAGE_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of pins that wait for a follow-up check because their allocations are not
/// final. A later scan of the pinset finds any others.
const MAX_WATCHED: usize = 10_000;

/// A failed replica is left to this many members in turn, and then to its own peer. More would all
/// look at each pin that nobody can repair.
const N_FAILURE_TURNS: u32 = 2;

/// Pause before retrying after a database error.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// The order in which pins are repaired. Each urgency takes one pass over the pinset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    LastReplica,
    BelowMinimum,
    BelowMaximum,
    /// No established replica is online, so the content may be nowhere.
    NoSource,
}

impl Urgency {
    fn of(replication: &Replication<'_>, view: &ClusterView) -> Self {
        match replication.n_sources(view) {
            0 => Self::NoSource,
            1 => Self::LastReplica,
            n_sources if n_sources < replication.min => Self::BelowMinimum,
            _ => Self::BelowMaximum,
        }
    }
}

/// The peers among which the pins are divided, at one moment.
struct Crew {
    view: Arc<ClusterView>,
    live: Vec<PeerId>,
    /// The other live members that are working on their shares.
    busy: Vec<PeerId>,
}

/// Feeds the placement controller with pins: from scans of the pinset, from the members' failed pin
/// operations, and from stored move requests.
pub(super) struct Scanner {
    context: Arc<Context>,
    controller: Arc<Controller>,
    /// Pins that were recently written with allocations that are not final, each with the time
    /// of that write. The lock is never held across an await.
    watched: Mutex<BTreeMap<Cid, Uptime>>,
    pub(super) failed_replicas: FailedReplicas,
    is_scan_wanted: AtomicBool,
    /// Whether a scan has found pins and has not submitted all of them yet.
    has_backlog: AtomicBool,
}

impl Scanner {
    pub(super) fn new(context: Arc<Context>, controller: Arc<Controller>) -> Self {
        Self {
            context,
            controller,
            watched: Mutex::default(),
            failed_replicas: FailedReplicas::default(),
            is_scan_wanted: AtomicBool::new(true),
            has_backlog: AtomicBool::new(false),
        }
    }

    /// Returns whether this peer is working on its share of the repairs.
    pub(super) fn is_repairing(&self) -> bool {
        let repairs = self.context.is_repair_enabled() && !self.context.config.repair.dry_run;
        repairs && (self.has_backlog.load(Ordering::Relaxed) || self.controller.is_busy())
    }

    /// Asks for a scan of the whole pinset.
    pub(super) fn request_scan(&self) {
        self.is_scan_wanted.store(true, Ordering::SeqCst);
    }

    /// Schedules a follow-up check if the allocations that were just written are not final. The
    /// peer that wrote the pin normally corrects them; otherwise this peer does.
    pub(super) fn on_pinned(&self, pin: &Pin) {
        if Replication::of(pin).is_none_or(|replication| self.is_final(&replication)) {
            return;
        }

        let mut watched = self.watched.lock();
        if watched.len() < MAX_WATCHED {
            watched.insert(pin.cid, self.context.membership.uptime());
        } else {
            self.controller
                .has_blocked_pins
                .store(true, Ordering::SeqCst);
        }
    }

    /// Returns whether a pin's allocations need no change as long as no member comes or goes.
    fn is_final(&self, replication: &Replication<'_>) -> bool {
        let Replication { max, peers, .. } = *replication;
        let context = &self.context;
        if peers.len() > max || !peers.iter().all(|peer| context.membership.is_online(peer)) {
            return false;
        }

        let has_twins = peers.len() > 1 && !context.view().later_twins(peers).is_empty();
        let can_be_refilled = peers.len() < max
            && context.is_repair_enabled()
            && may_change(replication, &context.view());
        !has_twins && !can_be_refilled
    }

    /// Scans the pinset whenever a repair deadline passes or a scan is requested. Never returns.
    pub(super) async fn run_scans(&self, tick: Duration) {
        let context = &self.context;
        let membership = &self.context.membership;
        let retries = Policy::new(membership.detector().base_grace(), SCAN_EVERY);
        let mut n_retries: u32 = 0;
        let mut scanned_at = Uptime::ZERO;
        let mut next_at = None;
        let mut is_guarded = false;

        loop {
            sleep(tick).await;

            let view = context.view();
            let was_guarded = std::mem::replace(&mut is_guarded, view.mass_failure.is_some());
            if is_guarded != was_guarded && context.is_repair_enabled() {
                log_guard(view.mass_failure.as_ref());
            }
            if view.suspects_partition() {
                // The scan request stays pending, so a scan runs as soon as a partition is no
                // longer suspected.
                self.request_scan();
                continue;
            }

            let (due_at, has_peer_changed) = {
                let detector = membership.detector();
                (
                    detector.next_due(scanned_at),
                    detector.changed_at() > scanned_at,
                )
            };
            if has_peer_changed {
                n_retries = 0;
            }

            let has_blocked_pins = &self.controller.has_blocked_pins;
            let is_retry = has_blocked_pins.load(Ordering::SeqCst)
                && (has_peer_changed || view.now >= scanned_at + retries.delay(n_retries));
            let deadlines = [due_at, next_at, Some(scanned_at + SCAN_EVERY)];
            let is_due = deadlines.into_iter().flatten().any(|at| at <= view.now);
            let is_wanted = self.is_scan_wanted.swap(false, Ordering::SeqCst);
            if !is_wanted && !is_due && !is_retry {
                continue;
            }

            let had_blocked_pins = has_blocked_pins.swap(false, Ordering::SeqCst);
            n_retries = if had_blocked_pins {
                n_retries.saturating_add(1)
            } else {
                0
            };
            scanned_at = view.now;

            let scanned = self.scan(view.now).await;
            self.has_backlog.store(false, Ordering::Relaxed);
            next_at = scanned.unwrap_or_else(|cause| {
                warn!(target: "cluster", "looking for pins to repair: {cause}");
                Some(view.now + membership.turn())
            });
        }
    }

    /// Passes the pins that need repair to the controller, the most urgent first. Returns when the
    /// next scan is needed. The scan ends early if more urgent pins may have appeared since it
    /// `began`.
    async fn scan(&self, began: Uptime) -> Result<Option<Uptime>, state::Error> {
        let (urgencies, next_at) = self.survey().await?;
        for urgency in urgencies {
            let mut pages = self.pages();
            while let Some(page) = pages.try_next().await? {
                let crew = self.crew();
                if self.may_be_outdated(began, next_at, urgency, &crew.view) {
                    return Ok(Some(crew.view.now));
                }

                for pin in &page {
                    if self.is_due(pin, urgency, &crew) {
                        self.submit(pin.cid).await;
                    }
                }
            }
        }

        Ok(next_at)
    }

    /// Returns whether the pass for `urgency` must end early: a partition is suspected, or more
    /// urgent pins may have appeared since the scan `began`.
    fn may_be_outdated(
        &self,
        began: Uptime,
        next_at: Option<Uptime>,
        urgency: Urgency,
        view: &ClusterView,
    ) -> bool {
        let (changed_at, due_at) = {
            let detector = self.context.membership.detector();
            (detector.changed_at(), detector.next_due(began))
        };
        let has_deadline_passed = [due_at, next_at]
            .into_iter()
            .flatten()
            .any(|at| at <= view.now);

        view.suspects_partition()
            || changed_at > began
            || urgency == Urgency::NoSource && has_deadline_passed
    }

    /// Returns whether a pin has this urgency, and it is this peer's turn to repair it.
    fn is_due(&self, pin: &Pin, urgency: Urgency, crew: &Crew) -> bool {
        let Some(replication) = Replication::of(pin) else {
            return false;
        };

        Urgency::of(&replication, &crew.view) == urgency
            && self
                .turn_at(pin, crew)
                .is_some_and(|at| at <= crew.view.now)
    }

    /// Returns the urgencies of the pins that this peer should repair now, and the earliest time at
    /// which it should repair another.
    async fn survey(&self) -> Result<(BTreeSet<Urgency>, Option<Uptime>), state::Error> {
        let crew = self.crew();
        let mut pages = self.pages();
        let mut urgencies = BTreeSet::new();
        let mut next_at = None;
        let mut n_below_min = 0;
        let mut n_below_max = 0;

        while let Some(page) = pages.try_next().await? {
            for pin in &page {
                let Some(replication) = Replication::of(pin) else {
                    continue;
                };
                let n_online = replication.n_online(&crew.view);
                n_below_min += i64::from(n_online < replication.min);
                n_below_max += i64::from(n_online < replication.max);

                match self.turn_at(pin, &crew) {
                    Some(at) if at <= crew.view.now => {
                        urgencies.insert(Urgency::of(&replication, &crew.view));
                        self.has_backlog.store(true, Ordering::Relaxed);
                    }
                    at => next_at = next_at.into_iter().chain(at).min(),
                }
            }
        }

        metrics::PINS_UNDER_REPLICATED.set(n_below_min);
        metrics::PINS_TO_REFILL.set(n_below_max);
        Ok((urgencies, next_at))
    }

    /// Streams the pins that have not expired. If repair is off, nothing is urgent, and the stream
    /// is throttled.
    fn pages(&self) -> BoxStream<'static, Result<Vec<Pin>, state::Error>> {
        let is_throttled = !self.context.is_repair_enabled();
        let now = self.context.slowest_clock();
        let pages = self
            .context
            .consensus
            .pinset()
            .pages()
            .zip(futures::stream::iter(1_u32..));

        let pages = pages.then(move |(page, n_pages)| async move {
            if is_throttled && n_pages > PAGES_AT_ONCE {
                sleep((PAGE_PAUSE * n_pages).min(MAX_PAGE_PAUSE)).await;
            }
            let mut page = page?;
            page.retain(|pin| !pin.awaits_removal_at(now));
            Ok(page)
        });
        pages.boxed()
    }

    fn crew(&self) -> Crew {
        let view = self.context.view();
        let live = self.context.membership.live_members();
        let mut busy = self.context.reports.senders(|report| report.repairing);
        busy.retain(|peer| live.contains(peer));
        Crew { view, live, busy }
    }

    /// Returns the time from which this peer should change a pin's allocations. Returns `None` if
    /// they need no change, or if a peer that ranks before this one is working. In the second case
    /// a later scan checks the result.
    fn turn_at(&self, pin: &Pin, crew: &Crew) -> Option<Uptime> {
        let replication = Replication::of(pin)?;
        let head_start = if replication.n_sources(&crew.view) == 0 {
            NO_SOURCE_DELAY
        } else {
            Duration::ZERO
        };
        let due_at = self.due_at(&replication, &crew.view)? + head_start;

        if rank(&pin.cid, &self.context.peer, &crew.busy) > 0 {
            self.controller
                .has_blocked_pins
                .store(true, Ordering::SeqCst);
            return None;
        }
        Some(due_at + self.delay(&pin.cid, &crew.live))
    }

    /// Returns the time from which a pin's allocations need a change, if any. Surplus replicas on
    /// drained peers are left to the drain.
    fn due_at(&self, replication: &Replication<'_>, view: &ClusterView) -> Option<Uptime> {
        let Replication { max, peers, .. } = *replication;
        if self.context.config.follower_mode {
            return None;
        }
        if peers.len() > max && !peers.iter().any(|peer| view.peer(peer).is_leaving) {
            return Some(Uptime::ZERO);
        }

        let due_at = replication
            .repair_at(view)
            .filter(|_| self.context.is_repair_enabled())?;
        // A pin is skipped if no peer could take a new replica. A member that joins or returns
        // triggers another scan.
        may_change(replication, view).then_some(due_at)
    }

    /// Returns how long this peer leaves a pin to the peers that rank before it. A Raft leader
    /// waits one turn at most.
    fn delay(&self, cid: &Cid, live: &[PeerId]) -> Duration {
        let max_turns = if self.context.consensus.may_replace() == Some(true) {
            1
        } else {
            u32::MAX
        };
        self.context.membership.turn() * rank(cid, &self.context.peer, live).min(max_turns)
    }

    async fn submit(&self, cid: Cid) {
        if self.context.is_repair_enabled() && self.context.config.repair.dry_run {
            self.controller.log_dry_run(cid).await;
        }
        drop(self.controller.submit(cid, Lane::Repair).await);
    }

    /// Once per ping interval, checks the watched pins. Never returns.
    pub(super) async fn run_checks(&self) {
        loop {
            sleep(self.context.config.monitor_ping_interval.to_std()).await;
            self.check_watched().await;
        }
    }

    async fn check_watched(&self) {
        let context = &self.context;
        let crew = self.crew();
        let turn = context.membership.turn();
        let is_due =
            |cid: &Cid, at: &mut Uptime| *at + turn + self.delay(cid, &crew.live) <= crew.view.now;
        let due: Vec<Cid> = self
            .watched
            .lock()
            .extract_if(.., is_due)
            .map(|(cid, _)| cid)
            .collect();

        for cid in due {
            let Ok(Some(pin)) = context.consensus.pinset().get(&cid) else {
                continue;
            };
            match self.turn_at(&pin, &crew) {
                Some(at) if at > crew.view.now => self
                    .controller
                    .has_blocked_pins
                    .store(true, Ordering::SeqCst),
                Some(_) => self.submit(cid).await,
                None => {}
            }
        }
    }

    /// Submits this peer's share of the pins that members keep failing to get. Never returns.
    pub(super) async fn run_failures(&self, tick: Duration) {
        let context = &self.context;
        loop {
            sleep(tick).await;
            self.failed_replicas.collect(context).await;

            let crew = self.crew();
            let repairs = context.is_repair_enabled();
            let is_due = |cid: &Cid, holder: &PeerId, known_for: Duration| {
                !repairs || self.is_failure_due(cid, holder, known_for, &crew)
            };

            for (cid, holder) in self.failed_replicas.take(crew.view.now, is_due) {
                let is_own = holder == context.peer;
                let has_turn = is_own || rank(&cid, &context.peer, &crew.live) < N_FAILURE_TURNS;
                if repairs && has_turn && self.can_replace(&cid, &holder, &crew.view) {
                    self.submit(cid).await;
                }
            }
        }
    }

    /// Returns whether the members that rank before this one have had their time for a failed
    /// replica.
    fn is_failure_due(&self, cid: &Cid, holder: &PeerId, known_for: Duration, crew: &Crew) -> bool {
        let own = &self.context.peer;
        let n_before = rank(cid, own, &crew.live);
        if n_before >= N_FAILURE_TURNS && holder != own {
            return true;
        }

        let delay = self.context.membership.turn() * n_before.min(N_FAILURE_TURNS);
        !crew.view.suspects_partition() && known_for >= delay && rank(cid, own, &crew.busy) == 0
    }

    /// Returns whether another peer could take the place of `holder`. If that was added as a
    /// replacement, the pin is left to the member that added it, which knows which peers have
    /// already failed.
    fn can_replace(&self, cid: &Cid, holder: &PeerId, view: &ClusterView) -> bool {
        let Ok(Some(pin)) = self.context.consensus.pinset().get(cid) else {
            return false;
        };

        Replication::of(&pin).is_some_and(|replication| {
            let mut established = replication.peers.iter().take(replication.max);
            established.any(|peer| peer == holder) && may_change(&replication, view)
        })
    }

    /// Passes the stored move requests to the controller, at startup and whenever some are added.
    /// Never returns.
    pub(super) async fn run_moves(&self) {
        let moves = &self.context.moves;
        let mut after = None;
        loop {
            let page = match moves.page(after.as_ref(), PAGE) {
                Ok(page) => page,
                Err(cause) => {
                    error!(target: "cluster", "reading which pins are to move: {cause}");
                    sleep(FAILURE_PAUSE).await;
                    continue;
                }
            };

            after = page.last().map(|move_request| move_request.cid);
            for move_request in page {
                drop(self.controller.submit(move_request.cid, Lane::Moves).await);
            }

            if after.is_none() {
                moves.added.notified().await;
            }
        }
    }
}

/// Returns whether a pin has a surplus replica, can do without a removed member, or could get a new
/// replica.
fn may_change(replication: &Replication<'_>, view: &ClusterView) -> bool {
    let Replication { min, max, peers } = *replication;
    let has_removed = peers.iter().any(|peer| view.removed.contains(peer));
    if has_removed && replication.n_online(view) >= min {
        return true;
    }

    let mut others = view.peers.iter().filter(|(peer, _)| !peers.contains(peer));
    peers.len() > max || others.any(|(_, other)| other.is_target())
}

fn log_guard(failure: Option<&MassFailure>) {
    let Some(MassFailure { peers, n_members }) = failure else {
        return info!(target: "cluster", routine = true, "enough members are online again: pins are repaired");
    };

    let names: Vec<String> = peers.iter().map(ToString::to_string).collect();
    error!(
        target: "cluster",
        routine = true,
        "{} of {n_members} members vanished at once, or their IPFS daemons did: no pin is \
         repaired until some come back. Remove those that are gone for good with \
         `ipfs-cluster-ctl peers rm <peer>`: {}",
        peers.len(),
        names.join(" ")
    );
}
