//! Commands that check and change which peers hold the replicas.
//!
//! [`audit`] finds pins with the wrong number of replicas, and [`orphans`] finds replicas that the
//! pinset does not assign. [`moves`] moves replicas between peers. [`maintenance`] prepares a peer
//! for planned downtime.

pub(super) mod audit;
pub(super) mod caveats;
pub(super) mod maintenance;
pub(super) mod moves;
pub(super) mod orphans;
