//! An operator's requests to move pins or drain peers, stored in [`Table::Meta`].
//!
//! The requests survive restarts until they are completed or cancelled. [`crate::meta`] documents
//! the row formats.

use std::ops::ControlFlow;

use cluster_types::{Cid, PeerId};

use super::{Error, KvRead, KvWrite, Table, kv, meta};

/// A drained peer, in the format of older releases. Such rows are converted to the current format
/// at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    /// The peer that is being drained.
    pub peer: PeerId,
    /// The peer that receives the drained peer's pins; `None` means any eligible peer.
    pub to: Option<PeerId>,
    /// When the drain started, in Unix nanoseconds.
    pub since: i64,
}

/// A request to move one replica of a pin to another peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The CID of the pin.
    pub cid: Cid,
    /// The peer from which the replica is moved.
    pub from: PeerId,
    /// The peer that receives a replica before the source releases its own.
    pub to: PeerId,
    /// The number of peers that the pin was allocated to when the move was requested.
    pub n_peers: u32,
    /// The pin's `replication_factor_max` when the move was requested; `None` in rows of older
    /// releases.
    pub max: Option<i64>,
}

/// The end of a drain that offline members have not been told about, in the format of older
/// releases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainEnd {
    /// The peer that is no longer drained.
    pub peer: PeerId,
    /// When the drain ended, in Unix nanoseconds.
    pub at: i64,
    /// The members that still have to be notified.
    pub unaware: Vec<PeerId>,
}

/// Returns all drained peers, skipping malformed rows.
pub fn drains(view: &dyn KvRead) -> Result<Vec<Drain>, Error> {
    let mut drains = Vec::new();
    view.scan(Table::Meta, meta::DRAIN_PREFIX, None, &mut |key, row| {
        drains.extend(parse_drain(key, row));
        ControlFlow::Continue(())
    })?;
    Ok(drains)
}

/// Returns the peers whose drain was cancelled, and whose pins may therefore have more replicas
/// than they need.
pub fn surplus(view: &dyn KvRead) -> Result<Vec<PeerId>, Error> {
    let mut peers = Vec::new();
    let prefix = meta::DRAIN_SURPLUS_PREFIX;
    view.scan(Table::Meta, prefix, None, &mut |key, _| {
        if let Some(id) = key.strip_prefix(prefix)
            && let Ok(peer) = PeerId::from_bytes(id)
        {
            peers.push(peer);
        }
        ControlFlow::Continue(())
    })?;
    Ok(peers)
}

/// Returns the ended drains that some members have not been told about, skipping malformed rows.
pub fn drain_ends(view: &dyn KvRead) -> Result<Vec<DrainEnd>, Error> {
    let mut ends = Vec::new();
    view.scan(
        Table::Meta,
        meta::DRAIN_END_PREFIX,
        None,
        &mut |key, row| {
            ends.extend(parse_end(key, row));
            ControlFlow::Continue(())
        },
    )?;
    Ok(ends)
}

/// Returns up to `limit` pending moves in key order, starting after the move of the CID `after`.
pub fn moves(view: &dyn KvRead, after: Option<&Cid>, limit: usize) -> Result<Vec<Move>, Error> {
    let mut moves = Vec::new();
    let after = after.map(move_key);
    view.scan(
        Table::Meta,
        meta::MOVE_PREFIX,
        after.as_deref(),
        &mut |key, row| {
            moves.extend(parse_move(key, row));
            kv::continue_if(moves.len() < limit)
        },
    )?;
    Ok(moves)
}

/// Counts the pending moves by scanning them.
pub fn n_moves(view: &dyn KvRead) -> Result<u64, Error> {
    let mut n = 0;
    view.scan(Table::Meta, meta::MOVE_PREFIX, None, &mut |_, _| {
        n += 1;
        ControlFlow::Continue(())
    })?;
    Ok(n)
}

/// Returns the pending move of a CID, if any.
pub fn move_of(view: &dyn KvRead, cid: &Cid) -> Result<Option<Move>, Error> {
    let key = move_key(cid);
    Ok(view
        .get(Table::Meta, &key)?
        .and_then(|row| parse_move(&key, row)))
}

