//! Reads and hashes the blocks of a pin from one daemon, which fetches none of them.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::Pin;
use futures::future::try_join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kubo::{AnyCid, BatchWalk};
use net::{BlockResponse, DirectReader};

use super::{Fault, unless_idle};

/// A way to read the blocks that one daemon stores.
#[async_trait]
pub(super) trait Source: Send {
    /// Returns the unchecked bytes of a few blocks, in any order.
    async fn read_batch(&mut self, cids: &[AnyCid]) -> Result<Vec<Bytes>, Fault>;
}

/// Streams the blocks of a pin, each after it has matched its CID.
pub(super) fn intact_blocks<'a>(
    source: &'a mut dyn Source,
    pin: &Pin,
) -> BoxStream<'a, Result<(AnyCid, Bytes), Fault>> {
    let reading = Reading {
        source,
        walk: BatchWalk::new(pin),
    };
    stream::try_unfold(reading, Reading::advance)
        .map_ok(|blocks| stream::iter(blocks).map(Ok))
        .try_flatten()
        .boxed()
}

/// Succeeds if the daemon has every block of a pin unchanged.
pub(super) async fn check(source: &mut dyn Source, pin: &Pin) -> Result<(), Fault> {
    let mut blocks = intact_blocks(source, pin);
    while blocks.try_next().await?.is_some() {}
    Ok(())
}

struct Reading<'a> {
    source: &'a mut dyn Source,
    walk: BatchWalk,
}

impl Reading<'_> {
    async fn advance(self) -> Result<Option<(Vec<(AnyCid, Bytes)>, Self)>, Fault> {
        let Self { source, mut walk } = self;
        let cids = walk.next_batch()?;
        if cids.is_empty() {
            return Ok(None);
        }

        let blocks = unless_idle(source.read_batch(&cids)).await??;
        let hashing = base::task::spawn_blocking(move || (walk.accept(cids, blocks), walk));
        let (intact, walk) = hashing.await.map_err(Fault::interrupted)?;
        Ok(Some((intact?, Self { source, walk })))
    }
}

#[async_trait]
impl Source for kubo::Client {
    async fn read_batch(&mut self, cids: &[AnyCid]) -> Result<Vec<Bytes>, Fault> {
        let reads: Vec<_> = cids.iter().map(|cid| self.read_block(cid)).collect();

        try_join_all(reads).await.map_err(|cause| match cause {
            kubo::Error::Daemon { message, .. } if !kubo::means_overload(&message) => {
                Fault::Unreadable(message)
            }
            cause if cause.is_unverifiable() => Fault::Unreadable(cause.to_string()),
            cause => Fault::interrupted(cause),
        })
    }
}

#[async_trait]
impl Source for DirectReader {
    async fn read_batch(&mut self, cids: &[AnyCid]) -> Result<Vec<Bytes>, Fault> {
        let wanted: Vec<Vec<u8>> = cids.iter().map(AnyCid::to_bytes).collect();
        let responses = self.read(&wanted).await.map_err(Fault::interrupted)?;

        let blocks = responses.into_iter().map(|response| match response {
            BlockResponse::Block(data) => Ok(data),
            BlockResponse::Absent(bytes) => {
                let cid = AnyCid::try_from(bytes).map_err(Fault::interrupted)?;
                Err(Fault::NotServed(cid.to_string()))
            }
        });
        blocks.collect()
    }
}
