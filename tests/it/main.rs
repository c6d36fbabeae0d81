//! Integration tests: subsystems working together, and peer processes run as an operator would run
//! them.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod apis;
#[cfg(target_os = "linux")]
mod chaos;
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
