//! Tests the embedded node against real Kubo daemons (`KUBO_BIN`): transfers in both directions,
//! IPNS and DHT providers. Also tests peers that send wrong blocks or stall.
//!
//! `NODE_DAGS` sets the number of random DAGs per direction and `NODE_FILE_MIB` the size of the
//! large file. Kubo's DHT ignores loopback addresses, so the DHT tests need `PRIVATE_IP`: this
//! machine's address in a private network.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_compat::config::Embedded;
use cluster_compat::testing::skip;
use cluster_compat::testing::wait::within;
use cluster_compat::types::{Cid, Multiaddr, PeerId};
use futures::StreamExt as _;
use multihash_codetable::{Code, MultihashDigest as _};
use net::{Blocks, Network};
use node::{Node, NodeArgs, NodeOptions};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use serde_json::json;
use test_support::eventually;
use test_support::kubo::{self, Kubo, Rpc};

use crate::node::open_swarm::start_open;

fn number(name: &str, default: usize) -> usize {
    std::env::var(name)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(default)
}

/// An embedded node that runs in the test process.
struct EmbeddedNode {
    node: Node,
    rpc: Rpc,
    _dir: tempfile::TempDir,
}

impl EmbeddedNode {
    async fn start(ip: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let family = if ip.contains(':') { "ip6" } else { "ip4" };
        let listen = [
            format!("/{family}/{ip}/tcp/0"),
            format!("/{family}/{ip}/udp/0/quic-v1"),
        ];
        let config = Embedded {
            swarm_listen_multiaddress: listen.iter().map(|addr| addr.parse().unwrap()).collect(),
            bootstrap: Vec::new(),
            api_listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
            mdns: false,
            ..Embedded::default()
        };
        let args = NodeArgs {
            config,
            folder: dir.path().to_owned(),
            keypair: None,
            is_alone: true,
        };
        let node = Node::start(args, NodeOptions::default()).await.unwrap();
        let rpc = Rpc::new(&node.apis()[0]);
        Self {
            node,
            rpc,
            _dir: dir,
        }
    }

    fn addr(&self, transport: &str) -> String {
        let addrs = self.node.addrs();
        let addr = addrs
            .iter()
            .find(|addr| addr.to_string().contains(transport))
            .unwrap();
        format!("{addr}/p2p/{}", self.node.peer())
    }

    async fn stop(self) {
        within("the node's end", self.node.stop()).await;
    }
}

/// Adds random DAGs to a node and returns their roots. They are files in all layouts, some linked
/// from DAG-CBOR nodes.
async fn add_random_dags(to: &Rpc, n_dags: usize, random: &mut StdRng) -> Vec<String> {
    let mut roots = Vec::new();
    while roots.len() < n_dags {
        let n_files = (n_dags - roots.len()).min(25);
        let options = [
            (
                "chunker",
                *[
                    "size-1000",
                    "size-65536",
                    "size-262144",
                    "rabin-512-1024-2048",
                ]
                .choose(random)
                .unwrap(),
            ),
            ("raw-leaves", ["true", "false"].choose(random).unwrap()),
            ("trickle", ["true", "false"].choose(random).unwrap()),
            (
                "hash",
                [
                    "sha2-256",
                    "sha2-512",
                    "blake2b-256",
                    "blake3",
                    "sha1",
                    "sha3-256",
                ]
                .choose(random)
                .unwrap(),
            ),
            ("cid-version", "1"),
            ("pin", "false"),
        ];
        let lens = [0, 1, 1000, 1001, 5000, 65_536, 70_000, 300_000];
        let files = (0..n_files).map(|_| {
            let mut file = vec![0; *lens.choose(random).unwrap() + random.random_range(0..100)];
            random.fill_bytes(&mut file);
            file
        });
        let added = to.send("add", &options, files.collect()).await;
        let mut added: Vec<String> = added
            .iter()
            .map(|line| line["Hash"].as_str().unwrap().to_owned())
            .collect();
        added.dedup();
        if random.random_bool(0.5) {
            let links: Vec<_> = added.iter().map(|cid| json!({ "/": cid })).collect();
            let node = json!({ "links": links, "n": random.random::<u32>() }).to_string();
            let put = to.send("dag/put", &[], vec![node.into_bytes()]).await;
            added[0] = put[0]["Cid"]["/"].as_str().unwrap().to_owned();
        }
        roots.extend(added);
    }
    roots.truncate(n_dags);
    roots
}

