//! Reads the blocks of a DAG to learn its size, because the sizes that it states may be false.
//!
//! Nothing checks its result afterwards, so it may count too much but never too little, and fails
//! on any block that it cannot read. The walk that fetches ahead for `kubo::Client::measure` must
//! err in the other direction, which is why the two are separate.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use ipld::read::walk::{Fingerprint, LinkList, MAX_VISITED, Visited};
use tokio::time::timeout;

use crate::ipfs::daemons::Daemons;

/// Maximum number of blocks that are read at a time.
const MAX_IN_FLIGHT: usize = 16;

/// A walk fails if no block arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Where the blocks come from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reading {
    /// The daemon of this peer fetches what it lacks.
    Fetched(PeerId),
    /// The daemon of this peer must have them.
    Stored(PeerId),
}

/// A block's size and links.
type Visit = Result<(u64, LinkList<()>)>;

/// A traversal that counts each block of a DAG once.
pub(crate) struct DagWalk {
    daemons: Arc<Daemons>,
    reading: Reading,
    seen: Visited<()>,
    todo: LinkList<()>,
    running: FuturesUnordered<BoxFuture<'static, Visit>>,
}

impl DagWalk {
    pub(crate) fn new(daemons: &Arc<Daemons>, reading: Reading, root: Cid) -> Self {
        let walk = Self {
            daemons: Arc::clone(daemons),
            reading,
            seen: Visited::with_limit(MAX_VISITED),
            todo: LinkList::new(),
            running: FuturesUnordered::new(),
        };
        walk.start(root);
        walk
    }

    /// Returns the size of the DAG, or of as much as exceeds `max_bytes`.
    pub(crate) async fn total(mut self, max_bytes: u64) -> Result<u64> {
        let mut n_bytes: u64 = 0;
        while n_bytes <= max_bytes
            && let Some(n_block_bytes) = self.next_size(MAX_IN_FLIGHT).await?
        {
            n_bytes = n_bytes.saturating_add(n_block_bytes);
        }
        Ok(n_bytes)
    }

    /// Returns the size of the next block, of which the root is the first. At most `n_in_flight`
    /// blocks are asked for ahead.
    pub(super) async fn next_size(&mut self, n_in_flight: usize) -> Result<Option<u64>> {
        // One block is always asked for. With none running, the walk would seem to be complete.
        while self.running.len() < n_in_flight.clamp(1, MAX_IN_FLIGHT)
            && let Some((link, ())) = self.todo.pop().map_err(Error::internal)?
        {
            // Beyond the limit of the table, a block that is shared counts again.
            let is_new = self.seen.insert(Fingerprint::of(&link.cid), ());
            if is_new.unwrap_or(true) {
                self.start(link.cid);
            }
        }

        let next = timeout(STALL_TIMEOUT, self.running.next()).await;
        let stalled = |_| Error::internal(format!("no block has arrived for {STALL_TIMEOUT:?}"));
        let Some(visit) = next.map_err(stalled)? else {
            return Ok(None);
        };

        let (n_bytes, links) = visit?;
        self.todo.push_reversed(links).map_err(Error::internal)?;
        Ok(Some(n_bytes))
    }

    fn start(&self, cid: Cid) {
        let daemons = Arc::clone(&self.daemons);
        self.running.push(visit(daemons, self.reading, cid).boxed());
    }
}

async fn visit(daemons: Arc<Daemons>, reading: Reading, cid: Cid) -> Visit {
    let (peer, is_offline) = match reading {
        Reading::Fetched(peer) => (peer, false),
        Reading::Stored(peer) => (peer, true),
    };

    // No daemon sends the empty block to another.
    let block = match ipld::inline_block(&cid) {
        Some(block) => block,
        None if ipld::hash::verify(&cid, &[]).is_ok() => bytes::Bytes::new(),
        None => {
            let command = format!("block/get?arg={cid}&offline={is_offline}");
            let output = daemons.short_output(peer, &command).await?;
            output.map_err(Error::internal)?
        }
    };

    let mut links = LinkList::new();
    let decoded = ipld::each_nested_link(&cid, &block, &mut |link| match link.long_cid {
        // The block is a part of its link, and its own links are visited too.
        Some(_) => Ok(()),
        None => links.push(&link, ()),
    });
    decoded.map_err(|cause| Error::internal(format!("cannot read the links of {cid}: {cause}")))?;
    Ok((block.len() as u64, links))
}
