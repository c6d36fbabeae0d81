//! Tests of `GET /events` and of serving the web UI, against a fake cluster.

use std::collections::BTreeMap;

use cluster_compat::config::HttpApi;
use cluster_compat::testing::golden::{Answer, Step};
use cluster_compat::testing::served::{LIMIT, Served};
use cluster_compat::types::{Event, EventFilter, EventKind, Pin, TrackerStatus, parse_cid};
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CID: &str = "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM";

/// Sends a GET request and reads the response until it contains the text `until`.
async fn read(server: &Served, target: &str, headers: &str, until: &str) -> (String, TcpStream) {
    let mut stream = TcpStream::connect(server.addr).await.unwrap();
    let request = format!("GET {target} HTTP/1.1\r\nHost: peer\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut seen = Vec::new();
    let read = async {
        while !String::from_utf8_lossy(&seen).contains(until) {
            assert_ne!(
                stream.read_buf(&mut seen).await.unwrap(),
                0,
                "{}",
                String::from_utf8_lossy(&seen)
            );
        }
    };
    let is_late = tokio::time::timeout(LIMIT, read).await.is_err();
    let text = String::from_utf8_lossy(&seen).into_owned();
    assert!(!is_late, "{until} was not received: {text}");
    (text, stream)
}

async fn send(server: &Served, target: &str, headers: &[(&str, &str)]) -> Answer {
    let mut step = Step::request("GET", target);
    step.headers.extend(
        headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
    );
    server.exchange(&step).await
}
fn pinned(id: u64, name: &str) -> Event {
    let mut pin = Pin::new(parse_cid(CID).unwrap());
    pin.options.name = name.into();
    Event {
        id,
        ..Event::pinned(&pin)
    }
}

#[tokio::test]
async fn events_stream_as_json_lines_or_sse_with_names_escaped() {
    let server = Served::rest(&HttpApi::rest()).await;
    let log = server.fake.event_log();
    log.add(vec![pinned(5, "before")]);
    let name = "two\nlines <b>&\r\n\nid: 9";
    let failed = Event::state(
        &Pin::new(parse_cid(CID).unwrap()),
        TrackerStatus::PIN_ERROR,
        "no",
    );
    let add = async {
        while log.n_readers() < 2 {
            tokio::task::yield_now().await;
        }
        log.add(vec![pinned(6, name), Event { id: 7, ..failed }]);
    };
    let lines = read(
        &server,
        "/events",
        "",
        "\"error\":\"no\",\"failure\":\"refused\"}",
    );
    let sse = read(
        &server,
        "/events?type=pinned",
        "Accept: text/event-stream\r\n",
        "\"allocations\":[]}",
    );
    let ((lines, _first), (sse, _second), ()) = tokio::join!(lines, sse, add);

    assert!(
        lines.contains("Content-Type: application/json\r\n") && !lines.contains("before"),
        "{lines}"
    );
    let events: Vec<Event> = lines
        .lines()
        .filter(|line| line.starts_with('{'))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let kinds: Vec<_> = events.iter().map(|event| (event.id, event.kind)).collect();
    assert_eq!(
        kinds,
        [
            (5, EventKind::Alive),
            (6, EventKind::Pinned),
            (7, EventKind::Error)
        ]
    );
    assert_eq!(
        (events[1].name.as_str(), events[2].error.as_str()),
        (name, "no")
    );

    assert!(
        sse.contains("Content-Type: text/event-stream\r\n")
            && sse.contains("id: 5\nevent: alive\ndata: {"),
        "{sse}"
    );
    assert!(
        sse.contains("id: 6\nevent: pinned\ndata: {\"id\":6,") && !sse.contains("\nid: 9"),
        "{sse}"
    );
    assert!(!sse.contains('<') && !sse.contains("\"id\":7"), "{sse}");
}

#[tokio::test]
async fn subscriber_resumes_after_an_id_and_detects_discarded_events() {
    let server = Served::rest(&HttpApi::rest()).await;
    let log = server.fake.event_log();
    log.add(vec![pinned(5, "a"), pinned(6, "b")]);
    log.add(vec![pinned(7, "c")]);
    let (text, _open) = read(&server, "/events?after=5", "", "\"id\":7").await;
    assert!(
        text.contains("\"id\":6") && !text.contains("\"name\":\"a\""),
        "{text}"
    );
    let (text, _open) = read(&server, "/events", "Last-Event-ID: 6\r\n", "\"id\":7").await;
    assert!(!text.contains("\"name\":\"b\""), "{text}");
    // `EventSource` reconnects to its original URL and adds the header.
    let (text, _open) = read(
        &server,
        "/events?after=5",
        "Last-Event-ID: 6\r\n",
        "\"id\":7",
    )
    .await;
    assert!(!text.contains("\"name\":\"b\""), "{text}");

    log.forget();
    let gone = send(&server, "/events?after=5", &[]).await;
    assert_eq!(gone.status, 410);
    assert!(
        gone.body
            .text()
            .contains("events after 5 are no longer stored"),
        "{}",
        gone.body.text()
    );
    let sse = "Accept: text/event-stream\r\nLast-Event-ID: 5\r\n";
    for target in ["/events", "/events?after=4"] {
        let (text, _open) = read(&server, target, sse, "event: missed").await;
        assert!(
            text.starts_with("HTTP/1.1 200") && text.contains("id: 7\n"),
            "{text}"
        );
    }

    for (query, named) in [
        ("after=x", "\"x\""),
        ("type=moon", "\"moon\""),
        ("cid=abc", "\"abc\""),
        ("peer=1", "\"1\""),
    ] {
        let refused = send(&server, &format!("/events?{query}"), &[]).await;
        let text = refused.body.text().replace('\\', "");
        assert!(
            refused.status == 400 && text.contains(named),
            "{query}: {text}"
        );
    }
}

#[tokio::test]
async fn slow_subscriber_does_not_block_others() {
    let server = Served::rest(&HttpApi::rest()).await;
    let log = server.fake.event_log();
    let (_, _idle) = read(&server, "/events", "", "alive").await;
    let client = server.client().await;
    let mut events = client.events(None, &EventFilter::default());
    assert_eq!(events.next().await.unwrap().unwrap().kind, EventKind::Alive);
    // Produce more events than the kernel's socket buffers can hold for the subscriber that does
    // not read.
    for n in 0..200_u64 {
        log.add(
            (1..=100)
                .map(|i| pinned(n * 100 + i, &"x".repeat(1000)))
                .collect(),
        );
    }
    let ids = tokio::time::timeout(
        LIMIT,
        events
            .take(20_000)
            .map(|event| event.unwrap().id)
            .collect::<Vec<_>>(),
    );
    assert!(
        ids.await
            .expect("all events arrive")
            .into_iter()
            .eq(1..=20_000)
    );
}

#[tokio::test]
async fn only_browsers_are_redirected_to_the_web_ui() {
    let server = Served::rest(&HttpApi::rest()).await;
    let html = [("Accept", "text/html,application/xhtml+xml;q=0.9,*/*;q=0.8")];
    let sent = send(&server, "/", &html).await;
    assert_eq!(
        (
            sent.status,
            sent.headers
                .iter()
                .any(|(name, value)| name == "Location" && value == "ui/")
        ),
        (307, true)
    );
    assert_eq!(
        (
            send(&server, "/", &[]).await.status,
            send(&server, "/id", &html).await.status
        ),
        (404, 200)
    );
    let page = send(&server, "/ui/", &[]).await;
    assert!(page.status == 200 && page.body.text().starts_with("<!doctype html>"));
    let policy = page
        .headers
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("content-security-policy"));
    assert!(policy.unwrap().1.contains("default-src 'none'"));
    assert_eq!(send(&server, "/ui/secret.js", &[]).await.status, 404);

    let off = Served::rest(&HttpApi {
        ui: false,
        ..HttpApi::rest()
    })
    .await;
    assert_eq!(
        (
            send(&off, "/", &html).await.status,
            send(&off, "/ui/style.css", &[]).await.status
        ),
        (404, 404)
    );

    // The UI's static files are public so that it can show a login form, but all data requires
    // credentials.
    let users = BTreeMap::from([("me".to_owned(), "secret".to_owned())]);
    let closed = Served::rest(&HttpApi {
        basic_auth_credentials: Some(users),
        ..HttpApi::rest()
    })
    .await;
    assert_eq!(send(&closed, "/ui/app.js", &[]).await.status, 200);
    for path in ["/events", "/about", "/ui/secret.js", "/"] {
        assert_eq!(send(&closed, path, &[]).await.status, 401, "{path}");
    }
}
