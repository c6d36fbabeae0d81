//! Tests cluster-wide responses of several Rust peers, also when a member stops responding.

use cluster_compat::testing::kubo::Rule;
use rustix::process::{Pid, Signal};
use serde_json::Value;
use test_support::{Members, Peer, SECRET, cid, eventually, send, tolerate_stalls, with_file};

/// Starts two members; the second bootstraps to the first.
async fn two(args: &[&str], change: impl Fn(usize, &mut Value)) -> Members {
    let make = |n, daemon: &_| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            change(n, config);
        })
    };
    let mut two = Members::init(2, make).await;
    two.peers[0].start().await;
    let addr = two.peers[0].addr();
    two.peers[1]
        .start_with(&[&["--bootstrap", &addr], args].concat())
        .await;
    two.wait_until_connected().await;
    two
}

/// Sends a request to both members, asserts that the responses match apart from times and row
/// order, and returns one.
async fn request_from_both(members: &Members, method: &str, target: &str) -> Vec<Value> {
    let mut responses = Vec::new();
    for peer in &members.peers {
        let mut documents = peer.rest(method, target).await.documents();
        for document in &mut documents {
            clear_timestamps(document);
        }
        documents.sort_by_key(Value::to_string);
        responses.push(documents);
    }
    assert_eq!(responses[0], responses[1], "{method} {target}");
    responses.remove(0)
}

