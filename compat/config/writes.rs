//! The `pin_tracker.writes` section: when a peer acknowledges a write.

use super::Error;
use super::declare::{NonEmpty, section};
use super::section::{Component, require};

const ONE_MACHINE: &str = "one_machine";
const TWO_MACHINES: &str = "two_machines";

section! {
    /// When a peer responds to a request that changes a pin.
    #[non_exhaustive]
    Writes, WritesTable = "writes.jsonConfig" {
        /// How many machines have a write before its response: `two_machines`, which is the
        /// default, or `one_machine`.
        pub acknowledgement: String = TWO_MACHINES.to_owned() => "Acknowledgement" NonEmpty;
    }
}

impl Writes {
    /// Returns the settings with which a write waits for a second machine.
    pub fn with_two_machines() -> Self {
        Self {
            acknowledgement: TWO_MACHINES.to_owned(),
        }
    }

    /// Returns the settings with which a write waits for no other machine.
    pub fn with_one_machine() -> Self {
        Self {
            acknowledgement: ONE_MACHINE.to_owned(),
        }
    }

    /// Returns whether `acknowledgement` is `two_machines`.
    pub fn waits_for_second_machine(&self) -> bool {
        self.acknowledgement == TWO_MACHINES
    }
}

impl Component for Writes {
    fn key(&self) -> &'static str {
        "writes"
    }

    fn validate(&self) -> Result<(), Error> {
        let value = &self.acknowledgement;
        let is_known = value == ONE_MACHINE || self.waits_for_second_machine();
        let rule = format!("is {value:?}, but it must be {ONE_MACHINE:?} or {TWO_MACHINES:?}");
        require(is_known, "writes.acknowledgement", &rule)
    }
}
