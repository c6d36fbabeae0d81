//! The violations of faults that are known and not yet fixed. They do not fail the run.
//!
//! The fix of a fault removes its row. A release needs an empty list.

use super::findings::Finding;

pub(super) const KNOWN_VIOLATIONS: &[(Finding, &str)] = &[];
