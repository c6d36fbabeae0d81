//! Tests `ipfs-cluster-follow` against Rust peers, against Go peers if `IPFS_CLUSTER_GO` is set,
//! and with a real IPFS daemon if `KUBO_BIN` is set.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::kubo::{self, Kubo};
use test_support::{Peer, Reply, SECRET, cid, eventually, free_port, send, service, set_member};

use crate::go::cluster::go_service;

/// The error with which a follower rejects every write.
const REFUSAL: &str =
    "this peer is configured to be in follower mode. Write operations are disabled";

/// A follower process and its configuration directory, which contains a single cluster named `one`.
struct Follower {
    dir: TempDir,
    daemon: String,
    child: Option<Child>,
}

impl Follower {
    fn new(daemon: String) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            daemon,
            child: None,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("one").join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-follow"));
        command
            .arg("--config")
            .arg(self.dir.path())
            .arg("one")
            .args(args)
            .stdin(Stdio::null());
        command.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", &self.daemon);
        command.env("CLUSTER_LISTENMULTIADDRESS", "/ip4/127.0.0.1/tcp/0");
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    fn list(&self) -> String {
        String::from_utf8(self.run(&["list"]).stdout).unwrap()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    async fn start(&mut self, args: &[&str]) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.path().join("log"))
            .unwrap();
        let mut command = self.command(&["run"]);
        self.child = Some(
            command
                .args(args)
                .stdout(Stdio::null())
                .stderr(log)
                .spawn()
                .unwrap(),
        );
        let responses = eventually("the follower responds", async || {
            self.try_rest("GET", "/id").await.is_some()
        });
        responses
            .await
            .unwrap_or_else(|missing| panic!("{missing}\n{}", self.log()));
    }

    async fn try_rest(&self, method: &str, target: &str) -> Option<Reply> {
        let socket = self.path("api-socket");
        let client = reqwest::Client::builder()
            .unix_socket(socket)
            .build()
            .unwrap();
        send(&client, method, target).await.ok()
    }

    async fn rest(&self, method: &str, target: &str) -> Reply {
        self.try_rest(method, target).await.unwrap()
    }

    async fn stop(&mut self) -> Option<i32> {
        let mut child = self.child.take().unwrap();
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&child),
            rustix::process::Signal::HUP,
        )
        .unwrap();
        let mut status = None;
        let run = eventually("the follower exits", async || {
            status = child.try_wait().unwrap();
            status.is_some()
        });
        if let Err(missing) = run.await {
            child.kill().unwrap();
            panic!("{missing}\n{}", self.log());
        }
        status.unwrap().code()
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Serves a document over HTTP for the rest of the test and returns its URL.
fn serve(document: &str) -> String {
    serve_until(document).0
}

/// Like [`serve`], but stops at the first connection after the returned flag is set. The server has
/// its own thread because the tests block while they wait for commands.
fn serve_until(document: &str) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/template.json", listener.local_addr().unwrap());
    let reply = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{document}",
        document.len()
    );
    let is_over = Arc::new(AtomicBool::new(false));
    let ends = Arc::clone(&is_over);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            if ends.load(Ordering::Relaxed) {
                return;
            }
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(reply.as_bytes());
        }
    });
    (url, is_over)
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_starts_from_cached_template_while_the_server_is_offline() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let owner = start_peer(None, &daemon, None, json!([])).await;
    let (url, is_over) = serve_until(&template(&owner).await);
    let mut follower = Follower::new(daemon.multiaddr().to_owned());
    follower.start(&["--init", &url]).await;
    assert_eq!(follower.stop().await, Some(0), "{}", follower.log());

    is_over.store(true, Ordering::Relaxed);
    let authority = url
        .trim_start_matches("http://")
        .trim_end_matches("/template.json");
    drop(std::net::TcpStream::connect(authority));
    eventually("the server is offline", async || {
        std::net::TcpStream::connect(authority).is_err()
    })
    .await
    .unwrap();
    follower.start(&[]).await;
    assert!(
        follower
            .log()
            .contains("going on with the configuration that http://"),
        "{}",
        follower.log()
    );
    let id = follower.rest("GET", "/id").await.documents().remove(0);
    assert_eq!(id["peername"], "from the template");
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_takes_free_ports_if_those_of_its_template_are_in_use() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let owner = start_peer(None, &daemon, None, json!([])).await;
    pin(&owner, &cid(1).to_string(), "first").await;
    let others = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [swarm, rpc] = others
        .each_ref()
        .map(|other| format!("/ip4/127.0.0.1/tcp/{}", other.local_addr().unwrap().port()));
    let mut config: Value = serde_json::from_str(&template(&owner).await).unwrap();
    config["cluster"]["listen_multiaddress"] = json!([swarm]);
    config["ipfs_connector"]["embedded"] = json!({
        "api_listen_multiaddress": [rpc],
        "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        "gateway_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        "bootstrap": [],
        "mdns": false,
    });
    let url = serve(&config.to_string());
    let mut follower = Follower::new(daemon.multiaddr().to_owned());
    let log = std::fs::File::create(follower.dir.path().join("log")).unwrap();
    let mut command = follower.command(&["run", "--init", &url]);
    command
        .env_remove("CLUSTER_LISTENMULTIADDRESS")
        .stdout(Stdio::null())
        .stderr(log);
    follower.child = Some(command.spawn().unwrap());

    let has_pin = eventually("the follower has the pin", async || {
        follower
            .try_rest("GET", "/allocations")
            .await
            .is_some_and(|reply| reply.text().contains("first"))
    });
    has_pin
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", follower.log()));
    for line in [
        format!("{swarm}: the follower takes"),
        format!("{rpc}: the RPC API"),
    ] {
        assert!(follower.log().contains(&line), "{}", follower.log());
    }
}

