//! Tests the embedded node on a simulated public network, in which real Kubo daemons are the DHT,
//! the delegated router and the providers. It needs `KUBO_BIN` and network namespaces.

mod reachability;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use test_support::hosts::{Host, Lab};
use test_support::{eventually, kubo};
use tokio::process::{Child, Command};

/// A Kubo daemon or an embedded node on a simulated host.
struct Daemon {
    host: Host,
    kubo: PathBuf,
    dir: PathBuf,
    _process: Child,
}

impl Daemon {
    /// Starts Kubo without any of its public endpoints. `change` edits its configuration.
    async fn kubo(lab: &Lab, host: &Host, name: &str, change: impl FnOnce(&mut Value)) -> Self {
        let kubo = kubo::program().unwrap();
        let dir = lab.dir().join(name);
        let mut init = Command::from(host.command(&kubo));
        assert!(
            init.arg("init")
                .env("IPFS_PATH", &dir)
                .output()
                .await
                .unwrap()
                .status
                .success()
        );
        let mut config: Value =
            serde_json::from_slice(&fs::read(dir.join("config")).unwrap()).unwrap();
        kubo::isolate(&mut config, host.ip());
        config["Addresses"]["API"] = json!(format!("/unix{}/node-socket", dir.display()));
        config["Routing"] = json!({"Type": "dhtserver", "LoopbackAddressesOnLanDHT": true});
        config["Provide"] = json!({});
        change(&mut config);
        fs::write(dir.join("config"), config.to_string()).unwrap();
        let mut command = Command::from(host.command(kubo));
        command
            .arg("daemon")
            .env("IPFS_PATH", &dir)
            .env("IPFS_TELEMETRY", "off");
        Self::start(host, dir, command).await
    }

    /// Starts an embedded node that uses one bootstrap node and the given delegated routers.
    async fn node(lab: &Lab, host: &Host, bootstrap: &str, routers: &str) -> Self {
        let dir = lab.dir().join("node");
        fs::create_dir_all(&dir).unwrap();
        let mut command = Command::from(host.command(test_support::program()));
        command.arg("-c").arg(&dir).arg("node").envs([
            ("CLUSTER_EMBEDDED_BOOTSTRAP", bootstrap),
            ("CLUSTER_EMBEDDED_DELEGATEDROUTERS", routers),
            ("CLUSTER_EMBEDDED_MDNS", "false"),
        ]);
        Self::start(host, dir, command).await
    }

    async fn start(host: &Host, dir: PathBuf, mut command: Command) -> Self {
        let log = File::create(dir.join("log")).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true);
        let daemon = Self {
            host: host.clone(),
            kubo: kubo::program().unwrap(),
            dir,
            _process: command.spawn().unwrap(),
        };
        eventually("the daemon starts", async || {
            daemon.log().contains("Daemon is ready")
        })
        .await
        .unwrap();
        daemon
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap()
    }

    /// Runs Kubo's command line against the daemon, and returns its output or its error message.
    async fn try_run(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::from(self.host.command(&self.kubo));
        command
            .arg(format!("--api=/unix{}/node-socket", self.dir.display()))
            .arg("--timeout=100s")
            .args(args);
        let output = command
            .env("IPFS_PATH", &self.dir)
            .kill_on_drop(true)
            .output()
            .await
            .unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    async fn run(&self, args: &[&str]) -> String {
        self.try_run(args)
            .await
            .unwrap_or_else(|cause| panic!("{args:?}: {cause}\n{}", self.log()))
    }

    async fn add(&self, file: &Path) -> String {
        self.run(&[
            "add",
            "-Q",
            "--cid-version=1",
            "--chunker=size-1000",
            file.to_str().unwrap(),
        ])
        .await
    }

    /// Returns the daemon's TCP address for libp2p, with its peer ID.
    async fn addr(&self) -> String {
        let addrs = self.run(&["id", "-f", "<addrs>"]).await;
        addrs
            .lines()
            .find(|addr| addr.contains("/tcp/") && !addr.contains("/http"))
            .unwrap()
            .to_owned()
    }
}

/// Returns a lab with one network, and a file of 100 different blocks in it.
fn lab() -> Option<(Lab, PathBuf)> {
    kubo::program_on_request()?;
    let lab = Lab::new()?;
    lab.bridge("internet");
    let file = lab.dir().join("file");
    fs::write(
        &file,
        (10_000..30_000)
            .map(|n: u32| n.to_string())
            .collect::<String>(),
    )
    .unwrap();
    Some((lab, file))
}

