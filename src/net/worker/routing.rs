//! Peer routing: maintains the DHT routing tables and looks up the addresses of peers.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use cluster_types::{Multiaddr, PeerId};
use libp2p::StreamProtocol;
use libp2p::kad::{self, InboundRequest, QueryId, QueryResult};
use tracing::debug;

use super::Worker;
use crate::dht;
use crate::dht::{Dht, MAX_ADDRS_PER_PEER, Scope};
use crate::peerstore::RECENT_TTL;

/// Maximum number of concurrent DHT queries for peer addresses. Further lookups are refused.
const MAX_SEARCHES: usize = 64;

/// The peer lookups in progress.
#[derive(Debug, Default)]
pub(super) struct Searches {
    queries: HashMap<(Scope, QueryId), PeerId>,
}

impl Searches {
    fn n_of(&self, peer: &PeerId) -> usize {
        self.queries
            .values()
            .filter(|wanted| *wanted == peer)
            .count()
    }
}

impl Worker {
    /// Looks up a peer's addresses in each DHT whose routing table is not empty. Returns whether a
    /// lookup is running; if so, [`Worker::on_found`] is called when it ends.
    pub(super) fn look_up(&mut self, peer: PeerId) -> bool {
        if self.searches.n_of(&peer) > 0 {
            return true;
        }
        if self.searches.queries.len() >= MAX_SEARCHES {
            return false;
        }

        for scope in [Scope::Wan, Scope::Lan] {
            let dht = self.dht(scope);
            if dht.kbuckets().next().is_some() {
                let query = dht.get_closest_peers(peer);
                self.searches.queries.insert((scope, query), peer);
            }
        }
        self.searches.n_of(&peer) > 0
    }

    /// Whether a DHT lookup for a peer is in progress.
    pub(super) fn is_searched(&self, peer: &PeerId) -> bool {
        self.searches.n_of(peer) > 0
    }

    /// Adds an identified peer to the routing table of each DHT whose protocol it supports.
    pub(super) fn on_routable(
        &mut self,
        peer: PeerId,
        protocols: &[StreamProtocol],
        claimed: &[Multiaddr],
        seen: &Multiaddr,
    ) {
        let ours: Vec<Multiaddr> = self.swarm.external_addresses().cloned().collect();
        for scope in [Scope::Wan, Scope::Lan] {
            if !protocols.contains(&scope.protocol()) {
                continue;
            }
            let addrs = dht::routable(scope, self.config.is_loopback_only, claimed, seen, &ours);
            if addrs.is_empty() {
                continue;
            }

            let dht = self.dht(scope);
            if scope == Scope::Wan && !has_capacity(dht, &peer, &addrs) {
                debug!(target: "dht", %peer, "too many peers of one network in the routing table");
                continue;
            }

            // The routing table never drops a peer's old addresses, so reset its entry before it
            // has too many.
            if n_addrs(dht, &peer) + addrs.len() > MAX_ADDRS_PER_PEER {
                dht.remove_peer(&peer);
            }
            for addr in addrs.into_iter().take(MAX_ADDRS_PER_PEER) {
                dht.add_address(&peer, addr);
            }
        }
    }

    pub(super) fn on_dht_event(&mut self, scope: Scope, event: kad::Event) {
        match event {
            kad::Event::OutboundQueryProgressed {
                id, result, step, ..
            } => {
                self.on_progress(scope, id, result, step.last);
            }
            // Only the embedded node stores provider records. The cluster's swarm ignores those
            // that Go peers send for each block of their CRDT DAG.
            kad::Event::InboundRequest {
                request:
                    InboundRequest::AddProvider {
                        record: Some(record),
                    },
            } if self.has_contacts => {
                self.on_add_provider(scope, record);
            }
            kad::Event::InboundRequest {
                request:
                    InboundRequest::PutRecord {
                        record: Some(record),
                        ..
                    },
            } if self.has_contacts => {
                self.on_put_record(scope, record);
            }
            _ => {}
        }
    }

    fn on_progress(&mut self, scope: Scope, id: QueryId, result: QueryResult, is_last: bool) {
        match result {
            QueryResult::GetClosestPeers(result) => {
                let (Ok(kad::GetClosestPeersOk { peers, .. })
                | Err(kad::GetClosestPeersError::Timeout { peers, .. })) = result;
                self.on_servers(scope, id, &peers);
                self.on_closest_peers(scope, id, peers, is_last);
            }
            QueryResult::GetProviders(result) => {
                if let Ok(kad::GetProvidersOk::FoundProviders { providers, .. }) = result {
                    self.on_providers(scope, id, providers);
                }
                if is_last {
                    self.on_query_finished(scope, id, true);
                }
            }
            QueryResult::GetRecord(result) => {
                if let Ok(kad::GetRecordOk::FoundRecord(found)) = result {
                    self.on_value(scope, id, found.record.value);
                }
                if is_last {
                    self.on_query_finished(scope, id, true);
                }
            }
            QueryResult::PutRecord(result) => self.on_query_finished(scope, id, result.is_ok()),
            _ => {}
        }
    }

    /// Stores the addresses of the wanted peer, if the query is a lookup of one. Its connection
    /// attempt continues once the last such query has ended.
    fn on_closest_peers(
        &mut self,
        scope: Scope,
        id: QueryId,
        peers: Vec<kad::PeerInfo>,
        is_last: bool,
    ) {
        let Some(peer) = self.searches.queries.get(&(scope, id)).copied() else {
            return;
        };

        let found = peers
            .into_iter()
            .filter(|found| found.peer_id == peer)
            .flat_map(|found| found.addrs);
        {
            let now = Instant::now();
            let mut store = self.shared.peerstore();
            for addr in found {
                store.add(peer, addr, Some(RECENT_TTL), now);
            }
        }

        if is_last {
            self.searches.queries.remove(&(scope, id));
            if self.searches.n_of(&peer) == 0 {
                self.on_found(peer);
            }
        }
    }

    pub(super) fn dht(&mut self, scope: Scope) -> &mut Dht {
        let behaviour = self.swarm.behaviour_mut();
        match scope {
            Scope::Wan => &mut behaviour.wan,
            Scope::Lan => &mut behaviour.lan,
        }
    }
}

fn n_addrs(dht: &mut Dht, peer: &PeerId) -> usize {
    let Some(bucket) = dht.kbucket(*peer) else {
        return 0;
    };
    bucket
        .iter()
        .find(|entry| entry.node.key.preimage() == peer)
        .map_or(0, |entry| entry.node.value.len())
}

fn has_capacity(dht: &mut Dht, peer: &PeerId, addrs: &[Multiaddr]) -> bool {
    let mut known = HashSet::new();
    for bucket in dht.kbuckets() {
        for entry in bucket.iter() {
            if entry.node.key.preimage() == peer {
                return true;
            }
            known.insert(entry.node.value.first().clone());
        }
    }
    dht::is_diverse(known.iter(), addrs)
}
