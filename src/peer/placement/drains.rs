//! Drains: feeds the pins of drained peers to the controller, and tracks the progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Drain, PeerId, Pin, PinQuery, PinType};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wire::directives::{Directive, DirectiveKind};

use super::context::Context;
use super::controller::{Controller, WINDOW};
use super::plan::Replication;

/// Maximum time between two attempts to move the remaining pins off a drained peer.
const PASS_EVERY: Duration = Duration::from_secs(3600);

/// Maximum pause between two passes over a drained peer's pins. The pause lets newly allocated pins accumulate for the
/// next pass.
const MAX_PASS_PAUSE: Duration = Duration::from_secs(10);

/// The state of a drain (moving all pins off a peer) that this peer carries out.
struct ActiveDrain {
    progress: Mutex<Progress>,
    /// Notified when the drain needs another pass over the peer's pins.
    changed: Notify,
    stop: CancellationToken,
}

#[derive(Debug, Clone, Default)]
struct Progress {
    /// Number of pins still allocated to the drained peer; `None` until they have been counted.
    left: Option<u64>,
    stuck: u64,
    everywhere: u64,
    reason: String,
}

/// Lists the drains of the cluster, and runs the drains for which this peer moves the pins.
pub(super) struct Drains {
    context: Arc<Context>,
    controller: Arc<Controller>,
    tasks: Tasks,
    /// The drains that this peer runs, by drained peer. The lock is never held across an await.
    active: Mutex<BTreeMap<PeerId, Arc<ActiveDrain>>>,
}

impl Drains {
    pub(super) fn new(context: Arc<Context>, controller: Arc<Controller>, tasks: Tasks) -> Self {
        Self { context, controller, tasks, active: Mutex::default() }
    }

    /// Returns the member that moves the pins off a drained peer: the one named in the drain record if it is online,
    /// else the one that received the drain command, else the Rust peer with the lowest id.
    fn mover(&self, directive: &Directive) -> PeerId {
        let context = &self.context;
        let is_alive = |peer: &PeerId| *peer == context.peer || context.membership.detector().is_alive(peer);
        let own = (!context.config.follower_mode).then_some(context.peer);
        let others = context.reports.senders(|report| report.can_write).into_iter().filter(is_alive);
        let designated = [directive.mover, directive.author].into_iter().find(is_alive);
        designated.or_else(|| others.chain(own).min()).unwrap_or(directive.mover)
    }

    /// Starts and stops this peer's drain tasks to match the replicated drain records and the set of online members.
    pub(super) fn sync(self: &Arc<Self>) {
        let mut directives = self.context.directives.active(DirectiveKind::Drain);
        directives.retain(|directive| self.mover(directive) == self.context.peer);
        let mut active = self.active.lock();
        for (_, ended) in active.extract_if(.., |peer, _| !directives.iter().any(|d| d.peer == *peer)) {
            ended.stop.cancel();
        }
        for Directive { peer, .. } in directives {
            active.entry(peer).or_insert_with(|| {
                let drain = ActiveDrain {
                    progress: Mutex::default(),
                    changed: Notify::new(),
                    stop: CancellationToken::new(),
                };
                let (drains, drain) = (Arc::clone(self), Arc::new(drain));
                let running = Arc::clone(&drain);
                self.tasks.spawn_until_stopped("draining a peer", async move {
                    running.stop.run_until_cancelled(drains.run(peer, &running)).await;
                });
                drain
            });
        }
    }

    /// Triggers another pass of each drain whose peer holds `pin`. If `pin` is `None`, triggers a pass of every drain.
    pub(super) fn wake(&self, pin: Option<&Pin>) {
        for (peer, drain) in self.active.lock().iter() {
            if pin.is_none_or(|pin| is_on(pin, peer)) {
                drain.changed.notify_one();
            }
        }
    }

    /// Returns the progress of every peer that is being drained, sorted by peer id.
    pub(super) fn list(&self) -> Vec<Drain> {
        self.allocations_left().into_iter().map(|drain| self.with_retained(drain)).collect()
    }

    /// Adds the drained peer's retained replicas to the drain's count of remaining pins. A replica is retained until
    /// the newly allocated peers have the content, and the drained peer must not be stopped before then.
    pub(super) fn with_retained(&self, mut drain: Drain) -> Drain {
        let n_retained = self.context.n_retained_by(&drain.id);
        drain.left = drain.left.map(|left| left.saturating_add(n_retained));
        if n_retained > 0 && drain.reason.is_empty() {
            drain.reason = format!(
                "it retains {n_retained} of them until the allocated peers have the content; see audit"
            );
        }
        drain
    }

    /// Returns all drains, sorted by peer. The count of remaining pins covers only pins that are still allocated to the
    /// drained peer. It excludes replicas that the peer keeps until other peers have fetched them.
    pub(super) fn allocations_left(&self) -> Vec<Drain> {
        let directives = self.context.directives.active(DirectiveKind::Drain);
        let mut drains: Vec<Drain> = directives.iter().map(|directive| self.describe(directive)).collect();
        drains.extend(self.context.reports.foreign_drains());
        drains.sort_by_key(|drain| drain.id);
        drains.dedup_by_key(|drain| drain.id);
        drains
    }

