//! Tests of the proxy's connections to the daemon: reuse, cancellation, backpressure and early or
//! interim responses.
//!
//! These tests need control over the TCP stream, for example to leave a request body unread. They
//! use a raw TCP server, because `FakeKubo` always reads the complete request before it responds.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_compat::http::conn::{Handler, Request, boxed};
use cluster_compat::http::respond;
use cluster_compat::testing::golden;
use cluster_compat::testing::wait::within;
use cluster_compat::types::{Multiaddr, parse_multiaddr};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::harness::*;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Type: a/b\r\nContent-Length: 2\r\n\r\nok";
/// A body size that exceeds the combined socket buffers of a loopback connection.
const LARGE_BODY_BYTES: usize = 64 << 20;

async fn listener() -> (TcpListener, Multiaddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    (listener, parse_multiaddr(&addr).unwrap())
}

/// Starts a raw TCP server in place of the daemon, and calls `each` for every accepted connection.
async fn tcp_server<F>(each: impl Fn(TcpStream) -> F + Send + 'static) -> (Multiaddr, JoinSet<()>)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (listener, addr) = listener().await;
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(each(stream));
        }
    });
    (addr, tasks)
}

/// Reads HTTP headers up to the empty line. Returns the headers and any bytes that were read after
/// them.
async fn read_head(stream: &mut TcpStream) -> Option<(String, Vec<u8>)> {
    let mut seen = Vec::new();
    loop {
        if let Some(end) = seen.windows(4).position(|four| four == b"\r\n\r\n") {
            let rest = seen.split_off(end + 4);
            return Some((String::from_utf8(seen).unwrap(), rest));
        }
        let mut piece = [0; 4096];
        match stream.read(&mut piece).await {
            Ok(n) if n > 0 => seen.extend_from_slice(&piece[..n]),
            _ => return None,
        }
    }
}

#[tokio::test]
async fn early_error_is_relayed_despite_connection_reset() {
    const REFUSAL: &str = "{\"Message\":\"no space left on device\",\"Code\":0,\"Type\":\"error\"}";
    let (addr, _daemon) = tcp_server(|mut stream| async move {
        let Some((head, _)) = read_head(&mut stream).await else { return };
        let response = format!(
            "HTTP/1.1 500 Internal Server Error\r\nContent-Type: application/json\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{REFUSAL}",
            REFUSAL.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
        if head.contains("later") {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        // Closing the socket with unread data resets the connection.
    })
    .await;
    let server = serve(addr).await;
    for n in 0..40 {
        let when = if n % 2 == 0 { "now" } else { "later" };
        let stream = TcpStream::connect(server.addr).await.unwrap();
        let (mut answers, mut requests) = stream.into_split();
        let head = format!(
            "POST /api/v0/files/write?{when} HTTP/1.1\r\nHost: x\r\nContent-Length: {LARGE_BODY_BYTES}\r\n\r\n"
        );
        let mut sending = JoinSet::new();
        sending.spawn(async move {
            requests.write_all(head.as_bytes()).await?;
            for _ in 0..LARGE_BODY_BYTES / 65536 {
                requests.write_all(&[7; 65536]).await?;
            }
            Ok::<_, std::io::Error>(())
        });
        let mut response = Vec::new();
        // A connection reset after the response is acceptable, so the read error is ignored.
        let _ = within("the response", answers.read_to_end(&mut response)).await;
        let response = String::from_utf8(response).unwrap();
        assert!(
            response.starts_with("HTTP/1.1 500 ") && response.ends_with(REFUSAL),
            "{n}, {when}: {response:?}"
        );
    }
}

#[tokio::test]
async fn sequential_requests_reuse_one_connection() {
    let n_connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&n_connections);
    let (addr, _daemon) = tcp_server(move |mut stream| {
        counted.fetch_add(1, Ordering::SeqCst);
        async move {
            while let Some((head, _)) = read_head(&mut stream).await {
                let reply: &[u8] = match head.split(' ').next() {
                    Some("HEAD") => b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n",
                    Some("OPTIONS") => b"HTTP/1.1 204 No Content\r\n\r\n",
                    _ => OK,
                };
                stream.write_all(reply).await.unwrap();
            }
        }
    })
    .await;
    let server = serve(addr).await;
    for method in ["POST", "HEAD", "GET", "OPTIONS", "DELETE", "POST"] {
        assert!(
            send(&server, method, "/api/v0/x", "", b"").await.status < 300,
            "{method}"
        );
    }
    let response = send(&server, "HEAD", "/api/v0/x", "", b"").await;
    assert_eq!(
        (header(&response, "Content-Length"), text(&response)),
        (Some("2"), "")
    );
    assert_eq!(n_connections.load(Ordering::SeqCst), 1);
    assert_eq!(post(&server, "/api/v0/pin/ls").await.status, 200);
    assert!(
        n_connections.load(Ordering::SeqCst) <= 2,
        "header probes reuse the connections"
    );
}

#[tokio::test]
async fn restarted_daemon_is_reachable_immediately() {
    let (first, addr) = listener().await;
    let server = serve(addr).await;
    let local = first.local_addr().unwrap();
    let reply = async |listener: &TcpListener| {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_head(&mut stream).await.unwrap();
        stream.write_all(OK).await.unwrap();
        stream
    };
    let (response, stream) = tokio::join!(post(&server, "/api/v0/x"), reply(&first));
    assert_eq!(response.status, 200);
    drop((first, stream));
    assert_eq!(
        post(&server, "/api/v0/x").await.status,
        502,
        "the daemon is down"
    );
    let second = TcpListener::bind(local).await.unwrap();
    let (response, _stream) = tokio::join!(post(&server, "/api/v0/x"), reply(&second));
    assert_eq!(response.status, 200);
}

#[tokio::test]
async fn closed_idle_connection_does_not_fail_a_request() {
    let replies = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&replies);
    let (closed_tx, mut closed) = mpsc::channel(64);
    let (addr, _daemon) = tcp_server(move |mut stream| {
        let counted = Arc::clone(&counted);
        let closed = closed_tx.clone();
        async move {
            if read_head(&mut stream).await.is_some() {
                counted.fetch_add(1, Ordering::SeqCst);
                stream.write_all(OK).await.unwrap();
            }
            drop(stream);
            closed.send(()).await.unwrap();
        }
    })
    .await;
    let server = serve(addr).await;
    for round in 0..20 {
        let response = send(&server, "POST", "/api/v0/x", "", b"body").await;
        assert_eq!(response.status, 200, "round {round}");
        closed.recv().await.unwrap();
    }
    assert_eq!(replies.load(Ordering::SeqCst), 20);
}

