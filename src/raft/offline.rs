//! Operations on the Raft state of a stopped peer: check, clean up and import.

mod unapplied;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use cluster_types::sort::Sorted;
use cluster_types::{PeerId, Pin};
use state::consensus::import::{MAX_WRITE_BYTES, message};
use state::consensus::{Error, Overrides, import};
use store::backups::DataDirectory;
use store::pages::Scope;
use store::{Db, KvRead, KvWrite, Staged, Table, backups, kv, orphan_candidates, outbox, pages};

pub use self::unapplied::UnappliedPins;
use super::identity::OriginDigest;
use super::schema;
use crate::protocol::{
    ClusterIdentity, LogId, Member, Membership, StoredMembership, first_log_id, log_id,
};

/// Returns the log id that an imported pinset is given. As in the Go implementation, it is later
/// than the first entry of a new log.
pub(super) fn imported_at() -> LogId {
    log_id(1, Member::default(), 2)
}

/// The Raft data directory of a peer.
#[derive(Debug, Clone)]
pub struct RaftDirectory {
    /// The path of the directory.
    pub path: PathBuf,
    /// The size of the database's memory map.
    pub map_size_bytes: u64,
    /// How many backups of earlier states are kept.
    pub n_backups: usize,
}

/// A directory has the states of both implementations, and only the operator knows the right one.
#[derive(Debug, thiserror::Error)]
#[error(
    "a Go peer has started in {} beside this peer's own state. To keep the own state, delete \
     raft.db and snapshots there, and to keep the Go peer's, move data.mdb away",
    .0.display()
)]
pub struct TwoStates(PathBuf);

impl RaftDirectory {
    /// Must precede each use of a Go peer's files in this directory. Performs blocking I/O.
    pub fn require_only_go_state(&self) -> Result<(), TwoStates> {
        // An interrupted takeover leaves a database too, but one that has never had a leader.
        let has_run = store::exists(&self.path)
            && Self::open(&self.path, self.map_size_bytes)
                .and_then(|db| kv::read(&db, schema::cluster_id))
                .is_ok_and(|id| id.is_some());
        if has_run {
            return Err(TwoStates(self.path.clone()));
        }
        Ok(())
    }

    fn failed(&self) -> impl Fn(std::io::Error) -> Error {
        move |cause| message(format!("{}: {cause}", self.path.display()))
    }

    /// Opens the Raft database at `path`. The error message names the configuration setting for
    /// that path.
    pub fn open(path: &Path, map_size_bytes: u64) -> Result<Db, store::Error> {
        let opened = Db::open(path, map_size_bytes);
        opened
            .map_err(|cause| cause.set_by("consensus.raft.data_folder", "CLUSTER_RAFT_DATAFOLDER"))
    }

    /// Whether the directory holds a state that ipfs-cluster-rs cannot read: a Go peer's, or a
    /// damaged one.
    pub(crate) fn is_unreadable(&self) -> bool {
        backups::is_go_state(&self.path) || self.damage().is_some()
    }

    /// Checks the Raft database for damage and returns the error, if any. Ignores other failures,
    /// such as a missing permission, which are reported when the database is opened. Performs
    /// blocking I/O.
    pub fn damage(&self) -> Option<store::Error> {
        self.check(Scope::Start)
            .err()
            .filter(store::Error::is_damage)
    }

    /// Checks the pages and checksums of the database, and the rows that a member needs to start.
    pub fn check(&self, scope: Scope) -> Result<(), store::Error> {
        if !store::exists(&self.path) || backups::is_go_state(&self.path) {
            return Ok(());
        }

        pages::check(&self.path, scope)?;
        let db = Self::open(&self.path, self.map_size_bytes)?;
        db.verify(scope)?;
        kv::read(&db, |view| check_rows(view, &self.path))
    }

