//! Stores the data of a `files/write` request before the MFS tree is locked.
//!
//! The data becomes the leaves and subtrees that it will have in the file (see [`super::trickle`]).
//! Only the fragments before the first and after the last whole leaf stay in memory, together with
//! a few hundred links per level.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;

use blockstore::Repo;
use bytes::Bytes;
use cluster_types::{Block, Cid};
use futures::{Stream, TryStreamExt as _};
use ipld::adder;
use ipld::builder::{LEAF_HEAD, Node};
use ipld::cids::identifies_block;
use tokio::task::{JoinHandle, spawn_blocking};

use super::trickle::{CHUNK_BYTES, Encoder, FileFormat, Position, Subtree};
use crate::error::Error;

/// Number of leaves that are hashed concurrently.
const MAX_HASHING: usize = 8;
/// Total size of the blocks that share one disk sync.
const BATCH_BYTES: usize = 4 << 20;

/// Receives the CIDs of blocks after they were stored.
pub(crate) type OnStored<'a> = &'a (dyn Fn(&[Cid]) + Sync);

/// Stores the blocks of a file in batches. One batch is written while the next is filled.
pub(super) struct BlockWriter<'a> {
    repo: Repo,
    on_stored: OnStored<'a>,
    batch: Vec<Block>,
    n_bytes: usize,
    writing: Option<JoinHandle<Result<Vec<Cid>, Error>>>,
}

impl<'a> BlockWriter<'a> {
    pub(super) fn new(repo: Repo, on_stored: OnStored<'a>) -> Self {
        Self {
            repo,
            on_stored,
            batch: Vec::new(),
            n_bytes: 0,
            writing: None,
        }
    }

    /// Queues the block of a node with `size` bytes of content, and returns the link to it.
    pub(super) async fn put(&mut self, node: Node, size: u64) -> Result<Subtree, Error> {
        let Node { block, tsize, .. } = node;
        if !identifies_block(&block.cid, &block.data) {
            let what = "hash identity for blocks of more than 64 bytes".into();
            return Err(Error::message(adder::Error::NotSupported(what).to_string()));
        }

        let subtree = Subtree {
            cid: block.cid,
            tsize,
            size,
        };

        self.n_bytes += block.data.len();
        self.batch.push(block);
        if self.n_bytes >= BATCH_BYTES {
            self.start_batch().await?;
        }

        Ok(subtree)
    }

    /// Waits until all queued blocks are stored.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if !self.batch.is_empty() {
            self.start_batch().await?;
        }
        self.finish_batch().await
    }

    async fn start_batch(&mut self) -> Result<(), Error> {
        self.finish_batch().await?;

        let repo = self.repo.clone();
        let batch = std::mem::take(&mut self.batch);
        self.n_bytes = 0;
        self.writing = Some(spawn_blocking(move || {
            repo.put(&batch)?;
            Ok(batch.iter().map(|block| block.cid).collect())
        }));
        Ok(())
    }

    async fn finish_batch(&mut self) -> Result<(), Error> {
        if let Some(writing) = self.writing.take() {
            let cids = writing.await.map_err(|_| Error::Stopped)??;
            (self.on_stored)(&cids);
        }
        Ok(())
    }
}

/// The stored data of a write. The caller must hold a lease that is older than it.
pub(super) struct Upload {
    /// The file offsets that the data replaces.
    pub(super) range: Range<u64>,
    pub(super) format: FileFormat,
    /// The largest full subtrees within `range`, in file order.
    pub(super) subtrees: Vec<(Position, Subtree)>,
    /// The bytes that do not fill a leaf, with their file offsets. There are at most two fragments.
    pub(super) fragments: Vec<(u64, Bytes)>,
}

impl Upload {
    /// Reads and stores the data that is written at `offset`.
    pub(super) async fn read(
        data: impl Stream<Item = Result<Bytes, Error>>,
        offset: u64,
        format: FileFormat,
        writer: &mut BlockWriter<'_>,
    ) -> Result<Self, Error> {
        let encoder = Encoder::new(&format)?;
        let mut upload = Self {
            range: offset..offset,
            format,
            subtrees: Vec::new(),
            fragments: Vec::new(),
        };

        let mut hashing = VecDeque::with_capacity(MAX_HASHING);
        let mut buffer = Encoder::leaf_buffer(0);
        let mut start = offset;
        let mut data = pin!(data);
        while let Some(mut piece) = data.try_next().await? {
            while !piece.is_empty() {
                let n_missing = (CHUNK_BYTES - upload.range.end % CHUNK_BYTES) as usize;
                let taken = piece.split_to(piece.len().min(n_missing));
                buffer.extend_from_slice(&taken);
                upload.range.end = upload.range.end.saturating_add(taken.len() as u64);
                if taken.len() < n_missing {
                    continue;
                }

                let chunk =
                    std::mem::replace(&mut buffer, Encoder::leaf_buffer(CHUNK_BYTES as usize));
                if start.is_multiple_of(CHUNK_BYTES) {
                    hashing.push_back((start, spawn_blocking(move || encoder.leaf(chunk))));
                } else {
                    upload
                        .fragments
                        .push((start, Bytes::from(chunk).slice(LEAF_HEAD..)));
                }
                start = upload.range.end;

                if hashing.len() == MAX_HASHING
                    && let Some(oldest) = hashing.pop_front()
                {
                    upload.push_leaf(oldest, encoder, writer).await?;
                }
            }
        }

        for leaf in hashing {
            upload.push_leaf(leaf, encoder, writer).await?;
        }
        upload
            .fragments
            .push((start, Bytes::from(buffer).slice(LEAF_HEAD..)));

        writer.flush().await?;
        Ok(upload)
    }

    /// Stores the next leaf, and the inner nodes that it completes.
    async fn push_leaf(
        &mut self,
        (start, leaf): (u64, JoinHandle<Node>),
        encoder: Encoder,
        writer: &mut BlockWriter<'_>,
    ) -> Result<(), Error> {
        let position = Position { start, depth: 0 };
        let leaf = leaf.await.map_err(|_| Error::Stopped)?;
        let subtree = writer.put(leaf, CHUNK_BYTES).await?;
        self.subtrees.push((position, subtree));

        let end = position.range().end;
        for parent in Position::ending_at(end) {
            if parent.start < self.range.start {
                break;
            }

            let first = self
                .subtrees
                .partition_point(|(position, _)| position.start < parent.start);
            let children: Vec<Subtree> = self
                .subtrees
                .drain(first..)
                .map(|(_, child)| child)
                .collect();

            let subtree = writer
                .put(encoder.inner_node(&children), end - parent.start)
                .await?;
            self.subtrees.push((parent, subtree));
        }
        Ok(())
    }
}
