//! Tests of the rules that turn facts into problems.

use std::sync::Arc;

use cluster_types::go::time::{self, Time};
use cluster_types::{
    Cid, Headline, HealthState, HealthSummary, IpfsRepoStat, PeerId, Pin, PinType, ProblemKind,
    Replica,
};
use placement::RepairState;
use state::census::{Allocation, Census};
use wire::health::{FaultKind, Report, StoreFault, StoreReport, Unconfirmed};

use super::assess::assess;
use super::diagnosis::{Fault, problem_codes};
use super::facts::{Facts, Member};
use super::replicas::Replicas;
use super::reports::MemberReport;

fn pin(n: u32, replicas: i64, peers: &[PeerId]) -> Pin {
    let mut pin = Pin::new(Cid::new_v1(
        0x55,
        multihash::Multihash::wrap(0, &n.to_le_bytes()).unwrap(),
    ));
    pin.options.replication_factor_min = replicas;
    pin.options.replication_factor_max = replicas;
    pin.allocations = Some(peers.to_vec());
    pin
}

fn report_with_space() -> Report {
    Report {
        repo: IpfsRepoStat {
            repo_size: 0,
            storage_max: 100,
        },
        ..Report::default()
    }
}

fn facts(peers: &[PeerId], pins: &[Pin]) -> Facts {
    let member = |(n, id): (usize, &PeerId)| Member {
        id: *id,
        name: format!("n{n}"),
        label: format!("n{n}"),
        gone_since: None,
        is_missed: false,
        is_in_quorum: false,
        is_trusted: true,
        is_online: true,
        is_unmet: false,
        has_failed_daemon_check: false,
        has_failed_disk: false,
        is_too_old: false,
        is_in_maintenance: false,
        is_exposed: false,
        is_isolated: false,
        drain: None,
        daemon: None,
        has_lower_cluster: false,
        clock_skew: None,
        report: Ok(Arc::new(MemberReport {
            report: report_with_space(),
            ..MemberReport::default()
        })),
    };
    let members = peers.iter().enumerate().map(member).collect();
    Facts {
        counts: Census::of(pins, Time::now()),
        members,
        has_waited_for_pings: true,
        ..Facts::default()
    }
}

fn lack(member: &mut Member, pin: &Pin, replica: Replica, has_failed: bool) {
    let allocation = Allocation::of(pin, Time::now()).unwrap();
    let report = Report {
        n_failing: has_failed.into(),
        ..report_with_space()
    };
    let unconfirmed = vec![(
        Unconfirmed {
            cid: pin.cid,
            replica,
            has_failed,
        },
        allocation,
    )];
    member.report = Ok(Arc::new(MemberReport {
        report,
        unconfirmed,
    }));
}

fn summary(facts: &Facts) -> HealthSummary {
    assess(facts, &|_| false).health
}

fn codes(facts: &Facts) -> Vec<String> {
    assess(facts, &|_| false).codes
}

fn headlines(facts: &Facts) -> Vec<Headline> {
    assess(facts, &|_| false).headlines
}

fn set_report(member: &mut Member, report: Report) {
    member.report = Ok(Arc::new(MemberReport {
        report,
        ..MemberReport::default()
    }));
}

fn kinds(facts: &Facts) -> Vec<ProblemKind> {
    summary(facts)
        .problems
        .iter()
        .map(|problem| problem.kind)
        .collect()
}

#[test]
fn lost_peer_makes_pins_unavailable_or_under_replicated() {
    let a = PeerId::random();
    let b = PeerId::random();
    let pins = [
        pin(0, 1, &[b]),
        pin(1, 2, &[a, b]),
        pin(2, -1, &[]),
        pin(3, 1, &[a]),
        pin(4, 1, &[b, a]),
    ];
    let mut facts = facts(&[a, b], &pins);
    assert_eq!(summary(&facts).state, HealthState::Healthy);
    facts.members[1].is_online = false;
    let lost = summary(&facts);
    assert_eq!(lost.state, HealthState::DataUnavailable);
    assert_eq!(
        lost.problems[0].message,
        "1 pin has no available replica (n1 is offline)."
    );
    assert_eq!(lost.problems[0].examples, [pins[0].cid]);
    assert_eq!(lost.n_pins_with(ProblemKind::PinsUnderReplicated), 2);

    // A replacement that is still fetching the content is not a replica.
    lack(&mut facts.members[0], &pins[4], Replica::Pending, false);
    assert_eq!(summary(&facts).n_pins_with(ProblemKind::PinsUnavailable), 2);
}

