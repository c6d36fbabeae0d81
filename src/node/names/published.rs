//! Host names that stand for the cluster's published names. Each acts like a DNSLink domain whose
//! path is the name's current version.
//!
//! The version is looked up on every resolution and never cached, so a switch applies to the next
//! request.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cluster_types::{Cid, api};
use futures::future::BoxFuture;

use crate::error::Error;

/// Tells the node the current version of a published name.
pub trait CurrentVersions: Send + Sync {
    /// Returns the CID of the current version, or `None` if the name has none. An error says why it
    /// is not known.
    fn current<'a>(&'a self, name: &'a str) -> BoxFuture<'a, api::Result<Option<Cid>>>;
}

/// The configured host names. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct PublishedHosts {
    /// The published name of each host, which is in lower case.
    names: Arc<BTreeMap<String, String>>,
    versions: Arc<OnceLock<Box<dyn CurrentVersions>>>,
}

impl PublishedHosts {
    pub(crate) fn new(hosts: &BTreeMap<String, String>) -> Self {
        let names = hosts
            .iter()
            .map(|(host, name)| (host.to_ascii_lowercase(), name.clone()));
        Self {
            names: Arc::new(names.collect()),
            versions: Arc::default(),
        }
    }

    /// Sets the source of the versions. Only the first call has an effect.
    pub(crate) fn set_versions(&self, versions: Box<dyn CurrentVersions>) {
        let _ = self.versions.set(versions);
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &String> {
        self.names.keys()
    }

    /// Returns the published name that a host stands for.
    pub(crate) fn name_of(&self, host: &str) -> Option<&str> {
        self.names
            .get(&host.trim_end_matches('.').to_ascii_lowercase())
            .map(String::as_str)
    }

    /// Returns the CID of the current version of a published name.
    pub(crate) async fn current(&self, name: &str) -> Result<Cid, Error> {
        let current = match self.versions.get() {
            Some(versions) => versions.current(name).await,
            None => Err(api::Error::internal("the cluster peer is not running")),
        };

        current.map_err(Error::VersionUnknown)?.ok_or_else(|| {
            Error::no_such_name(format!(
                "the published name {name:?} has no current version"
            ))
        })
    }
}
