//! Finds out what a configuration opens to other machines.

use cluster_compat::config::{Authorizations, Config, HttpApi};
use cluster_compat::http::listen::is_local;
use cluster_compat::rest::OtherServers;
use cluster_compat::types::Multiaddr;
use libp2p::multiaddr::Protocol;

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
pub(crate) fn open_addresses(config: &Config) -> Vec<(&'static str, &Multiaddr)> {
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
pub(crate) fn open_private_gateways(config: &Config) -> Vec<&Multiaddr> {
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
