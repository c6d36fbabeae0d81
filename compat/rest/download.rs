//! Turns the web UI's download form into a request for `/content`.
//!
//! A browser streams a response to disk only if it navigates to it, and a navigation cannot have an
//! `Authorization` header. A form can carry the credentials in its body, so that they are in no URL
//! and no cookie. This runs before authentication, which then sees an ordinary `GET`.

use std::time::Duration;

use bytes::Bytes;
use cluster_http::admission;
use cluster_http::conn::{RawTarget, Request, RequestBody};
use cluster_http::respond::Response;
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::{ContentPath, excerpt, parse_content_path};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, ORIGIN};
use http::{HeaderValue, Method};
use http_body::Body as _;
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::error::Failure;

/// Maximum number of files and directories in a selection.
const MAX_SELECTED: usize = 1000;

const MAX_FORM_BYTES: usize = 1 << 20;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

/// A form up to this size costs no more than the headers of a request.
const SMALL_FORM_BYTES: u64 = 16 << 10;

/// The larger forms that are being read. Their senders are not authenticated yet.
static LARGE_FORMS: Semaphore = Semaphore::const_new(16);

/// The entries of a ZIP file, in place of the request's path. It is an extension of the request.
#[derive(Clone)]
pub(super) struct Selection(pub(super) Vec<(Vec<u8>, ContentPath)>);

/// Returns the request that a form stands for, or the response to an invalid form.
///
/// The field `content` has the path and the query below `/content/`. Each field `entry` has a name,
/// a slash and a path, which are percent-encoded.
pub async fn request_of(form: Request) -> Result<Request, Box<Response>> {
    let converted = convert(form).await;
    converted.map_err(|failure| Box::new(failure.into_response()))
}

async fn convert(form: Request) -> Result<Request, Failure> {
    let (mut head, body) = form.into_parts();
    let fields = timeout(FORM_TIMEOUT, read_fields(body)).await;
    let fields = fields.map_err(|_| Failure::bad_request("the form has not arrived in time"))??;

    let content = fields.get("content");
    head.method = Method::GET;
    head.uri = format!("/content/{content}")
        .parse()
        .map_err(|_| Failure::bad_request(format!("{} is not a path", quote(&excerpt(content)))))?;
    head.extensions.remove::<RawTarget>();
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(CONTENT_TYPE);
    // A navigation needs no CORS, and the web UI's referrer policy makes its origin `null`.
    head.headers.remove(ORIGIN);

    if fields.contains("authorization") {
        let value = HeaderValue::from_bytes(fields.get("authorization").as_bytes());
        let value = value.map_err(|_| Failure::bad_request("the credentials are not valid"))?;
        head.headers.insert(AUTHORIZATION, value);
    }
    if fields.contains("entry") {
        head.extensions.insert(selection_in(&fields)?);
    }
    Ok(Request::from_parts(head, Bytes::new().into()))
}

async fn read_fields(body: RequestBody) -> Result<Query, Failure> {
    let length = body.size_hint().upper();
    let _permit = match length {
        Some(..=SMALL_FORM_BYTES) => None,
        _ => LARGE_FORMS.acquire().await.ok(),
    };

    let body = admission::read_whole(body, MAX_FORM_BYTES).await;
    let body = body.map_err(|cause| {
        Failure::bad_request(format!("a form may have {MAX_FORM_BYTES} bytes: {cause}"))
    })?;
    Ok(Query::parse(&String::from_utf8_lossy(&body)))
}

fn selection_in(fields: &Query) -> Result<Selection, Failure> {
    let mut entries = Vec::new();
    for text in fields.get_all("entry") {
        if entries.len() == MAX_SELECTED {
            return Err(Failure::bad_request(format!(
                "a selection has at most {MAX_SELECTED} entries"
            )));
        }

        let (name, path) = text.split_once('/').unwrap_or_default();
        let path = parse_content_path(path).map_err(|cause| {
            let shown = quote(&excerpt(text));
            Failure::bad_request(format!("the entry {shown} has no CID: {cause}"))
        })?;
        entries.push((percent_decode_str(name).collect(), path));
    }
    Ok(Selection(entries))
}
