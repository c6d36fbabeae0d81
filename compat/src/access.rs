//! Authentication and authorisation for the REST API, the IPFS proxy, the pinning service and the
//! embedded node's RPC.
//!
//! ```text
//!  request ── host check ── Guard ─────────────────────────────── origin check ── handler
//!             403           Authorization ─► Caller ─► Permission  403
//!                           401              403
//! ```
//!
//! - Each API gives its [`Guard`] a function that maps a request to the [`Permission`] it requires.
//!   The guard runs before routing, so a request that matches no route is checked too.
//! - An API without configured credentials gives anonymous callers full access. Even on such an
//!   API, a request that presents a scoped token is limited to the token's scope.
//! - A token that is limited to publishing is refused everywhere but on the REST routes of its
//!   names.
//! - A token with the scope `own` is refused everywhere but on a few routes of the REST API and the
//!   pinning service.
//! - A request with a scoped token ends when the token is revoked or expires, whatever state the
//!   request is in.
//! - The guard removes the query parameter `api-auth`, so that no handler can pass it on.
//! - Secrets are compared by digest and in constant time, to prevent timing attacks.

pub use crate::http::access::{
    Caller, Guard, Permission, Refusal, Reject, Secret, command_scope, is_host_allowed,
    is_host_well_formed, redact, requested_host, rpc_commands, rpc_permission, rpc_refusal,
};
pub(crate) use crate::http::access::{host_layer, is_cross_origin};
