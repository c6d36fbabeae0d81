//! The entity tags of a response, and the response to a conditional request that matches one.

use cluster_compat::http::respond::{self, Response};
use cluster_compat::rpc::encoder::Encoder;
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
            vec![request.car.etag(
                &resolved.to_path(Encoder::default()),
                path_blocks,
                resolved.cid,
            )]
        }
        Some(Format::Raw | Format::Tar) => vec![headers::etag(cid, request.format)],
        Some(Format::DagJson | Format::DagCbor) => {
            vec![headers::etag(
                cid,
                Some(block::document_format(native_format, request)?),
            )]
        }
        _ if native_format.is_none() => vec![headers::etag(cid, None), listing::etag(cid)],
        _ if block::is_previewed(native_format, request) => vec![preview::etag(cid)],
        _ => vec![headers::etag(
            cid,
            Some(block::document_format(native_format, request)?),
        )],
    })
}

/// Builds the 304 Not Modified response, with its `ETag` and `Cache-Control` headers.
pub(super) fn not_modified(
    etag: &str,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Response {
    let mut response = respond::empty(StatusCode::NOT_MODIFIED);
    let headers = response.headers_mut();
    let cache_policy = match () {
        () if etag == listing::etag(&resolved.cid) || etag == preview::etag(&resolved.cid) => {
            listing::cache_policy(resolved, request)
        }
        () if request.is_mutable() => headers::cache_control(resolved.max_age, None),
        () => Some(IMMUTABLE),
    };
    if let Some(cache_policy) = cache_policy {
        headers.insert(CACHE_CONTROL, cache_policy);
    }
    if let Ok(etag) = HeaderValue::from_str(etag) {
        headers.insert(ETAG, etag);
    }
    response
}
