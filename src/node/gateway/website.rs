//! Applies `_redirects` rules to paths that do not exist. The rules apply only to websites, meaning
//! content that is served on its own subdomain or DNSLink domain.

use cluster_http::respond::{Body, Response};
use cluster_types::byte_text;
use cluster_types::go::query::Query;
use futures::TryStreamExt as _;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderValue};
use ipld::read::path::{self, Path};
use ipld::read::redirects::{self, Rule};
use ipld::read::unixfs::{self, EntryKind};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::budget::Need;
use super::response::{GatewayError, prefetched_body, redirect};
use super::{ContentRequest, denied, headers};
use crate::blocking;
use crate::content::source::Source;
use crate::error::Error;

/// Characters that are percent-encoded in the `Location` header of a redirect.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// What a `_redirects` rule serves in place of a missing path.
pub(super) enum Fallback {
    /// A rewrite to another path of the same website.
    Path(Path),
    Response(Response),
}

/// Applies the website's `_redirects` file to a `path` that does not exist. If no rule matches, a
/// published site may still have a `404.html`.
pub(super) async fn fallback(
    source: &Source,
    path: &Path,
    request: &ContentRequest<'_>,
) -> Result<Option<Fallback>, GatewayError> {
    let Path::Immutable { segments, .. } = path else {
        return Ok(None);
    };

    let request_path = format!("/{}", segments.join("/"));
    let found = target(source, path, request_path)
        .await
        .map_err(|error| GatewayError {
            message: format!(
                "trouble processing _redirects file of {}: {}",
                request.text, error.message
            ),
            ..error
        })?;
    let Some((status, to)) = found else {
        return not_found_page(source, path, request).await;
    };

    Ok(Some(match status {
        200 => Fallback::Path(website_path(path, &to)?),
        300..400 => Fallback::Response(redirect_with_query(status, &to, request)?),
        _ => {
            let page = website_path(path, &to)?;
            Fallback::Response(error_page(source, &page, status, request).await?)
        }
    }))
}

async fn not_found_page(
    source: &Source,
    website: &Path,
    request: &ContentRequest<'_>,
) -> Result<Option<Fallback>, GatewayError> {
    if !request.is_site {
        return Ok(None);
    }

    let page = website_path(website, "/404.html")?;
    let entry = match source.resolve(&page).await {
        Ok(found) => unixfs::stat(source, found.cid).await?,
        Err(Error::NoPath(_)) => return Ok(None),
        Err(cause) => return Err(cause.into()),
    };
    if entry.kind != EntryKind::File {
        return Ok(None);
    }

    let response = error_page(source, &page, 404, request).await?;
    Ok(Some(Fallback::Response(response)))
}

/// Returns the status and target of the first `_redirects` rule that matches a path.
async fn target(
    source: &Source,
    website: &Path,
    request_path: String,
) -> Result<Option<(u16, String)>, GatewayError> {
    let rules = rules(source, website).await?;
    let found = blocking(move || {
        for rule in &rules {
            if let Some(to) = rule.apply(&request_path) {
                let to = to.map_err(Error::message)?;
                return Ok(Some((rule.status, to)));
            }
        }
        Ok(None)
    });
    Ok(found.await?)
}

/// Converts a rule's target to a content path under the website's root.
fn website_path(website: &Path, to: &str) -> Result<Path, Error> {
    path::check_limits(to)?;
    let mut path = website.clone();
    if let Path::Immutable { segments, .. } = &mut path {
        let steps = to
            .split('/')
            .filter(|segment| !matches!(*segment, "" | "." | ".."));
        *segments = steps.map(str::to_owned).collect();
    }
    Ok(path)
}

async fn rules(source: &Source, website: &Path) -> Result<Vec<Rule>, GatewayError> {
    let file = match source.resolve(&website_path(website, "/_redirects")?).await {
        Ok(found) => unixfs::stat(source, found.cid).await?,
        Err(Error::NoPath(_)) => return Ok(Vec::new()),
        Err(cause) => return Err(cause.into()),
    };

    let internal_error =
        |message: &str| GatewayError::new(StatusCode::INTERNAL_SERVER_ERROR, message);
    if file.kind != EntryKind::File {
        return Err(internal_error("_redirects is not a file"));
    }

    // One byte beyond the limit is read, so that the parser can detect an oversized file.
    let n_bytes = file.size.min(redirects::MAX_BYTES as u64 + 1);
    let pieces: Vec<_> = unixfs::bytes(source.reader(), file.cid, 0..n_bytes)
        .try_collect()
        .await?;
    redirects::parse(&pieces.concat())
        .map_err(|cause| internal_error(&format!("could not parse _redirects: {cause}")))
}

/// Builds a redirect that preserves the query parameters of the request.
fn redirect_with_query(
    status: u16,
    to: &str,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let mut location = to.to_owned();
    if !request.raw_query.is_empty() {
        let (url, fragment) = to.split_once('#').unwrap_or((to, ""));
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let mut query = Query::parse(query);
        for (key, value) in request.query.iter() {
            query.add(key, value);
        }

        location = format!("{url}?{}", query.encode());
        if !fragment.is_empty() {
            location = format!("{location}#{fragment}");
        }
    }

    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::MOVED_PERMANENTLY);
    redirect(
        status,
        &percent_encode(&byte_text::to_bytes(&location), UNSAFE).to_string(),
    )
}

/// Serves the website's custom error page with the given status.
async fn error_page(
    source: &Source,
    path: &Path,
    status: u16,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let refused = |cause: Error| GatewayError::unresolved(&path.to_string(), &cause);
    denied::enter_target(source, path, request).map_err(refused)?;
    let found = source.open(path).await.map_err(refused)?;
    let entry = unixfs::stat(source, found.cid)
        .await
        .map_err(|cause| refused(cause.into()))?;
    if entry.kind != EntryKind::File {
        let message = format!("could not convert node for {status} page to file");
        return Err(GatewayError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            message,
        ));
    }

    let prefetch = unixfs::Prefetch::new(1);
    let need = Need::File {
        size: entry.size,
        range: &(0..entry.size),
        prefetch: &prefetch,
    };
    request.reserve(need).await?;
    let body = if request.is_head {
        Body::empty()
    } else {
        prefetched_body(
            unixfs::bytes_with_prefetch(source.reader(), entry.cid, 0..entry.size, prefetch),
            1,
        )
        .await?
    };

    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::NOT_FOUND);
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, entry.size.into());
    let kind = if request.is_site {
        cluster_http::file_type::by_name(headers::file_name(&path.to_string()))
    } else {
        None
    };
    let kind = kind.and_then(|kind| HeaderValue::try_from(kind).ok());
    headers.insert(
        CONTENT_TYPE,
        kind.unwrap_or(HeaderValue::from_static("text/html")),
    );

    if let Ok(etag) = HeaderValue::from_str(&headers::etag(&entry.cid, None)) {
        headers.insert(ETAG, etag);
    }
    if !request.is_mutable() {
        headers.insert(http::header::CACHE_CONTROL, super::IMMUTABLE);
    }

    Ok(response)
}
