//! Tests of the IPFS proxy with a fake cluster and a fake daemon. The `replay` test target covers
//! the recordings.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed test may panic"
)]

mod access;
mod connections;
mod forwarding;
mod harness;
mod intercepted;
mod options;
