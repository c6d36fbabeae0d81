//! Uploads: importing content, and sending its blocks to the IPFS daemons.

pub(super) mod add;
pub(super) mod blocks;
pub(super) mod ingest;
mod protection_gaps;
pub(super) mod received;
pub(super) mod running;
mod stall;
