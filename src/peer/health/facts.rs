//! The facts about a cluster and its members, from which the summary is computed.

use std::collections::HashSet;

use cluster_types::go::time::{self, Time};
use cluster_types::{Cid, Drain, PeerId, Replica};
use placement::RepairState;
use state::census::Census;
use wire::health::{FaultKind, Report};

use super::problem::Problem;
use super::reports::Outcome;

/// Everything that the summary is computed from.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) now: Time,
    pub(super) n_pins: u64,
    pub(super) counts: Census,
    pub(super) members: Vec<Member>,
    /// Whether this peer has run long enough to count a peer that it has never heard from as
    /// offline.
    pub(super) has_waited_for_pings: bool,
    /// Whether this peer is a follower that does not get the pings of the other followers.
    pub(super) is_blind_to_followers: bool,
    /// The reason why this peer has not finished starting.
    pub(super) not_ready: Option<&'static str>,
    /// Set if this peer does not know the pinset, to a sentence that says what to do.
    pub(super) never_synced: Option<String>,
    /// The addresses of a peer that has met nobody.
    pub(super) isolated_from: Vec<PeerId>,
    pub(super) lacks_leader: bool,
    /// The connected peers that would be members if they had the same `cluster_name`.
    pub(super) foreign: Vec<PeerId>,
    /// Whether this peer was told to join one of those.
    pub(super) has_foreign_bootstrap: bool,
    /// Whether the operator relies on the replicas of untrusted peers.
    pub(super) counts_untrusted: bool,
    /// The sharded pins whose shards are not known to contain their DAG.
    pub(super) broken_roots: Vec<Cid>,
    /// The pending pins that a member may have stored before it lost its database, or before its
    /// long silence.
    pub(super) maybe_forgotten: HashSet<Cid>,
    pub(super) repair: RepairState,
    pub(super) n_moves: u64,
}

/// What is known about one member.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: PeerId,
    pub(super) name: String,
    /// What messages call the member.
    pub(super) label: String,
    pub(super) is_trusted: bool,
    pub(super) is_online: bool,
    /// Whether only allocations name the peer.
    pub(super) is_unmet: bool,
    /// The time of the last contact with a member that is long gone.
    pub(super) gone_since: Option<Time>,
    /// Whether the member is long gone, and the cluster cannot do without it.
    pub(super) is_missed: bool,
    /// Whether the member counts towards the Raft quorum, even if it is long gone.
    pub(super) is_in_quorum: bool,
    /// Whether the failure detector has found the member's IPFS daemon to be down.
    pub(super) has_failed_daemon_check: bool,
    /// Whether the member has announced that one of its disks has failed.
    pub(super) has_failed_disk: bool,
    /// Whether the member runs a release older than 0.4.0.
    pub(super) is_too_old: bool,
    pub(super) is_in_maintenance: bool,
    /// Whether the member's daemon is public although the cluster is private.
    pub(super) is_exposed: bool,
    /// Whether the member's daemon is private although the cluster is not.
    pub(super) is_isolated: bool,
    pub(super) drain: Option<Drain>,
    /// Identifies the storage behind the member: its IPFS daemon, or its lower cluster.
    pub(super) daemon: Option<PeerId>,
    pub(super) has_lower_cluster: bool,
    /// How far the member's clock is ahead, if the difference matters.
    pub(super) clock_skew: Option<time::Duration>,
    pub(super) report: Outcome,
}

impl Member {
    pub(super) fn report(&self) -> Option<&Report> {
        match &self.report {
            Ok(member) if self.is_online => Some(&member.report),
            _ => None,
        }
    }

    pub(super) fn is_daemon_up(&self) -> Option<bool> {
        match self.report() {
            Some(report) => Some(report.daemon_error.is_empty()),
            None if self.is_online && self.has_failed_daemon_check => Some(false),
            None => None,
        }
    }

    /// Returns whether the member's replicas can be read, as far as is known.
    pub(super) fn works(&self) -> bool {
        self.is_online && !self.has_failed_disk && self.is_daemon_up() != Some(false)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|drain| drain.left == Some(0))
    }

    /// Returns whether the member cannot be asked, and may have content that is allocated to
    /// others.
    pub(super) fn may_hide_content(&self) -> bool {
        self.counts() && !self.works()
    }

    /// Returns whether the member has not reported, and may have content that is allocated to
    /// others. It may count as online, because a failure takes two ping intervals to show.
    pub(super) fn is_unaccounted_for(&self) -> bool {
        self.counts() && self.report().is_none()
    }

    fn counts(&self) -> bool {
        self.is_trusted && !self.is_unmet && !self.is_drained() && !self.is_retired()
    }

    /// Returns whether the member is long gone, and the cluster continues without it.
    pub(super) const fn is_retired(&self) -> bool {
        self.gone_since.is_some() && !self.is_missed
    }

    /// Returns the first other member that uses the same daemon or lower cluster.
    pub(super) fn twin<'a>(&self, members: &'a [Self]) -> Option<&'a Self> {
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
            Some(report) if report.gap.is_empty() && !self.is_too_old => Replica::Confirmed,
            _ => Replica::Unknown,
        }
    }

    pub(super) fn label(&self) -> String {
        self.label.clone()
    }

    /// Makes a problem that of this member.
    pub(super) fn has(&self, problem: Problem) -> Problem {
        Problem {
            peer: Some(self.id),
            name: self.name.clone(),
            label: self.label(),
            ..problem
        }
    }

    /// Returns the used bytes of the member's repository, and its limit if it has one. Both are
    /// unknown while a fault makes the node report that nothing is free.
    pub(super) fn disk(&self) -> (Option<u64>, Option<u64>) {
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
