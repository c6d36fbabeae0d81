//! HTTP retrieval: fetches blocks from providers that are trustless gateways.
//!
//! The protocol is <https://specs.ipfs.tech/http-gateways/trustless-gateway/>. Every block is
//! verified against its CID. A gateway that has recently sent a block is asked for other blocks
//! too, like a connected Bitswap peer.

mod backoff;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cluster_types::{Cid, Multiaddr};
use libp2p::multiaddr::Protocol;
use net::{AddressFilter, MAX_BLOCK_BYTES};
use parking_lot::Mutex;
use reqwest::{StatusCode, Url, header};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use self::backoff::Backoff;
use super::http::{HttpClient, HttpError, has_private_ip};
use crate::content::source::compute;

/// Maximum number of concurrent requests to one gateway.
const MAX_REQUESTS: usize = 32;

/// Maximum number of gateways whose pauses are remembered.
const MAX_KNOWN: usize = 1024;

/// Maximum number of gateways that are asked for blocks which they have not announced.
const MAX_RECENT: usize = 8;

/// How long after its last block a gateway is asked for blocks that it has not announced.
const RECENT_FOR: Duration = Duration::from_secs(120);

/// Maximum number of requests that are repeated although their gateway has sent no block recently.
const MAX_RETRIES: usize = 64;

/// How long a gateway is not asked for a block for which it has sent wrong bytes. Its other blocks
/// may be intact.
const WRONG_BLOCK_DELAY: Duration = Duration::from_secs(3600);

/// The HTTP providers that the node knows.
pub(super) struct Gateways {
    http: Arc<HttpClient>,
    /// The gateways by their URL. The lock is never held across an await.
    known: Mutex<HashMap<String, Arc<Gateway>>>,
    /// The gateways that have sent a block, with the time of their last block. The latest is first.
    recent: watch::Sender<Vec<(Arc<Gateway>, Instant)>>,
    /// Blocks for which a search got an error response, so that they are retried before the next
    /// search. The latest is last. The lock is never held across an await.
    retries: Mutex<VecDeque<(Cid, Arc<Gateway>)>>,
}

/// One HTTP provider.
pub(super) struct Gateway {
    /// The scheme, host and port.
    url: String,
    requests: Semaphore,
    /// The lock is never held across an await.
    backoff: Mutex<Backoff>,
    /// Whether a pause has been logged since the gateway's last block.
    is_failing: AtomicBool,
}

/// The reason why a gateway did not deliver a block.
pub(super) enum Miss {
    /// The gateway does not have the block, or will not serve it.
    Absent,
    /// The gateway, or only this block of it, must wait because of this request or an earlier one.
    Paused,
}

/// The reason why an HTTP provider did not deliver a block.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The provider does not have the block, or will not serve it.
    #[error("the server does not offer the block")]
    Absent,
    /// There was no response, or it broke off.
    #[error(transparent)]
    Transport(HttpError),
    /// An error status, with the delay that the response asks for.
    #[error("the server responds with {0}")]
    Status(StatusCode, Duration),
    /// A maintenance page is an outage, not a forgery.
    #[error("the server sends something else than the block")]
    WebPage,
    /// The response does not match the CID.
    #[error("the server sends something else than the block")]
    WrongBytes,
}

impl Gateways {
    pub(super) fn new(http: Arc<HttpClient>) -> Self {
        Self {
            http,
            known: Mutex::default(),
            recent: watch::Sender::default(),
            retries: Mutex::default(),
        }
    }

    /// Returns the gateway at an address, or `None` if the address must not be contacted.
    pub(super) fn at(&self, addr: &Multiaddr, allows_plain: bool) -> Option<Arc<Gateway>> {
        let url = url_of(addr, allows_plain)?;

        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN && !known.contains_key(&url) {
            // The gateway whose pause ended first is forgotten.
            let oldest = known
                .values()
                .min_by_key(|gateway| gateway.paused_until())?
                .url
                .clone();
            known.remove(&oldest);
        }

        let gateway = known.entry(url).or_insert_with_key(|url| {
            Arc::new(Gateway {
                url: url.clone(),
                requests: Semaphore::new(MAX_REQUESTS),
                backoff: Mutex::new(Backoff::new(Instant::now())),
                is_failing: AtomicBool::new(false),
            })
        });
        Some(Arc::clone(gateway))
    }

    /// Asks `own` and the gateways that have recently sent blocks, one at a time, and then those
    /// that send blocks later. A gateway that fails is asked again after its backoff. Returns only
    /// with the block.
    pub(super) async fn ask_recent(
        &self,
        cid: Cid,
        own: Option<&Arc<Gateway>>,
    ) -> (Bytes, Arc<Gateway>) {
        let mut recent = self.recent.subscribe();
        let mut lacking = Vec::<String>::new();
        loop {
            let next = self.next_to_ask(cid, own, &recent.borrow_and_update(), &lacking);
            match next {
                Some((gateway, Duration::ZERO)) => match Box::pin(self.ask(&gateway, cid)).await {
                    Ok(block) => return (block, gateway),
                    Err(Miss::Absent) => lacking.push(gateway.url.clone()),
                    Err(Miss::Paused) => {}
                },
                // Both the end of the pause and a new gateway are reasons to look again.
                Some((_, pause)) => _ = tokio::time::timeout(pause, recent.changed()).await,
                None => _ = recent.changed().await,
            }
        }
    }

