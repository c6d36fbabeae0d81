//! Reads the census from the index.
//!
//! Each distinct allocation has a row with the number of its pins. That row names the allocation
//! only by a hash, so the allocation itself is taken from one of the pins. The count includes
//! expired pins. Their rows sort first, and are subtracted here.

use std::ops::ControlFlow;

use cluster_types::go::time::Time;
use cluster_types::{MAX_HEALTH_EXAMPLES, Pin};
use store::{KvRead, Table};
use wire::{key, pin_pb};

use super::{Phase, decode_count, phase, schema};
use crate::Error;
use crate::census::{Allocation, Census, Group};
use crate::pinset::read_pin;

/// Maximum number of distinct allocations. Pins with further allocations are reported as not
/// checked.
pub(super) const MAX_GROUPS: usize = if cfg!(test) { 100 } else { 50_000 };

/// Number of examples that the groups share. Each group gets at least one.
const N_EXAMPLES: usize = 10_000;

/// Maximum number of rows of expired pins that are read. Further expired pins are counted as if
/// they still needed their replicas.
pub(super) const MAX_EXPIRED_ROWS: usize = if cfg!(test) { 300 } else { 200_000 };

/// Returns the census, or `None` if the index is not ready.
pub(crate) fn census(view: &dyn KvRead, now: Time) -> Result<Option<Census>, Error> {
    if phase(view)? != Phase::Ready {
        return Ok(None);
    }

    let mut counts = read_counts(view)?;
    let mut n_unchecked = 0;
    if counts.len() > MAX_GROUPS {
        counts.truncate(MAX_GROUPS);
        let n_counted = counts.iter().map(|(_, n_pins)| n_pins).sum();
        n_unchecked = view.len(Table::Values)?.saturating_sub(n_counted);
    }

    let mut reader = GroupReader {
        view,
        now,
        n_examples: (N_EXAMPLES / counts.len().max(1)).clamp(1, MAX_HEALTH_EXAMPLES),
        n_expired_rows: 0,
    };
    let mut groups = Vec::with_capacity(counts.len());
    for (id, n_pins) in counts {
        groups.extend(reader.read(&id, n_pins)?);
    }

    Ok(Some(Census {
        groups,
        covers_pinset: true,
        n_unchecked,
    }))
}

/// Returns the IDs of the allocations with their numbers of pins. Stops at one more than
/// [`MAX_GROUPS`].
fn read_counts(view: &dyn KvRead) -> Result<Vec<(Vec<u8>, u64)>, Error> {
    let mut counts = Vec::new();
    view.scan(Table::Index, &[schema::GROUP], None, &mut |row, count| {
        let id = row.get(1..).unwrap_or_default().to_vec();
        counts.push(decode_count(count).map(|n_pins| (id, u64::from(n_pins))));

        if counts.len() > MAX_GROUPS {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;

    Ok(counts.into_iter().collect::<Result<_, _>>()?)
}

struct GroupReader<'a> {
    view: &'a dyn KvRead,
    now: Time,
    /// Number of examples for each group.
    n_examples: usize,
    /// Number of rows of expired pins that have been read for all groups.
    n_expired_rows: usize,
}

impl GroupReader<'_> {
    /// Returns the group of an allocation that has `n_stored` pins, unless all have expired.
    fn read(&mut self, id: &[u8], n_stored: u64) -> Result<Option<Group>, Error> {
        let (n_expired, cids) = self.read_first_rows(id)?;
        let n_pins = n_stored.saturating_sub(n_expired);
        if n_pins == 0 {
            return Ok(None);
        }

        let pin = match cids.first() {
            Some(cid) => self.load_pin(cid)?,
            None => None,
        };
        let Some(allocation) = pin.as_ref().and_then(Allocation::before_expiry) else {
            return Err(Error::Store(store::Error::Damaged {
                table: Table::Index.name(),
                message: "it counts pins that are not in the pinset".into(),
            }));
        };

        let examples = cids.iter().filter_map(|cid| pin_pb::parse_cid(cid));
        Ok(Some(Group {
            allocation,
            n_pins,
            examples: examples.collect(),
        }))
    }

    /// Returns the number of a group's expired pins, and the binary CIDs of the next few pins.
    fn read_first_rows(&mut self, id: &[u8]) -> Result<(u64, Vec<Vec<u8>>), Error> {
        let view = self.view;
        let mut n_expired = 0;
        let mut cids = Vec::new();

        view.scan(Table::Index, &schema::grouped(id), None, &mut |row, _| {
            let has_expired = schema::expiry_of(row).is_some_and(|at| at < self.now);
            if has_expired && self.n_expired_rows < MAX_EXPIRED_ROWS {
                self.n_expired_rows += 1;
                n_expired += 1;
            } else {
                cids.push(schema::cid_of(row).to_vec());
            }

            if cids.len() == self.n_examples {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok((n_expired, cids))
    }

    fn load_pin(&self, cid: &[u8]) -> Result<Option<Pin>, Error> {
        let key = key::encode_key(cid);
        let value = self.view.get(Table::Values, key.as_bytes())?;
        Ok(value.and_then(|value| read_pin(key.as_bytes(), value)))
    }
}
