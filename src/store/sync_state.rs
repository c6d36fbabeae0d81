//! Whether a CRDT replica knows the pinset. An empty database is no evidence of an empty pinset.

use super::{Error, Kv, KvRead, KvWrite, Table, kv, meta};

/// Marks an empty replica as never synchronised, unless it has a mark. Call this before the replica can merge anything.
/// Performs blocking I/O.
pub fn init(kv: &(impl Kv + ?Sized)) -> Result<(), Error> {
    let is_new = kv::read(kv, |view| {
        Ok::<_, Error>(!view.has(Table::Meta, meta::CRDT_SYNCED)? && view.len(Table::Heads)? == 0)
    })?;
    if is_new { kv::write(kv, |t| set(t, false)) } else { Ok(()) }
}

/// Returns whether the replica knows the pinset. One that an earlier release has filled has no mark, and does.
pub fn is_synced(view: &dyn KvRead) -> Result<bool, Error> {
    Ok(view.get(Table::Meta, meta::CRDT_SYNCED)? != Some(&[0]))
}

/// Records whether the replica knows the pinset.
pub fn set(t: &mut dyn KvWrite, is_synced: bool) -> Result<(), Error> {
    t.put(Table::Meta, meta::CRDT_SYNCED, &[is_synced.into()])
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
