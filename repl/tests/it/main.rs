//! Tests of the whole shell, against in-memory clusters.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod large;
mod replay;
mod terminal;
mod transcripts;
