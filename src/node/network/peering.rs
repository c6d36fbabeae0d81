//! Keeps the node connected to chosen peers, and redials them with exponential backoff. Go: boxo
//! `peering`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::backoff::Policy;
use cluster_types::{Multiaddr, PeerId};
use net::{Contact, split_peer};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;
use tracing::debug;

use super::swarm::Swarm;
use crate::error::Error;

/// Maximum number of peers to stay connected to. Each has one task.
pub(crate) const MAX_PEERS: usize = 256;

/// Interval between two checks of a connection, and the delay after the first failed dial.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The delays between two dials of a peer.
const DIAL_BACKOFF: Policy = Policy::new(CHECK_EVERY, Duration::from_secs(5 * 60));

/// The peers that the node stays connected to.
pub(crate) struct Peering {
    swarm: Swarm,
    tasks: Tasks,
    /// Each peer's addresses, and a guard that ends its task.
    peers: Mutex<BTreeMap<PeerId, (Vec<Multiaddr>, DropGuard)>>,
}

impl Peering {
    /// Starts to connect to the peers at `addrs`.
    pub(crate) fn start(swarm: Swarm, addrs: &[Multiaddr], tasks: Tasks) -> Result<Self, Error> {
        let peering = Self {
            swarm,
            tasks,
            peers: Mutex::default(),
        };
        for contact in contacts(addrs) {
            peering.add(contact)?;
        }
        Ok(peering)
    }

    /// Adds a peer, or replaces its addresses.
    pub(crate) fn add(&self, contact: Contact) -> Result<(), Error> {
        let mut peers = self.peers.lock();
        if peers.len() >= MAX_PEERS && !peers.contains_key(&contact.peer) {
            let peer = contact.peer;
            return Err(Error::message(format!(
                "cannot peer with {peer}: the limit is {MAX_PEERS} peers"
            )));
        }

        let stop = self.tasks.token().child_token();
        peers.insert(
            contact.peer,
            (contact.addrs.clone(), stop.clone().drop_guard()),
        );

        let swarm = self.swarm.clone();
        self.tasks.spawn("peering", async move {
            stop.run_until_cancelled(stay_connected(swarm, contact))
                .await;
        });
        Ok(())
    }

    /// Stops redialling a peer. An open connection stays open.
    pub(crate) fn remove(&self, peer: &PeerId) {
        self.peers.lock().remove(peer);
    }

    pub(crate) fn list(&self) -> Vec<Contact> {
        self.peers
            .lock()
            .iter()
            .map(|(peer, (addrs, _))| Contact {
                peer: *peer,
                addrs: addrs.clone(),
            })
            .collect()
    }
}

async fn stay_connected(swarm: Swarm, contact: Contact) {
    let mut backoff = DIAL_BACKOFF.start();
    let mut next_dial = Instant::now();
    loop {
        if swarm.is_connected(&contact.peer) {
            // The protection ends with the connection, so it is renewed at every check.
            swarm.protect(contact.peer);
            backoff.reset();
            next_dial = Instant::now();
        } else if Instant::now() >= next_dial {
            if let Err(cause) = swarm.dial(&contact).await {
                debug!(
                    target: "node",
                    "cannot connect to the peering peer {}: {cause}",
                    contact.peer
                );
            }
            next_dial = Instant::now() + backoff.next_delay();
        }

        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Groups the addresses that end in a peer ID by peer, in the order of their first appearance.
pub(crate) fn contacts(addrs: &[Multiaddr]) -> Vec<Contact> {
    let mut contacts: Vec<Contact> = Vec::new();
    let mut positions = BTreeMap::new();
    for (peer, transport) in addrs.iter().filter_map(split_peer) {
        let at = *positions.entry(peer).or_insert(contacts.len());
        if at == contacts.len() {
            contacts.push(Contact {
                peer,
                addrs: Vec::new(),
            });
        }
        if !transport.is_empty() {
            contacts[at].addrs.push(transport);
        }
    }
    contacts
}
