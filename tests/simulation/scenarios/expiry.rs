//! Neither an outdated pinset nor a wrong clock makes a pin expire early.

use cluster_compat::api::Operations as _;
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{PinEdit, PinOptions};
use store::{kv, members, sync_state};
use tokio::time::sleep;

use crate::harness::{Content, Sim, clocks, has_warned, mins, on, secs, simulate};

const ALL: [usize; 5] = [0, 1, 2, 3, 4];

async fn store_expiring(sim: &Sim) -> Vec<Content> {
    let options = PinOptions {
        expire_at: Time::now().add(Duration::from_mins(2)),
        ..on(&[0])
    };
    sim.store(0, 0..2, options).await
}

fn is_held(sim: &Sim, content: &Content) -> bool {
    !sim.ipfs.holders(content).is_empty()
}

/// Restarts a minority that has missed an edit.
async fn restart_minority(n_outdated: usize) {
    let mut sim = Sim::new(ALL.len());
    for at in ALL {
        sim.tell(at, &ALL);
    }
    sim.start_all(&ALL).await;
    let contents = store_expiring(&sim).await;
    sleep(secs(5)).await;

    let (minority, majority) = ALL.split_at(n_outdated);
    for at in minority {
        sim.kill_peer(*at).await;
    }

    let mut lifted = sim.disk(4).pinset().get(&contents[0].cid).unwrap().unwrap();
    lifted.options.expire_at = PinOptions::default().expire_at;
    sim.write_to_pinset(4, lifted).await;
    sleep(secs(5)).await;
    for at in majority {
        sim.kill_peer(*at).await;
    }

    sim.start_all(minority).await;
    sleep(mins(12)).await;
    assert!(contents.iter().all(|content| is_held(&sim, content)));

    sim.start_all(majority).await;
    let has_expired = async || !is_held(&sim, &contents[1]);
    sim.until("the other pin expires", mins(20), has_expired)
        .await;
    assert!(is_held(&sim, &contents[0]));
}

#[test]
fn migrated_peer_asks_the_others_before_it_expires_a_pin() {
    simulate(0, async {
        let mut sim = Sim::started(ALL.len()).await;
        let contents = store_expiring(&sim).await;
        sleep(secs(5)).await;
        sim.kill_peer(0).await;
        kv::write(sim.disk(0), members::clean).unwrap();
        sim.delete_members_file(0);

        let mut lifted = sim.disk(4).pinset().get(&contents[0].cid).unwrap().unwrap();
        lifted.options.expire_at = PinOptions::default().expire_at;
        sim.write_to_pinset(4, lifted).await;
        sleep(mins(12)).await;

        sim.partition(&[0]);
        sim.start(0);
        sleep(secs(10)).await;
        sim.partition(&[]);
        sleep(mins(12)).await;
        assert!(is_held(&sim, &contents[0]));
    });
}

#[test]
fn minority_expires_nothing() {
    for n_outdated in [1, 2] {
        simulate(0, restart_minority(n_outdated));
    }
}

#[test]
fn isolated_peer_expires_no_pins_so_a_removed_expiry_wins() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        let contents = store_expiring(&sim).await;
        let is_listed = |sim: &Sim, n: usize| {
            let pin = sim.disk(1).pinset().get(&contents[n].cid);
            pin.unwrap().is_some()
        };
        let has_both = async || is_listed(&sim, 0) && is_listed(&sim, 1);
        sim.until("both members have the pins", secs(30), has_both)
            .await;

        sim.kill_peer(1).await;
        let no_expiry = PinEdit {
            expire_at: Some(Time::ZERO),
            ..PinEdit::default()
        };
        sim.peer(0).edit(contents[0].cid, no_expiry).await.unwrap();
        sim.kill_peer(0).await;

        sim.start_all(&[1]).await;
        let has_kept_them = async || has_warned("expired pins are kept");
        sim.until("the peer keeps the pins", mins(20), has_kept_them)
            .await;
        assert!(is_listed(&sim, 0) && is_listed(&sim, 1));

        sim.start_all(&[0]).await;
        let has_expired = async || !is_listed(&sim, 1);
        sim.until("the other pin expires", mins(20), has_expired)
            .await;
        assert!(is_listed(&sim, 0));
    });
}

#[test]
fn pins_expire_after_a_lost_database() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let contents = store_expiring(&sim).await;
        kv::write(sim.disk(0), sync_state::record_loss).unwrap();

        let has_expired = async || !is_held(&sim, &contents[0]);
        sim.until("the pin expires", mins(20), has_expired).await;
    });
}

const YEAR_SECONDS: i64 = 365 * 24 * 3600;

/// Returns whether a peer accepts a pin that lasts 30 days by its own clock.
async fn accepts_expiry(sim: &Sim, via: usize) -> bool {
    // The test reads the clock of the peer that it has called last.
    sim.peer(via);
    let options = PinOptions {
        expire_at: Time::now().add(Duration::from_hours(30 * 24)),
        ..PinOptions::default()
    };
    sim.pin(via, &Content::new(0), options).await.is_ok()
}

#[test]
fn slow_clock_is_noticed_at_once_after_a_start_or_a_jump() {
    for (n_machines, restarts) in [(3, true), (3, false), (2, true), (2, false)] {
        simulate(0, async {
            let mut sim = Sim::started(n_machines).await;
            sleep(mins(2)).await;
            if restarts {
                sim.kill_peer(0).await;
            }
            clocks::set_skew(0, -YEAR_SECONDS);
            sim.start_all(&[0]).await;

            for _ in 0..10 {
                assert!(!accepts_expiry(&sim, 0).await, "{n_machines} {restarts}");
                assert!(accepts_expiry(&sim, 1).await);
                sleep(secs(10)).await;
            }

            clocks::set_skew(0, 0);
            assert!(accepts_expiry(&sim, 0).await);
        });
    }
}

#[test]
fn right_clock_accepts_an_expiry_beside_any_one_failure() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        clocks::set_skew(2, YEAR_SECONDS);
        sleep(secs(20)).await;
        assert!(accepts_expiry(&sim, 0).await);

        clocks::set_skew(2, 0);
        sim.partition(&[0]);
        sim.kill_peer(0).await;
        sim.start(0);
        for _ in 0..5 {
            sleep(secs(10)).await;
            assert!(accepts_expiry(&sim, 0).await);
        }
    });
}
