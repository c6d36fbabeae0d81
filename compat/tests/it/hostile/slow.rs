//! Tests with clients that send slowly (Slowloris) or never read their response.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_compat::http::conn::{self, ConnOptions, Handler, boxed};
use cluster_compat::http::respond;
use cluster_compat::testing::wait::within;
use cluster_compat::types::{Pin, parse_cid};
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::support::*;

/// The timeout that the tests configure and expect to expire.
const SHORT_TIMEOUT: Duration = Duration::from_millis(400);

/// Sends `start`, then `piece` at short intervals until the server closes the connection. Returns
/// the elapsed time.
async fn send_slowly(addr: std::net::SocketAddr, start: &str, piece: &[u8]) -> Duration {
    let mut client = TcpStream::connect(addr).await.unwrap();
    client.write_all(start.as_bytes()).await.unwrap();
    let (mut read, mut write) = client.into_split();
    let since = Instant::now();
    let mut sending = JoinSet::new();
    let piece = piece.to_vec();
    sending.spawn(async move {
        while write.write_all(&piece).await.is_ok() {
            tokio::time::sleep(SHORT_TIMEOUT / 20).await;
        }
    });
    let mut reply = Vec::new();
    let ended = tokio::time::timeout(TEST_TIMEOUT, read.read_to_end(&mut reply)).await;
    let _ = ended.unwrap_or_else(|_| panic!("{start}: the server never closed the connection"));
    since.elapsed()
}

#[tokio::test]
async fn slow_headers_hit_the_header_timeout() {
    let apis = apis_with(Limits {
        head: SHORT_TIMEOUT,
        idle: SHORT_TIMEOUT,
        ..Limits::default()
    })
    .await;
    for (name, addr, line) in apis.all() {
        for start in [String::new(), format!("{line} HTTP/1.1\r\nHost: x\r\nX: ")] {
            let took = send_slowly(addr, &start, b"a").await;
            assert!(
                took >= SHORT_TIMEOUT / 2 && took < TEST_TIMEOUT / 2,
                "{name}, {start}: {took:?}"
            );
        }
        // The header timeout of a second request on a connection counts from that request's first
        // byte.
        let first = format!("{line} HTTP/1.1\r\nHost: x\r\n\r\n{line} HTTP/1.1\r\nX: ");
        send_slowly(addr, &first, b"a").await;
    }
    apis.assert_healthy("slowly sent heads").await;
}

#[tokio::test]
async fn slow_body_hits_the_read_timeout_and_pins_nothing() {
    let apis = apis_with(Limits {
        head: SHORT_TIMEOUT,
        request: SHORT_TIMEOUT,
        idle: SHORT_TIMEOUT,
    })
    .await;
    let part = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n";
    for (addr, path) in [
        (apis.rest, "/add"),
        (apis.proxy, "/api/v0/add"),
        (apis.proxy, "/api/v0/other"),
        (apis.pinsvc, "/pins"),
    ] {
        let start = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: 100000\r\n\r\n{part}"
        );
        send_slowly(addr, &start, b"a").await;
        let start = start.replace("Content-Length: 100000", "Transfer-Encoding: chunked");
        let start = start.replace(part, &format!("{:x}\r\n{part}\r\n", part.len()));
        send_slowly(addr, &start, b"1\r\na\r\n").await;
    }
    assert!(apis.cluster.pins().is_empty());
    apis.assert_healthy("slowly sent bodies").await;
}

#[tokio::test]
async fn unread_listings_apply_backpressure_and_block_no_client() {
    const N_CLIENTS: usize = 100;
    /// Maximum number of 1 KB response rows that hyper and the kernel can buffer for one client.
    const MAX_ROWS: usize = 16 << 10;
    let made = Arc::new(AtomicUsize::new(0));
    let alive = Arc::new(AtomicUsize::new(0));
    struct Alive(Arc<AtomicUsize>);
    impl Drop for Alive {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
    let handler: Handler = {
        let made = Arc::clone(&made);
        let alive = Arc::clone(&alive);
        Arc::new(move |request, _| {
            let made = Arc::clone(&made);
            let alive = Arc::clone(&alive);
            boxed(async move {
                if request.uri().path() != "/endless" {
                    return respond::document(http::StatusCode::OK, "{}\n");
                }
                alive.fetch_add(1, Ordering::Relaxed);
                let alive = Alive(alive);
                let mut pin = Pin::new(parse_cid(CID).unwrap());
                pin.options.name = "n".repeat(700);
                let rows = futures::stream::repeat_with(move || {
                    let _ = &alive;
                    made.fetch_add(1, Ordering::Relaxed);
                    Ok(pin.clone())
                });
                respond::stream(rows.boxed(), |_, _| Bytes::new()).await
            })
        })
    };
    let (listener, addr) = listen().await;
    let mut serving = JoinSet::new();
    serving.spawn(conn::serve(
        listener,
        handler,
        ConnOptions::default(),
        CancellationToken::new(),
    ));
    let mut clients = Vec::new();
    for _ in 0..N_CLIENTS {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client
            .write_all(b"GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        clients.push(client);
    }
    // Wait until backpressure has stopped the production of rows.
    let stalled = async {
        let mut before = usize::MAX;
        loop {
            send_text(
                addr,
                "GET /id HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
            )
            .await;
            let now = made.load(Ordering::Relaxed);
            if now == before && alive.load(Ordering::Relaxed) == N_CLIENTS {
                return now;
            }
            before = now;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let n_made = within("unread listings stop producing rows", stalled).await;
    assert!(
        n_made <= N_CLIENTS * MAX_ROWS,
        "{n_made} rows for {N_CLIENTS} clients that read none"
    );
    for client in clients {
        client.set_zero_linger().unwrap();
    }
    let all_dropped = async {
        while alive.load(Ordering::Relaxed) > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, all_dropped)
        .await
        .expect("listings are dropped when their clients disconnect");
}
