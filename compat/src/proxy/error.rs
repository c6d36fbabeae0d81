//! Error responses of intercepted commands, in Kubo's JSON format.

use std::fmt::Display;

use cluster_api as api;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use cluster_types::kubo::KuboError;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use tracing::error;

/// Logs an error and returns it as a response with the given status.
pub(super) fn with_status(status: StatusCode, message: &str) -> Response {
    error!(target: "ipfsproxy", routine = true, "sending error response: {}: {message}", status.as_u16());
    let mut response = respond::document(status, json::to_vec(&KuboError::new(message, 0)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Returns a 500 response, the status that Kubo uses for almost all errors.
pub(super) fn internal(message: &str) -> Response {
    with_status(StatusCode::INTERNAL_SERVER_ERROR, message)
}

/// Returns the 502 response for a request that the daemon did not answer. `detail` continues the
/// first sentence.
pub(super) fn daemon_is_down(cause: &dyn Display, detail: &str) -> Response {
    with_status(
        StatusCode::BAD_GATEWAY,
        &format!("the IPFS daemon of this cluster peer does not respond ({cause}){detail}"),
    )
}

/// Converts a cluster error to a response: 403 if the caller lacks permission, otherwise 500.
pub(super) fn from_api(error: &api::Error) -> Response {
    match error.status() {
        StatusCode::FORBIDDEN => with_status(StatusCode::FORBIDDEN, &error.message),
        _ => internal(&error.message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn error_body_has_kubo_keys_and_no_line_feed() {
        let response = internal("a <b> & \"c\"");
        assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
        let body = http_body_util::BodyExt::collect(response.into_body())
            .await
            .unwrap()
            .to_bytes();
        let expected = r#"{"Message":"a \u003cb\u003e \u0026 \"c\"","Code":0,"Type":"error"}"#;
        assert_eq!(body, expected.as_bytes());
    }
}
