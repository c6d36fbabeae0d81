//! Tests the placement commands that the simulation cannot reach: their routes, ctl, and Raft.

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::{Value, json};
use test_support::{Members, cid, eventually};

use crate::programs::ctl::ctl;
use crate::raft::basics::start_three;
use crate::replicas::handover::{holds, on, refuse_pins};
use crate::replicas::moves::{pin, post};
use crate::replicas::repair::start_connected;

/// Pins CID `n` on the given members through the first peer, and waits until their daemons have it.
async fn store(members: &Members, n: usize, which: &[usize]) {
    pin(&members.peers[0], n, &on(members, which)).await;
    eventually("the daemons have the pin", async || {
        which.iter().all(|at| holds(&members.daemons[*at], n))
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_maintenance_and_moves_have_routes() {
    let members = start_connected(3).await;
    // A daemon that cannot look up blocks may have any of them.
    let not_found = r#"{"Message":"block was not found locally (offline)"}"#;
    let lacks_blocks = Rule::reply("/api/v0/block/stat", "500 Internal Server Error", not_found);
    members.daemons[2].set_rules(vec![lacks_blocks]);
    store(&members, 0, &[1]).await;
    pin(&members.peers[0], 1, "replication-min=2&replication-max=3").await;
    let at_risk = async |peer: &str| -> Vec<Value> {
        let rows = members.peers[0]
            .rest("GET", &format!("/peers/{peer}/safe-to-stop"))
            .await
            .documents();
        rows.iter()
            .map(|row| json!([row["cid"], row["min"], row["remaining"]]))
            .collect()
    };
    eventually("only the single replica is at risk", async || {
        at_risk("n1").await == [json!([cid(0).to_string(), 1, 0])] && at_risk("n2").await.is_empty()
    })
    .await
    .unwrap();
    post(&members.peers[0], "/peers/n1/maintenance").await;
    assert_eq!(at_risk("n2").await, [json!([cid(1).to_string(), 2, 1])]);

    let host = format!("/unix{}", members.peers[0].path("rest").display());
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let output = ctl
        .args(["--host", &host, "peers", "safe-to-stop", "n1"])
        .output()
        .await
        .unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    assert_eq!(
        members.peers[2]
            .rest("DELETE", "/peers/n1/maintenance")
            .await
            .documents()[0]["on"],
        false
    );

    members.daemons[2].set_rules(vec![Rule::new("/api/v0/pin/add", vec![Part::Hang])]);
    post(&members.peers[2], &format!("/pins/{}/move?to=n2", cid(0))).await;
    assert_eq!(
        members.peers[2].rest("GET", "/moves").await.documents()[0][0]["left"],
        1
    );
    assert_eq!(
        members.peers[2]
            .rest("DELETE", &format!("/moves/{}", cid(1)))
            .await
            .status,
        404
    );
    assert_eq!(
        members.peers[2].rest("DELETE", "/moves").await.documents()[0][0]["cancelled"],
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_with_the_only_replica_is_not_removed() {
    let mut members = start_three().await;
    members.peers[0].stop().await;
    members.peers[0].reconfigure(|config| config["cluster"]["disable_repinning"] = false.into());
    members.peers[0].start().await;
    members.wait_for_leader().await;
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    store(&members, 0, &[2]).await;
    refuse_pins(&members.daemons[0]);
    refuse_pins(&members.daemons[1]);
    let target = format!("/peers/{}", members.ids[2]);
    let refused = members.peers[0].rest("DELETE", &target).await;
    assert!(
        refused.text().contains("has the only replica"),
        "{}",
        refused.text()
    );
    for at in [0, 1] {
        members.daemons[at].set_rules(Vec::new());
    }
    eventually("the member is removed once its pin has moved", async || {
        members.peers[0].rest("POST", "/pins/recover").await;
        members.peers[0].rest("DELETE", &target).await.status == 204
    })
    .await
    .unwrap();
    assert!(holds(&members.daemons[0], 0) || holds(&members.daemons[1], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_with_the_only_replica_is_removed_by_force() {
    let members = start_three().await;
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    store(&members, 0, &[2]).await;
    let peer = &members.peers[0];

    let (code, output, _) = ctl(peer, &["peers", "rm", &members.ids[2]]);
    assert!(
        code != Some(0) && output.contains("peers rm --force"),
        "{output}"
    );

    let (code, _, notes) = ctl(peer, &["peers", "rm", "--force", &members.ids[2]]);
    assert!(code == Some(0) && notes.contains("last replica"), "{notes}");
}
