//! Whole clusters in one process, on simulated time. `docs/design/simulation.md` describes the
//! model.
//!
//! The peers run the real `peer`, `placement`, `members` and `tracker` crates, the real CRDT core
//! and the real client of Kubo's API, with the default timers. `harness` replaces only the network,
//! the disks and the IPFS daemons.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod harness;
mod histories;
mod isolation;
mod scenarios;
