//! Tests that other users of the machine can read no content and no key, even in directories that
//! existed before.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::init_members;
use crate::apis::publish::run;

/// Returns the files that all users can read, if they can reach `dir`.
fn readable_by_all(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let Ok(found) = entry.metadata() else {
            continue;
        };
        let mode = found.permissions().mode();
        if found.is_dir() && mode & 0o001 != 0 {
            files.extend(readable_by_all(&entry.path()));
        } else if found.is_file() && mode & 0o004 != 0 {
            files.push(entry.path());
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn content_and_keys_are_private_in_directories_that_are_open_to_all() {
    let mut members = init_members(1, |_, _| {}).await;
    let dir = members.peers[0].path("");
    for name in [
        "",
        "ipfs",
        "ipfs/keystore",
        "lmdb",
        "offsite",
        "offsite/cars",
    ] {
        fs::create_dir_all(dir.join(name)).unwrap();
        fs::set_permissions(dir.join(name), Permissions::from_mode(0o755)).unwrap();
    }
    fs::write(dir.join("diary"), "dear diary").unwrap();
    let before = readable_by_all(&dir);

    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    for line in [
        "add --wait diary",
        "archive create offsite",
        "backup pins.jsonl",
    ] {
        run(peer, line);
    }
    crate::proxy::cluster::command(peer, "proxy", "key/gen?arg=site", None).await;

    let mut exposed = readable_by_all(&dir);
    // The test has made the log, and the other two hold neither content nor keys.
    let harmless = ["log", "peerstore", "cluster.lock"].map(|name| dir.join(name));
    exposed.retain(|file| !before.contains(file) && !harmless.contains(file));
    assert_eq!(exposed, Vec::<PathBuf>::new());
}
