//! Deprecated names of methods that were part of a release.

use store::KvRead;

use crate::core::{Error, State};

impl State {
    /// Former name of [`State::is_compacted`].
    #[deprecated(note = "use `is_compacted`")]
    pub fn is_lean(&self) -> bool {
        self.is_compacted()
    }

    /// Former name of [`State::is_merging_snapshot`].
    #[deprecated(note = "use `is_merging_snapshot`")]
    pub fn is_taking(&self) -> bool {
        self.is_merging_snapshot()
    }

    /// Former name of [`State::can_merge_snapshot`].
    #[deprecated(note = "use `can_merge_snapshot`")]
    pub fn can_take(&self) -> bool {
        self.can_merge_snapshot()
    }

    /// Former name of [`State::is_snapshot_useful`].
    #[deprecated(note = "use `is_snapshot_useful`")]
    pub fn gains(&self, is_late: bool, view: &dyn KvRead) -> Result<bool, Error> {
        self.is_snapshot_useful(is_late, view)
    }
}
