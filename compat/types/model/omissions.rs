//! What a successful response leaves out, because the peer has no means to know it.

use http::HeaderMap;

use crate::go::query::Query;
use crate::headers::OMISSIONS;
use crate::text::enumerate_first;

/// Maximum number of offline members that are named, and of the characters in each name. Reverse
/// proxies limit the size of headers.
const MAX_NAMED: usize = 3;
const MAX_NAME_CHARS: usize = 64;

/// The gaps in a response. The formats of the Go implementation have no place for them, so they are
/// sent in the header `X-Cluster-Omissions`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omissions {
    /// Number of members that were not asked, because they are offline or not connected yet.
    pub n_offline: usize,
    /// The names or IDs of the first of them.
    pub offline: Vec<String>,
    /// The state of the pinset from which the response was made.
    pub pinset: PinsetState,
}

/// How far a peer's copy of the pinset can be relied on. The best state comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PinsetState {
    /// The peer has no reason to doubt it.
    #[default]
    Known,
    /// The peer knows no Raft leader, so it may have missed changes.
    Outdated,
    /// The peer may lack the pins of a lost database.
    Incomplete,
    /// The peer has not received the pinset, so it may lack any pin.
    Unknown,
}

impl PinsetState {
    /// Returns what is wrong with the peer, as the predicate of a sentence.
    pub const fn doubt(self) -> Option<&'static str> {
        match self {
            Self::Known => None,
            Self::Outdated => Some("knows no Raft leader"),
            Self::Incomplete => Some("may lack the pins of a lost database"),
            Self::Unknown => Some("has not received the pinset yet"),
        }
    }
}

impl Omissions {
    /// Creates the value from the names or IDs of all members that were not asked.
    pub fn new(offline: &[String], pinset: PinsetState) -> Self {
        let shorten = |name: &String| name.chars().take(MAX_NAME_CHARS).collect();
        Self {
            n_offline: offline.len(),
            offline: offline.iter().take(MAX_NAMED).map(shorten).collect(),
            pinset,
        }
    }

    /// Returns whether nothing is left out.
    pub fn is_empty(&self) -> bool {
        self.n_offline == 0 && self.pinset == PinsetState::Known
    }

    /// Adds the gaps of another response of the same command.
    pub fn merge(&mut self, other: Self) {
        self.pinset = self.pinset.max(other.pinset);
        if other.n_offline > self.n_offline {
            self.n_offline = other.n_offline;
            self.offline = other.offline;
        }
    }

    /// Names the offline members for a message, such as `a, b, c and 2 more`.
    pub fn offline_names(&self) -> String {
        enumerate_first(&self.offline, self.n_offline)
    }

    /// Returns the value of the header, which has the form of a query string.
    pub fn to_header(&self) -> String {
        let mut query = Query::default();
        if self.n_offline > 0 {
            query.set("offline", self.n_offline.to_string());
        }
        for name in &self.offline {
            query.add("peer", name);
        }
        match self.pinset {
            PinsetState::Known => {}
            PinsetState::Outdated => query.set("pinset", "outdated"),
            PinsetState::Incomplete => query.set("pinset", "incomplete"),
            PinsetState::Unknown => query.set("pinset", "unknown"),
        }
        query.encode()
    }

    /// Reads the header of a response. The result is empty if there is none.
    pub fn from_headers(headers: &HeaderMap) -> Self {
        match headers.get(OMISSIONS) {
            Some(value) => Self::from_header(&String::from_utf8_lossy(value.as_bytes())),
            None => Self::default(),
        }
    }

    /// Reads the value of the header. Unknown keys are ignored.
    fn from_header(value: &str) -> Self {
        let query = Query::parse(value);
        let offline: Vec<String> = query.get_all("peer").map(str::to_owned).collect();
        let n_offline = query.get("offline").parse().unwrap_or(0);
        let pinset = match query.get("pinset") {
            "" => PinsetState::Known,
            "outdated" => PinsetState::Outdated,
            "incomplete" => PinsetState::Incomplete,
            _ => PinsetState::Unknown,
        };

        let mut omissions = Self::new(&offline, pinset);
        omissions.n_offline = omissions.n_offline.max(n_offline);
        omissions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_keeps_any_names_and_counts_the_rest() {
        let names = ["a&peer=b", "zwei ü", "line\nbreak", "d", "e"].map(String::from);
        let omissions = Omissions::new(&names, PinsetState::Outdated);

        let header = omissions.to_header();

        assert!(header.bytes().all(|byte| byte.is_ascii_graphic()));
        assert_eq!(Omissions::from_header(&header), omissions);
        assert_eq!(
            omissions.offline_names(),
            "a&peer=b, zwei ü, line\nbreak and 2 more"
        );
    }

    #[test]
    fn named_member_counts_even_if_the_number_is_wrong() {
        for header in ["peer=a", "offline=0&peer=a", "offline=x&peer=a"] {
            assert_eq!(Omissions::from_header(header).offline_names(), "a");
        }
    }
}
