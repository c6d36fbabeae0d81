//! The Raft state machine: applies committed entries to the pinset and sends events to the pin tracker.
//!
//! Applying a batch is idempotent, because a proposer retries a batch whose outcome it does not know. Each member
//! remembers the batch ids of the last [`schema::MAX_RECENT`] entries and skips duplicates. It also skips a batch that
//! was created before that window, since an earlier copy may have been forgotten.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use base::task::PanicGuard;
use cluster_compat::types::{PeerId, Pin};
use openraft::storage::RaftStateMachine;
use openraft::{RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError};
use parking_lot::Mutex;
use state::consensus::{Error, PinsetEvent};
use state::index;
use state::index::Indexer;
use store::{Table, kv, outbox};
use tokio::sync::{mpsc, watch};
use wire::{key, pin_pb};

use super::disk::{Disk, Writes};
use super::incarnation::Gate;
use super::log::{unreadable, unwritable};
use super::restart::Parts;
use super::schema;
use super::snapshot::{self, Extent, Image, Merge};
use super::types::{Applied, Types};
use crate::protocol::{
    BatchId, Change, LogId, Member, Payload, SnapshotHead, StoredMembership, Vote, decode_head, encode_head,
};

/// Applies committed log entries to the pinset in the database.
pub(super) struct Machine {
    disk: Arc<dyn Disk>,
    writes: Writes,
    recent: Recent,
    events: mpsc::Sender<PinsetEvent>,
    indexer: Indexer,
    /// Publishes the index of the last entry that is visible in the pinset.
    applied: Arc<watch::Sender<u64>>,
    /// Publishes the highest index that the log may purge.
    covered: watch::Sender<u64>,
    /// Notified whenever entries or a part of a snapshot have been applied.
    progress: Arc<watch::Sender<()>>,
    gate: Arc<Gate>,
    _panic_guard: PanicGuard,
}

/// The ids of recently applied batches, for detecting duplicates.
#[derive(Default)]
struct Recent {
    by_index: VecDeque<(u64, BatchId)>,
    ids: HashSet<BatchId>,
}

impl Recent {
    fn new(recent: Vec<(u64, BatchId)>) -> Self {
        Self { ids: recent.iter().map(|(_, id)| *id).collect(), by_index: recent.into() }
    }

    /// Decides whether the batch at `index` is applied, and records its id if so.
    fn judge(&mut self, index: u64, id: BatchId, base: u64) -> Verdict {
        if self.ids.contains(&id) {
            return Verdict::Known;
        }
        if base.saturating_add(schema::MAX_RECENT) < index {
            return Verdict::TooOld;
        }
        self.by_index.push_back((index, id));
        self.ids.insert(id);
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
    Known,
    TooOld,
}

/// The database changes from one call of `apply`, which are written in one transaction.
#[derive(Default)]
struct Rows {
    pins: Vec<(String, Option<Vec<u8>>)>,
    forgotten_peers: Vec<PeerId>,
    recent: Vec<(u64, BatchId)>,
    forgotten: Vec<u64>,
    members: Option<StoredMembership>,
    first: Option<BatchId>,
}

impl Machine {
    /// Loads the state machine. Finishes a snapshot installation that a crash has interrupted.
    pub(super) async fn open(parts: &Parts) -> Result<Self, Error> {
        let head = kv::read(parts.disk.kv(), schema::installing)?;
        snapshot::sweep(&parts.disk.folder(), head.is_some());
        let mut machine = Self {
            disk: Arc::clone(&parts.disk),
            writes: parts.writes.clone(),
            recent: Recent::default(),
            events: parts.events.clone(),
            indexer: parts.indexer.clone(),
            applied: Arc::clone(&parts.applied),
            covered: watch::Sender::new(0),
            progress: Arc::clone(&parts.progress),
            gate: Arc::clone(&parts.gate),
            _panic_guard: parts.panic_guard.clone(),
        };
        if let Some(head) = head {
            let head = decode_head(&head).map_err(|cause| Error::Message(cause.to_string()))?;
            machine.put_in_place(&head).await?;
        }
        let Extent { applied, recent, first, .. } = kv::read(machine.disk.kv(), snapshot::extent)?;
        machine.gate.learn_first(first);
        machine.recent = Recent::new(recent);
        machine.publish_applied(applied);
        Ok(machine)
    }

