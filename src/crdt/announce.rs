//! Announces this peer's DAG heads on the gossip topic, and receives the announcements of other
//! peers.
//!
//! A Go peer drops announcements when its buffer of 32 is full. Announcements are therefore
//! coalesced: all writers together send their new heads at most about twenty times a second. In case
//! the last announcement was lost, it is repeated with exponential backoff until the periodic
//! rebroadcast takes over. A new subscriber gets the heads immediately.
//!
//! A Go peer that follows heads into compacted history waits two minutes for a deleted block, and
//! merges nothing meanwhile. So while a new subscriber waits for a checkpoint (DAG nodes that
//! contain the whole pinset), heads are announced only after a local write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId};
use net::Message;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use wire::crdt_pb;

use super::inbox::Inbox;
use super::unannounced::UnannouncedNodes;
use super::unfetched::UnfetchedHeads;

/// Minimum interval between announcements. Go peers can keep up with twenty a second.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// What each other peer that is writing adds to the interval, and how many of them count.
const INTERVAL_PER_WRITER: Duration = Duration::from_millis(100);
const MAX_WRITERS: usize = 20;

/// How long a peer counts as a writer after it has announced a new head.
const WRITER_TTL: Duration = Duration::from_secs(5);

/// The pauses before the repetitions of an announcement. They need no maximum, because the
/// repetitions end once a pause reaches the rebroadcast interval.
const REPEAT: Policy = Policy::new(Duration::from_secs(1), Duration::MAX).with_factor(4.0);

/// Maximum number of announced heads that are remembered between rebroadcasts, to avoid repeating
/// them. Heads beyond this limit may be announced redundantly.
const MAX_SEEN: usize = 10_000;

/// Publishes a payload on the CRDT gossip topic without blocking.
pub(super) type Publish = Arc<dyn Fn(Vec<u8>) + Send + Sync>;

/// The task that sends and receives head announcements.
pub(super) struct Announcer {
    pub(super) publish: Publish,
    /// The heads as of the last committed transaction.
    pub(super) heads: watch::Receiver<Vec<Cid>>,
    /// Number of DAG nodes created by this peer. Each increase triggers an announcement.
    pub(super) n_created: watch::Receiver<usize>,
    /// Gossip messages from trusted peers.
    pub(super) gossip: mpsc::Receiver<Message>,
    /// Queue that passes the heads which other peers announce to the thread that merges them.
    pub(super) inbox: Arc<Inbox>,
    pub(super) unfetched: Arc<UnfetchedHeads>,
    pub(super) unannounced: Arc<UnannouncedNodes>,
    /// Triggers a retry of stalled fetches when a peer subscribes, because the new peer may have
    /// the missing blocks.
    pub(super) repair: Arc<Notify>,
    /// Number of other peers subscribed to the gossip topic.
    pub(super) subscribers: watch::Receiver<usize>,
    pub(super) rebroadcast_interval: Duration,
    /// Given the number of gossip subscribers, returns whether one of them may be a Go peer that
    /// cannot synchronize yet. After old history has been deleted, a Go peer needs a checkpoint
    /// (DAG nodes that contain the whole pinset).
    pub(super) awaits_checkpoint: Box<dyn Fn(usize) -> bool + Send + Sync>,
    /// Maximum time for which announcements are held back after a Go peer subscribes, while a
    /// replacement for the deleted history is being written for that peer.
    pub(super) max_hold: Duration,
}

