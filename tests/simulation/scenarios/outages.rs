//! After an outage the pins are spread as before, and repair leaves free space for new uploads.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{HealthState, PinOptions};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, simulate};

/// How a machine is taken from the cluster.
#[derive(Debug, Clone, Copy)]
enum Outage {
    PowerCut,
    Partition,
    DaemonDown,
}

/// Returns the bytes that the daemon of a machine stores.
async fn used_bytes(sim: &Sim, at: usize) -> u64 {
    let free = sim.peer(at).metrics("freespace").await.unwrap();
    let own = free.iter().find(|metric| metric.peer == Some(sim.ids[at]));
    LIMIT - own.unwrap().value.parse::<u64>().unwrap()
}

/// A storage limit that no test reaches.
const LIMIT: u64 = 1 << 40;

/// Starts three machines, and stores the same number of pins on each pair of them. Each machine has
/// `percent` of its limit in use.
async fn filled_cluster(percent: u64, options: fn(&[usize]) -> PinOptions) -> (Sim, Vec<Content>) {
    let sim = Sim::started(3).await;
    for at in 0..3 {
        sim.ipfs.set_storage_max(at, LIMIT);
    }

    let mut contents = Vec::new();
    for at in 0..3 {
        let numbers = at * 10..(at + 1) * 10;
        contents.extend(sim.store(at, numbers, options(&[at, (at + 1) % 3])).await);
    }

    sleep(mins(1)).await;
    let limit = used_bytes(&sim, 0).await * 100 / percent;
    for at in 0..3 {
        sim.ipfs.set_storage_max(at, limit);
    }
    sleep(mins(1)).await;
    (sim, contents)
}

/// Returns the number of pins that each machine's daemon holds.
fn shares(sim: &Sim, contents: &[Content]) -> [usize; 3] {
    let holders = contents
        .iter()
        .flat_map(|content| sim.ipfs.holders(content));
    let holders: Vec<usize> = holders.collect();
    [0, 1, 2].map(|at| holders.iter().filter(|holder| **holder == at).count())
}

/// Takes machine 2 away until repair has replaced it, and brings it back.
async fn go_through(sim: &mut Sim, outage: Outage, contents: &[Content]) {
    match outage {
        Outage::PowerCut => sim.crash(2).await,
        Outage::Partition => sim.partition(&[2]),
        Outage::DaemonDown => sim.ipfs.stop(2),
    }
    sim.until_on(contents, &[0, 1], mins(10)).await;
    sleep(mins(2)).await;

    sim.partition(&[]);
    sim.start(2);
    sleep(mins(5)).await;
}

#[test]
fn returning_member_takes_its_replicas_back_from_fuller_peers() {
    for outage in [Outage::PowerCut, Outage::Partition, Outage::DaemonDown] {
        simulate(0, async {
            let (mut sim, contents) = filled_cluster(60, on).await;
            go_through(&mut sim, outage, &contents).await;

            assert_eq!(shares(&sim, &contents), [20, 20, 20], "{outage:?}");

            sim.peer(0).repo_gc(false).await.unwrap();
            sim.until_health(0, HealthState::Healthy, mins(1)).await;
        });
    }
}

#[test]
fn returning_member_gives_up_its_copies_if_the_others_have_as_much_free_space() {
    simulate(0, async {
        let (mut sim, contents) = filled_cluster(1, on).await;
        go_through(&mut sim, Outage::PowerCut, &contents).await;

        assert_eq!(shares(&sim, &contents), [30, 30, 0]);
    });
}

#[test]
fn operators_move_to_a_fuller_peer_is_not_undone() {
    simulate(0, async {
        let (mut sim, contents) = filled_cluster(60, on).await;
        sim.ipfs.set_storage_max(2, LIMIT);
        sim.crash(2).await;
        sim.start_all(&[2]).await;

        let on_last_two = &contents[10..11];
        let to = sim.ids[0].to_string();
        let from = sim.ids[2].to_string();
        let moved = sim.peer(1).move_pin(on_last_two[0].cid, &to, Some(&from));
        moved.await.unwrap();
        sim.until_on(on_last_two, &[0, 1], mins(1)).await;

        sleep(mins(5)).await;
        assert_eq!(sim.ipfs.holders(&on_last_two[0]), [0, 1]);
    });
}

#[test]
fn repair_uses_the_last_free_space_only_for_replicas_that_are_needed() {
    simulate(0, async {
        let mut sim = Sim::started(4).await;
        sim.ipfs.set_storage_max(3, LIMIT);
        let two_to_three = PinOptions {
            replication_factor_min: 2,
            ..on(&[0, 1, 2])
        };
        let spare = sim.store(0, 0..1, two_to_three).await;
        let needed = sim.store(0, 1..2, on(&[0, 1, 2])).await;
        sim.store(3, 2..42, on(&[3])).await;

        sleep(mins(1)).await;
        sim.ipfs
            .set_storage_max(3, used_bytes(&sim, 3).await * 100 / 92);
        sleep(mins(1)).await;
        sim.crash(2).await;

        sim.until_on(&needed, &[0, 1, 3], mins(5)).await;
        sleep(mins(5)).await;
        assert_eq!(sim.allocations(0, &spare[0]), [0, 1, 2]);

        sim.ipfs.set_storage_max(3, LIMIT);
        sim.until_on(&spare, &[0, 1, 3], mins(30)).await;
    });
}

#[test]
fn replacing_a_lost_peer_ends_the_warning_about_pins_for_every_peer() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.store(0, 0..3, PinOptions::default()).await;
        sim.crash(2).await;
        sim.until_health(0, HealthState::Degraded, mins(2)).await;

        sim.drain(0, 2).await.unwrap();

        sim.until_health(0, HealthState::Healthy, mins(5)).await;
    });
}
