//! Tests the recovery procedures for a corrupt database in `docs/how-to/backup.md`, and what the
//! offline commands must not touch.

mod carry_over;
mod checksums;
mod faults;
mod lost_state;

use std::fs;

use cluster_compat::testing::kubo::FakeKubo;
use store::{Db, Table, kv};
use test_support::{Members, Peer, SECRET, cid, eventually};

use crate::raft::basics::start_three;
use crate::storage::backup::{MODES, exported, import, peer_of, pins_file, run};

type Damage = fn(&mut Vec<u8>);

/// Returns the page size that the first meta page of an LMDB file records.
fn page_bytes(file: &[u8]) -> usize {
    u32::from_ne_bytes(file[40..44].try_into().unwrap()) as usize
}

fn zero_meta_pages(file: &mut [u8]) {
    let end = 2 * page_bytes(file);
    file[..end].fill(0);
}

/// Writes `bytes` at offset `at` in both meta pages of an LMDB file.
fn patch_meta_pages(file: &mut [u8], at: usize, bytes: &[u8]) {
    for at in [at, at + page_bytes(file)] {
        file[at..at + bytes.len()].copy_from_slice(bytes);
    }
}

const DAMAGES: [(&str, Damage); 10] = [
    ("zeroed meta pages", |file| zero_meta_pages(file)),
    ("garbage in the first meta page", |file| {
        file[..512].fill(0xa5);
    }),
    ("a zeroed second meta page", |file| {
        let at = page_bytes(file);
        file[at..2 * at].fill(0);
    }),
    ("another version in one meta page", |file| file[20] ^= 2),
    ("garbage as the version", |file| {
        patch_meta_pages(file, 20, &[0xa5; 4]);
    }),
    ("garbage as the page size", |file| {
        patch_meta_pages(file, 40, &[0xa5; 4]);
    }),
    ("garbage as the last page", |file| {
        patch_meta_pages(file, 136, &[0xa5; 8]);
    }),
    ("only the meta pages", |file| {
        file.truncate(2 * page_bytes(file));
    }),
    ("a few bytes", |file| file.truncate(100)),
    ("an empty file", Vec::clear),
];

/// Applies `change` to `data.mdb` in one of the peer's directories and returns the new content.
fn damage(peer: &Peer, directory: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let path = peer.path(directory).join("data.mdb");
    let mut file = fs::read(&path).unwrap();
    change(&mut file);
    fs::write(path, &file).unwrap();
    file
}

fn open(peer: &Peer, directory: &str) -> Db {
    Db::open(&peer.path(directory), 1 << 30).unwrap()
}

fn put(peer: &Peer, directory: &str, table: Table, key: &[u8], value: &[u8]) {
    kv::write(&open(peer, directory), |t| t.put(table, key, value)).unwrap();
}

/// Starts a peer and asserts that it exits with one log line that names the damage and the remedy.
async fn assert_start_fails(peer: &mut Peer, names: &str) {
    let _ = fs::remove_file(peer.path("log"));
    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
    let lines = peer.logged("state cleanup");
    assert!(
        lines.len() == 1 && lines[0].contains(names) && lines[0].contains("damaged"),
        "{}",
        peer.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_is_reported_and_backed_up_by_cleanup_and_import() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        let backup = peer.path(&format!("{mode}.old.0/data.mdb"));
        for (what, change) in DAMAGES {
            import(&peer, "old", 3);
            let file = damage(&peer, mode, change);
            assert_start_fails(&mut peer, &format!("{mode}/data.mdb")).await;
            assert!(
                !peer.service(&["state", "export"]).status.success(),
                "{mode}: {what}"
            );
            let new = import(&peer, "new", 2);
            assert_eq!(exported(&peer), new, "{mode}: {what}");
            assert!(fs::read(&backup).unwrap() == file, "{mode}: {what}");

            let file = damage(&peer, mode, change);
            run(&peer, &["state", "cleanup", "-f"]);
            assert!(exported(&peer).is_empty(), "{mode}: {what}");
            assert!(fs::read(&backup).unwrap() == file, "{mode}: {what}");
        }
        import(&peer, "old", 3);
        put(&peer, mode, Table::Meta, b"format", b"\0");
        assert_start_fails(&mut peer, "table meta").await;
        import(&peer, "backup", 2);
        peer.start().await;
        assert_eq!(peer.pins().await.len(), 2);
    }
}

#[tokio::test]
async fn import_names_the_pins_that_have_expired() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let peer = peer_of(mode, &daemon, |_| {});
        let file = pins_file(&peer, "pin", 2);
        let lines = fs::read_to_string(&file).unwrap();
        let expired = r#"{"expire_at":"2020-01-01T00:00:00Z","#;
        fs::write(&file, lines.replacen('{', expired, 1)).unwrap();

        let output = peer.service(&["state", "import", "-f", &file]);
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(
            log.contains(&format!("unpin them, for example {}.", cid(0))),
            "{log}"
        );
    }
}

