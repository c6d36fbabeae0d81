//! The members' IPFS daemons: their connections, repositories, temporary pins and MFS.

pub(super) mod daemon_connector;
pub(super) mod daemons;
pub(super) mod gc_windows;
pub(super) mod mfs;
pub(super) mod orphans;
pub(super) mod repos;
pub(super) mod temp_pins;
