//! Fuzz targets for every decoder of bytes from peers or files, each with its seed inputs and an
//! allocation limit.
//!
//! `fuzz/fuzz_targets/decoder.rs` runs the targets under libFuzzer, and `tests/hostile.rs` runs
//! them with seeded mutations in `cargo test`. A target panics if an invariant fails: a decoded
//! value must survive an encode and decode round trip, and stored state must load again after any
//! input.
#![allow(
    clippy::expect_used,
    reason = "a fuzz target reports a bug by panicking"
)]

#[path = "../../src/node/content/denylist/format.rs"]
#[allow(dead_code, reason = "only the node has limits for all lists together")]
mod denylist;
#[path = "../../src/ctl/import/scan.rs"]
mod scan;
#[path = "../../src/node/gateway/sniff/mod.rs"]
mod sniff;
mod uploads;

use std::path::Path;

use bytes::Bytes;
use cluster_types::{Cid, PeerId};
use crdt::core;
use crdt::core::{Event, State, keys};
use crdt::protocol::{context_pb, nodes_pb, set_pb};
use serde_json::Value;
use store::{Mem, Table, kv, wal};
use wire::bitswap_pb::{Builder, Message, Part};
use wire::msgpack::{Reader, Scanner};
use wire::{
    add, call, crdt_pb, daemon, dht_pb, directives, edit, gc, id, key, metric, moves, pin, pin_pb,
    status,
};

/// A fuzz target: one decoder and its checks.
pub struct Target {
    /// The name by which `FUZZ_TARGET` selects the target.
    pub name: &'static str,
    /// Runs the decoder on arbitrary bytes and panics if an invariant fails.
    pub run: fn(&[u8]),
    /// Returns the sample inputs that the fuzzer mutates to produce new inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Maximum number of bytes that the decoder may allocate per input byte. The worst case is
    /// usually a list of empty items.
    pub max_growth: usize,
}

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    Target {
        name: "crdt-node",
        run: crdt_node,
        seeds: nodes,
        max_growth: 80,
    },
    Target {
        name: "crdt-heads",
        run: crdt_heads,
        seeds: heads,
        max_growth: 80,
    },
    Target {
        name: "crdt-core",
        run: crdt_core,
        seeds: nodes,
        max_growth: usize::MAX,
    },
    Target {
        name: "crdt-set",
        run: crdt_set,
        seeds: sets,
        max_growth: 160,
    },
    Target {
        name: "crdt-node-request",
        run: crdt_node_request,
        seeds: node_requests,
        max_growth: 160,
    },
    Target {
        name: "crdt-context",
        run: crdt_context,
        seeds: contexts,
        max_growth: 160,
    },
    Target {
        name: "keys",
        run: all_keys,
        seeds: key_seeds,
        max_growth: 20,
    },
    Target {
        name: "bitswap",
        run: bitswap_message,
        seeds: bitswap_messages,
        max_growth: 20,
    },
    Target {
        name: "dht",
        run: dht_response,
        seeds: dht_responses,
        max_growth: 120,
    },
    Target {
        name: "pin-protobuf",
        run: pin_protobuf,
        seeds: pins_as_protobuf,
        max_growth: 128,
    },
    Target {
        name: "pin-msgpack",
        run: pin_msgpack,
        seeds: pins_as_msgpack,
        max_growth: 120,
    },
    Target {
        name: "metric",
        run: metric_msgpack,
        seeds: metrics,
        max_growth: 20,
    },
    Target {
        name: "msgpack",
        run: any_msgpack,
        seeds: calls,
        max_growth: 4,
    },
    Target {
        name: "calls",
        run: all_calls,
        seeds: calls,
        max_growth: 300,
    },
    Target {
        name: "multipart",
        run: uploads::form,
        seeds: uploads::forms,
        max_growth: usize::MAX,
    },
    Target {
        name: "car",
        run: uploads::car,
        seeds: uploads::cars,
        max_growth: usize::MAX,
    },
    Target {
        name: "unixfs",
        run: uploads::block,
        seeds: uploads::blocks,
        max_growth: usize::MAX,
    },
    Target {
        name: "peerstore",
        run: peerstore,
        seeds: peerstores,
        max_growth: 80,
    },
    Target {
        name: "media-type",
        run: media_type,
        seeds: file_starts,
        max_growth: 80,
    },
    // YAML aliases in the header expand up to the YAML parser's own limit.
    Target {
        name: "denylist",
        run: denylist_rules,
        seeds: denylists,
        max_growth: usize::MAX,
    },
    Target {
        name: "cid-scan",
        run: cid_scan,
        seeds: cid_lists,
        max_growth: usize::MAX,
    },
    Target {
        name: "wal",
        run: wal_record,
        seeds: wal_changes,
        max_growth: 40,
    },
    // Prefix compression lets a block grow to the reader's fixed limit, whatever its size.
    Target {
        name: "go-store",
        run: go_block,
        seeds: go_blocks,
        max_growth: usize::MAX,
    },
];

