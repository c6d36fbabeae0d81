//! The error for a cluster without space, and the advice on how to get some. All APIs and the
//! health summary use it.

use super::phrases::OF_DATABASE;
use crate::model::{HealthPeer, HealthSummary};

/// Prefix of the error of a request that has failed for lack of storage space.
pub const NO_SPACE: &str = "the cluster has no space left";

/// The short form of the advice of [`SpaceRemedy::Grow`].
pub const MAKE_ROOM: &str = "Remove pins and run \"gc\", drop older versions with \"versions \
                             --drop-older FOLDER\", or raise the limit with \"up --storage\".";

/// Occurs only in the advice of [`SpaceRemedy::Grow`], also in that of release 0.4.0.
pub(super) const GROW_SIGN: &str = "More machines add space only for pins";

/// Replaces [`NO_SPACE`] if other peers may have space.
const NO_SPACE_ON_PEER: &str = "a peer has no space left";

/// How IPFS daemons and operating systems report a lack of space.
const SIGNS: [&str; 6] = [
    NO_SPACE,
    NO_SPACE_ON_PEER,
    "maximum storage limit exceeded",
    "no space left on device",
    "disk quota exceeded",
    // musl's wording. The suffix tells it from a guest's quota.
    "quota exceeded (os error",
];

/// Prefix of the allocator's error. Go: `allocate.go`.
pub const NOT_ENOUGH_PEERS: &str = "not enough peers to allocate CID";

/// A repository is nearly full if at most its limit divided by this number is free.
const NEARLY_FULL_DIVISOR: u64 = 10;

/// Returns whether an error of a request or of a pin says that space for content is lacking.
pub fn is_no_space(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    // The errors of a peer's own database have other remedies, and say whether a write was applied.
    !message.contains(OF_DATABASE) && SIGNS.iter().any(|sign| message.contains(sign))
}

/// What makes room on a full peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceRemedy {
    /// No pin is allocated to the peer.
    Collect,
    /// Another peer has room, and lacks some of the full peer's pins.
    Rebalance,
    /// No pin can move. Only removed content and older versions can make room.
    Grow,
}

impl SpaceRemedy {
    /// Returns the remedy for `peer`, which is one of `peers`, or `None` if it is not even nearly
    /// full.
    pub fn of(peer: &HealthPeer, peers: &[HealthPeer]) -> Option<Self> {
        if !is_nearly_full(peer) {
            return None;
        }
        if peer.pins == Some(0) && peer.used_bytes != Some(0) {
            return Some(Self::Collect);
        }

        let can_take = |other: &HealthPeer| match (other.pins, peer.pins) {
            (Some(its), Some(own)) => its < own && has_room(other),
            _ => false,
        };
        if peers.iter().any(can_take) {
            Some(Self::Rebalance)
        } else {
            Some(Self::Grow)
        }
    }

    /// Returns the advice as complete sentences.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Collect => {
                "No pin needs the space. Run \"ipfs gc\" to delete the content of removed pins."
            }
            Self::Rebalance => {
                "Another peer has room. Run \"rebalance\" to move replicas there, and then \
                 \"ipfs gc\"."
            }
            Self::Grow => {
                "Run \"ipfs gc\" to delete removed pins and folders. If \"du\" shows that older \
                 versions take much of the space, run \"versions --drop-older FOLDER\", which \
                 keeps the present files. Otherwise remove pins, free disk space, or raise the \
                 limit with \"up --storage\". \
                 More machines add space only for pins that have fewer replicas than there are \
                 peers; \"pin edit --replication\" sets that number."
            }
        }
    }

    /// Returns the ctl command to run first.
    pub const fn command(self) -> &'static str {
        match self {
            Self::Rebalance => "rebalance --dry-run",
            Self::Collect | Self::Grow => "ipfs gc",
        }
    }
}

fn is_nearly_full(peer: &HealthPeer) -> bool {
    let disk = peer.used_bytes.zip(peer.total_bytes);
    disk.is_some_and(|(used, total)| total.saturating_sub(used) <= total / NEARLY_FULL_DIVISOR)
}

/// Returns whether a peer is known to have space for new pins.
fn has_room(peer: &HealthPeer) -> bool {
    peer.online && !peer.drained && peer.used_bytes.is_some() && !is_nearly_full(peer)
}

