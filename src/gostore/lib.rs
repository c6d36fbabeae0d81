//! Reads the data directories of the Go implementation. `docs/design/takeover.md` describes what is
//! done with them.
//!
//! ```text
//!   pebble (and LevelDB) ─┬─▶ merge ─▶ Store: sorted keys and values ─▶ crdt: DAG nodes, heads and the set
//!   badger (1 and 3) ─────┘
//!   raft: snapshot and BoltDB log ─▶ members, last log position and pins
//! ```
//!
//! Invariants:
//! - No file of the Go peer is created, changed or removed. Temporary files go to a directory that
//!   the caller names.
//! - A directory that a running Go peer has locked is refused.
//! - Every stored checksum of the data that is read is verified. Anything unknown or damaged is an
//!   error that names the file. Only the unfinished last write of a log is dropped, as the Go
//!   libraries do after a crash.
//! - Memory holds one block of each sorted run and one log record. Logs are sorted externally.

mod badger;
mod bytes;
pub mod crdt;
mod directory;
mod error;
pub mod fuzzing;
mod merge;
mod pebble;
pub mod raft;
mod store;
#[cfg(test)]
mod tests;

pub use self::directory::{Fingerprint, has_files};
pub use self::error::{Error, Fault};
pub use self::store::Store;
