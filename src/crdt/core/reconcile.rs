//! Corrections for returning Go peers that hold history which a checkpoint ([`super::checkpoint`])
//! has replaced.
//!
//! A Go peer that returns with an old datastore has adds whose tombstones were compacted. It only
//! drops an add for a tombstone that names the add's node, and this replica no longer knows which
//! nodes added a key. But the Go peer still serves the blocks:
//!
//! 1. The DAG is walked from the local heads and from those that Go peers announce. Missing blocks
//!    are fetched.
//! 2. An add below the checkpoint is stale if this replica has deleted it, or if its key now has
//!    another value. The add of a chunk is stale if a concurrent delete has removed its key without
//!    naming the chunk.
//! 3. For each key with a stale add, a chunk removes all adds that Go peers may have, and adds the
//!    current value.
//!
//! Rust peers ignore the tombstones of chunks, so corrections cannot change their pinset. The walk
//! is stored in [`Table::Meta`]. It visits each node once per checkpoint, survives restarts, and is
//! deleted by the next compaction.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use cluster_types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;
use wire::key::{decode_key, encode_key};

use super::checkpoint::{self, Checkpoint};
use super::checkpoint_builder::{CHUNK_HEIGHTS, ChunkWriter, checkpoint_name};
use super::{Effects, Error, Fetch, Row, State, adds, causal_context, continue_if, keys};

/// Prefix of the keys in [`Table::Meta`] that store the progress of the search for outdated pins
/// that Go peers may hold. The height of the latest checkpoint and a row tag follow.
pub(super) const ROWS: &[u8] = store::meta::CRDT_RECONCILE_PREFIX;

/// Row tag of a DAG node that is waiting to be visited. The node's multihash follows.
const QUEUED: u8 = b'q';

/// Row tag of a DAG node that has been visited. The node's multihash follows.
const VISITED: u8 = b'v';

/// Row tag of a stale add, which Go peers may still hold although it was deleted or overwritten.
/// The key, a zero byte and the add's id follow, so that the rows are sorted by key.
const STALE: u8 = b's';

/// Maximum number of concurrent fetches of old blocks. It is half of the fetcher's per-peer limit,
/// so that blocks which never arrive cannot occupy all fetch slots.
const MAX_FETCHES: usize = 8;

/// Maximum number of database rows that one step of background work reads or deletes. The rows of
/// one key are always read together, even if that exceeds the limit.
const STEP_ROWS: usize = 2048;

/// The in-memory state of the DAG traversal that finds the outdated pins of Go peers which were
/// offline during a history compaction.
#[derive(Debug, Default)]
pub(super) struct Reconciling {
    /// Whether a queued DAG node may be ready to be visited.
    has_work: bool,
    /// Whether the traversal has visited a DAG node older than the checkpoint since the last
    /// [`Event::Reconcile`](super::Event::Reconcile).
    has_advanced: bool,
    waiting: HashSet<Cid>,
    /// Blocks that no peer served. They are requested again at the next periodic DAG repair.
    unavailable: HashSet<Cid>,
    /// While corrections for Go peers are being written, the name shared by the DAG nodes that
    /// carry them. The search for further outdated pins pauses meanwhile, so that the keys are
    /// written in sorted order.
    writing: Option<String>,
}

impl Reconciling {
    pub(super) fn has_more(&self) -> bool {
        self.has_work || self.writing.is_some()
    }
}

/// Returns a placeholder CID for [`Fetch::tip`], which tells the caller to request the block from
/// the Go peers.
pub fn fetch_tip() -> Cid {
    crdt_pb::node_cid(ROWS)
}

fn row(checkpoint: Checkpoint, kind: u8, rest: &[u8]) -> Vec<u8> {
    [ROWS, &checkpoint.height.to_be_bytes(), &[kind], rest].concat()
}

fn stale_row(checkpoint: Checkpoint, key: &str, id: &str) -> Vec<u8> {
    row(checkpoint, STALE, format!("{key}\0{id}").as_bytes())
}

fn enqueue(
    node: &[u8],
    checkpoint: Checkpoint,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    if !view.has(Table::Meta, &row(checkpoint, VISITED, node))? {
        effects.put(Table::Meta, row(checkpoint, QUEUED, node), Vec::new());
    }
    Ok(())
}

/// Deletes some of the database rows that an earlier search for outdated pins of Go peers left
/// behind, if its checkpoint is no longer valid. Returns whether any rows were deleted.
pub(super) fn sweep(view: &dyn KvRead, effects: &mut Effects) -> Result<bool, Error> {
    if Checkpoint::load(view)?.is_some() {
        return Ok(false);
    }

    let mut n_rows = 0;
    view.scan(Table::Meta, ROWS, None, &mut |key, _| {
        effects.delete(Table::Meta, key.to_vec());
        n_rows += 1;
        continue_if(n_rows < STEP_ROWS)
    })?;
    Ok(n_rows > 0)
}

