//! Caches IPNS records for their TTL, and lets concurrent requests for a name share one lookup. Go:
//! boxo `namesys`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use cluster_types::PeerId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::ipns::SignedRecord;
use crate::error::Error;

/// Maximum number of cached records. Clients choose the names, so the least recently used record is
/// evicted.
const MAX_CACHED: usize = 1024;

/// The result of a shared lookup, which is `None` while the lookup runs.
pub(super) type Outcome = Option<Result<SignedRecord, Error>>;

/// The record cache. Clones share their state, and no lock is held across an await.
#[derive(Clone, Default)]
pub(super) struct RecordCache {
    records: Arc<Mutex<HashMap<PeerId, Entry>>>,
    /// The running lookups, one per requested name. The DHT limits how many searches run at a time.
    lookups: Arc<Mutex<HashMap<PeerId, watch::Receiver<Outcome>>>>,
}

struct Entry {
    signed: SignedRecord,
    stored_at: Instant,
    used_at: Instant,
}

impl RecordCache {
    /// Returns the record of a name, unless its TTL has passed or it has expired.
    pub(super) fn get(&self, name: &PeerId) -> Option<SignedRecord> {
        let mut records = self.records.lock();
        let entry = records.get_mut(name)?;
        entry.used_at = Instant::now();
        let is_fresh = entry.stored_at.elapsed() < entry.signed.record.ttl && entry.is_valid();
        is_fresh.then(|| entry.signed.clone())
    }

    /// Returns the last known record of a name, however old it is.
    pub(super) fn last_known(&self, name: &PeerId) -> Option<SignedRecord> {
        self.records
            .lock()
            .get(name)
            .map(|entry| entry.signed.clone())
    }

    /// Caches a record and returns it. A valid record with a higher sequence number is renewed and
    /// returned instead, so that neither a slow lookup nor an outdated server undoes a publication.
    pub(super) fn insert(&self, name: PeerId, signed: SignedRecord) -> SignedRecord {
        let now = Instant::now();
        let mut records = self.records.lock();
        let signed = match records.remove(&name) {
            Some(old) if old.signed.record.sequence > signed.record.sequence && old.is_valid() => {
                old.signed
            }
            _ => signed,
        };

        if records.len() >= MAX_CACHED
            && let Some(unused) = records
                .iter()
                .min_by_key(|(_, entry)| entry.used_at)
                .map(|(name, _)| *name)
        {
            records.remove(&unused);
        }

        let entry = Entry {
            signed: signed.clone(),
            stored_at: now,
            used_at: now,
        };
        records.insert(name, entry);
        signed
    }

    /// Waits for the running lookup of a name. If there is none, `start` must start one that sends
    /// its result.
    pub(super) async fn share_lookup(
        &self,
        name: PeerId,
        start: impl FnOnce(watch::Sender<Outcome>),
    ) -> Result<SignedRecord, Error> {
        let (sender, new) = watch::channel(None);

        let (mut outcome, is_first) = {
            let mut lookups = self.lookups.lock();
            lookups
                .retain(|_, outcome| outcome.borrow().is_none() && outcome.has_changed().is_ok());
            let is_first = !lookups.contains_key(&name);
            (lookups.entry(name).or_insert(new).clone(), is_first)
        };

        if is_first {
            start(sender);
        }

        let result = outcome
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|result| Option::clone(&result));
        result.unwrap_or(Err(Error::Stopped))
    }
}

impl Entry {
    fn is_valid(&self) -> bool {
        !self
            .signed
            .record
            .remaining_lifetime(SystemTime::now())
            .is_zero()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;
    use crate::names::ipns::Record;

    const TTL: Duration = Duration::from_secs(60);

    fn record(sequence: u64, year: u32) -> SignedRecord {
        let expires_at = format!("{year}-01-02T03:04:05Z");
        SignedRecord {
            record: Record {
                value: "/ipfs/bafkqaaa".into(),
                sequence,
                expires_at,
                ttl: TTL,
            },
            bytes: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn record_is_cached_for_its_ttl_and_validity() {
        let cache = RecordCache::default();
        let name = PeerId::random();
        cache.insert(name, record(9, 2020));
        assert_eq!(cache.get(&name), None);
        cache.insert(name, record(2, 2200));
        assert_eq!(cache.insert(name, record(1, 2200)), record(2, 2200));
        advance(TTL - Duration::from_secs(1)).await;
        assert_eq!(cache.get(&name), Some(record(2, 2200)));
        advance(Duration::from_secs(1)).await;
        assert_eq!(cache.get(&name), None);
    }

    #[tokio::test(start_paused = true)]
    async fn least_recently_used_record_is_evicted() {
        let cache = RecordCache::default();
        let popular = PeerId::random();
        cache.insert(popular, record(1, 2200));
        for _ in 0..MAX_CACHED + 10 {
            cache.insert(PeerId::random(), record(1, 2200));
            advance(Duration::from_millis(1)).await;
            assert!(cache.get(&popular).is_some());
        }
        assert_eq!(cache.records.lock().len(), MAX_CACHED);
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_lookup() {
        let cache = RecordCache::default();
        let name = PeerId::random();
        let started = Mutex::new(Vec::new());
        let request = || cache.share_lookup(name, |sender| started.lock().push(sender));
        let respond = async { started.lock()[0].send_replace(Some(Ok(record(1, 2200)))) };
        let (one, other, _) = futures::join!(request(), request(), respond);
        assert_eq!(
            (one.unwrap(), other.unwrap()),
            (record(1, 2200), record(1, 2200))
        );
        assert_eq!(started.lock().len(), 1);
        // A later request starts another lookup, and fails if that lookup is dropped.
        assert!(matches!(
            cache.share_lookup(name, drop).await,
            Err(Error::Stopped)
        ));
    }
}
