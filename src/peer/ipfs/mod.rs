//! The members' IPFS daemons: their connections, repositories, temporary pins, MFS and IPNS
//! records.

pub(super) mod collection_gate;
pub(super) mod content;
pub(super) mod daemon_connector;
pub(super) mod daemon_link;
pub(super) mod daemons;
pub(super) mod gc_windows;
mod holders;
pub(super) mod ipns;
pub(super) mod mfs;
pub(super) mod orphans;
mod reader;
pub(super) mod repos;
mod scattered;
pub(super) mod temp_pins;