const LISTED_CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// No text hides a CID that follows it.
fn cid_scan(data: &[u8]) {
    let text = format!("{} {LISTED_CID}", String::from_utf8_lossy(data));
    assert!(scan::tokens(&text).all(|token| text[token.before.len()..].starts_with(token.text)));
    assert!(scan::ipns_names(&text).all(|name| !name.is_empty() && text.contains(name)));
    assert_eq!(
        scan::cids(&text)
            .last()
            .map(|cid| cid.to_string())
            .as_deref(),
        Some(LISTED_CID)
    );
}

fn cid_lists() -> Vec<Vec<u8>> {
    let lists = [
        "@ name\n#@",
        r#"{"a": "x\u002f@", "b": "uAVUAAA"}"#,
        "ipfs%3A%2F%2F@/p2p/@",
    ];
    lists
        .map(|list| list.replace('@', LISTED_CID).into_bytes())
        .into()
}

fn go_block(data: &[u8]) {
    gostore::fuzzing::decode(data);
}

fn go_blocks() -> Vec<Vec<u8>> {
    let lines = include_str!("../../fixtures/go/blocks.txt").lines();
    let blocks: Vec<Vec<u8>> = lines
        .map(|line| hex::decode(line).expect("a block is hexadecimal"))
        .collect();
    assert!(
        blocks.iter().all(|block| gostore::fuzzing::decode(block)),
        "a recorded block is refused"
    );
    blocks
}

fn crdt_node(data: &[u8]) {
    if let Ok(node) = crdt_pb::decode_node(data) {
        let again = crdt_pb::encode_node(&node.links, &node.delta);
        assert_eq!(
            crdt_pb::decode_node(&again).as_ref(),
            Ok(&node),
            "the node does not survive a round trip"
        );
        assert!(again.len() <= data.len() + 4 * node.links.len() + 16);
    }
}

fn media_type(data: &[u8]) {
    let kind = sniff::media_type(&data[..data.len().min(sniff::SAMPLE_BYTES)]);
    assert!(
        http::HeaderValue::try_from(&kind).is_ok() && !kind.contains(','),
        "{kind}"
    );
}

fn file_starts() -> Vec<Vec<u8>> {
    let starts: [&[u8]; 7] = [
        b"<?xml version=\"1.0\" encoding='UTF-8'?><rss>",
        b"<!-- a --><svg a=b xmlns=\"http://www.w3.org/2000/svg\">",
        b"{\"asset\": {\"version\": \"2.0\"}, \"a\\\"\": [-1e3, true]}\n",
        b"a,b\r\n\"1\"\"\n\",2\r\n",
        b"#!/usr/bin/env -S python3\n",
        b"PK\x03\x04......................\x05\0\0\0word/",
        b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1........................................\0\0\0\0",
    ];
    starts.map(<[u8]>::to_vec).into()
}

/// Checks that an error names a line of the list, and that line endings do not change the rules.
fn denylist_rules(data: &[u8]) {
    let parse = |list: &[u8]| {
        let mut rules = Vec::new();
        let mut invalid = None;
        let add = |rule| {
            rules.push(rule);
            Ok(())
        };
        assert!(denylist::parse(list, add, |error| invalid = Some(error)).is_ok());
        invalid.map_or(Ok(rules), Err)
    };
    let lines: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    match (parse(data), parse(&lines.join(&b"\r\n"[..]))) {
        (Err((line, _)), _) => {
            assert!((1..=lines.len()).contains(&line), "there is no line {line}");
        }
        // A single inserted byte would shift the characters of a list in UTF-16.
        (Ok(rules), Ok(with_crlf))
            if !data.iter().take(2).any(|byte| matches!(*byte, 0 | 0xff)) =>
        {
            assert_eq!(rules, with_crlf);
        }
        (Ok(_), _) => {}
    }
}

