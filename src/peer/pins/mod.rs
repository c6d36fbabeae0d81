//! The pinset: reading it, allocating its pins, counting their replicas, and making backups.

pub mod allocate;
pub(super) mod backup;
pub(super) mod choices;
pub(super) mod claim_placement;
pub mod parts;
pub(super) mod pinset_watch;
pub mod reader;
pub(super) mod replicas;
pub(super) mod sharded;