/// Inserts or overwrites the move of a CID. Returns true if the CID had no pending move.
pub fn put_move(transaction: &mut dyn KvWrite, order: &Move) -> Result<bool, Error> {
    let from = order.from.to_bytes();
    let to = order.to.to_bytes();
    let length = [length_of(&from)];
    let max = order.max.map(i64::to_be_bytes);
    let max = max.as_ref().map_or(&[][..], |max| &max[..]);
    let row = [&order.n_peers.to_be_bytes()[..], &length, &from, &to, max].concat();

    let key = move_key(&order.cid);
    let is_new = !transaction.has(Table::Meta, &key)?;
    transaction.put(Table::Meta, &key, &row)?;
    Ok(is_new)
}

/// Deletes a move unless a different move of the same CID has replaced it. Returns whether it was
/// deleted.
pub fn remove_move(transaction: &mut dyn KvWrite, order: &Move) -> Result<bool, Error> {
    let is_current = move_of(transaction.as_read(), &order.cid)?.as_ref() == Some(order);
    if is_current {
        transaction.delete(Table::Meta, &move_key(&order.cid))?;
    }
    Ok(is_current)
}

/// Returns all placement directives (instructions that a peer is drained or in maintenance) in
/// their wire encoding.
pub fn directives(view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    view.scan(Table::Meta, meta::DIRECTIVE_PREFIX, None, &mut |_, row| {
        rows.push(row.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// Replaces all placement directives (instructions that a peer is drained or in maintenance) with
/// the given key-value pairs, and deletes drain records of the older format.
pub fn replace_directives(
    transaction: &mut dyn KvWrite,
    rows: &[(Vec<u8>, Vec<u8>)],
) -> Result<(), Error> {
    remove_prefixes(
        transaction,
        &[
            meta::DIRECTIVE_PREFIX,
            meta::DRAIN_PREFIX,
            meta::DRAIN_SURPLUS_PREFIX,
            meta::DRAIN_END_PREFIX,
        ],
    )?;

    for (key, row) in rows {
        transaction.put(Table::Meta, &[meta::DIRECTIVE_PREFIX, key].concat(), row)?;
    }
    Ok(())
}

/// Returns the encoded statements about the peers.
pub fn statements(view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    view.scan(Table::Meta, meta::STATEMENT_PREFIX, None, &mut |_, row| {
        rows.push(row.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// Inserts or overwrites the encoded statement about a peer.
pub fn put_statement(
    transaction: &mut dyn KvWrite,
    peer: &PeerId,
    row: &[u8],
) -> Result<(), Error> {
    let key = [meta::STATEMENT_PREFIX, &peer.to_bytes()].concat();
    transaction.put(Table::Meta, &key, row)
}

/// Deletes all move, drain and maintenance requests. The peer may join another cluster next, which
/// must not inherit them.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), Error> {
    remove_prefixes(
        transaction,
        &[
            meta::DIRECTIVE_PREFIX,
            meta::DRAIN_PREFIX,
            meta::MOVE_PREFIX,
            meta::STATEMENT_PREFIX,
            meta::DRAIN_SURPLUS_PREFIX,
            meta::DRAIN_END_PREFIX,
        ],
    )
}

fn remove_prefixes(transaction: &mut dyn KvWrite, prefixes: &[&[u8]]) -> Result<(), Error> {
    let mut keys = Vec::new();
    for prefix in prefixes {
        transaction.scan(Table::Meta, prefix, None, &mut |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
    }

    for key in &keys {
        transaction.delete(Table::Meta, key)?;
    }
    Ok(())
}

/// Returns the length of a peer id as one byte. Peer ids are about 40 bytes long.
fn length_of(id: &[u8]) -> u8 {
    u8::try_from(id.len()).unwrap_or(u8::MAX)
}

fn move_key(cid: &Cid) -> Vec<u8> {
    [meta::MOVE_PREFIX, &cid.to_bytes()].concat()
}

fn parse_drain(key: &[u8], row: &[u8]) -> Option<Drain> {
    let peer = PeerId::from_bytes(key.strip_prefix(meta::DRAIN_PREFIX)?).ok()?;
    let (since, to) = row.split_first_chunk::<8>()?;
    let to = if to.is_empty() {
        None
    } else {
        Some(PeerId::from_bytes(to).ok()?)
    };

    Some(Drain {
        peer,
        to,
        since: i64::from_be_bytes(*since),
    })
}

fn parse_move(key: &[u8], row: &[u8]) -> Option<Move> {
    let cid = Cid::try_from(key.strip_prefix(meta::MOVE_PREFIX)?).ok()?;
    let (n_peers, row) = row.split_first_chunk::<4>()?;
    let (length, ids) = row.split_first()?;
    let (from, to) = ids.split_at_checked(usize::from(*length))?;

    let (to, max) = match PeerId::from_bytes(to) {
        Ok(to) => (to, None),
        // The target peer id may be followed by a replication factor. Parsing both as one peer id
        // fails, which shows that the factor is present.
        Err(_) => {
            let (to, max) = to.split_last_chunk::<8>()?;
            (PeerId::from_bytes(to).ok()?, Some(i64::from_be_bytes(*max)))
        }
    };

    let from = PeerId::from_bytes(from).ok()?;
    let n_peers = u32::from_be_bytes(*n_peers);
    Some(Move {
        cid,
        from,
        to,
        n_peers,
        max,
    })
}

fn parse_end(key: &[u8], row: &[u8]) -> Option<DrainEnd> {
    let peer = PeerId::from_bytes(key.strip_prefix(meta::DRAIN_END_PREFIX)?).ok()?;
    let (at, mut ids) = row.split_first_chunk::<8>()?;

    let mut unaware = Vec::new();
    while let Some((length, rest)) = ids.split_first() {
        let (id, rest) = rest.split_at_checked(usize::from(*length))?;
        unaware.push(PeerId::from_bytes(id).ok()?);
        ids = rest;
    }

    Some(DrainEnd {
        peer,
        at: i64::from_be_bytes(*at),
        unaware,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mem, kv};

    fn cid(n: u8) -> Cid {
        Cid::new_v1(0x55, multihash::Multihash::wrap(0, &[n]).unwrap())
    }

    #[test]
    fn drain_rows_of_older_releases_are_read_and_cleaned() {
        let store = Mem::new();
        let peer = PeerId::random();
        let other = PeerId::random();
        let id = other.to_bytes();
        let time = (-5_i64).to_be_bytes();
        let rows = [
            (meta::DRAIN_PREFIX, [&time[..], &id].concat()),
            (
                meta::DRAIN_END_PREFIX,
                [&time[..], &[length_of(&id)], &id].concat(),
            ),
            (meta::DRAIN_SURPLUS_PREFIX, Vec::new()),
        ];
        for (prefix, row) in rows {
            let key = [prefix, &peer.to_bytes()].concat();
            kv::write(&store, |t| t.put(Table::Meta, &key, &row)).unwrap();
        }

        let drain = Drain {
            peer,
            to: Some(other),
            since: -5,
        };
        let end = DrainEnd {
            peer,
            at: -5,
            unaware: vec![other],
        };
        assert_eq!(kv::read(&store, drains).unwrap(), [drain]);
        assert_eq!(kv::read(&store, drain_ends).unwrap(), [end]);
        assert_eq!(kv::read(&store, surplus).unwrap(), [peer]);

        kv::write(&store, clean).unwrap();
        assert_eq!(kv::read(&store, drains).unwrap(), []);
    }

    #[test]
    fn moves_round_trip() {
        let store = Mem::new();
        let one = PeerId::random();
        let other = PeerId::random();
        let order = |n: u8, from, to| {
            let max = (n % 2 == 1).then(|| i64::from(n) - 2);
            Move {
                cid: cid(n),
                from,
                to,
                n_peers: 2,
                max,
            }
        };
        kv::write(&store, |t| {
            for n in 0..5 {
                assert!(put_move(t, &order(n, one, other))?);
            }
            assert!(!put_move(t, &order(3, other, one))?);
            Ok::<_, Error>(())
        })
        .unwrap();
        let read = |after: Option<&Cid>, limit| {
            kv::read(&store, |view| moves(view, after, limit)).unwrap()
        };
        assert_eq!(read(None, 2), [order(0, one, other), order(1, one, other)]);
        assert_eq!(
            read(Some(&cid(2)), 9),
            [order(3, other, one), order(4, one, other)]
        );
        kv::write(&store, |t| {
            // Removing an outdated move must not delete the move that replaced it.
            assert!(!remove_move(t, &order(3, one, other))?);
            assert!(remove_move(t, &order(3, other, one))?);
            Ok::<_, Error>(())
        })
        .unwrap();
        assert_eq!(kv::read(&store, n_moves).unwrap(), 4);
        kv::write(&store, clean).unwrap();
        assert!(read(None, 9).is_empty());
    }
}
