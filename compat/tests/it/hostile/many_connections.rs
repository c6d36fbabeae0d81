//! Tests with many concurrent connections.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::{self, ConnOptions, Handler, Request, boxed};
use cluster_compat::http::respond;
use cluster_compat::rest::Rest;
use cluster_compat::testing::cluster::FakeCluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::support::*;

/// Asserts that `n_idle` idle connections, half of which have sent a request, do not block other
/// clients of any API.
async fn check_idle_connections(n_idle: usize) {
    crate::allow_open_files();
    let apis = apis().await;
    for (name, addr, line) in apis.all() {
        let mut idle = Vec::new();
        for n in 0..n_idle {
            let mut client = TcpStream::connect(addr).await.unwrap();
            if n % 2 == 0 {
                client
                    .write_all(format!("{line} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
                let read = tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut [0; 9])).await;
                read.unwrap_or_else(|_| panic!("{name}: connection {n} is not served"))
                    .unwrap();
            }
            idle.push(client);
        }
        apis.assert_healthy(&format!("{n_idle} idle connections of {name}"))
            .await;
    }
}

#[tokio::test]
async fn oldest_idle_connection_is_evicted_at_the_limit() {
    let handler: Handler = Arc::new(|request: Request, _| {
        boxed(async move {
            if request.uri().path() == "/never" {
                std::future::pending::<()>().await;
            }
            respond::document(http::StatusCode::OK, "{}\n")
        })
    });
    let (listener, addr) = listen().await;
    let options = ConnOptions {
        max_connections: 4,
        ..ConnOptions::default()
    };
    let mut serving = JoinSet::new();
    serving.spawn(conn::serve(
        listener,
        handler,
        options,
        CancellationToken::new(),
    ));
    let mut busy = TcpStream::connect(addr).await.unwrap();
    busy.write_all(b"GET /never HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client
            .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let served = tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut [0; 12])).await;
        served.expect("the next client is served").unwrap();
        clients.push(client);
    }
    // The server must have closed the oldest idle connection, but only after sending its complete
    // response.
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TEST_TIMEOUT, clients[0].read_to_end(&mut rest)).await;
    ended.expect("the first connection is closed").unwrap();
    assert!(rest.ends_with(b"{}\n"), "{}", rest.escape_ascii());
    let still = tokio::time::timeout(Duration::from_millis(100), busy.read(&mut [0; 1])).await;
    assert!(
        still.is_err(),
        "the connection with a request in flight stays open"
    );
}

#[tokio::test]
async fn subscribers_and_stalled_readers_are_evicted() {
    let endless: Handler = Arc::new(|_, _| {
        let frames =
            futures::stream::repeat_with(|| Ok(http_body::Frame::data(vec![0; 1 << 16].into())));
        boxed(async { http::Response::new(respond::Body::frames(frames)) })
    });
    let rest = Rest::new(
        &HttpApi::rest(),
        std::path::Path::new("."),
        Arc::new(FakeCluster::new()),
    )
    .unwrap();
    for (handler, crowded) in [(endless, "/"), (rest.server().handler(), "/events")] {
        let (listener, addr) = listen().await;
        let options = ConnOptions {
            max_connections: 4,
            ..ConnOptions::default()
        };
        let mut serving = JoinSet::new();
        serving.spawn(conn::serve(
            listener,
            handler,
            options,
            CancellationToken::new(),
        ));
        let mut clients = Vec::new();
        for path in [crowded; 8].into_iter().chain(["/health"]) {
            let mut client = TcpStream::connect(addr).await.unwrap();
            client
                .write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
                .await
                .unwrap();
            let mut status = [0; 11];
            tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut status))
                .await
                .expect("the new client is served")
                .unwrap();
            assert_eq!(&status, b"HTTP/1.1 20");
            clients.push(client);
        }
    }
}

/// Set `CROWD=8000` to test with 8000 idle connections instead of 300. The limit on open files must
/// be at least twice the number of connections.
#[tokio::test]
async fn idle_connections_block_no_client() {
    check_idle_connections(
        std::env::var("CROWD")
            .ok()
            .and_then(|n| n.parse().ok())
            .unwrap_or(300),
    )
    .await;
}
