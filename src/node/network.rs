//! The node's dealings with other IPFS nodes.
//!
//! - `swarm` is the libp2p swarm. `listen`, `swarm_key` and `swarm_options` prepare its settings.
//! - `fetch` finds providers, and gets blocks over Bitswap or HTTP.
//! - `providers` announces to the DHTs the blocks that `provide_strategy` selects.
//! - `peering` redials chosen peers. `peer_lists` stores what RPC clients change about them and the
//!   bootstrap list.
//! - `connectivity` keeps the node in the public DHT, and reports whether it is.

pub(crate) mod connectivity;
pub(crate) mod fetch;
pub(crate) mod listen;
pub(crate) mod peer_lists;
pub(crate) mod peering;
pub(crate) mod provide_strategy;
pub(crate) mod providers;
pub(crate) mod swarm;
pub mod swarm_key;
pub(crate) mod swarm_options;
