//! Who is on the list of members, and in which state.
//!
//! A trusted peer enters the list by a ping, or by the word of another member. It leaves only by
//! `peers rm`. With Raft, the log has the list instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::PeerId;
use cluster_types::go::time::Time;
use wire::members::MemberRecord;

use super::Membership;
use crate::member_state::Silence;
use crate::registry::CONTACT_PRECISION_NANOS;
use crate::{MemberState, Roster, SavedMember};

/// A peer that was away tries to reach the members for this many ping intervals, before it takes
/// them for long gone.
const PINGS_TO_REACH: u32 = 20;

/// What the registry and the failure detector do not know about the members.
#[derive(Default)]
pub(super) struct Roll {
    long_gone: BTreeSet<PeerId>,
    /// The members that were not offline at the end of this peer's last run.
    online_before_start: BTreeSet<PeerId>,
    /// The members that were long gone to the member whose list came last.
    gone_for_others: BTreeSet<PeerId>,
    /// The peers whose addresses the network has been told to keep.
    kept: Vec<PeerId>,
}

impl Membership {
    /// Completes the stored members with the saved list. Performs blocking I/O.
    pub(super) fn restore(&self, saved: &[SavedMember]) {
        let saved: BTreeMap<PeerId, &SavedMember> = saved
            .iter()
            .filter_map(|member| Some((member.peer()?, member)))
            .collect();
        for (peer, member) in &saved {
            if let Some(topic) = &member.topic {
                self.network.foreign_peers().note(*peer, topic);
            }
        }

        // An operator detaches a peer from its cluster by deleting its state and its addresses.
        let mut records: Vec<_> = saved
            .values()
            .filter_map(|member| member.record())
            .collect();
        records.retain(|record| {
            let peer = &record.peer;
            record.is_removed || self.named.contains(peer) || self.registry.get(peer).is_some()
        });
        self.registry.restore(records);
        self.restore_addresses(&saved);

        let listed = self.registry.present();
        for peer in listed.iter().filter(|peer| self.consensus.is_trusted(peer)) {
            self.detector().add_member(*peer);
            let state = saved.get(peer).map(|member| member.state);
            if matches!(state, None | Some(MemberState::Online)) {
                self.roll.lock().online_before_start.insert(*peer);
            }
            if state == Some(MemberState::LongGone) {
                self.detector().assume_missing(peer);
                self.roll.lock().long_gone.insert(*peer);
            }
        }
        self.update_roll();
    }

    /// Returns the list for the next start.
    pub fn to_save(&self) -> Vec<SavedMember> {
        let mut saved = Vec::new();
        for record in self.registry.all() {
            let state = self.state_of(&record.peer);
            saved.push(SavedMember::of_record(record, state));
        }
        saved.extend(self.addresses_to_save());

        for (peer, topic) in self.network.foreign_peers().all() {
            let mut member = SavedMember::new(peer, MemberState::Foreign);
            member.topic = Some(topic);
            saved.push(member);
        }
        saved
    }

    /// Finds the members that are long gone, and has all addresses kept.
    pub(crate) fn update_roll(&self) {
        let mut dialled = self.listed();
        self.update_addresses(&dialled);
        dialled.extend(self.unmet_addresses());

        let missing = self.detector().missing();
        let long_gone: Vec<PeerId> = missing
            .into_iter()
            .filter(|(peer, since)| self.has_been_silent_for_long(peer, *since))
            .map(|(peer, _)| peer)
            .collect();

        self.consensus.set_long_gone(&long_gone);

        let mut roll = self.roll.lock();
        roll.long_gone = BTreeSet::from_iter(long_gone);
        if roll.kept != dialled {
            self.network.keep_addrs_of(&dialled);
            roll.kept = dialled;
        }
    }

    /// Returns whether a member that has been offline since an uptime is long gone.
    fn has_been_silent_for_long(&self, peer: &PeerId, since: Duration) -> bool {
        if *peer == self.peer {
            return false;
        }

        let stored = self.silent_since(peer).map_or(0, |at| {
            Time::now().unix_nanos().saturating_sub(at.unix_nanos())
        });
        let silence = Silence {
            stored: Duration::from_nanos(u64::try_from(stored).unwrap_or(0)),
            observed: self.uptime().saturating_sub(since),
            was_long_gone: self.is_long_gone(peer) || self.is_gone_for_others(peer),
        };

        if self.network.addrs_of(&[*peer]).is_empty() {
            silence.is_long_gone(Duration::ZERO)
        } else {
            silence.is_long_gone(self.time_to_reach())
        }
    }

    /// Notes whom another member has found to be long gone, which spares this peer the attempt.
    pub(super) fn note_verdicts(&self, records: &[MemberRecord]) {
        let long_gone = records.iter().filter(|record| record.is_long_gone);
        self.roll.lock().gone_for_others = long_gone.map(|record| record.peer).collect();
    }