impl Announcer {
    /// Announces heads until `stop` is cancelled, then sends a final announcement if one is
    /// pending.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut schedule = Schedule::new(self.rebroadcast_interval, Instant::now(), rand::random());
        let mut n_subscribers = 0;
        let mut hold_until = Instant::now();
        let mut has_write = false;
        self.n_created.mark_unchanged();

        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                // While an announcement is scheduled, further writes need not wake this task: the
                // announcement will include them.
                changed = self.n_created.changed(), if schedule.changed_at.is_none() => {
                    if changed.is_err() {
                        break;
                    }
                    has_write = true;
                    schedule.announce_write(Instant::now());
                }
                () = tokio::time::sleep_until(schedule.next()) => {
                    if schedule.changed_at.is_some() {
                        // The CRDT's worker thread updates the heads before it increments its
                        // counter of created DAG nodes. So the heads that are read below cover
                        // every counted DAG node.
                        has_write |= self.n_created.has_changed().unwrap_or(true);
                        self.n_created.mark_unchanged();
                    }

                    let heads = self.heads.borrow().clone();
                    let due = schedule.on_timer(Instant::now(), heads, rand::random());

                    let is_held_back = !has_write
                        && Instant::now() < hold_until
                        && (self.awaits_checkpoint)(n_subscribers);
                    has_write = false;
                    if is_held_back {
                        schedule.announce_soon(Instant::now() + MIN_INTERVAL);
                    } else {
                        self.announce(&due);
                    }
                }
                Some(message) = self.gossip.recv() => self.on_gossip(&message, &mut schedule),
                Ok(()) = self.subscribers.changed() => {
                    let n_before = n_subscribers;
                    n_subscribers = *self.subscribers.borrow_and_update();

                    // A new or returning subscriber has missed earlier announcements.
                    if n_subscribers >= n_before.max(1) {
                        hold_until = Instant::now() + self.max_hold;
                        schedule.announce_soon(Instant::now());
                        self.repair.notify_one();
                    }
                }
            }
        }

        if schedule.changed_at.is_some() || self.n_created.has_changed().unwrap_or(true) {
            self.announce(&self.heads.borrow());
        }
    }

    fn on_gossip(&self, message: &Message, schedule: &mut Schedule) {
        let announced = match crdt_pb::decode_heads(&message.data) {
            Ok(announced) => announced,
            Err(cause) => {
                debug!(
                    target: "crdt",
                    source = %message.source,
                    "unreadable announcement: {cause}"
                );
                return;
            }
        };

        schedule.note_writer(message.source, &announced, Instant::now());
        schedule.on_announced(&announced);
        self.unfetched.on_fetched(&announced);

        let n_dropped = self.inbox.put(&announced, &[message.source, message.from]);
        if n_dropped > 0 {
            warn!(
                target: "crdt",
                "{} announced {n_dropped} heads more than can wait; they are left out until they \
                 are announced again",
                message.source
            );
        }
    }

    fn announce(&self, heads: &[Cid]) {
        if !heads.is_empty() {
            self.unannounced.on_announced(heads);
            (self.publish)(crdt_pb::encode_heads(heads));
        }
    }
}

/// Decides when to announce which heads. The current time and random numbers are arguments, so
/// tests can control them.
struct Schedule {
    rebroadcast_interval: Duration,
    /// When to announce the heads after a change.
    changed_at: Option<Instant>,
    /// When to repeat the last announcement, and the number of that repetition, counting from 1.
    repeat: Option<(Instant, u32)>,
    /// The heads of the last announcement that no other peer has announced since.
    unconfirmed: Vec<Cid>,
    rebroadcast_at: Instant,
    /// When a change of the heads was last announced.
    last_at: Option<Instant>,
    /// Heads announced by any peer, including this one, since the last rebroadcast.
    seen: HashSet<Cid>,
    /// Whether the next announcement must include the heads that were announced before.
    must_send_all: bool,
    /// When each other writer last announced a new head.
    writers: HashMap<PeerId, Instant>,
}

impl Schedule {
    fn new(rebroadcast_interval: Duration, now: Instant, random: f64) -> Self {
        Self {
            rebroadcast_interval,
            changed_at: None,
            repeat: None,
            unconfirmed: Vec::new(),
            rebroadcast_at: now + jittered(rebroadcast_interval, random),
            last_at: None,
            seen: HashSet::new(),
            must_send_all: false,
            writers: HashMap::new(),
        }
    }

    fn next(&self) -> Instant {
        let repeat_at = self.repeat.map(|(at, _)| at);
        [self.changed_at, repeat_at]
            .into_iter()
            .flatten()
            .fold(self.rebroadcast_at, Instant::min)
    }

    /// Schedules an announcement of all heads.
    fn announce_soon(&mut self, now: Instant) {
        self.must_send_all = true;
        self.schedule_after(MIN_INTERVAL, now);
    }

