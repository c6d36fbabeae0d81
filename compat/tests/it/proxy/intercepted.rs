//! Tests of the RPC commands that the proxy intercepts and executes on the cluster instead of the
//! daemon.

use cluster_compat::api::{self, ClusterApi};
use cluster_compat::config;
use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use cluster_compat::types::{PinMode, parse_multiaddr};

use super::harness::*;

#[tokio::test]
async fn pin_add_uses_all_arguments_and_honors_recursive_false() {
    let (server, _kubo) = with_kubo().await;
    let response = post(
        &server,
        &format!("/api/v0/pin/add?arg={ALPHA}&arg={BRAVO}&recursive=false&name=n"),
    )
    .await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{BRAVO}\"]}}")
    );
    let pins = server.fake.pins();
    assert!(
        pins.iter()
            .all(|pin| pin.max_depth == 0 && pin.options.name == "n"),
        "{pins:?}"
    );
    let response = post(&server, &format!("/api/v0/pin/add?arg={ABSENT}&arg=foo")).await;
    assert_eq!(response.status, 500);
    assert_eq!(
        server.fake.pins().len(),
        2,
        "nothing is pinned if an argument is invalid"
    );
    let response = post(
        &server,
        &format!("/api/v0/pin/rm?arg={ALPHA}&arg=/ipfs/{BRAVO}"),
    )
    .await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{BRAVO}\"]}}")
    );
    assert!(server.fake.pins().is_empty());
}

#[tokio::test]
async fn arguments_are_read_from_a_multipart_stdin_file() {
    let (server, _kubo) = with_kubo().await;
    let form = |lines: &str| {
        format!(
            "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"stdin\"\r\n\
             Content-Type: application/octet-stream\r\n\r\n{lines}\r\n--b--\r\n"
        )
    };
    let body = form(&format!("{BRAVO}\r\n/ipfs/{ABSENT}\n"));
    let target = format!("/api/v0/pin/add?arg={ALPHA}");
    let response = send(&server, "POST", &target, FORM, body.as_bytes()).await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{BRAVO}\",\"{ABSENT}\"]}}")
    );
    let body = form(&format!("{BRAVO}\nfoo"));
    let response = send(&server, "POST", "/api/v0/pin/rm", FORM, body.as_bytes()).await;
    assert!(
        response.status == 500 && text(&response).contains("invalid path \\\"foo\\\""),
        "{response:?}"
    );
    assert_eq!(server.fake.pins().len(), 3);
    let response = send(
        &server,
        "POST",
        "/api/v0/pin/rm",
        FORM,
        form(BRAVO).as_bytes(),
    )
    .await;
    assert_eq!(text(&response), format!("{{\"Pins\":[\"{BRAVO}\"]}}"));
    let response = send(&server, "POST", &target, FORM, b"--b\r\nContent-Disp").await;
    assert!(
        response.status == 500 && text(&response).contains("error reading request"),
        "{response:?}"
    );
}

#[tokio::test]
async fn pin_ls_reports_cluster_status_on_request() {
    let (server, _kubo) = with_kubo().await;
    let peer = cluster_compat::testing::samples::peer(1);
    for (cid, status, error) in [(ALPHA, "pinning", ""), (BRAVO, "pin_error", "no")] {
        server.fake.insert_pin(pin(cid, PinMode::Recursive, ""));
        let info = format!(
            r#"{{"cid":"{cid}","peer_map":{{"{peer}":{{"peername":"one","status":"{status}","error":"{error}",
            "timestamp":"2026-01-02T03:04:05Z","attempt_count":0,"priority_pin":false}}}}}}"#
        );
        server
            .fake
            .insert_info(serde_json::from_str(&info).unwrap());
    }
    let ls = async |query: &str| {
        text(&post(&server, &format!("/api/v0/pin/ls?{query}")).await).to_string()
    };
    let alpha = format!("{{\"Cid\":\"{ALPHA}\",\"Type\":\"recursive\",\"Status\":\"pinning\"}}");
    let bravo = format!(
        "{{\"Cid\":\"{BRAVO}\",\"Type\":\"recursive\",\"Status\":\"pin_error\",\"Error\":\"one: no\"}}"
    );
    assert_eq!(
        ls(&format!(
            "stream=true&arg={ALPHA}&type=recursive&cluster-status=true"
        ))
        .await,
        alpha
    );
    let all = ls("stream=true&type=recursive&cluster-status=true").await;
    let mut lines: Vec<_> = all.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, [&alpha, &bravo]);
    assert_eq!(ls("stream=true&type=direct&cluster-status=true").await, "");
    let plain = format!("{{\"Cid\":\"{ALPHA}\",\"Type\":\"recursive\"}}");
    assert_eq!(
        ls(&format!("stream=true&arg={ALPHA}&type=recursive")).await,
        plain,
        "without the option"
    );
}

