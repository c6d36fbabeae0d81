//! Pinning: traverses a DAG, fetches its missing blocks, and reports progress.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use blockstore::lease::stamp_before;
use blockstore::{Lookup, Pin, PinKind, Repo, gc};
use cluster_types::{Block, Cid};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use ipld::pb::PbLink;
use ipld::read::versions::reusable_blocks;
use ipld::read::walk::{Distinct, Fingerprint, LinkList, MAX_PIN_LINK_BYTES, MAX_VISITED, Visited};

use super::source::{Source, compute};
use crate::blocking;
use crate::error::Error;

/// Maximum number of blocks looked up in the repository in one batch.
const CHUNK: usize = 64;
/// Maximum number of bytes read for one batch of local block lookups. The batch's remaining blocks
/// are queued again.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// Maximum number of concurrent fetches for one pin. The fetcher separately limits the bytes of all
/// fetches.
const MAX_WANTS: usize = 512;
/// A pin begins with as many concurrent fetches as in Go, and each block that arrives allows some
/// more (slow start). A provider that has only the root thus gets few wants.
pub(crate) const FIRST_WANTS: usize = 32;
const WANTS_PER_BLOCK: usize = 16;
/// Time after a write during which a new pin does not read the block again, so that an upload is
/// hashed only once.
const TRUST_LEAVES_FOR: Duration = Duration::from_secs(3600);

/// Whether a traversal reads the stored blocks that have no links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaves {
    /// They are read and verified, unless they have just been written.
    Verify,
    /// It suffices that the index has them.
    Trust,
    /// They are not fetched either, if their codec or the index shows that they are leaves.
    Skip,
}

/// Progress counters of a pin's DAG traversal.
#[derive(Default)]
pub(crate) struct Progress {
    n_nodes: AtomicU64,
    n_bytes: AtomicU64,
}

impl Progress {
    /// Returns the number of DAG nodes and bytes processed so far.
    pub(crate) fn get(&self) -> (u64, u64) {
        (
            self.n_nodes.load(Ordering::Relaxed),
            self.n_bytes.load(Ordering::Relaxed),
        )
    }

    fn add(&self, n_bytes: u64) {
        self.n_nodes.fetch_add(1, Ordering::Relaxed);
        self.n_bytes.fetch_add(n_bytes, Ordering::Relaxed);
    }
}

/// Result of looking up or fetching one block during a pin's traversal.
enum BlockLookup {
    /// The block is stored locally, with this size and these links.
    Block(u64, LinkList<()>),
    Missing,
    /// The block must be looked up again later, because its batch of repository reads had reached
    /// the byte limit.
    Postponed,
}

impl BlockLookup {
    fn decode(cid: &Cid, block: &[u8]) -> Result<Self, Error> {
        Ok(Self::Block(
            block.len() as u64,
            LinkList::of_block(cid, block, ())?,
        ))
    }
}

/// Result of looking up a batch of blocks in the repository, or of fetching one block from the
/// network.
struct Step {
    blocks: Vec<(Cid, BlockLookup)>,
    /// True for a repository lookup, and false for a network fetch.
    was_local: bool,
}

/// Fetches all missing blocks of the DAG at `root`. The traversal is depth first, which keeps the
/// frontier small. Fetches run concurrently with local lookups, so a slow block delays only its own
/// descendants. At first at most `max_wants` run at a time, and more with each that has succeeded.
pub(crate) async fn walk(
    source: &Source,
    root: Cid,
    leaves: Leaves,
    max_wants: usize,
    progress: &Progress,
) -> Result<(), Error> {
    let seen = Visited::with_limit(MAX_VISITED);
    walk_unseen(source, root, seen, leaves, max_wants, progress).await
}

