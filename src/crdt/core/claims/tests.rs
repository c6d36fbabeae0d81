//! Tests that concurrent claims and releases are merged.

use std::collections::BTreeSet;

use cluster_types::go::time::Time;
use cluster_types::testing::chance::Chance;
use cluster_types::{Party, PinOptions};
use store::{Table, kv};
use wire::crdt_pb;

use super::super::tests::Replica;
use super::super::{Event, Replacement, is_unsettled};
use super::*;

const KEY: &str = "/K";

fn party(n: usize) -> Party {
    if n == 0 {
        Party::users()
    } else {
        Party::secret(&n.to_string())
    }
}

fn value_of(replica: &Replica) -> Option<Vec<u8>> {
    replica.values().remove(KEY).map(|(_, value)| value)
}

fn claims(replica: &Replica) -> Vec<Claim> {
    value_of(replica)
        .map(|value| decode(&value).unwrap().claims())
        .unwrap_or_default()
}

/// Returns each party with the name in its claim.
fn names(replica: &Replica) -> BTreeSet<(Party, String)> {
    claims(replica)
        .into_iter()
        .map(|claim| (claim.party, claim.options.name))
        .collect()
}

/// Sets or releases a party's claim as the write path does.
fn write(replica: &mut Replica, n: usize, name: Option<&str>) {
    let read = value_of(replica);
    let mut all = claims(replica);
    all.retain(|claim| claim.party != party(n));
    let mut options = PinOptions {
        name: name.unwrap_or_default().to_owned(),
        ..PinOptions::default()
    };
    options.set_factors((1, 1));
    all.extend(name.map(|_| Claim::new(party(n), options)));
    if all.is_empty() {
        replica.feed(Event::Delete { key: KEY });
        return;
    }
    let mut pin = Pin {
        timestamp: Time::ZERO,
        ..Pin::new(consensus_suite::cid(1))
    };
    pin.set_claims(all);
    let value = pin_pb::encode(&pin);
    match read.filter(|read| pin.options.has_marks() || decode(read).unwrap().options.has_marks()) {
        Some(read) => replica.feed(Event::Edit {
            item: Replacement {
                key: KEY,
                read: &read,
                value: &value,
            },
            survives_deletes: name.is_some(),
        }),
        None => replica.feed(Event::Put {
            key: KEY,
            value: &value,
        }),
    };
}

/// Exchanges all writes and resolves conflicts on both replicas until they agree.
fn heal(replicas: &mut [Replica; 2]) {
    for _ in 0..6 {
        for (from, to) in [(0, 1), (1, 0)] {
            for (key, row) in replicas[from].rows(Table::Blocks) {
                replicas[to]
                    .known
                    .extend(crdt_pb::cid_of_multihash(&key).map(|cid| (cid, row[1..].to_vec())));
            }
            let heads = replicas[from].state.heads().list();
            replicas[to].feed(Event::Announced(&heads));
        }
        let is_flagged =
            |replica: &&mut Replica| kv::read(&replica.kv, |view| is_unsettled(KEY, view)).unwrap();
        if replicas
            .iter_mut()
            .filter(is_flagged)
            .map(|replica| replica.feed(Event::Settle { key: KEY }))
            .count()
            == 0
        {
            return assert_eq!(value_of(&replicas[0]), value_of(&replicas[1]));
        }
    }
    panic!("the replicas do not stop resolving conflicts");
}

#[test]
fn concurrent_releases_of_the_last_claims_remove_the_pin() {
    let mut replicas = [Replica::new(), Replica::new()];
    (0..2).for_each(|n| write(&mut replicas[0], n, Some("a")));
    heal(&mut replicas);
    (0..2).for_each(|n| write(&mut replicas[n], n, None));
    heal(&mut replicas);
    assert_eq!(value_of(&replicas[0]), None);
}

#[test]
fn claim_that_a_go_peer_overwrites_is_restored() {
    let mut replicas = [Replica::new(), Replica::new()];
    write(&mut replicas[0], 1, Some("token"));
    heal(&mut replicas);
    replicas[1].feed(Event::Put {
        key: KEY,
        value: &pin_pb::encode(&consensus_suite::pin(1, "go")),
    });
    heal(&mut replicas);
    assert_eq!(
        names(&replicas[0]),
        [(party(0), "go".into()), (party(1), "token".into())].into()
    );
}

