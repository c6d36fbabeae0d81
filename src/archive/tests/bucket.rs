//! An S3 bucket in memory that can be full, append-only, locked, absent, slow, throttled or
//! unreadable in places.
//!
//! It takes the place of the HTTP client, so the S3 client and the retries are the real ones, and
//! time can be paused. It verifies signatures and checksums. If Amazon S3, Cloudflare R2 and
//! Backblaze B2 differ, it follows the strictest of them.

mod multipart;
mod signature;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cluster_types::go::query::Query;
use http::request::Parts;
use http::{Method, Response};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use sha2::Sha256;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use self::multipart::Upload;
use crate::Archive;

/// The status and the code of an error response.
pub(super) type Refusal = (u16, &'static str);

const NOT_IMPLEMENTED: Refusal = (501, "NotImplemented");
const NO_SUCH_UPLOAD: Refusal = (404, "NoSuchUpload");

/// The status and the code with which MinIO, other servers, and a wrong permission answer for one
/// bad object.
pub(super) const READ_ERRORS: [Refusal; 4] = [
    (503, "SlowDownRead"),
    (503, "SlowDown"),
    (500, "InternalError"),
    (403, "AccessDenied"),
];

/// The operations of the S3 API that the archive may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    List,
    Get,
    Put,
    Delete,
    CreateUpload,
    UploadPart(usize),
    CompleteUpload,
    AbortUpload,
}

impl Operation {
    fn of(method: &Method, query: &Query) -> Result<Self, Refusal> {
        let has_upload = query.contains("uploadId");
        Ok(match *method {
            Method::GET if query.contains("list-type") => Self::List,
            Method::GET => Self::Get,
            Method::PUT if has_upload => Self::UploadPart(query.get("partNumber").parse().unwrap()),
            Method::PUT => Self::Put,
            Method::POST if has_upload => Self::CompleteUpload,
            Method::POST if query.contains("uploads") => Self::CreateUpload,
            Method::DELETE if has_upload => Self::AbortUpload,
            Method::DELETE => Self::Delete,
            _ => return Err(NOT_IMPLEMENTED),
        })
    }
}

#[derive(Debug)]
pub(super) struct Object {
    pub(super) bytes: Bytes,
    /// The number of the request that wrote it.
    pub(super) number: u64,
    /// The bytes that cannot be read, and the error for them.
    pub(super) unreadable: Option<(Range<usize>, Refusal)>,
    modified_at: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Object>,
    /// The multipart uploads that are neither completed nor aborted, by their ID.
    pub(super) uploads: BTreeMap<String, Upload>,
    /// The client's environment variables, beside its keys and the endpoint.
    pub(super) variables: BTreeMap<&'static str, &'static str>,
    /// Each of these operations fails once, in this order.
    pub(super) failures: VecDeque<(Operation, Refusal)>,
    /// Once this many bytes are stored, not even an empty object is accepted.
    pub(super) quota: Option<usize>,
    pub(super) is_append_only: bool,
    /// The response to every read of a part of an object.
    pub(super) range_refusal: Option<Refusal>,
    /// The elements that precede the rows of each list.
    pub(super) list_header: &'static str,
    /// With Object Lock, an upload needs a checksum.
    pub(super) is_locked: bool,
    pub(super) absent_until: Option<Instant>,
    pub(super) latency: Duration,
    /// Until then every request is told to come back in the given number of seconds.
    pub(super) throttled_until: Option<(Instant, u64)>,
    pub(super) n_requests: u64,
    /// The request with this number takes effect, but kills its client.
    pub(super) fatal_request: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Bucket {
    state: Arc<Mutex<State>>,
    killed: Arc<Notify>,
}

impl Bucket {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn open(&self) -> Archive {
        let env = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => Some(signature::KEY_ID.to_owned()),
            "AWS_SECRET_ACCESS_KEY" => Some(signature::SECRET_KEY.to_owned()),
            "AWS_ENDPOINT_URL" => Some("http://127.0.0.1:1".to_owned()),
            _ => self
                .state()
                .variables
                .get(name)
                .map(|&value| value.to_owned()),
        };
        Archive::open_with("s3://bucket", true, &env, self.clone()).unwrap()
    }

    /// Returns the keys in a directory, in the order in which they were written.
    pub(super) fn keys(&self, dir: &str) -> Vec<String> {
        let state = self.state();
        let mut keys: Vec<String> = state
            .objects
            .keys()
            .filter(|key| key.starts_with(dir))
            .cloned()
            .collect();
        keys.sort_by_key(|key| state.objects[key].number);
        keys
    }