/// Pins each root on `to` and asserts that its exported DAG equals the one on `from`.
async fn compare(from: &Rpc, to: &Rpc, roots: &[String]) {
    let mut done = futures::stream::iter(roots)
        .map(|root| async move {
            let args = [("arg", root.as_str()), ("progress", "false")];
            within(root, to.call_raw("pin/add", &[("arg", root)]))
                .await
                .unwrap_or_else(|e| panic!("{root}: {e}"));
            let got = to
                .call_raw("dag/export", &args)
                .await
                .unwrap_or_else(|e| panic!("{root}: {e}"));
            assert!(
                got == from.call_raw("dag/export", &args).await.unwrap(),
                "{root} is another DAG"
            );
        })
        .buffer_unordered(8);
    while done.next().await.is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_dags_transfer_intact_in_both_directions() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let n_dags = number("NODE_DAGS", 100);
    let seed = number("NODE_SEED", 8);
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed as u64);
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let embedded = EmbeddedNode::start("127.0.0.1").await;
    embedded
        .rpc
        .call(
            "swarm/connect",
            &[("arg", &kubo.addr("/quic-v1").to_string())],
        )
        .await;
    let began = Instant::now();
    let roots = add_random_dags(&kubo.rpc, n_dags, &mut random).await;
    println!("planted in Kubo: {:?}", began.elapsed());
    let began = Instant::now();
    compare(&kubo.rpc, &embedded.rpc, &roots).await;
    println!("{n_dags} DAGs to the embedded node: {:?}", began.elapsed());
    let roots = add_random_dags(&embedded.rpc, n_dags, &mut random).await;
    let began = Instant::now();
    compare(&embedded.rpc, &kubo.rpc, &roots).await;
    println!("{n_dags} DAGs to Kubo: {:?}", began.elapsed());
    assert_eq!(
        embedded.rpc.call("bitswap/stat", &[]).await["Wantlist"],
        json!([])
    );
    embedded.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_file_transfers_in_both_directions() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let n_bytes = number("NODE_FILE_MIB", 64) << 20;
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let other = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    for transport in ["/tcp/", "/quic-v1"] {
        let embedded = EmbeddedNode::start("127.0.0.1").await;
        embedded
            .rpc
            .call(
                "swarm/connect",
                &[("arg", &kubo.addr(transport).to_string())],
            )
            .await;
        other
            .rpc
            .call(
                "swarm/connect",
                &[("arg", &kubo.addr(transport).to_string())],
            )
            .await;
        for (name, from, to) in [
            ("Kubo to the embedded node", &kubo.rpc, &embedded.rpc),
            ("the embedded node to Kubo", &embedded.rpc, &kubo.rpc),
            ("Kubo to Kubo", &kubo.rpc, &other.rpc),
        ] {
            let mut file = vec![0; n_bytes];
            rand::rng().fill_bytes(&mut file);
            let added = from
                .send("add", &[("cid-version", "1")], vec![file.clone()])
                .await;
            let root = added.last().unwrap()["Hash"].as_str().unwrap().to_owned();
            let began = Instant::now();
            to.call_raw("pin/add", &[("arg", &root)]).await.unwrap();
            let took = began.elapsed();
            println!(
                "{name} over {transport}: {took:?}, {:.1} MiB/s",
                (n_bytes >> 20) as f64 / took.as_secs_f64()
            );
            let read = to.call_raw("cat", &[("arg", &root)]).await.unwrap();
            assert!(read == file, "{name}: another file");
            for rpc in [from, to] {
                let _ = rpc.call_raw("pin/rm", &[("arg", &root)]).await;
                rpc.call_raw("repo/gc", &[]).await.unwrap();
            }
        }
        embedded.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_an_unavailable_block_times_out_and_clears_the_wantlist() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let embedded = EmbeddedNode::start("127.0.0.1").await;
    embedded
        .rpc
        .call("swarm/connect", &[("arg", &kubo.addr("/tcp/").to_string())])
        .await;
    let missing = Cid::new_v1(0x55, Code::Sha2_256.digest(b"nobody has this")).to_string();
    for (from, other) in [(&embedded.rpc, &kubo.rpc), (&kubo.rpc, &embedded.rpc)] {
        let failed = from
            .call_raw("block/get", &[("arg", &missing), ("timeout", "2s")])
            .await
            .unwrap_err();
        assert!(failed.contains("context deadline exceeded"), "{failed}");
        let wants_nothing = async || from.call("bitswap/wantlist", &[]).await["Keys"] == json!([]);
        eventually("an empty wantlist", wants_nothing)
            .await
            .unwrap();
        let id = from.call("id", &[]).await["ID"]
            .as_str()
            .unwrap()
            .to_owned();
        let is_forgotten = async || {
            let wanted = other.call("bitswap/wantlist", &[("peer", &id)]).await["Keys"].take();
            wanted.is_null() || wanted == json!([])
        };
        eventually("the other peer has seen the cancellation", is_forgotten)
            .await
            .unwrap();
    }
    embedded.stop().await;
}

