//! Compares CAR imports with the results of ipfs-cluster 1.1.6 in `fixtures/add/cars.jsonl`.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use cluster_types::api::{self, EntryKind};
use cluster_types::{AddParams, Cid, Format};
use serde_json::Value;
use test_recipes::Data;

use super::{FakeHost, Item, MemoryUpload, add, entry, params, pinned};
use crate::adder::Error;

fn car_params() -> AddParams {
    AddParams {
        format: Format::Car,
        ..params()
    }
}

fn upload(name: &str, car: Bytes) -> MemoryUpload {
    MemoryUpload::new([(entry(name.as_bytes(), EntryKind::File), car)])
}

#[tokio::test]
async fn car_imports_match_go() {
    for line in include_str!("../../../../fixtures/add/cars.jsonl").lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let car: Bytes = BASE64_STANDARD
            .decode(case["car"].as_str().unwrap())
            .unwrap()
            .into();
        let host = Arc::new(FakeHost::new());
        // A CAR import ignores the chunker, hash and CID version, even if they are invalid.
        let params = AddParams {
            chunker: "foo".into(),
            hash: "nope".into(),
            cid_version: 9,
            ..car_params()
        };
        let (events, error) = add(params, upload("x.car", car), &host).await;
        let expected = match case["error"].as_str() {
            // The Go implementation has no decoder for DAG-JSON. The block is not JSON, so it is
            // refused here too.
            Some(text) if text.ends_with("(0x129)") => {
                Some("invalid char while expecting start of value: 0x68")
            }
            recorded => recorded,
        };
        assert_eq!(
            error.map(|error| error.to_string()).as_deref(),
            expected,
            "{line}"
        );
        if let Some(cid) = case["cid"].as_str() {
            let [event] = &events[..] else {
                panic!("{events:?}")
            };
            assert_eq!(event.cid.unwrap().to_string(), cid, "{line}");
            assert_eq!(
                (event.bytes, event.size),
                (
                    case["bytes"].as_u64().unwrap(),
                    case["size"].as_u64().unwrap()
                )
            );
            assert_eq!(event.name, "x.car");
            assert_eq!(pinned(&host), [event.cid.unwrap()]);
        } else {
            assert_eq!((events.len(), pinned(&host).len()), (0, 0), "{line}");
        }
    }
}

/// Imports a CAR file with one raw block. Covers test vector E03.
#[tokio::test]
async fn car_with_one_raw_block_is_imported() {
    let hex = "3aa265726f6f747381d82a58250001551220b94d27b9934d3e08a52e52d7da7dabfac484efe37a5380ee9088f7ace2efcde9\
               6776657273696f6e012f01551220b94d27b9934d3e08a52e52d7da7dabfac484efe37a5380ee9088f7ace2efcde9\
               68656c6c6f20776f726c64";
    let host = Arc::new(FakeHost::new());
    let car = hex::decode(hex).unwrap();
    let (events, error) = add(car_params(), upload("x", car.clone().into()), &host).await;
    assert_eq!(error, None);
    let cid = events[0].cid.unwrap();
    assert_eq!(
        cid.to_string(),
        "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
    );
    assert_eq!((events[0].bytes, events[0].size), (11, 0));
    host.assert_complete(cid);
    // A CAR file with only a header is a bad request.
    let (_, error) = add(car_params(), upload("x", car[..59].to_vec().into()), &host).await;
    assert!(api::Error::from(error.unwrap()).is_bad_request());
}

#[tokio::test]
async fn car_must_be_an_unwrapped_top_level_file() {
    let host = Arc::new(FakeHost::new());
    let error = Some(Error::car("expected CAR file is not of type file"));
    assert_eq!(
        add(car_params(), upload("folder/a.car", Bytes::new()), &host)
            .await
            .1,
        error
    );
    assert_eq!(
        add(car_params(), MemoryUpload::of(&[Item::Dir("d")]), &host)
            .await
            .1,
        error
    );
    let wrapped = AddParams {
        wrap_with_directory: true,
        ..car_params()
    };
    let error = Some(Error::car("cannot wrap a CAR file upload"));
    assert_eq!(
        add(wrapped, upload("a", Bytes::new()), &host).await.1,
        error
    );
    assert_eq!(
        add(car_params(), MemoryUpload::of(&[]), &host).await.1,
        Some(Error::NoParts)
    );
}

