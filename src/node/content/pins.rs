//! Pinning: traverses a DAG, fetches its missing blocks, and reports progress.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use blockstore::lease::stamp_before;
use blockstore::{Lookup, Pin, PinKind, gc};
use cluster_compat::types::Cid;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ipld::pb::PbLink;
use ipld::read::walk::{Fingerprint, LinkList, MAX_VISITED, Visited};

use super::source::{Source, compute};
use crate::{Error, blocking};

/// Maximum number of blocks looked up in the repository in one batch.
const CHUNK: usize = 64;
/// Maximum number of bytes read for one batch of local block lookups. The batch's remaining blocks are queued again.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// Memory limit for the links that a pin's DAG traversal has yet to visit. It is higher than for other traversals,
/// because pinning reads many DAG nodes at once.
const MAX_PENDING_BYTES: usize = 512 << 20;
/// Maximum number of concurrent fetches for one pin. The fetcher separately limits the bytes of all fetches.
const MAX_WANTS: usize = 512;
/// Time after a write during which a new pin does not read the block again, so that an upload is hashed only once.
const TRUST_LEAVES_FOR: Duration = Duration::from_secs(3600);

/// Whether a traversal reads the stored blocks that have no links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaves {
    /// They are read and verified, unless they have just been written.
    Verify,
    /// It suffices that the index has them.
    Trust,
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
        (self.n_nodes.load(Ordering::Relaxed), self.n_bytes.load(Ordering::Relaxed))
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
    /// The block must be looked up again later, because its batch of repository reads had reached the byte limit.
    Postponed,
}

impl BlockLookup {
    fn decode(cid: &Cid, block: &[u8]) -> Result<Self, Error> {
        Ok(Self::Block(block.len() as u64, LinkList::of_block(cid, block, ())?))
    }
}

/// Result of looking up a batch of blocks in the repository, or of fetching one block from the network.
struct Step {
    blocks: Vec<(Cid, BlockLookup)>,
    /// True for a repository lookup, and false for a network fetch.
    was_local: bool,
}

