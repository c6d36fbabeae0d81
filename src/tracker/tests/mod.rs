//! Tests of the tracker with a fake daemon and an in-memory pinset.

mod collection;
mod consistency;
mod daemon;
mod damage;
mod durability;
mod handover;
mod ownership;
mod spill;

use std::time::Duration as Span;

use cluster_types::go::time::Duration;
use cluster_types::testing::wait::eventually_within;
use custody::{Intent, Need, Possession, Verdict, Witness};
use futures::StreamExt;
use store::{KvWrite, Mem, Reads, Table, kv, outbox};
use wire::{key, pin_pb};

use self::daemon::Daemon;
use super::*;

/// Timeout for events that normally happen immediately. It is generous for the sake of loaded
/// machines.
const LIMIT: Span = Span::from_mins(1);

fn peer(n: u8) -> PeerId {
    PeerId::from_multihash(multihash::Multihash::wrap(0x12, &[n; 32]).unwrap()).unwrap()
}

fn cid(n: u16) -> Cid {
    let digest: Vec<u8> = n.to_be_bytes().iter().copied().cycle().take(32).collect();
    Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &digest).unwrap())
}

/// Returns a pin that is allocated to every peer.
fn pin(n: u16) -> Pin {
    let mut pin = Pin {
        timestamp: Time::now().truncate_to_secs(),
        ..Pin::new(cid(n))
    };
    pin.options.replication_factor_min = -1;
    pin.options.replication_factor_max = -1;
    pin.options.name = format!("pin {n}");
    pin
}

/// Returns a pin that is allocated to another peer.
fn remote_pin(n: u16) -> Pin {
    let mut pin = pin(n);
    pin.options.replication_factor_min = 1;
    pin.options.replication_factor_max = 1;
    pin.allocations = Some(vec![peer(9)]);
    pin
}

fn direct_pin(n: u16) -> Pin {
    let mut pin = pin(n);
    pin.max_depth = 0;
    pin
}

/// A pinset that tests write to.
struct TestPinset(Arc<Mem>);

impl TestPinset {
    fn reader(&self) -> Pinset {
        Pinset::new(Arc::clone(&self.0) as Arc<dyn Reads>)
    }

    /// Stores a pin without an outbox row, so that the tracker does not act on it.
    fn put(&self, pin: Pin) {
        self.put_all([pin]);
    }

    fn put_all(&self, pins: impl IntoIterator<Item = Pin>) {
        kv::write(&*self.0, |t| {
            pins.into_iter().try_for_each(|pin| put(t, &pin))
        })
        .unwrap();
    }

    /// Stores a pin together with its outbox row, as the consensus layer does.
    fn change(&self, pin: &Pin) {
        let changed = kv::write(&*self.0, |t| {
            put(t, pin)?;
            outbox::enqueue(t, key::of_cid(&pin.cid).as_bytes())
        });
        changed.unwrap();
    }

    fn remove(&self, cid: &Cid) {
        let key = key::of_cid(cid);
        let removed = kv::write(&*self.0, |t| {
            t.delete(Table::Values, key.as_bytes())?;
            outbox::enqueue(t, key.as_bytes())
        });
        removed.unwrap();
    }
}

fn put(t: &mut dyn KvWrite, pin: &Pin) -> Result<(), store::Error> {
    t.put(
        Table::Values,
        key::of_cid(&pin.cid).as_bytes(),
        &pin_pb::encode(pin),
    )
}