fn denylists() -> Vec<Vec<u8>> {
    let lists = [
        "version: 1\nhints:\n  a: b\n---\n# comment\n/ipfs/bafkqaaa/a%20b/* c:d\n!/ipns/example.org/a\n",
        "\u{feff}//QmX9dhRcQcKUw3Ws8485T5a9dtjrSCQaUAHnG4iK9i4ceM\r\n\
         //d9d295bde21f422d471a90f2a37ec53049fdf3e5fa3ee2e8f20e10003da429e7\r\n",
        "/ipns/k51qzi5uqu5dhmzyv3zac033i7rl9hkgczxyl81lwoukda2htteop7d3x0y1mf",
    ];
    lists.map(Vec::from).into()
}

fn crdt_heads(data: &[u8]) {
    if let Ok(heads) = crdt_pb::decode_heads(data) {
        assert_eq!(
            crdt_pb::decode_heads(&crdt_pb::encode_heads(&heads)),
            Ok(heads)
        );
    }
}

/// Checks that the frames and requests of CRDT snapshot transfer survive a round trip.
fn crdt_set(data: &[u8]) {
    if let Ok(frame) = set_pb::Frame::decode(&Bytes::copy_from_slice(data)) {
        assert_eq!(set_pb::Frame::decode(&frame.encode().into()), Ok(frame));
    }
    if let Ok(request) = set_pb::Request::decode(data) {
        assert_eq!(set_pb::Request::decode(&request.encode()), Ok(request));
    }
}

fn sets() -> Vec<Vec<u8>> {
    let cid = crdt_pb::node_cid(b"node");
    let add = set_pb::Add {
        node: cid.hash().to_bytes(),
        priority: 7,
        value: vec![1; 80],
        stands_for: Some("/ID".into()),
    };
    let frames = [
        set_pb::Frame::Digests(vec![set_pb::Digest {
            range: "/CIQAAA".into(),
            digest: [7; 16],
        }]),
        set_pb::Frame::Rows(vec![set_pb::Entry {
            key: key::of_cid(&cid),
            adds: vec![add],
        }]),
    ];
    let request = set_pb::Request::Rows {
        ranges: vec!["/CIQAAA".into()],
        after: key::of_cid(&cid),
    };
    frames
        .iter()
        .map(set_pb::Frame::encode)
        .chain([request.encode()])
        // An entry with many empty adds, and many entries with one empty add.
        .chain([flood(0x22, &[0x12, 0]), [0x22, 2, 0x12, 0].repeat(2000)])
        .collect()
}

/// Checks that a request for DAG nodes survives a round trip.
fn crdt_node_request(data: &[u8]) {
    if let Ok(request) = nodes_pb::Request::decode(data) {
        assert_eq!(nodes_pb::Request::decode(&request.encode()), Ok(request));
    }
}

fn node_requests() -> Vec<Vec<u8>> {
    let request = nodes_pb::Request {
        want: crdt_pb::node_cid(b"tip"),
        have: vec![crdt_pb::node_cid(b"node")],
        max_bytes: 1000,
        min_height: 7,
    };
    vec![request.encode(), [0x12, 0].repeat(4000)]
}

fn crdt_context(data: &[u8]) {
    assert!(context_pb::is_decoded_consistently(data));
}

/// Returns a proposal, a request for branches, terms, nodes and branches of the context protocol.
fn contexts() -> Vec<Vec<u8>> {
    let field = |number, bytes: &[u8]| {
        let mut message = Vec::new();
        wire::pb::put_bytes(&mut message, number, bytes);
        message
    };
    let cid = crdt_pb::node_cid(b"node");
    let cids = field(1, &cid.to_bytes());
    let floor = field(2, &[7; 24]);
    let node = field(1, &cid.hash().to_bytes());
    let row = [field(1, b"key"), field(2, b"row")].concat();
    let header = [field(1, &cids), field(2, &row), field(4, &row)].concat();

    vec![
        field(2, &[field(1, &cids), field(3, &floor)].concat()),
        field(4, &field(1, b"/CIQ")),
        field(4, &[field(1, &header), field(3, &floor)].concat()),
        field(5, &field(1, &node)),
        field(8, &field(1, &field(3, &[7; 16]))),
    ]
}

