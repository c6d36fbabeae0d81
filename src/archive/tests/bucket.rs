//! An S3 bucket in memory that can be full, append-only, locked, absent, slow, throttled or
//! unreadable in places.
//!
//! It takes the place of the HTTP client, so the S3 client and the retries are the real ones, and
//! time can be paused.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use bytes::Bytes;
use cluster_types::go::query::Query;
use http::{Method, Response};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::Archive;

/// The status and the code with which MinIO, other servers, and a wrong permission answer for one
/// bad object.
pub(super) const READ_ERRORS: [(u16, &str); 4] = [
    (503, "SlowDownRead"),
    (503, "SlowDown"),
    (500, "InternalError"),
    (403, "AccessDenied"),
];

#[derive(Debug)]
pub(super) struct Object {
    pub(super) bytes: Bytes,
    /// The number of the request that wrote it.
    pub(super) number: u64,
    /// The bytes that cannot be read, and the error for them.
    pub(super) unreadable: Option<(Range<usize>, (u16, &'static str))>,
    modified_at: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Object>,
    /// Once this many bytes are stored, not even an empty object is accepted.
    pub(super) quota: Option<usize>,
    pub(super) is_append_only: bool,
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
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("invented".to_owned()),
            "AWS_ENDPOINT_URL" => Some("http://127.0.0.1:1".to_owned()),
            _ => None,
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

fn refusal((status, code): (u16, &str), retry_after: Option<u64>) -> HttpResponse {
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

    fn serve(
        &mut self,
        head: &http::request::Parts,
        body: Bytes,
    ) -> Result<HttpResponse, HttpError> {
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
        let key = head
            .uri
            .path()
            .trim_start_matches("/bucket")
            .trim_start_matches('/');
        let header = |name: &str| head.headers.get(name).map(|value| value.to_str().unwrap());
        let checksum = || base64::engine::general_purpose::STANDARD.encode(Md5::digest(&body));
        let done = Response::builder().header("etag", "\"0\"");
        Ok(match head.method {
            Method::PUT if self.is_locked && header("content-md5") != Some(checksum().as_str()) => {
                refusal((400, "InvalidRequest"), None)
            }
            Method::PUT
                if self
                    .quota
                    .is_some_and(|quota| self.n_bytes() + body.len() >= quota) =>
            {
                refusal((400, "QuotaExceeded"), None)
            }
            Method::PUT => {
                let object = Object {
                    bytes: body,
                    number: self.n_requests,
                    unreadable: None,
                    modified_at: Timestamp::now(),
                };
                self.objects.insert(key.to_owned(), object);
                done.body(Bytes::new().into()).unwrap()
            }
            Method::DELETE if self.is_append_only => refusal((403, "AccessDenied"), None),
            Method::DELETE => {
                self.objects.remove(key);
                done.status(204).body(Bytes::new().into()).unwrap()
            }
            _ if key.is_empty() => done
                .body(
                    self.list(Query::parse(head.uri.query().unwrap()).get("prefix"))
                        .into(),
                )
                .unwrap(),
            _ => self.read(key, header("range")),
        })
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
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }

    fn read(&self, key: &str, range: Option<&str>) -> HttpResponse {
        let Some(Object {
            bytes, unreadable, ..
        }) = self.objects.get(key)
        else {
            return refusal((404, "NoSuchKey"), None);
        };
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