    /// Runs a command, and drops it like a killed process after `n_requests`. Its lock is stale
    /// afterwards.
    pub(super) async fn kill_after<T>(
        &self,
        n_requests: Option<u64>,
        command: impl Future<Output = T>,
    ) -> Option<T> {
        let fatal_request = n_requests.map(|n| self.state().n_requests + n);
        self.state().fatal_request = fatal_request;
        let result = tokio::select! {
            biased;
            () = self.killed.notified() => None,
            result = Box::pin(command) => Some(result),
        };
        let mut state = self.state();
        state.fatal_request = None;
        // Storage that neither writes nor deletes also keeps a lock until it is stale.
        if result.is_none() || state.is_append_only && state.quota.is_some() {
            state.pass_an_hour();
        }
        result
    }
}

impl HttpConnector for Bucket {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Bucket {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let latency = self.state().latency;
        sleep(latency).await;
        let (response, is_fatal) = {
            let mut state = self.state();
            state.n_requests += 1;
            (
                state.serve(&head, body),
                state.fatal_request == Some(state.n_requests),
            )
        };
        if is_fatal {
            self.killed.notify_waiters();
            std::future::pending::<()>().await;
        }
        response
    }
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap())
}

fn success(status: u16, etag: &str, body: &str) -> HttpResponse {
    let response = Response::builder().status(status).header("etag", etag);
    response.body(body.to_owned().into()).unwrap()
}

fn refusal((status, code): Refusal, retry_after: Option<u64>) -> HttpResponse {
    let response = retry_after
        .into_iter()
        .fold(Response::builder(), |response, seconds| {
            response.header("retry-after", seconds)
        });
    response
        .status(status)
        .body(format!("<Error><Code>{code}</Code></Error>").into())
        .unwrap()
}

impl State {
    pub(super) fn n_bytes(&self) -> usize {
        self.objects.values().map(|object| object.bytes.len()).sum()
    }

    pub(super) fn pass_an_hour(&mut self) {
        for object in self.objects.values_mut() {
            object.modified_at -= SignedDuration::from_hours(1);
        }
    }

    fn serve(&mut self, head: &Parts, body: Bytes) -> Result<HttpResponse, HttpError> {
        if self.absent_until.is_some_and(|end| Instant::now() < end) {
            return Err(HttpError::new(
                HttpErrorKind::Connect,
                std::io::Error::other("connection refused"),
            ));
        }
        if let Some((_, seconds)) = self
            .throttled_until
            .filter(|(end, _)| Instant::now() < *end)
        {
            return Ok(refusal((503, "SlowDown"), Some(seconds)));
        }

        let response = self.respond(head, body);
        Ok(response.unwrap_or_else(|error| refusal(error, None)))
    }

    fn respond(&mut self, head: &Parts, body: Bytes) -> Result<HttpResponse, Refusal> {
        let region = self.variables.get("AWS_REGION").unwrap_or(&"us-east-1");
        signature::verify(head, &body, region)?;
        self.check_headers(head)?;
        if head.method == Method::PUT {
            self.check_content(head, &body)?;
        }

        let query = Query::parse(head.uri.query().unwrap_or_default());
        let operation = Operation::of(&head.method, &query)?;
        if let Some((_, error)) = self.failures.pop_front_if(|(next, _)| *next == operation) {
            return Err(error);
        }

        let key = head.uri.path().trim_start_matches("/bucket/");
        let upload_id = query.get("uploadId");
        match operation {
            Operation::List => Ok(success(200, "", &self.list(query.get("prefix")))),
            Operation::Get => Ok(self.read(key, header(head, "range"))),
            Operation::Put => {
                self.store(key, body)?;
                Ok(success(200, "0", ""))
            }
            Operation::Delete | Operation::AbortUpload if self.is_append_only => {
                Err((403, "AccessDenied"))
            }
            Operation::Delete => {
                self.objects.remove(key);
                Ok(success(204, "", ""))
            }
            Operation::CreateUpload => {
                // R2's IDs have characters that must be escaped.
                let id = format!("{}/+=", self.n_requests);
                let result = format!("<Result><UploadId>{id}</UploadId></Result>");
                self.uploads.insert(id, Upload::new(head));
                Ok(success(200, "", &result))
            }
            Operation::UploadPart(number) => {
                let upload = self.uploads.get_mut(upload_id).ok_or(NO_SUCH_UPLOAD)?;
                let etag = upload.add_part(head, number, body)?;
                Ok(success(200, &etag, ""))
            }
            Operation::CompleteUpload => {
                let upload = self.uploads.get(upload_id).ok_or(NO_SUCH_UPLOAD)?;
                let content = upload.complete(head, str::from_utf8(&body).unwrap())?;
                self.store(key, content)?;
                self.uploads.remove(upload_id);
                Ok(success(200, "", "<Result><ETag>0</ETag></Result>"))
            }
            Operation::AbortUpload => {
                self.uploads.remove(upload_id).ok_or(NO_SUCH_UPLOAD)?;
                Ok(success(204, "", ""))
            }
        }
    }

