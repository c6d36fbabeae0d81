//! HTTP requests to the source of an import, with retries and rate limits. No error contains the
//! credentials.

use std::fmt;
use std::time::{Duration, SystemTime};

use cluster_types::backoff::Policy;
use cluster_types::headers::PREFERS_OMISSIONS;
use cluster_types::{Omissions, PinsetState};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use reqwest::header::{ACCEPT, RETRY_AFTER};
use reqwest::{Client, Method, Response, Url};
use serde::de::DeserializeOwned;

use super::TOKEN_VARIABLE;
use super::listing::TooManyPins;
use super::progress::Progress;
use crate::render::view::excerpt;
use crate::web;

/// Longest silence of the source. It may collect a long list before it responds.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum size of a response. A Go cluster and Kubo send their whole list in one.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// Maximum size of the body of an error response.
const MAX_ERROR_BYTES: usize = 1 << 20;

/// How often one request is repeated after a failure, and after a rate limit.
const MAX_RETRIES: u32 = 4;
const MAX_RATE_LIMITS: u32 = 30;

/// The pauses before retries, unless the response asks for one.
const BACKOFF: Policy = Policy::new(Duration::from_millis(500), Duration::from_secs(60));

/// The longest `Retry-After` that is waited for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

const EXPORT: &str = "export the list from the service, and import that file";

/// Why a pinning service or a Kubo daemon has not listed all of its pins.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    TooManyPins(#[from] TooManyPins),
    #[error("the response to pin/ls is not a list of pins; it has the fields {fields}")]
    NoPinList { fields: String },
    #[error("the service counts {total} pins, but its pages have only {n_listed}; {EXPORT}")]
    BelowTotal { total: usize, n_listed: usize },
    #[error(
        "the service states no total, and may have more pins than the {n_listed} that its pages \
         reach; {EXPORT}"
    )]
    NoTotal { n_listed: usize },
}

/// A failed request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) struct RequestError {
    /// The HTTP status, or 0 if there was no usable response.
    pub(super) status: u16,
    pub(super) message: String,
}

impl RequestError {
    /// Returns whether the source refused the parameters, so that others may succeed.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.status, 400 | 413 | 422)
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if matches!(self.status, 401 | 403) {
            write!(
                f,
                "; give a valid token with --source-token-file or {TOKEN_VARIABLE}"
            )?;
        }
        Ok(())
    }
}

/// One attempt that failed, and the pause that its response asks for.
type Setback = (RequestError, Option<Duration>);

/// Counts the failed attempts of one request.
#[derive(Default)]
struct Attempts {
    n_failures: u32,
    n_limits: u32,
}

impl Attempts {
    /// Returns the pause before the next attempt and the reason for it, or the error if there is no
    /// next attempt.
    fn pause(&mut self, (error, asked_pause): Setback) -> Result<(Duration, String), RequestError> {
        let (n_attempts, max) = match error.status {
            429 => (&mut self.n_limits, MAX_RATE_LIMITS),
            503 if asked_pause.is_some() => (&mut self.n_limits, MAX_RATE_LIMITS),
            // Content delivery networks report an unreachable origin with statuses from 520.
            0 | 408 | 500 | 502..=504 | 506..=599 => (&mut self.n_failures, MAX_RETRIES),
            _ => return Err(error),
        };

        let pause = match asked_pause {
            Some(asked) => asked.max(BACKOFF.first()),
            None => BACKOFF.delay(*n_attempts),
        };
        *n_attempts += 1;

        if pause > MAX_RETRY_AFTER {
            let message = format!("{}; it asks to wait {} s", error.message, pause.as_secs());
            return Err(RequestError { message, ..error });
        }
        if *n_attempts > max {
            Err(error)
        } else {
            Ok((pause, error.message))
        }
    }
}

/// The API of a pinning service or of Kubo, or an HTTP gateway.
pub(super) struct Remote {
    client: Client,
    /// The endpoint, without credentials.
    base: Url,
    token: String,
    /// The user name and password from the URL.
    basic: Option<(String, String)>,
    /// See [`Self::pinset_state`]. The lock is never held across an await.
    pinset: Mutex<PinsetState>,
}

