//! The server side of Kubo's RPC conventions (`go-ipfs-cmds`), shared by the IPFS proxy and the
//! embedded node.
//!
//! A [`Signature`](signature::Signature) declares a command, a [`Call`](call::Call) is a request
//! that was checked against it, and a [`Reply`](reply::Reply) is the output before HTTP framing.

pub mod add;
pub mod call;
pub mod commands;
pub mod lines;
pub mod reply;
pub mod signature;

pub use cluster_types::rpc::{KUBO_VERSION, MAX_PIN_NAME_BYTES, NOT_PINNED, encoder};
