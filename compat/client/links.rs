//! The [`RestClient`] method that creates a link.

use cluster_types::go::query::Query;
use cluster_types::{CreatedLink, LinkRequest};
use http::Method;

use super::{Error, RestClient, Result};

impl RestClient {
    /// Creates a link to a file or directory (`POST /tokens`). Unless the request has a
    /// `reached_at`, the URL of this client's only host is sent.
    pub async fn create_link(&self, request: &LinkRequest) -> Result<CreatedLink> {
        let reached_at = match &self.endpoints[..] {
            [endpoint] if request.reached_at.is_empty() => endpoint.url(""),
            _ => request.reached_at.clone(),
        };

        let mut query = Query::parse("");
        query.set("share", request.path.to_string());
        query.set("expire-in", request.expire_in.to_string());
        for (key, value) in [
            ("name", &request.token_name),
            ("filename", &request.file_name),
            ("address", &request.address),
            ("reached-at", &reached_at),
        ] {
            if !value.is_empty() {
                query.set(key, value);
            }
        }

        let created = self.post_link(query.clone(), request).await;
        match created {
            // For release 0.3.0, a link belongs to the pin of its version.
            Err(error) if is_unknown_parameter(&error) && !request.is_latest => {
                let target = format!("/tokens?{}", query.encode());
                let created = self.document(Method::POST, &target).await;
                created.map_err(explain_earlier_release)
            }
            created => created.map_err(explain_earlier_release),
        }
    }

    async fn post_link(&self, mut query: Query, request: &LinkRequest) -> Result<CreatedLink> {
        if !request.published_name.is_empty() {
            query.set("published", &request.published_name);
        }
        if request.is_latest {
            query.set("latest", "true");
        }

        let target = format!("/tokens?{}", query.encode());
        self.document(Method::POST, &target).await
    }
}

fn is_unknown_parameter(error: &Error) -> bool {
    error.message.trim().starts_with("unknown parameter")
}

fn explain_earlier_release(error: Error) -> Error {
    let message = error.message.trim();
    let lacks_route = matches!(message, "not found" | "404 page not found");
    if !lacks_route && !is_unknown_parameter(&error) {
        return error;
    }

    Error {
        message:
            "this peer cannot create such a link; contact a peer that runs a recent release of \
            ipfs-cluster-rs"
                .into(),
        ..error
    }
}
