//! Blocks that another peer sends during an add. They are under a temporary pin before the sender gets its response,
//! and stay so until the pins of their roots have arrived.

use base::task::Tasks;
use futures::StreamExt as _;
use ipld::adder::Tops;
use kubo::AwaitedPins;
use net::rpc::{Arguments, Failure};
use tokio::sync::mpsc;

use super::ingest::Ingest;

/// Blocks from another peer that wait for the daemon, each of up to 2 MiB.
const BLOCKS_AHEAD: usize = 8;

/// Gives the blocks that come to the daemon, which checks that they are what they are called.
pub(super) async fn store_blocks(
    ipfs: &kubo::Client,
    tasks: &Tasks,
    mut arguments: Arguments,
) -> Result<(), Failure> {
    let ingest = Ingest::new(ipfs.clone(), tasks.clone());
    let (tx, rx) = mpsc::channel(BLOCKS_AHEAD);
    let mut tops = Tops::default();
    let feed = async {
        while let Some(argument) = arguments.next().await {
            let block = wire::add::decode(&argument?)?;
            tops.see(&block);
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
            // a daemon that has failed needs no more blocks
            stored = &mut stored => return stored.map_err(failed),
            fed = feed => fed?,
        }
        stored.await.map_err(failed)?;
    }
    let pins = AwaitedPins { cids: &tops.into_roots(), is_remote: true };
    ingest.keep_until(pins).await.map(drop).map_err(failed)
}
