//! Tests faulty members: skewed clocks, responses that hang, never end or are malformed, and
//! untrusted callers. A faulty member may affect only its own row of a response, and only for a
//! bounded time. Uses the scripted Go peer in `tests/interop`; skipped if that cannot be built.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::{Id, Metric};
use serde_json::{Value, json};
use test_support::{Peer, SECRET, cid, eventually};
use tokio::time::Instant;
use wire::call::{Response, ServiceId};
use wire::{id, metric};

use crate::drivers::scripted_peer::ScriptedPeer;

/// Maximum response time: 15 s for an unresponsive member, plus slack for a busy machine. Waiting
/// twice exceeds it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15 + 14);

const HOUR: i64 = 3_600_000_000_000;

/// The Rust peer under test, connected to Go test peers that can be scripted to misbehave.
struct Fixture {
    _daemon: FakeKubo,
    rust: Peer,
    rust_id: String,
}

impl Fixture {
    async fn start(members: &[ScriptedPeer], change: impl FnOnce(&mut Value)) -> Self {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let addrs: Vec<_> = members
            .iter()
            .map(|member| member.addr.to_string())
            .collect();
        let mut rust = Peer::init_member(&daemon, SECRET, |config| {
            config["cluster"]["peer_addresses"] = json!(addrs);
            change(config);
        });
        rust.start().await;
        // Otherwise the peer would keep asking the scripted members for their pins.
        assert_eq!(rust.rest("POST", "/health/assume-synced").await.status, 204);
        let (rust_id, _) = rust.id_and_addr().await;
        for member in members {
            member.grafted(&rust_id).await;
        }
        Self {
            _daemon: daemon,
            rust,
            rust_id,
        }
    }

    /// Waits until the Rust peer has received a ping from `member`.
    async fn wait_for_ping(&self, member: &ScriptedPeer) {
        let id = member.id.to_string();
        let known = async || {
            self.rust
                .rest("GET", "/monitor/metrics/ping")
                .await
                .text()
                .contains(&id)
        };
        eventually("the member is known", known).await.unwrap();
    }
}

/// Makes `member` publish a ping that expires in `lifetime` nanoseconds.
async fn ping(member: &mut ScriptedPeer, lifetime: i64) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let ping = Metric {
        name: "ping".into(),
        peer: Some(member.id),
        value: r#"{"peer_name":"odd"}"#.into(),
        expire: i64::try_from(now.as_nanos()).unwrap() + lifetime,
        valid: true,
        weight: 0,
        partitionable: false,
        received_at: 0,
    };
    member
        .run(&format!(
            "gossip metrics {}",
            hex::encode(metric::encode(&ping))
        ))
        .await;
}

