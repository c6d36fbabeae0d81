//! Decides which pins are unavailable or under-replicated, from the pin counts and the members'
//! reports.
//!
//! A member confirms all pins that are allocated to it except those that its report lists. A member
//! without a complete report confirms nothing. A pin needs as many replicas as in `audit`, but a
//! first download that is still running does not make it under-replicated.

use std::collections::{BTreeMap, HashMap};

use cluster_compat::types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Purpose, Replica};

use super::assess::Facts;
use super::census::Allocation;

/// Tells whether replicas on the given peers could be spread over more failure domains.
pub(super) type CouldSpread<'a> = &'a dyn Fn(&[PeerId]) -> bool;

/// The replica of a pin on one of its allocated peers. A peer that cannot be reached has lost it
/// for the time being.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holder {
    pub(super) replica: Replica,
    pub(super) has_failed: bool,
    is_drained: bool,
    is_trusted: bool,
}

impl Holder {
    /// Returns whether the replica should exist by now, and is known not to.
    fn is_overdue(self) -> bool {
        self.has_failed || matches!(self.replica, Replica::Lost | Replica::Missing)
    }
}

/// The pins that have one kind of problem.
#[derive(Debug, Default)]
pub(super) struct Affected {
    pub(super) n_pins: u64,
    pub(super) examples: Vec<Cid>,
    /// The allocated peers that do not provide their replicas of these pins, each with one such
    /// replica.
    pub(super) peers: BTreeMap<PeerId, Holder>,
}

impl Affected {
    pub(super) fn add(&mut self, n_pins: u64, examples: &[Cid], holders: &[(PeerId, Holder)]) {
        self.n_pins += n_pins;
        self.examples.extend(
            examples
                .iter()
                .take(MAX_HEALTH_EXAMPLES - self.examples.len()),
        );
        let is_alone = !holders
            .iter()
            .any(|(_, holder)| holder.replica.counts() && !holder.is_drained);
        let is_cause =
            |holder: &Holder| holder.is_overdue() || is_alone && holder.replica.is_lacking();
        self.peers.extend(
            holders
                .iter()
                .copied()
                .filter(|(_, holder)| is_cause(holder)),
        );
    }
}

/// The state of all replicas.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    pub(super) unavailable: Affected,
    pub(super) under_replicated: Affected,
    pub(super) in_one_zone: Affected,
    /// The pins whose first download is running.
    pub(super) fetching: Affected,
    /// The pins whose first download has failed.
    pub(super) never_stored: Affected,
    /// The pins for every peer that one peer has never had, that another may have lost, and whose
    /// download has failed.
    pub(super) maybe_lost: Affected,
    /// The CIDs of `fetching` and `never_stored`, except those that a peer may once have had.
    pub(super) first_downloads: Vec<Cid>,
    /// Number of pins without a confirmed replica that are older than their peers' records, and are
    /// being fetched.
    pub(super) n_unconfirmed: u64,
    /// Number of pins that only untrusted peers confirm.
    pub(super) n_untrusted: u64,
    /// Number of pins that name each peer in their allocations.
    pub(super) n_allocated: HashMap<PeerId, u64>,
    /// Number of pins that every member holds.
    pub(super) n_everywhere: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Nothing is known to be wrong. A note names the peers whose replicas are unknown.
    Sufficient,
    Fetching,
    NeverStored,
    MaybeLost,
    Unconfirmed,
    Untrusted,
    UnderReplicated,
    Unavailable,
}

/// Returns whether a peer cannot tell if it once had the content.
fn may_have_had(holders: &[(PeerId, Holder)]) -> bool {
    holders
        .iter()
        .any(|(_, holder)| holder.replica == Replica::Missing)
}

fn judge(allocation: &Allocation, holders: &[(PeerId, Holder)]) -> Verdict {
    let count = |matches: fn(Holder) -> bool| {
        holders
            .iter()
            .filter(|(_, holder)| matches(*holder))
            .count()
    };
    let n_needed = match allocation {
        Allocation::Everywhere => holders.len(),
        Allocation::Peers { min, max, .. } => Replica::n_needed(holders.len(), *min, *max),
    };
    let n_held = count(|holder| holder.replica.counts());
    let n_unknown = count(|holder| holder.replica == Replica::Unknown);
    let has_failed = count(|holder| holder.has_failed) > 0;
    let has_enough_peers = holders.len() >= n_needed;
    if n_held + n_unknown == 0 {
        // A peer that has never had the content may be the replacement of one that has lost all its
        // disks. But a pin for every peer is not reallocated, and each member that joins later
        // cannot tell whether anybody had it.
        let is_new = count(|holder| holder.replica == Replica::Pending) > 0
            && (*allocation == Allocation::Everywhere || !may_have_had(holders));
        return match (is_new, has_failed) {
            _ if holders.is_empty() || count(|holder| holder.replica == Replica::Lost) > 0 => {
                Verdict::Unavailable
            }
            (true, true) if may_have_had(holders) => Verdict::MaybeLost,
            (true, true) => Verdict::NeverStored,
            (true, false) if has_enough_peers => Verdict::Fetching,
            (true, false) => Verdict::UnderReplicated,
            (false, true) => Verdict::Unavailable,
            (false, false) => Verdict::Unconfirmed,
        };
    }
    // No drain replaces the replicas of a pin for every peer, so the members that stay must have
    // their own.
    let is_stranded = *allocation == Allocation::Everywhere
        && count(|holder| !holder.is_drained && !holder.replica.is_lacking()) == 0;
    let is_short =
        n_held + n_unknown < n_needed && (count(Holder::is_overdue) > 0 || !has_enough_peers);
    if is_short || is_stranded {
        Verdict::UnderReplicated
    } else if n_held > 0
        && !Purpose::Report
            .counts_untrusted(count(|holder| holder.replica.counts() && holder.is_trusted))
    {
        Verdict::Untrusted
    } else {
        Verdict::Sufficient
    }
}

