//! Tests published names at the gateway and in IPNS, with real peers. One test needs Kubo
//! (`KUBO_BIN`).

use std::cell::Cell;
use std::time::{Duration, Instant};

use reqwest::Response;
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Members, Peer, SECRET, eventually, free_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::deployment::proxy_servers::{Proxy, is_installed, succeeded};
use crate::drivers::local_node::within;
use crate::node::cluster::start_with;

const HOST: &str = "docs.example.org";

fn page(version: usize) -> String {
    format!("<p>version {version:03}</p>")
}

/// Returns a file of several blocks, none of which is in another version.
fn large_file(version: usize) -> String {
    page(version).repeat(20_000)
}

/// Posts the files of a version of the site, and returns the last JSON value of the response.
async fn post_site(peer: &Peer, socket: &str, target: &str, version: usize) -> Value {
    let redirects = format!("/old /new-{version} 301\n");
    let files = [
        ("_redirects", redirects),
        ("index.html", page(version)),
        ("large.txt", large_file(version)),
    ];
    let parts = files.map(|(name, text)| {
        format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{text}\r\n")
    });
    let request = peer
        .client(socket)
        .post(format!("http://peer{target}&wrap-with-directory=true"));
    let request = request.header("content-type", "multipart/form-data; boundary=b");
    let response = request
        .body(parts.concat() + "--b--\r\n")
        .send()
        .await
        .unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(status, 200, "{target}: {text}");
    serde_json::Deserializer::from_str(&text)
        .into_iter()
        .last()
        .unwrap()
        .unwrap()
}

async fn rest(peer: &Peer, method: &str, target: &str) -> Value {
    let reply = peer.rest(method, target).await;
    assert_eq!(reply.status, 200, "{target}: {}", reply.text());
    reply.documents().remove(0)
}

/// Waits until a version of `docs` is current on a peer, and returns its CID.
async fn switched(peer: &Peer, version: &Value) -> String {
    let is_current = async || {
        let name = peer.rest("GET", "/names/docs").await.documents().remove(0);
        name["current"]["id"] == version["id"]
    };
    eventually("the name switches", is_current)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", peer.log()));
    version["cid"].as_str().unwrap().to_owned()
}

async fn publish(peer: &Peer, query: &str, version: usize) -> String {
    switched(
        peer,
        &post_site(peer, "rest", &format!("/names/docs?{query}"), version).await,
    )
    .await
}

async fn roll_back(peer: &Peer) -> String {
    switched(peer, &rest(peer, "POST", "/names/docs/rollback").await).await
}

/// A client of one gateway. It follows no redirects.
struct Gateway {
    port: u16,
    client: reqwest::Client,
}

impl Gateway {
    fn new() -> Self {
        let client = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        Self {
            port: free_port(),
            client: client.build().unwrap(),
        }
    }

    fn configure(&self, config: &mut Value) {
        let connector = &mut config["ipfs_connector"];
        connector["embedded"]["gateway_listen_multiaddress"] =
            json!([format!("/ip4/127.0.0.1/tcp/{}", self.port)]);
        connector["names"] = json!({"hosts": {HOST: "docs"}});
    }

    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        let request = self
            .client
            .get(format!("http://127.0.0.1:{}{path}", self.port))
            .header("host", HOST);
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        within(path, request.send()).await.unwrap()
    }

    async fn text(&self, path: &str) -> (u16, String) {
        let response = self.get(path, &[]).await;
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn wait_for(&self, version: usize) {
        let serves = async || self.text("/").await == (200, page(version));
        eventually("the gateway serves the version", serves)
            .await
            .unwrap();
    }
}

