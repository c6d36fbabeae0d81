//! Checks the invariants of the rule on every combination of its inputs.
//!
//! The default run covers up to three peers. The ignored test covers four, and needs a release
//! build.

use std::collections::BTreeSet;

use super::Possession::{Blocks, Nothing, Pinned, Unknown, Verified};
use super::*;

const POSSESSIONS: [Possession; 5] = [Verified, Pinned, Blocks, Nothing, Unknown];
const INTENTS: [Intent; 6] = [
    Intent::Stop,
    Intent::Discard,
    Intent::Abandon,
    Intent::Supersede,
    Intent::Advance,
    Intent::Observe,
];

/// One combination of inputs.
#[derive(Debug, Clone, Copy)]
struct Input<'a> {
    intent: Intent,
    need: &'a Need,
    n_leaving: usize,
    /// The leaving peers come first.
    peers: &'a [Witness],
}

impl Input<'_> {
    fn verdict(&self) -> Verdict {
        let (leaving, staying) = self.peers.split_at(self.n_leaving);
        may_release(self.intent, self.need, leaving, staying)
    }

    /// Returns the staying peers whose complete copies can be relied on.
    fn replicas(&self) -> Vec<&Witness> {
        let may_depart = matches!(self.intent, Intent::Abandon | Intent::Observe);
        self.peers[self.n_leaving..]
            .iter()
            .filter(|peer| matches!(peer.possession, Verified | Pinned))
            .filter(|peer| peer.is_allocated && (may_depart || !peer.is_departing))
            .filter(|peer| peer.daemon.is_some() || self.intent != Intent::Discard)
            .collect()
    }

    /// Decides by sets of daemons, independently of how the rule counts.
    fn is_safe(&self) -> bool {
        let leaving = &self.peers[..self.n_leaving];
        let replicas = self.replicas();
        let needs_trust = leaving.is_empty() || leaving.iter().any(|peer| peer.is_trusted);
        let n_trusted = self.need.n_trusted() * usize::from(needs_trust);

        let n_daemons = |only_trusted: bool| {
            let wanted = replicas
                .iter()
                .filter(|peer| peer.is_trusted || !only_trusted);
            let known: BTreeSet<PeerId> = wanted.clone().filter_map(|peer| peer.daemon).collect();
            known.len().max(usize::from(wanted.count() > 0))
        };
        // Beside a known daemon, an unknown one could be the same, so it is not counted at all.
        let n_needed = self.need.n_replicas().max(n_trusted);
        let has_known_trusted = replicas
            .iter()
            .any(|peer| peer.is_trusted && peer.daemon.is_some());
        let has_trust =
            n_daemons(true) >= n_trusted && (n_needed == 1 || n_trusted == 0 || has_known_trusted);
        let has_enough = n_daemons(false) >= n_needed && has_trust;

        let reliable = || {
            replicas
                .iter()
                .filter(|peer| peer.is_trusted || n_trusted == 0)
        };
        let must_read = matches!(self.intent, Intent::Discard | Intent::Supersede);
        let is_read = reliable().any(|peer| peer.possession == Verified);

        let loses_nothing = |peer: &Witness| match peer.possession {
            Nothing => true,
            Blocks => !peer.is_allocated && reliable().count() > 0,
            Verified | Pinned | Unknown => false,
        };
        let is_about_peers = matches!(
            self.intent,
            Intent::Stop | Intent::Discard | Intent::Abandon
        );
        has_enough && (is_read || !must_read) || is_about_peers && leaving.iter().all(loses_nothing)
    }

    /// Checks that the rule allows exactly what is safe, and explains every refusal.
    fn check(&self) {
        let verdict = self.verdict();
        assert_eq!(verdict.is_allowed(), self.is_safe(), "{self:#?}");

        let Some(shortfall) = verdict.shortfall() else {
            return;
        };
        let n_judged = shortfall.tally.counted.len() + shortfall.tally.flaws.len();
        assert_eq!(n_judged, self.peers.len() - self.n_leaving, "{self:#?}");
        if self.intent.concerns_leaving_peers() {
            let holder = self
                .peers
                .iter()
                .find(|peer| Some(peer.peer) == shortfall.holder);
            assert_eq!(
                holder.map(|peer| peer.possession == Unknown),
                Some(matches!(verdict, Verdict::Unknown(_))),
                "{self:#?}"
            );
        }

        self.check_that_ignorance_permits_nothing();
    }

    /// Takes one fact at a time away from a refused input. Further losses are inputs of their own.
    fn check_that_ignorance_permits_nothing(&self) {
        let mut peers = self.peers.to_vec();
        for (at, known) in self.peers.iter().enumerate() {
            let mut vaguer = [*known; 3];
            vaguer[0].possession = Unknown;
            vaguer[1].daemon = None;
            if known.possession == Verified {
                vaguer[2].possession = Pinned;
            }

            for witness in vaguer.into_iter().filter(|witness| witness != known) {
                peers[at] = witness;
                let input = Input {
                    peers: &peers,
                    ..*self
                };
                assert!(!input.verdict().is_allowed(), "{self:#?} and {witness:#?}");
            }
            peers[at] = *known;
        }
    }
}