struct Lab {
    daemon: Daemon,
    tracker: Tracker,
    pinset: TestPinset,
    settings: Settings,
    tasks: Tasks,
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

#[derive(Default, Clone)]
struct Settings {
    concurrent_pins: Option<i64>,
    max_pin_queue_size: Option<i64>,
    unpin_disable: bool,
    max_retry_pause: Option<Duration>,
    verify: Option<Verify>,
    memory_bytes: u64,
    others: Arc<FakePeers>,
}

async fn lab_with(settings: Settings) -> Lab {
    let tasks = Tasks::new();
    let daemon = Daemon::start().await;
    let pinset = TestPinset(Arc::new(Mem::new()));
    let tracker = track(&daemon, &pinset, &settings, &tasks);
    Lab {
        daemon,
        tracker,
        pinset,
        settings,
        tasks,
    }
}

fn track(daemon: &Daemon, pinset: &TestPinset, settings: &Settings, tasks: &Tasks) -> Tracker {
    let mut config = Stateless::default();
    config.concurrent_pins = settings.concurrent_pins.unwrap_or(config.concurrent_pins);
    config.max_pin_queue_size = settings
        .max_pin_queue_size
        .unwrap_or(config.max_pin_queue_size);
    let tracker = Tracker::start(TrackerArgs {
        config,
        verify: settings.verify.clone().unwrap_or_default(),
        max_retry_pause: settings.max_retry_pause.unwrap_or(Duration::from_hours(1)),
        memory_bytes: settings.memory_bytes,
        peer: peer(1),
        peername: "one".into(),
        ipfs: daemon.client(settings.unpin_disable),
        pinset: pinset.reader(),
        kv: Arc::clone(&pinset.0) as Arc<dyn Kv>,
        ipfs_id: Arc::new(|| (Some(peer(101)), Vec::new())),
        tasks: tasks.clone(),
    });
    tracker.confirm_replicas_with(Arc::clone(&settings.others) as Arc<dyn ReplicaCheck>);
    tracker
}

/// Fake cluster peers. Each confirms every pin unless it is listed in `lacking`.
#[derive(Default)]
struct FakePeers {
    lacking: Mutex<Vec<PeerId>>,
    n_calls: AtomicUsize,
}

#[async_trait::async_trait]
impl ReplicaCheck for FakePeers {
    async fn report_loss(&self, _: &Pin) {}

    async fn judge(&self, pin: &Pin) -> Handover {
        self.n_calls.fetch_add(1, Ordering::Relaxed);
        let lacking = self.lacking.lock();
        let witness = |peer: &PeerId| {
            let possession = if lacking.contains(peer) {
                Possession::Nothing
            } else {
                Possession::Verified
            };
            Witness::new(*peer, Some(*peer), possession)
        };
        let staying: Vec<Witness> = pin.allocations.iter().flatten().map(witness).collect();

        let own = Witness::new(peer(1), None, Possession::Pinned);
        match custody::may_release(Intent::Discard, &Need::minimum(pin), &[own], &staying) {
            Verdict::Allowed(permit) => Handover::Release(permit),
            Verdict::Needed(shortfall) | Verdict::Unknown(shortfall) => {
                Handover::Retain(cluster_types::Retention {
                    needed: shortfall.n_needed as u64,
                    confirmed: shortfall.tally.counted.len() as u64,
                    waiting_for: lacking.clone(),
                })
            }
        }
    }

    async fn may_collect(&self, _: &Pin) -> bool {
        self.lacking.lock().is_empty()
    }
}

async fn lab() -> Lab {
    lab_with(Settings::default()).await
}

/// Waits until `condition` holds. On a timeout, panics with a message that names `what`.
async fn wait_for(what: &str, condition: impl AsyncFnMut() -> bool) {
    eventually_within(LIMIT, what, condition).await.unwrap();
}

impl Lab {
    /// Stops the tracker and starts a new one on the same database.
    async fn restart(&mut self) {
        self.tasks.stop();
        self.tasks.join(LIMIT).await;
        self.tasks = Tasks::new();
        self.tracker = track(&self.daemon, &self.pinset, &self.settings, &self.tasks);
    }

    /// Returns the number of outbox rows.
    fn n_pending(&self) -> u64 {
        kv::read(&*self.pinset.0, |view| view.len(Table::Pending)).unwrap()
    }

    /// Writes a pin to the pinset and notifies the tracker.
    async fn add(&self, pin: Pin) {
        self.pinset.change(&pin);
        self.tracker.sync(&pin.cid);
    }

    /// Removes a pin from the pinset and notifies the tracker.
    async fn remove(&self, n: u16) {
        self.pinset.remove(&cid(n));
        self.tracker.sync(&cid(n));
    }

    async fn status(&self, n: u16) -> TrackerStatus {
        self.tracker.status(&cid(n)).await.short.status
    }

    async fn reaches(&self, n: u16, status: TrackerStatus) {
        wait_for(&format!("{status} of pin {n}"), async || {
            self.status(n).await == status
        })
        .await;
    }

