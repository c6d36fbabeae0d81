//! Command lines as tables, and the commands of ctl: what every program of the project parses and prints with.
//!
//! - [`table`] describes programs, commands and flags once, for parsing, help and tests; [`help`] prints the pages.
//! - [`complete`] and [`man`] print completions for shells and manual pages from the same tables; [`offers`] has the
//!   words that completions ask the program for.
//! - [`exit`] has the final messages: `error <doing>: <cause>` and the exit codes scripts depend on.
//! - [`ctl`] is `ipfs-cluster-ctl` but for the process around it; the shell runs the same commands.

pub mod complete;
pub mod ctl;
pub(crate) mod declare;
pub mod exit;
pub mod help;
pub mod man;
pub mod offers;
pub mod table;
mod values;
