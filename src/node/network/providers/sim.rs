//! Runs the provider against a simulated DHT in virtual time. `PROVIDE_BLOCKS` sets the size of the
//! largest test.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::Duration;

use cid::multihash::Multihash;
use cluster_types::Cid;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::schedule::{Content, INTERVAL, Listing, MAX_QUEUED, Progress, Provider, Round};
use super::sweep::{Dht, REPLICATION, Records, position};

/// Number of roots, which are the first blocks.
const N_ROOTS: usize = 10;

/// Upload time of one record: 250 bytes at 20 Mbit/s. All streams share the uplink.
const UPLOAD_TIME: Duration = Duration::from_micros(100);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Good,
    /// Is in the routing tables of the others, but does not respond.
    Dead,
    /// Responds to lookups, but drops the stream with the records.
    Refusing,
    /// Responds to lookups, but never finishes reading the records.
    Stalling,
}

struct Network {
    /// The servers, sorted by position.
    servers: Vec<(u64, Kind)>,
    is_online: AtomicBool,
    n_lookups: AtomicU64,
    uplink_free_at: Mutex<Instant>,
    /// For each block, the distance within which it has its closest live servers, and how many of
    /// them are good.
    expected: Vec<(u64, u8)>,
    /// For each block, the number of records that these servers have received.
    received: Vec<AtomicU8>,
}

fn cid(n: usize) -> Cid {
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&(n as u64).to_be_bytes());
    Cid::new_v1(0x55, Multihash::wrap(0x12, &digest).unwrap())
}

/// Returns the `n` closest of the sorted servers, in order of distance.
fn nearest(servers: &[(u64, Kind)], target: u64, n: usize) -> Vec<(u64, Kind)> {
    let mut subtree = servers;
    for bit in (0..64).rev() {
        let (zeros, ones) =
            subtree.split_at(subtree.partition_point(|(at, _)| (at >> bit) & 1 == 0));
        let half = if (target >> bit) & 1 == 0 {
            zeros
        } else {
            ones
        };
        if half.len() < n {
            break;
        }
        subtree = half;
    }
    let mut found = subtree.to_vec();
    found.sort_unstable_by_key(|(at, _)| at ^ target);
    found.truncate(n);
    found
}

impl Network {
    fn new(n_servers: usize, n_blocks: usize, kind: fn(usize) -> Kind) -> Arc<Self> {
        let mut servers: Vec<_> = (0..n_servers)
            .map(|n| (position(&(n as u64).to_le_bytes()), kind(n)))
            .collect();
        servers.sort_unstable_by_key(|(at, _)| *at);
        let live: Vec<_> = servers
            .iter()
            .copied()
            .filter(|(_, kind)| *kind != Kind::Dead)
            .collect();
        let expected = (0..n_blocks).map(|n| {
            let target = position(&cid(n).hash().to_bytes());
            let closest = nearest(&live, target, REPLICATION);
            let n_good = closest
                .iter()
                .filter(|(_, kind)| *kind == Kind::Good)
                .count();
            (closest.last().unwrap().0 ^ target, n_good as u8)
        });
        Arc::new(Self {
            servers,
            is_online: AtomicBool::new(true),
            n_lookups: AtomicU64::new(0),
            uplink_free_at: Mutex::new(Instant::now()),
            expected: expected.collect(),
            received: (0..n_blocks).map(|_| AtomicU8::new(0)).collect(),
        })
    }

    /// Returns how many blocks have reached all their closest good servers at least `n_times`.
    fn n_complete(&self, n_times: u8) -> usize {
        let blocks = self.expected.iter().zip(&self.received);
        blocks
            .filter(|((_, n_good), received)| received.load(Relaxed) >= n_good * n_times)
            .count()
    }
}

impl Dht for Arc<Network> {
    type Server = (u64, Kind);

    /// Servers name the closest entries of their tables, dead or alive. The lookup replaces the
    /// dead ones with servers that it met on its way, which are not the next closest.
    async fn closest(&self, key: &[u8]) -> Vec<(u64, Self::Server)> {
        if !self.is_online.load(Relaxed) {
            return Vec::new();
        }
        self.n_lookups.fetch_add(1, Relaxed);
        let around = nearest(&self.servers, position(key), 8 * REPLICATION);
        let (named, others) = around.split_at(REPLICATION.min(around.len()));
        let has_dead = named.iter().any(|(_, kind)| *kind == Kind::Dead);
        sleep(Duration::from_millis(
            1000 + position(key) % 4000 + if has_dead { 10_000 } else { 0 },
        ))
        .await;
        let met = named
            .iter()
            .chain(others.iter().step_by(3))
            .filter(|(_, kind)| *kind != Kind::Dead);
        met.take(REPLICATION)
            .map(|server| (server.0, *server))
            .collect()
    }