    /// Checks the whole database, and classifies the state as empty, intact or unreadable.
    fn condition(&self) -> Result<Condition, Error> {
        match self.check(Scope::All) {
            Err(cause) if cause.is_damage() => {
                tracing::warn!(target: "raft", "setting a damaged state aside: {cause}");
                Ok(Condition::Unreadable)
            }
            Err(cause) => Err(cause.into()),
            Ok(()) if backups::is_go_state(&self.path) => Ok(Condition::Unreadable),
            Ok(()) => Ok(if self.members()?.is_some() {
                Condition::Intact
            } else {
                Condition::Empty
            }),
        }
    }

    /// Copies the Raft state to the newest backup, unless the state is empty. Returns the data
    /// directory, in which the caller may then replace the state.
    fn back_up(&self, condition: Condition) -> Result<DataDirectory, Error> {
        let directory = DataDirectory::raft(&self.path).map_err(self.failed())?;
        if condition != Condition::Empty {
            tracing::info!(
                target: "raft",
                "cleaning and backing up Raft data folder ({})",
                self.path.display()
            );
            directory.back_up(self.n_backups).map_err(self.failed())?;
        } else if store::exists(&self.path) {
            tracing::info!(
                target: "raft",
                "cleaning empty Raft data folder ({})",
                self.path.display()
            );
        }

        Ok(directory)
    }

    /// Returns the applied membership, or `None` if there is no readable state or no entry has been
    /// applied.
    pub fn members(&self) -> Result<Option<StoredMembership>, Error> {
        if !store::exists(&self.path) || self.is_unreadable() {
            return Ok(None);
        }

        let db = Self::open(&self.path, self.map_size_bytes)?;
        let (applied, members) = kv::read(&db, |view| {
            Ok::<_, Error>((schema::applied(view)?, schema::members(view)?))
        })?;
        Ok(applied.is_some().then_some(members))
    }

    /// Copies unfinished cleanup work from the old database into `next`: pending unpins, and former
    /// pins that the IPFS daemon may still hold.
    fn carry_over(&self, next: &Db) -> Result<(), Error> {
        let old = Self::open(&self.path, self.map_size_bytes)?;
        outbox::enqueue_unpins(next, &outbox::unpins(&old)?)?;
        Ok(orphan_candidates::carry_over(&old, &old, next)?)
    }
}

/// The condition of the state in a Raft data directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    /// There is no database, or no entry has been applied to it.
    Empty,
    Intact,
    /// The state is damaged, or was written by a Go peer.
    Unreadable,
}

/// Checks that the vote, the membership and every log entry can be decoded.
fn check_rows(view: &dyn KvRead, directory: &Path) -> Result<(), store::Error> {
    let mut checked = schema::vote(view).and(schema::members(view)).map(drop);
    for read in [
        schema::last,
        schema::purged,
        schema::min_log_id,
        schema::applied,
    ] {
        checked = checked.and_then(|()| read(view).map(drop));
    }

    view.scan(
        Table::RaftLog,
        b"",
        None,
        &mut |key, row| match schema::entry(key, row) {
            Ok(_) => ControlFlow::Continue(()),
            Err(cause) => {
                checked = Err(cause);
                ControlFlow::Break(())
            }
        },
    )?;

    checked.map_err(|cause| match cause {
        store::Error::Damaged { table, message } => {
            store::Error::damaged_row(directory, table, message)
        }
        other => other,
    })
}

/// Returns whether no entry has been applied to a state, as after a cleanup.
pub fn is_unused(view: &dyn KvRead) -> Result<bool, store::Error> {
    Ok(schema::applied(view)?.is_none())
}

/// Removes a member's state in one durable step, after keeping it as the newest backup unless it is
/// empty. Performs blocking I/O.
pub fn clean(directory: &RaftDirectory) -> Result<(), Error> {
    let condition = directory.condition()?;
    let data_directory = directory.back_up(condition)?;
    data_directory.clear().map_err(directory.failed())
}

/// Like [`clean`], but leaves a database without a Raft state, which `keep` fills.
pub fn clean_keeping(
    directory: &RaftDirectory,
    keep: impl FnOnce(&Db) -> Result<(), Error>,
) -> Result<(), Error> {
    let condition = directory.condition()?;
    let (staged, ()) = Staged::build(&directory.path, directory.map_size_bytes, |db, _| keep(db))?;
    Ok(directory.back_up(condition)?.install(staged)?)
}

