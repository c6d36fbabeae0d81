//! The two transfers: from an older Rust peer, and to a Go peer.

use std::pin::pin;

use bytes::Bytes;
use cluster_types::{Block, PeerId, Pin};
use futures::channel::mpsc;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, future};
use ipld::names::IDENTITY;
use net::rpc::{self, Call};
use tokio::time::timeout;

use super::export::{self, Blocks};
use super::{Fault, IDLE_TIMEOUT};

/// Compares each block of another peer's replica with its CID.
pub(super) async fn hash(rpc: rpc::Client, peer: PeerId, pin: Pin) -> Result<(), Fault> {
    let mut blocks = export::remote(&rpc, peer, &pin);

    while let Some(Block { cid, data, .. }) = unless_idle(blocks.try_next()).await?? {
        // A hash function that only Kubo knows is left to it.
        let differs = move || matches!(ipld::hash::verify(&cid, &data), Err(Some(_)));
        let hashed = base::task::spawn_blocking(differs).await;
        if hashed.map_err(Fault::interrupted)? {
            return Err(Fault::Damaged(format!(
                "block {cid} does not match its hash"
            )));
        }
    }
    Ok(())
}

/// Stores the blocks of this peer's copy in another peer's daemon.
pub(super) async fn send(
    ipfs: kubo::Client,
    rpc: rpc::Client,
    peer: PeerId,
    pin: Pin,
) -> Result<(), Fault> {
    let is_stored = |block: &Block| future::ready(block.cid.hash().code() != IDENTITY);
    let mut blocks = export::own(ipfs, &pin).try_filter(is_stored).boxed();

    let mut next = unless_idle(blocks.try_next()).await??;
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
    blocks: &mut Blocks,
) -> Result<Option<Block>, Fault> {
    let hash_kind = |block: &Block| (block.cid.hash().code(), block.cid.hash().size());
    let kind = hash_kind(&first);

    let mut next = Some(first);
    while let Some(block) = next.take_if(|block| hash_kind(block) == kind) {
        let sent = unless_idle(tx.send(wire::add::encode(&block).into())).await?;
        sent.map_err(Fault::interrupted)?;
        next = unless_idle(blocks.try_next()).await??;
    }
    Ok(next)
}

async fn unless_idle<T>(step: impl Future<Output = T>) -> Result<T, Fault> {
    let done = timeout(IDLE_TIMEOUT, step).await;
    done.map_err(|_| Fault::Interrupted(format!("no progress for {IDLE_TIMEOUT:?}")))
}
