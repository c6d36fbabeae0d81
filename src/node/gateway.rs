//! Read-only HTTP gateway. It serves files to browsers and download tools, and serves blocks, CARs
//! and IPNS records to clients that verify content. See <https://specs.ipfs.tech/http-gateways/>.
//! Go: boxo `gateway`.
//!
//! ```text
//!   request ─ host ─ format ─ path ─┬─ file, listing        UnixFS
//!              │               │    ├─ block, preview       JSON and CBOR documents, raw blocks
//!              └ redirect      │    └─ car, tar, record
//!                              └ website: `_redirects` rules, if the path does not exist
//! ```
//!
//! Invariants:
//! - A response starts within [`response::TIMEOUT`], and is aborted if a later chunk takes longer
//!   than that.
//! - With `no_fetch` or `Cache-Control: only-if-cached`, no other IPFS node is asked for a block or
//!   an IPNS record.
//! - Content cannot act on behalf of another web origin: a website's redirect rules and error pages
//!   apply only on its own subdomain or DNSLink domain.
//! - A listener for sites serves nothing but the hosts of published names. By default, it treats a
//!   directory without `index.html` like a path that does not exist.
//! - A response reserves its memory in the [`Budget`] before it reads content.
//! - A request resolves its name once, so its response comes from one version of a website.

mod access;
mod block;
mod budget;
mod canonical;
mod car;
mod cluster_only;
mod conditional;
mod denied;
mod file;
mod format;
mod headers;
mod host;
mod listing;
mod pages;
mod preview;
mod ranges;
mod record;
mod reservation;
mod response;
mod routing;
mod sniff;
mod tunnel;
mod uri;
mod website;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::mux;
use cluster_http::respond::{self, Body, Response};
use cluster_types::byte_text;
use cluster_types::go::query::Query;
use futures::FutureExt as _;
use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_LOCATION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue,
    LOCATION,
};
use http::request::Parts;
use http::{Method, StatusCode};
use ipld::read::archive::OnDenied;
use ipld::read::car::{Export, ExportScope, ExportSpec};
use ipld::read::path::{self, Path, Resolved};
use ipld::read::unixfs::{self, EntryKind};
use ipld::read::{Filter as _, tar};
use tokio::sync::Semaphore;

use self::access::Access;
pub(crate) use self::budget::Budget;
use self::budget::Need;
use self::canonical::{canonical_redirect, protocol_handler_path};
use self::conditional::{etags, not_modified};
use self::format::{Format, accepts_html};
use self::host::{Hosts, Origin, Route};
use self::reservation::Reservation;
use self::response::{GatewayError, TIMEOUT, redirect, text_response, without_body};
use super::{Core, names};
use crate::content::denylist::Denylist;
use crate::content::source::Source;
use crate::error::Error;

/// Timeout for resolving the path of an `only-if-cached` request, which may still need a DNS
/// lookup.
const CACHED_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of blocks checked for local presence before an `only-if-cached` response starts.
const MAX_CHECKED: usize = 10_000;
/// Maximum length of a URL's query string.
const MAX_QUERY_BYTES: usize = 16 << 10;
/// Estimate of how much larger a generated page is than the block that it shows.
const MARKUP_FACTOR: u64 = 16;
const IMMUTABLE: HeaderValue = HeaderValue::from_static("public, max-age=29030400, immutable");
const X_IPFS_ROOTS: HeaderName = HeaderName::from_static("x-ipfs-roots");
/// State shared by the requests to one gateway listener.
struct Gateway {
    core: Arc<Core>,
    access: Arc<Access>,
    hosts: Hosts,
    audience: Audience,
    /// Limits the number of concurrent `CONNECT` tunnels.
    tunnels: Arc<Semaphore>,
    router: routing::Router,
}

/// What a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    Everything,
    /// Only the hosts of published names.
    Sites,
}

/// Returns the HTTP handler of a listener.
pub(super) fn handler(core: Arc<Core>, audience: Audience) -> Handler {
    let hosts = Hosts::new(core.config.known_gateways(), !core.config.no_dnslink);
    let tunnels = Arc::new(Semaphore::new(tunnel::MAX_TUNNELS));
    let access = Arc::new(Access::new(
        &core.config,
        &core.network,
        core.names.links().published(),
        // Sites are published for everybody.
        core.has_swarm_key && audience == Audience::Everything,
    ));
    let router = routing::Router::new(Arc::clone(&core));

    make_handler(Arc::new(Gateway {
        core,
        access,
        hosts,
        audience,
        tunnels,
        router,
    }))
}

