//! Command-line parsing and help for all programs of the project, and the commands of ctl.
//!
//! - [`table`] parses command lines from declarations of programs, commands and flags. [`help`]
//!   renders their help pages.
//! - [`complete`] and [`man`] generate shell completion scripts and manual pages from the same
//!   declarations. [`offers`] supplies the values that those scripts request at run time.
//! - [`arity`] finds arguments that a command does not take, and [`empty`] refuses empty ones.
//!   [`overwrite`] protects existing files. `habits` responds to what people type from other tools.
//! - [`exit`] prints final messages (`error <doing>: <cause>`) and defines exit codes, on which
//!   scripts depend.
//! - [`ctl`] implements the commands of `ipfs-cluster-ctl`. The shell runs the same commands.

pub mod arity;
pub mod complete;
pub mod ctl;
pub(crate) mod declare;
pub mod empty;
pub mod exit;
pub(crate) mod habits;
pub mod help;
pub mod man;
pub mod overwrite;
pub mod table;
mod values;

// The `offers` module (dynamic tab completion) is defined in `shell` because it uses the shell's
// completion code. `cli` only re-exports it.
pub use crate::shell::offers;
