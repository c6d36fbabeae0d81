//! Finds out what a configuration opens to other machines.

use std::fmt;
use std::net::IpAddr;

use cluster_compat::config::{Authorizations, Cluster, Config, HttpApi};
use cluster_compat::http::listen::is_local;
use cluster_compat::rest::OtherServers;
use cluster_compat::types::Multiaddr;
use libp2p::multiaddr::Protocol;

/// The endings of host names that exist only in a local network.
const LOCAL_DOMAINS: [&str; 5] = [".localhost", ".local", ".lan", ".internal", ".home.arpa"];

/// A way in which strangers can control the peer, or read private content, without credentials.
#[derive(PartialEq, Eq)]
pub(crate) enum Opening {
    /// An API listens on an address that other machines can reach.
    Address {
        api: &'static str,
        addr: Multiaddr,
    },
    /// An API accepts a public host name, under which a reverse proxy may serve it.
    Host {
        api: &'static str,
        host: String,
    },
    /// An API accepts every host name, as in the Go implementation.
    AnyHost {
        api: &'static str,
    },
    PrivateGateway(Multiaddr),
    NoSecret,
}

impl Opening {
    /// Returns whether `other` lets nobody in whom this one does not.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::AnyHost { api }, Self::Host { api: other, .. }) => api == other,
            _ => self == other,
        }
    }

    /// Returns whether this deserves a warning, which a default does not.
    pub(crate) const fn is_notable(&self) -> bool {
        !matches!(self, Self::AnyHost { .. })
    }

    /// Says how to close the opening.
    pub(crate) fn remedy(&self) -> String {
        match self {
            Self::Address { api: "restapi", .. } | Self::Host { api: "restapi", .. } => {
                "Set api.restapi.require_token or a password too. Or set \
                 api.remote.listen_multiaddress to /ip4/0.0.0.0/tcp/9093 instead: that port needs \
                 a token, and accepts every host name."
                    .to_owned()
            }
            Self::Address { api, .. } | Self::Host { api, .. } | Self::AnyHost { api } => {
                format!("Set api.{api}.require_token to true too.")
            }
            Self::PrivateGateway(_) => {
                "Keep the gateway on 127.0.0.1. To serve only published sites, set \
                 ipfs_connector.names.listen_multiaddress."
                    .to_owned()
            }
            Self::NoSecret => {
                "Set cluster.secret to the same 64 hexadecimal digits on every peer.".to_owned()
            }
        }
    }
}

impl fmt::Display for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { api, addr } => write!(
                f,
                "everyone who can reach {addr} can use api.{api} without credentials"
            ),
            Self::Host { api, host } => write!(
                f,
                "if a reverse proxy serves {host}, everyone can use api.{api} without credentials"
            ),
            Self::AnyHost { api } => write!(
                f,
                "api.{api} accepts every host name, so a reverse proxy lets everyone use it \
                 without credentials"
            ),
            Self::PrivateGateway(addr) => write!(
                f,
                "everyone who can reach the gateway at {addr} can read this private cluster's \
                 content by its CID"
            ),
            Self::NoSecret => {
                f.write_str("the cluster has no secret, so anyone who can reach it can join")
            }
        }
    }
}

/// Returns all openings of a configuration. Performs blocking I/O.
pub(super) fn openings(config: &Config) -> Vec<Opening> {
    let mut openings = Vec::new();
    for (api, addr) in open_addresses(config) {
        let addr = addr.clone();
        openings.push(Opening::Address { api, addr });
    }
    openings.extend(open_hosts(config));

    let gateways = open_private_gateways(config).into_iter().cloned();
    openings.extend(gateways.map(Opening::PrivateGateway));
    if config.cluster.secret.is_none() {
        openings.push(Opening::NoSecret);
    }
    openings
}

fn open_hosts(config: &Config) -> Vec<Opening> {
    let mut unguarded = Vec::new();
    for api in [&config.restapi, &config.pinsvcapi] {
        if api.present && !needs_credentials(api) {
            unguarded.push((api.key, &api.allowed_hosts));
        }
    }
    if config.ipfsproxy.present && !is_proxy_guarded(config) {
        unguarded.push(("ipfsproxy", &config.ipfsproxy.allowed_hosts));
    }

    let mut openings = Vec::new();
    for (api, hosts) in unguarded {
        if hosts.is_empty() || hosts.iter().any(|host| host == "*") {
            openings.push(Opening::AnyHost { api });
        }
        for host in hosts.iter().filter(|host| is_public_name(host)).cloned() {
            openings.push(Opening::Host { api, host });
        }
    }
    openings
}

/// Returns whether an entry of `allowed_hosts` is a domain, other than the machine's own name that
/// `up` allows.
fn is_public_name(host: &str) -> bool {
    let name = host.split(':').next().unwrap_or_default();
    let is_local = LOCAL_DOMAINS.iter().any(|ending| name.ends_with(ending));
    let is_own = name == Cluster::default().peername;
    name.contains('.') && name.parse::<IpAddr>().is_err() && !is_local && !is_own
}

pub(crate) fn needs_credentials(api: &HttpApi) -> bool {
    api.require_token || api.basic_auth_credentials.is_some()
}

pub(crate) fn is_proxy_guarded(config: &Config) -> bool {
    let proxy = &config.ipfsproxy;
    proxy.require_token
        || !proxy.basic_auth_credentials.is_empty()
        || proxy.authorizations != Authorizations::default()
        || (config.embedded.present && !config.embedded.api_token.is_empty())
}

/// Returns each address that other machines can use without credentials, with the key of its API.
fn open_addresses(config: &Config) -> Vec<(&'static str, &Multiaddr)> {
    let mut open_addrs = Vec::new();
    for api in [&config.restapi, &config.pinsvcapi] {
        if api.present && !needs_credentials(api) {
            let addrs = api
                .http_listen_multiaddress
                .iter()
                .chain(&api.libp2p_listen_multiaddress);
            open_addrs.extend(addrs.map(|addr| (api.key, addr)));
        }
    }

    let proxy = &config.ipfsproxy;
    if proxy.present && !is_proxy_guarded(config) {
        open_addrs.extend(
            proxy
                .listen_multiaddress
                .iter()
                .map(|addr| ("ipfsproxy", addr)),
        );
    }

    open_addrs.retain(|(_, addr)| !is_local(addr));
    open_addrs
}

/// Returns the addresses at which a private node's gateway serves other machines. Performs blocking
/// I/O.
fn open_private_gateways(config: &Config) -> Vec<&Multiaddr> {
    let is_public = !config.network.private && matches!(node::swarm_key::of_peer(config), Ok(None));
    if is_public {
        return Vec::new();
    }

    let addrs = config.embedded.gateway_listen_multiaddress.iter();
    addrs.filter(|addr| !is_local(addr)).collect()
}

pub(super) fn other_servers(config: &Config) -> OtherServers {
    let mut others = OtherServers::default();

    // Without `api.remote`, a reverse proxy may bring other machines to a local address.
    others.is_remote_guarded =
        !config.remote.listen_multiaddress.is_empty() && open_addresses(config).is_empty();

    let site_addrs = config.names.listen_multiaddress.iter();
    others.site_port = site_addrs.filter(|addr| !is_local(addr)).find_map(tcp_port);
    others
}

fn tcp_port(addr: &Multiaddr) -> Option<u16> {
    addr.iter().find_map(|part| match part {
        Protocol::Tcp(port @ 1..) => Some(port),
        _ => None,
    })
}
