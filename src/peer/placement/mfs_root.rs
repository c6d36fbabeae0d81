//! Learns the current root of a member's MFS. The pinset has it only some time after a write.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::{self as api, Result};
use cluster_types::{Cid, PeerId, parse_cid};
use serde::Deserialize;
use tokio::time::timeout;

use super::context::Context;
use super::failed;
use super::sizes::{Failure, query_json};

/// The command of `IPFSConnector.Query` that asks for the root of a replicated MFS.
pub(crate) const MFS_ROOT_QUERY: &str = "mfs/root";

/// Timeout for a member to report its root.
const ROOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the root of a member's MFS is unknown.
#[derive(Debug, thiserror::Error)]
enum RootError {
    #[error("no response within {ROOT_TIMEOUT:?}")]
    Timeout,
    /// The member is this peer, and its daemon failed.
    #[error("{}", .0.message)]
    OwnDaemon(api::Error),
    #[error("{0}")]
    Query(Failure),
    #[error("{0}")]
    InvalidCid(String),
}

/// The output of `files/stat`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    hash: String,
    /// The number of links of the root block.
    blocks: u64,
}

/// Returns the root of a daemon's MFS, or `None` if it is empty.
pub(crate) async fn read_mfs_root(ipfs: &kubo::Client) -> Result<Option<Cid>> {
    let root: Stat = ipfs.call("files/stat?arg=/").await.map_err(failed)?;
    if root.blocks == 0 {
        return Ok(None);
    }

    parse_cid(&root.hash).map(Some).map_err(failed)
}

/// Returns the root of this peer's MFS, or `None` if it is empty or is not replicated at all. If
/// some entries are unavailable, no peer can ever have that root, so the root without them is
/// returned.
pub(super) async fn own(context: &Context) -> Result<Option<Cid>> {
    if !context.replicates_mfs.load(Ordering::Relaxed) {
        return Ok(None);
    }

    let root = read_mfs_root(&context.ipfs).await?;
    match *context.pruned_mfs_root.lock() {
        Some((whole, pruned)) if Some(whole) == root => Ok(Some(pruned)),
        _ => Ok(root),
    }
}

/// Like [`own`], for any member. A member that is offline or does not offer the query has no known
/// root, and an untrusted one cannot pin its root.
pub(super) async fn of(context: &Context, peer: PeerId) -> Result<Option<Cid>> {
    if !context.membership.is_online(&peer) || !context.consensus.is_trusted(&peer) {
        return Ok(None);
    }

    let asked = timeout(ROOT_TIMEOUT, Box::pin(ask(context, peer))).await;
    asked.unwrap_or(Err(RootError::Timeout)).map_err(|cause| {
        failed(format!(
            "cannot read the MFS root of {peer}: {cause}; try again later"
        ))
    })
}

async fn ask(context: &Context, peer: PeerId) -> Result<Option<Cid>, RootError> {
    if peer == context.peer {
        return own(context).await.map_err(RootError::OwnDaemon);
    }

    let response = match query_json(context, peer, MFS_ROOT_QUERY).await {
        Ok(response) => response,
        Err(Failure::Unsupported | Failure::Unreachable(_)) => return Ok(None),
        Err(cause) => return Err(RootError::Query(cause)),
    };

    let hash = response.get("Hash").and_then(serde_json::Value::as_str);
    hash.map(parse_cid)
        .transpose()
        .map_err(RootError::InvalidCid)
}
