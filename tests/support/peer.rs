//! Runs a cluster peer as a child process. The peer's APIs listen on Unix sockets, so tests need no
//! free TCP port.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::wait::eventually;
use cluster_compat::types::Cid;
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::Value;
use tempfile::TempDir;

use crate::free_port;
use crate::hosts::Host;

/// Environment variables that restrict a peer with an embedded IPFS node to loopback ports chosen
/// by the system.
pub const ON_LOOPBACK: [(&str, &str); 7] = [
    ("CLUSTER_LISTENMULTIADDRESS", "/ip4/127.0.0.1/tcp/0"),
    (
        "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
        "/ip4/127.0.0.1/tcp/0",
    ),
    (
        "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS",
        "/ip4/127.0.0.1/tcp/0",
    ),
    (
        "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS",
        "/ip4/127.0.0.1/tcp/0",
    ),
    ("CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS", ""),
    ("CLUSTER_EMBEDDED_BOOTSTRAP", ""),
    ("CLUSTER_EMBEDDED_MDNS", "false"),
];

/// Finds the `ipfs-cluster-service` that Cargo built in `target/<profile>/`, above the running test
/// or benchmark.
///
/// `CARGO_BIN_EXE_*` is not an option here, because Cargo sets it only when compiling the root
/// package's own tests.
fn built_service() -> PathBuf {
    let executable = std::env::current_exe().unwrap();
    let mut candidates = executable
        .ancestors()
        .skip(1)
        .map(|dir| dir.join("ipfs-cluster-service"));
    candidates
        .find(|path| path.is_file())
        .expect("ipfs-cluster-service is not built; run `cargo build`")
}

/// Returns the service binary under test. Set `IPFS_CLUSTER_SERVICE` to run the tests against
/// another binary, such as the Go implementation.
pub fn program() -> OsString {
    std::env::var_os("IPFS_CLUSTER_SERVICE").unwrap_or_else(|| built_service().into())
}

fn in_config_dir(mut command: Command, dir: &Path, args: &[&str]) -> Command {
    command
        .arg("--config")
        .arg(dir)
        .args(args)
        .stdin(Stdio::null());
    command
}

/// Builds a command that runs this workspace's `ipfs-cluster-service` with `args` on a
/// configuration directory.
pub fn service(dir: &Path, args: &[&str]) -> Command {
    in_config_dir(Command::new(built_service()), dir, args)
}

/// Spawns a command and discards its output.
pub fn spawn_quiet(command: &mut Command) -> Child {
    command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// The cluster secret used by the tests.
pub const SECRET: &str = "5f0a3c9d1e7b24680f1e2d3c4b5a69788796a5b4c3d2e1f00123456789abcdef";

/// Configures a peer for a multi-peer cluster: sets the secret and shortens the gossip heartbeat.
/// Repair is off unless the test turns it on, or its timer would move pins on a slow machine.
pub fn set_member(config: &mut Value, secret: &str) {
    config["cluster"]["disable_repinning"] = true.into();
    config["cluster"]["secret"] = secret.into();
    config["cluster"]["pubsub"]["heartbeat_interval"] = "500ms".into();
}

/// Lengthens the ping interval, for tests in which a running peer must never count as offline. A
/// ping is valid for two intervals, so a peer may stall for one interval.
pub fn tolerate_stalls(config: &mut Value) {
    config["cluster"]["monitor_ping_interval"] = "4s".into();
}

/// Creates an executable shell script.
///
/// A child process writes the file. If the test process did, a process that another test forks
/// meanwhile would inherit the open file, and running the script would fail with `ETXTBSY`.
pub fn write_script(path: &Path, commands: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod 700 "$0""#;
    assert!(
        Command::new("sh")
            .args(["-c", write])
            .arg(path)
            .arg(commands)
            .status()
            .unwrap()
            .success()
    );
}

/// A cluster peer with its own temporary configuration directory. Dropping it kills the process.
pub struct Peer {
    program: OsString,
    loglevel: Option<&'static str>,
    dir: TempDir,
    child: Option<Child>,
    /// The simulated machine on which the peer runs, if any.
    host: Option<Host>,
}

/// Runs `n_clients` concurrent loops that each call `request` and then sleep for `pause`, until the
/// flag is set.
pub async fn keep_requesting(
    n_clients: usize,
    pause: Duration,
    stop_flag: &AtomicBool,
    request: impl AsyncFn(),
) {
    let client = async || {
        while !stop_flag.load(Ordering::Relaxed) {
            request().await;
            tokio::time::sleep(pause).await;
        }
    };
    futures::future::join_all((0..n_clients).map(|_| client())).await;
}

/// The status code and body of an HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub body: Bytes,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as newline-delimited JSON.
    pub fn documents(&self) -> Vec<Value> {
        self.text()
            .lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}")))
            .collect()
    }
}

