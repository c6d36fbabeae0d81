//! Announces sorted keys to one DHT, region by region. Go: go-libp2p-kad-dht `provider`.
//!
//! A region is a subtree of the keyspace with at least [`REPLICATION`] servers, so it contains the
//! closest servers of all its keys. A few lookups find these servers, and each of them then gets
//! all its records on one stream. The number of lookups therefore depends on the size of the DHT
//! and not on the number of keys. Later batches reuse the results of recent lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use cluster_types::Multiaddr;
use cluster_types::backoff::Policy;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, timeout_at};

use super::explored::Explored;

/// Number of servers that store each record, and that a lookup returns.
pub(crate) const REPLICATION: usize = 20;

/// Number of a lookup's closest results between which no server is assumed to be missing. Dead
/// servers take up places in the responses, so the more distant results have gaps.
const RELIABLE_RESULTS: usize = 10;

/// Number of parts of a batch that are announced concurrently.
pub(crate) const WORKERS: usize = 8;

/// A region with at most this many keys is not explored, because one lookup per key is cheaper.
const FEW_KEYS: usize = 4;

/// Longest prefix that is explored. It suffices for half a million servers, and bounds the search
/// for a lookup key.
const MAX_PREFIX_BITS: u32 = 16;

/// Maximum number of lookups for one region, which an attacker can fill with any number of servers.
const MAX_LOOKUPS: usize = 24;

/// Number of times that a key is sent before it counts as failed. Time spent offline uses up no
/// attempt.
const ATTEMPTS: usize = 3;

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The delays between lookups while no server responds. The sixth is the longest.
const LOOKUP_BACKOFF: Policy = Policy::new(Duration::from_micros(312_500), RETRY_DELAY);

/// Time that the servers of a region have in any case, and the additional time for each key.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const SEND_TIMEOUT_PER_KEY: Duration = Duration::from_millis(100);

/// Once half of a region's servers have finished, the others get this multiple of the time taken so
/// far, plus [`STRAGGLER_GRACE`]. Unlike a minimum rate, this also suits a slow uplink.
const STRAGGLER_FACTOR: u32 = 3;
const STRAGGLER_GRACE: Duration = Duration::from_secs(10);

/// The operations of a DHT that a sweep needs.
pub(super) trait Dht: Send + Sync {
    type Server: Clone + Send + Sync;

    /// Looks up the closest responding servers of a key, each with its [`position`]. Returns none
    /// if offline.
    fn closest(&self, key: &[u8]) -> impl Future<Output = Vec<(u64, Self::Server)>> + Send;

    /// Sends provider records to a server. Returns whether the server has confirmed all of them.
    fn send(&self, server: &Self::Server, keys: Records<'_>) -> impl Future<Output = bool> + Send;

    /// Returns the addresses in this node's records that strangers can dial. A new one makes the
    /// records outdated.
    fn public_addrs(&self) -> BTreeSet<Multiaddr> {
        BTreeSet::new()
    }
}

/// Returns the first 64 bits of the Kademlia identifier of a multihash or a peer ID.
pub(super) fn position(key: &[u8]) -> u64 {
    Sha256::digest(key)
        .first_chunk::<8>()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// A multihash to announce. Keys are ordered by their position in the keyspace.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) position: u64,
    pub(super) multihash: Box<[u8]>,
}

impl Key {
    pub(super) fn new(multihash: &[u8]) -> Self {
        Self {
            position: position(multihash),
            multihash: multihash.into(),
        }
    }
}

/// Iterator over the multihashes of a region that one server stores.
#[derive(Clone)]
pub(super) struct Records<'a> {
    /// The keys of the region, each with the distance to the farthest of its servers.
    keys: std::slice::Iter<'a, (&'a Key, u64)>,
    server: u64,
}

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let server = self.server;
        self.keys
            .find(|(key, radius)| key.position ^ server <= *radius)
            .map(|(key, _)| &*key.multihash)
    }
}

/// The positions that share their first `n_bits` bits with `position`.
#[derive(Clone, Copy)]
pub(super) struct Prefix {
    position: u64,
    n_bits: u32,
}

