//! How a member's state stands in the tables.
//!
//! | table | key | value |
//! | --- | --- | --- |
//! | `Values` | as in every consensus | the pin |
//! | `RaftLog` | index, 8 bytes | checksum, entry |
//! | `RaftRecent` | index, 8 bytes | id of the batch applied there |
//! | `RaftState` | a word below | meaning |

use store::{Error, KvRead, KvWrite, Table};

use crate::protocol::{
    BatchId, ClusterIdentity, Entry, LogId, StoredMembership, Vote, decode_entry, decode_log_id,
    decode_membership, decode_vote, encode_entry, encode_log_id, encode_membership, encode_vote,
};

/// The term, and the leader or candidate that this member voted for.
const VOTE: &[u8] = b"vote";
/// The last entry of the log.
const LAST: &[u8] = b"last";
/// The last entry that was removed because a snapshot includes it.
const PURGED: &[u8] = b"purged";
/// The last entry that the pinset includes.
const APPLIED: &[u8] = b"applied";
/// The members as of [`APPLIED`], and the entry that named them.
const MEMBERS: &[u8] = b"members";
const MEMBERS_AT: &[u8] = b"members at";
/// The id of the first batch, which is the id of the cluster.
const FIRST: &[u8] = b"first";
/// The identity of the cluster, as far as it was known when this directory was founded, imported or joined.
const CLUSTER: &[u8] = b"cluster";
/// The number that the member file must not exceed; see [`super::startup`].
const GENERATION: &[u8] = b"generation";
/// The head of a snapshot that is being put in place; its file is [`super::image::INSTALLING`].
const INSTALLING: &[u8] = b"installing";
/// Before the peer id of a member: the id of the folder it keeps its state in.
const FOLDER_OF: &[u8] = b"folder of ";
/// Before the id of such a folder: the last entry of members under which it was seen.
const SEEN_AT: &[u8] = b"seen at ";
/// The entry from which on this folder takes part; see [`super::newcomer`].
const FLOOR: &[u8] = b"floor";
/// What shows that the disk takes writes.
const TRIAL: &[u8] = b"trial";
/// The id of this folder, and the peer it belongs to.
const FOLDER: &[u8] = b"folder";
const OWNER: &[u8] = b"owner";

/// How many batches back a member knows whether one was applied.
pub(super) const MAX_RECENT: u64 = 1 << 15;

/// Bytes of [`TRIAL`]: about what the longest message with entries needs.
const TRIAL_BYTES: usize = 1 << 20;

/// Bytes of a checksum.
const CHECKSUM_BYTES: usize = 4;

/// The key of an entry.
pub(super) fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// The index of a key.
pub(super) fn index(key: &[u8]) -> u64 {
    key.try_into().map_or(0, u64::from_be_bytes)
}

fn damaged(table: Table, message: impl std::fmt::Display) -> Error {
    Error::Damaged { table: table.name(), message: message.to_string() }
}

fn read<T, E: std::fmt::Display>(
    view: &dyn KvRead,
    key: &[u8],
    decode: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, Error> {
    let value = view.get(Table::RaftState, key)?;
    value.map(decode).transpose().map_err(|cause| damaged(Table::RaftState, cause))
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

pub(super) fn floor(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, FLOOR, decode_log_id)
}

pub(super) fn put_floor(t: &mut dyn KvWrite, floor: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, FLOOR, &encode_log_id(floor))
}

pub(super) fn applied(view: &dyn KvRead) -> Result<Option<LogId>, Error> {
    read(view, APPLIED, decode_log_id)
}

pub(super) fn put_applied(t: &mut dyn KvWrite, applied: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, APPLIED, &encode_log_id(applied))
}

pub(super) fn members(view: &dyn KvRead) -> Result<StoredMembership, Error> {
    let members = read(view, MEMBERS, decode_membership)?;
    Ok(StoredMembership::new(read(view, MEMBERS_AT, decode_log_id)?, members.unwrap_or_default()))
}

pub(super) fn put_members(t: &mut dyn KvWrite, members: &StoredMembership) -> Result<(), Error> {
    if let Some(at) = members.log_id() {
        t.put(Table::RaftState, MEMBERS_AT, &encode_log_id(at))?;
    }
    t.put(Table::RaftState, MEMBERS, &encode_membership(members.membership()))
}

