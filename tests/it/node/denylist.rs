//! Tests that the embedded node's gateway and Bitswap withhold what `network.denylists` names, and
//! nothing else.

use cluster_compat::config::Embedded;
use cluster_compat::types::{Cid, Multiaddr};
use node::{Node, NodeArgs, NodeOptions};
use test_support::eventually;
use test_support::kubo::Rpc;

use crate::drivers::local_node::{LocalNode, within};

/// Starts a node whose denylists are the files in `lists`.
async fn start_in(dir: tempfile::TempDir, links: &[(&str, String)]) -> Result<LocalNode, String> {
    let loopback = || vec!["/ip4/127.0.0.1/tcp/0".parse::<Multiaddr>().unwrap()];
    let config = Embedded {
        swarm_listen_multiaddress: loopback(),
        api_listen_multiaddress: loopback(),
        gateway_listen_multiaddress: loopback(),
        bootstrap: Vec::new(),
        delegated_routers: Vec::new(),
        mdns: false,
        dnslinks: links
            .iter()
            .map(|(domain, path)| ((*domain).to_owned(), path.clone()))
            .collect(),
        ..Embedded::default()
    };
    let mut options = NodeOptions::default();
    options.network.denylists = vec!["lists".to_owned()];
    let args = NodeArgs {
        config,
        folder: dir.path().to_owned(),
        keypair: None,
        is_alone: true,
    };
    let node = Node::start(args, options)
        .await
        .map_err(|cause| cause.to_string())?;
    Ok(LocalNode {
        rpc: Rpc::new(&node.apis()[0]),
        node,
        dir,
    })
}

fn write_list(dir: &tempfile::TempDir, name: &str, rules: &str) {
    std::fs::create_dir_all(dir.path().join("lists")).unwrap();
    std::fs::write(dir.path().join("lists").join(name), rules).unwrap();
}

/// Restarts a node with a list.
async fn restart(node: LocalNode, rules: &str, links: &[(&str, String)]) -> LocalNode {
    let dir = node.stop().await;
    write_list(&dir, "a.deny", rules);
    start_in(dir, links).await.unwrap()
}

async fn isolated() -> LocalNode {
    LocalNode::start_with(|config| config.delegated_routers.clear()).await
}

async fn cid_at(node: &LocalNode, path: &str) -> Cid {
    let resolved = node.rpc.call("block/stat", &[("arg", path)]).await;
    resolved["Key"].as_str().unwrap().parse().unwrap()
}

async fn status(node: &LocalNode, path: &str, headers: &[(&str, &str)]) -> u16 {
    node.get(path, headers).await.status().as_u16()
}

/// Asserts the status of a request, and that `If-None-Match` and `only-if-cached` do not hide a
/// denial.
async fn assert_status(node: &LocalNode, host: &str, path: &str, expected: u16) {
    let host = ("host", host);
    assert_eq!(
        status(node, path, &[host]).await,
        expected,
        "{host:?} {path}"
    );
    for header in [("if-none-match", "*"), ("cache-control", "only-if-cached")] {
        let is_gone = status(node, path, &[host, header]).await == 410;
        assert_eq!(is_gone, expected == 410, "{host:?} {path} {header:?}");
    }
}

#[tokio::test]
async fn denied_block_is_gone_by_every_route() {
    let node = isolated().await;
    let files: [(&str, &[u8]); 4] = [
        ("good.txt", b"good"),
        ("bad.txt", b"bad"),
        ("site/index.html", b"bad"),
        (
            "_redirects",
            b"/old /bad.txt 200\n/lost /bad.txt 404\n/fine /good.txt 200\n",
        ),
    ];
    let root = cid_at(&node, &node.add_directory(&files).await).await;
    let bad = cid_at(&node, &format!("{root}/bad.txt")).await;
    let content: Vec<u8> = (0..2000_u32).flat_map(u32::to_be_bytes).collect();
    let added = node
        .rpc
        .send("add", &[("chunker", "size-1000")], vec![content])
        .await;
    let large = added[0]["Hash"].as_str().unwrap();
    let leaf = cid_at(&node, &format!("/ipld/{large}/Links/7/Hash")).await;
    let links = [("site.example", format!("/ipfs/{root}"))];
    let node = restart(
        node,
        &format!("\u{feff}/ipfs/{bad}\r\n/ipfs/{leaf}\r\n"),
        &links,
    )
    .await;

    let subdomain = format!("{}.ipfs.localhost", Cid::new_v1(root.codec(), *root.hash()));
    let prefix = format!("/ipfs/{root}");
    for (host, prefix) in [
        ("127.0.0.1", &*prefix),
        ("127.0.0.1", "/ipns/site.example"),
        (&subdomain, ""),
        ("site.example", ""),
    ] {
        for format in ["", "?format=raw", "?format=car", "?format=tar"] {
            assert_status(&node, host, &format!("{prefix}/bad.txt{format}"), 410).await;
            assert_status(&node, host, &format!("{prefix}/good.txt{format}"), 200).await;
        }
        for (path, expected) in [
            ("/", 200),
            ("/site/", 410),
            ("/?format=car", 410),
            ("/?format=tar", 410),
            ("/?format=car&dag-scope=block", 200),
        ] {
            assert_status(&node, host, &format!("{prefix}{path}"), expected).await;
        }
    }
    for (path, expected) in [("/old", 410), ("/lost", 410), ("/fine", 200)] {
        assert_status(&node, "site.example", path, expected).await;
    }
    for path in [Cid::new_v1(0x55, *bad.hash()).to_string(), large.to_owned()] {
        assert_status(&node, "127.0.0.1", &format!("/ipfs/{path}"), 410).await;
    }
    for command in ["cat", "get", "block/get"] {
        let refusal = node
            .rpc
            .call_raw(command, &[("arg", &bad.to_string())])
            .await
            .unwrap_err();
        assert!(refusal.contains("denylist"), "{command}: {refusal}");
    }
}

