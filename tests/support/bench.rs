//! Helpers for the benchmarks that run peers as processes.

pub mod daemon;
pub mod measure;
