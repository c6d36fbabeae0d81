//! Measures uploads from the client to the daemon's disk:
//!
//! ```text
//! KUBO_BIN=/path/to/ipfs IPFS_CLUSTER_GO=/path/to/ipfs-cluster-service cargo bench --bench add -- daemons
//! ```
//!
//! The embedded node is always measured. `KUBO_BIN` adds a peer with Kubo, and Kubo alone.
//! `IPFS_CLUSTER_GO` adds a Go peer with Kubo, to which the other rates are then compared. The
//! targets take turns, and each rate is a median.

use std::ffi::OsString;
use std::path::Path;
use std::time::Instant;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::Peer;
use test_support::bench::measure::wait_until_ready;
use test_support::kubo::{self, Kubo};

const N_REPETITIONS: usize = 5;

/// A series of uploads.
struct Workload {
    name: &'static str,
    n_requests: usize,
    n_files: usize,
    file_bytes: usize,
    is_wrapped: bool,
}

const WORKLOADS: [Workload; 4] = [
    Workload {
        name: "one 256 MiB file",
        n_requests: 1,
        n_files: 1,
        file_bytes: 256 << 20,
        is_wrapped: false,
    },
    Workload {
        name: "a directory of 2,000 small files",
        n_requests: 1,
        n_files: 2000,
        file_bytes: 4096,
        is_wrapped: true,
    },
    Workload {
        name: "500 small files, one request",
        n_requests: 1,
        n_files: 500,
        file_bytes: 4096,
        is_wrapped: false,
    },
    Workload {
        name: "200 small files, one request each",
        n_requests: 200,
        n_files: 1,
        file_bytes: 4096,
        is_wrapped: false,
    },
];

/// A server of Kubo's `add` command, with the processes behind it.
struct Target {
    name: &'static str,
    client: reqwest::Client,
    origin: String,
    _processes: (Option<Peer>, Option<Kubo>),
}

impl Target {
    /// Starts a peer, with Kubo if `kubo` names its program, and otherwise with the embedded node.
    async fn peer(name: &'static str, program: OsString, kubo: Option<&Path>) -> Self {
        let kubo = match kubo {
            Some(kubo) => Some(Kubo::start(kubo, "127.0.0.1", |_| {}).await),
            None => None,
        };
        let unused = FakeKubo::start().await.unwrap();
        let mut peer = Peer::init_program(program, &unused, |config: &mut Value| match &kubo {
            Some(kubo) => {
                config["api"]["ipfsproxy"]["node_multiaddress"] = kubo.rpc.addr().into();
                config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = kubo.rpc.addr().into();
            }
            None => {
                config["ipfs_connector"]["embedded"] =
                    json!({ "swarm_listen_multiaddress": [], "bootstrap": [], "mdns": false });
            }
        });
        peer.spawn(&[]);
        wait_until_ready(&peer).await;
        Self {
            name,
            client: peer.client("proxy"),
            origin: "http://peer".into(),
            _processes: (Some(peer), kubo),
        }
    }

    async fn kubo_alone(program: &Path) -> Self {
        let kubo = Kubo::start(program, "127.0.0.1", |_| {}).await;
        let origin = format!(
            "http://127.0.0.1:{}",
            kubo.rpc.addr().rsplit('/').next().unwrap()
        );
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        Self {
            name: "Kubo alone",
            client,
            origin,
            _processes: (None, Some(kubo)),
        }
    }

    /// Uploads new content and returns the elapsed time in seconds.
    async fn measure(&self, workload: &Workload) -> f64 {
        let url = format!(
            "{}/api/v0/add?progress=false&wrap-with-directory={}",
            self.origin, workload.is_wrapped
        );
        let forms: Vec<Vec<u8>> = (0..workload.n_requests)
            .map(|_| random_form(workload))
            .collect();
        let began = Instant::now();
        for form in forms {
            let request = self
                .client
                .post(&url)
                .header("content-type", "multipart/form-data; boundary=benchmark");
            let response = request
                .body(form)
                .send()
                .await
                .unwrap()
                .error_for_status()
                .unwrap();
            let text = response.text().await.unwrap();
            assert!(
                text.matches("\"Hash\"").count() >= workload.n_files,
                "{}: {text}",
                self.name
            );
        }
        began.elapsed().as_secs_f64()
    }
}

fn random_form(workload: &Workload) -> Vec<u8> {
    let mut form = Vec::new();
    for n in 0..workload.n_files {
        let headers =
            format!("Content-Disposition: form-data; name=\"file\"; filename=\"f{n:06}\"");
        form.extend(
            format!("--benchmark\r\n{headers}\r\nContent-Type: application/octet-stream\r\n\r\n")
                .bytes(),
        );
        let start = form.len();
        form.resize(start + workload.file_bytes, 0);
        // A random prefix in every 4 KiB makes all blocks different.
        form[start..]
            .chunks_mut(4096)
            .for_each(|piece| rand::fill(&mut piece[..16]));
        form.extend(b"\r\n");
    }
    form.extend(b"--benchmark--\r\n");
    form
}

/// Prints the rate of each target for each workload, and its ratio to the first target.
pub(super) async fn run() {
    let mut targets = Vec::new();
    match kubo::program() {
        Some(kubo) => {
            match std::env::var_os("IPFS_CLUSTER_GO") {
                Some(go) => targets.push(Target::peer("Go peer with Kubo", go, Some(&kubo)).await),
                None => {
                    println!("IPFS_CLUSTER_GO is not set: the Go implementation is not measured");
                }
            }
            targets.push(
                Target::peer("Rust peer with Kubo", test_support::program(), Some(&kubo)).await,
            );
            targets.push(Target::kubo_alone(&kubo).await);
        }
        None => println!("KUBO_BIN is not set: nothing is measured against a real Kubo"),
    }
    targets.push(
        Target::peer(
            "Rust peer with the embedded node",
            test_support::program(),
            None,
        )
        .await,
    );
    for workload in &WORKLOADS {
        let mut seconds = vec![Vec::new(); targets.len()];
        for _ in 0..N_REPETITIONS {
            for (target, seconds) in targets.iter().zip(&mut seconds) {
                seconds.push(target.measure(workload).await);
            }
        }
        for seconds in &mut seconds {
            seconds.sort_by(f64::total_cmp);
        }
        let medians: Vec<f64> = seconds
            .iter()
            .map(|seconds| seconds[N_REPETITIONS / 2])
            .collect();
        println!("{}", workload.name);
        for (target, median) in targets.iter().zip(&medians) {
            println!(
                "  {:<34} {median:>7.3} s   relative rate {:.2}",
                target.name,
                medians[0] / median
            );
        }
    }
}
