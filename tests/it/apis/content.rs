//! Tests `/content` and ctl's `ls`, `cat` and `get` on clusters of embedded nodes.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cluster_compat::types::{Cid, parse_cid};
use ipld::pb::{Node, PbLink};
use serde_json::{Value, json};
use test_support::{Members, eventually, free_port};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, UnixStream};

use crate::deployment::proxy_servers::{Proxy, is_installed, succeeded};
use crate::node::cluster::{add, call_node, content, start_with, statuses};

/// Runs ctl in `dir` against the first member.
pub(crate) fn ctl(members: &Members, dir: &Path, args: &[&str]) -> Output {
    ctl_at(
        &format!("/unix{}", members.peers[0].path("rest").display()),
        dir,
        args,
    )
}

pub(crate) fn ctl_at(host: &str, dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    command
        .args(["--host", host])
        .args(args)
        .env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN");
    command
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

#[track_caller]
pub(crate) fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
pub(crate) fn assert_refused(output: &Output, reason: &str) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && text.contains(reason),
        "{output:?}"
    );
}

pub(crate) fn names_in(dir: &Path) -> Vec<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| {
        entry.unwrap().file_name().to_string_lossy().into_owned()
    };
    let mut names: Vec<String> = fs::read_dir(dir).unwrap().map(name).collect();
    names.sort();
    names
}

async fn fetch(members: &Members, target: &str, headers: &[(&str, &str)]) -> reqwest::Response {
    let request = members.peers[0]
        .client("rest")
        .get(format!("http://peer/content/{target}"));
    headers
        .iter()
        .fold(request, |request, (name, value)| {
            request.header(*name, *value)
        })
        .send()
        .await
        .unwrap()
}

/// Stores a block on the second member's node, without pinning it.
pub(crate) async fn put(members: &Members, codec: &str, block: &[u8]) -> Cid {
    let request = members.peers[1]
        .client("node-socket")
        .post(format!("http://node/api/v0/block/put?cid-codec={codec}"));
    let reply = test_support::with_file(request, block)
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    parse_cid(
        serde_json::from_str::<Value>(&reply).unwrap()["Key"]
            .as_str()
            .unwrap(),
    )
    .unwrap()
}

