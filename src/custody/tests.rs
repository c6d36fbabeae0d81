//! Checks the invariants of the rule on every combination of its inputs.
//!
//! With four peers, the default run leaves out the daemon and the trust of staying peers that have
//! no replica. `CUSTODY_EXHAUSTIVE=1` includes them, and takes several minutes.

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
            let daemons = wanted.clone().filter_map(|peer| peer.daemon.as_ref());
            let is_first = |(at, daemon): &(usize, &PeerId)| {
                !daemons.clone().take(*at).any(|earlier| earlier == *daemon)
            };
            let n_known = daemons.clone().enumerate().filter(is_first).count();
            n_known.max(usize::from(wanted.count() > 0))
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
            return self.check_that_ignorance_permits_nothing();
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
    }

    /// Checks that an allowed input stays allowed whatever an unknown fact turns out to be. So no
    /// refusal becomes a permission by losing that fact.
    fn check_that_ignorance_permits_nothing(&self) {
        let mut peers = self.peers.to_vec();
        for (at, vague) in self.peers.iter().enumerate() {
            let possessions: &[Possession] = match vague.possession {
                Unknown => &[Verified, Pinned, Blocks, Nothing],
                Pinned => &[Verified],
                _ => &[],
            };
            let daemons = self
                .peers
                .iter()
                .map(|other| other.daemon.or(Some(other.peer)));
            let daemons = daemons.filter(|_| vague.daemon.is_none() && at >= self.n_leaving);

            let with_possession = possessions.iter().map(|possession| Witness {
                possession: *possession,
                ..*vague
            });
            let with_daemon = daemons.map(|daemon| Witness { daemon, ..*vague });
            for witness in with_possession.chain(with_daemon) {
                peers[at] = witness;
                let input = Input {
                    peers: &peers,
                    ..*self
                };
                assert!(input.verdict().is_allowed(), "{self:#?} and {witness:#?}");
            }
            peers[at] = *vague;
        }
    }
}

/// Enumerates the states of the peers for one question. Of inputs that differ only in the order of
/// the staying or the leaving peers, one is checked.
struct Enumeration {
    ids: Vec<PeerId>,
    needs: Vec<Need>,
    n_leaving: usize,
    is_exhaustive: bool,
    n_checked: usize,
}

impl Enumeration {
    /// Returns every state of the next peer that has a number of at least `first`. The rule reads
    /// neither the daemon of a leaving peer nor whether it is departing. A staying peer uses an
    /// unknown daemon, that of an earlier peer, or its own.
    fn next_peers(&self, earlier: &[Witness], first: usize) -> Vec<(usize, Witness)> {
        let peer = self.ids[earlier.len()];
        let is_leaving = earlier.len() < self.n_leaving;
        let mut daemons = vec![None];
        if !is_leaving {
            daemons.extend(earlier.iter().map(|witness| witness.daemon));
            daemons.push(Some(peer));
            daemons.sort_unstable();
            daemons.dedup();
        }

        let mut witnesses = Vec::new();
        let n_states = POSSESSIONS.len() * if is_leaving { 4 } else { 8 };
        for number in first..n_states {
            let flags = number / POSSESSIONS.len();
            for daemon in &daemons {
                let witness = Witness {
                    is_allocated: flags & 1 == 0,
                    is_trusted: flags & 2 == 0,
                    is_departing: flags & 4 != 0,
                    ..Witness::new(peer, *daemon, POSSESSIONS[number % POSSESSIONS.len()])
                };
                if is_leaving || self.is_exhaustive || is_representative(&witness) {
                    witnesses.push((number, witness));
                }
            }
        }
        witnesses
    }

    fn extend(&mut self, peers: &mut Vec<Witness>, first: usize) {
        if peers.len() == self.ids.len() {
            return self.check(peers.clone());
        }

        let first = if peers.len() == self.n_leaving {
            0
        } else {
            first
        };
        for (number, witness) in self.next_peers(peers, first) {
            peers.push(witness);
            self.extend(peers, number);
            peers.pop();
        }
    }

    fn check(&mut self, mut peers: Vec<Witness>) {
        // The other intents have no leaving peers.
        let intents = INTENTS
            .into_iter()
            .filter(|intent| intent.concerns_leaving_peers() == (self.n_leaving > 0));
        for intent in intents {
            // The order changes from one input to the next, so that a dependence on it shows.
            let staying = &mut peers[self.n_leaving..];
            staying.rotate_left(usize::from(!staying.is_empty()));
            if self.n_checked % 2 == 1 {
                staying.reverse();
            }

            for need in &self.needs {
                let input = Input {
                    intent,
                    need,
                    n_leaving: self.n_leaving,
                    peers: &peers,
                };
                input.check();
                self.n_checked += 1;
            }
        }
    }
}

/// Returns whether a staying peer has a replica, or lacks one for exactly one reason.
fn is_representative(witness: &Witness) -> bool {
    let is_pinned = matches!(witness.possession, Verified | Pinned);
    let is_ordinary =
        witness.is_trusted && !witness.is_departing && witness.daemon == Some(witness.peer);
    match (is_pinned, witness.is_allocated) {
        (true, true) => true,
        (true, false) | (false, true) => is_ordinary,
        (false, false) => false,
    }
}

/// Checks all inputs with `n_peers` peers, and returns their number.
fn check_all(n_peers: usize, is_exhaustive: bool) -> usize {
    let mut n_checked = 0;
    for n_leaving in 0..=n_peers {
        // A need above the number of staying peers is never met, so one such need stands for all.
        let n_staying = n_peers - n_leaving;
        let mut needs = vec![Need::each(n_staying + 1), Need::each(1).with_trusted(2)];
        for n_replicas in 1..=n_staying {
            needs.extend((0..=n_replicas).map(|n| Need::each(n_replicas).with_trusted(n)));
        }

        let mut enumeration = Enumeration {
            ids: (0..n_peers).map(|_| PeerId::random()).collect(),
            needs,
            n_leaving,
            is_exhaustive,
            n_checked: 0,
        };
        enumeration.extend(&mut Vec::new(), 0);
        n_checked += enumeration.n_checked;
    }
    n_checked
}

#[test]
fn rule_keeps_its_invariants_for_up_to_three_peers() {
    for n_peers in 1..=3 {
        assert!(check_all(n_peers, true) > 0);
    }
}

#[test]
fn rule_keeps_its_invariants_for_four_peers() {
    let is_exhaustive = std::env::var_os("CUSTODY_EXHAUSTIVE").is_some();
    let n_checked = check_all(4, is_exhaustive);

    println!("{n_checked} inputs");
    assert!(n_checked > 1_000_000);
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
