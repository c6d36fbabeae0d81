//! The `pin_tracker.stateless` section.

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{NonEmpty, section};
use super::section::{Component, require};

section! {
    /// Configuration of the pin tracker, which applies the pinset to the local IPFS daemon.
    Stateless, StatelessTable = "stateless.jsonConfig" {
        /// Maximum number of queued operations, beyond which new ones are refused. Default 1000000.
        /// Must be positive.
        pub max_pin_queue_size: i64 = 1_000_000 => "MaxPinQueueSize" NonEmpty unless_default;
        /// Maximum number of concurrent pin operations. Default 10. Must be positive.
        pub concurrent_pins: i64 = 10 => "ConcurrentPins" NonEmpty;
        /// Age after which a pin loses its priority in the queue. Default 24 h. Must be positive.
        pub priority_pin_max_age: Duration = Duration::from_hours(24) => "PriorityPinMaxAge" NonEmpty;
        /// Number of failed attempts after which a pin loses its priority in the queue. Default 5.
        /// Must be positive.
        pub priority_pin_max_retries: i64 = 5 => "PriorityPinMaxRetries" NonEmpty;
    }
}

impl Component for Stateless {
    fn key(&self) -> &'static str {
        "stateless"
    }

    fn validate(&self) -> Result<(), Error> {
        let key = |name: &str| format!("statelesstracker.{name}");
        let has_queue = self.max_pin_queue_size > 0;
        require(has_queue, &key("max_pin_queue_size"), "too low")?;

        for (name, number) in [
            ("concurrent_pins", self.concurrent_pins),
            ("priority_pin_max_age", self.priority_pin_max_age.0),
            ("priority_pin_max_retries", self.priority_pin_max_retries),
        ] {
            require(number > 0, &key(name), "is too low")?;
        }
        Ok(())
    }
}
