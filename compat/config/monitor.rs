//! The `monitor.pubsubmon` section.

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{OrZero, section};
use super::section::{Component, require};

section! {
    /// Configuration of the peer monitor, which collects the metrics of all peers.
    Pubsubmon, PubsubmonTable = "pubsubmon.jsonConfig" {
        /// Interval between checks for expired metrics. Default 15 s. Must be positive, and is
        /// required if the section is present.
        pub check_interval: Duration = Duration::from_secs(15) => "CheckInterval" OrZero;
    }
}

impl Component for Pubsubmon {
    fn key(&self) -> &'static str {
        "pubsubmon"
    }

    fn validate(&self) -> Result<(), Error> {
        require(
            self.check_interval > Duration::ZERO,
            "pubsubmon.check_interval",
            "too low",
        )
    }
}
