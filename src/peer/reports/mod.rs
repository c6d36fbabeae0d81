//! Reports that are gathered from the members: statuses, audits and diagnostics.

pub(super) mod audit;
pub(super) mod diagnostics;
mod listed_losses;
pub(super) mod status;
mod unobserved;