fn id_of(peer: &Peer) -> String {
    let text = std::fs::read(peer.path("identity.json")).unwrap();
    let identity: Value = serde_json::from_slice(&text).unwrap();
    identity["id"].as_str().unwrap().to_owned()
}

fn set_trusted(peer: &Peer, trusted: &str) {
    let path = peer.path("service.json");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    config["consensus"]["crdt"]["trusted_peers"] = json!([trusted]);
    std::fs::write(&path, config.to_string()).unwrap();
}

/// Returns the template that a cluster owner publishes: its configuration and address, plus
/// settings that the follower must override.
async fn template(owner: &Peer) -> String {
    let mut config: Value =
        serde_json::from_slice(&std::fs::read(owner.path("service.json")).unwrap()).unwrap();
    config["cluster"]["peer_addresses"] = json!([owner.id_and_addr().await.1]);
    config["cluster"]["peername"] = "from the template".into();
    config["cluster"]["follower_mode"] = false.into();
    config["observations"]["metrics"]["enable_stats"] = true.into();
    config.to_string()
}

/// Starts a peer that trusts `trusted` (a peer id or `*`), or only itself if that is `None`.
async fn start_peer(
    program: Option<&OsString>,
    daemon: &FakeKubo,
    trusted: Option<&str>,
    addrs: Value,
) -> Peer {
    let set = |config: &mut Value| {
        set_member(config, SECRET);
        config["cluster"]["peer_addresses"] = addrs;
        let port = free_port();
        config["cluster"]["listen_multiaddress"] = json!([format!("/ip4/127.0.0.1/tcp/{port}")]);
        // A new peer learns of earlier writes only when the CRDT heads are rebroadcast, so shorten
        // that interval.
        config["consensus"]["crdt"]["rebroadcast_interval"] = "1s".into();
    };
    let mut peer = match program {
        Some(program) => Peer::init_program(program.clone(), daemon, set),
        None => Peer::init(daemon, set),
    };
    let own = id_of(&peer);
    set_trusted(&peer, trusted.unwrap_or(&own));
    peer.start().await;
    peer
}

