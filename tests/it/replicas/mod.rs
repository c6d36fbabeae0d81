//! Keeping content: tracking, repair, moves, health and garbage collection.

mod gc_gate;
mod gc_races;
mod gc_waits;
pub(crate) mod handover;
mod health;
mod ipns_keys;
pub(crate) mod lost_blocks;
pub(crate) mod moves;
mod pin_tracker;
mod placement;
pub(crate) mod repair;
mod repair_scale;
