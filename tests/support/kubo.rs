//! Runs real Kubo daemons, isolated from the public network and killed on drop.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cluster_compat::testing::{program_of, skip};
use cluster_compat::types::{Multiaddr, PeerId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// Timeout for a Kubo daemon to start; generous because the machine may be busy.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A running Kubo daemon with a temporary repository.
pub struct Kubo {
    child: Child,
    dir: tempfile::TempDir,
    pub rpc: Rpc,
    pub peer: PeerId,
    pub addrs: Vec<Multiaddr>,
}

/// A client for the Kubo RPC API.
pub struct Rpc {
    client: reqwest::Client,
    api: String,
}

/// Returns the Kubo binary named by `KUBO_BIN`. If the variable is unset, records the test as
/// skipped and returns `None`.
pub fn program() -> Option<PathBuf> {
    program_of("KUBO_BIN").map(PathBuf::from)
}

/// Returns whether `KUBO_TESTS=all` asks for the tests with Kubo that CI leaves out to save time.
pub fn runs_all_tests() -> bool {
    std::env::var_os("KUBO_TESTS").is_some_and(|tests| tests == "all")
}

/// Like [`program`], for a test that runs only with `KUBO_TESTS=all`.
pub fn program_on_request() -> Option<PathBuf> {
    let program = program()?;
    if !runs_all_tests() {
        skip("KUBO_TESTS is not \"all\"");
        return None;
    }
    Some(program)
}

/// Edits a Kubo configuration so that the daemon listens on `ip` and contacts nobody by itself.
pub fn isolate(config: &mut Value, ip: &str) {
    config["Bootstrap"] = json!([]);
    config["AutoConf"] = json!({ "Enabled": false });
    config["AutoTLS"] = json!({ "Enabled": false });
    config["AutoNAT"] = json!({ "ServiceMode": "disabled" });
    config["DNS"] = json!({ "Resolvers": {} });
    config["Discovery"]["MDNS"]["Enabled"] = json!(false);
    config["Routing"] = json!({ "Type": "none" });
    config["Ipns"]["DelegatedPublishers"] = json!([]);
    config["Provide"] = json!({ "Enabled": false });
    config["Swarm"]["DisableNatPortMap"] = json!(true);
    config["Swarm"]["RelayClient"] = json!({ "Enabled": false });
    config["Addresses"]["API"] = json!("/ip4/127.0.0.1/tcp/0");
    config["Addresses"]["Gateway"] = json!([]);
    let family = if ip.contains(':') { "ip6" } else { "ip4" };
    config["Addresses"]["Swarm"] = json!([
        format!("/{family}/{ip}/tcp/0"),
        format!("/{family}/{ip}/udp/0/quic-v1")
    ]);
}

impl Kubo {
    /// Starts a daemon that listens on `ip` with TCP and QUIC. `change` edits its configuration
    /// before the start.
    pub async fn start(program: &Path, ip: &str, change: impl FnOnce(&mut Value)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let init = Command::new(program)
            .arg("init")
            .env("IPFS_PATH", dir.path())
            .output()
            .await
            .unwrap();
        assert!(
            init.status.success(),
            "{}",
            String::from_utf8_lossy(&init.stderr)
        );
        let path = dir.path().join("config");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        isolate(&mut config, ip);
        change(&mut config);
        std::fs::write(&path, config.to_string()).unwrap();
        let child = Self::run(program, dir.path()).await;
        let api = std::fs::read_to_string(dir.path().join("api")).unwrap();
        let rpc = Rpc::new(&api.trim().parse().unwrap());
        let mut kubo = Self {
            child,
            dir,
            rpc,
            peer: PeerId::random(),
            addrs: Vec::new(),
        };
        let id: Value = kubo.rpc.call("id", &[]).await;
        kubo.peer = id["ID"].as_str().unwrap().parse().unwrap();
        let addrs = id["Addresses"].as_array().unwrap();
        kubo.addrs = addrs
            .iter()
            .map(|addr| addr.as_str().unwrap().parse().unwrap())
            .collect();
        kubo
    }

    async fn run(program: &Path, repo: &Path) -> Child {
        let mut child = Command::new(program)
            .arg("daemon")
            .env("IPFS_PATH", repo)
            .env("IPFS_TELEMETRY", "off")
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let ready = async {
            loop {
                let line = lines.next_line().await.unwrap().expect("the daemon runs");
                if line.contains("Daemon is ready") {
                    break;
                }
            }
        };
        tokio::time::timeout(START_TIMEOUT, ready)
            .await
            .expect("a daemon that is ready");
        // Keep the pipe for Kubo's standard output open, because Kubo dies if it prints to a closed
        // pipe.
        child.stdout = Some(lines.into_inner().into_inner());
        child
    }

    /// Removes the recursive pins, such as that of the empty directory in a new repository.
    pub async fn unpin_all(&self) {
        let pins = self.rpc.call("pin/ls", &[("type", "recursive")]).await;
        for (cid, _) in pins["Keys"].as_object().into_iter().flatten() {
            self.rpc.call("pin/rm", &[("arg", cid.as_str())]).await;
        }
    }

    /// Edits the Kubo configuration file. The change takes effect when the daemon next starts.
    pub fn reconfigure(&self, change: impl FnOnce(&mut Value)) {
        let path = self.dir.path().join("config");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        change(&mut config);
        std::fs::write(&path, config.to_string()).unwrap();
    }

    /// Kills the daemon with SIGKILL.
    pub async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }

    /// Restarts the daemon after [`Kubo::kill`]. The RPC address stays valid only if the
    /// configuration has a fixed port.
    pub async fn restart(&mut self, program: &Path) {
        self.child = Self::run(program, self.dir.path()).await;
    }

    /// Returns the directory of the daemon's blockstore.
    pub fn blocks(&self) -> PathBuf {
        self.dir.path().join("blocks")
    }

    /// Returns the first swarm address that contains `transport`.
    pub fn addr(&self, transport: &str) -> Multiaddr {
        self.addrs
            .iter()
            .find(|addr| addr.to_string().contains(transport))
            .cloned()
            .unwrap()
    }
}

