//! Admission to Raft streams: fencing of peers from other clusters and of members that lost their
//! state.
//!
//! Logs of different clusters must never mix, so both ends of a stream name their cluster in a
//! handshake.
//!
//! Raft is safe only if a member never loses its vote or acknowledged entries. A replaced data
//! directory, or a second process with a member's identity, breaks that assumption. So each data
//! directory has a random *incarnation id*. Other members record that id at first contact, and
//! refuse any other incarnation until the member has been removed.
//!
//! A member that was offline while another was removed and added again still has the old
//! incarnation on record, although the new one may be the leader by now. So the handshake also
//! carries the log id of the sender's latest membership. A new incarnation can have a later
//! membership than the old one was seen with only if a leader has admitted it.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_types::PeerId;
use parking_lot::{Mutex, MutexGuard};
use state::consensus::Error;
use store::kv;
use tracing::{error, info};

use super::disk::{Disk, WeakWriteQueue, WriteQueue};
use super::error::HandshakeError;
use super::{rng, schema};
use crate::protocol::{
    BatchId, ClusterIdentity, LogId, Member, StoredMembership, TermHistory, decode_log_id,
    encode_log_id,
};

/// Length in bytes of an incarnation id, the random id of a Raft data directory.
const ID_BYTES: usize = 16;

/// Prefix of a handshake. A length byte and the cluster identity follow.
const IDENTITY_PREFIX: &[u8; ID_BYTES] = b"cluster identity";

/// The first message on a Raft stream, which identifies the sender's cluster and incarnation.
struct Handshake<'a> {
    cluster: ClusterIdentity,
    incarnation: &'a [u8],
    /// The log id of the sender's latest membership.
    membership_at: Option<LogId>,
}

fn parse_handshake(bytes: &[u8]) -> Option<Handshake<'_>> {
    let (length, rest) = bytes.strip_prefix(IDENTITY_PREFIX)?.split_first()?;
    let (identity, rest) = rest.split_at_checked(usize::from(*length))?;
    let cluster = ClusterIdentity::decode(identity).ok()?;

    let (incarnation, rest) = rest.split_at_checked(ID_BYTES)?;
    // The format repeats the cluster id before the log id.
    let membership_at = match rest.split_at_checked(ID_BYTES) {
        None => None,
        Some((_, at)) => Some(decode_log_id(at).ok()?),
    };

    Some(Handshake {
        cluster,
        incarnation,
        membership_at,
    })
}

pub(super) struct IncarnationGate {
    disk: Arc<dyn Disk>,
    writes: WeakWriteQueue,
    /// The incarnation id of this node's data directory.
    id: Vec<u8>,
    peer: PeerId,
    /// What this node knows about its cluster and the other members. The lock is never held across
    /// an await.
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    /// The incarnation (data directory id) on record for each other peer.
    /// [`IncarnationGate::update_membership`] persists new records.
    incarnations: HashMap<PeerId, IncarnationRecord>,
    /// The log id of the latest membership. `is_member` says whether that membership includes this
    /// node.
    membership_at: Option<LogId>,
    is_member: bool,
    /// The cluster id, which is the id of the first batch in the log.
    cluster_id: Option<BatchId>,
    /// The cluster that this data directory belongs to. No peer is admitted while this is `None`.
    cluster: Option<ClusterIdentity>,
    /// The stored term history, which this node presents while it leads.
    term_history: Arc<TermHistory>,
    /// Peers of other clusters whose refusal has already been logged.
    foreign_peers: HashSet<PeerId>,
}

impl Registry {
    fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster.map(|cluster| ClusterIdentity {
            id: self.cluster_id.or(cluster.id),
            ..cluster
        })
    }

    fn check_cluster(
        &mut self,
        peer: &PeerId,
        theirs: ClusterIdentity,
    ) -> Result<(), HandshakeError> {
        let own = self.cluster().ok_or(HandshakeError::NoCluster)?;
        if own.matches(&theirs) {
            self.foreign_peers.remove(peer);
            return Ok(());
        }

        let refusal = HandshakeError::OtherCluster {
            peer: Box::new(*peer),
            theirs,
            own,
        };
        if self.foreign_peers.insert(*peer) {
            error!(target: "raft", "{refusal}");
        }
        Err(refusal)
    }
}

