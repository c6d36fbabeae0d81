//! Decides which addresses are tested and when, and what the results mean. It uses neither sockets
//! nor clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use cluster_types::Multiaddr;
use cluster_types::backoff::Policy;

use super::Verdict;
use super::protocol::Outcome;
use crate::addrs;

/// Number of observed IP addresses of each IP version, and of observed addresses with a port, that
/// are tested.
const MAX_OBSERVED: usize = 2;

/// Maximum number of addresses that are tested.
const MAX_CANDIDATES: usize = 16;

/// Interval between two tests of a reachable address.
const RETEST_EVERY: Duration = Duration::from_secs(3 * 60);

/// Time after which a confirmation expires, if no server could test the address again.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// Number of failed tests in a row after which a confirmation is withdrawn. One server may have a
/// fault of its own.
const MAX_FAILURES: u32 = 2;

/// The pauses after tests that did not succeed.
const BACKOFF: Policy = Policy::new(Duration::from_secs(10), Duration::from_secs(5 * 60));

/// The longest such pause while a peer is connected only through a relay.
const URGENT_RETEST_AFTER: Duration = Duration::from_secs(60);

/// Returns the addresses worth testing: the announced public ones, each listening port at the IP
/// addresses that most peers observe, and the most often observed addresses themselves, because a
/// NAT may forward another port.
pub(super) fn candidates(
    observed: &[Multiaddr],
    listening: &[Multiaddr],
    announced: &[Multiaddr],
) -> BTreeSet<Multiaddr> {
    let is_testable = |addr: &Multiaddr| {
        addrs::is_plain_socket(addr) && addrs::is_public(addr) && !addrs::is_relayed(addr)
    };
    let observed: Vec<&Multiaddr> = observed.iter().filter(|addr| is_testable(addr)).collect();

    let mut found: Vec<Multiaddr> = announced.to_vec();
    for is_v4 in [true, false] {
        let ips = observed.iter().filter_map(|addr| addrs::ip(addr));
        for ip in most_frequent(ips.filter(|ip| ip.is_ipv4() == is_v4)) {
            found.extend(addrs::listeners_at(ip, listening));
        }
    }
    if listening.iter().any(|own| !addrs::is_loopback(own)) {
        found.extend(most_frequent(observed.into_iter().cloned()));
    }

    let mut candidates = BTreeSet::new();
    for addr in found.into_iter().filter(is_testable) {
        if candidates.len() < MAX_CANDIDATES {
            candidates.insert(addr);
        }
    }
    candidates
}

fn most_frequent<T: Ord>(items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    addrs::by_frequency(items).take(MAX_OBSERVED)
}

/// The test results of the candidates.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    tested: BTreeMap<Multiaddr, State>,
    /// Whether the last verdict was that the node is private. A new candidate does not change that
    /// until it is reached.
    is_private: bool,
    /// The IP addresses at which the connected peers see the node.
    observed: BTreeSet<IpAddr>,
    hastened_at: Option<Instant>,
}

#[derive(Debug)]
struct State {
    confirmed_at: Option<Instant>,
    /// Number of tests since the last success, and of those among them in which a server failed to
    /// dial.
    n_attempts: u32,
    n_failures: u32,
    due_at: Instant,
}

impl State {
    fn is_reachable(&self, now: Instant) -> bool {
        self.confirmed_at
            .is_some_and(|at| now < at + CONFIRMATION_LIFETIME)
    }
}

impl Addresses {
    /// Replaces the candidates. A reachable address stays until it fails or expires. A new IP
    /// address suggests that the node has moved, so the reachable addresses are then tested again
    /// soon.
    pub(super) fn update(&mut self, candidates: BTreeSet<Multiaddr>, now: Instant) {
        let known: BTreeSet<_> = self.tested.keys().map(addrs::ip).collect();
        let has_moved = candidates
            .iter()
            .any(|addr| !known.contains(&addrs::ip(addr)));
        self.tested
            .retain(|addr, state| candidates.contains(addr) || state.is_reachable(now));

        if has_moved {
            for state in self.tested.values_mut() {
                if let Some(at) = state.confirmed_at {
                    state.due_at = state.due_at.min(at + BACKOFF.first());
                }
            }
        }

        for addr in candidates {
            if self.tested.len() < 2 * MAX_CANDIDATES {
                let untested = State {
                    confirmed_at: None,
                    n_attempts: 0,
                    n_failures: 0,
                    due_at: now,
                };
                self.tested.entry(addr).or_insert(untested);
            }
        }
    }

