//! HTTP requests to the source of an import, with retries and rate limits. No error contains the credentials.

use std::time::{Duration, SystemTime};

use percent_encoding::percent_decode_str;
use reqwest::header::{ACCEPT, RETRY_AFTER};
use reqwest::{Client, Method, Response, StatusCode, Url};
use serde::de::DeserializeOwned;

use super::TOKEN_VARIABLE;
use super::progress::Progress;
use crate::render::view::excerpt;

/// Longest silence of the source. It may collect a long list before it responds.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum size of a response. A Go cluster and Kubo send their whole list in one.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// How often one request is repeated after a failure, and after a rate limit.
const MAX_RETRIES: u32 = 4;
const MAX_RATE_LIMITS: u32 = 30;

/// The first pause before a retry, which doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The longest `Retry-After` that is waited for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// A failed request.
pub(super) struct RequestError {
    /// Whether the source refused the parameters, so that others may succeed.
    pub(super) is_refusal: bool,
    pub(super) message: String,
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        error.message
    }
}

/// The API of a pinning service or of Kubo.
pub(super) struct Remote {
    client: Client,
    /// The endpoint, without credentials.
    base: Url,
    token: String,
    /// The user name and password from the URL.
    basic: Option<(String, String)>,
}

impl Remote {
    pub(super) fn new(url: &str, token: String) -> Result<Self, String> {
        // The URL is not quoted, because it may contain a password.
        let mut base =
            Url::parse(url).map_err(|cause| format!("the URL of the source is invalid: {cause}"))?;
        if !matches!(base.scheme(), "http" | "https") || base.query().is_some() {
            return Err("the URL of the source must begin with http:// or https://, and have no query".into());
        }
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let basic = (!base.username().is_empty() || base.password().is_some())
            .then(|| (decode(base.username()), decode(base.password().unwrap_or_default())));
        // These calls fail only for a URL without a host, which an HTTP URL cannot be.
        let _ = (base.set_username(""), base.set_password(None));
        if basic.is_some() && !token.is_empty() {
            return Err("the source has both a token and a user name in its URL; use one of them".into());
        }
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("{TOKEN_VARIABLE} must hold one token and nothing else"));
        }
        let client = Client::builder()
            .user_agent("ipfs-cluster-ctl")
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        Ok(Self { client: client.build().map_err(describe)?, base, token, basic })
    }

    /// Returns the URL of `path` below the endpoint. The endpoint may already end in `prefix`.
    pub(super) fn url(&self, prefix: &str, path: &str) -> Url {
        let base = self.base.path().trim_end_matches('/');
        let mut url = self.base.clone();
        url.set_path(&format!("{}{prefix}{path}", base.strip_suffix(prefix).unwrap_or(base)));
        url
    }

    /// Sends a request that only reads, and decodes its JSON response.
    pub(super) async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        url: Url,
        progress: &mut Progress<'_, '_>,
    ) -> Result<T, RequestError> {
        let place = format!("{}{}", url.origin().ascii_serialization(), url.path());
        let fail =
            |is_refusal, cause: &str| RequestError { is_refusal, message: format!("{place}: {cause}") };
        let (mut n_failures, mut n_limits) = (0, 0);
        loop {
            let (status, asked_pause, cause) = match self.send(method.clone(), url.clone()).await {
                Ok((status, _, body)) if status.is_success() => {
                    return serde_json::from_slice(&body).map_err(|cause| {
                        let cause = self.quotable(&cause.to_string());
                        fail(false, &format!("the response is not that of the expected API: {cause}"))
                    });
                }
                Ok((status, pause, body)) => {
                    let body = self.quotable(&String::from_utf8_lossy(&body));
                    (status.as_u16(), pause, format!("{status}: {body}"))
                }
                Err(cause) => (0, None, self.quotable(&cause)),
            };
            let (n_attempts, max) = match status {
                429 => (&mut n_limits, MAX_RATE_LIMITS),
                503 if asked_pause.is_some() => (&mut n_limits, MAX_RATE_LIMITS),
                0 | 408 | 500 | 502..=504 => (&mut n_failures, MAX_RETRIES),
                401 | 403 => {
                    let advice = format!("give a valid token with --source-token-file or {TOKEN_VARIABLE}");
                    return Err(fail(false, &format!("{cause}; {advice}")));
                }
                // Only a pinning service is read with GET.
                404 | 405 if method == Method::GET => {
                    let advice =
                        "give the endpoint of a Pinning Service API, or add --kubo for Kubo's RPC API";
                    return Err(fail(false, &format!("{cause}; {advice}")));
                }
                _ => return Err(fail(matches!(status, 400 | 413 | 422), &cause)),
            };
            let backoff = (FIRST_BACKOFF * 2_u32.pow((*n_attempts).min(10))).min(MAX_BACKOFF);
            let pause = asked_pause.map_or(backoff, |pause| pause.max(FIRST_BACKOFF));
            *n_attempts += 1;
            if pause > MAX_RETRY_AFTER {
                return Err(fail(false, &format!("{cause}; it asks to wait {} s", pause.as_secs())));
            }
            if *n_attempts > max {
                return Err(fail(false, &cause));
            }
            progress.note(&format!("{place}: {cause}; trying again in {:.1} s", pause.as_secs_f64()));
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the status, the `Retry-After` and the body of a response.
    async fn send(
        &self,
        method: Method,
        url: Url,
    ) -> Result<(StatusCode, Option<Duration>, Vec<u8>), String> {
        let request = self.client.request(method, url).header(ACCEPT, "application/json");
        let request = request.header("Prefer", cluster_compat::pinsvc::PREFERS_SHARDED);
        let request = match &self.basic {
            Some((name, password)) => request.basic_auth(name, Some(password)),
            None if self.token.is_empty() => request,
            None => request.bearer_auth(&self.token),
        };
        let mut response = request.send().await.map_err(describe)?;
        let (status, pause, mut body) = (response.status(), retry_after(&response), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((status, pause, body))
    }

    /// Shortens text from the source for a message, and hides the credentials, which a source may echo.
    fn quotable(&self, text: &str) -> String {
        let secret = match &self.basic {
            Some((name, password)) if password.is_empty() => name,
            Some((_, password)) => password,
            None => &self.token,
        };
        let text = if secret.is_empty() { text.to_owned() } else { text.replace(secret, "***") };
        excerpt(text.trim(), 200)
    }
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(response: &Response) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim();
    match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => {
            Some(httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).unwrap_or_default())
        }
    }
}

/// Returns the innermost cause of an error.
fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}