/// Encodes the header of an RPC response.
fn head(service: &str, method: &str, error: &str, error_type: i64) -> Vec<u8> {
    let service = ServiceId {
        service: service.into(),
        method: method.into(),
    };
    Response {
        service,
        error: error.into(),
        error_type,
    }
    .encode()
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_skew_is_logged_once_and_tolerated() {
    let Some(ahead) = ScriptedPeer::start(&[]).await else {
        return;
    };
    let Some(behind) = ScriptedPeer::start(&[]).await else {
        return;
    };
    let Some(right) = ScriptedPeer::start(&[]).await else {
        return;
    };
    let mut members = [ahead, behind, right];
    let fixture = Fixture::start(&members, |_| {}).await;
    // Each ping is valid for twice the ping interval, according to its sender's skewed clock.
    let interval = Duration::from_millis(250);
    let mut ticks = tokio::time::interval(interval);
    for _ in 0..16 {
        ticks.tick().await;
        for (member, offset) in members.iter_mut().zip([HOUR, -HOUR, 0]) {
            ping(member, 500_000_000 + offset).await;
        }
    }
    let [ahead, behind, right] = &members;
    fixture.wait_for_ping(ahead).await;
    for (member, word) in [(ahead, "ahead"), (behind, "behind")] {
        let id = member.id.to_string();
        let about = || fixture.rust.logged(&format!("the clock of {id}"));
        eventually("the clock skew is logged", async || !about().is_empty())
            .await
            .unwrap();
        let logged = about();
        assert_eq!(logged.len(), 1, "{logged:?}");
        let line = &logged[0];
        assert!(line.contains("WARN") && line.contains(word), "{line}");
        assert!(
            line.contains("about 1h0m") || line.contains("about 59m"),
            "{line}"
        );
    }
    assert!(
        fixture
            .rust
            .logged(&format!("the clock of {}", right.id))
            .is_empty()
    );
    let warning = "The clock of odd (…";
    let is_reported = async || {
        fixture
            .rust
            .rest("GET", "/health/summary")
            .await
            .text()
            .contains(warning)
    };
    eventually("the health summary reports the skew", is_reported)
        .await
        .unwrap();
    // As in the Go implementation, a peer whose clock is behind is not a member, but a peer whose
    // clock is ahead is.
    let pings = fixture
        .rust
        .rest("GET", "/monitor/metrics/ping")
        .await
        .text();
    assert!(
        pings.contains(&ahead.id.to_string()) && !pings.contains(&behind.id.to_string()),
        "{pings}"
    );
    let reply = fixture
        .rust
        .rest("POST", &format!("/pins/{}?name=n", cid(1)))
        .await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn faulty_members_affect_only_their_own_rows_within_the_timeout() {
    let kinds = ["hangs", "floods", "nonsense", "cut", "refuses"];
    let mut members = Vec::new();
    for _ in kinds {
        let Some(member) = ScriptedPeer::start(&[]).await else {
            return;
        };
        members.push(member);
    }
    let fixture = Fixture::start(&members, |_| {}).await;
    for (member, kind) in members.iter_mut().zip(kinds) {
        for (service, method) in [
            ("Cluster", "IDStream"),
            ("Cluster", "Peers"),
            ("Cluster", "RepoGCLocal"),
            ("Cluster", "RecoverLocal"),
            ("Cluster", "RecoverAllLocal"),
            ("PinTracker", "Status"),
            ("PinTracker", "StatusAll"),
            ("PinTracker", "Recover"),
        ] {
            let good = hex::encode(head(service, method, "", 0));
            let refused = hex::encode(head(service, method, "client does not have permissions", 3));
            let rule = match kind {
                "hangs" => "hang".to_owned(),
                // Send the header of a 4 GiB msgpack string, followed by endless data.
                "floods" => format!("endless {good}dbffffffff 41414141"),
                "nonsense" => format!("send {good}c1c1c1"),
                // Send the header of a msgpack map with five entries, but none of the entries.
                "cut" => format!("send {good}85"),
                _ => format!("send {refused}80"),
            };
            member.run(&format!("answer {method} {rule}")).await;
        }
    }
    let pin = format!("/pins/{}", cid(1));
    assert_eq!(
        fixture
            .rust
            .rest("POST", &format!("{pin}?name=n"))
            .await
            .status,
        200
    );
    for member in &mut members {
        ping(member, HOUR).await;
    }
    for member in &members {
        fixture.wait_for_ping(member).await;
    }
    let recover = format!("{pin}/recover");
    let started = Instant::now();
    let timed_request = async |method: &str, target: &str| {
        let response = fixture.rust.rest(method, target).await.documents();
        (response, started.elapsed())
    };
    let (peers, one, all, recovered, recovered_all, collected, graph) = tokio::join!(
        timed_request("GET", "/peers"),
        timed_request("GET", &pin),
        timed_request("GET", "/pins"),
        timed_request("POST", &recover),
        timed_request("POST", "/pins/recover"),
        timed_request("POST", "/ipfs/gc"),
        timed_request("GET", "/health/graph"),
    );
    let ids: Vec<_> = members.iter().map(|member| member.id.to_string()).collect();
    let expected: [&[&str]; 4] = [
        &[
            "context deadline exceeded",
            "the peer neither answers nor pings",
        ],
        // On a busy machine, a member's endless response can delay its next response so much that
        // it times out instead.
        &[
            "a message of more than",
            "context deadline exceeded",
            "the peer neither answers nor pings",
        ],
        &["msgpack"],
        &["unexpected EOF"],
    ];
    let mut wrong = Vec::new();
    let mut check = |what: &str, error_of: &dyn Fn(&str) -> Option<String>| {
        for (n, (id, kind)) in ids.iter().zip(kinds).enumerate() {
            let error = error_of(id);
            let is_right = match (expected.get(n), &error) {
                (None, error) => error.is_none(),
                (Some(texts), Some(error)) => texts.iter().any(|text| error.contains(text)),
                _ => false,
            };
            eprintln!("| {what} | {kind} | {error:?} |");
            if !is_right {
                wrong.push(format!("{what}, {kind}: {error:?}"));
            }
        }
        let own = error_of(&fixture.rust_id);
        if own.as_deref() != Some("") {
            wrong.push(format!("{what}, ours: {own:?}"));
        }
    };
    let text = |error: &Value| error.as_str().map(str::to_owned);
    check("GET /peers", &|id| {
        text(&peers.0.iter().find(|row| row["id"] == id)?["error"])
    });
    for (what, response) in [
        ("GET /pins/{cid}", &one.0),
        ("GET /pins", &all.0),
        ("POST /pins/{cid}/recover", &recovered.0),
        ("POST /ipfs/gc", &collected.0),
    ] {
        check(what, &|id| {
            let row = response.first()?["peer_map"].get(id)?;
            Some(
                row.get("error")
                    .and_then(Value::as_str)
                    .unwrap_or_default()
                    .to_owned(),
            )
        });
    }
    let links = graph.0[0]["cluster_links"].as_object().unwrap();
    assert_eq!(links.len(), kinds.len() + 1, "{links:?}");
    for (what, took) in [
        ("GET /peers", peers.1),
        ("GET /pins/{cid}", one.1),
        ("GET /pins", all.1),
        ("POST /pins/{cid}/recover", recovered.1),
        ("POST /pins/recover", recovered_all.1),
        // Halve the measured time, because `/ipfs/gc` calls the members one after another and waits
        // for two of them to time out.
        ("POST /ipfs/gc", collected.1 / 2),
    ] {
        eprintln!("{what}: {took:.1?}");
        if took > RESPONSE_TIMEOUT {
            wrong.push(format!("{what} took {took:.1?}"));
        }
    }
    eprintln!("GET /health/graph: {:.1?}", graph.1);
    assert!(
        wrong.is_empty(),
        "{}\n{}",
        wrong.join("\n"),
        fixture.rust.log()
    );
    // The log must name each member for which the response contains an error.
    for (id, kind) in ids.iter().zip(kinds).take(expected.len()) {
        let logged = fixture.rust.logged(id);
        assert!(
            logged
                .iter()
                .any(|line| line.contains("error in broadcast response")),
            "{kind}: {logged:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_caller_may_use_only_open_methods() {
    let Some(member) = ScriptedPeer::start(&[]).await else {
        return;
    };
    let mut members = [member];
    let fixture = Fixture::start(&members, |config| {
        config["consensus"]["crdt"]["trusted_peers"] = json!([]);
    })
    .await;
    for (service, method, argument, error_type) in [
        ("PinTracker", "Status", "c0", 3),
        ("PinTracker", "StatusAll", "00", 3),
        ("Cluster", "RecoverAllLocal", "", 3),
        ("Cluster", "RepoGCLocal", "80", 3),
        ("Consensus", "LogPin", "80", 3),
        // No remote peer may call `Cluster.Pin`.
        ("Cluster", "Pin", "80", 3),
        ("Cluster", "ID", "80", 0),
        ("Cluster", "Version", "80", 0),
    ] {
        let call = ServiceId {
            service: service.into(),
            method: method.into(),
        }
        .encode();
        let response = members[0]
            .run(&format!(
                "ask {} {}{argument}",
                fixture.rust_id,
                hex::encode(call)
            ))
            .await;
        let reply = hex::decode(response["reply"].as_str().unwrap()).unwrap();
        let head = Response::decode(&reply).unwrap();
        assert_eq!(head.error_type, error_type, "{service}.{method}: {head:?}");
        assert_eq!(
            head.error.is_empty(),
            error_type == 0,
            "{service}.{method}: {head:?}"
        );
        if method == "ID" {
            let body = &reply[head.encode().len()..];
            let id: Id = id::decode(body).unwrap();
            assert_eq!(id.id.unwrap().to_string(), fixture.rust_id);
        }
    }
}
