//! Decides which pins are unavailable or under-replicated, from the pin counts and the members'
//! reports.
//!
//! A member confirms all pins that are allocated to it except those that its report lists. A member
//! without a complete report confirms nothing. A pin needs as many replicas as in `audit`, but a
//! first download that is still running does not make it under-replicated. The release rule does
//! the counting.

use std::collections::{BTreeMap, HashMap, HashSet};

use cluster_types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Replica};
use custody::{Intent, Need, Possession, Witness};
use state::census::{Allocation, Group};

use super::facts::{Facts, Member};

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
    /// Identifies the storage behind the peer, if it has announced that.
    daemon: Option<PeerId>,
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
        let n_wanted = MAX_HEALTH_EXAMPLES - self.examples.len();
        self.examples.extend(examples.iter().take(n_wanted));

        let has_lasting_replica = holders
            .iter()
            .any(|(_, holder)| holder.replica.counts() && !holder.is_drained);
        for (at, (peer, holder)) in holders.iter().enumerate() {
            let is_twin = |(_, other): &(PeerId, Holder)| other.daemon == holder.daemon;
            let is_cause = holder.is_overdue()
                || !has_lasting_replica && holder.replica.is_lacking()
                || holder.daemon.is_some() && holders[..at].iter().any(is_twin);
            if is_cause {
                self.peers.insert(*peer, *holder);
            }
        }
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
    /// The pins that one peer has never had, that another may have lost, and whose download has
    /// failed.
    pub(super) maybe_lost: Affected,
    /// The CIDs of `fetching` and `never_stored`, except those that a peer may once have had.
    pub(super) first_downloads: Vec<Cid>,
    /// Number of pins without a confirmed replica that are older than their peers' records, and are
    /// being fetched.
    pub(super) n_unconfirmed: u64,
    /// Number of pins in `fetching` whose content may be only on a member that is offline.
    pub(super) n_maybe_offline: u64,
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
    /// The pin is being fetched, and a member that may have its only copy is offline.
    FetchingFromOffline,
    NeverStored,
    MaybeLost,
    Unconfirmed,
    Untrusted,
    UnderReplicated,
    Unavailable,
}

/// Returns whether a peer cannot tell if it once had the content.
fn may_have_had(holders: &[(PeerId, Holder)]) -> bool {
    any(holders, |holder| holder.replica == Replica::Missing)
}

fn any(holders: &[(PeerId, Holder)], matches: fn(Holder) -> bool) -> bool {
    holders.iter().any(|(_, holder)| matches(*holder))
}

/// Returns whether the release rule is satisfied, if the replicas that match are taken as pinned.
fn suffices(need: &Need, holders: &[(PeerId, Holder)], matches: fn(Holder) -> bool) -> bool {
    let witnesses: Vec<Witness> = holders
        .iter()
        .filter(|(_, holder)| matches(*holder))
        .map(|(peer, holder)| Witness {
            is_trusted: holder.is_trusted,
            ..Witness::new(*peer, holder.daemon.or(Some(*peer)), Possession::Pinned)
        })
        .collect();
    custody::may_release(Intent::Observe, need, &[], &witnesses).is_allowed()
}

