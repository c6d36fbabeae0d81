//! Turns the facts about a cluster into its problems and its overall state. This is a pure
//! function.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_api::SpaceRemedy;
use cluster_types::go::size;
use cluster_types::go::time::{self, Time};
use cluster_types::{
    Cid, Drain, HealthPeer, HealthProblem, HealthState, HealthSummary, MAX_HEALTH_EXAMPLES, PeerId,
    ProblemKind, Replica, Severity,
};
use wire::health::{FaultKind, Report, StoreReport};

use super::census::Counts;
use super::replicas::{Affected, CouldSpread, Holder, Replicas};
use super::reports::Outcome;
use crate::placement::RepairState;

/// Pin counts that lag behind the pinset by more than this are reported as old.
const MAX_COUNTS_AGE: Duration = Duration::from_secs(30);

/// Maximum number of peers that one sentence names.
const MAX_NAMED: usize = 3;

/// Everything that the summary is computed from.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) now: Time,
    pub(super) n_pins: u64,
    pub(super) counts: Counts,
    /// How far the counts lag behind the pinset.
    pub(super) counts_age: Duration,
    pub(super) members: Vec<Member>,
    /// Whether this peer has run long enough to count a peer that it has never heard from as
    /// offline.
    pub(super) has_waited_for_pings: bool,
    /// The reason why this peer has not finished starting.
    pub(super) not_ready: Option<&'static str>,
    /// Set if this peer does not know the pinset, to a sentence that says what to do.
    pub(super) never_synced: Option<String>,
    pub(super) lacks_leader: bool,
    /// Whether the operator relies on the replicas of untrusted peers.
    pub(super) counts_untrusted: bool,
    /// The sharded pins whose shards are not known to contain their DAG.
    pub(super) broken_roots: Vec<Cid>,
    pub(super) repair: RepairState,
    pub(super) n_moves: u64,
}

/// What is known about one member.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: PeerId,
    pub(super) name: String,
    pub(super) is_trusted: bool,
    pub(super) is_online: bool,
    /// Whether the failure detector has found the member's IPFS daemon to be down.
    pub(super) has_failed_daemon_check: bool,
    pub(super) is_in_maintenance: bool,
    pub(super) drain: Option<Drain>,
    /// Identifies the storage behind the member: its IPFS daemon, or its lower cluster.
    pub(super) daemon: Option<PeerId>,
    pub(super) has_lower_cluster: bool,
    /// How far the member's clock is ahead, if the difference matters.
    pub(super) clock_skew: Option<time::Duration>,
    pub(super) report: Outcome,
}

impl Member {
    fn report(&self) -> Option<&Report> {
        match &self.report {
            Ok(member) if self.is_online => Some(&member.report),
            _ => None,
        }
    }

    fn is_daemon_up(&self) -> Option<bool> {
        match self.report() {
            Some(report) => Some(report.daemon_error.is_empty()),
            None if self.is_online && self.has_failed_daemon_check => Some(false),
            None => None,
        }
    }

    /// Returns whether the member's replicas can be read, as far as is known.
    pub(super) fn works(&self) -> bool {
        self.is_online && self.is_daemon_up() != Some(false)
    }

    fn is_drained(&self) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|drain| drain.left == Some(0))
    }

    /// Returns whether the member cannot be asked, and may have content that is allocated to
    /// others.
    pub(super) fn may_hide_content(&self) -> bool {
        self.is_trusted && !self.works() && !self.is_drained()
    }

    /// Returns the first other member that uses the same daemon or lower cluster.
    fn twin<'a>(&self, members: &'a [Self]) -> Option<&'a Self> {
        let is_twin = |other: &&Self| other.id != self.id && other.daemon == self.daemon;
        members
            .iter()
            .find(is_twin)
            .filter(|_| self.daemon.is_some())
    }

    /// Returns the state of the member's replicas that its report does not list.
    pub(super) fn unlisted_replicas(&self) -> Replica {
        if !self.works() {
            return Replica::Lost;
        }

        match self.report() {
            Some(report) if report.gap.is_empty() => Replica::Confirmed,
            _ => Replica::Unknown,
        }
    }

    fn label(&self) -> String {
        if self.name.is_empty() {
            self.id.to_string()
        } else {
            self.name.clone()
        }
    }

    /// Returns the used bytes of the member's repository, and its limit if it has one. Both are
    /// unknown while a fault makes the node report that nothing is free.
    fn disk(&self) -> (Option<u64>, Option<u64>) {
        let Some(report) = self.report() else {
            return (None, None);
        };
        if !report.daemon_error.is_empty() || is_closed_by_fault(report) {
            return (None, None);
        }

        // A node without free space reports its size as its limit, so an empty one reports a limit
        // of zero.
        let repo = report.repo;
        let has_limit = match repo.storage_max {
            0 => repo.repo_size == 0,
            limit => limit < u64::MAX,
        };
        (Some(repo.repo_size), has_limit.then_some(repo.storage_max))
    }
}

