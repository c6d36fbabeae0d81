//! The placement controller: carries out the steps of [`plan`](super::plan) for one pin until
//! nothing is left to do.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::observe::metrics;
use base::task::Tasks;
use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, Pin, Replica, TrackerStatus};
use custody::Need;
use parking_lot::Mutex;
use store::move_requests::Move;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use wire::replicas::{Evidence, Reason};

use super::batches::MAX_CONCURRENT_PINS;
use super::context::Context;
use super::copies::{Copies, NewReplicas};
use super::download_events::Arrivals;
use super::failed_targets::{AVOIDED_FOR, FailedTargets, LAST_RESORT_AFTER};
use super::inquiry::Explanation;
use super::permits::{Judged, Observed, Permits, ReallocationError, reallocation};
use super::plan::{Health, Obstacle, Replication, Situation, Step, without};
use super::space::Demand;
use super::verification::POLL_BACKOFF;
use super::view::{ClusterView, PeerView};
use super::waits::{Entry as WaitEntry, Waits};
use super::writer::Writer;

/// Maximum number of pins that are being worked on for each [`Lane`]. Pins that wait for a download
/// do not count.
pub(super) const WINDOW: usize = 1024;
/// Maximum number of pins that wait for a copy from another peer. Further pins keep their slots,
/// which stops new copies.
const MAX_WAITING: usize = 8192;
/// Maximum number of pins that wait for content that no peer has. Further ones are left to a later
/// scan.
const MAX_WAITING_WITHOUT_SOURCE: usize = 256;
/// How long pins without a source wait for the others. Their downloads stall, so on each target
/// they must be queued last.
pub(super) const NO_SOURCE_DELAY: Duration = Duration::from_secs(3);

/// Shortest and longest pause between two checks of a pin that is being fetched.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// How long a pin of a drained peer waits before the drain says why.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Number of failed pin attempts after which a peer is no longer expected to get the content.
pub(super) const MAX_ATTEMPTS: u64 = 3;

/// How long the controller waits for an allocated peer that is not fetching the content, as a
/// multiple of the grace period (the time that a peer may be offline before repair).
const GRACES_UNTIL_LATE: u32 = 5;

/// Maximum number of times that a move adds its destination peer to a pin's allocations, if
/// concurrent writes keep removing that peer.
const MAX_MOVE_ADDS: u32 = 3;

/// The reason why a pin is being reconciled. Each reason has its own concurrency limit, so none can
/// starve the others.
#[derive(Debug, Clone, Copy)]
pub(super) enum Lane {
    /// Pins that the background scan has found to have lost, failed or surplus replicas.
    Repair,
    /// Replica moves that an operator has requested, read from the database.
    Moves,
    /// Pins that a user has just changed.
    User,
    /// Pins that are allocated to a drained peer.
    Drain,
}

