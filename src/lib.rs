//! The programs of ipfs-cluster-rs: [`daemon`] builds a peer from the crates under `src/`, and
//! [`cli`] has the command lines.
//!
//! **To use a cluster from Rust, depend on [`cluster_compat`] instead.** It has the REST client,
//! the types and the configuration, and it needs neither libp2p's swarm nor a database.
//!
//! `ARCHITECTURE.md` has a map of the code.

pub mod cli;
pub mod daemon;
