//! Tests crashes at every step of an import or a cleanup, unusual data directories, and a database
//! that fails to write.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::skip;
use test_support::{Peer, SECRET, cid, eventually, send, service, write_script};

use crate::storage::backup::{MODES, exported, import, names, peer_of, pins_file, run, succeeded};

const SERVICE: &str = env!("CARGO_BIN_EXE_ipfs-cluster-service");

/// Compiles the fault injection library `faults.c` into `directory` and returns the library's path.
fn fault_library(directory: &Path) -> PathBuf {
    let source = directory.join("faults.c");
    let library = directory.join("faults.so");
    fs::write(&source, include_str!("faults.c")).unwrap();
    let mut cc = Command::new("cc");
    succeeded(
        cc.args(["-shared", "-fPIC", "-o"])
            .arg(&library)
            .arg(source)
            .arg("-ldl")
            .output()
            .unwrap(),
    );
    library
}

/// Returns the names of the pins in a backup directory.
fn pins_in_backup(peer: &Peer, backup: &str) -> Vec<String> {
    let mut export = service(&peer.path(""), &["state", "export"]);
    export.envs(
        ["CLUSTER_RAFT_DATAFOLDER", "CLUSTER_LMDB_FOLDER"].map(|name| (name, peer.path(backup))),
    );
    names(&succeeded(export.output().unwrap()))
}

#[tokio::test]
#[cfg_attr(not(target_env = "gnu"), ignore = "preloads a library for glibc")]
async fn crash_at_any_step_leaves_the_old_or_the_new_state() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let library = fault_library(directory.path());
    for (mode, is_import) in MODES
        .into_iter()
        .flat_map(|mode| [(mode, true), (mode, false)])
    {
        let peer = peer_of(mode, &daemon, |config| {
            if mode == "raft" {
                config["consensus"]["raft"]["backups_rotate"] = 2.into();
            }
        });
        let file = pins_file(&peer, "new", 1);
        let (args, new) = if is_import {
            (
                vec!["state", "import", "-f", &file],
                vec!["new 0".to_owned()],
            )
        } else {
            (vec!["state", "cleanup", "-f"], vec![])
        };
        let mut n_old = 0;
        let mut n_new = 0;
        for step in 1.. {
            let old = import(&peer, &format!("old{step}"), 1);
            let mut command = service(&peer.path(""), &args);
            let output = command
                .env("LD_PRELOAD", &library)
                .env("FAULT_KILL_AT", step.to_string())
                .output()
                .unwrap();
            let after = exported(&peer);
            let is_killed = output.status.signal().is_some();
            if is_killed && after == old {
                n_old += 1;
                continue;
            }
            assert_eq!(after, new, "{mode} {args:?}, step {step}");
            if mode == "raft" || is_import {
                assert_eq!(
                    pins_in_backup(&peer, &format!("{mode}.old.0")),
                    old,
                    "{args:?}, step {step}"
                );
            }
            if !is_killed {
                succeeded(output);
                break;
            }
            n_new += 1;
        }
        assert!(
            n_old > 0 && n_new > 0,
            "{mode} {args:?}: {n_old} kills before the commit, {n_new} after it"
        );
    }
}

#[tokio::test]
async fn data_directory_may_be_a_symlink_with_a_trailing_slash() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let volume = tempfile::tempdir().unwrap();
    let peer = peer_of("raft", &daemon, |_| {});
    symlink(volume.path(), peer.path("linked")).unwrap();
    let data_folder = format!("{}/", peer.path("linked").display());
    peer.reconfigure(|config| config["consensus"]["raft"]["data_folder"] = data_folder.into());
    let first = import(&peer, "first", 1);
    let second = import(&peer, "second", 2);
    assert!(volume.path().join("data.mdb").exists());
    assert_eq!(exported(&peer), second);
    run(&peer, &["state", "cleanup", "-f"]);
    assert!(exported(&peer).is_empty() && peer.path("linked").is_symlink());
    assert_eq!(
        [
            pins_in_backup(&peer, "linked.old.0"),
            pins_in_backup(&peer, "linked.old.1")
        ],
        [second, first]
    );
}

