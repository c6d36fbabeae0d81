//! Commands that show and manage the members, the health and the API tokens of a cluster.
//!
//! | module | commands |
//! | --- | --- |
//! | `peers` | `id`, `version`, `peers ls`, `peers rm`, `peers admit` |
//! | `health`, `graph`, [`summary`] | most `health` commands, `ipfs gc` |
//! | `activity`, `events` | `activity`, `events` |
//! | `mfs` | `ipfs restore-mfs` |
//! | `space` | `du` |
//! | `tokens` | `token create`, `token ls`, `token quota`, `token revoke` |

pub(super) mod activity;
pub(super) mod events;
mod graph;
pub mod headlines;
pub(super) mod health;
pub(super) mod mfs;
pub(super) mod peers;
pub(crate) mod space;
pub mod summary;
pub(super) mod tokens;