/// Replaces the Raft state with an imported pinset in one durable step. The membership is that of
/// the old state, or `members` if there was none. The old state is backed up as in [`clean`].
/// `pins_for` is given the new database, for the rows that are no part of the Raft state. Returns the
/// number of pins read. Performs blocking I/O.
pub fn import<E: std::fmt::Display, Pins: IntoIterator<Item = Result<Pin, E>>>(
    directory: &RaftDirectory,
    members: &[PeerId],
    pins_for: impl FnOnce(&Db) -> Result<Pins, Error>,
    overrides: &Overrides,
) -> Result<u64, Error> {
    let condition = directory.condition()?;
    let before = directory.members()?;
    let voters: BTreeSet<Member> = match &before {
        Some(before) => before.membership().voter_ids().collect(),
        None => members.iter().copied().map(Member).collect(),
    };

    let (staged, n_pins) =
        Staged::build(&directory.path, directory.map_size_bytes, |db, scratch| {
            let n_pins = fill(db, pins_for(db)?, overrides, scratch, voters)?;
            if condition != Condition::Unreadable && store::exists(&directory.path) {
                directory.carry_over(db)?;
            }
            Ok::<_, Error>(n_pins)
        })?;

    directory.back_up(condition)?.install(staged)?;
    Ok(n_pins)
}

/// Replaces the state of a Go peer with a new cluster that has the same pins and members, in one
/// durable step. The Go peer's files become the newest backup. Returns the number of pins. Performs
/// blocking I/O.
pub(crate) fn take_over(directory: &RaftDirectory) -> Result<u64, Error> {
    let (staged, n_pins) =
        Staged::build(&directory.path, directory.map_size_bytes, |db, scratch| {
            let (position, pins) =
                gostore::raft::read(&directory.path, scratch).map_err(message)?;
            let voters = position.members.into_iter().map(Member).collect();
            let n_pins = fill(db, pins, &Overrides::default(), scratch, voters)?;
            kv::write(db, schema::put_taken_over)?;
            Ok::<_, Error>(n_pins)
        })?;

    directory.back_up(Condition::Unreadable)?.install(staged)?;
    Ok(n_pins)
}

/// Writes the state of a new cluster with these pins and voters into an empty database. Returns the
/// number of pins read.
fn fill<E: std::fmt::Display>(
    db: &Db,
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
    scratch: &Path,
    voters: BTreeSet<Member>,
) -> Result<u64, Error> {
    let (mut sorted, n_pins) = import::sort_pins(pins, overrides, scratch)?;

    let mut digest = OriginDigest::new(&voters);
    // Add a marker to the digest that identifies the new cluster, so that even an empty import
    // differs from a cluster founded by the same members.
    digest.add(b"import");
    while !kv::write(db, |t| write_some(&mut sorted, &mut digest, t))? {}

    let cluster = ClusterIdentity {
        origin: digest.finish(),
        id: None,
    };
    let initial = first_log_id();
    let members = StoredMembership::new(
        Some(initial),
        Membership::new_with_defaults(vec![voters], []),
    );
    let applied = imported_at();
    kv::write(db, |t| {
        schema::put_cluster(t, &cluster)?;
        schema::put_members(t, &members)?;
        schema::put_applied(t, &applied)?;
        schema::put_purged(t, &applied)?;
        schema::put_last(t, Some(&applied))
    })?;
    Ok(n_pins)
}

/// Writes as many pins as fit into one transaction. Returns true once all pins are written.
fn write_some(
    sorted: &mut Sorted,
    digest: &mut OriginDigest,
    t: &mut dyn KvWrite,
) -> Result<bool, Error> {
    let mut n_bytes = 0;
    while n_bytes < MAX_WRITE_BYTES {
        let Some((key, value)) = sorted.next().map_err(message)? else {
            return Ok(true);
        };

        n_bytes += key.len() + value.len();
        digest.add(value);
        t.put(Table::Values, key, value)?;
    }
    Ok(false)
}
