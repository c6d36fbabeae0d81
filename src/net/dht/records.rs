//! Stores provider records and values, such as IPNS records, for other peers.
//!
//! The record store does no I/O except to check for local blocks. The cluster's swarm has no
//! content, so it stores and serves no records.

use std::borrow::Cow;
use std::collections::HashMap;
use std::iter::Empty;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cid::multihash::Multihash;
use cluster_types::{Cid, PeerId};
use libp2p::kad::store::{self, RecordStore};
use libp2p::kad::{ProviderRecord, Record, RecordKey as Key};

use super::providers::Providers;
use crate::Blocks;

/// Multicodec of raw blocks. A DHT key is only a multihash, so this codec is added to form a CID
/// for local lookups.
const RAW: u64 = 0x55;

/// Maximum number of DHT values stored for other peers. The oldest are evicted first. Go keeps
/// any number on disk, but these are in memory and may have 10 KiB each.
const MAX_VALUES: usize = 4096;

/// Lifetime of a stored value unless it is republished. Go: go-libp2p-kad-dht, `MaxRecordAge`.
const VALUE_AGE: Duration = Duration::from_secs(48 * 60 * 60);

/// Decides whether a DHT value is valid for its key and better than the stored value. Runs on the
/// swarm's event loop.
pub type Judge = fn(key: &[u8], value: &[u8], stored: Option<&[u8]>) -> bool;

/// The local blocks and the value validator that the embedded node's DHTs use.
#[derive(Clone)]
pub(crate) struct Content {
    /// The local blocks, for which this peer reports itself as a provider.
    pub(crate) blocks: Arc<dyn Blocks>,
    pub(crate) judge: Judge,
}

/// The record store of one DHT, which holds provider records and values.
pub(crate) struct Records {
    local_peer: PeerId,
    local_content: Option<Content>,
    values: HashMap<Key, Record>,
    providers: Providers,
}

impl Records {
    /// Creates an empty store. Without `local_content`, the store rejects all records.
    pub(crate) fn new(local_peer: PeerId, local_content: Option<Content>) -> Self {
        Self {
            local_peer,
            local_content,
            values: HashMap::new(),
            providers: Providers::default(),
        }
    }

    fn has(&self, key: &Key) -> bool {
        let Some(Content { blocks, .. }) = &self.local_content else {
            return false;
        };
        let Ok(hash) = Multihash::from_bytes(key.as_ref()) else {
            return false;
        };
        blocks.size(&Cid::new_v1(RAW, hash)).is_some()
    }
}

impl RecordStore for Records {
    type RecordsIter<'a> = Empty<Cow<'a, Record>>;
    type ProvidedIter<'a> = Empty<Cow<'a, ProviderRecord>>;

    fn get(&self, key: &Key) -> Option<Cow<'_, Record>> {
        self.values
            .get(key)
            .filter(|record| !record.is_expired(Instant::now()))
            .map(Cow::Borrowed)
    }

    /// Stores a value if the validator prefers it to the stored value.
    fn put(&mut self, mut record: Record) -> store::Result<()> {
        let Some(Content { judge, .. }) = &self.local_content else {
            return Err(store::Error::MaxRecords);
        };

        let stored = self.values.get(&record.key).map(|stored| &stored.value[..]);
        // Republishing the same value only renews its expiry.
        let is_renewal = stored == Some(&record.value[..]);
        if !is_renewal && !judge(record.key.as_ref(), &record.value, stored) {
            return Err(store::Error::ValueTooLarge);
        }

        if stored.is_none() && self.values.len() >= MAX_VALUES {
            let oldest = self.values.values().min_by_key(|record| record.expires);
            if let Some(key) = oldest.map(|record| record.key.clone()) {
                self.values.remove(&key);
            }
        }

        record.expires = Some(Instant::now() + VALUE_AGE);
        self.values.insert(record.key.clone(), record);
        Ok(())
    }

    fn remove(&mut self, key: &Key) {
        self.values.remove(key);
    }

    fn records(&self) -> Self::RecordsIter<'_> {
        std::iter::empty()
    }

    fn add_provider(&mut self, record: ProviderRecord) -> store::Result<()> {
        // Local blocks need no record, because `providers` checks the block source directly.
        if record.provider == self.local_peer {
            return Ok(());
        }
        if self.local_content.is_none() {
            return Err(store::Error::MaxProvidedKeys);
        }

        self.providers.add(record, Instant::now());
        Ok(())
    }

    fn providers(&self, key: &Key) -> Vec<ProviderRecord> {
        let known = self.providers.of(key);
        let local_content = self
            .has(key)
            .then(|| ProviderRecord::new(key.clone(), self.local_peer, Vec::new()));
        local_content.into_iter().chain(known).collect()
    }

    fn provided(&self) -> Self::ProvidedIter<'_> {
        std::iter::empty()
    }

    fn remove_provider(&mut self, key: &Key, provider: &PeerId) {
        self.providers.remove(key.as_ref(), provider);
    }
}

