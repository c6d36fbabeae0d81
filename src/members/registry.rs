//! Stores every member that this peer has seen or heard of, and those that the operator has
//! removed.
//!
//! The peers merge their records. A removal wins over the membership that it ends, and a return
//! wins over that removal, so no clock decides who is a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::PeerId;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use store::members::{Counters, Member};
use store::{Kv, KvRead, KvWrite, kv, members};
use tokio::sync::Semaphore;
use tracing::error;
use wire::members::MemberRecord;

/// Maximum number of records. Once it is reached, new members are not stored.
const MAX_MEMBERS: usize = 10_000;

/// The stored time of the last contact with an online member is renewed after this long: an hour.
pub(super) const CONTACT_PRECISION_NANOS: i64 = 3600 * 1_000_000_000;

/// The persistent list of present and former members.
pub(super) struct MemberRegistry {
    db: Arc<dyn Kv>,
    /// In-memory copy of the stored records. The lock is never held across an await.
    records: Mutex<BTreeMap<PeerId, MemberRecord>>,
    /// Serialises writes, so that the last one stores the latest record.
    writing: Semaphore,
    /// Counts the removals and returns of which this peer has learned since it started.
    generation: AtomicU64,
}

impl MemberRegistry {
    pub(super) fn new(db: Arc<dyn Kv>) -> Self {
        Self {
            db,
            records: Mutex::default(),
            writing: Semaphore::new(1),
            generation: AtomicU64::new(0),
        }
    }

    /// Loads the records from disk. Performs blocking I/O.
    pub(super) fn load(&self) -> Result<(), store::Error> {
        let read = kv::read(&*self.db, read_records)?;
        self.records
            .lock()
            .extend(read.into_iter().map(|record| (record.peer, record)));
        Ok(())
    }

    /// Adds the records that were saved outside the database. Performs blocking I/O.
    pub(super) fn restore(&self, saved: Vec<MemberRecord>) {
        let mut changed = Vec::new();
        for record in saved {
            if self.keep_later(&record) | self.keep_contact(&record) {
                changed.extend(self.get(&record.peer));
            }
            // The database does not have this flag.
            if let Some(known) = self.records.lock().get_mut(&record.peer) {
                known.is_follower = record.is_follower;
            }
        }

        if !changed.is_empty() {
            log_failure(kv::write(&*self.db, |t| put_records(t, &changed)));
        }
    }

    /// Stores what the last pings of some members have said. A removed member stays removed.
    pub(super) async fn save(&self, seen: Vec<MemberRecord>) {
        let mut changed = Vec::new();
        for record in seen {
            let mut records = self.records.lock();
            let known = records.get(&record.peer);
            if known.map_or(records.len() >= MAX_MEMBERS, |known| known.is_removed) {
                continue;
            }

            let counters = known.map(counters_in).unwrap_or_default();
            changed.push(record.peer);
            records.insert(record.peer, with_counters(record, counters));
        }
        self.write(changed).await;
    }

    /// Records that a removed member is running again.
    pub(super) async fn readmit(&self, record: MemberRecord) {
        let mut counters = self.counters_of(&record.peer);
        counters.n_returns = counters.n_returns.saturating_add(1);
        self.merge(vec![with_counters(record, counters)]).await;
    }

    pub(super) async fn forget(&self, peer: PeerId) {
        let record = removed(peer, self.counters_of(&peer));
        self.merge(vec![record]).await;
    }

    /// Deletes the record of a peer that was taken for a member. Unlike a removal, this is not
    /// replicated, because a peer with a mistyped `cluster_name` would remove all others.
    pub(super) async fn discard(&self, peer: PeerId) {
        if self.get(&peer).is_none_or(|record| record.is_removed) {
            return;
        }

        let _writing = self.writing.acquire().await;
        self.records.lock().remove(&peer);
        log_failure(kv::write_async(&self.db, move |t| members::remove(t, &peer)).await);
    }

