//! Admission to Raft streams: fencing of peers from other clusters and of members that lost their state.
//!
//! Logs of different clusters must never mix, so both ends of a stream name their cluster in a handshake.
//!
//! Raft is safe only if a member never loses its vote or acknowledged entries. A replaced data directory, or a second
//! process with a member's identity, breaks that assumption. So each data directory has a random *incarnation id*.
//! Other members record that id at first contact, and refuse any other incarnation until the member has been removed.
//!
//! A member that was offline while another was removed and added again still has the old incarnation on record,
//! although the new one may be the leader by now. So the handshake also carries the log id of the sender's latest
//! membership. A new incarnation can have a later membership than the old one was seen with only if a leader has
//! admitted it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_compat::types::PeerId;
use parking_lot::{Mutex, MutexGuard};
use state::consensus::Error;
use store::kv;
use tracing::{error, info};

use super::disk::{Disk, WeakWrites, Writes};
use super::{rng, schema};
use crate::protocol::{
    BatchId, ClusterIdentity, LogId, Member, StoredMembership, decode_log_id, encode_log_id,
};

/// Length of an incarnation id in bytes.
const ID_BYTES: usize = 16;

/// Prefix of a version 1.1.0 handshake. A length byte, the cluster identity and a version 1.0.0 handshake follow.
const IDENTIFIED: &[u8; ID_BYTES] = b"cluster identity";

/// The first message on a Raft stream, which identifies the sender's cluster and incarnation.
pub(super) struct Greeting<'a> {
    /// The sender's cluster. A handshake of protocol version 1.0.0 does not include it.
    pub(super) cluster: Option<ClusterIdentity>,
    folder: &'a [u8],
    /// The cluster id, and the log id of the sender's latest membership.
    pub(super) membership: Option<(BatchId, LogId)>,
}

/// Parses a handshake of protocol version 1.0.0 or 1.1.0.
pub(super) fn parse_greeting(mut bytes: &[u8]) -> Option<Greeting<'_>> {
    let mut cluster = None;
    if let Some(rest) = bytes.strip_prefix(IDENTIFIED) {
        let (length, rest) = rest.split_first()?;
        let (identity, rest) = rest.split_at_checked(usize::from(*length))?;
        (cluster, bytes) = (Some(ClusterIdentity::decode(identity).ok()?), rest);
    }
    let (folder, rest) = bytes.split_at_checked(ID_BYTES)?;
    let membership = match rest.split_first_chunk::<ID_BYTES>() {
        None => None,
        Some((first, at)) => Some((*first, decode_log_id(at).ok()?)),
    };
    Some(Greeting { cluster, folder, membership })
}

pub(super) struct Gate {
    disk: Arc<dyn Disk>,
    writes: WeakWrites,
    /// The incarnation id of this node's data directory.
    id: Vec<u8>,
    peer: PeerId,
    /// What this node knows about its cluster and the other members. The lock is never held across an await.
    known: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    /// The incarnation on record for each other peer. [`Gate::update_membership`] persists new records.
    folders: HashMap<PeerId, Known>,
    /// The log id of the latest membership. `is_member` says whether that membership includes this node.
    named_at: Option<LogId>,
    is_in: bool,
    /// The cluster id, which is the id of the first batch in the log.
    first: Option<BatchId>,
    /// The cluster that this directory was founded in, imported into or joined. While it is `None`, no peer is
    /// admitted.
    cluster: Option<ClusterIdentity>,
    /// Peers of other clusters whose refusal has already been logged.
    strangers: HashSet<PeerId>,
}

impl Members {
    fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster.map(|cluster| ClusterIdentity { id: self.first.or(cluster.id), ..cluster })
    }

    fn check_cluster(&mut self, peer: &PeerId, greeting: &Greeting<'_>) -> Result<(), String> {
        let own = self.cluster().ok_or(NO_CLUSTER)?;
        // A version 1.0.0 handshake has no origin, and has the cluster id only after the first membership change.
        let theirs =
            greeting.cluster.unwrap_or(ClusterIdentity { id: greeting.membership.map(|(id, _)| id), ..own });
        if own.matches(&theirs) {
            self.strangers.remove(peer);
            return Ok(());
        }
        let refusal =
            format!("{peer} is refused, because it belongs to {theirs} and this peer belongs to {own}");
        if self.strangers.insert(*peer) {
            error!(target: "raft", "{refusal}");
        }
        Err(refusal)
    }
}

const NO_CLUSTER: &str = "this peer has not chosen a cluster yet";

struct Known {
    folder: Vec<u8>,
    /// The membership with which this incarnation replaced an earlier one, if that happened since this node started.
    since: Option<LogId>,
    /// The latest membership under which this incarnation was seen. A successor must present a later membership.
    seen_at: Option<LogId>,
    is_kept: bool,
    /// The last conflicting incarnation id that used this peer id. It is remembered so that it is logged only once.
    other_folder: Option<Vec<u8>>,
}

