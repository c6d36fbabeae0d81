//! The entity tags of a response, and the response to a conditional request that matches one.

use cluster_http::respond::{self, Response};
use cluster_types::rpc::encoder::Encoder;
use http::StatusCode;
use http::header::{CACHE_CONTROL, ETAG, HeaderValue};
use ipld::read::path::Resolved;

use super::format::Format;
use super::response::GatewayError;
use super::{ContentRequest, IMMUTABLE, block, headers, listing, preview};

/// Returns the possible `ETag` values of the response. The first is the default, and the second, if
/// any, applies to a directory listing.
pub(super) fn etags(
    resolved: &Resolved,
    native_format: Option<Format>,
    path_blocks: &[crate::Cid],
    request: &ContentRequest<'_>,
) -> Result<Vec<String>, GatewayError> {
    let cid = &resolved.cid;
    Ok(match request.format {
        Some(Format::Car) => {
            let path = resolved.to_path(Encoder::default());
            vec![request.car.etag(&path, path_blocks, resolved.cid)]
        }
        Some(Format::Raw | Format::Tar) => vec![headers::etag(cid, request.format)],
        Some(Format::DagJson | Format::DagCbor) => {
            let format = block::document_format(native_format, request)?;
            vec![headers::etag(cid, Some(format))]
        }
        _ if native_format.is_none() => vec![headers::etag(cid, None), listing::etag(cid)],
        _ if block::is_previewed(native_format, request) => vec![preview::etag(cid)],
        _ => {
            let format = block::document_format(native_format, request)?;
            vec![headers::etag(cid, Some(format))]
        }
    })
}

/// Builds the 304 Not Modified response, with its `ETag` and `Cache-Control` headers.
pub(super) fn not_modified(
    etag: &str,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Response {
    let is_page = etag == listing::etag(&resolved.cid) || etag == preview::etag(&resolved.cid);
    let cache_policy = if is_page {
        listing::cache_policy(resolved, request)
    } else if request.is_mutable() {
        headers::cache_control(resolved.max_age, None)
    } else {
        Some(IMMUTABLE)
    };

    let mut response = respond::empty(StatusCode::NOT_MODIFIED);
    let headers = response.headers_mut();

    if let Some(cache_policy) = cache_policy {
        headers.insert(CACHE_CONTROL, cache_policy);
    }
    if let Ok(etag) = HeaderValue::from_str(etag) {
        headers.insert(ETAG, etag);
    }
    response
}