/// Judges a pin by the replicas on its allocated peers. `has_silent_member` says that a member is
/// offline which may have content that is not allocated to it.
fn judge(
    allocation: &Allocation,
    holders: &[(PeerId, Holder)],
    has_silent_member: bool,
) -> Verdict {
    let daemons = holders
        .iter()
        .map(|(peer, holder)| holder.daemon.unwrap_or(*peer));
    let n_daemons = daemons.collect::<HashSet<_>>().len();
    let n_needed = match allocation {
        Allocation::Everywhere { min } => n_daemons.max(*min),
        Allocation::Peers { min, max, .. } => Replica::n_needed(n_daemons, *min, *max),
    };
    let need = Need::each(n_needed).with_trusted(0);
    let has_enough_peers = suffices(&need, holders, |_| true);

    // A note names the peers whose replicas are unknown, so those raise no problem here.
    let is_possible =
        |holder: Holder| holder.replica.counts() || holder.replica == Replica::Unknown;
    if !any(holders, is_possible) {
        return match judge_without_replica(allocation, holders, has_enough_peers) {
            Verdict::Fetching if has_silent_member => Verdict::FetchingFromOffline,
            Verdict::NeverStored if has_silent_member => Verdict::MaybeLost,
            verdict => verdict,
        };
    }

    // No drain replaces the replicas of a pin for every peer, so the members that stay must have
    // their own.
    let is_stranded = allocation.is_everywhere()
        && !any(holders, |holder| {
            !holder.is_drained && !holder.replica.is_lacking()
        });
    let is_short = !suffices(&need, holders, is_possible)
        && (any(holders, Holder::is_overdue) || !has_enough_peers);
    if is_short || is_stranded {
        return Verdict::UnderReplicated;
    }

    let is_held = |holder: Holder| holder.replica.counts();
    if any(holders, is_held) && !suffices(&Need::each(1), holders, is_held) {
        Verdict::Untrusted
    } else {
        Verdict::Sufficient
    }
}

/// Judges a pin that all of its allocated peers are known to lack.
fn judge_without_replica(
    allocation: &Allocation,
    holders: &[(PeerId, Holder)],
    has_enough_peers: bool,
) -> Verdict {
    if holders.is_empty() || any(holders, |holder| holder.replica == Replica::Lost) {
        return Verdict::Unavailable;
    }

    // A peer that has never had the content may be the replacement of one that has lost all its
    // disks. But a pin for every peer is not reallocated, and each member that joins later cannot
    // tell whether anybody had it.
    let is_new = any(holders, |holder| holder.replica == Replica::Pending)
        && (allocation.is_everywhere() || !may_have_had(holders));
    let has_failed = any(holders, |holder| holder.has_failed);

    if !is_new {
        return if has_failed {
            Verdict::Unavailable
        } else {
            Verdict::Unconfirmed
        };
    }

    if has_failed && may_have_had(holders) {
        Verdict::MaybeLost
    } else if has_failed {
        Verdict::NeverStored
    } else if has_enough_peers {
        Verdict::Fetching
    } else {
        Verdict::UnderReplicated
    }
}

/// The state that each peer's replica has unless the peer lists the pin in its report.
struct DefaultHolders {
    members: HashMap<PeerId, Holder>,
    /// The state on a peer that is not a member.
    stranger: Holder,
    /// Anybody can become an untrusted peer, so a pin for every peer needs replicas on the trusted
    /// ones only.
    trusted: Vec<PeerId>,
    has_silent_member: bool,
}

impl DefaultHolders {
    fn new(facts: &Facts) -> Self {
        let mut members = HashMap::with_capacity(facts.members.len());
        let mut trusted = Vec::new();
        for member in &facts.members {
            let holder = Holder {
                replica: member.unlisted_replicas(),
                has_failed: false,
                is_drained: member.drain.is_some(),
                is_trusted: member.is_trusted || facts.counts_untrusted,
                daemon: member.daemon,
            };
            members.insert(member.id, holder);

            let has_retired = member.is_retired() || member.is_drained() && !member.works();
            if member.is_trusted && !has_retired {
                trusted.push(member.id);
            }
        }

        let stranger = Holder {
            replica: if facts.has_waited_for_pings && !facts.is_blind_to_followers {
                Replica::Lost
            } else {
                Replica::Unknown
            },
            has_failed: false,
            is_drained: false,
            is_trusted: false,
            daemon: None,
        };

        Self {
            members,
            stranger,
            trusted,
            has_silent_member: facts.members.iter().any(Member::may_hide_content),
        }
    }

    /// Returns the peers of an allocation, each with the state of its replica.
    fn of(&self, allocation: &Allocation) -> Vec<(PeerId, Holder)> {
        let peers = match allocation {
            Allocation::Everywhere { .. } => &self.trusted,
            Allocation::Peers { peers, .. } => peers,
        };
        peers
            .iter()
            .map(|peer| {
                (
                    *peer,
                    self.members.get(peer).copied().unwrap_or(self.stranger),
                )
            })
            .collect()
    }
}

