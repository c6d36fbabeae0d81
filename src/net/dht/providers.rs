//! The provider records that this node stores for other peers.
//!
//! Go keeps any number of records on disk. These are in memory, so they are limited. If the store
//! is full, the provider with the most records loses its oldest, so a large provider cannot
//! displace the small ones.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use libp2p::kad::{ProviderRecord, RecordKey as Key};

/// Maximum number of records, at about 300 bytes each.
const MAX_RECORDS: usize = 131_072;

/// Maximum number of providers. Each has one list of addresses, of up to [`MAX_ADDR_BYTES`].
const MAX_PEERS: usize = 16_384;
const MAX_ADDR_BYTES: usize = 4096;

/// Maximum number of providers of one block. libp2p puts no more into a response.
const MAX_PER_KEY: usize = 20;

/// Go's limits: the size of a key, and the lifetime of a record.
const MAX_KEY_BYTES: usize = 80;
const LIFETIME: Duration = Duration::from_secs(48 * 60 * 60);

/// The provider records of one DHT. Each has a sequence number, which orders them by age.
#[derive(Default)]
pub(super) struct Providers {
    /// The providers of each key, the oldest record first.
    by_key: HashMap<Arc<[u8]>, Vec<(PeerId, u64)>>,
    by_peer: HashMap<PeerId, Provider>,
    /// The providers, ordered by their number of records.
    by_size: BTreeSet<(usize, PeerId)>,
    /// The providers, ordered by the time of their oldest record.
    by_age: BTreeSet<(Instant, PeerId)>,
    n_records: usize,
    n_added: u64,
}

#[derive(Default)]
struct Provider {
    /// The addresses of the newest record, which also hold for the older ones.
    addrs: Vec<Multiaddr>,
    records: BTreeMap<u64, (Arc<[u8]>, Instant)>,
}

impl Providers {
    pub(super) fn add(&mut self, record: ProviderRecord, now: Instant) {
        if record.key.as_ref().len() > MAX_KEY_BYTES {
            return;
        }
        let peer = record.provider;
        let key: Arc<[u8]> = record.key.as_ref().into();

        self.remove(&key, &peer);
        if let Some(known) = self.by_key.get(&key)
            && known.len() >= MAX_PER_KEY
        {
            let (oldest, _) = known[0];
            self.remove(&key, &oldest);
        }

        let number = self.n_added;
        self.n_added += 1;
        let known = self.by_key.entry(Arc::clone(&key)).or_default();
        known.reserve_exact(1);
        known.push((peer, number));
        self.change(peer, |provider| {
            provider.addrs = within_budget(record.addresses);
            provider.records.insert(number, (key, now));
        });

        self.evict(now);
    }

    pub(super) fn of(&self, key: &Key) -> Vec<ProviderRecord> {
        let to_record = |(peer, number): &(PeerId, u64)| {
            let provider = self.by_peer.get(peer)?;
            let (_, added_at) = provider.records.get(number)?;
            Some(ProviderRecord {
                key: key.clone(),
                provider: *peer,
                expires: Some(*added_at + LIFETIME),
                addresses: provider.addrs.clone(),
            })
        };

        let known = self.by_key.get(key.as_ref()).into_iter().flatten();
        known.filter_map(to_record).collect()
    }

    pub(super) fn remove(&mut self, key: &[u8], peer: &PeerId) {
        let Some(known) = self.by_key.get_mut(key) else {
            return;
        };
        let Some(at) = known.iter().position(|(other, _)| other == peer) else {
            return;
        };

        let (_, number) = known.remove(at);
        if known.is_empty() {
            self.by_key.remove(key);
        }
        self.change(*peer, |provider| {
            provider.records.remove(&number);
        });
    }

    fn evict(&mut self, now: Instant) {
        while let Some(&(added_at, peer)) = self.by_age.first()
            && now >= added_at + LIFETIME
        {
            self.remove_oldest_of(peer);
        }

        if self.by_peer.len() > MAX_PEERS
            && let Some(&(_, oldest)) = self.by_age.first()
        {
            while self.by_peer.contains_key(&oldest) {
                self.remove_oldest_of(oldest);
            }
        }

        if self.n_records > MAX_RECORDS
            && let Some(&(_, largest)) = self.by_size.last()
        {
            self.remove_oldest_of(largest);
        }
    }

    fn remove_oldest_of(&mut self, peer: PeerId) {
        if let Some((key, _)) = self.by_peer.get(&peer).and_then(Provider::oldest) {
            self.remove(&Arc::clone(key), &peer);
        }
    }

    /// Changes the records of a provider, and keeps the orders and the total up to date.
    fn change(&mut self, peer: PeerId, change: impl FnOnce(&mut Provider)) {
        let provider = self.by_peer.entry(peer).or_default();
        if let Some((_, added_at)) = provider.oldest() {
            self.by_age.remove(&(*added_at, peer));
            self.by_size.remove(&(provider.records.len(), peer));
            self.n_records -= provider.records.len();
        }

        change(provider);

        if let Some((_, added_at)) = provider.oldest() {
            self.by_age.insert((*added_at, peer));
            self.by_size.insert((provider.records.len(), peer));
            self.n_records += provider.records.len();
        } else {
            self.by_peer.remove(&peer);
        }
    }
}

impl Provider {
    fn oldest(&self) -> Option<&(Arc<[u8]>, Instant)> {
        self.records.values().next()
    }
}

fn within_budget(mut addrs: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let mut n_bytes = 0;
    addrs.retain(|addr| {
        n_bytes += addr.len();
        n_bytes <= MAX_ADDR_BYTES
    });
    addrs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: usize) -> Key {
        Key::new(&n.to_be_bytes())
    }

    fn record(n: usize, provider: PeerId) -> ProviderRecord {
        ProviderRecord::new(key(n), provider, Vec::new())
    }

    #[test]
    fn a_large_provider_displaces_only_its_own_records() {
        let mut store = Providers::default();
        let now = Instant::now();
        let large = PeerId::random();

        store.add(record(0, PeerId::random()), now);
        for n in 1..=MAX_RECORDS {
            store.add(record(n, large), now);
        }

        assert_eq!(store.by_key.len(), MAX_RECORDS);
        assert_eq!([0, 1, 2].map(|n| store.of(&key(n)).len()), [1, 0, 1]);
    }

    #[test]
    fn providers_are_limited_and_expire() {
        let mut store = Providers::default();
        let now = Instant::now();

        for _ in 0..=MAX_PER_KEY {
            store.add(record(0, PeerId::random()), now);
        }
        assert_eq!(store.of(&key(0)).len(), MAX_PER_KEY);

        for n in 1..=MAX_PEERS {
            store.add(record(n, PeerId::random()), now);
        }
        assert_eq!(store.by_peer.len(), MAX_PEERS);

        store.add(record(0, PeerId::random()), now + LIFETIME);
        assert_eq!((store.n_records, store.by_key.len()), (1, 1));
    }

    #[test]
    fn new_addresses_apply_to_older_records() {
        let mut store = Providers::default();
        let peer = PeerId::random();
        let addrs = vec!["/dns4/example.com/tcp/1".parse().unwrap()];

        store.add(record(0, peer), Instant::now());
        store.add(
            ProviderRecord::new(key(1), peer, addrs.clone()),
            Instant::now(),
        );

        assert_eq!(store.of(&key(0))[0].addresses, addrs);
    }
}
