//! Serves a directory as its `index.html` or as a generated HTML listing.

use std::fmt::Write as _;
use std::time::Duration;

use cluster_http::respond::{self, Response};
use cluster_types::Cid;
use cluster_types::go::{query, size};
use http::StatusCode;
use http::header::{CACHE_CONTROL, ETAG, HeaderValue};
use ipld::pb::PbLink;
use ipld::read::directory::Entries;
use ipld::read::path::{self, Namespace, Path, Resolved};
use ipld::read::unixfs::{self, Entry, EntryKind};

use super::budget::Need;
use super::response::{GatewayError, redirect};
use super::{ContentRequest, MARKUP_FACTOR, file, headers, pages};
use crate::content::source::Source;
use crate::error::Error;

/// Maximum number of entries in a directory listing, which keeps the page readable.
const MAX_LISTED: usize = 10_000;
/// Maximum total size of the HTML rows of a listing. Each row repeats the path of the directory.
const MAX_ROWS_BYTES: usize = 8 << 20;
/// Size of a row without the name, the CID and the path of the directory.
const ROW_MARKUP_BYTES: usize = 256;
/// `max-age` of a directory listing. Listings are not immutable, because their layout can change
/// between versions.
const LISTING_AGE: Duration = Duration::from_secs(604_800);
/// `stale-while-revalidate` period of a directory listing.
const STALE_AGE: Duration = Duration::from_secs(2_678_400);
/// Number of characters shown at each end of an abbreviated CID.
const ABBREVIATED_CHARS: usize = 4;

/// Returns the entity tag of a directory listing.
pub(super) fn etag(cid: &Cid) -> String {
    format!("\"DirIndex-{}_CID-{cid}\"", *pages::LAYOUT_VERSION)
}

/// Returns the `Cache-Control` value for a generated page.
pub(super) fn cache_policy(
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Option<HeaderValue> {
    let max_age = if request.is_mutable() {
        resolved.max_age
    } else {
        Some(LISTING_AGE)
    };
    headers::cache_control(max_age, Some(STALE_AGE))
}

/// Returns whether content is a directory without `index.html`.
pub(super) async fn is_needed(source: &Source, resolved: &Resolved) -> Result<bool, Error> {
    if !resolved.remainder.is_empty() || resolved.cid.codec() != ipld::DAG_PB {
        return Ok(false);
    }
    if unixfs::stat(source, resolved.cid).await?.kind != EntryKind::Directory {
        return Ok(false);
    }

    match source.resolve(&index_of(resolved.cid)).await {
        Ok(_) => Ok(false),
        Err(Error::NoPath(_)) => Ok(true),
        Err(cause) => Err(cause),
    }
}

/// Returns the path of a directory's `index.html`.
fn index_of(directory: Cid) -> Path {
    Path::Immutable {
        namespace: Namespace::Ipfs,
        root: directory,
        inlined: None,
        segments: vec!["index.html".to_owned()],
    }
}

/// Serves a directory's `index.html` if it has one, and a listing otherwise.
pub(super) async fn serve(
    source: &Source,
    entry: &Entry,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    if !request.url_path.ends_with('/') {
        return redirect(StatusCode::MOVED_PERMANENTLY, &request.with_slash());
    }

    match source.resolve(&index_of(entry.cid)).await {
        Ok(found) => {
            let index = unixfs::stat(source, found.cid).await?;
            if index.kind != EntryKind::File {
                let message = "index.html could not be read: not a file";
                return Err(GatewayError::new(StatusCode::UNPROCESSABLE_ENTITY, message));
            }
            // The directory's CID is a valid entity tag for `index.html`, because it changes
            // whenever the file does.
            let etag = headers::etag(&entry.cid, None);
            return file::serve(source, &index, request, "index.html", &etag).await;
        }
        Err(Error::NoPath(_)) => {}
        Err(cause) => return Err(cause.into()),
    }

    let mut response = if request.is_head {
        let mut response = respond::empty(StatusCode::OK);
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, html);
        response
    } else {
        let n_bytes = memory_for_page(source, entry, request).await?;
        request.reserve(Need::Bytes(n_bytes)).await?;
        pages::response(page(source, entry, request).await?)
    };

    if let Ok(etag) = HeaderValue::from_str(&etag(&entry.cid)) {
        response.headers_mut().insert(ETAG, etag);
    }
    if let Some(age) = cache_policy(resolved, request) {
        response.headers_mut().insert(CACHE_CONTROL, age);
    }
    Ok(response)
}

