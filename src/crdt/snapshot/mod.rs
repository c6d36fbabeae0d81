//! Snapshot transfer: a Rust peer downloads another Rust peer's pinset instead of merging its DAG
//! node by node.
//!
//! [`client`] downloads a snapshot from [`server`], and passes it to the worker in the steps
//! defined in [`install`]. [`digests`] limits the transfer to the key ranges that differ, and
//! [`diff`] lists the differing keys.

pub(crate) mod client;
pub(crate) mod diff;
pub(crate) mod digests;
pub(crate) mod install;
pub(crate) mod server;
