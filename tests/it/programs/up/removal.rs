//! Tests that a cluster from `up` refuses a removed peer until the operator admits it.

use std::process::{Command, Output};

use serde_json::Value;

use super::machine::{Machine, client, on_loopback, printed};

const FAST_PINGS: [(&str, &str); 1] = [("CLUSTER_MONITORPINGINTERVAL", "2s")];

fn ctl(machine: &Machine, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    command.args(["--host", &on_loopback(machine.rest_port)]);
    command.args(args).output().unwrap()
}

/// Returns a cluster of two that both have a file, and the invitation.
async fn pair(consensus: &str) -> (Machine, Machine, String) {
    let mut first = Machine::new();
    let mut second = Machine::new();
    let flags = ["--private", "--consensus", consensus];
    first.up(&flags, &FAST_PINGS).await;
    let invitation = first.invite();
    second.up(&["--join", &invitation], &FAST_PINGS).await;

    second
        .wait_for_file(&first.add("early").await, "early")
        .await;
    for machine in [&first, &second] {
        let knows_daemon = async || machine.read("barred-peers.json").contains("\"daemon\"");
        machine.wait_until("a ping arrives", knows_daemon).await;
    }
    (first, second, invitation)
}

async fn remove(via: &Machine, removed: &Machine) {
    let is_removed = async || ctl(via, &["peers", "rm", &removed.id()]).status.success();
    via.wait_until("the peer is removed", is_removed).await;
}

/// Waits until a peer logs that it is refused, with the command that admits it.
async fn wait_for_refusal(barred: &Machine) {
    let command = format!("`ipfs-cluster-ctl peers admit {}`", barred.id());
    let is_logged = async || barred.read("log").contains(&command);
    barred
        .wait_until("the log names the command", is_logged)
        .await;
}

async fn call_node(machine: &Machine, command: &str) -> reqwest::Response {
    let socket = machine.dir.path().join("node-socket");
    let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy();
    let client = builder.unix_socket(socket).build().unwrap();
    let request = client.post(format!("http://node/api/v0/{command}"));
    request.send().await.unwrap()
}

/// Returns whether the node of one machine can connect to that of another.
async fn can_connect_nodes(from: &Machine, to: &Machine) -> bool {
    let id: Value = serde_json::from_str(&call_node(to, "id").await.text().await.unwrap()).unwrap();
    let addr = id["Addresses"][0].as_str().unwrap();
    call_node(from, &format!("swarm/connect?arg={addr}")).await;

    let peers = call_node(to, "swarm/peers").await.text().await.unwrap();
    peers.contains("12D3")
}

async fn has_pin(machine: &Machine, cid: &str) -> bool {
    let url = format!("http://127.0.0.1:{}/allocations/{cid}", machine.rest_port);
    let response = client().get(url).send().await.unwrap();
    response.status().is_success()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_peer_and_its_node_are_refused_until_it_is_admitted() {
    let (mut first, mut second, _) = pair("crdt").await;
    let early = first.add("early").await;

    // After a restart, the member has no ping that names the other's node.
    second.kill();
    first.up(&[], &FAST_PINGS).await;
    remove(&first, &second).await;
    first.up(&[], &FAST_PINGS).await;
    let later = first.add("later").await;

    second.up(&[], &FAST_PINGS).await;
    wait_for_refusal(&second).await;
    assert!(!can_connect_nodes(&second, &first).await);
    assert!(!has_pin(&second, &later).await);
    second.wait_for_file(&early, "early").await;

    let admit = ["peers", "admit", &second.id()];
    assert!(printed(&ctl(&second, &admit), 2).contains("cannot admit itself"));
    printed(&ctl(&first, &admit), 0);
    second.wait_for_file(&later, "later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_joins_two_sides_that_have_removed_each_other() {
    let (mut first, mut second, _) = pair("crdt").await;
    second.kill();
    remove(&first, &second).await;
    let of_first = first.add("of the first").await;
    first.kill();
    second.up(&[], &FAST_PINGS).await;
    remove(&second, &first).await;
    let of_second = second.add("of the second").await;

    first.up(&[], &FAST_PINGS).await;
    wait_for_refusal(&second).await;
    printed(&ctl(&first, &["peers", "admit", &second.id()]), 0);

    second.wait_for_file(&of_first, "of the first").await;
    first.wait_for_file(&of_second, "of the second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_is_barred_by_a_removal_but_not_by_leaving() {
    let (first, mut second, invitation) = pair("raft").await;
    let join = ["--join", invitation.as_str()];

    remove(&second, &second).await;
    second.wait_for_exit().await;
    second.up(&join, &FAST_PINGS).await;

    remove(&first, &second).await;
    second.wait_for_exit().await;
    let later = first.add("later").await;
    second.spawn_up(&join, &FAST_PINGS);
    wait_for_refusal(&second).await;

    printed(&ctl(&first, &["peers", "admit", &second.id()]), 0);
    second.up(&join, &FAST_PINGS).await;
    second.wait_for_file(&later, "later").await;
}
