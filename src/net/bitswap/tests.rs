//! Bitswap tests between real peers, and against scripted peers that send bad blocks, stall, flood
//! or disconnect.

use std::collections::HashMap;
use std::sync::{Mutex, RwLock};
use std::time::{Duration, Instant};

use futures::AsyncWriteExt as _;
use tokio::sync::mpsc;
use wire::bitswap_pb::{Builder, Entry, Message, Part, Want};

use super::frames::{Allowance, Reader};
use super::*;
use crate::testing::{RawPeer, TestPeer, within};

const BITSWAP: &str = PROTOCOLS[0];

/// An in-memory block source that records which blocks were read.
#[derive(Default)]
struct MemoryBlocks {
    blocks: RwLock<HashMap<Cid, Vec<u8>>>,
    read: Mutex<Vec<Cid>>,
}

impl Blocks for MemoryBlocks {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        self.read.lock().unwrap().push(*cid);
        self.blocks.read().unwrap().get(cid).cloned()
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        self.blocks.read().unwrap().get(cid).map(Vec::len)
    }
}

impl MemoryBlocks {
    fn put(&self, data: &[u8]) -> Cid {
        let cid = cid_of(data);
        self.blocks.write().unwrap().insert(cid, data.to_vec());
        cid
    }
}

fn cid_of(data: &[u8]) -> Cid {
    Cid::new_v1(0x70, Code::Sha2_256.digest(data))
}

async fn peer() -> (TestPeer, Arc<MemoryBlocks>) {
    let peer = TestPeer::start().await;
    let store = Arc::new(MemoryBlocks::default());
    peer.network
        .serve_blocks(Arc::clone(&store) as Arc<dyn Blocks>);
    (peer, store)
}

