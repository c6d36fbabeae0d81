//! The database schema of a Raft node, with typed accessors for its rows.
//!
//! | table | key | value |
//! | --- | --- | --- |
//! | `Values` | key of the CID, as in CRDT mode | the encoded pin |
//! | `RaftLog` | log index, 8 bytes big-endian | CRC-32, then the encoded entry |
//! | `RaftRecent` | log index, 8 bytes big-endian | id of the batch applied at that index |
//! | `RaftState` | one of the constants below | see each constant |

use store::{Error, KvRead, KvWrite, Table};

use crate::protocol::{
    BatchId, ClusterIdentity, Entry, LogId, StoredMembership, TermHistory, Vote, decode_entry,
    decode_log_id, decode_membership, decode_vote, encode_entry, encode_log_id, encode_membership,
    encode_vote,
};

/// Key of the current term and the candidate or leader that this node voted for.
const VOTE: &[u8] = b"vote";
/// Key of the id of the last log entry.
const LAST: &[u8] = b"last";
/// Key of the id of the last entry that log compaction has deleted.
const PURGED: &[u8] = b"purged";
/// Key of the id of the last entry that was applied to the pinset.
const APPLIED: &[u8] = b"applied";
/// Key of the [`TermHistory`] of the applied entries.
const TERM_HISTORY: &[u8] = b"term history";
/// Key of the membership as of [`APPLIED`]. [`MEMBERS_AT`] holds the log id of that membership.
const MEMBERS: &[u8] = b"members";
const MEMBERS_AT: &[u8] = b"members at";
/// Key of the cluster id, which is the id of the first batch in the log.
const CLUSTER_ID: &[u8] = b"first";
/// Key of the cluster identity as it was known when this directory was founded, imported or joined.
const CLUSTER: &[u8] = b"cluster";
/// Key of the generation number, a counter that is also stored in `raft-member.json`. If that file
/// has a higher number, this directory was restored from an older copy.
const GENERATION: &[u8] = b"generation";
/// Key of the header of the snapshot that is being installed. The key exists only during
/// installation.
const INSTALLING: &[u8] = b"installing";
/// Key prefix, followed by a member's peer id, of the incarnation (data directory id) on record for
/// that member.
const INCARNATION_OF: &[u8] = b"folder of ";
/// Key prefix, followed by the id of a member's data directory. The value identifies the latest
/// membership that was seen while the member used that directory.
const SEEN_AT: &[u8] = b"seen at ";
/// Key of the minimum log id that leaders and candidates must reach to get this node's support
/// ([join fence](super::join_fence)).
const MIN_LOG_ID: &[u8] = b"floor";
/// Key of an empty row that is present if the log began with the pins of a Go peer's log.
const TAKEN_OVER: &[u8] = b"taken over";
/// Key of the temporary row that tests whether the disk accepts writes again.
const TEST_WRITE: &[u8] = b"trial";
/// Key of this data directory's random id (its incarnation id). [`OWNER`] holds the id of the peer
/// that the directory belongs to.
const INCARNATION: &[u8] = b"folder";
const OWNER: &[u8] = b"owner";

/// Size of the duplicate detection window: batch ids are remembered for this many log entries.
pub(super) const MAX_RECENT: u64 = 1 << 15;

/// Size of the test write after a disk failure, which is about the size of a full batch.
const TEST_WRITE_BYTES: usize = 1 << 20;

/// Length of the CRC-32 that precedes each stored log entry.
const CHECKSUM_BYTES: usize = 4;

/// Returns the database key for a log index.
pub(super) fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// Returns the log index that a database key stands for.
pub(super) fn index(key: &[u8]) -> u64 {
    key.try_into().map_or(0, u64::from_be_bytes)
}

fn damaged(table: Table, message: impl std::fmt::Display) -> Error {
    Error::Damaged {
        table: table.name(),
        message: message.to_string(),
    }
}

fn read<T, E: std::fmt::Display>(
    view: &dyn KvRead,
    key: &[u8],
    decode: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, Error> {
    let value = view.get(Table::RaftState, key)?;
    value
        .map(decode)
        .transpose()
        .map_err(|cause| damaged(Table::RaftState, cause))
}

pub(super) fn vote(view: &dyn KvRead) -> Result<Option<Vote>, Error> {
    read(view, VOTE, decode_vote)
}

pub(super) fn put_vote(t: &mut dyn KvWrite, vote: &Vote) -> Result<(), Error> {
    t.put(Table::RaftState, VOTE, &encode_vote(vote))
}

pub(super) fn last(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, LAST, decode_log_id)
}

