//! Tests connections and block exchange between the embedded node's swarm and real Kubo daemons.
//! Needs `KUBO_BIN`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use base::task::Tasks;
use cluster_compat::testing::wait::within;
use cluster_compat::types::{Cid, Multiaddr};
use futures::StreamExt as _;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use multihash_codetable::{Code, MultihashDigest as _};
use net::{Blocks, Network, OpenArgs};
use test_support::kubo::{self, Kubo};

/// An in-memory blockstore keyed by multihash.
#[derive(Default)]
pub(crate) struct MemoryBlocks(Mutex<HashMap<Vec<u8>, Vec<u8>>>);

impl MemoryBlocks {
    fn put(&self, cid: &Cid, data: &[u8]) {
        self.0
            .lock()
            .unwrap()
            .insert(cid.hash().to_bytes(), data.to_vec());
    }
}

impl Blocks for MemoryBlocks {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        self.0.lock().unwrap().get(&cid.hash().to_bytes()).cloned()
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        self.0
            .lock()
            .unwrap()
            .get(&cid.hash().to_bytes())
            .map(Vec::len)
    }
}

/// Starts a swarm without a secret that serves `blocks`.
pub(crate) async fn start_open(
    listen: Vec<Multiaddr>,
    blocks: Arc<dyn Blocks>,
    tasks: &Tasks,
) -> Network {
    let network = Network::start_open(OpenArgs {
        keypair: Keypair::generate_ed25519(),
        secret: None,
        judge: |_, _, _| false,
        listen,
        bootstrap: Vec::new(),
        mdns: false,
        blocks,
        digest: ipld::adder::digest,
        options: net::SwarmOptions::default(),
        tasks: tasks.clone(),
    });
    network.await.unwrap()
}

/// A swarm as the embedded node runs it, with an in-memory blockstore.
pub(crate) struct RustSwarm {
    pub(crate) network: Network,
    pub(crate) store: Arc<MemoryBlocks>,
    tasks: Tasks,
}

impl Drop for RustSwarm {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl RustSwarm {
    async fn start(ip: &str) -> Self {
        let tasks = Tasks::new();
        let store = Arc::new(MemoryBlocks::default());
        let family = if ip.contains(':') { "ip6" } else { "ip4" };
        let listen = [
            format!("/{family}/{ip}/tcp/0"),
            format!("/{family}/{ip}/udp/0/quic-v1"),
        ];
        let listen = listen.iter().map(|addr| addr.parse().unwrap()).collect();
        let network = start_open(listen, Arc::clone(&store) as Arc<dyn Blocks>, &tasks).await;
        Self {
            network,
            store,
            tasks,
        }
    }

    fn addr(&self, transport: &str) -> Multiaddr {
        let addrs = self.network.listen_addrs();
        let addr = addrs
            .iter()
            .find(|addr| addr.to_string().contains(transport))
            .unwrap();
        addr.clone().with(Protocol::P2p(self.network.local_peer()))
    }

