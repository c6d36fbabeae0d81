//! Maintains the routing tables and the record stores of the DHTs.

use std::collections::HashSet;
use std::time::Instant;

use cluster_types::{Multiaddr, PeerId};
use libp2p::StreamProtocol;
use libp2p::kad::store::RecordStore as _;
use libp2p::kad::{self, InboundRequest, KBucketKey, ProviderRecord, Record, RecordKey};
use tracing::debug;

use super::Worker;
use crate::dht::{Dht, LocalView, MAX_ADDRS_PER_PEER, REPLICATION, Scope};
use crate::{Contact, addrs, dht};

/// Number of servers from which a lookup starts. Those beyond twenty replace dead ones.
const FIRST_SERVERS: usize = 3 * REPLICATION;

/// Number of the most distant buckets whose servers stay connected. Go: go-libp2p-kad-dht
/// `protectedBuckets`.
const PROTECTED_BUCKETS: u32 = 2;

impl Worker {
    /// Adds an identified peer to the routing table of each DHT whose protocol it supports, and
    /// removes it from the others.
    pub(super) fn on_routable(
        &mut self,
        peer: PeerId,
        protocols: &[StreamProtocol],
        claimed: &[Multiaddr],
        seen: &Multiaddr,
    ) {
        let ours = self.network.listen_addrs();
        for scope in Scope::ALL {
            if !protocols.contains(&scope.protocol()) {
                self.dht(scope).remove_peer(&peer);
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
            let n_known = addrs_in_table(dht, &peer).len();
            if n_known + addrs.len() > MAX_ADDRS_PER_PEER {
                dht.remove_peer(&peer);
            }
            for addr in addrs {
                dht.add_address(&peer, addr);
            }

            if scope == Scope::Wan && n_known == 0 {
                self.shared.dht.new_server.notify_one();
            }
        }
    }

    /// Removes a server from the public routing table after a failed dial, so that it is no longer
    /// named to others. A lookup must have missed it too, which shows that this peer is online. The
    /// LAN table keeps its few servers, which usually return.
    pub(super) fn drop_if_dead(&mut self, server: &PeerId) {
        let now = Instant::now();
        if self.shared.dht.dead.lock().on_failed_dial(server, now) {
            self.dht(Scope::Wan).remove_peer(server);
        }
    }

    /// Returns the servers of the public DHT that are closest to this peer's ID.
    pub(super) fn dht_neighbours(&mut self) -> Vec<PeerId> {
        let own = KBucketKey::from(*self.swarm.local_peer_id());
        let closest = self.dht(Scope::Wan).get_closest_local_peers(&own);
        closest
            .take(REPLICATION)
            .map(KBucketKey::into_preimage)
            .collect()
    }

    /// Returns the servers of the public DHT at which three of four lookups start.
    pub(super) fn distant_dht_servers(&mut self) -> Vec<PeerId> {
        let mut servers = Vec::new();
        for bucket in self.dht(Scope::Wan).kbuckets() {
            let (min_distance, _) = bucket.range();
            if min_distance.0.leading_zeros() < PROTECTED_BUCKETS {
                servers.extend(bucket.iter().map(|entry| *entry.node.key.preimage()));
            }
        }
        servers
    }

    pub(super) fn read_dht(&mut self, scope: Scope, key: &RecordKey) -> LocalView {
        let dht = self.dht(scope);
        let target = KBucketKey::new(key.to_vec());
        let closest = dht.get_closest_local_peers(&target).take(FIRST_SERVERS);
        let closest: Vec<PeerId> = closest.map(KBucketKey::into_preimage).collect();
        let servers = closest
            .into_iter()
            .map(|peer| Contact::claiming(peer, &addrs_in_table(dht, &peer)))
            .collect();

        let store = dht.store_mut();
        let providers = store
            .providers(key)
            .iter()
            .filter(|record| !record.is_expired(Instant::now()))
            .map(|record| Contact::claiming(record.provider, &record.addresses))
            .collect();

        LocalView {
            servers,
            providers,
            value: store.get(key).map(|record| record.value.clone()),
        }
    }

    /// Stores a value unless it is invalid or a better one is stored. Returns whether it did.
    pub(super) fn store_value(&mut self, scope: Scope, record: Record) -> bool {
        let stored = self.dht(scope).store_mut().put(record);
        if let Err(e) = &stored {
            debug!(target: "dht", "value not kept: {e}");
        }
        stored.is_ok()
    }

    pub(super) fn on_dht_event(&mut self, scope: Scope, event: kad::Event) {
        // Only the embedded node stores records. The cluster's swarm ignores those that Go peers
        // send for each block of their CRDT DAG.
        if !self.has_contacts {
            return;
        }
        let kad::Event::InboundRequest { request } = event else {
            return;
        };

        match request {
            InboundRequest::AddProvider {
                record: Some(record),
            } => self.store_provider(scope, record),
            InboundRequest::PutRecord {
                record: Some(record),
                ..
            } => {
                self.store_value(scope, record);
            }
            _ => {}
        }
    }

    /// Stores a provider record with those of its addresses that are usable in this DHT. Go also
    /// serves a record without any, but libp2p would not.
    fn store_provider(&mut self, scope: Scope, mut record: ProviderRecord) {
        let provider = record.provider;
        let is_usable =
            |addr: &Multiaddr| dht::is_routable_addr(scope, self.config.is_loopback_only, addr);
        let usable = record.addresses.into_iter().filter(is_usable);
        record.addresses = addrs::most_useful(usable, MAX_ADDRS_PER_PEER);
        if record.addresses.is_empty() {
            return;
        }

        if let Err(e) = self.dht(scope).store_mut().add_provider(record) {
            debug!(target: "dht", peer = %provider, "provider record not kept: {e}");
        }
    }

    pub(super) fn dht(&mut self, scope: Scope) -> &mut Dht {
        let behaviour = self.swarm.behaviour_mut();
        match scope {
            Scope::Wan => &mut behaviour.wan.0,
            Scope::Lan => &mut behaviour.lan,
        }
    }
}

fn addrs_in_table(dht: &mut Dht, peer: &PeerId) -> Vec<Multiaddr> {
    let Some(bucket) = dht.kbucket(*peer) else {
        return Vec::new();
    };
    bucket
        .iter()
        .find(|entry| entry.node.key.preimage() == peer)
        .map(|entry| entry.node.value.clone().into_vec())
        .unwrap_or_default()
}

fn has_capacity(dht: &mut Dht, peer: &PeerId, addrs: &[Multiaddr]) -> bool {
    let mut known = HashSet::new();
    for bucket in dht.kbuckets() {
        for entry in bucket.iter() {
            if entry.node.key.preimage() == peer {
                return true;
            }
            let with_ip = entry.node.value.iter().find(|addr| !addrs::is_dns(addr));
            known.extend(with_ip.cloned());
        }
    }
    dht::is_diverse(known.iter(), addrs)
}
