//! The background jobs that react to changes of the pinset and maintain it.
//!
//! | Module | Job |
//! | --- | --- |
//! | `events` | Passes each pinset change to the tracker, the event log and the jobs that need it. |
//! | `conflicts` | Resolves concurrent writes of one pin. |
//! | `expiry` | Ends expired claims, and unpins the pins that have no other. |
//! | `guest_garbage` | Collects garbage when that of a guest exceeds her quota. |
//! | `shard_keeper` | Restores the missing parts of sharded pins, and releases parts without a root. |
//! | `successors` | Releases a replaced pin once its successor is replicated. |
//! | `turns` | The queue of steps that members take in turn. |

pub(super) mod conflicts;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod guest_garbage;
pub(super) mod shard_keeper;
pub(super) mod successors;
pub mod turns;
