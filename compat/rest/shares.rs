//! Serves the shares of one file or directory: `/share/SECRET/NAME[/PATH]`. The REST API and
//! the embedded node's gateway both have this handler.
//!
//! - A request reads only below the shared path. `NAME` stands for that path, and may be anything.
//! - Visitors are the public. They have a budget of memory, and not the limits of the share's
//!   token.
//! - No response names the pin around the shared path, so errors are fixed texts.
//! - Shared pages run no scripts, have no origin, and load nothing from other hosts. They can
//!   therefore neither use the API nor pass the secret on.

mod listing;

use std::sync::Arc;
use std::time::Duration;

use cluster_api::access::{self, Caller, Reject};
use cluster_api::{ClusterApi, admission};
use cluster_http::admission::allow_pauses;
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::respond::{self, Body, Response};
use cluster_http::{file_type, mux};
use cluster_types::go::query::Query;
use cluster_types::{ContentFormat, ContentPath, FileKind, SHARE_PREFIX, share_segment};
use futures::FutureExt as _;
use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::Answer;
use super::content::{BINARY, attachment, body, failure, file_range, zip};
use super::error::Failure;

const ENDED: &str = "This link has expired, has been withdrawn, or is incomplete.";
const UNAVAILABLE: &str = "This file cannot be read at the moment. Try again later.";
const BUSY: &str = "This link has too many downloads. Try again later.";

/// The principal of all visitors in the pools that they share with the operator.
const VISITORS: &str = "the visitors of links";

/// A response up to this size needs no reservation, because the socket's buffer takes it at once.
const FREE_BYTES: u64 = 32 << 10;
/// The most that a response holds: the blocks that are read ahead, which have up to 1 MiB.
const MAX_HELD_BYTES: u64 = 8 << 20;
/// What a connection holds beside the content.
const CONNECTION_BYTES: u64 = 128 << 10;

/// How long a request waits for memory, and how long a new visitor may acknowledge nothing. The
/// gateway has the same times.
const WAIT_TIMEOUT: Duration = Duration::from_secs(25);
const FIRST_PAUSE: Duration = Duration::from_secs(20);

const SANDBOX: &str = "sandbox allow-downloads; default-src 'self' data:; script-src 'none'; \
    style-src 'self' 'unsafe-inline'; form-action 'none'";

/// The parts of a share's path.
struct Target {
    secret: String,
    /// The name that the URL gives to the shared path.
    name: Vec<u8>,
    below: Vec<u8>,
}

impl Target {
    fn of(request: &Request) -> Option<Self> {
        let path = mux::decoded_path(request.uri());
        let rest = path.strip_prefix(SHARE_PREFIX.as_bytes())?;
        let mut parts = rest.splitn(3, |byte| *byte == b'/');

        Some(Self {
            secret: mux::lossy(parts.next()?),
            name: parts.next().filter(|name| !name.is_empty())?.to_vec(),
            below: parts.next().unwrap_or_default().to_vec(),
        })
    }
}

/// What a verified request may read. It is an extension of the request.
#[derive(Clone)]
struct Shared {
    path: ContentPath,
    /// The last name of the request's path.
    name: Vec<u8>,
    is_top: bool,
}

impl Shared {
    fn new(mut path: ContentPath, target: Target) -> Self {
        let below = ContentPath::below(path.root, &target.below).segments;
        let is_top = below.is_empty();
        let name = below.last().cloned().unwrap_or(target.name);

        path.segments.extend(below);
        Self { path, name, is_top }
    }
}

/// Returns the handler of the requests for which [`cluster_types::is_share_path`] holds.
pub fn handler(cluster: Arc<dyn ClusterApi>) -> Handler {
    Arc::new(move |request, peer| {
        let opened = open(Arc::clone(&cluster), request, peer);
        opened.map(with_safety_headers).boxed()
    })
}

/// Verifies a share, and serves it.
async fn open(cluster: Arc<dyn ClusterApi>, mut request: Request, peer: PeerAddr) -> Response {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "A link can only be read.");
        let allowed = HeaderValue::from_static("GET, HEAD");
        response.headers_mut().insert(ALLOW, allowed);
        return response;
    }
    let (Some(target), Ok(access)) = (Target::of(&request), cluster.access()) else {
        return text(StatusCode::NOT_FOUND, ENDED);
    };

    let (session, path) = match access.open_share(&target.secret).await {
        Ok(opened) => opened,
        Err(cause) if cause.is_unauthorized() || cause.is_not_found() => {
            debug!(target: "restapi", "refusing a link: {cause}");
            return text(StatusCode::NOT_FOUND, ENDED);
        }
        Err(cause) => return refuse(&cause.into()),
    };
    request.extensions_mut().insert(Shared::new(path, target));

    let serve: Handler = Arc::new(move |request: Request, peer| {
        // A request without a token is never refused.
        let admission = cluster.admission();
        let _ = admission.map(|admission| admission.admit(VISITORS.to_owned(), None));

        let visitor = admission::client_of(&request, peer);
        let answer = answer(Caller::api_for(&request, &cluster), request, visitor);
        async { answer.await.unwrap_or_else(|cause| refuse(&cause)) }.boxed()
    });
    let reject: Reject = Arc::new(|_| text(StatusCode::NOT_FOUND, ENDED));
    access::handle_share(session, request, peer, &serve, &reject).await
}

