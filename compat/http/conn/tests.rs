//! Byte-level tests of the HTTP server's connections.

use cluster_types::api;
use futures::StreamExt;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinSet;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout that the tests configure and expect to expire.
const SHORT_TIMEOUT: Duration = Duration::from_millis(150);

/// Returns a handler with one path for each kind of response.
fn handler() -> Handler {
    Arc::new(|request: Request, _peer| {
        boxed(async move {
            match request.uri().path() {
                "/small" => respond::document(StatusCode::OK, "{\"b\":1}\n"),
                "/large" => respond::document(StatusCode::OK, "x".repeat(2049)),
                "/none" => respond::stream(items(vec![]), document).await,
                "/items" => {
                    respond::stream(
                        items(vec![Ok(1), Ok(2), Err(api::Error::internal("mid\nerr"))]),
                        document,
                    )
                    .await
                }
                "/fails" => {
                    respond::stream(
                        items(vec![Err(api::Error::internal("first err"))]),
                        document,
                    )
                    .await
                }
                "/echo" => {
                    let te = request.headers().get_all(TE).iter().count();
                    let body = request.into_body().collect().await;
                    match body {
                        Ok(body) => respond::document(
                            StatusCode::OK,
                            format!("{te}:{}", String::from_utf8_lossy(&body.to_bytes())),
                        ),
                        Err(_) => respond::document(StatusCode::BAD_REQUEST, "cut"),
                    }
                }
                "/headers" => {
                    let mut response = respond::empty(StatusCode::OK);
                    for name in ["x-b", "vary", "content-type", "x-a"] {
                        response
                            .headers_mut()
                            .append(HeaderName::from_static(name), HeaderValue::from_static("1"));
                    }
                    response
                }
                "/upgrade" => {
                    let on_upgrade =
                        hyper::upgrade::on(request.map(|_| http_body_util::Empty::<Bytes>::new()));
                    drop(on_upgrade);
                    respond::empty(StatusCode::OK)
                }
                "/late" => {
                    tokio::time::sleep(SHORT_TIMEOUT).await;
                    respond::document(StatusCode::OK, "late\n")
                }
                "/slow" => {
                    let items = futures::stream::iter(1..=4).then(|n| async move {
                        tokio::time::sleep(SHORT_TIMEOUT * 4).await;
                        Ok(n)
                    });
                    respond::stream(items.boxed(), document).await
                }
                "/never" => std::future::pending().await,
                "/panic" => panic!("in a handler"),
                _ => respond::document(StatusCode::NOT_FOUND, "not found\n"),
            }
        })
    })
}

fn items(items: Vec<api::Result<u32>>) -> api::Items<u32> {
    futures::stream::iter(items).boxed()
}

fn document(_: StatusCode, message: &str) -> Bytes {
    Bytes::from(format!("{{\"message\":\"{message}\"}}\n"))
}

fn connect(options: ConnOptions) -> (DuplexStream, JoinSet<()>) {
    let (client, server) = tokio::io::duplex(64 << 10);
    let mut tasks = JoinSet::new();
    tasks.spawn(serve_stream(
        server,
        PeerAddr::Unix,
        handler(),
        options,
        CancellationToken::new(),
    ));
    (client, tasks)
}

/// Sends `bytes` in pieces of `step` bytes and returns the server's output without `Date` headers.
async fn exchange_by(bytes: &[u8], step: usize, options: ConnOptions) -> String {
    let (mut client, _tasks) = connect(options);
    for piece in bytes.chunks(step) {
        if client.write_all(piece).await.is_err() {
            break;
        }
        tokio::task::yield_now().await;
    }
    let mut response = Vec::new();
    tokio::time::timeout(TEST_TIMEOUT, client.read_to_end(&mut response))
        .await
        .expect("the server closes")
        .unwrap();
    let text = String::from_utf8(response).unwrap();
    let lines = text
        .split_inclusive("\r\n")
        .filter(|line| !line.starts_with("Date: "));
    lines.collect()
}

async fn exchange(text: &str) -> String {
    exchange_by(text.as_bytes(), usize::MAX, ConnOptions::default()).await
}

