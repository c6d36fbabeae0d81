//! The building blocks of the shell, and its commands. No module here depends on `Session`.

pub(crate) mod cache;
pub(crate) mod catalog;
pub(crate) mod commands;
mod completion;
pub(crate) mod destination;
pub(crate) mod directory;
pub(crate) mod editor;
pub(crate) mod error;
mod filter;
pub(crate) mod guard;
#[cfg(test)]
mod habits_tests;
pub(crate) mod health;
pub(crate) mod help;
pub(crate) mod host;
mod listing;
pub(crate) mod local_paths;
pub mod offers;
mod pager;
pub(crate) mod parse;
pub(crate) mod pipe;
pub(crate) mod removal;
pub(crate) mod resolve;
pub(crate) mod screen;
pub(crate) mod script;
