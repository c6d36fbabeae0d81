//! Checks whether the operator has let the web pages of strangers read the pinset or private
//! content. No default does.

use cluster_compat::config::Config;
use cluster_compat::http::cors::{Cors, CorsOptions, NO_ORIGIN};
use cluster_compat::types::Multiaddr;
use http::HeaderValue;
use libp2p::multiaddr::Protocol;

use super::Finding;
use crate::daemon::exposure::{is_proxy_guarded, needs_credentials};

const SUBJECT: &str = "browsers";

/// Origins that stand for any stranger, to recognise patterns such as `https://*` too.
const STRANGERS: [&str; 2] = ["http://stranger.invalid", "https://stranger.invalid"];

/// Checks the APIs that need no credentials, and the gateway of a private IPFS node.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    let keys = keys_that_admit_strangers(config);
    if keys.is_empty() {
        let text = "the peer does not let web pages of strangers read private data";
        return vec![Finding::ok(SUBJECT, text)];
    }

    let fix = format!(
        "Set these keys to [\"{NO_ORIGIN}\"] or to your own sites, and restart the peer:\n  {}",
        keys.join("\n  ")
    );
    let text = "any web page can read private data";
    vec![Finding::warning(SUBJECT, text, fix)]
}

fn keys_that_admit_strangers(config: &Config) -> Vec<String> {
    let mut keys = Vec::new();
    for api in [&config.restapi, &config.pinsvcapi] {
        let is_open = api.present && !needs_credentials(api);
        let is_reachable = has_tcp(&api.http_listen_multiaddress);
        if is_open && is_reachable && names_strangers(&api.cors_allowed_origins) {
            keys.push(format!("api.{}.cors_allowed_origins", api.key));
        }
    }

    let proxy = &config.ipfsproxy;
    let is_open = proxy.present && !is_proxy_guarded(config);
    let is_reachable = has_tcp(&proxy.listen_multiaddress);
    if is_open && is_reachable && names_strangers(&proxy.cors_allowed_origins) {
        keys.push("api.ipfsproxy.cors_allowed_origins".to_owned());
    }

    // A missing or damaged key is reported by the check of the network.
    let is_private = !matches!(node::swarm_key::of_peer(config), Ok(None));
    let is_reachable = has_tcp(&config.embedded.gateway_listen_multiaddress);
    let origins = &config.network.gateway_allowed_origins;
    if is_private && is_reachable && !origins.is_empty() && allows_strangers(origins) {
        keys.push("ipfs_connector.network.gateway_allowed_origins".to_owned());
    }
    keys
}

/// Returns whether a pattern matches strangers. On an API without credentials, `*` does not.
fn names_strangers(origins: &[String]) -> bool {
    let cors = policy(origins);
    STRANGERS
        .into_iter()
        .any(|origin| cors.names_origin(&HeaderValue::from_static(origin)))
}

pub(super) fn allows_strangers(origins: &[String]) -> bool {
    policy(origins).allows_all_origins() || names_strangers(origins)
}

fn policy(origins: &[String]) -> Cors {
    Cors::new(&CorsOptions {
        allowed_origins: origins.to_vec(),
        ..CorsOptions::default()
    })
}

/// Returns whether a browser can connect to one of the listeners.
fn has_tcp(listeners: &[Multiaddr]) -> bool {
    listeners
        .iter()
        .flat_map(Multiaddr::iter)
        .any(|part| matches!(part, Protocol::Tcp(_)))
}
