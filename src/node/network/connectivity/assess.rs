//! Derives the node's place in the public DHT from its open connections. Uses neither sockets nor
//! clocks.

use std::collections::HashSet;

use cluster_types::{Multiaddr, PeerId};
use net::{Connection, Contact, is_relayed, split_peer};

use super::addresses::{has_public_ip, is_direct_and_public, may_be_public};
use super::status::DhtState;

/// Protocol ID of the public DHT. Only its servers announce it.
const WAN_DHT: &str = "/ipfs/kad/1.0.0";

/// Maximum number of addresses that are kept for one server.
pub(super) const MAX_ADDRS: usize = 4;

/// A connected server of the public DHT that has identified itself.
pub(super) struct Server {
    /// The server with its public addresses, the one in use first.
    pub(super) contact: Contact,
    /// Whether this node has dialled the server. Anybody can connect to a node and claim to be a
    /// server.
    pub(super) is_dialled: bool,
}

/// What the open connections say about the node.
pub(super) struct Observation {
    /// The connected servers, without the members' nodes.
    pub(super) servers: Vec<Server>,
    /// Whether a node of the bootstrap list is connected.
    pub(super) has_bootstrap_node: bool,
    /// Whether the configuration lets the node save and dial servers.
    pub(super) may_join: bool,
    /// Why the node is private on purpose, if it is.
    pub(super) private_reason: Option<&'static str>,
    has_public_bootstrap: bool,
}

impl Observation {
    pub(super) fn of(
        connections: &[Connection],
        members: &HashSet<PeerId>,
        bootstrap: &[Multiaddr],
        has_swarm_key: bool,
    ) -> Self {
        let strangers = connections
            .iter()
            .filter(|connection| !members.contains(&connection.peer));
        let mut servers: Vec<Server> = strangers.filter_map(server).collect();
        servers.sort_by_key(|server| (server.contact.peer, !server.is_dialled));
        servers.dedup_by_key(|server| server.contact.peer);

        let listed: Vec<Option<PeerId>> = bootstrap
            .iter()
            .map(|addr| Some(split_peer(addr)?.0))
            .collect();
        let has_public_bootstrap = bootstrap.iter().any(may_be_public);
        // An entry without a peer ID may stand for any node that this one has dialled.
        let is_listed = |connection: &&Connection| {
            listed.contains(&Some(connection.peer))
                || (connection.is_outbound && !has_public_bootstrap && listed.contains(&None))
        };
        let mut bootstrap_nodes = connections.iter().filter(is_listed).peekable();
        let has_bootstrap_node = bootstrap_nodes.peek().is_some();

        // A DNS name can look public and stand for a private address. The node's own addresses then
        // tell.
        let is_local = !has_public_bootstrap
            || (!bootstrap.iter().any(has_public_ip)
                && bootstrap_nodes.all(has_only_private_addrs));
        let private_reason = if has_swarm_key {
            Some("It has a swarm.key.")
        } else if bootstrap.is_empty() {
            Some("Its bootstrap list is empty.")
        } else if servers.is_empty() && has_bootstrap_node && is_local {
            Some("Its bootstrap nodes are in a private network.")
        } else {
            None
        };

        Self {
            servers,
            has_bootstrap_node,
            may_join: !has_swarm_key && !bootstrap.is_empty(),
            private_reason,
            has_public_bootstrap,
        }
    }

    /// Returns the sentences that explain a state, with a remedy if the node is cut off.
    pub(super) fn explain(&self, state: DhtState, n_saved_addrs: usize) -> String {
        if state != DhtState::CutOff {
            return self.private_reason.unwrap_or_default().to_owned();
        }

        let cause = match (self.has_bootstrap_node, n_saved_addrs) {
            (true, _) => {
                "Its bootstrap nodes respond, but lead to no DHT server outside the cluster"
            }
            (false, 0) => "None of its bootstrap nodes responds, and it knows no other DHT server",
            (false, _) => {
                "Neither its bootstrap nodes nor the DHT servers that it has saved respond"
            }
        };
        let effect = if self.has_public_bootstrap {
            "the public cannot find its content, and it finds no content in the public DHT"
        } else {
            "it may not find the other nodes of its network"
        };

        format!(
            "{cause}, so {effect}. Check the machine's network, DNS and firewall, or add a \
             reachable node to ipfs_connector.embedded.bootstrap. If the node is meant to be \
             private, empty that list."
        )
    }
}

fn has_only_private_addrs(connection: &Connection) -> bool {
    connection
        .identity
        .as_ref()
        .is_some_and(|identity| !identity.addrs.iter().any(has_public_ip))
}