/// Returns whether an embedded node offers no space because it cannot write, and not because it is
/// full.
fn is_closed_by_fault(report: &Report) -> bool {
    let offers_no_space = report.repo.repo_size >= report.repo.storage_max;
    let cannot_write = report
        .store
        .faults
        .iter()
        .any(|fault| matches!(fault.kind, FaultKind::Offline | FaultKind::WriteFailed));
    offers_no_space && cannot_write
}

/// Computes the health summary.
pub(super) fn assess(facts: &Facts, could_spread: CouldSpread<'_>) -> HealthSummary {
    let replicas = Replicas::of(facts, could_spread);
    let mut members: Vec<&Member> = facts.members.iter().collect();
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    let peers: Vec<HealthPeer> = members
        .iter()
        .map(|member| describe_peer(facts, &replicas, member))
        .collect();

    let mut problems = pin_problems(facts, &replicas);
    problems.extend(cluster_problems(facts, &replicas));
    for (member, peer) in members.iter().zip(&peers) {
        // An untrusted peer that the cluster does not rely on must not be able to raise problems.
        if member.is_trusted || replicas.n_allocated.get(&member.id).is_some_and(|n| *n > 0) {
            let remedy = SpaceRemedy::of(peer, &peers);
            problems.extend(member_problems(member, peer.pins, remedy));
        }
    }
    problems.sort_by_key(|problem| (problem.severity, problem.kind));

    members.retain(|member| member.is_trusted || replicas.n_allocated.contains_key(&member.id));
    let notes = notes(facts, &members, &replicas);
    let state = overall_state(facts, &replicas, &problems, &notes);

    HealthSummary {
        state,
        problems,
        peers,
        pins: Some(facts.n_pins),
        used_bytes: members
            .iter()
            .filter_map(|member| member.disk().0)
            .reduce(u64::saturating_add),
        total_bytes: members
            .iter()
            .filter_map(|member| member.disk().1)
            .reduce(u64::saturating_add),
        complete: notes.is_empty(),
        notes,
        checked_at: facts.now,
    }
}

fn describe_peer(facts: &Facts, replicas: &Replicas, member: &Member) -> HealthPeer {
    let n_allocated = replicas.n_allocated.get(&member.id).copied().unwrap_or(0);
    let n_pins = n_allocated + replicas.n_everywhere;
    let (used_bytes, total_bytes) = member.disk();
    let build = member.report().map(|report| report.build.clone());

    HealthPeer {
        id: member.id,
        name: member.name.clone(),
        online: member.is_online,
        daemon_up: member.is_daemon_up(),
        drained: member.drain.is_some(),
        build: build.filter(|build| !build.is_empty()),
        pins: facts.counts.covers_pinset.then_some(n_pins),
        used_bytes,
        total_bytes,
    }
}

fn overall_state(
    facts: &Facts,
    replicas: &Replicas,
    problems: &[HealthProblem],
    notes: &[String],
) -> HealthState {
    let is_data_unavailable = replicas.unavailable.n_pins > 0 || !facts.broken_roots.is_empty();
    let is_degraded = problems
        .iter()
        .any(|problem| problem.severity != Severity::Info);

    if facts.never_synced.is_some() {
        HealthState::Unknown
    } else if is_data_unavailable {
        HealthState::DataUnavailable
    } else if is_degraded {
        HealthState::Degraded
    } else if notes.is_empty() {
        HealthState::Healthy
    } else {
        HealthState::Unknown
    }
}