/// Checks that decoding and re-encoding a Bitswap message preserves its wantlist entries, blocks
/// and block presences, each in their order.
fn bitswap_message(data: &[u8]) {
    let Ok(message) = Message::decode(data) else {
        return;
    };
    let built = Builder::from(&message).build();
    let prefix = built.iter().take_while(|byte| **byte >= 0x80).count() + 1;
    let again = Message::decode(&built[prefix..]).expect("a message we have built can be read");
    assert_eq!(
        (again.is_full, again.pending_bytes),
        (message.is_full, message.pending_bytes)
    );
    let kinds: [fn(&Part<'_>) -> bool; 4] = [
        |part| matches!(part, Part::Entry(_)),
        |part| matches!(part, Part::OldBlock(_)),
        |part| matches!(part, Part::Block { .. }),
        |part| matches!(part, Part::Presence { .. }),
    ];
    for is_kind in kinds {
        assert!(
            message
                .parts()
                .filter(is_kind)
                .eq(again.parts().filter(is_kind))
        );
    }
}

fn dht_response(data: &[u8]) {
    let Ok(response) = dht_pb::Response::decode(data) else {
        return;
    };

    // A request for a provider record has the same fields as a response.
    if let Some(peer) = response.providers.first().or(response.closer.first()) {
        let built = dht_message(dht_pb::Request::AddProvider(peer));
        let again = dht_pb::Response::decode(&built).expect("a message we have built can be read");
        assert_eq!(again.providers, std::slice::from_ref(peer));
    }
}

/// Encodes a request without its length prefix.
fn dht_message(request: dht_pb::Request<'_>) -> Vec<u8> {
    let mut built = Vec::new();
    request.encode(b"key", &mut built);
    let prefix = built.iter().take_while(|byte| **byte >= 0x80).count() + 1;
    built.split_off(prefix)
}

fn pin_protobuf(data: &[u8]) {
    if let Ok(pin) = pin_pb::decode(data) {
        let written = pin_pb::encode(&pin);
        let read = pin_pb::decode(&written).expect("a pin we have written can be read");
        assert_eq!(pin_pb::encode(&read), written);
        let mut rewritten = pin.clone();
        let claims = pin.claims();
        let n_claims = claims.len();
        rewritten.set_claims(claims);
        assert!(
            rewritten.claims().len() >= n_claims,
            "no claim is lost when a pin is written again"
        );
        let _ = pin_pb::claim_versions(data);
        serde_json::to_string(&pin).expect("a pin can be listed");
    }
}

fn pin_msgpack(data: &[u8]) {
    if let Ok(pin) = pin::decode(data) {
        let written = pin::encode(&pin);
        let read = pin::decode(&written).expect("a pin we have written can be read");
        assert_eq!(pin::encode(&read), written);
        pin_pb::encode(&pin);
    }
}

fn metric_msgpack(data: &[u8]) {
    if let Ok(read) = metric::decode(data) {
        assert_eq!(metric::decode(&metric::encode(&read)), Ok(read));
    }
}

/// Checks that the msgpack scanner finds the same end of the first value whether the input arrives
/// at once or in pieces.
fn any_msgpack(data: &[u8]) {
    let at_once = Scanner::new().scan(data);
    let mut scanner = Scanner::new();
    let mut piecewise = Ok(None);
    for end in (0..=data.len())
        .step_by(1 + data.len() / 512)
        .chain([data.len()])
    {
        piecewise = scanner.scan(&data[..end]);
        if !matches!(piecewise, Ok(None)) {
            break;
        }
    }
    assert_eq!(at_once.is_ok(), piecewise.is_ok());
    if let (Ok(at_once), Ok(piecewise)) = (at_once, piecewise) {
        assert_eq!(at_once, piecewise);
        assert!(at_once.is_none_or(|end| (1..=data.len()).contains(&end)));
    }
    let _ = Reader::new(data).skip();
}

fn all_calls(data: &[u8]) {
    let from = PeerId::from_bytes(&[0, 1, 0]).expect("an identity multihash of one byte");
    if let Ok(read) = call::ServiceId::decode(data) {
        assert_eq!(call::ServiceId::decode(&read.encode()), Ok(read));
    }
    if let Ok(read) = call::Response::decode(data) {
        assert_eq!(call::Response::decode(&read.encode()), Ok(read));
    }
    let _ = (
        id::decode(data),
        id::decode_version(data),
        gc::decode(data, from),
        gc::decode_stat(data),
    );
    let _ = (status::decode(data, from), status::decode_filter(data));
    let _ = (
        daemon::decode_head(data),
        daemon::decode_fetch(data),
        daemon::decode_progress(data),
    );
    let _ = (
        directives::decode_exchange(data),
        edit::decode_request(data),
        edit::decode_response(data),
    );
    let _ = (
        edit::decode_upper(data),
        wire::health::decode(data),
        wire::replicas::decode(data, 1),
    );
    let _ = (
        wire::replicas::decode_request(data),
        wire::replicas::decode_position(data),
    );
    let _ = wire::status_page::decode_request(data);
    let _ = wire::status_page::decode(data, from, 16);
    let _ = wire::statements::decode(data);
    let _ = wire::bars::Message::decode(data);
    let _ = (wire::hub::decode_batch(data), wire::hub::decode_reply(data));
    let _ =
        <Vec<cluster_types::Cid> as wire::custody::Options>::read(&String::from_utf8_lossy(data));
    let _ = (
        moves::decode_request(data),
        moves::decode_progress(data, from),
    );
    let _ = add::decode(&Bytes::copy_from_slice(data));
}

fn all_keys(data: &[u8]) {
    if let Some(bytes) = key::decode_key(data) {
        assert_eq!(key::encode_key(&bytes).as_bytes(), data);
    }
    let _ = key::to_cid(data);
    if let Ok(text) = std::str::from_utf8(data) {
        let clean = keys::clean(text);
        assert_eq!(keys::clean(&clean), clean);
        keys::pair(&keys::pair_prefix(text), text);
    }
}

fn peerstore(data: &[u8]) {
    let lines = |addrs: &[cluster_types::Multiaddr]| -> String {
        addrs.iter().map(|addr| format!("{addr}\n")).collect()
    };
    let addrs = cluster_config::peerstore::parse(&String::from_utf8_lossy(data));
    let again = cluster_config::peerstore::parse(&lines(&addrs));
    assert_eq!(again, addrs);
}

/// Feeds head announcements, blocks and local writes to the CRDT state machine in arbitrary order.
/// The first input byte gives the number of bytes that select operations; the rest is split into
/// blocks. The state machine does not verify hashes, so any block can be supplied for any CID.
fn crdt_core(data: &[u8]) {
    let Some((n_operations, rest)) = data.split_first() else {
        return;
    };
    let (operations, rest) = rest.split_at(rest.len().min(usize::from(*n_operations % 32)));
    let blocks: Vec<&[u8]> = rest.chunks(rest.len() / 4 + 1).chain([rest]).collect();
    let mut cids: Vec<Cid> = blocks
        .iter()
        .map(|block| crdt_pb::node_cid(block))
        .collect();
    let parents: Vec<Cid> = blocks
        .iter()
        .filter_map(|block| crdt_pb::decode_node(block).ok())
        .flat_map(|node| node.links)
        .take(8)
        .collect();
    cids.extend(parents);

    let store = Mem::new();
    let mut state = kv::read(&store, State::load).expect("an empty state loads");
    for operation in operations {
        let block = blocks[usize::from(operation >> 3) % blocks.len()];
        let cid = cids[usize::from(operation >> 3) % cids.len()];
        let name = ["/K", "/L", "/M", ""][usize::from(operation >> 3) % 4];
        match operation & 7 {
            0 => drop(feed(&store, &mut state, Event::Announced(&[cid]))),
            1 => drop(feed(&store, &mut state, Event::Announced(&cids))),
            2 | 3 => drop(feed(
                &store,
                &mut state,
                Event::Block {
                    cid,
                    data: block.to_vec(),
                },
            )),
            4 => drop(feed(&store, &mut state, Event::Unavailable(cid))),
            5 => drop(feed(
                &store,
                &mut state,
                Event::Put {
                    key: name,
                    value: &block[..block.len().min(64)],
                },
            )),
            6 => drop(feed(&store, &mut state, Event::Delete { key: name })),
            _ => {
                drop(feed(&store, &mut state, Event::Repair));
                let loaded = kv::read(&store, State::load).expect("what was written loads");
                assert_eq!(loaded.heads().list(), state.heads().list());
                state = loaded;
            }
        }
    }
}

/// Passes an event and its follow-up events to the CRDT state machine, and returns the CIDs of the
/// blocks that it requests. Panics on any error.
fn feed(store: &Mem, state: &mut State, event: Event<'_>) -> Vec<Cid> {
    let mut wanted = Vec::new();
    let mut next = Some(event);
    for _ in 0..1000 {
        let Some(event) = next.take() else {
            return wanted;
        };
        let effects = kv::write(store, |transaction| {
            let effects = state.handle(event, transaction.as_read())?;
            effects.apply(transaction)?;
            Ok::<_, core::Error>(effects)
        })
        .expect("the core accepts any input from peers");
        wanted.extend(effects.fetch.iter().map(|fetch| fetch.cid));
        if effects.more {
            next = Some(Event::Continue);
        }
    }
    panic!("the DAG walk does not terminate");
}

fn fixture(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../fixtures")
        .join(name);
    std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot read fixture {name}: {error}"))
}

fn bytes_of(value: &Value) -> Vec<u8> {
    hex::decode(value.as_str().unwrap_or_default()).expect("fixtures are in hexadecimal")
}

/// Returns the byte strings that `pick` extracts from the items of a JSON fixture.
fn items(name: &str, pick: fn(&Value) -> Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let file: Value = serde_json::from_str(&fixture(name)).expect("fixtures are JSON");
    let items = file
        .get("items")
        .unwrap_or(&file)
        .as_array()
        .cloned()
        .unwrap_or_default();
    items.iter().flat_map(pick).collect()
}

/// Builds a protobuf message with one field of about 8,000 bytes that repeats `piece`, so that a
/// decoder has to allocate as many list items as possible.
fn flood(field: u8, piece: &[u8]) -> Vec<u8> {
    let n_pieces = 8000 / piece.len();
    let length = n_pieces * piece.len();
    let mut message = vec![field, length as u8 | 0x80, (length >> 7) as u8];
    message.extend(piece.repeat(n_pieces));
    message
}

fn nodes() -> Vec<Vec<u8>> {
    let history = |line: &str| -> Vec<Vec<u8>> {
        let history: Value = serde_json::from_str(line).expect("a history is JSON");
        let steps = history["steps"].as_array().cloned().unwrap_or_default();
        steps
            .iter()
            .filter(|step| step.get("block").is_some())
            .map(|step| bytes_of(&step["block"]))
            .collect()
    };
    let recorded = fixture("crdt/histories.jsonl");
    let floods = [
        flood(0x0a, &[0x0a, 0]),
        flood(0x0a, &[0x12, 0]),
        flood(0x0a, &[0x0a, 3, 0x0a, 1, b'/']),
    ];
    recorded.lines().flat_map(history).chain(floods).collect()
}

fn heads() -> Vec<Vec<u8>> {
    let mut heads = items("crdt/heads.json", |item| vec![bytes_of(&item["data"])]);
    // This seed input announces many DAG heads, each with the shortest possible CID.
    heads.push([0x0a, 6, 0x0a, 4, 1, 0x55, 0, 0].repeat(1000));
    heads
}

fn bitswap_messages() -> Vec<Vec<u8>> {
    let file: Value =
        serde_json::from_str(&fixture("wire/bitswap.json")).expect("fixtures are JSON");
    let messages = file["messages"].as_array().cloned().unwrap_or_default();
    let mut messages: Vec<_> = messages
        .iter()
        .map(|message| bytes_of(&message["frame"]))
        .collect();
    messages.push(flood(0x0a, &[0x0a, 6, 0x0a, 4, 1, 0x55, 0, 0]));
    messages.push([0x22, 6, 0x0a, 4, 1, 0x55, 0, 0].repeat(1000));
    messages
}

fn dht_responses() -> Vec<Vec<u8>> {
    let addrs = [
        "/ip4/11.1.0.1/udp/1/quic-v1",
        "/dns4/example.com/tcp/443/tls/ws",
    ];
    let peer = dht_pb::Peer {
        id: PeerId::from_bytes(&[0, 1, 7]).expect("an identity hash is a peer ID"),
        addrs: addrs.into_iter().flat_map(str::parse).collect(),
    };

    vec![
        dht_message(dht_pb::Request::AddProvider(&peer)),
        dht_message(dht_pb::Request::PutValue(b"value")),
        [0x42, 4, 0x0a, 2, 0, 0, 0x4a, 4, 0x0a, 2, 0, 0].repeat(1000),
    ]
}

fn key_seeds() -> Vec<Vec<u8>> {
    items("wire/pins.json", |item| {
        vec![item["key"].as_str().unwrap_or_default().into()]
    })
}

fn pins_as_protobuf() -> Vec<Vec<u8>> {
    let mut pins = items("wire/pins.json", |item| vec![bytes_of(&item["protobuf"])]);
    let one = pins[0].clone();
    // These seed inputs fill a pin's options with thousands of metadata, legacy metadata or origin
    // entries.
    for piece in [
        &[0x52, 3, 0x0a, 1, b'k'][..],
        &[0x32, 0],
        &[0x4a, 0],
        &[0x52, 0],
    ] {
        pins.push([&one[..], &flood(0x32, piece)].concat());
    }
    // This seed input is a pin with many allocations, each with the shortest possible peer id.
    pins.push([&one[..], &[0x1a, 3, 0, 1, 0].repeat(2000)].concat());
    pins
}

fn pins_as_msgpack() -> Vec<Vec<u8>> {
    items("wire/pins.json", |item| vec![bytes_of(&item["msgpack"])])
}

fn metrics() -> Vec<Vec<u8>> {
    items("wire/metrics.json", |item| vec![bytes_of(&item["data"])])
}

fn calls() -> Vec<Vec<u8>> {
    let values = |item: &Value| -> Vec<Vec<u8>> {
        let lists =
            ["request", "response"].map(|name| item[name].as_array().cloned().unwrap_or_default());
        lists
            .iter()
            .flatten()
            .map(bytes_of)
            .filter(|value| value.len() < 4096)
            .collect()
    };
    let mut calls: Vec<_> = ["wire/rpc-calls.json", "wire/rpc-served.json"]
        .iter()
        .flat_map(|name| items(name, values))
        .collect();
    // Add sample RPC messages for the fuzzer: a long list of empty items in each field that may be
    // a list, and deeply nested lists.
    for field in ["a", "cp", "cpa", "k", "o", "g", "ia", "md", "ip"] {
        let mut list = vec![0x81, 0xa0 | field.len() as u8];
        list.extend_from_slice(field.as_bytes());
        for item in [0x80, 0x90, 0xa0, 0xc0] {
            calls.push([&list[..], &[0xdc, 0x05, 0xdc], &[item; 1500]].concat());
        }
    }
    calls.push(vec![0x91; 1500]);
    calls
}

fn peerstores() -> Vec<Vec<u8>> {
    let peer = "p2p/12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";
    [
        format!("/ip4/127.0.0.1/tcp/9096/{peer}\n/dns4/example.com/tcp/9096/ws/{peer}\n"),
        format!("# a comment\n/ip6/::1/udp/4001/quic-v1/{peer}\n\n/dnsaddr/example.com\n"),
        format!(
            "/ip4/1.2.3.4/tcp/1/{peer}/p2p-circuit/{peer}\n/unix/tmp/socket\n/onion3/{}:80\n",
            "a".repeat(56)
        ),
    ]
    .map(String::into_bytes)
    .into()
}

/// Decodes the input both as a write-ahead log file and as the payload of a record with a valid
/// checksum.
fn wal_record(data: &[u8]) {
    let epoch = data.first_chunk().copied().unwrap_or_default();
    let _ = wal::decode(epoch, data);
    if let Ok(changes) = wal::decode(epoch, &wal::encode_record(epoch, data)) {
        let mut again = Vec::new();
        for change in &changes {
            change.encode(&mut again);
        }
        assert_eq!(again, data, "the changes do not survive a round trip");
    }
}

fn wal_changes() -> Vec<Vec<u8>> {
    let mut changes = Vec::new();
    for row in [Some(&b"a pin"[..]), None, Some(b"")] {
        wal::Change {
            table: Table::Values,
            key: b"/KEY",
            row,
        }
        .encode(&mut changes);
    }
    vec![
        wal::encode_record(*b"an epoch", &changes).repeat(2),
        changes,
    ]
}
