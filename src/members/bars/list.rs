//! The replicated list of bars, and the rules by which it changes. It does no I/O.
//!
//! Of two records of a peer, the later round wins, and within a round the later state.
//!
//! Two sides of a split cluster can remove each other. The earlier removal then counts: an
//! admission by the side that made it ends the bars of both. An admission by the other side does
//! not, or a removed machine could let itself in by removing and admitting a member.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::PeerId;
use wire::bars::{Bar, BarState, MemberDaemon, Message};

/// Maximum number of bars, and of members whose daemons are remembered.
const MAX_PEERS: usize = 4096;

/// Maximum numbers of daemons and of addresses in one bar.
const MAX_DAEMONS: usize = 4;
pub(super) const MAX_ADDRS: usize = 8;

/// Maximum number of characters of a name in a bar.
const MAX_NAME_CHARS: usize = 128;

/// What the notice on a refused connection means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The sender's side has removed this peer.
    OfThisPeer,
    /// The same, and this peer's side has removed the sender afterwards.
    OfThisSide,
    /// This peer's side has removed the sender, and was the first to remove the other.
    OfSender,
    /// The sender's side was the first to remove the other, and has now admitted this peer.
    Outdated,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BarList {
    own: PeerId,
    bars: BTreeMap<PeerId, Bar>,
    /// The daemon of each member. Pings do not outlast a restart, and a removal may come later.
    daemons: BTreeMap<PeerId, PeerId>,
}

impl BarList {
    pub(super) const fn new(own: PeerId) -> Self {
        Self {
            own,
            bars: BTreeMap::new(),
            daemons: BTreeMap::new(),
        }
    }

    pub(super) fn bars(&self) -> Vec<Bar> {
        self.bars.values().cloned().collect()
    }

    pub(super) fn daemons(&self) -> Vec<MemberDaemon> {
        let entries = self.daemons.iter();
        entries
            .map(|(&peer, &daemon)| MemberDaemon { peer, daemon })
            .collect()
    }

    pub(super) fn get(&self, peer: &PeerId) -> Option<&Bar> {
        self.bars.get(peer)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bars.is_empty()
    }

    /// Returns the bar by which this peer refuses another.
    pub(super) fn in_force(&self, peer: &PeerId) -> Option<&Bar> {
        let bar = self.bars.get(peer)?;
        (bar.state == BarState::Barred && *peer != self.own).then_some(bar)
    }

    pub(super) fn refused_peers(&self) -> BTreeSet<PeerId> {
        let peers = self.bars.keys().copied();
        peers.filter(|peer| self.in_force(peer).is_some()).collect()
    }

    /// Returns the daemons of the barred peers, except those that another member uses too.
    pub(super) fn refused_daemons(&self) -> BTreeSet<PeerId> {
        let mut refused = BTreeSet::new();
        for bar in self.bars.keys().filter_map(|peer| self.in_force(peer)) {
            refused.extend(&bar.daemons);
        }

        for (peer, daemon) in &self.daemons {
            if self.in_force(peer).is_none() {
                refused.remove(daemon);
            }
        }
        refused
    }

    /// Remembers the daemon of a member. Returns whether that is news.
    pub(super) fn note_daemon(&mut self, member: MemberDaemon) -> bool {
        if self.daemons.len() >= MAX_PEERS && !self.daemons.contains_key(&member.peer) {
            return false;
        }
        self.daemons.insert(member.peer, member.daemon) != Some(member.daemon)
    }

    /// Bars a peer, in the round after the last known one. Returns false if the list is full.
    pub(super) fn bar(&mut self, mut bar: Bar) -> bool {
        let peer = bar.peer;
        bar.round = match self.bars.get(&peer) {
            Some(known) if known.state == BarState::Barred => known.round,
            Some(known) => known.round.saturating_add(1),
            None => 1,
        };

        self.insert(bar);
        self.bars.contains_key(&peer)
    }

    /// Moves the bar of a peer on to a later state.
    pub(super) fn advance(&mut self, peer: &PeerId, state: BarState) {
        if let Some(bar) = self.bars.get(peer) {
            self.insert(Bar {
                state,
                ..bar.clone()
            });
        }
    }

