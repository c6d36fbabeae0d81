//! Uploads: importing content, and sending its blocks to the IPFS daemons.

pub mod add;
pub(super) mod blocks;
mod charge;
pub(super) mod forecast;
mod holders;
pub(super) mod ingest;
pub(crate) mod received;
pub(super) mod running;
mod stall;
mod warning;