    /// Schedules an announcement of the heads that nobody has announced yet.
    fn announce_write(&mut self, now: Instant) {
        self.writers.retain(|_, at| now < *at + WRITER_TTL);
        self.schedule_after(MIN_INTERVAL + self.writers_delay(), now);
    }

    fn writers_delay(&self) -> Duration {
        INTERVAL_PER_WRITER * u32::try_from(self.writers.len()).unwrap_or(0)
    }

    fn schedule_after(&mut self, interval: Duration, now: Instant) {
        let earliest = self.last_at.map_or(now, |at| now.max(at + interval));
        self.repeat = None;
        self.changed_at = Some(self.changed_at.map_or(earliest, |at| at.min(earliest)));
    }

    /// Counts a peer as a writer if it is the first to announce a head.
    fn note_writer(&mut self, peer: PeerId, announced: &[Cid], now: Instant) {
        if announced.iter().all(|head| self.seen.contains(head)) {
            return;
        }

        self.writers.retain(|_, at| now < *at + WRITER_TTL);
        if self.writers.len() < MAX_WRITERS || self.writers.contains_key(&peer) {
            self.writers.insert(peer, now);
        }
    }

    /// Advances the schedule to `now` and returns the heads to announce, which may be none.
    fn on_timer(&mut self, now: Instant, heads: Vec<Cid>, random: f64) -> Vec<Cid> {
        let mut due = Vec::new();
        if self.changed_at.is_some_and(|at| at <= now) {
            self.changed_at = None;
            self.repeat = Some((now + REPEAT.first() + self.writers_delay() * 2, 1));
            self.last_at = Some(now);
            due = heads;
            if !std::mem::take(&mut self.must_send_all) {
                due.retain(|head| !self.seen.contains(head));
            }
            self.unconfirmed.clone_from(&due);
        } else if let Some((at, n_repeats)) = self.repeat
            && at <= now
        {
            let pause = REPEAT.delay(n_repeats);
            self.repeat =
                (pause < self.rebroadcast_interval).then_some((now + pause, n_repeats + 1));
            due = heads;
            due.retain(|head| self.unconfirmed.contains(head) || !self.seen.contains(head));
        } else if self.rebroadcast_at <= now {
            self.rebroadcast_at = now + jittered(self.rebroadcast_interval, random);
            due = heads
                .into_iter()
                .filter(|head| !self.seen.contains(head))
                .collect();
            self.seen.clear();
        }

        self.mark_seen(&due);
        due
    }

    /// Records another peer's announcement, so that this peer does not repeat the same heads.
    fn on_announced(&mut self, announced: &[Cid]) {
        self.unconfirmed.retain(|head| !announced.contains(head));
        self.mark_seen(announced);
    }

    fn mark_seen(&mut self, heads: &[Cid]) {
        if self.seen.len() + heads.len() <= MAX_SEEN {
            self.seen.extend(heads);
        }
    }
}

