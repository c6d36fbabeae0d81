//! Tests of the REST API against a fake cluster. The module `replay` covers the recordings.

use std::collections::BTreeMap;

use cluster_compat::api::{self, ClusterApi};
use cluster_compat::config::HttpApi;
use cluster_compat::go::query::path_escape;
use cluster_compat::testing::cluster::PEER;
use cluster_compat::testing::golden::{Answer, Data, Step};
use cluster_compat::testing::served::{LIMIT, Served};
use cluster_compat::types::{Pin, parse_cid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CID: &str = "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM";

fn text(data: &Data) -> &str {
    data.text()
}

fn request(method: &str, target: &str) -> Step {
    Step::request(method, target)
}

/// Returns the JSON body of an error response.
fn error_body(code: u16, message: &str) -> String {
    let error = BTreeMap::from([("message", message)]);
    let message = cluster_compat::go::json::to_string(&error);
    format!("{{\"code\":{code},{}\n", &message[1..])
}

/// Sends a request and asserts that the server rejects it without calling the cluster.
async fn assert_rejected(server: &Served, step: &Step, (status, message): (u16, &str)) {
    let response = server.exchange(step).await;
    let what = format!("{} {}", step.method, step.target);
    assert_eq!(
        (response.status, text(&response.body)),
        (status, error_body(status, message).as_str()),
        "{what}"
    );
    assert_eq!(server.fake.calls(), Vec::<String>::new(), "{what}");
}

#[tokio::test]
async fn cross_origin_write_requires_allowed_origin_and_method() {
    let list = |items: &[&str]| {
        items
            .iter()
            .map(|item| (*item).to_owned())
            .collect::<Vec<_>>()
    };
    let cross = [
        ("Origin", "https://app.example"),
        ("Sec-Fetch-Site", "cross-site"),
    ];
    for (origins, methods, headers, is_allowed) in [
        (&["*"][..], &["GET"][..], &cross[..], false),
        (&[], &[], &cross, false),
        (&["https://other.example"], &["POST"], &cross, false),
        (&["https://*.example"], &["POST"], &cross, true),
        (&["https://app.example"], &[], &cross, true),
        (
            &["*"],
            &["GET"],
            &[
                ("Origin", "http://localhost:8080"),
                ("Sec-Fetch-Site", "same-site"),
            ],
            false,
        ),
        (&["*"], &["GET"], &[("Origin", "null")], false),
        // A same-origin request is allowed even if a reverse proxy has changed its `Host` header.
        (
            &["*"],
            &["GET"],
            &[
                ("Origin", "https://app.example"),
                ("Sec-Fetch-Site", "same-origin"),
            ],
            true,
        ),
        (&["*"], &["GET"], &[], true),
    ] {
        let config = HttpApi {
            cors_allowed_origins: list(origins),
            cors_allowed_methods: list(methods),
            ..HttpApi::rest()
        };
        let server = Served::rest(&config).await;
        let mut step = Step::request(
            "POST",
            "/pins/QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP",
        );
        step.headers = headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let outcome = (
            server.exchange(&step).await.status,
            server.fake.pins().len(),
        );
        assert_eq!(
            outcome,
            if is_allowed { (200, 1) } else { (403, 0) },
            "{origins:?} {methods:?} {headers:?}"
        );
    }
}

#[tokio::test]
async fn malformed_requests_are_rejected_with_go_error_messages() {
    let server = Served::rest(&HttpApi::rest()).await;
    let mut n_requests = 0;

    let encoding = "selected encoding not supported";
    let cids = [
        ("x", "cid too short"),
        ("b", "cid too short"),
        ("é", encoding),
        ("abc", encoding),
        ("Qm", encoding),
        ("xx", encoding),
        ("QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3N", encoding),
        ("QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nnn", encoding),
        ("h123", encoding),
        ("p123", encoding),
        (
            "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3N0",
            "input isn't valid multihash",
        ),
        (
            "bafy",
            "invalid cid: varints malformed, could not reach the end",
        ),
        (
            "bb",
            "invalid cid: varints malformed, could not reach the end",
        ),
        (
            "bafkreif",
            "invalid cid: length greater than remaining number of bytes in buffer",
        ),
        (
            "mAVUSIA",
            "invalid cid: length greater than remaining number of bytes in buffer",
        ),
        ("zz0", "invalid base58 digit ('0')"),
        ("Zz0", "invalid base58 digit ('0')"),
        ("fxo", "encoding/hex: invalid byte: U+0078 'x'"),
        ("f0", "encoding/hex: odd length hex string"),
        (
            "f02551220",
            "invalid cid: expected 1 as the cid version number, got: 2",
        ),
        (
            "f00",
            "invalid cid: expected 1 as the cid version number, got: 0",
        ),
        (
            "k0",
            "invalid cid: expected 1 as the cid version number, got: 0",
        ),
        (
            "\0\0",
            "invalid cid: expected 1 as the cid version number, got: 0",
        ),
        (
            "f015500",
            "invalid cid: multihash too short. must be >= 2 bytes",
        ),
        ("bab1", "illegal base32 data at input byte 2"),
        ("ma*", "illegal base64 data at input byte 1"),
        ("k*", "invalid base36 character ('*')"),
        (
            "🚀a",
            "illegal base256emoji data at input byte 0, char: 'a'",
        ),
        ("recover", encoding),
    ];
    for (cid, error) in cids {
        let message = format!("error decoding Cid: invalid cid: {error}");
        let escaped = path_escape(cid);
        for (method, target) in [
            ("GET", format!("/pins/{escaped}")),
            ("DELETE", format!("/pins/{escaped}?local=true")),
            ("POST", format!("/pins/{escaped}/recover")),
            ("GET", format!("/allocations/{escaped}")),
            ("GET", format!("/pins?filter=nonsense&cids={CID},{escaped}")),
        ] {
            assert_rejected(&server, &request(method, &target), (400, &message)).await;
            n_requests += 1;
        }
        let message = format!(
            "error parsing path: invalid path {}: invalid cid: {error}",
            cluster_compat::go::quote::quote(&format!("/ipfs/{cid}/a"))
        );
        for method in ["POST", "DELETE"] {
            assert_rejected(
                &server,
                &request(method, &format!("/pins/ipfs/{escaped}/a")),
                (400, &message),
            )
            .await;
            n_requests += 1;
        }
    }

    let options = [
        ("replication=x", "parameter replication-min invalid"),
        ("replication-min=1.5", "parameter replication-min invalid"),
        (
            "replication-min=99999999999999999999",
            "parameter replication-min invalid",
        ),
        ("replication-max=0x1", "parameter replication-max invalid"),
        ("shard-size=-1", "parameter shard_size is invalid"),
        (
            "shard-size=18446744073709551616",
            "parameter shard_size is invalid",
        ),
        (
            "expire-at=2999-13-01T00:00:00Z",
            "expire-at cannot be parsed: parsing time \"2999-13-01T00:00:00Z\": month out of range",
        ),
        (
            "expire-in=x",
            "expire-in cannot be parsed: time: invalid duration \"x\"",
        ),
        (
            "expire-in=10",
            "expire-in cannot be parsed: time: missing unit in duration \"10\"",
        ),
        (
            "expire-in=1d",
            "expire-in cannot be parsed: time: unknown unit \"d\" in duration \"1d\"",
        ),
        ("expire-in=999ms", "expire-in duration too short"),
        (
            "pin-update=x",
            "error decoding update option parameter: invalid cid: cid too short",
        ),
        (
            "origins=x",
            "error decoding multiaddress: failed to parse multiaddr \"x\": must begin with /",
        ),
        (
            "origins=/ip4/1.2.3.4/tcp/1",
            "multiaddress does not contain peer ID: protocol not found in multiaddr",
        ),
    ];
    for (query, message) in options {
        for (method, path) in [
            ("GET", format!("/pins/{CID}")),
            ("POST", format!("/pins/{CID}")),
            ("DELETE", format!("/pins/{CID}")),
            ("POST", format!("/pins/{CID}/recover")),
            ("GET", format!("/allocations/{CID}")),
            ("POST", format!("/pins/ipfs/{CID}")),
            ("DELETE", "/pins/ipns/example.org/a".to_string()),
        ] {
            assert_rejected(
                &server,
                &request(method, &format!("{path}?{query}")),
                (400, message),
            )
            .await;
            n_requests += 1;
        }
        let add = with_body(
            &format!("/add?{query}"),
            Some("multipart/form-data; boundary=x"),
            "--x--\r\n",
        );
        assert_rejected(&server, &add, (400, message)).await;
        n_requests += 1;
    }

    for filter in ["undefined", "all", ",", "Pinned", "bogus", "pinned%00"] {
        assert_rejected(
            &server,
            &request("GET", &format!("/pins?filter={filter}")),
            (400, "invalid filter value"),
        )
        .await;
        n_requests += 1;
    }
    for filter in [
        "foo",
        "foo,bar",
        "%20pin",
        "PIN",
        "bad-type",
        "foo&filter=pin",
    ] {
        assert_rejected(
            &server,
            &request("GET", &format!("/allocations?filter={filter}")),
            (400, "invalid filter value"),
        )
        .await;
        n_requests += 1;
    }

    let peers = [
        ("x", "failed to parse peer ID: invalid cid: cid too short"),
        (
            "1",
            "failed to parse peer ID: multihash too short. must be >= 2 bytes",
        ),
        (
            "QmX",
            "failed to parse peer ID: length greater than remaining number of bytes in buffer",
        ),
        (
            "bafyreigxhyyshaovknmxuqstphof2nyek54wqgvu5om5fkwzklsb4se63u",
            "can't convert CID of type \"dag-cbor\" to a peer ID",
        ),
    ];
    for (peer, error) in peers {
        let message = format!("error decoding Peer ID: {error}");
        assert_rejected(
            &server,
            &request("DELETE", &format!("/peers/{peer}")),
            (400, &message),
        )
        .await;
        n_requests += 1;
    }
    for body in [
        "",
        "x",
        "[]",
        "{",
        r#"{"peer_id":1}"#,
        "\"a\"",
        "\u{feff}{}",
    ] {
        assert_rejected(
            &server,
            &with_body("/peers", None, body),
            (400, "error decoding request body"),
        )
        .await;
        n_requests += 1;
    }
    for body in [
        "null",
        "{}",
        r#"{"peer_id":""}"#,
        r#"{"peer_id":"x"}"#,
        r#"{"PEER_ID":"é"} x"#,
    ] {
        assert_rejected(
            &server,
            &with_body("/peers", None, body),
            (400, "error decoding peer_id"),
        )
        .await;
        n_requests += 1;
    }

    let not_multipart = "request Content-Type isn't multipart/form-data";
    for (content_type, message) in [
        (None, not_multipart),
        (Some("text/plain"), not_multipart),
        (Some("multipart/other; boundary=x"), not_multipart),
        (
            Some("multipart/form-data"),
            "no multipart boundary param in Content-Type",
        ),
    ] {
        assert_rejected(
            &server,
            &with_body("/add?shard=x", content_type, ""),
            (400, message),
        )
        .await;
        n_requests += 1;
    }
    for (query, message) in [
        ("layout=x", "layout parameter is invalid"),
        ("format=x", "format parameter is invalid"),
        ("local=x", "parameter local invalid"),
        ("cid-version=x", "parameter cid-version invalid"),
        ("stream-channels=x", "parameter stream-channels invalid"),
        ("no-pin=yes", "parameter no-pin invalid"),
        ("shard=true&shard-size=x", "parameter shard_size is invalid"),
    ] {
        let add = with_body(
            &format!("/add?{query}"),
            Some("multipart/form-data; boundary=x"),
            "--x--\r\n",
        );
        assert_rejected(&server, &add, (400, message)).await;
        n_requests += 1;
    }

    for target in [
        "/",
        "/nothing",
        "/pins/a%2Fb",
        "/pins/foo/bar",
        "/pins/ipfs/a%0Ab",
        "/PINS",
    ] {
        assert_rejected(&server, &request("GET", target), (404, "not found")).await;
        n_requests += 1;
    }
    assert_rejected(&server, &request("POST", "/token"), (401, "unauthorized")).await;
    assert!(n_requests > 300, "{n_requests}");

    // The server still works after all the malformed requests.
    let response = server.exchange(&request("GET", "/version")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (200, "{\"version\":\"1.1.6\"}\n")
    );
}

fn with_body(target: &str, content_type: Option<&str>, body: &str) -> Step {
    let headers = content_type
        .map(|value| ("Content-Type".to_string(), value.to_string()))
        .into_iter()
        .collect();
    Step {
        headers,
        body: Some(Data::Text(body.into())),
        ..request("POST", target)
    }
}

/// Builds a multipart upload of one file named `f`.
fn upload(target: &str) -> Step {
    let body = "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\
                Content-Type: application/octet-stream\r\n\r\nhello\r\n--x--\r\n";
    with_body(target, Some("multipart/form-data; boundary=x"), body)
}

/// The JSON that the fake cluster returns when the file from [`upload`] is added.
const OUTPUT: &str = "{\"name\":\"f\",\"cid\":\"bafkqablimvwgy3y\",\"size\":5,\
                      \"allocations\":[\"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt\"]}";

fn header<'a>(response: &'a Answer, name: &str) -> Vec<&'a str> {
    response
        .headers
        .iter()
        .filter(|(key, _)| key == name)
        .map(|(_, value)| value.as_str())
        .collect()
}