/// Returns the peer of a connection if it is a server of the public DHT. A Kubo in a private
/// network may announce the protocol too, but has no public address.
fn server(connection: &Connection) -> Option<Server> {
    let Connection {
        peer,
        addr,
        is_outbound,
        ..
    } = connection;
    let identity = connection.identity.as_ref()?;
    let mut claimed = identity
        .addrs
        .iter()
        .filter(|addr| has_public_ip(addr) && !is_relayed(addr))
        .peekable();
    let is_public = claimed.peek().is_some() || (*is_outbound && has_public_ip(addr));
    let serves_dht = identity
        .protocols
        .iter()
        .any(|protocol| protocol == WAN_DHT);
    if is_relayed(addr) || !is_public || !serves_dht {
        return None;
    }

    let is_addr_usable = *is_outbound && is_direct_and_public(addr);
    let dialled = is_addr_usable.then_some(addr);
    let others = claimed.filter(|claimed| Some(*claimed) != dialled && net::is_dialable(claimed));
    let addrs = dialled
        .into_iter()
        .chain(others)
        .take(MAX_ADDRS)
        .cloned()
        .collect();

    Some(Server {
        contact: Contact { peer: *peer, addrs },
        is_dialled: *is_outbound,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Returns a connection to a peer at `host` that listens at `claimed`.
    fn connection(host: &str, claimed: &str, protocol: &str) -> Connection {
        let addr = |host: &str| format!("{host}/tcp/1").parse().unwrap();
        let identity = net::Identity {
            public_key: Vec::new(),
            agent: String::new(),
            protocols: vec![protocol.to_owned()],
            addrs: vec![addr(claimed)],
        };
        let identity = Some(Arc::new(identity));
        Connection {
            peer: PeerId::random(),
            addr: addr(host),
            is_outbound: true,
            latency: None,
            identity,
        }
    }

    fn entry(connection: &Connection) -> Multiaddr {
        connection.addr.clone().with_p2p(connection.peer).unwrap()
    }

    #[test]
    fn only_public_servers_outside_the_cluster_count() {
        let at = |host, protocol| connection(host, host, protocol);
        let all = [
            at("/ip4/11.1.0.1", WAN_DHT),
            at("/ip4/11.2.0.1", WAN_DHT),
            at("/ip4/11.3.0.1", "/ipfs/lan/kad/1.0.0"),
            at("/ip4/10.0.0.1", WAN_DHT),
            Connection {
                identity: None,
                ..at("/ip4/11.4.0.1", WAN_DHT)
            },
        ];
        let seen = Observation::of(&all, &[all[1].peer].into(), &[entry(&all[1])], false);
        let servers: Vec<&Contact> = seen.servers.iter().map(|server| &server.contact).collect();
        assert_eq!(
            servers,
            [&Contact {
                peer: all[0].peer,
                addrs: vec![all[0].addr.clone()]
            }]
        );
        let seen = Observation::of(&all[1..], &[all[1].peer].into(), &[entry(&all[1])], false);
        assert!(seen.servers.is_empty() && seen.private_reason.is_none());

        let explanation = seen.explain(DhtState::CutOff, 0);
        let (problem, remedy) = crate::ConnectivityStatus::split_remedy(&explanation);
        assert!(problem.contains("outside the cluster"), "{problem}");
        assert!(
            remedy.starts_with("Check the machine's network"),
            "{remedy}"
        );
    }

    #[test]
    fn a_node_is_private_only_on_purpose() {
        let is_private = |connections: &[Connection], bootstrap: &[Multiaddr], has_swarm_key| {
            Observation::of(connections, &HashSet::new(), bootstrap, has_swarm_key)
                .private_reason
                .is_some()
        };
        let public = entry(&connection("/ip4/11.1.0.1", "/ip4/11.1.0.1", WAN_DHT));
        assert!(is_private(&[], &[], false));
        assert!(is_private(&[], std::slice::from_ref(&public), true));
        assert!(!is_private(&[], std::slice::from_ref(&public), false));
        for host in [
            "/ip4/10.0.0.1",
            "/ip4/127.0.0.1",
            "/dns4/ipfs-0",
            "/dns4/ipfs.example.org",
        ] {
            let local = [connection(host, "/ip4/10.0.0.1", WAN_DHT)];
            assert!(is_private(&local, &[entry(&local[0])], false), "{host}");
            assert!(
                !is_private(&[], &[entry(&local[0])], false),
                "{host} does not respond"
            );
            assert!(
                !is_private(&local, &[entry(&local[0]), public.clone()], false),
                "{host}"
            );
        }
    }
}
