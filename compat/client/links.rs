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

        let target = format!("/tokens?{}", query.encode());
        let created = self.document(Method::POST, &target).await;
        created.map_err(explain_earlier_release)
    }
}

fn explain_earlier_release(error: Error) -> Error {
    let message = error.message.trim();
    let lacks_route = matches!(message, "not found" | "404 page not found");
    if !lacks_route && !message.starts_with("unknown parameter") {
        return error;
    }

    Error {
        message: "this peer cannot share links; contact a peer that runs a recent release of \
            ipfs-cluster-rs"
            .into(),
        ..error
    }
}
