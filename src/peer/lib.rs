//! The cluster peer, which implements `ClusterApi` on top of a consensus, a pin tracker and the
//! network.
//!
//! This crate uses the consensus only through the `Consensus` trait, and the IPFS daemon only
//! through Kubo's RPC API. The header of [`cluster`] lists the components of a peer.
//! `docs/design/placement.md` describes the design of [`placement`].

pub mod allocator;
pub mod cluster;
pub mod informer;
pub mod memory;
pub mod pinset_sync;
pub mod placement;
pub mod tokens;
pub mod trust;
