//! Tests of the options that only Kubo's `add` has. They need no daemon; the CIDs are those of Kubo
//! 0.42.0.

use std::sync::Arc;

use bytes::Bytes;
use cluster_api::rpc::add::{AddRequest, ImportDefaults};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::commands::ADD;
use cluster_types::go::query::Query;
use cluster_types::{AddParams, PinType};
use futures::StreamExt as _;
use serde_json::{Value, json};
use test_recipes::names;

use super::random_uploads::BOUNDARY;
use super::{FakeHost, pinned};
use crate::adder;
use crate::names::IDENTITY;

/// Returns the `Import` section that Kubo's profile `unixfs-v1-2025` writes.
pub(super) fn profile_2025() -> Value {
    json!({
        "CidVersion": 1,
        "UnixFSRawLeaves": true,
        "UnixFSChunker": "size-1048576",
        "HashFunction": "sha2-256",
        "UnixFSFileMaxLinks": 1024,
        "UnixFSDirectoryMaxLinks": 0,
        "UnixFSHAMTDirectoryMaxFanout": 256,
        "UnixFSHAMTDirectorySizeThreshold": "256KiB",
        "UnixFSHAMTDirectorySizeEstimation": "block",
        "UnixFSDAGLayout": "balanced",
    })
}

/// Runs Kubo's `add` with the `Import` section `import`. Returns each event as JSON, and an error
/// after `!`.
pub(super) async fn kubo_add(
    query: &str,
    import: &Value,
    body: Vec<u8>,
    host: &Arc<FakeHost>,
) -> Vec<String> {
    let request = http::Request::post(format!("/api/v0/add?{query}"))
        .header(
            "Content-Type",
            format!("multipart/form-data; boundary={BOUNDARY}"),
        )
        .body(Bytes::from(body).into());
    let call = Call::parse(&ADD, None, request.unwrap()).unwrap();
    let base = AddParams {
        shard: Query::parse(query).contains("shard"),
        ..AddParams::default()
    };
    let request = match AddRequest::parse(&call, &ImportDefaults::parse(import).unwrap(), base) {
        Ok(request) => request,
        Err(failure) => return vec![format!("! {failure}")],
    };
    let upload = Box::new(call.files().unwrap());
    let events: Vec<_> = adder::import(request.params, request.import, upload, host.clone())
        .collect()
        .await;
    let lines = events.into_iter().filter_map(|event| match event {
        Ok(event) => Some(
            serde_json::to_value(request.output.event(event)?)
                .unwrap()
                .to_string(),
        ),
        Err(error) => Some(format!("! {}", request.output.failure(&error.into()))),
    });
    lines.collect()
}

/// Builds a multipart body from paths and contents. A path that ends with a slash is a directory.
fn body(parts: &[(&str, &str)]) -> Vec<u8> {
    let parts = parts.iter().map(|(path, content)| {
        let kind = if path.ends_with('/') { "x-directory" } else { "octet-stream" };
        format!(
            "--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"file?mode=0750&mtime=1600000000\"; \
             filename=\"{path}\"\r\nContent-Type: application/{kind}\r\n\r\n{content}\r\n"
        )
    });
    (parts.collect::<String>() + &format!("--{BOUNDARY}--\r\n")).into_bytes()
}

fn tree() -> Vec<u8> {
    let long = "0123456789".repeat(10);
    body(&[
        ("d/", ""),
        ("d/a", "a"),
        ("d/b", &long),
        ("d/empty/", ""),
        ("d/sub/", ""),
        ("d/sub/c", "c"),
    ])
}

