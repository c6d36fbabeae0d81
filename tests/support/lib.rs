//! Helpers shared by the tests and benchmarks of the workspace.
//!
//! This crate must not depend on the root package or on a crate under `src/`: those crates use it
//! in their own tests. Fakes that need no child process are in `cluster_compat::testing`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failure in a helper should fail the test"
)]

pub mod bench;
pub mod hosts;
pub mod kubo;
mod members;
mod peer;
mod ports;
pub mod tree;

pub use cluster_compat::testing::wait::{eventually, eventually_within};
pub use test_recipes as recipes;

pub use self::members::Members;
pub use self::peer::{
    ON_LOOPBACK, Peer, Reply, SECRET, cid, keep_requesting, program, send, service, set_member,
    spawn_quiet, tolerate_stalls, with_file, write_script,
};
pub use self::ports::free_port;

/// Returns the number in an environment variable, if that is set.
pub fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is not a number: {text:?}")))
}
