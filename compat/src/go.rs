//! Reimplementations of the Go library behaviour that is visible to clients of ipfs-cluster.

pub use cluster_types::go::{duration, json, number, path, query, quote, size, system, time};

/// A JSON parser that preserves key order and reports the same errors as Go's `encoding/json`.
pub mod syntax {
    pub use cluster_types::go::syntax::error_of;
}
