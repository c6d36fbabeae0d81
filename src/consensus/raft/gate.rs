//! Who may speak as a member: the peer whose state the cluster knows, and no other of its name.
//!
//! A raft member must never forget what it has sent. Two processes with one identity, a member whose folder was lost or
//! replaced, and a folder of another cluster all would. So each folder has an id of its own, and a member is known by the
//! id of its folder from the first contact until it leaves the cluster.
//!
//! A member that was away when another one left and came back does not know of it, and the one that came back may lead by
//! now. So a folder also names its log and the members it knows: only a leader that has let it in can have sent
//! it later ones than the old folder was seen with.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cluster_compat::types::PeerId;
use parking_lot::{Mutex, MutexGuard};
use tracing::{error, info};

use super::super::Error;
use super::chance;
use super::disk::{Disk, Writes};
use super::rows;
use crate::store::kv;
use crate::wire::raft::{BatchId, LogId, Member, StoredMembership, decode_log_id, encode_log_id};

/// Bytes of a folder's id.
const ID_BYTES: usize = 16;

pub(super) struct Gate {
    disk: Arc<dyn Disk>,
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
}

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
        let read = |view: &dyn crate::store::KvRead| {
            Ok::<_, crate::store::Error>((rows::folder(view)?, rows::owner(view)?))
        };
        let (id, owner) = kv::read(disk.kv(), read)?;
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
        Ok(Self { disk: Arc::clone(disk), id, peer, known: Mutex::default() })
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

    /// What this member begins a stream with: its folder; and the first batch of its log and the entry that named it a
    /// member, if there are any.
    pub(super) fn greeting(&self) -> Vec<u8> {
        let known = self.lock();
        let mut greeting = self.id.clone();
        // each folder can begin a log of its own
        let named_at = known.named_at.filter(|at| known.is_in && at.index > 0);
        if let (Some(first), Some(named_at)) = (known.first, named_at) {
            greeting.extend_from_slice(&first);
            greeting.extend_from_slice(&encode_log_id(&named_at));
        }
        greeting
    }

    /// Whether a peer that begins with `greeting` is the one that is known by its name.
    pub(super) fn admit(&self, peer: &PeerId, greeting: &Bytes) -> Result<(), String> {
        let unknown = || format!("{peer} does not say who it is");
        let (greeting, membership) = greeting.split_at_checked(ID_BYTES).ok_or_else(unknown)?;
        let membership = match membership.split_first_chunk::<ID_BYTES>() {
            None => None,
            Some((first, at)) => Some((*first, decode_log_id(at).map_err(|_| unknown())?)),
        };
        let Members { folders: known, named_at: named_here, first: first_here, .. } = &mut *self.lock();
        if !known.contains_key(peer) {
            let kept = kv::read(self.disk.kv(), |view| rows::folder_of(view, &peer.to_bytes()));
            let kept = kept.map_err(|cause: crate::store::Error| cause.to_string())?;
            let is_kept = kept.is_some();
            let folder = kept.unwrap_or_else(|| greeting.to_vec());
            let seen_at = kv::read(self.disk.kv(), |view| rows::seen_at(view, &folder));
            let seen_at = seen_at.map_err(|cause| cause.to_string())?;
            known.insert(*peer, Known { folder, since: None, seen_at, is_kept, other_folder: None });
        }
        let Some(member) = known.get_mut(peer) else { return Ok(()) };
        // a member that was away since before the first batch has nothing to lose
        let is_of_this_log = |first: &BatchId| first_here.is_none_or(|here| here == *first);
        let named_at = membership.filter(|(first, _)| is_of_this_log(first)).map(|(_, at)| at);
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
            "{peer} is not the member of that name: its raft folder is another one. Either a second peer runs with the \
             same identity, or the folder was lost; then stop it, remove it with `ipfs-cluster-ctl peers rm {peer}` and \
             start it with --bootstrap"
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
    use openraft::{CommittedLeaderId, Membership};

    use super::super::disk::Lmdb;
    use super::*;
    use crate::store::Db;
    use crate::task::Tasks;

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
            Bytes::from([&[folder; ID_BYTES], &[0; ID_BYTES], &encode_log_id(&at(index))[..]].concat())
        };
        let started = async |index| {
            let gate = Gate::open(&disk, &writes, me).await.unwrap();
            gate.keep(&members(index), &writes).await.unwrap();
            gate
        };
        let gate = started(10).await;
        gate.admit(&other, &greeting(1, 10)).unwrap();
        gate.keep(&members(10), &writes).await.unwrap();

        // a snapshot has taken this member past the removal, the return at 35, and another change
        let gate = started(45).await;
        assert!(gate.admit(&other, &Bytes::from_static(&[3; ID_BYTES])).is_err(), "a lost folder");
        gate.admit(&other, &greeting(2, 35)).unwrap();
        gate.keep(&members(45), &writes).await.unwrap();
        assert!(started(45).await.admit(&other, &greeting(1, 20)).is_err(), "the folder that was replaced");
    }
}
