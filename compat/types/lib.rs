//! The data of IPFS Cluster, and the formats of Go that clients can observe. Every other crate
//! depends on this one.
//!
//! The types of the REST API, such as [`Pin`] and [`GlobalPinInfo`], are defined in [`model`] and
//! are imported from the crate root. Library users reach them through `cluster_compat`.
//!
//! | module | contents |
//! | --- | --- |
//! | [`api`] | the arguments, results and errors of the trait `ClusterApi` |
//! | [`rpc`] | the errors, constants and CID formats of Kubo's RPC API |
//! | [`headers`] | the HTTP headers with which Rust peers and clients recognise each other |
//! | [`go`] | Go's JSON, times, query strings and sizes |
//! | [`text`], [`byte_text`], [`values`] | text as users save, type and read it |
//! | [`file`](mod@file), [`backup`] | atomic replacement of files, and the backup format |
//! | [`backoff`] | the pauses between retries |
//!
//! Nothing here opens a socket or reads the configuration.

#[cfg(not(unix))]
compile_error!(
    "ipfs-cluster-rs needs a Unix system. On Windows, build and run it in WSL 2 or a Linux \
     container."
);

pub mod api;
pub mod backoff;
pub mod backup;
pub mod byte_text;
pub mod file;
pub mod go;
pub mod headers;
pub mod model;
pub mod rpc;
pub mod sort;
pub mod spellings;
#[cfg(feature = "testing")]
pub mod testing;
pub mod text;
pub mod values;
mod version;

pub use self::model::*;
pub use self::version::{build, set_build_commit};

/// Items that the other crates of the workspace need, and that `cluster_compat` does not export.
pub mod internal {
    pub use crate::model::page_size::FirstPage;
    pub use crate::model::query::folded;
    pub use crate::model::space::RepoUsage;

    /// For `#[serde(with = "as_text")]` on CIDs, peer IDs and addresses.
    pub mod as_text {
        pub use crate::model::as_text::{deserialize, serialize};
    }
}
