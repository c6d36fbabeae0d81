//! Stores the blocks that another peer sends during an upload.
//!
//! The blocks are on disk and have a temporary pin before the sender gets its response. That pin
//! stays until the cluster pins of their roots have arrived.

use base::task::Tasks;
use cluster_types::PeerId;
use futures::StreamExt as _;
use ipld::adder::RootFinder;
use kubo::AwaitedPins;
use net::rpc::{Arguments, Failure};
use tokio::sync::mpsc;

use super::ingest::Ingest;

/// Number of received blocks that can be queued for the IPFS daemon. Each is at most 4 MiB.
const QUEUE_BLOCKS: usize = 8;

/// The reply that says that the blocks are stored and protected. It is an empty struct, which Go
/// peers discard, and do not send.
pub(crate) const RECEIPT: &[u8] = b"\x80";

/// Writes a stream of blocks to the IPFS daemon, which verifies that each block matches its CID.
pub(crate) async fn store_blocks(
    ipfs: &kubo::Client,
    tasks: &Tasks,
    sender: PeerId,
    mut arguments: Arguments,
) -> Result<(), Failure> {
    let ingest = Ingest::new(ipfs.clone(), tasks.clone());
    let (tx, rx) = mpsc::channel(QUEUE_BLOCKS);
    let mut root_finder = RootFinder::default();

    let feed = async {
        while let Some(argument) = arguments.next().await {
            let block = wire::add::decode(&argument?)?;
            root_finder.see(&block);
            if tx.send(vec![block]).await.is_err() {
                break;
            }
        }
        drop(tx);
        Ok::<_, Failure>(())
    };

    let failed = |cause: kubo::Error| Failure::Method(cause.to_string());
    {
        let mut stored = std::pin::pin!(ingest.store(rx));
        tokio::select! {
            // The write ends early only if the daemon failed, so stop reading blocks.
            stored = &mut stored => return stored.map_err(failed),
            fed = feed => fed?,
        }
        stored.await.map_err(failed)?;
    }

    let pins = AwaitedPins {
        cids: &root_finder.into_roots(),
        sender: Some(sender),
    };
    ingest.keep_until(pins).await.map_err(failed)?;
    ipfs.sync_blocks().await.map(drop).map_err(failed)
}
