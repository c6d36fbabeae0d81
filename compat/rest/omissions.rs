//! Tells a client what a response leaves out. Only a client that asks gets the header, so the
//! responses to all others stay those of the Go implementation.

use std::sync::Arc;

use cluster_api::{ClusterApi, Result};
use cluster_http::relay::prefers;
use cluster_http::respond::Response;
use cluster_types::Omissions;
use cluster_types::headers::{OMISSIONS, PREFERS_OMISSIONS};
use http::HeaderValue;

use super::{Call, Endpoint};

/// A client's wish to learn what the response to its request leaves out.
pub(super) struct OmissionQuery {
    cluster: Arc<dyn ClusterApi>,
    omits_offline_members: bool,
}

impl OmissionQuery {
    /// Returns `None` if the client has not asked.
    pub(super) fn of(endpoint: Endpoint, call: &Call) -> Option<Self> {
        if !prefers(call.request.headers(), PREFERS_OMISSIONS) {
            return None;
        }

        // All other routes that ask the members have a row for an offline one, or fail.
        let omits_offline_members = match endpoint {
            Endpoint::Peers => true,
            Endpoint::StatusAll | Endpoint::RecoverAll | Endpoint::RepoGc => !call.is_local(),
            _ => false,
        };
        Some(Self {
            cluster: call.cluster(),
            omits_offline_members,
        })
    }

    /// Finds the gaps. Call this before the handler, which chooses its members when it begins.
    pub(super) async fn run(self) -> Result<Omissions> {
        let mut offline = Vec::new();
        if self.omits_offline_members {
            offline = self.cluster.omitted_members().await?;
        }
        Ok(Omissions::new(&offline, self.cluster.lacks_pinset()))
    }
}

/// Adds the header to a response that leaves something out.
pub(super) fn mark(response: &mut Response, omissions: &Omissions) {
    // The value is percent-encoded, so it is always valid.
    if !omissions.is_empty()
        && let Ok(value) = HeaderValue::from_str(&omissions.to_header())
    {
        response.headers_mut().insert(OMISSIONS, value);
    }
}
