//! What a peer does with its pinset in each situation: one row for a situation, and one column for
//! an action.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{HealthState, PinOptions};
use futures::TryStreamExt as _;
use store::{kv, members};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, secs, simulate};

const ALL: [&str; 8] = [
    "healthy", "upload", "backup", "audit", "stop", "orphans", "gc", "expiry",
];

/// Returns the actions of [`ALL`] that fail on the first peer.
async fn refused(sim: &Sim) -> Vec<&'static str> {
    let peer = sim.peer(0);
    let orphans = peer.remove_orphans(None, true).try_collect::<Vec<_>>();
    let results = [
        sim.health(0).await.state == HealthState::Healthy,
        peer.check_privacy().await.is_ok(),
        peer.backup().try_collect::<Vec<_>>().await.is_ok(),
        peer.audit(false).try_collect::<Vec<_>>().await.is_ok(),
        sim.at_risk(0, 0).await.is_ok(),
        (orphans.await).is_ok_and(|rows| rows.iter().all(|row| row.error.is_empty())),
        sim.can_collect(0).await,
        expires(sim).await,
    ];

    let failed = ALL.into_iter().zip(results).filter(|(_, works)| !works);
    failed.map(|(action, _)| action).collect()
}

async fn expires(sim: &Sim) -> bool {
    let content = Content::new(9);
    let options = PinOptions {
        expire_at: Time::now().add(Duration::from_mins(1)),
        ..on(&[0])
    };
    sim.ipfs.put(0, &content);
    sim.pin(0, &content, options).await.unwrap();

    sleep(mins(11)).await;
    sim.disk(0).pinset().get(&content.cid).unwrap().is_none()
}

/// Brings the first of three peers into a situation, and checks which actions fail there.
fn check(situation: impl AsyncFnOnce(&mut Sim), expected: &[&str]) {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        situation(&mut sim).await;
        sim.start(0);
        sleep(secs(40)).await;

        assert_eq!(Box::pin(refused(&sim)).await, expected);
    });
}

async fn stop_all(sim: &mut Sim) {
    for at in 0..3 {
        sim.crash(at).await;
    }
}

#[test]
fn all_is_well() {
    check(async |_| {}, &[]);
}

#[test]
fn one_member_is_offline() {
    check(async |sim| sim.crash(2).await, &["healthy"]);
}

#[test]
fn cut_off() {
    check(async |sim| sim.partition(&[0]), &["healthy", "expiry"]);
}

/// The peer cannot tell this from a start with an old copy of its database.
#[test]
fn restarted_alone() {
    let refused = ["healthy", "audit", "stop", "orphans", "gc", "expiry"];
    check(stop_all, &refused);
}

#[test]
fn restarted_alone_some_minutes_ago() {
    let situation = async |sim: &mut Sim| {
        stop_all(sim).await;
        sim.start(0);
        sleep(mins(5)).await;
    };
    check(
        situation,
        &["healthy", "audit", "stop", "orphans", "expiry"],
    );
}

#[test]
fn restarted_beside_retired_members() {
    let situation = async |sim: &mut Sim| {
        sim.crash(1).await;
        sim.crash(2).await;
        sleep(mins(6)).await;
        sim.kill_peer(0).await;
    };
    check(
        situation,
        &["healthy", "audit", "stop", "orphans", "expiry"],
    );
}

#[test]
fn migrated_and_alone() {
    let situation = async |sim: &mut Sim| {
        stop_all(sim).await;
        kv::write(sim.disk(0), members::clean).unwrap();
        sim.delete_members_file(0);
    };
    check(situation, &["healthy", "audit", "stop", "orphans"]);
}

#[test]
fn new_and_alone() {
    let situation = async |sim: &mut Sim| {
        stop_all(sim).await;
        sim.clean_state(0).await;
        sim.delete_members_file(0);
    };
    let refused = [
        "healthy", "backup", "audit", "stop", "orphans", "gc", "expiry",
    ];
    check(situation, &refused);
}

#[test]
fn database_is_lost_and_alone() {
    let situation = async |sim: &mut Sim| {
        stop_all(sim).await;
        sim.lose_database(0).await;
    };
    let refused = [
        "healthy", "backup", "audit", "stop", "orphans", "gc", "expiry",
    ];
    check(situation, &refused);
}

#[test]
fn lagging() {
    let situation = async |sim: &mut Sim| {
        sim.set_lagging(&[0]);
        sim.store(1, 0..1, on(&[1, 2])).await;
    };
    let refused = ["healthy", "audit", "stop", "orphans", "gc", "expiry"];
    check(situation, &refused);
}

#[test]
fn restarted_when_the_others_are_long_gone() {
    let situation = async |sim: &mut Sim| {
        sim.crash(1).await;
        sim.crash(2).await;
        sleep(mins(6)).await;
        sim.skip_days(8);
        sleep(secs(20)).await;
        sim.kill_peer(0).await;
    };
    check(situation, &["healthy"]);
}
