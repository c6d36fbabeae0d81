//! Tests the backup and recovery procedures of `docs/how-to/backup.md`, step by step.

use test_support::{Peer, SECRET, eventually, service};

use super::{ALL, Deployment, Style, copy_directory, remove_directory, suggested_address};
use crate::storage::recovery::interrupt_burst;

/// Takes a backup through the first peer, pins one more CID, and stops the cluster. Returns the
/// backup's path.
async fn back_up_and_stop(cluster: &mut Deployment) -> String {
    let file = cluster.peer(0).path("pins.backup").display().to_string();
    let host = format!("/unix{}", cluster.peer(0).path("rest").display());
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let output = ctl
        .args(["--host", &host, "backup", &file])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let in_backup = cluster.acknowledged.clone();
    assert!(cluster.pin(0).await);
    cluster.acknowledged = in_backup;
    cluster.stop(&ALL).await;
    file
}

async fn assert_later_pin_is_absent(cluster: &mut Deployment, n_in_backup: usize) {
    let later = test_support::cid(n_in_backup + 1).to_string();
    for n in ALL {
        assert!(
            !cluster.peer(n).pins().await.contains_key(&later),
            "peer {n} has a pin from after the backup"
        );
    }
}

async fn restore(style: Style, importer: usize) {
    let mut cluster = Deployment::start(style).await;
    let n_in_backup = cluster.n_pins;
    let file = back_up_and_stop(&mut cluster).await;
    cluster.state(importer, &["import", "--force", &file]);
    // The other peers start before the peer that imported the backup, and must not form an empty
    // cluster while they wait for it.
    for n in ALL.into_iter().filter(|n| *n != importer) {
        cluster.state(n, &["cleanup", "--force"]);
    }
    ALL.into_iter()
        .filter(|n| *n != importer)
        .for_each(|n| cluster.spawn(n));
    eventually("a cleaned peer waits", async || {
        !cluster.peer(0).logged("waiting for other peers").is_empty()
    })
    .await
    .unwrap();
    cluster.heal(&ALL).await;
    assert_later_pin_is_absent(&mut cluster, n_in_backup).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_restored_with_bootstrap_command_lines() {
    restore(Style::Bootstrap, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_restored_with_init_peerset() {
    restore(Style::InitPeerset, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_restored_on_new_machines_through_a_peer_with_bootstrap() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    let file = back_up_and_stop(&mut cluster).await;
    for n in ALL {
        remove_directory(&cluster.peer(n).path("raft"));
        for name in ["peerstore", "raft-member.json"] {
            std::fs::remove_file(cluster.peer(n).path(name)).unwrap();
        }
    }
    cluster.state(2, &["import", "--force", &file]);
    cluster.spawn(2);
    eventually("the importer waits for other peers", async || {
        !cluster.peer(2).logged("waiting for other peers").is_empty()
    })
    .await
    .unwrap();
    cluster.spawn(0);
    let is_decided = async || cluster.has_voters(0, &[0, 2]).await || !cluster.peer(2).is_running();
    eventually(
        "the first peer joins the import, or the import stops",
        is_decided,
    )
    .await
    .unwrap();
    if !cluster.peer(2).is_running() {
        // On an overloaded machine, the first peer can found a new cluster before the others
        // contact it. The imported pinset must not be discarded in that case.
        assert!(
            !cluster.peer(2).path("raft.old.0").exists(),
            "{}",
            cluster.members.logs()
        );
        return;
    }
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_restored_on_the_last_peer_with_leave_on_shutdown() {
    let mut cluster = Deployment::init(Style::Bootstrap).await;
    cluster
        .lines
        .iter_mut()
        .for_each(|line| line.push("--leave".to_owned()));
    cluster.heal(&ALL).await;
    let n_in_backup = cluster.n_pins;
    let file = back_up_and_stop(&mut cluster).await;
    cluster.state(2, &["import", "--force", &file]);
    for n in [0, 1] {
        cluster.state(n, &["cleanup", "--force"]);
    }
    cluster.heal(&ALL).await;
    assert_later_pin_is_absent(&mut cluster, n_in_backup).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_can_be_exported_from_a_raft_backup_directory() {
    let mut cluster = Deployment::init(Style::Bootstrap).await;
    cluster.heal(&[0]).await;
    cluster.stop(&[0]).await;
    cluster.state(0, &["cleanup", "--force"]);
    let mut export = service(&cluster.peer(0).path(""), &["state", "export"]);
    let output = export
        .env(
            "CLUSTER_RAFT_DATAFOLDER",
            cluster.peer(0).path("raft.old.0"),
        )
        .output()
        .unwrap();
    let pins = String::from_utf8_lossy(&output.stdout);
    assert!(
        cluster.acknowledged.iter().all(|cid| pins.contains(cid)),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn import_on_one_member_is_rejected_and_import_on_all_works() {
    let mut cluster = Deployment::start(Style::InitPeerset).await;
    let n_in_backup = cluster.n_pins;
    let file = back_up_and_stop(&mut cluster).await;
    cluster.state(0, &["import", "--force", &file]);
    for n in [1, 2] {
        cluster.spawn(n);
    }
    eventually("the old cluster runs", async || {
        cluster.has_voters(1, &ALL).await
    })
    .await
    .unwrap();
    let refusal = cluster.refusal(0).await;
    assert!(
        refusal.contains("belongs to another Raft cluster") && refusal.contains("state cleanup"),
        "{refusal}"
    );
    cluster.stop(&ALL).await;
    for n in [1, 2] {
        cluster.state(n, &["import", "--force", &file]);
    }
    cluster.heal(&ALL).await;
    assert_later_pin_is_absent(&mut cluster, n_in_backup).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_member_continues_after_quorum_is_lost() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.stop(&ALL).await;
    let file = cluster.peer(2).path("pins.json").display().to_string();
    cluster.state(2, &["export", "-f", &file]);
    cluster.state(2, &["cleanup", "--force"]);
    std::fs::remove_file(cluster.peer(2).path("peerstore")).unwrap();
    cluster.state(2, &["import", "--force", &file]);
    cluster.lines[2].clear();
    cluster.heal(&[2]).await;
    for n in [0, 1] {
        remove_directory(&cluster.peer(n).path("raft"));
        cluster.lines[n] = vec!["--bootstrap".to_owned(), cluster.peer(2).addr()];
    }
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_cluster_starts_after_cleanup_of_all_peers() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.stop(&ALL).await;
    for n in ALL {
        cluster.state(n, &["cleanup", "--force"]);
    }
    let old_pins = std::mem::take(&mut cluster.acknowledged);
    cluster.heal(&ALL).await;
    assert!(
        cluster
            .peer(1)
            .pins()
            .await
            .keys()
            .all(|cid| !old_pins.contains(cid))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_of_an_earlier_incarnation_is_moved_to_a_backup() {
    let mut cluster = Deployment::start(Style::InitPeerset).await;
    let [directory, copy] = ["raft", "raft-copy"].map(|name| cluster.peer(1).path(name));
    cluster.stop(&[1]).await;
    std::fs::rename(&directory, &copy).unwrap();
    cluster.heal(&ALL).await;
    cluster.stop(&[1]).await;
    copy_directory(&copy, &directory);
    cluster.heal(&ALL).await;
    assert!(
        cluster.peer(1).path("raft.old.0").exists(),
        "{}",
        cluster.peer(1).log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_member_cannot_help_elect_a_member_that_lacks_its_pins() {
    let mut cluster = Deployment::start(Style::InitPeerset).await;
    let [directory, copy] = ["raft", "raft-copy"].map(|name| cluster.peer(1).path(name));
    cluster.stop(&[1, 2]).await;
    copy_directory(&directory, &copy);
    cluster.spawn(1);
    eventually("the first two members take a pin", async || {
        cluster.pin(0).await
    })
    .await
    .unwrap();
    cluster.stop(&ALL).await;
    copy_directory(&copy, &directory);
    cluster.spawn(2);
    let refusal = cluster.refusal(1).await;
    assert!(
        refusal.contains("older copy") && refusal.contains(&cluster.members.ids[0]),
        "{refusal}"
    );
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_without_its_write_ahead_log_waits_for_all_others() {
    let mut cluster = Deployment::start(Style::InitPeerset).await;
    cluster.stop(&ALL).await;
    interrupt_burst(cluster.peer(1), "raft");
    std::fs::remove_file(cluster.peer(1).path("raft/wal")).unwrap();

    cluster.spawn(2);
    let refusal = cluster.refusal(1).await;
    assert!(refusal.contains("lost its write-ahead log"), "{refusal}");
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_all_directories_are_restored_together() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.stop(&ALL).await;
    let paths = ALL.map(|n| ["raft", "raft-copy"].map(|name| cluster.peer(n).path(name)));
    for [directory, copy] in &paths {
        copy_directory(directory, copy);
    }
    let in_copies = cluster.acknowledged.clone();
    cluster.heal(&ALL).await;
    cluster.stop(&ALL).await;
    for [directory, copy] in &paths {
        copy_directory(copy, directory);
    }
    cluster.acknowledged = in_copies;
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_a_duplicate_identity_and_no_bootstrap_stops() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    let member = (cluster.members.wait_for_leader().await + 1) % ALL.len();
    let mut twin = Peer::init_raft(&cluster.members.daemons[0], SECRET, |_| {});
    std::fs::copy(
        cluster.peer(member).path("identity.json"),
        twin.path("identity.json"),
    )
    .unwrap();
    let others: Vec<String> = ALL
        .into_iter()
        .filter(|n| *n != member)
        .map(|n| cluster.peer(n).addr())
        .collect();
    std::fs::write(twin.path("peerstore"), others.join("\n")).unwrap();
    twin.spawn(&[]);
    assert_eq!(twin.wait_for_exit().await.code(), Some(1), "{}", twin.log());
    assert_eq!(
        twin.logged("the same identity.json").len(),
        1,
        "{}",
        twin.log()
    );
    cluster.heal(&ALL).await;
    assert!(!cluster.peer(member).path("raft.old.0").exists());

    // Follow the advice in the log of the peer with the duplicate identity. With a new identity, it
    // joins as a fourth member.
    let fresh = Peer::init_raft(&cluster.members.daemons[0], SECRET, |_| {});
    std::fs::copy(fresh.path("identity.json"), twin.path("identity.json")).unwrap();
    assert!(
        twin.service(&["state", "cleanup", "--force"])
            .status
            .success()
    );
    twin.start_with(&["--bootstrap", suggested_address(&twin.log()).unwrap()])
        .await;
    eventually("the peer has the pinset", async || {
        twin.pins().await.len() >= cluster.acknowledged.len()
    })
    .await
    .unwrap();
}
