//! Tells a client that no second machine has confirmed its write.
//!
//! The results of [`ClusterApi`](crate::ClusterApi) are released types without a field for that.
//! So a server runs each handler with a [`Notice`], which the peer sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_http::respond::Response;
use cluster_types::headers::ONE_MACHINE;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderValue;

tokio::task_local! {
    static CURRENT: Notice;
}

/// Whether a write of one request may be on one machine only.
#[derive(Debug, Clone, Default)]
pub struct Notice(Arc<AtomicBool>);

impl Notice {
    /// Returns the notice of the request that the current task handles, or else a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Records that no second machine has confirmed a write.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Notice::set`] has been called.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Runs a request, and returns whether it has set its notice.
pub async fn watch<T>(request: impl Future<Output = T>) -> (T, bool) {
    let notice = Notice::default();
    let result = CURRENT.scope(notice.clone(), request).await;
    (result, notice.is_set())
}

/// Wraps a handler that has not been polled, and adds [`ONE_MACHINE`] to its response if it sets
/// its notice.
pub fn around(handler: BoxFuture<'static, Response>) -> BoxFuture<'static, Response> {
    async move {
        let (mut response, is_on_one_machine) = watch(handler).await;
        if is_on_one_machine {
            let value = HeaderValue::from_static("true");
            response.headers_mut().insert(ONE_MACHINE, value);
        }
        response
    }
    .boxed()
}
