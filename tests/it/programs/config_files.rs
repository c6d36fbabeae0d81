//! Tests how a peer handles edited configuration files, differently encoded imports and unusable
//! directories.

use std::path::Path;
use std::process::Output;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Peer, cid, service};

fn succeeded(output: Output) -> String {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that a command exited with code 1 and returns the last line of its standard error.
fn refused(output: Output) -> String {
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr)
        .unwrap()
        .lines()
        .last()
        .unwrap_or_default()
        .to_owned()
}

fn import(peer: &Peer, bytes: impl AsRef<[u8]>) -> Output {
    let path = peer.path("import.json");
    std::fs::write(&path, bytes).unwrap();
    peer.service(&["state", "import", "-f", path.to_str().unwrap()])
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_starts_with_an_edited_datastore_section_and_warns_of_unknown_keys() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        let sections: Vec<_> = config["datastore"]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect();
        assert_eq!(sections, ["pebble"]);
        config["datastore"]["pebble"]["pebble_options"]["cache_size_bytes"] = (64 << 20).into();
        config["datastore"]["lmdb"]["folder"] = "else/where".into();
        config["cluster"]["peer_name"] = "x".into();
    });
    peer.start().await;
    assert!(peer.stop().await.success(), "{}", peer.log());
    assert!(peer.path("else/where/data.mdb").exists() && !peer.path("lmdb").exists());
    let warnings = peer.logged("is not known");
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].ends_with(
        "service.json: cluster.peer_name is not known and has no effect; did you mean cluster.peername?"
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn pinset_location_does_not_depend_on_the_datastore_section() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&daemon, |_| ());
    let pin = format!(
        "{{\"cid\":\"{}\",\"type\":\"pin\",\"name\":\"n\",\"max_depth\":-1}}",
        cid(1)
    );
    let use_section = |datastore: Value| peer.reconfigure(|config| config["datastore"] = datastore);
    use_section(json!({ "lmdb": {} }));
    succeeded(import(&peer, pin));
    let before = succeeded(peer.service(&["state", "export"]));
    assert!(before.contains("\"name\":\"n\""));
    for datastore in [
        json!({ "pebble": {} }),
        json!({ "pebble": { "folder": "." }, "lmdb": null }),
        json!({ "badger3": { "folder": "/nowhere" }, "lmdb": { "folder": "./lmdb" } }),
        json!({ "leveldb": {}, "badger": null }),
    ] {
        use_section(datastore.clone());
        assert_eq!(
            succeeded(peer.service(&["state", "export"])),
            before,
            "{datastore}"
        );
    }
    use_section(json!({ "pebble": {}, "leveldb": {}, "lmdb": {} }));
    for command in ["export", "import", "cleanup"] {
        let line = refused(peer.service(&["state", command, "-f"]));
        if command != "export" {
            assert!(
                line.contains("the sections datastore.leveldb and datastore.pebble; leave one"),
                "{line}"
            );
        }
    }
    use_section(json!({ "pebble": {} }));
    succeeded(peer.service(&["state", "cleanup", "-f"]));
    assert_eq!(succeeded(peer.service(&["state", "export"])), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_accepts_common_encodings_and_names_invalid_values() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&daemon, |_| ());
    let pin = |n| {
        format!(
            "{{\"cid\":\"{}\",\"type\":\"pin\",\"name\":\"ä {n}\",\"mode\":\"direct\"}}",
            cid(n)
        )
    };
    let lines = format!("{}\r\n{}\r\n", pin(1), pin(2));
    let list = format!("[{},\n{}]", pin(1), pin(2));
    succeeded(import(&peer, &lines));
    let expected = succeeded(peer.service(&["state", "export"]));
    assert_eq!(expected.lines().count(), 2);
    for bytes in [
        format!("\u{feff}{lines}").into_bytes(),
        utf16(&lines),
        list.clone().into_bytes(),
        utf16(&list),
    ] {
        succeeded(peer.service(&["state", "cleanup", "-f"]));
        succeeded(import(&peer, bytes));
        assert_eq!(succeeded(peer.service(&["state", "export"])), expected);
    }
    for (word, bad) in [("\"pin\"", "\"pinn\""), ("\"direct\"", "\"indirect\"")] {
        let line = refused(import(&peer, list.replace(word, bad)));
        assert!(
            line.contains(&cid(1).to_string()) && line.contains(bad),
            "{line}"
        );
        assert_eq!(succeeded(peer.service(&["state", "export"])), expected);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn directory_creation_error_does_not_mention_locks() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("file");
    std::fs::write(&file, "").unwrap();
    let run = |dir: &Path, args: &[&str]| refused(service(dir, args).output().unwrap());
    let commands: [&[&str]; 6] = [
        &["init"],
        &["daemon"],
        &["daemon", "--init"],
        &["node"],
        &["state", "export"],
        &["state", "cleanup", "-f"],
    ];
    for args in commands {
        for dir in [file.clone(), file.join("a/b")] {
            let line = run(&dir, args);
            let end = format!("mkdir {}: a file is in the way", file.display());
            assert!(
                line.ends_with(&end) && !line.contains("lock"),
                "{args:?}: {line}"
            );
        }
    }
    // Not even root can create a directory under `/proc`.
    let line = run(Path::new("/proc/none"), &["daemon"]);
    assert!(
        line.starts_with("error creating the configuration folder: mkdir /proc/none: "),
        "{line}"
    );
}