/// Builds a CARv1 file with one root and the given blocks.
fn car(root: Cid, blocks: &[(Cid, Bytes)]) -> Bytes {
    let link = root.to_bytes();
    let mut header = b"\xa2\x65roots\x81\xd8\x2a\x58".to_vec();
    header.extend([link.len() as u8 + 1, 0]);
    header.extend(link);
    header.extend(b"\x67version\x01");
    let mut car = Vec::new();
    let sections = blocks
        .iter()
        .map(|(cid, data)| [&cid.to_bytes()[..], data].concat());
    for section in [header].into_iter().chain(sections) {
        car.extend_from_slice(unsigned_varint::encode::usize(
            section.len(),
            &mut Default::default(),
        ));
        car.extend(section);
    }
    car.into()
}

/// A directory tree keeps its root and blocks when it is imported again as a CAR file. Covers test
/// vector D04.
#[tokio::test]
async fn tree_reimported_as_car_keeps_its_root_and_blocks() {
    let vectors = include_str!("../../../../fixtures/add/vectors.jsonl").lines();
    let mut vectors = vectors.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let tree = vectors.find(|vector| vector["id"] == "D01").unwrap();
    let (params, tree) = super::vectors::case(&tree, &mut Data::default()).unwrap();
    let files = Arc::new(FakeHost::new());
    let (events, _) = add(params, tree, &files).await;
    let root = events.last().unwrap().cid.unwrap();
    let blocks: Vec<_> = files
        .recorded()
        .blocks
        .iter()
        .map(|(cid, data)| (*cid, data.clone()))
        .collect();
    assert_eq!(blocks.len(), 28);
    let again = Arc::new(FakeHost::new());
    let (events, error) = add(car_params(), upload("x.car", car(root, &blocks)), &again).await;
    assert_eq!(error, None);
    assert_eq!((events.len(), pinned(&again)), (1, vec![root]));
    assert_eq!(again.recorded().blocks, files.recorded().blocks);
}

#[tokio::test]
async fn only_empty_parts_and_form_fields_may_follow_a_car() {
    let cid = Cid::new_v1(crate::RAW, crate::hash::digest(0x12, 32, b"x").unwrap());
    let file = car(cid, &[(cid, Bytes::from("x"))]);

    for (name, content, is_refused) in [
        ("b.car", file.clone(), true),
        ("", file.clone(), true),
        ("notes.txt", Bytes::from("text"), true),
        ("", Bytes::from("Submit"), false),
        ("empty", Bytes::new(), false),
    ] {
        let host = Arc::new(FakeHost::new());
        let parts = [
            Item::File("a.car", file.clone()),
            Item::File("", Bytes::new()),
            Item::File(name, content),
        ];
        let (events, error) = add(car_params(), MemoryUpload::of(&parts), &host).await;

        if is_refused {
            let message = error.unwrap().to_string();
            assert!(message.contains(&format!("part {name:?}")), "{message}");
            assert!(events.is_empty() && pinned(&host).is_empty(), "{name}");
        } else {
            assert_eq!((error, pinned(&host)), (None, vec![cid]), "{name}");
        }
    }
}

/// Imports a CAR file with one block. Returns its CID, the pinned CIDs and the error.
async fn import_block(codec: u64, data: &[u8]) -> (Cid, Vec<Cid>, Option<Error>) {
    let cid = Cid::new_v1(codec, crate::hash::digest(0x12, 32, data).unwrap());
    let host = Arc::new(FakeHost::new());
    let file = car(cid, &[(cid, Bytes::copy_from_slice(data))]);
    let (_, error) = add(car_params(), upload("x.car", file), &host).await;
    (cid, pinned(&host), error)
}

#[tokio::test]
async fn car_may_hold_every_codec_that_ipfs_can_pin() {
    let blocks: [(u64, &[u8]); 6] = [
        (crate::DAG_CBOR, b"\xa1\x63\x00\xe9\x07\x01"),
        (crate::DAG_CBOR, b"\x9f\xc1\x01\xff"),
        (crate::CBOR, b"\x01"),
        (crate::DAG_JSON, br#"[{"/":"bafkqaaa"}]"#),
        (crate::JSON, b"{}"),
        (crate::GIT_RAW, b"blob 1\0a"),
    ];
    for (codec, data) in blocks {
        let (cid, pins, error) = import_block(codec, data).await;
        assert_eq!((pins, error), (vec![cid], None), "{codec:#x}");
    }
}

#[tokio::test]
async fn block_too_large_for_bitswap_is_refused() {
    let limit = (4 << 20) - 18;
    let (cid, pins, error) = import_block(crate::RAW, &vec![7; limit]).await;
    assert_eq!((pins, error), (vec![cid], None));
    let (cid, pins, error) = import_block(crate::RAW, &vec![7; limit + 1]).await;
    let message = error.unwrap().to_string();
    assert!(
        message.contains(&format!("block {cid} has 4194287 bytes")),
        "{message}"
    );
    assert!(
        message.contains("more than 4194286 bytes") && pins.is_empty(),
        "{message}"
    );
}