fn problem(kind: ProblemKind, severity: Severity, message: String, command: &str) -> HealthProblem {
    let command = format!("ipfs-cluster-ctl {command}");
    HealthProblem {
        kind,
        severity,
        message,
        command,
        ..HealthProblem::default()
    }
}

/// Creates a problem of the embedded IPFS node that the service's `doctor` examines.
fn doctor_problem(severity: Severity, message: String) -> HealthProblem {
    HealthProblem {
        kind: ProblemKind::Other,
        severity,
        message,
        command: "ipfs-cluster-service doctor".to_owned(),
        ..HealthProblem::default()
    }
}

/// Creates a problem of a member's disk.
fn disk_problem(severity: Severity, message: String) -> HealthProblem {
    problem(ProblemKind::DiskFull, severity, message, "peers ls")
}

/// Returns the command that explains the first of `examples`, or `fallback` if there is none.
fn why_command(examples: &[Cid], fallback: &str) -> String {
    match examples.first() {
        Some(cid) => format!("why {cid}"),
        None => fallback.to_owned(),
    }
}

/// Formats a number with the singular or the plural of a phrase, such as `1 pin has` or
/// `2 pins have`.
fn counted(n: u64, singular: &str, plural: &str) -> String {
    format!("{n} {}", if n == 1 { singular } else { plural })
}

/// Joins the first few of `items` with commas, and says how many are left out.
fn enumerate(items: &[String]) -> String {
    enumerate_first(&items[..items.len().min(MAX_NAMED)], items.len())
}

/// Joins `named` with commas, and says how many of `n_items` are left out.
fn enumerate_first(named: &[String], n_items: usize) -> String {
    let text = named.join(", ");
    match n_items - named.len() {
        0 => text,
        n_more => format!("{text} and {n_more} more"),
    }
}

/// Says what is wrong with the peers of the affected pins.
fn cause(facts: &Facts, affected: &Affected) -> String {
    if affected.peers.is_empty() {
        return "too few peers are allocated".to_owned();
    }

    let named = affected.peers.iter().take(MAX_NAMED);
    let causes: Vec<String> = named
        .map(|(peer, holder)| cause_of_peer(facts, peer, holder))
        .collect();
    enumerate_first(&causes, affected.peers.len())
}

/// Says why a peer does not provide a replica.
fn cause_of_peer(facts: &Facts, peer: &PeerId, holder: &Holder) -> String {
    let Some(member) = facts.members.iter().find(|member| member.id == *peer) else {
        return format!("{peer} is not a member");
    };

    let name = member.label();
    if !member.is_online {
        format!("{name} is offline")
    } else if !member.works() {
        format!("the IPFS daemon of {name} is offline")
    } else if holder.replica == Replica::Lost {
        format!("the IPFS daemon of {name} has lost content")
    } else if holder.has_failed {
        format!("pinning fails on {name}")
    } else if let Some(twin) = member.twin(&facts.members)
        && !holder.replica.is_lacking()
    {
        format!("{name} uses the same IPFS daemon as {}", twin.label())
    } else {
        format!("{name} is still fetching")
    }
}

