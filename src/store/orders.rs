//! Moves of pins that an operator has asked this peer for: rows of [`Table::Meta`].
//!
//! They outlive restarts: a peer goes on with them until they are done or taken back.

use std::ops::ControlFlow;

use cluster_compat::types::{Cid, PeerId};

use super::{Error, KvRead, KvWrite, Table};

/// Before the bytes of a peer's id. The row: since when, in Unix nanoseconds, and the bytes of the peer that takes its pins.
const DRAIN: &[u8] = b"drain/";

/// Before the bytes of a CID. The row: the number of copies, that of the bytes of the first id, both ids, and the largest
/// number of copies that was configured, in 8 bytes, which rows of earlier builds lack.
const MOVE: &[u8] = b"move/";

/// Before the bytes of the id of a peer that is drained no more, while pins may have copies that were made for it. No row.
const SURPLUS: &[u8] = b"undrained/";

/// Before the bytes of the id of a peer that is drained no more. The row: when, in Unix nanoseconds, and the ids of those that
/// have still to learn of it, each after the number of its bytes.
const END: &[u8] = b"drain end/";

/// Followed by the kind of a directive and the bytes of a peer's id. The row is the directive in its wire format.
const DIRECTIVE: &[u8] = b"directive/";

/// A peer that is drained, as builds up to c789ec4 stored it. Such rows are converted to directives at the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    /// The peer.
    pub peer: PeerId,
    /// The peer that takes its pins; `None` is every peer that can.
    pub to: Option<PeerId>,
    /// Unix nanoseconds.
    pub since: i64,
}

/// A copy of a pin that changes its peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The pin.
    pub cid: Cid,
    /// The peer that releases its copy.
    pub from: PeerId,
    /// The peer that gets one before.
    pub to: PeerId,
    /// Peers that the pin had when the move was asked for.
    pub n_peers: u32,
    /// Its `replication_factor_max` then, where that is known.
    pub max: Option<i64>,
}

/// The end of a drain that some members have still to learn of, because they are away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainEnd {
    /// The peer that is drained no more.
    pub peer: PeerId,
    /// Since when, in Unix nanoseconds.
    pub at: i64,
    /// Those that have to learn of it.
    pub unaware: Vec<PeerId>,
}

/// All drained peers; a row that makes no sense is left out.
pub fn drains(view: &dyn KvRead) -> Result<Vec<Drain>, Error> {
    let mut drains = Vec::new();
    view.scan(Table::Meta, DRAIN, None, &mut |key, row| {
        drains.extend(parse_drain(key, row));
        ControlFlow::Continue(())
    })?;
    Ok(drains)
}

/// Adds or replaces a drained peer.
pub fn put_drain(transaction: &mut dyn KvWrite, drain: &Drain) -> Result<(), Error> {
    let to = drain.to.map(|to| to.to_bytes()).unwrap_or_default();
    let row = [&drain.since.to_be_bytes(), to.as_slice()].concat();
    transaction.put(Table::Meta, &drain_key(&drain.peer), &row)
}

/// Removes a drained peer.
pub fn remove_drain(transaction: &mut dyn KvWrite, peer: &PeerId) -> Result<(), Error> {
    transaction.delete(Table::Meta, &drain_key(peer)).map(drop)
}

/// The peers for whose drain pins may have surplus copies.
pub fn surplus(view: &dyn KvRead) -> Result<Vec<PeerId>, Error> {
    let mut peers = Vec::new();
    view.scan(Table::Meta, SURPLUS, None, &mut |key, _| {
        peers.extend(key.strip_prefix(SURPLUS).and_then(|id| PeerId::from_bytes(id).ok()));
        ControlFlow::Continue(())
    })?;
    Ok(peers)
}

/// Notes that pins may have copies that were made to drain a peer, or that this has been looked at.
pub fn note_surplus(transaction: &mut dyn KvWrite, peer: &PeerId, is_any: bool) -> Result<(), Error> {
    let key = [SURPLUS, &peer.to_bytes()].concat();
    match is_any {
        true => transaction.put(Table::Meta, &key, b""),
        false => transaction.delete(Table::Meta, &key).map(drop),
    }
}

/// Ends of drains that members have still to learn of; a row that makes no sense is left out.
pub fn drain_ends(view: &dyn KvRead) -> Result<Vec<DrainEnd>, Error> {
    let mut ends = Vec::new();
    view.scan(Table::Meta, END, None, &mut |key, row| {
        ends.extend(parse_end(key, row));
        ControlFlow::Continue(())
    })?;
    Ok(ends)
}

