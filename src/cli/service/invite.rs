//! The `invite` command: prints the command line with which another machine joins this peer's
//! cluster.
//!
//! It takes no lock and does not contact the peer, so it works whether or not the peer runs.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cluster_compat::config::{self, Config, Consensus};
use cluster_compat::go::size;
use cluster_compat::http::listen::is_local;
use cluster_compat::types::{Multiaddr, PeerId, Privacy, parse_multiaddr};
use libp2p::multiaddr::Protocol;
use net::ports::port;
use node::swarm_key;
use serde_json::Value;
use tokio::time::timeout;

use super::invitation::{CHOOSE_DAEMON, Invitation};
use super::run::check_sections;
use super::{Context, NAME};
use crate::cli::exit::{Failure, failed, print, print_error};
use crate::cli::table::Run;

const OPERATION: &str = "creating the invitation";

/// Maximum number of detected addresses in an invitation. The new peer may have to try each of
/// them.
const MAX_ADDRS: usize = 8;

const DAEMON_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    if !run.args.is_empty() {
        return Err(Failure::new(
            OPERATION,
            "invite takes no arguments; name an address with --address",
        ));
    }
    if !context.service_json().exists() {
        let cause = format!(
            "{} does not exist; run `{NAME} up` first",
            context.service_json().display()
        );
        return Err(Failure::new(OPERATION, cause));
    }

    let (config, identity) = context.load().await?;
    check_sections(&config)?;

    let addrs = own_addrs(run, &config.cluster, identity.id).map_err(failed(OPERATION))?;
    let consensus = config.consensus().unwrap_or(Consensus::Crdt);
    let swarm_key = swarm_key::of_peer(&config).map_err(failed(OPERATION))?;
    let is_known = swarm_key.is_some() || config.embedded.present || has_public_kubo(&config).await;
    let invitation = Invitation {
        peer: identity.id,
        addrs,
        secret: config.cluster.secret,
        consensus,
        cluster_name: config.crdt.cluster_name.clone(),
        trusted_peers: trusted_peers(&config, consensus, identity.id),
        replication: (
            config.cluster.replication_factor_min,
            config.cluster.replication_factor_max,
        ),
        swarm_key,
        is_privacy_unknown: !is_known,
        waits_for_second_machine: config.writes.waits_for_second_machine(),
    };

    let token = invitation.to_token().map_err(failed(OPERATION))?;
    print_error(&notes(&invitation, &config));
    print(&format!("{NAME} up --join {token}\n"));
    Ok(())
}

/// Returns whether the peer's daemon proves that it has no swarm key, and joins the public network.
async fn has_public_kubo(config: &Config) -> bool {
    let asked = async {
        let daemon = kubo::Client::new(&config.ipfshttp).ok()?;
        let addrs = daemon.id().await.ok()?.addresses?;
        if Privacy::of_addresses(addrs.iter().map(Multiaddr::to_string)) != Privacy::Public {
            return None;
        }

        let bootstrap: Value = daemon.call("bootstrap/list").await.ok()?;
        let mut nodes = bootstrap["Peers"]
            .as_array()?
            .iter()
            .filter_map(Value::as_str);
        Some(nodes.any(|node| node == "auto" || node.contains("/bootstrap.libp2p.io")))
    };

    !config.network.private && timeout(DAEMON_TIMEOUT, asked).await == Ok(Some(true))
}

/// Returns the addresses of `--address`, or else the detected ones, without the ID of this `peer`.
fn own_addrs(run: &Run, cluster: &config::Cluster, peer: PeerId) -> Result<Vec<Multiaddr>, String> {
    let addrs = match run.flags.list("address") {
        [] => detect(cluster, &interface_ips()?)?,
        given => given
            .iter()
            .map(|text| parse_address(text, cluster))
            .collect::<Result<_, _>>()?,
    };

    addrs.iter().map(|addr| without_id(addr, peer)).collect()
}

/// Returns the peers that a new member must trust, or `None` if it trusts all.
fn trusted_peers(config: &Config, consensus: Consensus, own_id: PeerId) -> Option<Vec<PeerId>> {
    if consensus != Consensus::Crdt || config.crdt.trust_all {
        return None;
    }

    // A peer trusts itself without being listed, so the new peer has to be told.
    let mut peers = config.crdt.trusted_peers.clone();
    if !peers.contains(&own_id) && !config.cluster.follower_mode {
        peers.push(own_id);
    }
    Some(peers)
}

