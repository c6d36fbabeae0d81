//! Sends the new blocks of a write to a second machine, as the blocks of an upload are sent.
//!
//! A download waits behind all that its daemon has asked for earlier, which takes minutes on a busy
//! line. These blocks use the connection between the peers instead.

use std::pin::pin;
use std::sync::Arc;

use base::task::Tasks;
use bytes::Bytes;
use cluster_api::{Error, Result, is_no_space};
use cluster_types::PeerId;
use futures::channel::mpsc;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use net::rpc::{self, Call};
use placement::Placement;
use tracing::debug;

use super::new_blocks::NewBlocks;
use crate::handles::Handles;
use crate::transfers::{Transfer, Transfers};
use crate::uploads::received::store_blocks;

/// How the transfer of blocks to a peer has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The peer has confirmed that it stores and protects all of them.
    Confirmed,
    /// The peer has taken all of them without a receipt, as a Go peer does.
    Delivered,
    /// The peer's daemon is full or public, so it cannot download them either.
    Refused,
    Failed,
}

pub(super) struct BlockPusher {
    peer: PeerId,
    ipfs: kubo::Client,
    tasks: Tasks,
    rpc: rpc::Client,
    placement: Placement,
    transfers: Arc<Transfers>,
}

impl BlockPusher {
    pub(super) fn new(handles: &Handles) -> Self {
        Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            tasks: handles.tasks.clone(),
            rpc: handles.rpc.clone(),
            placement: handles.placement.clone(),
            transfers: Arc::clone(&handles.transfers),
        }
    }

    /// Sends the blocks to the daemon of `peer`.
    pub(super) async fn push(&self, peer: PeerId, blocks: NewBlocks) -> Pushed {
        let pushed = if peer == self.peer {
            self.store_here(blocks).await.map(|()| Pushed::Confirmed)
        } else {
            self.send(peer, blocks).await
        };

        pushed.unwrap_or_else(|cause| {
            debug!(target: "cluster", "sending the blocks of a write to {peer}: {cause}");
            if is_no_space(&cause.message) || self.placement.privacy().is_exposed(&peer) {
                Pushed::Refused
            } else {
                Pushed::Failed
            }
        })
    }

    async fn send(&self, peer: PeerId, blocks: NewBlocks) -> Result<Pushed> {
        let checked = self.placement.privacy().check_destination(peer).await;
        checked.map_err(Error::internal)?;
        let _slot = self.transfers.take(peer, Transfer::Upload).await;

        let (mut queue, encoded) = mpsc::channel(1);
        let mut replies = self.rpc.stream(peer, Call::BlockStream, encoded.boxed());
        let mut receipt = pin!(replies.try_next().map_err(Error::internal));
        tokio::select! {
            biased;
            early = &mut receipt => return early.map(|_| Pushed::Failed),
            fed = feed(blocks, &mut queue) => fed?,
        }

        Ok(match receipt.await? {
            Some(_) => Pushed::Confirmed,
            None => Pushed::Delivered,
        })
    }

    async fn store_here(&self, blocks: NewBlocks) -> Result<()> {
        let checked = self.placement.privacy().check_own_daemon().await;
        checked.map_err(Error::internal)?;

        let (mut queue, encoded) = mpsc::channel(1);
        let stored = store_blocks(&self.ipfs, &self.tasks, self.peer, encoded.map(Ok).boxed());
        let stored = stored.map_err(Error::internal).boxed();
        tokio::try_join!(feed(blocks, &mut queue), stored).map(drop)
    }
}

/// Ends the stream only after the last block, so that a receipt covers them all.
async fn feed(mut blocks: NewBlocks, queue: &mut mpsc::Sender<Bytes>) -> Result<()> {
    while let Some(batch) = blocks.next_blocks().await? {
        for block in batch {
            let encoded = wire::add::encode(&block).into();
            if queue.send(encoded).await.is_err() {
                // The receiver has failed. The caller gets its reason, and drops this future.
                return std::future::pending().await;
            }
        }
    }

    queue.close_channel();
    Ok(())
}
