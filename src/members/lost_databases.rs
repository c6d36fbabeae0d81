//! Remembers when the cluster last lost the database of a member.
//!
//! For a while, only the member that has stored some content knows of it. So "never stored" needs
//! the database of every member since the pin was made. One is lost if its member returns with
//! another or with a snapshot, or is removed without a clearance. The members exchange the latest
//! such time.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::PeerId;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::{Kv, Table, kv, meta};
use tokio::sync::Semaphore;
use tracing::{debug, error};
use wire::directives::Exchange;

use crate::Membership;

/// The ID of a database that its member has not named, as a Go peer never does.
const UNKNOWN: i64 = 0;

/// How far in the future the time of another member may be.
const MAX_SKEW_SECONDS: i64 = 60;

/// The value of [`meta::MEMBER_DATABASES`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The ID of this peer's database: when this record was made, in Unix nanoseconds.
    own_id: i64,
    /// The IDs of the members' databases, by peer ID.
    members: BTreeMap<String, i64>,
    /// When the last loss was noticed, in Unix seconds.
    lost_at: i64,
}

impl Record {
    fn on_loss(&mut self) {
        self.lost_at = self.lost_at.max(Time::now().unix());
    }
}

/// Notices the loss of a member's database. No lock is held across an await.
pub struct LostDatabases {
    db: Arc<dyn Kv>,
    current: Mutex<Record>,
    stored: Mutex<Record>,
    /// Serialises writes, so that the last one stores the latest record.
    writing: Semaphore,
}

impl LostDatabases {
    /// Performs blocking I/O.
    pub fn load(db: Arc<dyn Kv>) -> Self {
        // The members take an unreadable record for a lost database, which claims the least.
        let stored = read(&*db).unwrap_or_else(|cause| {
            error!(target: "cluster", "reading the IDs of the members' databases: {cause}");
            Record::default()
        });

        let mut current = stored.clone();
        if current.own_id == UNKNOWN {
            current.own_id = Time::now().unix_nanos();
        }
        Self {
            db,
            current: Mutex::new(current),
            stored: Mutex::new(stored),
            writing: Semaphore::new(1),
        }
    }

    pub fn own_id(&self) -> i64 {
        self.current.lock().own_id
    }

    /// Returns when the last loss was noticed, in Unix seconds, or zero if there was none.
    pub fn lost_at(&self) -> i64 {
        self.current.lock().lost_at
    }

    /// Records that this peer's database has come back from a snapshot.
    pub fn on_own_gap(&self) {
        self.current.lock().on_loss();
    }

    /// Merges what a trusted member has sent.
    pub fn merge(&self, theirs: &Exchange) {
        let mut record = self.current.lock();
        // A clock that is ahead must not cast doubt on the pins that are yet to be made.
        if theirs.database_lost_at <= Time::now().unix() + MAX_SKEW_SECONDS {
            record.lost_at = record.lost_at.max(theirs.database_lost_at);
        }

        let Some(sender) = theirs.sender else { return };
        let known = record
            .members
            .insert(sender.to_string(), theirs.database_id);
        if known.is_some_and(|id| id != UNKNOWN && id != theirs.database_id) {
            record.on_loss();
        }
    }

    /// Notes the members that have joined, and those that have been removed. `is_cleared` says
    /// whether the drain of a member has ended with a clearance.
    pub fn update_members(&self, membership: &Membership, is_cleared: impl Fn(&PeerId) -> bool) {
        let mut members = membership.listed();
        members.retain(|peer| !membership.is_removed(peer));

        let mut record = self.current.lock();
        for peer in members {
            record.members.entry(peer.to_string()).or_insert(UNKNOWN);
        }

        let known = record.members.keys().filter_map(|peer| peer.parse().ok());
        let removed: Vec<PeerId> = known.filter(|peer| membership.is_removed(peer)).collect();
        for peer in removed {
            record.members.remove(&peer.to_string());
            if !is_cleared(&peer) {
                record.on_loss();
            }
        }
    }

    /// Writes the record if it has changed. The next call repeats a failed write.
    pub async fn save(&self) {
        let _writing = self.writing.acquire().await;
        let record = self.current.lock().clone();
        if record == *self.stored.lock() {
            return;
        }

        let row = cluster_types::go::json::to_vec(&record);
        let written = kv::write_async(&self.db, move |t| {
            t.put(Table::Meta, meta::MEMBER_DATABASES, &row)
        });
        match written.await {
            Ok(()) => *self.stored.lock() = record,
            Err(cause) => {
                debug!(target: "cluster", "storing the IDs of the members' databases: {cause}");
            }
        }
    }
}

fn read(db: &dyn Kv) -> Result<Record, store::Error> {
    kv::read(db, |view| {
        let Some(row) = view.get(Table::Meta, meta::MEMBER_DATABASES)? else {
            return Ok(Record::default());
        };
        serde_json::from_slice(row).map_err(|cause| store::Error::Database(cause.to_string()))
    })
}