fn clear_timestamps(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                if ["timestamp", "created", "cluster_id"].contains(&key.as_str()) {
                    *value = Value::Null;
                }
                clear_timestamps(value);
            }
        }
        Value::Array(list) => list.iter_mut().for_each(clear_timestamps),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_gives_the_same_cluster_wide_response() {
    let two = two(&[], |_, _| {}).await;
    let peers = request_from_both(&two, "GET", "/peers").await;
    assert_eq!(peers.len(), 2);
    let unknown = request_from_both(&two, "GET", &format!("/pins/{}", cid(1))).await;
    for id in &two.ids {
        assert_eq!(unknown[0]["peer_map"][id]["status"], "unpinned");
    }
    let graph = request_from_both(&two, "GET", "/health/graph")
        .await
        .remove(0);
    for (id, other) in [(&two.ids[0], &two.ids[1]), (&two.ids[1], &two.ids[0])] {
        assert_eq!(graph["cluster_links"][id], serde_json::json!([other]));
        assert_eq!(graph["cluster_trust_links"][id], true);
        assert!(graph["cluster_to_ipfs"][id].is_string());
    }
    let collected = request_from_both(&two, "POST", "/ipfs/gc").await.remove(0);
    assert_eq!(collected["peer_map"].as_object().unwrap().len(), 2);
    let reply = two.peers[0].rest("POST", "/peers").await;
    assert_eq!(reply.status, 400);

    // Blocks are sent to every member's daemon, whichever member receives the upload.
    for peer in &two.peers {
        let request = peer.client("rest").post("http://peer/add?raw-leaves=true");
        let response = with_file(request, b"hello").send().await.unwrap();
        assert_eq!(response.status(), 200);
        let _ = response.bytes().await.unwrap();
    }
    assert_eq!(two.daemons[0].blocks(), two.daemons[1].blocks());
    for daemon in &two.daemons {
        assert_eq!(daemon.saw("/block/put").len(), 2);
        assert!(!daemon.blocks().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_or_killed_member_affects_only_its_own_row() {
    let mut two = two(&[], |_, _| {}).await;
    let pin = format!(
        "/pins/{}?name=n&replication=1&user-allocations={}",
        cid(1),
        two.ids[1]
    );
    // Retry the pin, because a peer cannot be allocated pins until its first metrics have arrived.
    eventually("the pin is allocated to the other member", async || {
        two.peers[0]
            .rest("POST", &pin)
            .await
            .text()
            .contains(&format!(r#""allocations":["{}"]"#, two.ids[1]))
    })
    .await
    .unwrap();
    let frozen = Pid::from_raw(i32::try_from(two.peers[1].pid()).unwrap()).unwrap();
    rustix::process::kill_process(frozen, Signal::STOP).unwrap();
    let get = |target: String| {
        let client = two.peers[0].client("rest");
        async move { send(&client, "GET", &target).await.unwrap().documents() }
    };
    let (peers, status) = tokio::join!(get("/peers".into()), get(format!("/pins/{}", cid(1))));
    rustix::process::kill_process(frozen, Signal::CONT).unwrap();
    let row = peers.iter().find(|row| row["id"] == two.ids[1].as_str());
    let is_timeout = |error: &Value| {
        let error = error.as_str().unwrap();
        error == "context deadline exceeded" || error.starts_with("failed to open stream: ")
    };
    assert!(row.is_none_or(|row| is_timeout(&row["error"])), "{peers:?}");
    let rows = &status[0]["peer_map"];
    assert_eq!(rows[&two.ids[0]]["status"], "remote");
    assert_eq!(rows[&two.ids[1]]["status"], "cluster_error");
    assert!(is_timeout(&rows[&two.ids[1]]["error"]), "{rows}");

    two.peers[1].kill();
    let reports_dial_error = async || {
        let status = two.peers[0]
            .rest("GET", &format!("/pins/{}", cid(1)))
            .await
            .documents()
            .remove(0);
        let error = status["peer_map"][&two.ids[1]]["error"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        error.starts_with("failed to dial: failed to dial ")
            && error.ends_with("connect: connection refused")
    };
    eventually(
        "the killed member is an error with a reason",
        reports_dial_error,
    )
    .await
    .unwrap();
    let unlisted = async || two.peers[0].rest("GET", "/peers").await.documents().len() == 1;
    eventually("the killed member is no longer a member", unlisted)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_trusts_no_peer_is_omitted_from_statuses() {
    let two = two(&["--no-trust"], |n, config| {
        config["consensus"]["crdt"]["trusted_peers"] = if n == 0 {
            serde_json::json!(["*"])
        } else {
            serde_json::json!([])
        };
    })
    .await;
    let pin = format!("/pins/{}", cid(1));
    assert_eq!(two.peers[0].rest("POST", &pin).await.status, 200);
    let status = two.peers[0].rest("GET", &pin).await.documents().remove(0);
    let rows: Vec<&String> = status["peer_map"].as_object().unwrap().keys().collect();
    assert_eq!(rows, [&two.ids[0]]);
    let list = two.peers[0].rest("GET", "/pins").await.documents();
    assert_eq!(list[0]["peer_map"].as_object().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn join_stops_at_the_first_working_peer_and_remembers_the_others() {
    let mut members = Members::init(4, |_, daemon| {
        Peer::init_member(daemon, SECRET, tolerate_stalls)
    })
    .await;
    for peer in &mut members.peers[..2] {
        peer.start().await;
    }
    let addrs: Vec<String> = members.peers[..3].iter().map(Peer::addr).collect();
    let joiner = &mut members.peers[3];
    joiner.start_with(&["--bootstrap", &addrs.join(",")]).await;
    let knows_both = async || {
        let peers = joiner.rest("GET", "/peers").await.text();
        !joiner.logged("'s cluster").is_empty()
            && members.ids[..2].iter().all(|id| peers.contains(id))
    };
    eventually(
        "the peer has joined, and is connected to both running peers",
        knows_both,
    )
    .await
    .unwrap();
    joiner.stop().await;
    assert_eq!(joiner.logged("'s cluster").len(), 1, "{}", joiner.log());
    assert!(
        joiner
            .logged(&format!("bootstrap to {} failed", addrs[2]))
            .is_empty(),
        "{}",
        joiner.log()
    );
    let saved = std::fs::read_to_string(joiner.path("peerstore")).unwrap();
    assert!(addrs.iter().all(|addr| saved.contains(addr)), "{saved}");
}

/// Plans a rebalance through the first of two members, with two pins on the second, and returns the
/// plan and the first one's `files/stat` requests.
async fn plan_rebalance(members: &Members) -> (String, Vec<String>) {
    members.wait_for_metrics(1, &[0, 1]).await;
    for n in 0..2 {
        let target = format!(
            "/pins/{}?replication=1&user-allocations={}",
            cid(n),
            members.ids[1]
        );
        assert_eq!(members.peers[1].rest("POST", &target).await.status, 200);
    }
    members.wait_for_metrics(0, &[0, 1]).await;
    eventually("the first member has the pinset", async || {
        members.pins(0).await.len() == 2
    })
    .await
    .unwrap();
    for (daemon, used) in members.daemons.iter().zip([0, 2000]) {
        daemon.set_repo(used, 1_000_000);
        daemon.set_rules(vec![Rule::reply(
            "files/stat.*/ipfs/",
            "200 OK",
            r#"{"CumulativeSize":1000}"#,
        )]);
    }
    let planned = members.peers[0]
        .rest("POST", "/peers/rebalance?dry-run=true")
        .await;
    assert!(planned.status < 300, "{}", planned.text());
    (
        planned.text(),
        members.daemons[0].saw("files/stat?arg=/ipfs/"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn size_of_a_pin_is_asked_of_its_holder() {
    let members = two(&[], |_, _| {}).await;
    let (plan, requests) = plan_rebalance(&members).await;
    assert!(
        plan.contains(r#""bytes":1000"#) && requests.is_empty(),
        "{plan} {requests:?}"
    );
    let asked = members.daemons[1].saw("files/stat?arg=/ipfs/");
    assert!(
        asked.len() == 2 && asked.iter().all(|line| line.contains("offline=true")),
        "{asked:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn root_block_is_fetched_if_its_holder_refuses_to_report_the_size() {
    let trust_nobody = |n, config: &mut Value| {
        if n == 1 {
            config["consensus"]["crdt"]["trusted_peers"] = Value::Array(Vec::new());
        }
    };
    let members = two(&["--no-trust"], trust_nobody).await;
    assert_eq!(plan_rebalance(&members).await.1.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn why_lists_an_offline_member_for_a_pin_on_every_peer() {
    let mut members = two(&[], |_, config| {
        config["cluster"]["monitor_ping_interval"] = "1s".into();
    })
    .await;
    members.wait_for_metrics(0, &[0, 1]).await;
    let pin = format!("/pins/{}?replication=-1", cid(0));
    let why = format!("/pins/{}/why", cid(0));
    assert_eq!(members.peers[0].rest("POST", &pin).await.status, 200);
    members.peers[1].kill();
    let peer = &members.peers[0];
    let id = &members.ids[1];
    let is_listed = async || {
        let documents = peer.rest("GET", &why).await.documents();
        let rows = documents[0]["peers"].as_array().unwrap();
        let is_offline = peer.rest("GET", "/peers/missing").await.text().contains(id);
        is_offline
            && rows
                .iter()
                .any(|row| row["peer"] == id.as_str() && row["member"] == false)
    };
    eventually("why lists the offline member", is_listed)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_an_offline_member_warns_about_its_last_replicas() {
    let mut members = two(&[], |_, config| {
        config["cluster"]["monitor_ping_interval"] = "1s".into();
    })
    .await;
    for (n, replicas) in [1, 1, 2].into_iter().enumerate() {
        let target = format!(
            "/pins/{}?replication={replicas}&user-allocations={}",
            cid(n),
            members.ids[1]
        );
        members.wait_for_metrics(0, &[0, 1]).await;
        assert_eq!(members.peers[0].rest("POST", &target).await.status, 200);
    }
    members.peers[1].kill();
    let peer = &members.peers[0];
    let id = &members.ids[1];
    let is_offline = async || peer.rest("GET", "/peers/missing").await.text().contains(id);
    eventually("the member is offline", is_offline)
        .await
        .unwrap();
    for (query, n_pins) in [("", 3), ("?allow-shortfall=true", 2)] {
        let rows = peer
            .rest("GET", &format!("/peers/{id}/safe-to-stop{query}"))
            .await;
        assert_eq!(rows.documents().len(), n_pins, "{}", rows.text());
    }
    let refused = peer
        .rest(
            "GET",
            &format!("/peers/{id}/safe-to-stop?allow-shortfall=yes"),
        )
        .await;
    assert!(
        refused.status == 400 && refused.text().contains("yes"),
        "{}",
        refused.text()
    );

    let host = format!("/unix{}", peer.path("rest").display());
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let output = ctl
        .args(["--host", &host, "peers", "rm", id])
        .output()
        .await
        .unwrap();
    assert!(
        output.status.success() && output.stdout.is_empty(),
        "{output:?}"
    );
    let warning = "may have the last replica of 2 pins, for example baf";
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(warning),
        "{output:?}"
    );
    eventually("the peer logs the warning", async || {
        peer.logged(warning).len() == 1
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_another_cluster_name_is_named_and_shares_no_pins() {
    let make = |n: usize, daemon: &_| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            config["consensus"]["crdt"]["cluster_name"] = ["production", "test"][n].into();
        })
    };
    let mut two = Members::init(2, make).await;
    let [production, test] = &mut two.peers[..] else {
        unreachable!()
    };
    production.start().await;
    let pinned = production.rest("POST", &format!("/pins/{}", cid(1))).await;
    assert_eq!(pinned.status, 200, "{}", pinned.text());
    test.start_with(&["--bootstrap", &production.addr()]).await;

    // Only the peer that was told to join has a fault.
    for (peer, state, n_pins) in [(&*production, "healthy", 1), (&*test, "degraded", 0)] {
        let names_mismatch = async || {
            let reply = peer.rest("GET", "/health/summary").await;
            reply.text().contains("has another cluster_name")
                && reply.documents()[0]["state"] == state
        };
        eventually("the health names the mismatch", names_mismatch)
            .await
            .unwrap();

        let doctor = peer.service(&["doctor"]);
        let printed = String::from_utf8_lossy(&doctor.stdout);
        assert!(printed.contains("has another cluster_name"), "{printed}");
        assert_eq!(peer.rest("GET", "/peers").await.documents().len(), 1);
        assert_eq!(peer.pins().await.len(), n_pins);
    }
}
