//! Reads from a member's database what the start-up decision and the status protocol need.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use cluster_types::PeerId;
use store::{KvRead, Table, backups, kv, meta};

use super::super::offline::{RaftDirectory, TwoStates};
use super::super::schema;
use super::decision::{OwnLog, State};
use super::member_file::MemberRecord;
use super::succession::GoLog;
use crate::protocol::{ClusterView, LogId, Offer, Payload, StoredMembership, first_log_id};

/// A summary of a database that has a log.
#[derive(Clone)]
pub(super) struct Summary {
    view: ClusterView,
    /// For each other member, the id of its data directory and the latest membership that was seen
    /// while it used that directory.
    incarnations: BTreeMap<PeerId, (Vec<u8>, LogId)>,
    own_incarnation: Option<Vec<u8>>,
    is_taken_over: bool,
}

impl Summary {
    /// Reads the summary from the database without scanning the log. Returns `None` if there is no
    /// log.
    pub(super) fn read(tables: &dyn KvRead) -> Result<Option<Self>, store::Error> {
        let Some(last) = schema::last(tables)? else {
            return Ok(None);
        };

        let cluster = schema::cluster(tables)?;
        let mut committed = schema::members(tables)?;
        // The first entry is identical on all founders, so its membership counts even before it is
        // committed.
        if committed.log_id().is_none()
            && let Some(row) = tables.get(Table::RaftLog, &schema::key(0))?
            && let Payload::Membership(first) = schema::entry(&schema::key(0), row)?.payload
        {
            committed = StoredMembership::new(Some(first_log_id()), first);
        }

        let n_pins = tables.len(Table::Values)?;
        let (members, members_at) = unpack(&committed);

        let mut incarnations = BTreeMap::new();
        for member in &members {
            if let Some(incarnation) = schema::incarnation_of(tables, &member.to_bytes())? {
                let seen_at = schema::seen_at(tables, &incarnation)?.unwrap_or_else(first_log_id);
                incarnations.insert(*member, (incarnation, seen_at));
            }
        }

        // Founding and joining a cluster both store a minimum log id for candidates, and
        // `state import` does not. So a log without that row was imported.
        let is_imported = schema::min_log_id(tables)?.is_none();
        let view = ClusterView {
            cluster,
            members,
            members_at,
            last,
            n_pins,
            is_imported,
            ..ClusterView::default()
        };

        let own_incarnation = schema::incarnation(tables)?;
        let is_taken_over = schema::is_taken_over(tables)?;
        Ok(Some(Self {
            view,
            incarnations,
            own_incarnation,
            is_taken_over,
        }))
    }

    /// Returns the cluster view to report to `requester`. `bootstrap` lists this peer's own
    /// bootstrap peers.
    pub(super) fn view_for(&self, requester: &PeerId, bootstrap: &[PeerId]) -> ClusterView {
        let (requester_incarnation, seen_at) = self.incarnations.get(requester).cloned().unzip();
        let is_alone = self.view.members.len() == 1 && self.view.members_at.index == 0;
        ClusterView {
            requester_incarnation,
            requester_seen_at: seen_at.unwrap_or_else(first_log_id),
            invites_requester: self.view.is_imported && is_alone && bootstrap.contains(requester),
            ..self.view.clone()
        }
    }

    /// Summarizes the log for the start-up decision. `latest` is the last membership in the log,
    /// which may be uncommitted.
    pub(super) fn own_log(&self, latest: Option<&StoredMembership>) -> OwnLog {
        let committed = (self.view.members.clone(), self.view.members_at);
        let (members, members_at) = latest
            .map(unpack)
            .filter(|(_, at)| *at > committed.1)
            .unwrap_or(committed);

        OwnLog {
            cluster: self.view.cluster,
            incarnation: self.own_incarnation.clone(),
            members,
            members_at,
            n_pins: self.view.n_pins,
            is_imported: self.view.is_imported,
            is_taken_over: self.is_taken_over,
            is_restored: false,
        }
    }
}