impl Peer {
    /// Creates a peer's configuration with `ipfs-cluster-service init`, then adapts it with
    /// [`Peer::configure`].
    pub fn init(daemon: &FakeKubo, change: impl FnOnce(&mut Value)) -> Self {
        Self::init_program(program(), daemon, change)
    }

    /// Like [`Peer::init`], but runs `program`, which must accept the command line of
    /// `ipfs-cluster-service`.
    pub fn init_program(
        program: OsString,
        daemon: &FakeKubo,
        change: impl FnOnce(&mut Value),
    ) -> Self {
        let peer = Self::init_with(program, &[]);
        peer.configure(daemon, change);
        peer
    }

    fn new(program: OsString) -> Self {
        Self {
            program,
            loglevel: None,
            dir: tempfile::tempdir().unwrap(),
            child: None,
            host: None,
        }
    }

    /// Creates a peer with an empty configuration directory.
    pub fn unconfigured() -> Self {
        Self::new(program())
    }

    /// Like [`Peer::unconfigured`], on a simulated machine.
    pub fn unconfigured_on(host: &Host) -> Self {
        let mut peer = Self::unconfigured();
        peer.set_host(host);
        peer
    }

    /// Initialises a member with an embedded node on a simulated machine. Both swarms keep their
    /// default listen addresses, and neither uses mDNS or public bootstrap nodes.
    pub fn init_on(host: &Host, consensus: &str) -> Self {
        let mut peer = Self::init_with(program(), &["--embedded", "--consensus", consensus]);
        peer.set_host(host);
        peer.reconfigure(|config| {
            peer.use_unix_sockets(config);
            set_member(config, SECRET);
            tolerate_stalls(config);
            config["cluster"]["mdns_interval"] = "0s".into();
            config["ipfs_connector"]["embedded"]["bootstrap"] = Value::Array(Vec::new());
            config["ipfs_connector"]["embedded"]["mdns"] = false.into();
            if consensus == "raft" {
                // A peer exits if it finds no leader in time, and tests keep the leader out of
                // reach for a while.
                config["consensus"]["raft"]["wait_for_leader_timeout"] = "2m".into();
            }
        });
        peer
    }

    /// Makes the peer run on `host` from its next start. It cannot reach TCP ports of the test
    /// process from there.
    pub fn set_host(&mut self, host: &Host) {
        self.host = Some(host.clone());
    }

    fn init_with(program: OsString, args: &[&str]) -> Self {
        let peer = Self::new(program);
        let output = peer.service(&[&["init"], args].concat());
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        peer
    }

    /// Initialises a Raft peer with a fixed swarm port, which the peer keeps across restarts.
    pub fn init_raft(daemon: &FakeKubo, secret: &str, change: impl FnOnce(&mut Value)) -> Self {
        Self::init_raft_program(program(), daemon, secret, change)
    }

    /// Like [`Peer::init_raft`], but runs `program`, which must accept the command line of
    /// `ipfs-cluster-service`.
    pub fn init_raft_program(
        program: OsString,
        daemon: &FakeKubo,
        secret: &str,
        change: impl FnOnce(&mut Value),
    ) -> Self {
        let peer = Self::init_with(program, &["--consensus", "raft"]);
        peer.configure(daemon, |config| {
            set_member(config, secret);
            config["cluster"]["listen_multiaddress"] =
                format!("/ip4/127.0.0.1/tcp/{}", free_port()).into();
            change(config);
        });
        peer
    }