    /// Merges one record.
    pub(super) fn insert(&mut self, mut bar: Bar) {
        match self.bars.get(&bar.peer) {
            Some(known) if known.round > bar.round => return,
            Some(known) if known.round == bar.round => {
                bar.state = bar.state.max(known.state);
                bar.removed_at = bar.removed_at.min(known.removed_at);
                bar.name = bar.name.max(known.name.clone());
                bar.daemons.extend(&known.daemons);
                bar.addrs.extend(known.addrs.iter().cloned());
            }
            None if self.bars.len() >= MAX_PEERS => return,
            _ => {}
        }

        // The member that has removed the peer may never have heard from it.
        bar.daemons.extend(self.daemons.get(&bar.peer));
        if bar.state == BarState::Ended {
            bar.daemons.clear();
            bar.addrs.clear();
        }

        bar.name = bar.name.chars().take(MAX_NAME_CHARS).collect();
        bar.daemons = bar.daemons.into_iter().take(MAX_DAEMONS).collect();
        bar.addrs = bar.addrs.into_iter().take(MAX_ADDRS).collect();
        self.bars.insert(bar.peer, bar);
    }

    /// Merges the list of a trusted member.
    pub(super) fn merge(&mut self, sender: PeerId, theirs: &Message) {
        if let Some(admission) = self.new_admission(theirs) {
            if !self.was_first_to_remove(&sender, admission) {
                self.end_bars_of_the_split(sender, admission, theirs);
            }
            self.insert(Bar {
                state: BarState::Ended,
                ..admission.clone()
            });
        }

        // Until an admitted peer has heard of that, its list has the bars that it made outside.
        if let Some(bar) = self.bars.get(&sender)
            && bar.state == BarState::Admitted
            && find(theirs, &sender).is_none_or(|known| version(known) <= version(bar))
        {
            return;
        }

        for bar in &theirs.bars {
            self.insert(bar.clone());
        }
    }

    /// Returns the record by which another list admits this peer, if that is news.
    fn new_admission<'a>(&self, theirs: &'a Message) -> Option<&'a Bar> {
        let bar = find(theirs, &self.own).filter(|bar| bar.state == BarState::Admitted)?;
        let known = self.bars.get(&self.own);
        known
            .is_none_or(|known| version(known) < version(bar))
            .then_some(bar)
    }

    /// Returns whether this side had removed `sender` before the other side made `of_this_peer`.
    fn was_first_to_remove(&self, sender: &PeerId, of_this_peer: &Bar) -> bool {
        self.bars.get(sender).is_some_and(|bar| {
            bar.state != BarState::Ended && bar.removed_at <= of_this_peer.removed_at
        })
    }

    /// Ends the bars that the admitting side does not share, if they were made after this peer's
    /// removal or are against that side.
    fn end_bars_of_the_split(&mut self, sender: PeerId, admission: &Bar, theirs: &Message) {
        let is_of_the_split = |bar: &&Bar| {
            let is_shared = find(theirs, &bar.peer).is_some_and(|other| other.round >= bar.round);
            let is_against_them = bar.peer == sender || theirs.connected.contains(&bar.peer);
            !is_shared && (is_against_them || bar.removed_at > admission.removed_at)
        };

        let ended = self.bars.values().filter(is_of_the_split);
        let ended: Vec<PeerId> = ended.map(|bar| bar.peer).collect();
        for peer in ended {
            self.advance(&peer, BarState::Ended);
        }
    }

    /// Interprets the notice on a refused connection. Returns `None` if no bar explains the refusal
    /// any more.
    pub(super) fn explain_refusal(&self, sender: &PeerId, theirs: &Message) -> Option<Refusal> {
        let of_this_peer = find(theirs, &self.own);
        let is_refused = of_this_peer.is_some_and(|bar| bar.state == BarState::Barred);
        if self.in_force(sender).is_none() {
            return is_refused.then_some(Refusal::OfThisPeer);
        }

        if of_this_peer.is_none_or(|bar| self.was_first_to_remove(sender, bar)) {
            Some(Refusal::OfSender)
        } else if is_refused {
            Some(Refusal::OfThisSide)
        } else if self.new_admission(theirs).is_some() {
            Some(Refusal::Outdated)
        } else {
            Some(Refusal::OfSender)
        }
    }
}