#[tokio::test]
async fn streamed_add_has_a_trailer_only_on_failure() {
    let server = Served::rest(&HttpApi::rest()).await;
    let response = server.exchange(&upload("/add")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (200, format!("{}\n", OUTPUT).as_str())
    );
    assert_eq!(
        (response.framing.as_str(), response.trailers.len()),
        ("chunked", 0)
    );
    for (name, value) in [
        ("Cache-Control", "no-cache"),
        ("Connection", "close"),
        ("Content-Type", "application/json"),
        ("Trailer", "X-Stream-Error"),
        ("X-Chunked-Output", "1"),
    ] {
        assert_eq!(header(&response, name), [value], "{name}");
    }
    server
        .fake
        .fail_late("add", api::Error::internal("boom\nline2"));
    let response = server.exchange(&upload("/add")).await;
    assert_eq!((response.status, response.chunks.len()), (200, 1));
    assert_eq!(
        response.trailers,
        [("X-Stream-Error".to_string(), "boom line2".to_string())]
    );
}

#[tokio::test]
async fn immediate_add_failure_returns_200_except_for_client_errors() {
    let server = Served::rest(&HttpApi::rest()).await;
    server.fake.fail("add", api::Error::internal("boom"));
    let response = server.exchange(&upload("/add")).await;
    assert_eq!(
        (
            response.status,
            text(&response.body),
            response.trailers.len()
        ),
        (200, "", 1)
    );
    server.fake.fail("add", api::Error::bad_request("no parts"));
    let response = server.exchange(&upload("/add")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (400, error_body(400, "no parts").as_str())
    );
    assert_eq!(header(&response, "Trailer"), Vec::<&str>::new());
}