    /// Edits the peer's `service.json`.
    pub fn reconfigure(&self, change: impl FnOnce(&mut Value)) {
        let path = self.path("service.json");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        change(&mut config);
        std::fs::write(&path, config.to_string()).unwrap();
    }

    /// Configures the peer to use `daemon` and to serve its APIs on Unix sockets in its directory,
    /// then applies `change`.
    pub fn configure(&self, daemon: &FakeKubo, change: impl FnOnce(&mut Value)) {
        let path = self.path("service.json");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        config["cluster"]["listen_multiaddress"] = "/ip4/127.0.0.1/tcp/0".into();
        config["cluster"]["mdns_interval"] = "0s".into();
        config["cluster"]["monitor_ping_interval"] = "1s".into();
        self.use_unix_sockets(&mut config);
        config["api"]["ipfsproxy"]["node_multiaddress"] = daemon.multiaddr().into();
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = daemon.multiaddr().into();
        change(&mut config);
        std::fs::write(&path, config.to_string()).unwrap();
    }

    fn use_unix_sockets(&self, config: &mut Value) {
        config["api"]["restapi"]["http_listen_multiaddress"] = self.socket("rest").into();
        config["api"]["ipfsproxy"]["listen_multiaddress"] = self.socket("proxy").into();
        // The Pinning Service API is disabled because it would listen on a fixed port.
        config["api"].as_object_mut().unwrap().remove("pinsvcapi");
    }

    /// Like [`Peer::init`], but for a member of a multi-peer cluster.
    pub fn init_member(daemon: &FakeKubo, secret: &str, change: impl FnOnce(&mut Value)) -> Self {
        Self::init(daemon, |config| {
            set_member(config, secret);
            change(config);
        })
    }

    /// Makes the peer run the binary under test from its next start.
    pub fn use_tested_program(&mut self) {
        self.set_program(program());
    }

    /// Makes the peer run `program` from its next start.
    pub fn set_program(&mut self, program: OsString) {
        self.program = program;
    }

    /// Returns whether the peer runs the binary under test.
    pub fn runs_tested_program(&self) -> bool {
        self.program == program()
    }

    /// Sets the log levels for the next start, in the syntax of `--loglevel`.
    pub fn set_loglevel(&mut self, levels: &'static str) {
        self.loglevel = Some(levels);
    }

    /// Returns the peer id from `identity.json`.
    pub fn id(&self) -> String {
        let identity: Value =
            serde_json::from_slice(&std::fs::read(self.path("identity.json")).unwrap()).unwrap();
        identity["id"].as_str().unwrap().to_owned()
    }

    /// Returns the configured swarm address, including the peer id.
    pub fn addr(&self) -> String {
        let config: Value =
            serde_json::from_slice(&std::fs::read(self.path("service.json")).unwrap()).unwrap();
        format!(
            "{}/p2p/{}",
            config["cluster"]["listen_multiaddress"].as_str().unwrap(),
            self.id()
        )
    }

    /// Queries the running peer for its id and its loopback TCP address.
    pub async fn id_and_addr(&self) -> (String, String) {
        let id = self.rest("GET", "/id").await.documents().remove(0);
        let addrs = id["addresses"].as_array().unwrap().iter();
        let addr = addrs
            .filter_map(Value::as_str)
            .find(|addr| addr.starts_with("/ip4/127.0.0.1/tcp/"));
        (
            id["id"].as_str().unwrap().to_owned(),
            addr.expect("it listens on loopback").to_owned(),
        )
    }

    /// Returns the pinset as a map from CID to pin name.
    pub async fn pins(&self) -> BTreeMap<String, String> {
        let text = |pin: &Value, key: &str| pin[key].as_str().unwrap().to_owned();
        let pins = self.rest("GET", "/allocations").await.documents();
        pins.iter()
            .map(|pin| (text(pin, "cid"), text(pin, "name")))
            .collect()
    }

