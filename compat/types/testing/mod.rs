//! Test support that needs no network: seeded randomness, a simulated clock, samples and waiting.

pub mod chance;
pub mod clock;
mod commands;
pub mod samples;
mod skip;
pub mod wait;

pub use self::commands::{KuboCommand, kubo_commands};
pub use self::skip::{program_of, skip, take_skipped};