/// Fetches all missing blocks of the DAG at `root`. The traversal is depth first, which keeps the frontier small.
/// Fetches run concurrently with local lookups, so a slow block delays only its own descendants.
pub(crate) async fn walk(
    source: &Source,
    root: Cid,
    leaves: Leaves,
    progress: &Progress,
) -> Result<(), Error> {
    source.set_root(root);
    let mut seen = Visited::with_limit(MAX_VISITED);
    let mut todo = LinkList::with_limit(MAX_PENDING_BYTES);
    seen.insert(Fingerprint::of(&root), ())?;
    todo.push_cid(&root, ())?;
    let mut steps: FuturesUnordered<BoxFuture<'_, Result<Step, Error>>> = FuturesUnordered::new();
    let mut has_lookup = false;
    loop {
        // Only one batch of repository lookups runs at a time, so that unvisited links accumulate into larger batches.
        if !has_lookup && !todo.is_empty() && steps.len() + CHUNK <= MAX_WANTS {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK
                && let Some((link, ())) = todo.pop()?
            {
                chunk.push(link.cid);
            }
            steps.push(Box::pin(lookup_local(source, chunk, leaves)));
            has_lookup = true;
        }
        let Some(step) = steps.next().await.transpose()? else { return Ok(()) };
        has_lookup &= !step.was_local;
        let mut children = LinkList::with_limit(MAX_PENDING_BYTES);
        for (cid, found) in step.blocks {
            match found {
                BlockLookup::Missing => steps.push(Box::pin(fetch(source, cid))),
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
    let n_decoded = if cid.codec() == ipld::RAW { 0 } else { block.len() };
    let found = compute(n_decoded, move || BlockLookup::decode(&cid, &block)).await?;
    Ok(Step { blocks: vec![(cid, found)], was_local: false })
}

/// Looks up blocks in the repository, after marking them as live for any running garbage collection.
async fn lookup_local(source: &Source, cids: Vec<Cid>, leaves: Leaves) -> Result<Step, Error> {
    let repo = source.repo().clone();
    blocking(move || {
        repo.leases().mark(&cids);
        let trusted_from =
            if leaves == Leaves::Verify { stamp_before(TRUST_LEAVES_FOR).max(repo.opened_at()) } else { 0 };
        let (mut blocks, mut n_bytes) = (Vec::with_capacity(cids.len()), 0);
        for cid in cids {
            let leaf = match repo.lookup(&cid)? {
                Lookup::Present(entry) => Some(entry).filter(|entry| entry.is_leaf(cid.codec())),
                Lookup::Lost(_) | Lookup::Absent => None,
            };
            let found = if let Some(leaf) = leaf.filter(|leaf| leaf.touched >= trusted_from) {
                BlockLookup::Block(leaf.n_bytes(), LinkList::new())
            } else if n_bytes > MAX_CHUNK_BYTES {
                BlockLookup::Postponed
            } else if let Some(block) = repo.get(&cid)? {
                n_bytes += block.len();
                BlockLookup::decode(&cid, &block)?
            } else {
                BlockLookup::Missing
            };
            blocks.push((cid, found));
        }
        Ok(Step { blocks, was_local: true })
    })
    .await
}

/// Fetches the missing blocks of a pin and then stores the pin. Error messages match boxo's.
pub(crate) async fn pin(source: &Source, cid: Cid, pin: Pin, progress: Arc<Progress>) -> Result<(), Error> {
    let _lease = source.repo().leases().acquire(Some(cid));
    let result = async {
        match pin.kind {
            PinKind::Recursive => walk(source, cid, Leaves::Verify, &progress).await?,
            PinKind::Direct => {
                let repo = source.repo().clone();
                blocking(move || Ok(gc::protect(&repo, cid)?)).await?;
                source.block(cid).await?;
            }
        }
        let repo = source.repo().clone();
        blocking(move || Ok(repo.pins().set(cid, pin)?)).await
    };
    result.await.map_err(|cause| Error::message(format!("pin: {cause}")))
}

/// Pins `to` recursively, using the same pin name as `from`. If `unpins` is set, also unpins `from`.
pub(crate) async fn update(source: &Source, from: Cid, to: Cid, unpins: bool) -> Result<(), Error> {
    let repo = source.repo().clone();
    let (is_from, is_to) = blocking(move || Ok((repo.pins().get(&from)?, repo.pins().get(&to)?))).await?;
    let is_recursive = |pin: Option<Pin>| pin.is_some_and(|pin| pin.kind == PinKind::Recursive);
    if !is_recursive(is_from) {
        return Err(Error::UpdateFrom);
    }
    if from == to {
        return Ok(());
    }
    if is_recursive(is_to) {
        return Err(Error::UpdateTo);
    }
    let _lease = source.repo().leases().acquire(Some(to));
    walk(source, to, Leaves::Trust, &Progress::default()).await?;
    let repo = source.repo().clone();
    blocking(move || Ok(repo.pins().update(from, to, unpins)?)).await
}

/// Finds indirect pins. Returns each CID of `wanted` that a recursive pin reaches, paired with the root of one such
/// pin.
pub(crate) fn find_indirect(
    repo: &blockstore::Repo,
    wanted: &HashSet<Cid>,
) -> Result<Vec<(Cid, Cid)>, Error> {
    let mut found: Vec<(Cid, Cid)> = Vec::new();
    let mut remaining: HashSet<Cid> = wanted.clone();
    let mut seen = HashSet::new();
    for pin in repo.pins().all() {
        if remaining.is_empty() {
            break;
        }
        let (root, pin) = pin?;
        if pin.kind == PinKind::Recursive {
            visit_descendants(repo, root, &mut seen, &mut |link| {
                if remaining.remove(&link.cid) {
                    found.push((link.cid, root));
                }
            })?;
        }
    }
    Ok(found)
}

/// Visits the descendants of `root` that are not in `seen`, using only local blocks. A missing non-raw block is an
/// error.
pub(crate) fn visit_descendants(
    repo: &blockstore::Repo,
    root: Cid,
    seen: &mut HashSet<Fingerprint>,
    visit: &mut dyn FnMut(&PbLink),
) -> Result<(), Error> {
    let mut todo = vec![root];
    while !todo.is_empty() {
        let chunk = todo.split_off(todo.len().saturating_sub(CHUNK));
        for cid in chunk {
            if cid.codec() == ipld::RAW {
                continue;
            }
            let block = repo.get(&cid)?.ok_or(Error::NotFound(cid))?;
            let decoded = ipld::each_link(&cid, &block, &mut |link| {
                if seen.insert(Fingerprint::of(&link.cid)) {
                    visit(&link);
                    todo.push(link.cid);
                }
                Ok(())
            });
            decoded.map_err(Error::message)?;
        }
    }
    Ok(())
}

/// Reads every block of a stored DAG. Fails at a block that is missing or corrupt.
pub(crate) fn verify(repo: &blockstore::Repo, root: Cid) -> Result<(), Error> {
    let read_raw = |cid: Cid| match cid.codec() {
        ipld::RAW => repo.get(&cid)?.map(drop).ok_or(Error::NotFound(cid)),
        _ => Ok(()),
    };
    let mut leaves = read_raw(root);
    visit_descendants(repo, root, &mut HashSet::new(), &mut |link| {
        if leaves.is_ok() {
            leaves = read_raw(link.cid);
        }
    })?;
    leaves
}
