//! Tests that a published IPNS key counts as a last replica.

use test_support::{Peer, eventually};

use crate::programs::ctl::ctl;
use crate::proxy::cluster::{command, start};

async fn call(peer: &Peer, line: &str) {
    let reply = command(peer, "proxy", line, None).await;
    assert_eq!(reply.status, 200, "{line}: {}", reply.text());
}

async fn publish(peer: &Peer, key: &str) {
    let line = format!("name/publish?arg=/ipfs/bafkqaaa&allow-offline=true&key={key}");
    call(peer, &line).await;
}

fn copy_key(name: &str, from: &Peer, to: &Peer) {
    let file = to.path(&format!("{name}.key")).display().to_string();
    let exported = from.service(&["key", "export", "--output", &file, name]);
    assert!(exported.status.success(), "{exported:?}");

    let imported = to.service(&["key", "import", &format!("{name}-copy"), &file]);
    assert!(imported.status.success(), "{imported:?}");
}

async fn wait_for_drain(via: &Peer, expected: &str) {
    let is_shown = async || {
        let drains = via.rest("GET", "/peers/drained").await;
        drains.text().contains(expected)
    };
    eventually(expected, is_shown).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_is_needed_until_another_has_its_published_keys() {
    let members = start("kubo", false).await;
    let [staying, leaving, _] = &members.peers[..] else {
        panic!("the cluster has three members");
    };
    let safe_to_stop = || ctl(staying, &["peers", "safe-to-stop", "peer1"]);

    call(leaving, "key/gen?arg=unused").await;
    call(leaving, "key/gen?arg=website").await;
    // Every new Kubo has this record.
    let empty = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    call(
        leaving,
        &format!("name/publish?arg={empty}&allow-offline=true&resolve=false"),
    )
    .await;
    let is_safe = async || safe_to_stop().0 == Some(0);
    eventually("unpublished keys need nobody", is_safe)
        .await
        .unwrap();

    publish(leaving, "website").await;
    publish(leaving, "self").await;
    let (code, stdout, stderr) = safe_to_stop();
    assert_eq!(code, Some(4), "{stdout}{stderr}");
    assert!(stdout.contains("IPNS key website") && stdout.contains("IPNS key self"));
    assert!(!stdout.contains("unused"), "{stdout}");

    copy_key("self", leaving, staying);
    assert_eq!(ctl(staying, &["peers", "drain", "peer1"]).0, Some(0));
    wait_for_drain(staying, r#"published IPNS key \"website\""#).await;

    copy_key("website", leaving, staying);
    wait_for_drain(staying, r#""left":0"#).await;
    assert_eq!(safe_to_stop().0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn key_of_a_silent_peer_is_reported_and_does_not_prevent_its_removal() {
    let mut members = start("kubo", false).await;
    let safe_to_stop = |via: &Peer| ctl(via, &["peers", "safe-to-stop", "peer1"]);
    publish(&members.peers[1], "self").await;
    let is_listed = async || safe_to_stop(&members.peers[0]).0 == Some(4);
    eventually("the key is listed", is_listed).await.unwrap();

    members.peers[1].kill();
    let staying = &members.peers[0];
    let is_offline = async || {
        let missing = staying.rest("GET", "/peers/missing").await;
        missing.text().contains("peer1")
    };
    eventually("the peer is offline", is_offline).await.unwrap();
    assert_eq!(safe_to_stop(staying).0, Some(4));

    let (code, _, stderr) = ctl(staying, &["peers", "rm", "peer1"]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains("only peer1 has the published IPNS key"));
}
