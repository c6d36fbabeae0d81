//! The DHT servers that the node has met, and their file in the node's directory.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_config::write_private;
use cluster_types::backoff::{Backoff, Policy};
use cluster_types::{Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;
use net::Contact;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::warn;

use super::super::peering::contacts;
use super::addresses::{is_direct_and_public, may_be_public};
use super::assess::{MAX_ADDRS, Observation};
use crate::blocking;
use crate::error::Error;

/// File name of the list in the node's directory.
const FILE: &str = "dht-servers.json";

/// Maximum number of saved servers.
const MAX_SERVERS: usize = 48;

/// Maximum number of bytes that are read from the file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The pauses between writes. They double with each write, so the first servers are saved at once,
/// and the constant turnover of connections later causes few writes.
const WRITE_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(600));

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    /// The bootstrap list under which the servers were met.
    bootstrap: Vec<Multiaddr>,
    /// Addresses that end in a peer ID.
    servers: Vec<Multiaddr>,
}

/// The saved servers, the most recently connected first.
pub(super) struct SavedServers {
    path: PathBuf,
    bootstrap: Vec<Multiaddr>,
    servers: Vec<Contact>,
    is_dirty: bool,
    has_failed: bool,
    backoff: Backoff,
    next_write: Instant,
}

impl SavedServers {
    /// Loads the list from the node's directory. An unreadable file gives an empty list. Performs
    /// blocking I/O.
    pub(super) fn load(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let stored = read(&path).unwrap_or_else(|cause| {
            if cause.kind() != io::ErrorKind::NotFound {
                let name = path.display();
                warn!(
                    target: "node",
                    "ignoring {name}: {cause}. The node replaces the file when it meets DHT servers"
                );
            }
            Stored::default()
        });

        Self {
            path,
            bootstrap: stored.bootstrap,
            servers: public_contacts(&stored.servers),
            is_dirty: false,
            has_failed: false,
            backoff: WRITE_BACKOFF.start(),
            next_write: Instant::now(),
        }
    }

    /// Returns the addresses to dial if `bootstrap` fails. There are none if the operator has since
    /// changed the list to private addresses, which is a way to leave the public network.
    pub(super) fn usable_with(&self, bootstrap: &[Multiaddr]) -> Vec<Multiaddr> {
        let is_usable = bootstrap == self.bootstrap || bootstrap.iter().any(may_be_public);
        if is_usable { self.addrs() } else { Vec::new() }
    }

    /// Moves the connected servers to the front. Servers that have dialled this node only fill free
    /// places.
    pub(super) fn update(
        &mut self,
        seen: &Observation,
        members: &HashSet<PeerId>,
        bootstrap: &[Multiaddr],
    ) {
        let connected = |is_dialled: bool| {
            let servers = seen
                .servers
                .iter()
                .filter(move |server| server.is_dialled == is_dialled);
            servers
                .map(|server| &server.contact)
                .filter(|contact| !contact.addrs.is_empty())
        };

        let mut earlier = self.servers.as_slice();
        let has_servers = connected(true).chain(connected(false)).next().is_some();
        if has_servers && seen.has_bootstrap_node && bootstrap != self.bootstrap {
            // A wholly new bootstrap list that works may lead to another network, which must not be
            // mixed with the old.
            if !bootstrap.iter().any(|addr| self.bootstrap.contains(addr)) {
                earlier = &[];
            }
            self.bootstrap = bootstrap.to_vec();
            self.is_dirty = true;
        }

        let mut listed = HashSet::new();
        let servers: Vec<Contact> = (connected(true).chain(earlier).chain(connected(false)))
            .filter(|server| !members.contains(&server.peer) && listed.insert(server.peer))
            .take(MAX_SERVERS)
            .cloned()
            .collect();
        self.is_dirty |= servers != self.servers;
        self.servers = servers;
    }

    pub(super) async fn write_if_due(&mut self) {
        if self.is_dirty && Instant::now() >= self.next_write {
            self.next_write = Instant::now() + self.backoff.next_delay();
            self.write().await;
        }
    }

