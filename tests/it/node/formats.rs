//! Tests that the embedded node accepts blocks and CAR files produced by other programs.

use cid::Cid;
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::Value;

use crate::drivers::local_node::LocalNode;

fn section(cid: &[u8], data: &[u8]) -> Vec<u8> {
    let mut buffer = unsigned_varint::encode::usize_buffer();
    [
        unsigned_varint::encode::usize(cid.len() + data.len(), &mut buffer),
        cid,
        data,
    ]
    .concat()
}

/// Encodes a CARv1 file with one root.
fn car(root: &Cid, blocks: &[(Cid, Vec<u8>)]) -> Vec<u8> {
    let cid = root.to_bytes();
    let roots = [
        b"\xa2\x65roots\x81\xd8\x2a\x58",
        &[cid.len() as u8 + 1, 0][..],
        &cid,
        b"\x67version\x01",
    ]
    .concat();
    let blocks = blocks
        .iter()
        .flat_map(|(cid, data)| section(&cid.to_bytes(), data));
    section(&[], &roots).into_iter().chain(blocks).collect()
}

fn block_with_cid(codec: u64, data: &[u8]) -> (Cid, Vec<u8>) {
    (
        Cid::new_v1(codec, Code::Sha2_256.digest(data)),
        data.to_vec(),
    )
}

