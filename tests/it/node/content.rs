//! Tests the gateway with content other than plain files: IPLD documents, IPNS records, archives,
//! ranges and corrupt blocks.

use std::fs;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use reqwest::Method;
use serde_json::Value;

use crate::drivers::local_node::{LocalNode, within};

fn header(response: &reqwest::Response, name: &str) -> String {
    response
        .headers()
        .get(name)
        .map(|value| value.to_str().unwrap().to_owned())
        .unwrap_or_default()
}

/// Stores a document with the given codec and returns its CID.
async fn put(node: &LocalNode, codec: &str, document: &Value) -> String {
    let args = [("store-codec", codec), ("input-codec", "dag-json")];
    let rows = node
        .rpc
        .send("dag/put", &args, vec![document.to_string().into_bytes()])
        .await;
    rows[0]["Cid"]["/"].as_str().unwrap().to_owned()
}

/// Stores a directory with a single entry, whose name is not validated, and returns its CID.
async fn directory(node: &LocalNode, name: &str, entry: &str) -> String {
    // `[8, 1]` is the protobuf encoding of the UnixFS data that marks a node as a directory.
    let data = STANDARD_NO_PAD.encode([8, 1]);
    let link = serde_json::json!({"Hash": {"/": entry}, "Name": name, "Tsize": 4});
    put(
        node,
        "dag-pb",
        &serde_json::json!({"Data": {"/": {"bytes": data}}, "Links": [link]}),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ipld_documents_are_served_raw_or_as_html() {
    let node = LocalNode::start().await;
    let leaf = put(
        &node,
        "dag-json",
        &serde_json::json!({"text": "<b>leaf</b>"}),
    )
    .await;
    let root = put(
        &node,
        "dag-cbor",
        &serde_json::json!({"a": {"link": {"/": leaf}}, "n": 1}),
    )
    .await;
    for (path, status, kind) in [
        (leaf.clone(), 200, "application/vnd.ipld.dag-json"),
        (format!("{leaf}?format=json"), 200, "application/json"),
        (
            format!("{root}/a/link?format=dag-json"),
            200,
            "application/vnd.ipld.dag-json",
        ),
        (format!("{root}?format=cbor"), 200, "application/cbor"),
        (
            format!("{root}?format=dag-json"),
            406,
            "text/plain; charset=utf-8",
        ),
        (format!("{root}/a"), 501, "text/plain; charset=utf-8"),
        (format!("{root}/a/none"), 404, "text/plain; charset=utf-8"),
    ] {
        let response = node.get(&format!("/ipfs/{path}"), &[]).await;
        assert_eq!(
            (
                response.status().as_u16(),
                header(&response, "content-type").as_str()
            ),
            (status, kind),
            "{path}"
        );
    }
    let full = node.get(&format!("/ipfs/{leaf}"), &[]).await;
    assert_eq!(
        header(&full, "content-disposition").split(';').next(),
        Some("inline")
    );
    assert_eq!(header(&full, "etag"), format!("\"{leaf}.dag-json\""));
    let full = full.bytes().await.unwrap();
    let part = node
        .get(&format!("/ipfs/{leaf}"), &[("range", "bytes=2-5")])
        .await;
    assert_eq!(
        (part.status().as_u16(), part.bytes().await.unwrap()),
        (206, full.slice(2..6))
    );
    let head = node
        .request(Method::HEAD, &format!("/ipfs/{leaf}"), &[])
        .await;
    assert_eq!(header(&head, "content-length"), full.len().to_string());
    let browser = [("accept", "text/html,*/*;q=0.8")];
    assert_eq!(
        node.get(&format!("/ipfs/{root}"), &browser).await.status(),
        301
    );
    let page = node
        .get(&format!("/ipfs/{root}/"), &browser)
        .await
        .text()
        .await
        .unwrap();
    assert!(page.contains(&format!("href=\"/ipfs/{leaf}\"")), "{page}");
    let page = node
        .get(&format!("/ipfs/{leaf}/"), &browser)
        .await
        .text()
        .await
        .unwrap();
    assert!(
        page.contains("&lt;b&gt;leaf&lt;/b&gt;") && !page.contains("<b>leaf"),
        "{page}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_record_can_be_transferred_to_another_node() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    let publish = async |value: &str| {
        let args = [("arg", value), ("allow-offline", "true"), ("ttl", "90s")];
        node.rpc.call("name/publish", &args).await["Name"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let record = async |name: &str| {
        let response = node
            .get(&format!("/ipns/{name}?format=ipns-record"), &[])
            .await;
        assert_eq!(
            header(&response, "content-type"),
            "application/vnd.ipfs.ipns-record"
        );
        let age = header(&response, "cache-control");
        assert!(
            matches!(age.as_str(), "public, max-age=90" | "public, max-age=89"),
            "{age}"
        );
        response.bytes().await.unwrap().to_vec()
    };
    // The IPNS name is published twice, each time with an identity CID, which contains its content
    // inline.
    let name = publish("/ipfs/bafkqabtimvwgy3yk").await;
    let first = record(&name).await;
    publish("/ipfs/bafkqaaa").await;
    let second = record(&name).await;
    let key = format!("/ipns/{name}");
    let put = async |bytes: &[u8]| {
        let args = [("arg", key.as_str()), ("allow-offline", "true")];
        other
            .rpc
            .try_send("routing/put", &args, vec![bytes.to_vec()])
            .await
    };
    put(&first).await.unwrap();
    assert_eq!(other.get(&key, &[]).await.text().await.unwrap(), "hello\n");
    put(&second).await.unwrap();
    assert_eq!(other.get(&key, &[]).await.text().await.unwrap(), "");
    assert!(
        put(&first)
            .await
            .unwrap_err()
            .contains("can't replace a newer value with an older value")
    );
    assert!(put(b"no record").await.is_err());
    let stored = other
        .rpc
        .call("routing/get", &[("arg", &key), ("offline", "true")])
        .await;
    let stored = base64::engine::general_purpose::STANDARD
        .decode(stored["Extra"].as_str().unwrap())
        .unwrap();
    assert_eq!(stored, second);
    let peer = node.node.peer().to_string();
    let moved = other.get(&format!("/ipns/{peer}/x"), &[]).await;
    assert_eq!(
        (moved.status().as_u16(), header(&moved, "location")),
        (302, format!("{key}/x"))
    );
    for (path, status) in [
        ("/ipns/example.test?format=ipns-record", 400),
        ("/ipfs/bafkqaaa?format=ipns-record", 400),
    ] {
        assert_eq!(other.get(path, &[]).await.status(), status, "{path}");
    }
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tar_download_rejects_paths_outside_its_root() {
    let node = LocalNode::start().await;
    let root = node.add_directory(&[("a/b.txt", b"packed")]).await;
    let archive = node.get(&format!("/ipfs/{root}?format=tar"), &[]).await;
    assert_eq!(header(&archive, "content-type"), "application/x-tar");
    assert_eq!(header(&archive, "etag"), format!("W/\"{root}.x-tar\""));
    let archive = archive.bytes().await.unwrap();
    let has = |text: &str| {
        archive
            .windows(text.len())
            .any(|part| part == text.as_bytes())
    };
    assert!(archive.len() % 512 == 0 && has(&format!("{root}/a/b.txt")) && has("packed"));
    let evil = directory(&node, "../../.profile", "bafkqabtimvwgy3yk").await;
    let refused = node.get(&format!("/ipfs/{evil}?format=tar"), &[]).await;
    assert_eq!(refused.status(), 500);
    assert!(
        refused
            .text()
            .await
            .unwrap()
            .contains("paths outside the root are not allowed")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn range_request_needs_only_the_blocks_in_its_range() {
    let node = LocalNode::start().await;
    let bytes: Vec<u8> = (0..3000u32).map(|at| (at / 1000) as u8 + b'a').collect();
    let args = [
        ("chunker", "size-1000"),
        ("raw-leaves", "true"),
        ("pin", "false"),
    ];
    let root = node.rpc.send("add", &args, vec![bytes.clone()]).await[0]["Hash"]
        .as_str()
        .unwrap()
        .to_owned();
    let refs = node.rpc.call_raw("refs", &[("arg", &root)]).await.unwrap();
    let refs: Vec<Value> = serde_json::Deserializer::from_slice(&refs)
        .into_iter()
        .map(Result::unwrap)
        .collect();
    let middle = refs[1]["Ref"].as_str().unwrap();
    let path = format!("/ipfs/{root}");
    node.rpc
        .call_raw("block/rm", &[("arg", middle)])
        .await
        .unwrap();
    for (range, expected) in [
        ("bytes=990-999", &bytes[990..1000]),
        ("bytes=-5,0-3", &bytes[2995..]),
    ] {
        let part = within(range, node.get(&path, &[("range", range)])).await;
        assert_eq!(
            (part.status().as_u16(), part.bytes().await.unwrap().to_vec()),
            (206, expected.to_vec())
        );
    }
    for range in ["0:999", "2000:*", "-1000:-1"] {
        let query = format!("{path}?format=car&dag-scope=entity&entity-bytes={range}");
        let car = within(range, node.get(&query, &[]))
            .await
            .bytes()
            .await
            .unwrap();
        assert!(
            (1000..1500).contains(&car.len()),
            "{range}: {} bytes",
            car.len()
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_listing_escapes_entry_names() {
    let node = LocalNode::start().await;
    for (name, href) in [
        (
            "<script>alert(1)</script>",
            "%3Cscript%3Ealert%281%29%3C%2Fscript%3E",
        ),
        ("\" onclick=\"x", "%22%20onclick=%22x"),
        ("/evil.example", "%2Fevil.example"),
        ("a#b?c%20", "a%23b%3Fc%2520"),
        ("javascript:x", "javascript:x"),
    ] {
        let root = directory(&node, name, "bafkqabtimvwgy3yk").await;
        let response = node.get(&format!("/ipfs/{root}/"), &[]).await;
        assert!(header(&response, "content-security-policy").starts_with("default-src 'none'"));
        let page = response.text().await.unwrap();
        assert!(
            page.contains(&format!("<a href=\"/ipfs/{root}/{href}\">")),
            "{name}: {page}"
        );
        assert!(
            !page.contains("<script") && !page.contains("onclick=\"x"),
            "{name}: {page}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_block_does_not_crash_or_hang_the_gateway() {
    let node = LocalNode::start().await;
    for codec in ["dag-pb", "dag-cbor", "dag-json"] {
        for bytes in [
            &b"\xff\xff\xff\xff\xff"[..],
            &[0x9b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
            &[0x81; 4096],
        ] {
            let rows = node
                .rpc
                .send("block/put", &[("cid-codec", codec)], vec![bytes.to_vec()])
                .await;
            let cid = rows[0]["Key"].as_str().unwrap();
            for query in ["/", "/a", "?format=car", "?format=tar", "/a?format=car"] {
                let path = format!("/ipfs/{cid}{query}");
                // Ignore errors while reading the body, because the gateway aborts a response that
                // has already started when it finds a corrupt block.
                let response = within(&path, node.get(&path, &[("accept", "text/html")])).await;
                let _ = response.bytes().await;
            }
        }
    }
    assert_eq!(
        node.get("/ipfs/bafkqabtimvwgy3yk", &[])
            .await
            .text()
            .await
            .unwrap(),
        "hello\n"
    );
    within("the end", node.stop()).await;
}

/// Changes the first byte of `block` in the pack files below `dir`, and returns the number of
/// changed files.
fn corrupt_in_packs(dir: &Path, block: &[u8]) -> usize {
    let mut n_changed = 0;
    for path in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            n_changed += corrupt_in_packs(&path, block);
        } else if path
            .extension()
            .is_some_and(|extension| extension == "pack")
            && let Some(at) = fs::read(&path)
                .unwrap()
                .windows(block.len())
                .position(|bytes| bytes == block)
        {
            let mut file = fs::OpenOptions::new().write(true).open(&path).unwrap();
            file.seek(SeekFrom::Start(at as u64)).unwrap();
            file.write_all(&[!block[0]]).unwrap();
            n_changed += 1;
        }
    }
    n_changed
}

/// A peer vouches for its replica of a direct pin if an offline `block/stat` succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn block_stat_notices_a_corrupt_block() {
    let node = LocalNode::start().await;
    let block = b"the only block of a direct pin".repeat(30);
    let rows = node
        .rpc
        .send("block/put", &[("cid-codec", "raw")], vec![block.clone()])
        .await;
    let args = [
        ("arg", rows[0]["Key"].as_str().unwrap()),
        ("offline", "true"),
    ];
    assert_eq!(corrupt_in_packs(node.dir.path(), &block), 1);
    assert!(node.rpc.call_raw("block/stat", &args).await.is_err());
    node.stop().await;
}
