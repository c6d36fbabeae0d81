//! The searches in the DHTs: for servers, providers, values and the addresses of a peer.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_types::{Cid, PeerId};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::debug;
use wire::dht_pb::{Request, Response};

use super::Scope;
use super::client::Query;
use super::lookup::Goal;
use crate::{Cmd, Contact, Error, Network};

/// Maximum number of concurrent queries of each kind. Further ones wait.
const MAX_QUERIES: usize = 128;

/// Maximum number of providers that one search returns.
const MAX_PROVIDERS: usize = 100;

/// Capacity of the channel of a search for values. Only about twenty servers have each value.
const MAX_VALUES: usize = 64;

/// Limits the running queries. Each kind has its own limit, so that one cannot hold up another.
#[derive(Default)]
pub(super) struct Slots {
    servers: Limit,
    providers: Limit,
    values: Limit,
    peers: Limit,
    pub(super) publications: Limit,
}

/// The limit of one kind of query.
pub(super) struct Limit(Arc<Semaphore>);

impl Default for Limit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_QUERIES)))
    }
}

impl Limit {
    pub(super) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slot = Arc::clone(&self.0).acquire_owned().await;
        slot.map_err(|_| Error::Stopped)
    }
}

/// Passes each provider to the caller of a search once.
struct FoundProviders {
    seen: Mutex<HashSet<PeerId>>,
    found: mpsc::Sender<Contact>,
}

impl Network {
    /// Looks up the twenty servers of a DHT that are closest to a key and respond.
    pub async fn closest_servers(&self, scope: Scope, key: &[u8]) -> Result<Vec<Contact>, Error> {
        let _slot = self.shared.dht.slots.servers.acquire().await?;
        let local = self.local_view(scope, key).await?;

        let query = Query {
            scope,
            key,
            request: Request::FindNode,
            goal: Goal::Servers,
        };
        Ok(self.look_up(query, local.servers, &|_| {}).await)
    }

    /// Searches both DHTs for providers of a block, and yields each provider once as it is found.
    /// The channel closes when the search ends. Dropping the receiver cancels the search.
    pub async fn find_providers(&self, cid: &Cid) -> Result<mpsc::Receiver<Contact>, Error> {
        let slot = self.shared.dht.slots.providers.acquire().await?;
        let (found, receiver) = mpsc::channel(MAX_PROVIDERS);
        let network = self.clone();
        let key = cid.hash().to_bytes();

        self.spawn_search(slot, found.clone(), async move {
            let seen = Mutex::default();
            let found = FoundProviders { seen, found };
            join_all(Scope::ALL.map(|scope| network.providers_in(scope, &key, &found))).await;
        })?;
        Ok(receiver)
    }

    /// Searches both DHTs for the values of a key, and yields them unvalidated as they arrive. The
    /// channel closes when the search ends. Dropping the receiver cancels the search.
    pub async fn get_values(&self, key: Vec<u8>) -> Result<mpsc::Receiver<Vec<u8>>, Error> {
        let slot = self.shared.dht.slots.values.acquire().await?;
        let (found, receiver) = mpsc::channel(MAX_VALUES);
        let network = self.clone();

        self.spawn_search(slot, found.clone(), async move {
            join_all(Scope::ALL.map(|scope| network.values_in(scope, &key, &found))).await;
        })?;
        Ok(receiver)
    }

    /// Searches both DHTs for a peer, and passes its addresses to its connection attempt.
    pub(crate) async fn find_peer(&self, peer: PeerId) {
        // The attempt has an error to report already, so it does not queue for a search.
        let Ok(_slot) = self.shared.dht.slots.peers.0.try_acquire() else {
            debug!(target: "dht", %peer, "too many searches for peers");
            return;
        };
        join_all(Scope::ALL.map(|scope| self.peer_in(scope, peer))).await;
    }

    /// Runs a search until it ends, or until the receiver of its `results` is dropped.
    fn spawn_search<T: Send + 'static>(
        &self,
        slot: OwnedSemaphorePermit,
        results: mpsc::Sender<T>,
        search: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), Error> {
        if self.commands.is_closed() {
            return Err(Error::Stopped);
        }

        let tasks = &self.shared.tasks;
        tasks.spawn_until_stopped("dht search", async move {
            tokio::select! {
                () = results.closed() => {}
                () = search => {}
            }
            drop(slot);
        });
        Ok(())
    }

    async fn providers_in(&self, scope: Scope, key: &[u8], found: &FoundProviders) {
        let Ok(local) = self.local_view(scope, key).await else {
            return;
        };
        for provider in local.providers {
            self.on_provider(provider, found);
        }

        let query = Query::of_records(scope, key, Request::GetProviders);
        let on_response = |response: &Response| {
            for provider in &response.providers {
                self.on_provider(provider.into(), found);
            }
        };
        self.look_up(query, local.servers, &on_response).await;
    }

    fn on_provider(&self, mut provider: Contact, found: &FoundProviders) {
        if provider.peer == self.local_peer {
            provider.addrs.clear();
        }
        provider.addrs.sort_unstable();
        provider.addrs.dedup();

        let mut seen = found.seen.lock();
        if seen.len() < MAX_PROVIDERS && seen.insert(provider.peer) {
            // The channel has space for all providers, so only a caller that has left fails this.
            let _ = found.found.try_send(provider);
        } else if seen.contains(&provider.peer) {
            // The first server may have named outdated addresses.
            self.offer_addrs(provider);
        }
    }

    async fn values_in(&self, scope: Scope, key: &[u8], found: &mpsc::Sender<Vec<u8>>) {
        let Ok(local) = self.local_view(scope, key).await else {
            return;
        };
        let pass_on = |value: Option<Vec<u8>>| {
            if let Some(value) = value {
                let _ = found.try_send(value);
            }
        };
        pass_on(local.value);

        let query = Query::of_records(scope, key, Request::GetValue);
        let on_response = |response: &Response| pass_on(response.value.clone());
        self.look_up(query, local.servers, &on_response).await;
    }

    async fn peer_in(&self, scope: Scope, peer: PeerId) {
        let key = peer.to_bytes();
        let Ok(local) = self.local_view(scope, &key).await else {
            return;
        };

        let query = Query::of_records(scope, &key, Request::FindNode);
        let on_response = |response: &Response| {
            if let Some(named) = response.closer.iter().find(|named| named.id == peer) {
                self.offer_addrs(named.into());
            }
        };
        self.look_up(query, local.servers, &on_response).await;
    }

    /// Passes addresses to the connection attempt of their peer, if there is one. They are dropped
    /// if the swarm is busy, because other commands need the queue more.
    fn offer_addrs(&self, contact: Contact) {
        let is_busy = self.commands.capacity() < self.commands.max_capacity() / 2;
        if !is_busy && !self.shared.streams.is_connected(&contact.peer) {
            let _ = self.command(Cmd::Located(contact));
        }
    }
}

impl<'a> Query<'a> {
    const fn of_records(scope: Scope, key: &'a [u8], request: Request<'a>) -> Self {
        Self {
            scope,
            key,
            request,
            goal: Goal::Records,
        }
    }
}