/// A blockstore that can be made to return wrong data or to stall.
#[derive(Default)]
struct FaultyBlocks {
    blocks: Mutex<HashMap<Vec<u8>, Vec<u8>>>,
    lies: AtomicBool,
    stalls: AtomicBool,
    n_requests: AtomicUsize,
}

impl Blocks for FaultyBlocks {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        self.n_requests.fetch_add(1, Ordering::Relaxed);
        while self.stalls.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
        if self.lies.load(Ordering::Relaxed) {
            return Some(b"not what was asked for".to_vec());
        }
        self.blocks
            .lock()
            .unwrap()
            .get(&cid.hash().to_bytes())
            .cloned()
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        if self.lies.load(Ordering::Relaxed) || self.stalls.load(Ordering::Relaxed) {
            return Some(5000);
        }
        self.block(cid).map(|block| block.len())
    }
}

async fn bad_peer(tasks: &Tasks) -> (Network, Arc<FaultyBlocks>) {
    let bad = Arc::new(FaultyBlocks::default());
    let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    (
        start_open(listen, Arc::clone(&bad) as Arc<dyn Blocks>, tasks).await,
        bad,
    )
}

fn full_addr(network: &Network) -> Multiaddr {
    network.listen_addrs()[0]
        .clone()
        .with_p2p(network.local_peer())
        .unwrap()
}

async fn is_connected(rpc: &Rpc, peer: &PeerId) -> bool {
    let peers = rpc.call("swarm/peers", &[]).await;
    let peers = peers["Peers"].as_array().cloned().unwrap_or_default();
    peers.iter().any(|known| known["Peer"] == peer.to_base58())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_block_is_discarded_and_stalled_peer_is_bypassed() {
    let embedded = EmbeddedNode::start("127.0.0.1").await;
    let tasks = Tasks::new();
    let (liar, lies) = bad_peer(&tasks).await;
    let (slow, stalls) = bad_peer(&tasks).await;
    let (good, _) = bad_peer(&tasks).await;
    lies.lies.store(true, Ordering::Relaxed);
    let block = b"asked for".to_vec();
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(&block));
    // Connect only to the peer that sends wrong data, so that the node has no other source for the
    // block.
    embedded
        .rpc
        .call("swarm/connect", &[("arg", &full_addr(&liar).to_string())])
        .await;
    assert!(is_connected(&embedded.rpc, &liar.local_peer()).await);
    let cid_text = cid.to_string();
    let failed = embedded
        .rpc
        .call_raw("block/get", &[("arg", &cid_text), ("timeout", "3s")])
        .await
        .unwrap_err();
    assert!(failed.contains("context deadline exceeded"), "{failed}");
    assert!(is_connected(&embedded.rpc, &liar.local_peer()).await);
    let stored = embedded
        .rpc
        .call_raw("block/stat", &[("arg", &cid_text), ("offline", "true")])
        .await;
    assert!(stored.is_err(), "{stored:?}");

    // A stalled peer must not prevent fetching the block from another peer.
    stalls.stalls.store(true, Ordering::Relaxed);
    embedded
        .rpc
        .call("swarm/connect", &[("arg", &full_addr(&slow).to_string())])
        .await;
    let args = [("arg", cid_text.as_str()), ("timeout", "60s")];
    let request = embedded.rpc.call_raw("block/get", &args);
    let others = async {
        let has_request = async || stalls.n_requests.load(Ordering::Relaxed) > 0;
        eventually("the silent peer gets the request", has_request)
            .await
            .unwrap();
        // While the request to the stalled peer is pending, connect another peer that has the
        // block.
        let (network, has) = bad_peer(&tasks).await;
        has.blocks
            .lock()
            .unwrap()
            .insert(cid.hash().to_bytes(), block.clone());
        embedded
            .rpc
            .call(
                "swarm/connect",
                &[("arg", &full_addr(&network).to_string())],
            )
            .await;
        network
    };
    let (got, _network) = within("the block", async { tokio::join!(request, others) }).await;
    assert_eq!(got.unwrap(), block);
    stalls.stalls.store(false, Ordering::Relaxed);
    drop(good);
    tasks.stop();
    embedded.stop().await;
}

