//! Tests of the election among the members of a Go cluster. The deciding peer is 2, and the members
//! are 1, 2 and 3.

use super::super::decision::{Intent, Responses, State};
use super::*;
use crate::protocol::ClusterIdentity;

fn peer(n: u8) -> PeerId {
    PeerId::from_bytes(&[0, 1, n]).unwrap()
}

fn offer(term: u64, index: u64, supports: u8) -> Offer {
    Offer {
        term,
        index,
        members: [1, 2, 3].map(peer).into(),
        supports: Some(peer(supports)),
        is_founding: false,
    }
}

fn offers(offer: Offer) -> Response {
    Response::Status(Status::Offer(offer))
}

fn member(view: ClusterView) -> Response {
    Response::Status(Status::Member(Box::new(view)))
}

/// Decides for a peer whose log ends at term 5 and index 50, and whose bootstrap peer is 1.
fn check(responses: Vec<(u8, Response)>) -> Decision {
    let intent = Intent {
        peer: peer(2),
        has_bootstrap: true,
        bootstrap: vec![peer(1)],
        always_joins: false,
        peerstore: Vec::new(),
        configured: Vec::new(),
        cofounders: Vec::new(),
        origin: [0; 16],
    };
    let log = GoLog {
        offer: offer(5, 50, 2),
        n_pins: 10,
    };
    let responses: Responses = responses
        .into_iter()
        .map(|(n, response)| (peer(n), response))
        .collect();
    let state = State::GoLog(log.clone());
    decide(
        Facts {
            intent: &intent,
            state: &state,
            former_members: &[],
            responses: &responses,
        },
        &log,
    )
}

fn waits(responses: Vec<(u8, Response)>) -> bool {
    matches!(check(responses), Decision::Wait(Obstacle::Succession(_)))
}

#[test]
fn latest_log_of_a_majority_founds_the_cluster() {
    assert_eq!(
        check(vec![(1, offers(offer(4, 90, 2))), (3, Response::GoPeer)]),
        Decision::TakeOver
    );
    assert!(
        waits(vec![
            (1, offers(offer(5, 40, 2))),
            (3, offers(offer(5, 51, 3)))
        ]),
        "a later log"
    );
    assert!(
        waits(vec![(1, offers(offer(5, 40, 3)))]),
        "the other member sees a later log"
    );
    assert!(
        waits(vec![(4, offers(offer(5, 40, 2)))]),
        "a stranger has no vote"
    );
    let rival = Offer {
        is_founding: true,
        ..offer(5, 40, 3)
    };
    assert!(
        waits(vec![(1, offers(offer(5, 40, 2))), (3, offers(rival))]),
        "another member is founding"
    );
}

#[test]
fn minority_names_the_members_that_it_waits_for() {
    let standing = Standing {
        offering: vec![peer(2)],
        running_go: vec![peer(1)],
        absent: vec![peer(3)],
    };
    assert_eq!(
        check(vec![(1, Response::GoPeer)]),
        Decision::Wait(Obstacle::Succession(standing))
    );
}

#[test]
fn go_log_gives_way_only_to_a_live_cluster_that_has_the_pinset() {
    let new = ClusterView {
        members: [1, 2, 3].map(peer).into(),
        n_pins: 10,
        is_imported: true,
        ..ClusterView::default()
    };
    let joins = Decision::Succeed {
        cluster: new.cluster,
        via: peer(1),
    };
    assert_eq!(check(vec![(1, member(new.clone()))]), joins);
    assert_eq!(
        check(vec![(
            1,
            member(ClusterView {
                members: vec![peer(1)],
                ..new.clone()
            })
        )]),
        joins
    );
    assert!(
        waits(vec![(
            1,
            member(ClusterView {
                n_pins: 0,
                is_imported: false,
                ..new.clone()
            })
        )]),
        "an empty founder"
    );
    let cluster = ClusterIdentity {
        id: Some([1; 16]),
        ..new.cluster
    };
    assert!(
        waits(vec![(
            1,
            member(ClusterView {
                cluster,
                ..new.clone()
            })
        )]),
        "a leftover without a leader"
    );
    let smaller = ClusterView {
        members: vec![peer(1)],
        n_pins: 1,
        is_imported: false,
        ..new
    };
    assert_eq!(
        check(vec![(1, member(smaller))]),
        Decision::Refuse(Obstacle::OtherCluster { via: peer(1) })
    );
}
