//! Tests `up`, `invite` and `doctor`. Every IPFS node is private, so nothing dials the public
//! network.

use std::net::TcpListener;
use std::process::{Child, Command, Output};
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::PeerId;
use serde_json::{Value, json};
use test_support::{SECRET, eventually_within, free_port, service, with_file};

const LIMIT: Duration = Duration::from_secs(120);

/// A configuration directory with its own loopback ports. Dropping it kills its peer.
struct Machine {
    dir: tempfile::TempDir,
    swarm_port: u16,
    rest_port: u16,
    gateway_port: u16,
    child: Option<Child>,
}

fn on_loopback(port: u16) -> String {
    format!("/ip4/127.0.0.1/tcp/{port}")
}

fn client() -> reqwest::Client {
    let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy();
    builder.timeout(Duration::from_secs(20)).build().unwrap()
}

/// Returns the standard output and standard error of a command that must have exited with `code`.
fn printed(output: &Output, code: i32) -> String {
    let text =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{text:?}");
    text.concat()
}

impl Machine {
    fn new() -> Self {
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

    fn command(&self, args: &[&str]) -> Command {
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

    fn run(&self, args: &[&str], code: i32) -> String {
        printed(&self.command(args).output().unwrap(), code)
    }

    /// Runs `up`, and waits until the peer is ready. A peer that is already running is killed
    /// first.
    async fn up(&mut self, args: &[&str], env: &[(&str, &str)]) {
        self.kill();
        let log = std::fs::File::create(self.dir.path().join("log")).unwrap();
        let mut command = self.command(&["up"]);
        command
            .args(args)
            .envs(env.iter().copied())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(command.spawn().unwrap());
        self.wait_until("the peer is ready", async || {
            self.read("log").contains("Open the web UI")
        })
        .await;
    }

    async fn wait_until(&self, what: &str, holds: impl AsyncFnMut() -> bool) {
        if let Err(missing) = eventually_within(LIMIT, what, holds).await {
            panic!("{missing}\n{}", self.read("log"));
        }
    }

    /// Repeats `doctor` until it exits with `code` and prints `expected`. Returns all that it
    /// printed.
    async fn wait_for_doctor(&self, code: i32, expected: &str) -> String {
        let mut report = String::new();
        self.wait_until(&format!("doctor reports {expected:?}"), async || {
            let output = self.command(&["doctor"]).output().unwrap();
            report = printed(&output, output.status.code().unwrap());
            output.status.code() == Some(code) && report.contains(expected)
        })
        .await;
        report
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).unwrap()
    }

    fn id(&self) -> String {
        self.json("identity.json")["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Runs `invite`, checks that it prints only the command line, and returns the token.
    fn invite(&self) -> String {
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
    async fn add(&self, content: &str) -> String {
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
    async fn wait_for_file(&self, cid: &str, content: &str) {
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

/// Forms a cluster of three with one token, and restarts a member after the inviting peer is gone.
async fn form_and_restart(consensus: &str) {
    let [mut first, mut second, mut third] = [(); 3].map(|()| Machine::new());
    first
        .up(&["--private", "--consensus", consensus], &[])
        .await;
    let early = first.add("added to a single peer").await;
    let token = first.invite();
    second.up(&["--join", &token], &[]).await;
    let file = third.dir.path().join("token");
    std::fs::write(&file, format!("ipfs-cluster-service up --join {token}\n")).unwrap();
    third
        .up(
            &[],
            &[
                ("IPFS_CLUSTER_JOIN_FILE", file.to_str().unwrap()),
                ("IPFS_CLUSTER_JOIN", ""),
            ],
        )
        .await;
    third.wait_for_file(&early, "added to a single peer").await;
    second
        .wait_for_file(&third.add("from the third").await, "from the third")
        .await;

    let secret = first.json("service.json")["cluster"]["secret"]
        .as_str()
        .unwrap()
        .to_owned();
    for machine in [&first, &second, &third] {
        let config = machine.json("service.json");
        let log = machine.read("log");
        let key = machine.read("swarm.key");
        assert!(config["consensus"][consensus].is_object(), "{config}");
        assert_eq!(config["cluster"]["disable_repinning"], false);
        assert_eq!(config["api"]["ipfsproxy"]["mode"], "kubo");
        let writes = &config["pin_tracker"]["writes"];
        assert_eq!(writes["acknowledgement"], "two_machines");
        assert_eq!(config["api"]["restapi"]["allowed_hosts"][0], "localhost");
        assert_eq!(config["ipfs_connector"]["embedded"]["bootstrap"], json!([]));
        assert!(
            key.starts_with("/key/swarm/")
                && key == first.read("swarm.key")
                && !key.contains(&secret)
        );
        assert!(
            log.contains("does not join the public IPFS network"),
            "{log}"
        );
        assert!(!log.contains(&secret) && !log.contains(&token), "{log}");
    }

    first.kill();
    second
        .wait_for_file(&third.add("without the first").await, "without the first")
        .await;
    second.up(&["--join", &token], &[]).await;
    third
        .wait_for_file(&second.add("after a restart").await, "after a restart")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_token_forms_a_crdt_cluster_that_outlives_the_inviter() {
    form_and_restart("crdt").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_token_forms_a_raft_cluster_that_outlives_the_inviter() {
    form_and_restart("raft").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_carries_name_trust_and_replication() {
    let mut first = Machine::new();
    let mut second = Machine::new();
    let trusted = PeerId::random().to_string();
    let env = [
        ("CLUSTER_CRDT_CLUSTERNAME", "photos"),
        ("CLUSTER_CRDT_TRUSTEDPEERS", trusted.as_str()),
    ];
    first
        .up(
            &[
                "--private",
                "--replication-min",
                "1",
                "--replication-max",
                "2",
            ],
            &env,
        )
        .await;
    second
        .up(&[], &[("IPFS_CLUSTER_JOIN", first.invite().as_str())])
        .await;
    let config = second.json("service.json");
    assert_eq!(config["consensus"]["crdt"]["cluster_name"], "photos");
    assert_eq!(
        config["consensus"]["crdt"]["trusted_peers"],
        json!([trusted, first.id()])
    );
    assert_eq!(config["cluster"]["replication_factor_min"], 1);
    assert_eq!(config["cluster"]["replication_factor_max"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_peer_is_closed_to_web_pages_and_doctor_tells_how_to_close_an_old_one() {
    let mut machine = Machine::new();
    machine.up(&["--private"], &[]).await;
    let content = format!("/ipfs/{}", machine.add("confidential").await);
    let rest = machine.rest_port;
    let gateway = machine.gateway_port;
    let get = async |port: u16, path: &str, headers: &[(&str, &str)]| {
        let request = client().get(format!("http://127.0.0.1:{port}{path}"));
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        request.send().await.unwrap()
    };
    let allowed_origin = async |port: u16, path: &str, origin: &str| {
        let response = get(port, path, &[("Origin", origin)])
            .await
            .error_for_status()
            .unwrap();
        response
            .headers()
            .get("access-control-allow-origin")
            .map(|value| value.to_str().unwrap().to_owned())
    };
    assert_eq!(
        allowed_origin(rest, "/allocations", "http://site.test").await,
        None
    );
    assert_eq!(
        allowed_origin(gateway, &content, "http://site.test").await,
        None
    );
    for section in ["pinsvcapi", "ipfsproxy"] {
        assert_eq!(
            machine.json("service.json")["api"][section]["cors_allowed_origins"],
            json!(["none"])
        );
    }
    for (headers, status) in [
        (&[("Host", "rebound.test")][..], 403),
        (
            &[("Host", "rebound.test"), ("X-Forwarded-Host", "127.0.0.1")],
            403,
        ),
        (&[("X-Forwarded-Host", "rebound.test")], 403),
        (&[("Host", "bafkqaaa.ipfs.localhost")], 200),
    ] {
        assert_eq!(
            get(gateway, "/", headers).await.status(),
            status,
            "{headers:?}"
        );
    }
    assert_eq!(
        get(gateway, "/ipfs/bafkqaaa", &[]).await.headers()["content-security-policy"],
        "sandbox"
    );
    assert!(
        !get(gateway, &content, &[])
            .await
            .headers()
            .contains_key("content-security-policy")
    );
    machine.wait_for_doctor(0, "ok    browsers").await;

    let own = [
        ("CLUSTER_NETWORK_GATEWAYALLOWEDORIGINS", "https://app.test"),
        ("CLUSTER_NETWORK_GATEWAYALLOWEDHOSTS", "Files.test"),
    ];
    machine.up(&[], &own).await;
    assert_eq!(
        allowed_origin(gateway, &content, "https://app.test")
            .await
            .unwrap(),
        "https://app.test"
    );
    assert_eq!(
        allowed_origin(gateway, &content, "http://site.test").await,
        None
    );
    assert_eq!(
        get(gateway, &content, &[("Host", "files.test:1")])
            .await
            .status(),
        200
    );

    // An earlier release wrote this configuration, and it keeps its effect.
    let mut config = machine.json("service.json");
    config["ipfs_connector"]
        .as_object_mut()
        .unwrap()
        .remove("network");
    config["api"]["restapi"]["cors_allowed_origins"] = json!(["*"]);
    std::fs::write(machine.dir.path().join("service.json"), config.to_string()).unwrap();
    machine.up(&[], &[]).await;
    assert_eq!(
        allowed_origin(gateway, &content, "http://site.test")
            .await
            .unwrap(),
        "*"
    );
    let report = machine
        .wait_for_doctor(
            0,
            "any web page can read from the REST API, the private gateway",
        )
        .await;
    for key in [
        "api.restapi.cors_allowed_origins",
        "gateway_allowed_origins",
        "gateway_allowed_hosts",
    ] {
        assert!(report.contains(key), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn up_uses_the_daemon_that_kubo_names() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut machine = Machine::new();
    let addr = daemon.multiaddr().to_string();
    machine.up(&["--kubo", &addr], &[]).await;
    let config = machine.json("service.json");
    assert!(config["ipfs_connector"]["embedded"].is_null(), "{config}");
    assert_eq!(
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"],
        addr.as_str()
    );
    assert_eq!(
        config["api"]["ipfsproxy"]["node_multiaddress"],
        addr.as_str()
    );
    let report = machine.command(&["doctor"]).output().unwrap();
    assert!(
        !String::from_utf8_lossy(&report.stderr).contains("node-socket"),
        "{report:?}"
    );
    assert!(machine.run(&["invite"], 0).contains("append --kubo"));

    let mut by_variable = Machine::new();
    by_variable
        .up(&[], &[("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", addr.as_str())])
        .await;
    assert_eq!(
        by_variable.json("service.json")["ipfs_connector"],
        config["ipfs_connector"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_another_swarm_key_is_reported_and_so_is_a_lost_key() {
    let mut first = Machine::new();
    let mut second = Machine::new();
    first.up(&["--private"], &[]).await;
    second.up(&["--join", &first.invite()], &[]).await;
    first
        .wait_for_doctor(0, "the IPFS node is connected to that of")
        .await;
    second.kill();

    let key = second.dir.path().join("swarm.key");
    std::fs::remove_file(&key).unwrap();
    assert!(second.run(&["doctor"], 1).contains("swarm.key is missing"));
    std::fs::write(
        &key,
        format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", "ab".repeat(32)),
    )
    .unwrap();
    second.up(&[], &[]).await;
    second
        .wait_for_doctor(1, "the IPFS node cannot connect to that of")
        .await;
    second
        .wait_until("the peer warns", async || {
            second.read("log").contains("has another swarm.key")
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn contradictions_are_refused_without_writing_or_quoting_the_token() {
    let mut private = Machine::new();
    let public = Machine::new();
    let new = Machine::new();
    private.up(&["--private"], &[]).await;
    private.kill();
    public.run(&["init", "--embedded"], 0);
    let token = private.invite();
    let public_token = public.invite();
    let kubo = on_loopback(1);
    let before = private.read("service.json");
    // If a command is accepted by mistake, the occupied ports make it fail instead of running
    // forever.
    let _occupied = [&private, &public, &new]
        .map(|machine| TcpListener::bind(("127.0.0.1", machine.rest_port)).unwrap());
    let refused = |machine: &Machine, args: &[&str], expected: &str| {
        let text = printed(&machine.command(&["up"]).args(args).output().unwrap(), 1);
        assert!(text.contains(expected), "{expected}: {text}");
        assert!(
            !text.contains(&token[..100]) && !text.contains(&public_token[..100]),
            "{text}"
        );
    };
    refused(
        &private,
        &["--consensus", "raft"],
        "the peer is in crdt mode",
    );
    refused(&private, &["--kubo", &kubo], "has an embedded IPFS node");
    refused(
        &private,
        &["--replication-min", "1", "--replication-max", "2"],
        "the peer has -1 and -1",
    );
    refused(
        &private,
        &["--join", &public_token],
        "another cluster secret",
    );
    refused(
        &private,
        &["--join", &public_token],
        "remove or replace the old invitation",
    );
    refused(&public, &["--private"], "the IPFS node is public");
    refused(
        &new,
        &["--private", "--kubo", &kubo],
        "--private needs the embedded node",
    );
    refused(
        &new,
        &["--join", &token, "--kubo", &kubo],
        "needs the embedded node",
    );
    refused(
        &new,
        &["--join", &token, "--consensus", "raft"],
        "--consensus is raft",
    );
    refused(
        &new,
        &["--join", &public_token, "--private"],
        "is for the public IPFS network",
    );
    refused(
        &new,
        &["--join", &token[..token.len() - 9]],
        "incomplete or damaged",
    );
    refused(&new, &["--join", ""], "the invitation is empty");
    refused(&new, &["--join-file", &token], "in place of a file name");
    refused(&new, &[&token], "put --join before an invitation");
    let output = new
        .command(&["up", "--join", &token])
        .env("CLUSTER_SECRET", SECRET)
        .output()
        .unwrap();
    assert!(printed(&output, 1).contains("another cluster secret"));
    assert_eq!(private.read("service.json"), before);
    assert_eq!(std::fs::read_dir(new.dir.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tells_a_wrong_secret_from_a_closed_port_and_a_wrong_id() {
    let mut running = Machine::new();
    running
        .up(&["--private"], &[("CLUSTER_SECRET", SECRET)])
        .await;
    let report = running.wait_for_doctor(0, "it is ready for requests").await;
    for expected in [
        " is running",
        "accepts connections on",
        "the embedded IPFS node responds",
        "node is private",
    ] {
        assert!(report.contains(expected), "{report}");
    }
    let id = running.id();
    let other_id = PeerId::random().to_string();
    let other_secret = "ab".repeat(32);
    for (secret, port, id, code, expected) in [
        (SECRET, running.swarm_port, &id, 0, " is reachable at "),
        (
            other_secret.as_str(),
            running.swarm_port,
            &id,
            1,
            "the port is open, but the peer has another",
        ),
        (SECRET, free_port(), &id, 1, "the port is closed"),
        (
            SECRET,
            running.swarm_port,
            &other_id,
            1,
            "has another peer ID",
        ),
    ] {
        let stopped = Machine::new();
        let addr = format!("{}/p2p/{id}", on_loopback(port));
        let mut init = stopped.command(&["init", "--embedded", "--peers", &addr]);
        printed(&init.env("CLUSTER_SECRET", secret).output().unwrap(), 0);
        let report = stopped.run(&["doctor"], code);
        assert!(
            report.contains(" is stopped") && report.contains(expected),
            "{report}"
        );
        assert!(!report.contains(secret), "{report}");
    }
    // A peer that has run may have saved the address of a peer in another cluster.
    let neighbour = Machine::new();
    neighbour.run(&["init", "--embedded"], 0);
    neighbour.run(&["state", "cleanup", "--force"], 0);
    let saved = format!("{}/p2p/{id}\n", on_loopback(running.swarm_port));
    std::fs::write(neighbour.dir.path().join("peerstore"), saved).unwrap();
    let report = neighbour.run(&["doctor"], 0);
    assert!(
        report.contains("may belong to another cluster") && !report.contains("Give both"),
        "{report}"
    );
}

#[test]
fn doctor_finds_a_missing_configuration_an_occupied_port_and_a_missing_daemon() {
    let machine = Machine::new();
    assert!(
        machine
            .run(&["doctor"], 1)
            .contains("Fix: Run `ipfs-cluster-service up`")
    );
    let mut init = machine.command(&["init"]);
    printed(
        &init
            .env(
                "CLUSTER_IPFSHTTP_NODEMULTIADDRESS",
                on_loopback(free_port()),
            )
            .output()
            .unwrap(),
        0,
    );
    let _occupied = TcpListener::bind(("127.0.0.1", machine.rest_port)).unwrap();
    let report = machine.run(&["doctor"], 1);
    for expected in [
        "FAIL  ports: ",
        "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS=",
        "FAIL  daemon: ",
        "Start Kubo",
    ] {
        assert!(report.contains(expected), "{report}");
    }
}

#[tokio::test]
async fn new_peers_collect_garbage_and_storage_flag_changes_only_the_saved_limit() {
    let [mut first, mut second] = [(); 2].map(|()| Machine::new());
    let saved = |machine: &Machine| {
        let sections = &machine.json("service.json")["ipfs_connector"];
        (
            sections["embedded"]["storage_max_bytes"].as_u64().unwrap(),
            sections["blockstore"]["auto_gc"].clone(),
        )
    };
    first.up(&["--private", "--storage", "500GB"], &[]).await;
    assert_eq!(saved(&first), (500_000_000_000, json!(true)));
    assert!(
        first
            .read("log")
            .contains("limit is 500 GB (--storage changes it). Garbage is collected automatically")
    );
    second
        .up(&["--join", &first.invite(), "--storage", "50%"], &[])
        .await;
    let disk = rustix::fs::statvfs(second.dir.path()).unwrap();
    assert_eq!(
        saved(&second),
        (disk.f_blocks * disk.f_frsize / 2, json!(true))
    );

    let before = first.read("service.json");
    first
        .up(&["--storage", "20MB"], &[("CLUSTER_PEERNAME", "not saved")])
        .await;
    assert_eq!(
        first.read("service.json"),
        before.replace("500000000000", "20000000")
    );
    assert!(first.read("log").contains("from 500 GB to 20 MB"));
    first.wait_for_doctor(0, "of at most 20 MB").await;
}

#[tokio::test]
async fn up_leaves_automatic_collection_off_on_a_peer_from_init() {
    let mut machine = Machine::new();
    let mut init = machine.command(&["init", "--embedded"]);
    printed(
        &init.env("CLUSTER_EMBEDDED_BOOTSTRAP", "").output().unwrap(),
        0,
    );
    let before = machine.read("service.json");
    assert_eq!(
        machine.json("service.json")["ipfs_connector"]["embedded"]["bootstrap"],
        json!([])
    );
    machine
        .up(&[], &[("CLUSTER_EMBEDDED_STORAGEMAXBYTES", "20000000")])
        .await;
    assert!(
        machine
            .read("log")
            .contains("limit is 20 MB (--storage changes it). Garbage is collected only by")
    );
    assert!(machine.read("service.json") == before && !before.contains("blockstore"));
}

#[test]
fn storage_flag_is_refused_if_it_would_have_no_effect() {
    let machine = Machine::new();
    assert!(
        machine
            .run(&["up", "--private", "--storage", "lots"], 1)
            .contains("--storage \"lots\" is not")
    );
    let with_kubo = machine.run(
        &[
            "up",
            "--kubo",
            &on_loopback(free_port()),
            "--storage",
            "1GB",
        ],
        1,
    );
    assert!(
        with_kubo.contains("--storage needs the embedded node"),
        "{with_kubo}"
    );
    let mut both = machine.command(&["up", "--private", "--storage", "1GB"]);
    let both = printed(
        &both
            .env("CLUSTER_EMBEDDED_STORAGEMAXBYTES", "5")
            .output()
            .unwrap(),
        1,
    );
    assert!(
        both.contains("CLUSTER_EMBEDDED_STORAGEMAXBYTES=5"),
        "{both}"
    );
    assert_eq!(machine.read("service.json"), "");

    machine.run(&["init"], 0);
    assert!(
        machine
            .run(&["up", "--storage", "1GB"], 1)
            .contains("--storage needs the embedded node")
    );
}

#[tokio::test]
async fn index_is_rebuilt_only_for_a_stopped_node() {
    const REBUILD: [&str; 2] = ["blockstore", "rebuild-index"];
    let mut machine = Machine::new();
    assert!(
        machine
            .run(&REBUILD, 1)
            .contains("there is no embedded IPFS node in")
    );
    machine.up(&["--private"], &[]).await;
    let cid = machine.add("survives the rebuild").await;
    machine.wait_for_file(&cid, "survives the rebuild").await;
    assert!(
        machine
            .run(&REBUILD, 1)
            .contains("obtaining execution lock")
    );
    machine.kill();
    assert!(machine.run(&REBUILD, 0).contains("Rebuilt the index: "));
    machine.up(&[], &[]).await;
    machine.wait_for_file(&cid, "survives the rebuild").await;
    machine.kill();
    std::fs::remove_file(machine.dir.path().join("service.json")).unwrap();
    assert!(machine.run(&REBUILD, 0).contains("Rebuilt the index: "));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_configuration_does_not_turn_a_raft_peer_into_a_new_cluster() {
    let mut machine = Machine::new();
    machine.up(&["--private", "--consensus", "raft"], &[]).await;
    machine.kill();
    let path = machine.dir.path().join("service.json");
    std::fs::remove_file(&path).unwrap();

    assert!(
        machine
            .run(&["up"], 1)
            .contains("has the state of a cluster")
    );
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn log_has_a_short_start_and_one_line_for_each_end_of_an_outage() {
    let [mut first, mut second] = [(); 2].map(|()| Machine::new());
    first.up(&["--private"], &[]).await;
    let start = first.read("log");
    let add = format!("--host http://127.0.0.1:{} add FILE", first.rest_port);
    assert!(
        start.contains(&add) && start.lines().count() <= 15,
        "{start}"
    );

    let name = [("CLUSTER_PEERNAME", "attic")];
    second.up(&["--join", &first.invite()], &name).await;
    second.wait_for_file(&first.add("text").await, "text").await;
    let summary = format!("http://127.0.0.1:{}/health/summary", first.rest_port);
    let is_member = async || {
        let response = client().get(&summary).send().await.unwrap();
        response.text().await.unwrap().contains("attic")
    };
    first.wait_until("the member is known", is_member).await;
    let earlier = first.read("log");

    for path in [
        "pins",
        "health/summary",
        "health/raft",
        "allocations/no-cid",
    ] {
        let url = format!("http://127.0.0.1:{}/{path}", first.rest_port);
        client()
            .get(url)
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
    }
    second.kill();
    let has_logged = async |text| {
        first
            .wait_until(text, async || first.read("log").contains(text))
            .await;
    };
    has_logged("attic is offline").await;
    second.up(&[], &name).await;
    has_logged("attic is online again").await;

    let log = first.read("log");
    assert_eq!(log.lines().count(), earlier.lines().count() + 2, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_port_needs_a_token_and_the_local_one_does_not() {
    let mut machine = Machine::new();
    machine.up(&["--private"], &[]).await;
    let port = free_port();
    let key = "api.remote.listen_multiaddress";
    let report = machine.run(&["config", "set", key, &on_loopback(port)], 0);
    assert!(report.contains("Restart the peer"), "{report}");
    machine.up(&["--private"], &[]).await;

    let url = format!(
        "http://127.0.0.1:{}/tokens?name=a&scope=read",
        machine.rest_port
    );
    let created = client().post(url).send().await.unwrap();
    let created: Value = serde_json::from_str(&created.text().await.unwrap()).unwrap();
    let token = created["token"].as_str().unwrap();

    let request = || {
        client()
            .get(format!("http://127.0.0.1:{port}/id"))
            .header("host", "nas.example")
    };
    assert_eq!(request().send().await.unwrap().status(), 401);
    assert_eq!(
        request().bearer_auth(token).send().await.unwrap().status(),
        200
    );
}

#[test]
fn further_arguments_are_reported_but_an_invitation_is_not_quoted() {
    let machine = Machine::new();
    assert!(machine.run(&["version", "surplus"], 0).contains("surplus"));
    assert!(
        machine
            .run(&["key", "list", "surplus"], 1)
            .contains("surplus")
    );
    assert!(!machine.run(&["up", "surplus"], 1).contains("surplus"));
}
