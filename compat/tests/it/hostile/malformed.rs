//! Tests with oversized request headers and with invalid UTF-8.

use super::support::*;

#[tokio::test]
async fn oversized_headers_are_refused() {
    let apis = apis().await;
    for (name, addr, line) in apis.all() {
        for (what, request) in [
            (
                "one long line",
                format!(
                    "{line} HTTP/1.1\r\nHost: x\r\nX: {}\r\n\r\n",
                    "a".repeat(80_000)
                ),
            ),
            (
                "a line without end",
                format!("{line} HTTP/1.1\r\nHost: x\r\nX: {}", "a".repeat(80_000)),
            ),
            (
                "a long target",
                format!("{line}{} HTTP/1.1\r\nHost: x\r\n\r\n", "a".repeat(80_000)),
            ),
            ("a method without end", "A".repeat(80_000)),
            (
                "many lines",
                format!(
                    "{line} HTTP/1.1\r\nHost: x\r\n{}\r\n",
                    "A: b\r\n".repeat(500)
                ),
            ),
        ] {
            let response = send_text(addr, &request).await;
            assert!(
                response.starts_with("HTTP/1.1 431 "),
                "{name}, {what}: {response}"
            );
        }
        // A flood of empty lines before a request must end the connection instead of being skipped.
        let response = send_text(addr, &"\r\n".repeat(50_000)).await;
        assert!(
            response.is_empty() || response.starts_with("HTTP/1.1 400 "),
            "{name}: {response}"
        );
    }
    apis.assert_healthy("oversized headers").await;
}

#[tokio::test]
async fn invalid_utf8_crashes_no_server() {
    let apis = apis().await;
    let close = b"HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
    for (name, addr, _) in apis.all() {
        for method in ["GET", "POST", "DELETE", "PUT", "OPTIONS"] {
            for target in [
                &b"/pins/\xff\xfe"[..],
                b"/pins/%ff%fe",
                b"/pins/%00",
                b"/pins/\xc3\x28?name=\xff&meta-\xff=\xfe",
                b"/pins?filter=%ff&cids=%ff,%fe",
                b"/allocations?filter=%c3%28",
                b"/api/v0/pin/add?arg=%ff%fe",
                b"/api/v0/pin/add/\xff",
                b"/api/v0/pin/ls?arg=%00&type=%ff",
                b"/api/v0/add?cid-version=%ff&chunker=%ff",
                b"/pins/ipfs/%ff/%fe",
                b"/monitor/metrics/%ff",
                b"/pins?name=%ff&cid=%ff&before=%ff&limit=%ff&meta=%7b%ff",
            ] {
                let request = [
                    method.as_bytes(),
                    b" ",
                    target,
                    b" ",
                    close,
                    b"X: \xff\xfe\r\nOrigin: \xff\r\n\r\n",
                ];
                let reply = exchange(addr, &request.concat()).await;
                let shown = String::from_utf8_lossy(&reply);
                let status = shown.get(9..12).unwrap_or_default();
                // Kubo responds to malformed requests with 500, so the proxy does too.
                let is_refused = !status.is_empty() && (status != "500" || name == "proxy");
                assert!(
                    is_refused,
                    "{name} {method} {}: {shown}",
                    target.escape_ascii()
                );
            }
        }
        for (head, body) in [
            ("POST /peers", &b"{\"peer_id\":\"\xff\xfe\"}"[..]),
            ("POST /peers", b"\xff\xfe\xfd"),
            ("POST /pins", b"{\"cid\":\"\xff\"}"),
            ("POST /add", b"--b\r\nContent-Disposition: form-data; name=\"\xff\"; filename=\"\xff\xfe\"\r\n\r\n\xff\r\n--b--\r\n"),
            ("POST /api/v0/add", b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"%ff%fe\"\r\n\r\n\xff\r\n--b--\r\n"),
            ("POST /api/v0/add", b"--b\r\n\xff\xff: \xfe\r\n\r\n--b--\r\n"),
        ] {
            let kind = if body.starts_with(b"--b") { "multipart/form-data; boundary=b" } else { "application/json" };
            let head = format!(
                "{head} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            let reply = exchange(addr, &[head.as_bytes(), body].concat()).await;
            assert!(reply.starts_with(b"HTTP/1.1 "), "{name} {head}: {}", reply.escape_ascii());
        }
    }
    apis.assert_healthy("invalid UTF-8").await;
}
