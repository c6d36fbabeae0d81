//! Drives Kubo or a bare node through the RPC API, so that a test can use Kubo as its control.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster_compat::testing::wait::within;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_support::eventually;
use test_support::hosts::Host;
use test_support::kubo::{self, Rpc};
use test_support::recipes::ChaCha;

use super::Internet;

/// The Unix socket of the RPC API, in the daemon's directory.
const SOCKET: &str = "node-socket";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Program {
    /// The embedded node without a cluster peer.
    Node,
    Kubo,
}

/// An IPFS daemon on a simulated host. Dropping it kills the process.
pub(crate) struct Daemon {
    pub(crate) program: Program,
    pub(crate) host: Host,
    pub(crate) dir: PathBuf,
    pub(crate) rpc: Rpc,
    /// The peer ID, which is empty until the first start.
    pub(crate) id: String,
    client: reqwest::Client,
    log: PathBuf,
    process: Option<Child>,
}

/// A file that a daemon has added.
pub(crate) struct AddedFile {
    pub(crate) cid: String,
    pub(crate) content: Vec<u8>,
}

impl Daemon {
    /// Creates a daemon with default settings, except that it knows no service outside the lab.
    pub(crate) fn init(internet: &Internet, program: Program, name: &str, host: &Host) -> Self {
        let dir = internet.lab.dir().join(name);
        let socket = dir.join(SOCKET);
        let client = unix_client(&socket);
        let daemon = Self {
            program,
            host: host.clone(),
            dir,
            rpc: Rpc::with_client(client.clone()),
            id: String::new(),
            client,
            log: internet.log_path(name),
            process: None,
        };

        let flag = match program {
            Program::Node => "--embedded",
            Program::Kubo => "--empty-repo",
        };
        let status = daemon.command().args(["init", flag]).status().unwrap();
        assert!(status.success(), "{}", daemon.log());

        match program {
            Program::Node => daemon
                .with(
                    "ipfs_connector.embedded.bootstrap",
                    json!(internet.bootstrap),
                )
                .with("ipfs_connector.embedded.delegated_routers", json!([]))
                .with("ipfs_connector.embedded.mdns", false)
                .with("ipfs_connector.network.port_mapping", false),
            Program::Kubo => daemon
                .with("Addresses.API", format!("/unix{}", socket.display()))
                .with("AutoConf.Enabled", false)
                .with("AutoTLS.Enabled", false)
                .with("Bootstrap", json!(internet.bootstrap))
                .with("DNS.Resolvers", json!({}))
                .with("Discovery.MDNS.Enabled", false)
                // By default, Kubo asks a public peer for blocks only if a lookup has named it.
                .with(
                    "Internal.Bitswap.BroadcastControl.Enable",
                    !internet.bootstrap.is_empty(),
                )
                .with("Ipns.DelegatedPublishers", json!([]))
                .with("Routing", json!({ "Type": "dht" }))
                .with("Swarm.DisableNatPortMap", true),
        }
    }

    /// Starts a daemon with the settings of [`Daemon::init`] on a new public host.
    pub(crate) async fn start_public(internet: &Internet, program: Program, name: &str) -> Self {
        Self::init(internet, program, name, &internet.public_host())
            .started()
            .await
    }

    /// Sets a key of the configuration file, such as `Routing.Type`.
    pub(crate) fn with(self, key: &str, value: impl Into<Value>) -> Self {
        let path = match self.program {
            Program::Node => self.dir.join("service.json"),
            Program::Kubo => self.dir.join("config"),
        };
        let mut config: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();

        let mut entry = &mut config;
        for name in key.split('.') {
            entry = &mut entry[name];
        }
        *entry = value.into();

        fs::write(path, config.to_string()).unwrap();
        self
    }

    pub(crate) async fn started(mut self) -> Self {
        self.start().await;
        self
    }

    /// Starts Kubo, and waits until it has a reservation at `relay`.
    pub(crate) async fn started_behind(self, relay: &Self) -> Self {
        let kubo = self
            .with("Internal.Libp2pForceReachability", "private")
            .with("Swarm.RelayClient.StaticRelays", json!([relay.address()]))
            // The limit of connections from one IP address would count all visitors as the relay.
            .with("Swarm.ResourceMgr.Enabled", false)
            .started()
            .await;

        eventually("Kubo has a relay", async || kubo.has_relay().await)
            .await
            .unwrap();
        kubo
    }

    /// Starts the process, and waits until the RPC API responds.
    pub(crate) async fn start(&mut self) {
        // Kubo does not replace the socket of a killed process.
        let _ = fs::remove_file(self.dir.join(SOCKET));
        let subcommand = match self.program {
            Program::Node => "node",
            Program::Kubo => "daemon",
        };
        self.process = Some(self.command().arg(subcommand).spawn().unwrap());

        let responds = async || {
            assert!(self.is_running(), "{}", self.log());
            let response = self.client.post("http://node/api/v0/id").send().await;
            response.is_ok_and(|response| response.status().is_success())
        };
        eventually("the daemon starts", responds).await.unwrap();

        let identity = self.rpc.call("id", &[]).await;
        self.id = identity["ID"].as_str().unwrap().to_owned();
    }

