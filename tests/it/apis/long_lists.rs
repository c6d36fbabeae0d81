//! Tests the lists of the pinning service on a pinset that is counted through its index.

use cluster_compat::testing::kubo::Rule;
use reqwest::Client;
use serde_json::{Value, json};
use test_support::{Members, Peer, cid, eventually, send};

const N_PINS: usize = 400;
/// The daemon fails to pin the first few.
const N_FAILING: usize = 3;
const ABSENT_PEER: &str = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";

/// The pinning service does not list shards.
const fn is_shard(n: usize) -> bool {
    n % 50 == 49
}

/// Starts a peer with pins of 30 different times. The last `n_absent` belong to another peer.
async fn start(n_absent: usize) -> Members {
    let mut members = Members::init(1, |_, daemon| {
        let error = r#"{"Message":"no","Code":0,"Type":"error"}"#;
        let refuse = |n| {
            Rule::reply(
                &format!("pin/add?arg={}", cid(n)),
                "500 Internal Server Error",
                error,
            )
        };
        daemon.set_rules((0..N_FAILING).map(refuse).collect());

        // Repair would move the pins of the absent peer here.
        Peer::init(daemon, |config| {
            config["cluster"]["disable_repinning"] = true.into();
        })
    })
    .await;
    let peer = &members.peers[0];
    let address = format!("/unix{}", peer.path("pinsvc").display());
    peer.reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": address });
    });

    let own = peer.id();
    let line = |n: usize| {
        let pin = json!({
            "cid": cid(n).to_string(),
            "type": if is_shard(n) { "shard-pin" } else { "pin" },
            "max_depth": if is_shard(n) { 1 } else { -1 },
            "replication_factor_min": 1,
            "replication_factor_max": 1,
            "allocations": [if n + n_absent < N_PINS { &own } else { ABSENT_PEER }],
            "timestamp": format!("2024-01-01T00:00:{:02}Z", n % 30),
        });
        format!("{pin}\n")
    };
    let file = peer.path("pins.json");
    std::fs::write(&file, (0..N_PINS).map(line).collect::<String>()).unwrap();
    let imported = peer.service(&["state", "import", "-f", file.to_str().unwrap()]);
    assert!(imported.status.success(), "{imported:?}");

    members.start_and_wait_for_metrics(&[0]).await;
    eventually("the daemon has its pins", async || {
        let pinned = members.peers[0].rest("GET", "/pins?filter=pinned").await;
        pinned.documents().len() == N_PINS - n_absent - N_FAILING
    })
    .await
    .unwrap();
    members
}

async fn get(service: &Client, target: &str) -> Value {
    let reply = send(service, "GET", target).await.unwrap();
    assert_eq!(reply.status, 200, "{target}: {reply:?}");
    reply.documents().remove(0)
}

/// Reads all pages of a list of the pinning service, and checks the count of each.
async fn pages(service: &Client, status: &str, n_expected: usize) -> Vec<Value> {
    let mut ids = Vec::new();
    let mut before = String::new();
    loop {
        let page = get(service, &format!("/pins?limit=45&status={status}{before}")).await;
        assert_eq!(
            page["count"],
            n_expected - ids.len(),
            "status={status}{before}"
        );

        let results = page["results"].as_array().unwrap();
        let Some(last) = results.last() else {
            return ids;
        };
        before = format!(
            "&before={}",
            last["created"].as_str().unwrap().replace('+', "%2B")
        );
        ids.extend(results.iter().map(|pin| pin["requestid"].clone()));
    }
}

/// Compares the list of each status with the lookups of single pins.
async fn check_pinning_service(service: &Client) {
    let mut pins = Vec::new();
    for n in (0..N_PINS).filter(|n| !is_shard(*n)) {
        pins.push(get(service, &format!("/pins/{}", cid(n))).await);
    }
    let created = |pin: &Value| {
        pin["created"]
            .as_str()
            .unwrap()
            .trim_end_matches('Z')
            .to_owned()
    };
    pins.sort_by_cached_key(|pin| std::cmp::Reverse(created(pin)));

    for status in ["", "pinned", "queued,pinning,failed"] {
        let matches =
            |pin: &&Value| status.is_empty() || status.contains(pin["status"].as_str().unwrap());
        let expected: Vec<Value> = pins
            .iter()
            .filter(matches)
            .map(|pin| pin["requestid"].clone())
            .collect();
        assert!(
            pages(service, status, expected.len()).await == expected,
            "status={status}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_the_pinning_service_agree_with_single_pins() {
    for n_absent in [0, 20] {
        let members = start(n_absent).await;
        check_pinning_service(&members.peers[0].client("pinsvc")).await;
    }
}