#[tokio::test]
async fn early_response_is_relayed_during_upload() {
    let (addr, _daemon) = tcp_server(|mut stream| async move {
        read_head(&mut stream).await;
        let refusal = "HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 5\r\nContent-Type: a/b\r\n\r\nlarge";
        stream.write_all(refusal.as_bytes()).await.unwrap();
        // The daemon drains a limited part of the body, which keeps the connection open while the
        // client reads the response.
        let mut sink = tokio::io::sink();
        let mut rest = stream.take(1 << 20);
        let _ = tokio::io::copy(&mut rest, &mut sink).await;
    })
    .await;
    let server = serve(addr).await;
    let mut client = TcpStream::connect(server.addr).await.unwrap();
    let head =
        format!("POST /api/v0/x HTTP/1.1\r\nHost: x\r\nContent-Length: {LARGE_BODY_BYTES}\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(&[7; 1000]).await.unwrap();
    let (reply, _) = within("a response", read_head(&mut client))
        .await
        .expect("response headers");
    assert!(reply.starts_with("HTTP/1.1 413 "), "{reply}");
}

#[tokio::test]
async fn client_disconnect_cancels_the_daemon_request() {
    let (closed_tx, mut closed) = mpsc::channel(1);
    let (arrived_tx, mut arrived) = mpsc::channel(1);
    let (addr, _daemon) = tcp_server(move |mut stream| {
        let closed = closed_tx.clone();
        let arrived = arrived_tx.clone();
        async move {
            read_head(&mut stream).await.unwrap();
            arrived.send(()).await.unwrap();
            let mut rest = Vec::new();
            let _ = stream.read_to_end(&mut rest).await;
            closed.send(()).await.unwrap();
        }
    })
    .await;
    let server = serve(addr).await;
    let mut client = TcpStream::connect(server.addr).await.unwrap();
    client
        .write_all(b"POST /api/v0/pubsub/sub HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    within("a request", arrived.recv()).await.unwrap();
    // The client resets the connection, as a killed process would. After a mere half-close, the
    // proxy would take longer to cancel the request.
    client.set_zero_linger().unwrap();
    drop(client);
    within("the connection to close", closed.recv())
        .await
        .unwrap();
}

#[tokio::test]
async fn backpressure_propagates_in_both_directions() {
    // Test backpressure on an upload that the daemon does not read.
    let (addr, _daemon) = tcp_server(|mut stream| async move {
        read_head(&mut stream).await.unwrap();
        std::future::pending::<()>().await;
        drop(stream);
    })
    .await;
    let server = serve(addr).await;
    let mut client = TcpStream::connect(server.addr).await.unwrap();
    let head =
        format!("POST /api/v0/x HTTP/1.1\r\nHost: x\r\nContent-Length: {LARGE_BODY_BYTES}\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    assert!(
        write_until_blocked(&mut client).await < LARGE_BODY_BYTES,
        "an upload is not buffered in the proxy"
    );

    // Test backpressure on a download that the client does not read.
    let (sent_tx, mut sent) = mpsc::channel(1);
    let (addr, _daemon) = tcp_server(move |mut stream| {
        let sent = sent_tx.clone();
        async move {
            read_head(&mut stream).await.unwrap();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {LARGE_BODY_BYTES}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            sent.send(write_until_blocked(&mut stream).await)
                .await
                .unwrap();
            std::future::pending::<()>().await;
        }
    })
    .await;
    let server = serve(addr).await;
    let mut client = TcpStream::connect(server.addr).await.unwrap();
    client
        .write_all(b"POST /api/v0/x HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let n_sent = within("the write to block", sent.recv()).await.unwrap();
    assert!(
        n_sent < LARGE_BODY_BYTES,
        "a download is not buffered in the proxy: {n_sent}"
    );
}

/// Writes to a connection until a write blocks for 500 ms, and returns the number of bytes written.
async fn write_until_blocked(stream: &mut TcpStream) -> usize {
    let piece = vec![0; 1 << 20];
    let mut n = 0;
    while n < LARGE_BODY_BYTES {
        match tokio::time::timeout(std::time::Duration::from_millis(500), stream.write(&piece))
            .await
        {
            Ok(Ok(written)) => n += written,
            Ok(Err(_)) | Err(_) => break,
        }
    }
    n
}

#[tokio::test]
async fn chunks_and_trailers_of_a_request_reach_the_daemon() {
    let handler: Handler = Arc::new(|request: Request, _| {
        boxed(async move {
            let announced = request.headers().get("trailer").cloned();
            let collected = request.into_body().collect().await.unwrap();
            let trailers = collected.trailers().cloned().unwrap_or_default();
            let text = format!("{announced:?} {trailers:?} {}", collected.to_bytes().len());
            respond::document(http::StatusCode::OK, text)
        })
    });
    let (addr, _daemon) = daemon(handler).await;
    let server = serve(addr).await;
    let request = "POST /api/v0/x HTTP/1.1\r\nHost: x\r\nConnection: close\r\nTrailer: X-Sum\r\n\
                   Transfer-Encoding: chunked\r\n\r\n3\r\none\r\n4;ext=1\r\nfour\r\n0\r\nX-Sum: 7\r\n\r\n";
    let reply = within("a response", golden::send(server.addr, request.as_bytes()))
        .await
        .unwrap();
    let response = golden::parse(&reply, "POST").unwrap();
    assert_eq!(text(&response), "Some(\"X-Sum\") {\"x-sum\": \"7\"} 7");
}

#[tokio::test]
async fn expect_100_continue_is_honored() {
    let handler: Handler = Arc::new(|request: Request, _| {
        boxed(async move {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            respond::document(http::StatusCode::OK, body)
        })
    });
    let (addr, _daemon) = daemon(handler).await;
    let server = serve(addr).await;
    let mut client = TcpStream::connect(server.addr).await.unwrap();
    let head = "POST /api/v0/x HTTP/1.1\r\nHost: x\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    let (head, rest) = within("100", read_head(&mut client)).await.unwrap();
    assert_eq!(
        (head.as_str(), rest.len()),
        ("HTTP/1.1 100 Continue\r\n\r\n", 0)
    );
    client.write_all(b"hello").await.unwrap();
    let mut reply = String::new();
    within("a response", client.read_to_string(&mut reply))
        .await
        .unwrap();
    assert!(
        reply.starts_with("HTTP/1.1 200 OK\r\n") && reply.ends_with("\r\n\r\nhello"),
        "{reply}"
    );
}

#[tokio::test]
async fn interim_responses_are_dropped() {
    let (addr, _daemon) = tcp_server(|mut stream| async move {
        let mut ahead: VecDeque<&[u8]> = VecDeque::from([
            &b"HTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\n"[..],
            b"HTTP/1.1 100 Continue\r\n\r\n",
            b"HTTP/1.1 102 Processing\r\n\r\n",
        ]);
        read_head(&mut stream).await.unwrap();
        while let Some(next) = ahead.pop_front() {
            stream.write_all(next).await.unwrap();
        }
        stream.write_all(OK).await.unwrap();
    })
    .await;
    let server = serve(addr).await;
    let response = send(&server, "POST", "/api/v0/x", "", b"body").await;
    assert_eq!((response.status, text(&response)), (200, "ok"));
}
