//! The operator's console: the `cluster>` shell, and the commands of ctl that it shares.
//!
//! ```text
//!   program (flags) ─┬─ interact (terminal) ─ editor ─┐
//!                    └─ a script ─────────────────────┴─ Session ─ parse ─ commands (the one table)
//!                                                          │
//!         ctl's commands, pins, why, errors, diff, … ◄─────┘
//!             └─ answers (rows, text, JSON) ─ Pipe (head, sort, …) ─ table · json · csv ─ Screen
//! ```
//!
//! - The table in [`cli::ctl`] is ctl's; the shell adds its own commands to it, and nothing is listed twice.
//! - A cluster is queried through `RestClient` alone, also one in this process (`RestClient::over`): what `format json`
//!   shows is what travels.
//! - Answers are passed on as they come; code that has to hold them is bounded, and prints its limit.
//! - Text of others gets to a terminal only through `escape::clean` or ctl's `Lines`, and into a command line only
//!   through `parse::quote`.

pub mod answer;
mod banner;
mod calls;
pub mod cli;
mod commands;
mod completion;
mod connect;
mod csv;
mod diff;
mod editor;
mod errors;
mod escape;
mod filter;
mod guard;
mod help;
mod interact;
mod live;
mod named;
mod news;
mod own;
mod parse;
mod pins;
mod pipe;
mod program;
mod screen;
mod script;
mod session;
mod table;
mod top;
mod view;
mod watch;
mod why;

pub use self::editor::history_file;
pub use self::program::{DialerOf, Env, Way, client_of, main, run, shell};
pub use self::screen::{Screen, contents};
pub use self::session::{Address, Connector, Session, SessionArgs};
