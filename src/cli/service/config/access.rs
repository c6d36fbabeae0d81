//! Keeps a change from opening the peer to everyone by surprise.

use cluster_compat::config::Config;

use super::NAME;
use crate::daemon::exposure::{
    is_proxy_guarded, needs_credentials, open_addresses, open_private_gateways,
};

/// Fails if `after` lets strangers in by a way that `before` does not. `before` is `None` if the
/// earlier configuration was invalid.
pub(super) fn check(before: Option<&Config>, after: &Config) -> Result<(), String> {
    let accepted = before.map(openings).unwrap_or_default();
    let opening = openings(after)
        .into_iter()
        .find(|opening| !accepted.contains(opening));

    match opening.or_else(|| opened_domain(before?, after)) {
        Some(opening) => Err(format!(
            "{opening}\nIf you do want access without credentials, add --force."
        )),
        None => Ok(()),
    }
}

/// Describes an API that loses its credentials while it accepts a domain name. A reverse proxy may
/// then bring strangers to a local address.
fn opened_domain(before: &Config, after: &Config) -> Option<String> {
    let mut opened = Vec::new();
    for (old, new) in [
        (&before.restapi, &after.restapi),
        (&before.pinsvcapi, &after.pinsvcapi),
    ] {
        if needs_credentials(old) && !needs_credentials(new) {
            opened.push((new.key, &new.allowed_hosts));
        }
    }
    if is_proxy_guarded(before) && !is_proxy_guarded(after) {
        opened.push(("ipfsproxy", &after.ipfsproxy.allowed_hosts));
    }

    opened.into_iter().find_map(|(api, hosts)| {
        let domain = hosts.iter().find(|host| host.contains('.'))?;
        Some(format!(
            "if a reverse proxy serves {domain}, everyone who can reach it could change the \
             cluster. To get in without a token, set a password instead:\n  {NAME} config set \
             api.{api}.basic_auth_credentials.admin PASSWORD"
        ))
    })
}

/// Describes each way in which other machines can control the peer, or read private content,
/// without credentials.
fn openings(config: &Config) -> Vec<String> {
    let mut openings = Vec::new();
    for (api, addr) in open_addresses(config) {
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

    for addr in open_private_gateways(config) {
        openings.push(format!(
            "everyone who can reach the gateway at {addr} could read this private cluster's \
             content by its CID. To serve only published sites, set \
             ipfs_connector.names.listen_multiaddress instead."
        ));
    }

    for (api, users) in [
        ("restapi", config.restapi.basic_auth_credentials.as_ref()),
        (
            "pinsvcapi",
            config.pinsvcapi.basic_auth_credentials.as_ref(),
        ),
        ("ipfsproxy", Some(&config.ipfsproxy.basic_auth_credentials)),
    ] {
        for (user, password) in users.into_iter().flatten() {
            if password.is_empty() {
                openings.push(format!(
                    "with an empty password, everyone could use api.{api} as {user:?}."
                ));
            }
        }
    }

    if config.cluster.secret.is_none() {
        openings.push("with an empty cluster.secret, everyone could join the cluster.".to_owned());
    }
    openings
}