#[tokio::test]
async fn options_give_their_known_cids() {
    for (query, expected) in [
        ("inline", "QmPkb1W4PaXtJk1SPhat8L9ZfzKW1tD8JUcbTR1j4F3WB5"),
        (
            "empty-dirs=false",
            "QmdLB5MLtEdArNrnj4oJan9WFLxwUR9s8iecM8E5EW7368",
        ),
        (
            "chunker=size-10&max-file-links=3",
            "QmZf5xS2EmNuCwjXEREvtgi3q8kWfCLVvfJrPyQsqs5eMp",
        ),
        (
            "max-directory-links=2&max-hamt-fanout=8",
            "QmaWWvWMw4nC5rmdSY3YoL4JMZCqbT5x61xS8oBooiybBX",
        ),
        (
            "preserve-mode&preserve-mtime",
            "QmZY6K8Pqo8fMgmDiLUkQKxNMvzESXkRab2XXHsLSNXPGM",
        ),
        (
            "mode=420&mtime=-5&mtime-nsecs=7",
            "QmVc93qTdvkp83Et8FZPN2TkCN6KCoME3DTthXaeMtXbrY",
        ),
    ] {
        let host = Arc::new(FakeHost::new());
        kubo_add(query, &Value::Null, tree(), &host).await;
        assert_eq!(pinned(&host)[0].to_string(), expected, "{query}");
        host.assert_complete(pinned(&host)[0]);
        assert!(
            host.recorded()
                .puts
                .iter()
                .all(|cid| cid.hash().code() != IDENTITY),
            "{query}"
        );
        assert_eq!(host.recorded().starts.len(), 1, "{query}");
    }
}

/// The directory of test vector B27 is one byte above the threshold.
#[tokio::test]
async fn profile_of_2025_measures_directories_by_their_block() {
    for (last, is_hamt) in [(21, false), (22, true)] {
        let paths: Vec<_> = names(4766, 11, last, "hamt-unixfs-v1-2025")
            .iter()
            .map(|name| format!("d/{name}"))
            .collect();
        let parts: Vec<_> = paths.iter().map(|path| (path.as_str(), "x")).collect();
        let host = Arc::new(FakeHost::new());
        kubo_add("", &profile_2025(), body(&parts), &host).await;
        let root = pinned(&host)[0];
        if is_hamt {
            assert_eq!(
                root.to_string(),
                "bafybeiegvuterwurhdtkikfhbxcldohmxp566vpjdofhzmnhv6o4freidu"
            );
        } else {
            assert_eq!(host.recorded().blocks[&root].len(), 262_144);
        }
    }
}

#[tokio::test]
async fn only_hash_stores_and_pins_nothing() {
    for query in ["n", "n&shard"] {
        let host = Arc::new(FakeHost::new());
        let events = kubo_add(query, &Value::Null, tree(), &host).await;
        assert_eq!(
            events,
            kubo_add("", &Value::Null, tree(), &Arc::new(FakeHost::new())).await
        );
        assert!(pinned(&host).is_empty());
        assert!(host.recorded().starts.is_empty());
    }
}

#[tokio::test]
async fn inlined_upload_is_allocated_and_pinned() {
    let host = Arc::new(FakeHost::new());
    kubo_add(
        "inline&raw-leaves",
        &Value::Null,
        body(&[("a", "a")]),
        &host,
    )
    .await;
    assert_eq!(pinned(&host)[0].to_string(), "bafkqaalb");
    assert!(host.recorded().starts.is_empty());
    assert_eq!(
        host.recorded().pins[0].allocations.as_ref().map(Vec::len),
        Some(1)
    );

    let host = Arc::new(FakeHost::new());
    kubo_add("inline&shard", &Value::Null, body(&[("a", "a")]), &host).await;
    let types: Vec<_> = host
        .recorded()
        .pins
        .iter()
        .map(|pin| pin.pin_type)
        .collect();
    assert_eq!(types, [PinType::Shard, PinType::ClusterDag, PinType::Meta]);
}

#[tokio::test]
async fn progress_has_the_full_path_and_the_metadata_of_its_root() {
    let events = kubo_add(
        "progress&silent",
        &Value::Null,
        tree(),
        &Arc::new(FakeHost::new()),
    )
    .await;
    assert_eq!(
        events[0],
        json!({"Name": "d/a", "Bytes": 1, "Mode": "0750", "Mtime": 1_600_000_000}).to_string()
    );
    assert_eq!(
        events.iter().filter(|event| event.contains("Hash")).count(),
        3,
        "only the directories"
    );
}