async fn import_and_pin(node: &LocalNode, car: Vec<u8>, root: &Cid) {
    let imported = node
        .rpc
        .send("dag/import", &[("stats", "true")], vec![car])
        .await;
    assert_eq!(
        imported[0]["Root"]["Cid"]["/"],
        root.to_string(),
        "{imported:?}"
    );
    assert_eq!(imported[0]["Root"]["PinErrorMsg"], "", "{imported:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn carv2_is_imported_and_its_index_ignored() {
    let node = LocalNode::start().await;
    let file = block_with_cid(0x55, b"in a CAR with an index");
    let inner = car(&file.0, std::slice::from_ref(&file));
    let begin = 11 + 40 + 9;
    let mut car_v2 = b"\x0a\xa1gversion\x02".to_vec();
    car_v2.extend([0; 16]);
    for number in [begin, inner.len() as u64, begin + inner.len() as u64] {
        car_v2.extend(number.to_le_bytes());
    }
    car_v2.extend([0; 9]);
    car_v2.extend(&inner);
    // Append a CARv2 index. An importer that failed to skip the index would misread it as another
    // block section.
    car_v2.extend([0x80, 0x08, 0xff, 0x1f, 7, 7, 7]);
    import_and_pin(&node, car_v2.clone(), &file.0).await;
    let got = node
        .rpc
        .call_raw("cat", &[("arg", &file.0.to_string())])
        .await
        .unwrap();
    assert_eq!(got, file.1);
    // A file that ends in the middle of a block is rejected.
    let cut = car_v2[..begin as usize + inner.len() - 3].to_vec();
    let refused = node
        .rpc
        .try_send("dag/import", &[], vec![cut])
        .await
        .unwrap_err();
    assert!(refused.contains("unexpected EOF"), "{refused}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn git_objects_and_cbor_with_other_tags_can_be_pinned() {
    let node = LocalNode::start().await;
    let body = b"hello";
    let blob = [format!("blob {}\0", body.len()).as_bytes(), body].concat();
    let blob = (Cid::new_v1(0x78, Code::Sha2_256.digest(&blob)), blob);
    // In CBOR diagnostic notation, the block is `[1(0), 55799({"a": link})]`.
    let link = blob.0.to_bytes();
    let tagged = [
        b"\x82\xc1\x00\xd9\xd9\xf7\xa1\x61a\xd8\x2a\x58",
        &[link.len() as u8 + 1, 0][..],
        &link,
    ]
    .concat();
    let tagged = block_with_cid(0x71, &tagged);
    let plain = block_with_cid(0x51, b"\x9f\xc1\x00\xff");
    import_and_pin(
        &node,
        car(&tagged.0, &[tagged.clone(), blob.clone()]),
        &tagged.0,
    )
    .await;
    import_and_pin(&node, car(&plain.0, std::slice::from_ref(&plain)), &plain.0).await;
    let pinned: Value = node
        .rpc
        .call("pin/ls", &[("arg", &blob.0.to_string())])
        .await;
    assert!(
        pinned["Keys"][blob.0.to_string()]["Type"]
            .as_str()
            .unwrap()
            .starts_with("indirect"),
        "{pinned}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_with_inlined_files_can_be_pinned_and_read() {
    let node = LocalNode::start().await;
    let mut dir = Vec::new();
    let mut cids = Vec::new();
    for (name, len) in [("a", 10u8), ("b", 64), ("c", 100), ("d", 128)] {
        let mut length = unsigned_varint::encode::u8_buffer();
        let length = unsigned_varint::encode::u8(len, &mut length);
        let data = vec![b'0' + len % 10; usize::from(len)];
        let cid = [&[1, 0x55, 0], length, &data].concat();
        cids.push(multibase::encode(multibase::Base::Base32Lower, &cid));
        let link = [
            section(&[], &cid),
            b"\x12\x01".to_vec(),
            name.into(),
            [&[0x18], length].concat(),
        ];
        dir.extend(
            [
                vec![0x12],
                section(&[], &[vec![0x0a], link.concat()].concat()),
            ]
            .concat(),
        );
    }
    dir.extend(b"\x0a\x02\x08\x01");
    let dir = block_with_cid(0x70, &dir);
    import_and_pin(&node, car(&dir.0, std::slice::from_ref(&dir)), &dir.0).await;
    node.rpc.call_raw("repo/gc", &[]).await.unwrap();
    let root = dir.0.to_string();
    for ((name, len), cid) in [("a", 10), ("b", 64), ("c", 100), ("d", 128)]
        .into_iter()
        .zip(&cids)
    {
        let content = vec![b'0' + (len % 10) as u8; len];
        for path in [&format!("{root}/{name}"), cid, &format!("/ipfs/{cid}")] {
            let got = node
                .rpc
                .call_raw("cat", &[("arg", path), ("offline", "true")])
                .await
                .unwrap();
            assert_eq!(got, content, "{path}");
        }
    }
    // Listings must show the identity CIDs of the inlined files unchanged.
    let listed = node.rpc.call("ls", &[("arg", &root)]).await;
    let hashes = listed["Objects"][0]["Links"]
        .as_array()
        .unwrap()
        .iter()
        .map(|link| &link["Hash"]);
    assert!(hashes.eq(&cids), "{listed}");
    let refs = node
        .rpc
        .call_raw("refs", &[("arg", &root), ("edges", "true")])
        .await
        .unwrap();
    let refs = String::from_utf8(refs).unwrap();
    let node_as_json = node
        .rpc
        .call_raw("dag/get", &[("arg", &root)])
        .await
        .unwrap();
    let indirect = node.rpc.call("pin/ls", &[("type", "indirect")]).await;
    for (name, cid) in ["a", "b", "c", "d"].iter().zip(&cids) {
        let resolved = node
            .rpc
            .call("dag/resolve", &[("arg", &format!("{root}/{name}"))])
            .await;
        assert_eq!(resolved["Cid"]["/"], **cid);
        assert_eq!(indirect["Keys"][cid]["Type"], "indirect", "{indirect}");
        assert!(refs.contains(&format!("{root} -\\u003e {cid}")), "{refs}");
    }
    let put = [("store-codec", "dag-pb"), ("input-codec", "dag-json")];
    let again = node.rpc.send("dag/put", &put, vec![node_as_json]).await;
    assert_eq!(again[0]["Cid"]["/"], root);
    let block = node
        .rpc
        .call_raw("block/get", &[("arg", &dir.0.to_string())])
        .await
        .unwrap();
    assert_eq!(block, dir.1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_with_a_long_cid_can_be_pinned_after_it_was_stored_as_a_raw_block() {
    let node = LocalNode::start().await;
    let inlined = [&[1, 0x55, 0, 100][..], &[7; 100][..]].concat();
    let link = [vec![0x0a], section(&[], &inlined), b"\x12\x01a".to_vec()].concat();
    let dir = [
        vec![0x12],
        section(&[], &link),
        b"\x0a\x02\x08\x01".to_vec(),
    ]
    .concat();
    let raw = block_with_cid(0x55, &dir);
    import_and_pin(&node, car(&raw.0, std::slice::from_ref(&raw)), &raw.0).await;
    let root = block_with_cid(0x70, &dir).0.to_string();
    node.rpc
        .call_raw("pin/add", &[("arg", &root), ("offline", "true")])
        .await
        .unwrap();
    node.stop().await;
}

/// Sends an RPC request whose query is already percent-encoded, and returns the body of the
/// response.
async fn post(node: &LocalNode, command: &str, form: String) -> Vec<u8> {
    let api = node.node.apis()[0].to_string();
    let url = format!(
        "http://127.0.0.1:{}/api/v0/{command}",
        api.rsplit('/').next().unwrap()
    );
    let request = reqwest::Client::new()
        .post(url)
        .header("content-type", "multipart/form-data; boundary=b");
    let response = request.body(form).send().await.unwrap();
    let status = response.status();
    let body = response.bytes().await.unwrap();
    assert_eq!(status, 200, "{command}: {body:?}");
    body.to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn names_of_any_bytes_are_listed_linked_and_read() {
    let node = LocalNode::start().await;
    let call = async |command: String| post(&node, &command, String::new()).await;
    // The names are percent-encoded, and each file contains its encoded name.
    let names = [
        "%01%20%25E9",
        "%E8",
        "%E9",
        "%EF%BF%BD",
        "%F0%9F",
        "%F4%8F%BF%A9",
    ];
    let part = |name| {
        format!("--b\r\nContent-Disposition: form-data; filename=\"{name}\"\r\n\r\n{name}\r\n")
    };
    let form = names.map(part).concat() + "--b--\r\n";
    for (directory, options) in [("plain", ""), ("sharded", "&max-directory-links=2")] {
        let added = post(
            &node,
            &format!("add?wrap-with-directory=true{options}"),
            form.clone(),
        )
        .await;
        let last = serde_json::Deserializer::from_slice(&added)
            .into_iter::<Value>()
            .last()
            .unwrap()
            .unwrap();
        let root = last["Hash"].as_str().unwrap();
        let listed = node.rpc.call("ls", &[("arg", root)]).await;
        assert_eq!(
            listed["Objects"][0]["Links"][4]["Name"], "\u{fffd}\u{fffd}",
            "{listed}"
        );
        let page = node
            .get(&format!("/ipfs/{root}/"), &[])
            .await
            .text()
            .await
            .unwrap();
        call(format!("files/cp?arg=/ipfs/{root}&arg=/{directory}")).await;
        for name in names {
            let path = format!("/ipfs/{root}/{name}");
            assert!(page.contains(&format!("href=\"{path}\"")), "{page}");
            assert_eq!(node.get(&path, &[]).await.text().await.unwrap(), name);
            assert_eq!(call(format!("cat?arg={path}")).await, name.as_bytes());
            call(format!(
                "files/mv?arg=/{directory}/{name}&arg=/{directory}/%FF{name}"
            ))
            .await;
            assert_eq!(
                call(format!("files/read?arg=/{directory}/%FF{name}")).await,
                name.as_bytes()
            );
        }
        assert!(
            call(format!("get?arg={root}/%E9")).await.contains(&0xe9),
            "the archive must keep the name"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ls_lists_links_of_any_codec_and_reads_only_dag_pb_targets() {
    let node = LocalNode::start().await;
    let absent = block_with_cid(0x55, b"absent").0;
    let document = block_with_cid(0x129, format!(r#"[{{"/":"{absent}"}}]"#).as_bytes());
    let link = |cid: &Cid, rest: &[u8]| {
        let fields = [&[0x0a][..], &section(&[], &cid.to_bytes()), rest].concat();
        [vec![0x12], section(&[], &fields)].concat()
    };
    let links = [
        link(&absent, b"\x12\x01a\x18\x06"),
        link(&document.0, b"\x12\x01b\x18\x09"),
    ]
    .concat();
    let directory = block_with_cid(0x70, &[&links[..], b"\x0a\x02\x08\x01"].concat());
    let file = car(&directory.0, &[directory.clone(), document.clone()]);
    node.rpc
        .send("dag/import", &[("pin-roots", "false")], vec![file])
        .await;
    // Each row has the UnixFS type and the size of an entry.
    for (cid, expected) in [
        (document.0, vec![(2, 0)]),
        (directory.0, vec![(2, 6), (0, 0)]),
    ] {
        let listed = node
            .rpc
            .call("ls", &[("arg", &cid.to_string()), ("offline", "true")])
            .await;
        let rows = listed["Objects"][0]["Links"].as_array().unwrap().iter();
        let rows = rows.map(|row| (row["Type"].as_u64().unwrap(), row["Size"].as_u64().unwrap()));
        assert!(rows.eq(expected), "{listed}");
    }
    node.stop().await;
}
