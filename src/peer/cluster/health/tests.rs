//! Tests of the census and of the rules that turn facts into problems.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::go::time::{self, Time};
use cluster_compat::types::{Cid, HealthState, HealthSummary, IpfsRepoStat, PeerId, Pin, ProblemKind};
use tokio::time::Instant;
use wire::health::Report;
use wire::key;

use super::assess::{Facts, Member, assess};
use super::census::{Allocation, Census, PAGE_PINS};
use super::reports::{AbsentReplica, MemberReport};

type Pins = BTreeMap<String, Pin>;

fn pin(n: u32, replicas: i64, peers: &[PeerId]) -> Pin {
    let mut pin = Pin::new(Cid::new_v1(0x55, multihash::Multihash::wrap(0, &n.to_le_bytes()).unwrap()));
    (pin.options.replication_factor_min, pin.options.replication_factor_max) = (replicas, replicas);
    pin.allocations = Some(peers.to_vec());
    pin
}

fn by_key(pins: impl IntoIterator<Item = Pin>) -> Pins {
    pins.into_iter().map(|pin| (key::of_cid(&pin.cid), pin)).collect()
}

/// Runs one pass, and returns the number of ranges that it read.
fn run_pass(census: &mut Census, pins: &Pins) -> usize {
    census.begin_pass();
    let mut n_ranges = 0;
    while let Some(range) = census.next_range() {
        let later = pins.range((Bound::Excluded(range.start.clone()), Bound::Unbounded));
        let page: Vec<Pin> = later.take(PAGE_PINS).map(|(_, pin)| pin.clone()).collect();
        census.apply(range.tally(&page, Time::now()));
        n_ranges += 1;
    }
    n_ranges
}

fn facts(peers: &[PeerId], pins: &[Pin]) -> Facts {
    let mut census = Census::new(Instant::now());
    run_pass(&mut census, &by_key(pins.iter().cloned()));
    let member = |(n, id): (usize, &PeerId)| Member {
        id: *id,
        name: format!("n{n}"),
        is_trusted: true,
        is_online: true,
        has_failed_daemon_check: false,
        is_in_maintenance: false,
        drain: None,
        clock_skew: None,
        report: Ok(Arc::default()),
    };
    let members = peers.iter().enumerate().map(member).collect();
    Facts { counts: census.counts(), members, has_waited_for_pings: true, ..Facts::default() }
}

fn lack(member: &mut Member, pin: &Pin, has_failed: bool) {
    let allocation = Allocation::of(pin, Time::now()).unwrap();
    let report = Report { n_failing: has_failed.into(), ..Report::default() };
    let absent = vec![AbsentReplica { cid: pin.cid, allocation, has_failed }];
    member.report = Ok(Arc::new(MemberReport { report, absent, omits_pins: false }));
}

fn summary(facts: &Facts) -> HealthSummary {
    assess(facts, &|_| false)
}