#[tokio::test]
async fn errors_other_than_corruption_leave_the_database_in_place() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let failures: [fn(&Peer, &str); 4] = [
        |peer, mode| put(peer, mode, Table::Meta, b"format", b"2"),
        |peer, mode| {
            drop(damage(peer, mode, |file| {
                patch_meta_pages(file, 20, &2u32.to_ne_bytes());
            }));
        },
        // Replace the database file with a directory. Unlike removing permissions, this makes
        // opening it fail for root too.
        |peer, mode| {
            fs::remove_file(peer.path(mode).join("data.mdb")).unwrap();
            fs::create_dir(peer.path(mode).join("data.mdb")).unwrap();
        },
        |peer, mode| {
            interrupt_burst(peer, mode);
            fs::remove_file(peer.path(mode).join("wal")).unwrap();
            fs::create_dir(peer.path(mode).join("wal")).unwrap();
        },
    ];
    for (mode, fail) in MODES
        .into_iter()
        .flat_map(|mode| failures.map(|fail| (mode, fail)))
    {
        let mut peer = peer_of(mode, &daemon, |_| {});
        import(&peer, "old", 1);
        fail(&peer, mode);
        for args in [
            &["state", "cleanup", "-f"][..],
            &["state", "import", "-f", &pins_file(&peer, "new", 1)],
        ] {
            let output = peer.service(args);
            assert_eq!(output.status.code(), Some(1), "{mode} {args:?}: {output:?}");
        }
        let other = peer_of("raft", &daemon, |_| {});
        peer.spawn(&["--bootstrap", &other.addr()]);
        assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
        assert!(peer.logged("damaged").is_empty(), "{}", peer.log());
        assert!(
            peer.path(mode).join("data.mdb").exists()
                && !peer.path(&format!("{mode}.old.0")).exists()
        );
    }
}

/// Leaves the database as a crash during a burst of writes would: `data.mdb` is incomplete without
/// `wal`.
pub(crate) fn interrupt_burst(peer: &Peer, directory: &str) {
    let db = open(peer, directory);
    let path = peer.path(directory).join("data.mdb");
    let epoch = || {
        kv::read(&db, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, b"wal epoch")?.map(<[u8]>::to_vec))
        })
        .unwrap()
    };
    let copy = (0..10_000).find_map(|_| {
        kv::write(&db, |t| t.put(Table::Meta, b"burst", b"")).unwrap();
        let before = epoch()?;
        let copy = fs::read(&path).unwrap();
        (epoch()? == before).then_some(copy)
    });
    drop(db);
    fs::write(path, copy.expect("a burst begins")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn single_peer_exports_its_pins_if_only_a_log_is_corrupt() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for (mode, is_wal) in [("lmdb", true), ("raft", true), ("raft", false)] {
        let mut peer = peer_of(mode, &daemon, |_| {});
        import(&peer, "pin", 5);
        if is_wal {
            interrupt_burst(&peer, mode);
            fs::write(peer.path(mode).join("wal"), "truncated").unwrap();
            assert_start_fails(&mut peer, "write-ahead log").await;
            fs::rename(peer.path(mode).join("wal"), peer.path("wal.damaged")).unwrap();
        } else {
            put(
                &peer,
                mode,
                Table::RaftLog,
                &3u64.to_be_bytes(),
                b"an entry with a wrong checksum",
            );
            assert_start_fails(&mut peer, "raft log").await;
        }
        let file = peer.path("pins.json").display().to_string();
        run(&peer, &["state", "export", "-f", &file]);
        run(&peer, &["state", "import", "-f", &file]);
        peer.start().await;
        assert_eq!(peer.pins().await.len(), 5, "{mode}");
    }
}

/// Corrupts the last member's database by zeroing its LMDB meta pages. That member then recovers
/// its pins from the first member.
async fn recover_from_others(mut members: Members, mode: &str, cleans_up: bool) {
    let first = members.peers[0].addr();
    assert_eq!(
        members.peers[0]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    let peer = members.peers.last_mut().unwrap();
    eventually("the peer has the pin", async || {
        peer.pins().await.len() == 1
    })
    .await
    .unwrap();
    assert!(peer.stop().await.success());
    let file = damage(peer, mode, |file| zero_meta_pages(file));
    assert_start_fails(peer, "(header)").await;
    if cleans_up {
        run(peer, &["state", "cleanup", "-f"]);
    }
    peer.start_with(&["--bootstrap", &first]).await;
    eventually("the peer has the pin again", async || {
        peer.pins().await.len() == 1
    })
    .await
    .unwrap();
    assert!(fs::read(peer.path(&format!("{mode}.old.0/data.mdb"))).unwrap() == file);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_crdt_peer_recovers_from_other_peers() {
    let mut members =
        Members::init(2, |_, daemon| crate::storage::backup::crdt_member(daemon)).await;
    members.join(&[0, 1]).await;
    recover_from_others(members, "lmdb", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_raft_member_recovers_from_other_members() {
    for cleans_up in [true, false] {
        recover_from_others(start_three().await, "raft", cleans_up).await;
    }
}

#[tokio::test]
async fn commands_that_read_or_fail_create_no_data_directory() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let peer = peer_of(mode, &daemon, |_| {});
        assert!(exported(&peer).is_empty());
        if mode == "lmdb" {
            run(&peer, &["state", "crdt", "info"]);
        }
        assert!(
            !peer
                .service(&[
                    "state",
                    "import",
                    "-f",
                    peer.path("service.json").to_str().unwrap()
                ])
                .status
                .success()
        );
        assert!(!peer.path(mode).exists(), "{mode}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_without_known_peers_writes_an_empty_peerstore() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_member(&daemon, SECRET, |_| {});
    fs::remove_file(peer.path("peerstore")).unwrap();
    peer.start().await;
    eventually("the peer is ready", async || {
        !peer.logged("IPFS Cluster is READY").is_empty()
    })
    .await
    .unwrap();
    assert!(peer.stop().await.success());
    assert_eq!(fs::read_to_string(peer.path("peerstore")).unwrap(), "");
}
