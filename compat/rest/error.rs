//! Error responses of the REST API.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use cluster_api::{self as api, Code, FAILURE_HEADER, PREFERS_ERROR_CODES};
use cluster_http::conn::{Handler, Request};
use cluster_http::relay::prefers;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use futures::FutureExt as _;
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use tracing::error;

/// A rejected or failed request. Its status is that of the error, unless the route has its own.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: StatusCode,
    pub(super) error: api::Error,
}

impl Failure {
    /// Returns the 400 error for a malformed request.
    pub(super) fn bad_request(message: impl Display) -> Self {
        api::Error::bad_request(message).into()
    }

    /// Returns the 410 Gone error, for data that the peer has discarded or withholds.
    pub(super) fn gone(error: api::Error) -> Self {
        let status = StatusCode::GONE;
        Self { status, error }
    }

    /// Returns the 401 error for `POST /token` when no credentials are configured.
    pub(super) fn no_credentials() -> Self {
        api::Error::new(Code::Unauthorized, "unauthorized").into()
    }

    /// Replaces the message if a lack of space is the reason.
    pub(super) async fn explained(mut self, cluster: &dyn api::ClusterApi) -> Self {
        if self.status.is_server_error() {
            api::space::explain(cluster, &mut self.error).await;
        }
        self
    }

    /// Logs the error and converts it to a response.
    pub(super) fn into_response(self) -> Response {
        self.respond_with(document)
    }

    /// Converts the error to a response whose body `document` builds.
    pub(super) fn respond_with(self, document: api::auth::Document) -> Response {
        let body = document(self.status, &self.error.message);
        let mut response = respond::document(self.status, body);
        response.extensions_mut().insert(self.error.code);
        response
    }
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Self {
        let status = error.status();
        Self { status, error }
    }
}

/// The middleware that shows the [`Code`] in the extensions of a response, if the client prefers
/// that. It comes before authentication, whose refusals have codes too.
pub(super) fn code_layer(handler: Handler) -> Handler {
    Arc::new(move |request: Request, peer| {
        if !prefers(request.headers(), PREFERS_ERROR_CODES) {
            return handler(request, peer);
        }

        let response = handler(request, peer).map(|mut response| {
            if let Some(&code) = response.extensions().get::<Code>() {
                show_code(&mut response, code);
            }
            response
        });
        response.boxed()
    })
}

pub(super) fn show_code(response: &mut Response, code: Code) {
    if let Ok(value) = HeaderValue::try_from(code.to_string()) {
        response.headers_mut().insert(FAILURE_HEADER, value);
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
