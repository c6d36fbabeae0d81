//! The delegated routing API, `/routing/v1`. See
//! <https://specs.ipfs.tech/routing/http-routing-v1/>.
//!
//! The cluster's content and members are described from the pinset and the members' pings.
//! Everything else is searched for in the DHTs, unless the gateway is cluster-only. Delegated
//! routers are never asked, so members can use each other as routers without a loop.

mod names;
mod records;

use std::sync::Arc;
use std::time::Duration;

use cluster_http::conn::RequestBody;
use cluster_http::respond::{self, Response};
use cluster_types::{Cid, Multiaddr, PeerId, check_id_length, parse_cid};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::{
    ACCEPT, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, HeaderMap,
    HeaderValue, RETRY_AFTER, VARY,
};
use http::request::Parts;
use http::{Method, StatusCode};
use ipld::read::Filter as _;
use libp2p::multiaddr::Protocol;
use net::Contact;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::records::{Listing, Record};
use super::response::{GatewayError, TIMEOUT, without_body};
use super::{MAX_QUERY_BYTES, cluster_only};
use crate::Core;
use crate::cluster::Ownership;
use crate::names::parse_ipns_name;

const PREFIX: &str = "/routing/v1/";

/// Maximum number of concurrent requests.
const MAX_REQUESTS: usize = 512;

/// Maximum number of concurrent DHT operations, so that clients cannot starve the node's own
/// searches.
const MAX_SEARCHES: usize = 16;

/// Time after which a DHT operation ends with what it has found.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a request waits for its turn to search.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cache policy of a response that may be empty or incomplete.
const CACHE_BRIEFLY: HeaderValue = HeaderValue::from_static("public, max-age=15");

/// Serves `/routing/v1` on one listener.
pub(super) struct Router {
    core: Arc<Core>,
    requests: Semaphore,
    searches: Arc<Semaphore>,
}

impl Router {
    pub(super) fn new(core: Arc<Core>) -> Self {
        Self {
            core,
            requests: Semaphore::new(MAX_REQUESTS),
            searches: Arc::new(Semaphore::new(MAX_SEARCHES)),
        }
    }

    /// Returns whether the API is enabled and a request has one of its paths.
    pub(super) fn serves(&self, head: &Parts) -> bool {
        self.core.network.routing_api && head.uri.path().starts_with(PREFIX)
    }

    pub(super) async fn respond(&self, head: Parts, body: RequestBody) -> Response {
        let is_head = head.method == Method::HEAD;
        let result = tokio::time::timeout(TIMEOUT, self.handle(head, body)).await;
        let result = result.unwrap_or_else(|_elapsed| {
            let message = "the request has timed out";
            Err(GatewayError::new(StatusCode::GATEWAY_TIMEOUT, message))
        });

        let mut response = result.unwrap_or_else(|error| error.into_response(false));
        set_common_headers(&mut response);
        if is_head {
            without_body(response)
        } else {
            response
        }
    }

    async fn handle(&self, head: Parts, body: RequestBody) -> Result<Response, GatewayError> {
        if head.method == Method::OPTIONS {
            return Ok(respond::empty(StatusCode::NO_CONTENT));
        }
        let query = head.uri.query().unwrap_or_default();
        if query.len() > MAX_QUERY_BYTES {
            let message = format!("the query has more than {MAX_QUERY_BYTES} bytes");
            return Err(GatewayError::new(StatusCode::URI_TOO_LONG, message));
        }

        let _permit = self.requests.try_acquire().map_err(|_| busy())?;
        let path = head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
        let (endpoint, key) = path.split_once('/').unwrap_or((path, ""));
        let is_get = matches!(head.method, Method::GET | Method::HEAD);

        match endpoint {
            "providers" if is_get => {
                let cid = check_id_length(key).ok().and_then(|()| parse_cid(key).ok());
                let cid = cid.ok_or_else(|| invalid("a CID"))?;
                let listing = self.providers(cid).await?;
                Ok(records::respond("Providers", listing, &head).await)
            }
            "peers" if is_get => {
                let peer = parse_ipns_name(key).ok_or_else(|| invalid("a peer ID"))?;
                let listing = Listing::Known(self.peer(peer).await?);
                Ok(records::respond("Peers", listing, &head).await)
            }
            "ipns" if is_get || head.method == Method::PUT => {
                let name = parse_ipns_name(key).ok_or_else(|| invalid("an IPNS name"))?;
                if is_get {
                    self.get_name(name, &head).await
                } else {
                    self.put_name(name, &head, body).await
                }
            }
            "providers" | "peers" | "ipns" | "dht" => {
                let message = format!("{} {PREFIX}{endpoint} is not supported", head.method);
                Err(GatewayError::new(StatusCode::NOT_IMPLEMENTED, message))
            }
            _ => Err(GatewayError::bad_request(
                "unknown path; use /routing/v1/providers/CID, /routing/v1/peers/ID or \
                 /routing/v1/ipns/NAME",
            )),
        }
    }

