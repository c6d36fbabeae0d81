//! Tests with daemons that hang, reject requests early or require a token.

use super::*;

const HEAD: &[u8] =
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";

#[tokio::test]
async fn stalled_update_falls_back_to_pin_add() {
    let stall = Duration::from_millis(300);
    let (kubo, client) = fake_with(|options| options.pin_timeout = stall).await;
    kubo.set_pinned(ALPHA, "recursive");
    // The daemon hangs first before its response headers, and then after them.
    for parts in [
        vec![Part::Hang],
        vec![Part::Bytes(HEAD.to_vec()), Part::Hang],
    ] {
        kubo.set_unpinned(BRAVO);
        kubo.set_rules(vec![Rule::new("pin/update", parts)]);
        let mut pin = pin(BRAVO, -1);
        pin.options.pin_update = Some(cid(ALPHA));
        let start = Instant::now();
        client.pin(&pin).await.unwrap();
        assert!(start.elapsed() >= stall);
    }
    assert_eq!(
        (kubo.saw("pin/update").len(), kubo.saw("pin/add").len()),
        (2, 2)
    );
    // If the content is unavailable, the fallback to `pin/add` stalls like any other pin.
    kubo.set_unpinned(BRAVO);
    kubo.set_rules(vec![
        Rule::new("pin/update", vec![Part::Hang]),
        Rule::new("pin/add", vec![Part::Bytes(HEAD.to_vec()), Part::Hang]),
    ]);
    let mut pin = pin(BRAVO, -1);
    pin.options.pin_update = Some(cid(ALPHA));
    assert_eq!(
        client.pin(&pin).await.unwrap_err().to_string(),
        "context canceled"
    );
}

#[tokio::test]
async fn update_is_not_started_if_root_is_unavailable() {
    let (kubo, client) =
        fake_with(|options| options.pin_timeout = Duration::from_millis(300)).await;
    kubo.set_pinned(ALPHA, "recursive");
    kubo.set_rules(vec![Rule::new("block/stat", vec![Part::Hang])]);
    let mut pin = pin(BRAVO, -1);
    pin.options.pin_update = Some(cid(ALPHA));
    let failure = client.pin(&pin).await.unwrap_err();
    assert!(failure.is_stall(), "{failure}");
    assert_eq!(
        (kubo.saw("pin/update").len(), kubo.saw("pin/add").len()),
        (0, 0)
    );
}

#[tokio::test]
async fn early_upload_rejection_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut seen = Vec::new();
            while !seen.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                seen.extend_from_slice(&byte);
            }
            let body = "{\"Message\":\"no space left on device\",\"Code\":0,\"Type\":\"error\"}";
            let length = body.len();
            let response = format!(
                "HTTP/1.1 500 X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    let (kubo, _) = fake().await;
    let client = Client::with_options(Options {
        node_multiaddress: address,
        ..options(&kubo)
    })
    .unwrap();
    for _ in 0..20 {
        let (tx, rx) = mpsc::channel(1);
        let feed = async {
            let data = Bytes::from(vec![7; 1 << 20]);
            while tx
                .send(vec![Block {
                    cid: cid(ALPHA),
                    data: data.clone(),
                    is_spare: false,
                }])
                .await
                .is_ok()
            {}
        };
        let failure = tokio::join!(feed, client.block_stream(rx))
            .1
            .unwrap_err()
            .to_string();
        assert!(
            failure.ends_with("Code: 500. Message: no space left on device"),
            "{failure}"
        );
    }
}

#[tokio::test]
async fn token_is_not_sent_to_redirect_targets() {
    let (kubo, client) =
        fake_with(|options| options.api_auth = ApiAuth::new("bearer:s3cret")).await;
    client.id().await.unwrap();
    let elsewhere = FakeKubo::start().await.unwrap();
    let moved = format!(
        "HTTP/1.1 308 X\r\nLocation: http://{}/api/v0/id\r\nContent-Length: 0\r\n\r\n",
        elsewhere.authority()
    );
    kubo.set_rules(vec![Rule::new(
        "/id",
        vec![Part::Bytes(moved.into_bytes())],
    )]);
    client.id().await.unwrap();
    let has_token = |kubo: &FakeKubo| {
        kubo.requests()
            .iter()
            .map(|seen| seen.head.contains("\r\nAuthorization: Bearer s3cret"))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (has_token(&kubo), has_token(&elsewhere)),
        (vec![true, true], vec![false])
    );
    assert!(!format!("{client:?}").contains("s3cret"));
}

#[tokio::test]
async fn gc_lock_pins_roots_or_reports_missing_blocks() {
    let (kubo, client) = fake().await;
    let limit = Duration::from_secs(20);
    let roots = [cid(ALPHA), cid(BRAVO_RAW)];
    client
        .lock_gc(limit)
        .await
        .pin_roots(&roots, 10)
        .await
        .unwrap();
    assert_eq!(kubo.saw(""), ["POST /api/v0/dag/import?pin-roots=true"]);
    assert!(kubo.pins().contains_key(ALPHA) && kubo.pins().contains_key(BRAVO_RAW));

    let line =
        format!("{{\"Root\":{{\"Cid\":{{\"/\":\"{ALPHA}\"}},\"PinErrorMsg\":\"it is gone\"}}}}\n");
    kubo.set_rules(vec![Rule::stream("dag/import", &[&line], None)]);
    let failure = client
        .lock_gc(limit)
        .await
        .pin_roots(&roots[..1], 10)
        .await
        .unwrap_err()
        .to_string();
    assert!(failure.ends_with("Message: it is gone"), "{failure}");
    kubo.set_rules(vec![Rule::stream("dag/import", &[], None)]);
    let failure = client
        .lock_gc(limit)
        .await
        .pin_roots(&roots, 10)
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(failure, "dag/import: 0 of 2 roots were pinned");
}

#[tokio::test]
async fn daemon_without_dag_import_gets_offline_pin_add() {
    // This server rejects `dag/import` with 404 before it reads the body.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    let (lines, seen) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                if stream.read_exact(&mut byte).is_err() {
                    break;
                }
                head.extend_from_slice(&byte);
            }
            let head = String::from_utf8(head).unwrap();
            let (status, body) = if head.contains("dag/import") {
                ("404 Not Found", "404 page not found\n")
            } else {
                (
                    "500 X",
                    "{\"Message\":\"pin: block was not found locally (offline)\"}",
                )
            };
            lines
                .send(head.lines().next().unwrap_or_default().to_owned())
                .unwrap();
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    let (kubo, _) = fake().await;
    let client = Client::with_options(Options {
        node_multiaddress: address,
        ..options(&kubo)
    })
    .unwrap();
    let lock = client.lock_gc(Duration::from_secs(20)).await;
    let failure = lock
        .pin_roots(&[cid(ALPHA)], 10)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        failure.ends_with("not found locally (offline)"),
        "{failure}"
    );
    let seen: Vec<String> = seen.try_iter().collect();
    assert!(
        seen[0].contains("dag/import") && seen[1].contains("recursive=true&offline=true"),
        "{seen:?}"
    );
}
