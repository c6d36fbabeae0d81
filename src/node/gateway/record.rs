//! Serves signed IPNS records (`?format=ipns-record`) to clients that verify them.

use std::time::SystemTime;

use cluster_http::respond::{self, Body, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, ETAG, HeaderValue};
use ipld::read::path::Path;
use sha2::{Digest as _, Sha256};

use super::block::set_content_headers;
use super::format::Format;
use super::headers::{self, Disposition};
use super::response::GatewayError;
use super::{ContentRequest, ranges};
use crate::names::{self, Names};

/// Serves the current IPNS record of the requested name.
pub(super) async fn serve(
    names: &Names,
    is_offline: bool,
    request: &ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let refused = |message: String| GatewayError::bad_request(message);
    let name = match &request.path {
        Path::Immutable { .. } => {
            return Err(refused(format!("{} is not an IPNS link", request.text)));
        }
        Path::Mutable { segments, .. } if !segments.is_empty() => {
            return Err(refused(format!(
                "{} goes on behind its name, which alone has a record",
                request.text
            )));
        }
        Path::Mutable { name, .. } => name,
    };
    let key = names::parse_ipns_name(name);
    let key = key.ok_or_else(|| refused(format!("{name} is no key: only keys have records")))?;

    let signed = names.record(&key, is_offline).await?;
    let etag = format!("\"{}\"", hex::encode(&Sha256::digest(&signed.bytes)[..8]));
    let mut response = match ranges::matching_etag(request.headers, std::slice::from_ref(&etag)) {
        Some(_) => respond::empty(StatusCode::NOT_MODIFIED),
        None => {
            let mut response = Response::new(Body::whole(signed.bytes));
            let name = format!("{name}.ipns-record");
            set_content_headers(
                &mut response,
                Format::Record,
                request,
                Disposition::Attachment,
                &name,
            );
            response
        }
    };

    let ttl = signed.record.cache_ttl(SystemTime::now());
    if let Some(age) = headers::cache_control(Some(ttl), None) {
        response.headers_mut().insert(CACHE_CONTROL, age);
    }
    if let Ok(etag) = HeaderValue::from_str(&etag) {
        response.headers_mut().insert(ETAG, etag);
    }
    Ok(response)
}
