//! Pins that were removed or have expired, and the result of restoring one.

use serde::{Deserialize, Serialize};

use super::{FileInfo, Pin};
use crate::go::time::Time;

/// A pin that a peer remembers after its removal.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RemovedPin {
    /// The pin as it was before its removal.
    pub pin: Pin,
    /// When the peer applied the removal.
    pub removed_at: Time,
    /// The size, kind and file name. `GET /removed` reports them only with `files=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<FileInfo>,
    /// Whether the content is still there. `GET /removed` reports it only with `content=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<ContentState>,
}

impl RemovedPin {
    /// Creates the record of a removal.
    pub const fn new(pin: Pin, removed_at: Time) -> Self {
        Self {
            pin,
            removed_at,
            file: None,
            content: None,
        }
    }
}

/// The result of restoring a removed pin.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RestoredPin {
    /// The pin as it is now, or as it was if `error` is set.
    pub pin: Pin,
    /// Whether the cluster's IPFS daemons still have the content.
    pub content: ContentState,
    /// Whether an expiry time had passed, and was therefore removed.
    #[serde(default)]
    pub was_expired: bool,
    /// Why the pin was not restored. Empty if it was.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl RestoredPin {
    /// Creates the result for a pin that was restored.
    pub const fn new(pin: Pin, content: ContentState, was_expired: bool) -> Self {
        Self {
            pin,
            content,
            was_expired,
            error: String::new(),
        }
    }

    /// Creates the result for a pin that could not be restored.
    pub const fn failed(pin: Pin, error: String) -> Self {
        Self {
            pin,
            content: ContentState::Unknown,
            was_expired: false,
            error,
        }
    }
}

/// Whether the cluster's IPFS daemons have all blocks of a DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ContentState {
    /// At least one daemon has all blocks.
    Present,
    /// Every daemon was asked, and none has all blocks.
    Missing,
    /// No daemon is known to have all blocks, but some could not be asked or did not finish
    /// checking in time.
    #[serde(other)]
    Unknown,
}
