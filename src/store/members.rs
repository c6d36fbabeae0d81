//! The persistent registry of all members that this peer has seen, stored in [`Table::Meta`].

use std::ops::ControlFlow;

use cluster_types::PeerId;

use super::{Error, KvRead, KvWrite, Table, meta};

/// The stored record of a cluster member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's peer id.
    pub peer: PeerId,
    /// The peer name that the member reported last.
    pub name: String,
    /// When the member was last seen, in Unix nanoseconds.
    pub seen_at: i64,
}

/// The numbers that the members remember about a peer. They only grow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// How often the member has returned after a removal.
    pub n_returns: u64,
    /// The last known value of the member's [`meta::TRACKER_PROGRESS`].
    pub progress: u64,
}

/// Returns all stored members, skipping malformed rows.
pub fn all(view: &dyn KvRead) -> Result<Vec<Member>, Error> {
    let mut members = Vec::new();
    view.scan(Table::Meta, meta::MEMBER_PREFIX, None, &mut |key, row| {
        members.extend(parse(key, row));
        ControlFlow::Continue(())
    })?;
    Ok(members)
}

/// Inserts or overwrites a member's record.
pub fn put(transaction: &mut dyn KvWrite, member: &Member) -> Result<(), Error> {
    let row = [&member.seen_at.to_be_bytes(), member.name.as_bytes()].concat();
    transaction.delete(Table::Meta, &former_key(&member.peer))?;
    transaction.put(Table::Meta, &key(&member.peer), &row)
}

/// Deletes a member's record.
pub fn remove(transaction: &mut dyn KvWrite, peer: &PeerId) -> Result<(), Error> {
    transaction.delete(Table::Meta, &key(peer)).map(drop)
}

/// Deletes a member's record, and remembers that the operator has removed it until it is seen
/// again.
pub fn retire(transaction: &mut dyn KvWrite, peer: &PeerId) -> Result<(), Error> {
    remove(transaction, peer)?;
    transaction.put(Table::Meta, &former_key(peer), b"")
}

/// Returns whether the operator has removed a member.
pub fn is_retired(view: &dyn KvRead, peer: &PeerId) -> Result<bool, Error> {
    Ok(view.get(Table::Meta, &former_key(peer))?.is_some())
}

/// Returns the members that the operator has removed.
pub fn retired(view: &dyn KvRead) -> Result<Vec<PeerId>, Error> {
    let prefix = meta::FORMER_MEMBER_PREFIX;
    let mut peers = Vec::new();
    view.scan(Table::Meta, prefix, None, &mut |key, _| {
        let id = key.strip_prefix(prefix).unwrap_or_default();
        peers.extend(PeerId::from_bytes(id));
        ControlFlow::Continue(())
    })?;
    Ok(peers)
}

/// Returns the counters of a present or former member.
pub fn counters(view: &dyn KvRead, peer: &PeerId) -> Result<Counters, Error> {
    let row = view.get(Table::Meta, &counters_key(peer))?;
    let (numbers, _) = row.unwrap_or_default().as_chunks();
    let number = |at: usize| numbers.get(at).copied().map_or(0, u64::from_be_bytes);

    Ok(Counters {
        n_returns: number(0),
        progress: number(1),
    })
}

/// Stores the counters of a present or former member.
pub fn put_counters(
    transaction: &mut dyn KvWrite,
    peer: &PeerId,
    counters: Counters,
) -> Result<(), Error> {
    let key = counters_key(peer);
    if counters == Counters::default() {
        return transaction.delete(Table::Meta, &key).map(drop);
    }

    let row = [counters.n_returns, counters.progress].map(u64::to_be_bytes);
    transaction.put(Table::Meta, &key, row.as_flattened())
}

/// Deletes all member records. The peer may join another cluster next, which must not inherit them.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), Error> {
    for member in all(transaction.as_read())? {
        remove(transaction, &member.peer)?;
        put_counters(transaction, &member.peer, Counters::default())?;
    }
    Ok(())
}

fn key(peer: &PeerId) -> Vec<u8> {
    [meta::MEMBER_PREFIX, &peer.to_bytes()].concat()
}

fn former_key(peer: &PeerId) -> Vec<u8> {
    [meta::FORMER_MEMBER_PREFIX, &peer.to_bytes()].concat()
}

fn counters_key(peer: &PeerId) -> Vec<u8> {
    [meta::MEMBER_COUNTERS_PREFIX, &peer.to_bytes()].concat()
}

fn parse(key: &[u8], row: &[u8]) -> Option<Member> {
    let peer = PeerId::from_bytes(key.strip_prefix(meta::MEMBER_PREFIX)?).ok()?;
    let (seen_at, name) = row.split_first_chunk::<8>()?;
    let name = String::from_utf8_lossy(name).into_owned();
    Some(Member {
        peer,
        name,
        seen_at: i64::from_be_bytes(*seen_at),
    })
}