/// Why a pin keeps its allocations for now.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReconcileError {
    /// The pin is blocked. The text names the obstacle and a way out.
    #[error("{0}")]
    Blocked(String),
    #[error("{0}")]
    Reallocation(#[from] ReallocationError),
    /// The pin's move could not be read or removed.
    #[error("{0}")]
    Moves(#[from] store::Error),
    #[error("{0}")]
    Pinset(#[from] state::Error),
}

/// Why a move is given up without a write to the pinset.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("{0}")]
    Blocked(Obstacle),
    /// The release rule keeps refusing to let the source go.
    #[error("{0}")]
    Refused(String),
    #[error("other writes keep removing the target{last_error}")]
    TargetRemoved { last_error: String },
}

/// The capacity that the reconciliation of one pin occupies.
#[derive(Default)]
struct Slot {
    /// A permit of the pin's lane, or of one of the pools of waiting pins.
    permit: Option<OwnedSemaphorePermit>,
    /// `None` until the pin waits, and then whether some peer has its content.
    has_source: Option<bool>,
    /// Receives the reason if the pin is blocked before it first waits.
    blocked: Option<oneshot::Sender<String>>,
}

/// Reconciles pins. It is the only component that changes the allocations of existing pins without
/// a user's write.
pub(super) struct Controller {
    context: Arc<Context>,
    tasks: Tasks,
    writer: Writer,
    copies: Arc<Copies>,
    arrivals: Arc<Arrivals>,
    failed_targets: FailedTargets,
    probes: Semaphore,
    permits: Permits,
    pub(super) waits: Waits,
    windows: [Arc<Semaphore>; 4],
    waiting: Arc<Semaphore>,
    waiting_without_source: Arc<Semaphore>,
    /// The pins that a background task is reconciling, and whether each was submitted again
    /// meanwhile. The lock is never held across an await.
    running: Mutex<HashMap<Cid, bool>>,
    /// Whether some pin could not be reconciled in the background, so that a later scan must find
    /// it again.
    pub(super) has_blocked_pins: AtomicBool,
}

/// The state that the reconciliation of one pin keeps between its steps.
struct Attempt {
    /// When the reconciliation of the pin began, or last added peers to its allocations.
    since: Instant,
    /// The peers that the last write added to the allocations.
    added: Vec<PeerId>,
    n_adds: u32,
    /// The peers that were fetching the content when the replicas were last checked.
    fetching: Vec<PeerId>,
    /// Since when the release rule has refused for a reason that needs the operator.
    stuck_since: Option<Instant>,
    size: Size,
    /// The replicas that the next write is to add.
    planned: Option<NewReplicas>,
    /// The replicas that the last write has added, until their peers have the content.
    copying: Option<NewReplicas>,
    /// Whether a peer had the content when the replicas were last checked.
    has_source: bool,
    /// Why the most recently failed peer did not get the content.
    failure: Option<String>,
    /// The last error that an allocated peer reported, formatted for appending to a message. It is
    /// saved because another member may remove the failing peer from the allocations before the
    /// local peer gives up on it.
    last_error: String,
}

/// The size of a pin, which is looked up when it first needs a new replica.
#[derive(Clone, Copy)]
enum Size {
    NotAsked,
    Asked(Option<u64>),
}

impl Size {
    const fn n_bytes(self) -> Option<u64> {
        match self {
            Self::NotAsked => None,
            Self::Asked(n_bytes) => n_bytes,
        }
    }
}

/// What the allocated peers have reported about their replicas of one pin.
#[derive(Default)]
struct Replicas {
    healths: HashMap<PeerId, Health>,
    /// The peers that lack the content, but have had it or cannot tell.
    lost: Vec<PeerId>,
    /// Whether the lower cluster of some peer has lost the pin.
    is_lost_below: bool,
}

impl Replicas {
    fn health_of(&self, peer: &PeerId) -> Health {
        self.healths.get(peer).copied().unwrap_or(Health::Unknown)
    }

    fn any_is(&self, wanted: Health) -> bool {
        self.healths.values().any(|health| *health == wanted)
    }
}

impl Attempt {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            added: Vec::new(),
            n_adds: 0,
            fetching: Vec::new(),
            stuck_since: None,
            size: Size::NotAsked,
            planned: None,
            copying: None,
            has_source: false,
            failure: None,
            last_error: String::new(),
        }
    }

    /// Decides what to expect of an allocated peer's replica. Failures of a peer that was just
    /// allocated are ignored for a grace period.
    fn health(
        &self,
        peer: &PeerId,
        evidence: &Evidence,
        view: &PeerView,
        grace: Duration,
    ) -> Health {
        let is_late = self.since.elapsed() >= grace * GRACES_UNTIL_LATE;
        let is_new = self.added.contains(peer) && self.since.elapsed() < grace;

        match (evidence.status, evidence.n_attempts) {
            _ if evidence.replica.counts() => Health::Pinned,
            _ if is_new => Health::Fetching,
            // A lower cluster has already tried to repair the pin.
            _ if evidence.reason == Reason::LostBelow => Health::Failed,
            // A drained peer is not waited for, because it would only have to pass the content on.
            _ if view.is_leaving && evidence.is_stalled => Health::Failed,
            // The attempt count includes the running attempt, which has not failed yet.
            (TrackerStatus::PINNING, n) if n > MAX_ATTEMPTS => Health::Failed,
            (TrackerStatus::PIN_QUEUED | TrackerStatus::PIN_ERROR, MAX_ATTEMPTS..) => {
                Health::Failed
            }
            (TrackerStatus::PINNING | TrackerStatus::PIN_QUEUED, _) => Health::Fetching,
            _ if view.is_online() && !is_late => Health::Fetching,
            (TrackerStatus::PIN_ERROR, _) => Health::Failed,
            _ => Health::Unknown,
        }
    }

    /// Records why a peer is no longer expected to get the content. A bare status does not replace
    /// an earlier explanation.
    fn note_failure(&mut self, peer: &PeerId, evidence: &Evidence) {
        let Evidence { status, error, .. } = evidence;

        if evidence.replica == Replica::Lost {
            self.failure = Some(format!("{peer} has lost the content"));
        } else if !error.is_empty() {
            self.failure = Some(format!("{peer} cannot fetch the content ({error})"));
        } else if self.failure.is_none() {
            self.failure = Some(format!("{peer} cannot fetch the content ({status})"));
        }
    }

    /// Returns whether the pin must be followed although its allocations need no change.
    fn has_metered_copy(&self) -> bool {
        self.copying.as_ref().is_some_and(NewReplicas::is_metered)
    }

    fn explain(&self, cid: &Cid, obstacle: Obstacle) -> ReconcileError {
        let way_out = obstacle.way_out();
        let text = Explanation::sentence(cid, &format!("{obstacle} ({way_out})"));
        ReconcileError::Blocked(match &self.failure {
            Some(failure) => format!("{text}; {failure}"),
            None => text,
        })
    }

    /// Returns the pause before the next check. A peer forgets a verification unless it is asked
    /// often.
    fn pause(&self, is_verifying: bool) -> Duration {
        let max = if is_verifying {
            POLL_BACKOFF.max()
        } else {
            MAX_PAUSE
        };
        (self.since.elapsed() / 4).clamp(MIN_PAUSE, max)
    }
}

