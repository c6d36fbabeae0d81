//! Tests a cluster that uses another cluster's IPFS proxy as its daemon: requests propagate to the
//! inner cluster, and failures to the outer one. If `IPFS_CLUSTER_GO` is set, Go peers are tested
//! in both positions.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually, free_port, with_file};

use crate::go::cluster::go_service;
use crate::proxy::cluster::{add, command, pin_of, start, use_embedded_node};

/// An outer peer whose IPFS daemon is the proxy of an inner peer.
struct NestedClusters {
    daemon: FakeKubo,
    inner: Peer,
    outer: Peer,
}

impl NestedClusters {
    /// Starts both peers with the given binaries; `None` selects the Rust peer.
    async fn start(outer: Option<OsString>, inner: Option<OsString>) -> Self {
        let daemon = FakeKubo::start_distinct().await.unwrap();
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
        Self {
            daemon,
            inner,
            outer,
        }
    }

    /// Returns the status of a pin on the outer peer.
    async fn status(&self, cid: &str) -> String {
        let info = self
            .outer
            .rest("GET", &format!("/pins/{cid}"))
            .await
            .documents()
            .remove(0);
        let rows = info["peer_map"].as_object().unwrap();
        rows.values()
            .next()
            .map(|row| row["status"].as_str().unwrap().to_owned())
            .unwrap_or_default()
    }

    async fn wait_for_status(&self, cid: &str, status: &str) {
        let seen = eventually(status, async || self.status(cid).await == status).await;
        seen.unwrap_or_else(|missing| {
            panic!("{missing}\n{}\n{}", self.outer.log(), self.inner.log())
        });
    }

