//! Opens the data directories that released versions wrote, and checks their content.
//! `fixtures/README.md` lists them.
//!
//! LMDB's files depend on the word size and the byte order, so these tests run only on 64-bit
//! little-endian machines.

use std::path::Path;
use std::process::Command;

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use cluster_compat::testing::wait::within;
use serde_json::{Value, json};
use test_support::{Peer, eventually, with_file};

use crate::apis::publish::run as ctl;
use crate::proxy::cluster::{add, command, pin_of};
use crate::storage::archive::Target;
use crate::storage::backup::{exported, names, run, succeeded};

/// The CID of the pin "greeting", which every directory has.
const GREETING: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// Returns a stopped peer whose directory has the content of an archive.
async fn unpack(name: &str) -> Peer {
    let unused_daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&unused_daemon, |_| {});
    extract(name, &peer);
    peer.configure(&unused_daemon, |config| {
        config["ipfs_connector"]["embedded"]["api_listen_multiaddress"] = json!([]);
        config["ipfs_connector"]["embedded"]["delegated_routers"] = json!([]);
    });
    peer
}

/// Extracts an archive into the directory of a peer.
fn extract(name: &str, peer: &Peer) {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/released/{name}.tar.gz"));
    succeeded(
        Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .arg("-C")
            .arg(peer.path(""))
            .output()
            .unwrap(),
    );
}

fn read(peer: &Peer, file: &str) -> String {
    std::fs::read_to_string(peer.path(file)).unwrap()
}

/// Removes the database and the node's repository, as after the loss of a disk.
fn remove_data(peer: &Peer) {
    for directory in ["lmdb", "ipfs"] {
        std::fs::remove_dir_all(peer.path(directory)).unwrap();
    }
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|cause| panic!("{cause}: {text}"))
}

async fn get(peer: &Peer, target: &str) -> String {
    let reply = peer.rest("GET", target).await;
    assert!(reply.status < 300, "{target}: {}", reply.text());
    reply.text()
}

async fn node(peer: &Peer, line: &str) -> String {
    let reply = command(peer, "node-socket", line, None).await;
    assert_eq!(reply.status, 200, "{line}: {}", reply.text());
    reply.text()
}

/// Checks that the peer lists the pins that the release listed, with every field that the release
/// showed.
async fn assert_same_pins(peer: &Peer) {
    let recorded = read(peer, "pins.json");
    let found = get(peer, "/allocations").await;
    assert_eq!(names(&found), names(&recorded));
    for (recorded, found) in recorded.lines().map(parse).zip(found.lines().map(parse)) {
        for (key, value) in recorded.as_object().unwrap() {
            assert_eq!(&found[key], value, "{key} of {}", recorded["name"]);
        }
    }
}

/// Starts the peer with a command, and waits until it is ready.
async fn start_by(peer: &mut Peer, command: Command) {
    peer.spawn_command(command);
    let is_ready = async || {
        let response = peer
            .client("rest")
            .get("http://peer/health/ready")
            .send()
            .await;
        response.is_ok_and(|response| response.status().is_success())
    };
    eventually("the peer is ready", is_ready)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
}

/// Starts the peer, and checks its pins, their content and a search in the index.
async fn open(peer: &mut Peer) {
    let mut start = peer.command(&["daemon"]);
    // The pins were listed in UTC.
    start.env("TZ", "UTC");
    start_by(peer, start).await;

    assert_same_pins(peer).await;
    assert_eq!(
        node(peer, &format!("cat?arg={GREETING}&offline=true")).await,
        "hello\n"
    );
    assert_eq!(
        names(&get(peer, "/allocations?meta-colour=blue").await),
        ["greeting"]
    );
    assert_eq!(
        names(&get(peer, "/allocations?sort=expires").await),
        ["expiring"]
    );
}

/// Checks that the peer accepts writes on top of the old data, and that they are stored.
async fn write_and_stop(mut peer: Peer) {
    let mut expected = names(&read(&peer, "pins.json"));
    expected.retain(|name| name != "greeting");
    expected.push("z".into());
    add(&peer, "name=z&replication=-1", b"new").await;
    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{GREETING}"))
            .await
            .status,
        200
    );
    assert!(peer.stop().await.success());
    assert_eq!(exported(&peer), expected);
}