#[test]
fn pin_without_a_replica_is_judged_by_its_history() {
    use {HealthState as State, ProblemKind as Kind};
    let a = PeerId::random();
    let pins = [pin(0, 1, &[a]), pin(1, 1, &[a])];
    for (replica, has_failed, state, expected) in [
        (
            Replica::Pending,
            false,
            State::Healthy,
            &[Kind::PinsFetching][..],
        ),
        (
            Replica::Pending,
            true,
            State::Degraded,
            &[Kind::PinsFailing, Kind::PinsFetching],
        ),
        (Replica::Missing, false, State::Unknown, &[]),
        (
            Replica::Missing,
            true,
            State::DataUnavailable,
            &[Kind::PinsUnavailable, Kind::PinsFailing],
        ),
        (
            Replica::Lost,
            false,
            State::DataUnavailable,
            &[Kind::PinsUnavailable],
        ),
    ] {
        let mut facts = facts(&[a], &pins);
        lack(&mut facts.members[0], &pins[0], replica, has_failed);
        assert_eq!(
            (summary(&facts).state, &kinds(&facts)[..]),
            (state, expected),
            "{replica:?}"
        );
        assert!(
            summary(&facts)
                .problems
                .iter()
                .all(|problem| problem.pins == Some(1))
        );
    }
}

#[test]
fn pin_for_every_peer_is_never_stored_only_if_no_peer_may_have_had_it() {
    let pins = [pin(0, -1, &[])];
    for (other, has_failed) in [Replica::Pending, Replica::Missing]
        .into_iter()
        .flat_map(|other| [(other, false), (other, true)])
    {
        let mut facts = facts(&[PeerId::random(), PeerId::random()], &pins);
        let is_new = other == Replica::Pending;
        lack(
            &mut facts.members[0],
            &pins[0],
            Replica::Pending,
            has_failed,
        );
        lack(&mut facts.members[1], &pins[0], other, has_failed);
        assert_eq!(
            Replicas::of(&facts, &|_| false).first_downloads.len(),
            usize::from(is_new)
        );
        let says = |code| codes(&facts).iter().any(|found| found == code);
        assert_eq!(
            (says("pins_never_stored"), says("pins_maybe_lost")),
            (has_failed && is_new, has_failed && !is_new)
        );
    }
}

#[test]
fn incomplete_or_old_facts_are_never_healthy() {
    let changes: [fn(&mut Facts); 6] = [
        |facts| facts.never_synced = Some("wait".into()),
        |facts| {
            let report = Report {
                gap: "its list is cut".into(),
                ..report_with_space()
            };
            facts.members[0].report = Ok(Arc::new(MemberReport {
                report,
                ..MemberReport::default()
            }));
        },
        |facts| facts.counts.covers_pinset = false,
        |facts| facts.counts.n_unchecked = 1,
        |facts| facts.not_ready = Some("starting"),
        |facts| facts.members[0].report = Err(cluster_api::Error::internal("no response yet")),
    ];
    for change in changes {
        let mut facts = facts(&[PeerId::random()], &[]);
        change(&mut facts);
        let summary = summary(&facts);
        assert_eq!(
            (summary.state, summary.complete, summary.notes.len()),
            (HealthState::Unknown, false, 1)
        );
    }
}

#[test]
fn full_disks_and_skewed_clocks_count_only_on_peers_that_the_cluster_relies_on() {
    let mut facts = facts(&[PeerId::random(), PeerId::random()], &[pin(0, -1, &[])]);
    let report = Report {
        repo: IpfsRepoStat {
            repo_size: 95,
            storage_max: 100,
        },
        ..report_with_space()
    };
    facts.members[1].report = Ok(Arc::new(MemberReport {
        report,
        ..MemberReport::default()
    }));
    facts.members[1].clock_skew = Some(time::Duration(-60_000_000_000));
    assert_eq!(
        kinds(&facts),
        [ProblemKind::DiskFull, ProblemKind::ClockSkew]
    );
    // The other peer already has the only pin, so a rebalance could move nothing.
    assert_eq!(
        summary(&facts).problems[0].command,
        "ipfs-cluster-ctl ipfs gc"
    );
    facts.members[1].is_trusted = false;
    assert_eq!(summary(&facts).state, HealthState::Healthy);
}

