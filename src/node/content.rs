//! The node's content: how requests read it, and how it is pinned, edited, withheld and repaired.
//!
//! - `source` reads a block from the repository, or fetches it.
//! - `pins` fetches a whole DAG and then records the pin. `mfs` is the mutable file system.
//! - `denylist` withholds content from the gateway and from Bitswap.
//! - `heal` fetches lost blocks again, and `monitor` reports on it and on the block store.
//! - `collection_gate` makes garbage collections wait for the cluster peer.

pub(crate) mod collection_gate;
pub(crate) mod denylist;
pub(crate) mod heal;
pub(crate) mod mfs;
pub(crate) mod monitor;
pub(crate) mod pins;
pub(crate) mod source;
