//! The problems of pins that lack replicas.

use cluster_types::text::enumerate_first;
use cluster_types::{PeerId, Replica};

use crate::health::diagnosis::Diagnosis;
use crate::health::facts::Facts;
use crate::health::problem::{MAX_NAMED, Problem};
use crate::health::replicas::{Affected, Holder, Replicas};

/// Says what is wrong with the peers of the affected pins.
fn cause(facts: &Facts, affected: &Affected) -> String {
    if affected.peers.is_empty() {
        return "too few peers are allocated".to_owned();
    }

    let named = affected.peers.iter().take(MAX_NAMED);
    let causes: Vec<String> = named
        .map(|(peer, holder)| cause_of_peer(facts, peer, holder))
        .collect();
    enumerate_first(&causes, affected.peers.len())
}

/// Says why a peer does not provide a replica.
fn cause_of_peer(facts: &Facts, peer: &PeerId, holder: &Holder) -> String {
    let Some(member) = facts.members.iter().find(|member| member.id == *peer) else {
        return format!("{peer} is not a member");
    };

    let name = member.label();
    if !member.is_online {
        format!("{name} is offline")
    } else if member.has_failed_disk {
        format!("a disk of {name} has failed")
    } else if !member.works() {
        format!("the IPFS daemon of {name} is offline")
    } else if holder.replica == Replica::Lost {
        format!("the IPFS daemon of {name} has lost content")
    } else if holder.has_failed {
        format!("pinning fails on {name}")
    } else if let Some(twin) = member.twin(&facts.members)
        && !holder.replica.is_lacking()
    {
        format!("{name} uses the same IPFS daemon as {}", twin.label())
    } else {
        format!("{name} is still fetching")
    }
}

/// Returns one problem for each way in which pins lack replicas.
pub(super) fn pin_problems(facts: &Facts, replicas: &Replicas) -> Vec<Problem> {
    let mut broken = Affected::default();
    broken.add(facts.broken_roots.len() as u64, &facts.broken_roots, &[]);
    let unavailable = Diagnosis::PinsUnavailable(cause(facts, &replicas.unavailable));
    let too_few = Diagnosis::PinsUnderReplicated(cause(facts, &replicas.under_replicated));

    let ways = [
        (unavailable, &replicas.unavailable),
        (Diagnosis::ShardsMissing, &broken),
        (Diagnosis::PinsNeverStored, &replicas.never_stored),
        (Diagnosis::PinsMaybeLost, &replicas.maybe_lost),
        (too_few, &replicas.under_replicated),
        (Diagnosis::PinsInOneZone, &replicas.in_one_zone),
        (Diagnosis::PinsFetching, &replicas.fetching),
    ];
    let present = ways.into_iter().filter(|(_, pins)| pins.n_pins > 0);
    let problem = |(diagnosis, pins): (Diagnosis, &Affected)| {
        Problem::new(diagnosis).with_pins(Some(pins.n_pins), &pins.examples)
    };
    present.map(problem).collect()
}