/// Starts a DHT of four Kubo daemons and an embedded node connected to one of them. Returns `None`
/// if skipped.
async fn dht() -> Option<(Vec<Kubo>, EmbeddedNode, String)> {
    let program = kubo::program_on_request()?;
    let Ok(ip) = std::env::var("PRIVATE_IP") else {
        skip("PRIVATE_IP does not name an address in a private network");
        return None;
    };
    let with_dht = |config: &mut serde_json::Value| {
        config["Routing"] = json!({ "Type": "dhtserver" });
        config["Provide"] = json!({ "Enabled": true, "DHT": { "SweepEnabled": false } });
    };
    let mut kubos = Vec::new();
    for _ in 0..4 {
        kubos.push(Kubo::start(&program, &ip, with_dht).await);
    }
    let embedded = EmbeddedNode::start(&ip).await;
    // Connect all other nodes to the first Kubo daemon, which acts as the hub of the DHT.
    for other in &kubos[1..] {
        other
            .rpc
            .call(
                "swarm/connect",
                &[("arg", &kubos[0].addr("/tcp/").to_string())],
            )
            .await;
    }
    embedded
        .rpc
        .call(
            "swarm/connect",
            &[("arg", &kubos[0].addr("/tcp/").to_string())],
        )
        .await;
    Some((kubos, embedded, ip))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ipns_names_resolve_in_both_directions() {
    let Some((kubos, embedded, _)) = dht().await else {
        return;
    };
    let value = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    for (from, to) in [
        (&embedded.rpc, &kubos[2].rpc),
        (&kubos[3].rpc, &embedded.rpc),
    ] {
        let made = from.call("key/gen", &[("arg", "a name")]).await;
        let args = [("arg", value), ("key", "a name")];
        let published = within("publish", from.call_raw("name/publish", &args))
            .await
            .unwrap();
        let published: serde_json::Value = serde_json::from_slice(&published).unwrap();
        assert_eq!(
            (&published["Name"], &published["Value"]),
            (&made["Id"], &json!(value))
        );
        let name = format!("/ipns/{}", published["Name"].as_str().unwrap());
        let args = [("arg", name.as_str()), ("nocache", "true")];
        let path = within("resolve", to.call_raw("name/resolve", &args))
            .await
            .unwrap();
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&path).unwrap(),
            json!({ "Path": value })
        );
        let path = within("resolve", to.call_raw("resolve", &[("arg", &name)]))
            .await
            .unwrap();
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&path).unwrap(),
            json!({ "Path": value })
        );
    }
    embedded.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn providers_are_found_through_the_dht_in_both_directions() {
    let Some((kubos, embedded, ip)) = dht().await else {
        return;
    };

    // The embedded node fetches a block from a Kubo provider to which it is not connected.
    let put = kubos[3]
        .rpc
        .send("block/put", &[], vec![b"somewhere in the DHT".to_vec()])
        .await;
    let cid = put[0]["Key"].as_str().unwrap();
    within(
        "provide",
        kubos[3].rpc.call_raw("routing/provide", &[("arg", cid)]),
    )
    .await
    .unwrap();
    let found = within(
        "providers",
        embedded.rpc.call_raw("routing/findprovs", &[("arg", cid)]),
    )
    .await
    .unwrap();
    let found = String::from_utf8(found).unwrap();
    assert!(
        found.contains(&kubos[3].peer.to_base58()) && found.contains(r#""Type":4"#),
        "{found}"
    );
    embedded
        .rpc
        .call(
            "swarm/disconnect",
            &[("arg", &format!("/p2p/{}", kubos[3].peer))],
        )
        .await;
    let got = within(
        "their block",
        embedded.rpc.call_raw("block/get", &[("arg", cid)]),
    )
    .await
    .unwrap();
    assert_eq!(got, b"somewhere in the DHT");

    // A Kubo daemon that is not connected to the embedded node finds it as a provider.
    let put = embedded
        .rpc
        .send("block/put", &[], vec![b"at our place".to_vec()])
        .await;
    let cid = put[0]["Key"].as_str().unwrap();
    within(
        "provide",
        embedded.rpc.call_raw("routing/provide", &[("arg", cid)]),
    )
    .await
    .unwrap();
    let us = format!("/p2p/{}", embedded.node.peer());
    kubos[2].rpc.call("swarm/disconnect", &[("arg", &us)]).await;
    let got = within(
        "our block",
        kubos[2].rpc.call_raw("block/get", &[("arg", cid)]),
    )
    .await
    .unwrap();
    assert_eq!(got, b"at our place");
    assert!(embedded.addr("/tcp/").contains(&ip));
    embedded.stop().await;
}
