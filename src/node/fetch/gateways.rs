//! HTTP retrieval: fetches blocks from providers that are trustless gateways.
//!
//! The protocol is <https://specs.ipfs.tech/http-gateways/trustless-gateway/>. Every block is verified against its CID.
//! A gateway that has recently sent a block is asked for other blocks too, like a connected Bitswap peer.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::types::{Cid, Multiaddr};
use libp2p::multiaddr::Protocol;
use net::MAX_BLOCK_BYTES;
use parking_lot::Mutex;
use reqwest::{StatusCode, Url, header};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use super::super::source::compute;
use super::http::{HttpClient, describe, has_private_ip};

/// Maximum number of concurrent requests to one gateway.
const MAX_REQUESTS: usize = 32;

/// Maximum number of gateways whose pauses and bans are remembered.
const MAX_KNOWN: usize = 1024;

/// Maximum number of gateways that are asked for blocks which they have not announced.
const MAX_RECENT: usize = 8;

/// How long after its last block a gateway is asked for blocks that it has not announced.
const RECENT_FOR: Duration = Duration::from_secs(120);

/// The pause after a failed request. A gateway can ask for a longer one with `Retry-After`, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// How long a gateway that has sent wrong bytes is not contacted.
const BAN: Duration = Duration::from_secs(3600);

/// The HTTP providers that the node knows.
pub(super) struct Gateways {
    http: Arc<HttpClient>,
    /// The gateways by their URL. The lock is never held across an await.
    known: Mutex<HashMap<String, Arc<Gateway>>>,
    /// The gateways that have sent a block, with the time of their last block. The latest is first.
    recent: watch::Sender<Vec<(Arc<Gateway>, Instant)>>,
}

/// One HTTP provider.
pub(super) struct Gateway {
    /// The scheme, host and port.
    url: String,
    requests: Semaphore,
    /// No request is sent before this time. The lock is never held across an await.
    paused_until: Mutex<Instant>,
    /// Whether a failure has been logged since the gateway's last block.
    is_failing: AtomicBool,
}

/// The reason why a gateway did not deliver a block.
pub(super) enum Miss {
    /// The gateway does not have the block, or will not serve it.
    Absent,
    /// The gateway is paused or banned, because of this request or an earlier one.
    Paused,
}

impl Gateways {
    pub(super) fn new(http: Arc<HttpClient>) -> Self {
        Self { http, known: Mutex::default(), recent: watch::Sender::default() }
    }

    /// Returns the gateway at an address, or `None` if the address must not be contacted.
    pub(super) fn at(&self, addr: &Multiaddr, allows_plain: bool) -> Option<Arc<Gateway>> {
        let url = url_of(addr, allows_plain)?;
        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN {
            // The gateway whose pause ended first is forgotten, so bans are the last to go.
            let oldest = known.values().min_by_key(|gateway| gateway.paused_until())?.url.clone();
            known.remove(&oldest);
        }
        let gateway = known.entry(url).or_insert_with_key(|url| {
            let (requests, paused_until) = (Semaphore::new(MAX_REQUESTS), Mutex::new(Instant::now()));
            Arc::new(Gateway { url: url.clone(), requests, paused_until, is_failing: AtomicBool::new(false) })
        });
        Some(Arc::clone(gateway))
    }

