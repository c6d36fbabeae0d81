//! Sends the blocks of this peer's copy to a Go peer whose replica cannot be read.

use std::pin::pin;

use bytes::Bytes;
use cluster_types::{Block, Cid, PeerId, Pin};
use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, future};
use kubo::AnyCid;
use net::rpc::{self, Call};

use super::{Fault, sources, unless_idle};

/// Stores the blocks of this peer's copy in another peer's daemon.
pub(super) async fn send(
    mut ipfs: kubo::Client,
    rpc: rpc::Client,
    peer: PeerId,
    pin: Pin,
) -> Result<(), Fault> {
    let mut blocks = sources::intact_blocks(&mut ipfs, &pin)
        .map(to_block)
        .boxed();

    let mut next = blocks.try_next().await?;
    while let Some(first) = next {
        let (tx, rx) = mpsc::channel(1);
        let replies = rpc.stream(peer, Call::BlockStream, rx.boxed());
        let mut stored = pin!(replies.try_for_each(|_| future::ok(())));

        let fed = tokio::select! {
            biased;
            early = &mut stored => {
                early.map_err(Fault::interrupted)?;
                return Err(Fault::interrupted("the peer has not taken all blocks"));
            }
            fed = feed(tx, first, &mut blocks) => fed,
        };
        unless_idle(stored).await?.map_err(Fault::interrupted)?;
        next = fed?;
    }
    Ok(())
}

/// Feeds one block stream. Go hashes all blocks of a stream like the first, so a block with another
/// kind of hash ends it, and is returned.
async fn feed(
    mut tx: mpsc::Sender<Bytes>,
    first: Block,
    blocks: &mut BoxStream<'_, Result<Block, Fault>>,
) -> Result<Option<Block>, Fault> {
    let hash_kind = |block: &Block| (block.cid.hash().code(), block.cid.hash().size());
    let kind = hash_kind(&first);

    let mut next = Some(first);
    while let Some(block) = next.take_if(|block| hash_kind(block) == kind) {
        let sent = unless_idle(tx.send(wire::add::encode(&block).into())).await?;
        sent.map_err(Fault::interrupted)?;
        next = blocks.try_next().await?;
    }
    Ok(next)
}

fn to_block(read: Result<(AnyCid, Bytes), Fault>) -> Result<Block, Fault> {
    let (cid, data) = match read {
        // The damage is in this peer's copy, which is therefore not worth keeping.
        Err(Fault::Damaged(message)) => return Err(Fault::Unreadable(message)),
        read => read?,
    };

    let too_long = |_| Fault::Unreadable(format!("the CID {cid} is too long to be sent"));
    Ok(Block {
        cid: Cid::try_from(cid.to_bytes()).map_err(too_long)?,
        data,
        is_spare: false,
    })
}
