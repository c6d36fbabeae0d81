//! Tells the controller when a peer has ended a download, so that waiting pins need not be polled.
//!
//! One task for each awaited peer follows the pins that it finishes, with long polls. What it hears
//! only decides when a pin is looked at next. A pin about which nothing is heard is still polled,
//! because Go peers say nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wire::custody::Finished;
use wire::statements::fingerprint;

use super::context::Context;
use super::probe::BATCH_TIMEOUT;
use super::queries::FinishedAfter;

/// The pause after each response grows with the number of awaited pins, so that those which finish
/// meanwhile take their next steps together.
const PAUSE_PER_PIN: Duration = Duration::from_millis(5);
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Pause after a peer has refused the query, or has not responded.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// A peer counts as working through its queue for this long after an awaited pin has finished.
const PROGRESS_LASTS: Duration = Duration::from_secs(3);

/// Longest time for which a pin on such a peer is not polled.
const MAX_UNPOLLED: Duration = Duration::from_secs(60);

/// Number of copies that all members together queue on such a peer, and the least that each may. A
/// longer queue would not be faster, and would delay the users' pins.
const MAX_QUEUED: usize = 3072;
const MIN_SHARE: usize = 128;

/// The pins that wait for downloads, and their peers. The lock is never held across an await.
pub(super) struct Arrivals {
    context: Arc<Context>,
    tasks: Tasks,
    started_at: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The peers that have ended an attempt since each pin was last probed, by its fingerprint.
    pins: HashMap<u64, watch::Sender<Vec<PeerId>>>,
    /// Each of these peers has a task, which removes its entry.
    targets: HashMap<PeerId, Target>,
}

struct Target {
    n_awaited: usize,
    progressed_at: Option<Instant>,
    has_room: Arc<Notify>,
}

impl Target {
    fn makes_progress(&self) -> bool {
        self.progressed_at
            .is_some_and(|at| at.elapsed() < PROGRESS_LASTS)
    }
}

/// The subscription of one pin, which ends when this is dropped.
pub(super) struct Subscription<'a> {
    arrivals: &'a Arc<Arrivals>,
    key: u64,
    finished: watch::Sender<Vec<PeerId>>,
    awaited: Vec<PeerId>,
}

impl Arrivals {
    pub(super) fn new(context: Arc<Context>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            context,
            tasks,
            started_at: Instant::now(),
            state: Mutex::default(),
        })
    }

    pub(super) fn subscribe<'a>(self: &'a Arc<Self>, cid: &Cid) -> Subscription<'a> {
        let key = fingerprint(cid);
        Subscription {
            arrivals: self,
            key,
            finished: self.state.lock().pins.entry(key).or_default().clone(),
            awaited: Vec::new(),
        }
    }

    /// Starts the task for a newly awaited peer.
    fn follow(self: &Arc<Self>, peer: PeerId) -> Target {
        let arrivals = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("following downloads", async move {
                let mut n_known = 0;
                while let Some(pause) = arrivals.next_pause(&peer) {
                    sleep(pause).await;
                    match arrivals.ask(peer, n_known).await {
                        Some(finished) => {
                            n_known = finished.last;
                            arrivals.on_finished(peer, &finished.pins);
                        }
                        None => sleep(FAILURE_PAUSE).await,
                    }
                }
            });

        Target {
            n_awaited: 0,
            progressed_at: None,
            has_room: Arc::default(),
        }
    }

    /// Returns the pause before the next question, or forgets a peer that no pin waits for.
    fn next_pause(&self, peer: &PeerId) -> Option<Duration> {
        let mut state = self.state.lock();
        let n_awaited = state.targets.get(peer)?.n_awaited;
        if n_awaited == 0 {
            state.targets.remove(peer);
            return None;
        }

        let pause = PAUSE_PER_PIN * u32::try_from(n_awaited).unwrap_or(u32::MAX);
        Some(pause.clamp(MIN_PAUSE, MAX_PAUSE))
    }

    async fn ask(&self, peer: PeerId, n_known: u64) -> Option<Finished> {
        let context = &self.context;
        if peer == context.peer {
            return Some(context.tracker.finished_after(n_known).await);
        }

        // An untrusted peer could hold up new copies by feigning progress.
        if !context.is_trusted(&peer) || !context.network.speaks(&peer, wire::tokens::PROTOCOL) {
            return None;
        }
        let response = timeout(BATCH_TIMEOUT, context.query(peer, FinishedAfter(n_known)));
        response.await.ok()?.ok()
    }

    fn on_finished(&self, peer: PeerId, keys: &[u64]) {
        let State { pins, targets } = &mut *self.state.lock();
        for finished in keys.iter().filter_map(|key| pins.get(key)) {
            finished.send_modify(|peers| {
                if !peers.contains(&peer) {
                    peers.push(peer);
                }
            });
            if let Some(target) = targets.get_mut(&peer) {
                target.progressed_at = Some(Instant::now());
            }
        }
    }

    /// Rounds a time up, so that the polls of many pins coincide and share their requests.
    fn align(&self, at: Instant, step: Duration) -> Instant {
        let step = u64::try_from(step.as_millis()).unwrap_or(1).max(1);
        let elapsed = u64::try_from((at - self.started_at).as_millis()).unwrap_or(0);
        self.started_at + Duration::from_millis(elapsed.next_multiple_of(1 << step.ilog2()))
    }
}

