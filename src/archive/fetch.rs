//! Reads the blocks that the archive lacks from the cluster.

use std::ops::Range;
use std::time::Duration;

use cluster_client as client;
use cluster_types::{Cid, ContentFormat, Pin};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::block::{self, Block};
use crate::catalog::{COMPLETE, Catalog};
use crate::source::{Source, no_pin};
use crate::table::Table;
use crate::walk::{MAX_SEEN_BYTES, is_recursive};
use crate::writer::Writer;
use crate::{Progress, Result};

/// Number of blocks in one request. Even with the longest CIDs, its URL fits into the 8 KiB that
/// nginx allows.
pub(crate) const BATCH_BLOCKS: usize = 64;

/// Number of concurrent requests for one pin.
const MAX_BATCHES: usize = 4;

/// How long the peer may take to send one block.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// The pauses before a block that has failed is requested again.
const BLOCK_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// Time after which an error response is taken as the result of a search, and not as a passing
/// fault.
const SEARCH_DURATION: Duration = Duration::from_secs(10);

/// The pauses while the peer does not respond, for example because it restarts. Afterwards the
/// command fails.
const PEER_PAUSES: [u64; 6] = [1, 2, 4, 8, 15, 30];

/// The outcome for one pin. The inner error is the reason why it cannot be read.
type Fetched<T = ()> = Result<Result<T, Unreadable>>;

/// Why a pin cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error(transparent)]
    InlinedRoot(block::Error),
    #[error("block {0} cannot be read: {message}", message = .1.message)]
    Block(Cid, client::Error),
}

/// Copies content from the cluster into the archive.
pub(crate) struct Fetcher<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) catalog: &'a Catalog,
    pub(crate) writer: &'a Writer<'a>,
    pub(crate) progress: &'a dyn Progress,
    /// Limits the concurrent requests of all pins.
    pub(crate) requests: Semaphore,
}

/// Waits until the peer responds, and returns whether it did not at first.
pub(crate) async fn wait_for_peer(source: &impl Source) -> Result<bool> {
    for (n, seconds) in PEER_PAUSES.into_iter().enumerate() {
        if source.probe().await.is_ok() {
            return Ok(n > 0);
        }
        sleep(Duration::from_secs(seconds)).await;
    }
    source.probe().await.map(|()| true)
}

