//! Foundations for all other crates: named tasks, the memory limit, logs, metrics, traces and
//! protobuf encoding.

pub mod memory;
pub mod observe;
pub mod protobuf;
pub mod task;
