//! A query together with the snapshot in which the sizes, kinds and file names of its candidates
//! are looked up.

use std::ops::Deref;

use cluster_types::{Cid, FileInfo, FileQuery, Pin, PinQuery};
use store::KvRead;
use tracing::error;

use crate::files;

/// A query in one snapshot. It dereferences to the [`PinQuery`], from which the plan is chosen.
pub(crate) struct Criteria<'q> {
    pub(crate) view: &'q dyn KvRead,
    pub(crate) query: &'q FileQuery,
}

impl Deref for Criteria<'_> {
    type Target = PinQuery;

    fn deref(&self) -> &PinQuery {
        &self.query.pins
    }
}

impl Criteria<'_> {
    /// Returns whether a pin matches all conditions. Its record is read only if the result depends
    /// on it.
    pub(crate) fn matches(&self, pin: &Pin) -> bool {
        if !self.query.has_file_conditions() {
            let is_match = self.query.pins.matches(pin);
            if is_match || self.text.is_empty() {
                return is_match;
            }
        }

        self.query.matches(pin, &self.file(&pin.cid))
    }

    /// Returns what is known about the content of a CID. Like an unreadable pin, a failure is
    /// logged.
    pub(super) fn file(&self, cid: &Cid) -> FileInfo {
        let record = files::get(self.view, cid);
        let record = record
            .inspect_err(|cause| error!(target: "dsstate", "reading the size of {cid}: {cause}"));
        record.unwrap_or_default().into_info()
    }
}