/// Examines the directory of a peer that is not running, including every entry of its log. Performs
/// blocking I/O.
pub(super) fn examine(
    directory: &RaftDirectory,
    peer: PeerId,
    record: Option<&MemberRecord>,
    scratch: &Path,
) -> Result<(State, Option<Summary>), store::Error> {
    if backups::is_go_state(&directory.path) {
        let state = match examine_go_log(directory, scratch) {
            Ok(log) => State::GoLog(log),
            Err(cause) => State::UnreadableGoLog(cause.to_string()),
        };
        return Ok((state, None));
    }

    if !store::exists(&directory.path) {
        return Ok((State::Empty, None));
    }
    if directory.is_unreadable() {
        return Ok((State::Unusable, None));
    }

    let db = RaftDirectory::open(&directory.path, directory.map_size_bytes)?;
    let examined = kv::read(&db, |tables| examine_database(tables, peer, record));

    match examined {
        Err(store::Error::Damaged { .. }) => Ok((State::Unusable, None)),
        examined => examined,
    }
}

fn examine_database(
    tables: &dyn KvRead,
    peer: PeerId,
    record: Option<&MemberRecord>,
) -> Result<(State, Option<Summary>), store::Error> {
    let is_own = schema::owner(tables)?.is_none_or(|owner| owner == peer.to_bytes());
    let Some(summary) = Summary::read(tables)? else {
        let state = if is_own {
            State::Empty
        } else {
            State::Unusable
        };
        return Ok((state, None));
    };

    let (latest, has_unapplied_writes) = scan_log(tables)?;
    let mut log = summary.own_log(latest.as_ref());
    if !is_own {
        let was_always_alone = log.members.len() == 1 && log.members_at.index == 0;
        let state = if was_always_alone {
            State::Unusable
        } else {
            State::OfAnotherMember
        };
        return Ok((state, None));
    }

    let generation = schema::generation(tables)?;
    log.n_pins = log.n_pins.max(has_unapplied_writes.into());
    log.is_restored = record.is_some_and(|record| record.is_newer_than(&log.cluster, generation));
    log.is_restored |= tables.has(Table::Meta, meta::WAL_LOST)?;
    Ok((State::Log(Box::new(log)), Some(summary)))
}

/// Why the Raft log of a Go peer cannot be taken over.
#[derive(Debug, thiserror::Error)]
enum GoLogError {
    #[error(transparent)]
    TwoStates(#[from] TwoStates),
    #[error(
        "{0}. Nothing was changed. If a majority of the members have intact logs, start them with \
         ipfs-cluster-rs, and this peer joins them at its next start. Otherwise restore its \
         files, or run `state import` with a backup"
    )]
    Unreadable(#[from] gostore::Error),
}

/// Reads all of a Go peer's state, so that a peer offers only a log from which it can found a
/// cluster.
fn examine_go_log(directory: &RaftDirectory, scratch: &Path) -> Result<GoLog, GoLogError> {
    directory.require_only_go_state()?;

    let (position, mut pins) = gostore::raft::read(&directory.path, scratch)?;
    let n_pins = pins.try_fold(0, |n_pins, pin| pin.map(|_| n_pins + 1))?;

    let offer = Offer {
        term: position.term,
        index: position.index,
        members: position.members,
        ..Offer::default()
    };
    Ok(GoLog { offer, n_pins })
}

/// Verifies all log entries. Returns the last membership among them, and whether any write is not
/// applied yet.
fn scan_log(tables: &dyn KvRead) -> Result<(Option<StoredMembership>, bool), store::Error> {
    let applied = schema::applied(tables)?;
    let mut latest = None;
    let mut has_unapplied_writes = false;
    let mut damage = None;

    tables.scan(Table::RaftLog, b"", None, &mut |key, row| {
        let entry = match schema::entry(key, row) {
            Ok(entry) => entry,
            Err(cause) => {
                damage = Some(cause);
                return ControlFlow::Break(());
            }
        };

        let at = Some(entry.log_id);
        match entry.payload {
            Payload::Membership(members) => latest = Some(StoredMembership::new(at, members)),
            Payload::Normal(batch) if at > applied => {
                let is_empty = batch.read().is_ok_and(|(_, _, changes)| changes.is_empty());
                has_unapplied_writes |= !is_empty;
            }
            Payload::Normal(_) | Payload::Blank => {}
        }
        ControlFlow::Continue(())
    })?;

    damage.map_or(Ok((latest, has_unapplied_writes)), Err)
}

fn unpack(membership: &StoredMembership) -> (Vec<PeerId>, LogId) {
    (
        membership.nodes().map(|(member, _)| member.0).collect(),
        membership.log_id().unwrap_or_else(first_log_id),
    )
}