fn make_handler(gateway: Arc<Gateway>) -> Handler {
    let access = Arc::clone(&gateway.access);
    let handler: Handler = Arc::new(move |request: Request, peer: PeerAddr| {
        Arc::clone(&gateway).serve(request, peer).boxed()
    });
    budget::layer(access.layer(handler))
}

/// A parsed gateway request for content.
struct ContentRequest<'a> {
    /// The content path as text, such as `/ipfs/CID/a`.
    text: String,
    path: Path,
    /// The decoded URL path. On a subdomain or DNSLink domain, it lacks the namespace and root of
    /// the content path.
    url_path: &'a str,
    origin: Origin,
    raw_query: &'a str,
    query: Query,
    headers: &'a HeaderMap,
    is_head: bool,
    /// Whether the content path starts with the host of a published name.
    is_published: bool,
    /// Whether the request is for the host of a published name.
    is_site: bool,
    /// Whether a directory without `index.html` is shown.
    lists_directories: bool,
    /// Whether a path with a hidden file or directory is served.
    serves_hidden_files: bool,
    budget: &'a Budget,
    reservation: OnceLock<Reservation>,
    format: Option<Format>,
    car: car::Options,
}

impl ContentRequest<'_> {
    /// Waits for the memory of the response. A request calls this at most once.
    async fn reserve(&self, need: Need<'_>) -> Result<(), GatewayError> {
        if !self.is_head
            && let Some(reservation) = self.budget.reserve(need).await?
        {
            let _ = self.reservation.set(reservation);
        }
        Ok(())
    }

    fn is_mutable(&self) -> bool {
        matches!(self.path, Path::Mutable { .. })
    }

    fn is_website(&self) -> bool {
        matches!(self.origin, Origin::Website(_))
    }

    /// Returns whether the content path has segments after its root.
    fn is_below_root(&self) -> bool {
        match &self.path {
            Path::Immutable { segments, .. } | Path::Mutable { segments, .. } => {
                !segments.is_empty()
            }
        }
    }

    /// Returns the `filename` parameter, which is empty if it is absent.
    fn filename(&self) -> String {
        Query::parse_paths(self.raw_query)
            .get("filename")
            .to_owned()
    }

    /// Returns the URL prefix for links to other content on this gateway.
    fn link_prefix(&self) -> String {
        match &self.origin {
            Origin::Shared => String::new(),
            Origin::Subdomain(host) | Origin::Website(host) => format!("//{host}"),
        }
    }

    /// Returns the request URL with a trailing slash, so that relative links resolve inside the
    /// directory.
    fn with_slash(&self) -> String {
        // Extra slashes are trimmed, because a URL that starts with `//` names a host.
        let url_path = headers::escape(&format!("/{}/", self.url_path.trim_matches('/')));
        if self.raw_query.is_empty() {
            url_path
        } else {
            format!("{url_path}?{}", self.raw_query)
        }
    }

    /// Returns the `Content-Location`: the same URL with an explicit `format` parameter, so that
    /// caches can ignore `Accept`.
    fn location(&self) -> Option<HeaderValue> {
        let format = self
            .format
            .filter(|format| self.query.get("format") != format.query_value())?;

        let mut query = self.query.clone();
        query.set("format", format.query_value());
        if format == Format::Car {
            self.car.add_to_query(&mut query);
        }

        // Extra slashes are trimmed, because a URL that starts with `//` names a host.
        let url_path = headers::escape(self.url_path.trim_start_matches('/'));
        HeaderValue::try_from(format!("/{url_path}?{}", query.encode())).ok()
    }

    /// Sets the headers that describe the request's path, which error responses have too.
    fn set_path_headers(&self, response_headers: &mut HeaderMap) {
        if self.is_published {
            headers::require_revalidation(response_headers);
        }
        if let Some(location) = self.location() {
            response_headers.insert(CONTENT_LOCATION, location);
        }

        if let Some(path) = uri::path_header(&self.text) {
            response_headers.insert(uri::X_IPFS_PATH, path);
        }
        if let Some(uri) = uri::header(&self.path, self.text.ends_with('/')) {
            response_headers.insert(uri::IPFS_URI, uri);
        }
    }
}

