//! Derives from the members' reports which pins need a look if pins are counted by their status.

use std::collections::{BTreeSet, HashMap, HashSet};

use cluster_api::listing::Confirmations;
use cluster_types::{GlobalPinInfo, PeerId, PinInfoShort, Replica, TrackerStatus};
use state::census::Allocation;

use super::facts::Facts;

/// Returns `None` if a working member has not said which of its replicas it confirms.
pub(super) fn of(facts: &Facts) -> Option<Confirmations> {
    let mut exceptions = BTreeSet::new();
    let mut statuses = GlobalPinInfo::default();
    let mut daemons = HashMap::new();

    for member in &facts.members {
        let counts = member.is_trusted || facts.counts_untrusted;
        let status = match (member.unlisted_replicas(), &member.report) {
            (Replica::Confirmed, Ok(report)) => {
                exceptions.extend(report.unconfirmed.iter().map(|(pin, _)| pin.cid));
                TrackerStatus::PINNED
            }
            (Replica::Lost, _) => TrackerStatus::CLUSTER_ERROR,
            _ => return None,
        };

        if status == TrackerStatus::PINNED
            && counts
            && let Some(daemon) = member.daemon
        {
            daemons.insert(member.id, daemon);
        }
        statuses.add_view(&member.id, row(facts, status));
    }

    let counts = &facts.counts;
    let has_minimum = |allocation| has_minimum(allocation, &daemons, facts.members.len());
    let are_others_pinned = counts.covers_pinset
        && counts.n_unchecked == 0
        && counts
            .groups
            .iter()
            .all(|group| has_minimum(&group.allocation));

    Some(Confirmations {
        exceptions,
        statuses,
        are_others_pinned,
    })
}

/// Returns true only if the peers in `daemons` certainly give an allocation its minimum.
fn has_minimum(
    allocation: &Allocation,
    daemons: &HashMap<PeerId, PeerId>,
    n_members: usize,
) -> bool {
    let (holders, min): (HashSet<&PeerId>, usize) = match allocation {
        Allocation::Everywhere { min } => (daemons.values().collect(), n_members.min(2).max(*min)),
        Allocation::Peers { peers, min, .. } => (
            peers.iter().filter_map(|peer| daemons.get(peer)).collect(),
            *min,
        ),
    };
    holders.len() >= min.max(1)
}

fn row(facts: &Facts, status: TrackerStatus) -> PinInfoShort {
    PinInfoShort {
        peername: String::new(),
        ipfs_peer_id: None,
        ipfs_peer_addresses: Vec::new(),
        status,
        timestamp: facts.now,
        error: String::new(),
        attempt_count: 0,
        priority_pin: false,
        retained: None,
    }
}
