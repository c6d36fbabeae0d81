//! The tracker's transactional outbox: pinset changes that are not yet applied to the local IPFS
//! daemon.
//!
//! The consensus adds a row in the transaction that changes a pin, so the tracker finds the change
//! even after a crash. The current pinset determines whether to pin or to unpin. The row is deleted
//! once the daemon has confirmed.
//!
//! The key is the pinset key. The value is the number of the transaction that added the row,
//! optionally followed by a [`Failure`].

use std::ops::ControlFlow;

use super::{Error, Kv, KvRead, KvWrite, Reads, Table, kv};

/// Size in bytes of each integer field of an outbox row.
const INTEGER_BYTES: usize = size_of::<u64>();

/// Number of outbox rows written per transaction. LMDB keeps uncommitted writes in memory.
const KEYS_PER_WRITE: usize = 10_000;

/// A pinset change that has yet to be applied to the local IPFS daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The number of the transaction that changed the pin, or 0 if this entry exists only because
    /// the IPFS daemon lost the pin.
    pub noted_by: u64,
    /// The retry state, if an attempt has failed.
    pub failure: Option<Failure>,
}

/// The retry state of a pin or unpin operation that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The type of the operation, as a code that the tracker defines.
    pub kind: u8,
    /// The cause of the last failure, as a code that the tracker defines.
    pub cause: u8,
    /// Whether the daemon holds the pin without all of its blocks.
    pub is_damaged: bool,
    /// Number of attempts so far to apply the change to the IPFS daemon.
    pub n_attempts: u64,
    /// Number of consecutive recent failures that are attributed to the pin itself.
    pub n_failures: u64,
    /// When the first of the failures happened, in Unix nanoseconds.
    pub since: i64,
    /// When the last failure happened, in Unix nanoseconds.
    pub failed_at: i64,
    /// When to retry, in Unix nanoseconds; 0 means only on request.
    pub next_at: i64,
    /// The error message of the last failure.
    pub reason: String,
}

/// Adds a changed pinset key to the outbox, resetting any retry state that the key had.
pub fn enqueue(t: &mut dyn KvWrite, key: &[u8]) -> Result<(), Error> {
    t.put(Table::Pending, key, &t.number().to_be_bytes())
}

/// Returns the outbox entry of a pinset key, if any.
pub fn get(view: &dyn KvRead, key: &[u8]) -> Result<Option<Row>, Error> {
    view.get(Table::Pending, key)?.map(decode).transpose()
}

/// Deletes a pin's outbox entry once the IPFS daemon has applied the change of transaction
/// `noted_by`. The entry stays if a later transaction has changed the pin again.
pub fn ack(t: &mut dyn KvWrite, key: &[u8], noted_by: u64) -> Result<(), Error> {
    if get(t.as_read(), key)?.is_some_and(|row| row.noted_by == noted_by) {
        t.delete(Table::Pending, key)?;
    }
    Ok(())
}

/// Stores an outbox entry with its retry state, unless a newer change of the pin has replaced the
/// entry.
pub fn update(t: &mut dyn KvWrite, key: &[u8], row: &Row) -> Result<(), Error> {
    if get(t.as_read(), key)?.is_none_or(|found| found.noted_by == row.noted_by) {
        t.put(Table::Pending, key, &encode(row))?;
    }
    Ok(())
}

