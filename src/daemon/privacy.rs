//! Finds out whether a peer's IPFS daemon is private, and records that in its configuration.

use std::error::Error;

use cluster_compat::config::{Config, with_connector_value, write_private};
use cluster_compat::types::Privacy;
use node::{Node, swarm_key};
use tracing::{info, warn};

use super::service_json::read_to_rewrite;

/// Returns what the peer knows about its daemon. For an external daemon, that is what the operator
/// has stated.
pub(super) fn of(config: &Config, node: Option<&Node>) -> Privacy {
    match node {
        Some(node) if node.has_swarm_key() => Privacy::Private,
        Some(_) => Privacy::Public,
        None if config.network.private => Privacy::Private,
        None => Privacy::Unknown,
    }
}

/// Makes sure that a node with a swarm key does not start without it. Any one of the records
/// suffices, so a read-only or remote configuration is no error. Performs blocking I/O.
pub(super) fn record(config: &Config) {
    if config.network.private {
        return;
    }

    for dir in [&config.folder, &config.embedded.path(&config.folder)] {
        if let Err(cause) = swarm_key::require(dir) {
            warn!(target: "service", "cannot mark the IPFS node as private: {cause}");
        }
    }
    match set_private(config) {
        Ok(()) => info!(
            target: "service",
            "the IPFS node has a swarm.key, so ipfs_connector.network.private is now set"
        ),
        Err(cause) => warn!(
            target: "service",
            "the IPFS node has a swarm.key, but the configuration cannot record that: {cause}; set \
             ipfs_connector.network.private to true, so that no copy of it starts a public node"
        ),
    }
}

fn set_private(config: &Config) -> Result<(), Box<dyn Error>> {
    let path = config.folder.join("service.json");
    let text = with_connector_value(&read_to_rewrite(&path)?, "network", "private", "true");
    Ok(write_private(&path, &text.ok_or("it comes from a URL")?)?)
}
