//! Drains: feeds the pins of drained peers to the controller, and measures the progress.
//!
//! Every Rust peer that may write moves its share of the pins. One of them, the coordinator, also
//! counts what is left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api as api;
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Drain, PeerId, Pin, PinQuery};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wire::directives::{Directive, DirectiveKind};
use wire::replicas::{MAX_ASKED, Reason};

use super::closest::rank;
use super::context::Context;
use super::controller::{Controller, Lane, NO_SOURCE_DELAY, WINDOW};
use super::coverage::{
    Stranded, count_everywhere, stranded, unreplicated_mfs_root, verify_everywhere,
};
use super::plan::{Replication, without};
use super::reports::Share;

/// Maximum time between two attempts to move the remaining pins off a drained peer.
const PASS_EVERY: Duration = Duration::from_secs(3600);
/// Maximum pause between two passes over a drained peer's pins. The pause lets newly allocated pins
/// accumulate for the next pass.
const MAX_PASS_PAUSE: Duration = Duration::from_secs(10);
/// How long a peer waits for the others to announce their shares of a new drain.
const SHARING_DELAY: Duration = Duration::from_millis(300);
/// How long a drain command waits for an exact count of what is left.
const FIRST_COUNT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shortest pause between two counts of what is left.
const MIN_COUNT_PAUSE: Duration = Duration::from_millis(250);
/// After a count, the coordinator pauses for at least this multiple of the time that it took.
const COUNT_IDLE_FACTOR: u32 = 10;
/// The pauses between passes that verify the remaining replicas of the pins for every peer.
const VERIFY_BACKOFF: Policy = Policy::new(MIN_COUNT_PAUSE, MAX_PASS_PAUSE);

/// Maximum length of the reason in a share's report.
const MAX_REASON_CHARS: usize = 400;

/// Why the pins that need a drained peer could not be counted or verified.
#[derive(Debug, thiserror::Error)]
enum CountError {
    /// This peer could not catch up with the pinset of the other members.
    #[error("{}", .0.message)]
    Behind(api::Error),
    #[error("{0}")]
    Pinset(#[from] state::Error),
}

/// This peer's part in a drain (moving all pins off a peer).
#[derive(Default)]
struct ActiveDrain {
    /// What this peer has counted as the coordinator.
    progress: Mutex<Progress>,
    /// How many pins of this peer's share are stuck, and why.
    stuck: Mutex<(u64, String)>,
    /// Number of pins for every peer of which no remaining replica has been verified. `None` until
    /// they are counted.
    n_unverified: Mutex<Option<u64>>,
    /// The other members that move a share of the pins.
    helpers: Mutex<Vec<PeerId>>,
    pass_due: Notify,
    count_due: Notify,
    stop: CancellationToken,
}

/// What one pass over the pins of a drained peer has found.
#[derive(Default)]
struct Pass {
    /// Whether any pin is still allocated to the drained peer.
    has_pins: bool,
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
        let is_alive =
            |peer: &PeerId| *peer == context.peer || context.membership.detector().is_alive(peer);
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
                let work = future::join3(
                    drains.move_share(peer, &running),
                    drains.coordinate(peer, &running),
                    drains.verify(peer, &running),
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
            .filter(|sender| self.context.membership.detector().is_alive(sender))
            .collect()
    }

    /// Returns this peer's shares of the drains, for its report.
    pub(super) fn shares(&self) -> Vec<Share> {
        let share = |(peer, drain): (&PeerId, &Arc<ActiveDrain>)| {
            let (stuck, reason) = drain.stuck.lock().clone();
            Share {
                id: peer.to_string(),
                stuck,
                reason: reason.chars().take(MAX_REASON_CHARS).collect(),
            }
        };
        self.active.lock().iter().map(share).collect()
    }

