//! The `allocator.balanced` section.

use super::Error;
use super::declare::{NonEmpty, section};
use super::section::{Component, require_valid};

section! {
    /// Configuration of the allocator, which chooses the peers that a pin is allocated to.
    Balanced, BalancedTable = "balanced.jsonConfig" {
        /// Names of the metrics by which peers are partitioned and ranked, in order. Default
        /// `tag:group`, `freespace`. Must not be empty.
        pub allocate_by: Vec<String> = vec!["tag:group".to_owned(), "freespace".to_owned()]
            => "AllocateBy" NonEmpty;
    }
}

impl Balanced {
    /// Returns the settings for a file without this section, which predates allocation by tags.
    pub(super) fn when_absent() -> Self {
        Self {
            allocate_by: vec!["freespace".to_owned()],
        }
    }
}

impl Component for Balanced {
    fn key(&self) -> &'static str {
        "balanced"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(!self.allocate_by.is_empty(), "metricalloc.allocate_by")
    }
}
