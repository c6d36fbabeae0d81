//! Drains: feeds the pins of drained peers to the controller, and measures the progress.
//!
//! Every Rust peer that may write moves its share of the pins. One of them, the coordinator, also
//! counts what is left.

mod count;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Drain, PeerId, Pin};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wire::directives::{Directive, DirectiveKind};

use self::count::{Count, Counter};
use super::closest::rank;
use super::context::Context;
use super::controller::{Controller, Lane, NO_SOURCE_DELAY, WINDOW};
use super::coverage::{self, is_on, pins_on};
use super::plan::Replication;
use super::reports::Share;
use super::verification::POLL_BACKOFF;

/// Maximum time between two attempts to move the remaining pins off a drained peer.
const PASS_EVERY: Duration = Duration::from_secs(3600);
/// Maximum pause between two passes over a drained peer's pins. The pause lets newly allocated pins
/// accumulate for the next pass.
const MAX_PASS_PAUSE: Duration = Duration::from_secs(10);
/// Below that maximum, the pause is at least this long for each pin that the pass has read.
const PASS_PAUSE_PER_PIN: Duration = Duration::from_millis(5);

/// How long a peer waits for the others to announce their shares of a new drain.
const SHARING_DELAY: Duration = Duration::from_millis(300);
/// How long a drain command waits for an exact count of what is left.
const FIRST_COUNT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shortest pause between two counts of what is left.
const MIN_COUNT_PAUSE: Duration = Duration::from_millis(250);
/// After a count, the coordinator pauses for at least this multiple of the time that it took.
const COUNT_IDLE_FACTOR: u32 = 10;

/// It also pauses this long for each pin that is left, up to a ping interval.
const COUNT_PAUSE_PER_PIN: Duration = Duration::from_micros(500);

/// Maximum length of the reason in a share's report.
const MAX_REASON_CHARS: usize = 700;

/// This peer's part in a drain (moving all pins off a peer).
#[derive(Default)]
struct ActiveDrain {
    /// What this peer has counted as the coordinator.
    progress: Mutex<Progress>,
    /// How many pins of this peer's share are stuck, and why.
    stuck: Mutex<(u64, String)>,
    /// The other members that move a share of the pins.
    helpers: Mutex<Vec<PeerId>>,
    pass_due: Notify,
    count_due: Notify,
    stop: CancellationToken,
}

/// What one pass over the pins of a drained peer has found.
#[derive(Default)]
struct Pass {
    /// Number of pins that were read, all of which are allocated to the drained peer.
    n_read: usize,
    /// Whether some pin has no online replica to copy from.
    lacks_sources: bool,
    /// Number of pins of this peer's share that are blocked.
    n_stuck: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Number of pins that still need the drained peer; `None` until they have been counted.
    pub(super) left: Option<u64>,
    stuck: u64,
    pub(super) everywhere: u64,
    reason: String,
}

impl Progress {
    fn of(count: &Count) -> Self {
        Self {
            left: count.left(),
            stuck: count.others.n_stuck,
            everywhere: count.n_everywhere,
            reason: count.others.reason.clone(),
        }
    }

    /// Adds what the members say about their shares of the `n_allocated` pins that are to move.
    fn add_shares(&mut self, shares: Vec<Share>, n_allocated: u64) {
        let stuck = shares.iter().map(|share| share.stuck);
        self.stuck += stuck.fold(0, u64::saturating_add).min(n_allocated);

        for share in shares {
            if share.stuck > 0 || self.reason.is_empty() {
                self.reason = share.reason;
            }
        }
    }
}

/// Lists the drains of the cluster, and does this peer's part in them.
pub(super) struct Drains {
    context: Arc<Context>,
    controller: Arc<Controller>,
    tasks: Tasks,
    /// The drains by drained peer. No lock is held across an await.
    active: Mutex<BTreeMap<PeerId, Arc<ActiveDrain>>>,
}

impl Drains {
    pub(super) fn new(context: Arc<Context>, controller: Arc<Controller>, tasks: Tasks) -> Self {
        Self {
            context,
            controller,
            tasks,
            active: Mutex::default(),
        }
    }

