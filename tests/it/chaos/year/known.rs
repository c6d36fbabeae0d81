//! The violations of faults that are known and not yet fixed. They do not fail the run.
//!
//! The fix of a fault removes its row. A release needs an empty list.

use super::findings::Finding;
use super::growth::Quantity;

pub(super) const KNOWN_VIOLATIONS: &[(Finding, &str)] = &[
    (
        Finding::Growth(Quantity::DatabaseKib),
        "The database keeps the history of all changes until that is very large.",
    ),
    (
        Finding::Growth(Quantity::NewMemberKib),
        "A new member fetches the history of all changes, and not only the pins.",
    ),
];