    async fn fetch(&self, cid: Cid) -> Vec<u8> {
        within(&cid.to_string(), self.network.fetch_block(cid, &[]))
            .await
            .unwrap()
            .to_vec()
    }
}

fn raw(data: &[u8]) -> Cid {
    Cid::new_v1(0x55, Code::Sha2_256.digest(data))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_are_exchanged_over_tcp_and_quic_whichever_side_dials() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    for transport in ["/tcp/", "/quic-v1"] {
        for rust_dials in [true, false] {
            let rust = RustSwarm::start("127.0.0.1").await;
            if rust_dials {
                let peer = within("a connection", rust.network.connect(&kubo.addr(transport)))
                    .await
                    .unwrap();
                assert_eq!(peer, kubo.peer);
            } else {
                kubo.rpc
                    .call(
                        "swarm/connect",
                        &[("arg", &rust.addr(transport).to_string())],
                    )
                    .await;
            }
            let kubo_data = format!("of Kubo over {transport}, {rust_dials}");
            let put = kubo
                .rpc
                .send("block/put", &[], vec![kubo_data.clone().into_bytes()])
                .await;
            let cid: Cid = put[0]["Key"].as_str().unwrap().parse().unwrap();
            assert_eq!(rust.fetch(cid).await, kubo_data.as_bytes());

            let data = format!("of ours over {transport}, {rust_dials}").into_bytes();
            let cid = raw(&data);
            rust.store.put(&cid, &data);
            let got = within(
                "our block",
                kubo.rpc.call_raw("block/get", &[("arg", &cid.to_string())]),
            )
            .await;
            assert_eq!(got.unwrap(), data);

            let connections = rust.network.connections();
            assert_eq!(connections.len(), 1);
            assert_eq!(
                (connections[0].peer, connections[0].is_outbound),
                (kubo.peer, rust_dials)
            );
            let identity = connections[0].identity.as_ref().unwrap();
            assert!(identity.agent.starts_with("kubo/"), "{}", identity.agent);
            assert!(
                identity
                    .protocols
                    .iter()
                    .any(|known| known == "/ipfs/bitswap/1.2.0")
            );
            let seen = kubo
                .rpc
                .call("id", &[("arg", &rust.network.local_peer().to_string())])
                .await;
            assert_eq!(
                seen["AgentVersion"],
                concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION"), " (node)")
            );
            let args = [
                ("arg", &*rust.network.local_peer().to_string()),
                ("count", "2"),
            ];
            let pinged = within("a ping", kubo.rpc.call_raw("ping", &args))
                .await
                .unwrap();
            let pinged = String::from_utf8(pinged).unwrap();
            assert!(pinged.contains(r#""Success":true,"Time":"#), "{pinged}");
            let stat = rust.network.bitswap_stat().await.unwrap();
            assert_eq!((stat.blocks_received, stat.blocks_sent), (1, 1), "{stat:?}");
            assert_eq!(
                within("the end", rust.network.disconnect(kubo.peer, None))
                    .await
                    .unwrap(),
                1
            );
        }
    }
}

/// Fetches `NODE_BLOCKS` (default 2000) small blocks, with 1024 requests in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_small_blocks_are_fetched_over_one_connection() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let n_blocks: usize = std::env::var("NODE_BLOCKS")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(2000);
    let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let block = |n: usize| format!("small block {n:0200}").into_bytes();
    let cids: Vec<Cid> = (0..n_blocks).map(|n| raw(&block(n))).collect();
    for from in (0..n_blocks).step_by(500) {
        let blocks = (from..n_blocks.min(from + 500)).map(block).collect();
        kubo.rpc
            .send("block/put", &[("allow-big-block", "false")], blocks)
            .await;
    }
    let source = RustSwarm::start("127.0.0.1").await;
    for (n, cid) in cids.iter().enumerate() {
        source.store.put(cid, &block(n));
    }
    for (name, addr) in [
        ("Kubo over TCP", kubo.addr("/tcp/")),
        ("Kubo over QUIC", kubo.addr("/quic-v1")),
        ("Rust over TCP", source.addr("/tcp/")),
        ("Rust over QUIC", source.addr("/quic-v1")),
    ] {
        let rust = RustSwarm::start("127.0.0.1").await;
        within("a connection", rust.network.connect(&addr))
            .await
            .unwrap();
        let began = std::time::Instant::now();
        let mut fetches = futures::stream::iter(&cids)
            .map(|cid| rust.network.fetch_block(*cid, &[]))
            .buffer_unordered(1024);
        let mut n_fetched = 0;
        while let Some(fetched) = within("a block", fetches.next()).await {
            fetched.unwrap();
            n_fetched += 1;
        }
        assert_eq!(n_fetched, n_blocks);
        println!(
            "{name}: {:.0} blocks/s",
            n_blocks as f64 / began.elapsed().as_secs_f64()
        );
    }
}
