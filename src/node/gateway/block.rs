//! Serves single blocks, either raw (`?format=raw`) or as JSON and CBOR documents. Blocks are never
//! converted to another codec, because the client could not verify the result. See
//! <https://specs.ipfs.tech/ipips/ipip-0524/>.

use cluster_http::respond::{Body, Response};
use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, ETAG, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use ipld::read::path::Resolved;

use super::format::{Format, accepts_html};
use super::headers::{self, Disposition};
use super::ranges::{self, ByteRange};
use super::response::{GatewayError, redirect};
use super::{ContentRequest, listing, pages, preview};
use crate::content::source::Source;

/// Serves the last block of a path as raw bytes.
pub(super) async fn raw(
    source: &Source,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    serve(source, resolved, request, Format::Raw).await
}

/// Returns the format in which a document is served. Fails if the client requests a codec other
/// than the block's.
pub(super) fn document_format(
    native_format: Option<Format>,
    request: &ContentRequest<'_>,
) -> Result<Format, GatewayError> {
    let wanted = request.format.or(native_format).unwrap_or(Format::Raw);
    let is_native = native_format.is_some_and(|native_format| {
        native_format == wanted
            || matches!(
                (native_format, wanted),
                (Format::DagJson, Format::Json) | (Format::DagCbor, Format::Cbor)
            )
    });
    if is_native {
        return Ok(wanted);
    }

    let has = native_format.map_or("another codec", Format::query_value);
    let message = format!(
        "format {:?} requested but the block has {has}: codec conversion is not supported, fetch \
         the raw block with ?format=raw and convert it",
        wanted.query_value()
    );
    Err(GatewayError::new(StatusCode::NOT_ACCEPTABLE, message))
}

/// Returns whether a document is rendered as an HTML preview. Browsers cannot display DAG-JSON or
/// DAG-CBOR.
pub(super) fn is_previewed(native_format: Option<Format>, request: &ContentRequest<'_>) -> bool {
    request.format.is_none()
        && matches!(native_format, Some(Format::DagJson | Format::DagCbor))
        && accepts_html(request.headers)
        && request.query.get("download") != "true"
}

/// Serves a JSON or CBOR document, or its HTML preview.
pub(super) async fn document(
    source: &Source,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    if !resolved.remainder.is_empty() {
        let message = format!(
            "{:?} is inside of the block {}: only links can be followed; read the whole block, \
             /ipfs/{1}",
            resolved.remainder.join("/"),
            resolved.cid
        );
        return Err(GatewayError::new(StatusCode::NOT_IMPLEMENTED, message));
    }

    let native_format = Format::of_codec(resolved.cid.codec());
    let format = document_format(native_format, request)?;
    if !is_previewed(native_format, request) {
        return serve(source, resolved, request, format).await;
    }
    if !request.url_path.ends_with('/') {
        return redirect(StatusCode::MOVED_PERMANENTLY, &request.with_slash());
    }

    let cid = resolved.cid;
    let (size, value) = source
        .decode(cid, move |block| {
            Ok((block.len(), ipld::value(&cid, &block)))
        })
        .await?;

    let mut response = pages::response(preview::page(&cid, format, size, value, request));
    if let Ok(etag) = HeaderValue::from_str(&preview::etag(&resolved.cid)) {
        response.headers_mut().insert(ETAG, etag);
    }
    if let Some(age) = listing::cache_policy(resolved, request) {
        response.headers_mut().insert(CACHE_CONTROL, age);
    }
    Ok(response)
}

async fn serve(
    source: &Source,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
    format: Format,
) -> Result<Response, GatewayError> {
    let block = source.block(resolved.cid).await?;
    let size = block.len() as u64;
    let etag = headers::etag(&resolved.cid, Some(format));
    let Some(part) = ByteRange::of(request.headers, &etag, size) else {
        return Ok(ranges::not_satisfiable(size));
    };

    // The block is in memory, so its offsets fit in `usize`.
    let piece = block.slice(part.range.start as usize..part.range.end as usize);
    let mut response = part.into_response(Body::whole(piece));

    let (extension, disposition) = match format {
        Format::Json | Format::DagJson => ("json", Disposition::of(&request.query)),
        Format::Cbor | Format::DagCbor => ("cbor", Disposition::Attachment),
        _ => ("bin", Disposition::Attachment),
    };
    let name = format!("{}.{extension}", resolved.cid);
    set_content_headers(&mut response, format, request, disposition, &name);
    Ok(response)
}

/// Sets the `Content-Type` and `Content-Disposition` of a response. The `filename` parameter
/// overrides `name`.
pub(super) fn set_content_headers(
    response: &mut Response,
    format: Format,
    request: &ContentRequest<'_>,
    disposition: Disposition,
    name: &str,
) {
    let filename = request.filename();
    let name = if filename.is_empty() { name } else { &filename };

    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static(format.content_type()),
    );
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some(value) = disposition.header(name) {
        headers.insert(CONTENT_DISPOSITION, value);
    }
}
