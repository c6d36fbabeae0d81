//! Tests in which the client or the IPFS daemon closes its connection at every stage of a request.

use cluster_compat::testing::kubo::{Part, Rule};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::support::*;

fn multipart(path: &str) -> String {
    let body = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\nsome content\r\n--b--\r\n";
    format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn truncated_request_pins_nothing() {
    let apis = apis().await;
    for (addr, request) in [
        (
            apis.rest,
            format!(
                "POST /pins/{CID}?name=a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"
            ),
        ),
        (apis.rest, multipart("/add?stream-channels=false")),
        (apis.proxy, multipart("/api/v0/add")),
        (apis.proxy, multipart("/api/v0/block/put?pin=true")),
        (
            apis.pinsvc,
            format!(
                "POST /pins HTTP/1.1\r\nHost: x\r\nContent-Length: 58\r\n\r\n{{\"cid\":\"{CID}\"}}"
            ),
        ),
    ] {
        // Cut the request only at offsets where it cannot take effect yet. A request without a body
        // takes effect after its headers, and an upload as soon as the multipart boundary after the
        // file arrives.
        let end = ["\r\n\r\nhello", "\r\n--b--"]
            .iter()
            .find_map(|end| request.find(end));
        let end = end.unwrap_or(request.len() - 1);
        for at in (0..end).step_by(7).chain([end]) {
            let mut client = TcpStream::connect(addr).await.unwrap();
            client.write_all(&request.as_bytes()[..at]).await.unwrap();
            if at % 2 == 0 {
                // A linger time of zero makes the client reset the connection.
                client.set_zero_linger().unwrap();
                drop(client);
            } else {
                client.shutdown().await.unwrap();
                let mut reply = Vec::new();
                let read = tokio::time::timeout(TEST_TIMEOUT, client.read_to_end(&mut reply)).await;
                let _ = read.unwrap_or_else(|_| panic!("no end after {at} bytes of {request}"));
                assert!(
                    !reply.starts_with(b"HTTP/1.1 202"),
                    "{at}: {}",
                    reply.escape_ascii()
                );
            }
        }
    }
    apis.assert_healthy("truncated requests").await;
    let pins: Vec<String> = apis
        .cluster
        .pins()
        .iter()
        .map(|pin| pin.cid.to_string())
        .collect();
    assert!(pins.is_empty(), "{pins:?}");
}

#[tokio::test]
async fn disconnect_during_response_does_no_harm() {
    let apis = apis().await;
    apis.kubo.set_rules(vec![Rule::new(
        "/endless",
        vec![
            Part::Bytes(
                b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n".to_vec(),
            ),
            Part::Hang,
        ],
    )]);
    for (_, addr, line) in apis.all() {
        for read in [0, 1, 20] {
            let mut client = TcpStream::connect(addr).await.unwrap();
            let request = format!("{line} HTTP/1.1\r\nHost: x\r\n\r\n").repeat(8);
            client.write_all(request.as_bytes()).await.unwrap();
            let mut some = vec![0; read];
            client.read_exact(&mut some).await.unwrap();
            client.set_zero_linger().unwrap();
        }
    }
    for _ in 0..20 {
        let mut client = TcpStream::connect(apis.proxy).await.unwrap();
        client
            .write_all(b"POST /api/v0/endless HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        client.read_exact(&mut [0; 15]).await.unwrap();
        client.set_zero_linger().unwrap();
    }
    apis.assert_healthy("clients that left").await;
}

#[tokio::test]
async fn truncated_daemon_response_never_looks_complete() {
    let apis = apis().await;
    for (complete, marker) in [
        (
            &b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n5\r\nthere\r\n0\r\n\r\n"[..],
            "0\r\n\r\n",
        ),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhellothere", "hellothere"),
    ] {
        for at in 0..complete.len() {
            apis.kubo.set_rules(vec![Rule::new("/cut", vec![Part::Bytes(complete[..at].to_vec())])]);
            let request = "POST /api/v0/cut HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
            let response = send_text(apis.proxy, request).await;
            assert!(response.starts_with("HTTP/1.1 502 ") || !response.ends_with(marker), "{at}: {response}");
        }
    }
    apis.kubo.set_rules(vec![]);
    apis.assert_healthy("truncated responses").await;
}
