//! The HTTP layer below the signer. It keeps what [`crate::retry`] needs to know about a response
//! and what the client would drop. It never changes a request, which is signed already.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

/// How much of an error document is read.
const MAX_ERROR_BYTES: usize = 4096;

/// A response that asks the client to try again.
#[derive(Debug, thiserror::Error)]
#[error("{status}: {body}")]
pub(crate) struct Unavailable {
    pub(crate) status: StatusCode,
    pub(crate) retry_after: Option<Duration>,
    body: String,
}

impl Unavailable {
    /// Returns whether the server blames the object. MinIO does so if too few of its disks have
    /// intact parts of it.
    pub(crate) fn blames_object(&self) -> bool {
        self.body.contains("SlowDownRead") || self.body.contains("is unreadable")
    }
}

/// A page of a listing that is not the last, but does not lead to the next.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server has truncated the list without a NextContinuationToken; use a server that fully \
     supports ListObjectsV2"
)]
struct TruncatedList;

/// Wraps an HTTP client, or the connector that makes one.
#[derive(Debug, Clone)]
pub(crate) struct Transport<T>(pub(crate) T);

impl<T: HttpConnector> HttpConnector for Transport<Arc<T>> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport(self.0.connect(options)?)))
    }
}

#[async_trait]
impl HttpService for Transport<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_list = query.split('&').any(|pair| pair == "list-type=2");

        let response = self.0.execute(request).await?;
        let status = response.status();
        if is_list && status.is_success() {
            return check_page(response).await;
        }

        // 501 and 507 say that a feature or free space is lacking, which no retry changes.
        if !matches!(status.as_u16(), 408 | 429 | 500 | 502..=506 | 508..) {
            return Ok(response);
        }

        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(parse_retry_after);
        let mut chunks = response.into_body().bytes_stream();
        let mut body = Vec::new();
        while body.len() < MAX_ERROR_BYTES
            && let Some(Ok(chunk)) = chunks.next().await
        {
            body.extend(chunk.iter().take(MAX_ERROR_BYTES));
        }
        let body = String::from_utf8_lossy(&body).into_owned();

        let response = Unavailable {
            status,
            retry_after,
            body,
        };
        Err(HttpError::new(HttpErrorKind::Unknown, response))
    }
}

/// Fails for a [`TruncatedList`], which the client would take for the whole list.
async fn check_page(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (headers, body) = response.into_parts();
    let body = body.bytes().await?;

    let page = String::from_utf8_lossy(&body);
    let is_truncated = text_after(&page, "<IsTruncated>").eq_ignore_ascii_case("true");
    if is_truncated && text_after(&page, "<NextContinuationToken>").is_empty() {
        // This kind of error is not retried.
        return Err(HttpError::new(HttpErrorKind::InvalidRequest, TruncatedList));
    }
    Ok(HttpResponse::from_parts(headers, body.into()))
}

/// Returns the text of the XML element that starts with `tag`, or an empty string.
fn text_after<'a>(xml: &'a str, tag: &str) -> &'a str {
    let (_, rest) = xml.split_once(tag).unwrap_or_default();
    let (text, _) = rest.split_once("</").unwrap_or_default();
    text.trim()
}

/// Parses a number of seconds or a date.
fn parse_retry_after(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    let until_date = || {
        let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
        Duration::try_from(date.duration_since(jiff::Timestamp::now())).ok()
    };
    text.parse()
        .map(Duration::from_secs)
        .ok()
        .or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let parse = |text| parse_retry_after(&HeaderValue::from_static(text));
        assert_eq!(parse("120"), Some(Duration::from_secs(120)));
        assert!(parse("Tue, 31 Dec 2999 23:59:59 GMT") > Some(Duration::from_secs(86400)));
        assert_eq!(
            [
                parse("Fri, 31 Dec 1999 23:59:59 GMT"),
                parse("-1"),
                parse("soon")
            ],
            [None; 3]
        );
    }
}