struct IncarnationRecord {
    incarnation: Vec<u8>,
    /// The membership log id that the peer presented when it came back with a new data directory.
    /// `None` if that has not happened since this node started.
    since: Option<LogId>,
    /// The log id of the latest membership that was seen while the peer used this data directory.
    /// If the peer comes back with a new directory, it must present a later membership to be
    /// admitted.
    seen_at: Option<LogId>,
    is_persisted: bool,
    /// The id of the last data directory that was refused for this peer. Remembering it avoids
    /// logging the same refusal twice.
    conflicting_id: Option<Vec<u8>>,
}

impl IncarnationGate {
    /// Loads the incarnation id of the data directory, or creates one. Fails if the directory
    /// belongs to another peer.
    pub(super) async fn open(
        disk: &Arc<dyn Disk>,
        writes: &WriteQueue,
        peer: PeerId,
    ) -> Result<Self, Error> {
        let (id, owner, cluster) = kv::read(disk.kv(), |view| {
            let cluster = match schema::last(view)? {
                Some(_) => Some(schema::cluster(view)?),
                None => None,
            };
            Ok::<_, store::Error>((schema::incarnation(view)?, schema::owner(view)?, cluster))
        })?;

        let me = peer.to_bytes();
        if let Some(owner) = owner.filter(|owner| *owner != me) {
            let owner =
                PeerId::from_bytes(&owner).map_or_else(|_| hex::encode(&owner), |p| p.to_string());
            return Err(Error::Message(format!(
                "{} holds the raft state of {owner}, and this peer is {peer}: restore its \
                 identity.json, or move the folder away and start with --bootstrap",
                disk.directory().display()
            )));
        }

        let id = match id {
            Some(id) => id,
            None => {
                let id = rng::bytes::<ID_BYTES>().to_vec();
                let new_id = id.clone();
                writes
                    .commit(move |t| schema::put_incarnation(t, &new_id, &me))
                    .await?;
                id
            }
        };

        let registry = Mutex::new(Registry {
            cluster,
            ..Registry::default()
        });
        Ok(Self {
            disk: Arc::clone(disk),
            writes: writes.downgrade(),
            id,
            peer,
            registry,
        })
    }

    /// Returns the cluster of this data directory, or `None` if none has been chosen yet.
    pub(super) fn cluster(&self) -> Option<ClusterIdentity> {
        self.lock().cluster()
    }

