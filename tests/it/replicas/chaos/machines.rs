//! The peer and IPFS daemon processes of the chaos test, and HTTP clients for their APIs.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo};
use test_support::{Members, Peer, SECRET, eventually, free_port};
use tokio::sync::Mutex;

/// Timeout of a request. A request that times out may or may not have taken effect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a garbage collection. It is long because a collection that outlasts it can remove
/// blocks that a client stores afterwards and has not pinned yet.
const GC_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster peers under test and their IPFS daemons.
pub(super) struct Machines {
    pub(super) members: Members,
    /// The Kubo daemon of each peer. Empty if the peers use embedded IPFS nodes.
    pub(super) kubos: Vec<Kubo>,
    pub(super) kubo_program: Option<PathBuf>,
}

/// HTTP clients for the APIs of one peer and of its IPFS daemon.
pub(super) struct Endpoint {
    pub(super) id: String,
    rest: Client,
    proxy: Client,
    pinsvc: Client,
    daemon: (Client, String),
    /// A lock that the test holds while it runs garbage collection on the IPFS daemon. A test
    /// client takes the lock to protect blocks that it has not pinned yet.
    pub(super) gc_lock: Mutex<()>,
    /// Counter that increases whenever the peer or its daemon is killed, frozen or resumed.
    pub(super) n_faults: Cell<u64>,
}

/// Sends a request and returns the response body, or `None` if the request failed or timed out.
pub(super) async fn succeeded(request: RequestBuilder) -> Option<String> {
    let response = request.timeout(REQUEST_TIMEOUT).send().await.ok()?;
    if !response.status().is_success() {
        return None;
    }
    // A streamed response reports a late failure in its trailer.
    let body = http_body_util::BodyExt::collect(reqwest::Body::from(response))
        .await
        .ok()?;
    let has_failed = body
        .trailers()
        .and_then(|trailers| trailers.get("x-stream-error"))
        .is_some_and(|error| !error.is_empty());
    (!has_failed).then(|| String::from_utf8_lossy(&body.to_bytes()).into_owned())
}

/// Parses a response body as a sequence of JSON documents.
pub(super) fn documents(body: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(body)
        .into_iter()
        .map_while(Result::ok)
        .collect()
}

impl Endpoint {
    pub(super) fn rest(&self, method: &str, target: &str) -> RequestBuilder {
        self.rest
            .request(method.parse().unwrap(), format!("http://peer{target}"))
    }

    pub(super) fn pinsvc(&self, method: &str, target: &str) -> RequestBuilder {
        self.pinsvc
            .request(method.parse().unwrap(), format!("http://peer{target}"))
    }

    pub(super) fn proxy(&self, command: &str) -> RequestBuilder {
        self.proxy.post(format!("http://peer/api/v0/{command}"))
    }

    pub(super) fn daemon(&self, command: &str) -> RequestBuilder {
        self.daemon
            .0
            .post(format!("{}/api/v0/{command}", self.daemon.1))
    }

    pub(super) async fn collect_garbage(&self) {
        let _lock = self.gc_lock.lock().await;
        if let Ok(response) = self.daemon("repo/gc").timeout(GC_TIMEOUT).send().await {
            let _ = response.bytes().await;
        }
    }

    /// Whether the daemon has every block of a DAG.
    pub(super) async fn has_all_blocks(&self, cid: &str) -> bool {
        let stat =
            succeeded(self.daemon(&format!("dag/stat?arg={cid}&offline=true&progress=false")))
                .await;
        stat.is_some_and(|stat| stat.contains("TotalSize"))
    }
}

fn configure(config: &mut Value, n: usize) {
    let cluster = &mut config["cluster"];
    cluster["peername"] = format!("n{n}").into();
    cluster["disable_repinning"] = false.into();
    cluster["repair"] = json!({ "grace_period": "2s" });
    cluster["pin_recover_interval"] = "2s".into();
    cluster["replication_factor_min"] = 2.into();
    cluster["replication_factor_max"] = 2.into();
    for informer in ["disk", "tags", "pinqueue"] {
        config["informer"][informer]["metric_ttl"] = "4s".into();
    }
    config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "3s".into();
    if config["consensus"]["crdt"].is_object() {
        config["consensus"]["crdt"]["rebroadcast_interval"] = "2s".into();
    }
}

