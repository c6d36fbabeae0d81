//! Tests of the three HTTP APIs, against a fake cluster and a fake daemon.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod browsers;
mod deviations;
mod events;
mod hostile;
mod openapi;
mod pinsvc;
mod proxy;
mod query;
mod replay;
mod rest;
mod tree;
mod types;

/// Makes room for a test with many connections. A login shell usually allows 1,024 open files.
fn allow_open_files() {
    use rustix::process::{Resource, getrlimit, setrlimit};

    // macOS rejects a higher soft limit.
    const N_FILES: u64 = 10_240;

    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(N_FILES).min(N_FILES);
    limit.current = limit.current.map(|current| current.max(wanted));
    setrlimit(Resource::Nofile, limit).unwrap();
}
