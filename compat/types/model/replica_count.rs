//! The one answer to "is this pin stored?": how many of its replicas count, and what the other
//! peers are doing.

use serde::{Deserialize, Serialize};

use super::{
    AuditPeer, Cid, GlobalPinInfo, PeerId, Pin, PinType, Replica, TrackerStatus, as_text,
    parse_peer_id,
};

/// Maximum number of CIDs whose replicas are counted in one request.
pub const MAX_COUNTED_PINS: usize = 64;

/// The error of a replica that only an untrusted peer vouches for.
const UNTRUSTED: &str = "the peer is not trusted, so its replica counts only with \
    cluster.repair.count_untrusted_replicas";

/// The error of a sharded pin on a Go peer.
const UNSUPPORTED: &str = "this peer cannot count the replicas of a sharded pin";

/// What the caller will do with a [`ReplicaCount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It reports the state of the pin.
    Report,
    /// It releases other content. Only trusted peers count, and only after their daemons have read
    /// the replica.
    Release,
}

impl Purpose {
    /// Returns whether the replicas of untrusted peers count beside `n_trusted` confirmed replicas
    /// of trusted peers. Their word alone never makes a pin stored.
    pub const fn counts_untrusted(self, n_trusted: usize) -> bool {
        matches!(self, Self::Report) && n_trusted > 0
    }
}

/// How many replicas a caller needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Threshold {
    /// Any replica.
    One,
    /// The pin's minimum. For a pin on every peer two suffice, so that one failed daemon holds up
    /// nothing.
    Minimum,
    /// A replica on each allocated peer. For a pin on every peer, those are the members that
    /// respond.
    All,
}

/// What one allocated peer says about its replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The peer, its status of the pin, and the reason if it lacks the content.
    pub peer: AuditPeer,
    /// The state of the replica.
    pub replica: Replica,
    /// Whether the peer is trusted.
    pub is_trusted: bool,
}

impl ReplicaReport {
    /// Creates the report of a trusted peer.
    pub const fn new(peer: PeerId, replica: Replica, status: TrackerStatus, error: String) -> Self {
        let peer = AuditPeer {
            peer,
            peername: String::new(),
            status,
            error,
            missing_since: None,
            retained: None,
        };
        Self {
            peer,
            replica,
            is_trusted: true,
        }
    }

    /// Reads the report of a trusted peer from a pin's statuses.
    pub fn listed(peer: PeerId, info: &GlobalPinInfo) -> Option<Self> {
        let short = info.peer_map.get(&peer.to_string())?;
        let mut report = Self::new(peer, Replica::of(short), short.status, short.error.clone());
        report.peer.peername.clone_from(&short.peername);
        Some(report)
    }
}

/// The replicas of a pin that count. A sharded pin has those of its weakest shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaCount {
    /// CID of the pin.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// Number of replicas that count.
    pub confirmed: u64,
    /// Number of further peers whose lower Go cluster lists the pin, but has not shown its content.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unobserved: u64,
    /// Number of replicas for [`Threshold::Minimum`].
    pub minimum: u64,
    /// Number of replicas for [`Threshold::All`].
    pub wanted: u64,
    /// Whether no replica can be reached, and the pin is not simply new.
    pub lost: bool,
    /// The allocated peers whose replicas do not count.
    pub lacking: Vec<AuditPeer>,
    /// Why the shards of a sharded pin cannot be counted. Empty for any other pin.
    pub error: String,
}

impl ReplicaCount {
    /// Counts the replicas of an unsharded pin, or of one shard, from one report of each allocated
    /// peer.
    pub fn of(pin: &Pin, reports: Vec<ReplicaReport>, purpose: Purpose) -> Self {
        let n_silent = reports
            .iter()
            .filter(|report| report.peer.status == TrackerStatus::CLUSTER_ERROR)
            .count();
        let n_trusted = reports
            .iter()
            .filter(|report| report.is_trusted && report.replica.counts())
            .count();

        let is_new = reports
            .iter()
            .any(|report| report.replica == Replica::Pending && report.peer.error.is_empty());
        let has_lost_replica = reports.iter().any(|report| report.replica == Replica::Lost);
        let may_be_lost = has_lost_replica || (n_silent > 0 && !is_new);

        let (minimum, wanted) = thresholds(pin, reports.len(), n_silent);
        let mut count = Self {
            cid: pin.cid,
            minimum: minimum as u64,
            wanted: wanted as u64,
            lost: may_be_lost && n_trusted == 0,
            ..Self::default()
        };

        let counts_untrusted = purpose.counts_untrusted(n_trusted);
        for ReplicaReport {
            mut peer,
            replica,
            is_trusted,
        } in reports
        {
            match replica {
                Replica::Confirmed if is_trusted || counts_untrusted => {
                    count.confirmed += 1;
                    continue;
                }
                Replica::Confirmed => UNTRUSTED.clone_into(&mut peer.error),
                Replica::Unknown if is_trusted && peer.status == TrackerStatus::PINNED => {
                    count.unobserved += 1;
                }
                // The peer has not received the pin yet.
                Replica::Unallocated | Replica::Retained => peer.status = TrackerStatus::PIN_QUEUED,
                _ => {}
            }
            count.lacking.push(peer);
        }
        count
    }

