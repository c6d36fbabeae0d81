//! Tells the peer at which addresses others can open its shares, and serves them on the gateway
//! too.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use cluster_compat::config::Config;
use cluster_compat::http::listen::is_local;
use cluster_compat::http::respond;
use cluster_compat::rest::shares;
use cluster_compat::types::Multiaddr;
use files::ShareAddresses;
use futures::FutureExt as _;
use libp2p::multiaddr::Protocol;
use node::Node;
use requests::Cluster;

/// An address from the range for documentation. It only selects a route, and gets no packet.
const ANY_OUTSIDE_HOST: &str = "192.0.2.1:9";

pub(super) fn addresses(
    config: &Config,
    node: Option<&Node>,
) -> Box<dyn Fn() -> ShareAddresses + Send + Sync> {
    let has_gateway = node.is_some_and(|node| !node.gateways().is_empty());
    let public = public_url(config).filter(|_| has_gateway);
    let may_have_domain = node.is_some_and(|node| !node.has_swarm_key());
    let listener = remote_listener(config);
    Box::new(move || ShareAddresses {
        public: public.clone(),
        may_have_domain,
        // The machine's address may have changed since the start.
        remote: listener
            .as_ref()
            .and_then(|(scheme, addr)| url_of(scheme, addr)),
    })
}

pub(super) fn serve_on_gateway(cluster: &Cluster, node: &Node) {
    let api = cluster.weak_api();
    node.set_share_handler(Arc::new(move |request, peer| match api() {
        Some(api) => shares::handler(api)(request, peer),
        None => async { respond::empty(http::StatusCode::SERVICE_UNAVAILABLE) }.boxed(),
    }));
}

/// Returns the URL under which a reverse proxy serves the gateway: that of the latest
/// `up --domain`, or else a host of `public_gateways`.
fn public_url(config: &Config) -> Option<String> {
    let announced = config.network.append_announce_multiaddress.iter().rev();
    let mut secure = announced.filter(|addr| addr.iter().last() == Some(Protocol::Https));
    secure.find_map(|addr| url_of("https", addr)).or_else(|| {
        let hosts = super::settings::public_hosts(config, true).public_gateways;
        Some(format!("https://{}", hosts.first()?))
    })
}

/// Returns the scheme and the address of a listener of the REST API that other machines can reach.
fn remote_listener(config: &Config) -> Option<(&'static str, Multiaddr)> {
    let has_tls = config.restapi.tls_paths(&config.folder).is_some();
    let has_remote_tls = has_tls || config.remote.tls_paths(&config.folder).is_some();

    let mut listeners = vec![(has_remote_tls, &config.remote.listen_multiaddress)];
    if config.restapi.present {
        listeners.push((has_tls, &config.restapi.http_listen_multiaddress));
    }
    listeners.into_iter().find_map(|(has_tls, addrs)| {
        let addr = addrs.iter().find(|addr| !is_local(addr))?;
        Some((if has_tls { "https" } else { "http" }, addr.clone()))
    })
}

/// Returns the URL of a TCP address. A wildcard stands for the machine's main address.
fn url_of(scheme: &str, addr: &Multiaddr) -> Option<String> {
    let mut parts = addr.iter();
    let host = parts.next()?;
    let Protocol::Tcp(port @ 1..) = parts.next()? else {
        return None;
    };

    let socket = |ip: IpAddr| {
        let ip = if ip.is_unspecified() { main_ip()? } else { ip };
        Some(SocketAddr::new(ip, port).to_string())
    };
    let authority = match host {
        Protocol::Ip4(ip) => socket(ip.into())?,
        Protocol::Ip6(ip) => socket(ip.into())?,
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
            format!("{name}:{port}")
        }
        _ => return None,
    };

    let usual_port = if scheme == "https" { ":443" } else { ":80" };
    let authority = authority.strip_suffix(usual_port).unwrap_or(&authority);
    Some(format!("{scheme}://{authority}"))
}

/// Returns the address of the interface with the default route, or else of any other interface.
fn main_ip() -> Option<IpAddr> {
    let routed = UdpSocket::bind("0.0.0.0:0").and_then(|socket| {
        socket.connect(ANY_OUTSIDE_HOST)?;
        socket.local_addr()
    });
    if let Ok(routed) = routed {
        return Some(routed.ip());
    }

    let interfaces = if_addrs::get_if_addrs().ok()?;
    let mut ips = interfaces.iter().map(if_addrs::Interface::ip);
    ips.find(|ip| ip.is_ipv4() && !ip.is_loopback())
}