/// Like [`walk`], but follows no link to a block of `seen`.
async fn walk_unseen(
    source: &Source,
    root: Cid,
    mut seen: Visited,
    leaves: Leaves,
    mut max_wants: usize,
    progress: &Progress,
) -> Result<(), Error> {
    source.set_root(root);

    let mut todo = LinkList::with_limit(MAX_PIN_LINK_BYTES);
    seen.insert(Fingerprint::of(&root), ())?;
    todo.push_cid(&root, ())?;

    let mut steps: FuturesUnordered<BoxFuture<'_, Result<Step, Error>>> = FuturesUnordered::new();
    let mut has_lookup = false;
    let mut missing = VecDeque::new();

    loop {
        while steps.len() - usize::from(has_lookup) < max_wants
            && let Some(cid) = missing.pop_front()
        {
            steps.push(Box::pin(fetch(source, cid)));
        }

        // Only one batch of repository lookups runs at a time, so that unvisited links accumulate
        // into larger batches.
        let has_room = steps.len() + missing.len() + CHUNK <= MAX_WANTS;
        if !has_lookup && !todo.is_empty() && has_room {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK
                && let Some((link, ())) = todo.pop()?
            {
                chunk.push(link.cid);
            }
            steps.push(Box::pin(lookup_local(source, chunk, leaves)));
            has_lookup = true;
        }

        let Some(step) = steps.next().await.transpose()? else {
            return Ok(());
        };
        if step.was_local {
            has_lookup = false;
        } else {
            max_wants = MAX_WANTS.min(max_wants + WANTS_PER_BLOCK);
        }

        let mut children = LinkList::with_limit(MAX_PIN_LINK_BYTES);
        for (cid, found) in step.blocks {
            match found {
                BlockLookup::Missing => missing.push_back(cid),
                BlockLookup::Postponed => children.push_cid(&cid, ())?,
                BlockLookup::Block(size, links) => {
                    progress.add(size);
                    for link in links.into_links() {
                        let cid = link?.0.cid;
                        if seen.insert(Fingerprint::of(&cid), ())? {
                            children.push_cid(&cid, ())?;
                        }
                        tokio::task::coop::consume_budget().await;
                    }
                }
            }
        }
        todo.push_reversed(children)?;
    }
}

async fn fetch(source: &Source, cid: Cid) -> Result<Step, Error> {
    let block = source.fetch(cid).await?;
    let n_decoded = if cid.codec() == ipld::RAW {
        0
    } else {
        block.len()
    };
    let found = compute(n_decoded, move || BlockLookup::decode(&cid, &block)).await?;
    Ok(Step {
        blocks: vec![(cid, found)],
        was_local: false,
    })
}

/// Looks up blocks in the repository, after marking them as live for any running garbage
/// collection.
async fn lookup_local(source: &Source, cids: Vec<Cid>, leaves: Leaves) -> Result<Step, Error> {
    let repo = source.repo().clone();
    blocking(move || read_batch(&repo, cids, leaves)).await
}

