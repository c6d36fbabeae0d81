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

use cluster_types::{Party, Token};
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
    /// Who created the token. Empty in the records that earlier releases have stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// The names that the token is limited to publishing, for lists only. The limit itself is a
    /// part of the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// What the token of a share may read, as a CID and a percent-encoded path. It is no part of
    /// the secret, because the CID of a directory would reveal all of it. A peer that has the
    /// record without this key refuses the share. A share of the current version of a name has that
    /// name in place of the CID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share: String,
    /// What keeps a share alive. The records that earlier releases have stored lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<ShareState>,
    /// Where the file of a share into a folder is. Release 0.4.0 drops this key, so it is merged
    /// apart from `link`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<SharePlace>,
    /// The quota of the token's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

/// A setting of a guest's quota. Among the tokens with one name, the greatest setting wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Quota {
    /// The time of the setting in Unix milliseconds, made greater than that of the one it replaces.
    pub revision: u64,
    /// The limit, or `None` if it has been lifted.
    pub bytes: Option<u64>,
}

/// What keeps a share alive, and whether it has ended. Of two states, the greater one wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareState {
    /// Counts the changes. It is 0 if another peer than the share's creator has derived the state.
    pub revision: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<ShareEnding>,
    pub source: ShareSource,
}

/// How far a share has followed its file through a folder. Of two places, the greater one wins.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SharePlace {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<MovedShare>,
    /// The events and rollbacks of the folder up to this stamp have been applied.
    pub stamp: u64,
    /// Whether the file had left the folder before it was shared from an earlier version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
}

/// A share whose file has had another path or folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MovedShare {
    /// Takes the place of [`Record::link`], which then only tells release 0.4.0 what to do. Its
    /// source names the present folder.
    pub state: ShareState,
    /// The present path, written as in [`cluster_types::byte_text`].
    pub path: String,
}

/// What a share was made from. Each `name` is the ID of a folder or a site.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShareSource {
    /// A pin, which the party `owner` or the users must keep.
    Pin { owner: Party },
    /// A version of a name. A claim of the share keeps the shared file or directory, whose CID is
    /// `content`. Only rollbacks with a higher stamp than `stamp` concern the share.
    Version {
        name: String,
        content: String,
        stamp: u64,
        since: NameMark,
    },
    /// Whatever version of a name is current.
    Latest { name: String, since: NameMark },
}

/// The number and the ID of a name's newest version when a share was made, or zeros. They tell the
/// name from a later one that is spelled alike.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameMark(pub u64, pub u64);

/// The removal that has ended a share, so that undoing it can bring the share back.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShareEnding {
    /// The pin that kept the content was removed.
    Pin,
    /// The versions with these IDs and those between them were removed. If a whole folder went to
    /// the trash, both are the stamp of that removal.
    Versions { first: u64, last: u64 },
    /// The change with this `stamp` has left the version `from` for one without the share's path.
    /// `from` is empty if an event of the journal says what has happened.
    Path { from: String, stamp: u64 },
    /// The removal can no longer be undone.
    Final,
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
