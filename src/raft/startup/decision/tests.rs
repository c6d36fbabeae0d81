//! Table-driven tests of the start-up decision. The deciding peer is B; peer A has a lower id and
//! peer C a higher one.

use super::*;
use crate::protocol::{Member, log_id};

const A: u8 = 1;
const B: u8 = 2;
const C: u8 = 3;
const ALL: &[u8] = &[A, B, C];

/// The cluster that the deciding peer normally belongs to.
const HOME: ClusterIdentity = ClusterIdentity {
    origin: [1; 16],
    id: Some([1; 16]),
};
/// The deciding peer's usual cluster before it has had a leader, and so without an id. The deciding
/// peer would found this cluster.
const NEW_HOME: ClusterIdentity = ClusterIdentity { id: None, ..HOME };
/// A different, later cluster with the same founders as the deciding peer's usual cluster.
const REFOUNDED: ClusterIdentity = ClusterIdentity {
    id: Some([3; 16]),
    ..HOME
};
const OTHER: ClusterIdentity = ClusterIdentity {
    origin: [2; 16],
    id: Some([2; 16]),
};
const IMPORT: ClusterIdentity = ClusterIdentity { id: None, ..OTHER };

fn peer(n: u8) -> PeerId {
    PeerId::from_bytes(&[0, 1, n]).unwrap()
}

fn peers(numbers: &[u8]) -> Vec<PeerId> {
    numbers.iter().copied().map(peer).collect()
}

fn entry(index: u64) -> LogId {
    log_id(index.min(1), Member::default(), index)
}

/// Returns the view of a cluster that has pins and whose membership was set at log index `at`.
fn view(cluster: ClusterIdentity, members: &[u8], at: u64) -> ClusterView {
    let members = peers(members);
    let members_at = entry(at);
    let last = entry(at + 10);
    ClusterView {
        cluster,
        members,
        members_at,
        last,
        n_pins: 5,
        ..ClusterView::default()
    }
}

fn led(view: ClusterView) -> ClusterView {
    ClusterView {
        leader: Some(peer(A)),
        ..view
    }
}

fn without_pins(view: ClusterView) -> ClusterView {
    ClusterView { n_pins: 0, ..view }
}

/// Returns the cluster view of a member that has a different data directory id on record for the
/// deciding peer.
fn replaced(view: ClusterView, seen_at: u64) -> ClusterView {
    ClusterView {
        requester_incarnation: Some(vec![9]),
        requester_seen_at: entry(seen_at),
        ..view
    }
}

#[derive(Clone)]
struct Start {
    intent: Intent,
    state: State,
    former_members: Vec<PeerId>,
    responses: Responses,
}

fn empty() -> Start {
    let intent = Intent {
        peer: peer(B),
        has_bootstrap: false,
        bootstrap: Vec::new(),
        always_joins: false,
        peerstore: Vec::new(),
        configured: Vec::new(),
        cofounders: Vec::new(),
        origin: HOME.origin,
    };
    Start {
        intent,
        state: State::Empty,
        former_members: Vec::new(),
        responses: Responses::new(),
    }
}

fn with_log(view: ClusterView) -> Start {
    let ClusterView {
        cluster,
        members,
        members_at,
        n_pins,
        ..
    } = view;
    let log = OwnLog {
        cluster,
        incarnation: Some(vec![1]),
        members,
        members_at,
        n_pins,
        is_imported: cluster.origin == IMPORT.origin,
        is_taken_over: false,
        is_restored: false,
    };
    Start {
        state: State::Log(Box::new(log)),
        ..empty()
    }
}

fn member() -> Start {
    with_log(view(HOME, ALL, 5))
}

fn alone() -> Start {
    with_log(view(HOME, &[B], 0))
}

impl Start {
    fn bootstrap(mut self, n: u8) -> Self {
        self.intent.has_bootstrap = true;
        self.intent.bootstrap = peers(&[n]);
        self
    }

    fn leaves_on_shutdown(mut self) -> Self {
        self.intent.always_joins = true;
        self
    }

    fn peerstore(mut self) -> Self {
        self.intent.peerstore = peers(&[A, C]);
        self
    }

    fn peer_addresses(mut self) -> Self {
        self.intent.configured = peers(&[A, C]);
        self
    }

    fn init_peerset(mut self) -> Self {
        self.intent.cofounders = peers(&[A, C]);
        self.peerstore()
    }

    fn member_file(self, members: &[u8]) -> Self {
        Self {
            former_members: peers(members),
            ..self
        }
    }

    fn restored(mut self) -> Self {
        if let State::Log(log) = &mut self.state {
            log.is_restored = true;
        }
        self.member_file(ALL)
    }

