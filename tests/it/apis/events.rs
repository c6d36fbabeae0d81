//! Tests the event stream (`GET /events`): pin events, peer events, and resuming after a restart.

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::Value;
use test_support::{Peer, SECRET, cid};
use tokio::time::{Duration, Instant, timeout};

/// Timeout for the next event to arrive.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An open subscription to a peer's event stream.
struct Reader {
    response: reqwest::Response,
    buffer: Vec<u8>,
    /// The events received so far, excluding `alive` heartbeats.
    seen: Vec<Value>,
}

impl Reader {
    async fn open(peer: &Peer, target: &str) -> Self {
        let response = peer
            .client("rest")
            .get(format!("http://peer{target}"))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 200);
        let mut reader = Self {
            response,
            buffer: Vec::new(),
            seen: Vec::new(),
        };
        // Once the first heartbeat has arrived, the subscription is active and misses no event.
        assert_eq!(reader.next().await["type"], "alive");
        reader
    }

    async fn next(&mut self) -> Value {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return serde_json::from_slice(&line).unwrap();
            }
            let piece = timeout(TIMEOUT, self.response.chunk()).await;
            let piece = piece
                .unwrap_or_else(|_| panic!("nothing more after {:#?}", self.seen))
                .unwrap();
            self.buffer
                .extend_from_slice(&piece.expect("the stream stays open"));
        }
    }

    /// Reads events until one has all the `wanted` field values, and returns that event.
    async fn until(&mut self, wanted: &[(&str, &str)]) -> Value {
        // Heartbeats keep `next` from timing out, so the whole wait needs its own limit.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(
                Instant::now() < deadline,
                "no event with {wanted:?} among {:#?}",
                self.seen
            );

            let event = self.next().await;
            if event["type"] != "alive" {
                self.seen.push(event.clone());
            }
            if wanted.iter().all(|(key, value)| event[*key] == *value) {
                return event;
            }
        }
    }
}

/// Returns the status of each event about a CID, or the event's type if it has no status.
fn history(seen: &[Value], cid: &str) -> Vec<String> {
    let about = seen.iter().filter(|event| event["cid"] == cid);
    about
        .map(|event| {
            event["status"]
                .as_str()
                .or(event["type"].as_str())
                .unwrap()
                .to_owned()
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_events_are_ordered_and_resumable_after_a_restart() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["cluster"]["peername"] = "alpha".into();
    });
    peer.start().await;
    let mut reader = Reader::open(&peer, "/events").await;
    let good = cid(1).to_string();
    let bad = cid(2).to_string();
    assert_eq!(
        peer.rest("POST", &format!("/pins/{good}?name=a%0Ab"))
            .await
            .status,
        200
    );
    let pinned = reader.until(&[("cid", &good), ("status", "pinned")]).await;
    assert_eq!(
        (pinned["peername"].as_str(), pinned["name"].as_str()),
        (Some("alpha"), Some("a\nb"))
    );
    assert_eq!(
        history(&reader.seen, &good),
        ["pinned", "pin_queued", "pinning", "pinned"]
    );
    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{good}")).await.status,
        200
    );
    reader
        .until(&[("cid", &good), ("status", "unpinned")])
        .await;
    assert_eq!(
        history(&reader.seen, &good)[4..],
        ["unpinned", "unpin_queued", "unpinning", "unpinned"]
    );
    let ids: Vec<u64> = reader
        .seen
        .iter()
        .map(|event| event["id"].as_u64().unwrap())
        .collect();
    assert!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");

    let refusal = r#"{"Message":"no such block","Code":0,"Type":"error"}"#;
    daemon.set_rules(vec![Rule::reply(
        "pin/add",
        "500 Internal Server Error",
        refusal,
    )]);
    let mut errors = Reader::open(&peer, "/events?type=error").await;
    assert_eq!(peer.rest("POST", &format!("/pins/{bad}")).await.status, 200);
    let failed = errors.until(&[("type", "error")]).await;
    assert_eq!(
        (errors.seen.len(), failed["status"].as_str()),
        (1, Some("pin_error"))
    );
    assert!(
        failed["error"].as_str().unwrap().contains("no such block"),
        "{failed}"
    );

    let last = failed["id"].as_u64().unwrap();
    drop(reader);
    assert!(peer.stop().await.success());
    // A stopping peer ends its event streams cleanly instead of waiting until the connections are
    // aborted.
    while errors
        .response
        .chunk()
        .await
        .expect("the response ends cleanly")
        .is_some()
    {}
    peer.start().await;
    let mut reader = Reader::open(&peer, &format!("/events?after={last}")).await;
    let started = reader.until(&[("type", "started")]).await;
    assert!(started["id"].as_u64().unwrap() > last);
    let expired = peer.rest("GET", "/events?after=1").await;
    assert_eq!(expired.status, 410, "{}", expired.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_up_and_peer_down_events_carry_the_peer_name() {
    let daemons = [
        FakeKubo::start_distinct().await.unwrap(),
        FakeKubo::start_distinct().await.unwrap(),
    ];
    let mut first = Peer::init_member(&daemons[0], SECRET, |_| ());
    first.start().await;
    let (_, addr) = first.id_and_addr().await;
    let mut reader = Reader::open(&first, "/events?type=peer_up,peer_down,alert").await;
    let mut second = Peer::init_member(&daemons[1], SECRET, |config| {
        config["cluster"]["peername"] = "beta".into();
    });
    second.start_with(&["--bootstrap", &addr]).await;
    let id = second.id();
    reader
        .until(&[("type", "peer_up"), ("peer", &id), ("peername", "beta")])
        .await;
    second.kill();
    reader
        .until(&[("type", "peer_down"), ("peer", &id), ("peername", "beta")])
        .await;
}
