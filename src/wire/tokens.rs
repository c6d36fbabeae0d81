//! The protocol by which Rust peers exchange their scoped API tokens. Each message is one line of JSON.
//!
//! ```text
//!  initiator                 responder
//!      Hello     ──────────►
//!                ◄──────────  Offer      its records, unless the digests are equal
//!      records   ──────────►             only if the offer asks for them
//!                ◄──────────  true       when they are stored
//! ```

use cluster_compat::types::Token;
use serde::{Deserialize, Serialize};

/// Protocol id of the token exchange. Go peers do not support it.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/tokens/1.0.0";

/// A token as it is stored and exchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    #[serde(flatten)]
    pub token: Token,
    /// SHA-256 of the secret, in hexadecimal.
    pub sha256: String,
}

/// The first message of a token exchange, sent by the initiator.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Identifies the cluster, so that different clusters with the same secret do not exchange tokens.
    pub cluster: String,
    /// A digest of all records of the initiator.
    pub digest: String,
}

/// The response to [`Hello`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    /// All records of the responder, or `None` if both peers have the same digest.
    pub records: Option<Vec<Record>>,
    /// Whether the responder trusts the initiator and waits for its records.
    pub wants_records: bool,
}