/// Applies up to 30 % of jitter in either direction to `interval`. `random` is between 0 and 1.
fn jittered(interval: Duration, random: f64) -> Duration {
    interval.mul_f64(0.7 + 0.6 * random)
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    const REBROADCAST: Duration = Duration::from_secs(10);

    fn head(n: u64) -> Cid {
        node_cid(&n.to_be_bytes())
    }

    /// An announcement schedule with a simulated clock.
    struct Fixture {
        schedule: Schedule,
        started: Instant,
        heads: Vec<Cid>,
    }

    fn fixture(heads: Vec<Cid>) -> Fixture {
        let started = Instant::now();
        Fixture {
            schedule: Schedule::new(REBROADCAST, started, 0.5),
            started,
            heads,
        }
    }

    impl Fixture {
        /// Advances the clock to the next announcement. Returns the time since the start and the
        /// announced heads.
        fn next(&mut self) -> (Duration, Vec<Cid>) {
            loop {
                let now = self.schedule.next();
                let due = self.schedule.on_timer(now, self.heads.clone(), 0.5);
                if !due.is_empty() {
                    return (now - self.started, due);
                }
            }
        }
    }

    #[test]
    fn announcements_are_coalesced_and_repeated_with_backoff() {
        let mut fixture = fixture(vec![]);
        let mut announced = Vec::new();
        for ms in 0..1000 {
            let now = fixture.started + Duration::from_millis(ms);
            fixture.heads = vec![head(ms)];
            fixture.schedule.announce_write(now);
            while fixture.schedule.next() <= now {
                announced.push(fixture.schedule.on_timer(now, fixture.heads.clone(), 0.5));
            }
        }
        assert_eq!(announced.len(), 20);
        let (last, heads) = fixture.next();
        assert_eq!((last, heads), (Duration::from_secs(1), vec![head(999)]));
        let repeats: Vec<_> = (0..3).map(|_| fixture.next().0.as_secs()).collect();
        assert_eq!(
            repeats,
            [2, 6, 20],
            "after 1 s, after 4 s, then the second rebroadcast"
        );
    }

    #[test]
    fn writers_share_the_rate_and_announce_only_their_own_heads() {
        let mut fixture = fixture(vec![head(0)]);
        let now = fixture.started;
        fixture.schedule.announce_write(now);
        assert_eq!(fixture.next(), (Duration::ZERO, vec![head(0)]));

        for n in 1..10 {
            let schedule = &mut fixture.schedule;
            schedule.note_writer(PeerId::random(), &[head(n)], now);
            schedule.on_announced(&[head(n)]);
        }
        fixture.heads = vec![head(9), head(10)];
        fixture.schedule.announce_write(now);

        let interval = MIN_INTERVAL + 9 * INTERVAL_PER_WRITER;
        assert_eq!(fixture.next(), (interval, vec![head(10)]));
        assert_eq!(fixture.next().1, [head(10)], "the repetition");
    }

    #[test]
    fn unchanged_head_is_announced_at_every_second_tick() {
        let mut fixture = fixture(vec![head(1)]);
        let ticks: Vec<_> = (0..3).map(|_| fixture.next().0.as_secs()).collect();
        assert_eq!(ticks, [10, 30, 50]);
    }

    #[test]
    fn heads_that_others_announce_are_not_announced_again() {
        let mut fixture = fixture(vec![head(1)]);
        fixture.schedule.announce_soon(fixture.started);
        assert_eq!(fixture.next().0, Duration::ZERO);
        fixture.schedule.on_announced(&[head(1), head(2)]);
        assert_eq!(fixture.next().0.as_secs(), 20);
    }

    #[test]
    fn rebroadcast_interval_has_30_percent_jitter() {
        for (random, ms) in [(0.0, 7000), (0.5, 10_000), (1.0, 13_000)] {
            assert_eq!(jittered(REBROADCAST, random).as_millis(), ms);
        }
    }

    #[tokio::test]
    async fn heads_are_announced_to_new_subscriber_and_on_shutdown() {
        let (heads, heads_rx) = watch::channel(vec![head(1)]);
        let (n_created, n_created_rx) = watch::channel(0);
        let (_gossip, gossip_rx) = mpsc::channel(8);
        let (subscribers, subscribers_rx) = watch::channel(0);
        let (sink, mut sent) = mpsc::channel(8);
        let announcer = Announcer {
            publish: Arc::new(move |data| {
                sink.try_send(crdt_pb::decode_heads(&data).unwrap())
                    .unwrap();
            }),
            heads: heads_rx,
            n_created: n_created_rx,
            gossip: gossip_rx,
            inbox: Arc::default(),
            unfetched: Arc::default(),
            unannounced: Arc::default(),
            repair: Arc::default(),
            subscribers: subscribers_rx,
            rebroadcast_interval: Duration::from_secs(3600),
            awaits_checkpoint: Box::new(|_| false),
            max_hold: Duration::ZERO,
        };
        let tasks = base::task::Tasks::new();
        tasks.spawn("announcer", announcer.run(tasks.token()));
        subscribers.send_replace(1);
        assert_eq!(sent.recv().await.unwrap(), [head(1)]);
        heads.send_replace(vec![head(2)]);
        n_created.send_replace(1);
        tasks.stop();
        assert_eq!(sent.recv().await.unwrap(), [head(2)]);
    }
}