impl Gateway {
    /// Passes a request to a tunnel, to the routing API or to the content handler.
    async fn serve(self: Arc<Self>, request: Request, peer: PeerAddr) -> Response {
        let (head, body) = request.into_parts();
        // The host of a published site may be the only one that is exposed, so it serves nothing
        // else.
        let is_site = host::is_published(self.core.names.links(), &head);
        if let Err(refusal) = self.check_host(&head, is_site) {
            return refusal.into_response(false);
        }

        if head.method == Method::CONNECT && !is_site {
            return tunnel::open(&self, Request::from_parts(head, body), peer);
        }
        if self.router.serves(&head) && !is_site && !self.hosts.is_subdomain(&head) {
            return self.router.respond(head, body).await;
        }

        let result = tokio::time::timeout(TIMEOUT, self.handle(&head, is_site)).await;
        let result = result.unwrap_or_else(|_elapsed| {
            let message = "the content was not found in time";
            Err(GatewayError::new(StatusCode::GATEWAY_TIMEOUT, message))
        });

        let mut response =
            result.unwrap_or_else(|error| error.into_response(accepts_html(&head.headers)));
        response::add_cors_headers(response.headers_mut());
        if head.method == Method::HEAD {
            without_body(response)
        } else {
            response
        }
    }

    fn check_host(&self, head: &Parts, is_site: bool) -> Result<(), GatewayError> {
        host::check_request(head)?;
        if self.audience == Audience::Sites && !is_site {
            return Err(GatewayError::new(
                StatusCode::NOT_FOUND,
                "no site is published under this host name",
            ));
        }
        Ok(())
    }

    async fn handle(&self, head: &Parts, is_site: bool) -> Result<Response, GatewayError> {
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return Ok(allowed_methods_response(&head.method));
        }

        let url_path = mux::decoded_path(&head.uri);
        let raw_query = head.uri.query().unwrap_or_default();
        check_length("path", url_path.len(), path::MAX_PATH_BYTES)?;
        check_length("query", raw_query.len(), MAX_QUERY_BYTES)?;

        let url_path = byte_text::from_bytes(&url_path);
        let url_path = url_path.as_str();
        let query = Query::parse(raw_query);
        if !is_site && let Some(location) = protocol_handler_path(url_path, &query)? {
            return redirect(StatusCode::MOVED_PERMANENTLY, &location);
        }

        let missing = || GatewayError::new(StatusCode::NOT_FOUND, "404 page not found");
        let links = self.core.names.links();
        let route = self.hosts.route(links, head, url_path).await?;
        let (text, origin, allows_deserialized) = match route {
            Route::Content {
                path,
                origin,
                allows_deserialized,
            } => (path, origin, allows_deserialized),
            Route::Moved(location) => return redirect(StatusCode::MOVED_PERMANENTLY, &location),
            Route::Missing => return Err(missing()),
        };
        if !text.starts_with("/ipfs/") && !text.starts_with("/ipns/") {
            return Err(missing());
        }
        if let Some(response) = canonical_redirect(&text, &origin, head)? {
            return Ok(response);
        }

        let format = match Format::of(&query, &head.headers) {
            // An archive or a directory's block would show the files that an index page hides.
            _ if self.audience == Audience::Sites => None,
            // A site's own scripts may give `format` another meaning.
            Err(_) if is_site => Format::of(&Query::parse(""), &head.headers)?,
            format => format?,
        };
        let car = match format {
            Some(Format::Car) => car::Options::of(&query, &head.headers)?,
            _ => car::Options::default(),
        };

        let path = path::parse(&text).map_err(GatewayError::from)?;
        if !allows_deserialized && !is_trustless(&path, format) {
            let message = "only trustless requests are accepted on this gateway: \
                         https://specs.ipfs.tech/http-gateways/trustless-gateway/";
            return Err(GatewayError::new(StatusCode::NOT_ACCEPTABLE, message));
        }

        let is_published = matches!(&path, Path::Mutable { name, .. } if links.is_published(name));
        let mut request = ContentRequest {
            text,
            path,
            url_path,
            origin,
            raw_query,
            query,
            headers: &head.headers,
            is_head: head.method == Method::HEAD,
            is_published,
            is_site,
            lists_directories: self.audience != Audience::Sites || self.core.sites_list_directories,
            serves_hidden_files: !is_site || self.core.sites_serve_hidden_files,
            budget: &self.core.gateway_budget,
            reservation: OnceLock::new(),
            format,
            car,
        };

