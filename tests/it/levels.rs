//! Tests a cluster that uses another cluster's IPFS proxy as its daemon: requests propagate to the inner cluster, and
//! failures to the outer one. If `IPFS_CLUSTER_GO` is set, Go peers are tested in both positions.

use std::ffi::OsString;

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually, free_port, with_file};

use crate::lab::original;

/// An outer peer whose IPFS daemon is the proxy of an inner peer.
struct Levels {
    daemon: FakeKubo,
    below: Peer,
    above: Peer,
}

impl Levels {
    /// Starts both peers with the given binaries; `None` selects the Rust peer.
    async fn start(above: Option<OsString>, below: Option<OsString>) -> Self {
        let daemon = FakeKubo::start().await.unwrap();
        let proxy = format!("/ip4/127.0.0.1/tcp/{}", free_port());
        let init = |program: Option<OsString>, change: &dyn Fn(&mut Value)| match program {
            Some(program) => Peer::init_program(program, &daemon, change),
            None => Peer::init(&daemon, change),
        };
        let mut below = init(below, &|config| {
            config["api"]["ipfsproxy"]["listen_multiaddress"] = json!(proxy);
        });
        below.start().await;
        let mut above = init(above, &|config| {
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(proxy);
            config["api"]["ipfsproxy"]["node_multiaddress"] = json!(proxy);
        });
        above.start().await;
        Self { daemon, below, above }
    }

    /// Returns the status of a pin on the outer peer.
    async fn status(&self, cid: &str) -> String {
        let info = self.above.rest("GET", &format!("/pins/{cid}")).await.documents().remove(0);
        let rows = info["peer_map"].as_object().unwrap();
        rows.values().next().map(|row| row["status"].as_str().unwrap().to_owned()).unwrap_or_default()
    }

    async fn reaches(&self, cid: &str, status: &str) {
        let seen = eventually(status, async || self.status(cid).await == status).await;
        seen.unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", self.above.log(), self.below.log()));
    }

    /// Checks add, pin, garbage collection and unpin, which must work for every combination of implementations.
    async fn works(&self) {
        let client = self.above.client("rest");
        let request = with_file(client.post("http://peer/add?stream-channels=false"), b"hello\n");
        let added = request.send().await.unwrap().text().await.unwrap();
        let added: Value = serde_json::from_str(&added).unwrap_or_else(|cause| panic!("{cause}: {added}"));
        let added = added[0]["cid"].as_str().unwrap().to_owned();
        let pinned = cid(1).to_string();
        assert_eq!(self.above.rest("POST", &format!("/pins/{pinned}?name=n")).await.status, 200);
        for cid in [&added, &pinned] {
            self.reaches(cid, "pinned").await;
            assert!(self.below.pins().await.contains_key(cid), "{cid}");
            let is_pinned =
                eventually("the daemon holds it", async || self.daemon.pins().contains_key(cid)).await;
            is_pinned.unwrap_or_else(|missing| panic!("{missing}: {cid}\n{}", self.below.log()));
        }
        let collected = self.above.rest("POST", "/ipfs/gc").await;
        assert_eq!(collected.status, 200, "{}", collected.text());
        assert!(!self.daemon.saw("repo/gc").is_empty());

        assert_eq!(self.above.rest("DELETE", &format!("/pins/{pinned}")).await.status, 200);
        let gone = async || {
            !self.below.pins().await.contains_key(&pinned) && !self.daemon.pins().contains_key(&pinned)
        };
        eventually("it is unpinned on both levels", gone).await.unwrap();
        self.reaches(&pinned, "unpinned").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_clusters_shows_what_fails_below_and_recovers_it() {
    let levels = Levels::start(None, None).await;
    levels.works().await;
    let cid = cid(2).to_string();
    let refused = r#"{"Message":"no room","Code":0,"Type":"error"}"#;
    levels.daemon.set_rules(vec![Rule::reply("pin/add", "500 Internal Server Error", refused)]);
    assert_eq!(levels.above.rest("POST", &format!("/pins/{cid}")).await.status, 200);
    levels.reaches(&cid, "pin_error").await;
    let shown = levels.above.rest("GET", &format!("/pins/{cid}")).await.text();
    assert!(shown.contains("no room"), "{shown}");
    levels.daemon.set_rules(Vec::new());
    eventually("it is recovered from above", async || {
        levels.above.rest("POST", &format!("/pins/{cid}/recover")).await;
        levels.daemon.pins().contains_key(&cid)
    })
    .await
    .unwrap();
    levels.reaches(&cid, "pinned").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn originals_stand_above_and_below() {
    let Some(go) = original() else { return };
    Levels::start(Some(go.clone()), None).await.works().await;
    Levels::start(None, Some(go)).await.works().await;
}