/// Returns what the user should know before passing the invitation on.
fn notes(invitation: &Invitation, config: &Config) -> String {
    let uses_kubo = !config.embedded.present;
    let addrs: Vec<String> = invitation.addrs.iter().map(Multiaddr::to_string).collect();
    let mut notes = format!(
        "The new peer will connect to {}. --address changes that.\n",
        addrs.join(", ")
    );

    if invitation.addrs.iter().all(is_local) {
        notes.push_str("Warning: other machines cannot reach a loopback address.\n");
    }
    if invitation.is_privacy_unknown {
        notes.push_str(&format!("{CHOOSE_DAEMON}\n"));
    } else if invitation.swarm_key.is_none() {
        notes.push_str("Its embedded IPFS node will join the public IPFS network.\n");
        if uses_kubo {
            notes.push_str("To use Kubo like this peer, append --kubo /ip4/127.0.0.1/tcp/5001.\n");
        }
    }
    notes.push_str(&storage_note(config));
    if invitation.trusted_peers.is_some() {
        notes.push_str(
            "Its own pins are ignored until you add its ID to trusted_peers on every member.\n",
        );
    }

    notes.push_str(match invitation.secret {
        Some(_) => {
            "The invitation contains the cluster secret and does not expire. Treat it like a \
             password.\n"
        }
        None => "Warning: this cluster has no secret, so anyone who can reach it can join.\n",
    });
    notes
}

/// Says that the new peer does not inherit the storage limit.
fn storage_note(config: &Config) -> String {
    let default_bytes = config::Embedded::default().storage_max_bytes;
    let own_bytes = config.embedded.storage_max_bytes;
    let default = size::bytes(default_bytes);
    if !config.embedded.present || own_bytes == default_bytes {
        return format!("It will store up to {default}. --storage changes that.\n");
    }

    let own = size::bytes(own_bytes).replace(' ', "");
    format!("It will store up to {default}. For this peer's limit, append --storage {own}.\n")
}

fn interface_ips() -> Result<Vec<IpAddr>, String> {
    let interfaces = if_addrs::get_if_addrs()
        .map_err(|cause| format!("cannot list the network interfaces: {cause}; use --address"))?;
    Ok(interfaces.iter().map(if_addrs::Interface::ip).collect())
}

/// Returns the addresses that the peer announces on a machine with the given IP addresses. Loopback
/// addresses are left out unless there are no others.
fn detect(cluster: &config::Cluster, ips: &[IpAddr]) -> Result<Vec<Multiaddr>, String> {
    let mut listening = Vec::new();
    for addr in fixed_listeners(cluster) {
        match wildcard(addr) {
            Some(any) => {
                let same_family = ips.iter().filter(|ip| ip.is_ipv4() == any.is_ipv4());
                listening.extend(same_family.map(|ip| with_ip(addr, *ip)));
            }
            None => listening.push(addr.clone()),
        }
    }

    let mut addrs = net::announced(
        listening.iter(),
        &cluster.announce_multiaddress,
        &cluster.no_announce_multiaddress,
    );
    if !addrs.iter().all(is_local) {
        addrs.retain(|addr| !is_local(addr));
    }
    addrs.truncate(MAX_ADDRS);

    if addrs.is_empty() {
        return Err(
            "the peer announces no address with a fixed TCP port; name one with --address"
                .to_owned(),
        );
    }
    Ok(addrs)
}

/// Returns the listen addresses that have a TCP port other than 0.
pub(super) fn fixed_listeners(cluster: &config::Cluster) -> impl Iterator<Item = &Multiaddr> {
    let addrs = cluster.listen_multiaddress.iter();
    addrs.filter(|addr| addr.iter().any(|part| matches!(part, Protocol::Tcp(1..))))
}

/// Returns `0.0.0.0` or `::` if the address begins with it.
pub(super) fn wildcard(addr: &Multiaddr) -> Option<IpAddr> {
    match addr.iter().next()? {
        Protocol::Ip4(ip) if ip.is_unspecified() => Some(ip.into()),
        Protocol::Ip6(ip) if ip.is_unspecified() => Some(ip.into()),
        _ => None,
    }
}

/// Replaces the first component of an address with `ip`.
pub(super) fn with_ip(addr: &Multiaddr, ip: IpAddr) -> Multiaddr {
    addr.iter()
        .skip(1)
        .fold(Multiaddr::from(ip), Multiaddr::with)
}

/// Parses a value of `--address`, and refuses one that no peer can dial.
fn parse_address(text: &str, cluster: &config::Cluster) -> Result<Multiaddr, String> {
    let addr = to_multiaddr(text, cluster)?;
    if wildcard(&addr).is_some() {
        return Err(format!(
            "--address {text:?} names no machine; give an address that the others can reach"
        ));
    }

    // The DNS records behind a `/dnsaddr` contain the port.
    let has_port = addr
        .iter()
        .any(|part| matches!(part, Protocol::Tcp(1..) | Protocol::Dnsaddr(_)));
    if !has_port {
        return Err(format!(
            "--address {text:?} has no TCP port; write it like /ip4/192.0.2.1/tcp/9096"
        ));
    }
    Ok(addr)
}