impl State {
    /// Queues the announced and the local heads for the DAG traversal that finds the outdated pins
    /// of Go peers. Some blocks never arrive, so the traversal has no definite end. Instead, the
    /// corrections found so far are written whenever the traversal has made no progress since the
    /// previous call.
    pub(super) fn on_reconcile(
        &mut self,
        announced: &[Cid],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(checkpoint) = Checkpoint::load(view)? else {
            return Ok(());
        };
        if self.is_compacted {
            return Ok(());
        }

        let heads = self.heads.list();
        for head in announced.iter().chain(&heads) {
            let node = blocks::key(head);
            if causal_context::is_merged(&node, view)? {
                enqueue(&node, checkpoint, view, effects)?;
            }
        }

        let reconciling = self.reconciling.get_or_insert_default();
        reconciling.has_work = true;
        let has_advanced = std::mem::take(&mut reconciling.has_advanced);
        if !has_advanced && reconciling.writing.is_none() {
            reconciling.writing = heads.first().map(checkpoint_name);
        }
        Ok(())
    }

    /// Stores a block that compaction had deleted and that a returning Go peer has now served. That
    /// peer's later writes link to the block, so other Go peers need the block too.
    pub(super) fn reconcile_block(&mut self, cid: &Cid, data: &[u8], effects: &mut Effects) {
        if let Some(reconciling) = &mut self.reconciling
            && reconciling.waiting.remove(cid)
        {
            reconciling.has_work = true;
            effects.put(Table::Blocks, blocks::key(cid), blocks::row(data, true));
        }
    }

    pub(super) fn reconcile_unavailable(&mut self, cid: Cid) {
        if let Some(reconciling) = &mut self.reconciling
            && reconciling.waiting.remove(&cid)
        {
            reconciling.has_work = true;
            reconciling.unavailable.insert(cid);
        }
    }

    pub(super) fn retry_reconciling(&mut self) {
        if let Some(reconciling) = &mut self.reconciling {
            reconciling.unavailable.clear();
        }
    }

    /// Writes the next corrections for outdated pins of Go peers, or visits the next DAG node in
    /// the search for such pins.
    pub(super) fn reconcile_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let (Some(checkpoint), Some(mut reconciling)) =
            (Checkpoint::load(view)?, self.reconciling.take())
        else {
            return Ok(());
        };

        match reconciling.writing.take() {
            Some(name) => {
                let has_more = self.write_corrections(&name, checkpoint, view, effects)?;
                reconciling.writing = has_more.then_some(name);
            }
            None => reconciling.walk_step(checkpoint, view, effects)?,
        }

        self.reconciling = Some(reconciling);
        Ok(())
    }

    /// Writes corrections for the next few keys of which Go peers may hold outdated versions.
    /// Returns whether there were any such keys.
    fn write_corrections(
        &mut self,
        name: &str,
        checkpoint: Checkpoint,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<bool, Error> {
        let stale = stale_adds(checkpoint, view)?;
        if stale.is_empty() {
            return Ok(false);
        }

        if self.batch.n_items() > 0 {
            // Commit the pending batch before writing the corrections. The batch's deletes were
            // prepared earlier, so they would not remove the pins that the corrections add again.
            self.on_commit(view, effects)?;
            return Ok(true);
        }

        let mut writer = ChunkWriter::new(name, CHUNK_HEIGHTS[1]);
        for (key, mut dead) in stale {
            if writer.is_full() {
                break;
            }

            for id in &dead {
                effects.delete(Table::Meta, stale_row(checkpoint, &key, id));
            }

            // The correction tombstones every version of the key that a Go peer may have, and then
            // adds the current value. That value therefore wins, and the Go peer pins the content
            // again.
            let live = adds::live(&key, view)?;
            dead.extend(live.iter().map(adds::AddRef::id));
            dead.extend(checkpoint::aliases(&key, view)?);
            dead.sort_unstable();
            dead.dedup();

            writer.add(&key, dead, &live, effects);
            effects.n_reconciled += 1;
        }

        let links = [writer.finish(effects), self.heads.list()].concat();
        self.make_top(links, &[name.to_owned()], effects);
        Ok(true)
    }
}

