//! Tests what survives each way of losing a peer's state, and what a restore brings back.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::skip;
use cluster_compat::types::Pin;
use serde_json::{Value, json};
use test_support::{Peer, eventually, program, send, tolerate_stalls};

use crate::node::cluster::content;
use crate::programs::ctl::ctl;
use crate::replicas::repair::start_connected;
use crate::storage::backup::{MODES, import, peer_of, run};

/// The ways in which a stopped peer loses the database in a directory.
const LOSSES: [fn(&Peer, &str); 3] = [
    |peer, _| drop(run(peer, &["state", "cleanup", "-f"])),
    |peer, _| drop(import(peer, "other", 1)),
    delete_database,
];

fn delete_database(peer: &Peer, directory: &str) {
    fs::remove_dir_all(peer.path(directory)).unwrap();
}

async fn start_with_node(mode: &str) -> Peer {
    let unused = FakeKubo::start_distinct().await.unwrap();
    let mut peer = peer_of(mode, &unused, |config| {
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            "bootstrap": [],
            "mdns": false,
        });
        tolerate_stalls(config);
    });
    start(&mut peer).await;
    peer
}

async fn start(peer: &mut Peer) {
    peer.start().await;
    let can_allocate = async || {
        let metrics = peer.rest("GET", "/monitor/metrics/freespace").await;
        metrics.text().contains(&peer.id()) && peer.rest("GET", "/health/ready").await.status == 204
    };
    eventually("the peer is ready", can_allocate).await.unwrap();
}

/// Runs ctl, asserts its exit code, and returns its output. `@NAME` is a file of the peer.
fn expect(peer: &Peer, code: i32, line: &str) -> String {
    let expand = |word: &str| match word.strip_prefix('@') {
        Some(name) => peer.path(name).display().to_string(),
        None => word.to_owned(),
    };
    let words: Vec<String> = line.split(' ').map(expand).collect();
    let args: Vec<&str> = words.iter().map(String::as_str).collect();

    let (found, output, errors) = ctl(peer, &args);
    assert_eq!(found, Some(code), "{line}: {output}{errors}");
    output
}

/// Returns the parties and the options of every pin.
async fn claims(peer: &Peer) -> BTreeMap<String, Value> {
    let describe = |json: Value| {
        let pin: Pin = serde_json::from_str(&json.to_string()).unwrap();
        let claims = pin.claims().into_iter();
        let lasting = claims.filter(|claim| !claim.party.is_internal());
        let options = lasting.map(|claim| format!("{}: {:?}", claim.party, claim.options));
        let is_part = pin.is_internal();
        (pin.cid.to_string(), options.filter(|_| !is_part).collect())
    };
    let pins = peer.rest("GET", "/allocations?filter=all").await;
    pins.documents().into_iter().map(describe).collect()
}

