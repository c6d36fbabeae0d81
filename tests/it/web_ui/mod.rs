//! The web UI, in Chromium.

mod access;
mod actions;
pub(crate) mod basics;
mod faults;
mod files;
mod folders;
pub(crate) mod peers;
mod people;
mod privacy;
mod session;
mod trash;
mod viewer;
