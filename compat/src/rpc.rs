//! The server side of Kubo's RPC conventions (`go-ipfs-cmds`), shared by the IPFS proxy and the
//! embedded node.

pub use cluster_api::rpc::{KUBO_VERSION, MAX_PIN_NAME_BYTES, NOT_PINNED};
pub use cluster_api::rpc::{add, call, commands, lines, reply, signature};
pub use cluster_types::rpc::encoder;