/// The members that have listed one pin as unconfirmed.
struct Exception<'a> {
    allocation: &'a Allocation,
    listed: Vec<(PeerId, Replica, bool)>,
    /// Whether the pin is among [`Facts::maybe_forgotten`].
    may_be_forgotten: bool,
}

impl Replicas {
    pub(super) fn of(facts: &Facts, could_spread: CouldSpread<'_>) -> Self {
        let defaults = DefaultHolders::new(facts);
        let exceptions = exceptions(facts);
        let mut replicas = Self::default();

        // The listed pins are judged one by one, and then left out of their groups.
        let mut n_listed = HashMap::<&Allocation, u64>::new();
        for (cid, exception) in &exceptions {
            replicas.record_exception(*cid, exception, &defaults);
            *n_listed.entry(exception.allocation).or_default() += 1;
        }

        for group in &facts.counts.groups {
            let allocation = &group.allocation;
            let n_others = group
                .n_pins
                .saturating_sub(n_listed.get(allocation).copied().unwrap_or(0));
            if n_others > 0 {
                let mut examples = group.examples.clone();
                examples.retain(|cid| !exceptions.contains_key(cid));
                let holders = defaults.of(allocation);
                let verdict = judge(allocation, &holders, defaults.has_silent_member);
                replicas.record(verdict, &holders, n_others, &examples);
            }

            replicas.record_allocation(group, could_spread);
        }
        replicas
    }

    /// Judges one pin that members have listed as unconfirmed.
    fn record_exception(&mut self, cid: Cid, exception: &Exception<'_>, defaults: &DefaultHolders) {
        let Exception {
            allocation,
            listed,
            may_be_forgotten,
        } = exception;
        let mut holders = defaults.of(allocation);
        for (peer, holder) in &mut holders {
            if let Some((_, replica, has_failed)) =
                listed.iter().find(|(lister, ..)| lister == peer)
            {
                holder.replica = *replica;
                holder.has_failed = *has_failed;
            }
        }

        let verdict = match judge(allocation, &holders, defaults.has_silent_member) {
            Verdict::Fetching if *may_be_forgotten => Verdict::Unconfirmed,
            Verdict::NeverStored if *may_be_forgotten => Verdict::MaybeLost,
            verdict => verdict,
        };
        let has_never_arrived = matches!(verdict, Verdict::Fetching | Verdict::NeverStored);
        if has_never_arrived && !may_have_had(&holders) {
            self.first_downloads.push(cid);
        }
        self.record(verdict, &holders, 1, &[cid]);
    }

    /// Counts the pins of a group for their peers, and notes if they share a failure domain.
    fn record_allocation(&mut self, group: &Group, could_spread: CouldSpread<'_>) {
        let Allocation::Peers { peers, max, .. } = &group.allocation else {
            self.n_everywhere += group.n_pins;
            return;
        };

        for peer in peers {
            *self.n_allocated.entry(*peer).or_default() += group.n_pins;
        }
        if (2..=*max).contains(&peers.len()) && could_spread(peers) {
            self.in_one_zone.add(group.n_pins, &group.examples, &[]);
        }
    }

    fn record(
        &mut self,
        verdict: Verdict,
        holders: &[(PeerId, Holder)],
        n_pins: u64,
        examples: &[Cid],
    ) {
        let affected = match verdict {
            Verdict::Sufficient => return,
            Verdict::Unconfirmed => {
                self.n_unconfirmed += n_pins;
                return;
            }
            Verdict::Untrusted => {
                self.n_untrusted += n_pins;
                return;
            }
            Verdict::Fetching => &mut self.fetching,
            Verdict::FetchingFromOffline => {
                self.n_maybe_offline += n_pins;
                &mut self.fetching
            }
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
                may_be_forgotten: facts.maybe_forgotten.contains(&pin.cid),
            });
            exception
                .listed
                .push((member.id, pin.replica, pin.has_failed));
        }
    }
    exceptions
}
