//! The command lines of the four programs, the shell, and their configuration files.

mod adopt;
mod cli_recordings;
mod command_reference;
mod commands;
mod completion;
mod config_files;
pub(crate) mod ctl;
mod first_start;
mod follow;
mod get;
mod http_proxy;
mod missing_directory;
mod service_user;
mod shell;
mod state_commands;
mod terminal;
mod up;
