//! Replication audit: compares each pin's required replicas with the statuses that the members
//! report.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{
    Cid, GlobalPinInfo, MissingPeer, PeerId, Pin, PinInfoShort, PinType, Replica, Retention,
    TrackerStatus, as_text, parse_peer_id,
};
use crate::go::time::Time;

/// The audit result for one pin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// CID of the pin.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// Minimum number of replicas. For a pin that is replicated everywhere, this is the number of
    /// members.
    pub min: u64,
    /// Maximum number of replicas that the pin should have.
    pub max: u64,
    /// Number of replicas that the members report, including those about to be removed.
    pub held: u64,
    /// Number of missing replicas: the target minus the replicas that allocated peers hold. The
    /// target is the number of allocated peers, clamped to the range from `min` to `max`.
    pub missing: u64,
    /// Number of replicas above `max` or on peers that are not allocated.
    pub surplus: u64,
    /// Allocated peers without a replica, and unallocated peers with one.
    #[serde(default, deserialize_with = "or_default")]
    pub peers: Vec<AuditPeer>,
    /// Whether replicas share a failure domain although a peer in another domain could hold one of
    /// them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_zone: bool,
}

/// A peer that lacks a replica allocated to it, or holds one that is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPeer {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Status of the pin on this peer; `cluster_error` if the peer did not respond.
    #[serde(default, deserialize_with = "or_default")]
    pub status: TrackerStatus,
    /// The error that explains the missing replica, if any.
    #[serde(default, deserialize_with = "or_default")]
    pub error: String,
    /// Time of the last ping if the peer is offline, otherwise `None`.
    #[serde(default)]
    pub missing_since: Option<Time>,
    /// Set if the peer keeps its replica until the allocated peers have the content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<Box<Retention>>,
}

impl AuditPeer {
    /// Creates the entry for an allocated peer that reported no status.
    fn silent(peer: PeerId, missing: &[MissingPeer]) -> Self {
        let offline = missing.iter().find(|offline| offline.id == peer);
        let error = if offline.is_some() {
            "the peer is offline"
        } else {
            "the peer is not a member at present"
        };

        Self {
            peer,
            peername: offline
                .map(|offline| offline.peername.clone())
                .unwrap_or_default(),
            status: TrackerStatus::CLUSTER_ERROR,
            error: error.into(),
            missing_since: offline.map(|offline| offline.missing_since),
            retained: None,
        }
    }

    fn reported(peer: PeerId, short: &PinInfoShort, missing: &[MissingPeer]) -> Self {
        let offline = missing.iter().find(|offline| offline.id == peer);
        Self {
            peer,
            peername: short.peername.clone(),
            status: short.status,
            error: short.error.clone(),
            missing_since: offline.map(|offline| offline.missing_since),
            retained: short.retained.clone(),
        }
    }
}

impl AuditRow {
    /// Compares a pin with the statuses that the members reported. `missing` lists the offline
    /// members.
    ///
    /// An expired pin never counts as under-replicated, because it is about to be removed. The meta
    /// pin of sharded content has no replicas of its own.
    pub fn compose(pin: &Pin, info: &GlobalPinInfo, missing: &[MissingPeer], now: Time) -> Self {
        let mut row = Self {
            cid: pin.cid,
            name: pin.options.name.clone(),
            min: 0,
            max: 0,
            held: 0,
            missing: 0,
            surplus: 0,
            peers: Vec::new(),
            shared_zone: false,
        };
        if pin.pin_type == PinType::Meta {
            return row;
        }

        let mut n_allocated = 0;
        let mut n_unwanted = 0;
        for (id, short) in info.peer_map.iter() {
            let Ok(peer) = parse_peer_id(id) else {
                continue;
            };

            let replica = Replica::of(short);
            if pin.is_remote(&peer) {
                if matches!(replica, Replica::Confirmed | Replica::Retained) {
                    n_unwanted += 1;
                    row.peers.push(AuditPeer::reported(peer, short, missing));
                }
                continue;
            }

            n_allocated += 1;
            if replica.counts() {
                row.held += 1;
            } else {
                row.peers.push(AuditPeer::reported(peer, short, missing));
            }
        }

        // An allocated peer that has reported no status lacks its replica too.
        let is_everywhere = pin.is_pin_everywhere();
        let expected: Vec<PeerId> = if is_everywhere {
            missing.iter().map(|offline| offline.id).collect()
        } else {
            pin.allocations.clone().unwrap_or_default()
        };
        for peer in expected {
            if !info.peer_map.contains_key(&peer.to_string()) {
                n_allocated += 1;
                row.peers.push(AuditPeer::silent(peer, missing));
            }
        }

        if is_everywhere {
            row.min = n_allocated.max(pin.min_replicas().unwrap_or(0) as u64);
            row.max = row.min;
        } else {
            let (min, max) = pin.options.factors();
            row.min = u64::try_from(min).unwrap_or(0);
            row.max = u64::try_from(max).unwrap_or(0).max(row.min);
        }

        if !pin.awaits_removal_at(now) {
            row.missing = Replica::n_needed(n_allocated, row.min, row.max).saturating_sub(row.held);
            row.surplus = row.held.saturating_sub(row.max) + n_unwanted;
        }
        row.held += n_unwanted;
        row
    }

