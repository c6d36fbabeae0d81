//! Orphan candidates: pins that an import or a cleanup removed from the pinset, and that the IPFS
//! daemon may still hold.
//!
//! These rows distinguish pins that the cluster left behind from pins that other programs created
//! on the same daemon.

use super::{Error, Kv, KvRead, KvWrite, Reads, Table, kv, meta};

/// Number of rows per transaction when possible leftover pins are copied to a new database.
const ROWS_PER_PAGE: usize = 8192;

/// Records the pins that the IPFS daemon may still hold after the database is replaced by `next`.
/// Copies all pins of `pinset` and all earlier records of `old`, except for pins that `next` also
/// contains.
pub fn carry_over(
    old: &dyn Reads,
    pinset: &dyn Reads,
    next: &(impl Kv + ?Sized),
) -> Result<(), Error> {
    for (source, table) in [(old, Table::Former), (pinset, Table::Values)] {
        let mut after = None::<Vec<u8>>;
        loop {
            let mut rows = read_page(source, table, b"", after.as_deref())?;
            let Some((last, _)) = rows.last() else { break };
            after = Some(last.clone());

            kv::read(next, |view| remove_pinned(view, &mut rows))?;
            if !rows.is_empty() {
                kv::write(next, |transaction| put_all(transaction, &rows))?;
            }
        }
    }
    carry_over_lower_pins(old, next)
}

/// Copies the record of the pins that this peer has made in a lower Go cluster, without which it
/// could not remove them.
fn carry_over_lower_pins(old: &dyn Reads, next: &(impl Kv + ?Sized)) -> Result<(), Error> {
    let mut after = None::<Vec<u8>>;
    loop {
        let rows = read_page(old, Table::Meta, meta::LOWER_PIN_PREFIX, after.as_deref())?;
        let Some((last, _)) = rows.last() else {
            return Ok(());
        };
        after = Some(last.clone());

        kv::write(next, |transaction| {
            rows.iter()
                .try_for_each(|(key, value)| transaction.put(Table::Meta, key, value))
        })?;
    }
}

/// A pinset key and its encoded pin.
type Row = (Vec<u8>, Vec<u8>);

/// Reads the next rows of a table in a snapshot of their own.
fn read_page(
    source: &dyn Reads,
    table: Table,
    prefix: &[u8],
    after: Option<&[u8]>,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    kv::read(source, |view| {
        view.scan(table, prefix, after, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            kv::continue_if(rows.len() < ROWS_PER_PAGE)
        })
    })?;
    Ok(rows)
}

/// Removes the rows whose keys are in the pinset of `view`.
fn remove_pinned(view: &dyn KvRead, rows: &mut Vec<Row>) -> Result<(), Error> {
    let mut result = Ok(());
    rows.retain(|(key, _)| match view.has(Table::Values, key) {
        Ok(exists) => !exists,
        Err(cause) => {
            result = Err(cause);
            false
        }
    });
    result
}

fn put_all(transaction: &mut dyn KvWrite, rows: &[Row]) -> Result<(), Error> {
    for (key, value) in rows {
        transaction.put(Table::Former, key, value)?;
    }
    Ok(())
}

/// Returns an encoded pin that was dropped when the database was replaced, and that the IPFS daemon
/// may still hold.
pub fn get<'a>(view: &'a dyn KvRead, key: &[u8]) -> Result<Option<&'a [u8]>, Error> {
    view.get(Table::Former, key)
}

/// Deletes the record of a pin that was dropped from the pinset, once the IPFS daemon no longer
/// holds it.
pub fn remove(t: &mut dyn KvWrite, key: &[u8]) -> Result<(), Error> {
    t.delete(Table::Former, key).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;

    #[test]
    fn dropped_pins_are_carried_across_successive_replacements() {
        let databases: Vec<Mem> = (0..3).map(|_| Mem::new()).collect();
        let put = |db: &Mem, keys: &[&[u8]]| {
            kv::write(db, |t| {
                keys.iter()
                    .try_for_each(|key| t.put(Table::Values, key, b"pin"))
            })
            .unwrap();
        };
        put(&databases[0], &[b"/A", b"/B"]);
        put(&databases[1], &[b"/B", b"/C"]);
        carry_over(&databases[0], &databases[0], &databases[1]).unwrap();
        carry_over(&databases[1], &databases[1], &databases[2]).unwrap();
        let former = |db: &Mem| {
            let has = |key: &[u8]| {
                kv::read(db, |view| Ok::<_, Error>(get(view, key)?.is_some())).unwrap()
            };
            [has(b"/A"), has(b"/B"), has(b"/C")]
        };
        assert_eq!(former(&databases[1]), [true, false, false]);
        assert_eq!(former(&databases[2]), [true, true, true]);
        kv::write(&databases[2], |t| remove(t, b"/A")).unwrap();
        assert_eq!(former(&databases[2]), [false, true, true]);
    }

    #[test]
    fn record_of_the_pins_in_a_lower_cluster_is_carried_over() {
        let (old, next) = (Mem::new(), Mem::new());
        let row = [meta::LOWER_PIN_PREFIX, b"cid"].concat();
        kv::write(&old, |t| t.put(Table::Meta, &row, b"")).unwrap();

        carry_over(&old, &old, &next).unwrap();
        assert!(kv::read(&next, |view| view.has(Table::Meta, &row)).unwrap());
    }
}
