//! The cluster peer: it implements `ClusterApi` on top of a consensus, a tracker and the network.
//!
//! It sees the consensus only through the `Consensus` trait, and the IPFS daemon only through Kubo's RPC.

pub mod allocator;
pub mod cluster;
pub mod informer;
pub mod placement;
pub mod tokens;
