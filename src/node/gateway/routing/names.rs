//! `GET` and `PUT` of `/routing/v1/ipns/NAME`.

use std::time::{Duration, SystemTime};

use cluster_http::admission;
use cluster_http::conn::RequestBody;
use cluster_http::respond::{self, Body, Response};
use cluster_types::PeerId;
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, EXPIRES, HeaderValue};
use http::request::Parts;
use http_body_util::LengthLimitError;
use ipld::read::Filter as _;
use ipld::read::path::{self, Path};
use sha2::{Digest as _, Sha256};

use super::super::ranges;
use super::super::response::{GatewayError, text_response};
use super::{CACHE_BRIEFLY, Router, SEARCH_TIMEOUT, accepts};
use crate::cluster::Ownership;
use crate::error::Error;
use crate::names::ipns::{self, SignedRecord};

const MEDIA_TYPE: &str = "application/vnd.ipfs.ipns-record";

/// How long a record without a TTL may be cached.
const DEFAULT_TTL: Duration = Duration::from_secs(60);

/// Timeout for receiving the body of a `PUT`.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// A cap on the time in an `Expires` header, whose format ends with the year 9999.
const MAX_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

impl Router {
    pub(super) async fn get_name(
        &self,
        name: PeerId,
        head: &Parts,
    ) -> Result<Response, GatewayError> {
        let is_accepted = [MEDIA_TYPE, "application/*", "*/*"]
            .iter()
            .any(|kind| accepts(&head.headers, kind));
        if !is_accepted && head.headers.contains_key(ACCEPT) {
            let message = format!("send the request with the header `Accept: {MEDIA_TYPE}`");
            return Err(GatewayError::new(StatusCode::NOT_ACCEPTABLE, message));
        }

        let found = if self.check_denylist(&name).is_ok() {
            self.find_record(&name).await?
        } else {
            None
        };
        let Some(signed) = found else {
            // As IPIP-513 specifies, the content type and not the status says that there is no
            // record.
            let mut response = text_response(StatusCode::OK, "no record was found for this name");
            response.headers_mut().insert(CACHE_CONTROL, CACHE_BRIEFLY);
            return Ok(response);
        };

        Ok(record_response(signed, head))
    }

    fn check_denylist(&self, name: &PeerId) -> Result<(), Error> {
        let Some(denylist) = &self.core.denylist else {
            return Ok(());
        };

        let path = Path::Mutable {
            name: name.to_base58(),
            segments: Vec::new(),
        };
        Ok(denylist.filter().enter(&path)?)
    }

    async fn find_record(&self, name: &PeerId) -> Result<Option<SignedRecord>, GatewayError> {
        let names = &self.core.names;
        if self.is_cluster_only() {
            return found(names.within_cluster().record(name, false).await);
        }

        // A name of the cluster resolves without waiting for the DHTs, so it does not queue behind
        // searches.
        let is_known = found(names.within_cluster().record(name, true).await)?.is_some();
        let _permit = if is_known {
            None
        } else {
            Some(self.start_search().await?)
        };

        match tokio::time::timeout(SEARCH_TIMEOUT, names.record(name, false)).await {
            Ok(result) => found(result),
            Err(_elapsed) => Ok(None),
        }
    }

