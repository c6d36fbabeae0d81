//! What can be done to the state of a stopped member.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cluster_compat::types::{PeerId, Pin};
use openraft::CommittedLeaderId;

use super::super::import::{self, MAX_WRITE_BYTES, message};
use super::super::{Error, Overrides};
use super::identity::OriginDigest;
use super::rows;
use crate::state::Sorted;
use crate::store::pages::{self, Scope};
use crate::store::{self, Db, KvWrite, Table, backups, former, kv, pending};
use crate::wire::raft::{ClusterIdentity, LogId, Member, Membership, StoredMembership};

/// Where a log begins whose pinset was imported; as in the original, behind the first entry of a new one.
pub(super) fn imported_at() -> LogId {
    LogId::new(CommittedLeaderId::new(1, Member::default()), 2)
}

/// The data folder of a member.
#[derive(Debug, Clone)]
pub struct Folder {
    /// Where it is.
    pub path: PathBuf,
    /// Address space of its database.
    pub map_size_bytes: u64,
    /// How many old folders are kept beside it.
    pub n_backups: usize,
}

impl Folder {
    fn failed(&self) -> impl Fn(std::io::Error) -> Error {
        move |cause| message(format!("{}: {cause}", self.path.display()))
    }

    /// Opens the database in the data folder, or in one beside it.
    pub fn open(path: &Path, map_size_bytes: u64) -> Result<Db, store::Error> {
        let opened = Db::open(path, map_size_bytes);
        opened.map_err(|cause| cause.set_by("consensus.raft.data_folder", "CLUSTER_RAFT_DATAFOLDER"))
    }

    /// Whether it holds a state that this program does not read: an original's, or a damaged one.
    pub(super) fn is_unreadable(&self) -> bool {
        backups::is_original(&self.path) || self.damage().is_some()
    }

    fn damage(&self) -> Option<store::Error> {
        if !self.path.exists() || backups::is_original(&self.path) {
            return None;
        }
        let opened =
            pages::check(&self.path, Scope::Start).and_then(|()| Self::open(&self.path, self.map_size_bytes));
        opened.err().filter(|cause| matches!(cause, store::Error::Page { .. } | store::Error::Log { .. }))
    }

    /// The members that the state names; none where there is no state that can be read.
    fn members(&self) -> Result<Option<StoredMembership>, Error> {
        if !self.path.exists() || self.is_unreadable() {
            return Ok(None);
        }
        let db = Self::open(&self.path, self.map_size_bytes)?;
        let state = kv::read(&db, |view| Ok::<_, Error>((rows::applied(view)?, rows::members(view)?)))?;
        Ok(state.0.map(|_| state.1))
    }

    /// Takes over what the daemon is still to unpin, and which pins it had.
    fn carry(&self, next: &Db) -> Result<(), Error> {
        if !self.path.exists() || self.is_unreadable() {
            return Ok(());
        }
        let old = Self::open(&self.path, self.map_size_bytes)?;
        pending::note_unpins(next, &pending::unpins(&old)?)?;
        Ok(former::carry(&old, &old, next)?)
    }
}

/// Removes a member's state: as its newest backup, where there is anything worth it.
pub fn clean(folder: &Folder) -> Result<(), Error> {
    let path = &folder.path;
    let damage = folder.damage().inspect(|cause| tracing::warn!(target: "raft", "{cause}"));
    // one that cannot be read is kept too
    if damage.is_some() || folder.members()?.is_some() || folder.is_unreadable() {
        tracing::info!(target: "raft", "cleaning and backing up Raft data folder ({})", path.display());
        backups::set_aside(path, folder.n_backups).map_err(folder.failed())?;
    } else if path.exists() {
        tracing::info!(target: "raft", "cleaning empty Raft data folder ({})", path.display());
        std::fs::remove_dir_all(path).map_err(folder.failed())?;
    }
    Ok(())
}

/// Replaces the state by a pinset, with the members it had, or `members` where it had none. The new one is whole before
/// the old one is set aside. Returns how many pins were read.
pub fn import<E: std::fmt::Display>(
    folder: &Folder,
    members: &[PeerId],
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
) -> Result<u64, Error> {
    let mut next = folder.path.as_os_str().to_owned();
    next.push(".importing");
    let next = PathBuf::from(next);
    if next.exists() {
        std::fs::remove_dir_all(&next).map_err(folder.failed())?;
    }
    let before = folder.members()?;
    let voters: BTreeSet<Member> = match &before {
        Some(before) => before.membership().voter_ids().collect(),
        None => members.iter().copied().map(Member).collect(),
    };
    let written = Folder::open(&next, folder.map_size_bytes)?;
    let written = written.rebuild(|_, db, scratch| {
        let n_pins = fill(db, pins, overrides, scratch, voters)?;
        folder.carry(db)?;
        Ok(n_pins)
    });
    let swapped = written.and_then(|n_pins| {
        clean(folder)?;
        std::fs::rename(&next, &folder.path).map_err(folder.failed())?;
        Ok(n_pins)
    });
    if swapped.is_err() {
        // the old state stands; this is of no use
        let _ = std::fs::remove_dir_all(&next);
    }
    swapped
}

fn fill<E: std::fmt::Display>(
    db: &Db,
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
    scratch: &Path,
    voters: BTreeSet<Member>,
) -> Result<u64, Error> {
    let (mut sorted, n_pins) = import::sorted(pins, overrides, scratch)?;
    let mut digest = OriginDigest::new(&voters);
    // Even an empty import is another beginning than a founding.
    digest.add(b"import");
    while !kv::write(db, |t| write_some(&mut sorted, &mut digest, t))? {}
    kv::write(db, |t| {
        rows::put_cluster(t, &ClusterIdentity { origin: digest.finish(), id: None })?;
        let begun = LogId::new(CommittedLeaderId::new(0, Member::default()), 0);
        let applied = imported_at();
        rows::put_members(t, &StoredMembership::new(Some(begun), Membership::new(vec![voters], ())))?;
        rows::put_applied(t, &applied)?;
        rows::put_purged(t, &applied)?;
        rows::put_last(t, Some(&applied))
    })?;
    Ok(n_pins)
}

/// Writes what fits into a transaction; returns whether that was all.
fn write_some(sorted: &mut Sorted, digest: &mut OriginDigest, t: &mut dyn KvWrite) -> Result<bool, Error> {
    let mut n_bytes = 0;
    while n_bytes < MAX_WRITE_BYTES {
        let Some((key, value)) = sorted.next().map_err(message)? else { return Ok(true) };
        n_bytes += key.len() + value.len();
        digest.add(value);
        t.put(Table::Values, key, value)?;
    }
    Ok(false)
}
