//! Admission to Raft streams: only peers of this cluster, and of each member only the data directory that it is known by.
//!
//! Logs of different clusters must never mix, so both ends of a stream name their cluster in their greeting.
//!
//! Raft is safe only if a member never loses its vote or acknowledged entries. A second process with a member's identity
//! and a member whose directory was replaced would both do that. So each directory has a random id, and a member is known
//! by that id from the first contact until it leaves the cluster.
//!
//! A member that was offline while another one left and came back does not know the new directory, which may lead by now.
//! So the greeting also names the latest membership. Only a leader that admitted the new directory can have sent it a later
//! membership than the old directory was seen with.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_compat::types::PeerId;
use parking_lot::{Mutex, MutexGuard};
use state::consensus::Error;
use store::kv;
use tracing::{error, info};

use super::disk::{Disk, WeakWrites, Writes};
use super::{chance, rows};
use crate::protocol::{
    BatchId, ClusterIdentity, LogId, Member, StoredMembership, decode_log_id, encode_log_id,
};

/// Bytes of a folder's id.
const ID_BYTES: usize = 16;

/// Begins a greeting that names a cluster. A length byte, the cluster's identity and the plain greeting follow.
const IDENTIFIED: &[u8; ID_BYTES] = b"cluster identity";

/// What a peer says about itself at the start of a stream.
pub(super) struct Greeting<'a> {
    /// Absent in the greeting of protocol 1.0.0.
    pub(super) cluster: Option<ClusterIdentity>,
    folder: &'a [u8],
    /// The cluster's id, and the entry of the latest membership.
    pub(super) membership: Option<(BatchId, LogId)>,
}

/// Reads a greeting of either protocol version.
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
    /// This folder.
    id: Vec<u8>,
    peer: PeerId,
    /// Never held over an await.
    known: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    /// Folders of others; what is new is written by [`Gate::keep`].
    folders: HashMap<PeerId, Known>,
    /// The entry that named the members last, and whether this peer is one of them.
    named_at: Option<LogId>,
    is_in: bool,
    /// The first batch of the log.
    first: Option<BatchId>,
    /// The cluster that this directory was founded in, imported into or joined. Without one, nobody is admitted.
    cluster: Option<ClusterIdentity>,
    /// Peers of other clusters that were logged already.
    strangers: HashSet<PeerId>,
}

impl Members {
    fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster.map(|cluster| ClusterIdentity { id: self.first.or(cluster.id), ..cluster })
    }

    fn check_cluster(&mut self, peer: &PeerId, greeting: &Greeting<'_>) -> Result<(), String> {
        let own = self.cluster().ok_or(NO_CLUSTER)?;
        // Protocol 1.0.0 carries no origin, and the id only after the membership has changed.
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
    /// The entry that named the members last, when this folder took the place of another one.
    since: Option<LogId>,
    /// The last entry of members under which this folder was seen. A successor is named by a later one.
    seen_at: Option<LogId>,
    is_kept: bool,
    /// Another folder that has spoken under this name, which has been logged.
    other_folder: Option<Vec<u8>>,
}

