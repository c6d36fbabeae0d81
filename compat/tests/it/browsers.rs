//! Tests which origins and host names the APIs accept from web pages.

use cluster_compat::config::{self, HttpApi};
use cluster_compat::testing::golden::Step;
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::served::Served;
use cluster_compat::types::parse_multiaddr;

const STRANGER: &str = "https://stranger.example";
const LOCAL_PAGE: &str = "http://localhost:3000";
const POWERSHELL: &str = "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.5.0";

fn step(line: &str, headers: &[(&str, &str)]) -> Step {
    let (method, target) = line.split_once(' ').unwrap();
    let mut step = Step::request(method, target);
    for (name, value) in headers {
        step.headers.push(((*name).into(), (*value).into()));
    }
    step
}

/// Returns whether a request is admitted. A refusal must name `key`.
async fn is_admitted(server: &Served, step: &Step, key: &str) -> bool {
    let response = server.exchange(step).await;
    if response.status != 403 {
        return true;
    }

    let message = response.body.text();
    assert!(message.contains(key), "{}: {message}", step.target);
    false
}

async fn admits_origin(server: &Served, line: &str, origin: &str) -> bool {
    let step = step(line, &[("Origin", origin)]);
    is_admitted(server, &step, ".cors_allowed_origins").await
}

async fn admits_dns_name(server: &Served, line: &str, headers: &[(&str, &str)]) -> bool {
    let mut step = step(line, headers);
    step.host = Some("peer.example".into());
    is_admitted(server, &step, ".allowed_hosts").await
}

async fn proxy(kubo: &FakeKubo, origins: &[&str]) -> Served {
    Served::proxy(&config::Proxy {
        node_multiaddress: parse_multiaddr(kubo.multiaddr()).unwrap(),
        cors_allowed_origins: origins.iter().map(|&origin| origin.into()).collect(),
        ..config::Proxy::default()
    })
    .await
}

#[tokio::test]
async fn wildcard_without_credentials_admits_only_loopback_origins() {
    let without_key = HttpApi {
        cors_allowed_origins: Vec::new(),
        ..HttpApi::rest()
    };
    let by_header = HttpApi {
        cors_allowed_origins: vec!["none".into()],
        headers: [("Access-Control-Allow-Origin".into(), vec!["*".into()])].into(),
        ..HttpApi::rest()
    };
    let kubo = FakeKubo::start().await.unwrap();

    for (server, line) in [
        (Served::rest(&HttpApi::rest()).await, "GET /allocations"),
        (Served::rest(&without_key).await, "GET /allocations"),
        (Served::rest(&by_header).await, "GET /allocations"),
        (Served::pinsvc(&HttpApi::pinsvc()).await, "GET /pins"),
        (proxy(&kubo, &["*"]).await, "POST /api/v0/version"),
    ] {
        for origin in [LOCAL_PAGE, "https://127.0.0.2", "http://[::1]:8080"] {
            assert!(admits_origin(&server, line, origin).await, "{origin}");
        }
        for origin in [
            STRANGER,
            "null",
            "http://localhost.stranger.example",
            "http://bafkqaaa.ipfs.localhost:8080",
            "http://10.0.0.1",
        ] {
            assert!(!admits_origin(&server, line, origin).await, "{origin}");
        }
    }
}

#[tokio::test]
async fn added_routes_admit_only_named_origins() {
    for require_token in [false, true] {
        let server = Served::rest(&HttpApi {
            cors_allowed_origins: vec!["*".into(), "https://app.example".into()],
            cors_allowed_methods: vec!["GET".into(), "POST".into()],
            require_token,
            ..HttpApi::rest()
        })
        .await;

        for line in ["GET /content/bafkqaaa", "GET /%66iles", "POST /tokens"] {
            assert!(!admits_origin(&server, line, STRANGER).await, "{line}");
            assert!(!admits_origin(&server, line, LOCAL_PAGE).await, "{line}");
            assert!(admits_origin(&server, line, "https://app.example").await);
        }

        let headers = [
            ("Origin", LOCAL_PAGE),
            ("Access-Control-Request-Method", "POST"),
        ];
        let preflight = step("OPTIONS /tokens", &headers);
        assert_eq!(server.exchange(&preflight).await.status, 403);

        let follows_wildcard = admits_origin(&server, "GET /allocations", STRANGER).await;
        assert_eq!(follows_wildcard, require_token);
    }
}

#[tokio::test]
async fn download_form_works_without_an_origin_and_is_readable_by_no_script() {
    let server = Served::rest(&HttpApi {
        headers: [("Access-Control-Allow-Origin".into(), vec!["*".into()])].into(),
        ..HttpApi::rest()
    })
    .await;

    // The web UI's referrer policy makes a browser hide the origin.
    let form = step("POST /ui/download", &[("Origin", "null")]);
    let response = server.exchange(&form).await;

    assert_ne!(response.status, 403);
    let headers = format!("{:?}", response.headers);
    assert!(!headers.contains("Allow-Origin"), "{headers}");
}

#[tokio::test]
async fn only_browsers_need_an_allowed_host_name() {
    let kubo = FakeKubo::start().await.unwrap();
    let rest = Served::rest(&HttpApi::rest()).await;
    let pinsvc = Served::pinsvc(&HttpApi::pinsvc()).await;
    let proxy = proxy(&kubo, &[]).await;
    let node = [
        ("User-Agent", "node"),
        ("Accept-Language", "*"),
        ("Sec-Fetch-Mode", "cors"),
    ];
    let mozilla = [("User-Agent", POWERSHELL)];
    let disguised = [("User-Agent", "curl/8"), ("Accept-Language", "en")];
    let page = [("Origin", "http://peer.example")];

    for (server, line, is_added) in [
        (&rest, "GET /allocations", false),
        (&rest, "GET /id/", false),
        (&rest, "POST /pins/recover", false),
        (&pinsvc, "GET /pins", false),
        (&proxy, "POST /api/v0/version", false),
        (&rest, "GET /content/bafkqaaa", true),
        (&rest, "POST /tokens", true),
        (&rest, "GET /ui/", true),
        (&rest, "POST /ui/download", true),
    ] {
        assert!(admits_dns_name(server, line, &node).await, "{line}");
        assert!(!admits_dns_name(server, line, &page).await, "{line}");

        for headers in [&mozilla[..], &disguised] {
            let is_admitted = admits_dns_name(server, line, headers).await;
            assert_eq!(is_admitted, !is_added, "{line} with {headers:?}");
        }
    }
}

#[tokio::test]
async fn browsers_may_use_a_listed_name_or_any_name_with_credentials() {
    let listed = HttpApi {
        allowed_hosts: vec!["peer.example".into()],
        ..HttpApi::rest()
    };
    let guarded = HttpApi {
        require_token: true,
        ..HttpApi::rest()
    };
    let page = [("Origin", "http://peer.example")];

    for config in [listed, guarded] {
        let server = Served::rest(&config).await;
        assert!(admits_dns_name(&server, "POST /tokens", &page).await);
    }
}