    /// Returns the gateway that may be asked for a block soonest, and the time until then. The
    /// candidates are `own`, the `recent` gateways and those with a retry, without the URLs in
    /// `lacking`.
    fn next_to_ask(
        &self,
        cid: Cid,
        own: Option<&Arc<Gateway>>,
        recent: &[(Arc<Gateway>, Instant)],
        lacking: &[String],
    ) -> Option<(Arc<Gateway>, Duration)> {
        let retries = self.retries.lock();
        let failed = retries
            .iter()
            .filter(|(wanted, _)| *wanted == cid)
            .map(|(_, gateway)| gateway);
        let others = recent
            .iter()
            .filter(|(_, at)| at.elapsed() < RECENT_FOR)
            .map(|(gateway, _)| gateway);
        let candidates = own.into_iter().chain(others).chain(failed);

        candidates
            .filter(|gateway| !lacking.contains(&gateway.url))
            .map(|gateway| {
                let pause = gateway.ready_at(&cid).duration_since(Instant::now());
                (Arc::clone(gateway), pause)
            })
            .min_by_key(|(_, pause)| *pause)
    }

    /// Asks one gateway for a block, and verifies the block.
    pub(super) async fn ask(&self, gateway: &Arc<Gateway>, cid: Cid) -> Result<Bytes, Miss> {
        let _request = gateway.requests.acquire().await.map_err(|_| Miss::Paused)?;
        if gateway.ready_at(&cid) > Instant::now() {
            return Err(Miss::Paused);
        }

        let block = match gateway.download(&self.http, cid).await {
            Ok(block) => block,
            Err(failure) => {
                let miss = gateway.back_off(cid, &failure);
                self.set_retry(gateway, cid, matches!(failure, DownloadError::Status(..)));
                return Err(miss);
            }
        };

        self.set_retry(gateway, cid, false);
        gateway.backoff.lock().succeed(&cid);
        gateway.is_failing.store(false, Ordering::Relaxed);
        self.recent.send_if_modified(|recent| {
            let is_new = !recent
                .iter()
                .any(|(other, at)| other.url == gateway.url && at.elapsed() < RECENT_FOR);
            recent.retain(|(other, _)| other.url != gateway.url);
            recent.insert(0, (Arc::clone(gateway), Instant::now()));
            recent.truncate(MAX_RECENT);
            is_new
        });

        Ok(block)
    }

    /// Sets whether [`Self::ask_recent`] repeats a request, even if the gateway has sent no block
    /// recently.
    fn set_retry(&self, gateway: &Arc<Gateway>, cid: Cid, is_retried: bool) {
        let is_new = {
            let mut retries = self.retries.lock();
            let n_before = retries.len();
            retries.retain(|(other_cid, other)| *other_cid != cid || other.url != gateway.url);
            if is_retried {
                retries.push_back((cid, Arc::clone(gateway)));
            }

            let is_new = retries.len() > n_before;
            if retries.len() > MAX_RETRIES {
                retries.pop_front();
            }
            is_new
        };

        self.recent.send_if_modified(|_| is_new);
    }
}

impl Gateway {
    /// Requests a block and verifies it.
    async fn download(&self, http: &HttpClient, cid: Cid) -> Result<Bytes, DownloadError> {
        let url = format!("{}/ipfs/{cid}?format=raw", self.url);
        let mut response = http
            .get(&url, "application/vnd.ipld.raw")
            .await
            .map_err(DownloadError::Transport)?;

        let status = response.status();
        let header = |name| {
            response
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let is_temporary = matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT
        );
        if status.is_redirection() || (status.is_client_error() && !is_temporary) {
            return Err(DownloadError::Absent);
        }
        if status != StatusCode::OK {
            let asked = header(header::RETRY_AFTER)
                .and_then(|text| backoff::retry_after(text, SystemTime::now()));
            return Err(DownloadError::Status(status, asked.unwrap_or_default()));
        }

        let is_page =
            header(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
        let mut block = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|cause| DownloadError::Transport(cause.into()))?
        {
            if block.len() + chunk.len() > MAX_BLOCK_BYTES {
                warn!(
                    target: "node",
                    %cid,
                    "{} offers a block of more than {MAX_BLOCK_BYTES} bytes",
                    self.url
                );
                return Err(DownloadError::Absent);
            }
            block.extend_from_slice(&chunk);
        }

        let block = Bytes::from(block);
        let data = block.clone();
        let is_valid = compute(data.len(), move || {
            Ok(ipld::hash::verify(&cid, &data).is_ok())
        });
        match is_valid.await {
            Ok(true) => Ok(block),
            _ if is_page => Err(DownloadError::WebPage),
            _ => Err(DownloadError::WrongBytes),
        }
    }

    fn paused_until(&self) -> Instant {
        self.backoff.lock().paused_until()
    }

