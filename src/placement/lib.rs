//! Placement: decides which peers hold which pins, and changes allocations safely.
//!
//! [`allocator`] chooses the peers of a new pin. The rest of the crate acts on existing pins:
//!
//! ```text
//!   scanner (repair, failed replicas, surplus) ─┐
//!   drains (drain, replace, leaving) ───────────┼─► controller ─► plan ─► permits ─► writer
//!   moves (pin move, rebalance, failback) ──────┘                            │
//!   handover, holders, coverage, replicas ───────────────────────────────► inquiry ─► custody
//! ```
//!
//! The policies on the left only select pins. The `controller` reconciles each of them, and the
//! pure function in `plan` proposes every step. Whoever wants to let a copy go begins an `inquiry`,
//! which collects the evidence for the release rule. `docs/design/placement.md` is the design
//! document. The main invariants are:
//! - A peer leaves the allocations only with a permit from the release rule.
//! - The next step follows from the allocations and the view, so another peer can continue what
//!   this one began.
//! - Every write is conditional on the pin that was read. A concurrent write by a user wins.

pub mod allocator;
mod batches;
mod closest;
mod conditions;
mod context;
mod controller;
mod copies;
mod coverage;
mod depth;
mod directives;
mod download_events;
mod drains;
mod exchange;
mod failback;
mod failed_replicas;
mod failed_targets;
mod handover;
mod holders;
mod inquiry;
mod ipns_keys;
mod mfs_root;
mod move_commands;
mod moves;
mod peer_commands;
mod permits;
mod plan;
mod privacy;
mod probe;
pub mod queries;
mod rate_limit;
mod rebalance;
mod rebalance_plan;
mod remote_checks;
mod replicas;
mod repo_stats;
mod reports;
mod scanner;
mod service;
mod sizes;
mod space;
mod statements;
mod verification;
mod view;
mod waits;
mod writer;

pub use self::closest::n_closer;
pub use self::conditions::{Conditions, RepairState};
pub use self::context::FREE_SPACE;
pub use self::depth::DepthChange;
pub use self::holders::Holders;
pub use self::mfs_root::{has_mfs_gaps, read_mfs_root};
pub use self::move_commands::MoveCommands;
pub use self::peer_commands::PeerCommands;
pub use self::privacy::MemberPrivacy;
pub use self::service::{Placement, PlacementArgs};
pub use self::statements::Acceptance;
pub use self::view::ClusterView;
