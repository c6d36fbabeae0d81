//! Foundations for all other crates: named tasks, logs, metrics, traces and protobuf encoding.

pub mod batch;
pub mod checks;
pub mod machine;
pub mod observe;
pub mod protobuf;
pub mod runtime;
pub mod task;