#[tokio::test]
async fn upload_with_expect_continue_gets_the_status_immediately() {
    let server = Served::rest(&HttpApi::rest()).await;
    let mut step = upload("/add");
    step.headers.push(("Expect".into(), "100-continue".into()));
    let response = server.exchange(&step).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (200, format!("{OUTPUT}\n").as_str())
    );
    server.fake.fail("add", api::Error::bad_request("no parts"));
    let response = server.exchange(&step).await;
    assert_eq!(
        (
            response.status,
            text(&response.body),
            response.trailers.len()
        ),
        (200, "", 1)
    );
}

#[tokio::test]
async fn half_closed_clients_receive_the_response() {
    let server = Served::rest(&HttpApi::rest()).await;
    let file = upload("/add").body.unwrap();
    let headers = "Host: x\r\nContent-Type: multipart/form-data; boundary=x\r\nContent-Length: ";
    let pin = format!("POST /pins/{CID}");
    let status = format!("GET /pins/{CID}");
    let uploaded = ("POST /add", text(&file), "0\r\n\r\n");
    for (start, body, end) in [(&*pin, "", "\n"), (&*status, "", "}}}\n"), uploaded] {
        let mut client = TcpStream::connect(server.addr).await.unwrap();
        let request = format!("{start} HTTP/1.1\r\n{headers}{}\r\n\r\n{body}", body.len());
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut response = String::new();
        tokio::time::timeout(LIMIT, client.read_to_string(&mut response))
            .await
            .expect(start)
            .unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with(end),
            "{start}: {response}"
        );
    }
}

