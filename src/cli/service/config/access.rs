//! Keeps a change from opening the peer to everyone by surprise.

use cluster_compat::config::{Authorizations, Config, HttpApi};
use cluster_compat::http::listen::is_local;

use super::NAME;

/// Fails if `after` lets strangers in by a way that `before` does not. `before` is `None` if the
/// earlier configuration was invalid.
pub(super) fn check(before: Option<&Config>, after: &Config) -> Result<(), String> {
    let accepted = before.map(openings).unwrap_or_default();
    match openings(after)
        .iter()
        .find(|opening| !accepted.contains(opening))
    {
        Some(opening) => Err(format!(
            "{opening}\nIf you do want access without credentials, add --force."
        )),
        None => Ok(()),
    }
}

pub(super) fn needs_credentials(api: &HttpApi) -> bool {
    api.require_token || api.basic_auth_credentials.is_some()
}

/// Describes each way in which other machines can control the peer without credentials.
fn openings(config: &Config) -> Vec<String> {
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

    let mut openings = Vec::new();
    for (api, addr) in open_addrs.into_iter().filter(|(_, addr)| !is_local(addr)) {
        let remedy = match api {
            "restapi" => format!(
                "Open a port that needs a token instead:\n  {NAME} config set \
                 api.remote.listen_multiaddress /ip4/0.0.0.0/tcp/9093"
            ),
            _ => format!("Append `api.{api}.require_token true` to the command."),
        };
        openings.push(format!(
            "everyone who can reach {addr} could change the cluster. {remedy}"
        ));
    }

    if config.cluster.secret.is_none() {
        openings.push("with an empty cluster.secret, everyone could join the cluster.".to_owned());
    }
    openings
}