pub(super) fn put_last(t: &mut dyn KvWrite, last: Option<&LogId>) -> Result<(), Error> {
    match last {
        Some(last) => t.put(Table::RaftState, LAST, &encode_log_id(last)),
        None => t.delete(Table::RaftState, LAST).map(drop),
    }
}

pub(super) fn purged(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, PURGED, decode_log_id)
}

pub(super) fn put_purged(t: &mut dyn KvWrite, purged: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, PURGED, &encode_log_id(purged))
}

pub(super) fn min_log_id(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, MIN_LOG_ID, decode_log_id)
}

pub(super) fn put_min_log_id(t: &mut dyn KvWrite, min_log_id: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, MIN_LOG_ID, &encode_log_id(min_log_id))
}

pub(super) fn applied(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, APPLIED, decode_log_id)
}

pub(super) fn put_applied(t: &mut dyn KvWrite, applied: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, APPLIED, &encode_log_id(applied))
}

pub(super) fn term_history(view: &dyn KvRead) -> Result<TermHistory, Error> {
    Ok(read(view, TERM_HISTORY, TermHistory::decode)?.unwrap_or_default())
}

pub(super) fn put_term_history(t: &mut dyn KvWrite, history: &TermHistory) -> Result<(), Error> {
    t.put(Table::RaftState, TERM_HISTORY, &history.encode())
}

pub(super) fn members(view: &dyn KvRead) -> Result<StoredMembership, Error> {
    let members = read(view, MEMBERS, decode_membership)?;
    Ok(StoredMembership::new(
        read(view, MEMBERS_AT, decode_log_id)?,
        members.unwrap_or_default(),
    ))
}

pub(super) fn put_members(t: &mut dyn KvWrite, members: &StoredMembership) -> Result<(), Error> {
    if let Some(at) = members.log_id() {
        t.put(Table::RaftState, MEMBERS_AT, &encode_log_id(at))?;
    }
    t.put(
        Table::RaftState,
        MEMBERS,
        &encode_membership(members.membership()),
    )
}

/// Verifies and decodes a stored log entry. The error names the index of a damaged entry.
pub(super) fn entry(key: &[u8], row: &[u8]) -> Result<Entry, Error> {
    let at = index(key);
    let broken = |what: &str| damaged(Table::RaftLog, format!("entry {at} {what}"));

    let (checksum, bytes) = row
        .split_first_chunk::<CHECKSUM_BYTES>()
        .ok_or_else(|| broken("is cut short"))?;
    if u32::from_be_bytes(*checksum) != crc32fast::hash(bytes) {
        return Err(broken("has another checksum than it was written with"));
    }

    let entry = decode_entry(&bytes::Bytes::copy_from_slice(bytes));
    entry.map_err(|cause| broken(&format!("cannot be read: {cause}")))
}

pub(super) fn put_entry(t: &mut dyn KvWrite, entry: &Entry) -> Result<(), Error> {
    let bytes = encode_entry(entry);
    let mut row = Vec::with_capacity(CHECKSUM_BYTES + bytes.len());
    row.extend_from_slice(&crc32fast::hash(&bytes).to_be_bytes());
    row.extend_from_slice(&bytes);
    t.put(Table::RaftLog, &key(entry.log_id.index), &row)
}

pub(super) fn put_recent(t: &mut dyn KvWrite, at: u64, id: &BatchId) -> Result<(), Error> {
    t.put(Table::RaftRecent, &key(at), id)
}

/// Reads the cluster id, which is the id of the first batch in the log.
pub(super) fn cluster_id(view: &dyn KvRead) -> Result<Option<BatchId>, Error> {
    read(view, CLUSTER_ID, |id| BatchId::try_from(id))
}

pub(super) fn put_cluster_id(t: &mut dyn KvWrite, id: &BatchId) -> Result<(), Error> {
    t.put(Table::RaftState, CLUSTER_ID, id)
}