#[tokio::test]
async fn invalid_utf8_is_rejected_rather_than_replaced() {
    let server = Served::rest(&HttpApi::rest()).await;
    let refusal = error_body(500, "string field contains invalid UTF-8");
    for target in [
        format!("/pins/{CID}?name=%ff"),
        format!("/pins/{CID}?name=a%ed%a0%80b"),
        format!("/pins/{CID}?meta-a=%ff"),
        format!("/pins/{CID}?meta-%ff=a"),
        format!("/pins/ipfs/{CID}?name=%ff"),
    ] {
        let response = server.exchange(&request("POST", &target)).await;
        assert_eq!(
            (response.status, text(&response.body)),
            (500, refusal.as_str()),
            "{target}"
        );
    }
    assert!(server.fake.pins().is_empty());
    // An add with an invalid name imports the content and fails only when it pins the root.
    let upload = |target: &str| {
        Step {
        headers: vec![("Content-Type".into(), "multipart/form-data; boundary=b".into())],
        body: Some(Data::Text(
            "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\nx\r\n--b--\r\n"
                .into(),
        )),
        ..request("POST", target)
    }
    };
    let response = server.exchange(&upload("/add?name=%ff")).await;
    let trailer = (
        "X-Stream-Error".to_owned(),
        "string field contains invalid UTF-8".to_owned(),
    );
    assert_eq!((response.status, response.trailers), (200, vec![trailer]));
    assert!(text(&response.body).contains("\"error\":\"string field"));
    let response = server
        .exchange(&upload("/add?name=%ff&stream-channels=false"))
        .await;
    assert_eq!(
        (response.status, text(&response.body)),
        (500, refusal.as_str())
    );
    assert!(server.fake.pins().is_empty());
    let response = server
        .exchange(&request(
            "POST",
            &format!("/pins/{CID}?name=%ef%bf%bd&x=%ff"),
        ))
        .await;
    assert_eq!(
        response.status, 200,
        "U+FFFD is valid, and unknown parameters are not checked"
    );
}

