//! Measures a DAG by reading it, because the sizes that its blocks state may be false.

use cluster_types::Cid;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ipld::read::walk::{Fingerprint, LinkList, MAX_VISITED, Visited};

use super::json::{self, Documents};
use super::request::Limit;
use super::{Client, Error};

/// Maximum number of blocks that Kubo is asked for at a time. Each takes two round trips, and a pin
/// has 32 in flight that take one.
const MAX_IN_FLIGHT: usize = 64;

json::object! {
    /// A line of `dag/stat`. Only the last one has the number of blocks.
    StatLine {
        n_bytes: u64 = "TotalSize",
        n_blocks: u64 = "UniqueBlocks",
    }
}

/// The size of the distinct blocks of a DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DagSize {
    pub n_bytes: u64,
    pub n_blocks: u64,
}

impl Client {
    /// Makes the daemon read a DAG, and fetch what it lacks. Stops and returns `None` once the DAG
    /// exceeds `max_bytes`. There is no deadline as long as blocks arrive.
    pub async fn measure(&self, root: &Cid, max_bytes: u64) -> Result<Option<DagSize>, Error> {
        // The embedded node fetches ahead by itself.
        if !self.is_embedded() && self.fetch_ahead(*root, max_bytes).await? > max_bytes {
            return Ok(None);
        }

        let command = format!("dag/stat?arg={root}&progress=true");
        let stall_limit = || Limit::after(self.pin_timeout());
        let mut reply = self.open_reply(&command, stall_limit()).await?;

        let mut documents = Documents::default();
        let mut size = DagSize {
            n_bytes: 0,
            n_blocks: 0,
        };
        while let Some(chunk) = reply.chunk().await? {
            documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<StatLine<'_>>()? {
                    size.n_bytes = line.n_bytes;
                    size.n_blocks = line.n_blocks;
                }
                Ok(())
            })?;

            if size.n_bytes > max_bytes {
                return Ok(None);
            }
            // Each line stands for a block that has arrived, so the deadline starts again.
            reply.limit = stall_limit();
        }

        if size.n_blocks == 0 {
            return Err(Error::Reply("dag/stat ended without a total".to_owned()));
        }
        Ok(Some(size))
    }

    /// Makes Kubo fetch a DAG with many blocks in flight, because its `dag/stat` takes one at a time.
    /// Returns the bytes so far once they exceed `max_bytes`. What cannot be decoded or read here
    /// is left to `dag/stat`, which knows more codecs and gives the error.
    async fn fetch_ahead(&self, root: Cid, max_bytes: u64) -> Result<u64, Error> {
        let mut seen = Visited::with_limit(MAX_VISITED);
        let mut todo = LinkList::new();
        let mut running = FuturesUnordered::new();
        let mut n_bytes = 0;

        let fetch = |cid| async move { (cid, self.block_get(&cid).await) };
        running.push(fetch(root));
        while n_bytes <= max_bytes
            && let Some((cid, fetched)) = running.next().await
        {
            let block = match fetched {
                Ok(block) => block,
                // `dag/stat` would only wait for the same block a second time.
                Err(cause) if cause.is_late() => return Err(cause),
                Err(_) => break,
            };
            n_bytes += block.len() as u64;

            let links = LinkList::of_block(&cid, &block, ());
            if links.and_then(|links| todo.push_reversed(links)).is_err() {
                break;
            }
            while running.len() < MAX_IN_FLIGHT
                && let Ok(Some((link, ()))) = todo.pop()
            {
                // Once the table is full, further blocks are skipped. The sum may be too low,
                // because `dag/stat` follows, but never too high, because it refuses the DAG.
                if matches!(seen.insert(Fingerprint::of(&link.cid), ()), Ok(true)) {
                    running.push(fetch(link.cid));
                }
            }
        }
        Ok(n_bytes)
    }
}