    /// Counts the replicas from the statuses that a Go peer reports. Those tell neither which peers
    /// are trusted nor what the shards of a sharded pin are.
    pub fn of_statuses(pin: &Pin, info: &GlobalPinInfo) -> Self {
        if pin.pin_type == PinType::Meta {
            return Self::uncounted(pin, UNSUPPORTED.to_owned());
        }

        let holders = info
            .peer_map
            .iter()
            .filter(|(_, short)| pin.is_pin_everywhere() || short.status != TrackerStatus::REMOTE);
        let holders = holders.filter_map(|(id, _)| parse_peer_id(id).ok());
        let allocated = pin.allocations.iter().flatten().copied();
        let peers: std::collections::BTreeSet<PeerId> = holders.chain(allocated).collect();

        let reports = peers
            .into_iter()
            .filter_map(|peer| ReplicaReport::listed(peer, info));
        Self::of(pin, reports.collect(), Purpose::Report)
    }

    /// Returns the count of a sharded pin whose shards are not known to contain its DAG.
    pub fn uncounted(pin: &Pin, error: String) -> Self {
        let minimum = pin.min_replicas().unwrap_or(1) as u64;
        Self {
            cid: pin.cid,
            minimum,
            wanted: minimum,
            error,
            ..Self::default()
        }
    }

    /// Includes another shard of the same pin.
    pub fn include(&mut self, shard: Self) {
        let n_pinned = self.n_pinned().min(shard.n_pinned());
        self.confirmed = self.confirmed.min(shard.confirmed);
        self.unobserved = n_pinned - self.confirmed;
        self.minimum = self.minimum.min(shard.minimum);
        self.wanted = self.wanted.min(shard.wanted);
        self.lost |= shard.lost;

        for peer in shard.lacking {
            let is_listed = self
                .lacking
                .iter()
                .any(|known| known.peer == peer.peer && known.status == peer.status);
            if !is_listed {
                self.lacking.push(peer);
            }
        }
    }

    /// Returns whether enough replicas count.
    pub const fn has(&self, threshold: Threshold) -> bool {
        self.confirmed >= self.n_needed(threshold)
    }

    /// Returns the number of peers on which a client's request to pin has been carried out. It
    /// justifies no release.
    pub const fn n_pinned(&self) -> u64 {
        self.confirmed.saturating_add(self.unobserved)
    }

    /// Returns the number of replicas that a threshold stands for.
    pub const fn n_needed(&self, threshold: Threshold) -> u64 {
        match threshold {
            Threshold::One => 1,
            Threshold::Minimum => self.minimum,
            Threshold::All => self.wanted,
        }
    }

    /// Returns whether a peer that lacks the content has the given status.
    pub fn has_status(&self, status: TrackerStatus) -> bool {
        self.lacking.iter().any(|peer| peer.status == status)
    }

    /// Returns the number of peers that are fetching the content, or are about to.
    pub fn n_trying(&self) -> u64 {
        let trying = [
            TrackerStatus::PIN_QUEUED,
            TrackerStatus::PINNING,
            TrackerStatus::UNEXPECTEDLY_UNPINNED,
        ];
        self.lacking
            .iter()
            .filter(|peer| trying.contains(&peer.status))
            .count() as u64
    }

    /// Returns whether the shards of the pin cannot be counted at present, although nothing is
    /// known to be lost.
    pub const fn is_undecided(&self) -> bool {
        !self.error.is_empty() && !self.lost
    }

    /// Returns whether the pin is sharded, and the peer is one that can never count its replicas.
    pub fn is_unsupported(&self) -> bool {
        self.error == UNSUPPORTED
    }

    /// Returns the first reason why a replica is lacking, with the name of its peer. Empty if none
    /// is known.
    pub fn reason(&self) -> String {
        let Some(lacking) = self.lacking.iter().find(|peer| !peer.error.is_empty()) else {
            return self.error.clone();
        };

        if lacking.peername.is_empty() {
            format!("{}: {}", lacking.peer, lacking.error)
        } else {
            format!("{}: {}", lacking.peername, lacking.error)
        }
    }