/// Returns the memory that rendering a listing may take. Its rows exist twice for a moment.
async fn memory_for_page(
    source: &Source,
    entry: &Entry,
    request: &ContentRequest<'_>,
) -> Result<u64, Error> {
    let row_bytes = ROW_MARKUP_BYTES + 3 * request.url_path.len();
    let rows_bytes = source.decode(entry.cid, move |block| {
        // The root of a sharded directory does not tell how many entries it has.
        if unixfs::decode(&block)?.kind == ipld::unixfs::Kind::Hamt {
            return Ok(MAX_ROWS_BYTES);
        }

        let (n_links, _) = unixfs::measure(&block)?;
        Ok(n_links * row_bytes + block.len() * MARKUP_FACTOR as usize)
    });
    Ok(2 * rows_bytes.await?.min(MAX_ROWS_BYTES) as u64)
}

async fn page(
    source: &Source,
    entry: &Entry,
    request: &ContentRequest<'_>,
) -> Result<String, Error> {
    let directory_url = headers::escape(&format!("/{}", request.url_path.trim_matches('/')));
    let directory_url = if directory_url == "/" {
        directory_url
    } else {
        format!("{directory_url}/")
    };
    let directory_url = pages::escape(&directory_url);

    let mut rows = Vec::new();
    let mut n_bytes = 0;
    let mut has_more = false;
    if let Some(mut entries) = Entries::open(source, entry.cid).await? {
        while let Some(mut link) = entries.next().await? {
            has_more = rows.len() == MAX_LISTED || n_bytes > MAX_ROWS_BYTES;
            if has_more {
                break;
            }

            // Names longer than the path limit are truncated, because no request can reach them
            // anyway.
            if link.name.len() > path::MAX_PATH_BYTES {
                link.name = [&link.name[..path::MAX_PATH_BYTES], "\u{2026}".as_bytes()].concat();
            }
            let row = row(&link, &directory_url, request);
            n_bytes += row.len();
            rows.push((link.name, row));
        }
    }

    // A sharded directory yields its entries in hash order, so the rows are sorted by name.
    rows.sort_by(|one, other| one.0.cmp(&other.0));

    let mut body = format!(
        "<h1>Index of {}</h1>\n<p><code translate=\"no\">{}</code> &middot; {}</p>\n<table>\n\
         <tr><th>Name</th><th>CID</th><th>Size</th></tr>\n",
        pages::breadcrumbs(request),
        entry.cid,
        size::bytes(entry.total)
    );
    if request.is_below_root() {
        writeln!(
            body,
            "<tr><td><a href=\"{directory_url}..\">..</a></td><td></td><td></td></tr>"
        )
        .unwrap_or_default();
    }

    let n_rows = rows.len();
    body.reserve_exact(n_bytes + ROW_MARKUP_BYTES);
    body.extend(rows.into_iter().map(|(_, row)| row));
    body.push_str("</table>\n");
    if has_more {
        writeln!(
            body,
            "<p>Only {n_rows} names are shown: the limit of a page is {MAX_LISTED} names and {} MiB. \
             The others are there too: a path with the name leads to each.</p>",
            MAX_ROWS_BYTES >> 20
        )
        .unwrap_or_default();
    }

    Ok(pages::page(&request.text, &body))
}

/// Renders the table row of a directory entry. `directory_url` is the directory's URL, escaped for
/// HTML.
fn row(link: &PbLink, directory_url: &str, request: &ContentRequest<'_>) -> String {
    let cid = link.long_cid.as_deref().map_or_else(
        || link.cid.to_string(),
        |long| multibase::encode(multibase::Base::Base32Lower, long),
    );

    // The file name is escaped twice, as in Kubo's directory listings.
    let filename = format!(
        "?filename={}",
        query::escape(&query::escape_path(&link.name))
    );

    format!(
        "<tr><td><a href=\"{directory_url}{}\">{}</a></td><td>{}</td><td>{}</td></tr>\n",
        pages::escape(&query::path_escape_raw(&link.name)),
        pages::escape(&query::lossy(&link.name)),
        pages::link(request, &cid, &filename, &abbreviate(&cid)),
        size::bytes(link.tsize)
    )
}

/// Abbreviates a CID to its first and last characters.
fn abbreviate(cid: &str) -> String {
    if cid.len() <= 2 * ABBREVIATED_CHARS {
        return cid.to_owned();
    }

    let begin = cid.get(..ABBREVIATED_CHARS);
    let end = cid.get(cid.len() - ABBREVIATED_CHARS..);
    match (begin, end) {
        (Some(begin), Some(end)) => format!("{begin}\u{2026}{end}"),
        _ => cid.to_owned(),
    }
}

/// Returns whether the codec of a CID allows it to be a UnixFS file or directory.
pub(super) fn may_be_unixfs(cid: &Cid) -> bool {
    matches!(cid.codec(), ipld::RAW | ipld::DAG_PB)
}