async fn fetched(peer: &TestPeer, cid: Cid, likely: &[PeerId]) -> Bytes {
    within("a block", peer.network.fetch_block(cid, likely))
        .await
        .unwrap()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Line {
    cid: Cid,
    want: Want,
    is_cancelled: bool,
    wants_dont_have: bool,
}

/// Reads the messages that the peer under test sends to a scripted peer.
struct Wantlists {
    streams: mpsc::Receiver<(PeerId, Stream)>,
    open: Option<Reader<Stream>>,
}

impl Wantlists {
    async fn next(&mut self) -> (bool, Vec<Line>) {
        loop {
            let reader = match &mut self.open {
                Some(reader) => reader,
                None => {
                    let (_, stream) = within("a stream", self.streams.recv()).await.unwrap();
                    self.open
                        .insert(Reader::new(stream, Allowance::new(), Arc::default()))
                }
            };
            let Some((bytes, _)) = within("a wantlist", reader.next()).await.unwrap() else {
                self.open = None;
                continue;
            };
            let message = Message::decode(&bytes).unwrap();
            let lines = message.parts().filter_map(|part| match part {
                Part::Entry(entry) => Some(Line {
                    cid: Cid::try_from(entry.cid).unwrap(),
                    want: entry.want,
                    is_cancelled: entry.is_cancelled,
                    wants_dont_have: entry.wants_dont_have,
                }),
                _ => None,
            });
            return (message.is_full, lines.collect());
        }
    }

    /// Reads the next message and returns its only wantlist entry.
    async fn line(&mut self) -> Line {
        let (_, lines) = self.next().await;
        assert_eq!(lines.len(), 1, "{lines:?}");
        lines[0]
    }
}

async fn scripted(target: &TestPeer) -> (RawPeer, Wantlists) {
    let (raw, streams) = RawPeer::connect_speaking(target, &[BITSWAP]).await;
    (
        raw,
        Wantlists {
            streams,
            open: None,
        },
    )
}

/// Sends a message on a new stream, as Go peers do.
async fn send_message(raw: &RawPeer, to: &TestPeer, message: Builder) {
    let mut stream = within("a stream", raw.open(to.id(), BITSWAP))
        .await
        .unwrap();
    stream.write_all(&message.build()).await.unwrap();
    stream.close().await.unwrap();
}

fn block(cid: &Cid, data: &[u8]) -> Builder {
    let mut message = Builder::default();
    message.block(&prefix(cid), data);
    message
}

fn presence(cid: &Cid, has: bool) -> Builder {
    let mut message = Builder::default();
    message.presence(&cid.to_bytes(), has);
    message
}

fn want(cid: &Cid, want: Want) -> Builder {
    let mut message = Builder::default();
    let bytes = cid.to_bytes();
    message.entry(&Entry {
        cid: &bytes,
        priority: 1,
        is_cancelled: false,
        want,
        wants_dont_have: true,
    });
    message
}

/// Reads the next response message and returns its blocks and its HAVE or DONT_HAVE entries.
async fn answer(answers: &mut Wantlists) -> (Vec<Vec<u8>>, Vec<(Cid, bool)>) {
    let reader = match &mut answers.open {
        Some(reader) => reader,
        None => {
            let (_, stream) = within("a stream", answers.streams.recv()).await.unwrap();
            answers
                .open
                .insert(Reader::new(stream, Allowance::new(), Arc::default()))
        }
    };
    let (bytes, _) = within("an answer", reader.next()).await.unwrap().unwrap();
    let mut blocks = Vec::new();
    let mut presences = Vec::new();
    for part in Message::decode(&bytes).unwrap().parts() {
        match part {
            Part::Block { prefix, data } => {
                assert_eq!(
                    compute_cid(super::default_digest, prefix, data),
                    Some(cid_of(data))
                );
                blocks.push(data.to_vec());
            }
            Part::Presence { cid, has } => presences.push((Cid::try_from(cid).unwrap(), has)),
            other => panic!("unexpected: {other:?}"),
        }
    }
    (blocks, presences)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_are_fetched_sequentially_and_concurrently() {
    let (a, store) = peer().await;
    let (b, _) = peer().await;
    b.meets(&a, BITSWAP).await;
    let n_blocks = std::env::var("BITSWAP_CHAIN")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(500);
    let chain: Vec<Cid> = (0..n_blocks)
        .map(|i: u32| store.put(format!("{i:0400}").as_bytes()))
        .collect();
    let began = Instant::now();
    for (i, cid) in chain.iter().enumerate() {
        assert_eq!(
            fetched(&b, *cid, &[a.id()]).await,
            format!("{i:0400}").as_bytes()
        );
    }
    println!("{n_blocks} blocks one after another: {:?}", began.elapsed());
    let blocks: Vec<Vec<u8>> = (0..400u32)
        .map(|i| [&i.to_be_bytes()[..], &[7; 9000]].concat())
        .collect();
    let cids: Vec<Cid> = blocks.iter().map(|block| store.put(block)).collect();
    let began = Instant::now();
    let all = futures::future::join_all(cids.iter().map(|cid| fetched(&b, *cid, &[]))).await;
    assert_eq!(all, blocks);
    println!("{} blocks at once: {:?}", blocks.len(), began.elapsed());
    let large = vec![9; MAX_TEST_BLOCK];
    let cid = store.put(&large);
    assert_eq!(fetched(&b, cid, &[]).await, large);
}

const MAX_TEST_BLOCK: usize = wire::bitswap_pb::MAX_BLOCK_BYTES;

#[tokio::test]
async fn block_stored_later_reaches_all_waiters() {
    let (a, store) = peer().await;
    let (b, _) = peer().await;
    let (c, _) = peer().await;
    b.meets(&a, BITSWAP).await;
    let cid = cid_of(b"later");
    let unwanted = cid_of(b"given up");
    let likely = [a.id()];
    let early = async { tokio::join!(fetched(&b, cid, &likely), fetched(&b, cid, &[])) };
    // Peer `c` connects only after it has started to fetch the block.
    let late = async {
        let (block, ()) = tokio::join!(fetched(&c, cid, &[]), c.meets(&a, BITSWAP));
        block
    };
    let store_later = async {
        let cancelled = tokio::time::timeout(
            Duration::from_millis(50),
            b.network.fetch_block(unwanted, &[]),
        )
        .await;
        assert!(cancelled.is_err());
        let expected = async {
            // Wait until a lookup of the block has found nothing and peer `c` is connected.
            while store
                .read
                .lock()
                .unwrap()
                .iter()
                .filter(|read| **read == cid)
                .count()
                < 1
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            c.wait_for_peer(a.id(), BITSWAP).await;
        };
        within("the question", expected).await;
        store.put(b"later");
        a.network.blocks_stored(&[cid]);
    };
    let ((one, two), three, ()) = tokio::join!(early, late, store_later);
    assert!([one, two, three].iter().all(|block| block == &b"later"[..]));
}

#[tokio::test]
async fn identity_and_unverifiable_cids_are_not_requested() {
    let (a, _) = peer().await;
    let identity: Cid = Cid::try_from(&hex::decode("01550003616263").unwrap()[..]).unwrap();
    assert_eq!(fetched(&a, identity, &[]).await, &b"abc"[..]);
    let unknown = Cid::new_v1(0x55, Multihash::wrap(0x7777, &[1; 32]).unwrap());
    let error = a.network.fetch_block(unknown, &[]).await.unwrap_err();
    assert!(error.to_string().contains("0x7777"), "{error}");
    let short = Cid::new_v1(0x55, Multihash::wrap(0x12, &[1; 8]).unwrap());
    assert!(matches!(
        a.network.fetch_block(short, &[]).await,
        Err(Error::Unverifiable { .. })
    ));
}

#[tokio::test]
async fn wrong_block_is_ignored_and_next_peer_is_asked() {
    let (a, _) = peer().await;
    let (liar, mut to_liar) = scripted(&a).await;
    let (honest, mut to_honest) = scripted(&a).await;
    let cid = cid_of(b"truth");
    let likely = [liar.id()];
    let fetch = fetched(&a, cid, &likely);
    let script = async {
        let line = to_liar.line().await;
        let expected = Line {
            cid,
            want: Want::Block,
            is_cancelled: false,
            wants_dont_have: true,
        };
        assert_eq!(line, expected);
        // The peer sends wrong bytes for the wanted CID, an unsolicited block, and a malformed
        // message.
        send_message(&liar, &a, block(&cid, b"lie")).await;
        send_message(&liar, &a, block(&cid_of(b"spam"), b"spam")).await;
        let mut stream = liar.open(a.id(), BITSWAP).await.unwrap();
        stream
            .write_all(&[5, 0xff, 0xff, 0xff, 0xff, 0xff])
            .await
            .unwrap();
        send_message(&liar, &a, presence(&cid, false)).await;
        let line = to_honest.line().await;
        assert_eq!(
            line,
            Line {
                want: Want::Have,
                ..expected
            }
        );
        send_message(&honest, &a, presence(&cid, true)).await;
        assert_eq!(to_honest.line().await, expected);
        send_message(&honest, &a, block(&cid, b"truth")).await;
        // The peer that did not deliver the block receives a CANCEL.
        assert_eq!(
            to_liar.line().await,
            Line {
                cid,
                want: Want::Block,
                is_cancelled: true,
                wants_dont_have: false
            }
        );
    };
    let (block, ()) = tokio::join!(fetch, script);
    assert_eq!(block, &b"truth"[..]);
    // The peer that sent the last block is asked first.
    let next = cid_of(b"next");
    let script = async {
        assert_eq!(to_honest.line().await.cid, next);
        send_message(&honest, &a, self::block(&next, b"next")).await;
    };
    assert_eq!(tokio::join!(fetched(&a, next, &[]), script).0, &b"next"[..]);
}

#[tokio::test]
async fn silent_peer_triggers_broadcast_and_dropped_fetch_sends_cancel() {
    let (a, _) = peer().await;
    let (silent, mut to_silent) = scripted(&a).await;
    let (other, mut to_other) = scripted(&a).await;
    let cid = cid_of(b"block");
    let script = async {
        assert_eq!(to_silent.line().await.want, Want::Block);
        assert_eq!(to_other.line().await.want, Want::Have);
        // A peer may respond to a WANT_HAVE with the block itself if the block is small.
        send_message(&other, &a, block(&cid, b"block")).await;
        assert!(to_silent.line().await.is_cancelled);
    };
    let likely = [silent.id()];
    tokio::join!(fetched(&a, cid, &likely), script);
    let nowhere = cid_of(b"nowhere");
    {
        let likely = [other.id()];
        let fetch = a.network.fetch_block(nowhere, &likely);
        tokio::select! {
            _ = fetch => panic!("nobody has it"),
            line = to_other.line() => assert_eq!(line.cid, nowhere),
        }
    }
    let line = to_other.line().await;
    assert!(line.cid == nowhere && line.is_cancelled);
}

#[tokio::test]
async fn fetch_survives_broken_connection_and_stream() {
    let (a, _) = peer().await;
    let (first, mut to_first) = scripted(&a).await;
    let cid = cid_of(b"block");
    let likely = [first.id()];
    let script = async {
        assert_eq!(to_first.line().await.want, Want::Block);
        // The first peer sends half a message and disconnects.
        let mut stream = first.open(a.id(), BITSWAP).await.unwrap();
        stream
            .write_all(&block(&cid, b"block").build()[..10])
            .await
            .unwrap();
        stream.flush().await.unwrap();
        drop((first, to_first));
        let (second, mut to_second) = scripted(&a).await;
        assert_eq!(to_second.line().await.cid, cid);
        // If only the stream is dropped, the full wantlist is sent again on a new stream.
        to_second.open = None;
        let (is_full, lines) = to_second.next().await;
        assert!(is_full && lines.len() == 1 && lines[0].cid == cid);
        send_message(&second, &a, block(&cid, b"block")).await;
        (second, to_second)
    };
    assert_eq!(
        tokio::join!(fetched(&a, cid, &likely), script).0,
        &b"block"[..]
    );
}

#[tokio::test]
async fn outstanding_requests_stay_within_peer_limit() {
    let (a, _) = peer().await;
    let (other, mut to_other) = scripted(&a).await;
    let blocks: Vec<Vec<u8>> = (0..3000u32).map(|i| i.to_be_bytes().to_vec()).collect();
    let by_cid: HashMap<Cid, &Vec<u8>> =
        blocks.iter().map(|block| (cid_of(block), block)).collect();
    let all = futures::future::join_all(by_cid.keys().map(|cid| fetched(&a, *cid, &[])));
    let script = async {
        let mut open = std::collections::HashSet::new();
        let mut n_answered = 0;
        while n_answered < blocks.len() {
            let (_, lines) = to_other.next().await;
            for line in lines {
                if line.is_cancelled {
                    open.remove(&line.cid)
                } else {
                    open.insert(line.cid)
                };
            }
            assert!(
                open.len() <= fetch::MAX_REQUESTS_PER_PEER,
                "{} at once",
                open.len()
            );
            let mut message = Builder::default();
            for cid in open.drain() {
                message.block(&prefix(&cid), by_cid[&cid]);
                n_answered += 1;
            }
            send_message(&other, &a, message).await;
        }
    };
    let (all, ()) = tokio::join!(all, script);
    assert_eq!(all.len(), blocks.len());
}

#[tokio::test]
async fn responses_to_wants_match_go() {
    let (a, store) = peer().await;
    let (raw, mut answers) = scripted(&a).await;
    let small = store.put(&[1; 1024]);
    let large = store.put(&[2; 1025]);
    let missing = cid_of(b"missing");
    send_message(&raw, &a, want(&small, Want::Have)).await;
    assert_eq!(answer(&mut answers).await, (vec![vec![1; 1024]], vec![]));
    send_message(&raw, &a, want(&large, Want::Have)).await;
    assert_eq!(answer(&mut answers).await, (vec![], vec![(large, true)]));
    send_message(&raw, &a, want(&large, Want::Block)).await;
    assert_eq!(answer(&mut answers).await, (vec![vec![2; 1025]], vec![]));
    send_message(&raw, &a, want(&missing, Want::Block)).await;
    assert_eq!(answer(&mut answers).await, (vec![], vec![(missing, false)]));
    // Without `sendDontHave`, there is no response until the block is stored.
    let mut quiet = Builder::default();
    let later = cid_of(b"later");
    let bytes = later.to_bytes();
    quiet.entry(&Entry {
        cid: &bytes,
        priority: 1,
        is_cancelled: false,
        want: Want::Have,
        wants_dont_have: false,
    });
    send_message(&raw, &a, quiet).await;
    store.put(b"missing");
    a.network.blocks_stored(&[missing]);
    assert_eq!(
        answer(&mut answers).await,
        (vec![b"missing".to_vec()], vec![])
    );
    store.put(b"later");
    a.network.blocks_stored(&[later]);
    assert_eq!(
        answer(&mut answers).await,
        (vec![b"later".to_vec()], vec![])
    );
    // Blocks that do not fit into one message are split over several messages.
    let mut many = Builder::default();
    let cids: Vec<Cid> = (0..7).map(|i| store.put(&[i; 300 << 10])).collect();
    for cid in &cids {
        let bytes = cid.to_bytes();
        let entry = Entry {
            cid: &bytes,
            priority: 1,
            is_cancelled: false,
            want: Want::Block,
            wants_dont_have: false,
        };
        many.entry(&entry);
    }
    send_message(&raw, &a, many).await;
    let mut n_blocks = Vec::new();
    while n_blocks.iter().sum::<usize>() < 7 {
        n_blocks.push(answer(&mut answers).await.0.len());
    }
    assert_eq!(n_blocks, [2, 2, 2, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn want_flood_does_not_block_other_peers() {
    let (a, store) = peer().await;
    let (honest, _) = peer().await;
    honest.meets(&a, BITSWAP).await;
    let cid = store.put(b"block");
    let (raw, mut answers) = scripted(&a).await;
    for round in 0..5u32 {
        let mut flood = Builder::default();
        for i in 0..50_000u32 {
            let bytes = Cid::new_v1(
                0x70,
                Multihash::wrap(
                    0x12,
                    &[[round, i]; 4]
                        .concat()
                        .iter()
                        .flat_map(|n| n.to_be_bytes())
                        .collect::<Vec<_>>(),
                )
                .unwrap(),
            )
            .to_bytes();
            let entry = Entry {
                cid: &bytes,
                priority: 1,
                is_cancelled: false,
                want: Want::Block,
                wants_dont_have: true,
            };
            flood.entry(&entry);
        }
        send_message(&raw, &a, flood).await;
    }
    assert_eq!(fetched(&honest, cid, &[a.id()]).await, &b"block"[..]);
    // The peer that flooded the server still gets a response to a normal request. A want is dropped
    // while the peer's wantlist is full, so it is repeated, as real clients do.
    let repeat_want = async {
        loop {
            send_message(&raw, &a, want(&cid, Want::Block)).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let found = async {
        loop {
            let (blocks, _) = answer(&mut answers).await;
            if blocks == [b"block".to_vec()] {
                return;
            }
        }
    };
    tokio::select! {
        () = within("the block", found) => {}
        () = repeat_want => {}
    }
}

#[tokio::test]
async fn stream_that_the_peer_has_half_closed_keeps_carrying_wants() {
    let (target, _) = peer().await;
    let (raw, mut wantlists) = scripted(&target).await;
    for n in 0..20_u8 {
        let cid = cid_of(&[n]);
        let respond = async {
            if n == 0 {
                let (_, mut stream) = within("a stream", wantlists.streams.recv()).await.unwrap();
                stream.close().await.unwrap();
                wantlists.open = Some(Reader::new(stream, Allowance::new(), Arc::default()));
            }
            // A full wantlist would mean that the stream was taken for broken.
            let (is_full, lines) = wantlists.next().await;
            assert!(!is_full && lines[0].cid == cid, "{n}: {lines:?}");
            send_message(&raw, &target, block(&cid, &[n])).await;
        };
        assert_eq!(tokio::join!(fetched(&target, cid, &[]), respond).0, [n][..]);
    }
}
