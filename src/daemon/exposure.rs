//! Finds the addresses at which other machines can use an API without credentials.

use cluster_compat::config::{Authorizations, Config, HttpApi};
use cluster_compat::http::listen::is_local;
use cluster_compat::types::Multiaddr;

pub(crate) fn needs_credentials(api: &HttpApi) -> bool {
    api.require_token || api.basic_auth_credentials.is_some()
}

/// Returns each open address with the key of its API.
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
    let is_proxy_guarded = proxy.require_token
        || !proxy.basic_auth_credentials.is_empty()
        || proxy.authorizations != Authorizations::default()
        || (config.embedded.present && !config.embedded.api_token.is_empty());
    if proxy.present && !is_proxy_guarded {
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