    /// Stores what is news in `theirs`. Returns the records of the peers that have joined, returned
    /// or been removed.
    pub(super) async fn merge(&self, theirs: Vec<MemberRecord>) -> Vec<MemberRecord> {
        let mut changed = Vec::new();
        let mut news = Vec::new();
        for record in theirs {
            let has_advanced = self.keep_progress(&record);
            let is_later = self.keep_later(&record);
            let has_contact = self.keep_contact(&record);
            if has_advanced || is_later || has_contact {
                changed.push(record.peer);
            }
            if is_later {
                news.push(record);
            }
        }

        self.write(changed).await;
        news
    }

    /// Returns whether `record` has raised the progress of a known peer.
    fn keep_progress(&self, record: &MemberRecord) -> bool {
        match self.records.lock().get_mut(&record.peer) {
            Some(known) if known.progress < record.progress => {
                known.progress = record.progress;
                true
            }
            _ => false,
        }
    }

    /// Returns whether `record` has told of a much later contact with a known member. A time in the
    /// future comes from a wrong clock.
    fn keep_contact(&self, record: &MemberRecord) -> bool {
        let mut records = self.records.lock();
        let Some(known) = records.get_mut(&record.peer) else {
            return false;
        };

        let is_later = record.seen_at.saturating_sub(known.seen_at) >= CONTACT_PRECISION_NANOS;
        if known.is_removed || !is_later || record.seen_at > Time::now().unix_nanos() {
            return false;
        }
        *known = with_counters(record.clone(), counters_in(known));
        true
    }