impl Rpc {
    /// Creates a client for the RPC API on the loopback TCP port of `addr`.
    pub fn new(addr: &Multiaddr) -> Self {
        let port = addr.to_string().rsplit('/').next().unwrap().to_owned();
        Self {
            client: reqwest::Client::new(),
            api: format!("http://127.0.0.1:{port}/api/v0"),
        }
    }

    /// Wraps an HTTP client that is bound to one server, for example through a Unix socket.
    pub fn with_client(client: reqwest::Client) -> Self {
        Self {
            client,
            api: "http://node/api/v0".into(),
        }
    }

    /// Returns the multiaddress of the RPC API.
    pub fn addr(&self) -> String {
        let port = self.api.split([':', '/']).nth(4).unwrap_or_default();
        format!("/ip4/127.0.0.1/tcp/{port}")
    }

    /// Calls an endpoint. Returns the response body, as an error if the status is not a success.
    pub async fn call_raw(&self, endpoint: &str, args: &[(&str, &str)]) -> Result<Vec<u8>, String> {
        let request = self.client.post(self.url(endpoint, args));
        Self::body(request.send().await.unwrap()).await
    }

    /// Calls an endpoint and parses the response as one JSON value (`Null` if it is not JSON).
    /// Panics if the call fails.
    pub async fn call(&self, endpoint: &str, args: &[(&str, &str)]) -> Value {
        let body = self
            .call_raw(endpoint, args)
            .await
            .unwrap_or_else(|e| panic!("{endpoint}: {e}"));
        serde_json::from_slice(&body).unwrap_or(Value::Null)
    }

    /// Uploads files in one multipart request and returns the JSON values of the response. Panics
    /// if the call fails.
    pub async fn send(
        &self,
        endpoint: &str,
        args: &[(&str, &str)],
        files: Vec<Vec<u8>>,
    ) -> Vec<Value> {
        self.try_send(endpoint, args, files)
            .await
            .unwrap_or_else(|e| panic!("{endpoint}: {e}"))
    }

    /// Like [`Rpc::send`], but returns the error body if the call fails.
    pub async fn try_send(
        &self,
        endpoint: &str,
        args: &[(&str, &str)],
        files: Vec<Vec<u8>>,
    ) -> Result<Vec<Value>, String> {
        let boundary = "a-boundary-that-no-file-of-ours-holds";
        let mut body = Vec::new();
        for file in files {
            let head = format!(
                "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\nContent-Type: application/octet-stream\r\n\r\n"
            );
            body.extend_from_slice(head.as_bytes());
            body.extend_from_slice(&file);
            body.extend_from_slice(b"\r\n");
        }
        body.extend_from_slice(format!("--{boundary}--\r\n").as_bytes());
        let request = self.client.post(self.url(endpoint, args));
        let request = request.header(
            "content-type",
            format!("multipart/form-data; boundary={boundary}"),
        );
        let body = Self::body(request.body(body).send().await.unwrap()).await?;
        Ok(serde_json::Deserializer::from_slice(&body)
            .into_iter()
            .map(Result::unwrap)
            .collect())
    }

    fn url(&self, endpoint: &str, args: &[(&str, &str)]) -> String {
        let args: Vec<String> = args
            .iter()
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)))
            .collect();
        format!("{}/{endpoint}?{}", self.api, args.join("&"))
    }

    async fn body(response: reqwest::Response) -> Result<Vec<u8>, String> {
        let is_ok = response.status().is_success();
        let body = response.bytes().await.map_err(|e| e.to_string())?.to_vec();
        if is_ok {
            Ok(body)
        } else {
            Err(String::from_utf8_lossy(&body).into_owned())
        }
    }
}