/// Starts one peer with an embedded node. `change` edits its `ipfs_connector`.
async fn start_alone(gateway: &Gateway, change: impl Fn(&mut Value)) -> Members {
    let mut members = Members::init(1, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"]["embedded"] =
                json!({"swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"], "bootstrap": [], "mdns": false});
            config["cluster"]["memory_limit"] = "128MiB".into();
            gateway.configure(config);
            change(&mut config["ipfs_connector"]);
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_client_gets_one_complete_version_during_switches_with_a_killed_peer() {
    let gateways = [(); 3].map(|()| Gateway::new());
    let mut members = start_with(|at, config| {
        gateways[at].configure(config);
        config["ipfs_connector"]["network"] = json!({"cluster_only_gateway": at == 1});
    })
    .await;
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    // Member 1 must fetch each version, and member 2 is a holder until it is killed.
    let holders = format!("{},{}", members.ids[0], members.ids[2]);
    let query = format!("keep=3&replication-min=1&replication-max=2&user-allocations={holders}");
    publish(&members.peers[0], &query, 0).await;
    for gateway in &gateways {
        gateway.wait_for(0).await;
    }

    let is_done = Cell::new(false);
    let poll = async |gateway: &Gateway| {
        while !is_done.get() {
            let (status, archive) = gateway.text("/?format=tar").await;
            assert_eq!(status, 200, "{archive}");
            let version: usize = archive
                .split_once("/new-")
                .unwrap()
                .1
                .split_once(' ')
                .unwrap()
                .0
                .parse()
                .unwrap();
            assert!(
                archive.contains(&large_file(version)),
                "version {version} is incomplete"
            );
            assert_eq!(
                archive.matches("<p>").count(),
                archive.matches(&page(version)).count()
            );
            let (status, index) = gateway.text("/").await;
            assert!(
                status == 200 && (0..=20).any(|version| index == page(version)),
                "{status} {index}"
            );
        }
    };
    let switch = async {
        let mut history = vec![0];
        for step in 1..=20 {
            if step == 8 {
                members.peers[2].kill();
            }
            let expected = if step % 3 == 0 {
                roll_back(&members.peers[0]).await;
                history[history.len() - 2]
            } else {
                publish(&members.peers[0], &query, step).await;
                step
            };
            history.push(expected);
            assert_eq!(
                gateways[0].text("/").await,
                (200, page(expected)),
                "step {step}"
            );
            gateways[1].wait_for(expected).await;
        }
        is_done.set(true);
    };
    tokio::join!(switch, poll(&gateways[0]), poll(&gateways[1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn caches_cannot_hide_a_rollback_and_denylists_apply() {
    let gateway = Gateway::new();
    let dir = tempfile::tempdir().unwrap();
    let list = dir.path().join("list.deny");
    std::fs::write(&list, format!("/ipns/{HOST}/_redirects.bak\n")).unwrap();
    let members = start_alone(&gateway, |connector| {
        // None of these settings may keep the host from being served.
        connector["embedded"]["no_dnslink"] = json!(true);
        connector["embedded"]["public_gateways"] = json!({"*.example.org": {"paths": ["/ipfs"]}});
        connector["network"] =
            json!({"gateway_allowed_hosts": ["other.example"], "denylists": [list]});
    })
    .await;
    let peer = &members.peers[0];
    let (status, message) = gateway.text("/").await;
    assert!(
        status == 404 && message.contains("\"docs\" has no current version"),
        "{status} {message}"
    );

    for version in [1, 2] {
        let add = format!("/api/v0/add?mtime=170000000{version}");
        let cid = post_site(peer, "node-socket", &add, version).await["Hash"]
            .as_str()
            .unwrap()
            .to_owned();
        switched(
            peer,
            &rest(peer, "POST", &format!("/names/docs?cid={cid}")).await,
        )
        .await;
    }
    let etag = gateway.get("/large.txt", &[]).await.headers()["etag"]
        .to_str()
        .unwrap()
        .to_owned();
    let cached = [("if-none-match", &*etag)];
    for (path, headers, status) in [
        ("/", &[][..], 200),
        ("/large.txt", &cached, 304),
        ("/old", &[], 301),
        ("/absent", &[], 404),
    ] {
        let response = gateway.get(path, headers).await;
        assert_eq!(response.status(), status, "{path}");
        assert_eq!(response.headers()["cache-control"], "no-cache", "{path}");
        assert!(!response.headers().contains_key("last-modified"), "{path}");
    }
    assert_eq!(gateway.text("/_redirects.bak").await.0, 410);
    assert_eq!(gateway.text("/routing/v1/providers/bafkqaaa").await.0, 404);
    let mut tunnel = TcpStream::connect(("127.0.0.1", gateway.port))
        .await
        .unwrap();
    tunnel
        .write_all(format!("CONNECT {HOST}:80 HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut status = [0; 12];
    within("the tunnel is refused", tunnel.read_exact(&mut status))
        .await
        .unwrap();
    assert_eq!(&status, b"HTTP/1.1 405");

    roll_back(peer).await;
    for condition in [
        cached[0],
        ("if-modified-since", "Tue, 14 Nov 2023 22:13:22 GMT"),
    ] {
        let text = gateway
            .get("/large.txt", &[condition])
            .await
            .text()
            .await
            .unwrap();
        assert!(text == large_file(1), "{condition:?}");
    }
    assert_eq!(
        gateway.get("/old", &[]).await.headers()["location"],
        "/new-1"
    );
    let by_path = gateway
        .get(
            &format!("/ipns/{HOST}/"),
            &[("x-forwarded-host", "127.0.0.1")],
        )
        .await;
    assert_eq!(by_path.headers()["cache-control"], "no-cache");
    assert_eq!(by_path.text().await.unwrap(), page(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_does_not_know_the_pinset_responds_with_503() {
    let gateway = Gateway::new();
    let mut members = Members::init(2, |_, daemon| Peer::init_member(daemon, SECRET, |_| ())).await;
    members.exchange_addresses();
    members.peers[0].reconfigure(|config| {
        config["ipfs_connector"]["embedded"] =
            json!({"swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"], "bootstrap": [], "mdns": false});
        gateway.configure(config);
    });
    members.peers[0].start().await;
    let (status, message) = gateway.text("/").await;
    assert!(
        status == 503 && message.contains("the current version is not known"),
        "{status} {message}"
    );
    members.peers[1].start().await;
    eventually("the name is known to be absent", async || {
        gateway.text("/").await.0 == 404
    })
    .await
    .unwrap();
}

/// Checks that the key `site`, which the daemon lacks at first, follows `docs`.
async fn check_ipns(peer: &mut Peer, daemon: &Rpc) {
    let is_reported = async |peer: &Peer| {
        peer.rest("GET", "/health/summary")
            .await
            .text()
            .contains("cannot publish the IPNS record of docs")
    };
    eventually("the missing key is reported", async || {
        is_reported(peer).await
    })
    .await
    .unwrap();
    let name = daemon.call("key/gen", &[("arg", "site")]).await["Id"]
        .as_str()
        .unwrap()
        .to_owned();
    let points_to = async |peer: &Peer, cid: &str| {
        let resolves = async || {
            let args = [("arg", &*name), ("offline", "true"), ("nocache", "true")];
            let path = daemon
                .call_raw("name/resolve", &args)
                .await
                .unwrap_or_default();
            String::from_utf8_lossy(&path).contains(cid)
        };
        eventually("the record follows", resolves)
            .await
            .unwrap_or_else(|e| panic!("{e}\n{}", peer.log()));
    };
    let first = publish(peer, "keep=3", 1).await;
    points_to(peer, &first).await;
    points_to(peer, &publish(peer, "keep=3", 2).await).await;
    assert_eq!(roll_back(peer).await, first);
    points_to(peer, &first).await;
    let status = json!({"key": "site", "name": name, "cid": first, "error": ""});
    eventually("the status is shown", async || {
        rest(peer, "GET", "/names/docs").await["ipns"] == status
    })
    .await
    .unwrap();
    eventually("the problem ends", async || !is_reported(peer).await)
        .await
        .unwrap();

    // The record has the version's stamp as its sequence number, so a lower number is refused.
    let stamp = rest(peer, "GET", "/names/docs").await["current"]["stamp"]
        .as_u64()
        .unwrap();
    let publish_by_hand = async |sequence: u64| {
        let sequence = sequence.to_string();
        let args = [
            ("arg", "/ipfs/bafkqaaa"),
            ("key", "site"),
            ("allow-offline", "true"),
            ("sequence", &sequence),
        ];
        daemon.call_raw("name/publish", &args).await
    };
    assert!(
        publish_by_hand(stamp)
            .await
            .unwrap_err()
            .contains("sequence")
    );
    // A record that can stand for a later version stays.
    publish_by_hand(stamp + 1000).await.unwrap();
    peer.stop().await;
    peer.start().await;
    let lags = async || {
        peer.rest("GET", "/health/summary")
            .await
            .text()
            .contains("lags behind: the record")
    };
    eventually("the lag is reported", lags).await.unwrap();
    points_to(peer, "bafkqaaa").await;
    // At its start, the peer replaces a record whose number is no stamp.
    publish_by_hand(stamp * 2).await.unwrap();
    points_to(peer, "bafkqaaa").await;
    peer.stop().await;
    peer.start().await;
    points_to(peer, &first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_record_of_the_embedded_node_follows_the_name() {
    let mut members = start_alone(&Gateway::new(), |connector| {
        connector["names"]["ipns_keys"] = json!({"docs": "site"});
    })
    .await;
    let daemon = Rpc::with_client(members.peers[0].client("node-socket"));
    check_ipns(&mut members.peers[0], &daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_record_of_kubo_follows_the_name_and_hosts_are_not_ignored_silently() {
    let Some(program) = kubo::program() else {
        return;
    };
    // Without a router, Kubo resolves not even its own names. It has no bootstrap nodes, so its DHT
    // stays empty.
    let kubo = Kubo::start(&program, "127.0.0.1", |config| {
        config["Routing"]["Type"] = json!("dht");
    })
    .await;
    let mut members = Members::init(1, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.rpc.addr());
            config["ipfs_connector"]["names"] =
                json!({"hosts": {HOST: "docs"}, "ipns_keys": {"docs": "site"}});
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    assert_eq!(
        members.peers[0]
            .logged("of ipfs_connector.names.hosts is not served")
            .len(),
        1
    );
    check_ipns(&mut members.peers[0], &kubo.rpc).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_exposes_a_site_and_no_other_content() {
    if !is_installed("nginx") {
        return;
    }
    let gateway = Gateway::new();
    let host = "docs.localhost";
    let sites = free_port();
    let members = start_alone(&gateway, |connector| {
        connector["names"] =
            json!({"hosts": {host: "docs"}, "listen_multiaddress": [format!("/ip4/127.0.0.1/tcp/{sites}")]});
    })
    .await;
    let other = format!("/ipfs/{}/", publish(&members.peers[0], "keep=2", 1).await);
    publish(&members.peers[0], "keep=2", 2).await;
    let proxy = Proxy::launch("nginx", "nginx-site.conf", [sites; 5]);
    eventually("the site is served", async || {
        proxy.curl(host, "/", &[]).1 == page(2)
    })
    .await
    .unwrap();
    assert_eq!(
        gateway.get(&other, &[]).await.text().await.unwrap(),
        page(1)
    );
    let long = succeeded(proxy.curl(
        host,
        &format!("/{}", "%D1%8F".repeat(1000)),
        &["--include", "--http1.1"],
    ));
    assert!(long.starts_with("HTTP/1.1 404"), "{long}");
    let climbing = format!("/..%2f..%2f{}", other.trim_start_matches('/'));
    assert_eq!(
        gateway
            .get(&climbing, &[("x-forwarded-host", host)])
            .await
            .status(),
        404
    );
    for header in [
        "Accept: */*",
        "Host: 127.0.0.1",
        "X-Forwarded-Host: 127.0.0.1",
    ] {
        let response = succeeded(proxy.curl(
            host,
            &other,
            &["--include", "--http1.1", "--header", header],
        ));
        assert!(response.starts_with("HTTP/1.1 404"), "{header}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_for_sites_serves_a_site_and_nothing_else() {
    let gateway = Gateway::new();
    let sites = Gateway::new();
    let members = start_alone(&gateway, |connector| {
        connector["names"]["listen_multiaddress"] =
            json!([format!("/ip4/127.0.0.1/tcp/{}", sites.port)]);
    })
    .await;
    let peer = &members.peers[0];
    std::fs::create_dir(peer.path("site")).unwrap();
    for (name, text) in [
        ("index.html", &*page(1)),
        ("404.html", "lost"),
        ("a.txt", "a"),
        ("_redirects", "/app/* /index.html 200"),
    ] {
        std::fs::write(peer.path("site").join(name), text).unwrap();
    }
    let by_cid = format!(
        "/ipfs/{}/",
        crate::apis::publish::run(peer, "publish docs site -Q")
    );
    sites.wait_for(1).await;
    for format in ["print", "tar", "car", "raw", "dag-json", "dag-cbor"] {
        assert_eq!(
            sites.text(&format!("/?format={format}")).await,
            (200, page(1))
        );
    }
    assert_eq!(sites.text(&by_cid).await, (404, "lost".to_owned()));
    for (path, kind) in [
        ("/app/v1.css", "text/html"),
        ("/a.txt?filename=a.html", "text/plain"),
    ] {
        let response = sites.get(path, &[]).await;
        assert!(
            response.headers()["content-type"]
                .to_str()
                .unwrap()
                .starts_with(kind),
            "{path}"
        );
    }
    for (host, at_gateway, at_sites) in [
        ("127.0.0.1", 200, 404),
        ("docs.example.org]", 400, 400),
        ("[docs.example.org", 400, 400),
    ] {
        for (listener, expected) in [(&gateway, at_gateway), (&sites, at_sites)] {
            assert_eq!(
                listener
                    .get(&by_cid, &[("x-forwarded-host", host)])
                    .await
                    .status(),
                expected,
                "{host}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn site_shows_listings_and_hidden_files_only_if_configured() {
    let gateway = Gateway::new();
    let sites = Gateway::new();
    let mut members = start_alone(&gateway, |connector| {
        connector["names"]["listen_multiaddress"] =
            json!([format!("/ip4/127.0.0.1/tcp/{}", sites.port)]);
    })
    .await;
    let peer = &mut members.peers[0];
    for directory in ["site/drafts", "site/.git", "site/.well-known"] {
        std::fs::create_dir_all(peer.path(directory)).unwrap();
    }
    for (name, text) in [
        ("index.html", &*page(1)),
        ("404.html", "lost"),
        ("drafts/unlinked.html", "draft"),
        ("_redirects", "/rewritten/ /drafts/ 200"),
        (".git/config", "password"),
        (".well-known/security.txt", "contact"),
    ] {
        std::fs::write(peer.path("site").join(name), text).unwrap();
    }
    crate::apis::publish::run(peer, "publish --hidden docs site");
    sites.wait_for(1).await;

    for path in ["/drafts", "/drafts/", "/drafts/?format=tar", "/missing/"] {
        assert_eq!(sites.text(path).await, (404, "lost".to_owned()), "{path}");
    }
    for path in ["/.git/config", "/%2Egit/config"] {
        assert_eq!(sites.text(path).await, (404, "lost".to_owned()), "{path}");
    }
    assert_eq!(sites.text("/.well-known/security.txt").await.1, "contact");
    assert_eq!(sites.text("/rewritten/").await.0, 404);
    assert_eq!(sites.text("/drafts/unlinked.html").await.1, "draft");
    assert!(gateway.text("/drafts/").await.1.contains("unlinked.html"));

    peer.stop().await;
    peer.reconfigure(|config| {
        config["ipfs_connector"]["names"]["list_directories"] = true.into();
        config["ipfs_connector"]["names"]["serve_hidden_files"] = true.into();
    });
    peer.start().await;
    sites.wait_for(1).await;
    assert_eq!(sites.text("/.git/config").await.1, "password");
    assert!(sites.text("/drafts/").await.1.contains("unlinked.html"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_downloads_are_closed_and_keep_nobody_out() {
    let gateway = Gateway::new();
    let members = start_alone(&gateway, |_| {}).await;
    let peer = &members.peers[0];
    let size = 24 << 20;
    std::fs::write(peer.path("video"), vec![1; size]).unwrap();
    crate::apis::publish::run(
        peer,
        "publish docs video --raw-leaves --chunker size-1048576",
    );

    // At most 33 of these downloads fit into one client's share of the gateway's memory.
    let mut unread = Vec::new();
    for _ in 0..50 {
        unread.push(start_unread_download(&gateway).await);
    }

    let other = gateway.get("/", &[("x-forwarded-for", "192.0.2.1")]).await;
    assert_eq!(other.bytes().await.unwrap().len(), size);

    // Only a waiting request closes stalled connections. On a busy machine, it may give up before
    // they have stalled for long enough, so another one follows every two seconds.
    let mut requested_at = Instant::now();
    let closes = async || {
        if requested_at.elapsed() >= Duration::from_secs(2) {
            unread.push(start_unread_download(&gateway).await);
            requested_at = Instant::now();
        }
        peer.log()
            .contains("stalled connections of the anonymous client at 127.0.0.1")
    };
    eventually("stalled readers are closed", closes)
        .await
        .unwrap_or_else(|cause| panic!("{cause}\n{}", peer.log()));
}

/// Requests the site's root, and returns the connection without reading from it.
async fn start_unread_download(gateway: &Gateway) -> TcpStream {
    let mut client = TcpStream::connect(("127.0.0.1", gateway.port))
        .await
        .unwrap();
    let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    client
}