impl Remote {
    pub(super) fn new(url: &str, token: String) -> Result<Self, String> {
        // The URL is not quoted, because it may contain a password.
        let mut base = Url::parse(url)
            .map_err(|cause| format!("the URL of the source is invalid: {cause}"))?;
        if !matches!(base.scheme(), "http" | "https") || base.query().is_some() {
            return Err(
                "the URL of the source must begin with http:// or https://, and have no query"
                    .into(),
            );
        }

        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let mut basic = None;
        if !base.username().is_empty() || base.password().is_some() {
            let password = base.password().unwrap_or_default();
            basic = Some((decode(base.username()), decode(password)));
        }
        // These calls fail only for a URL without a host, which an HTTP URL cannot be.
        let _ = (base.set_username(""), base.set_password(None));

        if basic.is_some() && !token.is_empty() {
            return Err(
                "the source has both a token and a user name in its URL; use one of them".into(),
            );
        }
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "{TOKEN_VARIABLE} must hold one token and nothing else"
            ));
        }

        let client = cluster_outbound::client_builder()
            .user_agent("ipfs-cluster-ctl")
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        Ok(Self {
            client: client.build().map_err(describe)?,
            base,
            token,
            basic,
            pinset: Mutex::default(),
        })
    }

    /// Returns the URL of `path` below the endpoint. The endpoint may already end in `prefix`.
    pub(super) fn url(&self, prefix: &str, path: &str) -> Url {
        let base = self.base.path().trim_end_matches('/');
        let mut url = self.base.clone();
        url.set_path(&format!(
            "{}{prefix}{path}",
            base.strip_suffix(prefix).unwrap_or(base)
        ));
        url
    }

    /// Sends a request that only reads, and decodes its JSON response.
    pub(super) async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        url: Url,
        progress: &mut Progress<'_, '_>,
    ) -> Result<T, RequestError> {
        let mut attempts = Attempts::default();
        loop {
            let body = match self.send(method.clone(), &url, "application/json").await {
                Ok(response) => body(response, MAX_RESPONSE_BYTES)
                    .await
                    .map_err(|cause| (self.error(&url, 0, &cause), None)),
                Err(setback) => Err(setback),
            };

            let (pause, cause) = match body {
                Ok(body) => {
                    return serde_json::from_slice(&body).map_err(|cause| {
                        self.error(
                            &url,
                            200,
                            &format!("the response is not that of the expected API: {cause}"),
                        )
                    });
                }
                // Only a pinning service is read with GET.
                Err((error, _)) if matches!(error.status, 404 | 405) && method == Method::GET => {
                    let advice = "give the endpoint of a Pinning Service API, or add --kubo for \
                        Kubo's RPC API";
                    return Err(RequestError {
                        message: format!("{}; {advice}", error.message),
                        ..error
                    });
                }
                Err(setback) => attempts.pause(setback)?,
            };

            progress.note(&format!(
                "{cause}; trying again in {:.1} s",
                pause.as_secs_f64()
            ));
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the successful response to a GET request, whose body has not been read.
    pub(super) async fn get(&self, url: &Url, accept: &str) -> Result<Response, RequestError> {
        let mut attempts = Attempts::default();
        loop {
            match self.send(Method::GET, url, accept).await {
                Ok(response) => return Ok(response),
                Err(setback) => tokio::time::sleep(attempts.pause(setback)?.0).await,
            }
        }
    }

    /// Makes one attempt.
    async fn send(&self, method: Method, url: &Url, accept: &str) -> Result<Response, Setback> {
        let request = self
            .client
            .request(method, url.clone())
            .header(ACCEPT, accept);
        let request = request.header("Prefer", PREFERS_OMISSIONS);
        let request = match &self.basic {
            Some((name, password)) => request.basic_auth(name, Some(password)),
            None if self.token.is_empty() => request,
            None => request.bearer_auth(&self.token),
        };

        let response = request
            .send()
            .await
            .map_err(|cause| (self.error(url, 0, &describe(cause)), None))?;

        let status = response.status();
        let pause = retry_after(&response);
        if status.is_success() {
            self.note_pinset_state(&response);
            web::check_whole(&response)
                .map_err(|cause| (self.error(url, status.as_u16(), &cause), None))?;
            return Ok(response);
        }

        let text = body(response, MAX_ERROR_BYTES)
            .await
            .unwrap_or_else(String::into_bytes);
        let cause = format!("{status}: {}", String::from_utf8_lossy(&text).trim());
        Err((self.error(url, status.as_u16(), &cause), pause))
    }

    fn error(&self, url: &Url, status: u16, cause: &str) -> RequestError {
        let message = format!(
            "{}{}: {}",
            url.origin().ascii_serialization(),
            url.path(),
            self.quotable(cause)
        );
        RequestError { status, message }
    }

    /// Returns the worst state of the pinset that the source has reported, if it is a cluster peer.
    pub(super) fn pinset_state(&self) -> PinsetState {
        *self.pinset.lock()
    }

    fn note_pinset_state(&self, response: &Response) {
        let reported = Omissions::from_headers(response.headers()).pinset;
        let mut worst = self.pinset.lock();
        *worst = reported.max(*worst);
    }

    /// Returns the host of the endpoint, as the user typed it.
    pub(super) fn host(&self) -> &str {
        self.base
            .host_str()
            .unwrap_or_default()
            .trim_matches(['[', ']'])
    }

    /// Shortens text from the source for a message, and hides the credentials, which a source may
    /// echo.
    fn quotable(&self, text: &str) -> String {
        let secret = match &self.basic {
            Some((name, password)) if password.is_empty() => name,
            Some((_, password)) => password,
            None => &self.token,
        };
        let text = if secret.is_empty() {
            text.to_owned()
        } else {
            text.replace(secret, "***")
        };
        excerpt(text.trim(), 200)
    }
}

async fn body(mut response: Response, max_bytes: usize) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        if body.len() + chunk.len() > max_bytes {
            return Err(format!("the response is larger than {max_bytes} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(response: &Response) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse::<f64>() {
        return Duration::try_from_secs_f64(seconds).ok();
    }

    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(SystemTime::now()).unwrap_or_default())
}

/// Returns the innermost cause of an error.
pub(super) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}
