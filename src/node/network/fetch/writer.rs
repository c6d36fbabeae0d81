//! Writes fetched blocks to the repository in batches, so that many blocks share one sync.

use base::task::Tasks;
use blockstore::Repo;
use cluster_types::{Block, Cid};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::super::swarm::Swarm;
use crate::blocking;
use crate::error::Error;

/// Capacity of the queue of fetched blocks that wait to be written.
const MAX_UNWRITTEN: usize = 1024;

/// Maximum number of fetched blocks in one write batch.
const MAX_BATCH: usize = 512;
const MAX_BATCH_BYTES: usize = 8 << 20;

/// Maximum number of concurrent write batches. With two, one batch is submitted while the other is
/// synced.
const MAX_WRITES: usize = 2;

/// The method that stores blocks. It runs on a blocking thread.
pub(super) type Put = fn(&Repo, &[Block]) -> Result<(), blockstore::Error>;

/// The queue of the writer task.
pub(super) struct WriteQueue(mpsc::Sender<Write>);

struct Write {
    block: Block,
    respond_to: oneshot::Sender<Result<(), Error>>,
}

impl WriteQueue {
    pub(super) fn start(swarm: Swarm, repo: Repo, put: Put, tasks: &Tasks) -> Self {
        let (writes, inbox) = mpsc::channel(MAX_UNWRITTEN);
        let writer = Writer {
            swarm,
            repo,
            put,
            inbox,
        };
        tasks.spawn("fetched blocks", writer.run(tasks.token()));
        Self(writes)
    }

    /// Returns once the block is on disk.
    pub(super) async fn store(&self, block: Block) -> Result<(), Error> {
        let (respond_to, written) = oneshot::channel();
        self.0
            .send(Write { block, respond_to })
            .await
            .map_err(|_| Error::Stopped)?;
        written.await.map_err(|_| Error::Stopped)?
    }
}

/// Task that writes fetched blocks to the repository in batches.
struct Writer {
    swarm: Swarm,
    repo: Repo,
    put: Put,
    inbox: mpsc::Receiver<Write>,
}

impl Writer {
    async fn run(mut self, stop: CancellationToken) {
        let mut writing = FuturesUnordered::new();
        loop {
            let batch = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = writing.next() => continue,
                first = self.inbox.recv(), if writing.len() < MAX_WRITES => match first {
                    Some(first) => self.batch(first),
                    None => return,
                },
            };

            writing.push(write(
                self.swarm.clone(),
                self.repo.clone(),
                self.put,
                batch,
            ));
        }
    }

    /// Builds a batch from `first` and the writes that are already queued.
    fn batch(&mut self, first: Write) -> Vec<Write> {
        let mut n_bytes = first.block.data.len();
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH
            && n_bytes < MAX_BATCH_BYTES
            && let Ok(write) = self.inbox.try_recv()
        {
            n_bytes += write.block.data.len();
            batch.push(write);
        }
        batch
    }
}

async fn write(swarm: Swarm, repo: Repo, put: Put, batch: Vec<Write>) {
    let (blocks, responders): (Vec<Block>, Vec<_>) = batch
        .into_iter()
        .map(|write| (write.block, write.respond_to))
        .unzip();
    let cids: Vec<Cid> = blocks.iter().map(|block| block.cid).collect();

    let result = blocking(move || Ok(put(&repo, &blocks)?)).await;
    if result.is_ok() {
        swarm.stored(&cids);
    }

    for respond_to in responders {
        // The send fails if the caller has cancelled the fetch, which is not an error.
        let _ = respond_to.send(result.clone());
    }
}
