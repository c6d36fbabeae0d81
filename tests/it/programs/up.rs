//! Tests `up` and `invite`. No IPFS node knows a server of the public network.

mod doctor;
#[cfg(target_os = "linux")]
mod local_users;
mod machine;
mod removal;

use std::net::TcpListener;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::PeerId;
use serde_json::{Value, json};
use test_support::{SECRET, free_port};

use self::machine::{Machine, client, on_loopback, printed};

/// Forms a cluster of three with one token, and restarts a member after the inviting peer is gone.
async fn form_and_restart(consensus: &str) {
    let [mut first, mut second, mut third] = [(); 3].map(|()| Machine::new());
    first.up(&["--consensus", consensus], &[]).await;
    let early = first.add("added to a single peer").await;
    let token = first.invite();
    second.up(&["--join", &token], &[]).await;
    let pid = second.child.as_ref().unwrap().id();
    if cfg!(target_os = "linux") {
        let shown = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
        assert!(shown.contains("up") && !shown.contains("join"), "{shown}");
    }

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
async fn contradictions_are_refused_without_writing_or_quoting_the_token() {
    let mut private = Machine::new();
    let public = Machine::new();
    let new = Machine::new();
    private.up(&[], &[]).await;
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
    refused(&private, &["--public"], "the IPFS node is private");
    refused(&new, &["--public", "--private"], "contradict each other");
    refused(&new, &["--join", &token, "--public"], "is private");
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
    refused(&new, &["--join", ""], "--join is empty");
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

#[tokio::test]
async fn new_cluster_is_public_only_on_request_and_then_stays_so() {
    let offline = [("CLUSTER_EMBEDDED_BOOTSTRAP", "")];
    for flag in ["--public", "--private=false"] {
        let mut machine = Machine::new();
        let service_json = machine.dir.path().join("service.json");
        machine.up(&[flag], &offline).await;
        machine.up(&[], &offline).await;
        assert_eq!(machine.read("swarm.key"), "", "{flag}");

        machine.kill();
        std::fs::remove_file(service_json).unwrap();
        machine.up(&[], &offline).await;
        assert!(
            machine
                .read("log")
                .contains("joins the public IPFS network")
        );
    }

    let machine = Machine::new();
    let mut without_secret = machine.command(&["up"]);
    let refusal = without_secret.env("CLUSTER_SECRET", "").output().unwrap();
    assert!(printed(&refusal, 1).contains("or use --public"));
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
    machine.up(&[], &[]).await;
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
    first.up(&[], &[]).await;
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
    machine.up(&[], &[]).await;
    let port = free_port();
    let key = "api.remote.listen_multiaddress";
    let report = machine.run(&["config", "set", key, &on_loopback(port)], 0);
    assert!(report.contains("Restart the peer"), "{report}");
    machine.up(&[], &[]).await;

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
