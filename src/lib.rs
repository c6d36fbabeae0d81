//! The programs of ipfs-cluster-rs: [`daemon`] builds a peer from the crates under `src/`, and
//! [`cli`] has the command lines.
//!
//! **To use a cluster from Rust, depend on [`cluster_compat`] instead.** It has the REST client,
//! the types and the configuration, and it needs neither libp2p's swarm nor a database.
//!
//! The other modules of this crate re-export the internals that earlier releases made public, so
//! that programs written against those releases still build. Nothing new is added to them.
//! `ARCHITECTURE.md` has a map of the code.

pub mod cli;
pub mod daemon;
mod released;

pub use self::released::*;
