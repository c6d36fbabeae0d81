//! Runs lookups against seeded networks with dead and slow servers, in virtual time.

use std::collections::{BTreeSet, HashMap, HashSet};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const KEY: &[u8] = b"a key";

/// Time after which a request to a dead server fails.
const TIMEOUT: Duration = Duration::from_secs(10);

struct Servers {
    /// All servers, in order of their distance from the key.
    ids: Vec<PeerId>,
    /// The response time of each live server.
    delays: HashMap<PeerId, Duration>,
    presumed_dead: HashSet<PeerId>,
}

impl Servers {
    fn new(seed: u64, n_servers: usize, dead_share: f64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut ids = Vec::new();
        let mut delays = HashMap::new();
        for _ in 0..n_servers {
            let digest: [u8; 32] = rng.random();
            let id = PeerId::from_bytes(&[&[0x12, 32], &digest[..]].concat()).unwrap();
            ids.push(id);
            if !rng.random_bool(dead_share) {
                delays.insert(id, Duration::from_millis(rng.random_range(10..150)));
            }
        }

        let lookup = Lookup::new(KEY, Goal::Servers);
        ids.sort_by_cached_key(|id| lookup.distance(*id));
        Self {
            ids,
            delays,
            presumed_dead: HashSet::new(),
        }
    }

    fn live(&self) -> Vec<PeerId> {
        let ids = self.ids.iter().copied();
        ids.filter(|id| self.delays.contains_key(id)).collect()
    }

    /// Tells a lookup about twenty servers, from the given rank on.
    fn name_from(&self, rank: usize, lookup: &mut Lookup) {
        for &peer in self.ids[rank..].iter().take(REPLICATION) {
            let addrs = Vec::new();
            lookup.add(Contact { peer, addrs }, self.presumed_dead.contains(&peer));
        }
    }

    /// Runs a lookup from the most distant servers. Returns its result and its duration.
    fn look_up(&mut self, goal: Goal) -> (Vec<PeerId>, Duration) {
        let start = Instant::now();
        let mut now = start;
        let mut running = BTreeSet::new();
        let mut lookup = Lookup::new(KEY, goal);
        self.name_from(self.ids.len().saturating_sub(REPLICATION), &mut lookup);

        loop {
            match lookup.next(now) {
                Step::Done => break,
                Step::Ask(Contact { peer, .. }) => {
                    running.insert((now + *self.delays.get(&peer).unwrap_or(&TIMEOUT), peer));
                }
                Step::Wait(Some(until)) if until < running.first().unwrap().0 => now = until,
                Step::Wait(_) => {
                    let (at, server) = running.pop_first().unwrap();
                    now = at;
                    self.end_request(server, &mut lookup);
                }
            }
        }

        self.presumed_dead.extend(lookup.take_silent());
        let closest = lookup.into_closest().into_iter().map(|server| server.peer);
        (closest.collect(), now - start)
    }

    fn end_request(&self, server: PeerId, lookup: &mut Lookup) {
        let Some(delay) = self.delays.get(&server) else {
            return lookup.on_failure(server);
        };

        lookup.on_response(server, *delay);
        let rank = self.ids.iter().position(|id| *id == server).unwrap();
        self.name_from((rank / 3).saturating_sub(REPLICATION / 2), lookup);
    }
}

#[test]
fn a_lookup_passes_over_dead_servers_and_the_next_one_is_faster() {
    let mut all_first = Duration::ZERO;
    let mut all_second = Duration::ZERO;

    for seed in 0..30 {
        let mut servers = Servers::new(seed, 400, 0.3);
        let mut expected = servers.live();
        expected.retain(|id| servers.ids[..REPLICATION].contains(id));

        let (found, first) = servers.look_up(Goal::Servers);
        let (again, second) = servers.look_up(Goal::Servers);

        assert_eq!(found.len(), REPLICATION, "seed {seed}");
        assert!(found.starts_with(&expected), "seed {seed}");
        assert!(again.starts_with(&expected), "seed {seed}");
        assert!(first < TIMEOUT, "seed {seed}: {first:?}");
        all_first += first;
        all_second += second;
    }

    assert!(all_second < all_first / 2, "{all_second:?} {all_first:?}");
}

#[test]
fn a_slow_server_is_awaited_unless_another_can_replace_it() {
    for (n_servers, goal, is_awaited) in [
        (100, Goal::Servers, false),
        (100, Goal::Records, true),
        (5, Goal::Servers, true),
    ] {
        let mut servers = Servers::new(0, n_servers, 0.0);
        let slow = servers.ids[0];
        servers.delays.insert(slow, TIMEOUT / 2);

        let (found, _) = servers.look_up(goal);

        assert_eq!(found.contains(&slow), is_awaited, "{n_servers} {goal:?}");
    }
}

#[test]
fn an_offline_node_presumes_no_server_dead() {
    let mut servers = Servers::new(0, 100, 1.0);

    let (found, _) = servers.look_up(Goal::Servers);

    assert!(found.is_empty() && servers.presumed_dead.is_empty());
}

#[test]
fn servers_that_were_presumed_dead_are_found_when_they_return() {
    let mut servers = Servers::new(0, 10, 0.0);
    servers.presumed_dead.extend(servers.live());

    let (found, _) = servers.look_up(Goal::Servers);

    assert_eq!(found, servers.ids);
}
