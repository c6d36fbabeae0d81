//! Raft clusters of peer processes.

pub(crate) mod basics;
mod faults;
mod fresh_member;
mod full_member;
mod isolation;
mod joins;
mod lifecycle;
pub(crate) mod quorum;