/// The members that have listed one pin as unconfirmed.
struct Exception<'a> {
    allocation: &'a Allocation,
    listed: Vec<(PeerId, Replica, bool)>,
}

impl Replicas {
    pub(super) fn of(facts: &Facts, could_spread: CouldSpread<'_>) -> Self {
        let members = facts.members.iter().map(|member| {
            let is_drained = member.drain.is_some();
            let is_trusted = member.is_trusted || facts.counts_untrusted;
            (
                member.id,
                Holder {
                    replica: member.unlisted_replicas(),
                    has_failed: false,
                    is_drained,
                    is_trusted,
                },
            )
        });
        let members: HashMap<PeerId, Holder> = members.collect();
        let replica = if facts.has_waited_for_pings {
            Replica::Lost
        } else {
            Replica::Unknown
        };
        let stranger = Holder {
            replica,
            has_failed: false,
            is_drained: false,
            is_trusted: false,
        };
        // Anybody can become an untrusted peer, so a pin for every peer needs replicas on the
        // trusted ones only.
        let trusted: Vec<PeerId> = facts
            .members
            .iter()
            .filter(|member| member.is_trusted)
            .map(|member| member.id)
            .collect();
        let holders_of = |allocation: &Allocation| -> Vec<(PeerId, Holder)> {
            let peers = match allocation {
                Allocation::Everywhere => &trusted,
                Allocation::Peers { peers, .. } => peers,
            };
            peers
                .iter()
                .map(|peer| (*peer, members.get(peer).copied().unwrap_or(stranger)))
                .collect()
        };

        let mut replicas = Self::default();
        let exceptions = exceptions(facts);
        // The listed pins are judged one by one, and then left out of their groups.
        let mut n_listed = HashMap::<&Allocation, u64>::new();
        for (cid, Exception { allocation, listed }) in &exceptions {
            let mut holders = holders_of(allocation);
            for (peer, holder) in &mut holders {
                if let Some((_, replica, has_failed)) =
                    listed.iter().find(|(lister, ..)| lister == peer)
                {
                    holder.replica = *replica;
                    holder.has_failed = *has_failed;
                }
            }
            if matches!(
                judge(allocation, &holders),
                Verdict::Fetching | Verdict::NeverStored
            ) && !may_have_had(&holders)
            {
                replicas.first_downloads.push(*cid);
            }
            replicas.record(allocation, &holders, 1, &[*cid]);
            *n_listed.entry(allocation).or_default() += 1;
        }
        for group in &facts.counts.groups {
            let allocation: &Allocation = &group.allocation;
            let n_others = group
                .n_pins
                .saturating_sub(n_listed.get(allocation).copied().unwrap_or(0));
            if n_others > 0 {
                let examples: Vec<Cid> = group
                    .examples
                    .iter()
                    .copied()
                    .filter(|cid| !exceptions.contains_key(cid))
                    .collect();
                replicas.record(allocation, &holders_of(allocation), n_others, &examples);
            }
            let Allocation::Peers { peers, max, .. } = allocation else {
                replicas.n_everywhere += group.n_pins;
                continue;
            };
            for peer in peers {
                *replicas.n_allocated.entry(*peer).or_default() += group.n_pins;
            }
            if (2..=*max).contains(&peers.len()) && could_spread(peers) {
                replicas.in_one_zone.add(group.n_pins, &group.examples, &[]);
            }
        }
        replicas
    }

    fn record(
        &mut self,
        allocation: &Allocation,
        holders: &[(PeerId, Holder)],
        n_pins: u64,
        examples: &[Cid],
    ) {
        let affected = match judge(allocation, holders) {
            Verdict::Sufficient => return,
            Verdict::Unconfirmed => return self.n_unconfirmed += n_pins,
            Verdict::Untrusted => return self.n_untrusted += n_pins,
            Verdict::Fetching => &mut self.fetching,
            Verdict::NeverStored => &mut self.never_stored,
            Verdict::MaybeLost => &mut self.maybe_lost,
            Verdict::UnderReplicated => &mut self.under_replicated,
            Verdict::Unavailable => &mut self.unavailable,
        };
        affected.add(n_pins, examples, holders);
    }
}

/// Merges the unconfirmed replicas in the reports of the working members by CID.
fn exceptions(facts: &Facts) -> BTreeMap<Cid, Exception<'_>> {
    let mut exceptions = BTreeMap::new();
    for member in facts.members.iter().filter(|member| member.works()) {
        let Ok(report) = &member.report else { continue };
        for (pin, allocation) in &report.unconfirmed {
            let exception = exceptions.entry(pin.cid).or_insert_with(|| Exception {
                allocation,
                listed: Vec::new(),
            });
            exception
                .listed
                .push((member.id, pin.replica, pin.has_failed));
        }
    }
    exceptions
}