    /// Returns the number and status of each pin that matches `filter`, sorted by number.
    async fn list(&self, filter: TrackerStatus) -> Vec<(u16, TrackerStatus)> {
        let items = self.tracker.status_all(filter).collect::<Vec<_>>().await;
        numbered(items.into_iter().map(Result::unwrap))
    }

    fn stall(&self, numbers: impl IntoIterator<Item = u16>) {
        self.daemon
            .lock()
            .stalled
            .extend(numbers.into_iter().map(|n| cid(n).to_string()));
    }

    fn fail(&self, n: u16, message: &str) {
        self.daemon
            .lock()
            .failing
            .insert(cid(n).to_string(), message.into());
    }
}

fn numbered(items: impl IntoIterator<Item = PinInfo>) -> Vec<(u16, TrackerStatus)> {
    let number = |found: Cid| u16::from_be_bytes(found.hash().digest()[..2].try_into().unwrap());
    let mut items: Vec<_> = items
        .into_iter()
        .map(|info| (number(info.cid), info.short.status))
        .collect();
    items.sort_by_key(|(n, _)| *n);
    items
}

#[tokio::test]
async fn daemon_follows_pinset_changes() {
    let lab = lab().await;
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNED).await;
    assert!(lab.daemon.holds(&cid(1)));
    lab.remove(1).await;
    lab.reaches(1, TrackerStatus::UNPINNED).await;
    assert!(!lab.daemon.holds(&cid(1)));
}

#[tokio::test]
async fn status_without_operation_comes_from_pinset_and_daemon() {
    let lab = lab().await;
    let shown = async |n: u16| {
        let info = lab.tracker.status(&cid(n)).await;
        (info.short.status, info.short.error, info.name)
    };
    let named = |n: u16| format!("pin {n}");

    assert_eq!(
        shown(1).await,
        (TrackerStatus::UNPINNED, String::new(), String::new())
    );
    lab.pinset.put(Pin {
        pin_type: PinType::Meta,
        reference: Some(cid(9)),
        ..pin(2)
    });
    assert_eq!(
        shown(2).await,
        (TrackerStatus::SHARDED, String::new(), named(2))
    );
    lab.pinset.put(remote_pin(3));
    lab.daemon.hold([cid(3)], "recursive");
    assert_eq!(
        shown(3).await,
        (TrackerStatus::REMOTE, String::new(), named(3))
    );
    lab.pinset.put(pin(4));
    assert_eq!(
        shown(4).await,
        (
            TrackerStatus::UNEXPECTEDLY_UNPINNED,
            UNEXPECTEDLY_UNPINNED.into(),
            named(4)
        )
    );
    lab.daemon.hold([cid(4)], "indirect through bafy");
    assert_eq!(
        shown(4).await,
        (
            TrackerStatus::UNEXPECTEDLY_UNPINNED,
            UNEXPECTEDLY_UNPINNED.into(),
            named(4)
        )
    );
    lab.daemon.hold([cid(4)], "recursive");
    assert_eq!(
        shown(4).await,
        (TrackerStatus::PINNED, String::new(), named(4))
    );
    lab.daemon.hold([cid(4)], "weird");
    assert_eq!(
        shown(4).await,
        (TrackerStatus::UNDEFINED, String::new(), named(4))
    );
    lab.daemon.lock().list_error = Some("no".into());
    let path = format!("pin/ls?stream=true&arg={}&type=recursive", cid(4));
    let error = format!("IPFS error ({path}). Code: 500. Message: no");
    assert_eq!(
        shown(4).await,
        (TrackerStatus::CLUSTER_ERROR, error, named(4))
    );

    let info = lab.tracker.status(&cid(4)).await;
    assert_eq!((info.peer, info.short.peername.as_str()), (peer(1), "one"));
    assert_eq!(
        (info.short.ipfs_peer_id, info.short.timestamp),
        (Some(peer(101)), info.created)
    );
}

#[tokio::test]
async fn unpin_aborts_running_pin_request() {
    let lab = lab().await;
    lab.stall([1]);
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNING).await;
    wait_for("the request", async || {
        lab.daemon.n_requests("pin/add") == 1
    })
    .await;
    lab.daemon.lock().stalled.clear();
    lab.remove(1).await;
    lab.reaches(1, TrackerStatus::UNPINNED).await;
    wait_for("the abort", async || {
        lab.daemon.lock().aborted == [cid(1).to_string()]
    })
    .await;
    assert!(lab.list(TrackerStatus::ERROR).await.is_empty());
}

