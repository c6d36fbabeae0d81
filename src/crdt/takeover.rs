//! Takes over the history in a Go peer's datastore, while the peer is stopped.
//! `docs/design/takeover.md` has the design.
//!
//! [`copy`] fills an empty database in key order, without replaying the DAG. [`merge`] gives the Go
//! peer's heads and blocks to the ordinary walk, so it works on any database. All functions perform
//! blocking I/O.

use cluster_types::Cid;
use cluster_types::sort::{Sorted, Sorter};
use gostore::crdt::{Dag, History, Source};
use state::consensus::import::MAX_WRITE_BYTES;
use store::{Kv, KvWrite, Table, blocks, kv, sync_state};
use wire::crdt_pb;

use super::core::{self, Event, State, takeover};
use super::transaction::apply_effects;

/// Number of rows or DAG nodes that one transaction handles, unless they exceed
/// [`MAX_WRITE_BYTES`].
const STEPS_PER_WRITE: usize = 16_384;

/// Number of heads that are given to the walk at a time. It ignores more than 1,024.
const HEADS_PER_WALK: usize = 512;

/// The fractions of a copy's time after which the datastore has been read, and the DAG has been
/// written.
const PHASE_ENDS: [f64; 2] = [0.6, 0.8];

// The tags of the facts about a DAG node, in the order in which they are sorted after the node's
// hash.
const MERGED: u8 = 0;
const HEAD: u8 = 1;
/// The hash of a child follows.
const CHILD: u8 = 2;
const BLOCK: u8 = 3;