    pub(super) async fn put_name(
        &self,
        name: PeerId,
        head: &Parts,
        body: RequestBody,
    ) -> Result<Response, GatewayError> {
        self.check_denylist(&name)?;

        let kind = head
            .headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok()?.split(';').next());
        if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(MEDIA_TYPE)) {
            let message = format!("send the request with the header `Content-Type: {MEDIA_TYPE}`");
            return Err(GatewayError::new(StatusCode::NOT_ACCEPTABLE, message));
        }

        let Ok(bytes) = tokio::time::timeout(BODY_TIMEOUT, read_record(body)).await else {
            let message = "the record did not arrive in time";
            return Err(GatewayError::new(StatusCode::REQUEST_TIMEOUT, message));
        };
        let bytes = bytes?;
        let signed = SignedRecord::read(&name, bytes, SystemTime::now())
            .map_err(|cause| GatewayError::bad_request(format!("invalid record: {cause}")))?;

        if self.is_cluster_only() && !self.concerns_cluster(&name, &signed).await? {
            let message = "this router accepts a new name only if it points to the router's own \
                pinned content";
            return Err(GatewayError::new(StatusCode::FORBIDDEN, message));
        }

        let permit = if self.is_cluster_only() {
            None
        } else {
            Some(self.start_search().await?)
        };
        let names = self.core.names.clone();
        let bytes = signed.bytes.clone();
        if !names.accept_record(name, signed).await? {
            let message =
                "a newer record of this name is known; publish with a higher sequence number";
            return Err(GatewayError::bad_request(message));
        }

        if let Some(permit) = permit {
            self.core
                .tasks
                .spawn_until_stopped("routing put", async move {
                    let _permit = permit;
                    let _ =
                        tokio::time::timeout(SEARCH_TIMEOUT, names.forward_to_dhts(name, bytes))
                            .await;
                });
        }

        Ok(respond::empty(StatusCode::OK))
    }

    /// Returns whether the cluster knows a name already, or the record points to the cluster's
    /// content.
    async fn concerns_cluster(
        &self,
        name: &PeerId,
        signed: &SignedRecord,
    ) -> Result<bool, GatewayError> {
        if self.find_record(name).await?.is_some() {
            return Ok(true);
        }

        let Ok(Path::Immutable { root, .. }) = path::parse(&signed.record.value) else {
            return Ok(false);
        };

        match self.core.content.owner(root, false).await? {
            Ownership::Dag(_) | Ownership::Block(_) => Ok(true),
            Ownership::Foreign => Ok(false),
            Ownership::Unknown => Err(super::cluster_only::indexing()),
        }
    }
}

/// Builds the response with a record, which caches may keep for the record's TTL.
fn record_response(signed: SignedRecord, head: &Parts) -> Response {
    let now = SystemTime::now();
    let lifetime = signed.record.remaining_lifetime(now).min(MAX_LIFETIME);
    let ttl = if signed.record.ttl.is_zero() {
        DEFAULT_TTL
    } else {
        signed.record.ttl
    };
    let ttl = ttl.min(lifetime);

    let etag = format!("\"{}\"", hex::encode(&Sha256::digest(&signed.bytes)[..8]));
    let mut response = match ranges::matching_etag(&head.headers, std::slice::from_ref(&etag)) {
        Some(_) => respond::empty(StatusCode::NOT_MODIFIED),
        None => Response::new(Body::whole(signed.bytes)),
    };

    let max_age = ttl.as_secs();
    let stale = lifetime.saturating_sub(ttl).as_secs();
    let cache_policy = format!("public, max-age={max_age}, stale-if-error={stale}");
    for (header, value) in [
        (CONTENT_TYPE, MEDIA_TYPE.to_owned()),
        (CACHE_CONTROL, cache_policy),
        (EXPIRES, httpdate::fmt_http_date(now + lifetime)),
        (ETAG, etag),
    ] {
        if let Ok(value) = HeaderValue::try_from(value) {
            response.headers_mut().append(header, value);
        }
    }

    response
}

/// Separates a name without a record from a failure of the node.
fn found(result: Result<SignedRecord, Error>) -> Result<Option<SignedRecord>, GatewayError> {
    match result {
        Ok(signed) => Ok(Some(signed)),
        Err(Error::NoPath(_) | Error::Unresolved) => Ok(None),
        Err(cause) => Err(cause.into()),
    }
}

async fn read_record(body: RequestBody) -> Result<Vec<u8>, GatewayError> {
    let read = admission::read_whole(body, ipns::MAX_BYTES).await;
    read.map(Vec::from).map_err(|cause| {
        let message = if cause.is::<LengthLimitError>() {
            format!("an IPNS record has at most {} bytes", ipns::MAX_BYTES)
        } else {
            cause.to_string()
        };
        GatewayError::bad_request(message)
    })
}
