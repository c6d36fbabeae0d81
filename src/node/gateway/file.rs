//! Serves UnixFS files and byte ranges of them.

use cluster_http::respond::{Body, Response};
use futures::TryStreamExt as _;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderValue, LAST_MODIFIED};
use ipld::read::unixfs::{self, Entry};

use super::budget::Need;
use super::headers::Disposition;
use super::ranges::{self, ByteRange};
use super::response::{GatewayError, prefetched_body};
use super::{ContentRequest, sniff};
use crate::content::source::Source;

/// Serves a file. The extension of `name` determines the media type, unless the `filename`
/// parameter overrides it. It cannot on a site, where a link could otherwise turn any file into a
/// page of that origin.
pub(super) async fn serve(
    source: &Source,
    entry: &Entry,
    request: &ContentRequest<'_>,
    name: &str,
    etag: &str,
) -> Result<Response, GatewayError> {
    let Some(part) = ByteRange::of(request.headers, etag, entry.size) else {
        return Ok(ranges::not_satisfiable(entry.size));
    };

    let filename = request.filename();
    let filename = filename.as_str();
    let name = if filename.is_empty() || request.is_site {
        name
    } else {
        filename
    };

    let prefetch = unixfs::Prefetch::new(1);
    let need = Need::File {
        size: entry.size,
        range: &part.range,
        prefetch: &prefetch,
    };
    request.reserve(need).await?;

    let kind = match cluster_http::file_type::by_name(name) {
        Some(kind) => Some(kind),
        // The start of the file is not fetched just to sniff its type, because it may be
        // unavailable on the network.
        None if part.range.start > 0 => None,
        None => Some(type_of(source, entry).await?),
    };
    let body = if request.is_head {
        Body::empty()
    } else {
        let pieces =
            unixfs::bytes_with_prefetch(source.reader(), entry.cid, part.range.clone(), prefetch);
        prefetched_body(pieces, 1).await?
    };

    let mut response = part.into_response(body);
    let headers = response.headers_mut();
    if let Some(Ok(kind)) = kind.map(HeaderValue::try_from) {
        headers.insert(CONTENT_TYPE, kind);
    }
    if let Some(date) = ranges::date(entry.mtime.map(|(secs, _)| secs)) {
        headers.insert(LAST_MODIFIED, date);
    }
    if !filename.is_empty()
        && let Some(value) = Disposition::of(&request.query).header(filename)
    {
        headers.insert(CONTENT_DISPOSITION, value);
    }
    Ok(response)
}

/// Detects the media type of a file from its first bytes.
async fn type_of(source: &Source, entry: &Entry) -> Result<String, GatewayError> {
    let n_bytes = entry.size.min(sniff::SAMPLE_BYTES as u64);
    let pieces = unixfs::bytes(source.reader(), entry.cid, 0..n_bytes);
    let begin: Vec<bytes::Bytes> = pieces.try_collect().await?;
    Ok(sniff::media_type(&begin.concat()))
}