    /// Returns the status that an upper cluster gets for the pin: held (`pinned`), lost
    /// (`unexpectedly_unpinned`), being fetched, or failed.
    pub fn verdict(&self) -> TrackerStatus {
        if self.has(Threshold::One) {
            TrackerStatus::PINNED
        } else if self.lost {
            TrackerStatus::UNEXPECTEDLY_UNPINNED
        } else if self.has_status(TrackerStatus::PINNING) {
            TrackerStatus::PINNING
        } else if self.n_trying() == 0 && self.has_status(TrackerStatus::PIN_ERROR) {
            TrackerStatus::PIN_ERROR
        } else {
            TrackerStatus::PIN_QUEUED
        }
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
const fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// Returns the numbers of replicas for [`Threshold::Minimum`] and [`Threshold::All`]. `n_silent` of
/// the allocated peers have not responded.
fn thresholds(pin: &Pin, n_allocated: usize, n_silent: usize) -> (usize, usize) {
    let Ok(min @ 1..) = usize::try_from(pin.options.replication_factor_min) else {
        // The pin is on every peer.
        let named = pin.min_replicas().unwrap_or(1);
        let minimum = n_allocated.clamp(1, 2).max(named);
        return (minimum, (n_allocated - n_silent).max(named));
    };

    let max = usize::try_from(pin.options.replication_factor_max).unwrap_or(min);
    (min, Replica::n_needed(n_allocated, min, max))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (Replica, TrackerStatus, bool);

    const HELD: Row = (Replica::Confirmed, TrackerStatus::PINNED, true);
    const CLAIMED: Row = (Replica::Confirmed, TrackerStatus::PINNED, false);
    const FETCHING: Row = (Replica::Pending, TrackerStatus::PINNING, true);
    const FAILED: Row = (Replica::Missing, TrackerStatus::PIN_ERROR, true);
    const OFFLINE: Row = (Replica::Unknown, TrackerStatus::CLUSTER_ERROR, true);
    const LOST: Row = (Replica::Lost, TrackerStatus::PINNING, true);

    fn count(factors: (i64, i64), rows: &[Row], purpose: Purpose) -> ReplicaCount {
        let mut pin = Pin::new(Cid::default());
        pin.options.set_factors(factors);
        let report = |&(replica, status, is_trusted): &Row| ReplicaReport {
            is_trusted,
            ..ReplicaReport::new(PeerId::random(), replica, status, String::new())
        };
        ReplicaCount::of(&pin, rows.iter().map(report).collect(), purpose)
    }

    #[test]
    fn untrusted_peers_count_only_in_reports_and_beside_a_trusted_replica() {
        assert_eq!(
            count((1, 2), &[CLAIMED, CLAIMED], Purpose::Report).confirmed,
            0
        );
        assert_eq!(
            count((2, 2), &[CLAIMED, HELD], Purpose::Report).confirmed,
            2
        );
        assert_eq!(
            count((2, 2), &[CLAIMED, HELD], Purpose::Release).confirmed,
            1
        );
    }

    #[test]
    fn pin_that_a_lower_go_cluster_only_lists_is_no_replica() {
        let listed = (Replica::Unknown, TrackerStatus::PINNED, true);
        let count = count((1, 2), &[listed, OFFLINE], Purpose::Report);
        assert_eq!((count.n_pinned(), count.confirmed), (1, 0));
    }

    #[test]
    fn thresholds_follow_the_factors_and_the_members() {
        let needed = |factors, rows: &[Row]| {
            let count = count(factors, rows, Purpose::Report);
            (count.minimum, count.wanted)
        };
        assert_eq!(needed((2, 3), &[HELD, HELD, OFFLINE]), (2, 3));
        assert_eq!(needed((1, 1), &[HELD, FETCHING]), (1, 1));
        assert_eq!(needed((-1, -1), &[HELD]), (1, 1));
        assert_eq!(needed((-1, -1), &[HELD, HELD, FAILED, OFFLINE]), (2, 3));
    }

    #[test]
    fn verdict_tells_lost_content_from_a_first_download() {
        let cases: [(&[Row], TrackerStatus); 7] = [
            (&[HELD, FAILED], TrackerStatus::PINNED),
            (&[FETCHING, FAILED], TrackerStatus::PINNING),
            (&[FETCHING, OFFLINE], TrackerStatus::PINNING),
            (&[FAILED], TrackerStatus::PIN_ERROR),
            (&[OFFLINE], TrackerStatus::UNEXPECTEDLY_UNPINNED),
            (&[LOST, FETCHING], TrackerStatus::UNEXPECTEDLY_UNPINNED),
            (&[CLAIMED], TrackerStatus::PIN_QUEUED),
        ];
        for (rows, verdict) in cases {
            assert_eq!(
                count((1, 2), rows, Purpose::Report).verdict(),
                verdict,
                "{rows:?}"
            );
        }
    }
}
