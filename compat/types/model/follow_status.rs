//! The state of a published name that one peer keeps up to date from a source.

use serde::{Deserialize, Serialize};

use crate::go::time::Time;

/// What a peer found when it last checked the source of a followed name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FollowStatus {
    /// The `/ipns/` path of the source.
    pub source: String,
    /// When the last check ended, or `None` if none has since the peer started.
    pub checked_at: Option<Time>,
    /// The outcome of the check.
    pub state: FollowState,
    /// The reason for the state and what to do, or empty.
    pub detail: String,
}

/// The outcome of checking a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FollowState {
    /// The peer resolves the source, or fetches and measures its content.
    #[default]
    Checking,
    /// The source points to the current version.
    UpToDate,
    /// A version waits for its replicas.
    Pending,
    /// The operator has chosen another version since the source last changed.
    Differs,
    /// The content of the source is too large or too small.
    Refused,
    /// The source could not be resolved, fetched or published.
    Failed,
}

impl FollowState {
    /// Returns the words that users see.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Checking => "checking",
            Self::UpToDate => "up to date",
            Self::Pending => "pending",
            Self::Differs => "differs",
            Self::Refused => "refused",
            Self::Failed => "failed",
        }
    }
}
