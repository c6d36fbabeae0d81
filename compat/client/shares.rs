//! The [`RestClient`] method that creates a share.

use cluster_types::go::query::Query;
use cluster_types::{CreatedShare, ShareRequest};
use http::Method;

use super::{RestClient, Result};

impl RestClient {
    /// Shares a file or directory (`POST /tokens`). Unless the request has a
    /// `reached_at`, the URL of this client's only host is sent.
    pub async fn create_share(&self, request: &ShareRequest) -> Result<CreatedShare> {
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
            ("published", &request.published_name),
        ] {
            if !value.is_empty() {
                query.set(key, value);
            }
        }
        if request.is_latest {
            query.set("latest", "true");
        }

        let target = format!("/tokens?{}", query.encode());
        self.document(Method::POST, &target).await
    }
}
