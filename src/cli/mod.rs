//! The command-line programs: they parse arguments, call the other crates and print the results.
//!
//! ```text
//!   arguments ─ table::App::parse ─┬─ Done: help, version, usage errors
//!                                  └─ Run ─ service │ ctl │ follow │ repl ─ exit::finish ─ exit code
//! ```
//!
//! - [`table`] defines programs, commands and flags once, for parsing, help pages and tests.
//! - [`exit`] prints the final `error <operation>: <cause>` message and sets the exit codes that
//!   scripts depend on.
//! - [`service`], [`ctl`], [`follow`] and [`repl`] each implement the `ipfs-cluster-*` program of
//!   that name.
//!
//! The crate `args` has the parser, and generates help pages, shell completions and manual pages
//! from the tables. The crate `ctl` has the commands of `ipfs-cluster-ctl`, which the shell shares.
//!
//! This module contains no cluster logic.

use std::path::Path;
use std::process::ExitCode;

use args::{complete, help, man};
pub use args::{exit, table};

pub mod ctl;
pub mod follow;
mod paths;
pub mod repl;
pub mod service;
#[cfg(test)]
mod tests;

/// Runs the program that matches the name of the executable. Packages can therefore ship
/// `ipfs-cluster-service` alone, with links for the other programs.
pub fn main() -> ExitCode {
    let called = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&called)
        .file_name()
        .and_then(|name| name.to_str());

    match name {
        Some("ipfs-cluster-ctl") => ctl::main(),
        Some("ipfs-cluster-follow") => follow::main(),
        Some("ipfs-cluster-repl") => repl::main(),
        _ => service::main(),
    }
}

/// Passes the commit that `build.rs` found to [`cluster_compat::build`]. Each program calls this
/// first.
fn set_build_commit() {
    cluster_compat::set_build_commit(env!("IPFS_CLUSTER_COMMIT"));
}
