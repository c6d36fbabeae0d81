//! Content routing queries: finds providers, values and the closest servers of a key, and publishes
//! values.

use std::collections::{HashMap, HashSet};

use cluster_types::{Multiaddr, PeerId};
use libp2p::core::Endpoint;
use libp2p::kad::{self, ProviderRecord, QueryId, Quorum, Record, RecordKey as Key};
use libp2p::swarm::{ConnectionId, NetworkBehaviour as _};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use super::Worker;
use crate::dht::{Dht, Scope};
use crate::{Contact, Error, addrs, dht};

/// Maximum number of concurrent DHT searches for providers, and separately for values and for
/// servers. Further searches return no results.
const MAX_FINDS: usize = 128;

/// Maximum number of concurrent announcements of values. Further announcements fail.
const MAX_PROVIDES: usize = 64;

/// Number of received values at which a search stops. Go: Kubo `name resolve`, `dht-record-count`.
const MAX_VALUES: usize = 16;

/// Maximum number of providers that one search returns.
const MAX_PROVIDERS: usize = 100;

/// The content routing operations in progress. Each operation has one query per DHT.
#[derive(Default)]
pub(super) struct Content {
    next: u64,
    queries: HashMap<(Scope, QueryId), u64>,
    finds: HashMap<u64, Find>,
    gets: HashMap<u64, Get>,
    provides: HashMap<u64, Provide>,
    /// Lookups of the closest servers, each in one DHT only.
    lookups: HashMap<(Scope, QueryId), ServersSender>,
}

type ServersSender = oneshot::Sender<Result<Vec<Contact>, Error>>;

struct Get {
    found: mpsc::Sender<Vec<u8>>,
    n_found: usize,
    n_queries: usize,
}

struct Find {
    found: mpsc::Sender<Contact>,
    seen: HashSet<PeerId>,
    n_queries: usize,
}

struct Provide {
    respond_to: oneshot::Sender<Result<(), Error>>,
    n_queries: usize,
    is_announced: bool,
}

impl Worker {
    /// Returns the DHTs whose routing table is not empty.
    fn scopes(&mut self) -> Vec<Scope> {
        let scopes = [Scope::Wan, Scope::Lan];
        scopes
            .into_iter()
            .filter(|scope| self.dht(*scope).kbuckets().any(|bucket| !bucket.is_empty()))
            .collect()
    }

    /// Starts a query in each non-empty DHT. Returns the id of the search and its number of
    /// queries.
    fn search(&mut self, start: impl Fn(&mut Dht) -> QueryId) -> (u64, usize) {
        let number = self.content.next;
        self.content.next += 1;

        let scopes = self.scopes();
        for scope in &scopes {
            let query = start(self.dht(*scope));
            self.content.queries.insert((*scope, query), number);
        }
        (number, scopes.len())
    }

    pub(super) fn on_find_providers(&mut self, key: &Key, found: mpsc::Sender<Contact>) {
        if self.content.finds.len() >= MAX_FINDS {
            debug!(target: "dht", "too many searches for providers");
            return;
        }

        let (number, n_queries) = self.search(|dht| dht.get_providers(key.clone()));
        if n_queries > 0 {
            let find = Find {
                found,
                seen: HashSet::new(),
                n_queries,
            };
            self.content.finds.insert(number, find);
        }
    }

    pub(super) fn on_find_servers(&mut self, scope: Scope, key: &Key, respond_to: ServersSender) {
        if !self.scopes().contains(&scope) {
            let _ = respond_to.send(Err(Error::NoDhtPeers));
        } else if self.content.lookups.len() >= MAX_FINDS {
            let _ = respond_to.send(Err(Error::Busy));
        } else {
            let query = self.dht(scope).get_closest_peers(key.to_vec());
            self.content.lookups.insert((scope, query), respond_to);
        }
    }

    /// Passes the result of a query to the caller, if the query is a lookup of the closest servers.
    pub(super) fn on_servers(&mut self, scope: Scope, id: QueryId, servers: &[kad::PeerInfo]) {
        let Some(respond_to) = self.content.lookups.remove(&(scope, id)) else {
            return;
        };

        let contact = |server: &kad::PeerInfo| {
            let claimed = server
                .addrs
                .iter()
                .filter_map(|addr| addrs::claimed_by(&server.peer_id, addr));
            let usable = claimed
                .filter(|addr| dht::is_routable_addr(scope, self.config.is_loopback_only, addr));
            Contact {
                peer: server.peer_id,
                addrs: usable.take(dht::MAX_ADDRS_PER_PEER).collect(),
            }
        };

        let _ = respond_to.send(Ok(servers.iter().map(contact).collect()));
    }

    pub(super) fn on_put_value(
        &mut self,
        key: &Key,
        value: &[u8],
        respond_to: oneshot::Sender<Result<(), Error>>,
    ) {
        self.announce_content(respond_to, |dht| {
            dht.put_record(Record::new(key.clone(), value.to_vec()), Quorum::One)
        });
    }

    /// Starts an announcement in each non-empty DHT, and responds once all its queries have
    /// finished.
    fn announce_content(
        &mut self,
        respond_to: oneshot::Sender<Result<(), Error>>,
        start: impl Fn(&mut Dht) -> Result<QueryId, kad::store::Error>,
    ) {
        let scopes = self.scopes();
        if scopes.is_empty() {
            let _ = respond_to.send(Err(Error::NoDhtPeers));
            return;
        }
        if self.content.provides.len() >= MAX_PROVIDES {
            let _ = respond_to.send(Err(Error::Busy));
            return;
        }

        let mut queries = Vec::new();
        for scope in scopes {
            if let Ok(query) = start(self.dht(scope)) {
                queries.push((scope, query));
            }
        }
        if queries.is_empty() {
            let _ = respond_to.send(Err(Error::NotProvided));
            return;
        }

        let number = self.content.next;
        self.content.next += 1;
        let provide = Provide {
            respond_to,
            n_queries: queries.len(),
            is_announced: false,
        };
        for query in queries {
            self.content.queries.insert(query, number);
        }
        self.content.provides.insert(number, provide);
    }