impl Subscription<'_> {
    /// Must precede each probe of the pin, which makes all earlier news obsolete.
    pub(super) fn clear(&self) {
        self.finished.send_replace(Vec::new());
    }

    /// Sets the peers whose downloads the pin waits for.
    pub(super) fn expect(&mut self, peers: &[PeerId]) {
        let mut state = self.arrivals.state.lock();
        for peer in peers.iter().filter(|peer| !self.awaited.contains(peer)) {
            let target = state.targets.entry(*peer);
            target
                .or_insert_with(|| self.arrivals.follow(*peer))
                .n_awaited += 1;
        }
        for peer in self.awaited.iter().filter(|peer| !peers.contains(peer)) {
            if let Some(target) = state.targets.get_mut(peer) {
                target.n_awaited -= 1;
                target.has_room.notify_one();
            }
        }
        self.awaited = peers.to_vec();
    }

    /// Like [`Self::expect`] for new copies, which wait while their peers have long queues
    /// (backpressure). A queue that does not move holds up nothing, because its pins may have no
    /// source.
    pub(super) async fn enqueue(&mut self, targets: &[PeerId]) {
        // A pin that is planned again keeps its turn.
        while self.awaited.is_empty()
            && let Some(has_room) = self.full_queue_among(targets)
        {
            let _ = timeout(PROGRESS_LASTS, has_room.notified()).await;
        }
        self.expect(targets);
    }

    fn full_queue_among(&self, peers: &[PeerId]) -> Option<Arc<Notify>> {
        let n_members = self.arrivals.context.view().peers.len().max(1);
        let share = (MAX_QUEUED / n_members).max(MIN_SHARE);

        let state = self.arrivals.state.lock();
        let mut targets = peers.iter().filter_map(|peer| state.targets.get(peer));
        let full = targets.find(|target| target.n_awaited >= share && target.makes_progress())?;
        Some(Arc::clone(&full.has_room))
    }

    /// Waits until an awaited peer has ended an attempt, or for about `pause`. The wait is extended
    /// while the pin is in a queue that moves.
    pub(super) async fn wait(&self, pause: Duration) {
        let began = Instant::now();
        let mut finished = self.finished.subscribe();
        let has_news = |peers: &Vec<PeerId>| peers.iter().any(|peer| self.awaited.contains(peer));

        let mut pause = pause.max(self.time_for_queues());
        loop {
            let deadline = self.arrivals.align(Instant::now() + pause, pause / 2);
            let is_woken = timeout_at(deadline, finished.wait_for(has_news))
                .await
                .is_ok();
            if is_woken || !self.do_queues_move() || began.elapsed() >= MAX_UNPOLLED {
                return;
            }
            pause = PROGRESS_LASTS;
        }
    }

    /// Returns how long the awaited peers get to show progress before they are polled.
    fn time_for_queues(&self) -> Duration {
        let state = self.arrivals.state.lock();
        let targets = self
            .awaited
            .iter()
            .filter_map(|peer| state.targets.get(peer));
        let n_awaited = targets.map(|target| target.n_awaited).max().unwrap_or(0);
        let n_awaited = u32::try_from(n_awaited).unwrap_or(u32::MAX);
        (PAUSE_PER_PIN * 4 * n_awaited).min(PROGRESS_LASTS)
    }

    fn do_queues_move(&self) -> bool {
        let state = self.arrivals.state.lock();
        let moves = |peer| state.targets.get(peer).is_some_and(Target::makes_progress);
        !self.awaited.is_empty() && self.awaited.iter().all(moves)
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.expect(&[]);

        // The table has one sender, and so has each subscription of the pin.
        let mut state = self.arrivals.state.lock();
        if std::mem::take(&mut self.finished).sender_count() <= 2 {
            state.pins.remove(&self.key);
        }
    }
}