/// Parses a multiaddress, or a host with an optional port. The default is the listen port.
fn to_multiaddr(text: &str, cluster: &config::Cluster) -> Result<Multiaddr, String> {
    if text.starts_with('/') {
        return parse_multiaddr(text).map_err(|cause| cause.to_string());
    }

    let listen_port = fixed_listeners(cluster).find_map(port);
    let (host, tcp_port) = if let Ok(socket) = text.parse::<SocketAddr>() {
        (Some(Multiaddr::from(socket.ip())), Some(socket.port()))
    } else if let Ok(ip) = text.parse::<IpAddr>() {
        (Some(Multiaddr::from(ip)), listen_port)
    } else {
        let (name, tcp_port) = match text.split_once(':') {
            Some((name, number)) => (name, number.parse::<u16>().ok()),
            None => (text, listen_port),
        };
        let host = is_host_name(name).then(|| Multiaddr::from(Protocol::Dns(name.into())));
        (host, tcp_port)
    };

    match (host, tcp_port) {
        (Some(host), Some(tcp_port @ 1..)) => Ok(host.with(Protocol::Tcp(tcp_port))),
        _ => Err(format!(
            "--address {text:?} is invalid; write HOST:PORT or a multiaddress"
        )),
    }
}

pub(super) fn is_host_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Removes the final `/p2p/<id>` from an address of `peer`. Fails if it names another peer.
fn without_id(addr: &Multiaddr, peer: PeerId) -> Result<Multiaddr, String> {
    let mut bare = addr.clone();
    match bare.pop() {
        Some(Protocol::P2p(named)) if named == peer && !bare.is_empty() => Ok(bare),
        Some(Protocol::P2p(_)) => Err(format!(
            "{addr} is not an address of this peer, whose ID is {peer}"
        )),
        _ => Ok(addr.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detected(cluster: &config::Cluster, ips: &[&str]) -> Vec<String> {
        let ips: Vec<IpAddr> = ips.iter().map(|ip| ip.parse().unwrap()).collect();
        detect(cluster, &ips)
            .unwrap_or_default()
            .iter()
            .map(Multiaddr::to_string)
            .collect()
    }

    #[test]
    fn detected_addresses_follow_the_announce_settings() {
        let addrs = |text: &str| vec![parse_multiaddr(text).unwrap()];
        let mut cluster = config::Cluster {
            listen_multiaddress: addrs("/ip4/0.0.0.0/tcp/9096"),
            no_announce_multiaddress: addrs("/ip4/172.16.0.0/ipcidr/12"),
            ..config::Cluster::default()
        };
        let ips = ["127.0.0.1", "172.17.0.1", "192.0.2.1", "2001:db8::1"];
        assert_eq!(detected(&cluster, &ips), ["/ip4/192.0.2.1/tcp/9096"]);
        assert_eq!(detected(&cluster, &ips[..1]), ["/ip4/127.0.0.1/tcp/9096"]);
        cluster.listen_multiaddress = addrs("/ip4/0.0.0.0/tcp/0");
        assert!(detected(&cluster, &ips).is_empty());
        cluster.announce_multiaddress = addrs("/dns4/a.example/tcp/1");
        assert_eq!(detected(&cluster, &ips), ["/dns4/a.example/tcp/1"]);
    }

    #[test]
    fn address_flag_takes_hosts_and_multiaddresses() {
        let cluster = config::Cluster::default();
        for (text, expected) in [
            ("192.0.2.1", "/ip4/192.0.2.1/tcp/9096"),
            ("[2001:db8::1]:7", "/ip6/2001:db8::1/tcp/7"),
            ("a.example", "/dns/a.example/tcp/9096"),
            ("a.example:7", "/dns/a.example/tcp/7"),
            ("/dns4/a.example/tcp/7/ws", "/dns4/a.example/tcp/7/ws"),
        ] {
            assert_eq!(parse_address(text, &cluster).unwrap().to_string(), expected);
        }
        for text in [
            "",
            "a.example:0",
            "a.example:x",
            "http://a.example",
            "a b",
            "/nope",
            "0.0.0.0",
            "/ip4/192.0.2.1",
        ] {
            assert!(parse_address(text, &cluster).is_err(), "{text}");
        }
    }
}
