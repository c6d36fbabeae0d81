//! Sends the same requests to every peer of a mixed Go and Rust cluster and checks that the
//! responses match, both in a healthy cluster and while a peer is frozen, killed or without its
//! daemon. Skipped unless `IPFS_CLUSTER_GO` is set.
//!
//! Each test prints one row per request: `same`, or the differing responses.

use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually_within, send};
use tokio::time::{Duration, Instant, timeout};

use crate::go::cluster::{MixedCluster, PeerKind, TIMEOUT, go_service, kinds};

/// Timeout after which a peer is reported as hanging; longer than any legitimate response takes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns the REST API requests that report on the whole cluster, for comparing the responses of
/// Go and Rust peers.
fn all_requests() -> Vec<(&'static str, String)> {
    let everywhere = cid(1);
    let one = cid(2);
    let none = cid(3);
    let requests = [
        ("GET", "/peers".to_owned()),
        ("GET", format!("/pins/{everywhere}")),
        ("GET", format!("/pins/{one}")),
        ("GET", format!("/pins/{none}")),
        ("GET", "/pins".to_owned()),
        ("GET", "/pins?filter=pinned".to_owned()),
        (
            "GET",
            "/pins?filter=cluster_error,pin_error,error".to_owned(),
        ),
        ("GET", "/allocations".to_owned()),
        ("GET", "/health/graph".to_owned()),
        ("POST", format!("/pins/{everywhere}/recover")),
        ("POST", format!("/pins/{one}/recover")),
        ("POST", format!("/pins/{none}/recover")),
        ("POST", "/pins/recover".to_owned()),
        ("POST", "/ipfs/gc".to_owned()),
        ("GET", "/monitor/metrics".to_owned()),
        ("GET", "/monitor/metrics/ping".to_owned()),
        ("GET", "/monitor/metrics/freespace".to_owned()),
        ("GET", "/monitor/metrics/pinqueue".to_owned()),
    ];
    requests.into()
}

/// Returns the requests to which a Go peer responds in bounded time even if another member hangs
/// but is not yet considered offline.
fn bounded_requests() -> Vec<(&'static str, String)> {
    let queried = all_requests().into_iter();
    queried
        .filter(|(_, target)| {
            target == "/peers" || target == "/allocations" || target.starts_with("/pins/b")
        })
        .collect()
}

