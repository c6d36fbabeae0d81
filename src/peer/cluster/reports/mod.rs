//! Reports that are gathered from the members: statuses, audits and diagnostics.

pub(super) mod audit;
pub(super) mod diagnostics;
pub(super) mod status;
mod unobserved;
