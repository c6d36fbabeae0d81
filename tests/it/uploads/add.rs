//! Tests uploads to peer processes: known inputs through the REST API and the proxy, and failing
//! destinations.

use cluster_compat::api::EntryKind;
use cluster_compat::go::query;
use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use serde_json::{Value, json};
use test_support::recipes::{self, Data, Recipe};
use test_support::{Peer, SECRET, eventually};

use crate::drivers::raw_http::{Body, RawResponse, exchange};
use crate::uploads::multipart_attacks::{form, named, part};

const CONTENT_TYPE: &str = "multipart/form-data; boundary=b";

/// Test uploads with more entries or bytes than these limits are skipped here; the importer's own
/// tests cover them.
const MAX_ENTRIES: usize = 2500;
const MAX_BYTES: usize = 400_000;

/// Encodes the files of a generated test upload as a multipart request body.
fn form_of(recipe: &Recipe) -> Body {
    let parts = recipe.entries.iter().map(|(entry, content)| {
        let name = named(&query::escape_raw(&entry.path));
        match &entry.kind {
            EntryKind::File => part(&name, content),
            EntryKind::Directory => part(
                &format!("{name}\r\nContent-Type: application/x-directory"),
                "",
            ),
            EntryKind::Symlink(target) => part(
                &format!("{name}\r\nContent-Type: application/symlink"),
                target,
            ),
        }
    });
    Body::Fixed(form(&parts.collect::<Vec<_>>()))
}

/// Parses a successful response, which is either newline-delimited JSON or one JSON array.
fn documents(response: &RawResponse) -> Vec<Value> {
    assert!(
        response.status == 200 && response.failure().is_none(),
        "{response:?}"
    );
    let documents = serde_json::Deserializer::from_str(&response.body).into_iter::<Value>();
    let documents: Vec<Value> = documents.map(Result::unwrap).collect();
    match &documents[..] {
        [Value::Array(list)] => list.clone(),
        _ => documents,
    }
}

/// Each test upload is added through both the REST API and the proxy. One streams its response and
/// the other buffers it, and they swap roles for each upload.
#[tokio::test(flavor = "multi_thread")]
async fn known_inputs_yield_known_cids_through_both_apis() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let mut data = Data::default();
    let mut n_added = 0;
    for line in include_str!("../../../fixtures/add/vectors.jsonl").lines() {
        let vector: Value = serde_json::from_str(line).unwrap();
        let id = vector["id"].as_str().unwrap();
        // The large inputs are skipped here because generating them is slow.
        if id.starts_with("C1") || id.starts_with('F') && id != "F22" {
            continue;
        }
        let Some(recipe) = recipes::read(&vector, &mut data) else {
            continue;
        };
        let n_bytes: usize = recipe
            .entries
            .iter()
            .map(|(_, content)| content.len())
            .sum();
        if recipe.entries.len() > MAX_ENTRIES || n_bytes > MAX_BYTES {
            continue;
        }
        let body = form_of(&recipe);
        let mut params = recipe.params;
        params.no_pin = true;
        params.stream_channels = n_added % 2 == 0;
        let options = params.to_query().encode();
        let response = exchange(
            &peer.path("rest"),
            &format!("/add?{options}"),
            CONTENT_TYPE,
            &body,
        )
        .await;
        let root = documents(&response).last().unwrap()["cid"].clone();
        assert_eq!(root, vector["cid"], "{id} through the REST API");
        params.stream_channels = !params.stream_channels;
        let trickle = if vector["params"]["layout"] == "trickle" {
            "&trickle=true"
        } else {
            ""
        };
        let options = params
            .to_query()
            .encode()
            .replace("&layout=trickle", trickle);
        let response = exchange(
            &peer.path("proxy"),
            &format!("/api/v0/add?{options}"),
            CONTENT_TYPE,
            &body,
        )
        .await;
        let last = documents(&response).last().unwrap().clone();
        assert_eq!(last["Hash"], vector["cid"], "{id} through the proxy");
        // The proxy omits `Size` for empty content.
        let size = &last["Size"];
        assert!(
            size.is_string() || size.is_null() && id.starts_with("A02"),
            "{id}: {last}"
        );
        assert!(
            daemon
                .blocks()
                .contains_key(vector["cid"].as_str().unwrap()),
            "{id} is in the daemon"
        );
        n_added += 1;
    }
    assert!(n_added > 60, "{n_added}");
    crate::uploads::add_faults::wait_until_unpinned(&daemon)
        .await
        .unwrap();
    eprintln!("{n_added} inputs through both APIs");
    assert!(peer.stop().await.success());
}