    /// Replaces the addresses at which the connected peers see the node.
    pub(super) fn observe(&mut self, observed: &[Multiaddr]) {
        self.observed = observed.iter().filter_map(addrs::ip).collect();
    }

    /// Makes the tests of a private node due, because a peer cannot connect directly. That peer
    /// could use a port that has been forwarded since the last test.
    pub(super) fn hasten(&mut self, now: Instant) {
        let is_too_soon = self
            .hastened_at
            .is_some_and(|at| now < at + URGENT_RETEST_AFTER);
        if !self.is_private || is_too_soon {
            return;
        }

        self.hastened_at = Some(now);
        for state in self.tested.values_mut() {
            state.due_at = state.due_at.min(now);
        }
    }

    /// Returns the addresses whose test is due. Announced ones come first, because each failing
    /// test occupies a server for many seconds. Then come new ones, and then the longest waiting.
    pub(super) fn due(&self, now: Instant) -> Vec<Multiaddr> {
        let mut due: Vec<_> = self
            .tested
            .iter()
            .filter(|(_, state)| state.due_at <= now)
            .collect();
        due.sort_by_key(|(_, state)| {
            (!state.is_reachable(now), state.n_attempts > 0, state.due_at)
        });
        due.into_iter().map(|(addr, _)| addr.clone()).collect()
    }

    pub(super) fn record(&mut self, addr: &Multiaddr, outcome: Outcome, now: Instant) {
        let Some(state) = self.tested.get_mut(addr) else {
            return;
        };

        if outcome == Outcome::Reached {
            *state = State {
                confirmed_at: Some(now),
                n_attempts: 0,
                n_failures: 0,
                due_at: now + RETEST_EVERY,
            };
            return;
        }

        state.due_at = now + BACKOFF.delay(state.n_attempts);
        state.n_attempts = state.n_attempts.saturating_add(1);

        // Servers refuse many tests of an IP address that they do not see the node at. If nobody
        // sees it there any more, the address needs a successful test to stay.
        let has_left = state.confirmed_at.is_some() && is_seen_elsewhere(addr, &self.observed);
        if outcome == Outcome::Failed || has_left {
            state.n_failures = state.n_failures.saturating_add(1);
        }
        if state.n_failures >= MAX_FAILURES {
            state.confirmed_at = None;
        }
    }

    pub(super) fn verdict(&mut self, now: Instant) -> Verdict {
        let reachable = self
            .tested
            .iter()
            .filter(|(_, state)| state.is_reachable(now));
        let reachable: BTreeSet<Multiaddr> = reachable.map(|(addr, _)| addr.clone()).collect();

        // An address for which there is no server, such as one of the other IP version, must not
        // hold up the verdict.
        let is_tried =
            |state: &State| state.n_attempts > 0 || now >= state.due_at + 2 * BACKOFF.first();
        let have_all_failed = self.tested.values().all(is_tried)
            && self.tested.values().any(|state| state.n_failures > 0);
        self.is_private = reachable.is_empty() && (self.is_private || have_all_failed);

        Verdict {
            reachable,
            is_private: self.is_private,
        }
    }
}

