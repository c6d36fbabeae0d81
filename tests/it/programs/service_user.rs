//! Tests commands that root runs on the directory of another user's peer, and the database check of
//! `doctor`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_compat::testing::skip;
use cluster_compat::types::Pin;
use test_support::{ON_LOOPBACK, cid, service};

const USER: u32 = 4242;

/// Runs the service on `peer`, and returns whether it succeeded and all that it printed.
fn run(peer: &Path, args: &[&str]) -> (bool, String) {
    let output = service(peer, args).envs(ON_LOOPBACK).output().unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// Creates a peer in `dir/peer`, and imports one pin from the file `dir/pins`, which only the
/// caller can read.
fn import_into_new_peer(dir: &Path, consensus: &str) -> (PathBuf, String) {
    let peer = dir.join("peer");
    let pins = dir.join("pins").display().to_string();
    fs::write(&pins, serde_json::to_string(&Pin::new(cid(1))).unwrap()).unwrap();
    fs::set_permissions(&pins, fs::Permissions::from_mode(0o600)).unwrap();
    for args in [
        &["init", "--embedded", "--consensus", consensus][..],
        &["state", "import", "--force", &pins],
    ] {
        let (is_success, output) = run(&peer, args);
        assert!(is_success, "{output}");
    }
    (peer, pins)
}

#[test]
fn root_leaves_only_files_of_the_peers_user() {
    for (consensus, database) in [("crdt", "lmdb"), ("raft", "raft")] {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(dir.path().join("peer")).unwrap();
        if chown(dir.path().join("peer"), Some(USER), Some(USER)).is_err() {
            return skip("the test needs root");
        }
        let (peer, pins) = import_into_new_peer(dir.path(), consensus);
        let export = dir.path().join("export").display().to_string();
        for args in [
            &["state", "export", "-f", &export][..],
            &["state", "import", "--force", &export],
        ] {
            let (is_success, output) = run(&peer, args);
            assert!(is_success, "{output}");
        }
        assert_eq!(fs::metadata(&export).unwrap().uid(), 0);
        let foreign = Command::new("find")
            .arg(&peer)
            .args(["!", "-uid", &USER.to_string()])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&foreign.stdout), "");

        // An earlier release left the database to root.
        assert!(
            Command::new("chown")
                .args(["-R", "0"])
                .arg(peer.join(database))
                .status()
                .unwrap()
                .success()
        );
        for args in [&["doctor"][..], &["state", "import", "--force", &pins]] {
            let (is_success, output) = run(&peer, args);
            assert!(!is_success && output.contains("chown -R"), "{output}");
        }
        assert!(
            run(&peer, &["state", "export"])
                .1
                .contains(&cid(1).to_string())
        );
    }
}

#[test]
fn configuration_that_root_has_restored_is_reported() {
    for name in ["identity.json", "service.json"] {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(dir.path().join("peer")).unwrap();
        if chown(dir.path().join("peer"), Some(USER), Some(USER)).is_err() {
            return skip("the test needs root");
        }
        let (peer, pins) = import_into_new_peer(dir.path(), "crdt");

        chown(peer.join(name), Some(0), Some(0)).unwrap();

        for args in [&["doctor"][..], &["state", "import", "--force", &pins]] {
            let (is_success, output) = run(&peer, args);
            assert!(!is_success && output.contains("chown -R"), "{output}");
        }
        assert_eq!(fs::metadata(peer.join("lmdb")).unwrap().uid(), USER);
    }
}

#[test]
fn doctor_opens_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let (peer, _) = import_into_new_peer(dir.path(), "crdt");
    let (_, report) = run(&peer, &["doctor"]);
    assert!(report.contains("ok    database:"), "{report}");
    fs::write(peer.join("lmdb/data.mdb"), vec![7; 1 << 16]).unwrap();
    let (is_success, report) = run(&peer, &["doctor"]);
    assert!(
        !is_success && report.contains("FAIL  database:"),
        "{report}"
    );
}
