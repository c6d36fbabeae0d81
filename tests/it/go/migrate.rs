//! Tests migration from the Go implementation and back, as described in `docs/how-to/migrate.md`.
//! Skipped unless `IPFS_CLUSTER_GO` is set.

use std::collections::BTreeMap;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Peer, SECRET, cid, eventually, free_port, set_member};

use crate::go::cluster::go_service;

/// Runs a subcommand, asserts that it succeeds, and returns its standard output.
fn run_ok(peer: &Peer, args: &[&str]) -> String {
    let output = peer.service(args);
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Parses an export into a map from CID to pin.
fn pins(export: &str) -> BTreeMap<String, Value> {
    let pin = |line| serde_json::from_str::<Value>(line).unwrap();
    export
        .lines()
        .map(pin)
        .map(|pin| (pin["cid"].as_str().unwrap().to_owned(), pin))
        .collect()
}

/// Exports the peer's pinset to the file `name` and parses it.
fn export(peer: &Peer, name: &str) -> BTreeMap<String, Value> {
    let path = peer.path(name);
    run_ok(peer, &["state", "export", "-f", path.to_str().unwrap()]);
    pins(&std::fs::read_to_string(path).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn go_peer_starts_on_a_directory_initialised_by_the_rust_peer() {
    let Some(go) = go_service() else { return };
    for args in [&["init", "-f"][..], &["init", "-f", "--consensus", "raft"]] {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut peer = Peer::init(&daemon, |_| ());
        run_ok(&peer, args);
        peer.configure(&daemon, |config| {
            config["datastore"]["lmdb"]["folder"] = "elsewhere".into();
        });
        peer.set_program(go.clone());
        peer.start().await;
        assert!(peer.stop().await.success(), "{}", peer.log());
    }
}

/// Runs a `state` command of the Go implementation, with retries. The command can crash if it
/// finishes while a background repair of its datastore is still running.
fn run_go_state_command(peer: &Peer, args: &[&str]) {
    let is_done = (0..3).any(|_| peer.service(args).status.success());
    assert!(is_done, "{args:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_migrate_from_go_and_back_through_export_files() {
    let Some(go) = go_service() else { return };
    for datastore in ["pebble", "badger"] {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut peer = Peer::init_program(go.clone(), &daemon, |_| ());
        run_ok(&peer, &["init", "-f", "--datastore", datastore]);
        let config: Value =
            serde_json::from_slice(&std::fs::read(peer.path("service.json")).unwrap()).unwrap();
        assert!(config["datastore"][datastore].is_object());
        peer.configure(&daemon, |_| ());
        let lines: String = (0..300)
            .map(|n| {
                format!(
                    "{{\"cid\":\"{}\",\"name\":\"<pin> {n}\",\"type\":\"pin\",\"max_depth\":{},\"allocations\":[],\
                     \"replication_factor_min\":-1,\"replication_factor_max\":-1,\"metadata\":{{\"n\":\"{n}\"}},\
                     \"expire_at\":\"2099-01-02T03:04:05Z\",\"timestamp\":\"2023-11-14T22:13:20Z\"}}\n",
                    cid(n),
                    [-1, 0, 3][n % 3]
                )
            })
            .collect();
        std::fs::write(peer.path("seed.json"), lines).unwrap();
        run_go_state_command(
            &peer,
            &[
                "state",
                "import",
                "-f",
                peer.path("seed.json").to_str().unwrap(),
            ],
        );
        run_go_state_command(
            &peer,
            &[
                "state",
                "export",
                "-f",
                peer.path("go.json").to_str().unwrap(),
            ],
        );
        let go_export = pins(&std::fs::read_to_string(peer.path("go.json")).unwrap());
        assert_eq!(go_export.len(), 300);

        peer.use_tested_program();
        assert_eq!(export(&peer, "ours.json"), go_export);
        run_ok(
            &peer,
            &[
                "state",
                "import",
                "-f",
                peer.path("go.json").to_str().unwrap(),
            ],
        );
        assert_eq!(export(&peer, "ours.json"), go_export);
        peer.start().await;
        assert_eq!(peer.pins().await.len(), 300);
        let added = peer
            .rest("POST", &format!("/pins/{}?name=later", cid(1000)))
            .await;
        assert_eq!(added.status, 200, "{}", added.text());
        assert!(peer.stop().await.success(), "{}", peer.log());
        let rust_export = export(&peer, "ours.json");
        assert_eq!(rust_export.len(), 301);

        // Migrate back by importing into the old Go datastore.
        peer.set_program(go.clone());
        run_go_state_command(
            &peer,
            &[
                "state",
                "import",
                "-f",
                peer.path("ours.json").to_str().unwrap(),
            ],
        );
        run_go_state_command(
            &peer,
            &[
                "state",
                "export",
                "-f",
                peer.path("go.json").to_str().unwrap(),
            ],
        );
        assert_eq!(
            pins(&std::fs::read_to_string(peer.path("go.json")).unwrap()),
            rust_export
        );
        peer.start().await;
        assert_eq!(peer.pins().await.len(), 301);
        assert!(peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_member_migrates_in_place_and_back() {
    let Some(go) = go_service() else { return };
    let daemons = [
        FakeKubo::start_distinct().await.unwrap(),
        FakeKubo::start_distinct().await.unwrap(),
    ];
    let member = |port: u16| {
        move |config: &mut Value| {
            set_member(config, SECRET);
            config["cluster"]["listen_multiaddress"] = format!("/ip4/127.0.0.1/tcp/{port}").into();
            config["consensus"]["crdt"]["rebroadcast_interval"] = "2s".into();
        }
    };
    let mut stays = Peer::init_program(go.clone(), &daemons[0], member(free_port()));
    stays.start().await;
    let (_, addr) = stays.id_and_addr().await;
    let mut moves = Peer::init_program(go.clone(), &daemons[1], member(free_port()));
    moves.start_with(&["--bootstrap", &addr]).await;
    let wait_for_pins = async |peer: &Peer, n_pins: usize| {
        eventually("all pins are listed", async || {
            peer.pins().await.len() == n_pins
        })
        .await
        .unwrap_or_else(|missing| panic!("{missing}: {n_pins}\n{}", peer.log()));
    };
    for n in 0..20 {
        let peer = if n % 2 == 0 { &stays } else { &moves };
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}?name=n{n}", cid(n)))
                .await
                .status,
            200
        );
    }
    wait_for_pins(&stays, 20).await;
    wait_for_pins(&moves, 20).await;
    assert!(moves.stop().await.success());

    moves.use_tested_program();
    moves.start().await;
    wait_for_pins(&moves, 20).await;
    assert!(!moves.logged("took over the pins of the Go peer").is_empty());
    assert_eq!(
        moves
            .rest("POST", &format!("/pins/{}?name=ours", cid(100)))
            .await
            .status,
        200
    );
    wait_for_pins(&stays, 21).await;
    assert!(moves.stop().await.success(), "{}", moves.log());

    // The Go peer finds its datastore unchanged and gets the newer pins from the other peer.
    moves.set_program(go);
    moves.start().await;
    wait_for_pins(&moves, 21).await;
    assert_eq!(moves.pins().await, stays.pins().await);
    assert!(moves.stop().await.success());
    assert!(stays.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_cluster_migrates_from_go_and_back() {
    let Some(go) = go_service() else { return };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let init = || Peer::init_raft_program(go.clone(), &daemon, SECRET, |_| {});
    let mut first = init();
    let mut second = init();
    let wait_for_pins = async |peer: &Peer, n_pins: usize| {
        eventually("all pins are listed", async || {
            peer.pins().await.len() == n_pins
        })
        .await
        .unwrap_or_else(|missing| panic!("{missing}: {n_pins}\n{}", peer.log()));
    };
    first.start().await;
    second.start_with(&["--bootstrap", &first.addr()]).await;
    for n in 0..20 {
        let peer = if n % 2 == 0 { &first } else { &second };
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}?name=n{n}", cid(n)))
                .await
                .status,
            200
        );
    }
    wait_for_pins(&first, 20).await;
    wait_for_pins(&second, 20).await;
    let before = first.pins().await;

    // Stop both peers and export with the Go binary. One Rust peer imports the file, and the other
    // joins that peer.
    assert!(second.stop().await.success());
    assert!(first.stop().await.success());
    let file = first.path("pins.json").display().to_string();
    run_go_state_command(&first, &["state", "export", "-f", &file]);
    first.use_tested_program();
    second.use_tested_program();
    run_ok(&first, &["state", "import", "-f", &file]);
    first.start().await;
    second.start_with(&["--bootstrap", &first.addr()]).await;
    wait_for_pins(&second, 20).await;
    assert_eq!(second.pins().await, before);
    assert_eq!(
        second
            .rest("POST", &format!("/pins/{}?name=ours", cid(100)))
            .await
            .status,
        200
    );
    wait_for_pins(&first, 21).await;

    // Migrate back to Go, again by exporting and importing the pinset.
    assert!(second.stop().await.success(), "{}", second.log());
    assert!(first.stop().await.success(), "{}", first.log());
    run_ok(&first, &["state", "export", "-f", &file]);
    first.set_program(go.clone());
    second.set_program(go);
    // Go's import would make the peers of this file voters, and then wait for them.
    std::fs::remove_file(first.path("peerstore")).unwrap();
    run_go_state_command(&first, &["state", "import", "-f", &file]);
    first.start().await;
    second.start_with(&["--bootstrap", &first.addr()]).await;
    wait_for_pins(&first, 21).await;
    wait_for_pins(&second, 21).await;
}