#[tokio::test]
async fn lists_are_filtered_by_type_and_name() {
    let (server, _kubo) = with_kubo().await;
    server
        .fake
        .insert_pin(pin(ALPHA, PinMode::Recursive, "one"));
    server.fake.insert_pin(pin(BRAVO, PinMode::Direct, ""));
    let ls = async |query: &str| {
        text(&post(&server, &format!("/api/v0/pin/ls?{query}")).await).to_string()
    };
    assert_eq!(
        ls("type=direct").await,
        format!("{{\"Keys\":{{\"{BRAVO}\":{{\"Type\":\"direct\"}}}}}}")
    );
    assert_eq!(
        ls("stream=true&type=direct").await,
        format!("{{\"Cid\":\"{BRAVO}\",\"Type\":\"direct\"}}\n")
    );
    assert_eq!(
        ls("stream=true&names=true&type=recursive").await,
        format!("{{\"Cid\":\"{ALPHA}\",\"Name\":\"one\",\"Type\":\"recursive\"}}\n")
    );
    assert_eq!(
        ls("name=ne").await,
        format!("{{\"Keys\":{{\"{ALPHA}\":{{\"Type\":\"recursive\",\"Name\":\"one\"}}}}}}")
    );
    assert!(
        ls("type=nonsense")
            .await
            .contains("invalid type 'nonsense', must be one of {direct, indirect, recursive, all}")
    );
    assert!(
        ls(&format!("type=direct&arg={ALPHA}"))
            .await
            .contains("is not pinned")
    );
    let both = ls(&format!("stream=true&arg={ALPHA}&arg=/ipfs/{BRAVO}")).await;
    assert_eq!(both.lines().count(), 2);
    server
        .fake
        .fail_late("allocations", api::Error::internal("state\nfailed"));
    let response = post(&server, "/api/v0/pin/ls?stream=true").await;
    assert_eq!(
        (response.status, response.trailers),
        (200, vec![("X-Stream-Error".into(), "state failed".into())])
    );
}

#[tokio::test]
async fn sharded_root_is_listed_as_recursive() {
    let (server, _kubo) = with_kubo().await;
    let mut root = pin(ALPHA, PinMode::Direct, "");
    root.pin_type = cluster_compat::types::PinType::Meta;
    server.fake.insert_pin(root);

    let line = format!("{{\"Cid\":\"{ALPHA}\",\"Type\":\"recursive\"}}\n");
    for (kind, expected) in [("all", &*line), ("recursive", &*line), ("direct", "")] {
        let response = post(&server, &format!("/api/v0/pin/ls?stream=true&type={kind}")).await;
        assert_eq!(text(&response), expected, "{kind}");
    }
}

