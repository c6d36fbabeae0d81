//! The web UI, in Chromium.

mod access;
mod actions;
pub(crate) mod basics;
mod faults;
mod files;
pub(crate) mod peers;
mod privacy;
