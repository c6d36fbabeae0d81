//! The `pin_tracker.undo` section: how long a peer remembers removed pins, so that they can be
//! restored.

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{DurationCodec, KeyLocation, NonEmpty, WithDays, section};
use super::section::{Component, require_not_negative};

/// The retention of a configuration that sets none.
const UNLIMITED: Duration = Duration(i64::MAX);

/// A codec for a duration that the file leaves out if it is [`UNLIMITED`].
pub(super) struct OrUnlimited;

impl DurationCodec for OrUnlimited {
    fn text(&self, value: Duration) -> String {
        if value == UNLIMITED {
            String::new()
        } else {
            value.to_string()
        }
    }

    fn set(&self, text: &str, value: &mut Duration, at: KeyLocation<'_>) -> Result<(), Error> {
        WithDays.set(text, value, at)
    }
}

section! {
    /// Limits on the removed and expired pins that a peer remembers.
    #[non_exhaustive]
    Undo, UndoTable = "undo.jsonConfig" {
        /// How long a removed pin is remembered. Zero disables restoring. By default it is the
        /// longest duration, which stands for as long as the content exists.
        pub retention: Duration = UNLIMITED => "Retention" OrUnlimited omit_empty;
        /// Maximum number of remembered pins. The oldest are forgotten first. Default 100,000.
        pub max_pins: u64 = 100_000 => "MaxPins" NonEmpty;
    }
}

impl Undo {
    /// Returns the retention, if the configuration sets one.
    pub fn explicit_retention(&self) -> Option<Duration> {
        Some(self.retention).filter(|retention| *retention != UNLIMITED)
    }
}

impl Component for Undo {
    fn key(&self) -> &'static str {
        "undo"
    }

    fn validate(&self) -> Result<(), Error> {
        require_not_negative("undo.retention", self.retention)
    }
}