    fn ready_at(&self, cid: &Cid) -> Instant {
        self.backoff.lock().ready_at(cid)
    }

    /// Delays the block or the whole gateway after a failed request.
    fn back_off(&self, cid: Cid, failure: &DownloadError) -> Miss {
        let now = Instant::now();
        let mut backoff = self.backoff.lock();
        let (cause, asked) = match failure {
            DownloadError::Absent => return Miss::Absent,
            DownloadError::Transport(cause) => (cause.to_string(), Duration::ZERO),
            DownloadError::Status(status, asked) => (format!("it responded with {status}"), *asked),
            DownloadError::WebPage => (
                "it sent a web page instead of a block".to_owned(),
                Duration::ZERO,
            ),
            DownloadError::WrongBytes => {
                warn!(
                    target: "node",
                    "dropping the provider {} for the block {cid} for an hour: it sent wrong bytes",
                    self.url
                );
                ("it sent wrong bytes".to_owned(), WRONG_BLOCK_DELAY)
            }
        };

        backoff.fail(&cid, now, asked);
        if let DownloadError::Status(
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE,
            _,
        ) = failure
        {
            backoff.pause(now, asked);
        }

        let pause = backoff.paused_until().duration_since(now);
        if pause.is_zero() {
            debug!(target: "node", %cid, "the provider {} did not send a block: {cause}", self.url);
        } else if !self.is_failing.swap(true, Ordering::Relaxed) {
            info!(
                target: "node",
                routine = true,
                "pausing requests to the provider {} for {pause:?}: {cause}",
                self.url
            );
        }
        Miss::Paused
    }
}

/// Whether an address is that of an HTTP server, and not of a libp2p host.
pub(crate) fn is_http(addr: &Multiaddr) -> bool {
    addr.iter()
        .any(|part| matches!(part, Protocol::Http | Protocol::Https))
}

/// Fetches and verifies one block from the provider at an HTTPS address, without retries. Returns
/// `None` if the address must not be contacted.
pub(crate) async fn download_once(
    addr: &Multiaddr,
    cid: Cid,
    filter: &AddressFilter,
) -> Option<Result<Bytes, DownloadError>> {
    let gateways = Gateways::new(Arc::new(HttpClient::filtered(filter)));
    let gateway = gateways.at(addr, false)?;
    Some(gateway.download(&gateways.http, cid).await)
}

/// Converts the address of an HTTP provider to a URL.
///
/// Strangers choose these addresses. The certificate check keeps HTTPS requests away from internal
/// services. Plain HTTP has no such check, so it needs `allows_plain`. As in Kubo, it also needs a
/// private IP address.
fn url_of(addr: &Multiaddr, allows_plain: bool) -> Option<String> {
    let mut host = None;
    let mut port = String::new();
    let mut scheme = "http";
    for part in addr {
        match part {
            Protocol::Ip4(ip) => host = Some(ip.to_string()),
            Protocol::Ip6(ip) => host = Some(format!("[{ip}]")),
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
                host = Some(name.into_owned());
            }
            Protocol::Sni(name) => (host, scheme) = (Some(name.into_owned()), "https"),
            Protocol::Tcp(number) => port = format!(":{number}"),
            Protocol::Tls | Protocol::Https => scheme = "https",
            Protocol::Http | Protocol::P2p(_) => {}
            _ => return None,
        }
    }

    let url: Url = format!("{scheme}://{}{port}", host?).parse().ok()?;
    let is_safe = scheme == "https" || (allows_plain && has_private_ip(&url));
    let is_allowed = is_http(addr) && is_safe;
    is_allowed.then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_needs_a_private_address_and_a_local_router() {
        for (addr, from_local_router, from_stranger) in [
            (
                "/dns4/example.org/tcp/443/https",
                Some("https://example.org"),
                Some("https://example.org"),
            ),
            (
                "/ip6/2001:db8::1/tcp/8/tls/http",
                Some("https://[2001:db8::1]:8"),
                Some("https://[2001:db8::1]:8"),
            ),
            (
                "/ip4/192.0.2.1/tcp/443/tls/sni/example.org/http",
                Some("https://example.org"),
                Some("https://example.org"),
            ),
            (
                "/ip4/10.0.0.1/tcp/8080/http",
                Some("http://10.0.0.1:8080"),
                None,
            ),
            (
                "/ip4/127.0.0.1/tcp/8080/http",
                Some("http://127.0.0.1:8080"),
                None,
            ),
            ("/ip4/169.254.0.7/tcp/80/http", None, None),
            ("/ip4/192.0.2.1/tcp/80/http", None, None),
            ("/dns4/example.org/tcp/80/http", None, None),
            ("/dns4/example.org/tcp/443/tls/ws", None, None),
            ("/ip4/10.0.0.1/tcp/4001", None, None),
        ] {
            let addr: Multiaddr = addr.parse().unwrap();
            assert_eq!(url_of(&addr, true).as_deref(), from_local_router, "{addr}");
            assert_eq!(url_of(&addr, false).as_deref(), from_stranger, "{addr}");
        }
    }
}