    fn responds(mut self, n: u8, response: Response) -> Self {
        self.responses.insert(peer(n), response);
        self
    }

    fn sees(self, n: u8, view: ClusterView) -> Self {
        self.responds(n, Response::Status(Status::Member(Box::new(view))))
    }

    fn sees_empty(self, n: u8, former_members: &[u8], would_found: Option<Origin>) -> Self {
        self.responds(
            n,
            Response::Status(Status::Empty {
                former_members: peers(former_members),
                would_found,
            }),
        )
    }
}

fn check(rows: Vec<(&str, Start, Decision)>) {
    for (
        situation,
        Start {
            intent,
            state,
            former_members,
            responses,
        },
        expected,
    ) in rows
    {
        let facts = Facts {
            intent: &intent,
            state: &state,
            former_members: &former_members,
            responses: &responses,
        };
        assert_eq!(decide(facts), expected, "{situation}");
    }
}

fn join(cluster: ClusterIdentity, via: u8) -> Decision {
    Decision::Join {
        cluster,
        via: peer(via),
    }
}

#[test]
#[rustfmt::skip]
fn empty_peer_founds_a_cluster_only_if_none_can_exist() {
    let waits_for = |silent: &[u8]| Decision::Wait(Obstacle::MayHaveCluster { silent: peers(silent) });
    let was_member = || empty().peerstore().member_file(ALL);
    let cofounder = without_pins(view(NEW_HOME, ALL, 0));
    check(vec![
        ("it knows nobody", empty(), Decision::Found),
        ("first start, configured peers are not up", empty().peer_addresses(), Decision::Found),
        ("first start, cofounders are not up", empty().init_peerset(), Decision::Found),
        ("a cofounder was first", empty().init_peerset().sees(A, cofounder.clone()), Decision::Found),
        ("a discovered cluster is unrelated", empty().sees(A, led(view(OTHER, &[A], 0))), Decision::Found),
        ("it was the only member", empty().peerstore().member_file(&[B]), Decision::Found),
        ("the operator removed the peerstore", empty().member_file(ALL), Decision::Found),
        ("all members were cleaned", was_member().sees_empty(A, ALL, None).sees_empty(C, ALL, None), Decision::Found),
        ("peers of a copied peerstore are silent", empty().peerstore(), waits_for(&[A, C])),
        ("a former member is silent", was_member().sees_empty(A, ALL, None), waits_for(&[C])),
        ("a former cofounder is silent", was_member().init_peerset().sees(A, cofounder), waits_for(&[C])),
        ("another peer remembers a silent member", empty().peer_addresses().sees_empty(A, &[A, C], None), waits_for(&[C])),
        ("a lower id founds too", empty().peer_addresses().sees_empty(A, &[], Some([7; 16])), Decision::Wait(Obstacle::OtherFounder { peer: peer(A) })),
        ("a higher id founds too", empty().peer_addresses().sees_empty(C, &[], Some([7; 16])), Decision::Found),
        ("--bootstrap never founds", empty().bootstrap(A).sees_empty(A, &[], None), Decision::AwaitBootstrap),
    ]);
}

#[test]
#[rustfmt::skip]
fn empty_peer_joins_its_cluster_or_refuses_to_start() {
    let home = view(HOME, ALL, 5);
let without_b = view(HOME, &[A, C], 8);
    let new_founder = without_pins(view(NEW_HOME, ALL, 0));
    let duplicate = ClusterView { is_requester_running: true, ..home.clone() };
    check(vec![
        ("first join", empty().bootstrap(A).sees(A, view(HOME, &[A], 0)), join(HOME, A)),
        ("it lost its directory", empty().peerstore().sees(C, home.clone()), join(HOME, C)),
        ("it lost everything, and a member calls", empty().sees(C, home.clone()), join(HOME, C)),
        ("a late cofounder", empty().init_peerset().sees(A, home.clone()), join(HOME, A)),
        ("its bootstrap peer is retired", empty().bootstrap(A).sees(C, view(HOME, &[B, C], 8)), join(HOME, C)),
        ("--bootstrap names another cluster", empty().bootstrap(A).sees(A, view(OTHER, &[A], 0)).sees(C, home.clone()), join(OTHER, A)),
        ("--bootstrap names a founder", empty().bootstrap(A).sees(A, new_founder.clone()), join(NEW_HOME, A)),
        ("an import wins over a founder", empty().init_peerset().sees(A, new_founder).sees(C, view(IMPORT, ALL, 0)), join(IMPORT, C)),
        ("a peer with an import names it in --bootstrap", empty().sees(C, ClusterView { invites_requester: true, ..view(IMPORT, &[C], 0) }), join(IMPORT, C)),
        ("it left when it stopped", empty().peerstore().leaves_on_shutdown().sees(C, without_b.clone()), join(HOME, C)),
        ("it was removed", empty().peerstore().sees(A, home.clone()).sees(C, without_b.clone()), Decision::Refuse(Obstacle::NotAMember { via: peer(C) })),
        ("only another peer has a cluster", empty().bootstrap(A).peerstore().sees(C, without_b), Decision::AwaitBootstrap),
        ("two clusters list it", empty().sees(A, home).sees(C, view(IMPORT, ALL, 0)), Decision::Refuse(Obstacle::TwoClusters { via: [peer(A), peer(C)] })),
        ("a Go cluster", empty().bootstrap(A).responds(A, Response::GoPeer), Decision::Refuse(Obstacle::GoCluster { via: peer(A) })),
        ("a peer of 0.1.0", empty().peer_addresses().responds(A, Response::Unsupported), Decision::Refuse(Obstacle::Unsupported { via: peer(A) })),
        ("the real member runs", empty().peerstore().sees(A, duplicate), Decision::Refuse(Obstacle::DuplicateIdentity { witness: peer(A) })),
    ]);
}

