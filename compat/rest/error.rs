//! Error responses of the REST API.

use bytes::Bytes;
use cluster_api as api;
use cluster_http::conn::Request;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use http::StatusCode;
use serde::Serialize;
use tracing::error;

/// The HTTP status and message of a rejected or failed request.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl Failure {
    /// Returns the 400 error for a malformed request.
    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            message: message.into(),
        }
    }

    /// Returns the 410 Gone error, for requested data that the peer has already discarded.
    pub(super) fn gone(message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::GONE,
            message: message.into(),
        }
    }

    /// Returns the 401 error for `POST /token` when no credentials are configured.
    pub(super) fn no_credentials() -> Self {
        Self {
            status: StatusCode::UNAUTHORIZED,
            message: "unauthorized".into(),
        }
    }

    /// Replaces the message if a lack of space is the reason.
    pub(super) async fn explained(mut self, cluster: &dyn api::ClusterApi) -> Self {
        if self.status.is_server_error() {
            api::space::explain(cluster, &mut self.message).await;
        }
        self
    }

    /// Logs the error and converts it to a response.
    pub(super) fn into_response(self) -> Response {
        respond::document(self.status, document(self.status, &self.message))
    }
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Self {
        Self {
            status: error.status(),
            message: error.message,
        }
    }
}

#[derive(Serialize)]
struct Document<'a> {
    code: u16,
    message: &'a str,
}

/// Logs an error and returns its JSON body, terminated by a line feed.
pub(super) fn document(status: StatusCode, message: &str) -> Bytes {
    error!(target: "restapi", routine = true, "sending error response: {}: {message}", status.as_u16());
    unlogged_document(status, message)
}

/// Returns the JSON body of an error, terminated by a line feed.
pub(super) fn unlogged_document(status: StatusCode, message: &str) -> Bytes {
    let mut document = json::to_vec(&Document {
        code: status.as_u16(),
        message,
    });
    document.push(b'\n');
    document.into()
}

/// Refuses `ipfs pin remote`, which would read this API's `/pins` as an empty list. The error has
/// the format of the Pinning Service API, so that Kubo shows it.
pub(super) fn refuse_pinning_client(request: &Request) -> Option<Response> {
    if request.headers().get(http::header::USER_AGENT)? != "go-pinning-service-http-client" {
        return None;
    }

    let details = "this is the REST API; use the port of the Pinning Service API, 9097 by \
        default, which api.pinsvcapi.http_listen_multiaddress opens to other machines";
    let body = serde_json::json!({ "error": { "reason": "BAD_REQUEST", "details": details } });
    Some(respond::json(StatusCode::BAD_REQUEST, &body))
}
