//! Connects the peer's published names to the embedded node's gateway and to IPNS.

use cluster_compat::config::Config;
use cluster_compat::types::Cid;
use futures::future::BoxFuture;
use node::{CurrentVersions, Node};
use peer::{Cluster, PublishedNames};
use tracing::{info, warn};

struct Versions(PublishedNames);

impl CurrentVersions for Versions {
    fn current<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Cid>, String>> {
        Box::pin(async move { Ok(self.0.current(name).await?.map(|version| version.cid)) })
    }
}

/// Applies `ipfs_connector.names`, and warns about hosts that this peer cannot serve.
pub(super) fn start(config: &Config, cluster: &Cluster, node: Option<&Node>) {
    cluster.publish_ipns(&config.names);

    let obstacle = match node {
        Some(node) => {
            node.set_versions(Versions(cluster.published_names()));
            let has_listener =
                !node.gateways().is_empty() || !config.names.listen_multiaddress.is_empty();
            if has_listener {
                None
            } else {
                Some(
                    "ipfs_connector.names.listen_multiaddress is empty, and the node has no \
                     gateway",
                )
            }
        }
        None => Some(
            "only the embedded IPFS node serves these hosts. For Kubo's gateway, set \
             ipfs_connector.names.ipns_keys and point the host's DNSLink record to the IPNS name",
        ),
    };

    for (host, name) in &config.names.hosts {
        match obstacle {
            None => {
                info!(target: "service", "The gateway serves the published name {name} as {host}");
            }
            Some(obstacle) => {
                warn!(
                    target: "service",
                    "{host} of ipfs_connector.names.hosts is not served: {obstacle}"
                );
            }
        }
    }
}