/// Returns one problem for each way in which pins lack replicas.
fn pin_problems(facts: &Facts, replicas: &Replicas) -> Vec<HealthProblem> {
    let Replicas {
        unavailable,
        under_replicated,
        in_one_zone,
        fetching,
        never_stored,
        maybe_lost,
        ..
    } = replicas;
    let mut broken = Affected::default();
    broken.add(facts.broken_roots.len() as u64, &facts.broken_roots, &[]);

    let problems = [
        // An offline peer may never have had the content, so its state is not presented as the
        // cause.
        pin_problem(
            ProblemKind::PinsUnavailable,
            Severity::Critical,
            unavailable,
            &format!("no available replica ({})", cause(facts, unavailable)),
            &why_command(&unavailable.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsUnavailable,
            Severity::Critical,
            &broken,
            "shards that are missing or incomplete; add the content again, or remove the pin",
            "audit",
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Warning,
            never_stored,
            "never been stored, because no peer could fetch the content",
            &why_command(&never_stored.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Warning,
            maybe_lost,
            "no replica, because the content was lost or has never arrived",
            &why_command(&maybe_lost.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsUnderReplicated,
            Severity::Warning,
            under_replicated,
            &format!(
                "too few replicas because {}",
                cause(facts, under_replicated)
            ),
            "audit",
        ),
        pin_problem(
            ProblemKind::PinsInOneZone,
            Severity::Warning,
            in_one_zone,
            "replicas in the same failure domain, although another domain could hold one",
            "rebalance --dry-run",
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Info,
            fetching,
            "no replica yet, because the content is still being fetched",
            "activity",
        ),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problem of the affected pins, if there are any. `what` completes the sentence "2
/// pins have".
fn pin_problem(
    kind: ProblemKind,
    severity: Severity,
    affected: &Affected,
    what: &str,
    command: &str,
) -> Option<HealthProblem> {
    if affected.n_pins == 0 {
        return None;
    }

    let subject = counted(affected.n_pins, "pin has", "pins have");
    Some(HealthProblem {
        pins: Some(affected.n_pins),
        examples: affected.examples.clone(),
        ..problem(kind, severity, format!("{subject} {what}."), command)
    })
}

/// Returns the problems of consensus, repair and rebalancing.
fn cluster_problems(facts: &Facts, replicas: &Replicas) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if facts.lacks_leader {
        let message = "This peer knows no Raft leader, so pins cannot be changed. A majority of \
                       the members must be online and connected.";
        problems.push(problem(
            ProblemKind::QuorumLost,
            Severity::Critical,
            message.into(),
            "health raft",
        ));
    }

    problems.extend(repair_problem(facts, replicas));
    problems.extend(twin_problems(facts));

    if facts.n_moves > 0 {
        let subject = counted(facts.n_moves, "replica is", "replicas are");
        let message = format!("{subject} moving to other peers.");
        problems.push(HealthProblem {
            pins: Some(facts.n_moves),
            ..problem(
                ProblemKind::RebalanceRunning,
                Severity::Info,
                message,
                "moves ls",
            )
        });
    }
    problems
}

/// Returns a problem for each IPFS daemon that several trusted members use. Several members on one
/// lower cluster are no mistake, and matter only if a pin has too few replicas.
fn twin_problems(facts: &Facts) -> Vec<HealthProblem> {
    let mut users = BTreeMap::<PeerId, Vec<String>>::new();
    for member in &facts.members {
        let is_in_use = member.is_trusted && member.is_online && !member.is_drained();
        if is_in_use
            && !member.has_lower_cluster
            && let Some(daemon) = member.daemon
        {
            users.entry(daemon).or_default().push(member.label());
        }
    }

    let shared = users.into_iter().filter(|(_, names)| names.len() > 1);
    let problems = shared.map(|(daemon, mut names)| {
        names.sort();
        let message = format!(
            "The peers {} use the same IPFS daemon, {daemon}, so they have one replica between \
             them. Give each a daemon with its own identity, or drain all but one.",
            enumerate(&names)
        );
        problem(ProblemKind::Other, Severity::Warning, message, "peers ls")
    });
    problems.collect()
}

/// Returns a problem if repair is suspended, or is disabled although pins need it.
fn repair_problem(facts: &Facts, replicas: &Replicas) -> Option<HealthProblem> {
    let needs_repair = replicas.unavailable.n_pins + replicas.under_replicated.n_pins > 0;

    let (severity, message, command) = match facts.repair {
        RepairState::Suspended {
            n_failed,
            n_members,
        } => {
            let message = format!(
                "Repair is paused because {n_failed} of {n_members} members failed at once, \
                 which suggests a network partition. Start them again, or remove those that are \
                 lost."
            );
            (Severity::Warning, message, "peers ls")
        }
        RepairState::Disabled if needs_repair => {
            let message = "This peer does not replace lost replicas. To enable repair, set \
                           disable_repinning (true by default) and repair.dry_run to false in its \
                           configuration.";
            (Severity::Info, message.to_owned(), "audit")
        }
        RepairState::Disabled | RepairState::Active => return None,
    };
    Some(problem(
        ProblemKind::RepairPaused,
        severity,
        message,
        command,
    ))
}

/// Returns the problems of one member, to which `pins` pins are allocated. It has a `remedy` if it
/// lacks space.
fn member_problems(
    member: &Member,
    pins: Option<u64>,
    remedy: Option<SpaceRemedy>,
) -> Vec<HealthProblem> {
    let name = member.label();
    let mut problems = Vec::from_iter(outage_problem(&name, member, pins));

    if let Some(report) = member.report() {
        problems.extend(failing_problem(&name, report));
        problems.extend(mfs_problem(&name, report));
        problems.extend(store_problems(&name, &report.store));
        problems.extend(node_problems(&name, report));
        if let (Some(used), Some(total)) = member.disk()
            && let Some(remedy) = remedy
        {
            problems.push(space_problem(&name, used, total, remedy));
        }
        problems.extend(database_problem(&name, report));
    }

    if member.is_online
        && let Some(skew) = member.clock_skew
    {
        problems.push(clock_problem(&name, skew));
    }
    if let Some(drain) = &member.drain
        && drain.left != Some(0)
    {
        problems.push(drain_problem(&name, drain));
    }

    for problem in &mut problems {
        problem.peer = Some(member.id);
        problem.peer_name = Some(member.name.clone()).filter(|name| !name.is_empty());
    }
    problems
}

/// Returns a problem if a member or its IPFS daemon is offline.
fn outage_problem(name: &str, member: &Member, pins: Option<u64>) -> Option<HealthProblem> {
    if member.works() {
        return None;
    }

    let is_drained = member.is_drained() && pins == Some(0);
    let is_expected = member.is_in_maintenance || is_drained;
    let severity = if is_expected {
        Severity::Info
    } else {
        Severity::Warning
    };

    if member.is_online {
        let error = member
            .report()
            .map(|report| format!(" ({})", report.daemon_error))
            .unwrap_or_default();
        let message = format!("The IPFS daemon of {name} does not respond{error}.");
        return Some(HealthProblem {
            pins,
            ..problem(ProblemKind::DaemonDown, severity, message, "peers ls")
        });
    }

    let message = if member.is_in_maintenance {
        format!("Peer {name} is offline for maintenance.")
    } else if is_drained {
        format!(
            "Peer {name} is drained and offline. Remove it with \"peers rm\" if it will not return."
        )
    } else {
        format!("Peer {name} is offline. Start it again, or use \"peers replace\" if it is lost.")
    };
    Some(HealthProblem {
        pins,
        ..problem(ProblemKind::PeerOffline, severity, message, "audit")
    })
}

/// Returns a problem if pins or unpins are failing on the member `name`.
fn failing_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    if report.n_failing == 0 {
        return None;
    }

    let subject = counted(report.n_failing, "pin is", "pins are");
    let mut message = format!("{subject} failing on {name}.");
    if !report.last_error.is_empty() {
        let error = report.last_error.trim_end_matches(['.', '\n']);
        message.push_str(&format!(" The last error was: {error}."));
    }

    let examples: Vec<Cid> = report
        .failing
        .iter()
        .copied()
        .take(MAX_HEALTH_EXAMPLES)
        .collect();
    let command = why_command(&examples, "activity");
    Some(HealthProblem {
        pins: Some(report.n_failing),
        examples,
        ..problem(
            ProblemKind::PinsFailing,
            Severity::Warning,
            message,
            &command,
        )
    })
}

/// Returns a problem if parts of the MFS of the member `name` are not replicated.
fn mfs_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    let gaps = &report.mfs_gaps;
    if gaps.is_empty() {
        return None;
    }

    let message = format!(
        "The MFS of {name} is replicated without {gaps}, because no online daemon has all of \
         their blocks. Provide the content, or remove it with \"ipfs files rm\"."
    );
    Some(problem(
        ProblemKind::PinsFetching,
        Severity::Warning,
        message,
        "activity",
    ))
}

/// Returns the problems of the member `name` with the IPFS network, IPNS and the denylists.
fn node_problems(name: &str, report: &Report) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if !report.network_fault.is_empty() {
        // The cluster still stores and replicates its pins, so this changes neither its state nor
        // an exit code.
        let fault = &report.network_fault;
        let message = format!("The IPFS node of {name} is cut off from the IPFS network. {fault}");
        problems.push(doctor_problem(Severity::Info, message));
    }

    if !report.ipns_fault.is_empty() {
        let fault = report.ipns_fault.trim_end_matches('.');
        let message = format!("{name} cannot publish the IPNS record of {fault}.");
        problems.push(problem(
            ProblemKind::Other,
            Severity::Warning,
            message,
            "names ls",
        ));
    }

    if !report.denylist_fault.is_empty() {
        let fault = &report.denylist_fault;
        let message = format!("The denylists of {name} need attention: {fault}.");
        problems.push(doctor_problem(Severity::Warning, message));
    }
    problems
}

/// Returns a problem if the database of the member `name` is full.
fn database_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    if !report.is_database_full {
        return None;
    }

    let message = format!(
        "The database of {name} is full, so the peer cannot record new pins. Free space on its \
         disk, or raise datastore.lmdb.map_size_bytes."
    );
    Some(disk_problem(Severity::Warning, message))
}

