//! The write path.

pub(super) mod callers;
pub(super) mod edit;
pub(super) mod fetch;
pub(super) mod owners;
pub(super) mod upper_pins;
pub(super) mod writer;
