//! Round trips and rejected messages of the context protocol.

use wire::crdt_pb::node_cid;

use super::*;

fn floor(height: u64) -> Floor {
    let (below, _) = ContextDigest::split_off(&[7; 24]).unwrap();
    Floor { height, below }
}

fn proposal(floors: Vec<Floor>) -> Request {
    Request::Context(Proposal {
        tops: Some(Vec::new()),
        wanted: vec![node_cid(b"wanted")],
        floors,
        has_lower_floors: true,
        n_nodes: 9,
        has_deferred: true,
    })
}

#[test]
fn requests_round_trip() {
    let history = Request::History(HistoryRequest {
        floors: vec![floor(3)],
        below: 2,
        position: vec![1, 2],
    });
    let requests = [
        Request::Offer(vec![node_cid(b"wanted")]),
        Request::Context(Proposal::default()),
        proposal(vec![floor(5), floor(0)]),
        history,
        Request::Branches(vec![String::new()]),
    ];

    for request in requests {
        assert_eq!(Request::decode(&request.encode()), Ok(request));
    }
}

#[test]
fn frames_round_trip() {
    let nodes = [None, Some(0), Some(7)].map(|height| ListedNode {
        hash: node_cid(b"node").hash().to_bytes(),
        height,
    });
    let branches = [None, Some('é')].map(|next| Branch {
        next,
        keys: KeysDigest { n_keys: 1, sum: 2 },
    });
    let mut frames = vec![
        Frame::Offer(Offer::default()),
        Frame::ProposeLower,
        Frame::Impossible,
        Frame::Nodes(nodes.to_vec()),
        Frame::Deletes(vec![b"pair".to_vec()]),
        Frame::History(HistoryPage::default()),
        Frame::Branches(branches.to_vec()),
        Frame::Refused("not now".into()),
        Frame::End,
    ];
    for scope in [
        Scope::All,
        Scope::AboveCommon(floor(0)),
        Scope::AboveDeferred(floor(4)),
    ] {
        let unknown_below = 3;
        let terms = Terms {
            scope,
            unknown_below,
        };
        frames.push(Frame::Terms(terms, SnapshotHeader::default()));
    }

    for frame in frames {
        assert_eq!(Frame::decode(&frame.encode()), Ok(frame));
    }
}

#[test]
fn requests_that_would_repeat_work_are_rejected() {
    let requests = [
        proposal(vec![floor(1), floor(5)]),
        Request::Branches(vec!["/A".into(), "/AB".into()]),
        Request::Branches(vec!["/B".into(), "/A".into()]),
    ];

    for request in requests {
        assert!(Request::decode(&request.encode()).is_err(), "{request:?}");
    }
}
