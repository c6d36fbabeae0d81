//! The operations on links that share one file or directory.

use async_trait::async_trait;
use cluster_types::{ContentPath, CreatedLink, LinkRequest};

use super::{Result, Session};

/// Links, as returned by [`ClusterApi::links`](super::ClusterApi::links).
#[async_trait]
pub trait LinkApi: Send + Sync {
    /// Creates a link and its token. Fails if the peer has no address that others can reach.
    async fn create(&self, request: LinkRequest, creator: &str) -> Result<CreatedLink>;

    /// Verifies the secret of a link, and that the link has not ended. Returns the path below
    /// which the caller must keep the session's reads.
    async fn open(&self, secret: &str) -> Result<(Session, ContentPath)>;
}