impl Gate {
    /// Loads the incarnation id of the data directory, or creates one. Fails if the directory belongs to another peer.
    pub(super) async fn open(disk: &Arc<dyn Disk>, writes: &Writes, peer: PeerId) -> Result<Self, Error> {
        let read = |view: &dyn store::KvRead| {
            let cluster = schema::last(view)?.map(|_| schema::cluster(view)).transpose()?;
            Ok::<_, store::Error>((schema::folder(view)?, schema::owner(view)?, cluster))
        };
        let (id, owner, cluster) = kv::read(disk.kv(), read)?;
        let me = peer.to_bytes();
        if let Some(owner) = owner.filter(|owner| *owner != me) {
            let owner = PeerId::from_bytes(&owner).map_or_else(|_| hex::encode(&owner), |p| p.to_string());
            return Err(Error::Message(format!(
                "{} holds the raft state of {owner}, and this peer is {peer}: restore its identity.json, or move the \
                 folder away and start with --bootstrap",
                disk.folder().display()
            )));
        }
        let id = match id {
            Some(id) => id,
            None => {
                let id = rng::bytes::<ID_BYTES>().to_vec();
                let made = id.clone();
                writes.commit(move |t| schema::put_folder(t, &made, &me)).await?;
                id
            }
        };
        let known = Mutex::new(Members { cluster, ..Members::default() });
        Ok(Self { disk: Arc::clone(disk), writes: writes.downgrade(), id, peer, known })
    }

    /// Returns the cluster of this data directory, or `None` if none has been chosen yet.
    pub(super) fn cluster(&self) -> Option<ClusterIdentity> {
        self.lock().cluster()
    }

