//! What one pin needs: pure, given who works.
//!
//! Copies count that peers hold which work. A lost one is replaced when its peer has been away for long enough, up to the
//! pin's maximum; while no other peer can take its place the peer stays in the list, since it may come back.

use cluster_compat::go::time::Time;
use cluster_compat::types::{PeerId, Pin, PinType};

use super::watch::{At, Watch};

/// How a pin stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Standing {
    /// Copies on peers that work.
    pub(super) n_copies: usize,
    /// Copies it should have at least, and at most.
    pub(super) min: usize,
    pub(super) max: usize,
    /// When it is to be repaired; `None` where nothing is missing.
    pub(super) due: Option<At>,
}

/// How a pin stands; `None` for one that is everywhere, has no peers or has expired.
pub(super) fn standing(pin: &Pin, watch: &Watch, now: Time) -> Option<Standing> {
    let (min, max) = (pin.options.replication_factor_min, pin.options.replication_factor_max);
    let (min, max) = (usize::try_from(min).ok()?, usize::try_from(max).ok()?);
    let expire_at = pin.options.expire_at;
    let has_expired = !expire_at.is_zero() && expire_at < now;
    let allocations = pin.allocations.as_deref().unwrap_or_default();
    if allocations.is_empty() || has_expired || matches!(pin.pin_type, PinType::Meta | PinType::Bad) {
        return None;
    }
    let n_lost = allocations.iter().filter(|peer| watch.missing_since(peer).is_some()).count();
    let n_copies = allocations.len() - n_lost;
    let mut standing = Standing { n_copies, min, max, due: None };
    if n_copies < max {
        let lost = allocations.iter().filter_map(|peer| watch.due(peer));
        let lost = lost.map(|(soon, later)| if n_copies < min { soon } else { later }).min();
        // a list that is too short found too few peers when it was made
        let short = (allocations.len() < max).then(|| watch.settled_at());
        standing.due = lost.into_iter().chain(short).min();
    }
    Some(standing)
}

/// The peers a pin gets when it is repaired at `at`; `None` where nothing changes. `candidates` could take it, the best first.
pub(super) fn refill(
    pin: &Pin,
    standing: &Standing,
    watch: &Watch,
    at: At,
    candidates: &[PeerId],
) -> Option<Vec<PeerId>> {
    let allocations = pin.allocations.as_deref().unwrap_or_default();
    let is_replaced = |peer: &PeerId| {
        let due = watch.due(peer);
        due.is_some_and(|(soon, later)| at >= if standing.n_copies < standing.min { soon } else { later })
    };
    let (lost, mut peers): (Vec<PeerId>, Vec<PeerId>) =
        allocations.iter().partition(|peer| is_replaced(peer));
    let n_missing = standing.max.saturating_sub(peers.len());
    let new = candidates.iter().filter(|peer| !allocations.contains(peer)).take(n_missing);
    let n_kept = peers.len();
    peers.extend(new);
    if peers.len() == n_kept {
        return None;
    }
    let n_left = standing.max.saturating_sub(peers.len());
    peers.extend(lost.into_iter().take(n_left));
    Some(peers)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_compat::testing::samples::pin;

    use super::*;

    const PING: Duration = Duration::from_secs(15);

    fn at(seconds: u64) -> At {
        Duration::from_secs(seconds)
    }

    /// Five peers, of which the last `n_lost` never pinged, after `seconds`.
    fn watch(seconds: u64, n_lost: usize) -> (Watch, Vec<PeerId>) {
        let peers: Vec<_> = (0..5).map(|_| PeerId::random()).collect();
        let mut watch = Watch::new(PING, Duration::ZERO, at(0));
        for now in (5..=seconds).step_by(5) {
            let live = peers.iter().take(5 - n_lost);
            watch.tick(at(now), live.map(|peer| (*peer, i64::try_from(now).unwrap(), true)));
        }
        (watch, peers)
    }

    #[test]
    fn too_few_copies_are_urgent_and_enough_can_wait() {
        let (watch, peers) = watch(300, 1);
        let of = |pin: &Pin| standing(pin, &watch, Time::now());
        let due = |pin: &Pin| of(pin).unwrap().due.map(|due| due.as_secs());
        assert_eq!(due(&pin(2, 2, &peers[3..])), Some(60));
        assert_eq!(due(&pin(1, 2, &peers[3..])), Some(120));
        assert_eq!(due(&pin(1, 2, &peers[..2])), None);
        assert_eq!(of(&pin(-1, -1, &[])), None);
    }

    #[test]
    fn lost_copies_are_replaced_up_to_the_maximum_and_kept_where_no_peer_can() {
        let (watch, peers) = watch(300, 1);
        let repaired = |pin: &Pin, now, candidates: &[PeerId]| {
            let standing = standing(pin, &watch, Time::now()).unwrap();
            refill(pin, &standing, &watch, at(now), candidates)
        };
        let two_of_three = pin(2, 3, &[peers[4], peers[0], peers[1]]);
        assert_eq!(repaired(&two_of_three, 100, &peers), None);
        assert_eq!(repaired(&two_of_three, 120, &peers), Some(vec![peers[0], peers[1], peers[2]]));
        assert_eq!(repaired(&two_of_three, 120, &[]), None);
        assert_eq!(repaired(&pin(1, 1, &[peers[4]]), 60, &peers[3..4]), Some(vec![peers[3]]));
        // two places, one candidate: the lost peer keeps the other
        let three = pin(3, 3, &[peers[4], peers[0]]);
        assert_eq!(repaired(&three, 60, &peers[1..2]), Some(vec![peers[0], peers[1], peers[4]]));
    }
}
