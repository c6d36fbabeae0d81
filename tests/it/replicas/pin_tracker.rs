//! Tests the pin tracker in peer processes: pending daemon operations, and the statuses reported
//! for them.

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use test_support::{Peer, cid, eventually};

const N_PINS: usize = 40;

#[tokio::test(flavor = "multi_thread")]
async fn unpins_interrupted_by_a_kill_resume_after_restart() {
    // In each iteration, one of these commands runs after the peer is killed and before it
    // restarts. Neither command may discard the peer's pending unpins.
    let commands: [&[&str]; 2] = [&["version"], &["state", "cleanup", "--force"]];
    for command in commands {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut peer = Peer::init(&daemon, |_| {});
        peer.start().await;
        for n in 0..N_PINS {
            assert_eq!(
                peer.rest("POST", &format!("/pins/{}", cid(n))).await.status,
                200
            );
        }
        eventually("all pins are there", async || daemon.pins().len() == N_PINS)
            .await
            .unwrap();
        daemon.set_rules(vec![Rule::new("POST /api/v0/pin/rm", vec![Part::Hang])]);
        for n in 1..N_PINS {
            assert_eq!(
                peer.rest("DELETE", &format!("/pins/{}", cid(n)))
                    .await
                    .status,
                200
            );
        }
        peer.kill();
        daemon.set_rules(Vec::new());
        let output = peer.service(command);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        assert_eq!(daemon.pins().len(), N_PINS);
        peer.start().await;
        let left = eventually("the one pin is left", async || daemon.pins().len() == 1).await;
        left.unwrap_or_else(|missing| panic!("{missing} after {command:?}\n{}", peer.log()));
        assert!(daemon.pins().contains_key(&cid(0).to_string()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outer_cluster_reports_the_pin_status_of_the_inner_one() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut inner = Peer::init(&daemon, |_| {});
    inner.start().await;
    let mut outer = Peer::init(&daemon, |config| {
        let proxy = format!("/unix{}", inner.path("proxy").display());
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = proxy.into();
    });
    outer.start().await;
    let status = async |filter: &str| {
        let items = outer
            .rest("GET", &format!("/pins?filter={filter}"))
            .await
            .documents();
        let rows = items
            .iter()
            .flat_map(|item| item["peer_map"].as_object().unwrap().values().cloned());
        rows.map(|row| row["status"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    daemon.set_rules(vec![Rule::new("POST /api/v0/pin/add", vec![Part::Hang])]);
    assert_eq!(
        outer
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    daemon.wait_for("pin/add", 1).await;
    let pinning = eventually("the outer peer reports pinning", async || {
        outer
            .rest("GET", &format!("/pins/{}", cid(1)))
            .await
            .text()
            .contains("\"pinning\"")
            && inner
                .rest("GET", &format!("/pins/{}", cid(1)))
                .await
                .text()
                .contains("\"pinning\"")
            && outer
                .rest("GET", "/pins?filter=pinning")
                .await
                .text()
                .contains("\"pinning\"")
    });
    pinning
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", outer.log(), inner.log()));
    assert_eq!(status("pinned").await, Vec::<String>::new());

    daemon.set_rules(vec![Rule::reply(
        "POST /api/v0/pin/add",
        "500 Internal Server Error",
        "{\"Message\":\"no\"}",
    )]);
    outer.rest("DELETE", &format!("/pins/{}", cid(1))).await;
    assert_eq!(
        outer
            .rest("POST", &format!("/pins/{}", cid(2)))
            .await
            .status,
        200
    );
    let failed = eventually("the outer peer reports the error", async || {
        status("pin_error").await == ["pin_error"]
    })
    .await;
    failed.unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", outer.log(), inner.log()));

    daemon.set_rules(Vec::new());
    inner
        .rest("POST", &format!("/pins/{}/recover", cid(2)))
        .await;
    eventually("the outer peer reports pinned", async || {
        status("pinned").await == ["pinned"]
    })
    .await
    .unwrap();
}