/// Checks that the stored events include those of the pins with the given names, in this order.
async fn assert_events(peer: &Peer, pins: &[&str]) {
    let after = parse(&read(peer, "event.json"))["id"]
        .to_string()
        .replace('"', "");
    let request = peer
        .client("rest")
        .get(format!("http://peer/events?type=pinned&after={after}"));
    let mut response = request.send().await.unwrap();
    let mut events = String::new();
    let mut at = 0;
    for name in pins {
        let wanted = format!("\"name\":\"{name}\"");
        let event = async {
            while !events[at..].contains(&wanted) {
                events += &String::from_utf8_lossy(
                    &response.chunk().await.unwrap().expect("an open stream"),
                );
            }
        };
        within(&wanted, event).await;
        at += events[at..].find(&wanted).unwrap();
    }
}

/// Checks that the token "reader" still has its scope, and that the token "revoked" is still
/// refused.
async fn assert_tokens(peer: &Peer) {
    let tokens = parse(&read(peer, "tokens.json"));
    for (name, method, status) in [
        ("reader", "GET", 200),
        ("reader", "DELETE", 403),
        ("revoked", "GET", 401),
    ] {
        let request = peer.client("rest").request(
            method.parse().unwrap(),
            format!("http://peer/pins/{GREETING}"),
        );
        let response = request
            .bearer_auth(tokens[name]["token"].as_str().unwrap())
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), status, "{method} with the token {name}");
    }
}