    /// Returns whether `record` has replaced the known one, as a removal or a return does.
    fn keep_later(&self, record: &MemberRecord) -> bool {
        let order = |record: &MemberRecord| (record.n_returns, record.is_removed);
        let mut records = self.records.lock();
        let progress = match records.get(&record.peer) {
            Some(known) if order(known) < order(record) => known.progress,
            None if records.len() < MAX_MEMBERS => record.progress,
            _ => return false,
        };

        let later = MemberRecord {
            progress,
            ..record.clone()
        };
        records.insert(record.peer, later);
        if record.is_removed || record.n_returns > 0 {
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
        true
    }

    /// Returns a number that changes with every removal and return.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Writes the records of `peers`. If that fails, the other members still remember them.
    async fn write(&self, peers: Vec<PeerId>) {
        if peers.is_empty() {
            return;
        }

        let _writing = self.writing.acquire().await;
        let records: Vec<MemberRecord> = peers.iter().filter_map(|peer| self.get(peer)).collect();
        log_failure(kv::write_async(&self.db, move |t| put_records(t, &records)).await);
    }

    fn counters_of(&self, peer: &PeerId) -> Counters {
        self.get(peer).as_ref().map(counters_in).unwrap_or_default()
    }

    pub(super) fn get(&self, peer: &PeerId) -> Option<MemberRecord> {
        self.records.lock().get(peer).cloned()
    }

    pub(super) fn is_removed(&self, peer: &PeerId) -> bool {
        let records = self.records.lock();
        records.get(peer).is_some_and(|record| record.is_removed)
    }

    pub(super) fn is_follower(&self, peer: &PeerId) -> bool {
        let records = self.records.lock();
        records.get(peer).is_some_and(|record| record.is_follower)
    }

    /// Returns whether a member other than `peer` has this name.
    pub(super) fn has_namesake(&self, peer: &PeerId, name: &str) -> bool {
        let records = self.records.lock();
        let mut others = records.values().filter(|record| record.peer != *peer);
        others.any(|record| !record.is_removed && record.name == name)
    }

    /// Returns the members that have not been removed.
    pub(super) fn present(&self) -> Vec<PeerId> {
        let records = self.records.lock();
        let present = records.values().filter(|record| !record.is_removed);
        present.map(|record| record.peer).collect()
    }

    pub(super) fn removed(&self) -> Vec<PeerId> {
        let records = self.records.lock();
        let removed = records.values().filter(|record| record.is_removed);
        removed.map(|record| record.peer).collect()
    }

    pub(super) fn all(&self) -> Vec<MemberRecord> {
        self.records.lock().values().cloned().collect()
    }
}

const fn counters_in(record: &MemberRecord) -> Counters {
    Counters {
        n_returns: record.n_returns,
        progress: record.progress,
    }
}

fn log_failure(written: Result<(), store::Error>) {
    if let Err(cause) = written {
        error!(target: "cluster", "noting the known members: {cause}");
    }
}

fn with_counters(record: MemberRecord, counters: Counters) -> MemberRecord {
    MemberRecord {
        n_returns: counters.n_returns,
        progress: counters.progress,
        ..record
    }
}

/// Returns the record of a member that has been seen, without counters.
pub(super) fn seen(member: Member) -> MemberRecord {
    MemberRecord {
        peer: member.peer,
        n_returns: 0,
        progress: 0,
        is_removed: false,
        is_follower: false,
        is_long_gone: false,
        name: member.name,
        seen_at: member.seen_at,
    }
}

const fn removed(peer: PeerId, counters: Counters) -> MemberRecord {
    MemberRecord {
        peer,
        n_returns: counters.n_returns,
        progress: counters.progress,
        is_removed: true,
        is_follower: false,
        is_long_gone: false,
        name: String::new(),
        seen_at: 0,
    }
}

fn read_records(view: &dyn KvRead) -> Result<Vec<MemberRecord>, store::Error> {
    let mut records = Vec::new();
    for member in members::all(view)? {
        let counters = members::counters(view, &member.peer)?;
        records.push(with_counters(seen(member), counters));
    }
    for peer in members::retired(view)? {
        records.push(removed(peer, members::counters(view, &peer)?));
    }
    Ok(records)
}

fn put_records(t: &mut dyn KvWrite, records: &[MemberRecord]) -> Result<(), store::Error> {
    records.iter().try_for_each(|record| put_record(t, record))
}

fn put_record(transaction: &mut dyn KvWrite, record: &MemberRecord) -> Result<(), store::Error> {
    members::put_counters(transaction, &record.peer, counters_in(record))?;
    if record.is_removed {
        return members::retire(transaction, &record.peer);
    }

    let member = Member {
        peer: record.peer,
        name: record.name.clone(),
        seen_at: record.seen_at,
    };
    members::put(transaction, &member)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> MemberRecord {
        seen(Member {
            peer: PeerId::random(),
            name: name.into(),
            seen_at: 7,
        })
    }

    #[tokio::test]
    async fn members_are_remembered_until_they_are_forgotten() {
        let db: Arc<dyn Kv> = Arc::new(store::Mem::new());
        let one = member("one");
        let other = member("zwei ü");
        let registry = MemberRegistry::new(db.clone());
        registry.save(vec![one.clone(), other.clone()]).await;
        registry.forget(one.peer).await;

        let again = MemberRegistry::new(db.clone());
        again.load().unwrap();
        assert_eq!(again.present(), [other.peer]);
        assert_eq!(again.all(), registry.all());
        let is_retired = |peer| kv::read(&*db, |view| members::is_retired(view, peer)).unwrap();
        assert!(is_retired(&one.peer) && !is_retired(&other.peer));

        kv::write(&*db, members::clean).unwrap();
        let cleaned = MemberRegistry::new(db);
        cleaned.load().unwrap();
        assert_eq!(cleaned.present(), []);
    }

    #[tokio::test]
    async fn removal_beats_an_old_record_and_a_return_beats_the_removal() {
        let db: Arc<dyn Kv> = Arc::new(store::Mem::new());
        let one = member("one");
        let here = MemberRegistry::new(db.clone());
        let there = MemberRegistry::new(Arc::new(store::Mem::new()));
        here.save(vec![one.clone()]).await;
        there.merge(here.all()).await;

        there.forget(one.peer).await;
        there.merge(here.all()).await;
        here.merge(there.all()).await;
        here.save(vec![one.clone()]).await;
        assert!(here.is_removed(&one.peer) && there.is_removed(&one.peer));

        here.readmit(one.clone()).await;
        let restarted = MemberRegistry::new(db);
        restarted.load().unwrap();
        restarted.merge(there.all()).await;
        there.merge(restarted.all()).await;
        assert!(!restarted.is_removed(&one.peer) && !there.is_removed(&one.peer));
    }
}
