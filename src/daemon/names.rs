//! Connects the peer's published names to the embedded node's gateway, to IPNS and to the sources
//! that they follow.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, SystemTime};

use base::task::{Tasks, spawn_blocking};
use cluster_compat::config::{Config, Env, Names, read_text};
use cluster_compat::types::Cid;
use cluster_types::api;
use files::PublishedNames;
use futures::future::BoxFuture;
use node::{CurrentVersions, Node};
use requests::Cluster;
use tracing::{info, warn};

/// Interval at which the configuration file is checked for changes of the followed names.
const RELOAD_EVERY: Duration = Duration::from_secs(2);

struct Versions(PublishedNames);

impl CurrentVersions for Versions {
    fn current<'a>(&'a self, name: &'a str) -> BoxFuture<'a, api::Result<Option<Cid>>> {
        Box::pin(async move { Ok(self.0.current(name).await?.map(|version| version.cid)) })
    }
}

/// Applies `ipfs_connector.names`, and warns about hosts that this peer cannot serve.
pub(super) fn start(config: &Config, cluster: &Cluster, node: Option<&Node>) {
    cluster.file_layer().bind_names(&config.names);

    let obstacle = match node {
        Some(node) => {
            node.set_versions(Versions(cluster.file_layer().published_names()));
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

/// Follows the configured sources, also those that are added to the configuration file later.
pub(super) fn follow(config: &Config, cluster: &Cluster, is_private: bool, tasks: &Tasks) {
    let following = Following {
        cluster: cluster.clone(),
        names: config.names.value.clone(),
        is_private,
    };
    following.apply(config.names.value.clone());

    if config.source.is_none() {
        let path = config.folder.join("service.json");
        tasks.spawn_until_stopped("followed names", async move {
            following.watch(&path).await;
        });
    }
}

struct Following {
    cluster: Cluster,
    /// The section with which the peer has started. Its hosts and keys stay in force.
    names: Names,
    is_private: bool,
}

impl Following {
    fn apply(&self, mut names: Names) {
        names.hosts.clone_from(&self.names.hosts);
        if self.is_private
            && let Err(cause) = names.check_followed_are_not_served()
        {
            warn!(target: "service", "{cause}");
            let hosts = &self.names.hosts;
            names
                .follow
                .retain(|name, _| !hosts.values().any(|served| served == name));
        }

        for (name, source) in &names.follow {
            if self.names.ipns_keys.contains_key(name) {
                warn!(target: "service", "{name} has an IPNS key, which signs whatever {source} publishes");
            }
        }
        self.cluster.file_layer().follow_names(&names);
    }

    async fn watch(&self, path: &Path) {
        let mut seen = modified_at(path).await;
        loop {
            tokio::time::sleep(RELOAD_EVERY).await;
            let now = modified_at(path).await;
            if now == seen {
                continue;
            }
            seen = now;

            let path = path.to_owned();
            let loaded = spawn_blocking(move || load(&path)).await;
            match loaded.unwrap_or_else(|cause| Err(cause.into())) {
                Ok(names) => self.apply(names),
                Err(cause) => {
                    warn!(target: "service", "the followed names stay as they are: {cause}");
                }
            }
        }
    }
}

async fn modified_at(path: &Path) -> Option<SystemTime> {
    tokio::fs::metadata(path).await.ok()?.modified().ok()
}

/// Performs blocking I/O.
fn load(path: &Path) -> Result<Names, Box<dyn Error + Send + Sync>> {
    let directory = path.parent().unwrap_or(path);
    let config = Config::parse(&read_text(path)?, directory, &Env::process())?;
    Ok(config.names.value)
}