    /// Starts a search for the values of a key. If both DHTs are empty, the search ends without
    /// results.
    pub(super) fn on_get_values(&mut self, key: &Key, found: mpsc::Sender<Vec<u8>>) {
        if self.content.gets.len() >= MAX_FINDS {
            debug!(target: "dht", "too many searches for values");
            return;
        }

        let (number, n_queries) = self.search(|dht| dht.get_record(key.clone()));
        if n_queries > 0 {
            let get = Get {
                found,
                n_found: 0,
                n_queries,
            };
            self.content.gets.insert(number, get);
        }
    }

    /// Passes a value that a DHT query found to the caller.
    pub(super) fn on_value(&mut self, scope: Scope, id: QueryId, value: Vec<u8>) {
        let Some(number) = self.content.queries.get(&(scope, id)).copied() else {
            return;
        };
        let Some(get) = self.content.gets.get_mut(&number) else {
            return;
        };

        get.n_found += 1;
        // Stop the query if the value limit is reached, or if the caller's channel is full or
        // closed.
        let is_enough = get.n_found >= MAX_VALUES || get.found.try_send(value).is_err();
        if is_enough {
            self.finish(scope, id);
        }
    }

    /// Passes the providers that a DHT query found to the caller.
    pub(super) fn on_providers(&mut self, scope: Scope, id: QueryId, providers: HashSet<PeerId>) {
        let Some(number) = self.content.queries.get(&(scope, id)).copied() else {
            return;
        };

        let local_peer = *self.swarm.local_peer_id();
        for peer in providers {
            let Some(find) = self.content.finds.get_mut(&number) else {
                break;
            };
            if find.seen.len() >= MAX_PROVIDERS || !find.seen.insert(peer) {
                continue;
            }

            let addrs = if peer == local_peer {
                Vec::new()
            } else {
                self.addrs_received(scope, peer)
            };
            let Some(find) = self.content.finds.get_mut(&number) else {
                break;
            };

            // If the caller's channel is full, skip this provider. If the channel is closed, stop
            // the query.
            if find.found.try_send(Contact { peer, addrs }).is_err() && find.found.is_closed() {
                self.finish(scope, id);
                break;
            }
        }

        let find = self.content.finds.get(&number);
        if find.is_some_and(|find| find.found.is_closed()) {
            self.finish(scope, id);
        }
    }

    /// Returns the addresses that DHT queries found for a peer. libp2p exposes them only through
    /// the callback that it runs before a dial, so this function calls that callback.
    fn addrs_received(&mut self, scope: Scope, peer: PeerId) -> Vec<Multiaddr> {
        let id = ConnectionId::new_unchecked(usize::MAX);
        let known = self.dht(scope).handle_pending_outbound_connection(
            id,
            Some(peer),
            &[],
            Endpoint::Dialer,
        );

        let mut addrs: Vec<Multiaddr> = known
            .iter()
            .flatten()
            .filter_map(|addr| addrs::claimed_by(&peer, addr))
            .collect();
        addrs.sort_unstable();
        addrs.dedup();
        addrs
    }

    fn finish(&mut self, scope: Scope, id: QueryId) {
        if let Some(mut query) = self.dht(scope).query_mut(&id) {
            query.finish();
        }
    }

    /// Handles the end of a query in the WAN or LAN DHT. A search or announcement is complete once
    /// all its queries have ended.
    pub(super) fn on_query_finished(&mut self, scope: Scope, id: QueryId, is_ok: bool) {
        let Some(number) = self.content.queries.remove(&(scope, id)) else {
            return;
        };

        if let Some(find) = self.content.finds.get_mut(&number) {
            find.n_queries -= 1;
            if find.n_queries == 0 {
                self.content.finds.remove(&number);
            }
        }
        if let Some(get) = self.content.gets.get_mut(&number) {
            get.n_queries -= 1;
            if get.n_queries == 0 {
                self.content.gets.remove(&number);
            }
        }

        if let Some(provide) = self.content.provides.get_mut(&number) {
            provide.n_queries -= 1;
            provide.is_announced |= is_ok;
            if provide.n_queries == 0
                && let Some(provide) = self.content.provides.remove(&number)
            {
                let result = if provide.is_announced {
                    Ok(())
                } else {
                    Err(Error::NotProvided)
                };
                let _ = provide.respond_to.send(result);
            }
        }
    }

    /// Handles an inbound request to store a DHT value.
    pub(super) fn on_put_record(&mut self, scope: Scope, record: Record) {
        if let Err(e) = kad::store::RecordStore::put(self.dht(scope).store_mut(), record) {
            debug!(target: "dht", "value not kept: {e}");
        }
    }

    /// Handles an inbound provider record, keeping only the addresses that are usable in this DHT
    /// (WAN or LAN).
    pub(super) fn on_add_provider(&mut self, scope: Scope, mut record: ProviderRecord) {
        let provider = record.provider;
        let is_loopback_only = self.config.is_loopback_only;
        record
            .addresses
            .retain(|addr| dht::is_routable_addr(scope, is_loopback_only, addr));
        record.addresses.truncate(dht::MAX_ADDRS_PER_PEER);
        if record.addresses.is_empty() {
            return;
        }

        if let Err(e) = kad::store::RecordStore::add_provider(self.dht(scope).store_mut(), record) {
            debug!(target: "dht", peer = %provider, "provider record not kept: {e}");
        }
    }
}
