//! The members' IPFS daemons: their connections, repositories, temporary pins, MFS and IPNS
//! records.

pub(super) mod block_survey;
pub(super) mod collection_gate;
pub(super) mod content;
pub(super) mod daemon_connector;
pub(super) mod daemon_connection;
pub(super) mod daemons;
pub(super) mod download_watch;
pub(super) mod gc_windows;
pub(super) mod holders;
pub(super) mod ipns;
mod kept_blocks;
pub(super) mod mfs;
pub(super) mod orphans;
pub(super) mod partial_dag;
mod reader;
pub(super) mod repos;
mod spared_trash;
pub(super) mod temp_pins;
