//! Writes the content of a cluster to an off-site archive, and restores it.
//! `docs/design/archive.md` describes the format.
//!
//! ```text
//!             ┌─ fetch ──► writer ──► packs ──► load ──► catalog ──► walk ─┬─ verify, prune
//!  REST API ──┤                                                            │
//!             └─ upload ◄──────────────────── restore ◄────────────────────┘
//! ```
//!
//! Invariants:
//! - Every block is hashed before it is written, and again before it is restored.
//! - A pin counts as archived only if a walk of its DAG finds every block, and a manifest is
//!   written after its blocks.
//! - A block is deleted only if no run that is kept needs it, and the last run of every line is
//!   kept.
//! - A file is present, missing or unreadable. An unreadable one is damage, and never a reason to
//!   delete anything.
//! - Memory does not grow with the number of pins or blocks: those tables move to temporary files.
//! - A command is one future, which runs on one thread. Only hashing and file I/O use others.

mod aws;
mod block;
mod catalog;
mod clock;
mod create;
mod error;
mod fetch;
mod heal;
mod lineage;
mod load;
mod location;
mod lock;
mod manifest;
mod multipart;
mod pack;
mod progress;
mod proxy;
mod prune;
mod relocation;
mod requests;
mod restore;
mod retry;
mod scratch;
mod selection;
mod settings;
mod signer;
mod source;
mod storage;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod verify;
mod versions;
mod walk;
mod writer;

pub use self::aws::Env;
pub use self::create::{CreateOptions, create};
pub use self::error::{Error, Result};
pub use self::lineage::line_of;
pub use self::location::new_directory_note;
pub use self::lock::Context;
pub use self::manifest::{Run, ls};
pub use self::progress::Progress;
pub use self::prune::{PruneOptions, Pruned, prune};
pub use self::restore::{RestoreOptions, Restored, each_pin, restore};
pub use self::storage::Archive;
pub use self::verify::{Verified, has_known_damage, verify};
pub use self::versions::Versions;
