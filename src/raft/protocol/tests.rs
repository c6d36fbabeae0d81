//! Tests that Raft messages round-trip through their encoding, and that corrupt messages never
//! cause a panic.

use cluster_types::PinOptions;
use cluster_types::go::time::Time;
use wire::crdt_pb::node_cid;

use super::*;

fn member(n: u8) -> Member {
    Member(PeerId::from_bytes(&[0, 1, n]).unwrap())
}

fn log_id(term: u64, n: u8, index: u64) -> LogId {
    super::log_id(term, member(n), index)
}

fn membership() -> Membership {
    let configs = vec![[member(1), member(2)].into(), [member(2), member(3)].into()];
    Membership::new_with_defaults(configs, [member(4)])
}

fn pin() -> Pin {
    let options = PinOptions {
        name: "name".into(),
        ..PinOptions::default()
    };
    Pin {
        timestamp: Time::ZERO,
        ..Pin::with_options(node_cid(b"pin"), options)
    }
}

fn batch() -> Batch {
    let mut batch = BatchWriter::default();
    assert!(batch.is_empty());
    for change in [
        EncodedChange::pin(&pin()),
        EncodedChange::unpin(&node_cid(b"gone")).on(&Condition::of(None)),
        EncodedChange::forget(&member(9).0),
    ] {
        batch.push(&change);
    }
    batch.finish(&[7; 16], 300)
}

fn entries() -> Vec<Entry> {
    vec![
        Entry {
            log_id: first_log_id(),
            payload: Payload::Membership(membership()),
        },
        Entry {
            log_id: log_id(1, 1, 1),
            payload: Payload::Blank,
        },
        Entry {
            log_id: log_id(300, 2, u64::MAX),
            payload: Payload::Normal(batch()),
        },
    ]
}

fn requests() -> Vec<Request> {
    let vote = Vote::new_committed(5, member(1));
    vec![
        Request::Append {
            vote,
            previous: None,
            committed: None,
            entries: vec![],
        },
        Request::Append {
            vote,
            previous: Some(log_id(1, 1, 8)),
            committed: Some(log_id(1, 1, 7)),
            entries: entries(),
        },
        Request::Vote {
            vote: Vote::new(6, member(2)),
            last: Some(log_id(5, 1, 9)),
        },
        Request::Probe { last: None },
        Request::Propose(batch()),
        Request::Members {
            peer: member(3).0,
            is_removal: true,
        },
        Request::Members {
            peer: member(3).0,
            is_removal: false,
        },
        Request::ReadIndex,
        Request::Lags,
        Request::Replace {
            read: vec![],
            pins: BatchWriter::default().finish(&BatchId::default(), 0),
        },
        Request::Replace {
            read: vec![b"was".to_vec(), vec![]],
            pins: batch(),
        },
    ]
}

fn replies() -> Vec<Reply> {
    let vote = Vote::new(6, member(2));
    vec![
        Reply::Appended,
        Reply::Conflict,
        Reply::HigherVote(vote),
        Reply::Voted {
            vote,
            is_granted: true,
            last: Some(log_id(2, 2, 2)),
        },
        Reply::Probed {
            is_welcome: true,
            is_member: false,
            known_by: 12,
        },
        Reply::Index(77),
        Reply::Done,
        Reply::NotLeader(None),
        Reply::NotLeader(Some(member(1).0)),
        Reply::Failed("no".into()),
        Reply::Lags(vec![(member(1).0, 0), (member(2).0, 9)]),
        Reply::Replaced(vec![]),
        Reply::Replaced(vec![true, false]),
    ]
}

#[test]
fn requests_and_replies_round_trip() {
    for (number, request) in (0..).zip(requests()) {
        let frame = encode_request(number, &request).into();
        assert_eq!(decode_request(&frame).unwrap(), (number, request));
    }
    for (number, reply) in (0..).zip(replies()) {
        let frame = encode_reply(number, &reply).into();
        assert_eq!(decode_reply(&frame).unwrap(), (number, reply));
    }
}

#[test]
fn batch_round_trips() {
    let (id, base, changes) = batch().read().unwrap();
    assert_eq!((id, base, changes.len()), ([7; 16], 300, 3));
    assert!(
        matches!(&changes[0], Change::Pin(read) if read.options.name == "name" && read.cid == pin().cid)
    );
    assert!(matches!(&changes[1], Change::Unpin(cid) if *cid == node_cid(b"gone")));
    assert!(matches!(&changes[2], Change::Forget(peer) if *peer == member(9).0));
}

fn snapshot_header() -> SnapshotHeader {
    SnapshotHeader {
        vote: Vote::new_committed(5, member(1)),
        last: log_id(4, 1, 1000),
        membership: StoredMembership::new(Some(log_id(3, 2, 1)), membership()),
        recent: vec![(998, [1; 16]), (999, [2; 16])],
        first: Some([3; 16]),
    }
}

#[test]
fn snapshot_header_round_trips() {
    let encoded = encode_snapshot_header(&snapshot_header());
    assert_eq!(decode_snapshot_header(&encoded).unwrap(), snapshot_header());
}

/// `encodings.hex` has one line for each message, as release 0.4.0 encodes it. Entries, votes,
/// memberships and snapshot headers are stored in the same form.
#[test]
fn messages_keep_the_bytes_of_0_4_0() {
    let mut history = TermHistory::default();
    history.on_applied(Some(log_id(1, 1, 8)), log_id(2, 2, 9), Some([7; 16]));
    let vote_request = Request::Vote {
        vote: lowest_vote(),
        last: None,
    };

    let mut messages = vec![
        encode_snapshot_header(&snapshot_header()),
        history.encode(),
        Status::Member(Box::default()).encode(),
        encode_request(0, &vote_request),
    ];
    messages.extend(requests().iter().map(|request| encode_request(1, request)));
    messages.extend(replies().iter().map(|reply| encode_reply(1, reply)));

    let lines: Vec<String> = messages.iter().map(hex::encode).collect();
    let expected: Vec<&str> = include_str!("encodings.hex").lines().collect();
    assert_eq!(lines, expected);
}

/// The expected bytes follow the snapshot row format of the `dsstate` package in ipfs-cluster
/// 1.1.6.
#[test]
fn snapshot_rows_match_the_go_encoding() {
    let row = encode_row(b"/CIQAAA", &[0x0a, 0x02, 0x01, 0x02]);
    assert_eq!(hex::encode(&row), "82a16ba6434951414141a176a40a020102");
    assert_eq!(
        decode_row(&row).unwrap(),
        (b"/CIQAAA".to_vec(), vec![0x0a, 0x02, 0x01, 0x02])
    );
}

#[test]
fn truncated_and_corrupt_messages_never_panic() {
    let requests = requests();
    let replies = replies();
    let frames = requests.iter().map(|request| encode_request(3, request));
    for frame in frames.chain(replies.iter().map(|reply| encode_reply(3, reply))) {
        for end in 0..frame.len() {
            let cut = Bytes::copy_from_slice(&frame[..end]);
            let _ = (decode_request(&cut), decode_reply(&cut));
            for flip in [0x01, 0x80, 0xff] {
                let mut altered = frame.clone();
                altered[end] ^= flip;
                let altered = altered.into();
                if let Ok((_, Request::Propose(batch))) = decode_request(&altered) {
                    let _ = batch.read();
                }
                let _ = decode_reply(&altered);
            }
        }
    }
}
