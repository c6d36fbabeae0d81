//! The programs of ipfs-cluster-rs: [`daemon`] builds a peer from the crates under `src/`, and [`cli`] has the command
//! lines.

pub mod cli;
pub mod daemon;