    /// Binds a data directory without a log to `cluster`. Does nothing if the directory already has
    /// a cluster.
    pub(super) async fn bind(&self, cluster: ClusterIdentity) -> Result<(), Error> {
        if self.cluster().is_some() {
            return Ok(());
        }

        let Some(writes) = self.writes.upgrade() else {
            return Err(Error::Message("consensus is shutdown".into()));
        };
        writes
            .commit(move |t| schema::put_cluster(t, &cluster))
            .await?;
        self.lock().cluster = Some(cluster);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Returns the cluster id, once the first batch of the log has been applied.
    pub(super) fn cluster_id(&self) -> Option<BatchId> {
        self.lock().cluster_id
    }

    pub(super) fn learn_cluster_id(&self, cluster_id: Option<BatchId>) {
        let mut registry = self.lock();
        registry.cluster_id = registry.cluster_id.or(cluster_id);
    }

    /// Returns the stored term history. The pointer changes whenever the history does.
    pub(super) fn term_history(&self) -> Arc<TermHistory> {
        Arc::clone(&self.lock().term_history)
    }

    pub(super) fn set_term_history(&self, history: TermHistory) {
        self.lock().term_history = Arc::new(history);
    }

    /// Builds this node's handshake: the cluster identity, the incarnation id, and the cluster id
    /// and latest membership if they are known.
    pub(super) fn handshake(&self) -> Result<Vec<u8>, HandshakeError> {
        let registry = self.lock();
        let identity = registry
            .cluster()
            .ok_or(HandshakeError::NoCluster)?
            .encode();

        let length = [identity.len() as u8];
        let mut handshake = [&IDENTITY_PREFIX[..], &length, &identity, &self.id].concat();

        // The initial membership (log index 0) is not sent. It does not prove that a leader
        // admitted this node, because any peer with an empty directory can write that entry itself.
        if let Some(cluster_id) = registry.cluster_id
            && let Some(membership_at) = registry.membership_at
            && registry.is_member
            && membership_at.index > 0
        {
            handshake.extend_from_slice(&cluster_id);
            handshake.extend_from_slice(&encode_log_id(&membership_at));
        }
        Ok(handshake)
    }

    /// Checks a peer's handshake. The peer must belong to this cluster. It must also use the data
    /// directory that is on record for it, unless a leader has since admitted it with a new one.
    pub(super) fn admit(&self, peer: &PeerId, handshake: &[u8]) -> Result<(), HandshakeError> {
        let parsed = parse_handshake(handshake).ok_or(HandshakeError::Malformed(*peer))?;
        let mut registry = self.lock();
        registry.check_cluster(peer, parsed.cluster)?;

        let presented = parsed.incarnation;
        let membership_at = parsed.membership_at;
        let local_membership_at = registry.membership_at;
        let member = match registry.incarnations.entry(*peer) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(self.load_record(peer, presented)?),
        };

        if member.incarnation == *presented {
            let seen_at = membership_at.or(local_membership_at);
            if seen_at > member.seen_at {
                member.seen_at = seen_at;
                member.is_persisted = false;
            }
            return Ok(());
        }

        // A peer that rejoined with a new data directory may have missed the latest membership
        // change. So it is enough that the peer presents a newer membership than the last one seen
        // with its old directory.
        let is_successor = member.seen_at.is_some() && membership_at > member.seen_at;
        let is_readmitted = is_successor || membership_at >= local_membership_at;
        if is_readmitted && membership_at > member.since {
            info!(target: "raft", "{peer} has left the cluster and come back with a new folder");
            *member = IncarnationRecord {
                incarnation: presented.to_vec(),
                since: membership_at,
                seen_at: membership_at,
                is_persisted: false,
                conflicting_id: None,
            };
            return Ok(());
        }

        let refusal = HandshakeError::OtherIncarnation(*peer);
        if member.conflicting_id.as_deref() != Some(presented) {
            member.conflicting_id = Some(presented.to_vec());
            error!(target: "raft", "{refusal}");
        }
        Err(refusal)
    }

    /// Reads the stored record of `peer`. If there is none, creates one for the incarnation that
    /// the peer has `presented`.
    fn load_record(
        &self,
        peer: &PeerId,
        presented: &[u8],
    ) -> Result<IncarnationRecord, store::Error> {
        let stored = self.stored_incarnation(peer)?;
        let is_persisted = stored.is_some();
        let incarnation = stored.unwrap_or_else(|| presented.to_vec());
        let seen_at = kv::read(self.disk.kv(), |view| schema::seen_at(view, &incarnation))?;

        Ok(IncarnationRecord {
            incarnation,
            since: None,
            seen_at,
            is_persisted,
            conflicting_id: None,
        })
    }

    fn stored_incarnation(&self, peer: &PeerId) -> Result<Option<Vec<u8>>, store::Error> {
        kv::read(self.disk.kv(), |view| {
            schema::incarnation_of(view, &peer.to_bytes())
        })
    }

    /// Whether an incarnation (data directory id) is on record for `peer`, in memory or on disk.
    pub(super) fn has_record(&self, peer: &PeerId) -> bool {
        self.lock().incarnations.contains_key(peer)
            || matches!(self.stored_incarnation(peer), Ok(Some(_)))
    }