#[tokio::test]
async fn data_directory_may_be_a_mount_point() {
    const SCRIPT: &str = r#"
        state() { "$SERVICE" -c . state "$@"; }
        has() { test "$(state export | wc -l)" = "$1"; }
        export CLUSTER_RAFT_DATAFOLDER="$PWD/parent/data/" CLUSTER_LMDB_FOLDER="$PWD/parent/data/"
        mkdir parent; mount -t tmpfs parent parent
        mkdir parent/data; mount -t tmpfs volume parent/data
        mkdir parent/data/lost+found
        state import -f one.json; state import -f two.json; has 2
        mount -o remount,bind,ro parent
        state cleanup -f; has 0
        state import -f one.json; has 1
        test -d parent/data/lost+found
        if [ "$MODE" = lmdb ]; then exit; fi
        mount -o remount,bind,rw parent
        CLUSTER_RAFT_DATAFOLDER="$PWD/parent/data.old.0"; has 1
        CLUSTER_RAFT_DATAFOLDER="$PWD/parent/data/data.old.0"; has 2
    "#;
    let in_namespace = |script: &str| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-exc", script]);
        unshare
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let peer = peer_of(mode, &daemon, |_| {});
        let probe = in_namespace("mount -t tmpfs probe .")
            .current_dir(peer.path(""))
            .output();
        if !probe.is_ok_and(|probe| probe.status.success()) {
            return skip("this user cannot mount a file system in a namespace");
        }
        pins_file(&peer, "one", 1);
        pins_file(&peer, "two", 2);
        let mut script = in_namespace(SCRIPT);
        script
            .current_dir(peer.path(""))
            .envs([("SERVICE", SERVICE), ("MODE", mode)]);
        succeeded(script.output().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_env = "gnu"), ignore = "preloads a library for glibc")]
async fn unrecoverable_write_failure_stops_the_process() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let library = fault_library(directory.path());
    let trigger = directory.path().join("trigger");
    for database in ["lmdb", "raft"] {
        let program = directory.path().join(database);
        let variables = format!(
            "LD_PRELOAD='{}' FAULT_META_OF={database}/data.mdb FAULT_WHILE='{}'",
            library.display(),
            trigger.display()
        );
        write_script(&program, &format!("{variables} exec '{SERVICE}' \"$@\""));
        let mut peer = match database {
            "raft" => Peer::init_raft_program(program.into(), &daemon, SECRET, |_| {}),
            _ => Peer::init_program(program.into(), &daemon, |_| {}),
        };
        // Even with `--leave`, a peer that exits because of a database failure must not leave its
        // cluster and wipe its state.
        peer.start_with(&["--leave"]).await;
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}", cid(0))).await.status,
            200
        );
        let before = peer.pins().await;
        assert_eq!(before.len(), 1);

        fs::write(&trigger, "").unwrap();
        // Send a write to trigger the database failure. Ignore the response, because the peer may
        // exit before sending it.
        drop(send(&peer.client("rest"), "POST", &format!("/pins/{}", cid(1))).await);
        assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
        let line = format!("{database} cannot write any more (MDB_PANIC)");
        assert!(
            !peer.logged(&line).is_empty() && peer.logged("attempting to leave").is_empty(),
            "{}",
            peer.log()
        );

        fs::remove_file(&trigger).unwrap();
        peer.use_tested_program();
        peer.start().await;
        let after = peer.pins().await;
        assert!(
            before.keys().all(|cid| after.contains_key(cid)),
            "{after:?}"
        );
        let target = format!("/pins/{}", cid(2));
        eventually("the peer accepts writes again", async || {
            peer.rest("POST", &target).await.status == 200
        })
        .await
        .unwrap();
    }
}
