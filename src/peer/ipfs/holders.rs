//! Finds the blocks of one request on the daemons of the cluster.
//!
//! Each block is asked of the daemon that had the previous one, and then of the others. A download
//! therefore continues when a holder fails, and can span the shards of a sharded pin.
//!
//! - Daemons are asked offline. Only a block of a pin is fetched, by the local daemon, because Go
//!   peers and untrusted peers cannot be asked.
//! - Each read runs in its own task, so a client that stops reading holds no stream to another
//!   peer.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use bytes::Bytes;
use cluster_api as api;
use cluster_types::{Cid, PeerId};
use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use ipld::read::{self, BlockSource};
use macros::outline_futures;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{debug, warn};

/// How long a daemon may take before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// How long a daemon may take to send a block that it has.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the local daemon may take to fetch a block.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of recent reads that are kept. It exceeds the number of blocks that a reader prefetches.
const MAX_RECENT: usize = 10;

/// Where a block is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// The repository of a peer's daemon.
    Stored(PeerId),
    /// The network, through the local daemon.
    Network,
}

/// The daemons of the cluster.
#[async_trait]
pub trait BlockReader: Send + Sync {
    /// Returns a block without verifying it. There is no timeout.
    async fn read_block(&self, location: Location, cid: Cid) -> api::Result<Bytes>;

    /// Has a replica of a pin verified, which starts its repair if it is damaged. The network
    /// stands for the replicas on Go peers.
    async fn request_check(&self, location: Location, root: Cid);

    /// Returns the verified blocks of a location if they are in this process.
    fn in_process(&self, _location: Location) -> Option<&dyn BlockSource> {
        None
    }
}

/// The blocks of a request that are known to be pinned, and that the local daemon may therefore
/// fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetchable {
    Nothing,
    Block(Cid),
    /// The DAG below this root.
    Dag(Cid),
    /// Every block, because the peer itself reads pinned content.
    Any,
}

type Read = Shared<BoxFuture<'static, Result<Bytes, read::Error>>>;

/// The [`BlockSource`] of one request.
pub struct Holders {
    search: Arc<Search>,
    /// The latest reads, the newest last. Dropping one cancels it. The lock is never held across an
    /// await.
    recent: Mutex<VecDeque<(Cid, Read)>>,
    tasks: Tasks,
}

impl Holders {
    /// Creates a source that asks the daemons of `peers`, at first in that order.
    pub fn new(
        daemons: Arc<dyn BlockReader>,
        peers: Vec<PeerId>,
        fetchable: Fetchable,
        tasks: Tasks,
    ) -> Self {
        let order = Mutex::new(
            peers
                .into_iter()
                .map(Location::Stored)
                .chain([Location::Network])
                .collect(),
        );
        Self {
            search: Arc::new(Search {
                daemons,
                order,
                fetchable,
            }),
            recent: Mutex::default(),
            tasks,
        }
    }

    fn start(&self, cid: Cid) -> Read {
        let search = Arc::clone(&self.search);
        let (mut respond_to, response) = oneshot::channel();
        self.tasks.spawn_until_stopped("block read", async move {
            tokio::select! {
                biased;
                () = respond_to.closed() => {}
                block = search.find(cid) => drop(respond_to.send(block)),
            }
        });

        response
            .map(|block| {
                block.unwrap_or_else(|_| Err(read::Error::message("the peer is stopping")))
            })
            .boxed()
            .shared()
    }

    /// Starts to read a block, or joins a recent read of it.
    fn read(&self, cid: Cid) -> Read {
        let mut recent = self.recent.lock();
        let known = recent
            .iter()
            .position(|(other, _)| *other == cid)
            .and_then(|at| recent.remove(at));
        let read = match known {
            Some((_, read)) => read,
            None => self.start(cid),
        };

        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back((cid, read.clone()));
        read
    }
}

#[async_trait]
#[outline_futures]
impl BlockSource for Holders {
    async fn block(&self, cid: Cid) -> Result<Bytes, read::Error> {
        self.read(cid).await
    }

    fn prefetch(&self, cids: &mut dyn Iterator<Item = Cid>) {
        for cid in cids {
            drop(self.read(cid));
        }
    }

    async fn small_blocks(&self, cids: Vec<Cid>, max_bytes: u64) -> Vec<(Cid, Bytes)> {
        let order = self.search.order.lock().clone();
        let daemons = &self.search.daemons;
        match order.into_iter().find_map(|at| daemons.in_process(at)) {
            Some(blocks) => blocks.small_blocks(cids, max_bytes).await,
            None => Vec::new(),
        }
    }
}

struct Search {
    daemons: Arc<dyn BlockReader>,
    /// The locations, with the one that had the latest block first. The lock is never held across
    /// an await.
    order: Mutex<Vec<Location>>,
    fetchable: Fetchable,
}

impl Search {
    async fn find(&self, cid: Cid) -> Result<Bytes, read::Error> {
        let is_pinned = matches!(self.fetchable, Fetchable::Dag(_) | Fetchable::Any)
            || self.fetchable == Fetchable::Block(cid);
        let mut waiting: VecDeque<Location> = self.order.lock().iter().copied().collect();
        waiting.retain(|location| is_pinned || *location != Location::Network);

        let mut running = FuturesUnordered::new();
        loop {
            // A slow holder is no reason to store another copy in the local daemon.
            let next =
                waiting.pop_front_if(|next| *next != Location::Network || running.is_empty());
            if let Some(location) = next {
                running.push(self.ask(location, cid));
            }

            match timeout(HEDGE_AFTER, running.next()).await {
                Ok(Some(Some(block))) => return Ok(block),
                Ok(Some(None)) | Err(_) => {}
                Ok(None) if is_pinned => {
                    self.report_failure(Location::Network).await;
                    return Err(read::Error::Message(format!(
                        "no online peer has the block {cid} of this pin; \"why\" shows the peers \
                         that should have it"
                    )));
                }
                Ok(None) => return Err(read::Error::NotFound(cid)),
            }
        }
    }

    async fn ask(&self, location: Location, cid: Cid) -> Option<Bytes> {
        let limit = if location == Location::Network {
            FETCH_TIMEOUT
        } else {
            READ_TIMEOUT
        };

        let in_process = self.daemons.in_process(location);
        let read = async {
            match in_process {
                Some(blocks) => blocks.block(cid).await.map_err(|cause| cause.to_string()),
                None => self
                    .daemons
                    .read_block(location, cid)
                    .await
                    .map_err(|cause| cause.message),
            }
        };
        let block = match timeout(limit, read).await {
            Ok(Ok(block)) => block,
            Ok(Err(cause)) => {
                debug!(target: "cluster", "reading {cid} from {location:?}: {cause}");
                return None;
            }
            Err(_elapsed) => return None,
        };

        // Kubo does not verify what it reads from its disk. A hash function that only Kubo has
        // cannot be checked.
        if in_process.is_none()
            && let Err(Some(_)) = ipld::hash::verify(&cid, &block)
        {
            warn!(target: "cluster", "the block {cid} from {location:?} does not match its hash");
            self.report_failure(location).await;
            return None;
        }

        self.order
            .lock()
            .sort_by_key(|other| (*other != location, *other == Location::Network));
        Some(block)
    }

    async fn report_failure(&self, location: Location) {
        if let Fetchable::Dag(root) | Fetchable::Block(root) = self.fetchable {
            // The check continues in the background.
            let _ = timeout(HEDGE_AFTER, self.daemons.request_check(location, root)).await;
        }
    }
}
