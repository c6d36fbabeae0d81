//! The trait for tokens and shares, and the session of a client that has a token.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::{
    ContentPath, CreatedShare, CreatedToken, ListedToken, QuotaChange, Revocation, ShareRequest,
    Token, TokenRequest,
};
use futures::future::BoxFuture;

use crate::{ClusterApi, Result};

/// What limits a new token, beyond its scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Limit {
    /// Only its scope limits it.
    Scope,
    /// It has the scope `own`, whatever the request says. The quota of its name stays.
    Own,
    /// Like [`Self::Own`], and the quota of its name is set or lifted.
    Quota(Option<u64>),
    /// It can only publish, list and roll back these names.
    Names(Vec<String>),
}

/// Who may use a cluster: tokens, shares and sign-in links.
#[async_trait]
pub trait Access: Send + Sync {
    /// Verifies the secret of a scoped token and returns a session for the token.
    async fn authenticate(&self, secret: &str) -> Result<Session>;

    /// Waits until a token is revoked or expires, and returns the message for its client.
    fn token_ended(&self, token: &Token) -> BoxFuture<'static, String>;

    /// Records that the client of a token has sent a request that may change state. `request` is
    /// the HTTP method and path.
    fn record_write(&self, token: &Token, request: &str);

    /// Creates a scoped token, and records its creator.
    async fn create_token(
        &self,
        request: TokenRequest,
        limit: Limit,
        creator: &str,
    ) -> Result<CreatedToken>;

    /// Lists all scoped tokens, including revoked and recently expired ones.
    async fn tokens(&self) -> Result<Vec<ListedToken>>;

    /// Revokes the tokens that have the given name, ID or secret.
    async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation>;

    /// Sets or lifts the quota of the tokens with this name.
    async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<QuotaChange>;

    /// Creates a share and its token. Fails if the peer has no address that others can reach.
    async fn create_share(&self, request: ShareRequest, creator: &str) -> Result<CreatedShare>;

    /// Verifies the secret of a share, and that the share has not ended. Returns the path below
    /// which the caller must keep the session's reads.
    async fn open_share(&self, secret: &str) -> Result<(Session, ContentPath)>;

    /// Returns whether the peer knows an address at which other machines can open its shares.
    fn has_share_address(&self) -> bool;

    /// Creates a link to the web UI that gives one device the access of the token with this name.
    /// `reached_at` is the URL at which the client reaches the REST API, or empty.
    async fn create_sign_in(
        &self,
        token_name: &str,
        reached_at: &str,
        creator: &str,
    ) -> Result<CreatedShare>;

    /// Ends such a link, and returns a further token with the name and the access of its token.
    async fn sign_in(&self, secret: &str) -> Result<CreatedToken>;
}

/// A client that has authenticated with a scoped token.
#[derive(Clone)]
pub struct Session {
    /// The client's token, with the scope that the token has on this peer.
    pub token: Token,
    /// The API to use for this client. It makes claims for the token's party, and attributes events
    /// to the token.
    pub api: Arc<dyn ClusterApi>,
    /// Whether the token has the scope `own`.
    pub is_guest: bool,
    /// The names that the token is limited to publishing. Empty if it is not limited.
    pub publishable_names: Vec<String>,
    /// It is private, because the handler of a guest's request must not reach it.
    issuer: Arc<dyn Access>,
}

impl Session {
    /// Creates the session of a token that only its scope limits.
    pub fn new(issuer: Arc<dyn Access>, token: Token, api: Arc<dyn ClusterApi>) -> Self {
        Self {
            token,
            api,
            is_guest: false,
            publishable_names: Vec::new(),
            issuer,
        }
    }

    /// Waits until the token is revoked or expires, and returns the message for the client. The
    /// HTTP servers then end the session's request.
    pub fn ended(&self) -> BoxFuture<'static, String> {
        self.issuer.token_ended(&self.token)
    }

    /// Records a request that may change state, by its HTTP method and path.
    pub fn record_write(&self, request: &str) {
        self.issuer.record_write(&self.token, request);
    }
}
