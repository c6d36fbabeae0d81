//! Tests a cluster that uses another cluster's IPFS proxy as its daemon: requests propagate to the inner cluster, and
//! failures to the outer one. If `IPFS_CLUSTER_GO` is set, Go peers are tested in both positions.

use std::ffi::OsString;

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually, free_port, with_file};

use crate::go_cluster::go_service;

/// An outer peer whose IPFS daemon is the proxy of an inner peer.
struct NestedClusters {
    daemon: FakeKubo,
    inner: Peer,
    outer: Peer,
}

impl NestedClusters {
    /// Starts both peers with the given binaries; `None` selects the Rust peer.
    async fn start(outer: Option<OsString>, inner: Option<OsString>) -> Self {
        let daemon = FakeKubo::start().await.unwrap();
        let proxy = format!("/ip4/127.0.0.1/tcp/{}", free_port());
        let init = |program: Option<OsString>, change: &dyn Fn(&mut Value)| match program {
            Some(program) => Peer::init_program(program, &daemon, change),
            None => Peer::init(&daemon, change),
        };
        let mut inner = init(inner, &|config| {
            config["api"]["ipfsproxy"]["listen_multiaddress"] = json!(proxy);
        });
        inner.start().await;
        let mut outer = init(outer, &|config| {
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(proxy);
            config["api"]["ipfsproxy"]["node_multiaddress"] = json!(proxy);
        });
        outer.start().await;
        Self { daemon, inner, outer }
    }

    /// Returns the status of a pin on the outer peer.
    async fn status(&self, cid: &str) -> String {
        let info = self.outer.rest("GET", &format!("/pins/{cid}")).await.documents().remove(0);
        let rows = info["peer_map"].as_object().unwrap();
        rows.values().next().map(|row| row["status"].as_str().unwrap().to_owned()).unwrap_or_default()
    }

    async fn wait_for_status(&self, cid: &str, status: &str) {
        let seen = eventually(status, async || self.status(cid).await == status).await;
        seen.unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", self.outer.log(), self.inner.log()));
    }

    /// Checks add, pin, garbage collection and unpin, which must work for every combination of implementations.
    async fn check_basic_operations(&self) {
        let client = self.outer.client("rest");
        let request = with_file(client.post("http://peer/add?stream-channels=false"), b"hello\n");
        let added = request.send().await.unwrap().text().await.unwrap();
        let added: Value = serde_json::from_str(&added).unwrap_or_else(|cause| panic!("{cause}: {added}"));
        let added = added[0]["cid"].as_str().unwrap().to_owned();
        let pinned = cid(1).to_string();
        assert_eq!(self.outer.rest("POST", &format!("/pins/{pinned}?name=n")).await.status, 200);
        for cid in [&added, &pinned] {
            self.wait_for_status(cid, "pinned").await;
            assert!(self.inner.pins().await.contains_key(cid), "{cid}");
            let is_pinned =
                eventually("the daemon has the pin", async || self.daemon.pins().contains_key(cid)).await;
            is_pinned.unwrap_or_else(|missing| panic!("{missing}: {cid}\n{}", self.inner.log()));
        }
        let collected = self.outer.rest("POST", "/ipfs/gc").await;
        assert_eq!(collected.status, 200, "{}", collected.text());
        assert!(!self.daemon.saw("repo/gc").is_empty());

        assert_eq!(self.outer.rest("DELETE", &format!("/pins/{pinned}")).await.status, 200);
        let is_unpinned = async || {
            !self.inner.pins().await.contains_key(&pinned) && !self.daemon.pins().contains_key(&pinned)
        };
        eventually("the inner peer and its daemon have unpinned the CID", is_unpinned).await.unwrap();
        self.wait_for_status(&pinned, "unpinned").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outer_cluster_reports_and_recovers_failures_of_the_inner_one() {
    let nested = NestedClusters::start(None, None).await;
    nested.check_basic_operations().await;
    let cid = cid(2).to_string();
    let refused = r#"{"Message":"no room","Code":0,"Type":"error"}"#;
    nested.daemon.set_rules(vec![Rule::reply("pin/add", "500 Internal Server Error", refused)]);
    assert_eq!(nested.outer.rest("POST", &format!("/pins/{cid}")).await.status, 200);
    nested.wait_for_status(&cid, "pin_error").await;
    let shown = nested.outer.rest("GET", &format!("/pins/{cid}")).await.text();
    assert!(shown.contains("no room"), "{shown}");
    nested.daemon.set_rules(Vec::new());
    eventually("the outer peer recovers the pin", async || {
        nested.outer.rest("POST", &format!("/pins/{cid}/recover")).await;
        nested.daemon.pins().contains_key(&cid)
    })
    .await
    .unwrap();
    nested.wait_for_status(&cid, "pinned").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn go_peer_works_as_outer_or_inner_cluster() {
    let Some(go) = go_service() else { return };
    NestedClusters::start(Some(go.clone()), None).await.check_basic_operations().await;
    NestedClusters::start(None, Some(go)).await.check_basic_operations().await;
}