/// Why a takeover failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The Go peer's files cannot be read.
    #[error(transparent)]
    Read(#[from] gostore::Error),
    /// The history has a checkpoint, so it can be merged but not copied.
    #[error("the history was compacted by ipfs-cluster-rs")]
    Compacted,
    /// The database failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A temporary file failed.
    #[error(transparent)]
    Sort(#[from] cluster_types::sort::Error),
    /// The replica is damaged.
    #[error(transparent)]
    Replica(#[from] core::Error),
}

/// Copies the history into an empty database that is not in use yet, and returns the Go peer's
/// heads. `progress` is called often, with the fraction that is done.
pub fn copy(kv: &dyn Kv, source: &Source, progress: &dyn Fn(f64)) -> Result<Vec<Cid>, Error> {
    let mut facts = Facts::new(source);
    let mut set = History::open(source)?.read(
        |fact| facts.add(fact),
        |done| progress(done * PHASE_ENDS[0]),
    )?;
    let Facts {
        nodes,
        conditional,
        heads,
        has_root,
        ..
    } = facts;

    let mut dag = DagWriter {
        state: kv::read(kv, State::load)?,
        facts: nodes.finish()?,
        node: NodeFacts::default(),
        unmerged: Sorter::new(&source.scratch),
    };
    write_in_steps(kv, |t| dag.step(t))?;
    progress(PHASE_ENDS[1]);

    let DagWriter {
        mut state,
        unmerged,
        ..
    } = dag;
    write_in_steps(kv, |t| {
        let Some(entry) = set.next().transpose()? else {
            return Ok(None);
        };
        takeover::put_entry(t, &entry, set.has_stale_values)?;
        let n_ids = entry.adds.len() + entry.tombstones.len();
        let value_bytes = entry.value.map_or(0, |(_, value)| value.len());
        Ok(Some(n_ids * entry.key.len() + value_bytes))
    })?;

    for_each_row(kv, conditional.finish()?, |t, hash, _| {
        takeover::note_conditional_adds(t, hash)
    })?;
    for_each_row(kv, unmerged.finish()?, |t, parent, child| {
        match [parent, child].map(crdt_pb::cid_of_multihash) {
            [Some(parent), Some(child)] => takeover::resume_walk(t, &mut state, parent, child),
            _ => Ok(()),
        }
    })?;

    walk(kv, &mut state, &heads)?;
    // A peer that has not reached the first node of any branch was stopped during its first
    // synchronisation. One without heads has an empty pinset.
    kv::write(kv, |t| sync_state::set(t, has_root || heads.is_empty()))?;
    Ok(heads)
}

/// What is collected about the DAG while the datastore is read.
struct Facts {
    /// The facts by the hash of the node that they concern.
    nodes: Sorter,
    /// The hashes of the nodes that have conditional adds.
    conditional: Sorter,
    heads: Vec<Cid>,
    has_root: bool,
}

impl Facts {
    fn new(source: &Source) -> Self {
        let nodes = Sorter::new(&source.scratch);
        let conditional = Sorter::new(&source.scratch);
        Self {
            nodes,
            conditional,
            heads: Vec::new(),
            has_root: false,
        }
    }

    fn add(&mut self, fact: Dag<'_>) -> Result<(), Error> {
        match fact {
            Dag::Merged(cid) => self.push(&cid, MERGED, b"", b""),
            Dag::Head(cid, height) => {
                self.heads.push(cid);
                self.push(&cid, HEAD, b"", &height.to_be_bytes())
            }
            Dag::Block(cid, block) => {
                // A peer may have announced a block that is no DAG node. The Go peer stored it
                // without merging it.
                let Ok(node) = crdt_pb::decode_node(block) else {
                    return Ok(());
                };
                if takeover::is_checkpoint(&node) {
                    return Err(Error::Compacted);
                }

                let hash = blocks::key(&cid);
                if takeover::has_conditional_adds(&node) {
                    self.conditional.push(&hash, b"")?;
                }

                self.has_root |= node.links.is_empty();
                for parent in &node.links {
                    self.push(parent, CHILD, &hash, b"")?;
                }
                self.push(&cid, BLOCK, b"", block)
            }
        }
    }

    fn push(&mut self, node: &Cid, tag: u8, child: &[u8], value: &[u8]) -> Result<(), Error> {
        let mut key = blocks::key(node);
        key.insert(0, key.len() as u8);
        key.push(tag);
        key.extend_from_slice(child);
        Ok(self.nodes.push(&key, value)?)
    }
}

/// The facts about one DAG node that precede its block.
#[derive(Default)]
struct NodeFacts {
    hash: Vec<u8>,
    is_merged: bool,
    head_height: Option<u64>,
    has_child: bool,
}

/// Joins the sorted facts about each DAG node, and writes the node.
struct DagWriter {
    state: State,
    facts: Sorted,
    node: NodeFacts,
    /// The nodes that are not merged, each with a child.
    unmerged: Sorter,
}

impl DagWriter {
    fn step(&mut self, t: &mut dyn KvWrite) -> Result<Option<usize>, Error> {
        let Self { state, node, .. } = self;
        let Some(([length, key @ ..], value)) = self.facts.next()? else {
            write_node(t, state, std::mem::take(node), None)?;
            return Ok(None);
        };

        let (hash, fact) = key.split_at(usize::from(*length));
        if hash != node.hash {
            let next = NodeFacts {
                hash: hash.to_vec(),
                ..NodeFacts::default()
            };
            write_node(t, state, std::mem::replace(node, next), None)?;
        }

        match fact {
            [MERGED] => node.is_merged = true,
            [HEAD] => node.head_height = value.try_into().ok().map(u64::from_be_bytes),
            [CHILD, _, ..] if node.is_merged => node.has_child = true,
            [CHILD, child @ ..] => self.unmerged.push(hash, child)?,
            _ => write_node(t, state, std::mem::take(node), Some(value))?,
        }
        Ok(Some(value.len()))
    }
}

fn write_node(
    t: &mut dyn KvWrite,
    state: &mut State,
    node: NodeFacts,
    block: Option<&[u8]>,
) -> Result<(), Error> {
    takeover::put_node(t, &node.hash, block, node.is_merged)?;

    // A Go peer that stops during a walk has merged the walk's tip, but has not made it a head.
    let tip = match block {
        Some(block) if !node.has_child => crdt_pb::decode_node(block).ok(),
        _ => None,
    };
    let head_height = node.head_height.or(tip.map(|tip| tip.delta.priority));
    if let Some(height) = head_height
        && node.is_merged
        && let Some(head) = crdt_pb::cid_of_multihash(&node.hash)
    {
        takeover::put_head(t, state, head, height)?;
    }
    Ok(())
}

/// How a Go peer's history relates to that of a replica.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// The Go peer's heads.
    pub heads: Vec<Cid>,
    /// Whether the replica has not merged all of those heads.
    pub has_news: bool,
    /// Whether the replica has merged any of the Go peer's DAG nodes.
    pub is_related: bool,
    /// The latest timestamp among the Go peer's pins, in Unix seconds.
    pub last_pinned_at: Option<i64>,
}

/// Compares a Go peer's history with the replica in `kv`.
pub fn compare(kv: &dyn Kv, source: &Source, progress: &dyn Fn(f64)) -> Result<Comparison, Error> {
    kv::read(kv, |view| {
        let mut comparison = Comparison::default();
        let is_merged = |cid: &Cid| core::is_merged(&blocks::key(cid), view);
        let visit = |fact: Dag<'_>| {
            match fact {
                Dag::Block(cid, _) => {
                    comparison.is_related = comparison.is_related || is_merged(&cid)?;
                }
                Dag::Head(cid, _) => {
                    comparison.has_news |= !is_merged(&cid)?;
                    comparison.heads.push(cid);
                }
                Dag::Merged(_) => {}
            }
            Ok::<_, Error>(())
        };

        for pin in History::open(source)?.read(visit, progress)?.pins() {
            comparison.last_pinned_at = comparison.last_pinned_at.max(Some(pin?.timestamp.unix()));
        }
        Ok(comparison)
    })
}

