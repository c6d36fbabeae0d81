//! Decides whether this peer may rely on its pinset for a purpose. The decision is a pure function.

use std::fmt;

/// What a caller wants to do with the pinset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PinsetUse {
    /// To accept an upload, which a public daemon must not get if the cluster is private.
    Upload,
    /// To show pins, or to decide from those that are there.
    Read,
    /// To tell others that a pin is absent.
    Vouch,
    /// To call a backup complete.
    Confirm,
    /// To complete or end pins that depend on others, such as shards and successors.
    Maintain,
    /// To say that content is not needed, as an audit, a drain and `orphans rm` do.
    Judge,
    /// To collect garbage.
    Collect,
    /// To unpin expired pins.
    Expire,
    /// To release the blocks of an upload whose pin has not arrived.
    Release,
}

/// Why the pinset cannot be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The peer is new, and has not reached any member.
    NotMet,
    /// The peer is new or was cleaned, and no member has supplied the pinset.
    NotReceived,
    LostDatabase,
    /// The peer has addresses and has met nobody, so it may be cut off.
    Isolated,
    /// The peer may be on the small side of a partition, or have a wrong clock.
    NoMajority,
    /// The database may have come back from a backup.
    NotCompared,
    /// An offline member may have acknowledged a write that nobody else has.
    MemberOffline,
    /// Some changes of the other members have yet to arrive.
    Behind,
}

/// What this peer has learned about its pinset since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The pinset may be older than the daemon's blocks.
    Unknown,
    /// The pinset has been current, or there was nobody to compare it with.
    Compared,
    /// The operator has declared the pinset complete. That holds until the peer has caught up.
    Assumed,
}

/// Everything that the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts {
    /// Whether the members share one log, as with Raft. A read barrier then shows everything.
    pub(crate) has_one_log: bool,
    pub(crate) has_met_member: bool,
    pub(crate) is_received: bool,
    pub(crate) has_loss: bool,
    pub(crate) is_isolated: bool,
    pub(crate) freshness: Freshness,
    /// Number of other members that can write, and are not long gone.
    pub(crate) n_others: usize,
    /// Number of those that are offline.
    pub(crate) n_offline: usize,
    /// Number of those that are online, with a clock that agrees with this peer's.
    pub(crate) n_agreeing: usize,
    /// Whether this peer has just started, and a member that was online before may still appear.
    /// For an isolated peer, any member counts.
    pub(crate) expects_member: bool,
    /// Whether an attempt to catch up has just failed.
    pub(crate) is_behind: bool,
}

/// Returns the first doubt that applies and that matters for the purpose.
pub(crate) fn may_rely(purpose: PinsetUse, facts: &Facts) -> Result<(), Doubt> {
    use Doubt::{
        Behind, Isolated, LostDatabase, MemberOffline, NoMajority, NotCompared, NotReceived,
    };

    let doubts: &[Doubt] = match purpose {
        PinsetUse::Upload => &[Doubt::NotMet],
        PinsetUse::Read => &[NotReceived],
        PinsetUse::Vouch => &[NotReceived, LostDatabase],
        PinsetUse::Confirm => &[NotReceived, LostDatabase, Isolated],
        PinsetUse::Maintain => &[NotReceived, LostDatabase, Behind],
        PinsetUse::Judge => &[NotReceived, LostDatabase, Isolated, NotCompared, Behind],
        // The daemon keeps the pins of a lost database.
        PinsetUse::Collect => &[NotReceived, NotCompared, Behind],
        PinsetUse::Expire => &[NotReceived, Isolated, NoMajority, NotCompared, Behind],
        PinsetUse::Release => &[NotReceived, MemberOffline, Behind],
    };

    // `assume-synced` lets a peer that can never catch up free its disk.
    let is_overridden = facts.freshness == Freshness::Assumed
        && matches!(purpose, PinsetUse::Judge | PinsetUse::Collect);
    let applies = |doubt: &&Doubt| match doubt {
        Doubt::NotMet => !facts.has_one_log && !facts.is_received && !facts.has_met_member,
        NotReceived => !facts.is_received,
        // Nobody can bring a lost pin back to a peer that runs alone.
        LostDatabase if purpose == PinsetUse::Maintain && facts.n_others == 0 => false,
        LostDatabase => facts.has_loss,
        // Pins expire as in Go, once the addresses have had their chance.
        Isolated if purpose == PinsetUse::Expire && !facts.expects_member => false,
        Isolated => facts.is_isolated,
        NoMajority => (facts.n_agreeing + 1) * 2 <= facts.n_others + 1,
        // A restored disk beside an outage of all other members is a second failure.
        NotCompared if purpose == PinsetUse::Collect && !facts.expects_member => false,
        NotCompared => {
            !facts.has_one_log && facts.freshness == Freshness::Unknown && facts.n_others > 0
        }
        MemberOffline => !facts.has_one_log && facts.n_offline > 0,
        Behind => facts.is_behind && !is_overridden,
    };

    doubts
        .iter()
        .find(applies)
        .map_or(Ok(()), |doubt| Err(*doubt))
}