impl Prefix {
    pub(super) fn contains(self, position: u64) -> bool {
        (self.position ^ position).leading_zeros() >= self.n_bits
    }

    const fn parent(self) -> Self {
        Self {
            n_bits: self.n_bits.saturating_sub(1),
            ..self
        }
    }

    /// Returns the other half of the parent prefix. `n_bits` must not be zero.
    fn sibling(self) -> Self {
        Self {
            position: self.position ^ (1 << (64 - self.n_bits)),
            ..self
        }
    }

    /// Returns how many of the sorted keys, from the first one on, have this prefix.
    fn n_leading(self, keys: &[&Key]) -> usize {
        keys.partition_point(|key| self.contains(key.position))
    }

    /// Whether the region around the prefix of one lookup has too few of the keys to be explored. A
    /// region is about four times as large as that prefix.
    fn has_few(self, keys: &[&Key]) -> bool {
        self.n_bits > 0 && self.parent().parent().n_leading(keys) <= FEW_KEYS
    }

    /// Whether the prefix contains the closest servers of all its keys.
    fn is_region<S>(self, servers: &BTreeMap<u64, S>) -> bool {
        self.n_bits == 0 || servers.keys().filter(|at| self.contains(**at)).count() >= REPLICATION
    }

    /// Finds a SHA2-256 multihash with this prefix by trial, because a lookup takes a key and not a
    /// position.
    fn lookup_key(self) -> [u8; 34] {
        let mut key = [0; 34];
        key[..2].copy_from_slice(&[0x12, 32]);
        for n in 0..u64::MAX {
            key[2..10].copy_from_slice(&n.to_be_bytes());
            if self.contains(position(&key)) {
                break;
            }
        }
        key
    }
}

/// Totals of one kind of announcement since the node started.
#[derive(Default)]
pub(super) struct Counters {
    /// Keys that at least one server has confirmed.
    pub(super) n_announced: AtomicU64,
    /// Keys that no server has confirmed in any attempt.
    pub(super) n_failed: AtomicU64,
    /// Confirmed records, of which a key has up to [`REPLICATION`].
    pub(super) n_records: AtomicU64,
    /// Workers that are running at the moment.
    pub(super) n_workers: AtomicU64,
}

impl Counters {
    /// Counts the records that the `confirmed` servers have stored. Returns the keys without any.
    fn count<'a>(&self, keys: &[(&'a Key, u64)], confirmed: &[u64]) -> Vec<&'a Key> {
        let mut unconfirmed = Vec::new();
        for (key, radius) in keys {
            let n_records = confirmed
                .iter()
                .filter(|at| key.position ^ **at <= *radius)
                .count();
            self.n_records.fetch_add(n_records as u64, Relaxed);
            if n_records == 0 {
                unconfirmed.push(*key);
            }
        }

        self.n_announced
            .fetch_add((keys.len() - unconfirmed.len()) as u64, Relaxed);
        unconfirmed
    }
}

/// How well the servers of an exploration cover the keys.
enum Coverage {
    /// They include the closest servers of this many keys.
    Complete(usize),
    /// They come from a recent lookup near the first key, and may lack some of its closest.
    Nearby,
}

/// Announces keys to one DHT.
pub(super) struct Sweeper<D: Dht> {
    pub(super) dht: D,
    /// The lock is never held across an await.
    explored: Mutex<Explored<D::Server>>,
    /// Whether the last lookup found a server.
    is_online: AtomicBool,
    /// Whether the last lookup found [`REPLICATION`] servers.
    is_large: AtomicBool,
}

impl<D: Dht> Sweeper<D> {
    pub(super) fn new(dht: D) -> Self {
        Self {
            dht,
            explored: Mutex::new(Explored::new()),
            is_online: AtomicBool::new(false),
            is_large: AtomicBool::new(false),
        }
    }

    pub(super) fn is_online(&self) -> bool {
        self.is_online.load(Relaxed)
    }

    /// Waits until a server responds, unless one responded to the last lookup.
    pub(super) async fn until_online(&self) {
        if !self.is_online() {
            let key = Prefix {
                position: 0,
                n_bits: 0,
            }
            .lookup_key();
            self.look_up(&key, &mut BTreeMap::new()).await;
        }
    }

