//! Tests how embedded nodes stay in a simulated public DHT of Kubo daemons, and `doctor --cid`. It
//! needs `KUBO_BIN`.

use std::fs;
use std::process::Stdio;

use serde_json::{Value, json};
use test_support::hosts::{Host, Lab};
use test_support::{Peer, kubo};
use tokio::process::{Child, Command};

use super::{add, address_at, lab_with_lan, try_get, try_send, wait_for_metrics, wait_until};

/// A bootstrap address in the lab that no host has.
const DEAD: &str =
    "/ip4/11.99.0.1/tcp/4001/p2p/12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";

const CONNECTED: &str = "is connected to the public DHT";

/// Creates a host with an address that looks public. It has no route out of the lab.
fn public_host(lab: &Lab, n: u8) -> Host {
    lab.host("lan", &format!("11.{n}.0.1/8"))
}

/// Starts Kubo as a DHT server, and returns its process and its address.
async fn server(lab: &Lab, n: u8, bootstrap: &[&str]) -> (Child, String) {
    let host = public_host(lab, n);
    let dir = lab.dir().join(format!("server{n}"));
    let command = |name: &str| {
        let mut command = Command::from(host.command(kubo::program().unwrap()));
        command
            .arg(name)
            .env("IPFS_PATH", &dir)
            .env("IPFS_TELEMETRY", "off")
            .kill_on_drop(true);
        command
    };
    assert!(command("init").output().await.unwrap().status.success());
    let mut config: Value = serde_json::from_slice(&fs::read(dir.join("config")).unwrap()).unwrap();
    kubo::isolate(&mut config, host.ip());
    let listen = format!("/ip4/{}/tcp/4001", host.ip());
    config["Addresses"]["Swarm"] = json!([listen]);
    config["Routing"] = json!({"Type": "dhtserver"});
    config["Bootstrap"] = json!(bootstrap);
    fs::write(dir.join("config"), config.to_string()).unwrap();
    let log = fs::File::create(dir.join("log")).unwrap();
    let process = command("daemon")
        .stdout(log)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let is_ready = async || {
        fs::read_to_string(dir.join("log"))
            .unwrap()
            .contains("Daemon is ready")
    };
    wait_until("Kubo starts", &[], is_ready).await;
    (
        process,
        format!(
            "{listen}/p2p/{}",
            config["Identity"]["PeerID"].as_str().unwrap()
        ),
    )
}

fn peer_on(host: &Host, bootstrap: &str) -> Peer {
    let peer = Peer::init_on(host, "crdt");
    peer.reconfigure(|config| {
        config["ipfs_connector"]["embedded"]["bootstrap"] = json!([bootstrap]);
        config["ipfs_connector"]["embedded"]["mdns"] = json!(false);
        config["ipfs_connector"]["embedded"]["provide_strategy"] = json!("roots");
    });
    peer
}

/// Waits until the output of `doctor` contains a text, and returns whether the command succeeded.
async fn doctor_says(peer: &Peer, flags: &[&str], text: &str) -> bool {
    let mut has_succeeded = false;
    let says = async || {
        let output = Command::from(peer.command(&[&["doctor"], flags].concat()))
            .output()
            .await
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        println!("{printed}");
        has_succeeded = output.status.success();
        printed.contains(text)
    };
    wait_until(text, std::slice::from_ref(peer), says).await;
    has_succeeded
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_rejoin_through_members_and_saved_servers() {
    let Some(lab) = kubo::program_on_request().and_then(|_| lab_with_lan()) else {
        return;
    };
    let (_server, addr) = server(&lab, 1, &[]).await;
    let home = |n: u8, ports: &[u16]| lab.host_behind_nat("lan", &format!("11.{n}.0.1/8"), ports);
    let mut old = peer_on(&home(2, &[9096, 4001]), &addr);
    let mut new = peer_on(&home(3, &[]), DEAD);
    old.start().await;
    new.start_with(&["--bootstrap", &address_at("11.2.0.1", &old)])
        .await;
    doctor_says(&new, &[], CONNECTED).await;
    new.stop().await;
    old.stop().await;
    new.start().await;
    doctor_says(&new, &[], CONNECTED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_says_so_once_and_recovers() {
    let Some(lab) = kubo::program_on_request().and_then(|_| lab_with_lan()) else {
        return;
    };
    let mut peers = [peer_on(&public_host(&lab, 2), DEAD)];
    peers[0].start().await;
    let peer = &peers[0];
    let cid = add(peer, "", b"meant for the public").await;
    assert!(
        !doctor_says(
            peer,
            &["--cid", &cid],
            "FAIL  dht: cannot use the public DHT"
        )
        .await
    );
    assert!(doctor_says(peer, &[], "WARN  network: the IPFS node is cut off").await);
    doctor_says(peer, &[], "The public delegated router is off").await;
    let is_listed = async || {
        try_get(peer, "/health/summary")
            .await
            .is_some_and(|text| text.contains("cut off"))
    };
    wait_until("the summary lists the problem", &peers, is_listed).await;
    let (_server, addr) = server(&lab, 1, &[]).await;
    try_send(
        peer.client("node-socket")
            .post(format!("http://node/api/v0/bootstrap/add?arg={addr}")),
    )
    .await
    .unwrap();
    wait_until("the node recovers", &peers, async || {
        peer.log().contains("public DHT again")
    })
    .await;
    assert_eq!(peer.logged("is cut off").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tries_the_configured_addresses_without_a_dht() {
    let Some(lab) = lab_with_lan() else { return };
    let mut peers = [peer_on(&public_host(&lab, 2), DEAD)];
    peers[0].reconfigure(|config| {
        config["ipfs_connector"]["embedded"]["announce_multiaddress"] =
            json!(["/ip4/11.2.0.1/tcp/4001"]);
    });
    peers[0].start().await;
    let cid = add(&peers[0], "", b"meant for the public").await;
    let verdict = "IPFS nodes can fetch the block, but cannot find it yet";
    assert!(!doctor_says(&peers[0], &["--cid", &cid], verdict).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tells_success_from_a_missing_record_and_a_firewall() {
    let Some(lab) = kubo::program_on_request().and_then(|_| lab_with_lan()) else {
        return;
    };
    let (_server, addr) = server(&lab, 1, &[]).await;
    let host = public_host(&lab, 2);
    let mut peers = [peer_on(&host, &addr)];
    peers[0].start().await;
    wait_for_metrics(&peers).await;
    let peer = &peers[0];
    let root = add(peer, "chunker=size-4", b"meant for the public").await;
    assert!(doctor_says(peer, &["--cid", &root], "ok    record").await);

    let refs = try_send(
        peer.client("node-socket")
            .post(format!("http://node/api/v0/refs?arg={root}")),
    )
    .await;
    let leaf: Value = serde_json::from_str(refs.unwrap().lines().next().unwrap()).unwrap();
    assert!(
        !doctor_says(
            peer,
            &["--cid", leaf["Ref"].as_str().unwrap()],
            "the CID is not announced"
        )
        .await
    );

    let rules = "add table inet wall; add chain inet wall input { type filter hook input priority 0; }; \
                 add rule inet wall input meta l4proto { tcp, udp } th dport 4001 ct state new drop";
    assert!(host.command("nft").arg(rules).status().unwrap().success());
    assert!(
        !doctor_says(
            peer,
            &["--cid", &root],
            "FAIL  dial: the node responds at none"
        )
        .await
    );
}
