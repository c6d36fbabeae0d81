//! Code with which the tests drive browsers, terminals, raw sockets and other peers.

pub(crate) mod browser;
pub(crate) mod go_build;
pub(crate) mod local_node;
pub(crate) mod multipart;
pub(crate) mod raw_http;
#[path = "../../../repl/tests/it/replay.rs"]
pub(crate) mod replay;
pub(crate) mod scripted_peer;
pub(crate) mod terminal;
