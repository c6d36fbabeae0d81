//! The operations on links that share one file or directory, or sign a device in.

use async_trait::async_trait;
use cluster_types::{ContentPath, CreatedShare, CreatedToken, ShareRequest};

use super::{Error, Result, Session};

/// Links, as returned by [`ClusterApi::links`](super::ClusterApi::links).
#[async_trait]
pub trait LinkApi: Send + Sync {
    /// Creates a link and its token. Fails if the peer has no address that others can reach.
    async fn create(&self, request: ShareRequest, creator: &str) -> Result<CreatedShare>;

    /// Verifies the secret of a link, and that the link has not ended. Returns the path below
    /// which the caller must keep the session's reads.
    async fn open(&self, secret: &str) -> Result<(Session, ContentPath)>;

    /// Returns whether the peer knows an address at which other machines can open its links.
    fn has_address(&self) -> bool {
        false
    }

    /// Creates a link to the web UI that gives one device the access of the token with this name.
    /// `reached_at` is the URL at which the client reaches the REST API, or empty.
    async fn create_sign_in(
        &self,
        _token_name: &str,
        _reached_at: &str,
        _creator: &str,
    ) -> Result<CreatedShare> {
        Err(no_sign_in())
    }

    /// Ends such a link, and returns a further token with the name and the access of its token.
    async fn sign_in(&self, _secret: &str) -> Result<CreatedToken> {
        Err(no_sign_in())
    }
}

fn no_sign_in() -> Error {
    Error::bad_request("this peer has no sign-in links")
}