#[tokio::test]
async fn paths_and_names_are_denied_with_exceptions() {
    let node = isolated().await;
    let files: [(&str, &[u8]); 5] = [
        ("a b", b"1"),
        ("other", b"2"),
        ("sub/open", b"3"),
        ("sub/shut", b"4"),
        ("web/index.html", b"5"),
    ];
    let root = node.add_directory(&files).await;
    let sub = cid_at(&node, &format!("{root}/sub")).await;
    let key = node
        .rpc
        .call("name/publish", &[("arg", &root), ("allow-offline", "true")])
        .await;
    let key = key["Name"].as_str().unwrap();
    let links = [
        ("shut.example", format!("/ipfs/{root}")),
        ("open.example", format!("/ipfs/{root}")),
        ("chain.example", format!("/ipns/{key}")),
    ];
    let rules = format!(
        "/ipfs/{root}/a%20b\n/ipfs/{sub}/*\n!/ipfs/{sub}/open\n/ipns/shut.example\n/ipns/{key}\n\
         /ipns/open.example/web/index.html\n"
    );
    let node = restart(node, &rules, &links).await;
    for (path, expected) in [
        (format!("/ipfs/{root}/a%20b"), 410),
        (format!("/ipfs/{root}/other"), 200),
        (format!("/ipfs/{root}/web/"), 200),
        (format!("/ipfs/{root}/sub/shut"), 410),
        (format!("/ipfs/{sub}/"), 410),
        (format!("/ipfs/{sub}/shut"), 410),
        (format!("/ipfs/{sub}/open"), 200),
        (format!("/ipns/{key}/other"), 410),
        (format!("/ipns/{key}?format=ipns-record"), 410),
        ("/ipns/chain.example/other".to_owned(), 410),
        ("/ipns/SHUT.example./other".to_owned(), 410),
        ("/ipns/open.example/other".to_owned(), 200),
        ("/ipns/open.example/a%20b".to_owned(), 410),
        ("/ipns/open.example/web/".to_owned(), 410),
    ] {
        assert_status(&node, "127.0.0.1", &path, expected).await;
    }
    let url = format!(
        "http://127.0.0.1:{}/ipns/open.example/web?format=tar",
        node.gateway_port()
    );
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let archive = async {
        client
            .get(url)
            .send()
            .await?
            .error_for_status()?
            .bytes()
            .await
    };
    assert!(
        within("the archive", archive).await.is_err(),
        "an archive contains a denied path"
    );
}

#[tokio::test]
async fn bitswap_sends_a_denied_block_only_to_members() {
    let node = isolated().await;
    let member = isolated().await;
    let stranger = isolated().await;
    let root = node
        .add_directory(&[("good", b"good"), ("bad", b"bad")])
        .await;
    let bad = cid_at(&node, &format!("{root}/bad")).await.to_string();
    let node = restart(node, &format!("/ipfs/{bad}"), &[]).await;
    let peer = member.node.peer();
    let members = move || {
        vec![node::Member::new(
            peer,
            net::Contact {
                peer,
                addrs: Vec::new(),
            },
            true,
        )]
    };
    node.node.set_cluster(node::ClusterView::new(
        node.node.peer(),
        |_| Ok(None),
        members,
    ));
    stranger.connect(&node).await;
    within(
        "an allowed block",
        stranger
            .rpc
            .call_raw("cat", &[("arg", &format!("{root}/good"))]),
    )
    .await
    .unwrap();
    let refused = stranger
        .rpc
        .call_raw("block/get", &[("arg", &bad), ("timeout", "2s")])
        .await
        .unwrap_err();
    assert!(refused.contains("deadline"), "{refused}");
    member.connect(&node).await;
    within("the replica", member.rpc.call("pin/add", &[("arg", &root)])).await;
}

