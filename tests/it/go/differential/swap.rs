//! Starts a comparison from the directories of Go peers that have run beside strangers.

use std::ffi::OsStr;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Members, Peer, cid, eventually, set_member};

use super::side::Side;
use super::steps::Api;
use super::untidy;

/// The strangers outnumber the members that survive the retirement.
const N_STRANGERS: usize = 3;

/// What the cron jobs of an operator run.
const JOBS: [&str; 6] = [
    "status --filter error",
    "recover",
    "ipfs gc",
    "pin ls",
    "peers ls",
    "health alerts",
];

/// Runs Go peers with another secret beside the members, until the members' peerstores list them.
/// The members learn the addresses from their configuration, because mDNS would leave the machine.
pub(super) async fn meet_strangers(members: &mut Members, go: &OsStr) {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut strangers = Vec::new();
    for _ in 0..N_STRANGERS {
        let other_secret = |config: &mut Value| set_member(config, &"5e".repeat(32));
        let mut stranger = Peer::init_program(go.to_owned(), &daemon, other_secret);
        stranger.start().await;
        strangers.push(stranger);
    }

    stop_all(members).await;
    let addresses: Vec<String> = strangers.iter().map(Peer::addr).collect();
    set_peer_addresses(members, &addresses);
    start_all(members).await;
    stop_all(members).await;
    set_peer_addresses(members, &[]);

    for peer in &members.peers {
        let peerstore = std::fs::read_to_string(peer.path("peerstore")).unwrap();
        for stranger in &strangers {
            assert!(peerstore.contains(&stranger.id()), "{peerstore}");
        }
    }
}

/// Starts `program` on the directories of the stopped members.
pub(super) async fn start_program(members: &mut Members, program: &OsStr) {
    for peer in &mut members.peers {
        peer.set_program(program.to_owned());
    }
    start_all(members).await;
}

fn set_peer_addresses(members: &Members, addresses: &[String]) {
    for peer in &members.peers {
        peer.reconfigure(|config| config["cluster"]["peer_addresses"] = json!(addresses));
    }
}

async fn stop_all(members: &mut Members) {
    for peer in &mut members.peers {
        assert!(peer.stop().await.success());
    }
}

/// Starts the members together, because a Raft member waits for a majority.
async fn start_all(members: &mut Members) {
    futures::future::join_all(members.peers.iter_mut().map(Peer::start)).await;

    let all = Vec::from_iter(0..members.peers.len());
    for at in &all {
        members.wait_for_metrics(*at, &all).await;
    }
    members.wait_until_connected().await;
}

/// The exit code and the standard error of a command.
pub(super) struct Outcome {
    command: String,
    status: Value,
    /// `None` while a member is offline, of which a command may warn.
    stderr: Option<Value>,
}

/// Runs the jobs, stops the last member, runs them again, and removes that member.
pub(super) async fn operate(side: &mut Side) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for job in JOBS {
        outcomes.push(run(side, job).await);
    }

    let unavailable = format!("/pins/{}", cid(2));
    let target = format!("{unavailable}?name={}&replication=-1", untidy::PIN_NAME);
    assert_eq!(side.lower.peers[0].rest("POST", &target).await.status, 200);
    for peer in &side.lower.peers {
        let has_pin = async || peer.pins().await.contains_key(&cid(2).to_string());
        eventually("the pin arrives", has_pin).await.unwrap();
    }

    let id = side.lower.ids.pop().unwrap();
    assert!(side.lower.peers.pop().unwrap().stop().await.success());
    let removal = format!("peers rm {id}");
    for command in JOBS.into_iter().chain([removal.as_str()]) {
        let outcome = run(side, command).await;
        outcomes.push(Outcome {
            stderr: None,
            ..outcome
        });
    }

    // A CRDT member can be removed only once it counts as offline.
    untidy::wait_until_silent(&side.lower, &id).await;
    if side.lower.peers[0]
        .rest("GET", "/health/summary")
        .await
        .status
        == 200
    {
        let is_forgotten = async || {
            run(side, &format!("peers rm {id}")).await;
            let health = side.lower.peers[0].rest("GET", "/health/summary").await;
            !health.text().contains(&id)
        };
        eventually("the member is gone", is_forgotten)
            .await
            .unwrap();
    }

    let removed = side.lower.peers[0].rest("DELETE", &unavailable).await;
    assert_eq!(removed.status, 200, "{}", removed.text());
    side.reset_daemons().await;
    outcomes
}

async fn run(side: &Side, command: &str) -> Outcome {
    let args: Vec<String> = command.split(' ').map(str::to_owned).collect();
    let response = side.run(Api::Ctl, &args).await;
    Outcome {
        command: command.to_owned(),
        status: response["status"].clone(),
        stderr: Some(response["stderr"].clone()),
    }
}

/// Fails if a command that works with Go fails, or says more, after the swap.
pub(super) fn compare(baseline: &[Outcome], tested: &[Outcome]) {
    for (baseline, tested) in baseline.iter().zip(tested) {
        if baseline.status == 0 {
            assert_eq!(tested.status, 0, "{}", tested.command);
            assert_eq!(tested.stderr, baseline.stderr, "{}", tested.command);
        }
    }
}