    /// Announces sorted keys. Pauses while the node is offline.
    pub(super) async fn announce(&self, keys: &[Key], counters: &Counters) {
        let mut workers = Vec::new();
        for part in keys.chunks(keys.len().div_ceil(WORKERS).max(1)) {
            workers.push(self.announce_part(part, counters));
        }
        futures::future::join_all(workers).await;
    }

    async fn announce_part(&self, keys: &[Key], counters: &Counters) {
        counters.n_workers.fetch_add(1, Relaxed);
        let mut unconfirmed: Vec<&Key> = keys.iter().collect();

        for attempt in 0..ATTEMPTS {
            if attempt > 0 && !unconfirmed.is_empty() {
                sleep(RETRY_DELAY).await;
            }

            let keys = std::mem::take(&mut unconfirmed);
            let mut rest = &keys[..];
            while let Some(first) = rest.first() {
                let mut servers = BTreeMap::new();
                let (n_keys, confirmed) = match self.explore(first, rest, &mut servers).await {
                    Coverage::Complete(n_keys) => (n_keys, Vec::new()),
                    Coverage::Nearby => (1, self.send_ahead(first, &mut servers).await),
                };

                let (region, later) = rest.split_at(n_keys);
                let region = with_radii(region, &servers);
                let confirmed = self.send(&region, &servers, confirmed).await;
                unconfirmed.extend(counters.count(&region, &confirmed));
                rest = later;
            }
        }

        counters
            .n_failed
            .fetch_add(unconfirmed.len() as u64, Relaxed);
        counters.n_workers.fetch_sub(1, Relaxed);
    }

    /// Finds the servers of the region of `first`, the first of `keys`.
    async fn explore(
        &self,
        first: &Key,
        keys: &[&Key],
        servers: &mut BTreeMap<u64, D::Server>,
    ) -> Coverage {
        if let Some(known) = self.recall(first.position, servers) {
            let max_lookups = if known.has_few(keys) { 0 } else { MAX_LOOKUPS };
            let region = self.widen(known, max_lookups, servers).await;
            if region.is_region(servers) {
                return Coverage::Complete(region.n_leading(keys));
            }
            if known.has_few(keys) {
                return Coverage::Nearby;
            }
        }

        let covered = self.look_up(&first.multihash, servers).await;
        if covered.has_few(keys) {
            return Coverage::Complete(1);
        }
        let region = self.widen(covered, MAX_LOOKUPS - 1, servers).await;
        Coverage::Complete(region.n_leading(keys))
    }

    /// Sends a key to the `servers` nearby, so that it can be found at once. Meanwhile a lookup
    /// replaces them with its closest ones. Returns the servers that have confirmed it.
    async fn send_ahead(&self, key: &Key, servers: &mut BTreeMap<u64, D::Server>) -> Vec<u64> {
        let nearby = std::mem::take(servers);
        let keys = with_radii(&[key], &nearby);

        let sent = self.send(&keys, &nearby, Vec::new());
        let (confirmed, _) = tokio::join!(sent, self.look_up(&key.multihash, servers));
        confirmed
    }

    /// Widens a prefix whose servers are all known until it is a region, or until no lookup is
    /// left.
    async fn widen(
        &self,
        mut known: Prefix,
        max_lookups: usize,
        servers: &mut BTreeMap<u64, D::Server>,
    ) -> Prefix {
        let mut n_lookups = 0;
        while !known.is_region(servers) {
            let mut gaps = vec![known.sibling()];
            while let Some(gap) = gaps.pop() {
                let covered = match self.recall(gap.position, servers) {
                    Some(covered) => covered,
                    None if n_lookups == max_lookups => return known,
                    None => {
                        n_lookups += 1;
                        self.look_up(&gap.lookup_key(), servers).await
                    }
                };
                gaps.extend(
                    (gap.n_bits + 1..=covered.n_bits)
                        .map(|n_bits| Prefix { n_bits, ..covered }.sibling()),
                );
            }
            known = known.parent();
        }
        known
    }