/// Adds pins with options, with shards, with a guest's claim and with published versions.
fn add_every_kind_of_pin(peer: &Peer) {
    let token = expect(peer, 0, "token create --scope own friend");
    let as_guest = format!("--force-http --token {} add --name hers", token.trim());
    let commands = [
        "add --wait --name plain",
        "add --wait --name brief --expire-in 24h --metadata k=v --replication 1",
        "add --wait --name sharded --shard --shard-size 300000 --replication 1",
        &as_guest,
        "publish site",
        "publish site",
    ];

    for (n, command) in commands.iter().enumerate() {
        fs::write(peer.path("file"), content(400_000 + n)).unwrap();
        expect(peer, 0, &format!("{command} @file"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_with_restore_brings_back_every_claim_and_reports_weaker_pins() {
    for mode in MODES {
        let mut peer = start_with_node(mode).await;
        add_every_kind_of_pin(&peer);
        let before = (claims(&peer).await, expect(&peer, 0, "names ls"));
        expect(&peer, 0, "backup @pins.backup");

        peer.stop().await;
        fs::write(peer.path("pins.json"), run(&peer, &["state", "export"])).unwrap();
        run(&peer, &["state", "cleanup", "-f"]);
        start(&mut peer).await;

        for file in ["pins.json", "pins.backup"] {
            expect(&peer, 0, &format!("pin import --restore @{file}"));
            let after = (claims(&peer).await, expect(&peer, 0, "names ls"));
            assert_eq!(after, before, "{mode}: {file}");
        }

        expect(&peer, 0, "pin edit --expire-in 1h --replication 1 plain");
        let report = expect(&peer, 4, "pin import --restore @pins.json");
        assert!(report.contains("instead of never"), "{report}");
        assert!(report.contains("1 and 1 instead of -1 and -1"), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_outlives_the_only_database_that_had_it() {
    let mut members = start_connected(2).await;
    let [revoking, absent] = &mut members.peers[..] else {
        unreachable!()
    };

    for (n, lose) in LOSSES.into_iter().enumerate() {
        let has_state = async |peer: &Peer, state: &str| {
            expect(peer, 0, "token ls").contains(&format!("leaked{n} | read | {state}"))
        };
        expect(absent, 0, &format!("token create --scope read leaked{n}"));
        let is_shared = async || has_state(revoking, "active").await;
        eventually("both have the token", is_shared).await.unwrap();

        absent.stop().await;
        expect(revoking, 0, &format!("token revoke leaked{n}"));
        revoking.stop().await;
        lose(revoking, "lmdb");

        revoking.start().await;
        absent.start().await;
        let is_revoked = async || has_state(absent, "revoked").await;
        eventually("the revocation spreads", is_revoked)
            .await
            .unwrap();
    }

    let is_quiet = async || !reports_loss(revoking).await;
    eventually("the other member supplies the pinset", is_quiet)
        .await
        .unwrap();
}

async fn reports_loss(peer: &Peer) -> bool {
    let summary = peer.rest("GET", "/health/summary").await;
    let is_reported = summary.text().contains("database was missing");
    assert!(!is_reported || summary.documents()[0]["state"] != "healthy");
    is_reported
}

async fn assert_acts_on_loss(peer: &Peer) {
    let is_reported = async || reports_loss(peer).await;
    eventually("the loss is reported", is_reported)
        .await
        .unwrap();

    assert_ne!(ctl(peer, &["audit"]).0, Some(0));
    expect(peer, 0, "ls");
    let (_, _, warning) = ctl(peer, &["pin", "ls"]);
    assert!(warning.contains("lost database"), "{warning}");

    expect(peer, 0, "ipfs gc");
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_peer_reports_a_lost_write_ahead_log() {
    for mode in MODES {
        let mut peer = start_with_node(mode).await;
        peer.stop().await;
        super::interrupt_burst(&peer, mode);
        fs::remove_file(peer.path(mode).join("wal")).unwrap();

        // Another program opens the database first.
        run(&peer, &["state", "export"]);
        start(&mut peer).await;
        assert_acts_on_loss(&peer).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_ahead_log_can_be_put_back_after_an_export() {
    for mode in MODES {
        let mut peer = start_with_node(mode).await;
        peer.stop().await;
        super::interrupt_burst(&peer, mode);

        let log = peer.path(mode).join("wal");
        fs::rename(&log, peer.path("wal")).unwrap();
        run(&peer, &["state", "export"]);
        fs::rename(peer.path("wal"), &log).unwrap();

        start(&mut peer).await;
        expect(&peer, 0, "audit");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_peer_reports_a_lost_database_until_the_operator_acts() {
    for mode in MODES {
        let mut peer = start_with_node(mode).await;
        assert!(!reports_loss(&peer).await, "{mode}: first start");
        fs::write(peer.path("file"), "kept").unwrap();
        expect(&peer, 0, "add --wait @file");
        expect(&peer, 0, "backup @pins.backup");

        let backup = peer.path("pins.backup");
        let saved = fs::read(&backup).unwrap();

        peer.stop().await;
        delete_database(&peer, mode);
        assert_eq!(run(&peer, &["state", "export"]), "");
        let findings = peer.service(&["doctor"]).stdout;
        assert!(String::from_utf8_lossy(&findings).contains("has run before"));

        start(&mut peer).await;
        expect(&peer, 0, "add --wait @pins.backup");
        peer.stop().await;
        run(&peer, &["state", "export", "-f", backup.to_str().unwrap()]);
        fs::rename(peer.path("pins.backup.old.0"), &backup).unwrap();

        start(&mut peer).await;
        assert_acts_on_loss(&peer).await;
        ctl(&peer, &["backup", backup.to_str().unwrap()]);
        assert!(fs::read(&backup).unwrap() == saved, "{mode}");

        expect(&peer, 0, "pin import --restore @pins.backup");
        expect(&peer, 0, "health assume-synced");
        let is_quiet = async || !reports_loss(&peer).await;
        eventually("the report ends", is_quiet).await.unwrap();

        peer.stop().await;
        run(&peer, &["state", "cleanup", "-f"]);
        start(&mut peer).await;
        assert!(!reports_loss(&peer).await, "{mode}: after a cleanup");

        peer.stop().await;
        delete_database(&peer, mode);
        let config = fs::read(peer.path("service.json")).unwrap();
        run(&peer, &["init", "--force"]);
        fs::write(peer.path("service.json"), config).unwrap();
        start(&mut peer).await;
        assert!(!reports_loss(&peer).await, "{mode}: after a forced init");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_mfs_root_holds_up_no_command_and_can_be_given_up() {
    let mut peer = start_with_node("lmdb").await;
    let files = async |peer: &Peer, command: &str| {
        let client = peer.client("node-socket");
        let reply = send(&client, "POST", &format!("/api/v0/files/{command}")).await;
        reply.unwrap().text()
    };
    assert_eq!(files(&peer, "mkdir?arg=/old").await, "");

    peer.stop().await;
    for pack in fs::read_dir(peer.path("ipfs/blocks/packs")).unwrap() {
        let path = pack.unwrap().path();
        if path
            .extension()
            .is_some_and(|extension| extension == "pack")
        {
            fs::remove_file(path).unwrap();
        }
    }
    start(&mut peer).await;

    let (refusal, _) = tokio::join!(
        files(&peer, "mkdir?arg=/new"),
        peer.rest("POST", "/ipfs/gc")
    );
    assert!(refusal.contains("files rm --force /"), "{refusal}");

    assert_eq!(files(&peer, "rm?arg=/&force=true&offline=true").await, "");
    assert_eq!(files(&peer, "mkdir?arg=/new").await, "");

    // An intact root stays. The error follows a row of output, so it may break off the response.
    let client = peer.client("node-socket");
    let _ = send(&client, "POST", "/api/v0/files/rm?arg=/&force=true").await;
    assert!(files(&peer, "ls?arg=/").await.contains("new"));
}

#[tokio::test]
async fn export_that_runs_out_of_space_leaves_the_earlier_one() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = peer_of("lmdb", &daemon, |_| {});
    import(&peer, "pin", 200);

    let script = r#"
        mkdir small && mount -t tmpfs -o size=16k small small && echo mounted || exit
        head -n 5 pin.json > small/pins.json
        "$0" -c . state export -f small/pins.json && exit 1
        head -n 5 pin.json | cmp - small/pins.json && test "$(ls small)" = pins.json
    "#;
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "sh", "-c", script]);
    let output = unshare.arg(program()).current_dir(peer.path("")).output();

    match output {
        Ok(output) if output.stdout.starts_with(b"mounted") => {
            assert!(output.status.success(), "{output:?}");
        }
        _ => skip("this user cannot mount a file system in a namespace"),
    }
}
