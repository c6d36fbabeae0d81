//! The view of the published names that the gateway and IPNS have.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster_api::{Error, Result};
use cluster_types::NameVersion;
use tokio::sync::watch;

use super::directory::{CurrentVersions, NameDirectory};
use crate::FileLayer;

/// Reads the current versions from a peer's copy of the pinset. It does not keep the peer alive.
#[derive(Clone)]
pub struct PublishedNames {
    directory: Weak<NameDirectory>,
    changes: watch::Receiver<CurrentVersions>,
}

impl PublishedNames {
    /// Returns the current version of a name, if it has one. Fails if the peer does not know the
    /// pinset.
    pub async fn current(&self, name: &str) -> Result<Option<NameVersion>> {
        let Some(directory) = self.directory.upgrade() else {
            return Err(Error::internal("the cluster peer has stopped"));
        };
        let found = directory.find(name).await?;
        Ok(found.and_then(|name| name.current))
    }

    /// Returns a receiver of the current version of every name. Its value is `None` until the peer
    /// knows the pinset.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<BTreeMap<String, NameVersion>>>> {
        self.changes.clone()
    }
}

impl FileLayer {
    /// Returns a handle that reads the current versions of the published names.
    pub fn published_names(&self) -> PublishedNames {
        let directory = &self.names.directory;
        PublishedNames {
            directory: Arc::downgrade(directory),
            changes: directory.current.subscribe(),
        }
    }
}