    /// Sends a signal, and waits until the process has exited.
    pub(crate) async fn stop(&mut self, signal: Signal) {
        self.signal(signal);
        eventually("the daemon exits", async || !self.is_running())
            .await
            .unwrap();
        self.process = None;
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    pub(crate) fn peak_memory_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let (_, rest) = status.split_once("VmHWM:").unwrap();
        let kib: u64 = rest.split_whitespace().next().unwrap().parse().unwrap();
        kib / 1024
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    /// Returns the TCP address of a daemon on a public IPv4 host.
    pub(crate) fn address(&self) -> String {
        format!("/ip4/{}/tcp/4001/p2p/{}", self.host.ip(), self.id)
    }

    /// Returns whether the daemon announces an address at a relay.
    pub(crate) async fn has_relay(&self) -> bool {
        let identity = self.rpc.call("id", &[]).await;
        identity["Addresses"].to_string().contains("/p2p-circuit")
    }

    pub(crate) async fn wait_for_protocol(&self, protocol: &str) {
        let is_offered = async || {
            let identity = self.rpc.call("id", &[]).await;
            identity["Protocols"]
                .as_array()
                .unwrap()
                .contains(&protocol.into())
        };
        eventually(protocol, is_offered).await.unwrap();
    }

    /// Waits until AutoNAT has confirmed the TCP and QUIC addresses of a node on a public host.
    pub(crate) async fn wait_until_reachable(&self) {
        for transport in ["tcp", "udp"] {
            let line = format!("reach this node at /ip4/{}/{transport}", self.host.ip());
            eventually(&line, async || self.log().contains(&line))
                .await
                .unwrap();
        }
    }

    pub(crate) async fn connect(&self, address: &str) {
        within(address, self.rpc.call("swarm/connect", &[("arg", address)])).await;
    }

    /// Closes the connections to another daemon, if there are any.
    pub(crate) async fn disconnect(&self, other: &Self) {
        let address = format!("/p2p/{}", other.id);
        let _ = self
            .rpc
            .call_raw("swarm/disconnect", &[("arg", &address)])
            .await;
    }

    pub(crate) async fn n_connections(&self) -> usize {
        let listing = self.rpc.call("swarm/peers", &[]).await;
        listing["Peers"].as_array().map_or(0, Vec::len)
    }

    /// Returns a counter of `bitswap stat`, such as `BlocksSent`.
    pub(crate) async fn bitswap_counter(&self, name: &str) -> u64 {
        self.rpc.call("bitswap/stat", &[]).await[name]
            .as_u64()
            .unwrap()
    }

    /// Returns the body of a page that Kubo serves beside the RPC API.
    pub(crate) async fn debug_page(&self, path: &str) -> String {
        let request = self.client.get(format!("http://node/debug/{path}"));
        request.send().await.unwrap().text().await.unwrap()
    }

    /// Adds and pins a file with raw leaves that no other daemon has.
    pub(crate) async fn add_random(&self, n_bytes: usize) -> AddedFile {
        let content = ChaCha::new(&rand::random::<u64>().to_string()).take(n_bytes);
        let added = self
            .rpc
            .send("add", &[("cid-version", "1")], vec![content.clone()])
            .await;
        let cid = added.last().unwrap()["Hash"].as_str().unwrap().to_owned();
        AddedFile { cid, content }
    }

    /// Reads a file and checks its content, without a timeout.
    pub(crate) async fn fetch(&self, file: &AddedFile) -> Result<(), String> {
        let content = self.rpc.call_raw("cat", &[("arg", &file.cid)]).await?;
        if content != file.content {
            return Err(format!("{} has the wrong content", file.cid));
        }
        Ok(())
    }

    /// Pins a DAG, without a timeout.
    pub(crate) async fn pin(&self, cid: &str) {
        let response = self.rpc.call("pin/add", &[("arg", cid)]).await;
        assert_eq!(response["Pins"], json!([cid]), "{response}");
    }

    fn is_running(&mut self) -> bool {
        self.process.as_mut().unwrap().try_wait().unwrap().is_none()
    }

    fn command(&self) -> Command {
        let mut command = match self.program {
            Program::Node => self.node_command(),
            Program::Kubo => self.kubo_command(),
        };

        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .unwrap();
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        command
    }

    fn node_command(&self) -> Command {
        let levels = std::env::var("IPFS_CLUSTER_LOG_LEVEL").unwrap_or_else(|_| "info".to_owned());

        let mut command = self.host.command(test_support::program());
        command.arg("--config").arg(&self.dir);
        // At this level, the node logs its number of tasks.
        command.env("IPFS_CLUSTER_LOG_LEVEL", format!("{levels},service:debug"));
        command
    }

    fn kubo_command(&self) -> Command {
        let mut command = self.host.command(kubo::program().unwrap());
        command
            .env("IPFS_PATH", &self.dir)
            .env("IPFS_TELEMETRY", "off");
        command
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Creates a client that keeps no idle connections, which would count as the server's open files.
pub(super) fn unix_client(socket: &Path) -> reqwest::Client {
    reqwest::Client::builder()
        .tls_certs_only([])
        .unix_socket(socket)
        .pool_max_idle_per_host(0)
        .build()
        .unwrap()
}