/// Party 3 never releases its claim, because a removal of the whole pin loses to a concurrent
/// claim.
#[test]
fn each_party_ends_with_its_own_last_write_after_random_partitions() {
    for seed in 0..300 {
        let mut chance = Chance::new(seed);
        let mut replicas = [Replica::new(), Replica::new()];
        for replica in &mut replicas {
            replica.feed(Event::Lean(seed % 2 == 0));
        }
        let mut expected: BTreeMap<Party, String> = [(party(3), "first".to_owned())].into();
        write(&mut replicas[0], 3, Some("first"));
        for round in 0..4 {
            let sides = [(); 3].map(|()| chance.below(2));
            for step in 0..chance.below(6) {
                let n = chance.below(3);
                let name = format!("{round}.{step}");
                let replica = &mut replicas[sides[n]];
                if round == 0 || !chance.one_in(3) {
                    write(replica, n, Some(&name));
                    expected.insert(party(n), name);
                } else if expected.remove(&party(n)).is_some() {
                    write(replica, n, None);
                }
                if let Some(read) = value_of(replica).filter(|_| chance.one_in(4)) {
                    let value = pin_pb::encode(&decode(&read).unwrap());
                    replica.feed(Event::Replace(&[Replacement {
                        key: KEY,
                        read: &read,
                        value: &value,
                    }]));
                }
            }
            heal(&mut replicas);
            assert_eq!(
                names(&replicas[0]),
                expected.clone().into_iter().collect(),
                "seed {seed}, round {round}"
            );
        }
    }
}

#[test]
fn later_pin_is_not_hidden_by_an_expiring_or_direct_one() {
    let at = |seconds| Pin {
        timestamp: Time::from_unix(seconds, 0),
        ..Pin::new(consensus_suite::cid(1))
    };
    let mut expiring = at(10);
    expiring.options.expire_at = Time::from_unix(1000, 0);
    let direct = Pin {
        max_depth: 0,
        ..at(10)
    };

    for weak in [expiring, direct].map(|pin| pin_pb::encode(&pin)) {
        for (seconds, is_later) in [(20, true), (5, false)] {
            let strong = pin_pb::encode(&at(seconds));
            let mut replicas = [Replica::new(), Replica::new()];
            for (side, key, value) in [(0, "/OTHER", &weak), (0, KEY, &weak), (1, KEY, &strong)] {
                replicas[side].feed(Event::Put { key, value });
            }

            heal(&mut replicas);

            let expected = if is_later { &strong } else { &weak };
            assert_eq!(value_of(&replicas[0]).as_ref(), Some(expected));
        }
    }
}

/// Sets the claim of a party on an existing pin, as requested at a time in seconds.
fn request(replica: &mut Replica, n: usize, seconds: i64, expire_at: Time) {
    let read = value_of(replica).unwrap();
    let mut pin = decode(&read).unwrap();
    let mut all = pin.claims();
    let own = all.iter_mut().find(|own| own.party == party(n)).unwrap();
    own.options.expire_at = expire_at;
    own.renewed_at = Some(Time::from_unix(seconds, 0));
    pin.set_claims(all);

    replica.feed(Event::Edit {
        item: Replacement {
            key: KEY,
            read: &read,
            value: &pin_pb::encode(&pin),
        },
        survives_deletes: true,
    });
}

#[test]
fn later_request_on_a_shared_pin_beats_only_the_writes_that_have_missed_it() {
    let soon = Time::from_unix(1000, 0);
    for (n, is_released) in [(0, false), (0, true), (1, false), (1, true)] {
        let is_permanent = |replica: &Replica| {
            let own = claims(replica)
                .into_iter()
                .find(|own| own.party == party(n));
            own.unwrap().options.expire_at.is_zero()
        };
        let mut replicas = [Replica::new(), Replica::new()];
        (0..3).for_each(|n| write(&mut replicas[0], n, Some("a")));
        heal(&mut replicas);

        for seconds in 10..13 {
            request(&mut replicas[0], n, seconds, soon);
        }
        if is_released {
            write(&mut replicas[0], n, None);
        }
        request(&mut replicas[1], n, 20, Time::ZERO);
        heal(&mut replicas);
        assert!(is_permanent(&replicas[0]), "{n} {is_released}");

        // This writer has seen the request, and only its clock is behind.
        request(&mut replicas[0], n, 15, soon);
        heal(&mut replicas);
        assert!(!is_permanent(&replicas[0]), "{n} {is_released}");
    }
}
