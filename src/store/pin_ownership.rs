//! Who has made the IPFS daemon's pin of a CID that only tokens and secrets have claimed.
//!
//! A daemon's pins have no owners, and such a party must not remove one that the operator has made.
//! A CID without a record belongs to the cluster. `docs/design/tracker.md` lists the transitions.

use cluster_types::Cid;

use crate::meta::PIN_OWNERSHIP_PREFIX;
use crate::{Error, KvRead, KvWrite, Table};

/// Whose the daemon's pin of a CID is. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// This peer has made no pin. If the daemon has one, it stays.
    Operator = 0,
    /// This peer has made no pin, but the operator seems to have taken the cluster's pin down.
    TakenDown = 1,
    /// This peer has made the pin.
    Cluster = 2,
    /// This peer has made the pin in place of the operator's direct pin, which it must restore.
    ReplacedDirect = 3,
}

impl Ownership {
    /// Returns the ownership of a pin that this peer makes.
    pub const fn of_new_pin(was_direct: bool) -> Self {
        if was_direct {
            Self::ReplacedDirect
        } else {
            Self::Cluster
        }
    }

    /// Returns whether this peer has made no pin.
    pub const fn is_foreign(self) -> bool {
        matches!(self, Self::Operator | Self::TakenDown)
    }
}

fn row_of(cid: &Cid) -> Vec<u8> {
    [PIN_OWNERSHIP_PREFIX, &cid.to_bytes()].concat()
}

/// Returns the record of a CID.
pub fn get(view: &dyn KvRead, cid: &Cid) -> Result<Option<Ownership>, Error> {
    let row = row_of(cid);
    Ok(view.get(Table::Meta, &row)?.map(|value| match value {
        [1] => Ownership::TakenDown,
        [2] => Ownership::Cluster,
        [3] => Ownership::ReplacedDirect,
        // An unknown value is no evidence that this peer has made the pin.
        _ => Ownership::Operator,
    }))
}

/// Writes the record of a CID.
pub fn put(t: &mut dyn KvWrite, cid: &Cid, ownership: Ownership) -> Result<(), Error> {
    t.put(Table::Meta, &row_of(cid), &[ownership as u8])
}

/// Deletes the record of a CID.
pub fn remove(t: &mut dyn KvWrite, cid: &Cid) -> Result<(), Error> {
    t.delete(Table::Meta, &row_of(cid)).map(drop)
}

/// Records that this peer pins a CID, if its record says that it has not.
pub fn take_over(t: &mut dyn KvWrite, cid: &Cid, was_direct: bool) -> Result<(), Error> {
    if get(t.as_read(), cid)?.is_some_and(Ownership::is_foreign) {
        put(t, cid, Ownership::of_new_pin(was_direct))?;
    }
    Ok(())
}
