//! Probes: small requests that the proxy itself sends to the IPFS daemon.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use tracing::error;

use crate::http::client::{Client, no_body};

/// Timeout of a request that the proxy itself sends to the IPFS daemon.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes read from the body of the IPFS daemon's response. Reading the body allows the connection to
/// be reused.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Sends requests without a body, with the default headers of Go's HTTP client.
#[derive(Clone)]
pub(super) struct Prober {
    daemon: Client,
    pub(super) timeout: Duration,
}

impl Prober {
    pub(super) const fn new(daemon: Client) -> Self {
        Self { daemon, timeout: TIMEOUT }
    }

    /// Sends a request without a body to the IPFS daemon and returns the response. On an error or timeout, logs it and
    /// returns `None`.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Option<Response<Bytes>> {
        let sent = self.try_send(method.clone(), path, headers).await;
        sent.inspect_err(
            |e| error!(target: "ipfsproxy", "error making {method} {path} request to the daemon: {e}"),
        )
        .ok()
    }

    /// Like [`Prober::send`], but returns the error instead of logging it.
    pub(super) async fn try_send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response<Bytes>, String> {
        let mut request = Request::new(no_body());
        *request.uri_mut() = self.daemon.uri(path).map_err(|e| e.to_string())?;
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("Go-http-client/1.1"));
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        if method == Method::POST {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        request.headers_mut().extend(headers);
        *request.method_mut() = method;
        let exchange = async {
            let (head, body) = self.daemon.send(request).await.map_err(|e| e.to_string())?.into_parts();
            let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
            Ok(Response::from_parts(head, body.map(|body| body.to_bytes()).unwrap_or_default()))
        };
        let timed_out = || Err(format!("no answer in {:?}", self.timeout));
        tokio::time::timeout(self.timeout, exchange).await.unwrap_or_else(|_| timed_out())
    }
}
