//! The HTTP client for delegated routers and HTTP providers.

use std::error::Error as _;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Response, Url, header, redirect};

/// Timeout for connecting. Go: boxo `httpnet.DefaultDialTimeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest silence of a server, before or within its response. Go: boxo `httpnet.DefaultResponseHeaderTimeout`.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a whole request, so that a server cannot hold it open by sending a byte at a time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Sends `GET` requests. It follows no redirect, because that would bypass the checks of a provider's address.
///
/// The clients are built on first use, because loading the system's root certificates is slow and may fail.
#[derive(Default)]
pub(super) struct HttpClient {
    plain: OnceLock<Result<Client, String>>,
    /// The client for HTTPS. Only this one honours the proxy environment variables.
    secure: OnceLock<Result<Client, String>>,
}

impl HttpClient {
    pub(super) async fn get(&self, url: &str, accept: &'static str) -> Result<Response, String> {
        let client = match url.starts_with("https:") {
            true => self.secure.get_or_init(|| build(Client::builder())),
            false => self.plain.get_or_init(|| build(Client::builder().no_proxy().tls_certs_only([]))),
        };
        let client = client.as_ref().map_err(String::clone)?;
        let send = || client.get(url).header(header::ACCEPT, accept).send();
        match send().await {
            // The server may have closed an idle connection just as it was reused.
            Err(cause) if !cause.is_connect() && !cause.is_timeout() => send().await.map_err(describe),
            outcome => outcome.map_err(describe),
        }
    }
}

fn build(builder: ClientBuilder) -> Result<Client, String> {
    builder
        .user_agent(concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .http2_adaptive_window(true)
        .build()
        .map_err(describe)
}

/// Returns the root cause of an error. reqwest's own message only says that the request failed.
pub(super) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    root.map_or_else(|| error.to_string(), ToString::to_string)
}

/// Whether the host of a URL is a loopback or private IP address. Link-local addresses are not, because cloud machines
/// serve their credentials at one.
pub(super) fn has_private_ip(url: &Url) -> bool {
    match url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_private(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unique_local(),
        Err(_) => false,
    }
}