/// Changes one byte in each of the 1000-byte blocks in a Kubo repository.
fn corrupt_blocks(repo: &Path) {
    let shards = fs::read_dir(repo.join("blocks"))
        .unwrap()
        .filter_map(|shard| fs::read_dir(shard.unwrap().path()).ok());
    for path in shards.flatten().map(|block| block.unwrap().path()) {
        let mut block = fs::read(&path).unwrap();
        if block.len() == 1000 {
            block[0] ^= 1;
            fs::write(&path, block).unwrap();
        }
    }
}

#[tokio::test]
async fn content_that_only_a_router_knows_is_pinned_over_http_and_wrong_bytes_are_refused() {
    let Some((lab, file)) = lab() else { return };
    let remote = lab.host("internet", "10.1.0.1/24");
    let local = lab.host("internet", "10.1.0.2/24");
    // The router and the providers speak libp2p only on their own loopback, where the node cannot
    // reach them.
    let start = async |name: &str, port: u16| {
        Daemon::kubo(&lab, &remote, name, |config| {
            config["Addresses"]["Swarm"] = json!(["/ip4/127.0.0.1/tcp/0"]);
            config["Addresses"]["Gateway"] = json!(format!("/ip4/10.1.0.1/tcp/{port}"));
            config["Addresses"]["AppendAnnounce"] =
                json!([format!("/ip4/10.1.0.1/tcp/{port}/http")]);
            config["Gateway"]["NoFetch"] = json!(true);
            config["Gateway"]["ExposeRoutingAPI"] = json!(true);
            config["Provide"] = json!({"Strategy": "roots"});
        })
        .await
    };
    let router = start("router", 8080).await;
    let announce = async |provider: &Daemon| {
        provider
            .run(&["swarm", "connect", &router.addr().await])
            .await;
        let cid = provider.add(&file).await;
        eventually("the root is announced", async || {
            provider
                .try_run(&["routing", "provide", &cid])
                .await
                .is_ok()
        })
        .await
        .unwrap();
        cid
    };
    let liar = start("liar", 8081).await;
    let cid = announce(&liar).await;
    corrupt_blocks(&liar.dir);

    let node = Daemon::node(&lab, &local, "", "http://10.1.0.1:8080").await;
    let honest = async {
        let is_dropped = async || {
            node.log()
                .contains("dropping the provider http://10.1.0.1:8081")
        };
        eventually("the provider of wrong bytes is dropped", is_dropped)
            .await
            .unwrap();
        let honest = start("honest", 8082).await;
        announce(&honest).await;
        honest
    };
    let pin = ["pin", "add", &cid];
    let (_honest, _) = tokio::join!(honest, node.run(&pin));
    assert!(node.run(&["--offline", "cat", &cid]).await == fs::read_to_string(&file).unwrap());
    assert_eq!(node.run(&["swarm", "peers"]).await, "");
}

#[tokio::test]
async fn kubo_finds_our_content_by_its_cid_alone() {
    let Some((lab, file)) = lab() else { return };
    // Only public addresses take part in the WAN DHT, and Kubo limits how many servers may share a
    // /16.
    let host = |n: usize| lab.host("internet", &format!("11.{n}.0.1/8"));
    let mut servers = vec![Daemon::kubo(&lab, &host(1), "server1", |_| ()).await];
    let first = servers[0].addr().await;
    let bootstrap = |config: &mut Value| config["Bootstrap"] = json!([first]);
    for n in 2..=3 {
        servers.push(Daemon::kubo(&lab, &host(n), &format!("server{n}"), bootstrap).await);
    }
    let our_host = host(4);
    let node = Daemon::node(&lab, &our_host, &first, "").await;
    let cid = node.add(&file).await;
    let id = node.run(&["id", "-f", "<id>"]).await;
    let leaves = node.run(&["refs", &cid]).await;
    let blocks: Vec<&str> = leaves.lines().step_by(33).chain([cid.as_str()]).collect();
    let is_provided = async |block: &str| {
        servers[2]
            .run(&["routing", "findprovs", "-n1", block])
            .await
            == id
    };
    for block in &blocks {
        eventually("the block is announced", async || is_provided(block).await)
            .await
            .unwrap();
    }
    // The records must be on the servers. The node could otherwise have answered for itself.
    drop(node);
    for block in &blocks {
        assert!(is_provided(block).await, "{block}");
    }
    let _node = Daemon::node(&lab, &our_host, &first, "").await;
    let reader = Daemon::kubo(&lab, &host(5), "reader", bootstrap).await;
    assert!(reader.run(&["cat", &cid]).await == fs::read_to_string(&file).unwrap());
}