    fn is_gone_for_others(&self, peer: &PeerId) -> bool {
        self.roll.lock().gone_for_others.contains(peer)
    }

    pub(crate) fn was_online_before_start(&self, peer: &PeerId) -> bool {
        self.roll.lock().online_before_start.contains(peer)
    }

    pub(crate) fn time_to_reach(&self) -> Duration {
        self.ping_every * PINGS_TO_REACH
    }

    /// Returns the stored time of the last contact with a member.
    pub fn silent_since(&self, peer: &PeerId) -> Option<Time> {
        let seen_at = self.registry.get(peer)?.seen_at;
        (seen_at > 0).then(|| Time::from_unix_nanos(seen_at))
    }

    pub fn state_of(&self, peer: &PeerId) -> MemberState {
        if self.is_foreign(peer) {
            MemberState::Foreign
        } else if self.is_removed(peer) {
            MemberState::Removed
        } else if self.is_long_gone(peer) {
            MemberState::LongGone
        } else if self.is_unmet(peer) {
            MemberState::NotMet
        } else if self.is_missing(peer) {
            MemberState::Offline
        } else {
            MemberState::Online
        }
    }

    pub fn is_long_gone(&self, peer: &PeerId) -> bool {
        self.roll.lock().long_gone.contains(peer)
    }

    /// Returns whether a peer has another `cluster_name`.
    pub fn is_foreign(&self, peer: &PeerId) -> bool {
        self.network.foreign_peers().contains(peer)
    }

    /// Returns whether a peer cannot change the pinset, because it is untrusted or says so itself.
    pub(crate) fn is_follower(&self, peer: &PeerId) -> bool {
        !self.consensus.is_trusted(peer) || self.registry.is_follower(peer)
    }

    /// Returns every member on the list, including this peer and those that are long gone.
    pub fn listed(&self) -> Vec<PeerId> {
        self.detector().members()
    }

    /// Returns the members that are worth waiting for: all that are not long gone, including this
    /// peer. A report must account for the [others](Self::long_gone_members) too.
    pub fn members(&self) -> Vec<PeerId> {
        let mut members = self.listed();
        members.retain(|peer| !self.is_long_gone(peer));
        members
    }

    /// Returns the members that are long gone, and may have changes and content that this peer
    /// lacks.
    pub fn long_gone_members(&self) -> Vec<PeerId> {
        let mut members = self.listed();
        members.retain(|peer| self.is_long_gone(peer));
        members
    }

    /// Returns the other members that may have changes which this peer lacks, however long they
    /// have been silent.
    pub fn possible_writers(&self) -> Vec<PeerId> {
        let mut members = self.long_gone_members();
        members.retain(|peer| !self.is_follower(peer));
        members.extend(self.other_writers());
        members
    }

    /// Returns whether half or more of the members that can write are offline or long gone. Those
    /// that are offline and `is_stopped` on purpose are not counted.
    pub fn lacks_majority(&self, is_stopped: impl Fn(&PeerId) -> bool) -> bool {
        let mut others = self.possible_writers();
        others.retain(|peer| !self.is_missing(peer) || !is_stopped(peer));

        let n_away = others.iter().filter(|peer| self.is_missing(peer)).count();
        n_away * 2 > others.len()
    }

    /// Returns the latest time at which a long-gone member may have been online.
    pub fn long_gone_until(&self) -> Option<Time> {
        let members = self.long_gone_members();
        let contacts = members.iter().filter_map(|peer| self.silent_since(peer));
        let latest = contacts.max()?.unix_nanos();
        Some(Time::from_unix_nanos(
            latest.saturating_add(CONTACT_PRECISION_NANOS),
        ))
    }

    /// Returns the members that a request to all asks, and those that it leaves out. A connected
    /// member is asked even without a valid ping, for example because its clock is behind.
    pub async fn roster(&self) -> Result<Roster> {
        let mut roster = Roster::of(self.consensus.peers().await.map_err(Error::internal)?);
        // Raft lists its offline members too.
        if self.consensus.can_remove() {
            roster.present.retain(|peer| !self.is_long_gone(peer));
            return Ok(roster);
        }

        let connected = self.network.connected_peers();
        for peer in self.members() {
            if roster.present.contains(&peer) {
                continue;
            }

            if peer == self.peer || connected.contains(&peer) && !self.is_missing(&peer) {
                roster.present.push(peer);
            } else {
                roster.absent.push(peer);
            }
        }
        Ok(roster)
    }

    /// Returns the other members that can write, and are not long gone.
    pub fn other_writers(&self) -> Vec<PeerId> {
        let mut members = self.members();
        members.retain(|peer| *peer != self.peer && !self.is_follower(peer));
        members
    }
}
