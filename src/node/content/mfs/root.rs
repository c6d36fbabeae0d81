//! Finds the root of the MFS tree, and replaces one whose block is lost for good.

use std::time::Duration;

use blockstore::blocks::Coverage;
use blockstore::gc;
use cluster_types::Cid;
use tokio::time::timeout;

use super::{Edit, Source};
use crate::error::Error;
use crate::{blocking, empty_directory_block};

/// How long a command waits for a lost root block. The node's repair keeps searching afterwards.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the root CID of the MFS tree, which is the empty directory until the first edit. Fails
/// if its block is lost, because a waiting edit would hold up all others.
pub(super) async fn root(source: &Source) -> Result<Cid, Error> {
    let (root, is_stored) = stored_root(source).await?;
    if is_stored {
        return Ok(root);
    }

    match timeout(FETCH_TIMEOUT, source.block(root)).await {
        Ok(fetched) => Ok(fetched.map(|_| root)?),
        Err(_) => Err(Error::message(format!(
            "the root directory of the MFS, {root}, is lost, and no other node has sent it. Start \
             a node that has it, or give up all files with \"ipfs files rm --force /\""
        ))),
    }
}

/// Returns the root CID, and whether the repository has its block.
async fn stored_root(source: &Source) -> Result<(Cid, bool), Error> {
    let repo = source.repo().clone();
    blocking(move || {
        let root = repo.mfs_root()?.unwrap_or_else(gc::empty_directory);
        if repo.size(&root)?.is_some() {
            return Ok((root, true));
        }

        // A node that has lost its catalog starts with an empty MFS, and may lack that block too.
        if root == gc::empty_directory() {
            repo.put(&[empty_directory_block()])?;
            return Ok((root, true));
        }

        // An index that is being rebuilt lacks blocks that are not lost.
        repo.blocks().wait_for(Coverage::Complete)?;
        Ok((root, repo.size(&root)?.is_some()))
    })
    .await
}

impl Edit {
    /// Empties the MFS if its root block is neither stored nor can be fetched. Returns whether it
    /// has done so.
    pub(crate) async fn discard_lost_root(&self) -> Result<bool, Error> {
        let (root, is_stored) = stored_root(&self.source).await?;
        if is_stored {
            return Ok(false);
        }
        if let Ok(Ok(_)) = timeout(FETCH_TIMEOUT, self.source.block(root)).await {
            return Ok(false);
        }

        self.write(vec![empty_directory_block()], gc::empty_directory())
            .await?;
        tracing::warn!(target: "node", %root, "a client has given up the lost root of the MFS");
        Ok(true)
    }
}