    /// Returns the coordinator of a drain: the member named in the drain record if it is online,
    /// else the one that received the drain command, else the Rust peer with the lowest id.
    fn mover(&self, directive: &Directive) -> PeerId {
        let context = &self.context;
        let is_alive = |peer: &PeerId| *peer == context.peer || context.membership.can_work(peer);
        let own = (!context.config.follower_mode).then_some(context.peer);
        let others = context
            .reports
            .senders(|report| report.can_write)
            .into_iter()
            .filter(is_alive);

        let designated = [directive.mover, directive.author]
            .into_iter()
            .find(is_alive);
        designated
            .or_else(|| others.chain(own).min())
            .unwrap_or(directive.mover)
    }

    /// Starts and stops this peer's drain tasks to match the replicated drain records and the set
    /// of online members.
    pub(super) fn sync(self: &Arc<Self>) {
        let context = &self.context;
        let mut directives = context.directives.active(DirectiveKind::Drain);
        directives.retain(|directive| {
            !context.config.follower_mode || self.mover(directive) == context.peer
        });

        let mut active = self.active.lock();
        for (_, ended) in
            active.extract_if(.., |peer, _| !directives.iter().any(|d| d.peer == *peer))
        {
            ended.stop.cancel();
        }

        for Directive { peer, .. } in directives {
            let drain = active.entry(peer).or_insert_with(|| self.start(peer));

            let helpers = self.helpers(&peer);
            let before = std::mem::replace(&mut *drain.helpers.lock(), helpers.clone());
            if before != helpers {
                drain.pass_due.notify_one();
            }
        }
    }

    /// Starts the task that does this peer's part in the drain of `peer`.
    fn start(self: &Arc<Self>, peer: PeerId) -> Arc<ActiveDrain> {
        let drain = Arc::<ActiveDrain>::default();

        let drains = Arc::clone(self);
        let running = Arc::clone(&drain);
        self.tasks
            .spawn_until_stopped("draining a peer", async move {
                let counter = Counter::new(Arc::clone(&drains.context), peer);
                let work = future::join3(
                    drains.move_share(peer, &running),
                    drains.coordinate(peer, &running, &counter),
                    drains.verify(peer, &running, &counter),
                );
                running.stop.run_until_cancelled(work).await;
            });

        drain
    }

    /// Returns the other live members that have announced a share of a drain.
    fn helpers(&self, peer: &PeerId) -> Vec<PeerId> {
        let senders = self
            .context
            .reports
            .shares(peer)
            .into_iter()
            .map(|(sender, _)| sender);
        senders
            .filter(|sender| self.context.membership.can_work(sender))
            .collect()
    }

    /// Returns this peer's shares of the drains, for its report.
    pub(super) fn shares(&self) -> Vec<Share> {
        let active = self.active.lock();
        let shares = active.iter().map(|(peer, drain)| self.share(peer, drain));
        shares.collect()
    }

    fn share(&self, peer: &PeerId, drain: &ActiveDrain) -> Share {
        let (n_blocked, blocked_by) = drain.stuck.lock().clone();
        let (n_stuck, waits_for) = self.controller.waits.of(peer);
        let reason = if n_blocked > 0 {
            blocked_by
        } else {
            waits_for.unwrap_or_default()
        };

        Share {
            id: peer.to_string(),
            stuck: n_blocked + n_stuck,
            reason: reason.chars().take(MAX_REASON_CHARS).collect(),
        }
    }

    /// Tells the drains that a pin has been written. `None` means that any pin may have changed.
    pub(super) fn wake(&self, pin: Option<&Pin>) {
        for (peer, drain) in self.active.lock().iter() {
            if pin.is_none_or(|pin| is_on(pin, peer)) {
                drain.pass_due.notify_one();
            }
            // A peer that takes a write may have got content with it.
            if *peer == self.context.peer || pin.is_none_or(|pin| !pin.is_remote(peer)) {
                drain.count_due.notify_one();
            }
        }
    }

    /// Returns the progress of every peer that is being drained, sorted by peer id.
    pub(super) fn list(&self) -> Vec<Drain> {
        self.allocations_left()
            .into_iter()
            .map(|drain| self.with_retained(drain))
            .collect()
    }

