//! The status of a pin on a peer.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The status of a pin on a peer, or a union of statuses used as a filter. The bit values are part
/// of the peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct TrackerStatus(
    /// The status bits. Go: `TrackerStatus` in `api/types.go`.
    pub u64,
);

impl TrackerStatus {
    /// An unknown status. As a filter, it matches everything.
    pub const UNDEFINED: Self = Self(0);
    /// The peer or its IPFS daemon could not be queried.
    pub const CLUSTER_ERROR: Self = Self(2);
    /// The peer failed to pin the content on its IPFS daemon.
    pub const PIN_ERROR: Self = Self(4);
    /// The peer failed to unpin the content from its IPFS daemon.
    pub const UNPIN_ERROR: Self = Self(8);
    /// Filter for `CLUSTER_ERROR`, `PIN_ERROR` and `UNPIN_ERROR`.
    pub const ERROR: Self = Self(14);
    /// The IPFS daemon has pinned the content.
    pub const PINNED: Self = Self(16);
    /// The IPFS daemon is fetching the content.
    pub const PINNING: Self = Self(32);
    /// The IPFS daemon is unpinning the content.
    pub const UNPINNING: Self = Self(64);
    /// The CID is not in the pinset.
    pub const UNPINNED: Self = Self(128);
    /// The pin is allocated to other peers.
    pub const REMOTE: Self = Self(256);
    /// The pin operation is queued.
    pub const PIN_QUEUED: Self = Self(512);
    /// The unpin operation is queued.
    pub const UNPIN_QUEUED: Self = Self(1024);
    /// Filter for `PIN_QUEUED` and `UNPIN_QUEUED`.
    pub const QUEUED: Self = Self(1536);
    /// The content is stored as shards, which are separate pins.
    pub const SHARDED: Self = Self(2048);
    /// The pin is allocated to this peer, but its IPFS daemon has not pinned it.
    pub const UNEXPECTEDLY_UNPINNED: Self = Self(4096);
}

/// All named statuses in numeric order. Unions come after their members.
const NAMES: [(TrackerStatus, &str); 15] = [
    (TrackerStatus::UNDEFINED, "undefined"),
    (TrackerStatus::CLUSTER_ERROR, "cluster_error"),
    (TrackerStatus::PIN_ERROR, "pin_error"),
    (TrackerStatus::UNPIN_ERROR, "unpin_error"),
    (TrackerStatus::ERROR, "error"),
    (TrackerStatus::PINNED, "pinned"),
    (TrackerStatus::PINNING, "pinning"),
    (TrackerStatus::UNPINNING, "unpinning"),
    (TrackerStatus::UNPINNED, "unpinned"),
    (TrackerStatus::REMOTE, "remote"),
    (TrackerStatus::PIN_QUEUED, "pin_queued"),
    (TrackerStatus::UNPIN_QUEUED, "unpin_queued"),
    (TrackerStatus::QUEUED, "queued"),
    (TrackerStatus::SHARDED, "sharded"),
    (
        TrackerStatus::UNEXPECTEDLY_UNPINNED,
        "unexpectedly_unpinned",
    ),
];

impl TrackerStatus {
    /// Returns whether this status matches `filter`: they share a bit, or either is
    /// [`TrackerStatus::UNDEFINED`].
    pub const fn matches(self, filter: Self) -> bool {
        filter.0 == 0 || self.0 == 0 || self.0 & filter.0 != 0
    }

    /// Returns the union of two statuses.
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the name of this status, or `None` for a union without a name.
    pub fn name(self) -> Option<&'static str> {
        NAMES
            .iter()
            .find(|(status, _)| *status == self)
            .map(|(_, name)| *name)
    }

    /// Iterates over all named statuses, including [`TrackerStatus::UNDEFINED`] and named unions.
    pub fn all() -> impl Iterator<Item = Self> {
        NAMES.iter().map(|(status, _)| *status)
    }

    /// Parses a comma-separated list of status names, ignoring spaces and unknown names. If no name
    /// is known, the result is [`TrackerStatus::UNDEFINED`], which callers should reject unless
    /// `text` was empty.
    pub fn parse_filter(text: &str) -> Self {
        let text = text.replace(' ', "");
        text.split(',')
            .filter_map(|token| NAMES.iter().find(|(_, name)| *name == token))
            .fold(Self::UNDEFINED, |union, (status, _)| union.union(*status))
    }
}

/// Formats the status name. An unnamed union is formatted as the list of all names that share a bit
/// with it.
impl fmt::Display for TrackerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.name() {
            return f.pad(name);
        }

        let mut separator = "";
        for (_, name) in NAMES.iter().filter(|(status, _)| status.0 & self.0 != 0) {
            write!(f, "{separator}{name}")?;
            separator = ",";
        }
        Ok(())
    }
}

impl Serialize for TrackerStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.name() {
            Some(name) => serializer.serialize_str(name),
            None => serializer.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for TrackerStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::parse_filter(&std::borrow::Cow::<str>::deserialize(
            deserializer,
        )?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_filter_parsing_matches_go() {
        let cases = [
            ("", 0),
            ("undefined", 0),
            ("all", 0),
            (",", 0),
            ("bogus,pinned", 16),
            (" pin ned , error", 30),
            ("Pinned", 0),
            ("queued", 1536),
            ("pin_queued,unpin_queued", 1536),
            ("unexpectedly_unpinned", 4096),
        ];
        for (input, expected) in cases {
            assert_eq!(
                TrackerStatus::parse_filter(input),
                TrackerStatus(expected),
                "{input}"
            );
        }
    }

    #[test]
    fn unnamed_union_lists_overlapping_statuses() {
        let cases = [
            (0, "undefined"),
            (16, "pinned"),
            (14, "error"),
            (1536, "queued"),
            (20, "pin_error,error,pinned"),
        ];
        for (bits, expected) in cases {
            assert_eq!(TrackerStatus(bits).to_string(), expected);
        }
        assert_eq!(TrackerStatus(1 << 40).to_string(), "");
    }

    #[test]
    fn undefined_status_matches_every_filter() {
        assert!(TrackerStatus::UNDEFINED.matches(TrackerStatus::PINNED));
        assert!(TrackerStatus::PINNED.matches(TrackerStatus::UNDEFINED));
        assert!(TrackerStatus::PIN_ERROR.matches(TrackerStatus::ERROR));
        assert!(!TrackerStatus::UNEXPECTEDLY_UNPINNED.matches(TrackerStatus::ERROR));
    }
}
