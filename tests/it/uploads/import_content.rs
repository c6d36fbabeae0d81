//! Tests that ctl brings content into a cluster from CAR files and gateways, without an IPFS
//! network.

use cluster_compat::types::Cid;
use serde_json::json;
use test_support::{Members, eventually};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::drivers::raw_http::{Body, exchange};
use crate::node::cluster::{call_node, start_with};
use crate::programs::ctl::ctl;
use crate::uploads::multipart_attacks::{form, named, part};

type Block = (Cid, Vec<u8>);

fn block(codec: u64, data: Vec<u8>) -> Block {
    (
        Cid::new_v1(codec, ipld::adder::digest(0x12, 32, &data).unwrap()),
        data,
    )
}

/// Returns a root and its two leaves.
fn dag() -> [Block; 3] {
    let [one, two] = [1, 2].map(|byte| block(ipld::RAW, vec![byte; 5000]));
    let links = ipld::Value::List(vec![
        ipld::Value::link(one.0, None),
        ipld::Value::link(two.0, None),
    ]);
    [block(ipld::DAG_CBOR, ipld::encode_cbor(&links)), one, two]
}

fn car(roots: &[Cid], blocks: &[Block]) -> Vec<u8> {
    let mut car = Vec::new();
    ipld::car::put_section(&mut car, &[], &ipld::car::header(roots));
    for (cid, data) in blocks {
        ipld::car::put_section(&mut car, &cid.to_bytes(), data);
    }
    car
}

/// Writes one CAR file for each block of the DAG. Only the first names the root.
fn shards(dir: &tempfile::TempDir) -> Vec<String> {
    let blocks = dag();
    let write = |n: usize| {
        let path = dir.path().join(format!("shard{n}.car"));
        let roots = Vec::from_iter((n == 0).then_some(blocks[0].0));
        std::fs::write(&path, car(&roots, &blocks[n..=n])).unwrap();
        path.to_str().unwrap().to_owned()
    };
    (0..3).map(write).collect()
}

async fn assert_stored(members: &Members) {
    for (cid, data) in dag() {
        let has_block = async || {
            call_node(members, 0, &format!("block/get?arg={cid}&offline=true"))
                .await
                .1
                == data
        };
        eventually("the node has the block", has_block)
            .await
            .unwrap();
    }
    assert!(
        members.peers[0]
            .pins()
            .await
            .contains_key(&dag()[0].0.to_string())
    );
}

