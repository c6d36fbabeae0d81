//! The pins that have become direct because their last recursive claim has ended. The transaction
//! that changes a pin records that, so the tracker also learns of it after a restart.
//!
//! The tracker lowers the daemon's pin only for these. Any other recursive pin in the daemon may
//! belong to its owner.

use cluster_types::{Cid, PinType};
use store::meta::LOWERED_PIN_PREFIX;
use store::{Error, KvRead, KvWrite, Table};
use wire::{key, pin_pb};

fn row_of(cid: &Cid) -> Vec<u8> {
    [LOWERED_PIN_PREFIX, key::of_cid(cid).as_bytes()].concat()
}

/// Records a change of one pin, given its encoding before and after.
pub(super) fn on_change(
    t: &mut dyn KvWrite,
    key: &[u8],
    before: &[u8],
    now: Option<&[u8]>,
) -> Result<(), Error> {
    let is_direct = |value| pin_pb::shape(value) == Some((PinType::Data, 0));
    let row = [LOWERED_PIN_PREFIX, key].concat();

    match (is_direct(before), now.is_some_and(is_direct)) {
        (false, true) if pin_pb::may_have_marks(before) => t.put(Table::Meta, &row, b""),
        (true, false) => t.delete(Table::Meta, &row).map(drop),
        _ => Ok(()),
    }
}

/// Returns whether the daemon's pin of a CID is still to be lowered.
pub fn is_due(view: &dyn KvRead, cid: &Cid) -> Result<bool, Error> {
    view.has(Table::Meta, &row_of(cid))
}

/// Records that the daemon no longer has a recursive pin of the CID.
pub fn finish(t: &mut dyn KvWrite, cid: &Cid) -> Result<(), Error> {
    t.delete(Table::Meta, &row_of(cid)).map(drop)
}
