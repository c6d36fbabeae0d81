//! JSON responses of Kubo's RPC API that both the IPFS proxy and the embedded IPFS node produce.

use serde::{Deserialize, Serialize};

/// A CID in Kubo's JSON link format: `{"/":"Qm…"}`.
#[derive(Debug, Clone, Serialize)]
pub struct Link {
    /// The CID as text.
    #[serde(rename = "/")]
    pub cid: String,
}

/// The body of a Kubo error response.
#[derive(Debug, Serialize)]
pub struct KuboError<'a> {
    #[serde(rename = "Message")]
    message: &'a str,
    #[serde(rename = "Code")]
    code: u8,
    #[serde(rename = "Type")]
    kind: &'static str,
}

impl<'a> KuboError<'a> {
    /// Creates an error. `code` is 1 for a client error and 0 for a server error.
    pub const fn new(message: &'a str, code: u8) -> Self {
        Self {
            message,
            code,
            kind: "error",
        }
    }
}

/// The response of `repo/stat`.
#[derive(Debug, Serialize)]
pub struct RepoStat {
    /// Total size of all blocks in bytes.
    #[serde(rename = "RepoSize")]
    pub repo_size: u64,
    /// The configured size limit of the repository in bytes.
    #[serde(rename = "StorageMax")]
    pub storage_max: u64,
    /// The repository's block count, path and format version.
    #[serde(flatten)]
    pub details: RepoDetails,
}

/// The fields of `repo/stat` that are empty if `size-only` is set.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RepoDetails {
    /// Number of blocks in the repository.
    #[serde(rename = "NumObjects")]
    pub num_objects: u64,
    /// Path of the repository directory.
    #[serde(rename = "RepoPath")]
    pub repo_path: String,
    /// Version of the repository format, such as `fs-repo@18`.
    #[serde(rename = "Version")]
    pub version: String,
}

/// One line of the `repo/gc` response: a removed block or an error.
#[derive(Debug, Serialize)]
pub struct RemovedBlock {
    /// CID of the removed block.
    #[serde(rename = "Key")]
    pub key: Option<Link>,
    /// The error message, if a block could not be removed.
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    pub error: String,
}
