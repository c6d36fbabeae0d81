//! Directories: their `index.html`, or a page with their names.

use std::fmt::Write as _;
use std::time::Duration;

use cluster_compat::go::{query, size};
use cluster_compat::http::respond::{self, Response};
use cluster_compat::types::Cid;
use http::StatusCode;
use http::header::{CACHE_CONTROL, ETAG, HeaderValue};

use super::answer::{Refusal, moved};
use super::{ContentRequest, file, headers, pages};
use crate::ipld;
use crate::ipld::pb::PbLink;
use crate::node::Error;
use crate::node::path::{self, Namespace, Path, Resolved};
use crate::node::source::Source;
use crate::node::unixfs::{self, Entry, EntryKind};

/// Names of a directory that are shown; more make a page too long to read.
const MAX_LISTED: usize = 10_000;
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
        false => {
            let (links, has_more) =
                unixfs::list_first(source, entry.cid, MAX_LISTED).await?.unwrap_or_default();
            pages::response(page(entry, links, has_more, request))
        }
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

fn page(entry: &Entry, mut links: Vec<PbLink>, has_more: bool, request: &ContentRequest<'_>) -> String {
    // those of a large directory come in the order of their hashes
    links.sort_by(|one, other| one.name.cmp(&other.name));
    let here = headers::escape(&format!("/{}", request.place.trim_matches('/')));
    let here = if here == "/" { here } else { format!("{here}/") };
    let mut body = format!(
        "<h1>Index of {}</h1>\n<p><code translate=\"no\">{}</code> &middot; {}</p>\n<table>\n\
         <tr><th>Name</th><th>CID</th><th>Size</th></tr>\n",
        pages::steps(request),
        entry.cid,
        size::bytes(entry.total)
    );
    if request.is_below_root() {
        let up = pages::escape(&here);
        writeln!(body, "<tr><td><a href=\"{up}..\">..</a></td><td></td><td></td></tr>").unwrap_or_default();
    }
    for link in &links {
        let name = String::from_utf8_lossy(&link.name);
        let place = query::path_escape(&name);
        let cid = link.long_cid.as_deref().map_or_else(
            || link.cid.to_string(),
            |long| multibase::encode(multibase::Base::Base32Lower, long),
        );
        // the name is escaped twice, as on Kubo's pages
        let filename = format!("?filename={}", query::escape(&headers::escape(&name)));
        writeln!(
            body,
            "<tr><td><a href=\"{}{}\">{}</a></td><td>{}</td><td>{}</td></tr>",
            pages::escape(&here),
            pages::escape(&place),
            pages::escape(&name),
            pages::link(request, &cid, &filename, &short(&cid)),
            size::bytes(link.tsize)
        )
        .unwrap_or_default();
    }
    body.push_str("</table>\n");
    if has_more {
        writeln!(
            body,
            "<p>Only {MAX_LISTED} names are shown. The others are there too: a path with the name leads to each.</p>"
        )
        .unwrap_or_default();
    }
    pages::page(&request.text, &body)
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
