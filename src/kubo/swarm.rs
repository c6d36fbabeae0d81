//! The `id` and `swarm` commands.

use std::collections::HashMap;

use cluster_types::go::query::escape;
use cluster_types::{IpfsId, Multiaddr, PeerId, parse_multiaddr, parse_peer_id};
use tracing::{debug, error, warn};

use super::json::{self, Text};
use super::request::Limit;
use super::{Client, Error};

json::object! {
    /// The response of `id`.
    IdReply {
        id: Text<'a> = "ID",
        addresses: Vec<Text<'a>> = "Addresses",
    }
}

json::object! {
    /// One peer in a `swarm/peers` response.
    SwarmPeer {
        peer: Text<'a> = "Peer",
        addr: Text<'a> = "Addr",
    }
}

json::object! {
    /// The response of `swarm/peers`.
    SwarmPeersReply {
        peers: Vec<SwarmPeer<'a>> = "Peers",
    }
}

/// How the daemon is connected to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// All connections lead through a relay.
    Relayed,
    /// At least one connection does not.
    Direct,
}

impl Client {
    /// Returns the daemon's peer ID and addresses. Addresses that cannot be parsed are skipped.
    pub async fn id(&self) -> Result<IpfsId, Error> {
        let body = self.request("id").await?;
        let reply: IdReply<'_> = json::document(&body)?;
        let id = parse_peer_id(&reply.id.0).map_err(Error::reply)?;

        let mut addresses = Vec::with_capacity(reply.addresses.len());
        for text in &reply.addresses {
            match parse_multiaddr(&text.0) {
                Ok(address) => addresses.push(address),
                Err(failure) => {
                    warn!(
                        target: "ipfshttp",
                        "cannot parse IPFS multiaddress: {} ({failure})... ignoring",
                        text.0
                    );
                }
            }
        }

        Ok(IpfsId {
            id: Some(id),
            addresses: Some(addresses),
            error: String::new(),
        })
    }

    /// Returns the peers that the daemon is connected to, in the daemon's order.
    pub async fn swarm_peers(&self) -> Result<Vec<PeerId>, Error> {
        let body = self.request("swarm/peers").await?;

        parse_peers(&body).inspect_err(|cause| error!(target: "ipfshttp", "{cause}"))
    }

    /// Returns how the daemon is connected to each of its peers.
    pub async fn swarm_routes(&self) -> Result<HashMap<PeerId, Route>, Error> {
        let body = self.request("swarm/peers").await?;
        let reply: SwarmPeersReply<'_> = json::document(&body)?;

        let mut routes = HashMap::new();
        for connection in &reply.peers {
            let peer = parse_peer_id(&connection.peer.0).map_err(Error::reply)?;
            let route = routes.entry(peer).or_insert(Route::Relayed);
            if !connection.addr.0.contains("/p2p-circuit") {
                *route = Route::Direct;
            }
        }
        Ok(routes)
    }

    /// Asks the daemon to connect to a peer.
    pub async fn swarm_connect(&self, address: &Multiaddr) -> Result<(), Error> {
        self.connect(address, self.request_limit()).await
    }

    pub(super) async fn connect(&self, address: &Multiaddr, limit: Limit) -> Result<(), Error> {
        let path = format!("swarm/connect?arg={}", escape(&address.to_string()));
        self.request_within(&path, limit).await?;
        debug!(target: "ipfshttp", "ipfs successfully connected to {address}");
        Ok(())
    }
}

fn parse_peers(body: &[u8]) -> Result<Vec<PeerId>, Error> {
    let reply: SwarmPeersReply<'_> = json::document(body)?;
    reply
        .peers
        .iter()
        .map(|peer| parse_peer_id(&peer.peer.0).map_err(Error::reply))
        .collect()
}
