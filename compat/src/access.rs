//! Authentication and authorisation for the REST API, the IPFS proxy, the pinning service and the embedded node's RPC.
//!
//! ```text
//!  request ── host check ── Guard ─────────────────────────────── origin check ── handler
//!             403           Authorization ─► Caller ─► Permission  403
//!                           401              403
//! ```
//!
//! - Each API gives its [`Guard`] a function that maps a request to the [`Permission`] it requires. The guard runs
//!   before routing, so a request that matches no route is checked too.
//! - An API without configured credentials gives anonymous callers full access. Even on such an API, a request that
//!   presents a scoped token is limited to the token's scope.
//! - Secrets are compared by digest and in constant time, to prevent timing attacks.

pub use crate::http::access::{
    Caller, Guard, Permission, Refusal, Reject, Secret, command_scope, redact, rpc_commands, rpc_permission,
    rpc_refusal,
};
pub(crate) use crate::http::access::{host_layer, is_cross_origin};