#[test]
#[rustfmt::skip]
fn replicated_log_is_set_aside_only_on_evidence_from_its_own_cluster() {
    let home = view(HOME, ALL, 5);
let without_b = view(HOME, &[A, C], 8);
    let other_cluster = Decision::Refuse(Obstacle::OtherCluster { via: peer(A) });
    let last_member = || with_log(view(HOME, &[B], 9));
    let leaving = || with_log(view(HOME, &[A, C], 8));
    check(vec![
        ("a restart", member().bootstrap(A).sees(A, home.clone()), RESUME),
        ("nobody answers", member().bootstrap(A), RESUME),
        ("the bootstrap peer is empty", member().bootstrap(A).sees_empty(A, ALL, None), RESUME),
        ("the bootstrap peer founded another cluster", member().bootstrap(A).sees(A, led(view(OTHER, &[A], 9))), RESUME),
        ("a cluster with the same founders lacks it", member().bootstrap(A).sees(A, view(REFOUNDED, &[A], 9)), RESUME),
        ("the last member after all others left", last_member().bootstrap(A).sees(A, view(OTHER, &[A], 0)), RESUME),
        ("a member has not seen its addition", member().sees(C, view(HOME, &[A, C], 3)), RESUME),
        ("the same, with --bootstrap", member().bootstrap(A).sees(C, view(HOME, &[A, C], 3)), Decision::Resume { min_log_id: None, join_via: Some(peer(C)) }),
        ("a member knows only its earlier directory", member().sees(C, replaced(view(HOME, ALL, 2), 2)), RESUME),
        ("its removal is not committed", leaving().sees(A, home.clone()), RESUME),
        ("its removal is unconfirmed", leaving().bootstrap(A), Decision::Wait(Obstacle::MembershipUnconfirmed)),
        ("its removal is confirmed", leaving().leaves_on_shutdown().sees(A, without_b.clone()), Decision::SetAside(Obsolete::Removed)),
        ("removed while offline, --bootstrap", member().bootstrap(A).sees(C, without_b.clone()), Decision::SetAside(Obsolete::Removed)),
        ("removed while offline", member().sees(A, home).sees(C, without_b), Decision::Refuse(Obstacle::Removed { via: peer(C) })),
        ("a copy from before a replacement", member().sees(A, replaced(view(HOME, ALL, 9), 9)), Decision::SetAside(Obsolete::Superseded)),
        ("the majority is in another cluster", member().bootstrap(A).sees(A, view(OTHER, ALL, 0)).sees(C, view(OTHER, ALL, 0)), other_cluster),
        ("a damaged state", Start { state: State::Unusable, ..empty() }, RESUME),
        ("a damaged state, --bootstrap", Start { state: State::Unusable, ..empty() }.bootstrap(A), Decision::SetAside(Obsolete::Unusable)),
        ("another member's state", Start { state: State::OfAnotherMember, ..empty() }.bootstrap(A), RESUME),
    ]);
}

#[test]
#[rustfmt::skip]
fn damaged_state_of_a_member_stays_until_a_cluster_offers_its_pins() {
    let damaged = || Start { state: State::Unusable, former_members: peers(ALL), ..empty() }.bootstrap(A);
    let wait = || Decision::Wait(Obstacle::NoReplacement);
    check(vec![
        ("nobody answers", damaged(), wait()),
        ("there is no quorum", damaged().sees(A, view(HOME, ALL, 0)), wait()),
        ("the founder was reinstalled", damaged().sees(A, led(without_pins(view(OTHER, &[A], 0)))), wait()),
        ("its cluster runs", damaged().sees(A, led(view(HOME, ALL, 0))), Decision::SetAside(Obsolete::Unusable)),
    ]);
}

