//! Authentication and authorisation for the REST API, the IPFS proxy, the pinning service and the
//! embedded node's RPC.

pub use cluster_api::access::{
    Caller, Guard, Permission, Refusal, Reject, Secret, command_scope, is_host_allowed,
    is_host_well_formed, redact, requested_host, rpc_commands, rpc_permission, rpc_refusal,
};