async fn answer(api: Arc<dyn ClusterApi>, mut request: Request, visitor: PeerAddr) -> Answer {
    let Some(shared) = request.extensions_mut().remove::<Shared>() else {
        return Ok(text(StatusCode::NOT_FOUND, ENDED));
    };
    let Shared { path, name, .. } = &shared;
    let files = api.files()?;
    let entry = files.content_stat(path).await.map_err(failure)?;

    let is_file = entry.kind != FileKind::Directory;
    let size = if is_file { entry.size } else { MAX_HELD_BYTES };
    if timeout(WAIT_TIMEOUT, reserve(&*api, visitor, size))
        .await
        .is_err()
    {
        return Ok(text(StatusCode::SERVICE_UNAVAILABLE, BUSY));
    }

    if is_file {
        let response = file_range(&*files, &request, path, &entry).await?;
        return Ok(with_media_type(response, name));
    }

    let query = Query::parse(request.uri().query().unwrap_or_default());
    if query.get("format") == "zip" {
        return zip(&*files, &[(name.clone(), path.clone())], name).await;
    }
    if query.get("format") == "tar" {
        let format = ContentFormat::Tar { name: name.clone() };
        let pieces = files.content_read(path, format).await.map_err(failure)?;
        let response = Response::new(body(pieces).await?);
        let file_name = [&name[..], b".tar"].concat();
        return Ok(attachment(response, "application/x-tar", &file_name));
    }
    if !request.uri().path().ends_with('/') {
        return Ok(redirect_into(name));
    }

    let entries = files.content_list(path, 0).await.map_err(failure)?;
    let page = listing::page(name, shared.is_top, entries);
    let mut response = Response::new(body(page).await?);
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, html);
    Ok(response)
}

/// Waits for the memory of a response with up to `size` bytes.
async fn reserve(api: &dyn ClusterApi, visitor: PeerAddr, size: u64) {
    let Some(admission) = api.admission().filter(|_| size > FREE_BYTES) else {
        return;
    };

    allow_pauses(FIRST_PAUSE);
    let n_bytes = size.min(MAX_HELD_BYTES) + CONNECTION_BYTES;
    let address = format!("the visitor at {visitor}");
    admission.reserve_for_visitor(address, n_bytes).await;
}

/// Lets a browser show a file if it can. The web UI trusts the scripts of its origin, so a script
/// is sent as plain text.
fn with_media_type(mut response: Response, name: &[u8]) -> Response {
    if !response.status().is_success() {
        return response;
    }

    let media_type = match file_type::by_name(&mux::lossy(name)) {
        Some(known) if known.contains("script") => "text/plain; charset=utf-8".to_owned(),
        Some(known) => known,
        None => BINARY.to_owned(),
    };
    let value = HeaderValue::try_from(media_type).unwrap_or(HeaderValue::from_static(BINARY));
    response.headers_mut().insert(CONTENT_TYPE, value);
    response
}

/// Adds the final slash that the relative links of a listing need.
fn redirect_into(name: &[u8]) -> Response {
    let mut response = respond::empty(StatusCode::TEMPORARY_REDIRECT);
    if let Ok(location) = HeaderValue::try_from(format!("./{}/", share_segment(name))) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

fn refuse(cause: &Failure) -> Response {
    let message = match cause.status {
        StatusCode::NOT_FOUND => "There is no such file, or no machine that has it is online.",
        StatusCode::GONE => "This file has been blocked.",
        StatusCode::BAD_REQUEST => "This is neither a file nor a folder.",
        _ => {
            warn!(target: "restapi", "cannot serve a link: {}", cause.error);
            UNAVAILABLE
        }
    };
    text(cause.status, message)
}

fn text(status: StatusCode, message: &str) -> Response {
    let mut response = Response::new(Body::whole(format!("{message}\n")));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}

fn with_safety_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    if !headers.get(CONTENT_TYPE).is_some_and(needs_viewer) {
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
    }

    for (name, value) in [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // A cached response would outlast the share.
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("x-robots-tag"), "noindex"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns whether browsers show a type in a viewer of their own, which does not work in a sandbox
/// and gives the content no access to the origin.
fn needs_viewer(media_type: &HeaderValue) -> bool {
    let text = media_type.to_str().unwrap_or_default();
    let is_media = text.starts_with("audio/") || text.starts_with("video/");
    text == "application/pdf" || (is_media && !text.contains("xml"))
}