#[test]
#[rustfmt::skip]
fn unreplicated_log_is_set_aside_unless_its_pins_would_be_lost() {
    let set_aside = Decision::SetAside(Obsolete::NeverShared);
    let other_cluster = Decision::Refuse(Obstacle::OtherCluster { via: peer(A) });
    let imported = || with_log(view(IMPORT, ALL, 0));
    let imported_alone = || with_log(view(IMPORT, &[B], 0)).bootstrap(A);
    let founder = || with_log(without_pins(view(NEW_HOME, ALL, 0)));
    check(vec![
        ("it joins another cluster", alone().bootstrap(A).sees(A, view(OTHER, &[A], 0)), set_aside.clone()),
        ("there is nothing to join yet", alone().bootstrap(A), Decision::Wait(Obstacle::NoClusterToJoin)),
        ("its bootstrap peer is about to found", alone().bootstrap(A).sees_empty(A, &[], Some([7; 16])), Decision::Wait(Obstacle::NoClusterToJoin)),
        ("the same after an import", imported_alone().sees_empty(A, &[], Some([7; 16])), RESUME),
        ("an import, and a silent bootstrap peer", imported_alone(), Decision::Wait(Obstacle::NoClusterToJoin)),
        ("an import, and an emptier cluster", imported_alone().sees(A, ClusterView { n_pins: 1, ..view(HOME, &[A], 0) }), other_cluster.clone()),
        ("an import on the bootstrap peer too", imported_alone().sees(A, view(HOME, &[A], 0)), set_aside.clone()),
        ("it founded by mistake, no pins", with_log(without_pins(view(HOME, &[B], 0))).sees(A, led(view(OTHER, ALL, 5))), set_aside.clone()),
        ("it founded by mistake, with pins", alone().sees(A, led(view(OTHER, ALL, 5))), other_cluster.clone()),
        ("a leftover of an abandoned cluster", alone().sees(A, view(OTHER, ALL, 5)), RESUME),
        ("a founder meets an import", founder().sees(A, view(IMPORT, ALL, 0)), set_aside),
        ("a founder that was a member", founder().sees(A, replaced(view(HOME, ALL, 0), 0)), Decision::SetAside(Obsolete::Superseded)),
        ("an import meets founders", imported().sees(A, without_pins(view(NEW_HOME, ALL, 0))).sees(C, without_pins(view(NEW_HOME, ALL, 0))), RESUME),
        ("all imported the same file", imported().sees(A, view(IMPORT, ALL, 0)).sees(C, view(OTHER, ALL, 0)), RESUME),
        ("an import beside the old cluster", imported().sees(A, view(HOME, ALL, 5)).sees(C, view(HOME, ALL, 5)), other_cluster.clone()),
        ("the same file is imported again", imported().sees(A, replaced(view(OTHER, ALL, 0), 0)), other_cluster),
    ]);
}

#[test]
#[rustfmt::skip]
fn restored_member_votes_only_for_logs_with_the_entries_it_lost() {
    let resumes_above = |index: u64| Decision::Resume { min_log_id: Some(entry(index)), join_via: None };
    check(vec![
        ("the leader answers", member().restored().sees(A, led(view(HOME, ALL, 7))), resumes_above(17)),
        ("all members answer", member().restored().sees(A, view(HOME, ALL, 5)).sees(C, view(HOME, ALL, 6)), resumes_above(16)),
        ("a follower alone proves nothing", member().restored().sees(C, led(view(HOME, ALL, 5))), Decision::Wait(Obstacle::Restored { silent: peers(&[A]) })),
        ("a copy from before the first join", alone().restored(), Decision::Wait(Obstacle::Restored { silent: peers(&[A, C]) })),
        ("the same, and a member answers", alone().sees(C, view(HOME, ALL, 5)), Decision::SetAside(Obsolete::Superseded)),
        ("it has always been alone", alone().restored().member_file(&[B]), RESUME),
    ]);
}

#[test]
fn restored_member_learns_nothing_from_a_peer_of_0_1_0() {
    let start = member().restored().sees(C, view(HOME, ALL, 5));
    let start = start.responds(A, Response::Unsupported);

    let decision = decide(Facts {
        intent: &start.intent,
        state: &start.state,
        former_members: &start.former_members,
        responses: &start.responses,
    });

    let silent = peers(&[A]);
    assert_eq!(decision, Decision::Wait(Obstacle::Restored { silent }));
}