#[tokio::test]
async fn concurrency_of_pins_and_unpins_is_limited() {
    let lab = lab_with(Settings {
        concurrent_pins: Some(4),
        ..Settings::default()
    })
    .await;
    lab.stall(1..=20);
    lab.daemon.hold((11..=20).map(cid), "recursive");
    for n in 1..=10 {
        lab.add(pin(n)).await;
        lab.remove(n + 10).await;
    }
    let running = |command: &str| {
        lab.daemon
            .lock()
            .n_running
            .get(command)
            .map_or(0, |(now, _)| *now)
    };
    wait_for("four pins", async || running("pin/add") == 4).await;
    wait_for("an unpin", async || running("pin/rm") == 1).await;
    assert_eq!(lab.tracker.pin_queue_size(), 6);
    lab.daemon.release();
    for n in 1..=10 {
        lab.reaches(n, TrackerStatus::PINNED).await;
        lab.reaches(n + 10, TrackerStatus::UNPINNED).await;
    }
    let state = lab.daemon.lock();
    assert_eq!(
        (state.n_running["pin/add"].1, state.n_running["pin/rm"].1),
        (4, 1)
    );
}

#[tokio::test]
async fn full_queue_is_reported_as_pin_error() {
    let lab = lab_with(Settings {
        concurrent_pins: Some(1),
        max_pin_queue_size: Some(1),
        ..Settings::default()
    })
    .await;
    lab.stall([1]);
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNING).await;
    lab.add(pin(2)).await;
    lab.add(pin(3)).await;
    assert_eq!(lab.status(2).await, TrackerStatus::PIN_QUEUED);
    let refused = lab.tracker.status(&cid(3)).await.short;
    assert_eq!(
        (refused.status, refused.error.as_str()),
        (TrackerStatus::PIN_ERROR, QUEUE_FULL)
    );
    assert!(matches!(
        lab.tracker.recover(&cid(3)).await,
        Err(Error::QueueFull)
    ));
    let all = lab.tracker.recover_all().collect::<Vec<_>>().await;
    let error = all.last().unwrap().as_ref().unwrap_err().to_string();
    assert_eq!(
        (all.len(), error),
        (1, format!("RecoverAll error: {QUEUE_FULL}"))
    );
    lab.daemon.release();
}

#[tokio::test]
async fn recover_retries_failed_pin_and_counts_attempts() {
    let lab = lab().await;
    lab.fail(1, "merkledag: not found");
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    for attempt in 1..=7 {
        let failed = lab.tracker.status(&cid(1)).await.short;
        assert_eq!(
            (failed.attempt_count, failed.priority_pin),
            (attempt, attempt <= 6)
        );
        let queued = lab.tracker.recover(&cid(1)).await.unwrap().short;
        assert_eq!(
            (queued.status, queued.attempt_count),
            (TrackerStatus::PIN_QUEUED, attempt)
        );
        lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    }
    lab.daemon.lock().failing.clear();
    lab.tracker.recover(&cid(1)).await.unwrap();
    lab.reaches(1, TrackerStatus::PINNED).await;
    let same = lab.tracker.recover(&cid(1)).await.unwrap().short;
    assert_eq!(
        (same.status, same.attempt_count),
        (TrackerStatus::PINNED, 0)
    );
}

#[tokio::test]
async fn recover_all_retries_failed_operations_and_lost_pins() {
    let lab = lab().await;
    lab.fail(1, "no");
    lab.fail(2, "no");
    lab.daemon.hold([cid(2)], "recursive");
    lab.add(pin(1)).await;
    lab.add(pin(3)).await;
    lab.remove(2).await;
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    lab.reaches(2, TrackerStatus::UNPIN_ERROR).await;
    lab.reaches(3, TrackerStatus::PINNED).await;
    lab.pinset.put(pin(4));
    assert_eq!(
        lab.list(TrackerStatus::UNPIN_ERROR).await,
        [(2, TrackerStatus::UNPIN_ERROR)]
    );

    let retried = lab
        .tracker
        .recover_all()
        .map(Result::unwrap)
        .collect::<Vec<_>>()
        .await;
    let expected = [
        (1, TrackerStatus::PIN_QUEUED),
        (2, TrackerStatus::UNPIN_QUEUED),
        (4, TrackerStatus::PIN_QUEUED),
    ];
    assert_eq!(numbered(retried), expected);
    lab.reaches(4, TrackerStatus::PINNED).await;
}