        let result = self.content(&request).await;
        let mut response =
            result.unwrap_or_else(|error| error.into_response(accepts_html(&head.headers)));
        if let Some(reservation) = request.reservation.take() {
            response = reservation.attach(response);
        }
        request.set_path_headers(response.headers_mut());
        Ok(response)
    }

    async fn content(&self, request: &ContentRequest<'_>) -> Result<Response, GatewayError> {
        let is_cached = is_only_if_cached(request.headers);
        let is_offline = is_cached || self.core.config.no_fetch;
        let missing = || {
            let message = format!(
                "{} not in local datastore",
                cluster_types::go::quote::quote_name(&request.text)
            );
            GatewayError::new(StatusCode::PRECONDITION_FAILED, message)
        };

        let filter = self.core.denylist.as_ref().map(Denylist::filter);
        if let Some(filter) = &filter {
            filter.enter(&request.path)?;
        }

        if request.format == Some(Format::Record) {
            let has_peers = !self.core.swarm.connections().is_empty();
            let names = cluster_only::names(&self.core);
            return match record::serve(&names, is_offline || !has_peers, request).await {
                Err(error) if is_cached && error.status.is_server_error() => Err(missing()),
                result => result,
            };
        }

        let source = cluster_only::source(&self.core, is_offline)
            .sharing(Arc::clone(&request.budget.decoders))
            .filtered(filter)
            .recording();
        if !is_cached {
            let found = resolve_request(&source, request).await?;
            return respond(source, found, request).await;
        }

        // An `only-if-cached` request fails instead of waiting for missing content.
        match tokio::time::timeout(CACHED_TIMEOUT, resolve_request(&source, request)).await {
            Ok(Ok(Lookup::Content(resolved, _)))
                if !is_local(&source, &resolved, request).await =>
            {
                Err(missing())
            }
            Ok(Ok(found)) => respond(source, found, request).await,
            Ok(Err(error)) if error.status.is_client_error() && !error.is_missing => Err(error),
            _ => Err(missing()),
        }
    }
}

/// Responds to `OPTIONS`, and refuses any other method that does not read.
fn allowed_methods_response(method: &Method) -> Response {
    let mut response = match *method {
        Method::OPTIONS => respond::empty(StatusCode::OK),
        _ => text_response(StatusCode::METHOD_NOT_ALLOWED, "this gateway is read only"),
    };

    let allowed = HeaderValue::from_static("GET, HEAD, OPTIONS");
    response.headers_mut().insert(ALLOW, allowed);
    response
}

/// Fails if a part of the URL has more than `limit` bytes.
fn check_length(part: &str, len: usize, limit: usize) -> Result<(), GatewayError> {
    if len > limit {
        let message = format!("the {part} has {len} bytes, the limit is {limit}");
        return Err(GatewayError::new(StatusCode::URI_TOO_LONG, message));
    }
    Ok(())
}

/// Outcome of resolving the content path of a request.
enum Lookup {
    /// The content, with the name of the file that is served. A `_redirects` rule may have chosen
    /// another than the URL.
    Content(Resolved, String),
    /// A response produced by the website's `_redirects` rules.
    Response(Response),
    /// The path of a CAR request does not exist below this root CID. The blocks read during
    /// resolution prove the absence.
    Absent(super::Cid),
}

/// Resolves the request's path, and applies the website's `_redirects` rules if the path does not
/// exist.
async fn resolve_request(
    source: &Source,
    request: &ContentRequest<'_>,
) -> Result<Lookup, GatewayError> {
    let failed = |cause: &Error| GatewayError::unresolved(&request.text, cause);
    let (path, max_age) = source
        .follow(request.path.clone())
        .await
        .map_err(|cause| failed(&cause))?;

    source.enter(&path)?;
    cluster_only::check_root(source, &path).await?;

    let cause = match resolve_visible(source, &path, request).await {
        Ok(resolved) => {
            denied::check(source, &path, &resolved, request).await?;
            let name = headers::file_name(&request.text).to_owned();
            let resolved = Resolved {
                max_age,
                ..resolved
            };
            return Ok(Lookup::Content(resolved, name));
        }
        Err(cause) => cause,
    };

    if !matches!(cause, Error::NoPath(_)) {
        return Err(failed(&cause));
    }
    if let (Some(Format::Car), Path::Immutable { root, .. }) = (request.format, &path) {
        return Ok(Lookup::Absent(*root));
    }

    let wants_page =
        request.format.is_none() || (request.is_site && request.format == Some(Format::Json));
    if wants_page && request.origin != Origin::Shared {
        match website::fallback(&source.unrecorded(), &path, request).await? {
            Some(website::Fallback::Response(response)) => return Ok(Lookup::Response(response)),
            Some(website::Fallback::Path(other)) => {
                denied::enter_target(source, &other, request)?;
                let resolved = resolve_visible(source, &other, request).await;
                let resolved = resolved
                    .map_err(|cause| GatewayError::unresolved(&other.to_string(), &cause))?;
                denied::check(source, &other, &resolved, request).await?;

                let name = headers::file_name(&other.to_string()).to_owned();
                let resolved = Resolved {
                    max_age,
                    ..resolved
                };
                return Ok(Lookup::Content(resolved, name));
            }
            None => {}
        }
    }

    Err(failed(&cause))
}

