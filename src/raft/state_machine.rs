//! The Raft state machine: applies committed entries to the pinset and sends events to the pin
//! tracker.
//!
//! Applying a batch is idempotent, because a proposer retries a batch whose outcome it does not
//! know. Each member remembers the batch ids of the last [`schema::MAX_RECENT`] entries and skips
//! duplicates. It also skips a batch that was created before that window, since an earlier copy may
//! have been forgotten.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::sync::Arc;

use base::task::PanicGuard;
use cluster_types::{PeerId, Pin};
use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotMetaOf;
use openraft::{RaftSnapshotBuilder, SnapshotMeta};
use parking_lot::Mutex;
use state::consensus::{Error, PinsetEvent};
use state::index::Indexer;
use store::{Table, kv, outbox};
use tokio::sync::{mpsc, watch};
use wire::{key, pin_pb};

use super::disk::{Disk, WriteQueue};
use super::incarnation::IncarnationGate;
use super::log::{self, storage_error};
use super::restart::EngineDeps;
use super::schema;
use super::snapshot::{self, Merge, Metadata, SnapshotBody};
use super::types::{Applied, Snapshot, Types};
use crate::protocol::{
    Batch, BatchId, Change, LogId, Payload, SnapshotHeader, StoredMembership, TermHistory,
    decode_snapshot_header, encode_snapshot_header, lowest_vote,
};

/// Applies committed log entries to the pinset in the database.
pub(super) struct StateMachine {
    disk: Arc<dyn Disk>,
    writes: WriteQueue,
    recent: RecentBatches,
    term_history: TermHistory,
    last_applied: Option<LogId>,
    events: mpsc::Sender<PinsetEvent>,
    indexer: Indexer,
    /// Publishes the index of the last entry that is visible in the pinset.
    applied: Arc<watch::Sender<u64>>,
    /// Notified whenever entries or a part of a snapshot have been applied.
    progress: Arc<watch::Sender<()>>,
    gate: Arc<IncarnationGate>,
    _panic_guard: PanicGuard,
}

/// The ids of recently applied batches, for detecting duplicates.
#[derive(Default)]
struct RecentBatches {
    by_index: VecDeque<(u64, BatchId)>,
    ids: HashSet<BatchId>,
}

impl RecentBatches {
    fn new(recent: Vec<(u64, BatchId)>) -> Self {
        Self {
            ids: recent.iter().map(|(_, id)| *id).collect(),
            by_index: recent.into(),
        }
    }

    /// Decides whether to apply the batch at `index` or to skip it as a possible duplicate. Records
    /// the id of a batch that is applied.
    fn classify(&mut self, index: u64, id: BatchId, base: u64) -> Verdict {
        if self.ids.contains(&id) {
            return Verdict::Duplicate;
        }
        if base.saturating_add(schema::MAX_RECENT) < index {
            return Verdict::TooOld;
        }

        self.by_index.push_back((index, id));
        self.ids.insert(id);
        debug_assert!(
            self.ids.len() <= self.by_index.len(),
            "every remembered batch id must be able to expire"
        );
        Verdict::New
    }

