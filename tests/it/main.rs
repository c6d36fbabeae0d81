//! Integration tests: subsystems working together, and peer processes run as an operator would run
//! them.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod apis;
mod deployment;
mod drivers;
mod exposure;
mod go;
mod network;
mod node;
mod programs;
mod proxy;
mod raft;
mod replicas;
mod storage;
mod uploads;
mod web_ui;