pub(crate) async fn put_directory(members: &Members, entries: &[(&str, Cid)]) -> Cid {
    let link = |(name, cid): &(&str, Cid)| {
        PbLink::decode(&ipld::pb::RawLink {
            hash: &cid.to_bytes(),
            name: Some(name.as_bytes()),
            tsize: None,
        })
        .unwrap()
    };
    put(
        members,
        "dag-pb",
        &Node {
            links: entries.iter().map(link).collect(),
            data: Some(vec![8, 1]),
        }
        .encode(),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_holder_gets_a_file_back_through_nginx_while_a_holder_is_down() {
    if !is_installed("nginx") {
        return;
    }
    let mut members = start_with(|_, _| ()).await;
    let port = free_port();
    let created = members.peers[0]
        .rest("POST", "/tokens?name=user&scope=add")
        .await
        .documents()
        .remove(0);
    assert!(members.peers[0].stop().await.success());
    members.peers[0].reconfigure(|config| {
        config["api"]["restapi"]["require_token"] = json!(true);
        let socket = format!("/unix{}", members.peers[0].path("rest").display());
        config["api"]["restapi"]["http_listen_multiaddress"] =
            json!([socket, format!("/ip4/127.0.0.1/tcp/{port}")]);
    });
    members.peers[0].start().await;
    let proxy = Proxy::start("nginx", [port; 5]).await;
    let user = |args: &[&str]| {
        proxy.ctl(&[&["--token", created["token"].as_str().unwrap()], args].concat())
    };
    let holders = [members.peers[1].id(), members.peers[2].id()];
    for metric in ["ping", "freespace", "tag:group"] {
        let is_known = async || {
            holders
                .iter()
                .all(|id| user(&["health", "metrics", metric]).1.contains(id))
        };
        eventually("the holders are known", is_known).await.unwrap();
    }

    let dir = proxy.dir.path();
    let bytes = content(3 << 20);
    fs::create_dir_all(dir.join("papers/2025")).unwrap();
    fs::write(dir.join("papers/2025/tax return.pdf"), &bytes).unwrap();
    let allocations = holders.join(",");
    let flags = [
        "--rmin",
        "2",
        "--rmax",
        "2",
        "--allocations",
        &allocations,
        "--wait",
    ];
    succeeded(user(&[&["add", "-r"], &flags[..], &["papers"]].concat()));
    members.peers[1].kill();

    assert!(
        succeeded(user(&["ls", "-r", "papers"]))
            .contains("| file | 3.0 MiB | 2025/tax return.pdf\n")
    );
    succeeded(user(&["get", "papers/2025/tax return.pdf"]));
    assert!(fs::read(dir.join("tax return.pdf")).unwrap() == bytes);
    assert!(
        !proxy.ctl(&["cat", "papers/2025/tax return.pdf"]).0,
        "a token is required"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn any_peer_serves_ranges_archives_and_shards_without_fetching() {
    let deny = tempfile::NamedTempFile::new().unwrap();
    let denied = Cid::new_v1(
        ipld::RAW,
        ipld::hash::digest(ipld::names::SHA2_256, 32, b"denied").unwrap(),
    );
    fs::write(deny.path(), format!("/ipfs/{denied}\n")).unwrap();
    let members = start_with(|_, config| {
        config["ipfs_connector"]["network"]["denylists"] = json!([deny.path()]);
    })
    .await;
    let bytes = content(2 << 20);
    let on_second = format!(
        "replication-min=1&replication-max=1&user-allocations={}",
        members.peers[1].id()
    );
    let file = add(&members.peers[0], &on_second, &bytes).await;

    let response = fetch(
        &members,
        &format!("{file}?filename=a%22.svg"),
        &[("range", "bytes=262000-263000")],
    )
    .await;
    for (name, value) in [
        ("content-range", "bytes 262000-263000/2097152"),
        ("content-type", "application/octet-stream"),
        (
            "content-disposition",
            "attachment; filename=\"a_.svg\"; filename*=UTF-8''a%22%2Esvg",
        ),
        ("content-security-policy", "sandbox; default-src 'none'"),
        ("x-content-type-options", "nosniff"),
    ] {
        assert_eq!(response.headers()[name], value);
    }
    assert!(
        response.status() == 206 && response.bytes().await.unwrap() == bytes[262_000..=263_000]
    );
    assert_eq!(
        fetch(&members, &file, &[("range", "bytes=3000000-")])
            .await
            .status(),
        416
    );
    let head = members.peers[0]
        .client("rest")
        .head(format!("http://peer/content/{file}"))
        .send()
        .await
        .unwrap();
    assert_eq!(head.headers()["content-length"], "2097152");
    let car = fetch(&members, &format!("{file}?format=car"), &[])
        .await
        .bytes()
        .await
        .unwrap();
    assert!(
        car == call_node(&members, 1, &format!("dag/export?arg={file}"))
            .await
            .1
    );
    let tar = fetch(&members, &format!("{file}?format=tar&filename=f"), &[])
        .await
        .bytes()
        .await
        .unwrap();
    assert!(tar.starts_with(b"f\0") && tar[512..tar.len() - 1024] == bytes);
    assert_eq!(
        call_node(&members, 0, &format!("block/stat?arg={file}&offline=true"))
            .await
            .0,
        500
    );

    let query = "shard=true&shard-size=600000&replication-min=1&replication-max=1&raw-leaves=true";
    let upload = members.peers[0]
        .client("rest")
        .post(format!("http://peer/add?{query}"));
    let added = test_support::with_file(upload, &bytes)
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    let mut outputs = added
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let sharded = outputs.find(|output| output["name"] == "f").unwrap()["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    assert!(fetch(&members, &sharded, &[]).await.bytes().await.unwrap() == bytes);

    // A direct pin keeps only its root, and a response that lacks a block must not look complete.
    let present = put(&members, "raw", &bytes[..100_000]).await;
    let absent = test_support::cid(1);
    let partial = put_directory(&members, &[("a\n", present), ("b", absent)]).await;
    assert_eq!(
        members.peers[0]
            .rest("POST", &format!("/pins/{partial}?mode=direct"))
            .await
            .status,
        200
    );
    let is_pinned = async || statuses(&members, &partial.to_string()).await == ["pinned"; 3];
    eventually("the root is pinned", is_pinned).await.unwrap();
    assert!(
        fetch(&members, &format!("{partial}?format=car"), &[])
            .await
            .bytes()
            .await
            .unwrap()
            .len()
            < 300
    );
    assert_eq!(
        fetch(&members, &format!("{partial}/a%0A"), &[])
            .await
            .bytes()
            .await
            .unwrap()
            .len(),
        100_000
    );
    let tar = members.peers[0]
        .client("rest")
        .get(format!("http://peer/content/{partial}?format=tar"));
    assert!(async { tar.send().await?.bytes().await }.await.is_err());

    put(&members, "raw", b"denied").await;
    let created = members.peers[0]
        .rest("POST", "/tokens?name=reader&scope=read")
        .await
        .documents()
        .remove(0);
    let reader = format!("Bearer {}", created["token"].as_str().unwrap());
    for (target, status) in [
        (format!("{partial}/b"), 404),
        (format!("{partial}/c"), 404),
        (format!("{partial}"), 400),
        (format!("{file}?format=ls"), 400),
        (format!("{file}?format=rar"), 400),
        (format!("{file}?format=car&blocks={absent}"), 404),
        (format!("{denied}"), 410),
        (format!("{denied}?format=car"), 410),
    ] {
        assert_eq!(
            fetch(&members, &target, &[("authorization", &reader)])
                .await
                .status(),
            status,
            "{target}"
        );
    }
    assert_eq!(
        fetch(&members, &format!("{denied}?format=car"), &[])
            .await
            .status(),
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn get_writes_only_complete_content_below_its_target() {
    let members = start_with(|_, _| ()).await;
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let bytes = content(2 << 20);
    let out = dir.join("out");
    fs::create_dir_all(dir.join("site/empty")).unwrap();
    fs::create_dir(&out).unwrap();
    fs::write(dir.join("site/big"), &bytes).unwrap();
    fs::write(dir.join("site/a b%?#\n"), "").unwrap();
    std::os::unix::fs::symlink("../..", dir.join("site/up")).unwrap();
    let root = stdout(ctl(
        &members,
        dir,
        &["add", "-r", "-Q", "--name", "web/v1", "site"],
    ))
    .trim()
    .to_owned();
    for source in [
        "site",
        "web/v1",
        &root,
        &format!("/ipfs/{root}"),
        &format!("ipfs://{root}"),
    ] {
        assert!(
            ctl(&members, dir, &["cat", &format!("{source}/big")]).stdout == bytes,
            "{source}"
        );
    }
    stdout(ctl(&members, dir, &["shell", "-c", "cat site/big > copy"]));
    assert!(fs::read(dir.join("copy")).unwrap() == bytes);
    let missing = ctl(&members, dir, &["cat", "site/nothing"]);
    assert!(
        missing.stdout.is_empty() && missing.status.code() == Some(2),
        "{missing:?}"
    );

    // This relay breaks every connection after 700 kB.
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = members.peers[0].path("rest");
    let host = relay.local_addr().unwrap().to_string();
    let tasks = base::task::Tasks::new();
    let connections = tasks.clone();
    tasks.spawn_until_stopped("relay", async move {
        while let Ok((client, _)) = relay.accept().await {
            let (from_peer, mut to_peer) = UnixStream::connect(&socket).await.unwrap().into_split();
            connections.spawn_until_stopped("connection", async move {
                let (mut from_client, mut to_client) = client.into_split();
                let mut from_peer = from_peer.take(700_000);
                tokio::select! {
                    _ = tokio::io::copy(&mut from_client, &mut to_peer) => {}
                    _ = tokio::io::copy(&mut from_peer, &mut to_client) => {}
                }
            });
        }
    });
    assert_eq!(
        stdout(ctl_at(&host, dir, &["get", "site", "out"])),
        "Saved 2 files (2.0 MiB) to out/site\n"
    );
    tasks.stop();
    assert_eq!(
        names_in(&out.join("site")),
        ["a b%?#\n", "big", "empty", "up"]
    );
    assert!(fs::read(out.join("site/big")).unwrap() == bytes);
    assert_eq!(
        fs::read_link(out.join("site/up"))
            .unwrap()
            .as_os_str()
            .as_bytes(),
        b"../.."
    );
    assert_refused(
        &ctl(&members, dir, &["get", "--force", "site", "out"]),
        "exists",
    );

    // Leftovers without a journal are not trusted. A link at the target is not followed.
    let big = stdout(ctl(&members, dir, &["ls", "site/big"]))
        .split(' ')
        .next()
        .unwrap()
        .to_owned();
    fs::create_dir(out.join(format!(".ipfs-get-{big}"))).unwrap();
    fs::write(out.join(format!(".ipfs-get-{big}/content")), "kept?").unwrap();
    std::os::unix::fs::symlink("../outside", out.join("big")).unwrap();
    assert_refused(&ctl(&members, &out, &["get", "site/big"]), "exists");
    stdout(ctl(&members, &out, &["get", "--force", "site/big"]));
    assert!(fs::read(out.join("big")).unwrap() == bytes);

    // Links in a staging directory, which another download may have brought, are not followed.
    let staging = out.join(format!(".ipfs-get-{root}"));
    for name in ["journal", "lock"] {
        fs::create_dir(&staging).unwrap();
        std::os::unix::fs::symlink("../../outside", staging.join(name)).unwrap();
        assert_refused(
            &ctl(&members, &out, &["get", "site", "again"]),
            "not part of this download",
        );
        fs::remove_dir_all(&staging).unwrap();
    }
    fs::create_dir(&staging).unwrap();
    std::os::unix::fs::symlink("../..", staging.join("content")).unwrap();
    stdout(ctl(&members, &out, &["get", "site", "again"]));
    fs::remove_dir_all(out.join("again")).unwrap();

    let file = put(&members, "raw", b"evil").await;
    let link = put(&members, "dag-pb", b"\x0a\x06\x08\x04\x12\x02..").await;
    let inner = put_directory(&members, &[("outside", file)]).await;
    for (entries, reason) in [
        (&[("../outside", file)][..], "not safe"),
        (&[("..", inner)], "not safe"),
        (&[("a", link), ("a", inner)], "occurs twice"),
        (
            &[("a", link), ("b", test_support::cid(1))],
            "no online peer",
        ),
    ] {
        let hostile = put_directory(&members, entries).await.to_string();
        assert_refused(&ctl(&members, &out, &["get", &hostile]), reason);
    }
    assert_eq!(names_in(&out), ["big", "site"]);
    assert_eq!(names_in(dir), ["copy", "out", "site"]);

    // The name of one pin wins over the file name of another.
    let other = stdout(ctl(&members, dir, &["add", "-Q", "--name", "site", "copy"]))
        .trim()
        .to_owned();
    assert!(stdout(ctl(&members, dir, &["pin", "ls", "site"])).starts_with(&other));
    stdout(ctl(&members, dir, &["pin", "rm", "--no-status", "web/v1"]));
    assert_eq!(
        members.peers[0]
            .pins()
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        [other.as_str()]
    );

    // A removed pin keeps its names, but only `--long` adds the file name to the output.
    assert!(stdout(ctl(&members, dir, &["pin", "removed"])).contains(" | web/v1 | "));
    assert!(!stdout(ctl(&members, dir, &["--enc", "json", "pin", "removed"])).contains("\"file\""));
    assert!(
        stdout(ctl(&members, dir, &["pin", "removed", "--long"])).contains(" | web/v1, site | ")
    );
    stdout(ctl(&members, dir, &["pin", "rm", "--no-status", &other]));
    assert_refused(
        &ctl(&members, dir, &["pin", "restore", "sit"]),
        "neither a CID nor the name",
    );
    assert!(stdout(ctl(&members, dir, &["pin", "restore", "site"])).starts_with(&other));
    assert_eq!(
        members.peers[0]
            .pins()
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        [other]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn file_is_not_lost_silently_because_another_has_the_same_content() {
    let members = start_with(|_, _| ()).await;
    let dir = tempfile::tempdir().unwrap();
    let ctl = |args: &[&str]| ctl(&members, dir.path(), args);
    fs::create_dir(dir.path().join("folder")).unwrap();
    for name in ["keep.txt", "copy.txt", "folder/a"] {
        fs::write(dir.path().join(name), "same").unwrap();
    }
    let cid = stdout(ctl(&["add", "-Q", "keep.txt"]));
    let added = ctl(&["add", "-Q", "--expire-in", "1h", "copy.txt"]);
    assert_eq!(stdout(added), cid);
    for (pin_name, name) in [("", "copy.txt"), ("scratch", "scratch")] {
        stdout(ctl(&["pin", "edit", "--name", pin_name, cid.trim()]));
        assert_refused(
            &ctl(&["pin", "edit", "--expire-in", "1h", name]),
            "share one pin",
        );
        stdout(ctl(&["pin", "rm", name]));
        assert_eq!(stdout(ctl(&["cat", "keep.txt"])), "same");
        assert_refused(&ctl(&["rm", name]), "no pin has the name");
        stdout(ctl(&["add", "-Q", "copy.txt"]));
    }

    let added = ctl(&["add", "-r", "-Q", "--expire-in", "1h", "folder/"]);
    assert!(
        added.status.success() && added.stderr.is_empty(),
        "{added:?}"
    );
    let removed = ctl(&["pin", "rm", "--no-status", "folder/", cid.trim()]);
    assert!(
        String::from_utf8_lossy(&removed.stderr).contains("only its first argument"),
        "{removed:?}"
    );
    assert_eq!(
        members.peers[0]
            .pins()
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        [cid.trim()]
    );
    stdout(ctl(&["shell", "-c", "pin restore folder/"]));
    assert_eq!(members.peers[0].pins().await.len(), 2);
}
