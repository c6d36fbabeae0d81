//! Tests of the plan: single situations, and seeded random histories that track which peers hold
//! the content.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::Metric;
use cluster_types::testing::chance::{Chance, histories};
use cluster_types::testing::samples::pin;
use custody::{Intent, Possession};
use members::MassFailure;

use super::Health::{Failed, Fetching, Pinned, Unknown};
use super::*;

/// A simulated cluster whose peers are addressed by index. At first all are online and trusted, and
/// have no content.
struct World {
    peers: Vec<PeerId>,
    view: ClusterView,
    healths: Vec<Health>,
    failed_targets: Vec<PeerId>,
    repairs: bool,
}

impl World {
    /// Creates one peer for each letter, which names its zone. Earlier peers have far more free
    /// space.
    fn new(zones: &str) -> Self {
        let id = |n: usize| {
            let hash = multihash::Multihash::wrap(0x12, &[n as u8; 32]).unwrap();
            PeerId::from_multihash(hash).unwrap()
        };
        let peers: Vec<PeerId> = (0..zones.len()).map(id).collect();
        let mut view = ClusterView {
            now: Duration::from_secs(100),
            ..ClusterView::default()
        };
        let mut space = Vec::new();
        for ((peer, zone), weight) in peers.iter().zip(zones.chars()).zip((1..100).rev()) {
            let peer_view = PeerView {
                is_trusted: true,
                is_eligible: true,
                zone: vec![zone.into()],
                daemon_id: Some(*peer),
                free_bytes: Some(u64::MAX >> (8 * space.len()).min(56)),
                ..PeerView::default()
            };
            view.peers.insert(*peer, peer_view);
            space.push(Metric {
                peer: Some(*peer),
                weight,
                valid: true,
                ..Metric::default()
            });
        }
        view.metrics = vec![("freespace".into(), space)];
        Self {
            healths: vec![Fetching; peers.len()],
            peers,
            view,
            failed_targets: Vec::new(),
            repairs: true,
        }
    }

    fn peer(&mut self, n: usize) -> &mut PeerView {
        self.view.peers.get_mut(&self.peers[n]).unwrap()
    }

    /// Takes a peer offline. Its pins are repaired at 60 s if they are below their minimum, and at
    /// 120 s otherwise.
    fn stop(&mut self, n: usize) {
        self.peer(n).repair_at = Some((Duration::from_secs(60), Duration::from_secs(120)));
    }

    fn ids(&self, numbers: &[usize]) -> Vec<PeerId> {
        numbers.iter().map(|n| self.peers[*n]).collect()
    }

    fn number(&self, peer: &PeerId) -> usize {
        self.peers.iter().position(|known| known == peer).unwrap()
    }

    fn plan(&mut self, (min, max): (i64, i64), replicas: &[(usize, Health)]) -> Step {
        for (n, health) in replicas {
            self.healths[*n] = *health;
        }
        let pin = pin(
            min,
            max,
            &replicas
                .iter()
                .map(|(n, _)| self.peers[*n])
                .collect::<Vec<_>>(),
        );
        let health = |peer: &PeerId| self.healths[self.number(peer)];
        let situation = Situation {
            pin: &pin,
            view: &self.view,
            health: &health,
            failed_targets: &self.failed_targets,
            repairs: self.repairs,
            is_retained: false,
            lost: &[],
            demand: &Demand::default(),
        };

        let step = situation.plan();
        if let Step::Release(after) = &step
            && !self.permits(&situation, &step, after)
        {
            return Step::Blocked(Obstacle::Refused);
        }
        step
    }

    /// Applies the release rule to a proposed release. Every replica can be read.
    fn permits(&self, situation: &Situation<'_>, step: &Step, after: &[PeerId]) -> bool {
        let witness = |peer: &PeerId| {
            let possession = match self.healths[self.number(peer)] {
                Pinned => Possession::Verified,
                Unknown => Possession::Unknown,
                Fetching | Failed => Possession::Nothing,
            };
            self.view.witness(peer, possession)
        };

        let before = situation.pin.allocations.as_deref().unwrap();
        let leaving: Vec<_> = without(before, after).iter().map(witness).collect();
        let staying: Vec<_> = after.iter().map(witness).collect();
        let need = situation.need_for(step);
        custody::may_release(Intent::Discard, &need, &leaving, &staying).is_allowed()
    }
}

#[test]
fn peer_that_shares_a_daemon_is_replaced_by_one_that_does_not() {
    let mut w = World::new("aaaa");
    for twin in [1, 2] {
        w.peer(twin).daemon_id = Some(w.peers[0]);
    }
    w.view.has_twins = true;

    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Pinned)]),
        Step::Add(w.ids(&[0, 1, 3]))
    );
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Pinned), (3, Pinned)]),
        Step::Release(w.ids(&[0, 3]))
    );
}

