//! The session of a client with a scoped token.

use std::sync::Arc;

use cluster_types::Token;

use super::ClusterApi;

/// A client that has authenticated with a scoped token.
#[derive(Clone)]
pub struct Session {
    /// The client's token, with the scope that the token has on this peer.
    pub token: Token,
    /// The API to use for this client. It makes claims for the token's party, and attributes events
    /// to the token.
    pub api: Arc<dyn ClusterApi>,
}