/// Performs the blocking I/O of [`lookup_local`].
fn read_batch(repo: &Repo, cids: Vec<Cid>, leaves: Leaves) -> Result<Step, Error> {
    repo.leases().mark(&cids);
    let trusted_from = if leaves == Leaves::Verify {
        stamp_before(TRUST_LEAVES_FOR).max(repo.opened_at())
    } else {
        0
    };

    let mut blocks = Vec::with_capacity(cids.len());
    let mut to_write = Vec::new();
    let mut n_bytes = 0;
    for cid in cids {
        let entry = match repo.lookup(&cid)? {
            Lookup::Present(entry) => Some(entry),
            Lookup::Lost(entry) if leaves == Leaves::Skip => Some(entry),
            Lookup::Lost(_) | Lookup::Absent => None,
        };

        // A new pin must not rely on a pack that may not have reached the disk.
        let needs_write = leaves == Leaves::Verify
            && entry.is_some_and(|entry| !repo.blocks().is_durable(&entry));
        let leaf = entry.filter(|entry| entry.is_leaf(cid.codec()) && !needs_write);
        let trusted_leaf = leaf.filter(|leaf| leaf.touched >= trusted_from);

        let found = if leaves == Leaves::Skip && cid.codec() == ipld::RAW {
            BlockLookup::Block(0, LinkList::new())
        } else if let Some(leaf) = trusted_leaf {
            BlockLookup::Block(leaf.n_bytes(), LinkList::new())
        } else if n_bytes > MAX_CHUNK_BYTES {
            BlockLookup::Postponed
        } else if let Some(block) = repo.get(&cid)? {
            n_bytes += block.len();
            let stored = Block {
                cid,
                data: block.clone(),
                is_spare: false,
            };
            push_missing_inlined(repo, &stored, &mut to_write)?;
            if needs_write {
                to_write.push(stored);
            }
            BlockLookup::decode(&cid, &block)?
        } else {
            BlockLookup::Missing
        };
        blocks.push((cid, found));
    }

    if !to_write.is_empty() {
        repo.put(&to_write)?;
    }
    Ok(Step {
        blocks,
        was_local: true,
    })
}

/// Appends the blocks that the long CIDs of `block` contain, unless they are stored. A DAG node
/// that was uploaded as a raw block came without them.
fn push_missing_inlined(repo: &Repo, block: &Block, out: &mut Vec<Block>) -> Result<(), Error> {
    for inner in ipld::stored_apart(block) {
        if !matches!(repo.lookup(&inner.cid)?, Lookup::Present(_)) {
            out.push(inner);
        }
    }
    Ok(())
}

/// Fetches the missing blocks of a pin and then stores the pin. Error messages match boxo's.
pub(crate) async fn pin(
    source: &Source,
    cid: Cid,
    pin: Pin,
    progress: Arc<Progress>,
) -> Result<(), Error> {
    fetch_and_pin(source, cid, pin, &progress)
        .await
        .map_err(|cause| Error::message(format!("pin: {cause}")))
}

/// Like [`pin`], but returns the cause of a failure as it is.
pub(crate) async fn fetch_and_pin(
    source: &Source,
    cid: Cid,
    pin: Pin,
    progress: &Progress,
) -> Result<(), Error> {
    let _lease = source.repo().leases().protect_dag(cid);
    match pin.kind {
        PinKind::Recursive => walk(source, cid, Leaves::Verify, FIRST_WANTS, progress).await?,
        PinKind::Direct => {
            let repo = source.repo().clone();
            blocking(move || Ok(gc::protect(&repo, cid)?)).await?;
            source.block(cid).await?;
        }
    }

    let repo = source.repo().clone();
    blocking(move || Ok(repo.pins().set(cid, pin)?)).await
}

/// Pins `to` recursively, using the same pin name as `from`. If `unpins` is set, also unpins
/// `from`.
pub(crate) async fn update(source: &Source, from: Cid, to: Cid, unpins: bool) -> Result<(), Error> {
    let _leases = source.repo().leases().protect_dags(vec![from, to]);
    let repo = source.repo().clone();
    let (from_pin, to_pin) =
        blocking(move || Ok((repo.pins().get(&from)?, repo.pins().get(&to)?))).await?;

    let is_recursive = |pin: Option<Pin>| pin.is_some_and(|pin| pin.kind == PinKind::Recursive);
    if !is_recursive(from_pin) {
        return Err(blockstore::Error::UpdateFrom.into());
    }
    if from == to {
        return Ok(());
    }
    if is_recursive(to_pin) {
        return Err(blockstore::Error::UpdateTo.into());
    }

    let seen = complete_parts(source, from, to).await?;
    let progress = Progress::default();
    walk_unseen(source, to, seen, Leaves::Trust, FIRST_WANTS, &progress).await?;

    let repo = source.repo().clone();
    blocking(move || Ok(repo.pins().update(from, to, unpins)?)).await
}