#[tokio::test]
async fn pin_by_cid_honors_direct_mode() {
    let server = Served::rest(&HttpApi::rest()).await;
    let response = server
        .exchange(&request("POST", &format!("/pins/{CID}?mode=direct")))
        .await;
    assert!(
        text(&response.body).contains("\"mode\":\"direct\""),
        "{}",
        text(&response.body)
    );
    assert!(
        text(&response.body).contains("\"max_depth\":0"),
        "{}",
        text(&response.body)
    );
}

#[tokio::test]
async fn buffered_add_returns_one_list_or_one_error() {
    let server = Served::rest(&HttpApi::rest()).await;
    let response = server.exchange(&upload("/add?stream-channels=false")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (200, format!("[{}]\n", OUTPUT).as_str())
    );
    assert_eq!(header(&response, "Cache-Control"), ["no-cache"]);
    assert_eq!(header(&response, "Trailer"), Vec::<&str>::new());
    server.fake.fail_late("add", api::Error::internal("boom"));
    let response = server.exchange(&upload("/add?stream-channels=false")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (500, error_body(500, "boom").as_str())
    );
    assert_eq!(header(&response, "Connection"), ["close"]);
}

#[tokio::test]
async fn streams_that_fail_report_it_in_the_status_or_in_the_trailer() {
    let server = Served::rest(&HttpApi::rest()).await;
    server.fake.insert_pin(Pin::new(parse_cid(CID).unwrap()));
    for (method, name, target) in [
        ("GET", "peers", "/peers"),
        ("GET", "allocations", "/allocations"),
        ("GET", "status_all", "/pins"),
    ] {
        server
            .fake
            .fail_late(name, api::Error::internal("mid\nerr <x>"));
        let response = server.exchange(&request(method, target)).await;
        let trailers: Vec<_> = response
            .trailers
            .iter()
            .map(|(_, value)| value.as_str())
            .collect();
        assert_eq!(
            (response.status, response.chunks.len(), trailers),
            (200, 1, vec!["", "mid err <x>"]),
            "{target}"
        );
        server.fake.fail(name, api::Error::internal("first err"));
        let response = server.exchange(&request(method, target)).await;
        assert_eq!(
            (response.status, text(&response.body)),
            (500, error_body(500, "first err").as_str()),
            "{target}"
        );
        assert_eq!(
            (header(&response, "Trailer"), response.trailers.len()),
            (vec!["X-Stream-Error"], 0),
            "{target}"
        );
    }
}

#[tokio::test]
async fn errors_of_the_cluster_keep_their_status() {
    let server = Served::rest(&HttpApi::rest()).await;
    for (name, method, target) in [
        ("id", "GET", "/id"),
        ("version", "GET", "/version"),
        (
            "peer_rm",
            "DELETE",
            "/peers/12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
        ),
        (
            "pin",
            "POST",
            "/pins/QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
        ),
        (
            "unpin",
            "DELETE",
            "/pins/QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
        ),
        (
            "status",
            "GET",
            "/pins/QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
        ),
        (
            "recover",
            "POST",
            "/pins/QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM/recover",
        ),
        ("pin_path", "POST", "/pins/ipns/a"),
        ("unpin_path", "DELETE", "/pins/ipns/a"),
        ("repo_gc", "POST", "/ipfs/gc"),
        ("connect_graph", "GET", "/health/graph"),
        ("alerts", "GET", "/health/alerts"),
        ("bandwidth", "GET", "/health/bandwidth"),
        ("metrics", "GET", "/monitor/metrics/ping"),
        ("metric_names", "GET", "/monitor/metrics"),
    ] {
        for (error, status) in [
            (api::Error::internal("a <b>"), 500),
            (api::Error::not_found(), 404),
            (api::Error::bad_request("c"), 400),
        ] {
            server.fake.fail(name, error.clone());
            let response = server.exchange(&request(method, target)).await;
            let expected = error_body(status, &error.message);
            assert_eq!(
                (response.status, text(&response.body)),
                (status, expected.as_str()),
                "{target}"
            );
        }
    }
}