/// Enumerates the states of the peers for one question.
struct Enumeration {
    ids: Vec<PeerId>,
    needs: Vec<Need>,
    n_leaving: usize,
    n_checked: u64,
}

impl Enumeration {
    /// Returns every state of the next peer. The rule reads neither the daemon of a leaving peer
    /// nor whether it is departing. A staying peer uses an unknown daemon, that of an earlier peer,
    /// or its own.
    fn next_peers(&self, earlier: &[Witness]) -> Vec<Witness> {
        let peer = self.ids[earlier.len()];
        let is_leaving = earlier.len() < self.n_leaving;
        let mut daemons = BTreeSet::from([None]);
        if !is_leaving {
            daemons.extend(earlier.iter().map(|witness| witness.daemon));
            daemons.insert(Some(peer));
        }

        let mut witnesses = Vec::new();
        for possession in POSSESSIONS {
            for daemon in &daemons {
                for flags in 0..if is_leaving { 4 } else { 8 } {
                    witnesses.push(Witness {
                        is_allocated: flags & 1 != 0,
                        is_trusted: flags & 2 != 0,
                        is_departing: flags & 4 != 0,
                        ..Witness::new(peer, *daemon, possession)
                    });
                }
            }
        }
        witnesses
    }

    fn extend(&mut self, peers: &mut Vec<Witness>) {
        if peers.len() == self.ids.len() {
            return self.check(peers);
        }

        for witness in self.next_peers(peers) {
            peers.push(witness);
            self.extend(peers);
            peers.pop();
        }
    }

    fn check(&mut self, peers: &[Witness]) {
        // The other intents have no leaving peers.
        let intents = INTENTS
            .into_iter()
            .filter(|intent| intent.concerns_leaving_peers() == (self.n_leaving > 0));
        for intent in intents {
            for need in &self.needs {
                let input = Input {
                    intent,
                    need,
                    n_leaving: self.n_leaving,
                    peers,
                };
                input.check();
                self.n_checked += 1;
            }
        }
    }
}

/// Checks all inputs with `n_peers` peers, of which `n_leaving` leave. Returns their number.
fn check_all(n_peers: usize, n_leaving: usize) -> u64 {
    // A need above the number of staying peers is never met, so one such need stands for all.
    let max_needed = n_peers - n_leaving + 1;
    let mut needs = vec![Need::each(max_needed)];
    for n_replicas in 1..max_needed {
        for n_trusted in 0..=n_replicas {
            needs.push(Need::each(n_replicas).with_trusted(n_trusted));
        }
    }
    needs.push(Need::each(1).with_trusted(2));

    let mut enumeration = Enumeration {
        ids: (0..n_peers).map(|_| PeerId::random()).collect(),
        needs,
        n_leaving,
        n_checked: 0,
    };
    enumeration.extend(&mut Vec::new());
    enumeration.n_checked
}

#[test]
fn rule_keeps_its_invariants_for_up_to_three_peers() {
    for n_peers in 1..=3 {
        for n_leaving in usize::from(n_peers == 3)..=n_peers {
            assert!(check_all(n_peers, n_leaving) > 0);
        }
    }
}

#[test]
#[ignore = "takes minutes in a release build"]
fn rule_keeps_its_invariants_for_four_peers() {
    for (n_peers, n_leaving) in [(3, 0), (4, 4), (4, 3), (4, 2), (4, 1), (4, 0)] {
        let n_checked = check_all(n_peers, n_leaving);
        println!("{n_peers} peers, {n_leaving} leaving: {n_checked} inputs");
    }
}

#[test]
fn content_that_nobody_needs_may_go_until_it_is_pinned() {
    let peer = PeerId::random();
    let pin = Pin::new(Cid::default());
    let holder = Witness::new(peer, None, Pinned);

    let verdict = may_release(Intent::Discard, &Need::none(pin.cid, None), &[holder], &[]);

    let Verdict::Allowed(permit) = verdict else {
        panic!("{verdict:?}");
    };
    assert!(permit.covers(&peer, None));
    assert!(!permit.covers(&peer, Some(&pin)));
}

#[test]
fn permit_covers_only_its_peers_and_its_version_of_the_pin() {
    let [old, new] = [PeerId::random(), PeerId::random()];
    let mut pin = Pin::new(Cid::default());
    pin.allocations = Some(vec![new]);
    let leaving = Witness::new(old, Some(old), Pinned);
    let staying = Witness::new(new, Some(new), Verified);

    let verdict = may_release(
        Intent::Discard,
        &Need::minimum(&pin),
        &[leaving],
        &[staying],
    );

    let Verdict::Allowed(permit) = verdict else {
        panic!("{verdict:?}");
    };
    assert!(permit.covers(&old, Some(&pin)));
    assert!(!permit.covers(&new, Some(&pin)));
    pin.allocations = Some(vec![old]);
    assert!(!permit.covers(&old, Some(&pin)));
}
