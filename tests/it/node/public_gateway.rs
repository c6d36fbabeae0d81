//! Tests the cluster-only gateway and `/routing/v1`, with real peers. One test needs Kubo
//! (`KUBO_BIN`).

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::config::Embedded;
use cluster_compat::types::Cid;
use node::{Node, NodeArgs, NodeOptions};
use reqwest::{Method, Response};
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Members, eventually, free_port};

use crate::drivers::local_node::{LocalNode, within};
use crate::node::cluster::{add, call_node, content, start_with, statuses};

const RECORD: &str = "application/vnd.ipfs.ipns-record";

/// A client of one gateway.
struct Gateway(String);

impl Gateway {
    async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = client.request(method, format!("http://127.0.0.1:{}{path}", self.0));
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        within(path, request.body(body.to_vec()).send())
            .await
            .unwrap()
    }

    /// Returns the status and the body. It repeats the request while the pins are being indexed.
    async fn get(&self, path: &str) -> (u16, Vec<u8>) {
        let indexed = async {
            loop {
                let response = self.send(Method::GET, path, &[], b"").await;
                if response.status() != 503 {
                    return (
                        response.status().as_u16(),
                        response.bytes().await.unwrap().to_vec(),
                    );
                }
            }
        };
        within(path, indexed).await
    }

    async fn status(&self, path: &str) -> u16 {
        self.get(path).await.0
    }

    /// Returns the records that `/routing/v1/{path}` lists.
    async fn records(&self, path: &str) -> Vec<Value> {
        let (status, body) = self.get(&format!("/routing/v1/{path}")).await;
        assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
        let list: Value = serde_json::from_slice(&body).unwrap();
        list[if path.starts_with("peers") {
            "Peers"
        } else {
            "Providers"
        }]
        .as_array()
        .unwrap()
        .clone()
    }

    async fn providers(&self, cid: &str) -> BTreeSet<String> {
        let records = self.records(&format!("providers/{cid}")).await;
        records
            .iter()
            .map(|record| record["ID"].as_str().unwrap().to_owned())
            .collect()
    }

    async fn record(&self, name: &str) -> Option<Vec<u8>> {
        let response = self
            .send(
                Method::GET,
                &format!("/routing/v1/ipns/{name}"),
                &[("accept", RECORD)],
                b"",
            )
            .await;
        assert_eq!(response.status(), 200);
        let is_record = response.headers()["content-type"] == RECORD;
        let body = response.bytes().await.unwrap();
        is_record.then(|| body.to_vec())
    }

    async fn put(&self, name: &str, record: &[u8]) -> u16 {
        let path = format!("/routing/v1/ipns/{name}");
        self.send(Method::PUT, &path, &[("content-type", RECORD)], record)
            .await
            .status()
            .as_u16()
    }
}

/// Three members, each with a gateway that it announces.
struct Cluster {
    members: Members,
    gateways: Vec<Gateway>,
    /// The peer IDs of the members' nodes.
    nodes: Vec<String>,
}

impl Cluster {
    async fn start(is_cluster_only: bool) -> Self {
        // `start_with` dials a node's first address, so the swarms get the ports that sort first.
        let mut all_ports = [(); 6].map(|()| free_port());
        all_ports.sort_unstable();
        let (swarm_ports, ports) = all_ports.split_at(3);
        let members = start_with(|at, config| {
            let connector = &mut config["ipfs_connector"];
            let gateway = format!("/ip4/127.0.0.1/tcp/{}", ports[at]);
            connector["embedded"]["gateway_listen_multiaddress"] = json!([gateway]);
            let swarm = format!("/ip4/127.0.0.1/tcp/{}", swarm_ports[at]);
            connector["embedded"]["swarm_listen_multiaddress"] = json!([swarm]);
            connector["embedded"]["announce_multiaddress"] =
                json!([swarm, format!("{gateway}/http")]);
            // Each member's router is the next member, which must not cause a loop.
            connector["embedded"]["delegated_routers"] =
                json!([format!("http://127.0.0.1:{}", ports[(at + 1) % 3])]);
            connector["network"] = json!({
                "routing_api": true,
                "cluster_only_gateway": is_cluster_only,
            });
        })
        .await;
        let gateways = ports.iter().map(|port| Gateway(port.to_string())).collect();
        let mut cluster = Self {
            members,
            gateways,
            nodes: Vec::new(),
        };
        for at in 0..3 {
            cluster.nodes.push(
                cluster.call(at, "id").await["ID"]
                    .as_str()
                    .unwrap()
                    .to_owned(),
            );
        }
        for (gateway, node) in cluster
            .gateways
            .iter()
            .flat_map(|gateway| cluster.nodes.iter().map(move |node| (gateway, node)))
        {
            let is_member = async || {
                let records = gateway
                    .records(&format!("peers/{node}?filter-protocols=transport-bitswap"))
                    .await;
                !records.is_empty()
            };
            eventually("the members know each other's nodes", is_member)
                .await
                .unwrap();
        }
        cluster
    }

