//! Snapshot transfer: a Rust peer downloads another Rust peer's pinset instead of merging its DAG
//! node by node.
//!
//! [`client`] decides when to download a snapshot. [`context`] then finds the DAG nodes that only
//! one of the peers has merged, [`key_tree`] the keys that differ, and [`rows`] downloads those
//! keys. All pass their results to the worker, in the steps defined in [`install`]. [`history`]
//! later downloads the hashes that a snapshot has left out.
//!
//! [`server`] and [`context_server`] respond, and [`lease`] keeps the blocks that their clients
//! will need next. [`diff`] lists the keys on which two peers differ.

pub(crate) mod client;
mod context;
mod context_server;
pub(crate) mod diff;
pub(crate) mod digests;
pub(crate) mod history;
pub(crate) mod install;
mod key_tree;
pub(crate) mod lease;
mod progress;
pub(crate) mod response;
mod rows;
pub(crate) mod server;
