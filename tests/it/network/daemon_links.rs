//! Tests that the health summary notices embedded nodes that cannot reach each other.

use serde_json::{Value, json};
use test_support::{Members, eventually};

use crate::node::cluster::start_with;

async fn summary(members: &Members) -> Value {
    let reply = members.peers[0].rest("GET", "/health/summary").await;
    reply.documents().remove(0)
}

/// Restarts the second and the third member with the given address filters.
async fn set_filters(members: &mut Members, filters: Value) {
    for peer in &mut members.peers[1..] {
        peer.stop().await;
        peer.reconfigure(|config| {
            config["ipfs_connector"]["network"] = json!({ "address_filters": filters });
        });
        peer.start().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn address_filters_between_members_degrade_the_cluster_until_they_are_removed() {
    let mut members = start_with(|_, _| ()).await;

    set_filters(&mut members, json!(["server"])).await;
    eventually("the summary names the filters", async || {
        let summary = summary(&members).await;
        summary["state"] == "degraded" && summary.to_string().contains("address filters forbid")
    })
    .await
    .unwrap();

    set_filters(&mut members, json!([])).await;
    eventually("the cluster is healthy", async || {
        summary(&members).await["state"] == "healthy"
    })
    .await
    .unwrap();
}
