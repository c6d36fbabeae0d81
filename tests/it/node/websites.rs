//! Tests websites on subdomain and DNSLink gateways, including `_redirects` rules. The tests make
//! no DNS queries.

use cluster_compat::config::PublicGateway;
use reqwest::Method;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::drivers::local_node::{LocalNode, within};

fn header(response: &reqwest::Response, name: &str) -> String {
    response
        .headers()
        .get(name)
        .map(|value| value.to_str().unwrap().to_owned())
        .unwrap_or_default()
}

/// Starts a node with a subdomain gateway at `example.com` and with DNSLink lookups disabled.
async fn start(change: impl FnOnce(&mut cluster_compat::config::Embedded)) -> LocalNode {
    let known = PublicGateway {
        use_subdomains: true,
        ..PublicGateway::default()
    };
    LocalNode::start_with(|config| {
        config.no_dnslink = true;
        config
            .public_gateways
            .insert("example.com".into(), Some(known));
        change(config);
    })
    .await
}

/// Returns the CID of a directory in the form used in a subdomain (CIDv1, base32).
async fn subdomain(node: &LocalNode, root: &str) -> String {
    let formatted = node
        .rpc
        .call("dag/resolve", &[("arg", root), ("cid-base", "base32")])
        .await;
    let cid: cid::Cid = formatted["Cid"]["/"].as_str().unwrap().parse().unwrap();
    cid::Cid::new_v1(cid.codec(), *cid.hash()).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn subdomain_gateway_applies_redirects_rules() {
    let node = start(|_| ()).await;
    let rules = "/old/* /new/:splat 302\n/app/* /app.html 200\n/* /lost.html 404\n";
    let files = [
        ("_redirects", rules.as_bytes()),
        ("app.html", b"<p>app</p>"),
        ("lost.html", b"<p>lost</p>"),
        ("here.txt", b"here"),
        ("broken/_redirects", b"/a /b 301!\n"),
    ];
    let root = node.add_directory(&files).await;
    let host = format!("{}.ipfs.example.com", subdomain(&node, &root).await);
    let get = async |path: &str| node.get(path, &[("host", &host)]).await;
    assert_eq!(get("/here.txt").await.text().await.unwrap(), "here");
    let moved = get("/old/a%20b?x=1").await;
    assert_eq!(
        (moved.status().as_u16(), header(&moved, "location")),
        (302, "/new/a%20b?x=1".into())
    );
    let app = get("/app/any/page").await;
    let etag = header(&app, "etag");
    assert_eq!(
        (app.status().as_u16(), app.text().await.unwrap()),
        (200, "<p>app</p>".into())
    );
    let known = node
        .get(
            "/app/any/page",
            &[("host", &host), ("if-none-match", &etag)],
        )
        .await;
    assert_eq!(known.status(), 304);
    let lost = get("/nowhere").await;
    assert_eq!(
        (lost.status().as_u16(), lost.text().await.unwrap()),
        (404, "<p>lost</p>".into())
    );
    // On a path gateway, where sites share an origin, `_redirects` is not applied.
    let shared = node.get(&format!("/ipfs/{root}/nowhere"), &[]).await;
    assert_eq!(shared.status(), 404);
    assert!(shared.text().await.unwrap().contains("no link named"));
    let broken = subdomain(&node, &format!("{root}/broken")).await;
    let refused = node
        .get("/a", &[("host", &format!("{broken}.ipfs.example.com"))])
        .await;
    assert_eq!(refused.status(), 500);
    assert!(
        refused
            .text()
            .await
            .unwrap()
            .contains("could not parse _redirects: parsing status")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_dnslink_domain_is_served_as_a_website() {
    let first = start(|_| ()).await;
    let root = first
        .add_directory(&[("docs/index.html", b"<p>docs</p>"), ("docs/a/b.txt", b"b")])
        .await;
    let car = first
        .rpc
        .call_raw("dag/export", &[("arg", &root)])
        .await
        .unwrap();
    first.stop().await;
    let node = start(|config| {
        config
            .dnslinks
            .insert("docs.example.org".into(), format!("/ipfs/{root}/docs"));
        let website = PublicGateway {
            paths: Vec::new(),
            ..PublicGateway::default()
        };
        config
            .public_gateways
            .insert("docs.example.org".into(), Some(website));
    })
    .await;
    node.rpc.send("dag/import", &[], vec![car]).await;
    let host = [("host", "docs.example.org")];
    let page = node.get("/", &host).await;
    assert_eq!(
        (header(&page, "cache-control"), page.text().await.unwrap()),
        ("".into(), "<p>docs</p>".into())
    );
    let moved = node.get("/a", &host).await;
    assert_eq!(
        (moved.status().as_u16(), header(&moved, "location")),
        (301, "/a/".into())
    );
    let listing = node.get("/a/", &host).await.text().await.unwrap();
    assert!(
        listing.contains("<a href=\"//docs.example.org/\">docs.example.org</a>"),
        "{listing}"
    );
    assert!(
        listing.contains("<a href=\"/a/b.txt\">b.txt</a>"),
        "{listing}"
    );
    let inlined = node
        .get("/a/b.txt", &[("host", "docs-example-org.ipns.example.com")])
        .await;
    assert_eq!(inlined.text().await.unwrap(), "b");
    let elsewhere = node.get("/a/b.txt", &[("host", "other.example.org")]).await;
    assert_eq!(elsewhere.status(), 404);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_fetch_gateway_returns_404_for_remote_content() {
    let node = start(|config| config.no_fetch = true).await;
    let other = LocalNode::start().await;
    node.connect(&other).await;
    let here = node.add_directory(&[("a.txt", b"here")]).await;
    let there = other.add_directory(&[("b.txt", b"there")]).await;
    assert_eq!(
        node.get(&format!("/ipfs/{here}/a.txt"), &[])
            .await
            .text()
            .await
            .unwrap(),
        "here"
    );
    for query in ["", "?format=raw", "?format=car", "?format=tar"] {
        let refused = within(query, node.get(&format!("/ipfs/{there}{query}"), &[])).await;
        assert_eq!(refused.status(), 404, "{query}");
        assert!(
            refused
                .text()
                .await
                .unwrap()
                .contains("block was not found locally"),
            "{query}"
        );
    }
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trustless_gateway_serves_no_deserialized_files() {
    let trustless = PublicGateway {
        deserialized_responses: false,
        ..PublicGateway::default()
    };
    let node = start(|config| {
        config
            .public_gateways
            .insert("trustless.example".into(), Some(trustless));
    })
    .await;
    let root = node.add_directory(&[("a.txt", b"a")]).await;
    for (path, status) in [
        ("", 406),
        ("/a.txt", 406),
        ("/a.txt?format=raw", 406),
        ("?format=raw", 200),
        ("/a.txt?format=car", 200),
    ] {
        let response = node
            .get(
                &format!("/ipfs/{root}{path}"),
                &[("host", "trustless.example")],
            )
            .await;
        assert_eq!(response.status(), status, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_works_as_an_http_proxy() {
    let node = start(|_| ()).await;
    let root = node.add_directory(&[("a.txt", b"through a tunnel")]).await;
    let host = format!("{}.ipfs.example.com", subdomain(&node, &root).await);
    let address = format!("127.0.0.1:{}", node.gateway_port());
    let mut stream = tokio::net::TcpStream::connect(&address).await.unwrap();
    let read_to = async |stream: &mut tokio::net::TcpStream, end: &str| {
        let mut read = Vec::new();
        while !read.ends_with(end.as_bytes()) {
            read.push(within(end, stream.read_u8()).await.unwrap());
        }
        String::from_utf8(read).unwrap()
    };
    stream
        .write_all(format!("CONNECT {host}:80 HTTP/1.1\r\nHost: {host}:80\r\n\r\n").as_bytes())
        .await
        .unwrap();
    assert!(
        read_to(&mut stream, "\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 200 OK\r\n")
    );
    for _ in 0..2 {
        stream
            .write_all(format!("GET /a.txt HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        assert!(
            read_to(&mut stream, "through a tunnel")
                .await
                .starts_with("HTTP/1.1 200 OK\r\n")
        );
    }
    let mut stream = tokio::net::TcpStream::connect(&address).await.unwrap();
    let plain = format!("GET http://{host}/a.txt HTTP/1.1\r\nHost: {host}\r\n\r\n");
    stream.write_all(plain.as_bytes()).await.unwrap();
    assert!(
        read_to(&mut stream, "through a tunnel")
            .await
            .starts_with("HTTP/1.1 200 OK\r\n")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_allows_cross_origin_reads() {
    let node = start(|_| ()).await;
    for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
        let response = node
            .request(
                method.clone(),
                "/ipfs/bafkqabtimvwgy3yk",
                &[("origin", "https://a.example")],
            )
            .await;
        assert_eq!(
            (
                response.status().as_u16(),
                header(&response, "access-control-allow-origin")
            ),
            (200, "*".into())
        );
        assert!(
            header(&response, "access-control-allow-methods").contains("HEAD"),
            "{method}"
        );
        assert!(
            header(&response, "access-control-expose-headers").contains("X-Ipfs-Roots"),
            "{method}"
        );
    }
    assert_eq!(
        node.request(Method::POST, "/ipfs/bafkqabtimvwgy3yk", &[])
            .await
            .status(),
        405
    );
    node.stop().await;
}
