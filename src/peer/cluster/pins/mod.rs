//! The pinset: reading it, allocating its pins, and the jobs that maintain it.

pub(super) mod allocate;
pub(super) mod backup;
pub(super) mod choices;
pub(super) mod conflicts;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod parts;
pub(super) mod pinset_watch;
pub(super) mod reader;
pub(super) mod replicas;
pub(super) mod shard_keeper;
pub(super) mod sharded;
pub(super) mod successors;
pub(super) mod undo;
