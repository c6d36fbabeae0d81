//! Test support for this and other crates: fake clusters and daemons, golden replay and small
//! helpers.

pub mod golden;
pub mod served;

pub use cluster_api::testing::{cluster, events};
pub use cluster_http::testing::kubo;
pub use cluster_types::testing::{
    KuboCommand, chance, clock, kubo_commands, program_of, samples, skip, take_skipped, wait,
};
