//! Sends the new blocks of a write to a second machine, as the blocks of an upload are sent.
//!
//! A download waits behind all that its daemon has asked for earlier, which takes minutes on a busy
//! line. These blocks use the connection between the peers instead.

use std::sync::Arc;

use base::task::Tasks;
use bytes::Bytes;
use cluster_api::{Error, Result};
use cluster_types::PeerId;
use futures::channel::mpsc;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use net::rpc::{self, Call};
use placement::Placement;

use super::new_blocks::NewBlocks;
use crate::handles::Handles;
use crate::internal_error;
use crate::ipfs::daemons::peer_error;
use crate::transfers::{Transfer, Transfers};
use crate::uploads::received::store_blocks;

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

    /// Succeeds once `peer` has confirmed that it stores and protects all of the blocks.
    pub(super) async fn push(&self, peer: PeerId, blocks: NewBlocks) -> Result<()> {
        if peer == self.peer {
            return self.store_here(blocks).await;
        }

        let checked = self.placement.privacy().check_destination(peer).await;
        checked.map_err(peer_error)?;
        let _slot = self.transfers.take(peer, Transfer::Upload).await;

        let (mut queue, encoded) = mpsc::channel(1);
        let mut replies = self.rpc.stream(peer, Call::BlockStream, encoded.boxed());
        let receipt = async {
            // A Go peer sends none. It does not protect the blocks, but pins them sooner.
            let receipt = replies.try_next().await.map_err(peer_error)?;
            receipt.ok_or_else(|| Error::internal("the peer has sent no receipt"))
        };

        tokio::try_join!(feed(blocks, &mut queue), receipt).map(drop)
    }

    async fn store_here(&self, blocks: NewBlocks) -> Result<()> {
        let checked = self.placement.privacy().check_own_daemon().await;
        checked.map_err(internal_error)?;

        let (mut queue, encoded) = mpsc::channel(1);
        let stored = store_blocks(&self.ipfs, &self.tasks, self.peer, encoded.map(Ok).boxed());
        let stored = stored.map_err(internal_error).boxed();
        tokio::try_join!(feed(blocks, &mut queue), stored).map(drop)
    }
}

/// Ends the stream only after the last block, so that a receipt covers them all.
async fn feed(mut blocks: NewBlocks, queue: &mut mpsc::Sender<Bytes>) -> Result<()> {
    while let Some(batch) = blocks.next_blocks().await? {
        for block in batch {
            let encoded = wire::add::encode(&block).into();
            queue.send(encoded).await.map_err(internal_error)?;
        }
    }

    queue.close_channel();
    Ok(())
}
