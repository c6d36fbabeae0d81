//! The `config` commands, which show and change the keys of `service.json`.
//!
//! They do not take the peer's lock, so they work while it runs. A peer reads the file only when it
//! starts.

mod access;
mod edit;
mod file;
mod get;
mod keys;
mod set;
mod syntax;
#[cfg(test)]
mod tests;
mod values;

use cluster_compat::config::{Env, Setting};

pub(super) use self::get::get;
pub(super) use self::set::set;
pub(super) use self::syntax::normalize;
use super::{Context, NAME};
use crate::cli::table::{Command, Flag};

/// What is printed in place of a secret.
const HIDDEN: &str = "XXX_hidden_XXX";

const GET: &str = "
Prints the value that the peer would start with, including defaults and the
CLUSTER_* environment variables. A key is a path such as cluster.peername. A
section, or without a key the whole configuration, is printed as JSON. A secret
or a password in a URL is printed only if you ask for its own key.
";

const SET: &str = "
Changes keys of service.json, and leaves the rest of the file as it is. Nothing
is written unless the peer can start with the result. The peer may be running,
and uses the new values after a restart. Followed names need none.

Write a list as a,b. KEY.NAME is one entry of a map, and an empty value removes
the entry.

EXAMPLES:

Let other machines use the REST API and the web UI with a token:

$ ipfs-cluster-service config set api.remote.listen_multiaddress /ip4/0.0.0.0/tcp/9093

Serve the published name \"docs\" as docs.example.org:

$ ipfs-cluster-service config set ipfs_connector.names.hosts.docs.example.org docs \\
    ipfs_connector.names.listen_multiaddress /ip4/127.0.0.1/tcp/9099

Serve metrics for Prometheus:

$ ipfs-cluster-service config set observations.metrics.enable_stats true

Keep two copies of each new pin:

$ ipfs-cluster-service config set cluster.replication_factor_min 2 cluster.replication_factor_max 2
";

pub(super) fn commands() -> Command {
    Command {
        name: "config",
        usage: "Shows and changes the peer's settings",
        commands: vec![
            Command {
                name: "get",
                usage: "print a setting, a section or the whole configuration",
                args_usage: "[key]",
                description: GET,
                flags: vec![Flag::bool(
                    "json",
                    "print a string as JSON too, with quotes",
                )],
                ..Command::default()
            },
            Command {
                name: "set",
                usage: "change settings, such as remote access, a site, metrics or the copies",
                args_usage: "<key> <value> [<key> <value>]...",
                description: SET,
                accepts_empty: true,
                flags: vec![
                    Flag::bool("json", "read the values as JSON"),
                    Flag::bool(
                        "force",
                        "allow access without credentials, a missing file, or a section that is off",
                    ),
                ],
                ..Command::default()
            },
        ],
        ..Command::default()
    }
}

fn require_peer(context: &Context) -> Result<(), String> {
    let path = context.service_json();
    if matches!(path.try_exists(), Ok(false)) {
        return Err(format!(
            "{} does not exist; run `{NAME} up` first, or name the peer's directory with --config",
            path.display()
        ));
    }
    Ok(())
}

/// Returns a sentence for the user if an environment variable wins over the file's value.
fn override_note(setting: &Setting, env: &Env) -> Option<String> {
    env.get(&setting.variable)?;
    Some(format!(
        "The environment variable {} overrides {} while it is set.",
        setting.variable,
        setting.key()
    ))
}
