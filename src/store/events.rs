//! The log of events on disk: the latest ones, oldest first.
//!
//! A row holds events that came one after the other. Its key is the id of the last of them, its value the id of the event
//! before the first of them, and then a line for each.

use std::ops::ControlFlow;

use super::{Error, KvRead, KvWrite, Table};

/// Bytes of an id.
const ID: usize = size_of::<u64>();

/// Some events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Id of the event before the first one.
    pub after: u64,
    /// Id of the last one.
    pub last: u64,
    /// Their lines.
    pub lines: Vec<u8>,
}

/// What a log holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Extent {
    /// Id of the last event; 0 where there is none.
    pub last: u64,
    /// Bytes of all lines.
    pub n_bytes: u64,
}

/// What there is. Looks at every row.
pub fn extent(view: &dyn KvRead) -> Result<Extent, Error> {
    let mut extent = Extent::default();
    view.scan(Table::Events, b"", None, &mut |key, row| {
        extent.last = id(key).unwrap_or(extent.last);
        extent.n_bytes += row.len() as u64;
        ControlFlow::Continue(())
    })?;
    Ok(extent)
}

/// The first chunk with an event after an id.
pub fn next(view: &dyn KvRead, after: u64) -> Result<Option<Chunk>, Error> {
    let mut found = None;
    view.scan(Table::Events, b"", Some(&after.to_be_bytes()), &mut |key, row| {
        found = Some(parse(key, row));
        ControlFlow::Break(())
    })?;
    found.transpose()
}

/// Adds events that are later than all others, and removes the oldest ones while there are more than `max_bytes`. Returns
/// how many bytes there are then.
pub fn append(t: &mut dyn KvWrite, chunk: &Chunk, n_bytes: u64, max_bytes: u64) -> Result<u64, Error> {
    let row = [&chunk.after.to_be_bytes(), &chunk.lines[..]].concat();
    t.put(Table::Events, &chunk.last.to_be_bytes(), &row)?;
    let mut n_bytes = n_bytes + row.len() as u64;
    let mut old = Vec::new();
    t.scan(Table::Events, b"", None, &mut |key, row| {
        if n_bytes <= max_bytes {
            return ControlFlow::Break(());
        }
        n_bytes = n_bytes.saturating_sub(row.len() as u64);
        old.push(key.to_vec());
        ControlFlow::Continue(())
    })?;
    old.iter().try_for_each(|key| t.delete(Table::Events, key).map(drop))?;
    Ok(n_bytes)
}

fn id(key: &[u8]) -> Option<u64> {
    key.try_into().ok().map(u64::from_be_bytes)
}

fn parse(key: &[u8], row: &[u8]) -> Result<Chunk, Error> {
    let damaged = || Error::Damaged { table: Table::Events.name(), message: "it is cut short".into() };
    let (after, lines) = row.split_first_chunk::<ID>().ok_or_else(damaged)?;
    let last = id(key).ok_or_else(damaged)?;
    Ok(Chunk { after: u64::from_be_bytes(*after), last, lines: lines.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;
    use crate::kv::{read, write};

    fn chunk(after: u64, last: u64) -> Chunk {
        Chunk { after, last, lines: vec![b'x'; 92] }
    }

    #[test]
    fn the_oldest_events_make_room_for_new_ones() {
        let kv = Mem::new();
        let mut n_bytes = 0;
        for n in 0..5 {
            let added = chunk(n * 10, n * 10 + 10);
            n_bytes = write(&kv, |t| append(t, &added, n_bytes, 300)).unwrap();
        }
        assert_eq!(read(&kv, extent).unwrap(), Extent { last: 50, n_bytes: 300 });
        assert_eq!(n_bytes, 300);
        let next = |after| read(&kv, |view| next(view, after)).unwrap();
        assert_eq!(
            (next(0), next(25), next(30)),
            (Some(chunk(20, 30)), Some(chunk(20, 30)), Some(chunk(30, 40)))
        );
        assert_eq!(next(50), None);
    }

    #[test]
    fn a_row_that_is_cut_short_is_damaged() {
        let kv = Mem::new();
        write(&kv, |t| t.put(Table::Events, &7_u64.to_be_bytes(), b"short")).unwrap();
        assert!(read(&kv, |view| next(view, 0)).is_err());
    }
}
