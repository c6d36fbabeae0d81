//! The identity of a cluster, and what a peer reports about its Raft state when another peer asks.

use std::fmt;

use cluster_types::PeerId;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};

use super::codec::{decode_log_id, decode_member, put_log_id};
use super::{LogId, first_log_id};

/// The status protocol. The client sends one frame, [`STARTING`] or empty, and the server responds
/// with a [`Status`].
pub const STATUS_PROTOCOL: &str = "/ipfs-cluster-rs/raft-status/1.0.0";

/// The status request of a peer that is still starting and does not serve Raft requests yet.
pub const STARTING: &[u8] = &[1];

/// A digest of the state from which a log starts: the initial members and the imported pins, if
/// any.
pub type Origin = [u8; 16];

/// Distinguishes one Raft cluster from another. A log that release 0.1.0 created has no stored
/// origin, and gets the default one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// The digest of the initial members and pins. Peers that found a cluster together compute the
    /// same value.
    pub origin: Origin,
    /// The random id of the first batch in the log. A cluster has none until its first leader has
    /// committed that batch.
    pub id: Option<[u8; 16]>,
}

impl ClusterIdentity {
    /// Whether two identities can denote the same cluster. Compares the cluster ids if both have
    /// one, and otherwise the digests of the initial state.
    pub fn matches(&self, other: &Self) -> bool {
        match (self.id, other.id) {
            (Some(own), Some(theirs)) => own == theirs,
            _ => self.origin == other.origin,
        }
    }

    /// Encodes the identity as the digest of the cluster's initial state, followed by the cluster
    /// id if there is one.
    pub fn encode(&self) -> Vec<u8> {
        self.origin
            .into_iter()
            .chain(self.id.into_iter().flatten())
            .collect()
    }

    /// Decodes the output of [`ClusterIdentity::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = || malformed(format!("a cluster identity of {} bytes", bytes.len()));
        let (origin, id) = bytes.split_first_chunk().ok_or_else(invalid)?;
        let id = match id {
            [] => None,
            id => Some(id.try_into().map_err(|_| invalid())?),
        };

        Ok(Self {
            origin: *origin,
            id,
        })
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "cluster {}", hex::encode(id)),
            None => write!(
                f,
                "the new cluster with origin {}",
                hex::encode(self.origin)
            ),
        }
    }
}

/// A peer's Raft state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// The peer has no Raft log.
    Empty {
        /// The members of the cluster to which the peer belonged before.
        former_members: Vec<PeerId>,
        /// The initial-state digest of the cluster that the peer will create if it finds no
        /// existing cluster.
        would_found: Option<Origin>,
    },
    /// The peer has a Raft log, and reports this view of its cluster.
    Member(Box<ClusterView>),
    /// The peer has the Raft log of a Go peer.
    Offer(Offer),
}

/// What a peer with the Raft log of a Go peer tells the other members of that cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offer {
    /// The term of the log's last entry.
    pub term: u64,
    /// The index of the log's last entry.
    pub index: u64,
    /// The latest membership in the log.
    pub members: Vec<PeerId>,
    /// The peer that should found the new cluster, in the opinion of this one.
    pub supports: Option<PeerId>,
    /// Whether this peer has seen a majority that supports it.
    pub is_founding: bool,
}

impl Offer {
    /// Returns where the log ends. A later log has the greater value.
    pub const fn end(&self) -> (u64, u64) {
        (self.term, self.index)
    }

    /// Encodes all fields but the members.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number_if_any(&mut out, 1, self.term);
        put_number_if_any(&mut out, 2, self.index);
        if let Some(peer) = &self.supports {
            put_bytes(&mut out, 3, &peer.to_bytes());
        }
        put_number_if_any(&mut out, 4, self.is_founding.into());
        out
    }

    /// Decodes all fields but the members.
    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut fields = Fields::new(message);
        let mut offer = Self::default();
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Varint(number)) => offer.term = number,
                (2, Value::Varint(number)) => offer.index = number,
                (3, Value::Bytes(bytes)) => offer.supports = Some(decode_member(bytes)?.0),
                (4, Value::Varint(number)) => offer.is_founding = number != 0,
                _ => {}
            }
        }
        Ok(offer)
    }
}

/// The state of a cluster according to one peer's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// The identity of the cluster.
    pub cluster: ClusterIdentity,
    /// The latest committed membership.
    pub members: Vec<PeerId>,
    /// The log id of the latest committed membership.
    pub members_at: LogId,
    /// The id of the peer's last log entry.
    pub last: LogId,
    /// The number of pins in the pinset.
    pub n_pins: u64,
    /// The leader, if the peer is in contact with one.
    pub leader: Option<PeerId>,
    /// The incarnation (data directory id) that the responding peer has on record for the
    /// requesting peer.
    pub requester_incarnation: Option<Vec<u8>>,
    /// The log id of the latest membership that the responder saw while the requester was using its
    /// last known data directory.
    pub requester_seen_at: LogId,
    /// Whether another process serves Raft requests under the id of the requesting peer.
    pub is_requester_running: bool,
    /// Whether the responder invites the requester into its cluster. It does so if it is the only
    /// member, has an imported pinset, and names the requester in `--bootstrap`.
    pub invites_requester: bool,
    /// Whether the responder's log began with an import or with the log of a Go peer.
    pub is_imported: bool,
}

