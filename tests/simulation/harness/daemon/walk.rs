//! The commands that visit every block of a DAG, and so take time: `pin/add`, `refs`, `dag/stat`
//! and `dag/export`. Only the last shows corrupt blocks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use kubo::InProcessBody;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::api::{Api, BLOCK_BYTES, NOT_FOUND, Response, body, error};
use super::{Blocks, Ipfs, Shape, Usage, World};

/// Interval at which a download looks for a daemon that has a missing block.
const SEARCH_EVERY: Duration = Duration::from_secs(3);

/// How much faster `dag/stat` is than a read that also hashes.
const STAT_SPEEDUP: u32 = 10;

/// One daemon's traversal of one DAG.
pub(super) struct Walk {
    ipfs: Ipfs,
    at: usize,
    dag: Arc<str>,
    shape: Shape,
    /// Cancelled when the daemon stops.
    run: CancellationToken,
    began: Instant,
    visited: Blocks,
    has_fetched: bool,
    /// Whether the daemon lists this walk among its downloads.
    is_download: bool,
    /// Whether the daemon lists this walk among its online reads.
    is_online_read: bool,
}

impl Walk {
    pub(super) fn new(api: &Api, world: &World, dag: &str) -> Self {
        Self {
            ipfs: api.ipfs.clone(),
            at: api.at,
            dag: dag.into(),
            shape: world.shape(dag),
            run: world.daemons[api.at].run.clone(),
            began: Instant::now(),
            visited: Blocks::NONE,
            has_fetched: false,
            is_download: false,
            is_online_read: false,
        }
    }

    /// Runs `dag/stat`, which fetches nothing and fails at the first missing block.
    pub(super) async fn stat(mut self) -> Response {
        self.record(|usage| usage.n_reads += 1);
        self.shape.read_time /= STAT_SPEEDUP;
        if !self.read_all().await? {
            return error(NOT_FOUND);
        }

        let n_blocks = self.shape.n_blocks;
        let size = u64::from(n_blocks) * BLOCK_BYTES;
        let stat = json!({ "UniqueBlocks": n_blocks, "TotalSize": size });
        body(200, stat.to_string())
    }

    /// Runs `dag/stat` with progress, which fetches missing blocks and streams one line for each.
    pub(super) fn measure(self) -> InProcessBody {
        let lines = stream::unfold(Some(self), |walk| async move {
            let mut walk = walk?;
            if let Err(cause) = walk.obtain_next().await {
                return Some((Err(cause), None));
            }

            let n_blocks = u64::from(walk.visited.len());
            let is_last = walk.unvisited().is_empty();
            let total = is_last.then_some(n_blocks);
            let stat = json!({ "TotalSize": n_blocks * BLOCK_BYTES, "UniqueBlocks": total });
            Some((Ok(line(&stat)), (!is_last).then_some(walk)))
        });
        lines.boxed()
    }

    /// Runs `dag/export`. Together with `dag/stat`, it takes the DAG's time for a read.
    pub(super) async fn export(mut self) -> Response {
        self.shape.read_time -= self.shape.read_time / STAT_SPEEDUP;
        if !self.read_all().await? {
            return error(NOT_FOUND);
        }

        let corrupt = self.corrupt();
        if corrupt.is_empty() {
            self.record(|usage| usage.found_whole_at = Some(Instant::now()));
        } else {
            self.record(|usage| usage.failed_read_at = Some(Instant::now()));
        }
        car_of(&self.dag, self.shape.blocks(), corrupt)
    }

    /// Reads the blocks in order, and returns whether all were present.
    async fn read_all(&mut self) -> io::Result<bool> {
        while let Some(block) = self.unvisited().first() {
            if !self.stored().contains(block) {
                // Blocks are expected to be missing while a pin is being fetched.
                if self
                    .ipfs
                    .with(self.at, |daemon| daemon.repo.pins.contains_key(&self.dag))
                {
                    self.record(|usage| usage.failed_read_at = Some(Instant::now()));
                }
                return Ok(false);
            }
            self.read(block).await?;
        }
        Ok(true)
    }

    /// Runs `refs`, which streams one line for each block. It ends with an error if a block cannot
    /// be found. Unless it is offline, the caller has added it to the daemon's online reads.
    pub(super) fn refs(mut self, is_offline: bool) -> InProcessBody {
        self.is_online_read = !is_offline;

        let lines = stream::unfold(Some(self), move |walk| async move {
            let mut walk = walk?;
            if walk.visited.is_empty() {
                walk.record(|usage| usage.n_reads += 1);
            }

            while !is_offline && walk.awaits_withheld_block() {
                if let Err(cause) = walk.wait(SEARCH_EVERY).await {
                    return Some((Err(cause), None));
                }
            }

            let Some(block) = walk.next_block(is_offline) else {
                return Some((Ok(line(&json!({ "Err": NOT_FOUND }))), None));
            };
            let visit = if walk.stored().contains(block) {
                walk.read(block).await
            } else {
                walk.fetch(block).await
            };
            if let Err(cause) = visit {
                return Some((Err(cause), None));
            }

            let is_last = walk.unvisited().is_empty();
            if is_last && walk.corrupt().is_empty() {
                walk.record(|usage| usage.found_whole_at = Some(Instant::now()));
            }
            Some((Ok(line(&json!({ "Err": "" }))), (!is_last).then_some(walk)))
        });
        lines.boxed()
    }

