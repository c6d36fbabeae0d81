//! The command lines: what was typed becomes calls of the rooms below.
//!
//! ```text
//!   arguments ─ table::App::parse ─┬─ Done: help, version, usage errors
//!                                  └─ Run ─ service │ ctl │ follow │ repl ─ exit::finish ─ exit code
//! ```
//!
//! - [`table`] describes programs, commands and flags once, for parsing, help and tests; `help` prints the pages.
//! - [`exit`] has the final messages: `error <doing>: <cause>` and the exit codes scripts depend on.
//! - [`service`] is `ipfs-cluster-service`, [`ctl`] is `ipfs-cluster-ctl`, [`follow`] is `ipfs-cluster-follow`, [`repl`]
//!   is `ipfs-cluster-repl`.
//! - `complete` and `man` print completions for shells and manual pages from the same tables.
//!
//! The tables and the commands of ctl are the shell's too, and live with it in `cluster_repl::cli`.
//!
//! Nothing here decides how a cluster works; a command reads, calls, prints.

use std::path::Path;
use std::process::ExitCode;

use cluster_repl::cli::{complete, help, man, offers};
pub use cluster_repl::cli::{exit, table};

pub mod ctl;
mod folder;
pub mod follow;
pub mod repl;
pub mod service;

/// The program by whose name it was called: a link of another program's name makes `ipfs-cluster-service` that program, and so
/// a package needs no copy of it for each.
pub fn main() -> ExitCode {
    let called = std::env::args_os().next().unwrap_or_default();
    match Path::new(&called).file_name().and_then(|name| name.to_str()) {
        Some("ipfs-cluster-ctl") => ctl::main(),
        Some("ipfs-cluster-follow") => follow::main(),
        Some("ipfs-cluster-repl") => repl::main(),
        _ => service::main(),
    }
}