    /// Checks add, pin, garbage collection and unpin, which must work for every combination of
    /// implementations.
    async fn check_basic_operations(&self) {
        let client = self.outer.client("rest");
        let request = with_file(
            client.post("http://peer/add?stream-channels=false"),
            b"hello\n",
        );
        let added = request.send().await.unwrap().text().await.unwrap();
        let added: Value =
            serde_json::from_str(&added).unwrap_or_else(|cause| panic!("{cause}: {added}"));
        let added = added[0]["cid"].as_str().unwrap().to_owned();
        let pinned = cid(1).to_string();
        assert_eq!(
            self.outer
                .rest("POST", &format!("/pins/{pinned}?name=n"))
                .await
                .status,
            200
        );
        for cid in [&added, &pinned] {
            self.wait_for_status(cid, "pinned").await;
            assert!(self.inner.pins().await.contains_key(cid), "{cid}");
            let is_pinned = eventually("the daemon has the pin", async || {
                self.daemon.pins().contains_key(cid)
            })
            .await;
            is_pinned.unwrap_or_else(|missing| panic!("{missing}: {cid}\n{}", self.inner.log()));
        }
        let collected = self.outer.rest("POST", "/ipfs/gc").await;
        assert_eq!(collected.status, 200, "{}", collected.text());
        assert!(!self.daemon.saw("repo/gc").is_empty());

        assert_eq!(
            self.outer
                .rest("DELETE", &format!("/pins/{pinned}"))
                .await
                .status,
            200
        );
        let is_unpinned = async || {
            !self.inner.pins().await.contains_key(&pinned)
                && !self.daemon.pins().contains_key(&pinned)
        };
        eventually(
            "the inner peer and its daemon have unpinned the CID",
            is_unpinned,
        )
        .await
        .unwrap();
        self.wait_for_status(&pinned, "unpinned").await;

        // The inner cluster no longer has this pin when the outer one removes it.
        assert_eq!(
            self.inner
                .rest("DELETE", &format!("/pins/{added}"))
                .await
                .status,
            200
        );
        assert_eq!(
            self.outer
                .rest("DELETE", &format!("/pins/{added}"))
                .await
                .status,
            200
        );
        let is_idle = async || {
            self.outer
                .rest("GET", &format!("/pins/{added}?local=true"))
                .await
                .text()
                .contains("\"unpinned\"")
        };
        eventually("the unpin succeeds", is_idle)
            .await
            .unwrap_or_else(|e| panic!("{e}\n{}", self.outer.log()));
        let has_no_pins = async || self.daemon.pins().is_empty();
        eventually("the daemon has no pins left", has_no_pins)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outer_cluster_reports_and_recovers_failures_of_the_inner_one() {
    let nested = NestedClusters::start(None, None).await;
    nested.check_basic_operations().await;
    let cid = cid(2).to_string();
    let refused = r#"{"Message":"no room","Code":0,"Type":"error"}"#;
    nested.daemon.set_rules(vec![Rule::reply(
        "pin/add",
        "500 Internal Server Error",
        refused,
    )]);
    assert_eq!(
        nested
            .outer
            .rest("POST", &format!("/pins/{cid}"))
            .await
            .status,
        200
    );
    // One response must have both the status and its cause, because a retry can start between two
    // requests.
    let shows_cause = async || {
        let shown = nested
            .outer
            .rest("GET", &format!("/pins/{cid}"))
            .await
            .text();
        shown.contains("\"pin_error\"") && shown.contains("no room")
    };
    let seen = eventually("the outer peer reports the daemon's error", shows_cause).await;
    seen.unwrap_or_else(|missing| {
        panic!("{missing}\n{}\n{}", nested.outer.log(), nested.inner.log())
    });
    nested.daemon.set_rules(Vec::new());
    eventually("the outer peer recovers the pin", async || {
        nested
            .outer
            .rest("POST", &format!("/pins/{cid}/recover"))
            .await;
        nested.daemon.pins().contains_key(&cid)
    })
    .await
    .unwrap();
    nested.wait_for_status(&cid, "pinned").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn go_peer_works_as_outer_or_inner_cluster() {
    let Some(go) = go_service() else { return };
    NestedClusters::start(Some(go.clone()), None)
        .await
        .check_basic_operations()
        .await;
    NestedClusters::start(None, Some(go))
        .await
        .check_basic_operations()
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_levels_pass_names_down_and_remove_only_their_own_pins() {
    let unused = FakeKubo::start_distinct().await.unwrap();
    let mut levels: Vec<Peer> = Vec::new();
    for mode in ["", "kubo", ""] {
        let below = levels
            .last()
            .map(|peer| format!("/unix{}", peer.path("proxy").display()));
        let mut peer = Peer::init(&unused, |config| {
            config["api"]["ipfsproxy"]["mode"] = mode.into();
            match &below {
                None => use_embedded_node(config),
                Some(proxy) => {
                    config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(proxy);
                    config["api"]["ipfsproxy"]["node_multiaddress"] = json!(proxy);
                }
            }
        });
        peer.start().await;
        levels.push(peer);
    }
    let [bottom, middle, top] = &levels[..] else {
        unreachable!()
    };
    let wait_for_pins = async |peer: &Peer, pins: &[(&String, &str)]| {
        let wanted = pins
            .iter()
            .map(|(cid, name)| ((*cid).clone(), (*name).to_owned()))
            .collect();
        let seen = eventually("the level has exactly these pins", async || {
            peer.pins().await == wanted
        })
        .await;
        let found = peer.pins().await;
        seen.unwrap_or_else(|e| {
            panic!(
                "{e}: {pins:?}, but {found:?}\n{}\n{}",
                top.log(),
                middle.log()
            )
        });
    };
    let n_node_pins = async || {
        command(
            bottom,
            "node-socket",
            "pin/ls?type=recursive&stream=true",
            None,
        )
        .await
        .documents()
        .len()
    };
    let n_initial = n_node_pins().await;

    // Adding content that is already pinned below needs temporary pins, which must be released on
    // every level.
    let shared = add(bottom, "name=own&meta-k=v", b"shared").await;
    let before = pin_of(bottom, &shared).await;
    assert_eq!(add(top, "name=theirs", b"shared").await, shared);
    // The next upload removes the name from the top level, so it must have been passed down by
    // then.
    wait_for_pins(middle, &[(&shared, "theirs")]).await;
    assert_eq!(add(top, "", b"shared").await, shared);
    let added = add(top, "name=added", b"added").await;
    let put = command(top, "proxy", "block/put?pin=true", Some(b"put"))
        .await
        .documents()
        .remove(0);
    let put = put["Key"].as_str().unwrap().to_owned();
    wait_for_pins(
        middle,
        &[(&shared, "theirs"), (&added, "added"), (&put, "")],
    )
    .await;
    wait_for_pins(bottom, &[(&shared, "own"), (&added, "added"), (&put, "")]).await;

    // A user of the bottom level now needs a pin that the top level made.
    assert_eq!(
        command(bottom, "proxy", &format!("pin/add?arg={added}"), None)
            .await
            .status,
        200
    );
    for cid in [&shared, &added, &put] {
        assert_eq!(
            top.rest("DELETE", &format!("/pins/{cid}")).await.status,
            200
        );
    }
    wait_for_pins(middle, &[]).await;
    wait_for_pins(bottom, &[(&shared, "own"), (&added, "")]).await;
    // The releases of different CIDs reach the bottom level in any order.
    let is_as_before = async || pin_of(bottom, &shared).await == before;
    if let Err(missing) = eventually("the shared pin is as it was", is_as_before).await {
        panic!(
            "{missing}: {}, expected {before}",
            pin_of(bottom, &shared).await
        );
    }
    let has_two_pins = async || n_node_pins().await == n_initial + 2;
    eventually(
        "the node has only the bottom level's own pins",
        has_two_pins,
    )
    .await
    .unwrap();
}

/// Sends a command to a peer's proxy with the headers of an upper cluster's peer.
async fn from_above(peer: &Peer, command: &str) {
    let request = peer
        .client("proxy")
        .post(format!("http://peer/api/v0/{command}"));
    let response = request
        .header("user-agent", "Go-http-client/1.1")
        .header("content-type", "")
        .send()
        .await
        .unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(status, 200, "{command}: {text}\n{}", peer.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_pins_from_above_through_different_peers_keep_both_owners() {
    let members = start("", true).await;
    let [first, second, _] = &members.peers[..] else {
        unreachable!()
    };
    let mut expected = BTreeMap::new();
    for n in 0..12 {
        let cid = cid(n).to_string();
        let kept = if n % 2 == 0 { first } else { second };
        let add = format!("pin/add?arg={cid}");
        let remove = format!("pin/rm?arg={cid}");
        tokio::join!(from_above(first, &add), from_above(second, &add));
        tokio::join!(
            from_above(kept, &add),
            from_above(if n % 2 == 0 { second } else { first }, &remove)
        );
        expected.insert(cid, json!([format!("pinned-for:cluster/{}", kept.id())]));
    }
    for peer in &members.peers {
        let owners = async || {
            let pins = peer.rest("GET", "/allocations").await.documents();
            let owners = pins.iter().map(|pin| {
                let entries = pin["metadata"].as_object().into_iter().flatten();
                let keys: Vec<&String> = entries.map(|(key, _)| key).collect();
                (pin["cid"].as_str().unwrap().to_owned(), json!(keys))
            });
            owners.collect::<BTreeMap<String, Value>>()
        };
        let seen = eventually("each pin has the owner that kept it", async || {
            owners().await == expected
        })
        .await;
        if let Err(missing) = seen {
            let actual = owners().await;
            let cids: BTreeSet<&String> = expected.keys().chain(actual.keys()).collect();
            let differences: Vec<String> = cids
                .into_iter()
                .filter(|cid| actual.get(*cid) != expected.get(*cid))
                .map(|cid| {
                    format!(
                        "{cid} has {}, expected {}",
                        json!(actual.get(cid)),
                        json!(expected.get(cid))
                    )
                })
                .collect();
            panic!(
                "{missing}, on {}:\n{}\n{}",
                peer.id(),
                differences.join("\n"),
                members.logs()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn content_of_an_upper_cluster_survives_the_unpins_of_a_lower_user_and_of_other_upper_clusters()
 {
    let nested = NestedClusters::start(None, None).await;
    let inner = &nested.inner;
    let cid = cid(1).to_string();
    let mut second = Peer::init(&nested.daemon, |config| {
        let of_inner: Value =
            serde_json::from_slice(&std::fs::read(inner.path("service.json")).unwrap()).unwrap();
        let proxy = &of_inner["api"]["ipfsproxy"]["listen_multiaddress"];
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = proxy.clone();
    });
    second.start().await;
    let wait_for_claims = async |n_claims: usize| {
        let has_claims = async || {
            let claims = inner
                .rest("GET", &format!("/pins/{cid}/claims"))
                .await
                .documents()
                .remove(0);
            claims.as_array().map_or(0, Vec::len) == n_claims
        };
        eventually("the pin has that many claims", has_claims)
            .await
            .unwrap_or_else(|e| panic!("{e}: {n_claims}"));
    };
    for peer in [inner, &nested.outer, &second] {
        assert_eq!(peer.rest("POST", &format!("/pins/{cid}")).await.status, 200);
    }
    wait_for_claims(3).await;
    let of_inner: Value =
        serde_json::from_slice(&std::fs::read(inner.path("service.json")).unwrap()).unwrap();
    let port = of_inner["api"]["ipfsproxy"]["listen_multiaddress"]
        .as_str()
        .unwrap()
        .rsplit('/')
        .next()
        .unwrap();
    let unpin = reqwest::Client::builder()
        .no_proxy()
        .build()
        .unwrap()
        .post(format!("http://127.0.0.1:{port}/api/v0/pin/rm?arg={cid}"));
    assert_eq!(unpin.send().await.unwrap().status(), 200);
    assert_eq!(
        second.rest("DELETE", &format!("/pins/{cid}")).await.status,
        200
    );
    wait_for_claims(1).await;
    assert!(
        pin_of(inner, &cid).await["metadata"][format!("pinned-for:cluster/{}", nested.outer.id())]
            .is_string()
    );
    assert_eq!(
        nested
            .outer
            .rest("DELETE", &format!("/pins/{cid}"))
            .await
            .status,
        200
    );
    wait_for_claims(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn go_peer_that_finds_a_pin_below_gets_a_claim_on_it() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    let cid = cid(1).to_string();
    peer.start().await;
    assert_eq!(
        command(&peer, "proxy", &format!("pin/add?arg={cid}"), None)
            .await
            .status,
        200
    );
    from_above(
        &peer,
        &format!("pin/ls?stream=true&arg={cid}&type=recursive"),
    )
    .await;
    assert_eq!(
        command(&peer, "proxy", &format!("pin/rm?arg={cid}"), None)
            .await
            .status,
        200
    );
    assert!(peer.pins().await.contains_key(&cid));
    from_above(&peer, &format!("pin/rm?arg={cid}")).await;
    assert!(peer.pins().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn old_pins_are_freed_from_above_once_they_are_handed_over() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let [old, named, local] = [1, 2, 3].map(|n| cid(n).to_string());
    for target in [&old, &format!("{named}?name=mine"), &local] {
        let pinned = peer.rest("POST", &format!("/pins/{target}")).await;
        assert_eq!(pinned.status, 200);
    }
    for cid in [&old, &named] {
        from_above(&peer, &format!("pin/add?arg={cid}")).await;
    }

    let hand_over = |flags: &[&str]| {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
            .arg(format!("--host=/unix{}", peer.path("rest").display()))
            .args(["pin", "hand-over"])
            .args(flags)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let expected = format!("{old} | cluster/{}\n", peer.id());
    assert_eq!(hand_over(&["--dry-run"]), expected);
    assert_eq!(hand_over(&[]), expected);
    assert_eq!(hand_over(&[]), "");
    assert_eq!(peer.pins().await.len(), 3);

    for cid in [&old, &named] {
        from_above(&peer, &format!("pin/rm?arg={cid}")).await;
    }
    let left = BTreeSet::from_iter(peer.pins().await.into_keys());
    assert_eq!(left, BTreeSet::from([named, local]));
}

#[tokio::test(flavor = "multi_thread")]
async fn swapped_upper_peer_ends_the_claim_that_it_made_as_a_go_peer() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    from_above(&peer, &format!("pin/add?arg={}", cid(1))).await;
    assert!(peer.stop().await.success());
    peer.start().await;

    let upper = cluster_types::PeerId::random();
    let unpin = format!("http://peer/api/v0/pin/rm?arg={}", cid(1));
    let request = peer.client("proxy").post(unpin);
    let response = request.header("x-from-cluster", upper.to_string()).send();

    assert_eq!(response.await.unwrap().status(), 200);
    assert!(peer.pins().await.is_empty());
}