    /// Merges the audit results of a sharded pin's shards into this result. The replica counts are
    /// those of the least replicated shard.
    pub fn combine<'a>(&mut self, shards: impl Iterator<Item = &'a Self>) {
        for (n, shard) in shards.enumerate() {
            let is_less_replicated = shard.missing > self.missing
                || (shard.missing == self.missing && shard.held < self.held);
            if n == 0 || is_less_replicated {
                self.min = shard.min;
                self.max = shard.max;
                self.held = shard.held;
                self.missing = shard.missing;
            }

            self.surplus = self.surplus.max(shard.surplus);
            self.shared_zone |= shard.shared_zone;
            for peer in &shard.peers {
                if !self.peers.iter().any(|known| known.peer == peer.peer) {
                    self.peers.push(peer.clone());
                }
            }
        }
    }

    /// Returns whether the pin has exactly the required replicas and no avoidable sharing of a
    /// failure domain.
    pub fn is_sound(&self) -> bool {
        self.missing == 0 && self.surplus == 0 && !self.shared_zone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";

    fn pin(min: i64, max: i64, peers: &[PeerId]) -> Pin {
        let mut pin = Pin::new(CID.parse().unwrap());
        pin.options.replication_factor_min = min;
        pin.options.replication_factor_max = max;
        pin.allocations = Some(peers.to_vec());
        pin
    }

    fn info(rows: &[(PeerId, TrackerStatus)]) -> GlobalPinInfo {
        let mut info = GlobalPinInfo::default();
        for (peer, status) in rows {
            let short = PinInfoShort {
                peername: "name".into(),
                ipfs_peer_id: None,
                ipfs_peer_addresses: vec![],
                status: *status,
                timestamp: Time::ZERO,
                error: String::new(),
                attempt_count: 0,
                priority_pin: false,
                retained: None,
            };
            info.add_view(peer, short);
        }
        info
    }

    /// Returns `min`, `max`, `held`, `missing`, `surplus` and the number of listed peers.
    fn figures(pin: &Pin, rows: &[(PeerId, TrackerStatus)], missing: &[MissingPeer]) -> [u64; 6] {
        let row = AuditRow::compose(pin, &info(rows), missing, Time::now());
        [
            row.min,
            row.max,
            row.held,
            row.missing,
            row.surplus,
            row.peers.len() as u64,
        ]
    }

    #[test]
    fn replicas_are_compared_with_allocations_and_factors() {
        const PINNED: TrackerStatus = TrackerStatus::PINNED;
        const REMOTE: TrackerStatus = TrackerStatus::REMOTE;
        let [a, b, c, d] = [(); 4].map(|()| PeerId::random());
        let offline = [MissingPeer {
            id: d,
            peername: "d".into(),
            missing_since: Time::now(),
        }];
        let two = pin(1, 2, &[a, b]);
        assert_eq!(
            figures(&two, &[(a, PINNED), (b, PINNED), (c, REMOTE)], &offline),
            [1, 2, 2, 0, 0, 0]
        );
        assert_eq!(
            figures(&two, &[(a, PINNED), (b, TrackerStatus::PIN_ERROR)], &[]),
            [1, 2, 1, 1, 0, 1]
        );
        // An allocated peer is offline, and an unallocated peer cannot remove its replica.
        let moved = pin(2, 2, &[a, d]);
        let rows = [(a, PINNED), (b, TrackerStatus::UNPIN_ERROR)];
        assert_eq!(figures(&moved, &rows, &offline), [2, 2, 2, 1, 1, 2]);
        // Having fewer allocations than the maximum is fine, but fewer than the minimum counts as
        // missing.
        assert_eq!(
            figures(&pin(1, 3, &[a]), &[(a, PINNED)], &[]),
            [1, 3, 1, 0, 0, 0]
        );
        assert_eq!(
            figures(&pin(2, 3, &[a]), &[(a, PINNED)], &[]),
            [2, 3, 1, 1, 0, 0]
        );
        assert_eq!(
            figures(&pin(1, 1, &[a, b]), &[(a, PINNED), (b, PINNED)], &[]),
            [1, 1, 2, 0, 1, 0]
        );
        assert_eq!(
            figures(&pin(-1, -1, &[]), &[(a, PINNED), (b, PINNED)], &offline),
            [3, 3, 2, 1, 0, 1]
        );
        // A pin that was imported without a type needs its replicas too.
        let untyped = Pin {
            pin_type: PinType::Bad,
            ..pin(1, 1, &[a])
        };
        assert_eq!(
            figures(&untyped, &[(a, TrackerStatus::PIN_ERROR)], &[]),
            [1, 1, 0, 1, 0, 1]
        );
        let mut expired = two.clone();
        expired.options.expire_at = Time::from_unix_nanos(1);
        assert_eq!(
            figures(&expired, &[(a, PINNED), (b, REMOTE)], &[]),
            [1, 2, 1, 0, 0, 1]
        );
        let row = AuditRow::compose(&moved, &info(&rows), &offline, Time::now());
        let named: Vec<_> = row
            .peers
            .iter()
            .map(|peer| (peer.peer, peer.missing_since.is_some()))
            .collect();
        assert_eq!(named, [(b, false), (d, true)]);
        assert_eq!(row.peers[1].peername, "d");
    }

    #[test]
    fn rows_survive_a_round_trip() {
        let [a, b] = [(); 2].map(|()| PeerId::random());
        let row = AuditRow::compose(
            &pin(2, 2, &[a, b]),
            &info(&[(a, TrackerStatus::PINNED)]),
            &[],
            Time::now(),
        );
        let text = crate::go::json::to_string(&row);
        assert_eq!(serde_json::from_str::<AuditRow>(&text).unwrap(), row);
        assert!(
            text.starts_with(&format!(
                r#"{{"cid":"{CID}","name":"","min":2,"max":2,"held":1,"missing":1"#
            )),
            "{text}"
        );
    }
}
