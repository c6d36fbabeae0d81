//! Reimplementations of the Go library behaviour that is visible to clients of ipfs-cluster.
//!
//! These modules parse and format JSON, times, query strings and sizes. Error messages match Go's,
//! because users see them.

pub mod duration;
pub mod json;
pub mod number;
pub mod path;
pub mod query;
pub mod quote;
pub mod size;
pub mod syntax;
pub mod system;
pub mod time;