fn clock_problem(name: &str, skew: time::Duration) -> HealthProblem {
    let direction = if skew.0 < 0 { "behind" } else { "ahead of" };
    let seconds = skew.0.unsigned_abs() / 1_000_000_000;
    let message = format!(
        "The clock of {name} is about {seconds} s {direction} this peer's clock. Synchronize both \
         with NTP."
    );
    problem(
        ProblemKind::ClockSkew,
        Severity::Warning,
        message,
        "health metrics ping",
    )
}

fn drain_problem(name: &str, drain: &Drain) -> HealthProblem {
    let mut message = format!("Peer {name} is being drained.");
    let mut severity = Severity::Info;
    if drain.stuck > 0 {
        let stuck = counted(drain.stuck, "pin", "pins");
        let reason = &drain.reason;
        message.push_str(&format!(" {stuck} cannot move at present: {reason}."));
        severity = Severity::Warning;
    }

    HealthProblem {
        pins: drain.left,
        ..problem(ProblemKind::DrainRunning, severity, message, "peers ls")
    }
}

/// Describes the lack of space on the member `name`.
fn space_problem(name: &str, used: u64, total: u64, remedy: SpaceRemedy) -> HealthProblem {
    if total == 0 {
        let message = format!(
            "The IPFS repository of {name} is empty but has no space, so it gets no pins. Free \
             space on its disk, or enlarge the disk."
        );
        return disk_problem(Severity::Warning, message);
    }

    let state = if used < total {
        "nearly full"
    } else {
        "full, so it gets no new pins"
    };
    let used = size::bytes(used);
    let total = size::bytes(total);
    let advice = remedy.advice();
    let message =
        format!("The IPFS repository of {name} is {state}: {used} of {total} are used. {advice}");

    problem(
        ProblemKind::DiskFull,
        Severity::Warning,
        message,
        remedy.command(),
    )
}

