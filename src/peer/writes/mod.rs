//! The write path. Every change that a client or a job of this peer makes to a pin is a
//! [`Request`], and [`PinWriter::apply`] applies it. Only the placement controller writes
//! otherwise, and it changes only allocations.
//!
//! ```text
//!   authorise ─► forward to the coordinator ─► lock the CID ─► read ─► decide ─► allocate ─► protect ─► commit
//!   (request)    (coordinator)                 (locks)                 (decide)              (protection)
//! ```
//!
//! Invariants:
//! - A request changes only the claims that its party may change. `decide` enforces that, and does
//!   no I/O.
//! - In Raft mode, every write is conditional on what was read. In CRDT mode, only a pin with marks
//!   is. If another write displaces a claim that it had not seen, the claim is restored
//!   (`pending`).
//!
//! `docs/design/writes.md` explains the design.

mod coordinator;
mod decide;
pub mod fetch;
mod locks;
pub(super) mod pending;
pub(super) mod protection;
mod rate_limit;
mod request;
mod slow_clock;
mod writer;

pub use self::coordinator::EDIT;
pub use self::decide::UPLOAD_LIFETIME;
pub(super) use self::decide::covers;
pub use self::request::{Change, Guests, Request, Source};
pub(super) use self::request::{check_round_trip, check_size};
pub use self::writer::PinWriter;
