//! Command-line parsing and help for all programs of the project.
//!
//! - [`table`] parses command lines from the programs, commands and flags of [`declare`]. [`help`]
//!   renders their help pages.
//! - [`complete`] and [`man`] generate shell completion scripts and manual pages from the same
//!   declarations.
//! - [`arity`] finds arguments that a command does not take, and [`empty`] refuses empty ones.
//!   [`overwrite`] protects existing files. [`habits`] responds to what people type from other
//!   tools.
//! - [`exit`] prints final messages (`error <doing>: <cause>`) and defines exit codes, on which
//!   scripts depend.

pub mod arity;
pub mod complete;
pub mod declare;
pub mod empty;
pub mod exit;
pub mod habits;
pub mod help;
pub mod man;
pub mod overwrite;
pub mod table;
mod values;