impl Gate {
    /// Reads the folder's id, or makes one. Refuses a folder of another peer.
    pub(super) async fn open(disk: &Arc<dyn Disk>, writes: &Writes, peer: PeerId) -> Result<Self, Error> {
        let read = |view: &dyn store::KvRead| {
            let cluster = rows::last(view)?.map(|_| rows::cluster(view)).transpose()?;
            Ok::<_, store::Error>((rows::folder(view)?, rows::owner(view)?, cluster))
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
                let id = chance::bytes::<ID_BYTES>().to_vec();
                let made = id.clone();
                writes.commit(move |t| rows::put_folder(t, &made, &me)).await?;
                id
            }
        };
        let known = Mutex::new(Members { cluster, ..Members::default() });
        Ok(Self { disk: Arc::clone(disk), writes: writes.downgrade(), id, peer, known })
    }

    /// The cluster of this directory, once one is chosen.
    pub(super) fn cluster(&self) -> Option<ClusterIdentity> {
        self.lock().cluster()
    }

    /// Chooses the cluster of a directory that has no log. A directory with a log keeps its cluster.
    pub(super) async fn bind(&self, cluster: ClusterIdentity) -> Result<(), Error> {
        if self.cluster().is_none() {
            let writes =
                self.writes.upgrade().ok_or_else(|| Error::Message("consensus is shutdown".into()))?;
            writes.commit(move |t| rows::put_cluster(t, &cluster)).await?;
            self.lock().cluster = Some(cluster);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Members> {
        self.known.lock()
    }

    /// The first batch of the log.
    pub(super) fn first(&self) -> Option<BatchId> {
        self.lock().first
    }

    pub(super) fn learn_first(&self, first: Option<BatchId>) {
        let mut known = self.lock();
        known.first = known.first.or(first);
    }

    /// What this member begins a stream with: its cluster if the protocol carries that, its directory, and the cluster's id
    /// and the latest membership if there are any.
    pub(super) fn greeting(&self, is_identified: bool) -> Result<Vec<u8>, String> {
        let known = self.lock();
        let identity = known.cluster().ok_or(NO_CLUSTER)?.encode();
        let mut greeting = Vec::new();
        if is_identified {
            greeting = [&IDENTIFIED[..], &[identity.len() as u8], &identity].concat();
        }
        greeting.extend_from_slice(&self.id);
        // each folder can begin a log of its own
        let named_at = known.named_at.filter(|at| known.is_in && at.index > 0);
        if let (Some(first), Some(named_at)) = (known.first, named_at) {
            greeting.extend_from_slice(&first);
            greeting.extend_from_slice(&encode_log_id(&named_at));
        }
        Ok(greeting)
    }

    /// Checks that a peer belongs to this cluster, and that it speaks from the directory that it is known by.
    pub(super) fn admit(&self, peer: &PeerId, greeting: &[u8]) -> Result<(), String> {
        let parsed = parse_greeting(greeting).ok_or_else(|| format!("{peer} does not say who it is"))?;
        let mut members = self.lock();
        members.check_cluster(peer, &parsed)?;
        let (greeting, named_at) = (parsed.folder, parsed.membership.map(|(_, at)| at));
        let Members { folders: known, named_at: named_here, .. } = &mut *members;
        if !known.contains_key(peer) {
            let kept = kv::read(self.disk.kv(), |view| rows::folder_of(view, &peer.to_bytes()));
            let kept = kept.map_err(|cause: store::Error| cause.to_string())?;
            let is_kept = kept.is_some();
            let folder = kept.unwrap_or_else(|| greeting.to_vec());
            let seen_at = kv::read(self.disk.kv(), |view| rows::seen_at(view, &folder));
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
        // the new folder may itself have missed the latest change of the members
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

    /// Whether a peer of that name has been here.
    pub(super) fn knows(&self, peer: &PeerId) -> bool {
        let kept = || kv::read(self.disk.kv(), |view| rows::folder_of(view, &peer.to_bytes()));
        self.lock().folders.contains_key(peer) || kept().is_ok_and(|kept: Option<Vec<u8>>| kept.is_some())
    }

    /// Whether another folder has spoken under a peer's name.
    pub(super) fn has_other_folder(&self, peer: &PeerId) -> bool {
        self.lock().folders.get(peer).is_some_and(|known| known.other_folder.is_some())
    }

    /// The next peer of that name is welcome.
    pub(super) fn forget(&self, peer: &PeerId) {
        self.lock().folders.remove(peer);
    }

    /// Learns who the members are. Writes down the folders of those that are new.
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
                rows::put_folder_of(t, peer, Some(id))?;
                seen_at.iter().try_for_each(|at| rows::put_seen_at(t, id, at))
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

        // a snapshot has taken this member past the removal, the return at 35, and another change
        let gate = started(45).await;
        assert!(gate.admit(&other, &[3; ID_BYTES]).is_err(), "a lost folder");
        gate.admit(&other, &greeting(2, 35)).unwrap();
        gate.keep(&members(45), &writes).await.unwrap();
        assert!(started(45).await.admit(&other, &greeting(1, 20)).is_err(), "the folder that was replaced");
    }
}