/// Responds to every request with `body`.
#[expect(
    clippy::disallowed_methods,
    reason = "the server ends with the runtime of its test"
)]
async fn serve(body: Vec<u8>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            let head = format!(
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            let _ = stream
                .write_all(&[head.as_bytes(), &body[..]].concat())
                .await;
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn both_apis_report_an_incomplete_car_file() {
    let members = start_with(|_, _| ()).await;
    let blocks = dag();

    for (n_blocks, has_warning) in [(2, true), (3, false)] {
        let file = car(&[blocks[0].0], &blocks[..n_blocks]);
        let body = Body::Fixed(form(&[part(&named("a.car"), &file)]));
        for (socket, target) in [
            ("rest", "/add?format=car"),
            ("rest", "/add?format=car&stream-channels=false"),
            ("proxy", "/api/v0/add?format=car"),
        ] {
            let socket = members.peers[0].path(socket);
            let response =
                exchange(&socket, target, "multipart/form-data; boundary=b", &body).await;
            assert!(response.failure().is_none(), "{response:?}");
            assert_eq!(
                response.body.contains("lacks some blocks"),
                has_warning,
                "{response:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_car_files_are_one_upload() {
    let members = start_with(|_, _| ()).await;
    let dir = tempfile::tempdir().unwrap();
    let files = shards(&dir);
    let (code, _, error) = ctl(
        &members.peers[0],
        &["add", "--format", "car", &files[1], &files[2]],
    );
    assert!(code != Some(0) && error.contains("names a root"), "{error}");
    let (code, _, error) = ctl(&members.peers[0], &["add", "--format", "car", &files[0]]);
    assert!(
        code == Some(0) && error.contains("lacks some blocks"),
        "{error}"
    );
    let (code, _, error) = ctl(
        &members.peers[0],
        &["add", "--format", "car", &files[1], &files[0], &files[2]],
    );
    assert!(code == Some(0) && !error.contains("CAR"), "{error}");
    assert_stored(&members).await;

    let (other, path) = (block(ipld::RAW, vec![3]), dir.path().join("other.car"));
    std::fs::write(&path, car(&[other.0], std::slice::from_ref(&other))).unwrap();
    let arguments = [
        "add",
        "--format",
        "car",
        &files[0],
        &files[1],
        &files[2],
        path.to_str().unwrap(),
    ];
    let (_, printed, error) = ctl(&members.peers[0], &arguments);
    assert_eq!(
        printed,
        format!(
            "added {} shard0.car\nadded {} other.car\n",
            dag()[0].0,
            other.0
        ),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn car_files_are_imported_only_if_they_are_complete() {
    let members = start_with(|_, _| ()).await;
    let dir = tempfile::tempdir().unwrap();
    let peer = &members.peers[0];
    let files = shards(&dir);
    for (part, reason) in [
        (&files[0], "no CAR file has its block"),
        (&files[1], "belong to no root"),
    ] {
        let (code, printed, _) = ctl(peer, &["pin", "import", part, &files[2]]);
        assert!(code == Some(4) && printed.contains(reason), "{printed}");
    }
    assert!(peer.pins().await.is_empty());
    // Of hidden files, only CAR files are read.
    std::fs::create_dir(dir.path().join(".more")).unwrap();
    std::fs::rename(&files[0], dir.path().join(".more/shard0.car")).unwrap();
    std::fs::write(dir.path().join("._shard1.car"), "attributes").unwrap();
    let (code, printed, error) = ctl(
        peer,
        &["pin", "import", "--wt", "60s", dir.path().to_str().unwrap()],
    );
    assert_eq!(code, Some(0), "{printed}{error}");
    assert_stored(&members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_below_an_inlined_root_are_imported_and_count_as_stored() {
    let members = start_with(|_, _| ()).await;
    let dir = tempfile::tempdir().unwrap();
    let peer = &members.peers[0];
    let path = dir.path().join("inlined.car");
    let list = |cid| ipld::encode_cbor(&ipld::Value::List(vec![ipld::Value::link(cid, None)]));
    let leaf = block(ipld::RAW, vec![1; 500]);
    let inlined = Cid::new_v1(
        ipld::DAG_CBOR,
        cid::multihash::Multihash::wrap(0, &list(leaf.0)).unwrap(),
    );
    let outer = block(ipld::DAG_CBOR, list(inlined));

    std::fs::write(&path, car(&[outer.0], &[outer.clone(), leaf.clone()])).unwrap();
    let (code, printed, error) = ctl(
        peer,
        &["pin", "import", "--wt", "60s", path.to_str().unwrap()],
    );
    assert_eq!(code, Some(0), "{printed}{error}");

    std::fs::write(&path, car(&[inlined], &[leaf])).unwrap();
    let (code, printed, error) = ctl(
        peer,
        &["add", "--format", "car", "--shard", path.to_str().unwrap()],
    );
    assert_eq!(code, Some(0), "{printed}{error}");
    eventually("the audit finds no missing replica", async || {
        ctl(peer, &["audit"]).0 == Some(0)
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_supplies_verified_content_and_long_metadata_arrives() {
    let members = start_with(|_, _| ()).await;
    let blocks = dag();
    let peer = &members.peers[0];
    let root = blocks[0].0;
    let meta: serde_json::Map<_, _> = (0..6)
        .map(|n| (format!("key{n}"), json!("x".repeat(2000))))
        .collect();
    let pin = json!({"cid": root.to_string(), "name": "site", "meta": meta});
    let page = json!({"count": 1, "results": [{"requestid": "1", "status": "pinned", "pin": pin}]});
    let service = serve(page.to_string().into_bytes()).await;
    let import = |gateway: String| {
        ctl(
            peer,
            &[
                "pin",
                "import",
                "--wt",
                "60s",
                "--gateway",
                &gateway,
                &service,
            ],
        )
    };

    let forged = [
        blocks[0].clone(),
        blocks[1].clone(),
        (blocks[2].0, vec![9; 5000]),
    ];
    for (sent, reason) in [(&blocks[..2], "lacks blocks"), (&forged[..], "mismatch")] {
        let (code, printed, _) = import(serve(car(&[root], sent)).await);
        assert!(code == Some(4) && printed.contains(reason), "{printed}");
        assert!(peer.pins().await.is_empty());
    }
    let (code, printed, error) = import(serve(car(&[root], &blocks)).await);
    assert_eq!(code, Some(0), "{printed}{error}");
    assert_stored(&members).await;
    let stored = peer
        .rest("GET", &format!("/allocations/{root}"))
        .await
        .documents()
        .remove(0);
    assert_eq!(
        (&stored["name"], &stored["metadata"]),
        (&pin["name"], &pin["meta"])
    );
}