#[cfg(test)]
mod tests {
    use multihash_codetable::{Code, MultihashDigest as _};

    use super::*;

    struct One(Cid);

    impl Blocks for One {
        fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
            (cid.hash() == self.0.hash()).then(Vec::new)
        }
    }

    fn key(cid: &Cid) -> Key {
        Key::from(cid.hash().to_bytes())
    }

    fn cid(n: usize) -> Cid {
        Cid::new_v1(0x70, Code::Sha2_256.digest(&n.to_be_bytes()))
    }

    /// Returns a test fixture with one local block and a DHT value validator that prefers higher
    /// values.
    fn content(block: Cid) -> Content {
        let judge: Judge =
            |key, value, stored| key == b"key" && stored.is_none_or(|stored| stored < value);
        Content {
            blocks: Arc::new(One(block)),
            judge,
        }
    }

    #[test]
    fn store_keeps_best_value_per_key() {
        let mut records = Records::new(PeerId::random(), Some(content(cid(1))));
        let key = Key::from(b"key".to_vec());
        let mut put = |key: &Key, value: u8| {
            let is_kept = records.put(Record::new(key.clone(), vec![value])).is_ok();
            (is_kept, records.get(key).map(|record| record.value[0]))
        };
        assert_eq!(put(&key, 2), (true, Some(2)));
        assert_eq!(put(&key, 1), (false, Some(2)));
        assert_eq!(put(&key, 2), (true, Some(2)));
        assert_eq!(put(&key, 3), (true, Some(3)));
        assert_eq!(put(&Key::from(b"other".to_vec()), 3), (false, None));
        assert!(
            Records::new(PeerId::random(), None)
                .put(Record::new(key, vec![1]))
                .is_err()
        );
    }

    fn record(n: usize, provider: PeerId) -> ProviderRecord {
        ProviderRecord::new(
            key(&cid(n)),
            provider,
            vec!["/ip4/10.0.0.7/tcp/1".parse().unwrap()],
        )
    }

    #[test]
    fn provider_records_include_local_blocks() {
        let local = PeerId::random();
        let other = PeerId::random();
        let mut records = Records::new(local, Some(content(cid(1))));
        for _ in 0..2 {
            records.add_provider(record(1, other)).unwrap();
        }
        let providers: Vec<PeerId> = records
            .providers(&key(&cid(1)))
            .iter()
            .map(|record| record.provider)
            .collect();
        assert_eq!(providers, [local, other]);
        assert!(records.providers(&key(&cid(2))).is_empty());
        assert!(
            records
                .providers(&Key::from(b"no hash".to_vec()))
                .is_empty()
        );
        records.remove_provider(&key(&cid(1)), &other);
        assert_eq!(records.providers(&key(&cid(1))).len(), 1);
    }

    #[test]
    fn a_swarm_without_content_keeps_nothing() {
        let mut records = Records::new(PeerId::random(), None);
        assert!(records.add_provider(record(1, PeerId::random())).is_err());
        assert!(records.providers(&key(&cid(1))).is_empty());
    }
}