/// Whether peers see the node at other IP addresses of the same version, but not at that of `addr`.
fn is_seen_elsewhere(addr: &Multiaddr, observed: &BTreeSet<IpAddr>) -> bool {
    let Some(ip) = addrs::ip(addr) else {
        return false;
    };
    !observed.contains(&ip) && observed.iter().any(|seen| seen.is_ipv4() == ip.is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TCP: &str = "/ip4/11.1.0.1/tcp/4001";
    const QUIC: &str = "/ip4/11.1.0.1/udp/4001/quic-v1";

    fn parse<C: FromIterator<Multiaddr>>(texts: &[&str]) -> C {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    /// Runs all due tests. Only the `open` addresses are reached.
    fn round(
        addresses: &mut Addresses,
        candidates: &[&str],
        open: &[&str],
        now: Instant,
    ) -> Verdict {
        addresses.update(parse(candidates), now);
        for addr in addresses.due(now) {
            let is_open = open.contains(&addr.to_string().as_str());
            addresses.record(
                &addr,
                if is_open {
                    Outcome::Reached
                } else {
                    Outcome::Failed
                },
                now,
            );
        }
        addresses.verdict(now)
    }

    #[test]
    fn one_observation_yields_every_transport() {
        let listening = [
            "/ip4/10.0.0.2/tcp/4001",
            "/ip4/10.0.0.2/udp/4001/quic-v1",
            "/ip4/127.0.0.1/tcp/1/ws",
        ];
        let listening: Vec<_> = parse(&listening);
        let observed: Vec<_> = parse(&["/ip4/11.1.0.1/tcp/50000", "/ip4/10.0.0.2/tcp/4001"]);
        assert_eq!(
            candidates(&observed, &listening, &listening),
            parse(&[TCP, QUIC, "/ip4/11.1.0.1/tcp/50000"])
        );
    }

    #[test]
    fn observations_of_a_minority_are_not_tested() {
        let mut observed: Vec<_> = parse(&[TCP, TCP]);
        observed.extend((0..100).map(|n| {
            format!("/ip4/9.0.0.{n}/tcp/1")
                .parse::<Multiaddr>()
                .unwrap()
        }));
        let found = candidates(
            &observed,
            &parse::<Vec<_>>(&["/ip4/10.0.0.2/tcp/4001"]),
            &[],
        );
        assert!(
            found.contains(&observed[0]) && found.len() <= 3,
            "{found:?}"
        );
    }

    #[test]
    fn each_address_is_confirmed_and_withdrawn_separately() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        let both = [TCP, QUIC];
        assert_eq!(
            round(&mut addresses, &both, &[TCP], start).reachable,
            parse(&[TCP])
        );
        assert_eq!(
            round(&mut addresses, &both, &both, start + BACKOFF.first()).reachable,
            parse(&both)
        );
        let later = start + BACKOFF.first() + RETEST_EVERY;
        assert_eq!(
            round(&mut addresses, &both, &[QUIC], later).reachable,
            parse(&both)
        );
        assert_eq!(
            round(&mut addresses, &both, &[QUIC], later + BACKOFF.first()).reachable,
            parse(&[QUIC])
        );
    }

    #[test]
    fn a_relayed_peer_hastens_the_tests_once_a_minute() {
        let mut addresses = Addresses::default();
        let now = Instant::now();

        for n_due in [1, 0] {
            round(&mut addresses, &[TCP], &[], now);
            addresses.hasten(now);
            assert_eq!(addresses.due(now).len(), n_due);
        }
    }

    #[test]
    fn old_address_is_withdrawn_soon_after_a_move() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        let new = ["/ip4/11.2.0.1/tcp/4001"];
        round(&mut addresses, &[TCP], &[TCP], start);
        round(&mut addresses, &new, &new, start + BACKOFF.first());
        assert_eq!(
            round(&mut addresses, &new, &new, start + 2 * BACKOFF.first()).reachable,
            parse(&new)
        );
    }

    #[test]
    fn refused_tests_withdraw_an_address_only_if_peers_see_the_node_elsewhere() {
        for (seen, stays) in [
            (QUIC, true),
            ("/ip6/2a00::1/tcp/1", true),
            ("/ip4/11.2.0.1/tcp/1", false),
        ] {
            let mut addresses = Addresses::default();
            let now = Instant::now();
            round(&mut addresses, &[TCP], &[TCP], now);
            addresses.observe(&parse::<Vec<_>>(&[seen]));
            for _ in 0..MAX_FAILURES {
                addresses.record(&TCP.parse().unwrap(), Outcome::Untested, now);
            }
            assert_eq!(
                !addresses.verdict(now).reachable.is_empty(),
                stays,
                "{seen}"
            );
        }
    }

    #[test]
    fn doubtful_announced_address_is_tested_before_other_candidates() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        round(&mut addresses, &[TCP, QUIC], &[TCP], start);
        addresses.record(
            &TCP.parse().unwrap(),
            Outcome::Failed,
            start + BACKOFF.first(),
        );
        assert_eq!(
            addresses.due(start + 2 * BACKOFF.first()),
            parse::<Vec<_>>(&[TCP, QUIC])
        );
    }

    #[test]
    fn confirmation_expires_without_a_server_and_only_failures_make_the_node_private() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        round(&mut addresses, &[TCP], &[TCP], start);
        let end = start + CONFIRMATION_LIFETIME;
        addresses.record(&TCP.parse().unwrap(), Outcome::Untested, end);
        assert_eq!(addresses.verdict(end), Verdict::default());
        assert!(round(&mut addresses, &[TCP], &[], end + BACKOFF.first()).is_private);
        assert!(!round(&mut addresses, &[TCP], &[TCP], end + BACKOFF.max()).is_private);
    }
}