#[test]
fn one_failed_member_is_not_called_a_partition() {
    for n_failed in [1, 2] {
        let mut facts = facts(&[PeerId::random()], &[]);
        facts.repair = RepairState::Suspended {
            n_failed,
            n_members: n_failed * 2,
        };

        let message = summary(&facts).problems.remove(0).message;
        assert_eq!(message.contains("partition"), n_failed > 1, "{message}");
    }
}

#[test]
fn empty_peer_without_space_degrades_the_cluster() {
    let mut facts = facts(&[PeerId::random()], &[]);
    let report = Report {
        repo: IpfsRepoStat {
            repo_size: 0,
            storage_max: 0,
        },
        ..Report::default()
    };
    facts.members[0].report = Ok(Arc::new(MemberReport {
        report,
        ..MemberReport::default()
    }));
    let HealthSummary {
        state, problems, ..
    } = summary(&facts);
    assert_eq!(
        (state, kinds(&facts)),
        (HealthState::Degraded, vec![ProblemKind::DiskFull])
    );
    assert!(
        problems[0].message.contains("Free space on its disk"),
        "{}",
        problems[0].message
    );
}

#[test]
fn peer_that_cannot_write_is_not_called_full() {
    for (fault, kind, is_full) in [
        (
            "Writing to the block directory /a failed: Input/output error.",
            FaultKind::WriteFailed,
            false,
        ),
        (
            "The block directory /a is offline: not found.",
            FaultKind::Offline,
            false,
        ),
        (
            "Writing the catalog in /a failed: No space left on device.",
            FaultKind::DiskFull,
            true,
        ),
        ("The MFS has lost blocks.", FaultKind::Other, true),
    ] {
        let mut facts = facts(&[PeerId::random()], &[]);
        let report = Report {
            repo: IpfsRepoStat {
                repo_size: 5,
                storage_max: 5,
            },
            store: StoreReport {
                faults: vec![StoreFault {
                    kind,
                    text: fault.into(),
                }],
                ..StoreReport::default()
            },
            ..report_with_space()
        };
        facts.members[0].report = Ok(Arc::new(MemberReport {
            report,
            ..MemberReport::default()
        }));
        let HealthSummary {
            state,
            problems,
            total_bytes,
            ..
        } = summary(&facts);
        assert_eq!(
            (state, problems.len()),
            (HealthState::Degraded, 1 + usize::from(is_full)),
            "{fault}"
        );
        assert_eq!(total_bytes.is_some(), is_full, "{fault}");
    }
}

#[test]
fn damaged_pins_and_faults_degrade_the_cluster_but_repaired_damage_does_not() {
    let assessed = |store: StoreReport| {
        let mut facts = facts(&[PeerId::random()], &[]);
        let report = Report {
            store,
            ..report_with_space()
        };
        facts.members[0].report = Ok(Arc::new(MemberReport {
            report,
            ..MemberReport::default()
        }));
        let HealthSummary {
            state,
            mut problems,
            ..
        } = summary(&facts);
        assert_eq!(
            (problems.len(), problems[0].peer),
            (1, Some(facts.members[0].id))
        );
        (state, problems.remove(0).message)
    };
    let corrupt = StoreReport {
        n_corrupt_blocks: 3,
        ..StoreReport::default()
    };
    let (state, message) = assessed(StoreReport {
        n_damaged_pins: 2,
        ..corrupt.clone()
    });
    assert_eq!(state, HealthState::Degraded);
    assert!(
        message.starts_with("2 pins lack blocks on n0") && message.contains("3 corrupt"),
        "{message}"
    );

    let repaired = "3 corrupt blocks were found on n0 since it started, and 1 pin was repaired. Check its disk.";
    assert_eq!(
        assessed(StoreReport {
            n_repaired_pins: 1,
            ..corrupt
        }),
        (HealthState::Healthy, repaired.into())
    );

    let (state, message) = assessed(StoreReport {
        faults: vec![StoreFault {
            kind: FaultKind::Offline,
            text: "Mount /a.".into(),
        }],
        ..StoreReport::default()
    });
    assert_eq!(
        (state, &*message),
        (
            HealthState::Degraded,
            "The block store of n0 has a fault. Mount /a."
        )
    );
}

