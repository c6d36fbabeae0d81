//! Scripted situations, each with the result that an operator expects.

mod claims;
mod coordinators;
mod custody;
mod daemon_links;
mod drains;
mod evidence;
mod expiry;
mod file_info;
mod first_sync;
mod go_peers;
mod guests;
mod handover;
mod hardware;
mod lists;
mod lost_databases;
mod members;
mod moves;
mod names;
mod parties;
mod received_blocks;
mod reliance;
mod repair;
mod scale;
mod shards;
mod silence;
mod undo;
