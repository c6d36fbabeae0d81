//! The shell's commands. Each takes only the state that it needs, such as a connection and the
//! output pipeline.

pub(crate) mod connect;
pub(crate) mod ctl;
pub(crate) mod diff;
pub(crate) mod errors;
pub(crate) mod folders;
pub(crate) mod peers;
pub(crate) mod pins;
mod refresh_trigger;
pub(crate) mod settings;
pub(crate) mod top;
pub(crate) mod watch;
pub(crate) mod why;
