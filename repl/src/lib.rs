//! The interactive `cluster>` shell, which also runs the commands of [`ctl`].
//!
//! Each layer imports only the layers below it:
//!
//! ```text
//! program, interactive    entry points and the read-eval-print loop
//! session                 session state; dispatches each statement to a command
//! shell::commands         shell commands; each takes only the state that it needs
//! shell                   line parser, filters, output pipeline, screen, connections, completion
//! ```
//!
//! - The shell extends the command table of [`ctl`], so no command is declared twice.
//! - All requests go through `RestClient`, even to a peer in the same process (`RestClient::over`).
//!   `format json` therefore shows exactly what the REST API sends.
//! - Output is streamed. Code that must buffer output has a limit, and reports an error that names
//!   the limit.
//! - Untrusted text reaches a terminal only through [`ctl::escape::clean`] or ctl's `Lines`, and is
//!   inserted into a command line only through [`ctl::escape::quote`].

mod banner;
mod interactive;
mod program;
mod session;
mod shell;

pub use self::program::{DialerOf, Env, Way, client_of, main, run, shell};
pub use self::session::{Session, SessionArgs};
pub use self::shell::editor::history_file;
pub use self::shell::host::{Address, Connector};
pub use self::shell::offers;
pub use self::shell::screen::{Screen, contents};