    /// Keeps a drain unfinished while the peer retains replicas, which it announces sooner than the
    /// coordinator counts them.
    pub(super) fn with_retained(&self, mut drain: Drain) -> Drain {
        let n_retained = self.context.n_retained_by(&drain.id);
        drain.left = drain.left.map(|left| left.max(n_retained));

        if n_retained > 0 && drain.reason.is_empty() {
            let cid = self.context.any_retained_by(&drain.id);
            let example = cid.map_or_else(String::new, |cid| format!(", such as {cid},"));
            drain.reason = format!(
                "it retains {n_retained} of them{example} until the allocated peers have read \
                 the content; \"why\" says what a pin waits for"
            );
        }
        drain
    }

    /// Returns all drains, sorted by peer. The counts are those of the coordinators.
    pub(super) fn allocations_left(&self) -> Vec<Drain> {
        let directives = self.context.directives.active(DirectiveKind::Drain);
        let mut drains: Vec<Drain> = directives
            .iter()
            .map(|directive| self.describe(directive))
            .collect();

        drains.extend(self.context.reports.foreign_drains());
        drains.sort_by_key(|drain| drain.id);
        drains.dedup_by_key(|drain| drain.id);
        drains
    }

    /// Describes a drain, with the progress that this peer has measured or that the coordinator has
    /// reported.
    pub(super) fn describe(&self, directive: &Directive) -> Drain {
        let id = directive.peer;
        let moved_by = self.mover(directive);
        let progress = self.progress(&id, &moved_by).unwrap_or_default();

        Drain {
            id,
            peername: self.context.membership.name_of(&id),
            to: directive.successor,
            moved_by,
            since: Time::from_unix_nanos(directive.since),
            left: progress.left,
            stuck: progress.stuck,
            everywhere: progress.everywhere,
            reason: progress.reason,
        }
    }

    /// Returns the last count of a drain's coordinator, which may be this peer.
    fn progress(&self, peer: &PeerId, coordinator: &PeerId) -> Option<Progress> {
        if self.is_own_count_shown(peer, coordinator)
            && let Some(drain) = self.active.lock().get(peer)
        {
            return Some(drain.progress.lock().clone());
        }

        let reported = self.context.reports.drain(coordinator, peer)?;
        Some(Progress {
            left: reported.left,
            stuck: reported.stuck,
            everywhere: reported.everywhere,
            reason: reported.reason,
        })
    }

    /// Returns whether this peer is the coordinator, or checks the zero of a coordinator whose
    /// report it cannot rely on.
    fn is_own_count_shown(&self, peer: &PeerId, coordinator: &PeerId) -> bool {
        let reports = &self.context.reports;
        let reports_zero = || {
            let reported = reports.drain(coordinator, peer);
            reported.is_some_and(|drain| drain.left == Some(0))
        };
        *coordinator == self.context.peer || !reports.has_ledger(coordinator) && reports_zero()
    }

    /// Returns whether this peer counts what is left of the drain of `peer`. A drained peer always
    /// does, because it issues its own clearance.
    fn counts(&self, peer: &PeerId) -> bool {
        let directive = self.context.directives.get(peer, DirectiveKind::Drain);
        directive.is_some_and(|directive| {
            *peer == self.context.peer || self.is_own_count_shown(peer, &self.mover(&directive))
        })
    }

    /// Moves this peer's share of the pins, again and again.
    async fn move_share(&self, peer: PeerId, drain: &ActiveDrain) {
        sleep(SHARING_DELAY).await;
        loop {
            let started = Instant::now();
            let n_read = self.pass(peer, drain).await.unwrap_or_else(|cause| {
                warn!(target: "cluster", "moving the pins of {peer}: {cause}");
                1
            });

            // Each pass reads all pins of the drained peer, so pause to let newly allocated pins
            // accumulate for the next pass.
            let for_pins = PASS_PAUSE_PER_PIN * u32::try_from(n_read).unwrap_or(u32::MAX);
            let pause = for_pins.max(started.elapsed() * 4);
            sleep(pause.clamp(SHARING_DELAY, MAX_PASS_PAUSE)).await;

            let grace = self.context.membership.detector().base_grace();
            let max_wait = if n_read > 0 { grace } else { PASS_EVERY };
            let _ = timeout(max_wait, drain.pass_due.notified()).await;
        }
    }

