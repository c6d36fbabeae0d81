//! Error responses of the Pinning Service API.

use bytes::Bytes;
use cluster_api as api;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use http::StatusCode;
use serde::Serialize;
use tracing::error;

/// The specification's reason for the status 409, which a guest gets at her quota.
const INSUFFICIENT_FUNDS: &str = "INSUFFICIENT_FUNDS";

/// The HTTP status and reason of a rejected or failed request.
#[derive(Debug)]
pub(super) struct Failure {
    status: StatusCode,
    reason: String,
}

impl Failure {
    /// Returns the 400 error for a malformed request.
    pub(super) fn bad_request(reason: impl Into<String>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            reason: reason.into(),
        }
    }

    /// Returns the 404 error for a pin that has no Pinning Service status.
    pub(super) fn no_pin() -> Self {
        Self {
            status: StatusCode::NOT_FOUND,
            reason: "pin not found".into(),
        }
    }

    /// Returns the 401 error for `POST /token` when no credentials are configured.
    pub(super) fn no_credentials() -> Self {
        Self {
            status: StatusCode::UNAUTHORIZED,
            reason: "unauthorized".into(),
        }
    }

    /// Logs the error and converts it to a response.
    pub(super) fn into_response(self) -> Response {
        respond::document(self.status, document(self.status, &self.reason))
    }

    /// Merges several errors of one request. The result has the status of the first error and the
    /// reasons of all.
    pub(super) fn joined(failures: Vec<Self>) -> Option<Self> {
        let reasons: Vec<&str> = failures
            .iter()
            .map(|failure| failure.reason.as_str())
            .collect();
        let reason = reasons.join("; ");

        let first = failures.into_iter().next()?;
        Some(Self { reason, ..first })
    }
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Self {
        Self {
            status: error.status(),
            reason: error.message,
        }
    }
}

#[derive(Serialize)]
struct Document<'a> {
    error: Detail<'a>,
}

#[derive(Serialize)]
struct Detail<'a> {
    reason: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    details: &'a str,
}

/// Logs an error and returns its JSON body, terminated by a line feed.
pub(super) fn document(status: StatusCode, reason: &str) -> Bytes {
    error!(target: "pinsvcapi", routine = true, "sending error response: {}: {reason}", status.as_u16());
    let error = if status == StatusCode::CONFLICT {
        Detail {
            reason: INSUFFICIENT_FUNDS,
            details: reason,
        }
    } else {
        Detail {
            reason,
            details: "",
        }
    };

    let mut document = json::to_vec(&Document { error });
    document.push(b'\n');
    document.into()
}
