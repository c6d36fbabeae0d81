//! Runs `up` in a directory of its own.

use std::process::{Child, Command, Output};
use std::time::Duration;

use serde_json::Value;
use test_support::{eventually_within, free_port, service, with_file};

const LIMIT: Duration = Duration::from_secs(120);

/// A configuration directory with its own loopback ports. Dropping it kills its peer.
pub(super) struct Machine {
    pub(super) dir: tempfile::TempDir,
    pub(super) swarm_port: u16,
    pub(super) rest_port: u16,
    pub(super) gateway_port: u16,
    pub(super) child: Option<Child>,
}

pub(super) fn on_loopback(port: u16) -> String {
    format!("/ip4/127.0.0.1/tcp/{port}")
}

pub(super) fn client() -> reqwest::Client {
    let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy();
    builder.timeout(Duration::from_secs(20)).build().unwrap()
}

/// Returns the standard output and standard error of a command that must have exited with `code`.
pub(super) fn printed(output: &Output, code: i32) -> String {
    let text =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{text:?}");
    text.concat()
}

impl Machine {
    pub(super) fn new() -> Self {
        let swarm_port = free_port();
        let rest_port = free_port();
        let gateway_port = free_port();
        Self {
            dir: tempfile::tempdir().unwrap(),
            swarm_port,
            rest_port,
            gateway_port,
            child: None,
        }
    }

    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = service(self.dir.path(), args);
        command.envs([
            ("CLUSTER_LISTENMULTIADDRESS", on_loopback(self.swarm_port)),
            (
                "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
                on_loopback(self.rest_port),
            ),
            (
                "CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS",
                on_loopback(self.gateway_port),
            ),
            ("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", on_loopback(0)),
            ("CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS", on_loopback(0)),
            ("CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS", on_loopback(0)),
        ]);
        command.envs([
            ("CLUSTER_EMBEDDED_MDNS", "false"),
            ("CLUSTER_MDNSINTERVAL", "0s"),
            ("CLUSTER_MONITORPINGINTERVAL", "4s"),
            ("CLUSTER_PUBSUB_HEARTBEATINTERVAL", "500ms"),
            ("CLUSTER_IPFSHTTP_CONNECTSWARMSDELAY", "1s"),
        ]);
        command
    }

    pub(super) fn run(&self, args: &[&str], code: i32) -> String {
        printed(&self.command(args).output().unwrap(), code)
    }

    /// Runs `up`, and waits until the peer is ready. A peer that is already running is killed
    /// first.
    pub(super) async fn up(&mut self, args: &[&str], env: &[(&str, &str)]) {
        self.spawn_up(args, env);
        self.wait_until("the peer is ready", async || {
            self.read("log").contains("Open the web UI")
        })
        .await;
    }

    /// Like [`Self::up`], but does not wait.
    pub(super) fn spawn_up(&mut self, args: &[&str], env: &[(&str, &str)]) {
        self.kill();
        let log = std::fs::File::create(self.dir.path().join("log")).unwrap();
        let mut command = self.command(&["up"]);
        command
            .args(args)
            .envs(env.iter().copied())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    pub(super) async fn wait_for_exit(&mut self) {
        let child = self.child.as_mut().unwrap();
        let has_exited = async || child.try_wait().unwrap().is_some();
        let waited = eventually_within(LIMIT, "the peer stops", has_exited).await;
        if let Err(missing) = waited {
            panic!("{missing}\n{}", self.read("log"));
        }
    }

    pub(super) async fn wait_until(&self, what: &str, holds: impl AsyncFnMut() -> bool) {
        if let Err(missing) = eventually_within(LIMIT, what, holds).await {
            panic!("{missing}\n{}", self.read("log"));
        }
    }

    /// Repeats `doctor` until it exits with `code` and prints `expected`. Returns all that it
    /// printed.
    pub(super) async fn wait_for_doctor(&self, code: i32, expected: &str) -> String {
        let mut report = String::new();
        self.wait_until(&format!("doctor reports {expected:?}"), async || {
            let output = self.command(&["doctor"]).output().unwrap();
            report = printed(&output, output.status.code().unwrap());
            output.status.code() == Some(code) && report.contains(expected)
        })
        .await;
        report
    }

    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub(super) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    pub(super) fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).unwrap()
    }

    pub(super) fn id(&self) -> String {
        self.json("identity.json")["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Runs `invite`, checks that it prints only the command line, and returns the token.
    pub(super) fn invite(&self) -> String {
        let output = self.command(&["invite"]).output().unwrap();
        assert!(printed(&output, 0).contains("contains the cluster secret"));
        let line = String::from_utf8(output.stdout).unwrap();
        let token = line
            .strip_prefix("ipfs-cluster-service up --join ")
            .unwrap()
            .strip_suffix('\n')
            .unwrap();
        assert!(!token.contains(char::is_whitespace), "{line}");
        token.to_owned()
    }

    /// Adds a file and returns its CID. Repeats the request while the cluster cannot write.
    pub(super) async fn add(&self, content: &str) -> String {
        let client = client();
        let url = format!("http://127.0.0.1:{}", self.rest_port);
        let add = async || {
            let request = with_file(client.post(format!("{url}/add")), content.as_bytes());
            let body = request.send().await.ok()?.text().await.ok()?;
            let added: Value = serde_json::from_str(body.lines().next_back()?).ok()?;
            let cid = added["cid"].as_str()?.to_owned();
            let pin = client
                .get(format!("{url}/allocations/{cid}"))
                .send()
                .await
                .ok()?;
            pin.status().is_success().then_some(cid)
        };
        let mut cid = None;
        self.wait_until("the file is added", async || {
            cid = add().await;
            cid.is_some()
        })
        .await;
        cid.unwrap()
    }

    /// Waits until the pinset has `cid`, and the gateway serves it as `content`.
    pub(super) async fn wait_for_file(&self, cid: &str, content: &str) {
        let client = client();
        let get = async |port: u16, path: &str| {
            let response = client
                .get(format!("http://127.0.0.1:{port}/{path}/{cid}"))
                .send()
                .await
                .ok()?;
            response.error_for_status().ok()?.text().await.ok()
        };
        self.wait_until("the pin arrives", async || {
            get(self.rest_port, "allocations").await.is_some()
        })
        .await;
        let opens = async || get(self.gateway_port, "ipfs").await.as_deref() == Some(content);
        self.wait_until("the file opens", opens).await;
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
    }
}
