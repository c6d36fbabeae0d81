//! Probes: small requests that the proxy itself sends to the IPFS daemon.

use std::time::Duration;

use bytes::Bytes;
use cluster_http::admission;
use cluster_http::client::{Client, no_body};
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderValue, USER_AGENT,
};
use http::{Method, Request, Response, StatusCode};
use serde_json::Value;
use tracing::error;

use super::forward;

/// Timeout of a request that the proxy itself sends to the IPFS daemon.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes read from the body of the IPFS daemon's response. Reading the body
/// allows the connection to be reused.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Sends requests without a body, with the default headers of Go's HTTP client.
#[derive(Clone)]
pub(super) struct Prober {
    daemon: Client,
    pub(super) timeout: Duration,
}

impl Prober {
    pub(super) const fn new(daemon: Client) -> Self {
        Self {
            daemon,
            timeout: TIMEOUT,
        }
    }

    /// Sends a request without a body to the IPFS daemon and returns the response. On an error or
    /// timeout, logs it and returns `None`.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Option<Response<Bytes>> {
        match self.try_send(method.clone(), path, headers).await {
            Ok(response) => Some(response),
            Err(e) => {
                error!(
                    target: "ipfsproxy",
                    routine = true,
                    "error making {method} {path} request to the daemon: {e}"
                );
                None
            }
        }
    }

    /// Like [`Prober::send`], but returns the error instead of logging it.
    pub(super) async fn try_send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response<Bytes>, forward::Error> {
        let mut request = Request::new(no_body());
        *request.uri_mut() = self.daemon.uri(path).map_err(forward::Error::Target)?;
        let sent_headers = request.headers_mut();
        sent_headers.insert(USER_AGENT, HeaderValue::from_static("Go-http-client/1.1"));
        sent_headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        if method == Method::POST {
            sent_headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        sent_headers.extend(headers);
        *request.method_mut() = method;

        let exchange = async {
            let response = self
                .daemon
                .send(request)
                .await
                .map_err(forward::Error::Client)?;
            let (head, body) = response.into_parts();
            let body = admission::read_whole(body, MAX_BODY_BYTES).await;
            let body = body.unwrap_or_default();
            Ok(Response::from_parts(head, body))
        };
        tokio::time::timeout(self.timeout, exchange)
            .await
            .map_err(|_| forward::Error::Timeout(self.timeout))?
    }
}

/// Runs short commands on the daemon with the peer's own credentials.
#[derive(Clone)]
pub(super) struct OwnCalls {
    prober: Prober,
    secret: Option<HeaderValue>,
}

/// The reason why a command of [`OwnCalls`] failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("the IPFS daemon does not respond: {0}")]
    NoResponse(forward::Error),
    /// The daemon's status and message.
    #[error("{1}")]
    Failed(StatusCode, String),
}

impl OwnCalls {
    pub(super) const fn new(prober: Prober, secret: Option<HeaderValue>) -> Self {
        Self { prober, secret }
    }

    /// Runs a command and returns its output. `command` is the path and query after `/api/v0/`.
    pub(super) async fn call(&self, command: &str, timeout: Duration) -> Result<Bytes, CallError> {
        let mut headers =
            HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity"))]);
        if let Some(secret) = &self.secret {
            headers.insert(AUTHORIZATION, secret.clone());
        }

        let prober = Prober {
            timeout,
            ..self.prober.clone()
        };
        let response = prober
            .try_send(Method::POST, &format!("/api/v0/{command}"), headers)
            .await;
        let (head, body) = response.map_err(CallError::NoResponse)?.into_parts();
        if head.status == StatusCode::OK {
            return Ok(body);
        }

        let document: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = match document["Message"].as_str() {
            Some(message) => message.to_owned(),
            None => String::from_utf8_lossy(&body).trim().to_owned(),
        };
        Err(CallError::Failed(head.status, message))
    }
}
