//! Whether a replica knows the pinset. An empty database is no evidence of an empty pinset.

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

/// Records that this database replaces a lost one. Unlike the other marks, this applies to Raft too.
pub fn record_loss(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.put(Table::Meta, meta::DATABASE_LOST, b"")
}

/// Returns whether the pins of a lost database may still be missing.
pub fn has_loss(view: &dyn KvRead) -> Result<bool, Error> {
    view.has(Table::Meta, meta::DATABASE_LOST)
}

/// Undoes [`record_loss`].
pub fn forget_loss(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.delete(Table::Meta, meta::DATABASE_LOST).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;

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