async fn pin(peer: &Peer, cid: &str, name: &str) {
    let reply = peer.rest("POST", &format!("/pins/{cid}?name={name}")).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn wait_until_listed(follower: &Follower, line: &str) {
    let listed = eventually(line, async || follower.list().contains(line));
    listed
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", follower.list(), follower.log()));
}

/// Tests a follower's life cycle. Its daemon must be able to pin `pins`; `holds` checks whether the
/// daemon has a pin.
async fn check_follower_lifecycle(
    program: Option<OsString>,
    daemon: String,
    pins: [String; 3],
    holds: impl AsyncFn(&str) -> bool,
) {
    let daemon_a = FakeKubo::start_distinct().await.unwrap();
    let daemon_b = FakeKubo::start_distinct().await.unwrap();
    let owner = start_peer(program.as_ref(), &daemon_a, None, json!([])).await;
    pin(&owner, &pins[0], "before").await;
    let url = serve(&template(&owner).await);

    let mut follower = Follower::new(daemon);
    let untouched = follower.run(&["list"]);
    assert_eq!(untouched.status.code(), Some(1));
    follower.start(&["--init", &url]).await;
    wait_until_listed(&follower, &format!("{:<20} {} before\n", "pinned", pins[0])).await;
    assert!(holds(&pins[0]).await, "what is pinned is in the daemon");
    let info = String::from_utf8(follower.run(&["info"]).stdout).unwrap();
    assert!(
        info.contains(&format!(
            "Config source URL: Available ({url})\nCluster Peer online: true\nIPFS peer online: true"
        )),
        "{info}"
    );

    // The follower ignores the writes of an untrusted peer.
    let addr = owner.id_and_addr().await.1;
    let untrusted = start_peer(program.as_ref(), &daemon_b, Some("*"), json!([addr])).await;
    let ids = [id_of(&owner), id_of(&untrusted)];
    let knows_all = async || {
        let pings = follower.rest("GET", "/monitor/metrics/ping").await.text();
        ids.iter().all(|id| pings.contains(id.as_str()))
    };
    eventually("the follower knows both peers", knows_all)
        .await
        .unwrap();
    pin(&untrusted, &pins[1], "stranger").await;
    pin(&owner, &pins[2], "owner").await;
    wait_until_listed(&follower, &format!("{:<20} {} owner\n", "pinned", pins[2])).await;
    assert!(!follower.list().contains(&pins[1]), "{}", follower.list());

    // The follower rejects writes, and also garbage collection requested by the trusted peer.
    for (method, target) in [
        ("POST", format!("/pins/{}", pins[1])),
        ("DELETE", format!("/pins/{}", pins[0])),
    ] {
        let reply = follower.rest(method, &target).await;
        assert!(
            reply.status == 500 && reply.text().contains(REFUSAL),
            "{}",
            reply.text()
        );
    }
    let id = follower.rest("GET", "/id").await.documents().remove(0);
    assert_eq!(id["peername"], "from the template");
    let follower_id = id["id"].as_str().unwrap();
    let collected = owner.rest("POST", "/ipfs/gc").await.documents().remove(0);
    // The follower rejects the garbage collection request, so the trusted peer omits the follower
    // from its response.
    let rows = collected["peer_map"].as_object().unwrap();
    assert!(
        rows.contains_key(&ids[0]) && !rows.contains_key(follower_id),
        "{collected}"
    );

    // After the follower has shut down cleanly, its `list` command reads the pins from disk.
    assert!(!follower.path("peerstore").exists());
    assert_eq!(follower.stop().await, Some(0), "{}", follower.log());
    assert!(!follower.path("api-socket").exists() && follower.path("peerstore").exists());
    let offline = follower.list();
    for (cid, name) in [(&pins[0], "before"), (&pins[2], "owner")] {
        assert!(
            offline.contains(&format!("{:<20} {cid} {name}\n", "offline")),
            "{offline}"
        );
    }

    // A running follower locks its directory, and a killed follower can restart.
    follower.start(&[]).await;
    let second = follower.run(&["run"]);
    assert!(second.status.code() == Some(1), "{second:?}");
    let stderr = String::from_utf8(second.stderr).unwrap();
    assert!(
        stderr.contains("someone else has the lock\ncreating datastore\n"),
        "{stderr}"
    );
    let cleanup = service(&follower.path(""), &["state", "cleanup", "-f"])
        .output()
        .unwrap();
    let stderr = String::from_utf8(cleanup.stderr).unwrap();
    assert!(
        stderr.contains("error obtaining execution lock: lock "),
        "{stderr}"
    );
    follower.kill();
    assert!(follower.path("api-socket").exists());
    follower.start(&[]).await;
    wait_until_listed(&follower, &pins[2]).await;

    // After database corruption, the follower refetches the pins once the database is moved away.
    follower.kill();
    std::fs::write(follower.path("lmdb/data.mdb"), "garbage").unwrap();
    let refused = follower.run(&["run"]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("data.mdb is damaged"),
        "{refused:?}"
    );
    std::fs::rename(follower.path("lmdb"), follower.path("lmdb.damaged")).unwrap();
    follower.start(&[]).await;
    wait_until_listed(&follower, &pins[2]).await;
}

/// Runs the follower life cycle test with a fake IPFS daemon.
async fn check_follower_with_fake_daemon(program: Option<OsString>) {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let pins = [1, 2, 3].map(|n| cid(n).to_string());
    check_follower_lifecycle(program, daemon.multiaddr().to_owned(), pins, async |cid| {
        daemon.pins().contains_key(cid)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_replicates_a_trusted_rust_peer_and_rejects_writes() {
    check_follower_with_fake_daemon(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_replicates_a_trusted_go_peer_and_rejects_writes() {
    let Some(go) = go_service() else { return };
    check_follower_with_fake_daemon(Some(go)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_pins_the_content_of_a_go_cluster_in_kubo() {
    let (Some(go), Some(program)) = (go_service(), kubo::program()) else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let mut pins = Vec::new();
    for text in ["one", "two", "three"] {
        let added = kubo
            .rpc
            .send("add", &[("pin", "false")], vec![text.into()])
            .await;
        pins.push(added[0]["Hash"].as_str().unwrap().to_owned());
    }
    let api = kubo.rpc.addr();
    let holds = async |cid: &str| {
        kubo.rpc
            .call_raw("pin/ls", &[("arg", cid), ("type", "recursive")])
            .await
            .is_ok()
    };
    check_follower_lifecycle(Some(go), api, pins.try_into().unwrap(), holds).await;
}