impl PinsetUse {
    /// Returns the name of a purpose that the health summary shows while it waits.
    pub(crate) const fn job(self) -> Option<&'static str> {
        match self {
            Self::Collect => Some("garbage collection"),
            Self::Expire => Some("the expiry of pins"),
            Self::Release => Some("the release of abandoned uploads"),
            Self::Upload
            | Self::Read
            | Self::Vouch
            | Self::Confirm
            | Self::Maintain
            | Self::Judge => None,
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NotMet => "the peer has not reached another member yet",
            Self::NotReceived => "the peer has not received the pinset",
            Self::LostDatabase => "the pinset may lack the pins of a lost database",
            Self::Isolated => "the peer has met none of the peers whose addresses it has",
            Self::NoMajority => "no majority of the members is online with an agreeing clock",
            Self::NotCompared => "the peer has not compared its pinset since it started",
            Self::MemberOffline => "an offline member may know more pins",
            Self::Behind => "the peer has not caught up with the pinset",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PURPOSES: [PinsetUse; 9] = [
        PinsetUse::Upload,
        PinsetUse::Read,
        PinsetUse::Vouch,
        PinsetUse::Confirm,
        PinsetUse::Maintain,
        PinsetUse::Judge,
        PinsetUse::Collect,
        PinsetUse::Expire,
        PinsetUse::Release,
    ];

    /// One of three CRDT members, all of which are online.
    const WELL: Facts = Facts {
        has_one_log: false,
        has_met_member: true,
        is_received: true,
        has_loss: false,
        is_isolated: false,
        freshness: Freshness::Compared,
        n_others: 2,
        n_offline: 0,
        n_agreeing: 2,
        expects_member: true,
        is_behind: false,
    };

    /// Each row lists the purposes in the order of [`PURPOSES`]. A dash marks one that must wait.
    #[test]
    #[rustfmt::skip]
    fn each_situation_allows_its_purposes() {
        let cut_off = Facts { n_offline: 2, n_agreeing: 0, ..WELL };
        let restarted = Facts { freshness: Freshness::Unknown, ..cut_off };
        let isolated = Facts { is_isolated: true, n_others: 0, n_offline: 0, ..restarted };
        let behind = Facts { is_behind: true, ..WELL };
        let rows = [
            ("all is well", WELL, "URVCMJCER"),
            ("one of three is offline", Facts { n_offline: 1, n_agreeing: 1, ..WELL }, "URVCMJCE-"),
            ("one of two is offline", Facts { n_others: 1, n_offline: 1, ..cut_off }, "URVCMJC--"),
            ("cut off", cut_off, "URVCMJC--"),
            ("wrong clock", Facts { n_agreeing: 0, ..WELL }, "URVCMJC-R"),
            ("restarted or restored, and cut off", restarted, "URVCM----"),
            ("restarted beside a retired member", Facts { expects_member: false, ..restarted }, "URVCM-C--"),
            ("the others are long gone", Facts { n_others: 0, n_offline: 0, ..restarted }, "URVCMJCER"),
            ("isolated, just started", isolated, "URV-M-C-R"),
            ("isolated", Facts { expects_member: false, ..isolated }, "URV-M-CER"),
            ("new", Facts { is_received: false, has_met_member: false, ..restarted }, "---------"),
            ("cleaned", Facts { is_received: false, ..restarted }, "U--------"),
            ("lost database", Facts { has_loss: true, ..WELL }, "UR----CER"),
            ("lost database, alone", Facts { has_loss: true, n_others: 0, n_agreeing: 0, ..WELL }, "UR--M-CER"),
            ("lagging", behind, "URVC-----"),
            ("lagging, assumed", Facts { freshness: Freshness::Assumed, ..behind }, "URVC-JC--"),
            ("Raft, one offline", Facts { has_one_log: true, n_offline: 1, n_agreeing: 1, ..restarted }, "URVCMJCER"),
            ("Raft, no leader", Facts { has_one_log: true, is_behind: true, ..restarted }, "URVC-----"),
        ];

        for (situation, facts, expected) in rows {
            let letter = |purpose: &PinsetUse| match may_rely(*purpose, &facts) {
                Ok(()) => format!("{purpose:?}").remove(0),
                Err(_) => '-',
            };
            assert_eq!(String::from_iter(PURPOSES.iter().map(letter)), expected, "{situation}");
        }
    }
}