    async fn providers(&self, cid: Cid) -> Result<Listing, GatewayError> {
        if let Some(denylist) = &self.core.denylist
            && denylist.filter().check_block(&cid).is_err()
        {
            return Ok(Listing::Known(Vec::new()));
        }

        match self.core.content.owner(cid, false).await? {
            Ownership::Dag(pin) | Ownership::Block(pin) => {
                let holders = self.core.cluster.providers(&pin);
                // If no holder is online, others may still have the content.
                if !holders.is_empty() || self.is_cluster_only() {
                    return Ok(Listing::Known(
                        holders.into_iter().map(Record::of_member).collect(),
                    ));
                }
            }
            Ownership::Foreign if self.is_cluster_only() => return Ok(Listing::Known(Vec::new())),
            Ownership::Unknown if self.is_cluster_only() => return Err(cluster_only::indexing()),
            Ownership::Foreign | Ownership::Unknown => {}
        }

        self.search_providers(cid).await.map(Listing::Search)
    }

    async fn search_providers(&self, cid: Cid) -> Result<BoxStream<'static, Record>, GatewayError> {
        let permit = self.start_search().await?;
        let mut found = self
            .core
            .swarm
            .find_providers(&cid)
            .await
            .map_err(|_| crate::error::Error::Stopped)?;

        let (records, mut receiver) = tokio::sync::mpsc::channel(records::MAX_RECORDS);
        let cluster = self.core.cluster.clone();
        // The search runs in a task, so that a client that stops reading does not keep its permit.
        self.core
            .tasks
            .spawn_until_stopped("routing search", async move {
                let _permit = permit;
                let forward = async {
                    while let Some(contact) = found.recv().await {
                        for contact in cluster.with_announced_addrs(vec![contact]) {
                            if records.try_send(Record::of_stranger(contact)).is_err() {
                                return;
                            }
                        }
                    }
                };
                tokio::select! {
                    _ = tokio::time::timeout(SEARCH_TIMEOUT, forward) => {}
                    () = records.closed() => {}
                }
            });

        Ok(stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
    }

    async fn peer(&self, peer: PeerId) -> Result<Vec<Record>, GatewayError> {
        let Core { swarm, cluster, .. } = &*self.core;
        let local = Contact {
            peer: swarm.local_peer(),
            addrs: Vec::new(),
        };
        let mut members = [local]
            .into_iter()
            .chain(cluster.members().into_iter().map(|member| member.node));
        if let Some(member) = members.find(|member| member.peer == peer) {
            return Ok(cluster
                .with_announced_addrs(vec![member])
                .into_iter()
                .map(Record::of_member)
                .collect());
        }

        if self.is_cluster_only() {
            return Ok(Vec::new());
        }

        if !swarm.is_connected(&peer) {
            let _permit = self.start_search().await?;
            // A failed dial is ignored, because the DHT lookup may have found the peer's addresses
            // anyway.
            let addr = Multiaddr::empty().with(Protocol::P2p(peer));
            let _ = tokio::time::timeout(SEARCH_TIMEOUT, swarm.connect(&addr)).await;
        }

        let known = swarm
            .known_peers()
            .into_iter()
            .find(|known| known.peer == peer);
        let contact = known.unwrap_or(Contact {
            peer,
            addrs: Vec::new(),
        });
        let found = cluster.with_announced_addrs(vec![contact]);
        Ok(found
            .into_iter()
            .filter(|contact| !contact.addrs.is_empty())
            .map(Record::of_stranger)
            .collect())
    }

    fn is_cluster_only(&self) -> bool {
        self.core.network.cluster_only_gateway
    }

    /// Waits for the permission to start a DHT operation.
    async fn start_search(&self) -> Result<OwnedSemaphorePermit, GatewayError> {
        let permit =
            tokio::time::timeout(QUEUE_TIMEOUT, Arc::clone(&self.searches).acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

/// Sets the CORS headers, and tells clients and caches how to treat an error.
fn set_common_headers(response: &mut Response) {
    let status = response.status();
    let headers = response.headers_mut();
    let mut set = |name, value| headers.insert(name, HeaderValue::from_static(value));

    set(ACCESS_CONTROL_ALLOW_ORIGIN, "*");
    set(ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, OPTIONS");
    set(
        ACCESS_CONTROL_ALLOW_HEADERS,
        "Accept, Cache-Control, Content-Type, If-None-Match, User-Agent",
    );
    set(ACCESS_CONTROL_EXPOSE_HEADERS, "Etag, Retry-After");
    set(VARY, "Accept");

    if matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        set(RETRY_AFTER, "5");
    }
    if status.is_client_error() || status.is_server_error() {
        set(CACHE_CONTROL, "no-store");
    }
}

fn busy() -> GatewayError {
    GatewayError::new(
        StatusCode::TOO_MANY_REQUESTS,
        "the router is busy; try again later",
    )
}

fn invalid(expected: &str) -> GatewayError {
    GatewayError::bad_request(format!("the path must end with {expected}"))
}

/// Returns whether the `Accept` header names a media type, with a weight above zero.
fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    let lines = headers
        .get_all(ACCEPT)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        name.eq_ignore_ascii_case(media_type) && !parts.any(is_zero_weight)
    })
}

fn is_zero_weight(parameter: &str) -> bool {
    parameter
        .strip_prefix("q=")
        .is_some_and(|weight| weight.parse() == Ok(0.0_f32))
}