    /// Refuses the headers that not every provider has, and requires those that the user has set.
    fn check_headers(&self, head: &Parts) -> Result<(), Refusal> {
        let allows_checksums = self.variables.contains_key("AWS_CHECKSUM_ALGORITHM");
        for name in head.headers.keys().map(http::HeaderName::as_str) {
            let is_conditional_write = name.starts_with("if-") && head.method != Method::GET;
            let is_unknown_checksum = name.contains("-checksum-") && !allows_checksums;
            if is_conditional_write || is_unknown_checksum || name == "x-amz-tagging" {
                return Err(NOT_IMPLEMENTED);
            }
        }

        for (variable, name) in [
            ("AWS_SESSION_TOKEN", "x-amz-security-token"),
            ("AWS_REQUEST_PAYER", "x-amz-request-payer"),
        ] {
            if header(head, name) != self.variables.get(variable).copied() {
                return Err((403, "AccessDenied"));
            }
        }

        assert_eq!(
            header(head, "x-amz-content-sha256") == Some("UNSIGNED-PAYLOAD"),
            self.variables.contains_key("AWS_UNSIGNED_PAYLOAD")
        );
        Ok(())
    }

    /// Checks the length and the checksum of an object or a part.
    fn check_content(&self, head: &Parts, body: &[u8]) -> Result<(), Refusal> {
        if header(head, "content-length") != Some(&body.len().to_string()) {
            return Err((411, "MissingContentLength"));
        }

        let md5 = header(head, "content-md5");
        let sha256 = header(head, "x-amz-checksum-sha256");
        if self.is_locked && md5.is_none() && sha256.is_none() {
            return Err((400, "InvalidRequest"));
        }

        if md5.is_some_and(|sum| sum != BASE64.encode(Md5::digest(body)))
            || sha256.is_some_and(|sum| sum != BASE64.encode(Sha256::digest(body)))
        {
            return Err((400, "BadDigest"));
        }
        Ok(())
    }

    fn store(&mut self, key: &str, bytes: Bytes) -> Result<(), Refusal> {
        if self
            .quota
            .is_some_and(|quota| self.n_bytes() + bytes.len() >= quota)
        {
            return Err((400, "QuotaExceeded"));
        }

        let object = Object {
            bytes,
            number: self.n_requests,
            unreadable: None,
            modified_at: Timestamp::now(),
        };
        self.objects.insert(key.to_owned(), object);
        Ok(())
    }

    fn list(&self, prefix: &str) -> String {
        let row = |(key, object): (&String, &Object)| {
            let size = object.bytes.len();
            let time = object.modified_at;
            format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>"
            )
        };
        let rows: String = self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .map(row)
            .collect();
        format!(
            "<ListBucketResult>{}{rows}</ListBucketResult>",
            self.list_header
        )
    }

    fn read(&self, key: &str, range: Option<&str>) -> HttpResponse {
        let Some(Object {
            bytes, unreadable, ..
        }) = self.objects.get(key)
        else {
            return refusal((404, "NoSuchKey"), None);
        };
        if let Some(error) = range.and(self.range_refusal) {
            return refusal(error, None);
        }

        let mut response = Response::builder().header("etag", "\"0\"");
        let mut part = 0..bytes.len();
        if let Some((first, last)) =
            range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        {
            part = first.parse().unwrap()..bytes.len().min(last.parse::<usize>().unwrap() + 1);
            let range = format!("bytes {}-{}/{}", part.start, part.end - 1, bytes.len());
            response = response.status(206).header("content-range", range);
        }
        match unreadable {
            Some((bad, error)) if bad.start < part.end && part.start < bad.end => {
                refusal(*error, (error.0 == 503).then_some(60))
            }
            _ => response
                .header("content-length", part.len())
                .body(bytes.slice(part).into())
                .unwrap(),
        }
    }
}