/// Returns the outbox keys that are no longer in the pinset, which the IPFS daemon still has to
/// unpin.
pub fn unpins(kv: &(impl Reads + ?Sized)) -> Result<Vec<Vec<u8>>, Error> {
    let mut keys = Vec::new();
    let mut failure = None;
    kv::read(kv, |view| {
        view.scan(Table::Pending, b"", None, &mut |key, _| {
            match view.has(Table::Values, key) {
                Ok(true) => {}
                Ok(false) => keys.push(key.to_vec()),
                Err(cause) => {
                    failure = Some(cause);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })
    })?;

    failure.map_or(Ok(keys), Err)
}

/// Adds the pending unpins of a replaced database to the outbox of the new database.
pub fn enqueue_unpins(kv: &(impl Kv + ?Sized), keys: &[Vec<u8>]) -> Result<(), Error> {
    for keys in keys.chunks(KEYS_PER_WRITE) {
        kv::write(kv, |t| keys.iter().try_for_each(|key| enqueue(t, key)))?;
    }
    Ok(())
}

fn encode(row: &Row) -> Vec<u8> {
    let mut bytes = row.noted_by.to_be_bytes().to_vec();
    if let Some(failure) = &row.failure {
        bytes.extend([failure.kind, failure.cause, u8::from(failure.is_damaged)]);
        bytes.extend(failure.n_attempts.to_be_bytes());
        bytes.extend(failure.n_failures.to_be_bytes());
        bytes.extend(failure.since.to_be_bytes());
        bytes.extend(failure.failed_at.to_be_bytes());
        bytes.extend(failure.next_at.to_be_bytes());
        bytes.extend(failure.reason.as_bytes());
    }
    bytes
}

/// Decodes the value of an outbox row.
pub fn decode(bytes: &[u8]) -> Result<Row, Error> {
    let damaged = || Error::Damaged {
        table: Table::Pending.name(),
        message: "it is cut short".into(),
    };

    let (noted_by, rest) = bytes
        .split_first_chunk::<INTEGER_BYTES>()
        .ok_or_else(damaged)?;
    let noted_by = u64::from_be_bytes(*noted_by);
    if rest.is_empty() {
        return Ok(Row {
            noted_by,
            failure: None,
        });
    }

    let ([kind, cause, is_damaged], rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (numbers, reason) = rest
        .split_at_checked(5 * INTEGER_BYTES)
        .ok_or_else(damaged)?;
    let (numbers, _) = numbers.as_chunks::<INTEGER_BYTES>();
    let [n_attempts, n_failures, since, failed_at, next_at] = numbers else {
        return Err(damaged());
    };

    let failure = Failure {
        kind: *kind,
        cause: *cause,
        is_damaged: *is_damaged != 0,
        n_attempts: u64::from_be_bytes(*n_attempts),
        n_failures: u64::from_be_bytes(*n_failures),
        since: i64::from_be_bytes(*since),
        failed_at: i64::from_be_bytes(*failed_at),
        next_at: i64::from_be_bytes(*next_at),
        reason: String::from_utf8_lossy(reason).into_owned(),
    };

    Ok(Row {
        noted_by,
        failure: Some(failure),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mem;
    use crate::kv::{read, write};

    fn row(kv: &Mem) -> Option<Row> {
        read(kv, |view| get(view, b"/K")).unwrap()
    }

    fn failure(reason: &str) -> Failure {
        let n_attempts = 3;
        let n_failures = 2;
        let since = 5;
        let failed_at = 6;
        let next_at = -7;
        Failure {
            kind: 1,
            cause: 2,
            is_damaged: true,
            n_attempts,
            n_failures,
            since,
            failed_at,
            next_at,
            reason: reason.into(),
        }
    }

    #[test]
    fn stale_ack_keeps_a_newer_entry() {
        let kv = Mem::new();
        write(&kv, |t| enqueue(t, b"/K")).unwrap();
        let first = row(&kv).unwrap();
        let failure = failure("no");
        let failed = Row {
            failure: Some(failure),
            ..first.clone()
        };
        write(&kv, |t| update(t, b"/K", &failed)).unwrap();
        assert_eq!(row(&kv), Some(failed.clone()));

        write(&kv, |t| enqueue(t, b"/K")).unwrap();
        let second = row(&kv).unwrap();
        assert!(second.noted_by > first.noted_by && second.failure.is_none());
        write(&kv, |t| ack(t, b"/K", first.noted_by)).unwrap();
        write(&kv, |t| update(t, b"/K", &failed)).unwrap();
        assert_eq!(row(&kv), Some(second.clone()));
        write(&kv, |t| ack(t, b"/K", second.noted_by)).unwrap();
        assert_eq!(row(&kv), None);
    }

    #[test]
    fn pending_unpins_are_entries_absent_from_the_pinset() {
        let kv = Mem::new();
        write(&kv, |t| {
            t.put(Table::Values, b"/PINNED", b"")?;
            [&b"/GONE"[..], b"/PINNED", b"/TOO"]
                .into_iter()
                .try_for_each(|key| enqueue(t, key))
        })
        .unwrap();
        let left = unpins(&kv).unwrap();
        assert_eq!(left, [&b"/GONE"[..], b"/TOO"]);
        let next = Mem::new();
        enqueue_unpins(&next, &left).unwrap();
        assert_eq!(unpins(&next).unwrap(), left);
    }

    #[test]
    fn truncated_outbox_row_is_an_error() {
        let encoded = encode(&Row {
            noted_by: 9,
            failure: Some(failure("")),
        });
        for length in 0..encoded.len() {
            assert_eq!(
                decode(&encoded[..length]).is_ok(),
                length == INTEGER_BYTES,
                "{length}"
            );
        }
        assert!(decode(&encoded).is_ok());
    }
}
