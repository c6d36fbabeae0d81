//! Provider search: asks the DHTs and the delegated routers who has a block, and contacts the
//! providers.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_config::Embedded;
use cluster_types::{Cid, Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use net::Contact;
use parking_lot::Mutex;
use reqwest::Url;
use tokio::sync::Semaphore;
use tracing::{debug, info, warn};

use super::super::connectivity::may_be_public;
use super::super::swarm::Swarm;
use super::gateways::{Gateway, Gateways, is_http};
use super::http::HttpClient;
use super::routers::{Found, Router};

/// Maximum number of concurrent searches. The gateway's requests have as many again.
const MAX_SEARCHES: usize = 16;

/// Time after which a search stops waiting for further providers. Go: boxo `providerquerymanager`
/// allows 10 s.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of providers that one search contacts concurrently.
const MAX_ATTEMPTS: usize = 32;

/// Time after which a search stops waiting for a dial. The dial itself continues, and Bitswap uses
/// its connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of HTTP addresses that are tried for one provider, as in Go.
const MAX_HTTP_ADDRS: usize = 10;

/// An attempt to reach a provider. Only an attempt over HTTP can return the block.
type Attempt<'a> = BoxFuture<'a, Option<(Bytes, Arc<Gateway>)>>;

/// How a search has ended.
pub(super) enum Outcome {
    /// An HTTP provider has sent the block.
    Fetched(Bytes, Arc<Gateway>),
    /// Providers were found and dialled.
    Dialled,
    NoProvider,
}

/// What the log and `doctor` say if a bootstrap list of public addresses turns the public router
/// off.
const AUTO_IS_OFF: &str = "The public delegated router is off, because the bootstrap list has none \
    of the default nodes, so content that only this router knows is not found. To turn it on, \
    set ipfs_connector.embedded.delegated_routers to [\"https://cid.contact\"]. To keep it off, \
    set that key to [].";

/// The delegated routers in use.
#[derive(Default)]
struct Routers {
    urls: Vec<Url>,
    all: Vec<Arc<Router>>,
    /// Whether `auto` stands for no router although the node seems to be public.
    is_auto_off: bool,
}

/// Returns whether the delegated router at `url` names `peer` as a provider of a block, or `None`
/// if the router fails.
pub async fn router_lists(url: &Url, cid: Cid, peer: PeerId) -> Option<bool> {
    let router = Arc::new(Router::new(url));
    let found = Arc::clone(&router).find(Arc::new(HttpClient::for_routers()), cid);
    let is_listed = found.any(|found| std::future::ready(found.contact.peer == peer));
    let is_listed = tokio::time::timeout(SEARCH_TIMEOUT, is_listed).await.ok()?;
    (is_listed || !router.is_failing()).then_some(is_listed)
}

/// Finds and contacts providers.
pub(crate) struct Searcher {
    swarm: Swarm,
    http: Arc<HttpClient>,
    /// The configuration from which `routers` is derived. Its bootstrap list is the one at the
    /// start.
    config: Embedded,
    is_private: bool,
    routers: Mutex<Routers>,
    /// The HTTP providers. It stays empty unless `uses_gateways` is set.
    pub(super) gateways: Gateways,
    pub(crate) uses_gateways: bool,
    searches: Semaphore,
    gateway_searches: Semaphore,
}

impl Searcher {
    /// Creates a searcher. In a private network it never uses HTTP, which would reveal CIDs to
    /// outsiders.
    pub(crate) fn new(
        swarm: Swarm,
        config: &Embedded,
        is_private: bool,
    ) -> Result<Self, cluster_config::Error> {
        let has_routers = !config.router_urls()?.is_empty();
        let has_own_routers =
            has_routers && config.delegated_routers != Embedded::default().delegated_routers;
        if is_private && has_own_routers {
            warn!(
                target: "node",
                "delegated_routers is not used, because a swarm.key makes the node private"
            );
        }

        let searcher = Self {
            gateways: Gateways::new(Arc::new(HttpClient::filtered(&swarm.filter))),
            swarm,
            config: config.clone(),
            is_private,
            routers: Mutex::default(),
            uses_gateways: config.http_retrieval && !is_private,
            http: Arc::new(HttpClient::for_routers()),
            searches: Semaphore::new(MAX_SEARCHES),
            gateway_searches: Semaphore::new(MAX_SEARCHES),
        };

        searcher.select_routers(&config.bootstrap)?;
        Ok(searcher)
    }

    /// Selects the routers for a bootstrap list, which decides what `auto` stands for. Logs the
    /// changes.
    pub(crate) fn select_routers(
        &self,
        bootstrap: &[Multiaddr],
    ) -> Result<(), cluster_config::Error> {
        if self.is_private {
            return Ok(());
        }

        let config = Embedded {
            bootstrap: bootstrap.to_vec(),
            ..self.config.clone()
        };
        let urls = config.router_urls()?;
        let public = Embedded::default().router_urls()?;
        let has_auto = config.delegated_routers.iter().any(|text| text == "auto");
        let has_public_router = public
            .iter()
            .any(|auto| urls.iter().any(|url| url.origin() == auto.origin()));
        let is_auto_off = has_auto && !has_public_router && bootstrap.iter().any(may_be_public);

        let mut routers = self.routers.lock();
        for url in urls.iter().filter(|url| !routers.urls.contains(url)) {
            info!(target: "node", routine = true, "Delegated router: {}", url.origin().ascii_serialization());
        }
        for url in routers.urls.iter().filter(|url| !urls.contains(url)) {
            let name = url.origin().ascii_serialization();
            info!(
                target: "node",
                routine = true,
                "the delegated router {name} is off, because the bootstrap list has changed"
            );
        }
        if is_auto_off && !routers.is_auto_off {
            warn!(target: "node", "{AUTO_IS_OFF}");
        }

        let all = urls.iter().map(|url| Arc::new(Router::new(url))).collect();
        *routers = Routers {
            urls,
            all,
            is_auto_off,
        };
        Ok(())
    }

    /// Returns the sentences that say why the public router is off, or nothing if that is not a
    /// surprise.
    pub(crate) fn auto_router_note(&self) -> String {
        if self.routers.lock().is_auto_off {
            AUTO_IS_OFF.to_owned()
        } else {
            String::new()
        }
    }

    /// Returns the URLs of the routers in use, without paths or credentials.
    pub(crate) fn router_names(&self) -> Vec<String> {
        self.routers
            .lock()
            .all
            .iter()
            .map(|router| router.name.clone())
            .collect()
    }

    /// Yields the providers of a block from the DHTs and all routers as they are found, possibly
    /// more than once.
    pub(crate) fn find(&self, cid: Cid) -> BoxStream<'static, Found> {
        let swarm = self.swarm.clone();
        let in_dht =
            stream::once(async move { swarm.find_providers(&cid).await }).flat_map(|found| {
                stream::unfold(found.ok(), async |mut contacts| {
                    let contact = contacts.as_mut()?.recv().await?;
                    let found = Found {
                        contact,
                        is_from_local_router: false,
                    };
                    Some((found, contacts))
                })
            });

        let routers = self.routers.lock().all.clone();
        let delegated = routers
            .into_iter()
            .map(|router| router.find(Arc::clone(&self.http), cid));
        stream::select_all(delegated.chain([in_dht.boxed()])).boxed()
    }

    /// Contacts the providers of a block and those of its DAG's root, because many nodes announce
    /// only roots. Bitswap asks the providers as soon as they are connected.
    pub(super) async fn search(&self, cid: Cid, root: Cid, is_for_gateway: bool) -> Outcome {
        let searches = if is_for_gateway {
            &self.gateway_searches
        } else {
            &self.searches
        };
        let mut searching = searches.acquire().await.ok();

        let other_root = (root != cid).then_some(root);
        let cids = [cid].into_iter().chain(other_root);
        let found = stream::select_all(cids.map(|cid| self.find(cid)));
        let mut found = std::pin::pin!(found.take_until(tokio::time::sleep(SEARCH_TIMEOUT)));

        // Each source yields at most 100 providers, which bounds the queue.
        let mut queue = VecDeque::new();
        let mut attempts = FuturesUnordered::new();
        let mut seen = HashSet::new();
        let mut outcome = Outcome::NoProvider;
        loop {
            while attempts.len() < MAX_ATTEMPTS
                && let Some(attempt) = queue.pop_front()
            {
                attempts.push(attempt);
                outcome = Outcome::Dialled;
            }

            tokio::select! {
                provider = found.next(), if searching.is_some() => match provider {
                    Some(provider) => queue.extend(self.attempts(provider, cid, &mut seen)),
                    None => searching = None,
                },
                Some(fetched) = attempts.next() => if let Some((block, gateway)) = fetched {
                    return Outcome::Fetched(block, gateway);
                },
                else => return outcome,
            }
        }
    }

    /// Returns the attempts to reach a provider, except at the HTTP addresses in `seen`.
    fn attempts(
        &self,
        provider: Found,
        cid: Cid,
        seen: &mut HashSet<Multiaddr>,
    ) -> Vec<Attempt<'_>> {
        let Found {
            contact: Contact { peer, addrs },
            is_from_local_router,
        } = provider;
        let (http_addrs, addrs): (Vec<Multiaddr>, Vec<Multiaddr>) =
            addrs.into_iter().partition(is_http);
        let mut attempts: Vec<Attempt<'_>> = Vec::new();

        // A member's gateway is not asked. If it lacks the block too, it would search and ask this
        // node's gateway.
        if self.uses_gateways && !http_addrs.is_empty() && !self.is_member(peer) {
            for addr in http_addrs.iter().take(MAX_HTTP_ADDRS) {
                let Some(gateway) = self.gateways.at(addr, is_from_local_router) else {
                    debug!(
                        target: "node",
                        %peer,
                        %cid,
                        "the provider's address {addr} is not allowed"
                    );
                    continue;
                };
                if seen.insert(addr.clone()) {
                    attempts.push(self.ask_gateway(gateway, cid).boxed());
                }
            }
        }

        // A provider without any address is looked up in the DHTs.
        let has_only_http = addrs.is_empty() && !http_addrs.is_empty();
        if peer != self.swarm.local_peer() && !has_only_http {
            attempts.push(Box::pin(async move {
                self.swarm.network().ask_provider(peer, cid).await;

                let contact = Contact { peer, addrs };
                let dialled = tokio::time::timeout(DIAL_TIMEOUT, self.swarm.dial(&contact)).await;
                if let Ok(Err(cause)) = dialled {
                    debug!(target: "node", %peer, %cid, "cannot reach the provider: {cause}");
                }
                None
            }));
        }

        attempts
    }

    /// Returns whether `peer` is this node or the node of another member.
    fn is_member(&self, peer: PeerId) -> bool {
        peer == self.swarm.local_peer()
            || self
                .swarm
                .members()
                .iter()
                .any(|member| member.peer == peer)
    }

    async fn ask_gateway(&self, gateway: Arc<Gateway>, cid: Cid) -> Option<(Bytes, Arc<Gateway>)> {
        let block = self.gateways.ask(&gateway, cid).await.ok()?;
        Some((block, gateway))
    }
}