    /// Subscribes to the highest index that the log may purge.
    pub(super) fn covered(&self) -> watch::Receiver<u64> {
        self.covered.subscribe()
    }

    fn publish_applied(&self, applied: Option<LogId>) {
        self.progress.send_replace(());
        if let Some(applied) = applied {
            raise(&self.applied, applied.index);
            raise(&self.covered, applied.index);
        }
    }

    async fn send(&self, events: impl IntoIterator<Item = PinsetEvent>) {
        for event in events {
            // Sending fails only if the pin tracker is shutting down.
            let _ = self.events.send(event).await;
        }
    }

    /// Runs a snapshot merge to completion, one transaction per step.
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
    async fn put_in_place(&mut self, head: &SnapshotHead) -> Result<(), Error> {
        let folder = self.disk.folder();
        let merge = Arc::new(Mutex::new(Merge::open(&folder, self.indexer.clone())?));
        let merged = self.merge(&merge).await;
        let last_event = merge.lock().bulk.end();
        self.send(last_event).await;
        merged?;
        let (last, members, recent) = (head.last, head.membership.clone(), head.recent.clone());
        let first = head.first;
        let finished = self.writes.commit(move |t| {
            first.iter().try_for_each(|id| schema::put_first(t, id))?;
            t.clear(Table::RaftRecent)?;
            recent.iter().try_for_each(|(at, id)| schema::put_recent(t, *at, id))?;
            schema::put_members(t, &members)?;
            schema::put_applied(t, &last)?;
            schema::put_installing(t, None)
        });
        finished.await?;
        snapshot::sweep(&folder, false);
        self.recent = Recent::new(head.recent.clone());
        self.gate.learn_first(first);
        self.publish_applied(Some(head.last));
        Ok(())
    }
}

impl Machine {
    /// Returns the stored pin that `change` overwrites, or `None` if there is none or it cannot be read.
    fn stored(&self, change: &Change) -> Option<Pin> {
        let Change::Pin(pin) = change else { return None };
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

fn meta(extent: &Extent) -> SnapshotMeta<Member, openraft::EmptyNode> {
    SnapshotMeta {
        last_log_id: extent.applied,
        last_membership: extent.members.clone(),
        snapshot_id: extent
            .applied
            .map(|at| format!("{}-{}", at.leader_id.term, at.index))
            .unwrap_or_default(),
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError<Member>> {
        let state = kv::read(self.disk.kv(), |view| Ok((schema::applied(view)?, schema::members(view)?)));
        state.map_err(|cause: store::Error| unreadable(cause))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, StorageError<Member>>
    where
        I: IntoIterator<Item = crate::protocol::Entry> + Send,
        I::IntoIter: Send,
    {
        let (mut outcomes, mut events, mut rows, mut last) = (Vec::new(), Vec::new(), Rows::default(), None);
        for entry in entries {
            let index = entry.log_id.index;
            last = Some(entry.log_id);
            let mut outcome = Applied::Done;
            match entry.payload {
                Payload::Blank => {}
                Payload::Membership(members) => {
                    rows.members = Some(StoredMembership::new(Some(entry.log_id), members));
                }
                Payload::Batch(batch) => {
                    let read = batch.read();
                    let (id, base, changes) =
                        read.map_err(|cause| unreadable(format!("entry {index} of the log: {cause}")))?;
                    match self.recent.judge(index, id, base) {
                        Verdict::Known => {}
                        Verdict::TooOld => outcome = Applied::TooOld,
                        Verdict::New => {
                            rows.recent.push((index, id));
                            if self.gate.first().or(rows.first).is_none() {
                                rows.first = Some(id);
                            }
                            for change in changes {
                                let before = self.stored(&change);
                                rows.add(change, before.as_ref(), &mut events);
                            }
                        }
                    }
                }
            }
            outcomes.push(outcome);
        }
        let Some(last) = last else { return Ok(outcomes) };
        rows.forgotten = self.recent.forget_before(last.index.saturating_sub(schema::MAX_RECENT));
        let (forgotten, first) = (rows.forgotten_peers.clone(), rows.first);
        self.writes.commit(move |t| rows.write(t, &last)).await.map_err(unwritable)?;
        self.gate.learn_first(first);
        forgotten.iter().for_each(|peer| self.gate.forget(peer));
        self.publish_applied(Some(last));
        self.send(events).await;
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(Arc::clone(&self.disk))
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Image>, StorageError<Member>> {
        Ok(Box::new(Image::empty()))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<Member, openraft::EmptyNode>,
        snapshot: Box<Image>,
    ) -> Result<(), StorageError<Member>> {
        let last = meta.last_log_id.ok_or_else(|| unwritable("a snapshot of nothing"))?;
        let head = SnapshotHead {
            vote: Vote::default(),
            last,
            membership: meta.last_membership.clone(),
            recent: snapshot.recent.clone(),
            first: snapshot.first,
        };
        let file = snapshot.into_file().await.map_err(unwritable)?;
        snapshot::settle(&file, &self.disk.folder()).map_err(unwritable)?;
        let noted = encode_head(&head);
        self.writes.commit(move |t| schema::put_installing(t, Some(&noted))).await.map_err(unwritable)?;
        raise(&self.covered, last.index);
        self.put_in_place(&head).await.map_err(unwritable)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<Member>> {
        let (extent, image) = snapshot::take(&self.disk).await.map_err(unreadable)?;
        let is_any = extent.applied.is_some();
        Ok(is_any.then(|| Snapshot { meta: meta(&extent), snapshot: Box::new(image) }))
    }
}

impl Rows {
    /// Adds one change to the transaction and queues its events. `before` is the pin that the change overwrites.
    fn add(&mut self, change: Change, before: Option<&Pin>, events: &mut Vec<PinsetEvent>) {
        match change {
            Change::Pin(pin) => {
                self.pins.push((key::of_cid(&pin.cid), Some(pin_pb::encode(&pin))));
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
            index::changed(t, key.as_bytes(), before.as_deref(), value.as_deref())?;
            match value {
                Some(value) => t.put(Table::Values, key.as_bytes(), value)?,
                None => drop(t.delete(Table::Values, key.as_bytes())?),
            }
            outbox::enqueue(t, key.as_bytes())?;
        }
        for peer in &self.forgotten_peers {
            schema::put_folder_of(t, &peer.to_bytes(), None)?;
        }
        self.recent.iter().try_for_each(|(at, id)| schema::put_recent(t, *at, id))?;
        for at in self.forgotten {
            t.delete(Table::RaftRecent, &schema::key(at))?;
        }
        if let Some(members) = &self.members {
            schema::put_members(t, members)?;
        }
        self.first.iter().try_for_each(|id| schema::put_first(t, id))?;
        schema::put_applied(t, last)
    }
}

/// Builds snapshots that have only metadata. The pinset is already durable, so openraft just needs to know how far it
/// may purge the log.
pub(super) struct Builder(Arc<dyn Disk>);

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<Member>> {
        let extent = kv::read(self.0.kv(), |view| {
            let (applied, members) = (schema::applied(view)?, schema::members(view)?);
            Ok(Extent { applied, members, ..Extent::default() })
        });
        let extent = extent.map_err(|cause: store::Error| unreadable(cause))?;
        Ok(Snapshot { meta: meta(&extent), snapshot: Box::new(Image::empty()) })
    }
}