#[test]
fn a_node_that_is_cut_off_is_listed_and_leaves_the_cluster_healthy() {
    let mut facts = facts(&[PeerId::random()], &[]);
    let report = Report {
        faults: vec![Fault::NodeCutOff.with("Check DNS.".into())],
        ..report_with_space()
    };
    facts.members[0].report = Ok(Arc::new(MemberReport {
        report,
        ..MemberReport::default()
    }));
    let HealthSummary {
        state, problems, ..
    } = summary(&facts);
    assert_eq!((state, problems.len()), (HealthState::Healthy, 1));
    assert_eq!(
        problems[0].message,
        "The IPFS node of n0 is cut off from the IPFS network. Check DNS."
    );
}

#[test]
fn long_wait_for_memory_is_a_warning_that_names_the_largest_user() {
    let mut facts = facts(&[PeerId::random()], &[]);
    let report = Report {
        faults: vec![Fault::MemoryExhausted.with("token \"anna\"".into())],
        ..report_with_space()
    };
    facts.members[0].report = Ok(Arc::new(MemberReport {
        report,
        ..MemberReport::default()
    }));

    let summary = summary(&facts);
    assert_ne!(summary.state, HealthState::Healthy);
    assert!(summary.problems[0].message.contains("token \"anna\""));
}

#[test]
fn pin_without_a_type_or_peers_is_unavailable() {
    let untyped = Pin {
        pin_type: PinType::Bad,
        ..pin(0, 0, &[])
    };
    assert_eq!(
        summary(&facts(&[PeerId::random()], &[untyped])).state,
        HealthState::DataUnavailable
    );
}

#[test]
fn every_code_is_in_the_manual() {
    let manual = include_str!("../../../docs/reference/health.md");
    let rows = manual.lines().filter(|line| line.starts_with('|'));
    let cells: String = rows.filter_map(|row| row.split('|').nth(2)).collect();
    for code in problem_codes() {
        assert!(cells.contains(&format!("`{code}`")), "{code}");
    }
}

#[test]
fn known_and_unknown_faults_are_diagnosed() {
    for (sent, expected) in [("ipns_failing", "ipns_failing"), ("new", "unknown")] {
        let mut facts = facts(&[PeerId::random()], &[]);
        let fault = wire::health::Fault {
            code: sent.into(),
            detail: "the detail".into(),
        };
        let report = Report {
            faults: vec![fault],
            ..report_with_space()
        };
        set_report(&mut facts.members[0], report);

        assert_eq!(codes(&facts), [expected]);
        assert!(summary(&facts).problems[0].message.contains("the detail"));
    }
}

#[test]
fn full_stop_in_a_name_or_an_error_changes_nothing_else() {
    let changes: [fn(&mut Member); 4] = [
        |member| member.is_online = false,
        |member| member.is_exposed = true,
        |member| member.clock_skew = Some(time::Duration::from_mins(5)),
        |member| {
            let report = Report {
                daemon_error: "Code: 500. Message: no".into(),
                ..Report::default()
            };
            set_report(member, report);
        },
    ];

    for change in changes {
        let peer = PeerId::random();
        let headline_of = |name: &str| {
            let mut facts = facts(&[peer], &[]);
            facts.members[0].name = name.into();
            facts.members[0].label = name.into();
            change(&mut facts.members[0]);
            headlines(&facts).remove(0)
        };

        let (plain, dotted) = (headline_of("Paris"), headline_of("St. Louis"));
        assert!(dotted.text.contains("St. Louis"), "{}", dotted.text);
        assert_eq!(dotted.text, plain.text.replace("Paris", "St. Louis"));
        assert_eq!(dotted.advice, plain.advice);
        assert!(!dotted.advice.contains("Message"), "{}", dotted.advice);
    }
}

#[test]
fn one_cause_on_several_peers_is_one_headline_with_its_consequences() {
    let peers = [(); 5].map(|()| PeerId::random());
    let mut facts = facts(&peers, &[pin(0, 2, &peers[1..3])]);
    facts.members[0].is_online = false;
    facts.members[1].is_online = false;
    for (member, repo_size) in facts.members[2..].iter_mut().zip([95, 100, 99]) {
        let mut report = report_with_space();
        report.repo.repo_size = repo_size;
        set_report(member, report);
    }

    let headlines = headlines(&facts);
    let shapes: Vec<_> = headlines
        .iter()
        .map(|one| (&*one.code, &*one.step, one.peers.len(), one.details.len()))
        .collect();
    assert_eq!(
        shapes,
        [
            ("peer_offline", "audit", 2, 3),
            ("repository_full", "gc", 3, 3)
        ]
    );
    assert!(headlines.iter().all(|one| one.advice_has_command));
}