impl Machines {
    pub(super) async fn start(n_peers: usize, is_raft: bool) -> (Self, Vec<Endpoint>) {
        let members = Members::init(n_peers, |n, unused_daemon| {
            if is_raft {
                Peer::init_raft(unused_daemon, SECRET, |config| configure(config, n))
            } else {
                Peer::init_member(unused_daemon, SECRET, |config| configure(config, n))
            }
        });
        let kubo_program = kubo::runs_all_tests().then(kubo::program).flatten();
        let mut machines = Self {
            members: members.await,
            kubos: Vec::new(),
            kubo_program,
        };
        machines.members.exchange_addresses();
        let mut endpoints = Vec::new();
        for n in 0..n_peers {
            endpoints.push(machines.set_up(n, is_raft).await);
        }
        for endpoint in &endpoints {
            let knows_all = async || {
                machines.restart_stopped_peers();
                let metrics = succeeded(endpoint.rest("GET", "/monitor/metrics/freespace"))
                    .await
                    .unwrap_or_default();
                endpoints.iter().all(|other| metrics.contains(&other.id))
            };
            eventually("the peers know each other", knows_all)
                .await
                .unwrap();
        }
        connect_daemons(&endpoints).await;
        (machines, endpoints)
    }

    /// Sets up the IPFS daemon of peer `n`, either Kubo or the embedded node, and returns clients
    /// for both.
    async fn set_up(&mut self, n: usize, is_raft: bool) -> Endpoint {
        let peer = &self.members.peers[n];
        let api = format!("/ip4/127.0.0.1/tcp/{}", free_port());
        let swarm = format!("/ip4/127.0.0.1/tcp/{}", free_port());
        if let Some(program) = &self.kubo_program {
            let addresses = json!({ "API": api, "Swarm": [swarm], "Gateway": [] });
            self.kubos.push(
                Kubo::start(program, "127.0.0.1", |config| {
                    config["Addresses"] = addresses;
                })
                .await,
            );
        }
        peer.reconfigure(|config| {
            let socket = format!("/unix{}", peer.path("pinsvc").display());
            config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
            if is_raft {
                config["consensus"]["raft"]["init_peerset"] = self.members.ids.clone().into();
            }
            if self.kubos.is_empty() {
                config["ipfs_connector"]["embedded"] =
                    json!({ "swarm_listen_multiaddress": [swarm], "bootstrap": [], "mdns": false });
            } else {
                config["api"]["ipfsproxy"]["node_multiaddress"] = api.as_str().into();
                config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = api.as_str().into();
            }
        });
        let daemon = if self.kubos.is_empty() {
            (peer.client("node-socket"), "http://node".to_owned())
        } else {
            (
                Client::new(),
                api.replace("/ip4/127.0.0.1/tcp/", "http://127.0.0.1:"),
            )
        };
        let [rest, proxy, pinsvc] = ["rest", "proxy", "pinsvc"].map(|socket| peer.client(socket));
        Endpoint {
            id: peer.id(),
            rest,
            proxy,
            pinsvc,
            daemon,
            gc_lock: Mutex::new(()),
            n_faults: Cell::new(0),
        }
    }

    /// Restarts every peer that has exited, as a process supervisor would. A Raft peer exits by
    /// itself if it finds no leader.
    pub(super) fn restart_stopped_peers(&mut self) {
        for peer in &mut self.members.peers {
            if !peer.is_running() {
                let _ = std::fs::remove_file(peer.path("pinsvc"));
                peer.spawn(&[]);
            }
        }
    }

    /// Returns the last 30 lines of each peer's log that mention the CID with which the failure
    /// message `violation` starts.
    pub(super) fn logs_about(&self, violation: &str) -> String {
        let subject = violation.split(' ').next().unwrap_or_default();
        let logs = self.members.peers.iter().enumerate().map(|(n, peer)| {
            let lines = peer.logged(subject);
            format!(
                "--- n{n} {}\n{}",
                peer.id(),
                lines[lines.len().saturating_sub(30)..].join("\n")
            )
        });
        logs.collect::<Vec<_>>().join("\n")
    }
}

/// Connects all running IPFS daemons to each other, because the test has no DHT for discovery.
pub(super) async fn connect_daemons(endpoints: &[Endpoint]) {
    for (n, endpoint) in endpoints.iter().enumerate() {
        let id = documents(&succeeded(endpoint.daemon("id")).await.unwrap_or_default());
        let Some(address) = id.first().and_then(|id| id["Addresses"][0].as_str()) else {
            continue;
        };
        for other in &endpoints[..n] {
            succeeded(other.daemon(&format!("swarm/connect?arg={address}"))).await;
        }
    }
}