/// Returns the problems of the block store of the member `name`.
///
/// [`ProblemKind`] is released and cannot get new variants, so `DiskFull` stands for any problem of
/// a disk. Damaged pins have no `pins` count, because the tracker already reports those of the
/// pinset as failing.
fn store_problems(name: &str, store: &StoreReport) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    let corrupt = counted(
        store.n_corrupt_blocks,
        "corrupt block was",
        "corrupt blocks were",
    );

    if store.n_damaged_pins > 0 {
        let mut message = format!(
            "{} blocks on {name}, which is fetching them again. If no other IPFS node has them, \
             add the content again.",
            counted(store.n_damaged_pins, "pin lacks", "pins lack")
        );
        if store.n_corrupt_blocks > 0 {
            message.push_str(&format!(
                " {corrupt} found since the peer started, so check its disk."
            ));
        }
        problems.push(problem(
            ProblemKind::PinsFailing,
            Severity::Warning,
            message,
            "status --filter error",
        ));
    } else if store.n_corrupt_blocks > 0 {
        let outcome = match store.n_repaired_pins {
            0 => "no pin lacks blocks now".to_owned(),
            n => format!("{} repaired", counted(n, "pin was", "pins were")),
        };
        let message =
            format!("{corrupt} found on {name} since it started, and {outcome}. Check its disk.");
        problems.push(disk_problem(Severity::Info, message));
    }

    for fault in &store.faults {
        let message = format!("The block store of {name} has a fault. {}", fault.text);
        problems.push(disk_problem(Severity::Warning, message));
    }
    problems
}