impl Default for ClusterView {
    fn default() -> Self {
        Self {
            cluster: ClusterIdentity::default(),
            members: Vec::new(),
            members_at: first_log_id(),
            last: first_log_id(),
            n_pins: 0,
            leader: None,
            requester_incarnation: None,
            requester_seen_at: first_log_id(),
            is_requester_running: false,
            invites_requester: false,
            is_imported: false,
        }
    }
}

/// Writes the list of members, which every kind of status has in the same field.
fn put_members(out: &mut Vec<u8>, members: &[PeerId]) {
    for peer in members {
        put_bytes(out, 2, &peer.to_bytes());
    }
}

impl Status {
    /// Encodes the status as the body of a frame.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Empty {
                former_members,
                would_found,
            } => {
                put_members(&mut out, former_members);
                if let Some(origin) = would_found {
                    put_bytes(&mut out, 10, origin);
                }
            }
            Self::Member(view) => {
                put_bytes(&mut out, 1, &view.cluster.encode());
                put_members(&mut out, &view.members);
                put_log_id(&mut out, 3, Some(&view.members_at));
                put_log_id(&mut out, 4, Some(&view.last));
                put_number_if_any(&mut out, 5, view.n_pins);
                if let Some(leader) = &view.leader {
                    put_bytes(&mut out, 6, &leader.to_bytes());
                }

                if let Some(id) = &view.requester_incarnation {
                    put_bytes(&mut out, 7, id);
                }
                put_log_id(&mut out, 8, Some(&view.requester_seen_at));
                put_number_if_any(&mut out, 9, view.is_requester_running.into());
                put_number_if_any(&mut out, 11, view.invites_requester.into());
                put_number_if_any(&mut out, 12, view.is_imported.into());
            }
            Self::Offer(offer) => {
                put_members(&mut out, &offer.members);
                put_bytes(&mut out, 13, &offer.encode());
            }
        }
        out
    }

    /// Decodes a status from the body of a frame.
    pub fn decode(frame: &[u8]) -> Result<Self, Error> {
        let mut view = ClusterView::default();
        let mut cluster = None;
        let mut would_found = None;
        let mut offer = None;

        let mut fields = Fields::new(frame);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => cluster = Some(ClusterIdentity::decode(bytes)?),
                (2, Value::Bytes(bytes)) => view.members.push(decode_member(bytes)?.0),
                (3, Value::Bytes(bytes)) => view.members_at = decode_log_id(bytes)?,
                (4, Value::Bytes(bytes)) => view.last = decode_log_id(bytes)?,
                (5, Value::Varint(number)) => view.n_pins = number,
                (6, Value::Bytes(bytes)) => view.leader = Some(decode_member(bytes)?.0),
                (7, Value::Bytes(bytes)) => view.requester_incarnation = Some(bytes.to_vec()),
                (8, Value::Bytes(bytes)) => view.requester_seen_at = decode_log_id(bytes)?,
                (9, Value::Varint(number)) => view.is_requester_running = number != 0,
                (10, Value::Bytes(bytes)) => {
                    would_found = Some(ClusterIdentity::decode(bytes)?.origin);
                }
                (11, Value::Varint(number)) => view.invites_requester = number != 0,
                (12, Value::Varint(number)) => view.is_imported = number != 0,
                (13, Value::Bytes(bytes)) => offer = Some(Offer::decode(bytes)?),
                _ => {}
            }
        }

        Ok(match (cluster, offer) {
            (Some(cluster), _) => Self::Member(Box::new(ClusterView { cluster, ..view })),
            (None, Some(offer)) => Self::Offer(Offer {
                members: view.members,
                ..offer
            }),
            (None, None) => Self::Empty {
                former_members: view.members,
                would_found,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::super::{Member, log_id};
    use super::*;

    fn random_peer(rng: &mut StdRng) -> PeerId {
        let key = libp2p::identity::Keypair::ed25519_from_bytes(rng.random::<[u8; 32]>()).unwrap();
        key.public().to_peer_id()
    }

    fn random_status(rng: &mut StdRng) -> Status {
        let members: Vec<PeerId> = (0..rng.random_range(0..4))
            .map(|_| random_peer(rng))
            .collect();
        if rng.random() {
            return Status::Empty {
                former_members: members,
                would_found: rng.random::<bool>().then(|| rng.random()),
            };
        }
        if rng.random() {
            let term = rng.random_range(0..2);
            let index = rng.random();
            let supports = members.first().copied();
            return Status::Offer(Offer {
                term,
                index,
                members,
                supports,
                is_founding: rng.random(),
            });
        }
        let [members_at, last, requester_seen_at] =
            [(); 3].map(|()| log_id(rng.random(), Member(random_peer(rng)), rng.random()));
        Status::Member(Box::new(ClusterView {
            cluster: ClusterIdentity {
                origin: rng.random(),
                id: rng.random::<bool>().then(|| rng.random()),
            },
            leader: members.first().copied(),
            members,
            members_at,
            last,
            n_pins: rng.random(),
            requester_incarnation: rng
                .random::<bool>()
                .then(|| rng.random::<[u8; 16]>().to_vec()),
            requester_seen_at,
            is_requester_running: rng.random(),
            invites_requester: rng.random(),
            is_imported: rng.random(),
        }))
    }

    #[test]
    fn status_round_trips_and_corrupt_input_never_panics() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            let status = random_status(&mut rng);
            let mut frame = status.encode();
            assert_eq!(Status::decode(&frame).unwrap(), status);
            for position in 0..frame.len() {
                let _ = Status::decode(&frame[..position]);
                let flip: u8 = rng.random();
                frame[position] ^= flip;
                let _ = Status::decode(&frame);
                frame[position] ^= flip;
            }
        }
    }
}
