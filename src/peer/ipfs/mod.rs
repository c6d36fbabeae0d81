//! The members' IPFS daemons: their connections, repositories and temporary pins.

pub(super) mod block_survey;
pub(super) mod collection_gate;
pub mod content;
pub(super) mod daemon_connection;
pub(super) mod daemon_connector;
pub mod daemons;
pub(super) mod download_watch;
pub(super) mod gc_windows;
pub mod holders;
mod kept_blocks;
pub mod keys;
pub(super) mod orphans;
pub(super) mod partial_dag;
mod reader;
pub(super) mod repos;
mod spared_trash;
pub(super) mod temp_pins;