#[test]
fn offline_holders_stay_until_their_replacements_have_the_content() {
    let mut w = World::new("aaaaa");
    w.stop(3);
    w.stop(4);
    assert_eq!(
        w.plan((2, 2), &[(3, Unknown), (4, Unknown)]),
        Step::Add(w.ids(&[3, 4, 0, 1]))
    );
    assert_eq!(
        w.plan(
            (2, 2),
            &[(3, Unknown), (4, Unknown), (0, Pinned), (1, Fetching)]
        ),
        Step::Wait
    );
    let no_source = [(3, Unknown), (4, Unknown), (0, Failed), (1, Failed)];
    assert_eq!(w.plan((2, 2), &no_source), Step::Blocked(Obstacle::Refused));
    assert_eq!(
        w.plan(
            (2, 2),
            &[(3, Unknown), (4, Unknown), (0, Pinned), (1, Pinned)]
        ),
        Step::Release(w.ids(&[0, 1]))
    );
}

#[test]
fn repair_respects_grace_period_maintenance_and_mass_failure() {
    let mut w = World::new("aaa");
    let replicas = [(0, Pinned), (2, Unknown)];
    w.stop(2);
    assert_eq!(w.plan((1, 2), &replicas), Step::Done);
    assert_eq!(w.plan((2, 2), &replicas), Step::Add(w.ids(&[0, 2, 1])));
    w.peer(2).in_maintenance = true;
    assert_eq!(w.plan((2, 2), &replicas), Step::Done);
    w.peer(2).in_maintenance = false;
    w.view.mass_failure = Some(MassFailure {
        peers: Vec::new(),
        n_members: 3,
    });
    assert_eq!(w.plan((2, 2), &replicas), Step::Done);
}

#[test]
fn replacement_prefers_a_zone_without_replicas() {
    let mut w = World::new("aaabb");
    w.peer(3).is_leaving = true;
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (3, Pinned)]),
        Step::Add(w.ids(&[0, 3, 4]))
    );
    let cid = pin(2, 2, &[]).cid;
    assert_eq!(
        w.view.better_spread(&cid, &w.ids(&[0, 1])),
        Some((w.peers[1], w.peers[4]))
    );
    assert_eq!(w.view.better_spread(&cid, &w.ids(&[0, 4])), None);
    assert_eq!(w.view.better_spread(&cid, &w.ids(&[0, 1, 4])), None);
}

#[test]
fn targets_that_have_failed_are_not_tried_again() {
    let mut w = World::new("aaaa");
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Failed)]),
        Step::Add(w.ids(&[0, 1, 2]))
    );
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Failed), (2, Failed)]),
        Step::Add(w.ids(&[0, 1, 3]))
    );
    w.failed_targets = w.ids(&[2]);
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Failed), (3, Failed)]),
        Step::Abandon(w.ids(&[0, 1]))
    );
    assert_eq!(
        w.plan((1, 1), &[(1, Failed)]),
        Step::Done,
        "a pin is not reallocated if no peer has its content"
    );
}

#[test]
fn untrusted_replica_does_not_replace_a_trusted_one() {
    let mut w = World::new("aaa");
    w.peer(0).is_trusted = false;
    w.peer(2).is_leaving = true;
    assert_eq!(w.plan((1, 1), &[(2, Pinned)]), Step::Add(w.ids(&[2, 1])));
    w.stop(1);
    assert_eq!(
        w.plan((1, 1), &[(2, Pinned), (0, Pinned)]),
        Step::Blocked(Obstacle::Refused)
    );
    w.peer(0).is_trusted = true;
    assert_eq!(
        w.plan((1, 1), &[(2, Pinned), (0, Pinned)]),
        Step::Release(w.ids(&[0]))
    );
}

#[test]
fn drain_without_candidates_reduces_replicas_only_to_the_minimum() {
    let mut w = World::new("aa");
    w.peer(1).is_leaving = true;
    assert_eq!(
        w.plan((1, 2), &[(0, Pinned), (1, Pinned)]),
        Step::Release(w.ids(&[0]))
    );
    assert_eq!(
        w.plan((2, 2), &[(0, Pinned), (1, Pinned)]),
        Step::Blocked(Obstacle::NoCandidate)
    );
}

#[test]
fn removed_member_without_a_replacement_is_dropped_if_the_minimum_is_stored() {
    let mut w = World::new("aaa");
    w.view.now = Duration::from_secs(200);
    w.stop(2);
    let replicas = [(0, Pinned), (1, Pinned), (2, Unknown)];
    let stays = Step::Blocked(Obstacle::NoCandidate);
    assert_eq!(w.plan((2, 3), &replicas), stays);

    w.view.removed.insert(w.peers[2]);
    assert_eq!(w.plan((2, 3), &replicas), Step::Release(w.ids(&[0, 1])));
    assert_eq!(w.plan((3, 3), &replicas), stays);
    assert_eq!(
        w.plan((2, 3), &[(0, Pinned), (1, Fetching), (2, Unknown)]),
        stays
    );
}

