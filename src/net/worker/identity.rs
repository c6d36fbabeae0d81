//! Handles what peers say about themselves in the identify protocol.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use libp2p::identify;
use libp2p::swarm::ConnectionId;
use tracing::debug;

use super::{Remote, Worker};
use crate::peerstore::RECENT_TTL;
use crate::{Contact, addrs, identify_reader};

/// A version of gossipsub that all Go peers and Rust peers have.
const GOSSIP_PROTOCOL: libp2p::StreamProtocol = libp2p::StreamProtocol::new("/meshsub/1.1.0");

/// The beginning of the agent version of every Rust peer.
const RUST_AGENT: &str = "ipfs-cluster-rs/";

/// The running reads of `identify_reader`. Each connection has at most one.
pub(super) type Rereads =
    FuturesUnordered<BoxFuture<'static, (ConnectionId, io::Result<identify::Info>)>>;

impl Worker {
    pub(super) fn on_identify_failed(&mut self, connection: ConnectionId) {
        let Some(remote) = self.seen.get_mut(&connection) else {
            return;
        };
        if std::mem::replace(&mut remote.is_being_reread, true) {
            return;
        }

        let peer = remote.peer;
        let streams = Arc::clone(&self.shared.streams);
        let read = async move {
            let info = identify_reader::read(&streams, peer, connection).await;
            (connection, info)
        };
        self.rereads.push(read.boxed());
    }

    pub(super) fn on_reread(&mut self, connection: ConnectionId, info: io::Result<identify::Info>) {
        let Some(remote) = self.seen.get_mut(&connection) else {
            return;
        };
        remote.is_being_reread = false;
        let peer = remote.peer;

        match info {
            Ok(info) => {
                let protocols = info.protocols.iter().cloned().collect();
                self.shared.streams.on_identified(peer, &protocols);
                self.on_identified(connection, peer, info);
            }
            Err(cause) => debug!(target: "identify", %peer, "not identified: {cause}"),
        }
    }

    pub(super) fn on_identified(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        info: identify::Info,
    ) {
        debug!(target: "identify", %peer, agent = info.agent_version, "identified");
        self.shared.traffic.counts.identified(false);
        if let Some(is_dialer) = self.unidentified.remove(&connection) {
            self.shared
                .traffic
                .counts
                .key(is_dialer, info.public_key.key_type());
        }

        let Some(remote) = self.seen.get(&connection).cloned() else {
            return;
        };
        let is_direct = addrs::is_direct(&remote.addr);
        let is_dialled = remote.is_dialled;
        let now = Instant::now();

        if is_direct && addrs::ip(&info.observed_addr).is_some() {
            self.shared
                .contacts
                .record_observed(connection, &info.observed_addr);
        }
        // On the public network, only AutoNAT may confirm an address.
        let is_believed = !self.has_contacts && self.shared.streams.has_trusted_quota(&peer);
        if is_believed && is_direct {
            self.on_observed(&info.observed_addr, is_dialled, now);
        }
        self.shared.contacts.identified(peer, &info);

        let is_go_cluster_peer = !self.has_contacts && !info.agent_version.starts_with(RUST_AGENT);
        if is_go_cluster_peer && is_dialled {
            self.redial_after_start(connection, &info.protocols);
        }
        if info.protocols.contains(&GOSSIP_PROTOCOL) {
            self.update_gossip_support(peer, |remote| remote.announces_gossip = true);
        }

        self.learn_addrs(&remote, &info, now);
    }

    /// Gives the addresses of an identified peer to the DHTs, the list of relays and the peerstore.
    /// The remote address of its connection counts too if this peer has dialled it.
    fn learn_addrs(&mut self, remote: &Remote, info: &identify::Info, now: Instant) {
        let peer = remote.peer;
        let claimed: Vec<Multiaddr> = info
            .listen_addrs
            .iter()
            .filter_map(|addr| addrs::claimed_by(&peer, addr))
            .collect();
        self.on_routable(peer, &info.protocols, &claimed, &remote.reached);

        let plausible: Vec<Multiaddr> = claimed
            .into_iter()
            .filter(|addr| addrs::is_plausible(addr, &remote.reached))
            .collect();
        self.track_relay(peer, &info.protocols, &plausible);
        self.swarm.behaviour_mut().identify.cache(peer, &plausible);

        self.network.remember(&Contact {
            peer,
            addrs: plausible,
        });

        let mut store = self.shared.peerstore();
        if remote.is_dialled
            && let Some(addr) = addrs::claimed_by(&peer, &remote.addr)
        {
            store.add(peer, addr, Some(RECENT_TTL), now);
        }
        store.set_connected(&peer, self.swarm.is_connected(&peer), now);
    }
}