/// Builds an upload of three files. The last is large enough that blocks are sent while it is still
/// being received.
fn three_files() -> Body {
    Body::Fixed(form(&[
        part(&named("a"), "alpha"),
        part(&named("b"), "beta"),
        part(
            &named("c"),
            (0..600_000u32)
                .flat_map(u32::to_le_bytes)
                .collect::<Vec<u8>>(),
        ),
    ]))
}

/// The codec and hash function in the `block/put` request to the IPFS daemon are those of the
/// upload's first block.
#[tokio::test(flavor = "multi_thread")]
async fn block_put_uses_codec_and_hash_of_the_first_block() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    for (options, expected) in [
        ("", "cid-codec=dag-pb&mhlen=32&mhtype=sha2-256"),
        ("?cid-version=1", "cid-codec=raw&mhlen=32&mhtype=sha2-256"),
        (
            "?hash=blake2b-160&raw-leaves=false",
            "cid-codec=dag-pb&mhlen=20&mhtype=blake2b-160",
        ),
        ("?hash=sha3-512", "cid-codec=raw&mhlen=64&mhtype=sha3-512"),
    ] {
        let n_before = daemon.saw("block/put").len();
        let body = Body::Fixed(form(&[part(&named("a"), "alpha")]));
        documents(
            &exchange(
                &peer.path("rest"),
                &format!("/add{options}"),
                CONTENT_TYPE,
                &body,
            )
            .await,
        );
        let puts = daemon.saw("block/put");
        assert_eq!(puts.len(), n_before + 1, "one call for one add: {puts:?}");
        let line = puts.last().unwrap();
        assert_eq!(
            *line,
            format!("POST /api/v0/block/put?allow-big-block=true&{expected}&pin=false")
        );
    }
    assert!(peer.stop().await.success());
}

/// An upload must fail if the only IPFS daemon that receives its blocks closes the connection in
/// the middle of its `block/put` response.
#[tokio::test(flavor = "multi_thread")]
async fn add_fails_if_its_only_destination_fails() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let rest = peer.path("rest");
    let list = documents(
        &exchange(
            &rest,
            "/add?stream-channels=false&no-pin=true",
            CONTENT_TYPE,
            &three_files(),
        )
        .await,
    );
    assert_eq!(
        list.iter().map(|event| &event["name"]).collect::<Vec<_>>(),
        ["a", "b", "c"]
    );
    let truncated = Rule::new(
        "block/put",
        vec![Part::Bytes(
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{".to_vec(),
        )],
    );
    daemon.set_rules(vec![truncated]);
    let failure = "failed to put block on all destinations";
    let response = exchange(&rest, "/add", CONTENT_TYPE, &three_files()).await;
    assert_eq!(
        (response.status, response.trailer_error.as_deref()),
        (200, Some(failure))
    );
    assert!(
        response.body.lines().count() == 1 && response.body.contains(failure),
        "the error takes the place of the roots: {}",
        response.body
    );
    for header in [
        "Trailer: X-Stream-Error",
        "X-Chunked-Output: 1",
        "Cache-Control: no-cache",
        "Connection: close",
    ] {
        let is_there = response
            .head
            .lines()
            .any(|line| line.eq_ignore_ascii_case(header));
        assert!(is_there, "{header} is not in {}", response.head);
    }
    let response = exchange(
        &rest,
        "/add?stream-channels=false",
        CONTENT_TYPE,
        &three_files(),
    )
    .await;
    let body: Value = serde_json::from_str(&response.body).unwrap();
    assert_eq!(
        (response.status, body),
        (500, json!({"code": 500, "message": failure}))
    );
    assert!(peer.rest("GET", "/allocations").await.body.is_empty());
    assert!(peer.stop().await.success());
}

