//! Protection against cross-site request forgery.
//!
//! CORS only hides responses: a browser sends a simple cross-origin POST without a preflight.
//! tower-http's [`CsrfLayer`] detects such a request by its `Sec-Fetch-Site` and `Origin` headers,
//! as Go's `net/http.CrossOriginProtection` does.

use std::convert::Infallible;

use super::Refusal;
use cluster_http::conn::Request;
use cluster_http::cors::Cors;
use cluster_types::go::quote::quote;
use futures::FutureExt as _;
use http::header::ORIGIN;
use http::{HeaderMap, Method};
use tower::{Layer as _, ServiceExt as _, service_fn};
use tower_http::csrf::CsrfLayer;

/// Refuses a write from a web page of another origin, unless the CORS configuration allows that
/// origin and method.
pub(crate) fn refuse_cross_origin_writes(request: &Request, cors: &Cors) -> Result<(), Refusal> {
    let method = request.method();
    if method.is_safe() || !is_cross_origin(request.headers()) {
        return Ok(());
    }

    let origin = match request.headers().get(ORIGIN) {
        Some(origin) if cors.allows_write(origin, method) => return Ok(()),
        Some(origin) => quote(&String::from_utf8_lossy(origin.as_bytes())),
        None => "another origin".to_owned(),
    };
    Err(Refusal::Forbidden(format!(
        "a web page of {origin} may not send {method} requests; cors_allowed_origins and \
         cors_allowed_methods can allow it"
    )))
}

/// Returns whether the headers belong to a browser's cross-origin request, regardless of the
/// request's method.
pub fn is_cross_origin(headers: &HeaderMap) -> bool {
    if !headers.contains_key(ORIGIN) && !headers.contains_key("sec-fetch-site") {
        return false;
    }

    // The headers are tested on a dummy POST request, because `CsrfLayer` allows every GET while
    // the IPFS proxy accepts writes by GET.
    let mut probe = http::Request::new(());
    *probe.method_mut() = Method::POST;
    *probe.headers_mut() = headers.clone();

    let accept = service_fn(|_| std::future::ready(Ok::<_, Infallible>(http::Response::new(()))));
    let response = CsrfLayer::new().layer(accept).oneshot(probe).now_or_never();
    !matches!(response, Some(Ok(response)) if response.status().is_success())
}
