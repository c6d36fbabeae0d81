//! A replica that a peer keeps although the pin is not allocated to it.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{PeerId, as_text};

/// The reason why a peer keeps a replica that is not allocated to it: too few of the allocated
/// peers report the pin as `pinned`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// How many allocated peers must report `pinned` before the replica is released.
    #[serde(default, deserialize_with = "or_default")]
    pub needed: u64,
    /// Number of allocated peers that reported `pinned` at the last check.
    #[serde(default, deserialize_with = "or_default")]
    pub confirmed: u64,
    /// The allocated peers that have not reported `pinned`, or whose reports do not count because
    /// they are untrusted.
    #[serde(default, with = "as_text")]
    pub waiting_for: Vec<PeerId>,
}

impl Retention {
    /// Describes which allocated peers must pin the content before this peer removes its replica.
    /// `name_of` gives a peer's display name.
    pub fn describe(&self, name_of: impl Fn(&PeerId) -> String) -> String {
        let Self {
            needed,
            confirmed,
            waiting_for,
        } = self;
        let names: Vec<String> = waiting_for.iter().map(name_of).collect();
        let waiting = if names.is_empty() {
            "an allocation".to_owned()
        } else {
            names.join(", ")
        };
        format!("{confirmed} of {needed} replicas confirmed, waiting for {waiting}")
    }
}