/// Resolves a path. A hidden file or a listing that is not shown gets the same error as a missing
/// path, so that a visitor cannot tell them apart.
async fn resolve_visible(
    source: &Source,
    path: &Path,
    request: &ContentRequest<'_>,
) -> Result<Resolved, Error> {
    let missing = || Error::no_such_name("the site has no such page");
    if !request.serves_hidden_files && is_hidden(path) {
        return Err(missing());
    }

    let resolved = source.resolve(path).await;
    if request.lists_directories {
        return resolved;
    }

    match resolved {
        Ok(found) if listing::is_needed(source, &found).await? => Err(missing()),
        Err(Error::NoPath(_)) => Err(missing()),
        resolved => resolved,
    }
}

/// Returns whether a path leads through a name such as `.git` or `.env`. Sites need `.well-known`.
fn is_hidden(path: &Path) -> bool {
    let Path::Immutable { segments, .. } = path else {
        return false;
    };
    segments
        .iter()
        .any(|name| name.starts_with('.') && name != ".well-known")
}

/// Builds the response for a resolved request, including its caching headers.
async fn respond(
    source: Source,
    found: Lookup,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let path_blocks = source.recorded();
    let source = source.unrecorded();

    let (resolved, name) = match found {
        Lookup::Content(resolved, name) => (resolved, name),
        Lookup::Response(response) => return Ok(response),
        Lookup::Absent(root) => {
            return car::serve_absence_proof(source, root, path_blocks, request).await;
        }
    };

    let native_format = Format::of_codec(resolved.cid.codec());
    let etags = etags(&resolved, native_format, &path_blocks, request)?;
    ranges::check_if_match(request.headers, &etags)?;
    let matching_etag = ranges::matching_etag(request.headers, &etags);

    let is_unixfs = matches!(request.format, None | Some(Format::Json | Format::Cbor))
        && native_format.is_none()
        && resolved.remainder.is_empty()
        && listing::may_be_unixfs(&resolved.cid);

    // Files and listings reserve their memory when they know their size.
    if matching_etag.is_none() && !is_unixfs && !request.is_head {
        let block_bytes = source.size(resolved.cid).await?;
        let need = match request.format {
            Some(Format::Car | Format::Tar) => Need::Archive,
            Some(Format::Raw) => Need::Bytes(block_bytes),
            _ => Need::Bytes(block_bytes.saturating_mul(MARKUP_FACTOR)),
        };
        request.reserve(need).await?;
    }

    let mut response = match matching_etag {
        Some(etag) => not_modified(etag, &resolved, request),
        None => match request.format {
            Some(Format::Raw) => block::raw(&source, &resolved, request).await?,
            Some(Format::Car) => car::serve(source, path_blocks, &resolved, request).await?,
            Some(Format::Tar) => serve_tar(source, &resolved, request).await?,
            Some(Format::DagJson | Format::DagCbor) => {
                block::document(&source, &resolved, request).await?
            }
            _ if native_format.is_some() || !resolved.remainder.is_empty() => {
                block::document(&source, &resolved, request).await?
            }
            _ => serve_unixfs(&source, &resolved, &name, request).await?,
        },
    };

    let is_inlined =
        resolved.long_cid.is_some() || resolved.cid.hash().code() == ipld::names::IDENTITY;
    if is_inlined && request.origin == Origin::Shared {
        response.extensions_mut().insert(access::Inlined);
    }

    set_cache_headers(response.headers_mut(), &etags, &resolved, request);

    let roots: Vec<String> = resolved.roots.iter().map(ToString::to_string).collect();
    if let Ok(roots) = HeaderValue::from_str(&roots.join(",")) {
        response.headers_mut().insert(X_IPFS_ROOTS, roots);
    }
    Ok(response)
}

