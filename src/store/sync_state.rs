//! Whether a replica knows the pinset. An empty database is no evidence of an empty pinset.

use std::collections::BTreeSet;

use cluster_types::PeerId;
use cluster_types::go::time::Time;

use super::{Error, Kv, KvRead, KvWrite, Table, kv, meta};

/// Marks an empty replica as never synchronised, unless it has a mark. Call this before the replica
/// can merge anything. Performs blocking I/O.
pub fn init(kv: &(impl Kv + ?Sized)) -> Result<(), Error> {
    if kv::read(kv, is_unused)? {
        kv::write(kv, |t| set(t, false))
    } else {
        Ok(())
    }
}

fn is_unused(view: &dyn KvRead) -> Result<bool, Error> {
    Ok(!view.has(Table::Meta, meta::CRDT_SYNCED)? && view.len(Table::Heads)? == 0)
}

/// Returns whether a replica does not know the pinset, even if [`init`] has not been called.
pub fn is_unused_or_waiting(view: &dyn KvRead) -> Result<bool, Error> {
    Ok(is_unused(view)? || !is_synced(view)?)
}

/// Returns whether the replica knows the pinset. One that an earlier release has filled has no
/// mark, and does.
pub fn is_synced(view: &dyn KvRead) -> Result<bool, Error> {
    Ok(waiting_since(view)?.is_none())
}

/// Returns when a replica that does not know the pinset was created, in Unix seconds.
pub fn waiting_since(view: &dyn KvRead) -> Result<Option<i64>, Error> {
    let since = view
        .get(Table::Meta, meta::CRDT_SYNCED)?
        .and_then(|row| row.strip_prefix(&[0]));
    Ok(since.map(|since| since.try_into().map_or(0, i64::from_be_bytes)))
}

/// Records whether the replica knows the pinset.
pub fn set(t: &mut dyn KvWrite, is_synced: bool) -> Result<(), Error> {
    let row = if is_synced {
        vec![1]
    } else {
        [&[0][..], &Time::now().unix().to_be_bytes()].concat()
    };
    t.put(Table::Meta, meta::CRDT_SYNCED, &row)
}

/// Records that this database replaces a lost one, or has lost its write-ahead log. Unlike the
/// other marks, this applies to Raft too.
pub fn record_loss(t: &mut dyn KvWrite) -> Result<(), Error> {
    if has_loss(t.as_read())? {
        return Ok(());
    }
    t.delete(Table::Meta, meta::DATABASE_LOST_AT)?;
    t.put(Table::Meta, meta::DATABASE_LOST, b"")
}

/// Returns the peers that were known before the loss, or none if there is no loss. The first call
/// after a loss stores `known` as those peers. Performs blocking I/O.
pub fn peers_before_loss(
    kv: &(impl Kv + ?Sized),
    known: &BTreeSet<PeerId>,
) -> Result<BTreeSet<PeerId>, Error> {
    if !kv::read(kv, has_loss)? {
        return Ok(BTreeSet::new());
    }

    kv::write(kv, |t| {
        let row = t.get(Table::Meta, meta::DATABASE_LOST)?.unwrap_or_default();
        if !row.is_empty() {
            let line = String::from_utf8_lossy(row);
            let ids = line.split_whitespace();
            return Ok(ids.filter_map(|id| id.parse().ok()).collect());
        }

        put_loss(t, known)?;
        Ok(known.clone())
    })
}

/// Records a loss, and the peers that can supply its pins.
pub fn put_loss(t: &mut dyn KvWrite, suppliers: &BTreeSet<PeerId>) -> Result<(), Error> {
    let ids: Vec<String> = suppliers.iter().map(ToString::to_string).collect();
    let line = ids.join(" ") + "\n";
    t.put(Table::Meta, meta::DATABASE_LOST, line.as_bytes())
}

/// Returns whether the pins of a lost database may still be missing.
pub fn has_loss(view: &dyn KvRead) -> Result<bool, Error> {
    view.has(Table::Meta, meta::DATABASE_LOST)
}

/// Returns when the loss was noticed, in Unix seconds. That is now if no time is stored yet.
pub fn date_loss(t: &mut dyn KvWrite) -> Result<i64, Error> {
    let row = t.get(Table::Meta, meta::DATABASE_LOST_AT)?;
    if let Some(Ok(bytes)) = row.map(<[u8; 8]>::try_from) {
        return Ok(i64::from_be_bytes(bytes));
    }

    let now = Time::now().unix();
    t.put(Table::Meta, meta::DATABASE_LOST_AT, &now.to_be_bytes())?;
    Ok(now)
}

/// Undoes [`record_loss`].
pub fn forget_loss(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.delete(Table::Meta, meta::WAL_LOST)?;
    t.delete(Table::Meta, meta::DATABASE_LOST_AT)?;
    t.delete(Table::Meta, meta::DATABASE_LOST).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;

    #[test]
    fn peers_before_a_loss_stay_the_same_until_it_is_forgotten() {
        let db = Mem::new();
        for n_known in 0..3 {
            let known: BTreeSet<PeerId> = (0..n_known).map(|_| PeerId::random()).collect();
            let later = BTreeSet::from([PeerId::random()]);
            assert!(peers_before_loss(&db, &later).unwrap().is_empty());

            for at_start in [&known, &later] {
                kv::write(&db, record_loss).unwrap();
                assert_eq!(peers_before_loss(&db, at_start).unwrap(), known);
            }
            kv::write(&db, forget_loss).unwrap();
        }
    }

    #[test]
    fn only_an_empty_replica_starts_unsynchronised_and_merging_does_not_change_that() {
        let add_head = |db: &Mem| kv::write(db, |t| t.put(Table::Heads, b"head", b"")).unwrap();
        let (new, filled) = (Mem::new(), Mem::new());
        init(&new).unwrap();
        for db in [&new, &filled] {
            add_head(db);
            init(db).unwrap();
        }
        assert!(!kv::read(&new, is_synced).unwrap() && kv::read(&filled, is_synced).unwrap());
    }
}
