//! Tests of what the scheduler sends to peers that are not members.

use super::broadcast::MAX_PROBES;
use super::strangers::{BUDGET, REFILL_EVERY};
use super::tests::{Harness, cid};
use super::*;

const WANTS_PER_PIN: usize = 512;

impl Harness {
    fn connect(&mut self, relation: Relation) -> PeerId {
        let peer = PeerId::random();
        self.after(Duration::from_millis(1));
        self.wants.peer_up(peer, relation, self.now, &mut self.out);
        peer
    }

    fn connect_crowd(&mut self, n_peers: usize) -> Vec<PeerId> {
        (0..n_peers).map(|_| self.connect(Relation::None)).collect()
    }

    /// Starts the `n`th pin, whose provider has only the root. Returns that provider.
    fn stall_pin(&mut self, n: usize) -> PeerId {
        let provider = self.connect(Relation::None);
        let session = SessionId::unique();
        for block in (n * WANTS_PER_PIN..).take(WANTS_PER_PIN).map(cid) {
            self.wants
                .wanted(block, session, &[provider], None, self.now, &mut self.out);
            self.on_presence(provider, block, false);
        }
        provider
    }

    fn requests_to(&self, peers: &[PeerId]) -> Vec<(Cid, Terms)> {
        let requests = self.out.iter().filter_map(|effect| match effect {
            Effect::Request { peer, cid, terms } if peers.contains(peer) => Some((*cid, *terms)),
            _ => None,
        });
        requests.collect()
    }
}

#[test]
fn stalled_pins_stay_within_the_budget_and_leave_some_for_a_new_fetch() {
    let mut harness = Harness::new();
    let crowd = harness.connect_crowd(100);
    let providers: Vec<PeerId> = (0..4).map(|n| harness.stall_pin(n)).collect();

    let n_refills = 200;
    harness.after(REFILL_EVERY * n_refills);

    let to_crowd = harness.requests_to(&crowd);
    assert!(to_crowd.len() <= (BUDGET + n_refills) as usize);
    assert!(to_crowd.iter().all(|(_, terms)| !terms.wants_dont_have));
    assert!(harness.requests_to(&providers[..1]).len() < WANTS_PER_PIN + 16);

    let new = cid(usize::MAX);
    harness.wants(new, &[]).after(Duration::from_secs(4));
    let to_crowd = harness.requests_to(&crowd);
    assert_eq!(to_crowd.iter().filter(|(cid, _)| *cid == new).count(), 100);
}

#[test]
fn chosen_peers_and_visitors_are_asked_before_the_crowd() {
    let mut harness = Harness::new();
    let close = [Relation::Chosen, Relation::Visitor].map(|relation| harness.connect(relation));
    let crowd = harness.connect_crowd(100);

    harness.wants(cid(0), &[]).after(Duration::from_secs(2));

    assert_eq!(harness.requests_to(&close).len(), 2);
    assert_eq!(harness.requests_to(&crowd).len(), 2);
}

#[test]
fn any_peer_that_sends_one_block_is_asked_for_the_rest() {
    for (relation, n_probes) in [(Relation::None, 1), (Relation::Local, MAX_PROBES)] {
        let mut harness = Harness::new();
        harness.stall_pin(0);
        let holder = harness.connect(relation);
        let probes = harness.after(Duration::from_secs(2)).requests_to(&[holder]);
        assert_eq!(probes.len(), n_probes);

        assert!(harness.received(holder, probes[0].0));
        assert_eq!(harness.requests_to(&[holder]).len(), WANTS_PER_PIN);
    }
}

#[test]
fn peer_that_turns_out_to_be_a_member_gets_every_want() {
    let mut harness = Harness::new();
    let peer = harness.connect(Relation::None);
    harness.stall_pin(0);

    harness
        .wants
        .peer_up(peer, Relation::Member, harness.now, &mut harness.out);

    assert_eq!(harness.requests_to(&[peer]).len(), WANTS_PER_PIN);
}

#[test]
fn provider_is_asked_for_its_block_when_it_connects() {
    let mut harness = Harness::new();
    harness.stall_pin(0);
    let provider = PeerId::random();

    let Harness { wants, now, out } = &mut harness;
    wants.on_provider(provider, cid(300), *now, out);
    wants.peer_up(provider, Relation::None, *now, out);

    let requests = harness.requests_to(&[provider]);
    assert_eq!(requests[0].0, cid(300));
    assert_eq!(requests.len(), 1 + MAX_PROBES);
}

#[test]
fn block_of_a_stalled_pin_can_be_fetched_by_itself() {
    let mut harness = Harness::new();
    let holder = harness.connect(Relation::None);
    harness.stall_pin(0);

    harness.wants(cid(300), &[]);

    assert_eq!(harness.requests_to(&[holder])[1].0, cid(300));
}

#[test]
fn cancelled_pin_leaves_nothing_behind() {
    let mut harness = Harness::new();
    harness.connect_crowd(10);
    harness.stall_pin(0);
    harness.after(2 * REBROADCAST_EVERY);

    let Harness { wants, now, out } = &mut harness;
    for n in 0..WANTS_PER_PIN {
        wants.cancelled(&cid(n), *now, out);
    }

    assert!(wants.sessions.is_empty() && wants.next_deadline().is_none());
    assert!(wants.peers.values().all(|peer| peer.requests.is_empty()));
}
