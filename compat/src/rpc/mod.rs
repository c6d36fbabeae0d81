//! The server side of Kubo's RPC conventions (`go-ipfs-cmds`), shared by the IPFS proxy and the
//! embedded node.
//!
//! A [`Signature`](signature::Signature) declares a command, a [`Call`](call::Call) is a request
//! that was checked against it, and a [`Reply`](reply::Reply) is the output before HTTP framing.

pub mod add;
pub mod call;
pub mod commands;
pub mod encoder;
pub mod lines;
pub mod reply;
pub mod signature;

/// Maximum length of a pin name that Kubo accepts.
pub const MAX_PIN_NAME_BYTES: usize = 255;

/// Kubo's error message for `pin/rm` of a CID that is not pinned. Clients compare it exactly.
pub const NOT_PINNED: &str = "not pinned or pinned indirectly";

/// The Kubo version whose RPC API is implemented. Some clients check it.
pub const KUBO_VERSION: &str = "0.42.0";