/// Adds or replaces the end of a drain; without anyone to learn of it, it is removed.
pub fn put_drain_end(transaction: &mut dyn KvWrite, end: &DrainEnd) -> Result<(), Error> {
    let key = [END, &end.peer.to_bytes()].concat();
    if end.unaware.is_empty() {
        return transaction.delete(Table::Meta, &key).map(drop);
    }
    let mut row = end.at.to_be_bytes().to_vec();
    for peer in &end.unaware {
        let id = peer.to_bytes();
        row.push(length_of(&id));
        row.extend(id);
    }
    transaction.put(Table::Meta, &key, &row)
}

/// Up to `limit` moves after that of a CID, in the order of the store.
pub fn moves(view: &dyn KvRead, after: Option<&Cid>, limit: usize) -> Result<Vec<Move>, Error> {
    let mut moves = Vec::new();
    let after = after.map(move_key);
    view.scan(Table::Meta, MOVE, after.as_deref(), &mut |key, row| {
        moves.extend(parse_move(key, row));
        if moves.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(moves)
}

/// How many moves there are.
pub fn n_moves(view: &dyn KvRead) -> Result<u64, Error> {
    let mut n = 0;
    view.scan(Table::Meta, MOVE, None, &mut |_, _| {
        n += 1;
        ControlFlow::Continue(())
    })?;
    Ok(n)
}

/// The move of a CID.
pub fn move_of(view: &dyn KvRead, cid: &Cid) -> Result<Option<Move>, Error> {
    let key = move_key(cid);
    Ok(view.get(Table::Meta, &key)?.and_then(|row| parse_move(&key, row)))
}

/// Adds or replaces the move of a CID; returns whether there was none.
pub fn put_move(transaction: &mut dyn KvWrite, order: &Move) -> Result<bool, Error> {
    let (from, to) = (order.from.to_bytes(), order.to.to_bytes());
    let length = [length_of(&from)];
    let max = order.max.map(i64::to_be_bytes);
    let key = move_key(&order.cid);
    let is_new = !transaction.has(Table::Meta, &key)?;
    let max = max.as_ref().map_or(&[][..], |max| &max[..]);
    let row = [&order.n_peers.to_be_bytes()[..], &length, &from, &to, max].concat();
    transaction.put(Table::Meta, &key, &row)?;
    Ok(is_new)
}

/// Removes a move, unless another one has taken its place; returns whether it was there.
pub fn remove_move(transaction: &mut dyn KvWrite, order: &Move) -> Result<bool, Error> {
    let is_there = move_of(transaction.as_read(), &order.cid)?.as_ref() == Some(order);
    if is_there {
        transaction.delete(Table::Meta, &move_key(&order.cid))?;
    }
    Ok(is_there)
}

/// The rows of all directives.
pub fn directives(view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    view.scan(Table::Meta, DIRECTIVE, None, &mut |_, row| {
        rows.push(row.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// Replaces all directives, each given as its key and its row. Drains in the older format are removed.
pub fn replace_directives(transaction: &mut dyn KvWrite, rows: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Error> {
    remove_prefixes(transaction, &[DIRECTIVE, DRAIN, SURPLUS, END])?;
    rows.iter().try_for_each(|(key, row)| transaction.put(Table::Meta, &[DIRECTIVE, key].concat(), row))
}

/// Removes all: the peer begins anew, perhaps in another cluster.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), Error> {
    remove_prefixes(transaction, &[DIRECTIVE, DRAIN, MOVE, SURPLUS, END])
}

fn remove_prefixes(transaction: &mut dyn KvWrite, prefixes: &[&[u8]]) -> Result<(), Error> {
    let mut keys = Vec::new();
    for prefix in prefixes {
        transaction.scan(Table::Meta, prefix, None, &mut |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    keys.iter().try_for_each(|key| transaction.delete(Table::Meta, key).map(drop))
}

/// Ids have some forty bytes.
fn length_of(id: &[u8]) -> u8 {
    u8::try_from(id.len()).unwrap_or(u8::MAX)
}

fn drain_key(peer: &PeerId) -> Vec<u8> {
    [DRAIN, &peer.to_bytes()].concat()
}

fn move_key(cid: &Cid) -> Vec<u8> {
    [MOVE, &cid.to_bytes()].concat()
}

fn parse_drain(key: &[u8], row: &[u8]) -> Option<Drain> {
    let peer = PeerId::from_bytes(key.strip_prefix(DRAIN)?).ok()?;
    let (since, to) = row.split_first_chunk::<8>()?;
    let to = if to.is_empty() { None } else { Some(PeerId::from_bytes(to).ok()?) };
    Some(Drain { peer, to, since: i64::from_be_bytes(*since) })
}

fn parse_move(key: &[u8], row: &[u8]) -> Option<Move> {
    let cid = Cid::try_from(key.strip_prefix(MOVE)?).ok()?;
    let (n_peers, row) = row.split_first_chunk::<4>()?;
    let (length, ids) = row.split_first()?;
    let (from, to) = ids.split_at_checked(usize::from(*length))?;
    let (to, max) = match PeerId::from_bytes(to) {
        Ok(to) => (to, None),
        // an id contains its own length
        Err(_) => {
            let (to, max) = to.split_last_chunk::<8>()?;
            (PeerId::from_bytes(to).ok()?, Some(i64::from_be_bytes(*max)))
        }
    };
    let (from, n_peers) = (PeerId::from_bytes(from).ok()?, u32::from_be_bytes(*n_peers));
    Some(Move { cid, from, to, n_peers, max })
}

fn parse_end(key: &[u8], row: &[u8]) -> Option<DrainEnd> {
    let peer = PeerId::from_bytes(key.strip_prefix(END)?).ok()?;
    let (at, mut ids) = row.split_first_chunk::<8>()?;
    let mut unaware = Vec::new();
    while let Some((length, rest)) = ids.split_first() {
        let (id, rest) = rest.split_at_checked(usize::from(*length))?;
        unaware.push(PeerId::from_bytes(id).ok()?);
        ids = rest;
    }
    Some(DrainEnd { peer, at: i64::from_be_bytes(*at), unaware })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mem, kv};

    fn cid(n: u8) -> Cid {
        Cid::new_v1(0x55, multihash::Multihash::wrap(0, &[n]).unwrap())
    }

    #[test]
    fn ends_of_drains_are_read_as_they_were_written() {
        let store = Mem::new();
        let (one, other) = (PeerId::random(), PeerId::random());
        let end = DrainEnd { peer: one, at: -5, unaware: vec![one, other] };
        let write = |end: &DrainEnd, is_any| {
            kv::write(&store, |t| {
                put_drain_end(t, end)?;
                note_surplus(t, &other, is_any)
            })
            .unwrap();
        };
        let read = || kv::read(&store, |view| Ok::<_, Error>((drain_ends(view)?, surplus(view)?))).unwrap();
        write(&end, true);
        assert_eq!(read(), (vec![end.clone()], vec![other]));
        write(&DrainEnd { unaware: Vec::new(), ..end }, false);
        assert_eq!(read(), (Vec::new(), Vec::new()));
    }

    #[test]
    fn orders_are_read_as_they_were_written() {
        let store = Mem::new();
        let (one, other) = (PeerId::random(), PeerId::random());
        let drains_in =
            [Drain { peer: one, to: None, since: 7 }, Drain { peer: other, to: Some(one), since: -1 }];
        let order = |n: u8, from, to| {
            let max = (n % 2 == 1).then(|| i64::from(n) - 2);
            Move { cid: cid(n), from, to, n_peers: 2, max }
        };
        kv::write(&store, |t| {
            drains_in.iter().try_for_each(|drain| put_drain(t, drain))?;
            for n in 0..5 {
                assert!(put_move(t, &order(n, one, other))?);
            }
            assert!(!put_move(t, &order(3, other, one))?);
            Ok::<_, Error>(())
        })
        .unwrap();
        let read = |after: Option<&Cid>, limit| kv::read(&store, |view| moves(view, after, limit)).unwrap();
        let mut found = kv::read(&store, drains).unwrap();
        found.sort_by_key(|drain| drain.since);
        assert_eq!(found, [drains_in[1].clone(), drains_in[0].clone()]);
        assert_eq!(read(None, 2), [order(0, one, other), order(1, one, other)]);
        assert_eq!(read(Some(&cid(2)), 9), [order(3, other, one), order(4, one, other)]);
        kv::write(&store, |t| {
            // the order that took its place stays
            assert!(!remove_move(t, &order(3, one, other))?);
            assert!(remove_move(t, &order(3, other, one))?);
            remove_drain(t, &one)
        })
        .unwrap();
        assert_eq!((kv::read(&store, n_moves).unwrap(), kv::read(&store, drains).unwrap().len()), (4, 1));
        kv::write(&store, clean).unwrap();
        assert!(read(None, 9).is_empty() && kv::read(&store, drains).unwrap().is_empty());
    }
}