    /// Drops the batch ids recorded before `index`, and returns their log indexes.
    fn forget_before(&mut self, index: u64) -> Vec<u64> {
        let mut forgotten = Vec::new();
        while let Some((at, id)) = self.by_index.front().copied()
            && at < index
        {
            self.by_index.pop_front();
            self.ids.remove(&id);
            forgotten.push(at);
        }
        forgotten
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    New,
    Duplicate,
    TooOld,
}

/// The database changes from one call of `apply`, which are written in one transaction.
#[derive(Default)]
struct Update {
    pins: Vec<(String, Option<Vec<u8>>)>,
    forgotten_peers: Vec<PeerId>,
    recent: Vec<(u64, BatchId)>,
    forgotten: Vec<u64>,
    members: Option<StoredMembership>,
    first: Option<BatchId>,
    term_history: Option<TermHistory>,
}

impl StateMachine {
    /// Loads the state machine. Finishes a snapshot installation that a crash has interrupted.
    pub(super) async fn open(deps: &EngineDeps) -> Result<Self, Error> {
        let header = kv::read(deps.disk.kv(), schema::installing)?;
        snapshot::remove_leftovers(&deps.disk.directory(), header.is_some());

        let term_history = kv::read(deps.disk.kv(), schema::term_history)?;
        deps.gate.set_term_history(term_history.clone());

        let mut state_machine = Self {
            disk: Arc::clone(&deps.disk),
            writes: deps.writes.clone(),
            recent: RecentBatches::default(),
            term_history,
            last_applied: None,
            events: deps.events.clone(),
            indexer: deps.indexer.clone(),
            applied: Arc::clone(&deps.applied),
            progress: Arc::clone(&deps.progress),
            gate: Arc::clone(&deps.gate),
            _panic_guard: deps.panic_guard.clone(),
        };

        if let Some(header) = header {
            let header = decode_snapshot_header(&header)
                .map_err(|cause| Error::Message(cause.to_string()))?;
            state_machine.install(&header).await?;
        }

        let Metadata {
            applied,
            recent,
            first,
            ..
        } = kv::read(state_machine.disk.kv(), snapshot::read_metadata)?;
        state_machine.gate.learn_cluster_id(first);
        state_machine.recent = RecentBatches::new(recent);
        state_machine.publish_applied(applied);
        Ok(state_machine)
    }

    fn publish_applied(&mut self, applied: Option<LogId>) {
        self.last_applied = applied;
        self.progress.send_replace(());
        if let Some(applied) = applied {
            raise(&self.applied, applied.index);
        }
    }

    async fn send(&self, events: impl IntoIterator<Item = PinsetEvent>) {
        for event in events {
            // Sending fails only if the pin tracker is shutting down.
            let _ = self.events.send(event).await;
        }
    }

    /// Merges a received snapshot into the pinset, in as many transactions as necessary.
    async fn merge(&self, merge: &Arc<Mutex<Merge>>) -> Result<(), Error> {
        while !merge.lock().is_done {
            let step = Arc::clone(merge);
            self.writes.commit(move |t| step.lock().step(t)).await?;
            let events = merge.lock().take_events();
            self.send(events).await;
            self.progress.send_replace(());
        }
        Ok(())
    }

    /// Merges the persisted snapshot file into the pinset, and then stores the snapshot's metadata.
    async fn install(&mut self, header: &SnapshotHeader) -> Result<(), Error> {
        let directory = self.disk.directory();
        let merge = Arc::new(Mutex::new(Merge::open(&directory, self.indexer.clone())?));
        // The bulk load ends even after a failure, because the index stays suspended until then.
        let merged = self.merge(&merge).await;
        let last_event = merge.lock().bulk.end();
        self.send(last_event).await;
        merged?;

        // The mark of the installation is cleared in the transaction that stores the metadata.
        // After a crash before it, `open` merges the file again.
        let last = header.last;
        let members = header.membership.clone();
        let recent = header.recent.clone();
        let first = header.first;
        let finished = self.writes.commit(move |t| {
            if let Some(id) = &first {
                schema::put_cluster_id(t, id)?;
            }
            t.clear(Table::RaftRecent)?;
            for (at, id) in &recent {
                schema::put_recent(t, *at, id)?;
            }
            schema::put_members(t, &members)?;
            schema::put_applied(t, &last)?;
            // openraft purges later. After a crash in between, it would keep a shorter log that
            // ends in a higher term.
            log::purge(t, &last)?;
            schema::put_installing(t, None)
        });
        finished.await?;

        snapshot::remove_leftovers(&directory, false);
        self.recent = RecentBatches::new(header.recent.clone());
        self.gate.learn_cluster_id(first);
        self.publish_applied(Some(header.last));
        Ok(())
    }
}

impl StateMachine {
    /// Adds the changes of the batch at log index `index` to `update`, unless the batch may be a
    /// duplicate.
    fn apply_batch(
        &mut self,
        index: u64,
        batch: &Batch,
        update: &mut Update,
        events: &mut Vec<PinsetEvent>,
    ) -> Result<Applied, wire::Error> {
        let (id, base, changes) = batch.read()?;
        match self.recent.classify(index, id, base) {
            Verdict::Duplicate => return Ok(Applied::Done),
            Verdict::TooOld => return Ok(Applied::TooOld),
            Verdict::New => {}
        }

        update.recent.push((index, id));
        if self.gate.cluster_id().or(update.first).is_none() {
            update.first = Some(id);
        }

        for change in changes {
            let before = self.stored(&change);
            update.add(change, before.as_ref(), events);
        }
        Ok(Applied::Done)
    }