impl Controller {
    pub(super) fn start(context: Arc<Context>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            writer: Writer::start(Arc::clone(&context.consensus), &tasks),
            copies: Copies::new(Arc::clone(&context), tasks.clone()),
            arrivals: Arrivals::new(Arc::clone(&context), tasks.clone()),
            failed_targets: FailedTargets::default(),
            probes: Semaphore::new(MAX_CONCURRENT_PINS),
            permits: Permits::new(),
            waits: Waits::default(),
            windows: std::array::from_fn(|_| Arc::new(Semaphore::new(WINDOW))),
            waiting: Arc::new(Semaphore::new(MAX_WAITING)),
            waiting_without_source: Arc::new(Semaphore::new(MAX_WAITING_WITHOUT_SOURCE)),
            running: Mutex::default(),
            has_blocked_pins: AtomicBool::new(false),
            context,
            tasks,
        })
    }

    /// Reconciles a pin in the background. Waits first if the concurrency limit of `lane` is
    /// reached (backpressure). The receiver gets the reason if the pin is blocked, and is closed if
    /// the pin is done or waits for a download.
    pub(super) async fn submit(
        self: &Arc<Self>,
        cid: Cid,
        lane: Lane,
    ) -> oneshot::Receiver<String> {
        let permit = Arc::clone(&self.windows[lane as usize])
            .acquire_owned()
            .await
            .ok();
        let (blocked, reason) = oneshot::channel();
        let slot = Slot {
            permit,
            has_source: None,
            blocked: Some(blocked),
        };

        self.spawn(cid, slot);
        reason
    }

    /// Returns whether any pin is being reconciled in the background.
    pub(super) fn is_busy(&self) -> bool {
        !self.running.lock().is_empty()
    }

    /// Reconciles a pin in the background, unless the concurrency limit is reached. In that case a
    /// later scan of the pinset finds the pin.
    pub(super) fn try_submit(self: &Arc<Self>, cid: Cid, lane: Lane) {
        let Ok(permit) = Arc::clone(&self.windows[lane as usize]).try_acquire_owned() else {
            self.has_blocked_pins.store(true, Ordering::SeqCst);
            return;
        };

        let slot = Slot {
            permit: Some(permit),
            ..Slot::default()
        };
        self.spawn(cid, slot);
    }

    fn spawn(self: &Arc<Self>, cid: Cid, mut slot: Slot) {
        match self.running.lock().entry(cid) {
            Entry::Occupied(mut is_resubmitted) => {
                is_resubmitted.insert(true);
                return;
            }
            Entry::Vacant(entry) => entry.insert(false),
        };

        let controller = Arc::clone(self);
        self.tasks.spawn_until_stopped("placing a pin", async move {
            loop {
                if let Err(reason) = controller.reconcile_in(cid, &mut slot).await {
                    debug!(target: "cluster", "{cid} keeps its allocations for now: {reason}");
                    controller.has_blocked_pins.store(true, Ordering::SeqCst);
                    if let Some(blocked) = slot.blocked.take() {
                        let _ = blocked.send(reason.to_string());
                    }
                }

                let mut running = controller.running.lock();
                if running.remove(&cid) != Some(true) {
                    return;
                }
                running.insert(cid, false);
            }
        });
    }

    /// Changes the allocations of a pin step by step until they need no further change. An error
    /// says why the pin cannot be reconciled at present.
    pub(super) async fn reconcile(&self, cid: Cid) -> Result<(), ReconcileError> {
        self.reconcile_in(cid, &mut Slot::default()).await
    }

    /// Exchanges the slot of a pin that waits for a download, so that it holds up no other pin.
    /// Fails if too many pins already wait for content that no peer has.
    async fn begin_waiting(&self, slot: &mut Slot, has_source: bool) -> Result<(), Obstacle> {
        if slot.permit.is_none() || slot.has_source == Some(has_source) {
            return Ok(());
        }

        slot.permit = if has_source {
            Arc::clone(&self.waiting).acquire_owned().await.ok()
        } else {
            let permit = Arc::clone(&self.waiting_without_source).try_acquire_owned();
            Some(permit.map_err(|_| Obstacle::NoSource)?)
        };
        slot.has_source = Some(has_source);
        slot.blocked = None;
        Ok(())
    }

    async fn reconcile_in(&self, cid: Cid, slot: &mut Slot) -> Result<(), ReconcileError> {
        let context = &*self.context;
        let repairs = context.is_repair_enabled() && !context.config.repair.dry_run;
        let mut attempt = Attempt::new();
        let wait = self.waits.entry(cid);
        let mut arrivals = self.arrivals.subscribe(&cid);

        loop {
            arrivals.clear();
            let move_request = context.moves.of(&cid)?;
            let is_move = move_request.is_some();
            let read = context.consensus.pinset().stored(&cid)?;
            let Judged {
                step,
                permit,
                refusal,
                is_verifying,
            } = match &read {
                // The step is boxed, so that a waiting pin does not keep its memory.
                Some(read) => {
                    Box::pin(self.next_step(
                        &read.pin,
                        move_request.as_ref(),
                        repairs,
                        &mut attempt,
                        &wait,
                    ))
                    .await
                }
                None => Step::Done.into(),
            };

            if let Some(move_request) = move_request.clone()
                && let Some(result) = self.result_of_move(&step, refusal.as_ref(), &attempt)
            {
                let failure = result.err().map(|cause| cause.to_string());
                context.moves.finish(move_request, failure).await?;
                attempt = Attempt::new();
                continue;
            }

            let (read, peers) = match (read, &step) {
                (Some(read), Step::Add(peers) | Step::Release(peers) | Step::Abandon(peers)) => {
                    (read, peers)
                }
                (None, Step::Done) => return Ok(()),
                (_, Step::Done) if !attempt.has_metered_copy() => return Ok(()),
                (_, Step::Blocked(obstacle)) if !is_move => {
                    return Err(match refusal {
                        Some(refusal) => ReconcileError::Blocked(refusal.text),
                        None => attempt.explain(&cid, *obstacle),
                    });
                }
                _ => {
                    let waiting = self
                        .begin_waiting(slot, attempt.has_source || is_move)
                        .await;
                    waiting.map_err(|obstacle| attempt.explain(&cid, obstacle))?;
                    arrivals.expect(if is_verifying { &[] } else { &attempt.fetching });
                    arrivals.wait(attempt.pause(is_verifying)).await;
                    continue;
                }
            };

            if let Some(planned) = &mut attempt.planned {
                if Box::pin(planned.admit(&mut arrivals)).await > MIN_PAUSE {
                    // The cluster may have changed while this step was delayed, so it is planned
                    // again.
                    continue;
                }
                Box::pin(planned.begin(&read.pin)).await;
            }

            let before = read.pin.allocations.clone().unwrap_or_default();
            let had_source = attempt.has_source;
            let is_replacing = Replication::of(&read.pin).is_some_and(|r| peers.len() > r.max);
            let replacement = reallocation(read, peers, permit.as_deref())?;
            if !self.writer.replace(replacement).await {
                sleep(attempt.pause(false)).await;
                continue;
            }
            self.on_written(&cid, &before, peers, is_move, &mut attempt);

            if let Some(move_request) = move_request
                && matches!(step, Step::Abandon(_))
            {
                let reason = attempt.failure.take().unwrap_or_default();
                context.moves.finish(move_request, Some(reason)).await?;
            }

            // Peers that were just added have nothing to report yet. Without surplus peers, the
            // pin may need no further step.
            if had_source && is_replacing && !attempt.added.is_empty() {
                let waiting = self.begin_waiting(slot, true).await;
                waiting.map_err(|obstacle| attempt.explain(&cid, obstacle))?;
                arrivals.wait(MIN_PAUSE).await;
            }
        }
    }

    /// Logs what repair would do with a pin.
    pub(super) async fn log_dry_run(&self, cid: Cid) {
        let Ok(Some(pin)) = self.context.consensus.pinset().get(&cid) else {
            return;
        };

        let evidence = self.probe(&pin).await;
        let observed = Observed {
            pin: &pin,
            evidence: &evidence,
            view: &self.context.view(),
        };
        let (step, _) = self
            .propose(&observed, None, true, &mut Attempt::new())
            .await;
        if let Step::Add(peers) = step {
            let added = without(&peers, pin.allocations.as_deref().unwrap_or_default());
            info!(target: "cluster", "dry run: {cid} would move to {}", listed(&added));
        }
    }

    /// Asks the allocated peers about their replicas.
    async fn probe(&self, pin: &Pin) -> Vec<(PeerId, Evidence)> {
        let Some(Replication { peers, .. }) = Replication::of(pin) else {
            return Vec::new();
        };

        let _probe = self.probes.acquire().await;
        self.context.batches.replicas(pin.cid, peers).await
    }

    /// Asks the allocated peers, plans the next step, and puts it to the release rule.
    async fn next_step(
        &self,
        pin: &Pin,
        move_request: Option<&Move>,
        repairs: bool,
        attempt: &mut Attempt,
        wait: &WaitEntry<'_>,
    ) -> Judged {
        let evidence = self.probe(pin).await;
        let observed = Observed {
            pin,
            evidence: &evidence,
            view: &self.context.view(),
        };

        let copying = attempt.copying.take();
        attempt.copying = copying.and_then(|copy| copy.follow(pin, &evidence));

        let charge = attempt.planned.take().and_then(NewReplicas::into_charge);
        let (step, need) = self
            .propose_with_size(&observed, move_request, repairs, attempt)
            .await;
        let targets = match &step {
            Step::Add(peers) => without(peers, pin.allocations.as_deref().unwrap_or_default()),
            _ => Vec::new(),
        };
        let mut planned = self.copies.plan(targets, attempt.size.n_bytes());
        planned.inherit(charge);
        attempt.planned = matches!(step, Step::Add(_)).then_some(planned);

        let judged = self
            .permits
            .judge(&self.context, &observed, step, need)
            .await;

        let is_stuck = judged
            .refusal
            .as_ref()
            .is_some_and(|refusal| refusal.is_stuck);
        attempt.stuck_since = is_stuck.then(|| attempt.stuck_since.unwrap_or_else(Instant::now));
        self.note_wait(&observed, &judged, attempt.since, wait);
        judged
    }

    /// Records why a pin of a drained peer waits, once that is more than the ordinary short copy.
    fn note_wait(
        &self,
        observed: &Observed<'_>,
        judged: &Judged,
        since: Instant,
        wait: &WaitEntry<'_>,
    ) {
        let leaving = observed.leaving();
        if judged.step != Step::Wait || leaving.is_empty() {
            return wait.clear();
        }

        let explanation = judged.refusal.clone();
        match explanation.or_else(|| observed.explain_download(&self.context)) {
            Some(explanation) if since.elapsed() >= EXPLAIN_AFTER => {
                wait.set(since, leaving, explanation);
            }
            _ => wait.clear(),
        }
    }

    /// Like [`Self::propose`], but chooses new peers only once the size of the pin is known.
    async fn propose_with_size(
        &self,
        observed: &Observed<'_>,
        move_request: Option<&Move>,
        repairs: bool,
        attempt: &mut Attempt,
    ) -> (Step, Need) {
        let proposal = self.propose(observed, move_request, repairs, attempt).await;
        if !matches!((&proposal.0, attempt.size), (Step::Add(_), Size::NotAsked)) {
            return proposal;
        }

        attempt.size = Size::Asked(self.copies.size_of(observed.pin).await);
        self.propose(observed, move_request, repairs, attempt).await
    }

    /// Plans the next step. Also returns the replicas that must stay if that is a release.
    async fn propose(
        &self,
        observed: &Observed<'_>,
        move_request: Option<&Move>,
        repairs: bool,
        attempt: &mut Attempt,
    ) -> (Step, Need) {
        let Observed {
            pin,
            evidence,
            view,
        } = *observed;
        let replicas = self.assess(pin.cid, evidence, view, attempt);

        // Like an offline peer, a lower cluster may have lost only its access to the content, so it
        // is replaced.
        let is_pinned = replicas.any_is(Health::Pinned);
        let is_retained = replicas.any_is(Health::Failed)
            && !is_pinned
            && (replicas.is_lost_below || self.context.is_retained_anywhere(&pin.cid).await);
        attempt.has_source = is_retained || is_pinned;

        let situation = Situation {
            is_retained,
            lost: &replicas.lost,
            demand: &Box::pin(self.demand(attempt.size, view)).await,
            pin,
            view,
            health: &|peer| replicas.health_of(peer),
            failed_targets: &self.failed_targets.of(&pin.cid, AVOIDED_FOR),
            repairs: repairs && !self.has_expired(pin),
        };

        // A requested move exchanges one replica for another, whatever state the others are in.
        if let Some(move_request) = move_request {
            return (situation.plan_move(move_request), Need::replicas(pin, 1));
        }

        let step = self.plan_with_last_resort(&situation, attempt.has_source);
        let need = situation.need_for(&step);
        (step, need)
    }

    /// Describes a new replica. Until a pin has needed one, no daemon is asked for its limit.
    async fn demand(&self, size: Size, view: &ClusterView) -> Demand {
        let headroom = match size {
            Size::NotAsked => BTreeMap::new(),
            Size::Asked(n_bytes) => self.copies.headroom(n_bytes, view).await,
        };

        // The copies under way are read last, because other pins reserve space meanwhile.
        Demand {
            headroom,
            ..self.copies.demand(size.n_bytes())
        }
    }

    /// Judges the replica of each allocated peer by its evidence, and records the peers that have
    /// failed to get the content.
    fn assess(
        &self,
        cid: Cid,
        evidence: &[(PeerId, Evidence)],
        view: &ClusterView,
        attempt: &mut Attempt,
    ) -> Replicas {
        let grace = self.grace();
        let peers: Vec<PeerId> = evidence.iter().map(|(peer, _)| *peer).collect();

        // If a peer that this controller added to the pin is no longer allocated, another member
        // has given up on that peer. Record the peer as having failed to fetch the pin.
        for peer in without(&attempt.added, &peers) {
            self.failed_targets.insert(cid, peer);
        }

        let mut replicas = Replicas::default();
        attempt.fetching.clear();
        for (peer, evidence) in evidence {
            let health = attempt.health(peer, evidence, view.peer(peer), grace);
            let is_repeated = replicas.healths.insert(*peer, health).is_some();
            if health == Health::Fetching && !is_repeated {
                attempt.fetching.push(*peer);
            }
            if matches!(evidence.replica, Replica::Lost | Replica::Missing) {
                replicas.lost.push(*peer);
            }
            replicas.is_lost_below |= evidence.reason == Reason::LostBelow;

            if evidence.replica != Replica::Unknown && !evidence.error.is_empty() {
                attempt.last_error = format!("; {peer} reported: {}", evidence.error);
            }
            if health == Health::Failed {
                self.failed_targets.insert(cid, *peer);
                attempt.note_failure(peer, evidence);
            }
        }

        replicas
    }

    /// Returns whether a pin has expired by the clocks of all members.
    fn has_expired(&self, pin: &Pin) -> bool {
        pin.awaits_removal_at(Time::now()) && pin.awaits_removal_at(self.context.slowest_clock())
    }

    /// Plans the next step. If that adds no peer although the content has a source, plans again
    /// with the peers whose failures are not recent.
    fn plan_with_last_resort(&self, situation: &Situation<'_>, has_source: bool) -> Step {
        let step = situation.plan();
        let may_lack_target = matches!(
            step,
            Step::Blocked(
                Obstacle::NoCandidate
                    | Obstacle::AwaitedCandidate(_)
                    | Obstacle::FailedCandidate(_)
            ) | Step::Done
        );
        if !may_lack_target || !has_source {
            return step;
        }

        let recently_failed = self
            .failed_targets
            .of(&situation.pin.cid, LAST_RESORT_AFTER);
        let last_resort = Situation {
            failed_targets: &recently_failed,
            ..*situation
        };
        last_resort.plan()
    }

    /// Returns the result of a replica move if the planned `step` ends the move without a pinset
    /// write. A move that cannot proceed fails after a grace period.
    fn result_of_move(
        &self,
        step: &Step,
        refusal: Option<&Explanation>,
        attempt: &Attempt,
    ) -> Option<Result<(), MoveError>> {
        if let Some((refusal, since)) = refusal.zip(attempt.stuck_since) {
            let is_late = since.elapsed() >= self.grace();
            return is_late.then(|| Err(MoveError::Refused(refusal.text.clone())));
        }

        match step {
            Step::Done => Some(Ok(())),
            Step::Blocked(obstacle) if attempt.since.elapsed() >= self.grace() => {
                Some(Err(MoveError::Blocked(*obstacle)))
            }
            Step::Add(_) if attempt.n_adds >= MAX_MOVE_ADDS => {
                let last_error = attempt.last_error.clone();
                Some(Err(MoveError::TargetRemoved { last_error }))
            }
            _ => None,
        }
    }

    fn on_written(
        &self,
        cid: &Cid,
        before: &[PeerId],
        after: &[PeerId],
        is_move: bool,
        attempt: &mut Attempt,
    ) {
        let added = without(after, before);
        let removed = without(before, after);
        if !removed.is_empty() {
            let removed = listed(&removed);
            match &attempt.failure {
                Some(failure) => {
                    warn!(target: "cluster", "{cid} has moved out of {removed}; {failure}");
                }
                None => {
                    info!(target: "cluster", routine = true, "{cid} has moved out of {removed}");
                }
            }
        }

        if added.is_empty() {
            attempt.added.clear();
            return;
        }

        let view = self.context.view();
        if !is_move && !before.iter().any(|peer| view.peer(peer).is_leaving) {
            metrics::PINS_REPAIRED.inc();
        }
        info!(target: "cluster", routine = true, "repinned {cid} to {}", listed(&added));

        let n_adds = attempt.n_adds + 1;
        let failure = attempt.failure.take();
        let last_error = std::mem::take(&mut attempt.last_error);
        *attempt = Attempt {
            added,
            n_adds,
            size: attempt.size,
            copying: attempt.planned.take(),
            failure,
            last_error,
            ..Attempt::new()
        };
    }

    fn grace(&self) -> Duration {
        self.context.membership.detector().base_grace()
    }
}

fn listed(peers: &[PeerId]) -> String {
    peers
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}
