//! Tells a client what a response leaves out. Only a client that asks gets the header, so the
//! responses to all others stay those of the Go implementation.

use std::sync::Arc;

use cluster_http::relay::prefers;
use cluster_http::respond::Response;
use cluster_types::Omissions;
use cluster_types::headers::{OMISSIONS, PREFERS_OMISSIONS};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};

use crate::{ClusterApi, Operations};

/// Adds the omissions to the response to one request.
pub struct OmissionMarker {
    /// `None` unless the request asks for them, and the cluster can tell.
    api: Option<Arc<dyn Operations>>,
    omits_offline_members: bool,
}

impl OmissionMarker {
    /// Creates the marker for a request with these headers.
    pub fn new(api: &Arc<dyn ClusterApi>, headers: &HeaderMap) -> Self {
        let operations = prefers(headers, PREFERS_OMISSIONS).then(|| api.operations());
        Self {
            api: operations.and_then(Result::ok),
            omits_offline_members: false,
        }
    }

    /// Sets whether the response lacks [`Operations::omitted_members`].
    #[must_use]
    pub const fn omitting_offline_members(mut self, omits_them: bool) -> Self {
        self.omits_offline_members = omits_them;
        self
    }

    /// Wraps a handler that has not been polled. The omissions are found before it begins, because
    /// that is when it chooses its members.
    pub fn around(self, handler: BoxFuture<'static, Response>) -> BoxFuture<'static, Response> {
        let Some(api) = self.api else { return handler };

        async move {
            let mut offline = Vec::new();
            if self.omits_offline_members {
                offline = api.omitted_members().await;
            }
            let omissions = Omissions::new(&offline, api.pinset_state().await);

            let mut response = handler.await;
            // The value is percent-encoded, so it is always valid.
            if !omissions.is_empty()
                && let Ok(value) = HeaderValue::from_str(&omissions.to_header())
            {
                response.headers_mut().insert(OMISSIONS, value);
            }
            response
        }
        .boxed()
    }
}
