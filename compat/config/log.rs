//! The `observations.log` section: how much a peer logs.

use super::declare::{Plain, section};
use super::section::Component;

section! {
    /// How much a peer logs.
    #[non_exhaustive]
    Log, LogTable = "log.jsonConfig" {
        /// Whether requests and routine work are logged only at the level `debug`. Default false.
        pub quiet: bool = false => "Quiet" Plain;
    }
}

impl Component for Log {
    fn key(&self) -> &'static str {
        "log"
    }
}
