//! Gets the blocks of a download from a peer, and verifies each against its CID.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api as api;
use cluster_client::{self as client, Items, RestClient};
use cluster_types::{Block, Cid, ContentFormat, ContentPath, byte_text};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::car::{self, MAX_SECTION_BYTES, Sections};
use ipld::read::path::{self, Namespace, Path};
use ipld::read::{self, BlockSource, Source};

use super::transfer::{Retries, next_piece};

/// Resolves a path with verified blocks, so that the peer cannot choose its result. Returns its CID
/// and the source.
pub(super) async fn resolve(
    client: &RestClient,
    path: &ContentPath,
) -> Result<(Cid, Source), read::Error> {
    let source = Source::new(Arc::new(Peer {
        client: client.clone(),
        path: path.clone(),
    }));

    let segments = path
        .segments
        .iter()
        .map(|name| byte_text::from_bytes(name))
        .collect();
    let path = Path::Immutable {
        namespace: Namespace::Ipfs,
        root: path.root,
        inlined: None,
        segments,
    };

    Ok((path::resolve(&source, &path).await?.cid, source))
}

/// The peer that has the content at `path`.
struct Peer {
    client: RestClient,
    path: ContentPath,
}

impl Peer {
    /// Requests one block, and does not verify it.
    async fn request(&self, cid: Cid) -> client::Result<Bytes> {
        let response = self
            .client
            .content_read(&self.path, ContentFormat::Blocks(vec![cid]))
            .await?;
        Ok(next_block(&mut open(response).await?).await?.data)
    }
}

#[async_trait]
impl BlockSource for Peer {
    async fn block(&self, cid: Cid) -> Result<Bytes, read::Error> {
        if let Some(block) = ipld::inline_block(&cid) {
            return Ok(block);
        }

        let failed = |error: client::Error| read::Error::Message(error.message);
        let mut retries = Retries::default();
        loop {
            match self.request(cid).await {
                Ok(block) => return verified(&cid, block).map_err(failed),
                Err(error) => retries.wait(error).await.map_err(failed)?,
            }
        }
    }
}

/// The blocks of a tree, in the order of [`read::tree`]. They come as one response, which is
/// continued if it breaks.
pub(super) struct BlockStream {
    peer: Peer,
    response: Option<Sections<'static>>,
}

impl BlockStream {
    pub(super) fn new(client: &RestClient, path: ContentPath) -> Self {
        Self {
            peer: Peer {
                client: client.clone(),
                path,
            },
            response: None,
        }
    }

    /// Returns the verified block that is next in the tree, given its CID and position.
    pub(super) async fn next(&mut self, cid: Cid, position: &[u32]) -> client::Result<Bytes> {
        let mut retries = Retries::default();
        loop {
            let is_new_request = self.response.is_none();
            let mut read = self.read(position).await;
            if let Err(error) = &read {
                self.response = None;
                // A peer breaks a response at an entry that it cannot send, and the blocks just
                // before that one are lost with it. Single requests get past them, so that the
                // entry's own request shows the cause.
                if error.code == 0 && is_new_request {
                    read = self.peer.request(cid).await;
                }
            }

            match read {
                Ok(block) => return verified(&cid, block),
                Err(error) => retries.wait(error).await?,
            }
        }
    }

    /// Reads the next block from the response, and opens one if there is none. The block is not
    /// verified.
    async fn read(&mut self, position: &[u32]) -> client::Result<Bytes> {
        let response = match &mut self.response {
            Some(response) => response,
            none => {
                let Peer { client, path } = &self.peer;
                none.insert(open(client.content_tree(path, position).await?).await?)
            }
        };
        Ok(next_block(response).await?.data)
    }
}

/// Reads the header of a response that is a CAR file.
async fn open(response: Items<Bytes>) -> client::Result<Sections<'static>> {
    let pieces = stream::try_unfold(response, |mut response| async move {
        Ok(next_piece(&mut response)
            .await?
            .map(|piece| (piece, response)))
    });
    let pieces = pieces.map_err(|error: client::Error| api::Error::internal(error.message));

    let mut sections = Sections::new(pieces.boxed(), MAX_SECTION_BYTES);
    sections.roots().await.map_err(client::Error::unanswered)?;
    Ok(sections)
}

async fn next_block(sections: &mut Sections<'static>) -> client::Result<Block> {
    let section = sections
        .next()
        .await
        .map_err(client::Error::unanswered)?
        .ok_or_else(|| client::Error::unanswered("the response has ended early"))?;
    car::split(&section)
        .map_err(client::Error::unanswered)?
        .ok_or_else(|| client::Error::unanswered("the peer has sent an inlined block"))
}

fn verified(cid: &Cid, block: Bytes) -> client::Result<Bytes> {
    match ipld::hash::verify(cid, &block) {
        Ok(()) => Ok(block),
        Err(Some(_)) => Err(client::Error::unanswered(format!(
            "the peer has sent a block that does not match its CID {cid}"
        ))),
        Err(None) => Err(client::Error::unanswered(format!(
            "block {cid} has a hash function that cannot be checked; use \"cat\""
        ))),
    }
}
