//! Tests what `doctor` reports about peers that `up` has set up.

use std::net::TcpListener;

use cluster_compat::types::PeerId;
use serde_json::json;
use test_support::{SECRET, free_port};

use super::machine::{Machine, client, on_loopback, printed};

#[tokio::test(flavor = "multi_thread")]
async fn private_peer_is_closed_to_web_pages_until_the_operator_names_them() {
    let mut machine = Machine::new();
    machine.up(&[], &[]).await;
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

    // `init` writes this configuration, and so did `up` in an earlier release.
    let mut config = machine.json("service.json");
    config["ipfs_connector"]
        .as_object_mut()
        .unwrap()
        .remove("network");
    config["api"]["restapi"]["cors_allowed_origins"] = json!(["*"]);
    std::fs::write(machine.dir.path().join("service.json"), config.to_string()).unwrap();
    machine.up(&[], &[]).await;
    assert_eq!(
        allowed_origin(gateway, &content, "http://site.test").await,
        None
    );
    for (agent, status) in [("Mozilla/5.0", 403), ("curl/8", 200)] {
        let headers = [("Host", "rebound.test"), ("User-Agent", agent)];
        assert_eq!(get(gateway, &content, &headers).await.status(), status);
    }
    machine.wait_for_doctor(0, "ok    browsers").await;

    config["api"]["restapi"]["cors_allowed_origins"] = json!(["https://*"]);
    config["ipfs_connector"]["network"] = json!({ "gateway_allowed_origins": ["*"] });
    std::fs::write(machine.dir.path().join("service.json"), config.to_string()).unwrap();
    let report = machine.wait_for_doctor(0, "any web page can read").await;
    for key in [
        "api.restapi.cors_allowed_origins",
        "gateway_allowed_origins",
    ] {
        assert!(report.contains(key), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_another_swarm_key_is_reported_and_so_is_a_lost_key() {
    let mut first = Machine::new();
    let mut second = Machine::new();
    first.up(&[], &[]).await;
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
async fn doctor_tells_a_wrong_secret_from_a_closed_port_and_a_wrong_id() {
    let mut running = Machine::new();
    running.up(&[], &[("CLUSTER_SECRET", SECRET)]).await;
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
