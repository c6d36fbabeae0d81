//! Checks whether a web page of a stranger, opened in a browser that reaches this peer, can read
//! the pinset or private content.

use cluster_compat::config::{Config, HttpApi};
use cluster_compat::http::cors::{Cors, CorsOptions, NO_ORIGIN};
use cluster_compat::types::Multiaddr;
use http::HeaderValue;
use libp2p::multiaddr::Protocol;

use super::Finding;

const SUBJECT: &str = "browsers";

/// Origins that stand for any stranger, to recognise patterns such as `https://*` too.
const STRANGERS: [&str; 2] = ["http://stranger.invalid", "https://stranger.invalid"];

/// The servers that are open in one way, and the configuration keys that close them.
#[derive(Default)]
struct Exposure {
    servers: Vec<&'static str>,
    keys: Vec<String>,
}

impl Exposure {
    fn add(&mut self, is_open: bool, server: &'static str, key: String) {
        if is_open {
            self.servers.push(server);
            self.keys.push(key);
        }
    }

    fn warning(&self, problem: &str, value: &str) -> Option<Finding> {
        if self.keys.is_empty() {
            return None;
        }

        let text = format!("{problem} {}", self.servers.join(", "));
        let fix = format!(
            "Set these keys to {value}, and restart the peer:\n  {}",
            self.keys.join("\n  ")
        );
        Some(Finding::warning(SUBJECT, text, fix))
    }
}

/// Checks the APIs that need no credentials, and the gateway of a private IPFS node.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    let mut origins = Exposure::default();
    let mut hosts = Exposure::default();
    let mut headers = Vec::new();

    for (server, api) in [
        ("the REST API", &config.restapi),
        ("the pinning service", &config.pinsvcapi),
    ] {
        let is_open = api.basic_auth_credentials.is_none() && !api.require_token;
        if api.present && is_open && has_tcp(&api.http_listen_multiaddress) {
            let key = |name: &str| format!("api.{}.{name}", api.key);
            origins.add(
                allows_strangers(&api.cors_allowed_origins),
                server,
                key("cors_allowed_origins"),
            );
            hosts.add(api.allowed_hosts.is_empty(), server, key("allowed_hosts"));
            headers.extend(check_headers(server, api));
        }
    }

    let proxy = &config.ipfsproxy;
    let server = "the IPFS proxy";
    let is_open = proxy.basic_auth_credentials.is_empty()
        && proxy.authorizations == Default::default()
        && !proxy.require_token
        && (!config.embedded.present || config.embedded.api_token.is_empty());
    if proxy.present && is_open && has_tcp(&proxy.listen_multiaddress) {
        // If the proxy lists no origins, the daemon decides, and daemons allow none by default.
        let listed = &proxy.cors_allowed_origins;
        let key = |name: &str| format!("api.ipfsproxy.{name}");
        origins.add(
            !listed.is_empty() && allows_strangers(listed),
            server,
            key("cors_allowed_origins"),
        );
        hosts.add(proxy.allowed_hosts.is_empty(), server, key("allowed_hosts"));
    }

    // A missing or damaged key is reported by the check of the network.
    let is_private = !matches!(node::swarm_key::of_peer(config), Ok(None));
    if is_private && has_tcp(&config.embedded.gateway_listen_multiaddress) {
        let network = &config.network;
        let server = "the private gateway";
        let key = |name: &str| format!("ipfs_connector.network.{name}");
        origins.add(
            allows_strangers(&network.gateway_allowed_origins),
            server,
            key("gateway_allowed_origins"),
        );
        hosts.add(
            network.gateway_allowed_hosts.is_empty(),
            server,
            key("gateway_allowed_hosts"),
        );
    }

    let warnings = [
        origins.warning(
            "any web page can read from",
            &format!("[\"{NO_ORIGIN}\"] or to your own sites"),
        ),
        hosts.warning(
            "a web page can use DNS rebinding to reach",
            "[\"localhost\"] and this machine's names",
        ),
    ];

    let mut findings: Vec<Finding> = warnings.into_iter().flatten().chain(headers).collect();
    if findings.is_empty() {
        findings.push(Finding::ok(
            SUBJECT,
            "the peer does not let web pages of strangers read private data",
        ));
    }
    findings
}

/// Finds a configured response header that allows every origin, whatever the CORS keys say.
fn check_headers(server: &str, api: &HttpApi) -> Option<Finding> {
    let (name, _) = api.headers.iter().find(|(name, values)| {
        name.eq_ignore_ascii_case("access-control-allow-origin")
            && values.iter().any(|value| value == "*")
    })?;

    let fix = format!(
        "Remove {name} from api.{}.headers, and restart the peer.",
        api.key
    );
    Some(Finding::warning(
        SUBJECT,
        format!("a configured header lets any web page read from {server}"),
        fix,
    ))
}

pub(super) fn allows_strangers(origins: &[String]) -> bool {
    let cors = Cors::new(&CorsOptions {
        allowed_origins: origins.to_vec(),
        ..CorsOptions::default()
    });
    STRANGERS
        .into_iter()
        .any(|origin| cors.allows_origin(&HeaderValue::from_static(origin)))
}

/// Returns whether a browser can connect to one of the listeners.
fn has_tcp(listeners: &[Multiaddr]) -> bool {
    listeners
        .iter()
        .flat_map(Multiaddr::iter)
        .any(|part| matches!(part, Protocol::Tcp(_)))
}