#[tokio::test]
async fn failed_unpin_is_not_retried_after_repin() {
    let lab = lab().await;
    lab.fail(1, "no");
    lab.daemon.hold([cid(1)], "recursive");
    lab.remove(1).await;
    lab.reaches(1, TrackerStatus::UNPIN_ERROR).await;
    lab.pinset.put(pin(1));
    let retried = lab
        .tracker
        .recover_all()
        .map(Result::unwrap)
        .collect::<Vec<_>>()
        .await;
    assert_eq!(numbered(retried), [(1, TrackerStatus::UNPIN_ERROR)]);
    assert_eq!(lab.daemon.n_requests("pin/rm"), 1);
}

#[tokio::test]
async fn status_listing_yields_each_matching_pin_once() {
    let lab = lab_with(Settings {
        concurrent_pins: Some(1),
        ..Settings::default()
    })
    .await;
    lab.stall([4]);
    lab.fail(3, "no");
    lab.fail(6, "no");
    lab.add(pin(1)).await;
    lab.add(pin(3)).await;
    lab.reaches(3, TrackerStatus::PIN_ERROR).await;
    lab.add(pin(4)).await;
    lab.reaches(4, TrackerStatus::PINNING).await;
    lab.add(pin(5)).await;
    lab.daemon.hold([cid(6), cid(7)], "recursive");
    lab.remove(6).await;
    lab.reaches(6, TrackerStatus::UNPIN_ERROR).await;
    lab.pinset.put(pin(2));
    lab.pinset.put(direct_pin(8));
    lab.daemon.hold([cid(8)], "direct");
    lab.pinset.put(remote_pin(9));
    lab.pinset.put(Pin {
        pin_type: PinType::Meta,
        reference: Some(cid(1)),
        ..pin(10)
    });

    let all = [
        (1, TrackerStatus::PINNED),
        (2, TrackerStatus::UNEXPECTEDLY_UNPINNED),
        (3, TrackerStatus::PIN_ERROR),
        (4, TrackerStatus::PINNING),
        (5, TrackerStatus::PIN_QUEUED),
        (8, TrackerStatus::PINNED),
        (9, TrackerStatus::REMOTE),
        (10, TrackerStatus::SHARDED),
    ];
    assert_eq!(lab.list(TrackerStatus::UNDEFINED).await, all);
    let every_filter = [
        TrackerStatus::PINNED,
        TrackerStatus::UNEXPECTEDLY_UNPINNED,
        TrackerStatus::PIN_ERROR,
        TrackerStatus::PINNING,
        TrackerStatus::QUEUED,
        TrackerStatus::REMOTE,
        TrackerStatus::SHARDED,
        TrackerStatus(TrackerStatus::PINNED.0 | TrackerStatus::PINNING.0),
        TrackerStatus(TrackerStatus::SHARDED.0 | TrackerStatus::PIN_ERROR.0),
    ];
    for filter in every_filter {
        let expected: Vec<_> = all
            .into_iter()
            .filter(|(_, status)| status.matches(filter))
            .collect();
        assert_eq!(lab.list(filter).await, expected, "{filter}");
    }
    // A failed unpin is not in the pinset, so it appears only in listings of the operation table.
    let errors = [
        (3, TrackerStatus::PIN_ERROR),
        (6, TrackerStatus::UNPIN_ERROR),
    ];
    assert_eq!(lab.list(TrackerStatus::ERROR).await, errors);
    assert_eq!(lab.list(TrackerStatus::UNPINNED).await, []);
    lab.daemon.release();
}

#[tokio::test]
async fn operation_filters_do_not_query_daemon() {
    let lab = lab().await;
    lab.pinset.put(pin(1));
    lab.pinset.put(remote_pin(2));
    for filter in [
        TrackerStatus::ERROR,
        TrackerStatus::QUEUED,
        TrackerStatus::REMOTE,
        TrackerStatus::UNPINNING,
    ] {
        lab.list(filter).await;
    }
    assert_eq!(lab.daemon.n_requests(""), 0);
}