impl<S: Source> Fetcher<'_, S> {
    /// Fetches what the archive lacks of a pin. If no peer has confirmed it yet, it takes only what
    /// the daemons have.
    pub(crate) async fn fetch(&self, pin: &Pin, has_arrived: bool) -> Fetched {
        if !has_arrived {
            return self.fetch_blocks(pin, no_pin()).await;
        }

        let Err(cause) = self.fetch_blocks(pin, pin.cid).await? else {
            return Ok(Ok(()));
        };

        // If only Go peers hold the pin, the peer's daemon must fetch it. It does so for the root
        // and for a whole DAG.
        if self.catalog.readable(&pin.cid)?.is_some() && self.request(pin.cid, &[]).await?.is_ok() {
            return Ok(Ok(()));
        }
        Ok(Err(cause))
    }

    /// Asks for the blocks that the archive lacks, and stops at the first that cannot be read.
    /// `via` is the root that the requests name.
    async fn fetch_blocks(&self, pin: &Pin, via: Cid) -> Fetched {
        let root = pin.cid;
        if self.catalog.readable(&root)?.is_none() {
            let fetched = match ipld::inline_block(&root).map(|data| Block::new(&root, &data)) {
                Some(Ok(block)) => Ok(self.writer.add(block).await?),
                Some(Err(cause)) => Err(Unreadable::InlinedRoot(cause)),
                None => self.fetch_batch(via, vec![root]).await?.map(drop),
            };
            if fetched.is_err() {
                return Ok(fetched);
            }
        }

        // The links that are still to be followed. Taking the newest first keeps this list short.
        let mut links: Vec<Range<u64>> = Vec::new();
        if is_recursive(pin) {
            self.push_links(&root, &mut links)?;
        }

        let mut seen = Table::<0>::new(MAX_SEEN_BYTES);
        let mut batches = FuturesUnordered::new();
        loop {
            let mut batch = Vec::new();
            while batches.len() < MAX_BATCHES
                && batch.len() < BATCH_BLOCKS
                && let Some(last) = links.last_mut()
            {
                match self.catalog.next_link(last)? {
                    None => drop(links.pop()),
                    Some(cid) if !seen.insert(&cid, [])? => {}
                    Some(cid) if !self.push_links(&cid, &mut links)? => batch.push(cid),
                    Some(_) => tokio::task::coop::consume_budget().await,
                }
            }

            if !batch.is_empty() {
                batches.push(self.fetch_batch(via, batch));
                continue;
            }

            match batches.next().await.transpose()? {
                None => return Ok(Ok(())),
                Some(Err(cause)) => return Ok(Err(cause)),
                Some(Ok(cids)) => {
                    for cid in cids.iter().rev() {
                        self.push_links(cid, &mut links)?;
                    }
                }
            }
        }
    }

    /// Notes the links of a block, unless all of its DAG is archived. Returns whether the archive
    /// has the block.
    fn push_links(&self, cid: &Cid, links: &mut Vec<Range<u64>>) -> Result<bool> {
        let Some(entry) = self.catalog.readable(cid)? else {
            return Ok(false);
        };
        if !entry.has(COMPLETE) && !entry.links.is_empty() {
            links.push(entry.links);
        }
        Ok(true)
    }

    /// Archives some blocks and returns their CIDs. After a failure it asks for one block at a
    /// time, because a response that breaks off does not say which block was at fault.
    async fn fetch_batch(&self, root: Cid, cids: Vec<Cid>) -> Fetched<Vec<Cid>> {
        if cids.len() > 1 && self.request(root, &cids).await?.is_ok() {
            return Ok(Ok(cids));
        }

        for cid in &cids {
            let mut pauses = BLOCK_PAUSES.into_iter();
            let began = Instant::now();
            while self.catalog.readable(cid)?.is_none()
                && let Err(cause) = self.request(root, &[*cid]).await?
            {
                // The peer has searched for the block, so asking again would only take as long
                // again.
                let has_searched = cause.code == 500 && began.elapsed() > SEARCH_DURATION;
                let is_final = cause.code == 404 || has_searched;
                match pauses.next() {
                    Some(pause) if !is_final => sleep(pause).await,
                    None if wait_for_peer(self.source).await? => {}
                    _ => return Ok(Err(Unreadable::Block(*cid, cause))),
                }
            }
        }
        Ok(Ok(cids))
    }

    /// Archives the given blocks with one request. If none are given, it asks for the whole DAG.
    /// A failure of the peer is the inner error, because it may concern only this pin.
    async fn request(&self, root: Cid, cids: &[Cid]) -> Result<client::Result<()>> {
        let _permit = self.requests.acquire().await;
        let format = if cids.is_empty() {
            ContentFormat::Car
        } else {
            ContentFormat::Blocks(cids.to_vec())
        };

        let opened = async {
            block::open_car(self.source.read(root, format).await?)
                .await
                .map_err(client::Error::unanswered)
        };
        let mut sections = match in_time(opened).await {
            Ok(sections) => sections,
            Err(cause) => return Ok(Err(cause)),
        };

        let mut wanted = cids.iter();
        loop {
            let next = async {
                let wanted = wanted.next();
                let Some(section) = block::next_section(&mut sections)
                    .await
                    .map_err(client::Error::unanswered)?
                else {
                    return match wanted {
                        Some(_) => Err(client::Error::unanswered("the response has ended early")),
                        None => Ok(None),
                    };
                };

                let block = Block::verify_in_background(section)
                    .await
                    .map_err(client::Error::unanswered)?;
                if wanted.is_none_or(|cid| block.is(cid)) {
                    Ok(Some(block))
                } else {
                    Err(client::Error::unanswered(format!(
                        "the peer sent block {} instead",
                        block.cid
                    )))
                }
            };

            match in_time(next).await {
                Ok(Some(block)) => {
                    self.progress.advance(0, block.section.len() as u64);
                    self.writer.add(block).await?;
                }
                end => return Ok(end.map(drop)),
            }
        }
    }
}

pub(crate) async fn in_time<T>(work: impl Future<Output = client::Result<T>>) -> client::Result<T> {
    timeout(BLOCK_TIMEOUT, work).await.unwrap_or_else(|_| {
        let seconds = BLOCK_TIMEOUT.as_secs();
        Err(client::Error::unanswered(format!(
            "the peer sent nothing for {seconds} seconds"
        )))
    })
}
