//! Redirects requests that name their content in a roundabout way to its canonical URL.

use cluster_compat::go::query::{Query, escape_path};
use cluster_compat::http::respond::Response;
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
        return Err(GatewayError::new(StatusCode::BAD_REQUEST, message));
    }
    let (path, query) = rest
        .split_once('?')
        .map_or((rest, None), |(path, query)| (path, Some(query)));
    let path = escape_path(&percent_decode_str(path).collect::<Vec<u8>>());
    let query = query.map_or_else(String::new, |query| format!("?{}", headers::escape(query)));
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
    if rest.is_empty()
        && head
            .headers
            .get("service-worker")
            .is_some_and(|value| value == "script")
    {
        let message = "navigator.serviceWorker: registration is not allowed for this scope";
        return Err(GatewayError::new(StatusCode::BAD_REQUEST, message));
    }
    if *origin != Origin::Shared {
        return Ok(None);
    }
    let query = head
        .uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"));
    if namespace == "ipfs" && matches!(root, "ipfs" | "ipns") && rest.len() > 1 {
        let location = format!("/{root}{}{query}", headers::escape(&rest));
        return redirect(StatusCode::MOVED_PERMANENTLY, &location).map(Some);
    }
    // An IPNS name has one canonical URL, in lower-case base 36, because subdomains are
    // case-insensitive.
    let peer = names::parse_ipns_name(root).filter(|_| namespace == "ipns");
    let name =
        peer.map(|peer| multibase::encode(Base::Base36Lower, ipns::name_cid(&peer).to_bytes()));
    match name.filter(|name| name != root) {
        Some(name) => {
            let location = format!("/ipns/{name}{}{query}", headers::escape(&rest));
            redirect(StatusCode::FOUND, &location).map(Some)
        }
        None => Ok(None),
    }
}