#[tokio::test]
async fn late_error_is_the_last_line_behind_nginx() {
    let (server, _kubo) = with_kubo().await;
    server.fake.insert_pin(pin(ALPHA, PinMode::Recursive, ""));
    server
        .fake
        .fail_late("allocations", api::Error::internal("failed late"));

    let request = "POST /api/v0/pin/ls?stream=true HTTP/1.0\r\nHost: x\r\nConnection: close\r\n\
                   User-Agent: kubo\r\n\r\n";
    let reply = cluster_compat::testing::golden::send(server.addr, request.as_bytes()).await;
    let reply = String::from_utf8(reply.unwrap()).unwrap();

    assert!(reply.contains(ALPHA), "{reply}");
    assert_eq!(
        reply.lines().last(),
        Some(r#"{"Message":"failed late","Code":0,"Type":"error"}"#)
    );
}

#[tokio::test]
async fn pin_ls_relays_resolve_errors_and_forwards_indirect_queries() {
    let (server, kubo) = with_kubo().await;
    let response = post(
        &server,
        &format!("/api/v0/pin/ls?arg=/ipfs/{ALPHA}/nothere"),
    )
    .await;
    assert_eq!(
        (response.status, text(&response)),
        (
            500,
            "{\"Message\":\"could not resolve name\",\"Code\":0,\"Type\":\"error\"}"
        )
    );
    let mut rules = header_rules();
    let line = format!("{{\"Cid\":\"{BRAVO}\",\"Type\":\"indirect through {ALPHA}\"}}\n");
    rules.push(Rule::stream("POST /api/v0/pin/ls", &[&line], None));
    kubo.set_rules(rules);
    let target = format!("/api/v0/pin/ls?type=indirect&stream=true&arg={BRAVO}");
    let response = post(&server, &target).await;
    assert_eq!(
        (text(&response), header(&response, "Server")),
        (line.as_str(), Some("kubo/0.42.0"))
    );
    assert_eq!(kubo.saw("POST /api/v0/pin/ls"), [format!("POST {target}")]);
    assert!(
        server.fake.calls().iter().all(|call| call == "resolve"),
        "{:?}",
        server.fake.calls()
    );
}

#[tokio::test]
async fn daemon_headers_are_copied_and_cached() {
    let (server, kubo) = with_kubo().await;
    for _ in 0..3 {
        let response = post(&server, "/api/v0/pin/ls").await;
        assert_eq!(header(&response, "Vary"), Some(VARY));
        assert_eq!(
            header(&response, "Server"),
            Some("ipfs-cluster/ipfsproxy/1.1.6")
        );
    }
    assert_eq!(kubo.saw("OPTIONS /api/v0/pin/ls").len(), 3);
    assert_eq!(kubo.saw("version").len(), 1);
    let preflight = &kubo.requests()[0].head;
    assert!(
        preflight.contains("\r\nAccess-Control-Request-Method: POST"),
        "{preflight}"
    );
    assert!(
        preflight.contains("\r\nUser-Agent: Go-http-client/1.1"),
        "{preflight}"
    );
}

#[tokio::test]
async fn extra_header_names_are_case_insensitive() {
    let kubo = FakeKubo::start().await.unwrap();
    let head = "HTTP/1.1 200 OK\r\nX-Custom: 1\r\nX-Custom: 2\r\nServer: kubo\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    kubo.set_rules(vec![Rule::new("/own/path", vec![Part::Bytes(head.into())])]);
    let server = Served::proxy(&config::Proxy {
        node_multiaddress: parse_multiaddr(kubo.multiaddr()).unwrap(),
        extract_headers_path: "/own/path".into(),
        extract_headers_extra: vec!["x-CUSTOM".into(), "Server".into()],
        ..config::Proxy::default()
    })
    .await;
    let response = post(&server, "/api/v0/pin/ls?arg=foo").await;
    let custom: Vec<&str> = response
        .headers
        .iter()
        .filter(|(name, _)| name == "X-Custom")
        .map(|(_, value)| value.as_str())
        .collect();
    assert_eq!(
        custom,
        ["1", "2"],
        "error responses have the extra headers too"
    );
    assert_eq!(
        header(&response, "Server"),
        Some("ipfs-cluster/ipfsproxy/1.1.6")
    );
}

#[tokio::test]
async fn browser_requests_are_rejected_if_the_daemon_rejects_them() {
    let (server, kubo) = with_kubo().await;
    let refusal = "HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n\
                   Vary: Origin\r\nConnection: close\r\nContent-Length: 16\r\n\r\n403 - Forbidden\n";
    let mut rules = vec![Rule::new(
        "POST /api/v0/version",
        vec![Part::Bytes(refusal.into())],
    )];
    rules.extend(header_rules());
    kubo.set_rules(rules);
    for (method, line) in [
        ("POST", "Origin: http://evil.example\r\n"),
        ("POST", "Referer: http://evil.example/x\r\n"),
        ("GET", "User-Agent: Mozilla/5.0\r\n"),
    ] {
        let response = send(
            &server,
            method,
            &format!("/api/v0/pin/add?arg={ALPHA}"),
            line,
            b"",
        )
        .await;
        assert_eq!(
            (response.status, text(&response)),
            (403, "403 - Forbidden\n"),
            "{line}"
        );
        assert_eq!(header(&response, "X-Content-Type-Options"), Some("nosniff"));
        assert_eq!(header(&response, "Server"), None);
    }
    assert!(server.fake.pins().is_empty());

    // Kubo would refuse PowerShell's agent, so it must not be asked about it.
    kubo.set_rules(header_rules());
    let powershell = "User-Agent: Mozilla/5.0 (Windows NT 10.0) PowerShell/7.5.0\r\n";
    let response = send(&server, "POST", "/api/v0/pin/ls", powershell, b"").await;
    assert_eq!(response.status, 200);
    let requests = kubo.requests();
    assert!(!requests.iter().any(|seen| seen.head.contains("PowerShell")));

    let response = send(
        &server,
        "POST",
        "/api/v0/pin/ls",
        "User-Agent: curl/8\r\n",
        b"",
    )
    .await;
    assert_eq!(response.status, 200);
}

#[tokio::test]
async fn intercepted_commands_work_while_daemon_is_down() {
    let (server, kubo) = with_kubo().await;
    assert_eq!(post(&server, "/api/v0/pin/ls").await.status, 200);
    kubo.stop().await;
    let response = post(&server, "/api/v0/pin/ls").await;
    assert_eq!(
        (response.status, text(&response), header(&response, "Vary")),
        (200, "{\"Keys\":{}}", None)
    );
    for (method, target) in [
        ("POST", "/api/v0/id"),
        ("POST", "/api/v0/cat?arg=x"),
        ("OPTIONS", "/x"),
        ("GET", "/"),
    ] {
        let response = send(&server, method, target, "", b"").await;
        assert_eq!(
            (response.status, header(&response, "Content-Type")),
            (502, Some("application/json")),
            "{target}"
        );
        assert!(
            text(&response).contains("daemon of this cluster peer does not respond"),
            "{response:?}"
        );
    }
    assert!(text(&post(&server, "/api/v0/version").await).contains("\"Version\":\"0.42.0\""));
    let response = send(&server, "POST", "/api/v0/block/put?pin=true", "", b"x").await;
    assert!(
        response.status == 500 && text(&response).contains("connect: connection refused"),
        "{response:?}"
    );
}

const PART: &str = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"d%2Fa.txt\"\r\n\
                    Content-Type: application/octet-stream\r\n\r\nalpha\r\n";
const FORM: &str = "Content-Type: multipart/form-data; boundary=b\r\n";

#[tokio::test]
async fn add_imports_into_the_cluster_and_streams_events() {
    let (server, kubo) = with_kubo().await;
    let body = format!("{PART}{PART}--b--\r\n");
    let response = send(&server, "POST", "/api/v0/add", FORM, body.as_bytes()).await;
    assert_eq!(
        (
            response.status,
            response.framing.as_str(),
            response.chunks.len()
        ),
        (200, "chunked", 2)
    );
    assert!(
        text(&response).starts_with("{\"Name\":\"d/a.txt\",\"Hash\":\"ba"),
        "{}",
        text(&response)
    );
    assert_eq!(header(&response, "X-Chunked-Output"), Some("1"));
    assert_eq!(header(&response, "Trailer"), Some("X-Stream-Error"));
    assert_eq!(header(&response, "Cache-Control"), Some("no-cache"));
    assert!(response.trailers.is_empty());
    assert!(
        kubo.saw("/add")
            .iter()
            .all(|line| line.starts_with("OPTIONS"))
    );

    let response = send(
        &server,
        "POST",
        "/api/v0/add?stream-channels=false&pin=false",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert!(
        text(&response).starts_with("[{\"Name\":") && text(&response).ends_with("}]\n"),
        "{}",
        text(&response)
    );
    assert_eq!(response.framing, "content-length");

    let response = send(
        &server,
        "POST",
        "/api/v0/add?pin-name=mine&progress=true",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert!(
        text(&response)
            .lines()
            .all(|line| line.starts_with("{\"Name\":\"d")),
        "{}",
        text(&response)
    );
    assert!(
        server
            .fake
            .pins()
            .iter()
            .any(|pin| pin.options.name == "mine")
    );

    let unnamed = PART.replace("; filename=\"d%2Fa.txt\"", "") + "--b--\r\n";
    let response = send(&server, "POST", "/api/v0/add", FORM, unnamed.as_bytes()).await;
    let event: serde_json::Value = serde_json::from_str(text(&response)).unwrap();
    assert_eq!(event["Name"], event["Hash"], "{event}");

    server.fake.fail_late(
        "add",
        api::Error::internal("failed to put block on all destinations"),
    );
    let response = send(&server, "POST", "/api/v0/add", FORM, body.as_bytes()).await;
    let failure =
        "{\"Message\":\"failed to put block on all destinations\",\"Code\":0,\"Type\":\"error\"}";
    assert_eq!(
        (response.status, text(&response)),
        (500, failure),
        "no CID is reported for a failed upload"
    );
    let response = send(
        &server,
        "POST",
        "/api/v0/add?stream-channels=false",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert_eq!(
        text(&response),
        "{\"code\":500,\"message\":\"failed to put block on all destinations\"}\n"
    );
}

#[tokio::test]
async fn invalid_uploads_are_rejected() {
    let (server, _kubo) = with_kubo().await;
    let body = format!("{PART}--b--\r\n");
    let response = send(
        &server,
        "POST",
        "/api/v0/add?fscache=true",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert!(
        response.status == 500 && text(&response).contains("fscache is not supported"),
        "{response:?}"
    );
    let response = send(
        &server,
        "POST",
        "/api/v0/add?raw-leaves=maybe",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert!(
        text(&response).contains("error parsing options:parameter raw-leaves invalid"),
        "{response:?}"
    );
    let response = send(
        &server,
        "POST",
        "/api/v0/add",
        FORM,
        b"--b\r\nContent-Type: text/plain\r\n\r\nx\r\n--b--\r\n",
    )
    .await;
    assert_eq!(response.status, 400, "{response:?}");
    assert!(server.fake.pins().is_empty());
    let response = send(&server, "POST", "/api/v0/add", FORM, b"garbage").await;
    assert!(
        response.status == 500 && text(&response).contains("multipart: NextPart: EOF"),
        "{response:?}"
    );
}

#[tokio::test]
async fn blocks_and_nodes_stored_by_the_daemon_are_pinned() {
    let (server, kubo) = with_kubo().await;
    let object = format!("{{\"Key\":\"{ALPHA}\",\"Size\":3}}\n");
    let mut rules = header_rules();
    rules.insert(
        0,
        Rule::stream(
            "POST /api/v0/block/put",
            &[&object, &object[..9], &object[9..]],
            Some("daemon late"),
        ),
    );
    let node = format!("{{\"Cid\":{{\"/\":\"{BRAVO}\"}}}}\n");
    rules.insert(0, Rule::stream("POST /api/v0/dag/put", &[&node], None));
    rules.insert(
        0,
        Rule::stream(
            "POST /api/v0/dag/put",
            &[&node],
            Some("the next node is invalid"),
        )
        .times(1),
    );
    kubo.set_rules(rules);
    let response = send(
        &server,
        "POST",
        "/api/v0/block/put?pin=true&x=1",
        FORM,
        b"body",
    )
    .await;
    assert_eq!(
        (response.status, text(&response)),
        (200, [&object[..], &object].concat().as_str())
    );
    assert_eq!(
        response.trailers,
        [("X-Stream-Error".to_string(), "daemon late".to_string())]
    );
    assert_eq!(
        kubo.saw("POST /api/v0/block/put"),
        ["POST /api/v0/block/put?pin=true&x=1"]
    );
    // Kubo reports a node before it stores it, and stores nothing if the command fails later.
    let response = send(
        &server,
        "POST",
        "/api/v0/dag/put?pin=true&a=b",
        FORM,
        b"body",
    )
    .await;
    assert!(
        response.status == 500 && text(&response).contains("the next node is invalid"),
        "{response:?}"
    );
    assert_eq!(server.fake.pins().len(), 1);
    let response = send(
        &server,
        "POST",
        "/api/v0/dag/put?pin=true&a=b",
        FORM,
        b"body",
    )
    .await;
    assert_eq!((response.status, text(&response)), (200, node.as_str()));
    assert_eq!(
        kubo.saw("POST /api/v0/dag/put"),
        ["POST /api/v0/dag/put?a=b&pin=false"; 2]
    );
    assert_eq!(server.fake.pins().len(), 2);
    let response = send(&server, "POST", "/api/v0/block/put", FORM, b"body").await;
    assert_eq!(
        header(&response, "Server"),
        Some("kubo/0.42.0"),
        "without pin=true the request is forwarded"
    );
}

#[tokio::test]
async fn blocks_with_links_are_not_pinned_by_the_daemon() {
    let (server, kubo) = with_kubo().await;
    let mut rules = header_rules();
    rules.insert(
        0,
        Rule::stream(
            "POST /api/v0/block/put",
            &[&format!("{{\"Key\":\"{ALPHA}\"}}\n")],
            None,
        ),
    );
    kubo.set_rules(rules);
    for query in ["cid-codec=dag-pb&pin=1", "f=v0&pin=true"] {
        assert_eq!(
            send(
                &server,
                "POST",
                &format!("/api/v0/block/put?{query}"),
                FORM,
                b"body"
            )
            .await
            .status,
            200
        );
    }
    let requests = kubo.saw("POST /api/v0/block/put");
    assert!(
        requests.len() == 2 && requests.iter().all(|line| line.ends_with("&pin=false")),
        "{requests:?}"
    );
    assert_eq!(server.fake.pins().len(), 1);
}

#[tokio::test]
async fn pin_update_replaces_the_old_pin() {
    let (server, _kubo) = with_kubo().await;
    for (query, error) in [("", "from-path"), ("?arg=x", "to-path")] {
        let response = post(&server, &format!("/api/v0/pin/update{query}")).await;
        let expected = format!(
            "{{\"Message\":\"argument \\\"{error}\\\" is required\",\"Code\":0,\"Type\":\"error\"}}"
        );
        assert_eq!((response.status, text(&response)), (400, expected.as_str()));
    }
    server.fake.insert_pin(pin(ALPHA, PinMode::Recursive, ""));
    let response = post(
        &server,
        &format!("/api/v0/pin/update?arg={ALPHA}&arg={ALPHA}"),
    )
    .await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{ALPHA}\"]}}")
    );
    assert_eq!(
        server.fake.pins().len(),
        1,
        "updating a pin to itself keeps it"
    );
    let response = post(
        &server,
        &format!("/api/v0/pin/update?arg={ALPHA}&arg={BRAVO}"),
    )
    .await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{BRAVO}\"]}}")
    );
    let left: Vec<String> = server
        .fake
        .pins()
        .iter()
        .map(|pin| pin.cid.to_string())
        .collect();
    assert_eq!(left, [BRAVO]);
}

#[tokio::test]
async fn options_are_parsed_like_kubo() {
    let (server, kubo) = with_kubo().await;
    let both = [ALPHA, BRAVO];
    // Every spelling of `unpin=false` keeps the old pin, and an invalid value leaves the pinset
    // unchanged.
    for (unpin, status, kept) in [
        ("&unpin=False", 200, 2),
        ("&unpin=FALSE", 200, 2),
        ("&unpin=f", 200, 2),
        ("&unpin=0", 200, 2),
        ("&unpin=no", 400, 1),
        ("&unpin=true&unpin=false", 400, 1),
        ("&unpin=", 200, 1),
        ("&unpin=True", 200, 1),
    ] {
        for cid in both {
            // Ignore a failure to unpin, because the CID may not be pinned.
            let _ = server.fake.unpin(cid.parse().unwrap()).await;
        }
        server.fake.insert_pin(pin(ALPHA, PinMode::Recursive, ""));
        let response = post(
            &server,
            &format!("/api/v0/pin/update?arg={ALPHA}&arg={BRAVO}{unpin}"),
        )
        .await;
        assert_eq!(
            (response.status, server.fake.pins().len()),
            (status, kept),
            "{unpin}: {response:?}"
        );
    }
    let response = post(
        &server,
        &format!("/api/v0/pin/add?arg={ALPHA}&r=False&n=short"),
    )
    .await;
    assert_eq!(response.status, 200);
    let found = server
        .fake
        .pins()
        .into_iter()
        .find(|pin| pin.cid.to_string() == ALPHA)
        .unwrap();
    assert_eq!((found.max_depth, found.options.name.as_str()), (0, "short"));
    let ls = async |query: &str| {
        text(&post(&server, &format!("/api/v0/pin/ls?{query}")).await).to_string()
    };
    assert_eq!(
        ls("t=direct").await,
        format!("{{\"Keys\":{{\"{ALPHA}\":{{\"Type\":\"direct\"}}}}}}")
    );
    assert_eq!(
        ls("s&n=sho").await,
        format!("{{\"Cid\":\"{ALPHA}\",\"Name\":\"short\",\"Type\":\"direct\"}}\n")
    );
    let body = format!("{PART}--b--\r\n");
    let n_pins = server.fake.pins().len();
    for hash in ["only-hash=True", "only-hash", "n=1"] {
        let response = send(
            &server,
            "POST",
            &format!("/api/v0/add?{hash}"),
            FORM,
            body.as_bytes(),
        )
        .await;
        assert_eq!(
            (response.status, server.fake.pins().len()),
            (200, n_pins),
            "{hash}: {response:?}"
        );
    }
    let response = send(
        &server,
        "POST",
        "/api/v0/add?pin=False&wrap-with-directory=",
        FORM,
        body.as_bytes(),
    )
    .await;
    assert_eq!(
        (response.status, server.fake.pins().len()),
        (200, n_pins),
        "{response:?}"
    );
    // A `block/put` request with `pin=true` must also pin the block in the cluster.
    let mut rules = header_rules();
    let object = format!("{{\"Key\":\"{ABSENT}\",\"Size\":3}}\n");
    rules.insert(0, Rule::stream("POST /api/v0/block/put", &[&object], None));
    kubo.set_rules(rules);
    send(&server, "POST", "/api/v0/block/put?pin=True", FORM, b"body").await;
    assert_eq!(server.fake.pins().len(), n_pins + 1);
}

#[tokio::test]
async fn non_recursive_pin_rm_keeps_a_recursive_pin() {
    let (server, _kubo) = with_kubo().await;
    server.fake.insert_pin(pin(ALPHA, PinMode::Recursive, ""));
    server.fake.insert_pin(pin(BRAVO, PinMode::Direct, ""));
    for no in ["recursive=false", "recursive=False", "r=0"] {
        let response = post(&server, &format!("/api/v0/pin/rm?arg={ALPHA}&{no}")).await;
        let expected = format!(
            "{{\"Message\":\"{ALPHA} is pinned recursively\",\"Code\":0,\"Type\":\"error\"}}"
        );
        assert_eq!((response.status, text(&response)), (500, expected.as_str()));
    }
    assert_eq!(server.fake.pins().len(), 2);
    let response = post(
        &server,
        &format!("/api/v0/pin/rm?arg={BRAVO}&recursive=false"),
    )
    .await;
    assert_eq!(text(&response), format!("{{\"Pins\":[\"{BRAVO}\"]}}"));
    let response = post(&server, &format!("/api/v0/pin/rm?arg={ALPHA}&recursive=")).await;
    assert_eq!(text(&response), format!("{{\"Pins\":[\"{ALPHA}\"]}}"));
}

#[tokio::test]
async fn repo_stat_reports_cluster_sizes() {
    let (server, kubo) = with_kubo().await;
    server
        .fake
        .set_repo_stat(cluster_compat::types::IpfsRepoStat {
            repo_size: 7,
            storage_max: 9,
        });
    let mut rules = header_rules();
    let own = "{\"RepoSize\":1,\"StorageMax\":2,\"NumObjects\":3,\"RepoPath\":\"/r\",\"Version\":\"fs-repo@18\"}\n";
    rules.push(Rule::reply("POST /api/v0/repo/stat", "200 OK", own));
    kubo.set_rules(rules);
    let response = post(&server, "/api/v0/repo/stat").await;
    let expected = "{\"RepoSize\":7,\"StorageMax\":9,\"NumObjects\":3,\"RepoPath\":\"/r\",\"Version\":\"fs-repo@18\"}";
    assert_eq!(text(&response), expected);
    let response = post(&server, "/api/v0/repo/stat?size-only=true").await;
    let expected =
        "{\"RepoSize\":7,\"StorageMax\":9,\"NumObjects\":0,\"RepoPath\":\"\",\"Version\":\"\"}";
    assert_eq!(text(&response), expected);
    assert_eq!(
        kubo.saw("POST /api/v0/repo/stat").len(),
        1,
        "size-only requests do not reach the daemon"
    );
    let response = post(&server, "/api/v0/repo/gc").await;
    assert_eq!(
        (response.status, header(&response, "Trailer")),
        (200, Some("X-Stream-Error"))
    );
}

#[tokio::test]
async fn uri_arguments_are_treated_as_paths() {
    let (server, _kubo) = with_kubo().await;
    let response = post(
        &server,
        &format!("/api/v0/pin/add?arg=ipfs://{ALPHA}&arg=IPFS%3A{BRAVO}"),
    )
    .await;
    assert_eq!(
        text(&response),
        format!("{{\"Pins\":[\"{ALPHA}\",\"{BRAVO}\"]}}")
    );
    let response = post(&server, &format!("/api/v0/pin/ls?arg=ipfs://{ALPHA}")).await;
    assert!(
        response.status == 200 && text(&response).contains(ALPHA),
        "{response:?}"
    );
    post(&server, &format!("/api/v0/pin/rm/ipfs:{ALPHA}")).await;
    let form = format!(
        "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"stdin\"\r\n\
         Content-Type: application/octet-stream\r\n\r\nipfs://{BRAVO}\r\n--b--\r\n"
    );
    send(&server, "POST", "/api/v0/pin/rm", FORM, form.as_bytes()).await;
    assert!(server.fake.pins().is_empty());
}

#[tokio::test]
async fn pin_ls_is_one_complete_document_beyond_the_keys_that_it_sorts() {
    const N_PINS: usize = 25_010;
    let (server, _kubo) = with_kubo().await;
    for number in 0..N_PINS {
        let cid = format!("f01550004{number:08x}");
        server.fake.insert_pin(pin(&cid, PinMode::Recursive, ""));
    }

    let response = post(&server, "/api/v0/pin/ls").await;

    let document: serde_json::Value = serde_json::from_str(text(&response)).unwrap();
    assert_eq!(document["Keys"].as_object().unwrap().len(), N_PINS);
}
