//! Tests requests beside Kubo's own garbage collection, and the removal of a member beside an
//! incomplete pin. They need `KUBO_BIN`.

use std::path::Path;
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::json;
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Members, Peer, SECRET, cid, eventually, tolerate_stalls, with_file};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::node::cluster::{add, content};
use crate::programs::ctl::ctl;

/// Longer than all timeouts that a request to a daemon meets before it waits for a collection.
const LONG_COLLECTION: Duration = Duration::from_secs(22);

/// Sizes of an upload that is written without the GC lock, and of one that fills all queues.
const SIZES: [usize; 2] = [1000, 3_000_000];

/// A collection that lasts until it is dropped. An import holds the GC lock, the collection waits
/// for that, and every later pin waits for the collection.
struct Collection {
    _import: TcpStream,
    _request: JoinSet<()>,
}

impl Collection {
    async fn begin(kubo: &Kubo) -> Self {
        let addr = kubo.rpc.addr();
        let port: u16 = addr.rsplit('/').next().unwrap().parse().unwrap();
        let mut import = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let head = "POST /api/v0/dag/import HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\
                    Content-Type: multipart/form-data; boundary=b\r\nExpect: 100-continue\r\n\r\n";
        import.write_all(head.as_bytes()).await.unwrap();
        import.read_u8().await.unwrap();

        let rpc = Rpc::new(&addr.parse().unwrap());
        let mut request = JoinSet::new();
        request.spawn(async move {
            rpc.call_raw("repo/gc", &[]).await.ok();
        });
        let is_blocked = async || {
            let added = kubo.rpc.send("add", &[], vec![b"probe".to_vec()]);
            tokio::time::timeout(Duration::from_secs(2), added)
                .await
                .is_err()
        };
        eventually("pins wait", is_blocked).await.unwrap();
        Self {
            _import: import,
            _request: request,
        }
    }
}

/// Returns members that are configured for one Kubo each, and do not run yet.
async fn members_with_kubo(
    program: &Path,
    n: usize,
    init: impl Fn(&FakeKubo) -> Peer,
) -> (Members, Vec<Kubo>) {
    let members = Members::init(n, |_, unused| init(unused)).await;
    let mut daemons = Vec::new();
    for peer in &members.peers {
        let kubo = Kubo::start(program, "127.0.0.1", |_| {}).await;
        peer.reconfigure(|config| {
            tolerate_stalls(config);
            config["api"]["ipfsproxy"]["node_multiaddress"] = kubo.rpc.addr().into();
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = kubo.rpc.addr().into();
        });
        daemons.push(kubo);
    }
    (members, daemons)
}

async fn start(program: &Path, n: usize) -> (Members, Vec<Kubo>) {
    let init = |unused: &FakeKubo| Peer::init_member(unused, SECRET, |_| {});
    let (mut members, daemons) = members_with_kubo(program, n, init).await;
    let all: Vec<usize> = (0..n).collect();
    members.start_and_wait_for_metrics(&all).await;
    (members, daemons)
}

async fn has_file(kubo: &Kubo, root: &str, n_bytes: usize) -> bool {
    let args = [("arg", root), ("offline", "true")];
    kubo.rpc.call_raw("cat", &args).await == Ok(content(n_bytes))
}

async fn put(kubo: &Kubo, codec: &str, block: &str) -> String {
    let args = [("cid-codec", codec)];
    let stored = kubo.rpc.send("block/put", &args, vec![block.into()]).await;
    stored[0]["Key"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_wait_while_all_their_destinations_collect() {
    let Some(program) = kubo::program() else {
        return;
    };
    let (members, daemons) = start(&program, 2).await;
    let peer = &members.peers[0];
    let collections = tokio::join!(
        Collection::begin(&daemons[0]),
        Collection::begin(&daemons[1])
    );

    let upload = async |at: usize, n_bytes: usize| {
        let query = format!("replication=1&user-allocations={}", members.ids[at]);
        let root = add(peer, &query, &content(n_bytes + at)).await;
        assert!(
            has_file(&daemons[at], &root, n_bytes + at).await,
            "{}",
            members.logs()
        );
    };
    let uploads = [0, 1].map(|at| SIZES.map(|n_bytes| upload(at, n_bytes)));
    let uploads = futures::future::join_all(uploads.into_iter().flatten());
    let dag_put = async {
        let request = peer
            .client("proxy")
            .post("http://peer/api/v0/dag/put?pin=true");
        with_file(request, b"[1]")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    let end = async {
        tokio::time::sleep(LONG_COLLECTION).await;
        drop(collections);
    };
    let (_, dag_put, ()) = tokio::join!(uploads, dag_put, end);

    let stored: serde_json::Value = serde_json::from_str(&dag_put).unwrap();
    assert!(
        peer.pins()
            .await
            .contains_key(stored["Cid"]["/"].as_str().unwrap())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_continues_without_a_destination_that_collects() {
    let Some(program) = kubo::program() else {
        return;
    };
    // With two members, a write would wait for the collecting one as its second machine.
    let (members, daemons) = start(&program, 3).await;
    let _collection = Collection::begin(&daemons[0]).await;

    for (via, peer) in members.peers[..2].iter().enumerate() {
        for n_bytes in SIZES.map(|n_bytes| n_bytes + via) {
            let root = add(peer, "replication=3", &content(n_bytes)).await;
            for daemon in &daemons[1..] {
                assert!(has_file(daemon, &root, n_bytes).await);
            }
        }
    }
    assert!(!members.logs().contains("takes no more blocks"));
}

#[tokio::test(flavor = "multi_thread")]
async fn half_available_pin_holds_up_neither_a_collection_nor_a_removal() {
    let Some(program) = kubo::program() else {
        return;
    };
    let init = |unused: &FakeKubo| Peer::init_raft(unused, SECRET, |_| {});
    let (mut members, daemons) = members_with_kubo(&program, 3, init).await;
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    let peer = &members.peers[0];

    let mut blocks = Vec::new();
    for kubo in &daemons {
        let half = put(kubo, "raw", "one half").await;
        let links = json!([{ "/": half }, { "/": cid(1).to_string() }]);
        blocks = vec![put(kubo, "dag-json", &links.to_string()).await, half];
    }
    let garbage = put(&daemons[0], "raw", "garbage").await;
    let target = format!("/pins/{}?replication=-1", blocks[0]);
    assert_eq!(peer.rest("POST", &target).await.status, 200);

    let (code, output, notes) = ctl(peer, &["ipfs", "gc"]);
    assert!(
        code == Some(0) && output.contains(&garbage),
        "{output}{notes}"
    );
    assert_eq!(output.matches("has kept 2 blocks").count(), 3, "{output}");
    assert_eq!(notes, "");
    for (kubo, block) in daemons.iter().zip(blocks.iter().cycle()) {
        let args = [("arg", block.as_str()), ("offline", "true")];
        kubo.rpc.call_raw("block/stat", &args).await.unwrap();
    }

    let (code, output, notes) = ctl(peer, &["peers", "rm", &members.ids[2]]);
    assert!(code == Some(0) && notes.is_empty(), "{output}{notes}");
}
