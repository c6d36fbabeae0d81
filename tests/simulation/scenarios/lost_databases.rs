//! Seeded histories in which members lose or clean their databases, and a newcomer joins them.
//! Whoever lacks the earlier pins must not vouch for its pinset, or delete their content.

use cluster_compat::api::Operations as _;
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::{HealthState, PinsetState};
use futures::{StreamExt as _, TryStreamExt as _};
use store::{kv, sync_state};
use tokio::time::sleep;

use crate::harness::{Content, Disk, Sim, mins, on, secs, simulate};

const MEMBERS: [usize; 3] = [0, 1, 2];
const NEWCOMER: usize = 3;
const ALL: [usize; 4] = [0, 1, 2, NEWCOMER];

async fn lose_database(sim: &mut Sim, at: usize) {
    let disk = Disk::default();
    kv::write(&disk, sync_state::record_loss).unwrap();
    sim.replace_disk(at, disk).await;
}

/// Stops all members, of which the first loses its database. Returns whether any keeps its own.
async fn damage_members(sim: &mut Sim, chance: &mut Chance) -> bool {
    lose_database(sim, 0).await;

    let mut has_survivor = false;
    for at in [1, 2] {
        match chance.below(4) {
            0 => {
                sim.kill_peer(at).await;
                has_survivor = true;
            }
            1 => lose_database(sim, at).await,
            _ => sim.clean_state(at).await,
        }
    }
    has_survivor
}

async fn check(sim: &Sim, at: usize, contents: &[Content]) {
    let peer = sim.peer(at);
    let claims = [
        ("lists", peer.pinset_state().await == PinsetState::Known),
        ("audit", peer.audit(false).next().await.is_none()),
        (
            "backup",
            peer.backup().try_collect::<Vec<_>>().await.is_ok(),
        ),
        (
            "safe-to-stop",
            sim.at_risk(at, 0).await.is_ok_and(|pins| pins.is_empty()),
        ),
    ];

    let has_all_pins = sim.disk(at).pinset().len().unwrap() == contents.len() as u64;
    for (report, has_succeeded) in claims {
        assert!(has_all_pins || !has_succeeded, "{report} on n{at}");
    }

    peer.remove_orphans(None, true).count().await;
    sim.ipfs.collect_garbage(at);
    for content in contents {
        assert!(!sim.ipfs.holders(content).is_empty(), "lost on n{at}");
    }
}

async fn run(seed: u64) {
    let mut chance = Chance::new(seed);
    let mut sim = Sim::new(ALL.len());
    for at in MEMBERS {
        sim.tell(at, &MEMBERS);
    }
    sim.tell(NEWCOMER, &[chance.below(MEMBERS.len())]);
    sim.start_all(&MEMBERS).await;

    let holder = chance.below(MEMBERS.len());
    let contents = sim.store(0, 0..2, on(&[holder])).await;
    sleep(secs(5)).await;
    let has_survivor = damage_members(&mut sim, &mut chance).await;

    for _ in 0..10 {
        let at = chance.below(ALL.len());
        sim.start(at);
        sleep(secs(1 + chance.below(20) as u64)).await;
        check(&sim, at, &contents).await;

        if chance.one_in(4) {
            sim.kill_peer(at).await;
        }
    }

    sim.start_all(&ALL).await;
    for at in ALL {
        check(&sim, at, &contents).await;
    }

    if !has_survivor {
        sim.peer(0).assume_synced().await.unwrap();
    }
    for at in ALL {
        let is_known = async || sim.peer(at).pinset_state().await == PinsetState::Known;
        sim.until("the loss ends", mins(2), is_known).await;
    }
}

#[test]
fn nobody_vouches_for_a_pinset_that_lacks_the_pins_of_a_lost_database() {
    histories("LOST_DATABASES", 16, |seed| simulate(seed, run(seed)));
}

#[test]
fn restarted_member_ends_a_loss_only_if_it_has_missed_no_pin() {
    for has_missed_pins in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started(2).await;
            let mut contents = sim.store(0, 0..2, on(&[0])).await;
            sleep(secs(5)).await;
            sim.kill_peer(1).await;
            if has_missed_pins {
                contents.extend(sim.store(0, 2..4, on(&[0])).await);
            }

            lose_database(&mut sim, 0).await;
            sim.start_all(&[0, 1]).await;
            sleep(mins(2)).await;

            check(&sim, 0, &contents).await;
            let state = sim.peer(0).pinset_state().await;
            assert_eq!(state == PinsetState::Incomplete, has_missed_pins);
        });
    }
}

#[test]
fn loss_on_a_lone_peer_stops_no_collection_and_ends_after_a_week() {
    simulate(0, async {
        let mut sim = Sim::started(1).await;
        let contents = sim.store(0, 0..1, on(&[0])).await;
        sim.lose_database(0).await;
        sim.start(0);
        sleep(mins(1)).await;

        assert!(sim.can_collect(0).await);
        assert_eq!(sim.ipfs.holders(&contents[0]), [0]);

        for (n_days, is_healthy) in [(4, false), (4, true)] {
            sim.kill_peer(0).await;
            sim.skip_days(n_days);
            sim.start(0);
            sleep(mins(1)).await;
            let state = sim.health(0).await.state;
            assert_eq!(state == HealthState::Healthy, is_healthy);
        }
    });
}

#[test]
fn loss_outlasts_the_week_while_an_absent_member_may_have_the_pins() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.store(0, 0..1, on(&[0])).await;
        sim.crash(1).await;
        sim.lose_database(0).await;
        sim.start(0);
        for _ in 0..3 {
            sleep(mins(6)).await;
            sim.skip_days(8);
        }

        sleep(mins(6)).await;
        assert_ne!(sim.peer(0).pinset_state().await, PinsetState::Known);
    });
}