async fn assert_beta_is_drained(peer: &Peer) {
    let is_drained = async || {
        get(peer, "/peers/drained")
            .await
            .contains("\"peername\":\"beta\"")
    };
    eventually("the drain of the other member is known", is_drained)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn first_database_format_and_node_repository_are_read() {
    let mut peer = unpack("5df4f1c-crdt").await;
    open(&mut peer).await;
    node(&peer, "repo/gc").await;
    assert_eq!(node(&peer, "files/read?arg=/notes/a.txt").await, "in MFS");
    let keys = parse(&node(&peer, "key/list").await);
    let site = keys["Keys"]
        .as_array()
        .unwrap()
        .iter()
        .find(|key| key["Name"] == "site")
        .unwrap();
    let name = site["Id"].as_str().unwrap();
    assert_eq!(
        node(&peer, &format!("cat?arg=/ipns/{name}&offline=true")).await,
        "a site"
    );
    assert!(
        node(&peer, "pin/ls?type=recursive&names=true")
            .await
            .contains("\"Name\":\"own\"")
    );
    assert!(
        node(&peer, "repo/verify")
            .await
            .contains("all blocks validated")
    );
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_repository_of_each_release_is_converted_despite_kills() {
    for release in ["5df4f1c-crdt", "c789ec4-raft", "65613ce1-crdt"] {
        let mut peer = unpack(release).await;
        // The conversion takes a few milliseconds from the moment at which the file is moved aside.
        for delay_ms in [0, 3, 10, 30] {
            peer.spawn(&["daemon"]);
            let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
            while !peer.path("ipfs/blocks/legacy").exists()
                && !peer.path("ipfs/blocks/packs").exists()
            {
                assert!(std::time::Instant::now() < until, "{}", peer.log());
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
            peer.kill();
        }
        peer.start().await;
        eventually("the conversion ends", async || {
            !peer.path("ipfs/blocks/legacy").exists()
        })
        .await
        .unwrap();
        assert_eq!(
            node(&peer, &format!("cat?arg={GREETING}&offline=true")).await,
            "hello\n"
        );
        assert!(
            node(&peer, "pin/ls?type=recursive")
                .await
                .contains(GREETING)
        );
        assert!(
            !node(&peer, "pin/verify?verbose=true")
                .await
                .contains("\"Ok\":false")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_ahead_log_index_and_events_of_a_killed_peer_are_read() {
    let without_log = unpack("c789ec4-crdt-killed").await;
    std::fs::remove_file(without_log.path("lmdb/wal")).unwrap();
    assert!(
        !exported(&without_log).contains(&"burst-29".into()),
        "the last pin must be in the log only"
    );

    let mut peer = unpack("c789ec4-crdt-killed").await;
    open(&mut peer).await;
    let last = get(
        &peer,
        "/allocations?name=burst-&match=prefix&sort=-name&limit=2",
    )
    .await;
    assert_eq!(names(&last), ["burst-28", "burst-29"]);
    assert_events(&peer, &["greeting", "removed"]).await;
    assert_beta_is_drained(&peer).await;
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_directory_without_a_cluster_id_is_read() {
    let mut peer = unpack("c789ec4-raft").await;
    open(&mut peer).await;
    assert_events(&peer, &["greeting", "removed"]).await;
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_directives_and_owners_are_read() {
    let mut peer = unpack("65613ce1-crdt").await;
    open(&mut peer).await;
    assert_tokens(&peer).await;
    assert_beta_is_drained(&peer).await;
    assert!(get(&peer, "/peers/maintenance").await.contains(&peer.id()));

    // An upper cluster and the users both own this pin, so it stays when the upper cluster releases
    // it.
    let shared = parse(&get(&peer, "/allocations?name=shared").await)["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    let upper = format!("pinned-for:cluster/{}", peer.id());
    assert_eq!(pin_of(&peer, &shared).await["metadata"][&upper], "true");
    let release = peer
        .client("proxy")
        .post(format!("http://peer/api/v0/pin/rm?arg={shared}"));
    assert_eq!(
        release
            .header("X-From-Cluster", "true")
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
    let pin = pin_of(&peer, &shared).await;
    assert_eq!(
        (&pin["name"], &pin["metadata"][&upper]),
        (&json!("shared"), &Value::Null)
    );
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_keeps_its_cluster_id_and_tokens() {
    let mut peer = unpack("65613ce1-raft").await;
    let cluster = parse(&read(&peer, "raft-member.json"))["cluster"]
        .as_str()
        .unwrap()
        .to_owned();
    open(&mut peer).await;
    assert_tokens(&peer).await;
    let has_id = async || {
        peer.logged("this peer belongs to")
            .iter()
            .any(|line| line.contains(&cluster))
    };
    eventually("the peer logs its cluster", has_id)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_with_checksums_and_the_term_history_are_read() {
    for release in ["309d647e-crdt", "309d647e-raft"] {
        let mut peer = unpack(release).await;
        open(&mut peer).await;
        assert_tokens(&peer).await;
        write_and_stop(peer).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_outlast_a_lost_database() {
    let mut peer = unpack("309d647e-crdt").await;
    std::fs::remove_dir_all(peer.path("lmdb")).unwrap();
    peer.start().await;

    let backup = peer.rest("GET", "/backup").await.text();
    assert!(backup.contains("database"), "{backup}");

    // The peer rewrites this file with the next revocation.
    let tokens = parse(&read(&peer, "tokens.json"));
    let revoked = tokens["revoked"]["id"].as_str().unwrap();
    peer.rest("POST", "/tokens?name=new&scope=read").await;
    assert_eq!(peer.rest("DELETE", "/tokens/new").await.status, 200);
    assert!(read(&peer, "revoked-tokens.json").contains(revoked));
}

#[tokio::test(flavor = "multi_thread")]
async fn links_and_a_followed_name_continue() {
    // A link now gets a claim on the version that it shares, so that pin differs.
    let mut peer = unpack("4c24e76d-crdt").await;
    peer.start().await;
    let pins = get(&peer, "/allocations").await;
    assert_eq!(names(&pins), names(&read(&peer, "pins.json")));
    assert_tokens(&peer).await;

    let links = parse(&read(&peer, "links.json"));
    let path_of = |name: &str| {
        links[name]["link"]
            .as_str()
            .unwrap()
            .replace("http://peer", "")
    };
    assert_eq!(get(&peer, &path_of("pin")).await, "hello\n");
    assert_eq!(get(&peer, &path_of("version")).await, "mirrored");
    assert!(peer.rest("GET", &path_of("ended")).await.status >= 400);

    // The peer follows its node's own key, and checks that at each start.
    let publish = format!("name/publish?arg={GREETING}&allow-offline=true&offline=true");
    node(&peer, &publish).await;
    assert!(peer.stop().await.success());
    peer.start().await;

    let has_followed = async || get(&peer, "/names/mirror").await.contains(GREETING);
    eventually("the mirror gets a second version", has_followed)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
    assert_eq!(get(&peer, &path_of("version")).await, "mirrored");
}

/// Starts the peer with its clock a minute after the recording, because a folder's history ends
/// after 30 days. The clock must outlive the peer.
#[cfg(target_os = "linux")]
async fn start_after_the_recording(peer: &mut Peer) -> crate::chaos::clock::Clock {
    use cluster_compat::go::time::Time;

    let pin = parse(read(peer, "pins.json").lines().next().unwrap());
    let recorded_at: Time = serde_json::from_value(pin["timestamp"].clone()).unwrap();
    let clock = crate::chaos::clock::Clock::new(&peer.path("")).await;
    clock.set_error(recorded_at.unix() + 60 - Time::now().unix());

    let mut start = peer.command(&["daemon"]).into();
    clock.attach(&mut start);
    start_by(peer, start.into_std()).await;
    clock
}

fn assert_current_papers(peer: &Peer) {
    assert_eq!(ctl(peer, "cat papers/2025/tax.txt"), "my tax return");
    assert_eq!(ctl(peer, "cat papers/log.txt"), "entry 29");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn folders_with_their_packs_links_and_quotas_are_read() {
    for release in ["6d8d380e-crdt", "6d8d380e-raft"] {
        let mut peer = unpack(release).await;
        let _clock = start_after_the_recording(&mut peer).await;
        assert_eq!(ctl(&peer, "cat greeting"), "hello");

        ctl(&peer, "pin restore drafts");
        assert_eq!(ctl(&peer, "cat drafts/plan.txt"), "in a removed folder");
        node(&peer, "repo/gc").await;
        assert_current_papers(&peer);

        // Only a pack has this file.
        assert_eq!(ctl(&peer, "versions papers/log.txt").lines().count(), 30);
        ctl(&peer, "cp --at 2 papers/gone.txt papers/");
        assert_eq!(ctl(&peer, "cat papers/gone.txt"), "removed long ago");

        let links = parse(&read(&peer, "links.json"));
        let path_of = |name: &str| links[name].as_str().unwrap().replace("http://peer", "");
        assert_eq!(get(&peer, &path_of("file")).await, "my tax return");
        let new_file = format!("{}/gone.txt", path_of("latest").trim_end_matches('/'));
        assert_eq!(get(&peer, &new_file).await, "removed long ago");

        // The guest has used 600 kB of her 1 MB.
        let tokens = parse(&read(&peer, "tokens.json"));
        let token = tokens["guest"]["token"].as_str().unwrap();
        let upload = peer
            .client("rest")
            .post("http://peer/add?stream-channels=false");
        let upload = with_file(upload.bearer_auth(token), &[1; 600_000]);
        let refusal = upload.send().await.unwrap().text().await.unwrap();
        assert!(refusal.contains("quota"), "{release}: {refusal}");
        assert!(peer.stop().await.success());
    }
}

/// Returns the ID of the only item of the trash that has a kind and a path.
#[cfg(target_os = "linux")]
async fn trash_id(peer: &Peer, kind: &str, path: &str) -> String {
    let listed = peer.rest("GET", "/trash").await;
    let mut items = listed.documents();
    items.retain(|item| item["kind"] == kind && item["path"] == path);

    assert_eq!(items.len(), 1, "{path}: {}", listed.text());
    items[0]["id"].as_str().unwrap().to_owned()
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn folders_removals_and_links_join_the_tree_and_the_trash() {
    for release in ["6d8d380e-crdt", "6d8d380e-raft"] {
        let mut peer = unpack(release).await;
        let _clock = start_after_the_recording(&mut peer).await;
        let top = peer.rest("GET", "/tree").await.documents();
        assert!(top.iter().any(|item| item["path"] == "papers"), "{top:?}");
        assert!(top.iter().all(|item| item["path"] != "drafts"), "{top:?}");

        for (kind, path) in [("folder", "drafts"), ("file", "papers/gone.txt")] {
            let id = trash_id(&peer, kind, path).await;
            ctl(&peer, &format!("trash restore {id}"));
        }
        assert_eq!(ctl(&peer, "cat drafts/plan.txt"), "in a removed folder");
        assert_eq!(ctl(&peer, "cat papers/gone.txt"), "removed long ago");

        ctl(&peer, "mv papers Unterlagen");
        ctl(&peer, "mv Unterlagen/log.txt Unterlagen/diary.txt");
        let versions = ctl(&peer, "versions Unterlagen/diary.txt");
        assert_eq!(versions.lines().count(), 30, "{versions}");

        let links = parse(&read(&peer, "links.json"));
        let link = links["file"].as_str().unwrap().replace("http://peer", "");
        ctl(&peer, "mv Unterlagen/2025/tax.txt Unterlagen/");
        assert_eq!(get(&peer, &link).await, "my tax return");
        ctl(&peer, "rm Unterlagen/tax.txt");
        assert_eq!(peer.rest("GET", &link).await.status, 404);
        assert!(peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_with_a_folder_is_restored() {
    let mut peer = unpack("6d8d380e-crdt").await;
    let target = Target::at(&peer.path("offsite"));
    remove_data(&peer);
    peer.start().await;

    assert_eq!(target.summary(&peer, "restore")["failed_pins"], 0);
    assert_current_papers(&peer);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_list_outlasts_a_lost_database() {
    let mut peer = unpack("4c24e76d-crdt").await;
    std::fs::remove_dir_all(peer.path("lmdb")).unwrap();
    peer.start().await;

    let is_missed = async || get(&peer, "/peers/missing").await.contains("beta");
    eventually("the other member is offline", is_missed)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_file_is_imported() {
    let mut peer = unpack("65613ce1-crdt").await;
    std::fs::remove_dir_all(peer.path("lmdb")).unwrap();
    run(
        &peer,
        &[
            "state",
            "import",
            "--force",
            peer.path("pins.backup").to_str().unwrap(),
        ],
    );
    open(&mut peer).await;
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_is_restored_continued_and_pruned() {
    for is_lost in [false, true] {
        let mut peer = unpack("f7b2827a-archive").await;
        let target = Target::at(&peer.path("offsite"));
        if is_lost {
            remove_data(&peer);
        }
        peer.start().await;
        if is_lost {
            // This release did not record whether its cluster was private.
            let restored = target.summary(&peer, "restore --allow-public");
            assert_eq!(restored["restored_pins"], 3);
        }
        assert_eq!(get(&peer, &format!("/content/{GREETING}")).await, "hello\n");
        assert_eq!(
            peer.rest("DELETE", &format!("/pins/{GREETING}"))
                .await
                .status,
            200
        );
        let run = target.summary(&peer, "create");
        let pruned = target.summary(&peer, "prune --keep-last 1");
        assert_eq!(
            (&run["line"], &pruned["kept_runs"]),
            (&json!("original"), &json!([run["id"]]))
        );
        assert_eq!(target.summary(&peer, "verify")["damaged_files"], 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_match_the_checksums_in_their_index() {
    let mut peer = unpack("46f55961-crdt").await;
    open(&mut peer).await;

    // A block that fails its checksum counts as missing.
    let blocks = node(&peer, "refs/local").await;
    assert!(blocks.lines().count() >= 4, "{blocks}");
    for block in blocks.lines().map(parse) {
        let cid = block["Ref"].as_str().unwrap();
        node(&peer, &format!("block/get?arg={cid}&offline=true")).await;
    }

    let verified = node(&peer, "repo/verify").await;
    assert!(verified.contains("all blocks validated"), "{verified}");
    write_and_stop(peer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn own_token_still_sees_only_its_pin() {
    for release in ["46f55961-crdt", "46f55961-raft"] {
        let mut peer = unpack(release).await;
        open(&mut peer).await;

        let tokens = parse(&read(&peer, "tokens.json"));
        let token = tokens["guest"]["token"].as_str().unwrap();
        let request = peer.client("rest").get("http://peer/allocations");
        let response = request.bearer_auth(token).send().await.unwrap();
        let listed = response.text().await.unwrap();
        assert_eq!(names(&listed), ["mine"], "{release}");

        // The stored claim does not say that it is a guest's.
        let cid = parse(listed.trim())["cid"].as_str().unwrap().to_owned();
        let removal = peer
            .rest("DELETE", &format!("/pins/{cid}?spare-guests=true"))
            .await;
        assert!(
            removal.text().contains("stays pinned"),
            "{}",
            removal.text()
        );

        write_and_stop(peer).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_continues_its_archive_line_and_prune_keeps_the_other() {
    let mut peer = unpack("46f55961-crdt").await;
    let target = Target::at(&peer.path("offsite"));
    let recorded = parse(&read(&peer, "runs.json"));
    open(&mut peer).await;

    let state = parse(&get(&peer, "/archive").await);
    assert_eq!(state["runs"], json!([recorded["own"]["id"]]));
    assert!(state["archived_at"].is_string(), "{state}");

    // Without this pin, only the peer's record of its last run links it to the line.
    let removal = peer.rest("DELETE", &format!("/pins/{GREETING}")).await;
    assert_eq!(removal.status, 200);
    let run = target.summary(&peer, "create");
    assert_eq!(run["line"], recorded["own"]["line"]);

    let pruned = target.summary(&peer, "prune --keep-last 1");
    let kept = json!([recorded["other"]["id"], run["id"]]);
    assert_eq!(pruned["kept_runs"], kept);
    assert_eq!(target.summary(&peer, "verify")["damaged_files"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_line_of_an_archive_is_restored() {
    let mut peer = unpack("46f55961-crdt").await;
    let target = Target::at(&peer.path("offsite"));
    let recorded = parse(&read(&peer, "runs.json"));
    remove_data(&peer);
    peer.start().await;

    for (line, n_pins) in [("own", 4), ("other", 1)] {
        let run = recorded[line]["id"].as_str().unwrap();
        let restored = target.summary(&peer, &format!("restore --run {run}"));
        assert_eq!(restored["restored_pins"], n_pins, "{line}");
    }
    assert_eq!(get(&peer, &format!("/content/{GREETING}")).await, "hello\n");
}

/// Starts a daemon that lists `pins` as the IPFS proxy of a Go cluster does.
async fn go_cluster_with(pins: &[&str]) -> FakeKubo {
    let rule = |query: &str, status: &str, body: &str| {
        let response = format!(
            "HTTP/1.1 {status}\r\nServer: ipfs-cluster/ipfsproxy/1.1.6\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let pattern = format!("pin/ls.*{query}");
        Rule::new(&pattern, vec![Part::Bytes(response.into_bytes())])
    };

    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut rules = Vec::new();
    let mut listing = String::new();
    for cid in pins {
        let line = format!("{}\n", json!({"Cid": cid, "Type": "recursive"}));
        rules.push(rule(&format!("arg={cid}"), "200 OK", &line));
        listing += &line;
        daemon.set_pinned(cid, "recursive");
    }

    let absent = json!({"Message": "not pinned", "Code": 0, "Type": "error"}).to_string();
    rules.push(rule("arg=", "500 Internal Server Error", &absent));
    rules.push(rule("type=direct", "200 OK", ""));
    rules.push(rule("stream=true", "200 OK", &listing));
    daemon.set_rules(rules);
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn upper_peer_knows_its_marker_and_its_pins_in_a_go_cluster() {
    let mut peer = Peer::init(&FakeKubo::start_distinct().await.unwrap(), |_| {});
    extract("46f55961-upper", &peer);
    let recorded = parse(&read(&peer, "lower.json"));
    let [own, foreign, marker] =
        ["own", "foreign", "marker"].map(|key| recorded[key].as_str().unwrap());
    let lower = go_cluster_with(&[own, foreign, marker]).await;
    peer.configure(&lower, |_| {});
    peer.start().await;

    // Peers of other releases look for the same marker, so this one must not pin a different one.
    let is_confirmed = async || {
        let target = format!("/replicas?cids={own}&verify=true");
        parse(&peer.rest("GET", &target).await.text())[0]["confirmed"] == 1
    };
    eventually("the replica is confirmed", is_confirmed)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
    assert!(lower.n_requests(marker) > 0);
    assert_eq!(lower.saw("pin/add"), Vec::<String>::new());

    for cid in [foreign, own] {
        let removal = peer.rest("DELETE", &format!("/pins/{cid}")).await;
        assert_eq!(removal.status, 200, "{}", removal.text());
    }
    eventually("the peer removes its pin", async || !lower.is_pinned(own))
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
    assert!(peer.stop().await.success());
    assert!(lower.is_pinned(foreign));
}
