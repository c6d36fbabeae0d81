//! Published names. A version is a claim, so a name has no state outside the pinset.
//!
//! ```text
//!   api ──────┬─► Publisher ─► PinWriter ─► pinset ─► NameDirectory ─┬─► PublishedNames
//!   Follower ─┘                    ▲                                 │   (gateway, IPNS)
//!                                  └── activate, release ── Switcher ◄┘
//! ```
//!
//! `docs/design/writes.md` explains the design.

mod api;
pub(super) mod directory;
pub(super) mod draft;
pub(super) mod followed;
mod follower;
mod handle;
pub(super) mod ipns;
pub(super) mod publisher;
mod source;
mod switcher;

pub use self::handle::PublishedNames;