/// Returns the next few keys of which Go peers may hold outdated versions, each with the ids of
/// those versions.
fn stale_adds(
    checkpoint: Checkpoint,
    view: &dyn KvRead,
) -> Result<Vec<(String, Vec<String>)>, Error> {
    let prefix = row(checkpoint, STALE, b"");
    let mut found = Vec::<(String, Vec<String>)>::new();
    let mut n_rows = 0;
    view.scan(Table::Meta, &prefix, None, &mut |row, _| {
        let text = row
            .get(prefix.len()..)
            .and_then(|rest| std::str::from_utf8(rest).ok());
        let Some((key, id)) = text.and_then(|text| text.rsplit_once('\0')) else {
            return ControlFlow::Continue(());
        };

        match found.last_mut() {
            Some((last, ids)) if last == key => ids.push(id.to_owned()),
            _ if n_rows >= STEP_ROWS => return ControlFlow::Break(()),
            _ => found.push((key.to_owned(), vec![id.to_owned()])),
        }
        n_rows += 1;
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

impl Reconciling {
    /// Visits the first queued DAG node whose block is stored, and requests the missing blocks of
    /// the nodes ahead of it in the queue.
    fn walk_step(
        &mut self,
        checkpoint: Checkpoint,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let prefix = row(checkpoint, QUEUED, b"");
        let mut queued = Vec::new();
        view.scan(Table::Meta, &prefix, None, &mut |row, _| {
            let cid = row.get(prefix.len()..).and_then(crdt_pb::cid_of_multihash);
            if let Some(cid) = cid
                && !self.waiting.contains(&cid)
                && !self.unavailable.contains(&cid)
            {
                queued.push(cid);
            }
            continue_if(queued.len() < STEP_ROWS)
        })?;

        for cid in queued {
            let node = blocks::key(&cid);
            if !causal_context::is_merged(&node, view)? {
                continue;
            }
            if let Some(block) = blocks::get(view, &node)? {
                return self.visit(&node, block.data, checkpoint, view, effects);
            }
            if self.waiting.len() < MAX_FETCHES {
                self.waiting.insert(cid);
                effects.fetch.push(Fetch {
                    cid,
                    tip: fetch_tip(),
                });
            }
        }

        self.has_work = false;
        Ok(())
    }

    /// Queues the parents of a DAG node, and marks what Go peers may still hold from it as stale.
    fn visit(
        &mut self,
        node: &[u8],
        block: &[u8],
        checkpoint: Checkpoint,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let id = encode_key(node);
        let decoded =
            crdt_pb::decode_node(block).map_err(|e| Error::Damaged(format!("node {id}: {e}")))?;

        for parent in checkpoint::parents(&decoded) {
            enqueue(&blocks::key(&parent), checkpoint, view, effects)?;
        }
        effects.delete(Table::Meta, row(checkpoint, QUEUED, node));
        effects.put(Table::Meta, row(checkpoint, VISITED, node), Vec::new());

        if !checkpoint::is_checkpoint_node(&decoded) {
            mark_missed_chunks(&decoded.delta, checkpoint, view, effects)?;
        }
        if decoded.delta.priority >= checkpoint.height || checkpoint::is_known_chunk(node, view)? {
            return Ok(());
        }

        self.has_advanced = true;
        mark_stale_adds(node, &id, &decoded.delta, checkpoint, view, effects)
    }
}

/// Marks the keys for correction that a DAG node from before the checkpoint has left outdated on Go
/// peers. `id` is the text form of the multihash `node`.
fn mark_stale_adds(
    node: &[u8],
    id: &str,
    delta: &crdt_pb::Delta<'_>,
    checkpoint: Checkpoint,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    for element in &delta.elements {
        let key = keys::clean(element.key);
        let is_current = Row::read(&key, view)?.is_some_and(|row| row.value == element.value);
        if !is_current || !adds::is_live(&key, node, view)? {
            effects.put(Table::Meta, stale_row(checkpoint, &key, id), Vec::new());
        }
    }

    // A Go peer unpins at every tombstone, even if another version of the pin remains. So a pin
    // that was tombstoned but still exists needs a correction, which makes the Go peer pin it
    // again.
    let mut seen: HashSet<&str> = delta.elements.iter().map(|element| element.key).collect();
    for tombstone in &delta.tombstones {
        if !seen.insert(tombstone.key) {
            continue;
        }

        let key = keys::clean(tombstone.key);
        if view.has(Table::Values, key.as_bytes())? {
            let row = stale_row(checkpoint, &key, tombstone.id);
            effects.put(Table::Meta, row, Vec::new());
        }
    }
    Ok(())
}

/// Finds the keys that `delta` deleted without tombstoning their entries in a checkpoint. Marks
/// those entries for correction, because Go peers that read the checkpoint would keep the pins.
fn mark_missed_chunks(
    delta: &crdt_pb::Delta<'_>,
    checkpoint: Checkpoint,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let mut keys_by_chunk: HashMap<String, HashSet<&str>> = HashMap::new();
    let tombstoned: HashSet<&str> = delta
        .tombstones
        .iter()
        .map(|tombstone| tombstone.key)
        .collect();

    for key in tombstoned {
        if view.has(Table::Values, key.as_bytes())? {
            continue;
        }

        for id in checkpoint::aliases(key, view)? {
            if view.has(Table::Tombs, &keys::pair(&keys::pair_prefix(key), &id))? {
                continue;
            }

            let block = blocks::get(view, &decode_key(id.as_bytes()).unwrap_or_default())?;
            let Some(block) = block else { continue };
            let keys = keys_by_chunk.entry(id.clone()).or_insert_with(|| {
                let elements = crdt_pb::decode_node(block.data)
                    .into_iter()
                    .flat_map(|node| node.delta.elements);
                elements.map(|element| element.key).collect()
            });
            if keys.contains(key) {
                effects.put(Table::Meta, stale_row(checkpoint, key, &id), Vec::new());
            }
        }
    }
    Ok(())
}