/// Says what the summary may have missed. `members` are the members that the cluster relies on.
fn notes(facts: &Facts, members: &[&Member], replicas: &Replicas) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(advice) = &facts.never_synced {
        notes.push(format!("The pinset is unknown: {advice}."));
    } else if let Some(reason) = facts.not_ready {
        notes.push(format!("This peer is not ready: {reason}."));
    }

    if !facts.counts.covers_pinset {
        let n_counted: u64 = facts.counts.groups.iter().map(|group| group.n_pins).sum();
        notes.push(format!(
            "The pins are still being counted: {n_counted} of {} so far.",
            facts.n_pins
        ));
    } else if facts.counts_age > MAX_COUNTS_AGE {
        notes.push(format!(
            "The pin counts may lack the changes of the last {} s.",
            facts.counts_age.as_secs()
        ));
    }

    if facts.counts.n_unchecked > 0 {
        let unchecked = counted(facts.counts.n_unchecked, "pin was", "pins were");
        notes.push(format!(
            "{unchecked} not checked, because the pinset has too many different allocations."
        ));
    }

    let is_unknown = |peer: &PeerId| !facts.members.iter().any(|member| member.id == *peer);
    if !facts.has_waited_for_pings && replicas.n_allocated.keys().any(is_unknown) {
        notes.push(
            "This peer has just started and has not heard from all allocated peers yet.".to_owned(),
        );
    }

    if replicas.n_unconfirmed > 0 {
        let unconfirmed = counted(replicas.n_unconfirmed, "older pin has", "older pins have");
        notes.push(format!(
            "{unconfirmed} no confirmed replica, and the allocated peers are still looking for \
             the content."
        ));
    }

    if replicas.n_maybe_offline > 0 {
        let silent = facts
            .members
            .iter()
            .filter(|member| member.may_hide_content());
        let names: Vec<String> = silent.map(Member::label).collect();
        notes.push(format!(
            "{} no replica yet, and the content may be only on a peer that is offline: {}.",
            counted(replicas.n_maybe_offline, "pin has", "pins have"),
            enumerate(&names)
        ));
    }

    if replicas.n_untrusted > 0 {
        notes.push(format!(
            "{} replicas only on untrusted peers. Those count only with \
             cluster.repair.count_untrusted_replicas.",
            counted(replicas.n_untrusted, "pin has", "pins have")
        ));
    }

    notes.extend(report_notes(members));
    notes
}

/// Names the working members whose reports are missing or incomplete.
fn report_notes(members: &[&Member]) -> Vec<String> {
    let mut silent = Vec::new();
    let mut partial = Vec::new();
    for member in members.iter().filter(|member| member.works()) {
        let explained = |cause: &str| format!("{} ({})", member.label(), cause.replace('\n', " "));
        match &member.report {
            Err(cause) => silent.push(explained(cause)),
            Ok(reported) if !reported.report.gap.is_empty() => {
                partial.push(explained(&reported.report.gap));
            }
            Ok(_) => {}
        }
    }

    let mut notes = Vec::new();
    if !silent.is_empty() {
        notes.push(format!(
            "The daemon, disk and failing pins of {} are unknown.",
            enumerate(&silent)
        ));
    }
    if !partial.is_empty() {
        notes.push(format!(
            "The replicas of {} are not confirmed, so more pins may lack replicas. Run \
             ipfs-cluster-ctl audit to check them.",
            enumerate(&partial)
        ));
    }
    notes
}
