//! Checks that the configured denylists apply, and looks for lists of Kubo that the embedded node
//! does not read.

use std::path::PathBuf;

use cluster_compat::config::{Config, Env};

use super::{Finding, local};

const SUBJECT: &str = "denylist";

pub(super) async fn check(config: &Config, env: &Env) -> Vec<Finding> {
    let folder = &config.folder;
    let paths = &config.network.denylists;
    if !config.embedded.present && local::node_socket(config).is_none() {
        if paths.is_empty() {
            return Vec::new();
        }

        let text = "ipfs_connector.network.denylists cannot apply, because the peer has no \
            embedded IPFS node";
        let fix = "Put the lists into the directory denylists of Kubo's repository, restart Kubo, \
            and remove the key. A peer that you start with `daemon --embedded` does apply them.";
        return vec![Finding::failure(SUBJECT, text, fix)];
    }

    let mut findings = Vec::new();
    if let Err(cause) = node::check_denylists(folder, paths).await {
        let fix = "Correct the list. The peer skips an invalid line, and does not start if it \
            cannot read a list, or if a directory has lost all its lists.";
        findings.push(Finding::failure(SUBJECT, cause.to_string(), fix));
    }

    for directory in kubo_directories(env) {
        if let Some(list) = node::unread_denylists(folder, paths, &directory).first() {
            let text = format!(
                "Kubo would enforce {}, but this peer does not read it",
                list.display()
            );
            let fix = format!(
                "Add {} to ipfs_connector.network.denylists, and restart the peer.",
                directory.display()
            );
            findings.push(Finding::warning(SUBJECT, text, fix));
        }
    }
    findings
}

/// Returns the directories in which Kubo looks for denylists.
fn kubo_directories(env: &Env) -> Vec<PathBuf> {
    let variable = |name: &str| {
        env.get(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let or_home = |name: &str, default: &str| {
        variable(name).or_else(|| Some(variable("HOME")?.join(default)))
    };

    let own = or_home("XDG_CONFIG_HOME", ".config").map(|path| path.join("ipfs"));
    let parents = [
        or_home("IPFS_PATH", ".ipfs"),
        own,
        Some(PathBuf::from("/etc/ipfs")),
    ];
    parents
        .into_iter()
        .flatten()
        .map(|parent| parent.join("denylists"))
        .collect()
}
