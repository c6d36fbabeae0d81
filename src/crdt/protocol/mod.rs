//! Messages of the two protocols that only Rust peers speak: DAG node streams and snapshot transfer.

pub mod nodes_pb;
pub mod set_pb;
