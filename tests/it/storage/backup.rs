//! Tests the procedures in `docs/how-to/backup.md`.

use std::fs;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, cid, eventually, free_port, send};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::raft::basics::start_three;

/// The two consensus modes, identified by the names of their data directories (`lmdb` is CRDT
/// mode).
pub(crate) const MODES: [&str; 2] = ["lmdb", "raft"];

pub(crate) fn peer_of(mode: &str, daemon: &FakeKubo, change: impl FnOnce(&mut Value)) -> Peer {
    if mode == "raft" {
        Peer::init_raft(daemon, SECRET, change)
    } else {
        Peer::init(daemon, change)
    }
}

/// Initialises a CRDT peer that keeps its address across restarts.
pub(crate) fn crdt_member(daemon: &FakeKubo) -> Peer {
    Peer::init_member(daemon, SECRET, |config| {
        config["cluster"]["listen_multiaddress"] =
            format!("/ip4/127.0.0.1/tcp/{}", free_port()).into();
        config["consensus"]["crdt"]["rebroadcast_interval"] = "1s".into();
    })
}

pub(crate) fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a subcommand of the service, asserts that it succeeds, and returns its standard output.
pub(crate) fn run(peer: &Peer, args: &[&str]) -> String {
    succeeded(peer.service(args))
}

/// Returns the sorted names of the pins in an export or a backup.
pub(crate) fn names(lines: &str) -> Vec<String> {
    let name = |line| {
        Some(
            serde_json::from_str::<Value>(line).unwrap()["name"]
                .as_str()?
                .to_owned(),
        )
    };
    let mut names: Vec<String> = lines.lines().filter_map(name).collect();
    names.sort();
    names
}

pub(crate) fn exported(peer: &Peer) -> Vec<String> {
    names(&run(peer, &["state", "export"]))
}

/// Writes `NAME.json` with pins named `NAME 0`, `NAME 1` and so on, and returns its path. The pins
/// are allocated to another peer, so they cause no work for the IPFS daemon.
pub(crate) fn pins_file(peer: &Peer, name: &str, n_pins: usize) -> String {
    let pin = |n| {
        json!({
            "cid": cid(n).to_string(), "name": format!("{name} {n}"), "type": "pin", "mode": "recursive",
            "replication_factor_min": 1, "replication_factor_max": 1,
            "allocations": ["12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"],
        })
    };
    let path = peer.path(&format!("{name}.json"));
    fs::write(
        &path,
        (0..n_pins)
            .map(|n| format!("{}\n", pin(n)))
            .collect::<String>(),
    )
    .unwrap();
    path.display().to_string()
}

/// Imports `n_pins` generated pins with `state import` and returns their sorted names.
pub(crate) fn import(peer: &Peer, name: &str, n_pins: usize) -> Vec<String> {
    let file = pins_file(peer, name, n_pins);
    run(peer, &["state", "import", "-f", &file]);
    names(&fs::read_to_string(file).unwrap())
}

async fn ctl_backup(host: &str, file: &str) -> Output {
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    ctl.args(["--host", host, "backup", file])
        .output()
        .await
        .unwrap()
}

/// Takes a backup with ctl. Returns the file's path, its content and ctl's warnings.
async fn backup(peer: &Peer) -> (String, String, String) {
    let file = peer.path("pins.backup").display().to_string();
    let output = ctl_backup(&format!("/unix{}", peer.path("rest").display()), &file).await;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let warnings = stderr
        .split_once("Note: a backup saves no content")
        .unwrap()
        .0
        .to_owned();
    assert!(succeeded(output).starts_with("Saved "));
    let text = fs::read_to_string(&file).unwrap();
    (file, text, warnings)
}