    /// Asks `own` and the gateways that have recently sent blocks, one at a time, and then those that send blocks later.
    /// Returns only with the block.
    pub(super) async fn ask_recent(&self, cid: Cid, own: Option<&Arc<Gateway>>) -> (Bytes, Arc<Gateway>) {
        let (mut recent, mut lacking) = (self.recent.subscribe(), Vec::<String>::new());
        loop {
            let next = {
                let recent = recent.borrow_and_update();
                let others =
                    recent.iter().filter(|(_, at)| at.elapsed() < RECENT_FOR).map(|(gateway, _)| gateway);
                (own.into_iter().chain(others).filter(|gateway| !lacking.contains(&gateway.url)))
                    .map(|gateway| {
                        (Arc::clone(gateway), gateway.paused_until().duration_since(Instant::now()))
                    })
                    .min_by_key(|(_, pause)| *pause)
            };
            match next {
                Some((gateway, Duration::ZERO)) => match self.ask(&gateway, cid).await {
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

    /// Asks one gateway for a block, and verifies the block.
    pub(super) async fn ask(&self, gateway: &Arc<Gateway>, cid: Cid) -> Result<Bytes, Miss> {
        let _request = gateway.requests.acquire().await.map_err(|_| Miss::Paused)?;
        if gateway.paused_until() > Instant::now() {
            return Err(Miss::Paused);
        }
        let block = gateway.download(&self.http, cid).await?;
        gateway.is_failing.store(false, Ordering::Relaxed);
        self.recent.send_if_modified(|recent| {
            let is_new =
                !recent.iter().any(|(other, at)| other.url == gateway.url && at.elapsed() < RECENT_FOR);
            recent.retain(|(other, _)| other.url != gateway.url);
            recent.insert(0, (Arc::clone(gateway), Instant::now()));
            recent.truncate(MAX_RECENT);
            is_new
        });
        Ok(block)
    }
}

impl Gateway {
    /// Requests a block and verifies it.
    async fn download(&self, http: &HttpClient, cid: Cid) -> Result<Bytes, Miss> {
        let url = format!("{}/ipfs/{cid}?format=raw", self.url);
        let response = http.get(&url, "application/vnd.ipld.raw").await;
        let mut response = response.map_err(|cause| self.pause(MIN_PAUSE, &cause))?;
        let status = response.status();
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
            return Err(Miss::Absent);
        }
        if status != StatusCode::OK {
            let asked = Duration::from_secs(
                header(header::RETRY_AFTER).and_then(|text| text.parse().ok()).unwrap_or(0),
            );
            return Err(self.pause(asked.clamp(MIN_PAUSE, MAX_PAUSE), &format!("it responded with {status}")));
        }
        let is_page = header(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
        let mut block = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.pause(MIN_PAUSE, &describe(e)))? {
            if block.len() + chunk.len() > MAX_BLOCK_BYTES {
                warn!(target: "node", %cid, "{} offers a block of more than {MAX_BLOCK_BYTES} bytes", self.url);
                return Err(Miss::Absent);
            }
            block.extend_from_slice(&chunk);
        }
        let block = Bytes::from(block);
        let data = block.clone();
        match compute(data.len(), move || Ok(ipld::hash::verify(&cid, &data).is_ok())).await {
            Ok(true) => Ok(block),
            // A maintenance page is an outage, not a forgery.
            _ if is_page => Err(self.pause(MIN_PAUSE, "it sent a web page instead of a block")),
            _ => Err(self.ban(cid)),
        }
    }

    fn paused_until(&self) -> Instant {
        *self.paused_until.lock()
    }

    fn pause(&self, duration: Duration, cause: &str) -> Miss {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            info!(target: "node", "pausing requests to the provider {} for {duration:?}: {cause}", self.url);
        }
        let mut until = self.paused_until.lock();
        *until = (*until).max(Instant::now() + duration);
        Miss::Paused
    }

    fn ban(&self, cid: Cid) -> Miss {
        if self.paused_until() <= Instant::now() + MAX_PAUSE {
            warn!(target: "node", %cid, "dropping the provider {} for an hour: it sent wrong bytes", self.url);
        }
        self.is_failing.store(true, Ordering::Relaxed);
        self.pause(BAN, "wrong bytes")
    }
}

/// Whether an address is that of an HTTP server, and not of a libp2p host.
pub(super) fn is_http(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| matches!(part, Protocol::Http | Protocol::Https))
}

/// Converts the address of an HTTP provider to a URL.
///
/// Strangers choose these addresses. The certificate check keeps HTTPS requests away from internal services. Plain HTTP
/// has no such check, so it needs `allows_plain`. As in Kubo, it also needs a private IP address.
fn url_of(addr: &Multiaddr, allows_plain: bool) -> Option<String> {
    let (mut host, mut port, mut scheme) = (None, String::new(), "http");
    for part in addr {
        match part {
            Protocol::Ip4(ip) => host = Some(ip.to_string()),
            Protocol::Ip6(ip) => host = Some(format!("[{ip}]")),
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
                host = Some(name.into_owned())
            }
            Protocol::Sni(name) => (host, scheme) = (Some(name.into_owned()), "https"),
            Protocol::Tcp(number) => port = format!(":{number}"),
            Protocol::Tls | Protocol::Https => scheme = "https",
            Protocol::Http | Protocol::P2p(_) => {}
            _ => return None,
        }
    }
    let url: Url = format!("{scheme}://{}{port}", host?).parse().ok()?;
    let is_allowed = is_http(addr) && (scheme == "https" || allows_plain && has_private_ip(&url));
    is_allowed.then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_needs_a_private_address_and_a_local_router() {
        for (addr, from_local_router, from_stranger) in [
            ("/dns4/example.org/tcp/443/https", Some("https://example.org"), Some("https://example.org")),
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
            ("/ip4/10.0.0.1/tcp/8080/http", Some("http://10.0.0.1:8080"), None),
            ("/ip4/127.0.0.1/tcp/8080/http", Some("http://127.0.0.1:8080"), None),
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