    async fn send(&self, &(at, kind): &Self::Server, keys: Records<'_>) -> bool {
        let n_keys = keys.clone().count() as u32;
        // Three round trips of 20 to 400 ms.
        sleep(3 * Duration::from_millis(20 + at % 380)).await;
        match kind {
            Kind::Good if self.is_online.load(Relaxed) => {}
            Kind::Stalling => std::future::pending().await,
            _ => return false,
        }
        let uploaded_at = {
            let mut free_at = self.uplink_free_at.lock();
            *free_at = Instant::now().max(*free_at) + UPLOAD_TIME * n_keys;
            *free_at
        };
        // A server stores 500 to 2000 records per second.
        sleep_until(
            uploaded_at.max(Instant::now() + Duration::from_micros(500 + at % 1500) * n_keys),
        )
        .await;
        for key in keys {
            let n = u64::from_be_bytes(key[2..10].try_into().unwrap()) as usize;
            if position(key) ^ at <= self.expected[n].0 {
                self.received[n].fetch_add(1, Relaxed);
            }
        }
        true
    }
}

/// A running provider. Its rounds cover `n_blocks` blocks, and a new root has the network's later
/// blocks below it.
struct Node {
    provider: Arc<Provider<Arc<Network>>>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Node {
    #[expect(clippy::disallowed_methods, reason = "the test owns the task")]
    fn start(network: &Arc<Network>, n_blocks: usize, dir: &Path) -> Self {
        let n_all = network.received.len();
        let list = move |listing| -> Box<dyn Iterator<Item = Cid>> {
            let range = match listing {
                Listing::Roots => 0..N_ROOTS.min(n_blocks),
                Listing::Blocks => N_ROOTS..n_blocks,
                Listing::Below(_) => n_blocks + 1..n_all,
            };
            Box::new(range.map(cid))
        };
        let content = Content {
            list: Arc::new(list),
            dir: dir.to_owned(),
            settings: n_blocks.to_string(),
        };
        let provider = Arc::new(Provider::new("test", Arc::clone(network), content));
        let stop = CancellationToken::new();
        let running = Arc::clone(&provider);
        let token = stop.clone();
        Self {
            provider,
            stop,
            task: tokio::spawn(async move { running.run(token).await }),
        }
    }

    /// Waits for a condition, for at most one interval.
    async fn until(&self, is_met: impl Fn(&Progress) -> bool) {
        let began = Instant::now();
        while !is_met(&self.provider.progress()) {
            assert!(
                began.elapsed() < INTERVAL,
                "the condition was not met within one interval"
            );
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn until_round_ends(&self) {
        self.until(|progress| progress.round.as_ref().is_some_and(Round::is_finished))
            .await;
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn every_key_reaches_its_closest_servers_within_one_interval() {
    let n_blocks = std::env::var("PROVIDE_BLOCKS").map_or(20_000, |text| text.parse().unwrap());
    let network = Network::new(10_000, n_blocks, |n| match n % 100 {
        0..20 => Kind::Dead,
        20..22 => Kind::Refusing,
        22..24 => Kind::Stalling,
        _ => Kind::Good,
    });
    let dir = tempfile::tempdir().unwrap();
    let began = Instant::now();
    let node = Node::start(&network, n_blocks, dir.path());
    node.until_round_ends().await;
    let n_complete = network.n_complete(1);
    let n_lookups = network.n_lookups.load(Relaxed);
    let fewest = network
        .received
        .iter()
        .map(|received| received.load(Relaxed))
        .min()
        .unwrap();
    println!(
        "{n_blocks} blocks took {} minutes and {n_lookups} lookups; {n_complete} reached all their closest good \
         servers, and none reached fewer than {fewest}",
        began.elapsed().as_secs() / 60
    );
    // The last few keys of a worker get a lookup each, which misses the servers that dead ones
    // hide.
    assert!(n_complete >= n_blocks / 100 * 99 && fewest >= 10);
    assert!(n_lookups < 5000);
    assert_eq!(node.provider.progress().n_announced, n_blocks as u64);
}

#[tokio::test(start_paused = true)]
async fn small_dhts_get_every_key() {
    for n_servers in [1, 2, 19, 20, 21, 50] {
        let network = Network::new(n_servers, 500, |_| Kind::Good);
        let dir = tempfile::tempdir().unwrap();
        Node::start(&network, 500, dir.path())
            .until_round_ends()
            .await;
        assert_eq!(network.n_complete(1), 500, "{n_servers} servers");
    }
}

#[tokio::test(start_paused = true)]
async fn roots_come_first_and_the_interval_counts_from_the_start() {
    let network = Network::new(300, 2000, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 2000, dir.path());
    let began = Instant::now();
    node.until(|progress| progress.n_announced > 0).await;
    assert!(
        network.received[N_ROOTS..]
            .iter()
            .all(|received| received.load(Relaxed) == 0)
    );
    // The round is held up for an hour.
    network.is_online.store(false, Relaxed);
    sleep(Duration::from_secs(3600)).await;
    network.is_online.store(true, Relaxed);
    sleep_until(began + INTERVAL).await;
    assert_eq!((network.n_complete(1), network.n_complete(2)), (2000, 0));
    sleep(Duration::from_secs(1800)).await;
    assert!(network.n_complete(2) > 2000 - N_ROOTS);
}

#[tokio::test(start_paused = true)]
async fn a_round_resumes_after_a_restart() {
    let network = Network::new(100, 5000, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 5000, dir.path());
    node.until(|progress| {
        progress
            .round
            .as_ref()
            .is_some_and(|round| round.blocks.n_done > 2000)
    })
    .await;
    node.stop().await;
    let node = Node::start(&network, 5000, dir.path());
    node.until_round_ends().await;
    assert_eq!(network.n_complete(1), 5000);
    assert!(node.provider.progress().n_announced < 3000);
    node.stop().await;
    // A finished round is not repeated, unless a queued announcement was lost.
    let node = Node::start(&network, 5000, dir.path());
    sleep(INTERVAL / 2).await;
    assert_eq!(node.provider.progress().n_announced, 0);
    node.provider.add(&[cid(0)]);
    node.stop().await;
    Node::start(&network, 5000, dir.path())
        .until(|progress| progress.n_announced == 5000)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_dag_is_swept_when_the_node_comes_online() {
    let network = Network::new(300, 3000, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    network.is_online.store(false, Relaxed);
    let node = Node::start(&network, 0, dir.path());
    node.provider.add(&[cid(0)]);
    sleep(Duration::from_secs(3600)).await;
    network.is_online.store(true, Relaxed);
    node.until(|progress| progress.n_queued == 0).await;
    assert_eq!(network.n_complete(1), 3000);
    assert!(network.n_lookups.load(Relaxed) < 300);
}

#[tokio::test(start_paused = true)]
async fn a_late_round_is_reported() {
    let network = Network::new(5, 100, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 100, dir.path());
    node.until(|progress| progress.round.is_some()).await;
    network.is_online.store(false, Relaxed);
    sleep(INTERVAL / 2).await;
    assert!(!node.provider.progress().is_late);
    sleep(INTERVAL / 2).await;
    node.until(|progress| progress.is_late).await;
    network.is_online.store(true, Relaxed);
    node.until(|progress| !progress.is_late).await;
    assert_eq!(network.n_complete(1), 100);
}

#[tokio::test(start_paused = true)]
async fn a_round_ends_even_if_every_server_stalls() {
    let network = Network::new(30, 100, |_| Kind::Stalling);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 100, dir.path());
    node.until_round_ends().await;
    let progress = node.provider.progress();
    assert_eq!((progress.n_announced, progress.n_failed), (0, 100));
}

#[tokio::test(start_paused = true)]
async fn an_overflow_of_the_queue_starts_a_round() {
    let network = Network::new(1, 100, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 100, dir.path());
    node.until_round_ends().await;
    node.provider.add(&vec![cid(0); MAX_QUEUED + 1]);
    assert_eq!(node.provider.clear(), MAX_QUEUED);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(network.n_complete(2), 100);
}

#[tokio::test(start_paused = true)]
async fn new_roots_reuse_the_regions_that_lookups_have_explored() {
    let network = Network::new(300, 2000, |_| Kind::Good);
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&network, 2000, dir.path());
    node.until_round_ends().await;
    let n_lookups = network.n_lookups.load(Relaxed);

    for n in 0..20 {
        node.provider.add(&[cid(n)]);
        node.until(|progress| progress.n_queued == 0).await;
    }

    assert_eq!(network.n_complete(2), 20);
    // The round has left out the regions with few keys.
    assert!(network.n_lookups.load(Relaxed) < n_lookups + 5);
}
