//! Working with Go peers, and migrating from them.

pub(crate) mod cluster;
mod crdt_oracle;
mod differential;
mod gossip_frames;
mod interop_crdt;
mod interop_net;
mod metrics;
mod migrate;
mod parity;
mod replica_checks;
mod rolling_migration;
mod takeover;
