//! Tells a client that no second machine has confirmed its write.
//!
//! A server creates a [`Notice`] for each request that may write, and
//! [`Caller::api_for`](crate::access::Caller::api_for) gives it to the cluster. One request can
//! make many writes, and can stream its results, so the notice is no part of a write's result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_http::conn::Request;
use cluster_http::respond::Response;
use cluster_types::headers::ONE_MACHINE;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::time::Instant;

/// Whether a write of one request may be on one machine only. Clones share that state.
#[derive(Debug, Clone, Default)]
pub struct Notice {
    is_set: Arc<AtomicBool>,
    wait_until: Option<Instant>,
}

impl Notice {
    /// Creates the notice of a request that fails at `deadline`, even while it waits for a second
    /// machine.
    pub fn before(deadline: Option<Instant>) -> Self {
        Self {
            is_set: Arc::default(),
            wait_until: deadline,
        }
    }

    /// Returns when the wait for a second machine fails, if the request has a timeout.
    pub const fn wait_until(&self) -> Option<Instant> {
        self.wait_until
    }

    /// Records that no second machine has confirmed a write.
    pub fn set(&self) {
        self.is_set.store(true, Ordering::SeqCst);
    }

    /// Returns whether [`Notice::set`] has been called.
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }
}

/// Runs a handler with `notice` as an extension of its request, and adds [`ONE_MACHINE`] to the
/// response if it is set by then.
pub fn around(
    notice: Notice,
    mut request: Request,
    handler: impl FnOnce(Request) -> BoxFuture<'static, Response>,
) -> BoxFuture<'static, Response> {
    request.extensions_mut().insert(notice.clone());
    let handler = handler(request);

    async move {
        let mut response = handler.await;
        if notice.is_set() {
            let value = HeaderValue::from_static("true");
            response.headers_mut().insert(ONE_MACHINE, value);
        }
        response
    }
    .boxed()
}
