//! Tests that a stranger gets no block of a private cluster, whatever one of its members has lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Members, Peer, SECRET, eventually, send, tolerate_stalls};

use super::init_members;
use crate::apis::publish::{assert_refused, run};
use crate::proxy::cluster::{add, command, use_embedded_node};

/// Starts members of which the first `n_private` have a swarm key, as if it were copied by hand.
async fn start(n: usize, n_private: usize) -> Members {
    let mut members = init_members(n, |_, _| {}).await;
    for peer in &members.peers[..n_private] {
        write_key(peer);
    }

    members
        .start_and_wait_for_metrics(&Vec::from_iter(0..n))
        .await;
    members
}

fn write_key(peer: &Peer) {
    let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", "ab".repeat(32));
    fs::write(peer.path("swarm.key"), key).unwrap();
}

async fn has_block(peer: &Peer, cid: &str) -> bool {
    let line = format!("block/stat?offline=true&arg={cid}");
    command(peer, "node-socket", &line, None).await.status == 200
}

/// Starts a peer, and returns whether it has become ready instead of exiting.
async fn try_start(peer: &mut Peer) -> bool {
    peer.spawn(&[]);
    let client = peer.client("rest");
    let is_settled = async || {
        let reply = send(&client, "GET", "/health/ready").await;
        reply.is_ok_and(|reply| reply.status == 204) || !peer.is_running()
    };

    eventually("the peer is ready or has exited", is_settled)
        .await
        .unwrap();
    peer.is_running()
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_records_its_privacy_and_does_not_start_without_its_key() {
    let mut members = start(1, 1).await;
    let peer = &mut members.peers[0];
    assert_eq!(
        peer.rest("GET", "/about").await.documents()[0]["privacy"],
        "private"
    );
    peer.stop().await;

    for name in ["swarm.key", "swarm.key.required"] {
        fs::remove_file(peer.path(name)).unwrap();
    }

    assert!(!try_start(peer).await);
    let path = peer.path("swarm.key").display().to_string();
    assert!(peer.log().contains(&path), "{}", peer.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_does_not_wait_for_a_public_member() {
    let members = start(2, 1).await;
    let peer = &members.peers[0];

    let uploaded = command(peer, "proxy", "add", Some(b"letter"));
    let response = tokio::time::timeout(Duration::from_secs(30), uploaded).await;
    let text = response.unwrap().text();
    assert!(text.contains("only one machine has this write"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn private_repository_does_not_start_with_a_new_public_configuration() {
    let mut private = start(1, 1).await;
    private.peers[0].stop().await;
    let mut rebuilt = start(1, 0).await;
    let peer = &mut rebuilt.peers[0];
    peer.stop().await;

    copy_directory(&private.peers[0].path("ipfs"), &peer.path("ipfs"));

    assert!(!try_start(peer).await);
    assert!(
        peer.log().contains("swarm.key is missing"),
        "{}",
        peer.log()
    );
}

/// Starts a lone peer that is configured as private, and whose daemon is a stand-in.
async fn start_with_private_daemon(edit: impl Fn(&mut Value)) -> Members {
    let mut members = Members::init(1, |_, daemon| {
        Peer::init(daemon, |config| {
            config["ipfs_connector"]["network"]["private"] = true.into();
            edit(config);
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_that_is_slow_to_show_its_lost_key_gets_no_content() {
    let members = start_with_private_daemon(|_| {}).await;
    let listeners = r#"{"Strings":["/ip4/127.0.0.1/udp/4001/quic-v1"]}"#;
    let response = Rule::reply("", "200 OK", listeners).bytes();
    let slowly = vec![Part::Pause(Duration::from_secs(3)), Part::Bytes(response)];
    members.daemons[0].set_rules(vec![Rule::new("swarm/addrs/listen", slowly)]);

    fs::write(members.peers[0].path("letter"), "letter").unwrap();
    assert_refused(&members.peers[0], "add letter", "the cluster is private");

    for upload in ["block/put", "dag/import"] {
        assert_eq!(members.daemons[0].n_requests(upload), 0, "{upload}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_peer_forwards_no_upload_to_another_daemon() {
    let other = start(1, 0).await;
    let socket = format!("/unix{}", other.peers[0].path("node-socket").display());
    let members = start_with_private_daemon(|config| {
        config["api"]["ipfsproxy"]["node_multiaddress"] = socket.clone().into();
    })
    .await;

    for line in ["block/put", "dag/put", "files/write?arg=/a&create=true"] {
        let refusal = command(&members.peers[0], "proxy", line, Some(b"{}")).await;
        assert!(
            refusal.text().contains("another daemon"),
            "{line}: {}",
            refusal.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn public_member_of_a_private_cluster_gets_no_content_and_is_reported() {
    let members = start(3, 2).await;
    let [private, _, public] = &members.peers[..] else {
        unreachable!()
    };

    let everywhere = add(private, "", b"diary").await;
    let chosen = format!("replication=1&user-allocations={}", public.id());
    let single = add(private, &chosen, b"payroll").await;

    assert!(!has_block(public, &everywhere).await && !has_block(public, &single).await);
    let pin = private.rest("GET", &format!("/allocations/{single}")).await;
    assert_ne!(pin.documents()[0]["allocations"], json!([public.id()]));
    let read = public
        .rest("GET", &format!("/content/{single}?format=raw"))
        .await;
    assert!(!read.text().contains("payroll"));

    fs::write(public.path("letter"), "letter").unwrap();
    assert_refused(public, "add letter", "the cluster is private");
    for line in ["block/put", "dag/import", "files/write?arg=/a&create=true"] {
        let refusal = command(public, "proxy", line, Some(b"letter")).await.text();
        assert!(
            refusal.contains("the cluster is private"),
            "{line}: {refusal}"
        );
    }
    for peer in [private, public] {
        let health = peer.rest("GET", "/health/summary").await.text();
        assert!(
            health.contains("peer2 is public, but the cluster is private"),
            "{health}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn public_member_refuses_uploads_after_a_restart_without_the_others() {
    let mut members = start(2, 1).await;
    let [private, public] = &mut members.peers[..] else {
        unreachable!()
    };
    fs::write(public.path("letter"), "letter").unwrap();

    // The verdict is stored before each ping. The first may have been under way already.
    for _ in 0..2 {
        let before = own_ping(public).await;
        eventually("the peer pings", async || own_ping(public).await != before)
            .await
            .unwrap();
    }
    private.stop().await;
    public.stop().await;
    public.start().await;

    assert_refused(public, "add letter", "the cluster is private");
}

/// Returns the expiry of a peer's last ping.
async fn own_ping(peer: &Peer) -> Value {
    let pings = peer
        .rest("GET", "/monitor/metrics/ping")
        .await
        .documents()
        .remove(0);
    let mut pings = pings.as_array().unwrap().iter();
    let own = pings.find(|ping| ping["peer"] == peer.id());
    own.map(|ping| ping["expire"].clone()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_private_member_does_not_stop_a_public_cluster() {
    let members = start(3, 1).await;
    let public = &members.peers[1];
    fs::write(public.path("site"), "site").unwrap();

    let warning = "peer0 is private, but most members are public";
    let is_warned = async || {
        let health = public.rest("GET", "/health/summary").await;
        health.text().contains(warning)
    };
    eventually(warning, is_warned).await.unwrap();

    run(public, "add site");
}

#[tokio::test(flavor = "multi_thread")]
async fn invitation_of_a_peer_with_kubo_needs_a_choice_of_daemon() {
    let members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    let invited = members.peers[0].service(&["invite", "--address", "192.0.2.1:9096"]);
    let line = String::from_utf8(invited.stdout).unwrap();
    let joiner = Peer::unconfigured();

    let refused = joiner.service(&["up", "--join", &line]);

    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && said.contains("--public"),
        "{said}"
    );
    assert!(!joiner.path("service.json").exists());
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            files.extend(files_below(&entry.path()));
        } else if kind.is_file() {
            files.push(entry.path());
        }
    }
    files
}

/// Replaces the content of a directory with that of another.
fn copy_directory(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Returns whether a stranger gets a block from the node of `peer`.
async fn is_readable_by(stranger: &Rpc, peer: &Peer, cid: &str) -> bool {
    let id: Value = command(peer, "node-socket", "id", None)
        .await
        .documents()
        .remove(0);
    let addr = id["Addresses"][0].as_str().unwrap();

    // A private node does not complete the handshake.
    let _ = stranger
        .call_raw("swarm/connect", &[("arg", addr), ("timeout", "1s")])
        .await;
    stranger
        .call_raw("block/get", &[("arg", cid), ("timeout", "1s")])
        .await
        .is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn stranger_gets_no_block_whichever_file_a_member_loses() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let stranger = Kubo::start(&program, "127.0.0.1", |_| {}).await;

    let control = start(1, 0).await;
    let cid = add(&control.peers[0], "", b"public").await;
    assert!(is_readable_by(&stranger.rpc, &control.peers[0], &cid).await);

    let mut members = start(3, 3).await;
    let (others, [peer]) = members.peers.split_at_mut(2) else {
        unreachable!()
    };
    add(peer, "", b"before").await;
    peer.stop().await;
    let dir = peer.path("");
    let saved = tempfile::tempdir().unwrap();
    copy_directory(&dir, saved.path());

    for file in files_below(&dir) {
        fs::remove_file(&file).unwrap();
        if try_start(peer).await {
            let content = file.display().to_string();
            command(peer, "proxy", "add", Some(content.as_bytes())).await;
            let cid = add(&others[0], "", content.as_bytes()).await;
            assert!(
                !is_readable_by(&stranger.rpc, peer, &cid).await,
                "without {content}"
            );
        }

        peer.kill();
        copy_directory(saved.path(), &dir);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_of_unknown_privacy_gets_no_content_without_a_connection() {
    let mut members = Members::init(2, |at, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            config["cluster"]["peername"] = format!("peer{at}").into();
            if at == 0 {
                use_embedded_node(config);
            }
        })
    })
    .await;
    members.exchange_addresses();
    write_key(&members.peers[0]);
    members.start_and_wait_for_metrics(&[0, 1]).await;
    let [private, unknown] = &members.peers[..] else {
        unreachable!()
    };

    add(private, "", b"diary").await;
    fs::write(unknown.path("letter"), "letter").unwrap();
    assert_refused(unknown, "add letter", "the cluster is private");

    for upload in ["block/put", "dag/import"] {
        assert_eq!(members.daemons[1].n_requests(upload), 0, "{upload}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn put_takes_hidden_files_only_where_no_stranger_reads_them() {
    let mut private = init_members(1, |_, config| {
        config["ipfs_connector"]["names"] = json!({
            "hosts": { "docs.example.org": "docs" },
            "listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        });
    })
    .await;
    write_key(&private.peers[0]);
    private.start_and_wait_for_metrics(&[0]).await;
    let public = start(1, 0).await;

    let [private, public] = [&private.peers[0], &public.peers[0]];
    for peer in [private, public] {
        fs::create_dir_all(peer.path("project/src/.git")).unwrap();
        fs::write(peer.path("project/src/.git/HEAD"), "main").unwrap();
    }

    run(private, "put -r project home/");
    assert_eq!(run(private, "cat home/project/src/.git/HEAD"), "main");
    assert_refused(private, "put -r project docs/", "served as a site");

    assert_refused(public, "put -r project home/", "--hidden=false");
    assert_eq!(run(public, "pin ls"), "");
    run(public, "put -r --exclude .git project home/");
    run(public, "put -r --hidden=false project home/");
    assert_eq!(run(public, "ls home/project/src"), "");
    run(public, "put -r --hidden project home/");
    assert_eq!(run(public, "cat home/project/src/.git/HEAD"), "main");
}