/// An add succeeds although one of three daemons fails. The pin is allocated to all three peers,
/// and the third pins it after its daemon has recovered.
#[tokio::test(flavor = "multi_thread")]
async fn add_fails_if_the_only_destination_that_stored_the_blocks_loses_them() {
    let mut members = test_support::Members::init(2, |_, daemon| {
        Peer::init_member(daemon, SECRET, test_support::tolerate_stalls)
    })
    .await;
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1]).await;
    let failure = |path: &str| {
        Rule::reply(
            path,
            "500 Internal Server Error",
            r#"{"Message":"block is lost","Code":0,"Type":"error"}"#,
        )
    };
    members.daemons[0].set_rules(vec![failure("dag/import"), failure("pin/add")]);
    members.daemons[1].set_rules(vec![failure("block/put")]);
    let response = exchange(
        &members.peers[0].path("rest"),
        "/add",
        CONTENT_TYPE,
        &three_files(),
    )
    .await;
    // If the upload outlasts one segment of the GC lock, the local daemon already fails as a
    // destination.
    let is_expected =
        |text: &str| text.contains("block is lost") || text.contains("on all destinations");
    assert!(response.failure().is_some_and(is_expected), "{response:?}");
    assert!(members.pins(0).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn add_survives_one_failed_destination_which_pins_later() {
    let mut peers: Vec<(FakeKubo, Peer)> = Vec::new();
    for _ in 0..3 {
        let mut addrs = Vec::new();
        for (_, peer) in &peers {
            addrs.push(peer.id_and_addr().await.1);
        }
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut peer = Peer::init_member(&daemon, SECRET, |config| {
            config["cluster"]["peer_addresses"] = json!(addrs);
        });
        peer.start().await;
        peers.push((daemon, peer));
    }
    for metric in ["ping", "freespace"] {
        for (_, peer) in &peers {
            eventually("every peer has the metrics of all peers", async || {
                let text = peer
                    .rest("GET", &format!("/monitor/metrics/{metric}"))
                    .await
                    .text();
                text.matches("\"peer\"").count() == 3
            })
            .await
            .unwrap();
        }
    }
    let refusal = r#"{"Message":"disk is full","Code":0,"Type":"error"}"#;
    let broken = || Rule::reply("block/put", "500 Internal Server Error", refusal);
    peers[2].0.set_rules(vec![
        broken(),
        Rule::reply("pin/add", "500 Internal Server Error", refusal),
    ]);
    let options = "/add?replication-min=3&replication-max=3&wrap-with-directory=true";
    // Retry the add, because a peer briefly cannot be allocated pins when one of its metrics has
    // just expired.
    let mut response = None;
    eventually("all three are allocated", async || {
        let add = exchange(
            &peers[0].1.path("rest"),
            options,
            CONTENT_TYPE,
            &three_files(),
        )
        .await;
        let is_allocated = add.failure().is_none();
        response = Some(add);
        is_allocated
    })
    .await
    .unwrap();
    let events = documents(&response.unwrap());
    let root = events.last().unwrap()["cid"].as_str().unwrap().to_owned();
    let target = format!("/allocations/{root}");
    for (_, peer) in &peers {
        eventually("every peer has the pin", async || {
            peer.rest("GET", &target).await.status == 200
        })
        .await
        .unwrap();
        let pin = peer.rest("GET", &target).await.documents().remove(0);
        assert_eq!(pin["allocations"].as_array().unwrap().len(), 3, "{pin}");
    }
    eventually("two are pinned", async || {
        peers[..2]
            .iter()
            .all(|(daemon, _)| daemon.pins().contains_key(&root))
    })
    .await
    .unwrap();
    assert!(!peers[2].0.pins().contains_key(&root));
    peers[2].0.set_rules(Vec::new());
    let status = format!("/pins/{root}");
    eventually("the third is in error, recovered and pinned", async || {
        peers[0].1.rest("POST", &format!("{status}/recover")).await;
        peers[2].0.pins().contains_key(&root)
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", peers[2].1.log()));
    for (_, mut peer) in peers {
        assert!(peer.stop().await.success());
    }
}