    /// Submits this peer's share of the pins, those without a source last. Returns how many pins
    /// of the drained peer it has read.
    async fn pass(&self, peer: PeerId, drain: &ActiveDrain) -> Result<usize, state::Error> {
        let mut pass = Pass::default();
        self.submit_share(peer, drain, true, &mut pass).await?;
        if pass.lacks_sources {
            sleep(NO_SOURCE_DELAY).await;
            self.submit_share(peer, drain, false, &mut pass).await?;
        }

        drain.stuck.lock().0 = pass.n_stuck;
        self.context.report_due.notify_one();
        drain.count_due.notify_one();
        Ok(pass.n_read)
    }

    /// Submits those pins of this peer's share that have a source, or those that have none, and
    /// waits until each is done, blocked or being downloaded.
    async fn submit_share(
        &self,
        peer: PeerId,
        drain: &ActiveDrain,
        with_source: bool,
        pass: &mut Pass,
    ) -> Result<(), state::Error> {
        let context = &self.context;
        let Pass {
            n_read,
            lacks_sources,
            n_stuck,
        } = pass;

        let select = |page: Vec<Pin>| {
            let view = context.fresh_view();
            let helpers = self.helpers(&peer);
            let has_source =
                |pin: &Pin| Replication::of(pin).is_some_and(|r| r.n_sources(&view) > 0);
            *n_read += page.len();
            *lacks_sources |= !page.iter().all(has_source);

            let own = page.iter().filter(|pin| {
                has_source(pin) == with_source && rank(&pin.cid, &context.peer, &helpers) == 0
            });
            stream::iter(
                own.map(|pin| Ok::<_, state::Error>(pin.cid))
                    .collect::<Vec<_>>(),
            )
        };
        let results = pins_on(context, peer)
            .map_ok(select)
            .try_flatten()
            .map_ok(|cid| async move { Ok(self.submit(peer, cid).await) })
            .try_buffer_unordered(WINDOW);

        let mut results = std::pin::pin!(results);
        while let Some(result) = results.try_next().await? {
            if let Some(reason) = result {
                *n_stuck += 1;
                let mut stuck = drain.stuck.lock();
                *stuck = (stuck.0.max(*n_stuck), reason);
            }
        }
        Ok(())
    }

    /// Passes one pin of the drained `peer` to the controller. Returns the reason if it is stuck.
    async fn submit(&self, peer: PeerId, cid: Cid) -> Option<String> {
        if self.context.view().is_in_maintenance(&peer) {
            return Some(format!(
                "{cid} stays while the peer is in maintenance (end it)"
            ));
        }

        let blocked = self.controller.submit(cid, Lane::Drain).await;
        blocked.await.ok()
    }

    /// Counts what is left, for as long as that is the job of this peer. A finished drain is
    /// counted again every ping interval, because the remaining peers can lose content.
    async fn coordinate(&self, peer: PeerId, drain: &ActiveDrain, counter: &Counter) {
        let ping_every = self.context.config.monitor_ping_interval.to_std();
        let backoff = Policy::new(MIN_COUNT_PAUSE, ping_every);
        let mut n_unchanged: u32 = 0;

        loop {
            let started = Instant::now();
            let before = drain.progress.lock().clone();
            let progress = if self.counts(&peer) {
                self.count(peer, drain, counter).await
            } else {
                Progress::default()
            };

            let n_pins = progress.left.unwrap_or(0);
            if n_pins > 0 && before.left.unwrap_or(0) == 0 {
                info!(target: "cluster", "{n_pins} pins are to move out of {peer}");
            }

            let pause = if progress == before {
                n_unchanged = n_unchanged.saturating_add(1);
                backoff.delay(n_unchanged)
            } else {
                n_unchanged = 0;
                MIN_COUNT_PAUSE
            };
            *drain.progress.lock() = progress;
            if before.left == Some(0) && n_pins > 0 {
                self.context.report_due.notify_one();
            }

            // A count that has waited for a slow member must not delay the next one by minutes.
            let mut idle_for = started.elapsed() * COUNT_IDLE_FACTOR;
            if n_unchanged == 0 {
                idle_for = idle_for.min(started.elapsed().max(ping_every));
            }
            let for_pins = COUNT_PAUSE_PER_PIN * u32::try_from(n_pins).unwrap_or(u32::MAX);
            idle_for = idle_for.max(for_pins.min(ping_every));
            sleep(idle_for.max(MIN_COUNT_PAUSE)).await;
            if timeout(pause, drain.count_due.notified()).await.is_ok() {
                n_unchanged = 0;
            }
        }
    }

