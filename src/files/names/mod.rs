//! Published names. A version is a claim, so a name has no state outside the pinset.
//!
//! ```text
//!   api ──────┬─► Publisher ─► PinWriter ─► pinset ─► NameDirectory ─┬─► PublishedNames
//!   Follower ─┘                    ▲                                 │   (gateway, IPNS)
//!                                  └── activate, release ── Switcher ◄┘
//! ```
//!
//! Claims know a folder only by its ID. Users, hosts, keys and tokens know it only by its name, and
//! the `Roster` connects the two.
//!
//! `docs/design/writes.md` explains the design.

mod api;
mod bindings;
pub(super) mod directory;
pub(super) mod draft;
pub(super) mod followed;
mod follower;
mod handle;
pub(super) mod ipns;
mod naming;
pub(super) mod publisher;
mod rollback;
mod roster;
mod source;
mod switcher;

pub use self::handle::PublishedNames;
pub(crate) use self::publisher::FolderId;
