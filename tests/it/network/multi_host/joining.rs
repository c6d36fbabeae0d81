//! Tests how machines become a cluster: with `--bootstrap` in the wrong order, and with `up` and
//! `invite`.

use test_support::Peer;
use test_support::hosts::Host;

use super::{
    add, address_at, count_reached, lab_with_lan, lan_host, try_cat, try_get, wait_for_metrics,
    wait_until, wait_until_connected,
};

#[tokio::test(flavor = "multi_thread")]
async fn daemons_connect_although_the_first_bootstrap_attempt_failed() {
    let Some(lab) = lab_with_lan() else { return };
    let mut peers = [1, 2].map(|n| Peer::init_on(&lan_host(&lab, n), "crdt"));
    let first = address_at("10.1.0.1", &peers[0]);
    peers[1].start_with(&["--bootstrap", &first]).await;
    let failure = format!("bootstrap to {first} failed");
    wait_until("the first attempt fails", &peers, async || {
        peers[1].log().contains(&failure)
    })
    .await;

    peers[0].start().await;
    wait_until_connected(&peers).await;
    wait_for_metrics(&peers).await;
    // With `local=true`, the second node gets the content only if it is connected to the first.
    let cid = add(&peers[0], "local=true", b"stored on the first node").await;
    let is_pinned = async || {
        let status = try_get(&peers[1], &format!("/pins/{cid}?local=true")).await;
        status.is_some_and(|status| status.contains(r#""status":"pinned""#))
    };
    wait_until("the second peer pins the content", &peers, is_pinned).await;
}

/// Runs `ipfs-cluster-ctl` on a host, with its default endpoint. Returns its output if it succeeds.
fn ctl(host: &Host, args: &[&str]) -> Option<String> {
    let mut command = host.command(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let output = command
        .args(["--timeout", "20"])
        .args(args)
        .env_remove("CLUSTER_CREDENTIALS")
        .output()
        .unwrap();
    output
        .status
        .success()
        .then(|| String::from_utf8(output.stdout).unwrap())
}

/// Starts a peer without mDNS, so that it finds others only through the invitation.
fn spawn_without_mdns(peer: &mut Peer, args: &[&str]) {
    let mut command = peer.command(args);
    command
        .env("CLUSTER_MDNSINTERVAL", "0s")
        .env("CLUSTER_EMBEDDED_MDNS", "false");
    peer.spawn_command(command);
}

#[tokio::test(flavor = "multi_thread")]
async fn four_commands_give_three_hosts_a_cluster_that_shares_files() {
    let Some(lab) = lab_with_lan() else { return };
    let hosts = [1, 2, 3].map(|n| lan_host(&lab, n));
    let mut peers = hosts.each_ref().map(Peer::unconfigured_on);
    spawn_without_mdns(&mut peers[0], &["up", "--private"]);
    wait_until("the first peer responds", &peers, async || {
        ctl(&hosts[0], &["id"]).is_some()
    })
    .await;

    let invitation = peers[0].service(&["invite"]);
    assert!(
        invitation.status.success(),
        "{}",
        String::from_utf8_lossy(&invitation.stderr)
    );
    let line = String::from_utf8(invitation.stdout).unwrap();
    let words: Vec<&str> = line.split_whitespace().collect();
    assert!(
        matches!(words[..], ["ipfs-cluster-service", "up", "--join", _]),
        "{line}"
    );
    for peer in &mut peers[1..] {
        spawn_without_mdns(peer, &words[1..]);
    }
    for host in &hosts {
        let reaches_all = async || {
            count_reached(&ctl(host, &["--enc", "json", "peers", "ls"]).unwrap_or_default())
                == hosts.len()
        };
        wait_until("every peer reaches all others", &peers, reaches_all).await;
    }

    let file = lab.dir().join("file");
    let content = "added on one host";
    std::fs::write(&file, content).unwrap();
    // The upload is repeated, because it is refused until the peer has enough metrics to allocate
    // it.
    let mut cid = String::new();
    let is_added = async || {
        cid = ctl(
            &hosts[1],
            &["add", "--quieter", "--local", file.to_str().unwrap()],
        )
        .unwrap_or_default();
        !cid.is_empty()
    };
    wait_until("the file is added", &peers, is_added).await;
    let opens = async || try_cat(&peers[2], cid.trim()).await.as_deref() == Some(content);
    wait_until("the file opens on another host", &peers, opens).await;
}
