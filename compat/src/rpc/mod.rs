//! The server side of Kubo's RPC conventions (`go-ipfs-cmds`), shared by the IPFS proxy and the embedded node.
//!
//! A [`Signature`](signature::Signature) declares a command, a [`Call`](call::Call) is a request that was checked
//! against it, and a [`Reply`](reply::Reply) is the output before HTTP framing.

pub mod add;
pub mod call;
pub mod commands;
pub mod encoder;
pub mod reply;
pub mod signature;

/// The Kubo version whose RPC API is implemented. Some clients check it.
pub const KUBO_VERSION: &str = "0.42.0";