    /// Runs `pin/add`, which streams one line for each block and pins the DAG after the last. The
    /// caller has added it to the daemon's downloads.
    pub(super) fn pin(mut self, is_recursive: bool) -> InProcessBody {
        self.is_download = true;

        let lines = stream::unfold(Some(self), move |walk| async move {
            let mut walk = walk?;
            while walk.ipfs.0.lock().is_stalled(walk.began) {
                sleep(Duration::from_secs(1)).await;
            }
            if let Err(cause) = walk.obtain_next().await {
                return Some((Err(cause), None));
            }

            let is_last = walk.unvisited().is_empty() || !is_recursive;
            if is_last {
                walk.store_pin(is_recursive);
            }
            let pins = is_last.then(|| [walk.dag.to_string()]);
            let progress = json!({ "Progress": walk.visited.len(), "Pins": pins });
            Some((Ok(line(&progress)), (!is_last).then_some(walk)))
        });
        lines.boxed()
    }

    fn store_pin(&self, is_recursive: bool) {
        self.ipfs.with(self.at, |daemon| {
            daemon.repo.pins.insert(Arc::clone(&self.dag), is_recursive);
        });
        if is_recursive {
            self.record(|usage| usage.pinned_at = Some(Instant::now()));
        }
        if is_recursive && self.has_fetched && self.corrupt().is_empty() {
            self.record(|usage| usage.found_whole_at = Some(Instant::now()));
        }
    }

    /// Visits one more block, and waits for a source if necessary.
    async fn obtain_next(&mut self) -> io::Result<()> {
        let before = self.visited;
        while self.visited == before {
            match self.next_block(false) {
                Some(block) if self.stored().contains(block) => self.visited = before | block,
                Some(block) => self.fetch(block).await?,
                None => self.wait(SEARCH_EVERY).await?,
            }
        }
        self.wait(Duration::ZERO).await
    }

    /// Returns an unvisited block that can be had now. The root comes first, because it has the
    /// links.
    fn next_block(&self, is_offline: bool) -> Option<Blocks> {
        let available = if is_offline {
            self.stored()
        } else {
            self.stored() | self.obtainable()
        };
        let wanted = if self.visited.is_empty() {
            Blocks::ROOT
        } else {
            self.unvisited()
        };
        (wanted & available).first()
    }

    fn awaits_withheld_block(&self) -> bool {
        let withheld = self.ipfs.0.lock().withheld(self.at, &self.dag);
        !(withheld & self.unvisited()).is_empty() && self.next_block(false).is_none()
    }

    async fn read(&mut self, block: Blocks) -> io::Result<()> {
        self.wait(self.shape.read_time / self.shape.n_blocks)
            .await?;
        self.visited = self.visited | block;
        Ok(())
    }

    /// Downloads a block. It stays unvisited if its source has gone meanwhile.
    async fn fetch(&mut self, block: Blocks) -> io::Result<()> {
        let own_time = self.ipfs.with(self.at, |daemon| daemon.block_time);
        let copy_time = self.ipfs.0.lock().shape(&self.dag).copy_time;
        self.wait(own_time + copy_time / self.shape.n_blocks)
            .await?;

        if self.obtainable().contains(block) {
            self.ipfs.with(self.at, |daemon| {
                daemon.store(&self.dag, block);
                daemon.n_fetched += 1;
            });
            self.has_fetched = true;
            self.record(|usage| usage.fetched_at = Some(Instant::now()));
            self.visited = self.visited | block;
        }
        Ok(())
    }

    /// Lets time pass. Fails if the daemon stops or its disk fails.
    async fn wait(&self, time: Duration) -> io::Result<()> {
        if !time.is_zero() {
            self.run.run_until_cancelled(sleep(time)).await;
        }

        if self.run.is_cancelled() || self.ipfs.disk_fault(self.at).is_some() {
            return Err(io::Error::other("unexpected EOF"));
        }
        Ok(())
    }

    fn unvisited(&self) -> Blocks {
        self.shape.blocks() - self.visited
    }

    /// Returns the blocks that the daemon finds on its disk, good or not.
    fn stored(&self) -> Blocks {
        self.ipfs
            .with(self.at, |daemon| daemon.repo.present(&self.dag))
    }

    fn corrupt(&self) -> Blocks {
        self.ipfs
            .with(self.at, |daemon| daemon.repo.corrupt(&self.dag))
    }

    fn obtainable(&self) -> Blocks {
        self.ipfs.0.lock().obtainable(self.at, &self.dag)
    }

    fn record(&self, change: impl FnOnce(&mut Usage)) {
        self.ipfs
            .with(self.at, |daemon| change(daemon.usage_mut(&self.dag)));
    }
}

impl Drop for Walk {
    fn drop(&mut self) {
        if !self.is_download && !self.is_online_read {
            return;
        }

        self.ipfs.with(self.at, |daemon| {
            let dags = if self.is_download {
                &mut daemon.downloads
            } else {
                &mut daemon.online_reads
            };
            let found = dags.iter().position(|dag| *dag == self.dag);
            found.map(|at| dags.swap_remove(at))
        });
    }
}

/// Returns a CAR file with one made-up block for each of `blocks`. The `corrupt` ones are empty.
pub(super) fn car_of(dag: &str, blocks: Blocks, corrupt: Blocks) -> Response {
    let mut car = Vec::new();
    ipld::car::put_section(&mut car, &ipld::car::header(&[]), &[]);

    for n in 0..blocks.len() {
        // Any bytes will do, as long as each block has its own.
        let arguments = format!("arg={dag}&arg={n}");
        let data = arguments.as_bytes();
        let cid = wire::crdt_pb::node_cid(data).to_bytes();
        let is_corrupt = corrupt.contains(Blocks::only(n));
        ipld::car::put_section(&mut car, &cid, if is_corrupt { b"" } else { data });
    }
    Ok((200, stream::iter([Ok(car.into())]).boxed()))
}

fn line(value: &Value) -> Bytes {
    Bytes::from(format!("{value}\n"))
}
