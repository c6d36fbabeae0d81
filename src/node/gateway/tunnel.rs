//! `CONNECT`: browsers that have the gateway as their proxy ask for a connection to a name, and get one to the gateway
//! itself. (Go: kubo `core/corehttp/corehttp.go`)

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use cluster_compat::http::conn::{self, ConnOptions, PeerAddr, Request};
use cluster_compat::http::respond::{self, Response};
use futures::FutureExt as _;
use http::StatusCode;
use hyper_util::rt::TokioIo;
use tracing::debug;

use super::answer::text_response;
use super::{Gateway, serving};

/// Connections of this kind at a time.
pub(super) const MAX_TUNNELS: usize = 256;

/// Answers what comes through the connection that a request becomes.
pub(super) fn open(gateway: &Arc<Gateway>, mut request: Request, peer: PeerAddr) -> Response {
    let Ok(room) = Arc::clone(&gateway.tunnels).try_acquire_owned() else {
        let message = format!("there are {MAX_TUNNELS} connections of this kind");
        return text_response(StatusCode::SERVICE_UNAVAILABLE, &message);
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let (tasks, handler) = (&gateway.core.tasks, serving(Arc::clone(gateway)));
    let stop = tasks.token();
    tasks.spawn("gateway tunnel", async move {
        let _room = room;
        let serve = async {
            match upgrade.await {
                Ok(stream) => {
                    conn::serve_stream(TokioIo::new(stream), peer, handler, ConnOptions::default(), stop)
                        .await;
                }
                Err(cause) => debug!(target: "gateway", "no tunnel: {cause}"),
            }
        };
        // a panic ends this connection and nothing else
        if AssertUnwindSafe(serve).catch_unwind().await.is_err() {
            tracing::error!(target: "gateway", "panic serving a request through a tunnel");
        }
    });
    respond::empty(StatusCode::OK)
}
