//! The protocol by which Rust peers exchange their scoped API tokens. Each message is one line of
//! JSON.
//!
//! ```text
//!  initiator                 responder
//!      Hello     ──────────►
//!                ◄──────────  Offer      its records, unless the digests are equal
//!      records   ──────────►             only if the offer asks for them
//!                ◄──────────  true       when they are stored
//! ```

use cluster_types::Token;
use serde::{Deserialize, Serialize};

/// Protocol id of the token exchange. Go peers do not support it.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/tokens/1.0.0";

/// An API token in the form in which peers store and exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    #[serde(flatten)]
    pub token: Token,
    /// SHA-256 of the token's secret, in hexadecimal.
    pub sha256: String,
    /// Who created the token. Empty if that is unknown: earlier releases neither set this key nor
    /// pass it on.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// The names that the token is limited to publishing, for lists only. The limit itself is a
    /// part of the secret, because earlier releases do not pass this key on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// What the token of a link may read, as a CID and a percent-encoded path. It is no part of the
    /// secret, because the CID of a directory would reveal all of it. A peer that has the record
    /// without this key refuses the link.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share: String,
}

/// The first message of a token exchange, sent by the initiator.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Identifies the cluster, so that different clusters with the same secret do not exchange
    /// tokens.
    pub cluster: String,
    /// A digest of all token records of the peer that starts the exchange.
    pub digest: String,
}

/// The response to [`Hello`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    /// All token records of the responding peer, or `None` if the digests show that both peers have
    /// the same records.
    pub records: Option<Vec<Record>>,
    /// Whether the responding peer trusts the initiating peer and expects it to send its token
    /// records.
    pub wants_records: bool,
}
