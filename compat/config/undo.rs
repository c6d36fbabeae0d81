//! The `pin_tracker.undo` section: how long a peer remembers removed pins, so that they can be
//! restored.

use cluster_types::go::time::Duration;

use super::declare::{NonEmpty, section};
use super::section::{Component, require};

section! {
    /// Limits on the removed and expired pins that a peer remembers.
    #[non_exhaustive]
    Undo, UndoTable = "undo.jsonConfig" {
        /// How long a removed pin is remembered. Default 7 days. Zero disables restoring.
        pub retention: Duration = Duration::from_hours(7 * 24) => "Retention" NonEmpty;
        /// Maximum number of remembered pins. The oldest are forgotten first. Default 100,000.
        pub max_pins: u64 = 100_000 => "MaxPins" NonEmpty;
    }
}

impl Component for Undo {
    fn key(&self) -> &'static str {
        "undo"
    }

    fn validate(&self) -> Result<(), String> {
        require(
            self.retention >= Duration::ZERO,
            &format!("undo.retention {} is negative", self.retention),
        )
    }
}