    /// Replaces the file atomically if the list has changed. A failure is logged once until a write
    /// succeeds.
    pub(super) async fn write(&mut self) {
        if !self.is_dirty {
            return;
        }

        let stored = Stored {
            bootstrap: self.bootstrap.clone(),
            servers: self.addrs(),
        };
        let path = self.path.clone();
        let written = blocking(move || {
            let text = serde_json::to_string_pretty(&stored).map_err(Error::message)?;
            write_private(&path, &format!("{text}\n")).map_err(Error::message)
        });
        let written = written.await;

        if let Err(cause) = &written
            && !self.has_failed
        {
            warn!(
                target: "node",
                "cannot save the DHT servers, so the next start needs a bootstrap node: {cause}"
            );
        }
        self.is_dirty = written.is_err();
        self.has_failed = written.is_err();
    }

    fn addrs(&self) -> Vec<Multiaddr> {
        let with_id =
            |server: &Contact, addr: &Multiaddr| addr.clone().with(Protocol::P2p(server.peer));
        self.servers
            .iter()
            .flat_map(|server| server.addrs.iter().map(move |addr| with_id(server, addr)))
            .collect()
    }
}

/// Groups addresses from the file or from a member by server. Drops those that are private or
/// exceed the limits.
pub(super) fn public_contacts(addrs: &[Multiaddr]) -> Vec<Contact> {
    let public: Vec<Multiaddr> = addrs
        .iter()
        .filter(|addr| is_direct_and_public(addr))
        .cloned()
        .collect();

    let mut servers = contacts(&public);
    servers.truncate(MAX_SERVERS);
    for server in &mut servers {
        server.addrs.truncate(MAX_ADDRS);
    }
    servers
}

fn read(path: &Path) -> io::Result<Stored> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_FILE_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(serde_json::from_slice(&bytes)?)
}

#[cfg(test)]
mod tests {
    use super::super::assess::Server;
    use super::*;

    fn list(ip: &str) -> Vec<Multiaddr> {
        vec![format!("/ip4/{ip}/tcp/1").parse().unwrap()]
    }

    /// Lets the list see `n` new servers.
    fn meet(saved: &mut SavedServers, n: usize, is_dialled: bool, bootstrap: &[Multiaddr]) {
        let mut seen = Observation::of(&[], &HashSet::new(), bootstrap, false);
        let contact = || Contact {
            peer: PeerId::random(),
            addrs: list("11.5.0.1"),
        };
        seen.servers = (0..n)
            .map(|_| Server {
                contact: contact(),
                is_dialled,
            })
            .collect();
        seen.has_bootstrap_node = n > 0;
        saved.update(&seen, &HashSet::new(), bootstrap);
    }

    #[tokio::test]
    async fn the_list_is_bounded_and_survives_outages_and_inbound_floods() {
        let dir = tempfile::tempdir().unwrap();
        let bootstrap = list("11.1.0.1");
        std::fs::write(dir.path().join(FILE), b"{\"servers\": [\xff").unwrap();
        let mut saved = SavedServers::load(dir.path());
        assert!(saved.addrs().is_empty());
        meet(&mut saved, 2 * MAX_SERVERS, true, &bootstrap);
        let met = saved.addrs();
        assert_eq!(met.len(), MAX_SERVERS);
        meet(&mut saved, 0, true, &bootstrap);
        meet(&mut saved, MAX_SERVERS, false, &bootstrap);
        saved.write().await;
        let mut saved = SavedServers::load(dir.path());
        assert_eq!(saved.usable_with(&bootstrap), met);
        meet(&mut saved, 1, true, &bootstrap);
        assert_eq!(saved.addrs()[1..], met[..MAX_SERVERS - 1]);
    }

    #[tokio::test]
    async fn servers_are_not_carried_into_another_network() {
        let dir = tempfile::tempdir().unwrap();
        let mut saved = SavedServers::load(dir.path());
        meet(&mut saved, 3, true, &list("10.0.0.1"));
        let n_usable = |saved: &SavedServers, ip| saved.usable_with(&list(ip)).len();
        assert_eq!(
            ["10.0.0.1", "10.0.0.2", "11.2.0.1"].map(|ip| n_usable(&saved, ip)),
            [3, 0, 3]
        );
        meet(&mut saved, 0, true, &list("11.2.0.1"));
        assert_eq!(n_usable(&saved, "11.2.0.1"), 3);
        meet(&mut saved, 1, true, &list("11.2.0.1"));
        assert_eq!(n_usable(&saved, "11.2.0.1"), 1);
    }
}
