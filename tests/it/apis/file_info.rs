//! Tests the sizes, kinds and file names of pins with ctl and embedded nodes: what an upload
//! records, what a daemon reports, and what an untrusted member gets.

use std::fs;

use serde_json::{Value, json};
use test_support::{Peer, eventually};

use crate::node::cluster::{content, start_with};

async fn ctl(peer: &Peer, args: &[&str]) -> String {
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    ctl.args(["--host", &format!("/unix{}", peer.path("rest").display())])
        .args(args);
    let output = ctl.current_dir(peer.path("")).output().await.unwrap();
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

async fn file(peer: &Peer, cid: &str) -> Value {
    let found = peer
        .rest("GET", &format!("/files?cids={cid}"))
        .await
        .documents();
    found.first().map_or(Value::Null, |pin| pin["file"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_are_found_by_name_and_size_on_trusted_members_only() {
    let mut members = start_with(|_, _| ()).await;
    for at in 0..2 {
        members.peers[at].stop().await;
        members.peers[at].reconfigure(|config| {
            config["consensus"]["crdt"]["trusted_peers"] = json!(members.ids[..2]);
        });
    }
    members.start_and_wait_for_metrics(&[0, 1]).await;
    let [first, second, untrusted] = &members.peers[..] else {
        unreachable!()
    };
    fs::create_dir(first.path("photos")).unwrap();
    for (name, n_bytes) in [
        ("Tax.pdf", 300_000),
        ("copy.pdf", 300_000),
        ("photos/a", 10),
        ("empty", 0),
    ] {
        fs::write(first.path(name), content(n_bytes)).unwrap();
    }
    let tax = ctl(first, &["add", "-Q", "Tax.pdf"]).await;
    assert!(
        ctl(first, &["pin", "ls", "--text", "tax"])
            .await
            .starts_with(&format!("{tax} |  | PIN"))
    );
    assert!(
        ctl(first, &["status", "--text", "tax", "--limit", "5"])
            .await
            .starts_with(&tax)
    );
    let photos = ctl(first, &["add", "-Q", "-r", "photos"]).await;
    let wrapped = ctl(first, &["add", "-Q", "-w", "Tax.pdf"]).await;
    let empty = ctl(first, &["add", "-Q", "empty"]).await;
    assert_eq!(ctl(first, &["add", "-Q", "copy.pdf"]).await, tax);

    let list = async |flags: &[&str]| -> Vec<String> {
        let lines = ctl(second, &[&["pin", "ls", "--long"], flags].concat()).await;
        let columns = lines
            .lines()
            .map(|line| line.split(" | ").collect::<Vec<_>>());
        columns
            .map(|columns| format!("{} {}", columns[1], columns[4]))
            .collect()
    };
    let expected = [
        "directory Tax.pdf",
        "file Tax.pdf, copy.pdf",
        "directory photos",
        "file empty",
    ];
    eventually("the names arrive", async || {
        list(&["--sort", "-size"]).await == expected
    })
    .await
    .unwrap();
    assert_eq!(
        list(&["--kind", "directory", "--max-size", "1kB"]).await,
        ["directory photos"]
    );
    assert_eq!(
        list(&["--file-name", "copy.pdf"]).await,
        ["file Tax.pdf, copy.pdf"]
    );
    assert_eq!(file(second, &tax).await["size"], 300_000);

    // The untrusted member gets no records, so these are the sizes that its own daemon reports.
    for cid in [&tax, &empty] {
        let mut expected = file(first, cid).await;
        expected["name"] = json!("");
        expected["other_names"] = json!([]);
        eventually("its daemon knows the size", async || {
            file(untrusted, cid).await == expected
        })
        .await
        .unwrap();
    }

    ctl(first, &["pin", "rm", "--no-status", &wrapped]).await;
    ctl(first, &["pin", "rm", "--no-status", &tax]).await;
    ctl(first, &["add", "copy.pdf"]).await;
    ctl(second, &["pin", "edit", "--file-name", "2025", &photos]).await;
    let expected = ["directory 2025", "file copy.pdf", "file empty"];
    eventually("the names change", async || {
        list(&["--sort", "file-name"]).await == expected
    })
    .await
    .unwrap();
}