    /// Tells the drains that a pin has been written. `None` means that any pin may have changed.
    pub(super) fn wake(&self, pin: Option<&Pin>) {
        for (peer, drain) in self.active.lock().iter() {
            if pin.is_none_or(|pin| is_on(pin, peer)) {
                drain.pass_due.notify_one();
            }
            if pin.is_none_or(|pin| !pin.is_remote(peer)) {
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

    /// Adds the drained peer's retained replicas to the drain's count of remaining pins. A replica
    /// is retained until the newly allocated peers have the content, and the drained peer must not
    /// be stopped before then.
    pub(super) fn with_retained(&self, mut drain: Drain) -> Drain {
        let n_retained = self.context.n_retained_by(&drain.id);
        drain.left = drain.left.map(|left| left.saturating_add(n_retained));

        if n_retained > 0 && drain.reason.is_empty() {
            let cid = self.context.any_retained_by(&drain.id);
            let example = cid.map_or_else(String::new, |cid| format!(", such as {cid},"));
            drain.reason = format!(
                "it retains {n_retained} of them{example} until the allocated peers have the \
                 content; see audit. If no peer has all blocks of a pin, add its content again \
                 or unpin it"
            );
        }
        drain
    }

    /// Returns all drains, sorted by peer. The count of remaining pins excludes retained replicas.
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
        if *coordinator == self.context.peer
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

    /// Moves this peer's share of the pins, again and again.
    async fn move_share(&self, peer: PeerId, drain: &ActiveDrain) {
        sleep(SHARING_DELAY).await;
        loop {
            let started = Instant::now();
            let has_pins = self.pass(peer, drain).await.unwrap_or_else(|cause| {
                warn!(target: "cluster", "moving the pins of {peer}: {cause}");
                true
            });

            // Each pass reads all pins of the drained peer, so pause to let newly allocated pins
            // accumulate for the next pass.
            sleep((started.elapsed() * 4).clamp(SHARING_DELAY, MAX_PASS_PAUSE)).await;

            let grace = self.context.membership.detector().base_grace();
            let max_wait = if has_pins { grace } else { PASS_EVERY };
            let _ = timeout(max_wait, drain.pass_due.notified()).await;
        }
    }

    /// Submits this peer's share of the pins, those without a source last. Returns whether any pin
    /// is still allocated to the drained peer.
    async fn pass(&self, peer: PeerId, drain: &ActiveDrain) -> Result<bool, state::Error> {
        let mut pass = Pass::default();
        self.submit_share(peer, drain, true, &mut pass).await?;
        if pass.lacks_sources {
            sleep(NO_SOURCE_DELAY).await;
            self.submit_share(peer, drain, false, &mut pass).await?;
        }

        drain.stuck.lock().0 = pass.n_stuck;
        self.context.report_due.notify_one();
        drain.count_due.notify_one();
        Ok(pass.has_pins)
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
            has_pins,
            lacks_sources,
            n_stuck,
        } = pass;

        let select = |page: Vec<Pin>| {
            let view = context.fresh_view();
            let helpers = self.helpers(&peer);
            let has_source =
                |pin: &Pin| Replication::of(pin).is_some_and(|r| r.n_sources(&view) > 0);
            *has_pins |= !page.is_empty();
            *lacks_sources |= !page.iter().all(has_source);

            let own = page.iter().filter(|pin| {
                has_source(pin) == with_source && rank(&pin.cid, &context.peer, &helpers) == 0
            });
            stream::iter(
                own.map(|pin| Ok::<_, state::Error>(pin.cid))
                    .collect::<Vec<_>>(),
            )
        };
        let results = self
            .pins_on(peer)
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
            return Some("the peer is in maintenance".to_owned());
        }

        let blocked = self.controller.submit(cid, Lane::Drain).await;
        blocked.await.ok()
    }

    /// Counts what is left, for as long as this peer is the coordinator. A finished drain is
    /// counted again every ping interval, because the remaining peers can lose content.
    async fn coordinate(&self, peer: PeerId, drain: &ActiveDrain) {
        let context = &self.context;
        let backoff = Policy::new(
            MIN_COUNT_PAUSE,
            context.config.monitor_ping_interval.to_std(),
        );
        let mut n_unchanged: u32 = 0;

        loop {
            let started = Instant::now();
            let before = drain.progress.lock().clone();
            let progress = if self.is_coordinator_of(&peer) {
                self.count(peer, before.left != Some(0)).await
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

            sleep((started.elapsed() * COUNT_IDLE_FACTOR).max(MIN_COUNT_PAUSE)).await;
            if timeout(pause, drain.count_due.notified()).await.is_ok() {
                n_unchanged = 0;
            }
        }
    }

    /// Returns whether `peer` is drained, and this peer coordinates the drain.
    fn is_coordinator_of(&self, peer: &PeerId) -> bool {
        let directive = self.context.directives.get(peer, DirectiveKind::Drain);
        directive.is_some_and(|directive| self.mover(&directive) == self.context.peer)
    }

    /// Verifies a remaining replica of each pin for every peer, once this peer is the coordinator.
    /// Content that a remaining peer fetches later is verified as it arrives.
    async fn verify(&self, peer: PeerId, drain: &ActiveDrain) {
        let context = &self.context;
        let mut backoff = VERIFY_BACKOFF.start();
        let mut left: Option<Vec<Pin>> = None;
        loop {
            if self.is_coordinator_of(&peer) {
                let pass = async {
                    if left.is_none() {
                        context.sync.catch_up().await.map_err(CountError::Behind)?;
                        let n_everywhere = count_everywhere(context).await?;
                        *drain.n_unverified.lock() = Some(n_everywhere);
                    }

                    // The count stays above zero until the pass has ended.
                    let on_checked = |is_verified: bool| {
                        let mut n_unverified = drain.n_unverified.lock();
                        *n_unverified =
                            n_unverified.map(|n| n.saturating_sub(u64::from(is_verified)).max(1));
                    };
                    verify_everywhere(context, peer, left.clone(), on_checked)
                        .await
                        .map_err(CountError::Pinset)
                };

                match pass.await {
                    Ok(unverified) => left = unverified,
                    Err(cause) => {
                        warn!(
                            target: "cluster",
                            "verifying the replicas that replace {peer}: {cause}"
                        );
                    }
                }

                if let Some(left) = &left {
                    *drain.n_unverified.lock() = Some(left.len() as u64);
                    drain.count_due.notify_one();
                    if left.is_empty() {
                        return;
                    }
                }
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Counts the pins that still need a drained peer. With `is_cautious`, a result of zero must
    /// hold for the latest pinset of the other members too.
    async fn count(&self, peer: PeerId, is_cautious: bool) -> Progress {
        let counted = async {
            let progress = self.count_once(peer).await?;
            if progress.left != Some(0) || !is_cautious {
                return Ok(progress);
            }

            self.context
                .sync
                .catch_up()
                .await
                .map_err(CountError::Behind)?;
            self.context.consensus.refresh().await;
            self.count_once(peer).await.map_err(CountError::Pinset)
        };
        let progress = counted.await.unwrap_or_else(|cause| Progress {
            reason: cause.to_string(),
            ..Progress::default()
        });

        if progress.left != Some(0) {
            return progress;
        }

        match unreplicated_mfs_root(&self.context, peer).await {
            Ok(None) => progress,
            Ok(Some(root)) => {
                let reason = format!("no other peer has its MFS root {} yet", root.pin.cid);
                Progress {
                    left: Some(1),
                    reason,
                    ..progress
                }
            }
            Err(cause) => Progress {
                reason: cause.message,
                ..Progress::default()
            },
        }
    }

    async fn count_once(&self, peer: PeerId) -> Result<Progress, state::Error> {
        let n_allocated = self.count_allocated(peer).await?;
        let Stranded {
            n_everywhere,
            n_left,
            n_stuck,
            mut reason,
        } = stranded(&self.context, peer).await?;

        let drain = self.active.lock().get(&peer).cloned();
        let n_unverified = drain.as_ref().and_then(|drain| *drain.n_unverified.lock());
        let n_unverified = n_unverified.unwrap_or(n_everywhere).min(n_everywhere);
        if n_unverified > n_left && reason.is_empty() {
            reason = format!(
                "the remaining replicas of {n_unverified} pins for every peer are being verified"
            );
        }

        let own = drain.map(|drain| drain.stuck.lock().clone());
        let others = self
            .context
            .reports
            .shares(&peer)
            .into_iter()
            .map(|(_, share)| (share.stuck, share.reason));
        let mut n_blocked: u64 = 0;
        for (n_pins, cause) in others
            .chain(own)
            .filter(|(n_pins, _)| *n_pins > 0 && n_allocated > 0)
        {
            n_blocked = n_blocked.saturating_add(n_pins);
            reason = cause;
        }

        let mut stuck = n_blocked.min(n_allocated) + n_stuck;
        if n_allocated > 0
            && let Some(cause) = self.unobserved_target(peer).await?
        {
            stuck = stuck.max(1);
            reason = cause;
        }

        Ok(Progress {
            left: Some(n_allocated + n_left.max(n_unverified)),
            stuck,
            everywhere: n_everywhere,
            reason,
        })
    }

    /// Looks among the first pins of a drained peer for one that waits for a lower Go cluster, and
    /// returns the reason. Such a pin neither arrives nor fails, so nothing else would report it.
    async fn unobserved_target(&self, peer: PeerId) -> Result<Option<String>, state::Error> {
        let mut pins = self
            .pins_on(peer)
            .try_filter(|page| future::ready(!page.is_empty()));

        let targets = |pin: Pin| {
            (
                pin.cid,
                without(pin.allocations.as_deref().unwrap_or_default(), &[peer]),
            )
        };
        let asked: Vec<_> = pins
            .try_next()
            .await?
            .into_iter()
            .flatten()
            .take(MAX_ASKED)
            .map(targets)
            .collect();

        let mut replicas = self
            .context
            .replicas_among(&asked)
            .await
            .into_iter()
            .flatten();
        let unobserved = replicas.find(|(_, evidence)| evidence.reason == Reason::Unobserved);
        Ok(unobserved.map(|(target, evidence)| format!("{target} reported: {}", evidence.error)))
    }

    /// Counts the pins that need a peer which is about to be drained. If the members take long to
    /// report on the pins for every peer, all of those count.
    pub(super) async fn first_count(&self, peer: PeerId) -> Result<Progress, state::Error> {
        if let Ok(progress) = timeout(FIRST_COUNT_TIMEOUT, self.count(peer, true)).await {
            return Ok(progress);
        }

        let everywhere = count_everywhere(&self.context).await?;
        let left = Some(self.count_allocated(peer).await? + everywhere).filter(|left| *left > 0);
        Ok(Progress {
            left,
            everywhere,
            ..Progress::default()
        })
    }

    async fn count_allocated(&self, peer: PeerId) -> Result<u64, state::Error> {
        self.pins_on(peer)
            .try_fold(0, |n, page| future::ok(n + page.len() as u64))
            .await
    }

    /// Reconciles all pins of a peer, and waits until each has moved or is blocked.
    pub(super) async fn move_all(&self, peer: PeerId) -> Result<(), state::Error> {
        let cids = self
            .pins_on(peer)
            .map_ok(|page| stream::iter(page).map(|pin| Ok(pin.cid)))
            .try_flatten();
        cids.try_for_each_concurrent(WINDOW, |cid| async move {
            // The caller checks afterwards what has stayed behind.
            let _ = self.controller.reconcile(cid).await;
            Ok(())
        })
        .await
    }

    /// Streams the pins that are explicitly allocated to a peer and can therefore be moved off it.
    fn pins_on(&self, peer: PeerId) -> stream::BoxStream<'static, Result<Vec<Pin>, state::Error>> {
        let pages = self.context.consensus.pinset().pages_of(PinQuery {
            peer: Some(peer),
            ..PinQuery::default()
        });
        pages
            .map_ok(move |mut page| {
                page.retain(|pin| is_on(pin, &peer));
                page
            })
            .boxed()
    }
}

fn is_on(pin: &Pin, peer: &PeerId) -> bool {
    Replication::of(pin).is_some_and(|replication| replication.peers.contains(peer))
}