/// Sets the default `ETag` and `Cache-Control`, unless the response is a redirect or has an `ETag`
/// of its own.
fn set_cache_headers(
    headers: &mut HeaderMap,
    etags: &[String],
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) {
    if headers.contains_key(LOCATION) || headers.contains_key(ETAG) {
        return;
    }

    if let Some(etag) = etags.first()
        && let Ok(etag) = HeaderValue::from_str(etag)
    {
        headers.insert(ETAG, etag);
    }

    let cache_policy = if request.is_mutable() {
        headers::cache_control(resolved.max_age, None)
    } else {
        Some(IMMUTABLE)
    };
    if let Some(cache_policy) = cache_policy {
        headers.insert(CACHE_CONTROL, cache_policy);
    }
}

/// Serves a UnixFS file, directory or symbolic link.
async fn serve_unixfs(
    source: &Source,
    resolved: &Resolved,
    name: &str,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    if !listing::may_be_unixfs(&resolved.cid) {
        return block::raw(source, resolved, request).await;
    }

    let entry = unixfs::stat(source, resolved.cid).await?;
    let mtime = match entry.mtime {
        Some((secs, _)) if !request.is_published => Some(secs),
        _ => None,
    };

    match &entry.kind {
        EntryKind::File if ranges::is_unchanged(request.headers, mtime) => {
            let etag = headers::etag(&resolved.cid, None);
            Ok(not_modified(&etag, resolved, request))
        }
        EntryKind::File => {
            let etag = headers::etag(&resolved.cid, None);
            file::serve(source, &entry, request, name, &etag).await
        }
        EntryKind::Symlink(target) => {
            let mut response = Response::new(Body::whole(target.clone()));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("inode/symlink"));
            Ok(response)
        }
        EntryKind::Directory => listing::serve(source, &entry, resolved, request).await,
    }
}

/// Serves a file or a directory tree as a tar archive.
async fn serve_tar(
    source: Source,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let entry = unixfs::stat(&source, resolved.cid).await?;
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    let times = tar::Times {
        now: i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
        has_fractions: false,
    };
    let root_name = resolved.cid.to_string().into_bytes();
    let pieces = tar::pack(source.reader(), entry, root_name, times, OnDenied::Fail);

    let mut response = Response::new(response::prefetched_body(pieces, 1).await?);
    let name = format!("{}.tar", resolved.cid);
    block::set_content_headers(
        &mut response,
        Format::Tar,
        request,
        headers::Disposition::Attachment,
        &name,
    );
    Ok(response)
}

/// Returns whether the request has `Cache-Control: only-if-cached`. See RFC 9111, section 5.2.1.7.
fn is_only_if_cached(headers: &HeaderMap) -> bool {
    let directives = headers
        .get_all(CACHE_CONTROL)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    directives
        .flat_map(|value| value.split(','))
        .any(|directive| directive.trim().eq_ignore_ascii_case("only-if-cached"))
}

/// Returns whether the blocks for a response are stored locally. Checks at most [`MAX_CHECKED`]
/// blocks.
async fn is_local(source: &Source, resolved: &Resolved, request: &ContentRequest<'_>) -> bool {
    let blocks = blocks_of(resolved.cid, request);
    Export::new(source.unrecorded().reader(), blocks)
        .is_local(MAX_CHECKED)
        .await
}

/// Returns the blocks that the response for `cid` consists of.
fn blocks_of(cid: super::Cid, request: &ContentRequest<'_>) -> ExportSpec {
    match request.format {
        Some(Format::Car) => request.car.wanted(Vec::new(), cid, u64::MAX),
        Some(Format::Tar) => car::Options::default().wanted(Vec::new(), cid, u64::MAX),
        None | Some(Format::Json | Format::Cbor) => car::Options::default().entity_spec(cid),
        Some(_) => ExportSpec {
            rest: Some((cid, ExportScope::Block)),
            ..car::Options::default().entity_spec(cid)
        },
    }
}

/// Returns whether a request is trustless, which means that the client can verify the response from
/// the path alone.
fn is_trustless(path: &Path, format: Option<Format>) -> bool {
    match (path, format) {
        (Path::Immutable { .. }, Some(Format::Car)) => true,
        (Path::Immutable { segments, .. }, Some(Format::Raw)) => segments.is_empty(),
        (Path::Mutable { name, segments }, Some(Format::Record)) => {
            segments.is_empty() && names::parse_ipns_name(name).is_some()
        }
        _ => false,
    }
}