    /// Describes a drain, with the progress that this peer has measured or that the member moving the pins has
    /// reported.
    pub(super) fn describe(&self, directive: &Directive) -> Drain {
        let (id, moved_by) = (directive.peer, self.mover(directive));
        let own = self.active.lock().get(&id).map(|drain| drain.progress.lock().clone());
        let reported = || {
            let Drain { left, stuck, everywhere, reason, .. } = self.context.reports.drain(&moved_by, &id)?;
            Some(Progress { left, stuck, everywhere, reason })
        };
        let Progress { left, stuck, everywhere, reason } = own.or_else(reported).unwrap_or_default();
        let (peername, since) =
            (self.context.membership.name_of(&id), Time::from_unix_nanos(directive.since));
        Drain { id, peername, to: directive.successor, moved_by, since, left, stuck, everywhere, reason }
    }

    async fn run(&self, peer: PeerId, drain: &ActiveDrain) {
        let mut counted_at = None::<Instant>;
        loop {
            let started = Instant::now();
            // Counting the pins that are allocated to every peer reads the whole pinset, so it is done only
            // occasionally.
            if counted_at.is_none_or(|at| at.elapsed() >= PASS_EVERY)
                && let Ok(n_everywhere) = self.count_everywhere().await
            {
                drain.progress.lock().everywhere = n_everywhere;
                counted_at = Some(started);
            }
            let n_left = self.pass(peer, drain).await.unwrap_or_else(|cause| {
                warn!(target: "cluster", "moving the pins of {peer}: {cause}");
                1
            });
            // Each pass reads all pins of the drained peer, so pause to let newly allocated pins accumulate for the
            // next pass.
            sleep((started.elapsed() * 4).min(MAX_PASS_PAUSE)).await;
            let grace = self.context.membership.detector().base_grace();
            let _ = timeout(if n_left == 0 { PASS_EVERY } else { grace }, drain.changed.notified()).await;
        }
    }

    /// Tries once to move every pin off a peer. Returns the number of pins that remain.
    async fn pass(&self, peer: PeerId, drain: &ActiveDrain) -> Result<u64, state::Error> {
        let n_pins = self.count(peer).await?;
        if drain.progress.lock().left.replace(n_pins).is_none_or(|left| left < n_pins) && n_pins > 0 {
            info!(target: "cluster", "{n_pins} pins are to move out of {peer}");
        }
        let (mut n_stuck, mut results) = (0, std::pin::pin!(self.move_all(peer)));
        while let Some(result) = results.try_next().await? {
            let mut progress = drain.progress.lock();
            match result {
                Ok(()) => progress.left = progress.left.map(|left| left.saturating_sub(1)),
                Err(reason) => {
                    n_stuck += 1;
                    (progress.stuck, progress.reason) = (progress.stuck.max(n_stuck), reason);
                }
            }
        }
        let n_left = self.count(peer).await?;
        let mut progress = drain.progress.lock();
        (progress.left, progress.stuck) = (Some(n_left), n_stuck.min(n_left));
        if progress.stuck == 0 {
            progress.reason.clear();
        }
        Ok(n_left)
    }

    /// Reconciles all pins of a peer. Yields one result per pin, with the reason if the pin could not be moved.
    pub(super) fn move_all(
        &self,
        peer: PeerId,
    ) -> impl Stream<Item = Result<Result<(), String>, state::Error>> + Send + '_ {
        let reconcile = move |cid: Cid| async move {
            if self.context.view().is_in_maintenance(&peer) {
                return Ok(Err("the peer is in maintenance".to_owned()));
            }
            Ok(self.controller.reconcile(cid).await)
        };
        self.pins_on(peer).map_ok(reconcile).try_buffer_unordered(WINDOW)
    }

    /// Counts the pins that are explicitly allocated to a peer and can therefore be moved off it.
    pub(super) async fn count(&self, peer: PeerId) -> Result<u64, state::Error> {
        self.pins_on(peer).try_fold(0, |n, _| future::ok(n + 1)).await
    }

    /// Counts the pins that are allocated to every peer (replication factor -1).
    pub(super) async fn count_everywhere(&self) -> Result<u64, state::Error> {
        let count = |page: Vec<Pin>| {
            page.iter().filter(|pin| pin.is_pin_everywhere() && pin.pin_type != PinType::Meta).count()
        };
        self.context
            .consensus
            .pinset()
            .pages()
            .try_fold(0, |n, page| future::ok(n + count(page) as u64))
            .await
    }

    fn pins_on(&self, peer: PeerId) -> stream::BoxStream<'static, Result<Cid, state::Error>> {
        let pages =
            self.context.consensus.pinset().pages_of(PinQuery { peer: Some(peer), ..PinQuery::default() });
        let cids = move |page: Vec<Pin>| {
            page.iter().filter(|pin| is_on(pin, &peer)).map(|pin| Ok(pin.cid)).collect::<Vec<_>>()
        };
        pages.map_ok(move |page| stream::iter(cids(page))).try_flatten().boxed()
    }
}

fn is_on(pin: &Pin, peer: &PeerId) -> bool {
    Replication::of(pin).is_some_and(|replication| replication.peers.contains(peer))
}
