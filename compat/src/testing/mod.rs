//! Test support for this and other crates: fake clusters and daemons, golden replay and small
//! helpers.

pub mod chance;
pub mod clock;
pub mod cluster;
mod commands;
pub mod events;
pub mod golden;
pub mod kubo;
pub mod samples;
pub mod served;
mod skip;
pub mod wait;

pub use self::commands::{KuboCommand, kubo_commands};
pub use self::skip::{program_of, skip, take_skipped};
