//! Tests of the three HTTP APIs, against a fake cluster and a fake daemon.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod deviations;
mod events;
mod hostile;
mod openapi;
mod pinsvc;
mod proxy;
mod query;
mod replay;
mod rest;
mod types;