/// Merges a Go peer's history into the replica in `kv`, as if another peer had announced it, and
/// returns the Go peer's heads. An interrupted merge can be repeated. Blocks that the Go peer lacks
/// are fetched after the start.
pub fn merge(kv: &dyn Kv, source: &Source, progress: &dyn Fn(f64)) -> Result<Vec<Cid>, Error> {
    let mut new_blocks = Sorter::new(&source.scratch);
    let mut heads = Vec::new();
    kv::read(kv, |view| {
        let visit = |fact: Dag<'_>| {
            match fact {
                Dag::Block(cid, block) if !core::is_merged(&blocks::key(&cid), view)? => {
                    new_blocks.push(&blocks::key(&cid), block)?;
                }
                Dag::Head(cid, _) => heads.push(cid),
                Dag::Block(..) | Dag::Merged(_) => {}
            }
            Ok::<_, Error>(())
        };
        History::open(source)?
            .read(visit, |done| progress(done * PHASE_ENDS[0]))
            .map(drop)
    })?;

    let mut state = kv::read(kv, State::load)?;
    // The writes that a crash left in the journal are older than the Go peer's.
    if kv::read(kv, |view| view.len(Table::Journal))? > 0 {
        super::worker::replay(kv, &mut state)
            .map_err(|cause| store::Error::Database(cause.to_string()))?;
    }

    for_each_row(kv, new_blocks.finish()?, |t, hash, block| {
        takeover::put_node(t, hash, Some(block), false)
    })?;
    progress(PHASE_ENDS[1]);
    walk(kv, &mut state, &heads)?;
    Ok(heads)
}

/// Merges `heads` and their ancestors, and continues the unfinished walks, as far as the blocks are
/// stored.
fn walk(kv: &dyn Kv, state: &mut State, heads: &[Cid]) -> Result<(), Error> {
    let mut announcements = heads.chunks(HEADS_PER_WALK);
    write_in_steps(kv, |t| {
        let event = if state.has_more() {
            Event::Continue
        } else if let Some(heads) = announcements.next() {
            Event::Announced(heads)
        } else {
            return Ok(None);
        };

        let effects = state.handle(event, t.as_read())?;
        apply_effects(&effects, t)?;

        let size = |write: &core::Write| match write {
            core::Write::Put(_, key, row) => key.len() + row.len(),
            core::Write::Delete(..) => 0,
        };
        Ok(Some(effects.writes.iter().map(size).sum()))
    })
}

fn for_each_row(
    kv: &dyn Kv,
    mut rows: Sorted,
    mut write: impl FnMut(&mut dyn KvWrite, &[u8], &[u8]) -> Result<(), core::Error>,
) -> Result<(), Error> {
    write_in_steps(kv, |t| {
        let Some((key, value)) = rows.next()? else {
            return Ok(None);
        };
        write(t, key, value)?;
        Ok(Some(value.len()))
    })
}

/// Calls `step` in transactions of bounded size until it returns `None`. Otherwise it returns how
/// much it has written.
fn write_in_steps(
    kv: &dyn Kv,
    mut step: impl FnMut(&mut dyn KvWrite) -> Result<Option<usize>, Error>,
) -> Result<(), Error> {
    let mut write_some = |t: &mut dyn KvWrite| {
        let mut n_steps = 0;
        let mut n_bytes = 0;
        while n_steps < STEPS_PER_WRITE && n_bytes < MAX_WRITE_BYTES {
            let Some(n_written) = step(t)? else {
                return Ok(true);
            };
            n_steps += 1;
            n_bytes += n_written;
        }
        Ok::<_, Error>(false)
    };

    while !kv::write(kv, &mut write_some)? {}
    Ok(())
}
