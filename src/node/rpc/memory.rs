//! Charges the bodies of RPC requests, including those that the IPFS proxy passes on.
//!
//! The node has a pool of its own. A proxied request may already hold a share of the peer's, and
//! would then wait for itself.

use std::sync::Arc;

use cluster_api::rpc::reply::plain;
use cluster_http::admission::Admission;
use cluster_http::conn::{Handler, Request};
use cluster_types::headers::PEER_KEY;

use crate::Core;

/// Returns the admission control for a `memory_limit`, which is 0 if there is none.
pub(crate) fn admission(memory_limit: u64) -> Option<Arc<Admission>> {
    (memory_limit > 0).then(|| Arc::new(Admission::of_bodies(memory_limit)))
}

/// Wraps `handler`, which must come after authentication. The cluster peer charges its own requests
/// itself, so they wait for no client.
pub(super) fn layer(core: &Core, handler: Handler) -> Handler {
    let admission = core.rpc_admission.clone();
    let charged = cluster_api::admission::layer(Arc::clone(&handler), admission, plain);
    let own_key = core.peer_keys.own.clone();

    Arc::new(move |request: Request, peer| {
        let sent_key = request.headers().get(PEER_KEY);
        if sent_key.is_some_and(|sent| *sent == own_key) {
            handler(request, peer)
        } else {
            charged(request, peer)
        }
    })
}