/// Starts a cluster with two pins: one allocated to all peers and one allocated only to the last
/// peer.
async fn start(mut cluster: MixedCluster, kinds: &[PeerKind]) -> MixedCluster {
    cluster.join_all(kinds).await;
    let (cid, name) = cluster.pin(0, 1).await;
    let mut expected = std::collections::BTreeMap::from([(cid, name)]);
    let cid = test_support::cid(2);
    let last = cluster.ids.last().unwrap();
    let target = format!("/pins/{cid}?name=n2&replication=1&user-allocations={last}");
    let is_known = eventually_within(TIMEOUT, "each peer knows all metrics of all", async || {
        let mut is_known = true;
        for (_, peer) in &cluster.peers {
            for name in ["freespace", "pinqueue", "tag:group"] {
                let metrics = peer
                    .rest("GET", &format!("/monitor/metrics/{name}"))
                    .await
                    .text();
                is_known &= cluster.ids.iter().all(|id| metrics.contains(id));
            }
        }
        is_known
    });
    is_known.await.unwrap();
    let reply = cluster.peers[0].1.rest("POST", &target).await.text();
    assert!(
        reply.contains(&format!(r#""allocations":["{last}"]"#)),
        "{reply}"
    );
    expected.insert(cid.to_string(), "n2".to_owned());
    cluster.wait_for_pinset(&expected).await;
    let converged = eventually_within(TIMEOUT, "every peer sees every pin pinned", async || {
        let mut is_converged = true;
        for (_, peer) in &cluster.peers {
            let status = peer.rest("GET", "/pins").await.text();
            is_converged &= status.matches(r#""status":"pinned""#).count() == kinds.len() + 1;
            is_converged &= status.matches(r#""status":"remote""#).count() == kinds.len() - 1;
            is_converged &= peer.rest("GET", "/peers").await.documents().len() == kinds.len();
        }
        is_converged
    });
    converged.await.unwrap();
    cluster
}

/// Sends requests to a set of peers and counts the requests whose responses differ.
struct Comparison<'a> {
    cluster: &'a MixedCluster,
    queried: Vec<usize>,
    n_different: usize,
}

impl<'a> Comparison<'a> {
    fn of(cluster: &'a MixedCluster, queried: impl IntoIterator<Item = usize>) -> Self {
        Self {
            cluster,
            queried: queried.into_iter().collect(),
            n_different: 0,
        }
    }

    /// Sends each request to all selected peers concurrently and compares the responses.
    async fn compare(&mut self, situation: &str, requests: &[(&'static str, String)]) {
        let cluster = self.cluster;
        let queried = &self.queried;
        let rows = requests.iter().map(|(method, target)| async move {
            let started = Instant::now();
            let responses = queried
                .iter()
                .map(|at| response(&cluster.peers[*at].1, method, target));
            (method, target, join_all(responses).await, started.elapsed())
        });
        // If any request modifies state, the requests are sent one after another.
        let mut rows: Vec<_> = if requests.iter().any(|(method, _)| *method == "POST") {
            let mut responses = Vec::new();
            for row in rows {
                responses.push(row.await);
            }
            responses
        } else {
            join_all(rows).await
        };
        for (method, target, responses, took) in &mut rows {
            let is_same = responses.windows(2).all(|pair| pair[0] == pair[1]);
            let verdict = if is_same { "same" } else { "DIFFERENT" };
            eprintln!("| {situation} | {method} {target} | {verdict} | {took:.1?} |");
            if !is_same {
                self.n_different += 1;
                for (at, response) in self.queried.iter().zip(responses) {
                    eprintln!("    {at} {:?}: {response}", self.cluster.peers[*at].0);
                }
            }
        }
    }

    /// Like `compare`, but first waits up to 20 s per request for the responses to agree, since
    /// metrics take time to spread.
    async fn compare_eventually(&mut self, situation: &str, requests: &[(&'static str, String)]) {
        for (method, target) in requests {
            let _ = eventually_within(Duration::from_secs(20), "identical responses", async || {
                let responses = self
                    .queried
                    .iter()
                    .map(|at| response(&self.cluster.peers[*at].1, method, target));
                join_all(responses)
                    .await
                    .windows(2)
                    .all(|pair| pair[0] == pair[1])
            })
            .await;
        }
        self.compare(situation, requests).await;
    }

    fn end(self) {
        assert_eq!(
            self.n_different, 0,
            "requests whose responses differ; see above"
        );
    }
}

/// Sends a request and returns the status code and the normalised JSON values of the response.
async fn response(peer: &Peer, method: &str, target: &str) -> Value {
    let client = peer.client("rest");
    let reply = match timeout(RESPONSE_TIMEOUT, send(&client, method, target)).await {
        Err(_) => return json!("no answer"),
        Ok(Err(cause)) => return json!(format!("cut off: {cause}")),
        Ok(Ok(reply)) => reply,
    };
    let mut documents: Value = reply.documents().into();
    normalise(&mut documents);
    json!([reply.status, documents])
}

/// Removes timestamps, sorts arrays and unifies connection errors, so that responses can be
/// compared.
fn normalise(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let volatile_keys = [
                    "timestamp",
                    "created",
                    "cluster_id",
                    "expire",
                    "received_at",
                    "triggered_at",
                ];
                if volatile_keys.contains(&key.as_str()) {
                    *value = Value::Null;
                }
                // The error text depends on when and how often each peer has dialled, and on
                // whether a connection still existed. It varies among Go peers too.
                let is_unreachable = |error: &str| {
                    error.starts_with("failed to dial: ")
                        || error == "context deadline exceeded"
                        || error.contains("stream reset")
                        || error.contains("connection closed")
                };
                if key == "error" && value.as_str().is_some_and(is_unreachable) {
                    *value = "unreachable".into();
                }
                normalise(value);
            }
        }
        Value::Array(list) => {
            list.iter_mut().for_each(normalise);
            list.sort_by_key(Value::to_string);
        }
        _ => {}
    }
}

fn signal(peer: &Peer, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(peer.pid()).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// Sends SIGSTOP and waits until all threads have stopped, because the process can still respond
/// until then.
async fn freeze(peer: &Peer) {
    signal(peer, Signal::STOP);
    let threads = format!("/proc/{}/task", peer.pid());
    let are_stopped = eventually_within(TIMEOUT, "every thread stops", async || {
        std::fs::read_dir(&threads).unwrap().all(|thread| {
            let stat =
                std::fs::read_to_string(thread.unwrap().path().join("stat")).unwrap_or_default();
            stat.rsplit(')')
                .next()
                .is_some_and(|rest| rest.trim_start().starts_with('T'))
        })
    });
    are_stopped.await.unwrap();
}

async fn check_healthy_cluster(letters: &str) {
    let Some(go) = go_service() else { return };
    let kinds = kinds(letters);
    let cluster = start(MixedCluster::new(go), &kinds).await;
    let mut comparison = Comparison::of(&cluster, 0..kinds.len());
    comparison
        .compare(&format!("{letters}: all well"), &all_requests())
        .await;
    comparison.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn healthy_mixed_clusters_give_identical_responses() {
    for letters in ["og", "gog", "ogogo"] {
        check_healthy_cluster(letters).await;
    }
}

/// Freezes, resumes and then kills the last peer, comparing the responses of the others at each
/// step.
async fn check_last_peer_frozen_and_killed(letters: &str) {
    let Some(go) = go_service() else { return };
    let kinds = kinds(letters);
    let mut cluster = start(MixedCluster::new(go), &kinds).await;
    let last = kinds.len() - 1;
    let mut n_different = 0;

    freeze(&cluster.peers[last].1).await;
    let mut comparison = Comparison::of(&cluster, 0..last);
    // Send only `GET` requests, which run concurrently. They must all start within the two seconds
    // before the frozen peer's last ping expires.
    let requests: Vec<_> = bounded_requests()
        .into_iter()
        .filter(|(method, _)| *method == "GET")
        .collect();
    comparison
        .compare(&format!("{letters}: last frozen"), &requests)
        .await;
    comparison
        .compare_eventually(
            &format!("{letters}: last frozen, ping over"),
            &all_requests(),
        )
        .await;
    n_different += comparison.n_different;

    signal(&cluster.peers[last].1, Signal::CONT);
    cluster.connected().await;
    let mut comparison = Comparison::of(&cluster, 0..kinds.len());
    comparison
        .compare_eventually(&format!("{letters}: last back"), &all_requests())
        .await;
    n_different += comparison.n_different;

    cluster.peers[last].1.kill();
    let mut comparison = Comparison::of(&cluster, 0..last);
    comparison
        .compare(&format!("{letters}: last killed"), &requests)
        .await;
    comparison
        .compare_eventually(
            &format!("{letters}: last killed, ping over"),
            &all_requests(),
        )
        .await;
    let killed = &cluster.ids[last];
    // A Go peer raises only the `ping` alert for a dead peer, whereas a Rust peer also raises
    // alerts for its other expired metrics.
    for (kind, peer) in &cluster.peers[..last] {
        let names: &[&str] = if *kind == PeerKind::Rust {
            &["ping", "freespace", "pinqueue"]
        } else {
            &["ping"]
        };
        let mut alerts = Vec::new();
        let alerted = eventually_within(Duration::from_secs(40), "alerts", async || {
            alerts = peer.rest("GET", "/health/alerts").await.documents();
            let alerts = alerts[0].as_array().unwrap();
            let has_alert = |name| {
                alerts
                    .iter()
                    .any(|alert| alert["name"] == name && alert["peer"] == killed.as_str())
            };
            names.iter().all(|name| has_alert(*name))
        });
        assert!(
            alerted.await.is_ok(),
            "{kind:?} does not report {names:?}: {alerts:?}"
        );
    }
    n_different += comparison.n_different;
    assert_eq!(n_different, 0, "requests whose responses differ; see above");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn responses_match_while_a_go_peer_is_frozen_or_killed() {
    check_last_peer_frozen_and_killed("ogg").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn responses_match_while_a_rust_peer_is_frozen_or_killed() {
    check_last_peer_frozen_and_killed("goo").await;
}

/// Stops the last peer's IPFS daemon and compares the responses of all peers.
async fn check_last_daemon_stopped(letters: &str) {
    let Some(go) = go_service() else { return };
    let kinds = kinds(letters);
    let mut cluster = MixedCluster::new(go);
    // The ping interval is longer because a Go peer's ping waits a second for a daemon that is
    // down.
    cluster.ping_every = Duration::from_secs(4);
    let mut cluster = start(cluster, &kinds).await;
    cluster.daemons.pop().unwrap().stop().await;

    // A Rust peer reports that it cannot recover its pins, and only Rust peers pass that on. See
    // `compat/DEVIATIONS.md`.
    let mut requests = all_requests();
    if kinds.last() == Some(&PeerKind::Rust) {
        requests.retain(|(_, target)| target != "/pins/recover");
        for (kind, peer) in &cluster.peers {
            let expected = if *kind == PeerKind::Rust { 500 } else { 204 };
            let recovery = response(peer, "POST", "/pins/recover").await;
            assert_eq!(recovery[0], expected, "{kind:?}: {recovery}");
        }
    }

    let mut comparison = Comparison::of(&cluster, 0..kinds.len());
    comparison
        .compare_eventually(&format!("{letters}: last daemon down"), &requests)
        .await;
    comparison.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_while_a_daemon_is_down() {
    for letters in ["ogg", "goo"] {
        check_last_daemon_stopped(letters).await;
    }
}