/// Returns parts of the leased pin `from` that a traversal of `to` can skip.
async fn complete_parts(source: &Source, from: Cid, to: Cid) -> Result<Visited, Error> {
    let mut parts = Visited::with_limit(MAX_VISITED);

    // A collection that began before the lease may miss both pins, and a loss may lie below `from`.
    let repo = source.repo();
    if repo.leases().is_collecting() || repo.blocks().health.needs_pin_check() {
        return Ok(parts);
    }

    source.set_root(to);
    for cid in reusable_blocks(&source.reader(), from, to).await? {
        parts.insert(Fingerprint::of(&cid), ())?;
        tokio::task::coop::consume_budget().await;
    }
    Ok(parts)
}

/// Streams all pins, reading one page at a time.
pub(crate) fn all(repo: Repo) -> BoxStream<'static, Result<(Cid, Pin), Error>> {
    let pages = stream::try_unfold(None, move |after: Option<Cid>| {
        let repo = repo.clone();
        blocking(move || {
            let page = repo.pins().after(after.as_ref())?;
            let last = page.last().map(|(cid, _)| *cid);
            Ok(last.map(|last| (stream::iter(page).map(Ok), Some(last))))
        })
    });
    pages.try_flatten().boxed()
}

/// Visits each block below the recursive pins once, using only local blocks. A missing DAG node is
/// an error.
pub(crate) struct IndirectPins {
    pins: BoxStream<'static, Result<(Cid, Pin), Error>>,
    walk: Distinct,
    root: Cid,
    /// The block whose links come next.
    unread: Option<Cid>,
}

impl IndirectPins {
    pub(crate) fn new(source: &Source) -> Self {
        let walk = Distinct::new(source.local().reader(), MAX_PIN_LINK_BYTES);
        Self {
            pins: all(source.repo().clone()),
            walk,
            root: Cid::default(),
            unread: None,
        }
    }

    /// Like [`Self::new`], but leaves out the blocks that have a pin of their own.
    pub(crate) async fn without_own_pins(source: &Source) -> Result<Self, Error> {
        let mut indirect = Self::new(source);
        let mut pins = all(source.repo().clone());
        while let Some((cid, _)) = pins.try_next().await? {
            indirect.walk.skip(&cid)?;
        }
        Ok(indirect)
    }

    /// Returns the link to the next block, and the root of a pin that reaches it.
    pub(crate) async fn next(&mut self) -> Result<Option<(PbLink, Cid)>, Error> {
        loop {
            if let Some(cid) = self.unread.take().filter(|cid| cid.codec() != ipld::RAW) {
                self.walk.descend(cid).await?;
            }

            if let Some(link) = self.walk.next().await? {
                self.unread = Some(link.cid);
                return Ok(Some((link, self.root)));
            }

            let Some((root, pin)) = self.pins.try_next().await? else {
                return Ok(None);
            };
            self.root = root;
            self.unread = (pin.kind == PinKind::Recursive).then_some(root);
        }
    }

    /// Maps each CID of `wanted` that a recursive pin reaches to the root of one such pin.
    pub(crate) async fn find(mut self, wanted: &HashSet<Cid>) -> Result<HashMap<Cid, Cid>, Error> {
        let mut found = HashMap::new();
        while found.len() < wanted.len()
            && let Some((link, root)) = self.next().await?
        {
            if wanted.contains(&link.cid) {
                found.insert(link.cid, root);
            }
        }

        Ok(found)
    }
}

/// Reads every block of a stored DAG. Fails at a block that is missing or corrupt.
pub(crate) async fn verify(source: &Source, root: Cid) -> Result<(), Error> {
    let mut walk = Distinct::new(source.local().reader(), MAX_PIN_LINK_BYTES);
    walk.descend(root).await?;
    while let Some(link) = walk.next().await? {
        walk.descend(link.cid).await?;
    }
    Ok(())
}