fn find<'a>(message: &'a Message, peer: &PeerId) -> Option<&'a Bar> {
    message.bars.iter().find(|bar| bar.peer == *peer)
}

const fn version(bar: &Bar) -> (u64, BarState) {
    (bar.round, bar.state)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lists<const N: usize>() -> [BarList; N] {
        std::array::from_fn(|_| BarList::new(PeerId::random()))
    }

    fn remove(list: &mut BarList, peer: PeerId, removed_at: i64) {
        assert!(list.bar(Bar {
            peer,
            round: 0,
            state: BarState::Barred,
            removed_at,
            name: String::new(),
            daemons: BTreeSet::new(),
            addrs: BTreeSet::new(),
        }));
    }

    fn message(list: &BarList) -> Message {
        let message = Message {
            cluster: String::new(),
            bars: list.bars(),
            connected: BTreeSet::new(),
        };
        Message::decode(&message.encode()).unwrap()
    }

    /// Lets two peers dial each other a few times. Returns whether they are connected.
    fn meet(one: &mut BarList, other: &mut BarList) -> bool {
        fn receive(list: &mut BarList, sender: &BarList) {
            let theirs = message(sender);
            if list.in_force(&sender.own).is_none() && sender.in_force(&list.own).is_none() {
                list.merge(sender.own, &theirs);
            } else if list.explain_refusal(&sender.own, &theirs) == Some(Refusal::Outdated) {
                list.advance(&sender.own, BarState::Ended);
            }
        }

        for _ in 0..3 {
            receive(one, other);
            receive(other, one);
        }
        one.in_force(&other.own).is_none() && other.in_force(&one.own).is_none()
    }

    #[test]
    fn bar_and_admission_reach_a_member_that_has_missed_them() {
        let [mut first, mut late, mut removed] = lists();
        for round in 1..3 {
            remove(&mut first, removed.own, round);
            assert!(meet(&mut first, &mut late));
            assert!(!meet(&mut late, &mut removed));

            first.advance(&removed.own, BarState::Admitted);
            assert!(meet(&mut late, &mut first));
            assert!(meet(&mut late, &mut removed));
        }
    }

    #[test]
    fn only_the_side_that_has_removed_first_joins_both_sides() {
        for has_tried_itself in [false, true] {
            let [mut first, neighbour, mut second] = lists();
            remove(&mut first, second.own, 1);
            remove(&mut second, first.own, 2);
            remove(&mut second, neighbour.own, 3);
            if has_tried_itself {
                second.advance(&first.own, BarState::Admitted);
            }
            assert!(!meet(&mut first, &mut second));

            first.advance(&second.own, BarState::Admitted);
            assert!(meet(&mut first, &mut second));
            assert_eq!(first.refused_peers(), BTreeSet::new());
            assert_eq!(first.bars(), second.bars());
        }
    }

    #[test]
    fn admission_ends_no_bar_of_the_admitting_side() {
        let [mut member, mut admitted, stolen] = lists();
        remove(&mut member, admitted.own, 1);
        remove(&mut member, stolen.own, 2);
        remove(&mut admitted, stolen.own, 3);

        member.advance(&admitted.own, BarState::Admitted);
        assert!(meet(&mut member, &mut admitted));
        assert_eq!(member.refused_peers(), [stolen.own].into());
        assert_eq!(admitted.refused_peers(), [stolen.own].into());
    }

    #[test]
    fn old_admission_does_not_end_a_later_bar() {
        let [mut one, mut other] = lists();
        remove(&mut one, other.own, 1);
        one.advance(&other.own, BarState::Admitted);
        other.merge(one.own, &message(&one));

        remove(&mut other, one.own, 2);
        assert!(!meet(&mut one, &mut other));
    }

    #[test]
    fn daemon_is_refused_unless_another_member_uses_it() {
        let [mut remover, mut witness] = lists();
        let [peer, successor, daemon] = std::array::from_fn(|_| PeerId::random());
        witness.note_daemon(MemberDaemon { peer, daemon });
        remove(&mut remover, peer, 1);
        meet(&mut remover, &mut witness);
        assert_eq!(remover.refused_daemons(), [daemon].into());

        remover.note_daemon(MemberDaemon {
            peer: successor,
            daemon,
        });
        assert_eq!(remover.refused_daemons(), BTreeSet::new());
    }
}
