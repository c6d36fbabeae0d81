//! Rows as they are stored, and how keys of any length and scans by prefix are mapped to them.

use std::borrow::Cow;
use std::ops::{Bound, ControlFlow};

use sha2::{Digest, Sha256};

use super::{Error, KvRead, Table, Visit};

/// Longest key LMDB takes.
const MAX_KEY_BYTES: usize = 511;

/// What is left of a long key before its hash, so that scans by prefix still find it.
const LONG_KEY_PREFIX_BYTES: usize = MAX_KEY_BYTES - 32;

/// Stored keys from one to another; the first is less than the second.
pub(super) type Range<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

/// The order in which rows are visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// Tables of rows that are sorted by their stored keys. Whatever has them is a [`KvRead`].
pub(super) trait Rows {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error>;

    fn visit(&self, table: Table, range: Range<'_>, order: Order, visit: &mut Visit<'_>)
    -> Result<(), Error>;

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
        let (first, after) = (stored_prefix(prefix), after.map(stored_key));
        let from = match after.as_deref() {
            // LMDB has no empty keys, and will not look for one
            Some(after) if after >= first && !after.is_empty() => Bound::Excluded(after),
            _ if first.is_empty() => Bound::Unbounded,
            _ => Bound::Included(first),
        };
        visit_prefixed(self, table, prefix, (from, Bound::Unbounded), Order::Ascending, visit)
    }

    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let (end, before) = (end_of(stored_prefix(prefix)), before.map(stored_key));
        let until = match end.as_deref().into_iter().chain(before.as_deref()).min() {
            Some([]) => return Ok(()),
            until => until.map_or(Bound::Unbounded, Bound::Excluded),
        };
        visit_prefixed(self, table, prefix, (Bound::Unbounded, until), Order::Descending, visit)
    }

    fn len(&self, table: Table) -> Result<u64, Error> {
        self.count(table)
    }
}

/// Visits the rows of a range, with their whole keys, up to the first one that cannot have the prefix.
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
        match if is_long(stored) { split_long(table, row) } else { Ok((stored, row)) } {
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

/// The key as it is stored. LMDB takes up to 511 bytes: a longer key is cut and gets a hash of the whole as its
/// end, so stored keys of exactly 511 bytes are those, and their rows begin with the whole key ([`stored_row`]).
pub(super) fn stored_key(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() < MAX_KEY_BYTES {
        return Cow::Borrowed(key);
    }
    Cow::Owned([&key[..LONG_KEY_PREFIX_BYTES], &Sha256::digest(key)].concat())
}

/// The value as it is stored. That of a long key stands behind the key's length and the key.
pub(super) fn stored_row<'v>(key: &[u8], value: &'v [u8]) -> Cow<'v, [u8]> {
    if key.len() < MAX_KEY_BYTES {
        return Cow::Borrowed(value);
    }
    Cow::Owned([&u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes(), key, value].concat())
}

/// Whether a stored key stands for a long one.
fn is_long(stored: &[u8]) -> bool {
    stored.len() == MAX_KEY_BYTES
}

/// The part of a prefix that stored keys are sure to begin with.
fn stored_prefix(prefix: &[u8]) -> &[u8] {
    &prefix[..prefix.len().min(LONG_KEY_PREFIX_BYTES)]
}

/// Key and value in the row of a long key.
fn split_long(table: Table, row: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let damaged =
        || Error::Damaged { table: table.name(), message: "the row of a long key is cut short".into() };
    let (length, rest) = row.split_first_chunk::<4>().ok_or_else(damaged)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| damaged())?;
    rest.split_at_checked(length).ok_or_else(damaged)
}

/// The first key behind all that begin with a prefix; `None` where there is none.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let length = prefix.iter().rposition(|byte| *byte < u8::MAX)? + 1;
    let mut end = prefix[..length].to_vec();
    end[length - 1] += 1;
    Some(end)
}