/// Says whether the cluster or only a peer lacks space, with the advice for the cluster that
/// `health` describes.
pub fn no_space_message(health: Option<&HealthSummary>) -> String {
    let peers = health.map_or(&[][..], |health| &health.peers[..]);
    let full = peers
        .iter()
        .find_map(|peer| Some((peer, SpaceRemedy::of(peer, peers)?)));
    let advice = full
        .map_or(SpaceRemedy::Grow, |(_, remedy)| remedy)
        .advice();

    let is_everywhere = match peers {
        [] => false,
        [_] => true,
        _ => peers
            .iter()
            .all(|peer| peer.drained || is_nearly_full(peer)),
    };
    if is_everywhere {
        return format!("{NO_SPACE}. {advice}");
    }

    let Some((peer, _)) = full else {
        return format!("{NO_SPACE_ON_PEER}. {advice}");
    };
    let name = if peer.name.is_empty() {
        peer.id.to_string()
    } else {
        peer.name.clone()
    };
    format!("{NO_SPACE_ON_PEER}: {name:?} is full or nearly full. {advice}")
}

/// Returns whether the full peers would have been enough for an allocation that has failed with
/// `message`.
pub fn lacks_only_space(message: &str, peers: &[HealthPeer]) -> bool {
    let Some(n_needed) = number_after("Needed at least: ", message) else {
        return false;
    };
    let Some(n_available) = number_after("Available candidates: ", message) else {
        return false;
    };

    let n_full = peers
        .iter()
        .filter(|peer| !peer.drained && is_nearly_full(peer))
        .count();
    n_full > 0 && n_available.saturating_add(n_full) >= n_needed
}

/// Returns the number between `label` and the next full stop in `message`.
fn number_after(label: &str, message: &str) -> Option<usize> {
    let (_, rest) = message.split_once(label)?;
    rest.split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::PeerId;

    fn peer(used: u64, pins: u64) -> HealthPeer {
        HealthPeer {
            id: PeerId::random(),
            name: String::new(),
            online: true,
            daemon_up: Some(true),
            drained: false,
            build: None,
            pins: Some(pins),
            used_bytes: Some(used),
            total_bytes: Some(100),
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn full_disk_and_full_disk_quota_count_in_the_words_of_any_c_library() {
        for number in [28, 122] {
            let error = std::io::Error::from_raw_os_error(number);
            assert!(is_no_space(&format!("writing a block: {error}")), "{error}");
        }
    }

    #[test]
    fn rebalance_is_advised_only_if_a_pin_can_move() {
        let remedy = |peers: &[HealthPeer]| SpaceRemedy::of(&peers[0], peers);
        assert_eq!(remedy(&[peer(50, 3)]), None);
        assert_eq!(
            remedy(&[peer(100, 0), peer(0, 0)]),
            Some(SpaceRemedy::Collect)
        );
        assert_eq!(
            remedy(&[HealthPeer {
                total_bytes: Some(0),
                ..peer(0, 0)
            }]),
            Some(SpaceRemedy::Grow)
        );
        assert_eq!(
            remedy(&[peer(100, 3), peer(10, 1)]),
            Some(SpaceRemedy::Rebalance)
        );
        for other in [
            peer(95, 1),
            peer(10, 3),
            HealthPeer {
                drained: true,
                ..peer(0, 0)
            },
        ] {
            assert_eq!(remedy(&[peer(100, 3), other]), Some(SpaceRemedy::Grow));
        }
    }

    #[test]
    fn more_machines_are_advised_only_with_fewer_replicas() {
        let advice = SpaceRemedy::Grow.advice();
        for sentence in advice.split(". ").filter(|text| text.contains("machine")) {
            assert!(sentence.contains("fewer replicas"), "{sentence}");
        }
    }

    #[test]
    fn one_full_peer_is_not_a_full_cluster() {
        let message = |peers| {
            no_space_message(Some(&HealthSummary {
                peers,
                ..HealthSummary::default()
            }))
        };
        let one_full = message(vec![
            peer(0, 1),
            HealthPeer {
                name: "b".into(),
                ..peer(100, 1)
            },
        ]);
        assert!(
            one_full.starts_with("a peer has no space left: \"b\"") && is_no_space(&one_full),
            "{one_full}"
        );
        assert!(message(vec![peer(95, 1), peer(100, 1)]).starts_with(NO_SPACE));
        assert!(message(vec![peer(50, 1)]).starts_with(NO_SPACE));
        assert!(no_space_message(None).starts_with(NO_SPACE_ON_PEER));
    }

    #[test]
    fn too_many_replicas_are_not_blamed_on_space() {
        let error = |n| {
            format!(
                "{NOT_ENOUGH_PEERS}. Needed at least: {n}. Wanted at most: 9. Available candidates: 1. See"
            )
        };
        let peers = [peer(100, 1), peer(0, 0)];
        assert!(lacks_only_space(&error(2), &peers));
        assert!(!lacks_only_space(&error(3), &peers) && !lacks_only_space(&error(2), &peers[1..]));
    }
}
