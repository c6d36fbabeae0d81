//! Walks: everything beneath a root, got where it is missing, with progress.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_compat::types::Cid;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ipld::pb::PbLink;

use super::repo::{Pin, PinKind};
use super::source::{Source, compute};
use super::walk::{Fingerprint, LinkList, MAX_VISITED, Visited};
use super::{Error, blocking};

/// Blocks looked at together.
const CHUNK: usize = 64;
/// Bytes of blocks after which the rest of a chunk is left for later.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// Most memory for the pending links of a pin. Its walk follows many nodes at once, so it needs more than others.
const MAX_PENDING_BYTES: usize = 512 << 20;
/// Blocks of one walk requested at a time; the fetcher bounds the bytes of all walks together.
const MAX_WANTS: usize = 512;

/// How far a walk is.
#[derive(Default)]
pub(super) struct Progress {
    n_nodes: AtomicU64,
    n_bytes: AtomicU64,
}

impl Progress {
    /// Nodes and bytes so far.
    pub(super) fn get(&self) -> (u64, u64) {
        (self.n_nodes.load(Ordering::Relaxed), self.n_bytes.load(Ordering::Relaxed))
    }

    fn add(&self, n_bytes: u64) {
        self.n_nodes.fetch_add(1, Ordering::Relaxed);
        self.n_bytes.fetch_add(n_bytes, Ordering::Relaxed);
    }
}

/// What a step of a walk has found out about a block.
enum Found {
    /// Its size and its links.
    Block(u64, LinkList<()>),
    Missing,
    /// It was not looked at.
    Postponed,
}

impl Found {
    fn decode(cid: &Cid, block: &[u8]) -> Result<Self, Error> {
        Ok(Self::Block(block.len() as u64, LinkList::of_block(cid, block, ())?))
    }
}

/// A step of a walk that is over.
struct Step {
    blocks: Vec<(Cid, Found)>,
    /// Whether it looked in the repository, and did not fetch.
    was_local: bool,
}

/// Gets everything beneath `root`. Depth first, so that what waits stays small; what is missing is requested while the
/// rest is looked for, so that one slow block holds up none but those beneath it.
pub(super) async fn walk(source: &Source, root: Cid, progress: &Progress) -> Result<(), Error> {
    let mut seen = Visited::with_limit(MAX_VISITED);
    let mut todo = LinkList::with_limit(MAX_PENDING_BYTES);
    seen.insert(Fingerprint::of(&root), ())?;
    todo.push_cid(&root, ())?;
    let mut steps: FuturesUnordered<BoxFuture<'_, Result<Step, Error>>> = FuturesUnordered::new();
    let mut is_looking = false;
    loop {
        // one look at a time: a later one finds more to do together
        if !is_looking && todo.len() > 0 && steps.len() + CHUNK <= MAX_WANTS {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK
                && let Some((link, ())) = todo.pop()?
            {
                chunk.push(link.cid);
            }
            steps.push(Box::pin(look(source, chunk)));
            is_looking = true;
        }
        let Some(step) = steps.next().await.transpose()? else { return Ok(()) };
        is_looking &= !step.was_local;
        let mut below = LinkList::with_limit(MAX_PENDING_BYTES);
        for (cid, found) in step.blocks {
            match found {
                Found::Missing => steps.push(Box::pin(fetch(source, cid))),
                Found::Postponed => below.push_cid(&cid, ())?,
                Found::Block(size, links) => {
                    progress.add(size);
                    for link in links.into_links() {
                        let cid = link?.0.cid;
                        if seen.insert(Fingerprint::of(&cid), ())? {
                            below.push_cid(&cid, ())?;
                        }
                        tokio::task::coop::consume_budget().await;
                    }
                }
            }
        }
        todo.push_reversed(below)?;
    }
}

async fn fetch(source: &Source, cid: Cid) -> Result<Step, Error> {
    let block = source.fetch(cid).await?;
    let n_decoded = if cid.codec() == ipld::RAW { 0 } else { block.len() };
    let found = compute(n_decoded, move || Found::decode(&cid, &block)).await?;
    Ok(Step { blocks: vec![(cid, found)], was_local: false })
}

/// Looks for blocks in the repository. Leaves need not be read.
async fn look(source: &Source, cids: Vec<Cid>) -> Result<Step, Error> {
    let repo = source.repo().clone();
    blocking(move || {
        repo.leases().mark(&cids);
        let (mut blocks, mut n_bytes) = (Vec::with_capacity(cids.len()), 0);
        for cid in cids {
            let found = if cid.codec() == ipld::RAW {
                repo.size(&cid)?.map_or(Found::Missing, |size| Found::Block(size, LinkList::new()))
            } else if n_bytes > MAX_CHUNK_BYTES {
                Found::Postponed
            } else if let Some(block) = repo.get(&cid)? {
                n_bytes += block.len();
                Found::decode(&cid, &block)?
            } else {
                Found::Missing
            };
            blocks.push((cid, found));
        }
        Ok(Step { blocks, was_local: true })
    })
    .await
}

/// Pins a CID: gets what is missing, then writes the pin. Texts are boxo's.
pub(super) async fn pin(source: &Source, cid: Cid, pin: Pin, progress: Arc<Progress>) -> Result<(), Error> {
    let _lease = source.repo().leases().hold(Some(cid));
    let result = async {
        match pin.kind {
            PinKind::Recursive => walk(source, cid, &progress).await?,
            PinKind::Direct => drop(source.block(cid).await?),
        }
        let repo = source.repo().clone();
        blocking(move || repo.set_pin(cid, pin)).await
    };
    result.await.map_err(|cause| Error::message(format!("pin: {cause}")))
}

/// Pins `to` like `from`, which may go.
pub(super) async fn update(source: &Source, from: Cid, to: Cid, unpins: bool) -> Result<(), Error> {
    let repo = source.repo().clone();
    let (is_from, is_to) = blocking(move || Ok((repo.pin_of(&from)?, repo.pin_of(&to)?))).await?;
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
    let _lease = source.repo().leases().hold(Some(to));
    walk(source, to, &Progress::default()).await?;
    let repo = source.repo().clone();
    blocking(move || repo.update_pin(from, to, unpins)).await
}

/// Every recursive pin above one of `wanted`: pairs of the wanted CID and the root of a pin.
pub(super) fn above(repo: &super::repo::Repo, wanted: &HashSet<Cid>) -> Result<Vec<(Cid, Cid)>, Error> {
    let mut found: Vec<(Cid, Cid)> = Vec::new();
    let mut left: HashSet<Cid> = wanted.clone();
    let mut seen = HashSet::new();
    for pin in repo.pins() {
        if left.is_empty() {
            break;
        }
        let (root, pin) = pin?;
        if pin.kind == PinKind::Recursive {
            below(repo, root, &mut seen, &mut |link| {
                if left.remove(&link.cid) {
                    found.push((link.cid, root));
                }
            })?;
        }
    }
    Ok(found)
}

/// Visits everything beneath `root` that is here and not in `seen`; `root` itself is not visited.
pub(super) fn below(
    repo: &super::repo::Repo,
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