    /// Calls the RPC of a member's node, and returns the first value of the response.
    async fn call(&self, at: usize, path: &str) -> Value {
        self.call_all(at, path).await.remove(0)
    }

    async fn call_all(&self, at: usize, path: &str) -> Vec<Value> {
        let (status, body) = call_node(&self.members, at, path).await;
        assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
        serde_json::Deserializer::from_slice(&body)
            .into_iter()
            .map(Result::unwrap)
            .collect()
    }

    /// Adds a file that is allocated to the given members, and waits until they hold it and all
    /// members know the pin.
    async fn add(&self, holders: &[usize], bytes: &[u8]) -> String {
        let ids: Vec<_> = holders
            .iter()
            .map(|at| self.members.peers[*at].id())
            .collect();
        let query = format!(
            "replication={}&user-allocations={}",
            ids.len(),
            ids.join(",")
        );
        let cid = add(&self.members.peers[holders[0]], &query, bytes).await;
        let is_pinned = async || {
            let mut statuses = statuses(&self.members, &cid).await;
            statuses.retain(|status| status != "remote");
            statuses == vec!["pinned"; holders.len()]
        };
        eventually("the holders pin it", is_pinned).await.unwrap();
        cid
    }

    async fn links(&self, at: usize, cid: &str) -> Vec<String> {
        let links = self.call_all(at, &format!("refs?arg={cid}")).await;
        links
            .iter()
            .map(|link| link["Ref"].as_str().unwrap().to_owned())
            .collect()
    }

    async fn publish(&self, at: usize, cid: &str) -> String {
        let path = format!("name/publish?arg=/ipfs/{cid}&resolve=false&allow-offline=true");
        self.call(at, &path).await["Name"]
            .as_str()
            .unwrap()
            .to_owned()
    }
}

/// Publishes a name on a node without peers, and returns the name and its record.
async fn signed_record(node: &LocalNode, cid: &str) -> (String, Vec<u8>) {
    let args = [
        ("arg", &*format!("/ipfs/{cid}")),
        ("resolve", "false"),
        ("allow-offline", "true"),
    ];
    let name = node.rpc.call("name/publish", &args).await["Name"]
        .as_str()
        .unwrap()
        .to_owned();
    let record = node
        .get(&format!("/ipns/{name}?format=ipns-record"), &[])
        .await
        .bytes()
        .await
        .unwrap();
    (name, record.to_vec())
}