    /// Binds a data directory without a log to `cluster`. Does nothing if the directory already has a cluster.
    pub(super) async fn bind(&self, cluster: ClusterIdentity) -> Result<(), Error> {
        if self.cluster().is_none() {
            let writes =
                self.writes.upgrade().ok_or_else(|| Error::Message("consensus is shutdown".into()))?;
            writes.commit(move |t| schema::put_cluster(t, &cluster)).await?;
            self.lock().cluster = Some(cluster);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Members> {
        self.known.lock()
    }

    /// Returns the cluster id, once the first batch of the log has been applied.
    pub(super) fn first(&self) -> Option<BatchId> {
        self.lock().first
    }

    pub(super) fn learn_first(&self, first: Option<BatchId>) {
        let mut known = self.lock();
        known.first = known.first.or(first);
    }

    /// Builds this node's handshake: the cluster identity (if `is_identified`), the incarnation id, and the cluster id
    /// and latest membership if they are known.
    pub(super) fn greeting(&self, is_identified: bool) -> Result<Vec<u8>, String> {
        let known = self.lock();
        let identity = known.cluster().ok_or(NO_CLUSTER)?.encode();
        let mut greeting = Vec::new();
        if is_identified {
            greeting = [&IDENTIFIED[..], &[identity.len() as u8], &identity].concat();
        }
        greeting.extend_from_slice(&self.id);
        // The membership at index 0 proves nothing, because any empty directory can write its own first entry.
        let named_at = known.named_at.filter(|at| known.is_in && at.index > 0);
        if let (Some(first), Some(named_at)) = (known.first, named_at) {
            greeting.extend_from_slice(&first);
            greeting.extend_from_slice(&encode_log_id(&named_at));
        }
        Ok(greeting)
    }

    /// Checks a peer's handshake. The peer must belong to this cluster, and must be the incarnation on record or a
    /// valid successor.
    pub(super) fn admit(&self, peer: &PeerId, greeting: &[u8]) -> Result<(), String> {
        let parsed = parse_greeting(greeting).ok_or_else(|| format!("{peer} does not say who it is"))?;
        let mut members = self.lock();
        members.check_cluster(peer, &parsed)?;
        let (greeting, named_at) = (parsed.folder, parsed.membership.map(|(_, at)| at));
        let Members { folders: known, named_at: named_here, .. } = &mut *members;
        if !known.contains_key(peer) {
            let kept = kv::read(self.disk.kv(), |view| schema::folder_of(view, &peer.to_bytes()));
            let kept = kept.map_err(|cause: store::Error| cause.to_string())?;
            let is_kept = kept.is_some();
            let folder = kept.unwrap_or_else(|| greeting.to_vec());
            let seen_at = kv::read(self.disk.kv(), |view| schema::seen_at(view, &folder));
            let seen_at = seen_at.map_err(|cause| cause.to_string())?;
            known.insert(*peer, Known { folder, since: None, seen_at, is_kept, other_folder: None });
        }
        let Some(member) = known.get_mut(peer) else { return Ok(()) };
        if member.folder == *greeting {
            let seen_at = named_at.or(*named_here);
            if seen_at > member.seen_at {
                (member.seen_at, member.is_kept) = (seen_at, false);
            }
            return Ok(());
        }
        // A successor may itself have missed the latest membership change, so it only has to be newer than the old
        // incarnation.
        let is_successor = member.seen_at.is_some() && named_at > member.seen_at;
        if (is_successor || named_at >= *named_here) && named_at > member.since {
            info!(target: "raft", "{peer} has left the cluster and come back with a new folder");
            *member = Known {
                folder: greeting.to_vec(),
                since: named_at,
                seen_at: named_at,
                is_kept: false,
                other_folder: None,
            };
            return Ok(());
        }
        let refusal = format!(
            "{peer} is not the member of that name: its raft folder is another one. If its folder was lost or replaced, \
             it joins again when it starts. Otherwise a second peer runs with the same identity; stop that one"
        );
        if member.other_folder.as_deref() != Some(greeting) {
            member.other_folder = Some(greeting.to_vec());
            error!(target: "raft", "{refusal}");
        }
        Err(refusal)
    }

    /// Whether an incarnation is on record for `peer`, in memory or on disk.
    pub(super) fn knows(&self, peer: &PeerId) -> bool {
        let kept = || kv::read(self.disk.kv(), |view| schema::folder_of(view, &peer.to_bytes()));
        self.lock().folders.contains_key(peer) || kept().is_ok_and(|kept: Option<Vec<u8>>| kept.is_some())
    }

    /// Whether an incarnation other than the one on record has tried to connect as `peer`.
    pub(super) fn has_other_folder(&self, peer: &PeerId) -> bool {
        self.lock().folders.get(peer).is_some_and(|known| known.other_folder.is_some())
    }

    /// Drops the in-memory record of `peer`'s incarnation, so that the next incarnation with that peer id is admitted.
    pub(super) fn forget(&self, peer: &PeerId) {
        self.lock().folders.remove(peer);
    }

    /// Records the latest membership, and persists the incarnation records of members that are new or have changed.
    pub(super) async fn keep(&self, members: &StoredMembership, writes: &Writes) -> Result<(), Error> {
        let is_member = |peer: &PeerId| members.membership().get_node(&Member(*peer)).is_some();
        let new: Vec<_> = {
            let mut known = self.lock();
            known.named_at = *members.log_id();
            known.is_in = is_member(&self.peer);
            let new = known.folders.iter_mut().filter(|(peer, known)| !known.is_kept && is_member(peer));
            new.map(|(peer, known)| {
                known.is_kept = true;
                known.seen_at = known.seen_at.or(*members.log_id());
                (peer.to_bytes(), known.folder.clone(), known.seen_at)
            })
            .collect()
        };
        if new.is_empty() {
            return Ok(());
        }
        let written = writes.commit(move |t| {
            new.iter().try_for_each(|(peer, id, seen_at)| {
                schema::put_folder_of(t, peer, Some(id))?;
                seen_at.iter().try_for_each(|at| schema::put_seen_at(t, id, at))
            })
        });
        written.await
    }
}

#[cfg(test)]
mod tests {
    use base::task::Tasks;
    use openraft::{CommittedLeaderId, Membership};
    use store::Db;

    use super::super::disk::Lmdb;
    use super::*;

    #[tokio::test]
    async fn a_member_that_came_back_is_admitted_though_it_missed_a_later_change() {
        let (folder, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
        let disk: Arc<dyn Disk> = Arc::new(Lmdb(Db::open(folder.path(), 1 << 30).unwrap()));
        let writes = Writes::start(&disk, &tasks);
        let (me, other) = (PeerId::random(), PeerId::random());
        let at = |index| LogId::new(CommittedLeaderId::new(1, Member(me)), index);
        let both = Membership::new(vec![[Member(me), Member(other)].into()], ());
        let members = |index| StoredMembership::new(Some(at(index)), both.clone());
        let greeting = |folder: u8, index| {
            [&[folder; ID_BYTES], &[0; ID_BYTES], &encode_log_id(&at(index))[..]].concat()
        };
        let started = async |index| {
            let gate = Gate::open(&disk, &writes, me).await.unwrap();
            gate.bind(ClusterIdentity::default()).await.unwrap();
            gate.keep(&members(index), &writes).await.unwrap();
            gate
        };
        let gate = started(10).await;
        gate.admit(&other, &greeting(1, 10)).unwrap();
        gate.keep(&members(10), &writes).await.unwrap();

        // A snapshot has moved this node past the other member's removal, its return at index 35, and one more change.
        let gate = started(45).await;
        assert!(gate.admit(&other, &[3; ID_BYTES]).is_err(), "a lost folder");
        gate.admit(&other, &greeting(2, 35)).unwrap();
        gate.keep(&members(45), &writes).await.unwrap();
        assert!(started(45).await.admit(&other, &greeting(1, 20)).is_err(), "the folder that was replaced");
    }
}
