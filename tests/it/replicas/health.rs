//! Causes health problems in real clusters, and checks that the REST API, ctl, the shell, the web
//! UI and the metrics report them and clear them afterwards.

use std::process::{Command, Output, Stdio};

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::HealthSummary;
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, cid, eventually, free_port};

use crate::drivers::browser::Browser;

const CTL: &str = env!("CARGO_BIN_EXE_ipfs-cluster-ctl");
const SHELL: &str = env!("CARGO_BIN_EXE_ipfs-cluster-repl");

/// A cluster whose health is read from its first peer.
struct Observed {
    members: Members,
    rest_port: u16,
    metrics_port: u16,
    browser: Option<Browser>,
}

impl Observed {
    async fn start(n_peers: usize, init: fn(&FakeKubo) -> Peer) -> Self {
        let rest_port = free_port();
        let metrics_port = free_port();
        let mut members = Members::init(n_peers, |_, daemon| init(daemon)).await;
        for (n, peer) in members.peers.iter().enumerate() {
            members.daemons[n].set_repo(10, 1000);
            peer.reconfigure(|config| {
                config["cluster"]["peername"] = format!("n{n}").into();
                config["cluster"]["monitor_ping_interval"] = "2s".into();
                config["cluster"]["disable_repinning"] = true.into();
                config["informer"]["disk"]["metric_ttl"] = "8s".into();
                config["informer"]["tags"]["tags"] =
                    json!({ "group": if n < 2 { "a" } else { "b" } });
                if n == 0 {
                    let listener = &mut config["api"]["restapi"]["http_listen_multiaddress"];
                    *listener = json!([listener.take(), format!("/ip4/127.0.0.1/tcp/{rest_port}")]);
                    let metrics = &mut config["observations"]["metrics"];
                    metrics["enable_stats"] = true.into();
                    metrics["prometheus_endpoint"] =
                        format!("/ip4/127.0.0.1/tcp/{metrics_port}").into();
                }
            });
        }
        members
            .start_and_wait_for_metrics(&(0..n_peers).collect::<Vec<_>>())
            .await;
        Self {
            members,
            rest_port,
            metrics_port,
            browser: Browser::start(),
        }
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        let mut command = Command::new(program);
        command
            .args(["--host", &format!("/ip4/127.0.0.1/tcp/{}", self.rest_port)])
            .args(args);
        command
            .env_remove("CLUSTER_CREDENTIALS")
            .env_remove("CLUSTER_TOKEN");
        command.stdin(Stdio::null()).output().unwrap()
    }

    async fn summary(&self) -> Value {
        self.members.peers[0]
            .rest("GET", "/health/summary")
            .await
            .documents()
            .remove(0)
    }

    /// Returns whether the REST API, ctl, the shell and the metrics all report the state and
    /// exactly these problems.
    async fn all_report(&self, state: &str, code: i32, kinds: &[&str]) -> bool {
        let summary: HealthSummary = serde_json::from_value(self.summary().await).unwrap();
        let found: Vec<&str> = summary
            .problems
            .iter()
            .map(|problem| problem.kind.as_str())
            .collect();
        if summary.state.as_str() != state || found != kinds {
            return false;
        }
        let ctl = self.run(CTL, &["health", "summary"]);
        let shell = self.run(SHELL, &["-c", "errors"]);
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let shows_problems = |output: &Output| {
            let text = words(&String::from_utf8_lossy(
                &[&output.stdout[..], &output.stderr[..]].concat(),
            ));
            summary
                .problems
                .iter()
                .all(|problem| text.contains(&words(&problem.message)))
        };
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let scrape = client
            .get(format!("http://127.0.0.1:{}/metrics", self.metrics_port))
            .send();
        let metrics = scrape.await.unwrap().text().await.unwrap();
        ctl.status.code() == Some(code)
            && shows_problems(&ctl)
            && shows_problems(&shell)
            && metrics.contains(&format!("ipfscluster_health_state{{state=\"{state}\"}} 1"))
            && kinds
                .iter()
                .all(|kind| metrics.contains(&format!("_health_problems{{kind=\"{kind}\"}} 1")))
    }

    async fn expect(&mut self, state: &str, code: i32, kinds: &[&str]) {
        if eventually("all report the state", async || {
            self.all_report(state, code, kinds).await
        })
        .await
        .is_err()
        {
            panic!(
                "expected {state} with {kinds:?}, but the summary is {}",
                self.summary().await
            );
        }
        let Some(browser) = &mut self.browser else {
            return;
        };
        browser.open("about:blank");
        browser.open(&format!(
            "http://127.0.0.1:{}/ui/#/overview",
            self.rest_port
        ));
        browser.wait(&format!("document.querySelector('[data-health={state}]')"));
        if !kinds.is_empty() {
            let is_cause = format!("{}.includes(one.dataset.problem)", serde_json::json!(kinds));
            browser.wait(&format!(
                "[...document.querySelectorAll('[data-problem]')].some((one) => {is_cause})"
            ));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replicas_and_full_disks_are_reported_everywhere_and_cleared() {
    let mut cluster = Observed::start(2, |daemon| Peer::init_member(daemon, SECRET, |_| {})).await;
    let holder = cluster.members.ids[1].clone();
    let only = cid(1).to_string();
    cluster.expect("healthy", 0, &[]).await;

    cluster.members.daemons[1]
        .faults()
        .failing
        .insert(only.clone(), "no space".into());
    let single =
        format!("/pins/{only}?replication-min=1&replication-max=1&user-allocations={holder}");
    for target in [single, format!("/pins/{}", cid(2))] {
        let pinned = async || cluster.members.peers[0].rest("POST", &target).await.status == 200;
        eventually("the pin is accepted", pinned).await.unwrap();
    }
    cluster
        .expect("degraded", 5, &["pins_failing", "pins_fetching"])
        .await;
    cluster.members.daemons[1].faults().failing.clear();
    cluster.members.peers[1]
        .rest("POST", &format!("/pins/{only}/recover?local=true"))
        .await;
    cluster.members.daemons[1].set_repo(950, 1000);
    cluster.expect("degraded", 5, &["disk_full"]).await;
    cluster.members.daemons[1].set_repo(10, 1000);

    let lost = |cause: &'static str| {
        [
            "pins_unavailable",
            "pins_under_replicated",
            cause,
            "repair_paused",
        ]
    };
    cluster.members.daemons[1].go_offline().await;
    cluster
        .expect("data_unavailable", 4, &lost("daemon_down"))
        .await;
    cluster.members.daemons[1].go_online().await.unwrap();
    cluster.members.peers[1].kill();
    cluster
        .expect("data_unavailable", 4, &lost("peer_offline"))
        .await;
    assert_eq!(
        cluster.summary().await["problems"][0]["examples"],
        json!([only])
    );
    let status = cluster.run(CTL, &["status", "--filter", "pin_error"]);
    assert!(
        String::from_utf8_lossy(&status.stderr).contains("health summary"),
        "{status:?}"
    );

    let first = cluster.members.peers[0].addr();
    cluster.members.peers[1]
        .start_with(&["--bootstrap", &first])
        .await;
    cluster.expect("healthy", 0, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_quorum_is_reported_everywhere_and_cleared() {
    let mut cluster = Observed::start(2, |daemon| Peer::init_raft(daemon, SECRET, |_| {})).await;
    cluster.expect("healthy", 0, &[]).await;
    cluster.members.peers[1].kill();
    cluster
        .expect("degraded", 5, &["quorum_lost", "peer_offline"])
        .await;
    cluster.members.peers[1].start().await;
    cluster.expect("healthy", 0, &[]).await;
}