    /// Like [`Self::look_up`], with the result of a recent lookup.
    fn recall(&self, position: u64, servers: &mut BTreeMap<u64, D::Server>) -> Option<Prefix> {
        let explored = self.explored.lock();
        let (covered, found) = explored.get(position, Instant::now())?;
        servers.extend(found.iter().cloned());
        Some(covered)
    }

    /// Adds the closest servers of a key to `servers`, and returns the prefix of the key in which
    /// no other server exists. Repeats the lookup until a server responds.
    async fn look_up(&self, key: &[u8], servers: &mut BTreeMap<u64, D::Server>) -> Prefix {
        let mut backoff = LOOKUP_BACKOFF.start();
        let mut was_short = false;
        loop {
            let found = self.dht.closest(key).await;
            self.is_online.store(!found.is_empty(), Relaxed);
            if found.is_empty() {
                sleep(backoff.next_delay()).await;
                continue;
            }

            // A short result means that the DHT has no more servers, or that the lookup was
            // interrupted.
            let is_full = found.len() >= REPLICATION;
            if !is_full && !was_short && self.is_large.load(Relaxed) {
                was_short = true;
                sleep(RETRY_DELAY).await;
                continue;
            }
            self.is_large.store(is_full, Relaxed);

            let position = position(key);
            let mut distances: Vec<u64> = found.iter().map(|(at, _)| at ^ position).collect();
            distances.sort_unstable();
            servers.extend(found.iter().cloned());

            // A DHT this small is not remembered, because each new server needs all records.
            if !is_full {
                return Prefix {
                    position,
                    n_bits: 0,
                };
            }

            let n_bits = distances[RELIABLE_RESULTS - 1].leading_zeros() + 1;
            let covered = Prefix {
                position,
                n_bits: n_bits.min(MAX_PREFIX_BITS),
            };
            self.explored.lock().insert(covered, found, Instant::now());
            return covered;
        }
    }

    /// Sends each key to the servers within its radius, except those that have `confirmed` it.
    /// Returns all servers that have confirmed their keys.
    async fn send(
        &self,
        keys: &[(&Key, u64)],
        servers: &BTreeMap<u64, D::Server>,
        mut confirmed: Vec<u64>,
    ) -> Vec<u64> {
        let mut asked = Vec::new();
        let mut sends = FuturesUnordered::new();
        for (at, server) in servers {
            let records = Records {
                keys: keys.iter(),
                server: *at,
            };
            if !confirmed.contains(at) && records.clone().next().is_some() {
                asked.push(*at);
                sends.push(async move { self.dht.send(server, records).await.then_some(*at) });
            }
        }

        let began = Instant::now();
        let n_keys = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        let mut deadline = began + SEND_TIMEOUT + SEND_TIMEOUT_PER_KEY * n_keys;
        while let Ok(Some(result)) = timeout_at(deadline, sends.next()).await {
            confirmed.extend(result);
            let has_half_finished = sends.len() * 2 <= asked.len();
            if has_half_finished && !confirmed.is_empty() {
                let straggler_deadline =
                    Instant::now() + began.elapsed() * STRAGGLER_FACTOR + STRAGGLER_GRACE;
                deadline = deadline.min(straggler_deadline);
            }
        }

        for server in asked.into_iter().filter(|at| !confirmed.contains(at)) {
            self.explored.lock().forget(server);
        }

        confirmed
    }
}

/// Pairs each key with the distance within which it has [`REPLICATION`] of `servers`.
fn with_radii<'a, S>(keys: &[&'a Key], servers: &BTreeMap<u64, S>) -> Vec<(&'a Key, u64)> {
    let mut servers: Vec<u64> = servers.keys().copied().collect();
    let mut radius = |position: u64| {
        if servers.len() <= REPLICATION {
            return u64::MAX;
        }

        let (_, farthest, _) =
            servers.select_nth_unstable_by_key(REPLICATION - 1, |at| at ^ position);
        *farthest ^ position
    };
    keys.iter()
        .map(|key| (*key, radius(key.position)))
        .collect()
}