    /// Returns the lines of the peer's log that contain `text`.
    pub fn logged(&self, text: &str) -> Vec<String> {
        self.log()
            .lines()
            .filter(|line| line.contains(text))
            .map(str::to_owned)
            .collect()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn socket(&self, name: &str) -> String {
        format!("/unix{}", self.path(name).display())
    }

    /// Builds a command that runs the service with `args` on the peer's directory and host.
    pub fn command(&self, args: &[&str]) -> Command {
        let command = match &self.host {
            Some(host) => host.command(&self.program),
            None => Command::new(&self.program),
        };
        in_config_dir(command, self.dir.path(), args)
    }

    /// Runs a subcommand of the service and waits for it to exit.
    pub fn service(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Starts the peer and waits until its REST API responds.
    pub async fn start(&mut self) {
        self.start_with(&[]).await;
    }

    /// Like [`Peer::start`], with extra arguments for the `daemon` subcommand.
    pub async fn start_with(&mut self, args: &[&str]) {
        let n_earlier_bytes = self.log().len();
        self.spawn(args);
        let client = self.client("rest");
        // A Go peer crashes if it is queried before it is ready.
        let runs_tested_program = self.runs_tested_program();
        let up = async || {
            let log = self.log();
            let own_lines = log.get(n_earlier_bytes..).unwrap_or_default();
            (runs_tested_program || own_lines.contains("IPFS Cluster is READY"))
                && client.get("http://peer/id").send().await.is_ok()
        };
        eventually("the REST API responds", up)
            .await
            .unwrap_or_else(|missing| panic!("{missing}\n{}", self.log()));
    }

    /// Spawns the peer without waiting for it to become ready.
    pub fn spawn(&mut self, args: &[&str]) {
        for name in ["rest", "proxy"] {
            // Remove the socket files that a killed peer may have left behind.
            let _ = std::fs::remove_file(self.path(name));
        }
        self.spawn_command(self.command(&[&["daemon"], args].concat()));
    }

    /// Spawns a command from [`Peer::command`] as the peer's process.
    pub fn spawn_command(&mut self, mut command: Command) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        let child = command
            .envs(
                self.loglevel
                    .map(|levels| ("IPFS_CLUSTER_LOG_LEVEL", levels)),
            )
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Returns an HTTP client that sends every request to the named Unix socket of the peer,
    /// ignoring the URL's host.
    pub fn client(&self, socket: &str) -> reqwest::Client {
        // Use no root certificates, because loading the system's for every request would take most
        // of a test's time.
        reqwest::Client::builder()
            .tls_certs_only([])
            .unix_socket(self.path(socket))
            .build()
            .unwrap()
    }

    /// Sends one request to the REST API.
    pub async fn rest(&self, method: &str, target: &str) -> Reply {
        send(&self.client("rest"), method, target).await.unwrap()
    }

    /// Returns the process id. Panics if the peer has not been started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// Returns whether the process was started and has not exited.
    pub fn is_running(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends SIGINT to the process and waits for it to exit.
    pub async fn stop(&mut self) -> ExitStatus {
        let pid = rustix::process::Pid::from_child(self.child.as_ref().unwrap());
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        self.wait_for_exit().await
    }

    /// Waits for the process to exit by itself.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap();
        let mut status = None;
        let ended = eventually("the process exits", async || {
            status = child.try_wait().unwrap();
            status.is_some()
        })
        .await;
        if let Err(missing) = ended {
            child.kill().unwrap();
            panic!("{missing}\n{}", self.log());
        }
        status.unwrap()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Sends one request with a client from [`Peer::client`].
pub async fn send(
    client: &reqwest::Client,
    method: &str,
    target: &str,
) -> Result<Reply, reqwest::Error> {
    let method: reqwest::Method = method.parse().unwrap();
    let response = client
        .request(method, format!("http://peer{target}"))
        .send()
        .await?;
    Ok(Reply {
        status: response.status().as_u16(),
        body: response.bytes().await?,
    })
}

/// Attaches a multipart body with a single file to the request.
pub fn with_file(request: reqwest::RequestBuilder, file: &[u8]) -> reqwest::RequestBuilder {
    let head = "--limit\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\
                Content-Type: application/octet-stream\r\n\r\n";
    let body = [head.as_bytes(), file, b"\r\n--limit--\r\n"].concat();
    request
        .header("Content-Type", "multipart/form-data; boundary=limit")
        .body(body)
}

/// Returns a deterministic raw CID that is distinct for each `n`.
pub fn cid(n: usize) -> Cid {
    Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes()))
}