/// An entry of the log; the error names what is damaged.
pub(super) fn entry(key: &[u8], row: &[u8]) -> Result<Entry, Error> {
    let at = index(key);
    let broken = |what: &str| damaged(Table::RaftLog, format!("entry {at} {what}"));
    let (checksum, bytes) =
        row.split_first_chunk::<CHECKSUM_BYTES>().ok_or_else(|| broken("is cut short"))?;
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

/// The first batch of all.
pub(super) fn first(view: &dyn KvRead) -> Result<Option<BatchId>, Error> {
    read(view, FIRST, |id| BatchId::try_from(id))
}

pub(super) fn put_first(t: &mut dyn KvWrite, id: &BatchId) -> Result<(), Error> {
    t.put(Table::RaftState, FIRST, id)
}

/// The cluster of this log.
pub(super) fn cluster(view: &dyn KvRead) -> Result<ClusterIdentity, Error> {
    let stored = read(view, CLUSTER, ClusterIdentity::decode)?.unwrap_or_default();
    Ok(ClusterIdentity { id: first(view)?.or(stored.id), ..stored })
}

pub(super) fn put_cluster(t: &mut dyn KvWrite, cluster: &ClusterIdentity) -> Result<(), Error> {
    t.put(Table::RaftState, CLUSTER, &cluster.encode())
}

pub(super) fn generation(view: &dyn KvRead) -> Result<u64, Error> {
    Ok(read(view, GENERATION, |bytes| bytes.try_into().map(u64::from_be_bytes))?.unwrap_or(0))
}

pub(super) fn put_generation(t: &mut dyn KvWrite, generation: u64) -> Result<(), Error> {
    t.put(Table::RaftState, GENERATION, &generation.to_be_bytes())
}

/// The head of a snapshot that was being put in place.
pub(super) fn installing(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, INSTALLING)?.map(<[u8]>::to_vec))
}

pub(super) fn put_installing(t: &mut dyn KvWrite, head: Option<&[u8]>) -> Result<(), Error> {
    match head {
        Some(head) => t.put(Table::RaftState, INSTALLING, head),
        None => t.delete(Table::RaftState, INSTALLING).map(drop),
    }
}

/// Takes as much of the disk as a long write, or gives it back.
pub(super) fn put_trial(t: &mut dyn KvWrite, is_on_disk: bool) -> Result<(), Error> {
    match is_on_disk {
        true => t.put(Table::RaftState, TRIAL, &vec![0; TRIAL_BYTES]),
        false => t.delete(Table::RaftState, TRIAL).map(drop),
    }
}

/// The id of this folder.
pub(super) fn folder(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, FOLDER)?.map(<[u8]>::to_vec))
}

/// The peer that this folder belongs to, as the bytes of its id.
pub(super) fn owner(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, OWNER)?.map(<[u8]>::to_vec))
}

pub(super) fn put_folder(t: &mut dyn KvWrite, id: &[u8], owner: &[u8]) -> Result<(), Error> {
    t.put(Table::RaftState, FOLDER, id)?;
    t.put(Table::RaftState, OWNER, owner)
}

fn folder_key(peer: &[u8]) -> Vec<u8> {
    [FOLDER_OF, peer].concat()
}

/// The folder that a member was known by.
pub(super) fn folder_of(view: &dyn KvRead, peer: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    Ok(view.get(Table::RaftState, &folder_key(peer))?.map(<[u8]>::to_vec))
}

pub(super) fn put_folder_of(t: &mut dyn KvWrite, peer: &[u8], id: Option<&[u8]>) -> Result<(), Error> {
    if let Some(before) = folder_of(t.as_read(), peer)? {
        t.delete(Table::RaftState, &[SEEN_AT, &before].concat())?;
    }
    match id {
        Some(id) => t.put(Table::RaftState, &folder_key(peer), id),
        None => t.delete(Table::RaftState, &folder_key(peer)).map(drop),
    }
}

pub(super) fn seen_at(view: &dyn KvRead, folder: &[u8]) -> Result<Option<LogId>, Error> {
    read(view, &[SEEN_AT, folder].concat(), decode_log_id)
}

pub(super) fn put_seen_at(t: &mut dyn KvWrite, folder: &[u8], at: &LogId) -> Result<(), Error> {
    t.put(Table::RaftState, &[SEEN_AT, folder].concat(), &encode_log_id(at))
}
