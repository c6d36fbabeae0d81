//! The states of a member, and the rule by which a silent one becomes long gone.

use std::fmt;
use std::time::Duration;

use cluster_types::{LONG_GONE_AFTER, PeerId};
use serde::{Deserialize, Serialize};

/// Number of characters at the end of a peer ID that tell two members with one name apart.
const SHORT_ID_CHARS: usize = 6;

/// What this peer knows about another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// An address or an allocation names the peer, but no member has heard from it.
    NotMet,
    Online,
    Offline,
    /// The member has been silent for a week. Nothing waits for it, but it is still dialled, and
    /// what it has is still unknown.
    LongGone,
    /// The operator has removed the member.
    Removed,
    /// The peer has another `cluster_name`, so it is no member.
    Foreign,
}

impl MemberState {
    /// Returns the label of a member in this state that shares its name with another. Commands
    /// accept the short ID in it.
    pub fn label(self, name: &str, peer: &PeerId) -> String {
        let id = peer.to_string();
        let end = &id[id.len().saturating_sub(SHORT_ID_CHARS)..];
        format!("{name} (…{end}, {self})")
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NotMet => "not met yet",
            Self::Online => "online",
            Self::Offline => "offline",
            Self::LongGone => "long gone",
            Self::Removed => "removed",
            Self::Foreign => "in another cluster",
        })
    }
}

/// How long an offline member has been silent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Silence {
    /// The time since the last contact, by the wall clock.
    pub(crate) stored: Duration,
    /// The part of it during which this peer has been running without a break.
    pub(crate) observed: Duration,
    /// Whether this peer or another has already found the member to be long gone.
    pub(crate) was_long_gone: bool,
}

impl Silence {
    /// Returns whether the member is long gone. To a peer that was itself away, everybody has been
    /// silent. So it first tries for `time_to_reach`.
    pub(crate) fn is_long_gone(self, time_to_reach: Duration) -> bool {
        let is_long = self.stored.max(self.observed) >= LONG_GONE_AFTER;
        is_long && (self.was_long_gone || self.observed >= time_to_reach)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_long_gone_after_a_week_if_this_peer_has_tried_to_reach_it() {
        const DAY: Duration = Duration::from_hours(24);
        const MINUTE: Duration = Duration::from_mins(1);
        let rows = [
            ("six days", DAY * 6, DAY * 6, false, false),
            ("a week, across restarts", DAY * 7, MINUTE * 5, false, true),
            ("this peer was away", DAY * 90, MINUTE, false, false),
            ("known before the start", DAY * 90, MINUTE, true, true),
            ("met by another member", DAY, MINUTE * 5, true, false),
            ("the clock went back", Duration::ZERO, DAY * 7, false, true),
        ];

        for (situation, stored, observed, was_long_gone, expected) in rows {
            let silence = Silence {
                stored,
                observed,
                was_long_gone,
            };
            assert_eq!(silence.is_long_gone(MINUTE * 5), expected, "{situation}");
        }
    }
}