    /// Whether a process has tried to connect as `peer` with a different data directory id than the
    /// one on record.
    pub(super) fn has_conflicting_incarnation(&self, peer: &PeerId) -> bool {
        self.lock()
            .incarnations
            .get(peer)
            .is_some_and(|record| record.conflicting_id.is_some())
    }

    /// Forgets, in memory only, which data directory `peer` uses, so that the peer can connect with
    /// a new one.
    pub(super) fn forget(&self, peer: &PeerId) {
        self.lock().incarnations.remove(peer);
    }

    /// Records the latest membership, and persists any new or changed records of which data
    /// directory each member uses.
    pub(super) async fn update_membership(
        &self,
        members: &StoredMembership,
        writes: &WriteQueue,
    ) -> Result<(), Error> {
        let is_member = |peer: &PeerId| members.membership().get_node(&Member(*peer)).is_some();
        let mut changed = Vec::new();
        {
            let mut registry = self.lock();
            registry.membership_at = *members.log_id();
            registry.is_member = is_member(&self.peer);

            for (peer, record) in &mut registry.incarnations {
                if !record.is_persisted && is_member(peer) {
                    record.is_persisted = true;
                    record.seen_at = record.seen_at.or(*members.log_id());
                    changed.push((peer.to_bytes(), record.incarnation.clone(), record.seen_at));
                }
            }
        }

        if changed.is_empty() {
            return Ok(());
        }

        let written = writes.commit(move |t| {
            for (peer, id, seen_at) in &changed {
                schema::put_incarnation_of(t, peer, Some(id))?;
                if let Some(seen_at) = seen_at {
                    schema::put_seen_at(t, id, seen_at)?;
                }
            }
            Ok(())
        });
        Ok(written.await?)
    }
}

#[cfg(test)]
mod tests {
    use base::task::Tasks;
    use store::Db;

    use super::super::disk::Lmdb;
    use super::*;
    use crate::protocol::{Membership, log_id};

    #[tokio::test]
    async fn rejoined_member_is_admitted_even_if_it_missed_a_later_membership() {
        let directory = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let disk: Arc<dyn Disk> = Arc::new(Lmdb(Db::open(directory.path(), 1 << 30).unwrap()));
        let writes = WriteQueue::start(&disk, &tasks);
        let me = PeerId::random();
        let other = PeerId::random();
        let at = |index| log_id(1, Member(me), index);
        let both = Membership::new_with_defaults(vec![[Member(me), Member(other)].into()], []);
        let members = |index| StoredMembership::new(Some(at(index)), both.clone());
        let unlisted = |incarnation: u8| {
            let identity = ClusterIdentity::default().encode();
            [
                &IDENTITY_PREFIX[..],
                &[16],
                &identity,
                &[incarnation; ID_BYTES],
            ]
            .concat()
        };
        let handshake = |incarnation, index| {
            [
                unlisted(incarnation),
                vec![0; ID_BYTES],
                encode_log_id(&at(index)),
            ]
            .concat()
        };
        let started = async |index| {
            let gate = IncarnationGate::open(&disk, &writes, me).await.unwrap();
            gate.bind(ClusterIdentity::default()).await.unwrap();
            gate.update_membership(&members(index), &writes)
                .await
                .unwrap();
            gate
        };
        let gate = started(10).await;
        gate.admit(&other, &handshake(1, 10)).unwrap();
        gate.update_membership(&members(10), &writes).await.unwrap();

        // This node has caught up through a snapshot, so it never saw the other member being
        // removed and added again (at index 35). One more membership change followed.
        let gate = started(45).await;
        assert!(
            gate.admit(&other, &unlisted(3)).is_err(),
            "an incarnation without a membership must be refused"
        );
        gate.admit(&other, &handshake(2, 35)).unwrap();
        gate.update_membership(&members(45), &writes).await.unwrap();
        assert!(
            started(45).await.admit(&other, &handshake(1, 20)).is_err(),
            "the replaced incarnation must be refused"
        );
    }
}
