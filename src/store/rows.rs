//! Maps keys of any length, and prefix scans, onto LMDB's keys of at most 511 bytes.

use std::borrow::Cow;
use std::ops::{Bound, ControlFlow};

use sha2::{Digest, Sha256};

use super::{Error, KvRead, Table, Visit};

/// The maximum key length that LMDB accepts.
const MAX_KEY_BYTES: usize = 511;

/// Number of leading bytes of a long key that are kept before its hash, so that prefix scans still
/// find the key.
const LONG_KEY_PREFIX_BYTES: usize = MAX_KEY_BYTES - 32;

/// A range of stored keys. The lower bound must be less than the upper bound.
pub(super) type Range<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

/// The order in which rows are visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// Raw access to rows, sorted by stored key. Every implementation gets [`KvRead`] through a blanket
/// impl.
pub(super) trait Rows {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error>;

    fn visit(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error>;

    fn count(&self, table: Table) -> Result<u64, Error>;
}

impl<T: Rows> KvRead for T {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        let stored = stored_key(key);
        match self.row(table, &stored)? {
            Some(row) if is_long(&stored) => Ok(Some(split_long(table, row)?.1)),
            row => Ok(row),
        }
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let first = stored_prefix(prefix);
        let after = after.map(stored_key);
        let from = match after.as_deref() {
            // LMDB has no empty keys, and rejects a seek to one.
            Some(after) if after >= first && !after.is_empty() => Bound::Excluded(after),
            _ if first.is_empty() => Bound::Unbounded,
            _ => Bound::Included(first),
        };

        let range = (from, Bound::Unbounded);
        visit_prefixed(self, table, prefix, range, Order::Ascending, visit)
    }

    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let end = end_of(stored_prefix(prefix));
        let before = before.map(stored_key);
        let until = match end.as_deref().into_iter().chain(before.as_deref()).min() {
            Some([]) => return Ok(()),
            until => until.map_or(Bound::Unbounded, Bound::Excluded),
        };

        let range = (Bound::Unbounded, until);
        visit_prefixed(self, table, prefix, range, Order::Descending, visit)
    }

    fn len(&self, table: Table) -> Result<u64, Error> {
        self.count(table)
    }
}

/// Visits the rows in a range whose keys start with `prefix`. Long keys, which are stored hashed,
/// are passed in full.
fn visit_prefixed(
    rows: &impl Rows,
    table: Table,
    prefix: &[u8],
    range: Range<'_>,
    order: Order,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    let mut outcome = Ok(());
    rows.visit(table, range, order, &mut |stored, row| {
        if !stored.starts_with(stored_prefix(prefix)) {
            return ControlFlow::Break(());
        }

        let full = if is_long(stored) {
            split_long(table, row)
        } else {
            Ok((stored, row))
        };
        match full {
            Ok((key, value)) if key.starts_with(prefix) => visit(key, value),
            Ok(_) => ControlFlow::Continue(()),
            Err(cause) => {
                outcome = Err(cause);
                ControlFlow::Break(())
            }
        }
    })?;
    outcome
}

/// Returns the stored form of a key. A key of 511 bytes or more is truncated and ends with its
/// SHA-256 hash, giving exactly 511 bytes. The full key is then kept in the value ([`stored_row`]).
pub(super) fn stored_key(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() < MAX_KEY_BYTES {
        return Cow::Borrowed(key);
    }
    Cow::Owned([&key[..LONG_KEY_PREFIX_BYTES], &Sha256::digest(key)].concat())
}

/// Returns the stored form of a value. For a long key, the key's length and the full key precede
/// the value.
pub(super) fn stored_row<'v>(key: &[u8], value: &'v [u8]) -> Cow<'v, [u8]> {
    if key.len() < MAX_KEY_BYTES {
        return Cow::Borrowed(value);
    }

    let key_len = u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes();
    Cow::Owned([&key_len, key, value].concat())
}

/// Whether a stored key is the truncated and hashed form of a long key.
fn is_long(stored: &[u8]) -> bool {
    stored.len() == MAX_KEY_BYTES
}

/// Returns the part of a scan prefix that is preserved in all stored keys, including hashed ones.
fn stored_prefix(prefix: &[u8]) -> &[u8] {
    &prefix[..prefix.len().min(LONG_KEY_PREFIX_BYTES)]
}

/// Splits the stored value of a long key into the full key and the actual value.
fn split_long(table: Table, row: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let damaged = || Error::Damaged {
        table: table.name(),
        message: "the row of a long key is cut short".into(),
    };
    let (length, rest) = row.split_first_chunk::<4>().ok_or_else(damaged)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| damaged())?;
    rest.split_at_checked(length).ok_or_else(damaged)
}

/// Returns the smallest key that is greater than all keys with this prefix, or `None` if there is
/// no such key.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let length = prefix.iter().rposition(|byte| *byte < u8::MAX)? + 1;
    let mut end = prefix[..length].to_vec();
    end[length - 1] += 1;
    Some(end)
}