#[tokio::test]
async fn failed_daemon_listing_yields_only_an_error() {
    let lab = lab().await;
    lab.pinset.put(pin(1));
    lab.daemon.lock().list_error = Some("no".into());
    let listed = lab
        .tracker
        .status_all(TrackerStatus::UNDEFINED)
        .collect::<Vec<_>>()
        .await;
    let error = listed[0].as_ref().unwrap_err().to_string();
    let path = "pin/ls?stream=true&type=recursive";
    let expected =
        format!("could not get pinset from IPFS: IPFS error ({path}). Code: 500. Message: no");
    assert_eq!((listed.len(), error), (1, expected));
    let recovered: Vec<_> = lab.tracker.recover_all().collect().await;
    assert!(matches!(recovered[..], [Err(_)]));
}

#[tokio::test]
async fn statuses_stream_during_daemon_listing_without_duplicates() {
    let lab = lab().await;
    lab.daemon.hold((0..500).map(cid), "recursive");
    lab.pinset.put_all((0..600).map(pin));
    lab.daemon.lock().list_stalls_after = Some(300);
    let mut list = lab.tracker.status_all(TrackerStatus::UNDEFINED);
    let first = tokio::time::timeout(LIMIT, list.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(first.short.status, TrackerStatus::PINNED);
    lab.daemon.release();
    let rest = list.map(Result::unwrap).collect::<Vec<_>>().await;
    let all = numbered(rest.into_iter().chain([first]));
    let status = |n| {
        if n < 500 {
            TrackerStatus::PINNED
        } else {
            TrackerStatus::UNEXPECTEDLY_UNPINNED
        }
    };
    assert_eq!(all, (0..600).map(|n| (n, status(n))).collect::<Vec<_>>());
}

#[tokio::test]
async fn pin_finished_during_listing_is_not_reported_lost() {
    let lab = lab().await;
    lab.daemon.lock().list_stalls_after = Some(0);
    let list = lab.tracker.status_all(TrackerStatus::UNDEFINED);
    let tracker = lab.tracker.clone();
    let (all, ()) = tokio::join!(list.collect::<Vec<_>>(), async {
        wait_for("the list", async || {
            lab.daemon.n_requests("pin/ls?stream=true&type") == 1
        })
        .await;
        lab.add(pin(1)).await;
        wait_for("the pin", async || {
            tracker.status(&cid(1)).await.short.status == TrackerStatus::PINNED
        })
        .await;
        lab.daemon.release();
    });
    assert_eq!(
        numbered(all.into_iter().map(Result::unwrap)),
        [(1, TrackerStatus::PINNED)]
    );
}

#[tokio::test]
async fn dropping_status_stream_aborts_daemon_listing() {
    let lab = lab().await;
    lab.daemon.hold((0..300).map(cid), "recursive");
    lab.daemon.lock().list_stalls_after = Some(300);
    lab.pinset.put(pin(1));
    let mut list = lab.tracker.status_all(TrackerStatus::UNDEFINED);
    list.next().await.unwrap().unwrap();
    drop(list);
    wait_for("the abort", async || {
        lab.daemon.lock().aborted == ["recursive"]
    })
    .await;
}

#[tokio::test]
async fn stopping_aborts_running_requests() {
    let lab = lab().await;
    lab.stall([1]);
    lab.add(pin(1)).await;
    wait_for("the request", async || {
        lab.daemon.n_requests("pin/add") == 1
    })
    .await;
    lab.tasks.stop();
    tokio::time::timeout(LIMIT, lab.tasks.join(LIMIT))
        .await
        .unwrap();
}

#[tokio::test]
async fn old_pins_have_no_priority() {
    let lab = lab_with(Settings {
        concurrent_pins: Some(1),
        ..Settings::default()
    })
    .await;
    lab.stall([1]);
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNING).await;
    let old = Time::now().add(Duration::from_secs(-90_000));
    lab.add(Pin {
        timestamp: old,
        ..pin(2)
    })
    .await;
    let info = lab.tracker.status(&cid(2)).await.short;
    assert_eq!(
        (info.status, info.priority_pin),
        (TrackerStatus::PIN_QUEUED, false)
    );
    lab.daemon.release();
}
