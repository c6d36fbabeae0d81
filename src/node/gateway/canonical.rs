//! Redirects requests that name their content in a roundabout way to its canonical URL.

use cluster_http::respond::Response;
use cluster_types::go::query::{Query, escape_path};
use http::StatusCode;
use http::request::Parts;
use multibase::Base;
use percent_encoding::percent_decode_str;

use super::headers;
use super::host::Origin;
use super::response::{GatewayError, redirect};
use crate::names::{self, ipns};

/// Converts `?uri=ipfs://…` to a gateway path. Browsers send this query if the gateway is their
/// protocol handler.
pub(super) fn protocol_handler_path(
    url_path: &str,
    query: &Query,
) -> Result<Option<String>, GatewayError> {
    let uri = query.get("uri");
    if uri.is_empty() || !matches!(url_path, "/ipfs/" | "/ipns/" | "/ipfs" | "/ipns") {
        return Ok(None);
    }

    let (scheme, rest) = uri.split_once("://").unwrap_or_default();
    if !matches!(scheme, "ipfs" | "ipns") {
        let message = format!("uri query parameter scheme must be ipfs or ipns: {uri:?}");
        return Err(GatewayError::bad_request(message));
    }

    let (path, query) = match rest.split_once('?') {
        Some((path, query)) => (path, format!("?{}", headers::escape(query))),
        None => (rest, String::new()),
    };
    let path = escape_path(&percent_decode_str(path).collect::<Vec<u8>>());
    Ok(Some(format!(
        "/{scheme}/{}{query}",
        path.trim_start_matches('/')
    )))
}

/// Redirects a non-canonical content path, and rejects the registration of a service worker for a
/// whole namespace.
pub(super) fn canonical_redirect(
    text: &str,
    origin: &Origin,
    head: &Parts,
) -> Result<Option<Response>, GatewayError> {
    let mut segments = text.split('/').skip(1);
    let namespace = segments.next().unwrap_or_default();
    let root = segments.next().unwrap_or_default();
    let rest: String = segments.map(|segment| format!("/{segment}")).collect();

    let is_service_worker = head
        .headers
        .get("service-worker")
        .is_some_and(|value| value == "script");
    if rest.is_empty() && is_service_worker {
        let message = "navigator.serviceWorker: registration is not allowed for this scope";
        return Err(GatewayError::bad_request(message));
    }

    if *origin != Origin::Shared {
        return Ok(None);
    }

    let query = head
        .uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"));
    let repeats_namespace = namespace == "ipfs" && matches!(root, "ipfs" | "ipns");
    if repeats_namespace && rest.len() > 1 {
        let location = format!("/{root}{}{query}", headers::escape(&rest));
        return redirect(StatusCode::MOVED_PERMANENTLY, &location).map(Some);
    }

    // An IPNS name has one canonical URL, in lower-case base 36, because subdomains are
    // case-insensitive.
    if namespace == "ipns"
        && let Some(peer) = names::parse_ipns_name(root)
    {
        let name = multibase::encode(Base::Base36Lower, ipns::name_cid(&peer).to_bytes());
        if name != root {
            let location = format!("/ipns/{name}{}{query}", headers::escape(&rest));
            return redirect(StatusCode::FOUND, &location).map(Some);
        }
    }

    Ok(None)
}