    /// Counts the pins that still need a drained peer, and finds the reason why one of them waits.
    async fn count(&self, peer: PeerId, drain: &ActiveDrain, counter: &Counter) -> Progress {
        let count = match counter.count_and_clear().await {
            Ok(count) => count,
            Err(cause) => {
                return Progress {
                    reason: cause.to_string(),
                    ..Progress::default()
                };
            }
        };

        let mut progress = Progress::of(&count);
        if count.n_allocated > 0 {
            let others = self.context.reports.shares(&peer).into_iter();
            let mut shares: Vec<Share> = others.map(|(_, share)| share).collect();
            shares.push(self.share(&peer, drain));
            progress.add_shares(shares, count.n_allocated);
        } else if progress.left == Some(0) {
            progress.reason = self.daemon_in_use(&peer);
        }
        progress
    }

    /// Warns that the daemon of a drained peer has the replicas of a member that stays.
    fn daemon_in_use(&self, peer: &PeerId) -> String {
        let view = self.context.view();
        let twins = view.twins_of(peer);
        match twins.iter().find(|twin| !view.peer(twin).is_leaving) {
            Some(twin) => {
                let twin = self.context.membership.label_of(twin);
                format!("keep its IPFS daemon, which {twin} uses too")
            }
            None => String::new(),
        }
    }

    /// Verifies the replicas that replace the copies on the drained peer that do not move, once
    /// this peer counts the drain.
    async fn verify(&self, peer: PeerId, drain: &ActiveDrain, counter: &Counter) {
        loop {
            self.verify_until_done(peer, drain, counter).await;
            counter.pass_due.notified().await;
        }
    }

    async fn verify_until_done(&self, peer: PeerId, drain: &ActiveDrain, counter: &Counter) {
        let mut backoff = POLL_BACKOFF.start();
        let mut left: Option<Vec<Cid>> = None;

        while left.as_ref().is_none_or(|left| !left.is_empty()) {
            if self.counts(&peer) && !self.context.statements.is_cleared(&peer) {
                match counter.verify(left.as_deref()).await {
                    Ok(unverified) => left = unverified,
                    Err(cause) => {
                        warn!(
                            target: "cluster",
                            "verifying the replicas that replace {peer}: {cause}"
                        );
                    }
                }
                drain.count_due.notify_one();
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Counts the pins that need a peer which is about to be drained. If the members take long to
    /// report, all pins for every peer count.
    pub(super) async fn first_count(&self, peer: PeerId) -> Result<Progress, state::Error> {
        let context = &self.context;
        let counter = Counter::new(Arc::clone(context), peer);
        if let Ok(Ok(count)) = timeout(FIRST_COUNT_TIMEOUT, counter.first_count()).await {
            return Ok(Progress::of(&count));
        }

        let everywhere = coverage::count(coverage::everywhere(context)).await?;
        let n_allocated = coverage::count(pins_on(context, peer)).await?;
        Ok(Progress {
            left: Some(n_allocated + everywhere).filter(|left| *left > 0),
            everywhere,
            ..Progress::default()
        })
    }

    /// Reconciles all pins of a peer, and waits until each has moved or is blocked.
    pub(super) async fn move_all(&self, peer: PeerId) -> Result<(), state::Error> {
        let cids = pins_on(&self.context, peer)
            .map_ok(|page| stream::iter(page).map(|pin| Ok(pin.cid)))
            .try_flatten();
        cids.try_for_each_concurrent(WINDOW, |cid| async move {
            // The caller checks afterwards what has stayed behind.
            let _ = self.controller.reconcile(cid).await;
            Ok(())
        })
        .await
    }
}