async fn get(target: &str) -> String {
    exchange(&format!(
        "GET {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    ))
    .await
}

#[tokio::test]
async fn short_bodies_have_a_length_and_long_ones_are_one_chunk() {
    assert_eq!(
        get("/small").await,
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: 8\r\n\r\n{\"b\":1}\n"
    );
    let large = get("/large").await;
    assert!(
        large.contains("Transfer-Encoding: chunked\r\n\r\n801\r\nxxx"),
        "{large}"
    );
    assert!(large.ends_with("x\r\n0\r\n\r\n"), "{large}");
}

#[tokio::test]
async fn each_item_is_a_chunk_and_errors_are_unrequested_trailers() {
    let response = get("/items").await;
    assert!(
        response.contains("Trailer: X-Stream-Error\r\n"),
        "{response}"
    );
    let body = response.split_once("\r\n\r\n").unwrap().1;
    assert_eq!(
        body,
        "2\r\n1\n\r\n2\r\n2\n\r\n0\r\nX-Stream-Error: \r\nX-Stream-Error: mid err\r\n\r\n"
    );
    let response = get("/fails").await;
    assert!(
        response.starts_with("HTTP/1.1 500 Internal Server Error\r\n"),
        "{response}"
    );
    assert!(
        response.contains("Trailer: X-Stream-Error\r\n"),
        "{response}"
    );
    assert!(
        response.ends_with("\r\n\r\n18\r\n{\"message\":\"first err\"}\n\r\n0\r\n\r\n"),
        "{response}"
    );
}

#[tokio::test]
async fn unchunked_response_keeps_trailer_header() {
    let response = get("/none").await;
    assert_eq!(
        response,
        "HTTP/1.1 204 No Content\r\nContent-Type: application/json\r\nTrailer: X-Stream-Error\r\nConnection: close\r\n\r\n"
    );
    let response = exchange("GET /items HTTP/1.0\r\n\r\n").await;
    assert!(
        response.starts_with("HTTP/1.0 200 OK\r\n")
            && response.contains("\r\nTrailer: X-Stream-Error\r\n"),
        "{response}"
    );
    assert!(response.ends_with("\r\n\r\n1\n2\n"), "{response}");
}

#[tokio::test]
async fn response_headers_are_sorted_by_name() {
    let response = get("/headers").await;
    let names: Vec<&str> = response
        .lines()
        .filter_map(|line| line.split_once(": ").map(|(name, _)| name))
        .collect();
    assert_eq!(
        names,
        [
            "Content-Type",
            "Vary",
            "X-A",
            "X-B",
            "Connection",
            "Content-Length"
        ]
    );
}

#[tokio::test]
async fn pipelined_requests_are_served_in_order_for_any_split() {
    let requests = b"POST /echo HTTP/1.1\r\nHost: x\r\nTE: gzip\r\nContent-Length: 5\r\n\r\nhello\
        POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\nX-A: b\r\n\r\n\
        POST /nothing HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc\
        GET /items HTTP/1.1\r\nHost: x\r\n\r\n\
        GET /none HTTP/1.1\r\nHost: x\r\n\r\n\
        GET /small HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    for step in [1, 3, 7, 64, requests.len()] {
        let response = exchange_by(requests, step, ConnOptions::default()).await;
        let bodies: Vec<&str> = response.split("HTTP/1.1 ").skip(1).collect();
        assert_eq!(bodies.len(), 6, "step {step}: {response}");
        assert!(bodies[0].ends_with("\r\n\r\n1:hello"), "{response}");
        assert!(bodies[1].ends_with("\r\n\r\n0:abc"), "{response}");
        assert!(
            bodies[2].starts_with("404") && !bodies[2].contains("close"),
            "{response}"
        );
        assert!(
            bodies[3].contains("X-Stream-Error: mid err\r\n"),
            "{response}"
        );
        assert!(
            bodies[4].starts_with("204") && bodies[4].contains("\r\nTrailer: X-Stream-Error\r\n"),
            "{response}"
        );
        assert!(bodies[5].ends_with("{\"b\":1}\n"), "{response}");
    }
}

#[tokio::test]
async fn head_response_has_content_length_but_no_body() {
    let response = exchange("HEAD /small HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert!(
        response.contains("Content-Length: 8\r\n") && response.ends_with("\r\n\r\n"),
        "{response}"
    );
    let response = exchange("HEAD /headers HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert!(!response.contains("Content-Length"), "{response}");
}

#[tokio::test]
async fn header_size_limit_is_exact() {
    let head = |length: usize| {
        let start = "GET /small HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Pad: ";
        format!("{start}{}\r\n\r\n", "a".repeat(length - start.len() - 4))
    };
    assert!(exchange(&head(8192)).await.starts_with("HTTP/1.1 200 OK"));
    assert_eq!(
        exchange(&head(8193)).await,
        "HTTP/1.1 431 Request Header Fields Too Large\r\nContent-Type: text/plain; charset=utf-8\r\n\
         Connection: close\r\n\r\n431 Request Header Fields Too Large"
    );
    let endless = "GET /small HTTP/1.1\r\nX: ".to_string() + &"a".repeat(60_000);
    assert!(exchange(&endless).await.starts_with("HTTP/1.1 431"));
}

#[tokio::test]
async fn malformed_request_is_refused_after_earlier_responses() {
    let response = exchange("GET /small HTTP/1.1\r\nHost: x\r\n\r\nnonsense\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(
        response.ends_with("\r\nConnection: close\r\n\r\n400 Bad Request"),
        "{response}"
    );
    assert!(
        exchange("GET / HTTP/2.0\r\nHost: x\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 505 ")
    );
    assert!(
        exchange("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: br\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 501 ")
    );
}

#[tokio::test(start_paused = true)]
async fn tls_client_on_plain_port_is_refused_immediately() {
    let record = |length: u16| {
        [
            &[22, 3, 1][..],
            &length.to_be_bytes(),
            &vec![7; length.into()],
        ]
        .concat()
    };
    let since = tokio::time::Instant::now();
    let without_limit = ConnOptions {
        read_header_timeout: Duration::ZERO,
        ..ConnOptions::default()
    };
    let old = [&[0x80, 5, 1, 3, 1][..], &[7; 2]].concat();
    // A ClientHello with post-quantum keys is longer than the size limit for request headers.
    for hello in [record(200), record(12_000), old] {
        for step in [1, 3, 100, usize::MAX] {
            let response = exchange_by(&hello, step, without_limit).await;
            assert!(
                response.starts_with("HTTP/1.1 400 Bad Request\r\n"),
                "{step}: {response}"
            );
            assert!(
                response.ends_with("\r\nConnection: close\r\n\r\n400 Bad Request"),
                "{step}: {response}"
            );
        }
    }
    assert_eq!(since.elapsed(), Duration::ZERO);
    // A truncated ClientHello is refused after a short timeout.
    assert!(
        exchange_by(&record(200)[..100], 100, without_limit)
            .await
            .starts_with("HTTP/1.1 400 ")
    );
    assert!(since.elapsed() < Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn malformed_line_is_refused_immediately() {
    let since = tokio::time::Instant::now();
    for start in [
        "hello there\r\n",
        "GET x HTTP/1.1\r\n",
        "GET / HTTP/1.1\r\nHost: x\r\nno colon\r\n",
    ] {
        for step in [1, 100] {
            let response = exchange_by(start.as_bytes(), step, ConnOptions::default()).await;
            assert!(
                response.starts_with("HTTP/1.1 400 Bad Request\r\n"),
                "{start}: {response}"
            );
        }
    }
    assert_eq!(since.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn options_asterisk_and_expect_are_handled() {
    let response = exchange("OPTIONS * HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert_eq!(
        response,
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    );
    let response = exchange("GET /small HTTP/1.1\r\nHost: x\r\nExpect: pie\r\n\r\n").await;
    assert!(
        response.starts_with("HTTP/1.1 417 Expectation Failed\r\n"),
        "{response}"
    );
    let expect = "Expect: 100-continue\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";
    let response = exchange(&format!("POST /echo HTTP/1.1\r\nHost: x\r\n{expect}")).await;
    assert!(
        response.starts_with("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n"),
        "{response}"
    );
    let response = exchange(&format!("POST /nothing HTTP/1.1\r\nHost: x\r\n{expect}")).await;
    assert!(
        response.starts_with("HTTP/1.1 404 Not Found\r\n"),
        "{response}"
    );
    let unread =
        "POST /nothing HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 100\r\n\r\n";
    let response = exchange(unread).await;
    assert!(
        response.starts_with("HTTP/1.1 404 ") && response.contains("\r\nConnection: close\r\n"),
        "{response}"
    );
}

#[tokio::test]
async fn header_and_idle_timeouts_close_the_connection() {
    let options = ConnOptions {
        idle_timeout: SHORT_TIMEOUT,
        read_header_timeout: SHORT_TIMEOUT,
        ..ConnOptions::default()
    };
    assert_eq!(exchange_by(b"", 1, options).await, "");
    assert_eq!(
        exchange_by(b"GET /small HTTP/1.1\r\nHost: x\r\n", 100, options).await,
        ""
    );
    assert!(
        exchange_by(b"GET /sma", 100, options)
            .await
            .starts_with("HTTP/1.1 400 Bad Request\r\n")
    );
    let response = exchange_by(b"GET /small HTTP/1.1\r\nHost: x\r\n\r\n", 100, options).await;
    assert!(response.ends_with("{\"b\":1}\n"), "{response}");
    let response = exchange_by(
        b"GET /small HTTP/1.1\r\nHost: x\r\n\r\nGET /small HTTP/1.1\r\n",
        100,
        options,
    )
    .await;
    assert!(response.ends_with("{\"b\":1}\n"), "{response}");
}

#[tokio::test]
async fn body_timeout_is_a_read_error_for_the_handler() {
    let options = ConnOptions {
        read_timeout: SHORT_TIMEOUT,
        ..ConnOptions::default()
    };
    let response = exchange_by(
        b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nabc",
        100,
        options,
    )
    .await;
    assert!(
        response.starts_with("HTTP/1.1 400 Bad Request\r\n") && response.ends_with("cut"),
        "{response}"
    );
    assert!(response.contains("\r\nConnection: close\r\n"), "{response}");
}

#[tokio::test]
async fn declined_upgrade_keeps_connection_usable() {
    let response = exchange(
        "GET /upgrade HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: other\r\n\r\n\
         GET /small HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    )
    .await;
    assert_eq!(response.matches("HTTP/1.1 200 OK").count(), 2, "{response}");
}

#[tokio::test]
async fn handler_panic_closes_only_its_connection() {
    let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .await
        .unwrap();
    let Some(multiaddr::Protocol::Tcp(port)) = listener.local_addr().iter().nth(1) else {
        panic!("no port")
    };
    let stop = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(serve(
        listener,
        handler(),
        ConnOptions::default(),
        stop.clone(),
    ));
    for (path, expected) in [("/panic", ""), ("/small", "HTTP/1.1 200 OK")] {
        let mut client = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        tokio::time::timeout(TEST_TIMEOUT, client.read_to_string(&mut response))
            .await
            .expect("the server closes the connection")
            .unwrap();
        assert!(
            response.starts_with(expected) && response.is_empty() == expected.is_empty(),
            "{path}: {response}"
        );
    }
    stop.cancel();
    tokio::time::timeout(TEST_TIMEOUT, tasks.join_next())
        .await
        .expect("serve ends")
        .unwrap()
        .unwrap();
}

/// Sends `text`, half-closes the connection and returns the server's output.
async fn half_closed(text: &str, options: ConnOptions) -> String {
    let (mut client, _tasks) = connect(options);
    client.write_all(text.as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(TEST_TIMEOUT, client.read_to_string(&mut response))
        .await
        .expect("the server closes the connection")
        .unwrap();
    response
}

#[tokio::test]
async fn half_closed_client_gets_its_responses() {
    let close = "HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
    for (request, end) in [
        (format!("GET /small {close}\r\n"), "{\"b\":1}\n"),
        (format!("GET /late {close}\r\n"), "late\n"),
        (
            "GET /late HTTP/1.1\r\nHost: x\r\n\r\n".to_string(),
            "late\n",
        ),
        ("GET /late HTTP/1.0\r\n\r\n".to_string(), "late\n"),
        (format!("GET /late {close}Upgrade: other\r\n\r\n"), "late\n"),
        (
            format!("POST /echo {close}Content-Length: 5\r\n\r\nhello"),
            "0:hello",
        ),
        (
            format!("POST /echo {close}Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n"),
            "0:ab",
        ),
        (
            format!("GET /items {close}\r\n"),
            "X-Stream-Error: mid err\r\n\r\n",
        ),
        (
            format!("GET /late HTTP/1.1\r\nHost: x\r\n\r\nGET /small {close}\r\n"),
            "{\"b\":1}\n",
        ),
        (
            "GET /late HTTP/1.1\r\nHost: x\r\n\r\nGET /sma".to_string(),
            "late\n",
        ),
        // A truncated body is a read error for the handler.
        (
            format!("POST /echo {close}Content-Length: 50\r\n\r\nhello"),
            "cut",
        ),
    ] {
        let response = half_closed(&request, ConnOptions::default()).await;
        assert!(response.ends_with(end), "{request}{response}");
        assert_eq!(
            response.matches("HTTP/1.").count(),
            request.matches(" HTTP/1.").count(),
            "{response}"
        );
    }
    assert_eq!(half_closed("", ConnOptions::default()).await, "");
}

#[tokio::test]
async fn response_continues_while_half_closed_client_reads() {
    // The whole response takes longer than the timeout for half-closed clients, but each pause
    // between items is shorter.
    let options = ConnOptions {
        half_closed_grace: SHORT_TIMEOUT * 12,
        ..ConnOptions::default()
    };
    let response = half_closed(
        "GET /slow HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        options,
    )
    .await;
    assert!(response.contains("2\r\n4\n\r\n0\r\n"), "{response}");
}

#[tokio::test]
async fn work_for_disconnected_client_ends_within_grace_period() {
    let options = ConnOptions {
        half_closed_grace: SHORT_TIMEOUT,
        ..ConnOptions::default()
    };
    let requests = ["", "Upgrade: other\r\nConnection: upgrade\r\n"]
        .map(|lines| format!("GET /never HTTP/1.1\r\nHost: x\r\n{lines}\r\n"));
    for request in &requests {
        let (mut client, mut tasks) = connect(options);
        client.write_all(request.as_bytes()).await.unwrap();
        drop(client);
        tokio::time::timeout(TEST_TIMEOUT, tasks.join_next())
            .await
            .expect("the connection ends")
            .unwrap()
            .unwrap();
        // The request must also time out if the client half-closes the connection and keeps
        // reading.
        assert_eq!(half_closed(request, options).await, "");
    }
    // A failed write ends the connection before the timeout for half-closed clients expires.
    let (mut client, mut tasks) = connect(ConnOptions {
        half_closed_grace: TEST_TIMEOUT * 2,
        ..options
    });
    client
        .write_all(b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    drop(client);
    tokio::time::timeout(TEST_TIMEOUT, tasks.join_next())
        .await
        .expect("the connection ends")
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn oldest_unfinished_heads_make_way_for_new_ones() {
    let options = ConnOptions {
        max_header_bytes: 1 << 20,
        read_header_timeout: Duration::ZERO,
        ..ConnOptions::default()
    };
    let (mut clients, servers): (Vec<_>, Vec<_>) = (0..20).map(|_| tokio::io::duplex(4096)).unzip();
    let streams = futures::stream::iter(servers)
        .map(|server| (server, PeerAddr::Unix))
        .chain(futures::stream::pending());
    let mut tasks = JoinSet::new();
    tasks.spawn(serve_streams(
        streams,
        handler(),
        options,
        CancellationToken::new(),
    ));

    let start = format!("GET /small?{}", "&arg=12345".repeat(100_000));
    for client in &mut clients {
        client.write_all(start.as_bytes()).await.unwrap();
    }

    let end = b" HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    assert!(clients[0].write_all(end).await.is_err());
    for at in [4, 19] {
        clients[at].write_all(end).await.unwrap();
        let mut response = String::new();
        clients[at].read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}