    /// Returns the stored pin that `change` overwrites, or `None` if there is none or it cannot be
    /// read.
    fn stored(&self, change: &Change) -> Option<Pin> {
        let Change::Pin(pin) = change else {
            return None;
        };

        let read = kv::read(self.disk.kv(), |view| {
            let value = view.get(Table::Values, key::of_cid(&pin.cid).as_bytes())?;
            Ok::<_, store::Error>(value.and_then(|value| pin_pb::decode_as(pin.cid, value).ok()))
        });
        read.ok().flatten()
    }
}

/// Raises a published log index to `to`. The index never decreases.
fn raise(sender: &watch::Sender<u64>, to: u64) {
    sender.send_if_modified(|index| {
        let is_later = to > *index;
        *index = to.max(*index);
        is_later
    });
}

fn meta(metadata: &Metadata) -> SnapshotMetaOf<Types> {
    SnapshotMeta {
        last_log_id: metadata.applied,
        last_membership: metadata.members.clone(),
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotBody;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = kv::read(self.disk.kv(), |view| {
            Ok((schema::applied(view)?, schema::members(view)?))
        });
        state.map_err(|cause: store::Error| storage_error(cause))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut responses = Vec::new();
        let mut events = Vec::new();
        let mut update = Update::default();
        let mut last = None;

        while let Some((entry, responder)) = entries.try_next().await? {
            let index = entry.log_id.index;
            let previous = last.replace(entry.log_id).or(self.last_applied);
            let outcome = match entry.payload {
                Payload::Blank => Applied::Done,
                Payload::Membership(members) => {
                    update.members = Some(StoredMembership::new(Some(entry.log_id), members));
                    Applied::Done
                }
                Payload::Normal(batch) => self
                    .apply_batch(index, &batch, &mut update, &mut events)
                    .map_err(|cause| storage_error(format!("entry {index} of the log: {cause}")))?,
            };
            responses.extend(responder.map(|responder| (responder, outcome)));

            let batch = update.batch_at(index);
            if self.term_history.on_applied(previous, entry.log_id, batch) {
                update.term_history = Some(self.term_history.clone());
            }
        }

        let Some(last) = last else {
            return Ok(());
        };

        update.forgotten = self
            .recent
            .forget_before(last.index.saturating_sub(schema::MAX_RECENT));
        let forgotten_peers = update.forgotten_peers.clone();
        let first = update.first;
        let term_history = update.term_history.clone();
        self.writes
            .commit(move |t| update.write(t, &last))
            .await
            .map_err(storage_error)?;

        // Nothing is announced before the commit, so whoever is woken finds the entries applied.
        self.gate.learn_cluster_id(first);
        if let Some(history) = term_history {
            self.gate.set_term_history(history);
        }
        for peer in &forgotten_peers {
            self.gate.forget(peer);
        }
        self.publish_applied(Some(last));
        self.send(events).await;

        for (responder, outcome) in responses {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(Arc::clone(&self.disk))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: SnapshotBody,
    ) -> io::Result<()> {
        let last = meta
            .last_log_id
            .ok_or_else(|| storage_error("a snapshot of nothing"))?;
        let header = SnapshotHeader {
            vote: lowest_vote(),
            last,
            membership: meta.last_membership.clone(),
            recent: snapshot.recent.clone(),
            first: snapshot.first,
        };

        self.term_history.extend_to(last, &snapshot.term_history);

        // The merge takes many transactions. The file is kept and the mark is stored before the
        // first one, so that a restart can finish a pinset that is half merged.
        let file = snapshot.into_file().await.map_err(storage_error)?;
        snapshot::persist(&file, &self.disk.directory()).map_err(storage_error)?;
        let encoded = encode_snapshot_header(&header);
        let history = self.term_history.clone();
        let recorded = self.writes.commit(move |t| {
            schema::put_term_history(t, &history)?;
            schema::put_installing(t, Some(&encoded))
        });
        recorded.await.map_err(storage_error)?;
        self.gate.set_term_history(self.term_history.clone());

        self.install(&header).await.map_err(storage_error)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let (metadata, body) = snapshot::capture(&self.disk).await.map_err(storage_error)?;
        if metadata.applied.is_none() {
            return Ok(None);
        }

        Ok(Some(Snapshot {
            meta: meta(&metadata),
            snapshot: body,
        }))
    }
}

impl Update {
    /// Returns the id of the latest batch if it has this log index.
    fn batch_at(&self, index: u64) -> Option<BatchId> {
        let latest = self.recent.last().filter(|(at, _)| *at == index);
        latest.map(|(_, id)| *id)
    }

    /// Adds one change to the transaction and queues its events. `before` is the pin that the
    /// change overwrites.
    fn add(&mut self, change: Change, before: Option<&Pin>, events: &mut Vec<PinsetEvent>) {
        match change {
            Change::Pin(pin) => {
                self.pins
                    .push((key::of_cid(&pin.cid), Some(pin_pb::encode(&pin))));
                let reallocated = before.and_then(|before| PinsetEvent::of_peers(before, &pin));
                events.push(PinsetEvent::Pinned(pin));
                events.extend(reallocated);
            }
            Change::Unpin(cid) => {
                self.pins.push((key::of_cid(&cid), None));
                events.push(PinsetEvent::Unpinned(cid));
            }
            Change::Forget(peer) => self.forgotten_peers.push(peer),
        }
    }

    fn write(self, t: &mut dyn store::KvWrite, last: &LogId) -> Result<(), store::Error> {
        for (key, value) in &self.pins {
            let before = t.get(Table::Values, key.as_bytes())?.map(<[u8]>::to_vec);
            state::changed(t, key.as_bytes(), before.as_deref(), value.as_deref())?;
            match value {
                Some(value) => t.put(Table::Values, key.as_bytes(), value)?,
                None => drop(t.delete(Table::Values, key.as_bytes())?),
            }
            outbox::enqueue(t, key.as_bytes())?;
        }

        for peer in &self.forgotten_peers {
            schema::put_incarnation_of(t, &peer.to_bytes(), None)?;
        }

        for (at, id) in &self.recent {
            schema::put_recent(t, *at, id)?;
        }
        for at in self.forgotten {
            t.delete(Table::RaftRecent, &schema::key(at))?;
        }

        if let Some(members) = &self.members {
            schema::put_members(t, members)?;
        }
        if let Some(id) = &self.first {
            schema::put_cluster_id(t, id)?;
        }
        if let Some(history) = &self.term_history {
            schema::put_term_history(t, history)?;
        }

        schema::put_applied(t, last)
    }
}

/// Builds snapshots that have only metadata. The pinset is already durable, so openraft just needs
/// to know how far it may purge the log.
pub(super) struct SnapshotBuilder(Arc<dyn Disk>);

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotBody;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let metadata = kv::read(self.0.kv(), |view| {
            let applied = schema::applied(view)?;
            let members = schema::members(view)?;
            Ok(Metadata {
                applied,
                members,
                ..Metadata::default()
            })
        });
        let metadata = metadata.map_err(|cause: store::Error| storage_error(cause))?;

        Ok(Snapshot {
            meta: meta(&metadata),
            snapshot: SnapshotBody::empty(),
        })
    }
}
