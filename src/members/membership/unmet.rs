//! The peers that no member has met: those that an address or an allocation names.
//!
//! They are no members and count in no majority, because Go's `peerstore` also lists strangers. A
//! peer that has addresses and has met nobody is *isolated*: it cannot tell whether it runs alone
//! or is cut off. That ends with the first member, or by the operator's word.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{LONG_GONE_AFTER, PeerId};
use net::monitor::PING;

use super::Membership;
use crate::{MemberState, SavedMember};

/// What is known about a peer that only an address names.
#[derive(Clone, Copy)]
struct Address {
    listed_at: Time,
    /// Whether this peer no longer takes it for a sign that it is cut off.
    is_dismissed: bool,
}

#[derive(Default)]
pub(super) struct Unmet {
    addresses: BTreeMap<PeerId, Address>,
    /// The peers that only allocations name, as of the last count.
    holders: BTreeSet<PeerId>,
    /// Whether this peer knows the pinset. Until then, any address may be the one that has it.
    knows_pinset: bool,
}

impl Membership {
    /// Lists the named peers that have no record. Raft has no use for them.
    pub(super) fn restore_addresses(&self, saved: &BTreeMap<PeerId, &SavedMember>) {
        if self.consensus.can_remove() {
            return;
        }

        for peer in &self.named {
            if self.registry.get(peer).is_some() || !self.consensus.is_trusted(peer) {
                continue;
            }

            let saved = saved.get(peer);
            let listed_at = saved.and_then(|member| member.listed_at);
            let address = Address {
                listed_at: listed_at.unwrap_or_else(Time::now),
                is_dismissed: saved.is_some_and(|member| member.dismissed),
            };
            self.unmet.lock().addresses.insert(*peer, address);
        }
    }

    pub(super) fn addresses_to_save(&self) -> Vec<SavedMember> {
        let entry = |(peer, address): (&PeerId, &Address)| {
            let mut member = SavedMember::new(*peer, MemberState::NotMet);
            member.listed_at = Some(address.listed_at);
            member.dismissed = address.is_dismissed;
            member
        };
        self.unmet.lock().addresses.iter().map(entry).collect()
    }

    /// Drops the addresses that have turned out to be members, removed or foreign.
    pub(super) fn update_addresses(&self, members: &[PeerId]) {
        let mut resolved = self.unmet_addresses();
        resolved.retain(|peer| {
            members.contains(peer) || self.is_removed(peer) || self.is_foreign(peer)
        });

        let knows_pinset = {
            let mut unmet = self.unmet.lock();
            unmet.addresses.retain(|peer, _| !resolved.contains(peer));
            unmet.knows_pinset
        };
        if knows_pinset && members.iter().any(|peer| *peer != self.peer) {
            self.dismiss_addresses();
        }

        // The history of a new peer has only its own changes.
        self.consensus
            .set_isolated(knows_pinset && self.is_isolated());
    }

    pub(crate) fn on_pinset_known(&self) {
        self.unmet.lock().knows_pinset = true;
        self.update_roll();
    }

    /// Ends the isolation for good. The addresses are still dialled.
    pub(crate) fn dismiss_addresses(&self) {
        for address in self.unmet.lock().addresses.values_mut() {
            address.is_dismissed = true;
        }
    }

    /// Returns the peers that only an address names.
    pub fn unmet_addresses(&self) -> Vec<PeerId> {
        self.unmet.lock().addresses.keys().copied().collect()
    }

    /// Returns the addresses that may be the rest of this peer's cluster, if it has met nobody.
    pub fn isolated_from(&self) -> Vec<PeerId> {
        if self.listed().iter().any(|peer| *peer != self.peer) {
            return Vec::new();
        }

        let unmet = self.unmet.lock();
        let addresses = unmet.addresses.iter();
        let open = addresses.filter(|(_, address)| !address.is_dismissed);
        open.map(|(peer, _)| *peer).collect()
    }

    pub fn is_isolated(&self) -> bool {
        !self.isolated_from().is_empty()
    }

    /// Returns whether a peer that lacks the pinset no longer waits for an address.
    pub(crate) fn has_given_up_on(&self, peer: &PeerId) -> bool {
        let Some(address) = self.unmet.lock().addresses.get(peer).copied() else {
            return false;
        };

        let listed_nanos = Time::now()
            .unix_nanos()
            .saturating_sub(address.listed_at.unix_nanos());
        let listed_for = Duration::from_nanos(u64::try_from(listed_nanos).unwrap_or(0));
        let has_tried = self.uptime() >= self.time_to_reach();
        address.is_dismissed || has_tried && listed_for.max(self.uptime()) >= LONG_GONE_AFTER
    }

    /// Notes the peers to which pins are allocated, and returns those that nobody has met.
    pub fn note_allocated(&self, mut peers: BTreeSet<PeerId>) -> BTreeSet<PeerId> {
        for peer in self.detector().peers() {
            peers.remove(peer);
        }
        peers.retain(|peer| !self.is_removed(peer) && self.consensus.is_trusted(peer));

        self.unmet.lock().holders.clone_from(&peers);
        peers
    }

    /// Returns whether only an address or an allocation names a peer.
    pub fn is_unmet(&self, peer: &PeerId) -> bool {
        let is_named = {
            let unmet = self.unmet.lock();
            unmet.addresses.contains_key(peer) || unmet.holders.contains(peer)
        };
        is_named && self.monitor.latest_of(PING, peer).is_none()
    }
}
