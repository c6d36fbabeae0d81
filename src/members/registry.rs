//! Stores every member that this peer has seen or heard of, and those that the operator has
//! removed.
//!
//! The peers merge their records. A removal wins over the membership that it ends, and a return
//! wins over that removal, so no clock decides who is a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::PeerId;
use parking_lot::Mutex;
use store::members::{Counters, Member};
use store::{Kv, KvRead, KvWrite, kv, members};
use tokio::sync::Semaphore;
use tracing::error;
use wire::members::MemberRecord;

/// Maximum number of records. Once it is reached, new members are not stored.
const MAX_MEMBERS: usize = 10_000;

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

    /// Loads the records from disk, and returns the ids of the present members.
    pub(super) fn load(&self) -> Result<Vec<PeerId>, store::Error> {
        let read = kv::read(&*self.db, read_records)?;
        let present = read.iter().filter(|record| !record.is_removed);
        let peers = present.map(|record| record.peer).collect();

        self.records
            .lock()
            .extend(read.into_iter().map(|record| (record.peer, record)));
        Ok(peers)
    }

    /// Stores the names and last-seen times of members that came online or went offline. A removed
    /// member stays removed.
    pub(super) async fn save(&self, seen: Vec<Member>) {
        let mut changed = Vec::new();
        for member in seen {
            let mut records = self.records.lock();
            let known = records.get(&member.peer);
            if known.map_or(records.len() >= MAX_MEMBERS, |known| known.is_removed) {
                continue;
            }

            let counters = known.map(counters_in).unwrap_or_default();
            changed.push(member.peer);
            records.insert(member.peer, present(member, counters));
        }
        self.write(changed).await;
    }

    /// Records that a removed member is running again.
    pub(super) async fn readmit(&self, member: Member) {
        let mut counters = self.counters_of(&member.peer);
        counters.n_returns = counters.n_returns.saturating_add(1);
        self.merge(vec![present(member, counters)]).await;
    }

    pub(super) async fn forget(&self, peer: PeerId) {
        let record = removed(peer, self.counters_of(&peer));
        self.merge(vec![record]).await;
    }

    /// Stores what is news in `theirs`. Returns the records of the peers that have joined, returned
    /// or been removed.
    pub(super) async fn merge(&self, theirs: Vec<MemberRecord>) -> Vec<MemberRecord> {
        let mut changed = Vec::new();
        let mut news = Vec::new();
        for record in theirs {
            let has_advanced = self.keep_progress(&record);
            let is_later = self.keep_later(&record);
            if has_advanced || is_later {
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

    /// Returns whether `record` has replaced the known one. A name and a time are taken from
    /// others only for a member that is new to this peer.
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
        let written = kv::write_async(&self.db, move |t| {
            records.iter().try_for_each(|record| put_record(t, record))
        });
        if let Err(cause) = written.await {
            error!(target: "cluster", "noting the known members: {cause}");
        }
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

fn present(member: Member, counters: Counters) -> MemberRecord {
    MemberRecord {
        peer: member.peer,
        n_returns: counters.n_returns,
        progress: counters.progress,
        is_removed: false,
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
        name: String::new(),
        seen_at: 0,
    }
}

fn read_records(view: &dyn KvRead) -> Result<Vec<MemberRecord>, store::Error> {
    let mut records = Vec::new();
    for member in members::all(view)? {
        let counters = members::counters(view, &member.peer)?;
        records.push(present(member, counters));
    }
    for peer in members::retired(view)? {
        records.push(removed(peer, members::counters(view, &peer)?));
    }
    Ok(records)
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

    fn member(name: &str) -> Member {
        Member {
            peer: PeerId::random(),
            name: name.into(),
            seen_at: 7,
        }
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
        assert_eq!(again.load().unwrap(), [other.peer]);
        assert_eq!(again.all(), registry.all());
        let is_retired = |peer| kv::read(&*db, |view| members::is_retired(view, peer)).unwrap();
        assert!(is_retired(&one.peer) && !is_retired(&other.peer));

        kv::write(&*db, members::clean).unwrap();
        assert!(MemberRegistry::new(db).load().unwrap().is_empty());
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