async fn pin(peer: &Peer, n: usize, name: &str) {
    assert_eq!(
        peer.rest("POST", &format!("/pins/{}?name={name}", cid(n)))
            .await
            .status,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_a_consistent_snapshot_and_restores_a_peer() {
    const N_PINS: usize = 3000;
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        import(&peer, "pin", N_PINS);
        peer.start().await;
        // The test keeps adding new pins and removing the oldest, so the pinset is a sliding window
        // of numbered pins. Their CIDs are scattered across the store's key space.
        let n_slid = AtomicUsize::new(0);
        let is_over = AtomicBool::new(false);
        let client = peer.client("rest");
        let slide = async {
            while !is_over.load(Ordering::SeqCst) {
                let first = n_slid.load(Ordering::SeqCst);
                let next = n_slid.load(Ordering::SeqCst) + N_PINS;
                let target = format!("/pins/{}?name=pin+{next}", cid(next));
                assert_eq!(send(&client, "POST", &target).await.unwrap().status, 200);
                assert_eq!(
                    send(&client, "DELETE", &format!("/pins/{}", cid(first)))
                        .await
                        .unwrap()
                        .status,
                    200
                );
                n_slid.fetch_add(1, Ordering::SeqCst);
            }
        };
        let save = async {
            eventually("writes have begun", async || {
                n_slid.load(Ordering::SeqCst) > 3
            })
            .await
            .unwrap();
            let n_acknowledged = n_slid.load(Ordering::SeqCst);
            let saved = backup(&peer).await;
            is_over.store(true, Ordering::SeqCst);
            (n_acknowledged, saved)
        };
        let ((), (n_acknowledged, (file, text, warnings))) = tokio::join!(slide, save);
        assert_eq!(warnings, "");
        let mut numbers: Vec<usize> = names(&text)
            .iter()
            .map(|name| name[4..].parse().unwrap())
            .collect();
        numbers.sort_unstable();
        assert!(numbers[0] >= n_acknowledged && (N_PINS..=N_PINS + 1).contains(&numbers.len()));
        assert!(
            numbers.windows(2).all(|pair| pair[0] + 1 == pair[1]),
            "{mode}: the window has a gap"
        );

        assert!(peer.stop().await.success());
        let old = import(&peer, "old", 1);
        let (before_trailer, _) = text.trim_end().rsplit_once('\n').unwrap();
        fs::write(&file, format!("{before_trailer}\n")).unwrap();
        let refused = peer.service(&["state", "import", "-f", &file]);
        assert!(
            !refused.status.success()
                && String::from_utf8_lossy(&refused.stderr).contains("incomplete")
        );
        assert_eq!(exported(&peer), old);

        fs::write(&file, &text).unwrap();
        run(&peer, &["state", "import", "-f", &file]);
        // A backup file without its first and last lines has the format of `state export`.
        let plain = succeeded(
            std::process::Command::new("sed")
                .args(["1d;$d", &file])
                .output()
                .unwrap(),
        );
        assert!(run(&peer, &["state", "export"]) == plain, "{mode}");
        peer.start().await;
        assert_eq!(peer.pins().await.len(), numbers.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_includes_writes_in_an_uncommitted_batch() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["consensus"]["crdt"]["batching"] =
            json!({ "max_batch_size": 1000, "max_batch_age": "1h" });
    });
    peer.start().await;
    assert!(names(&backup(&peer).await.1).is_empty());
    pin(&peer, 1, "batched").await;
    assert!(peer.pins().await.is_empty());
    let (_, text, warnings) = backup(&peer).await;
    assert_eq!(names(&text), ["batched"]);
    assert_eq!(warnings, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_backup_warns_if_no_quorum_confirms_it() {
    let mut three = start_three().await;
    let leader = three.wait_for_leader().await;
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    pin(&three.peers[leader], 1, "acknowledged").await;
    let (_, text, warnings) = backup(&three.peers[follower]).await;
    assert_eq!(names(&text), ["acknowledged"]);
    assert_eq!(warnings, "");

    three.peers[leader].kill();
    three.peers[other].kill();
    let peer = &mut three.peers[follower];
    let (file, text, warnings) = backup(peer).await;
    assert_eq!(names(&text), ["acknowledged"]);
    assert!(
        warnings.starts_with("Warning: the peer could not confirm"),
        "{warnings}"
    );
    peer.kill();
    let imported = peer.service(&["state", "import", "-f", &file]);
    assert!(
        imported.status.success()
            && String::from_utf8_lossy(&imported.stderr).contains("could not confirm")
    );
}

#[tokio::test]
async fn failed_backup_keeps_the_previous_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pins.backup");
    let earlier = r#"{"ipfs_cluster_backup":1,"peer":"earlier"}"#;
    fs::write(&file, earlier).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    for (status, body, expected) in [
        (
            "404 Not Found",
            "{\"code\":404,\"message\":\"not found\"}\n",
            "does not offer backups",
        ),
        ("200 OK", "{\"ipfs_cluster_backup\":1}\n{}\n", "incomplete"),
        ("200 OK", "{}\n", "first line"),
        (
            "500 Internal Server Error",
            "{\"code\":500,\"message\":\"not now\"}\n",
            "not now",
        ),
    ] {
        let serve = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let response = format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let ((), output) = tokio::join!(serve, ctl_backup(&host, file.to_str().unwrap()));
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected),
            "{output:?}"
        );
        assert_eq!(fs::read_to_string(&file).unwrap(), earlier);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_backup_needs_force_to_replace_a_file_of_another_format() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = peer_of("lmdb", &daemon, |_| {});
    import(&peer, "pins", 1);
    let host = format!("/unix{}", peer.path("rest").display());
    let file = peer.path("thesis.pdf").display().to_string();

    let check = |program: &dyn Fn(&[&str]) -> Output, args: &[&str]| {
        fs::write(&file, "%PDF").unwrap();
        let refused = program(args);
        assert!(!refused.status.success());
        assert!(String::from_utf8_lossy(&refused.stderr).contains("--force"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "%PDF");

        succeeded(program(&[args, &["--force"]].concat()));
        succeeded(program(args));
    };
    let check_replaces = |program: &dyn Fn(&[&str]) -> Output, args: &[&str]| {
        for flags in [&[][..], &["--force"]] {
            fs::write(&file, "%PDF").unwrap();
            succeeded(program(&[args, flags].concat()));
            assert_ne!(fs::read_to_string(&file).unwrap(), "%PDF");
        }
    };
    check_replaces(
        &|args| peer.service(args),
        &["state", "export", "-f", &file],
    );
    check_replaces(
        &|args| peer.service(args),
        &["state", "crdt", "dot", "-f", &file],
    );

    peer.start().await;
    let ctl = |args: &[&str]| {
        let mut ctl = std::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
        ctl.args(["--host", &host]).args(args).output().unwrap()
    };
    check(&ctl, &["backup", &file]);
    check_replaces(&ctl, &["health", "graph", "--file", &file]);

    let refusal = String::from_utf8(ctl(&["backup", "."]).stderr).unwrap();
    assert!(refusal.contains("add -r") && refusal.contains("archive create"));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_pinset_destroys_a_file_only_on_request() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = peer_of("lmdb", &daemon, |_| {});
    let host = format!("/unix{}", peer.path("rest").display());
    let file = pins_file(&peer, "earlier", 1);
    let check = |command: &dyn Fn(&[&str]) -> Output| {
        let refused = command(&[]);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success()
                && message.contains(&file)
                && message.contains("--allow-empty"),
            "{message}"
        );
        assert_eq!(names(&fs::read_to_string(&file).unwrap()), ["earlier 0"]);
        succeeded(command(&["--allow-empty"]));
        assert!(names(&fs::read_to_string(&file).unwrap()).is_empty());
        // Regular backups of an empty cluster need no flag.
        succeeded(command(&[]));
    };

    let copy = peer.path(&format!("{file}.old.0"));
    run(&peer, &["state", "export", "-f", &file, "--allow-empty"]);
    assert!(!copy.exists());
    pins_file(&peer, "earlier", 1);
    run(&peer, &["state", "export", "-f", &file]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "");
    assert_eq!(names(&fs::read_to_string(copy).unwrap()), ["earlier 0"]);

    pins_file(&peer, "earlier", 1);
    peer.start().await;
    check(&|flags| {
        let mut ctl = std::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
        ctl.args(["--host", &host, "backup"])
            .args(flags)
            .arg(&file)
            .output()
            .unwrap()
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_peer_is_restored_from_an_export_or_a_directory_copy() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        peer.start().await;
        pin(&peer, 1, "saved").await;
        let saved = peer.pins().await;
        assert!(peer.stop().await.success());
        let file = peer.path("pins.json").display().to_string();
        run(&peer, &["state", "export", "-f", &file]);
        let mut cp = std::process::Command::new("cp");
        succeeded(
            cp.arg("-a")
                .args([peer.path(mode), peer.path("copy")])
                .output()
                .unwrap(),
        );
        for is_copy in [false, true] {
            fs::remove_dir_all(peer.path(mode)).unwrap();
            if is_copy {
                fs::rename(peer.path("copy"), peer.path(mode)).unwrap();
            } else {
                drop(run(&peer, &["state", "import", "-f", &file]));
            }
            peer.start().await;
            assert_eq!(peer.pins().await, saved, "{mode}");
            assert!(peer.stop().await.success());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_cluster_is_restored_through_one_peer() {
    let mut members = Members::init(2, |_, daemon| crdt_member(daemon)).await;
    members.join(&[0, 1]).await;
    pin(&members.peers[0], 1, "saved").await;
    let (file, ..) = backup(&members.peers[0]).await;
    let saved = members.peers[0].pins().await;
    pin(&members.peers[0], 2, "later").await;
    eventually("both have both pins", async || {
        members.peers[1].pins().await.len() == 2
    })
    .await
    .unwrap();
    for peer in &mut members.peers {
        assert!(peer.stop().await.success());
    }
    run(&members.peers[0], &["state", "import", "-f", &file]);
    run(&members.peers[1], &["state", "cleanup", "-f"]);
    members.join(&[0, 1]).await;
    for peer in &members.peers {
        eventually("the peer has the saved pinset", async || {
            peer.pins().await == saved
        })
        .await
        .unwrap();
    }
}
