//! Translates between the names that people use and the CIDs and peer IDs that the API uses.
//!
//! Before a command runs, [`names`] replaces pin names with CIDs, and [`peer_names`] replaces peer
//! names with IDs. For output, [`labels`] finds the name to show for a pin. The shell uses the same
//! lookups.
//!
//! `located` looks in folders before pins, and `find` is the command that searches both.

pub(crate) mod find;
pub mod labels;
pub(crate) mod located;
pub mod names;
pub(crate) mod namesakes;
pub(crate) mod ownership;
pub mod peer_names;