fn kinds(facts: &Facts) -> Vec<ProblemKind> {
    summary(facts).problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn census_follows_writes_by_reading_only_their_ranges() {
    let (a, b) = (PeerId::random(), PeerId::random());
    let (mut pins, mut census) = (by_key((0..3000).map(|n| pin(n, 1, &[a]))), Census::new(Instant::now()));
    let sizes = |census: &Census| {
        let mut sizes: Vec<u64> = census.counts().groups.iter().map(|group| group.n_pins).collect();
        sizes.sort_unstable();
        sizes
    };
    assert!(!census.covers_pinset());
    assert!(run_pass(&mut census, &pins) > 5 && census.covers_pinset());
    assert_eq!(sizes(&census), [3000]);

    let example = census.counts().groups[0].examples[0];
    pins.remove(&key::of_cid(&example));
    census.mark(Some(&example), Instant::now());
    assert!(census.counts().stale_since.is_some());
    assert_eq!(run_pass(&mut census, &pins), 1);
    assert!(!census.counts().groups[0].examples.contains(&example));
    assert_eq!(sizes(&census), [2999]);

    for (key, pin) in by_key((1000..6000).map(|n| pin(n, 1, &[b]))) {
        census.mark(Some(&pin.cid), Instant::now());
        pins.insert(key, pin);
    }
    run_pass(&mut census, &pins);
    assert_eq!(sizes(&census), [pins.len() as u64 - 5000, 5000]);
    census.mark(None, Instant::now());
    run_pass(&mut census, &Pins::new());
    assert!(sizes(&census).is_empty() && census.is_current());
}

#[test]
fn lost_peer_makes_pins_unavailable_or_under_replicated() {
    let (a, b) = (PeerId::random(), PeerId::random());
    let pins = [pin(0, 1, &[b]), pin(1, 2, &[a, b]), pin(2, -1, &[]), pin(3, 1, &[a]), pin(4, 1, &[b, a])];
    let mut facts = facts(&[a, b], &pins);
    assert_eq!(summary(&facts).state, HealthState::Healthy);
    facts.members[1].is_online = false;
    let lost = summary(&facts);
    assert_eq!(lost.state, HealthState::DataUnavailable);
    assert_eq!(lost.problems[0].message, "1 pin has no available replica (n1 is offline).");
    assert_eq!(lost.problems[0].examples, [pins[0].cid]);
    assert_eq!(lost.n_pins_with(ProblemKind::PinsUnderReplicated), 2);

    // A replacement that is still fetching the content is not a replica.
    lack(&mut facts.members[0], &pins[4], false);
    assert_eq!(summary(&facts).n_pins_with(ProblemKind::PinsUnavailable), 2);
}

#[test]
fn failing_replica_is_lost_and_a_first_fetch_is_not() {
    let a = PeerId::random();
    let pins = [pin(0, 1, &[a]), pin(1, 1, &[a])];
    let mut facts = facts(&[a], &pins);
    lack(&mut facts.members[0], &pins[0], false);
    assert_eq!(summary(&facts).state, HealthState::Healthy);
    assert_eq!(kinds(&facts), [ProblemKind::PinsFetching]);
    lack(&mut facts.members[0], &pins[0], true);
    assert_eq!(kinds(&facts), [ProblemKind::PinsUnavailable, ProblemKind::PinsFailing]);
    assert_eq!(summary(&facts).n_pins_with(ProblemKind::PinsUnavailable), 1);
}

#[test]
fn incomplete_or_old_facts_are_never_healthy() {
    let changes: [fn(&mut Facts); 5] = [
        |facts| facts.counts.covers_pinset = false,
        |facts| facts.counts.n_unchecked = 1,
        |facts| facts.counts_age = Duration::from_secs(60),
        |facts| facts.not_ready = Some("starting"),
        |facts| facts.members[0].report = Err("no response yet".into()),
    ];
    for change in changes {
        let mut facts = facts(&[PeerId::random()], &[]);
        change(&mut facts);
        let summary = summary(&facts);
        assert_eq!((summary.state, summary.complete, summary.notes.len()), (HealthState::Unknown, false, 1));
    }
}

#[test]
fn full_disks_and_skewed_clocks_count_only_on_peers_that_the_cluster_relies_on() {
    let mut facts = facts(&[PeerId::random(), PeerId::random()], &[pin(0, -1, &[])]);
    let report = Report { repo: IpfsRepoStat { repo_size: 95, storage_max: 100 }, ..Report::default() };
    facts.members[1].report = Ok(Arc::new(MemberReport { report, ..MemberReport::default() }));
    facts.members[1].clock_skew = Some(time::Duration(-60_000_000_000));
    assert_eq!(kinds(&facts), [ProblemKind::DiskFull, ProblemKind::ClockSkew]);
    facts.members[1].is_trusted = false;
    assert_eq!(summary(&facts).state, HealthState::Healthy);
}