async fn add_to(rpc: &Rpc, args: &[(&str, &str)], bytes: &[u8]) -> String {
    rpc.send("add", args, vec![bytes.to_vec()]).await.remove(0)["Hash"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn with_codec(cid: &str, codec: u64) -> String {
    Cid::new_v1(codec, *cid.parse::<Cid>().unwrap().hash()).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_only_gateway_serves_the_pinset_and_nothing_else() {
    let cluster = Cluster::start(true).await;
    let stranger = LocalNode::start().await;
    let bytes = content(900_000);
    let gateways = &cluster.gateways;
    cluster
        .call(1, &format!("swarm/connect?arg={}", stranger.addr()))
        .await;
    let cid = cluster.add(&[0], &bytes).await;
    let links = cluster.links(0, &cid).await;

    // No gateway has read the root yet, so only the holder's index knows the inner blocks.
    assert_eq!(
        gateways[1]
            .status(&format!("/ipfs/{}?format=raw", links[1]))
            .await,
        200
    );
    assert_eq!(
        gateways[2]
            .status(&format!(
                "/ipfs/{}?format=raw",
                with_codec(&links[2], ipld::RAW)
            ))
            .await,
        200
    );
    assert_eq!(
        gateways[2].providers(&links[0]).await,
        BTreeSet::from([cluster.nodes[0].clone()])
    );
    assert!(
        gateways[1]
            .get(&format!("/ipfs/{}", with_codec(&cid, ipld::DAG_PB)))
            .await
            == (200, bytes)
    );
    assert_eq!(
        gateways[2].status(&format!("/ipfs/{cid}?format=car")).await,
        200
    );
    assert_eq!(gateways[2].status("/ipfs/bafkqaaa?format=raw").await, 200);

    let foreign = add_to(&stranger.rpc, &[], b"at a stranger").await;
    let cached = add_to(&stranger.rpc, &[], b"cached by a member").await;
    assert_eq!(
        call_node(&cluster.members, 1, &format!("cat?arg={cached}"))
            .await
            .0,
        200
    );
    let name = cluster.publish(1, &cached).await;
    for gateway in gateways {
        for cid in [&*foreign, &*cached, "bafkqaatine"] {
            for format in [
                "",
                "?format=raw",
                "?format=car",
                "?format=tar",
                "/a?format=car",
            ] {
                assert_eq!(
                    gateway.status(&format!("/ipfs/{cid}{format}")).await,
                    404,
                    "{cid}{format}"
                );
            }
            assert!(gateway.providers(cid).await.is_empty());
        }
        assert_eq!(gateway.status(&format!("/ipns/{name}")).await, 404);
        assert_eq!(
            gateway
                .status(&format!("/ipns/{}", stranger.node.peer()))
                .await,
            404
        );
        assert!(
            gateway
                .records(&format!("peers/{}", stranger.node.peer()))
                .await
                .is_empty()
        );
    }

    assert_eq!(
        cluster.members.peers[0]
            .rest("DELETE", &format!("/pins/{cid}"))
            .await
            .status,
        200
    );
    for gateway in gateways {
        let is_gone = async || gateway.status(&format!("/ipfs/{cid}")).await == 404;
        eventually("the unpinned root is not served", is_gone)
            .await
            .unwrap();
        assert_eq!(
            gateway
                .status(&format!("/ipfs/{}?format=raw", links[1]))
                .await,
            404
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_content_is_served_by_every_member() {
    let cluster = Cluster::start(true).await;
    let bytes = content(1_500_000);
    // The response to a sharded add ends with the CID of the cluster DAG, so the file's CID is
    // computed elsewhere.
    add(
        &cluster.members.peers[0],
        "shard=true&shard-size=600000&replication=1",
        &bytes,
    )
    .await;
    let cid = add_to(&LocalNode::start().await.rpc, &[], &bytes).await;
    for gateway in &cluster.gateways {
        let is_served = async || gateway.get(&format!("/ipfs/{cid}")).await == (200, bytes.clone());
        eventually("the sharded file is served", is_served)
            .await
            .unwrap();
        assert!(!gateway.providers(&cid).await.is_empty());
    }
    for link in cluster.links(0, &cid).await {
        assert_eq!(
            cluster.gateways[1]
                .status(&format!("/ipfs/{link}?format=raw"))
                .await,
            200
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn content_and_names_outlive_a_member() {
    let mut cluster = Cluster::start(true).await;
    let bytes = content(600_000);
    let signer = LocalNode::start().await;
    let old = cluster.add(&[0, 1], b"old").await;
    let cid = cluster.add(&[0, 1], &bytes).await;
    let name = cluster.publish(0, &old).await;
    assert_eq!(
        cluster.gateways[2].get(&format!("/ipns/{name}")).await,
        (200, b"old".to_vec())
    );
    let old_record = cluster.gateways[2].record(&name).await.unwrap();
    cluster.publish(0, &cid).await;

    let (guest, foreign_record) = signed_record(&signer, &test_support::cid(1).to_string()).await;
    assert_eq!(cluster.gateways[0].put(&guest, &foreign_record).await, 403);
    assert_eq!(cluster.gateways[1].record(&guest).await, None);
    let (_, guest_record) = signed_record(&signer, &cid).await;
    assert_eq!(cluster.gateways[0].put(&guest, &guest_record).await, 200);

    assert_eq!(
        cluster.gateways[2].providers(&cid).await,
        cluster.nodes[..2].iter().cloned().collect()
    );
    cluster.members.peers[0].kill();
    for gateway in &cluster.gateways[1..] {
        for name in [&name, &guest] {
            assert!(gateway.get(&format!("/ipns/{name}")).await == (200, bytes.clone()));
        }
        assert_eq!(gateway.put(&name, &old_record).await, 400);
        assert_eq!(gateway.put(&guest, &foreign_record).await, 400);
        assert_eq!(gateway.record(&guest).await.as_ref(), Some(&guest_record));
        let is_left_out =
            async || gateway.providers(&cid).await == BTreeSet::from([cluster.nodes[1].clone()]);
        eventually("the offline member is no provider", is_left_out)
            .await
            .unwrap();
    }
    // The record of a member's name is on disk.
    cluster.members.peers[1].kill();
    cluster.members.peers[2].kill();
    cluster.members.peers[2].start().await;
    assert!(
        cluster.gateways[2]
            .record(&name)
            .await
            .is_some_and(|record| record != old_record)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn router_lists_allocations_and_searches_for_other_content() {
    let cluster = Cluster::start(false).await;
    let stranger = LocalNode::start().await;
    let cid = cluster.add(&[0], b"pinned").await;
    let router = &cluster.gateways[1];
    let http = format!("/ip4/127.0.0.1/tcp/{}/http", cluster.gateways[0].0);
    let protocols = ["transport-bitswap", "transport-ipfs-gateway-http"];
    let expected =
        json!({"Schema": "peer", "ID": cluster.nodes[0], "Addrs": [http], "Protocols": protocols});
    for gateway in &cluster.gateways {
        assert_eq!(
            gateway
                .records(&format!("providers/{cid}?filter-addrs=http"))
                .await,
            std::slice::from_ref(&expected)
        );
    }
    let path = format!("/routing/v1/providers/{cid}?filter-addrs=http");
    let response = router
        .send(
            Method::GET,
            &path,
            &[("accept", "application/x-ndjson")],
            b"",
        )
        .await;
    assert_eq!(response.headers()["content-type"], "application/x-ndjson");
    assert_eq!(response.headers()["access-control-allow-origin"], "*");
    assert_eq!(response.text().await.unwrap(), format!("{expected}\n"));

    cluster
        .call(1, &format!("swarm/connect?arg={}", stranger.addr()))
        .await;
    let foreign = add_to(&stranger.rpc, &[], b"foreign").await;
    let id = stranger.node.peer().to_string();
    eventually("the DHT names the stranger", async || {
        router.providers(&foreign).await.contains(&id)
    })
    .await
    .unwrap();
    assert_eq!(router.records(&format!("peers/{id}")).await[0]["ID"], id);
    assert!(
        router
            .providers(&test_support::cid(1).to_string())
            .await
            .is_empty()
    );

    let (name, record) = signed_record(&LocalNode::start().await, &foreign).await;
    assert_eq!(router.record(&name).await, None);
    assert_eq!(
        router.put(&id, &record).await,
        400,
        "the signature is for another name"
    );
    assert_eq!(router.put(&name, &vec![0; 20_000]).await, 400);
    assert_eq!(router.put(&name, &record).await, 200);
    assert_eq!(cluster.gateways[2].record(&name).await, Some(record));

    let name = format!("ipns/{name}");
    for (method, path, accept, status) in [
        (Method::OPTIONS, &*name, "*/*", 204),
        (Method::GET, &name, "application/json", 406),
        (Method::PUT, &name, "*/*", 406),
        (Method::GET, "providers/nonsense", "*/*", 400),
        (Method::GET, "nonsense", "*/*", 400),
        (Method::PUT, "providers", "*/*", 501),
    ] {
        let response = router
            .send(
                method,
                &format!("/routing/v1/{path}"),
                &[("accept", accept)],
                b"",
            )
            .await;
        assert_eq!(response.status(), status, "{path}");
        assert!(
            response.headers()["access-control-allow-methods"]
                .to_str()
                .unwrap()
                .contains("PUT")
        );
    }
    assert_eq!(
        stranger
            .get(&format!("/routing/v1/providers/{foreign}"), &[])
            .await
            .status(),
        404,
        "off by default"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_a_cluster_serves_its_own_pins() {
    let dir = tempfile::tempdir().unwrap();
    let stranger = LocalNode::start().await;
    let denied = b"denied";
    let denied_cid = add_to(&stranger.rpc, &[], denied).await;
    let (denied_name, record) = signed_record(&stranger, &denied_cid).await;
    std::fs::write(
        dir.path().join("list.deny"),
        format!("/ipfs/{denied_cid}\n/ipns/{denied_name}\n"),
    )
    .unwrap();
    let loopback = || vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    let config = Embedded {
        swarm_listen_multiaddress: loopback(),
        api_listen_multiaddress: loopback(),
        gateway_listen_multiaddress: loopback(),
        bootstrap: Vec::new(),
        delegated_routers: Vec::new(),
        mdns: false,
        ..Embedded::default()
    };
    let mut options = NodeOptions::default();
    options.network.cluster_only_gateway = true;
    options.network.routing_api = true;
    options.network.denylists = vec!["list.deny".into()];
    let args = NodeArgs {
        config,
        folder: dir.path().to_owned(),
        keypair: None,
        is_alone: true,
    };
    let node = Node::start(args, options).await.unwrap();
    let gateway = Gateway(
        node.gateways()[0]
            .to_string()
            .rsplit('/')
            .next()
            .unwrap()
            .to_owned(),
    );
    let rpc = Rpc::new(&node.apis()[0]);
    rpc.call("swarm/connect", &[("arg", &stranger.addr())])
        .await;

    let cid = add_to(&rpc, &[("pin", "false")], &content(600_000)).await;
    let link = rpc.call("dag/get", &[("arg", &cid)]).await["Links"][0]["Hash"]["/"]
        .as_str()
        .unwrap()
        .to_owned();
    let root = format!("/ipfs/{cid}?format=raw");
    let leaf = format!("/ipfs/{link}?format=raw");
    assert_eq!(
        (gateway.status(&root).await, gateway.status(&leaf).await),
        (404, 404)
    );
    rpc.call("pin/add", &[("arg", &cid), ("recursive", "false")])
        .await;
    assert_eq!(
        (gateway.status(&root).await, gateway.status(&leaf).await),
        (200, 404)
    );
    let (status, message) = gateway.get(&format!("/ipfs/{cid}")).await;
    let message = String::from_utf8_lossy(&message);
    assert!(
        status == 404 && message.contains("a direct pin covers only its own block"),
        "{message}"
    );
    rpc.call("pin/add", &[("arg", &cid)]).await;
    eventually("the leaf is served", async || {
        gateway.status(&leaf).await == 200
    })
    .await
    .unwrap();
    assert_eq!(
        gateway.providers(&link).await,
        BTreeSet::from([node.peer().to_string()])
    );

    add_to(&rpc, &[], denied).await;
    assert_eq!(gateway.status(&format!("/ipfs/{denied_cid}")).await, 410);
    assert!(gateway.providers(&denied_cid).await.is_empty());
    assert_eq!(gateway.put(&denied_name, &record).await, 410);
    within("the node stops", node.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_content_is_not_requested_from_a_stranger() {
    let cluster = Cluster::start(true).await;
    let stranger = LocalNode::start().await;
    cluster
        .call(1, &format!("swarm/connect?arg={}", stranger.addr()))
        .await;
    // Nobody has the block, so a want that reaches the stranger stays in its list.
    let missing = test_support::cid(1).to_string();
    let marker = test_support::cid(2).to_string();
    let pin = format!(
        "/pins/{missing}?replication=1&user-allocations={}",
        cluster.members.peers[0].id()
    );
    assert_eq!(
        cluster.members.peers[1].rest("POST", &pin).await.status,
        200
    );
    let wantlist = format!("bitswap/wantlist?peer={}", cluster.nodes[1]);
    let observe = async {
        let is_broadcast = async || {
            cluster
                .call(2, &wantlist)
                .await
                .to_string()
                .contains(&missing)
        };
        eventually("the want reaches a member that is no holder", is_broadcast)
            .await
            .unwrap();
        let at_stranger = async || {
            stranger
                .rpc
                .call("bitswap/wantlist", &[("peer", &cluster.nodes[1])])
                .await
                .to_string()
        };
        let fetch_marker = format!("block/stat?arg={marker}");
        tokio::select! {
            _ = call_node(&cluster.members, 1, &fetch_marker) => panic!("nobody has the marker"),
            seen = eventually("a later want arrives", async || at_stranger().await.contains(&marker)) => seen.unwrap(),
        }
        assert!(!at_stranger().await.contains(&missing));
    };
    let path = format!("/ipfs/{missing}?format=raw");
    let request = async {
        // The pin may not have reached this member's pinset yet, and a request may time out.
        while matches!(cluster.gateways[1].status(&path).await, 404 | 504) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = request => panic!("nobody has the block"),
        () = observe => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_with_the_cluster_as_its_only_router_fetches_a_pin() {
    let Some(program) = kubo::program() else {
        return;
    };
    let cluster = Cluster::start(true).await;
    let bytes = content(900_000);
    let cid = cluster.add(&[0], &bytes).await;
    let name = cluster.publish(0, &cid).await;
    let kubo = Kubo::start(&program, "127.0.0.1", |config| {
        let router = format!("http://127.0.0.1:{}", cluster.gateways[2].0);
        config["Routing"] = json!({"Type": "delegated", "DelegatedRouters": [router]});
        config["HTTPRetrieval"] = json!({"Enabled": false});
    })
    .await;
    for path in [format!("/ipfs/{cid}"), format!("/ipns/{name}")] {
        let fetched = within(&path, kubo.rpc.call_raw("cat", &[("arg", &path)]))
            .await
            .unwrap();
        assert!(fetched == bytes, "{path}");
    }
}