/// Reads the identity of the cluster that this log belongs to.
pub(super) fn cluster(view: &dyn KvRead) -> Result<ClusterIdentity, Error> {
    let stored = read(view, CLUSTER, ClusterIdentity::decode)?.unwrap_or_default();
    Ok(ClusterIdentity {
        id: cluster_id(view)?.or(stored.id),
        ..stored
    })
}

pub(super) fn put_cluster(t: &mut dyn KvWrite, cluster: &ClusterIdentity) -> Result<(), Error> {
    t.put(Table::RaftState, CLUSTER, &cluster.encode())
}

pub(super) fn is_taken_over(view: &dyn KvRead) -> Result<bool, Error> {
    view.has(Table::RaftState, TAKEN_OVER)
}

pub(super) fn put_taken_over(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.put(Table::RaftState, TAKEN_OVER, b"")
}

pub(super) fn generation(view: &dyn KvRead) -> Result<u64, Error> {
    let generation = read(view, GENERATION, |bytes| {
        bytes.try_into().map(u64::from_be_bytes)
    })?;
    Ok(generation.unwrap_or(0))
}

pub(super) fn put_generation(t: &mut dyn KvWrite, generation: u64) -> Result<(), Error> {
    t.put(Table::RaftState, GENERATION, &generation.to_be_bytes())
}

/// Reads the encoded header of a snapshot whose installation has not finished.
pub(super) fn installing(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, INSTALLING)?.map(<[u8]>::to_vec))
}

pub(super) fn put_installing(t: &mut dyn KvWrite, header: Option<&[u8]>) -> Result<(), Error> {
    match header {
        Some(header) => t.put(Table::RaftState, INSTALLING, header),
        None => t.delete(Table::RaftState, INSTALLING).map(drop),
    }
}

/// Writes or deletes the large temporary row that tests whether the disk accepts writes.
pub(super) fn put_test_write(t: &mut dyn KvWrite, is_on_disk: bool) -> Result<(), Error> {
    if is_on_disk {
        t.put(Table::RaftState, TEST_WRITE, &vec![0; TEST_WRITE_BYTES])
    } else {
        t.delete(Table::RaftState, TEST_WRITE).map(drop)
    }
}

/// Reads the random id of this data directory (its incarnation id).
pub(super) fn incarnation(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, INCARNATION)?.map(<[u8]>::to_vec))
}

/// Reads the binary id of the peer that this data directory belongs to.
pub(super) fn owner(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, OWNER)?.map(<[u8]>::to_vec))
}

pub(super) fn put_incarnation(t: &mut dyn KvWrite, id: &[u8], owner: &[u8]) -> Result<(), Error> {
    t.put(Table::RaftState, INCARNATION, id)?;
    t.put(Table::RaftState, OWNER, owner)
}

fn incarnation_key(peer: &[u8]) -> Vec<u8> {
    [INCARNATION_OF, peer].concat()
}

/// Reads the incarnation (data directory id) that is on record for another member.
pub(super) fn incarnation_of(view: &dyn KvRead, peer: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    Ok(view
        .get(Table::RaftState, &incarnation_key(peer))?
        .map(<[u8]>::to_vec))
}

pub(super) fn put_incarnation_of(
    t: &mut dyn KvWrite,
    peer: &[u8],
    id: Option<&[u8]>,
) -> Result<(), Error> {
    if let Some(before) = incarnation_of(t.as_read(), peer)? {
        t.delete(Table::RaftState, &[SEEN_AT, &before].concat())?;
    }

    match id {
        Some(id) => t.put(Table::RaftState, &incarnation_key(peer), id),
        None => t.delete(Table::RaftState, &incarnation_key(peer)).map(drop),
    }
}

pub(super) fn seen_at(view: &dyn KvRead, incarnation: &[u8]) -> Result<Option<LogId>, Error> {
    read(view, &[SEEN_AT, incarnation].concat(), decode_log_id)
}

pub(super) fn put_seen_at(
    t: &mut dyn KvWrite,
    incarnation: &[u8],
    at: &LogId,
) -> Result<(), Error> {
    t.put(
        Table::RaftState,
        &[SEEN_AT, incarnation].concat(),
        &encode_log_id(at),
    )
}
