//! Messages of the protocols that only Rust peers speak. The schemas are in `docs/protocols/`.
//!
//! | Protocol id | Purpose | Schema |
//! | --- | --- | --- |
//! | `/ipfs-cluster-rs/nodes/1.0.0` | Streams a DAG node and its ancestors | `crdt_nodes.proto` |
//! | `/ipfs-cluster-rs/set/1.0.0` | Transfers entries and range digests | `crdt_set.proto` |
//! | `/ipfs-cluster-rs/context/1.0.0` | Finds what a snapshot must contain | `crdt_context.proto` |
//! | `/ipfs-cluster-rs/confirm/1.0.0` | Confirms merged heads before pruning | `crdt_confirm.proto` |

pub mod context_pb;
pub mod nodes_pb;
pub mod set_pb;

use cluster_types::Cid;
use wire::pb::malformed;
use wire::pin_pb::parse_cid;

fn decode_cid(bytes: &[u8]) -> Result<Cid, wire::Error> {
    parse_cid(bytes).ok_or_else(|| malformed(format!("invalid CID {}", hex::encode(bytes))))
}
