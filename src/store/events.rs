//! The persistent event log, which keeps the most recent events in order.
//!
//! Each row holds a chunk of consecutive events. The key is the id of the chunk's last event. The
//! value is the id of the event that precedes the chunk, followed by one line per event.

use std::ops::ControlFlow;

use super::{Error, KvRead, KvWrite, Table};

/// Size of an event id in bytes.
const ID_BYTES: usize = size_of::<u64>();

/// Consecutive events that are stored in one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The id of the event that precedes the chunk.
    pub after: u64,
    /// The id of the last event that is stored in this row.
    pub last: u64,
    /// The encoded events, one per line.
    pub lines: Vec<u8>,
}

/// The latest id and the total size of the event log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Extent {
    /// The id of the latest event; 0 if the log is empty.
    pub last: u64,
    /// Total size of the event log's rows in bytes.
    pub n_bytes: u64,
}

/// Computes the latest id and the size of the event log by scanning all its rows.
pub fn extent(view: &dyn KvRead) -> Result<Extent, Error> {
    let mut extent = Extent::default();
    view.scan(Table::Events, b"", None, &mut |key, row| {
        extent.last = id(key).unwrap_or(extent.last);
        extent.n_bytes += row.len() as u64;
        ControlFlow::Continue(())
    })?;
    Ok(extent)
}

/// Returns the first chunk that has an event with an id greater than `after`.
pub fn next(view: &dyn KvRead, after: u64) -> Result<Option<Chunk>, Error> {
    let mut found = None;
    let after = after.to_be_bytes();
    view.scan(Table::Events, b"", Some(&after), &mut |key, row| {
        found = Some(parse(key, row));
        ControlFlow::Break(())
    })?;
    found.transpose()
}

/// Appends a chunk of new events, then deletes the oldest chunks while the log exceeds `max_bytes`.
/// Takes the log's size before the call as `n_bytes`, and returns its new size.
pub fn append(
    t: &mut dyn KvWrite,
    chunk: &Chunk,
    n_bytes: u64,
    max_bytes: u64,
) -> Result<u64, Error> {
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

    for key in &old {
        t.delete(Table::Events, key)?;
    }
    Ok(n_bytes)
}

fn id(key: &[u8]) -> Option<u64> {
    key.try_into().ok().map(u64::from_be_bytes)
}

fn parse(key: &[u8], row: &[u8]) -> Result<Chunk, Error> {
    let damaged = || Error::Damaged {
        table: Table::Events.name(),
        message: "it is cut short".into(),
    };
    let (after, lines) = row.split_first_chunk::<ID_BYTES>().ok_or_else(damaged)?;
    let last = id(key).ok_or_else(damaged)?;

    Ok(Chunk {
        after: u64::from_be_bytes(*after),
        last,
        lines: lines.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;
    use crate::kv::{read, write};

    fn chunk(after: u64, last: u64) -> Chunk {
        Chunk {
            after,
            last,
            lines: vec![b'x'; 92],
        }
    }

    #[test]
    fn oldest_events_are_evicted_at_the_size_limit() {
        let kv = Mem::new();
        let mut n_bytes = 0;
        for n in 0..5 {
            let added = chunk(n * 10, n * 10 + 10);
            n_bytes = write(&kv, |t| append(t, &added, n_bytes, 300)).unwrap();
        }
        assert_eq!(
            read(&kv, extent).unwrap(),
            Extent {
                last: 50,
                n_bytes: 300
            }
        );
        assert_eq!(n_bytes, 300);
        let next = |after| read(&kv, |view| next(view, after)).unwrap();
        assert_eq!(
            (next(0), next(25), next(30)),
            (
                Some(chunk(20, 30)),
                Some(chunk(20, 30)),
                Some(chunk(30, 40))
            )
        );
        assert_eq!(next(50), None);
    }

    #[test]
    fn truncated_event_row_is_an_error() {
        let kv = Mem::new();
        write(&kv, |t| {
            t.put(Table::Events, &7_u64.to_be_bytes(), b"short")
        })
        .unwrap();
        assert!(read(&kv, |view| next(view, 0)).is_err());
    }
}
