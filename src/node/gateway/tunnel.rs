//! `CONNECT` tunnels for browsers that use the gateway as an HTTP proxy. Whichever host the browser
//! requests, the tunnel ends at the gateway itself. Go: Kubo `core/corehttp/corehttp.go`.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use cluster_http::conn::{self, ConnOptions, PeerAddr, Request};
use cluster_http::respond::{self, Response};
use futures::FutureExt as _;
use http::StatusCode;
use hyper_util::rt::TokioIo;
use tracing::debug;

use super::response::text_response;
use super::{Gateway, make_handler};

/// Maximum number of concurrent `CONNECT` tunnels.
pub(super) const MAX_TUNNELS: usize = 256;

/// Accepts a `CONNECT` request and serves gateway requests on the upgraded connection.
pub(super) fn open(gateway: &Arc<Gateway>, mut request: Request, peer: PeerAddr) -> Response {
    let Ok(permit) = Arc::clone(&gateway.tunnels).try_acquire_owned() else {
        let message = format!("there are {MAX_TUNNELS} connections of this kind");
        return text_response(StatusCode::SERVICE_UNAVAILABLE, &message);
    };

    let upgrade = hyper::upgrade::on(&mut request);
    let tasks = &gateway.core.tasks;
    let handler = make_handler(Arc::clone(gateway));
    let stop = tasks.token();

    tasks.spawn("gateway tunnel", async move {
        let _permit = permit;
        let serve = async {
            match upgrade.await {
                Ok(stream) => {
                    let stream = TokioIo::new(stream);
                    conn::serve_stream(stream, peer, handler, ConnOptions::default(), stop).await;
                }
                Err(cause) => debug!(target: "gateway", "no tunnel: {cause}"),
            }
        };

        // A panic is caught so that it closes only this tunnel.
        if AssertUnwindSafe(serve).catch_unwind().await.is_err() {
            tracing::error!(target: "gateway", "panic serving a request through a tunnel");
        }
    });

    respond::empty(StatusCode::OK)
}