#[tokio::test]
async fn lists_are_reloaded_and_an_invalid_line_is_reported() {
    let node = isolated().await;
    let path = format!(
        "/ipfs/{}/file",
        node.add_directory(&[("file", b"file")]).await
    );
    let node = restart(node, "", &[]).await;
    let becomes = async |expected: u16| {
        eventually("the lists are reloaded", async || {
            status(&node, &path, &[]).await == expected
        })
        .await
        .unwrap();
    };
    assert_eq!(status(&node, &path, &[]).await, 200);
    write_list(&node.dir, "ignored.txt", "nonsense");
    write_list(&node.dir, "a.deny", &path);
    becomes(410).await;
    write_list(&node.dir, "b.deny", &format!("!{path}\nnonsense"));
    becomes(200).await;
    let fault = node.node.denylist_fault();
    eventually("the line is reported", async || {
        fault().contains("b.deny:2: ")
    })
    .await
    .unwrap();
    std::fs::remove_file(node.dir.path().join("lists/b.deny")).unwrap();
    becomes(410).await;
}

#[tokio::test]
async fn missing_list_prevents_the_start_and_an_invalid_line_does_not() {
    let error = start_in(tempfile::tempdir().unwrap(), &[])
        .await
        .err()
        .unwrap();
    assert!(
        error.contains("cannot read the denylist") && error.contains("/lists"),
        "{error}"
    );
    let dir = tempfile::tempdir().unwrap();
    write_list(&dir, "a.deny", "# comment\n/ipfs/nonsense\n");
    let node = start_in(dir, &[]).await.unwrap();
    let fault = node.node.denylist_fault()();
    assert!(fault.contains("lists/a.deny:2: "), "{fault}");
}

#[tokio::test]
async fn doctor_reports_an_invalid_line() {
    let daemon = cluster_compat::testing::kubo::FakeKubo::start_distinct()
        .await
        .unwrap();
    let peer = test_support::Peer::init(&daemon, |config| {
        crate::proxy::cluster::use_embedded_node(config);
        config["ipfs_connector"]["network"] = serde_json::json!({"denylists": ["a.deny"]});
    });
    std::fs::write(peer.path("a.deny"), "nonsense\n").unwrap();
    let output = peer.service(&["doctor"]);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        !output.status.success() && report.contains("a.deny:1: "),
        "{report}"
    );
}

#[tokio::test]
async fn path_rule_of_a_subdirectory_holds_in_an_archive_of_its_parent() {
    let node = isolated().await;
    let files: [(&str, &[u8]); 4] = [
        ("sub/deep/shut", b"2"),
        ("sub/open", b"1"),
        ("sub/shut", b"secret"),
        ("web/shut", b"3"),
    ];
    let root = node.add_directory(&files).await;
    let sub = cid_at(&node, &format!("{root}/sub")).await;
    let node = restart(node, &format!("/ipfs/{sub}/shut"), &[]).await;
    for format in ["car", "tar"] {
        for (path, expected) in [("", 410), ("/sub", 410), ("/sub/deep", 200), ("/web", 200)] {
            assert_status(
                &node,
                "127.0.0.1",
                &format!("/ipfs/{root}{path}?format={format}"),
                expected,
            )
            .await;
        }
    }
    assert_status(
        &node,
        "127.0.0.1",
        &format!("/ipfs/{sub}?format=car&dag-scope=entity"),
        200,
    )
    .await;
    assert!(
        node.rpc
            .call_raw("cat", &[("arg", &format!("{root}/sub/shut"))])
            .await
            .is_err()
    );
    assert_eq!(
        node.rpc
            .call_raw("cat", &[("arg", &format!("{root}/sub/open"))])
            .await
            .unwrap(),
        b"1"
    );
}

#[tokio::test]
async fn path_rule_holds_in_a_twice_linked_directory_and_for_an_error_page() {
    let node = isolated().await;
    let files: [(&str, &[u8]); 4] = [
        ("_redirects", b"/lost /pages/404.html 404\n"),
        ("a/deep/file", b"same"),
        ("b/deep/file", b"same"),
        ("pages/404.html", b"page"),
    ];
    let root = node.add_directory(&files).await;
    let pages = cid_at(&node, &format!("{root}/pages")).await;
    let car = format!("/ipfs/{root}?format=car");
    let links = [("site.example", format!("/ipfs/{root}"))];

    let node = restart(node, &format!("/ipfs/{root}/b/deep/file"), &links).await;
    assert_status(&node, "127.0.0.1", &car, 410).await;

    let node = restart(node, &format!("/ipfs/{pages}/404.html"), &links).await;
    assert_status(&node, "site.example", "/lost", 410).await;

    let node = restart(node, &format!("/ipfs/{root}/c"), &links).await;
    assert_status(&node, "127.0.0.1", &car, 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_without_an_embedded_node_is_reported() {
    let mut members = test_support::Members::init(1, |_, daemon| {
        test_support::Peer::init(daemon, |config| {
            config["ipfs_connector"]["network"] = serde_json::json!({"denylists": ["a.deny"]});
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    let is_reported = async || {
        peer.rest("GET", "/health/summary")
            .await
            .text()
            .contains("denylists has no effect")
    };
    eventually("the summary names the key", is_reported)
        .await
        .unwrap();
    assert!(
        String::from_utf8_lossy(&peer.service(&["doctor"]).stdout)
            .contains("denylists cannot apply")
    );
}
