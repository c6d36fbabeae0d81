//! Decides which pins are unavailable or under-replicated, from the pin counts and the state of the members.
//!
//! The number of replicas that a pin needs is the same as in `audit`. Unlike `audit`, this module does not report a pin
//! as under-replicated if its only missing replicas are still being fetched for the first time.

use std::collections::{BTreeSet, HashMap};

use cluster_compat::types::{Cid, MAX_HEALTH_EXAMPLES, PeerId};

use super::assess::Facts;
use super::census::Allocation;

/// Tells whether replicas on the given peers could be spread over more failure domains.
pub(super) type CouldSpread<'a> = &'a dyn Fn(&[PeerId]) -> bool;

/// The pins that have one kind of problem.
#[derive(Debug, Default)]
pub(super) struct Affected {
    pub(super) n_pins: u64,
    pub(super) examples: Vec<Cid>,
    /// The allocated peers that do not provide their replicas of these pins.
    pub(super) peers: BTreeSet<PeerId>,
}

impl Affected {
    fn add(&mut self, n_pins: u64, examples: &[Cid], peers: &[PeerId]) {
        self.n_pins += n_pins;
        self.examples.extend(examples.iter().take(MAX_HEALTH_EXAMPLES - self.examples.len()));
        self.peers.extend(peers);
    }
}

/// The state of all replicas.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    pub(super) unavailable: Affected,
    pub(super) under_replicated: Affected,
    pub(super) in_one_zone: Affected,
    /// The pins that have lost no replica, but have none yet.
    pub(super) fetching: Affected,
    /// Number of pins that name each peer in their allocations.
    pub(super) n_allocated: HashMap<PeerId, u64>,
    /// Number of pins that every member holds.
    pub(super) n_everywhere: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Sufficient,
    Fetching,
    UnderReplicated,
    Unavailable,
}

/// Judges a pin of which `n_lost` replicas are offline or have failed, and `n_pending` are still being fetched.
fn judge(allocation: &Allocation, n_peers: usize, n_lost: usize, n_pending: usize) -> Verdict {
    let n_needed = match allocation {
        Allocation::Everywhere => n_peers,
        Allocation::Peers { min, max, .. } => n_peers.min(*max).max(*min),
    };
    let n_held = n_peers.saturating_sub(n_lost + n_pending);
    if n_held == 0 && n_lost == 0 && n_pending > 0 && n_peers >= n_needed {
        Verdict::Fetching
    } else if n_held >= n_needed || (n_lost == 0 && n_peers >= n_needed) {
        Verdict::Sufficient
    } else if n_held == 0 && (n_lost > 0 || n_peers == 0) {
        Verdict::Unavailable
    } else {
        Verdict::UnderReplicated
    }
}

/// The replicas of one pin that working peers have reported not to have.
struct Exception<'a> {
    allocation: &'a Allocation,
    failed: Vec<PeerId>,
    n_pending: usize,
}

impl Replicas {
    pub(super) fn of(facts: &Facts, could_spread: CouldSpread<'_>) -> Self {
        let works: HashMap<PeerId, bool> =
            facts.members.iter().map(|member| (member.id, member.works())).collect();
        // Anybody can become an untrusted peer, so a pin for every peer needs replicas on the trusted ones only.
        let trusted: Vec<PeerId> =
            facts.members.iter().filter(|member| member.is_trusted).map(|member| member.id).collect();
        let lost_of = |allocation: &Allocation| -> (usize, Vec<PeerId>) {
            let peers = match allocation {
                Allocation::Everywhere => &trusted,
                Allocation::Peers { peers, .. } => peers,
            };
            let is_lost = |peer: &PeerId| !works.get(peer).copied().unwrap_or(!facts.has_waited_for_pings);
            (peers.len(), peers.iter().copied().filter(is_lost).collect())
        };

        let mut replicas = Self::default();
        // Pins whose verdict differs from that of their group are counted one by one, and then left out of the group.
        let mut singled_out = HashMap::<&Allocation, Vec<Cid>>::new();
        for (cid, Exception { allocation, failed, n_pending }) in exceptions(facts) {
            let (n_peers, mut lost) = lost_of(allocation);
            let of_group = judge(allocation, n_peers, lost.len(), 0);
            lost.extend(failed);
            let verdict = judge(allocation, n_peers, lost.len(), n_pending);
            if verdict != of_group {
                replicas.record(verdict, 1, &[cid], &lost);
                singled_out.entry(allocation).or_default().push(cid);
            }
        }
        for group in &facts.counts.groups {
            let allocation: &Allocation = &group.allocation;
            let (n_peers, lost) = lost_of(allocation);
            let verdict = judge(allocation, n_peers, lost.len(), 0);
            if verdict != Verdict::Sufficient {
                let left_out = singled_out.get(allocation).map(Vec::as_slice).unwrap_or_default();
                let examples: Vec<Cid> =
                    group.examples.iter().copied().filter(|cid| !left_out.contains(cid)).collect();
                replicas.record(
                    verdict,
                    group.n_pins.saturating_sub(left_out.len() as u64),
                    &examples,
                    &lost,
                );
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

    fn record(&mut self, verdict: Verdict, n_pins: u64, examples: &[Cid], lost: &[PeerId]) {
        match verdict {
            Verdict::Unavailable if n_pins > 0 => self.unavailable.add(n_pins, examples, lost),
            Verdict::UnderReplicated if n_pins > 0 => self.under_replicated.add(n_pins, examples, lost),
            Verdict::Fetching => self.fetching.add(n_pins, examples, lost),
            _ => {}
        }
    }
}

/// Merges the absent replicas in the reports of the working members by CID.
fn exceptions(facts: &Facts) -> HashMap<Cid, Exception<'_>> {
    let mut exceptions = HashMap::new();
    for member in facts.members.iter().filter(|member| member.works()) {
        let Ok(report) = &member.report else { continue };
        for absent in &report.absent {
            let allocation = &absent.allocation;
            if *allocation == Allocation::Everywhere && !member.is_trusted {
                continue;
            }
            let exception = exceptions.entry(absent.cid).or_insert_with(|| Exception {
                allocation,
                failed: Vec::new(),
                n_pending: 0,
            });
            if absent.has_failed {
                exception.failed.push(member.id);
            } else {
                exception.n_pending += 1;
            }
        }
    }
    exceptions
}
