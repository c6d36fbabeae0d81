//! The members: joining and removing them, staying connected to them, and exchanging pings and
//! metrics.

pub(super) mod alerts;
pub(super) mod connector;
pub(super) mod go_recovery;
pub(super) mod join;
mod lower_cluster;
pub mod members;
pub(super) mod peers;
pub(super) mod publisher;
pub mod removal;

pub use net::monitor::PING;
