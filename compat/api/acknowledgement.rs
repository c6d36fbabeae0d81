//! Tells a client that no second machine has confirmed its write.
//!
//! The results of [`ClusterApi`](crate::ClusterApi) have no field for that.
//! So a server runs each handler with a [`Notice`], which the peer sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_http::respond::Response;
use cluster_types::headers::ONE_MACHINE;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: Notice;
}

/// Whether a write of one request may be on one machine only.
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

    /// Returns the notice of the request that the current task handles, or else a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Makes this the current notice of a future, which may be polled after its handler has ended.
    pub fn scope<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), request)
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

/// Runs a handler that has not been polled, and adds [`ONE_MACHINE`] to its response if it sets
/// `notice`.
pub fn around(
    notice: Notice,
    handler: BoxFuture<'static, Response>,
) -> BoxFuture<'static, Response> {
    async move {
        let mut response = notice.scope(handler).await;
        if notice.is_set() {
            let value = HeaderValue::from_static("true");
            response.headers_mut().insert(ONE_MACHINE, value);
        }
        response
    }
    .boxed()
}
