//! Tests the embedded node's HTTP gateway as browsers and download tools use it.

use std::time::{Duration, Instant};

use test_support::eventually;

use crate::drivers::local_node::{LocalNode, within};

fn header(response: &reqwest::Response, name: &str) -> String {
    response
        .headers()
        .get(name)
        .map(|value| value.to_str().unwrap().to_owned())
        .unwrap_or_default()
}

/// Returns `n` bytes of non-repeating content.
fn content(n: usize) -> Vec<u8> {
    (0..n as u32)
        .flat_map(|at| at.wrapping_mul(2_654_435_761).to_be_bytes())
        .take(n)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_responses_are_cached_for_the_record_ttl() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    node.connect(&other).await;
    let root = node.add_directory(&[("page.html", b"<p>one</p>")]).await;
    let value = format!("/ipfs/{root}");
    let args = [("arg", value.as_str()), ("ttl", "90s")];
    let published = async || node.rpc.call_raw("name/publish", &args).await.is_ok();
    eventually("the name is published", published)
        .await
        .unwrap();
    let keys = node.rpc.call("key/list", &[]).await;
    let name = format!("/ipns/{}", keys["Keys"][0]["Id"].as_str().unwrap());
    for path in [
        "/page.html",
        "/",
        "/page.html?format=raw",
        "/page.html?format=car",
    ] {
        let response = node.get(&format!("{name}{path}"), &[]).await;
        assert_eq!(response.status(), 200, "{path}");
        let caching = header(&response, "cache-control");
        let age = caching
            .strip_prefix("public, max-age=")
            .unwrap_or_else(|| panic!("{path}: {caching:?}"));
        let age: u64 = age.split(',').next().unwrap().parse().unwrap();
        assert!(
            (80..=90).contains(&age) && !caching.contains("immutable"),
            "{path}: {caching}"
        );
        let etag = header(&response, "etag");
        let same = node
            .get(&format!("{name}{path}"), &[("if-none-match", &etag)])
            .await;
        assert_eq!(same.status(), 304, "{path}");
        assert!(
            !header(&same, "cache-control").contains("immutable"),
            "{path}"
        );
    }
    let fixed = node.get(&format!("{value}/page.html"), &[]).await;
    assert_eq!(
        header(&fixed, "cache-control"),
        "public, max-age=29030400, immutable"
    );
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn if_range_prevents_resuming_across_versions() {
    let node = LocalNode::start().await;
    let bytes = content(600_000);
    let root = node.add_directory(&[("a.bin", &bytes)]).await;
    let path = format!("/ipfs/{root}/a.bin");
    let full = node.get(&path, &[]).await;
    assert_eq!(header(&full, "x-ipfs-roots").split(',').count(), 2);
    let etag = header(&full, "etag");
    let range = ("range", "bytes=599990-");
    let rest = node.get(&path, &[range, ("if-range", &etag)]).await;
    assert_eq!(
        (rest.status().as_u16(), header(&rest, "content-range")),
        (206, "bytes 599990-599999/600000".into())
    );
    assert_eq!(rest.bytes().await.unwrap(), bytes[599_990..]);
    let weak = format!("W/{etag}");
    for other in ["\"another\"", &weak, "Fri, 01 Jan 2100 00:00:00 GMT"] {
        let all = node.get(&path, &[range, ("if-range", other)]).await;
        assert_eq!(all.status(), 200, "{other}");
        assert_eq!(all.bytes().await.unwrap(), bytes, "{other}");
    }
    node.stop().await;
}

/// Returns the root CID of a CAR file and the CIDs of its blocks.
fn cids(mut car: &[u8]) -> (String, Vec<String>) {
    let mut section = || {
        let (len, rest) = unsigned_varint::decode::u64(car).ok()?;
        let (section, rest) = rest.split_at(len as usize);
        car = rest;
        Some(section.to_vec())
    };
    let head = section().unwrap();
    // In the CAR header, the root CID follows CBOR tag 42, a byte string header of one or two
    // bytes, and a zero byte.
    let at = head
        .windows(2)
        .position(|bytes| bytes == [0xd8, 0x2a])
        .unwrap()
        + 2;
    let at = at + if head[at] == 0x58 { 3 } else { 2 };
    let root = cid::Cid::read_bytes(&head[at..]).unwrap().to_string();
    let mut blocks = Vec::new();
    while let Some(section) = section() {
        blocks.push(cid::Cid::read_bytes(&section[..]).unwrap().to_string());
    }
    (root, blocks)
}

#[tokio::test(flavor = "multi_thread")]
async fn car_contains_the_path_blocks_and_the_requested_scope() {
    let node = LocalNode::start().await;
    let root = node
        .add_directory(&[
            ("b/large", &content(700_000)),
            ("b/other", b"not asked for"),
            ("c", b"nor this"),
        ])
        .await;
    let resolve = async |path: &str| {
        let found = node
            .rpc
            .call("dag/resolve", &[("arg", &format!("{root}{path}"))])
            .await;
        found["Cid"]["/"].as_str().unwrap().to_owned()
    };
    let dir = resolve("/b").await;
    let large = resolve("/b/large").await;
    let get = async |query: &str| {
        let response = node.get(&format!("/ipfs/{root}/b{query}"), &[]).await;
        assert_eq!(response.status(), 200, "{query}");
        cids(&response.bytes().await.unwrap())
    };
    let (named, all) = get("/large?format=car").await;
    assert_eq!(
        (&named, &all[..3]),
        (&large, &[root.clone(), dir.clone(), large.clone()][..])
    );
    assert_eq!(
        all.len(),
        3 + 3,
        "two directories, the file's root and its three chunks"
    );
    assert_eq!(get("/large?format=car&dag-scope=block").await.1, all[..3]);
    assert_eq!(get("/large?format=car&dag-scope=entity").await.1, all);
    let part = get("/large?format=car&dag-scope=entity&entity-bytes=300000:400000")
        .await
        .1;
    assert_eq!(part, [&all[..3], &all[4..5]].concat());
    let end = get("/large?format=car&dag-scope=entity&entity-bytes=-10:*")
        .await
        .1;
    assert_eq!(end, [&all[..3], &all[5..]].concat());
    assert_eq!(
        get("?format=car&dag-scope=entity").await.1,
        [root.clone(), dir.clone()]
    );
    assert_eq!(
        get("/none?format=car").await,
        ("bafkqaaa".into(), vec![root.clone(), dir])
    );
    let refused = node
        .get(&format!("/ipfs/{root}?format=car&dag-scope=half"), &[])
        .await;
    assert_eq!(refused.status(), 400);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn car_repeats_blocks_only_with_dups() {
    let node = LocalNode::start().await;
    let root = node
        .add_directory(&[("one", b"the same"), ("two", b"the same")])
        .await;
    let get = async |query: &str, accept: &str| {
        let response = node
            .get(&format!("/ipfs/{root}{query}"), &[("accept", accept)])
            .await;
        assert_eq!(
            (
                response.status().as_u16(),
                header(&response, "accept-ranges")
            ),
            (200, "none".into())
        );
        let kind = header(&response, "content-type");
        let location = header(&response, "content-location");
        (
            kind,
            location,
            cids(&response.bytes().await.unwrap()).1.len(),
        )
    };
    let kind = |dups: &str| format!("application/vnd.ipld.car; version=1; order=dfs; dups={dups}");
    assert_eq!(
        get("?format=car", "*/*").await,
        (kind("n"), String::new(), 3)
    );
    // With duplicates included, the CAR file has five blocks: the directory, and a file node and a
    // data block for each of the two files.
    assert_eq!(
        get("?format=car&car-dups=y", "*/*").await,
        (kind("y"), String::new(), 5)
    );
    let named = format!("/ipfs/{root}?car-dups=y&format=car");
    assert_eq!(
        get("", "application/vnd.ipld.car; dups=y").await,
        (kind("y"), named, 5)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_if_cached_fails_fast_for_missing_content() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    node.connect(&other).await;
    let root = node.add_directory(&[("here", b"this is here")]).await;
    let cached = [("cache-control", "only-if-cached")];
    let here = node.get(&format!("/ipfs/{root}/here"), &cached).await;
    assert_eq!(
        (here.status().as_u16(), here.text().await.unwrap()),
        (200, "this is here".into())
    );
    let absent = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    let name = "k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8";
    for path in [
        format!("/ipfs/{absent}"),
        format!("/ipfs/{absent}?format=car"),
        format!("/ipns/{name}/x"),
    ] {
        let began = Instant::now();
        let response = node
            .get(&path, &[("cache-control", "max-stale=5, only-if-cached")])
            .await;
        assert_eq!(response.status(), 412, "{path}");
        assert!(
            began.elapsed() < Duration::from_secs(10),
            "{path}: {:?}",
            began.elapsed()
        );
        assert!(
            response
                .text()
                .await
                .unwrap()
                .contains("not in local datastore")
        );
    }
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_has_its_content_type_and_the_requested_filename() {
    let node = LocalNode::start().await;
    let png = b"\x89PNG\r\n\x1a\n and so on".as_slice();
    let files: [(&str, &[u8], &str); 5] = [
        ("a.txt", b"text", "text/plain; charset=utf-8"),
        ("page.html", b"<p>", "text/html"),
        ("style.css", b"p {}", "text/css; charset=utf-8"),
        ("picture", png, "image/png"),
        ("notes", b"just words", "text/plain; charset=utf-8"),
    ];
    let root = node
        .add_directory(&files.map(|(name, bytes, _)| (name, bytes)))
        .await;
    for (name, _, kind) in files {
        let response = node.get(&format!("/ipfs/{root}/{name}"), &[]).await;
        assert_eq!(
            (
                header(&response, "content-type").as_str(),
                header(&response, "content-disposition")
            ),
            (kind, String::new())
        );
    }
    let path = format!("/ipfs/{root}/picture?filename=M%C3%BC%20x.txt");
    let named = node.get(&path, &[]).await;
    assert_eq!(header(&named, "content-type"), "text/plain; charset=utf-8");
    let name = "filename=\"M_%20x.txt\"; filename*=UTF-8''M%C3%BC%20x.txt";
    assert_eq!(
        header(&named, "content-disposition"),
        format!("inline; {name}")
    );
    let saved = node.get(&format!("{path}&download=true"), &[]).await;
    assert_eq!(
        header(&saved, "content-disposition"),
        format!("attachment; {name}")
    );
    within("the end", node.stop()).await;
}
