//! Keeps a change from opening the peer to everyone by surprise.

use cluster_compat::config::Config;

use super::NAME;
use crate::daemon::exposure::open_addresses;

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

/// Describes each way in which other machines can control the peer without credentials.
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

    if config.cluster.secret.is_none() {
        openings.push("with an empty cluster.secret, everyone could join the cluster.".to_owned());
    }
    openings
}
