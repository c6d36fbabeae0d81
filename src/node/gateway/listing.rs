//! Directories: their `index.html`, or a page with their names.

use std::fmt::Write as _;
use std::time::Duration;

use cluster_compat::go::{query, size};
use cluster_compat::http::respond::{self, Response};
use cluster_compat::types::Cid;
use http::StatusCode;
use http::header::{CACHE_CONTROL, ETAG, HeaderValue};
use ipld::pb::PbLink;

use super::answer::{Refusal, moved};
use super::{ContentRequest, file, headers, pages};
use crate::directory::Entries;
use crate::path::{Namespace, Path, Resolved};
use crate::source::Source;
use crate::unixfs::{Entry, EntryKind};
use crate::{Error, path, unixfs};

/// Names of a directory that are shown; more make a page too long to read.
const MAX_LISTED: usize = 10_000;
/// Most bytes of the rows of a page. Each row repeats the path of the directory.
const MAX_ROWS_BYTES: usize = 8 << 20;
/// How long a page that lists a directory is good for; its looks may change.
const LISTING_AGE: Duration = Duration::from_secs(604_800);
/// How long such a page may still be shown while a new one is got.
const STALE_AGE: Duration = Duration::from_secs(2_678_400);
/// Characters of a CID at each end that are shown.
const SHORT: usize = 4;

/// Names the page of a directory.
pub(super) fn etag(cid: &Cid) -> String {
    format!("\"DirIndex-{}_CID-{cid}\"", *pages::LOOKS)
}

/// How long such a page may be kept.
pub(super) fn caching(resolved: &Resolved, request: &ContentRequest<'_>) -> Option<HeaderValue> {
    let fresh = if request.is_mutable() { resolved.fresh } else { Some(LISTING_AGE) };
    headers::age(fresh, Some(STALE_AGE))
}

/// Serves a directory.
pub(super) async fn serve(
    source: &Source,
    entry: &Entry,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<Response, Refusal> {
    if !request.place.ends_with('/') {
        return moved(StatusCode::MOVED_PERMANENTLY, &request.with_slash());
    }
    let segments = vec!["index.html".to_owned()];
    let index = Path::Immutable { namespace: Namespace::Ipfs, root: entry.cid, inlined: None, segments };
    match path::resolve(source, &index).await {
        Ok(found) => {
            let index = unixfs::stat(source, found.cid).await?;
            if index.kind != EntryKind::File {
                let message = "index.html could not be read: not a file";
                return Err(Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, message));
            }
            // the directory names its page, as a change of either changes its CID
            let etag = headers::etag(&entry.cid, None);
            return file::serve(source, &index, request, "index.html", &etag).await;
        }
        Err(Error::NoPath(_)) => {}
        Err(cause) => return Err(cause.into()),
    }
    let mut response = match request.is_head {
        true => respond::empty(StatusCode::OK),
        false => pages::response(page(source, entry, request).await?),
    };
    if request.is_head {
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(http::header::CONTENT_TYPE, html);
    }
    if let Ok(etag) = HeaderValue::from_str(&etag(&entry.cid)) {
        response.headers_mut().insert(ETAG, etag);
    }
    if let Some(age) = caching(resolved, request) {
        response.headers_mut().insert(CACHE_CONTROL, age);
    }
    Ok(response)
}

async fn page(source: &Source, entry: &Entry, request: &ContentRequest<'_>) -> Result<String, Error> {
    let here = headers::escape(&format!("/{}", request.place.trim_matches('/')));
    let here = if here == "/" { here } else { format!("{here}/") };
    let here = pages::escape(&here);
    let (mut rows, mut n_bytes, mut has_more) = (Vec::new(), 0, false);
    if let Some(mut entries) = Entries::open(source, entry.cid).await? {
        while let Some(mut link) = entries.next().await? {
            has_more = rows.len() == MAX_LISTED || n_bytes > MAX_ROWS_BYTES;
            if has_more {
                break;
            }
            // No path can reach a longer name.
            if link.name.len() > path::MAX_PATH_BYTES {
                link.name = [&link.name[..path::MAX_PATH_BYTES], "\u{2026}".as_bytes()].concat();
            }
            let row = row(&link, &here, request);
            n_bytes += row.len();
            rows.push((link.name, row));
        }
    }
    // those of a large directory come in the order of their hashes
    rows.sort_by(|one, other| one.0.cmp(&other.0));
    let mut body = format!(
        "<h1>Index of {}</h1>\n<p><code translate=\"no\">{}</code> &middot; {}</p>\n<table>\n\
         <tr><th>Name</th><th>CID</th><th>Size</th></tr>\n",
        pages::steps(request),
        entry.cid,
        size::bytes(entry.total)
    );
    if request.is_below_root() {
        writeln!(body, "<tr><td><a href=\"{here}..\">..</a></td><td></td><td></td></tr>").unwrap_or_default();
    }
    body.extend(rows.iter().map(|(_, row)| row.as_str()));
    body.push_str("</table>\n");
    if has_more {
        writeln!(
            body,
            "<p>Only {} names are shown: the limit of a page is {MAX_LISTED} names and {} MiB. \
             The others are there too: a path with the name leads to each.</p>",
            rows.len(),
            MAX_ROWS_BYTES >> 20
        )
        .unwrap_or_default();
    }
    Ok(pages::page(&request.text, &body))
}

/// The row of an entry. `here` is the directory's URL, escaped for HTML.
fn row(link: &PbLink, here: &str, request: &ContentRequest<'_>) -> String {
    let name = String::from_utf8_lossy(&link.name);
    let cid = link
        .long_cid
        .as_deref()
        .map_or_else(|| link.cid.to_string(), |long| multibase::encode(multibase::Base::Base32Lower, long));
    // the name is escaped twice, as on Kubo's pages
    let filename = format!("?filename={}", query::escape(&headers::escape(&name)));
    format!(
        "<tr><td><a href=\"{here}{}\">{}</a></td><td>{}</td><td>{}</td></tr>\n",
        pages::escape(&query::path_escape(&name)),
        pages::escape(&name),
        pages::link(request, &cid, &filename, &short(&cid)),
        size::bytes(link.tsize)
    )
}

/// Both ends of a CID.
fn short(cid: &str) -> String {
    match (cid.get(..SHORT), cid.len().checked_sub(SHORT).and_then(|at| cid.get(at..))) {
        (Some(begin), Some(end)) if cid.len() > 2 * SHORT => format!("{begin}\u{2026}{end}"),
        _ => cid.to_owned(),
    }
}

/// Whether a block may be a file or a directory.
pub(super) fn may_be(cid: &Cid) -> bool {
    matches!(cid.codec(), ipld::RAW | ipld::DAG_PB)
}