#[test]
fn surplus_replicas_are_released_unless_other_members_are_moving_pins() {
    let mut w = World::new("aaa");
    w.repairs = false;
    assert_eq!(
        w.plan((1, 1), &[(2, Pinned), (0, Fetching)]),
        Step::Release(w.ids(&[2]))
    );
    assert_eq!(w.plan((1, 1), &[(0, Fetching), (2, Pinned)]), Step::Wait);
    w.view.are_others_moving = true;
    assert_eq!(
        w.plan((1, 1), &[(2, Pinned), (0, Fetching)]),
        Step::Blocked(Obstacle::OthersMoving)
    );
}

#[test]
fn move_keeps_its_source_if_the_minimum_was_raised_meanwhile() {
    let world = World::new("ab");
    let from = world.peers[0];
    let to = world.peers[1];
    let pin = pin(2, 2, &[from, to]);
    let situation = Situation {
        pin: &pin,
        view: &world.view,
        health: &|_| Pinned,
        failed_targets: &[],
        repairs: true,
        is_retained: false,
        lost: &[],
        demand: &Demand::default(),
    };
    assert_eq!(
        situation.plan_move(&Move {
            cid: pin.cid,
            from,
            to,
            n_peers: 1,
            max: Some(2)
        }),
        Step::Done
    );
}

/// The simulated peers delete content as soon as it is not allocated to them, as Go peers do, so
/// only the order of the planned steps prevents data loss. `PLACEMENT_SEED=n` runs the random
/// scenario with that seed, and `PLACEMENT_HISTORIES=n` runs `n` scenarios.
#[test]
fn no_history_loses_content_and_every_history_converges() {
    histories("PLACEMENT", 100, |seed| {
        let mut chance = Chance::new(seed);
        let mut w = World::new("aabbc");
        let factors = [(1, 1), (1, 2), (2, 2), (2, 3)][chance.below(4)];
        let min = usize::try_from(factors.0).unwrap();
        let mut allocations = vec![0];
        let mut holders = BTreeSet::from([0]);
        let mut broken = [false; 5];
        for round in 0..120 {
            let n = chance.below(5);
            match if round < 80 {
                chance.below(7)
            } else {
                5 + chance.below(2)
            } {
                0 => w.stop(n),
                1 => w.peer(n).is_leaving ^= true,
                2 => broken[n] ^= true,
                3 => w.peer(n).in_maintenance = chance.one_in(3),
                4 => w.peer(n).repair_at = None,
                _ if holders.iter().any(|holder| w.peer(*holder).is_online()) => {
                    holders.extend(
                        allocations
                            .iter()
                            .filter(|n| !broken[**n] && w.peer(**n).is_online()),
                    );
                }
                _ => {}
            }
            if round == 80 {
                w.view.peers = std::mem::take(&mut w.view.peers)
                    .into_iter()
                    .map(|(id, peer)| {
                        (
                            id,
                            PeerView {
                                repair_at: None,
                                is_leaving: false,
                                in_maintenance: false,
                                ..peer
                            },
                        )
                    })
                    .collect();
                broken = [false; 5];
                remove_members(&mut w, &mut holders, min, &mut chance);
            }
            let health = |n: usize| match n {
                _ if !w.view.peer(&w.peers[n]).is_online() => Unknown,
                _ if holders.contains(&n) => Pinned,
                _ if broken[n] => Failed,
                _ => Fetching,
            };
            let replicas: Vec<_> = allocations.iter().map(|n| (*n, health(*n))).collect();
            let n_before = holders.len();
            if let Step::Add(peers) | Step::Release(peers) | Step::Abandon(peers) =
                w.plan(factors, &replicas)
            {
                allocations = peers.iter().map(|peer| w.number(peer)).collect();
                holders.retain(|holder| allocations.contains(holder));
            }
            assert!(
                holders.len() >= n_before.min(min),
                "seed {seed}, round {round}: {replicas:?} became {allocations:?}"
            );
        }
        let max = usize::try_from(factors.1).unwrap();
        let n_replicas = max.min(w.peers.len() - w.view.removed.len());
        assert_eq!(
            (allocations.len(), holders.len()),
            (n_replicas, n_replicas),
            "seed {seed}"
        );
    });
}

/// Removes some members for good, and lets their grace periods pass. It leaves `min` members, and
/// one that holds the content.
fn remove_members(w: &mut World, holders: &mut BTreeSet<usize>, min: usize, chance: &mut Chance) {
    w.view.now = Duration::from_secs(200);

    for _ in 0..chance.below(10) {
        let n = chance.below(w.peers.len());
        let n_members = w.peers.len() - w.view.removed.len();
        let has_other_holder = holders.iter().any(|holder| *holder != n);
        if n_members > min && has_other_holder {
            w.stop(n);
            w.view.removed.insert(w.peers[n]);
            holders.remove(&n);
        }
    }
}

#[test]
fn pin_without_a_type_has_replicas_to_drain_and_repair() {
    let peers = [PeerId::random()];
    let untyped = Pin {
        pin_type: PinType::Bad,
        ..pin(1, 1, &peers)
    };
    assert!(Replication::of(&untyped).is_some_and(|replication| replication.peers == peers));
}
