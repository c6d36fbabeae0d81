//! Replays recordings of ipfs-cluster 1.1.6 against the HTTP APIs, backed by a fake cluster and a
//! fake daemon.
//!
//! Each test names a recording and sets up the cluster state that the recording assumes;
//! `testing::golden` does the replay. Recorded requests that need a real peer are marked with a
//! `whole` field in the file and are skipped.

mod proxy;
mod recorder;
mod rest;
mod security;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_compat::api::ClusterApi;
use cluster_compat::config::{Config, Consensus, Engine, Env};
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::proxy::Proxy;
use cluster_compat::rest::Rest;
use cluster_compat::testing::cluster::FakeCluster;
use cluster_compat::testing::golden::replay::Apis;
use cluster_compat::testing::golden::{Api, Recording, Replay};
use cluster_compat::testing::kubo::{FakeKubo, header_rules};
use cluster_compat::testing::served::listen;
use cluster_compat::types::{Metric, parse_cid};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The servers and fakes against which one recording is replayed.
struct Servers {
    path: PathBuf,
    apis: Apis,
    cluster: FakeCluster,
    kubo: FakeKubo,
    _serving: JoinSet<()>,
}

/// Starts all three APIs with the configuration of the named recording.
async fn start_servers(name: &str) -> Servers {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../fixtures")
        .join(format!("{name}.json"));
    let recording = Recording::load(&path).unwrap();
    let kubo = FakeKubo::start().await.unwrap();
    kubo.set_rules(header_rules());
    let config = configuration(&recording, kubo.multiaddr());
    let cluster = FakeCluster::new();
    if config.cluster.follower_mode {
        cluster.set_follower();
    }
    for metric in metrics(&recording) {
        cluster.insert_metric(metric);
    }
    let api: Arc<dyn ClusterApi> = Arc::new(cluster.clone());
    let mut apis = Apis::new();
    let mut serving = JoinSet::new();
    let dir = Path::new(".");
    let (listener, addr) = listen().await;
    apis.insert(Api::Rest, addr);
    let rest = Rest::new(&config.restapi, dir, Arc::clone(&api)).unwrap();
    serving.spawn(rest.serve(vec![listener], CancellationToken::new()));
    let (listener, addr) = listen().await;
    apis.insert(Api::Pinsvc, addr);
    let pinsvc = PinSvc::new(&config.pinsvcapi, dir, Arc::clone(&api)).unwrap();
    serving.spawn(pinsvc.serve(vec![listener], CancellationToken::new()));
    let (listener, addr) = listen().await;
    apis.insert(Api::Proxy, addr);
    let proxy = Proxy::new(&config.ipfsproxy, dir, api).unwrap();
    serving.spawn(proxy.serve(vec![listener], CancellationToken::new()));
    Servers {
        path,
        apis,
        cluster,
        kubo,
        _serving: serving,
    }
}

impl Servers {
    async fn replay(&self) {
        Replay::load(&self.path, self.apis.clone())
            .unwrap()
            .check(Some(&self.kubo))
            .await;
    }

    fn insert_paths(&self, paths: &[(&str, &str)]) {
        for (path, cid) in paths {
            self.cluster.insert_path(path, parse_cid(cid).unwrap());
        }
    }
}

/// Replays a recording that needs no initial cluster state.
async fn replay(name: &str) {
    start_servers(name).await.replay().await;
}

/// Builds the default configuration with the recording's overrides and the fake daemon's address.
fn configuration(recording: &Recording, daemon: &str) -> Config {
    let dir = Path::new("/");
    let defaults = Config::defaults(Consensus::Crdt, Engine::Lmdb, dir).to_json();
    let mut document: Value = serde_json::from_str(&defaults).unwrap();
    for (key, value) in &recording.configuration {
        let at = key.split('/').fold(&mut document, |at, name| &mut at[name]);
        *at = value.clone();
    }
    document["api"]["ipfsproxy"]["node_multiaddress"] = daemon.into();
    Config::parse(&document.to_string(), dir, &Env::default()).unwrap()
}

/// Extracts one metric per metric name from the recorded responses, so that the fake cluster can
/// report them.
fn metrics(recording: &Recording) -> Vec<Metric> {
    let steps = recording
        .steps
        .iter()
        .filter(|step| step.target.starts_with("/monitor/metrics/"));
    let listed =
        steps.filter_map(|step| serde_json::from_str::<Vec<Metric>>(step.answer.body.text()).ok());
    let by_name: BTreeMap<String, Metric> = listed
        .flatten()
        .map(|metric| (metric.name.clone(), metric))
        .collect();
    by_name.into_values().collect()
}