#[tokio::test]
async fn audit_streams_rows_and_rejects_invalid_booleans() {
    let server = Served::rest(&HttpApi::rest()).await;
    let refused = r#"parameter all is neither true nor false: "maybe""#;
    assert_rejected(
        &server,
        &request("GET", "/health/audit?all=maybe"),
        (400, refused),
    )
    .await;
    server
        .fake
        .pin(Pin::new(parse_cid(CID).unwrap()))
        .await
        .unwrap();
    assert_eq!(
        server
            .exchange(&request("GET", "/health/audit"))
            .await
            .status,
        204
    );
    let response = server
        .exchange(&request("GET", "/health/audit?all=true"))
        .await;
    let row = format!(
        "{{\"cid\":\"{CID}\",\"name\":\"\",\"min\":1,\"max\":1,\"held\":1,\"missing\":0,\"surplus\":0,\"peers\":[]}}\n"
    );
    assert_eq!((response.status, text(&response.body)), (200, row.as_str()));
}

#[tokio::test]
async fn move_and_drain_accept_peer_names_and_ids() {
    let server = Served::rest(&HttpApi::rest()).await;
    let mut pin = Pin::new(parse_cid(CID).unwrap());
    pin.allocations = Some(vec![PEER.parse().unwrap()]);
    server.fake.insert_pin(pin);
    let other = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";
    for (target, refused) in [
        (
            "/pins/x/move?to=peer0",
            "error decoding Cid: invalid cid: cid too short",
        ),
        (
            &format!("/pins/{CID}/move"),
            "parameter to is missing: the peer that receives the replica",
        ),
        ("/peers/nobody/drain", "no member is called nobody"),
        (
            "/peers/rebalance?dry-run=1",
            r#"parameter dry-run is neither true nor false: "1""#,
        ),
        (
            "/peers/rebalance?max-bytes=-1",
            r#"parameter max-bytes is not a number of bytes: "-1""#,
        ),
    ] {
        assert_rejected(&server, &request("POST", target), (400, refused)).await;
    }
    let response = server
        .exchange(&request(
            "POST",
            &format!("/pins/{CID}/move?to={other}&from=peer0"),
        ))
        .await;
    let moved =
        format!(r#"{{"cid":"{CID}","name":"","from":"{PEER}","to":"{other}","bytes":null}}"#);
    assert_eq!(
        (response.status, text(&response.body).trim_end()),
        (200, moved.as_str())
    );
    let response = server
        .exchange(&request("POST", &format!("/peers/peer0/drain?to={other}")))
        .await;
    assert_eq!(response.status, 200, "{}", text(&response.body));
    let drained = server.exchange(&request("GET", "/peers/drained")).await;
    assert!(
        text(&drained.body).contains(&format!(r#""to":"{other}""#)),
        "{}",
        text(&drained.body)
    );
    assert_eq!(
        server
            .exchange(&request("DELETE", "/peers/peer0/drain"))
            .await
            .status,
        204
    );
    assert_eq!(
        text(
            &server
                .exchange(&request("GET", "/peers/drained"))
                .await
                .body
        )
        .trim_end(),
        "[]"
    );
    assert_eq!(
        server
            .exchange(&request("POST", "/peers/rebalance"))
            .await
            .status,
        204
    );
}

#[tokio::test]
async fn only_a_client_that_prefers_error_codes_gets_them() {
    let server = Served::rest(&HttpApi::rest()).await;
    let mut step = request("GET", &format!("/allocations/{CID}"));
    let plain = server.exchange(&step).await;

    step.headers.push(("Prefer".into(), "error-codes".into()));
    let coded = server.exchange(&step).await;

    assert!(header(&plain, "X-Cluster-Failure").is_empty());
    assert_eq!(header(&coded, "X-Cluster-Failure"), ["pin_not_found"]);
    assert_eq!((coded.status, text(&coded.body)), (404, text(&plain.body)));
}
