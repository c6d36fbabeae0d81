//! What `restore` needs from a cluster.

use bytes::Bytes;
use cluster_api::Items;
use cluster_client::{RestClient, Result};
use cluster_types::{Cid, Pin, PublishedName, Purpose, Threshold};

use crate::source::Source;

/// The cluster that pins are restored to.
pub(crate) trait Target: Source {
    /// Returns the cluster's pin of a CID.
    async fn existing_pin(&self, cid: Cid) -> Result<Option<Pin>>;
    /// Returns whether a replica of a pin counts. A daemon that cannot verify its blocks may still
    /// have corrupt ones.
    async fn has_replica(&self, pin: &Pin) -> Result<bool>;
    /// Stores a CAR file, which may be empty, and adds the claims that the pinset lacks. Returns
    /// the pin of the pinset.
    async fn write(&self, pin: &Pin, car: Items<Bytes>) -> Result<Pin>;
    /// Tells the cluster that a written pin lacks content that was stored once.
    async fn report_loss(&self, pin: &Pin) -> Result<()>;
    /// Gives a pin its file names, unless it has one.
    async fn name_file(&self, cid: Cid, names: &[&str], is_new: bool) -> Result<()>;
    /// Makes the peers that have failed to fetch a pin try again now.
    async fn retry(&self, cid: Cid) -> Result<()>;
    async fn names(&self) -> Result<Vec<PublishedName>>;
}

impl Target for RestClient {
    async fn existing_pin(&self, cid: Cid) -> Result<Option<Pin>> {
        match self.allocation(cid).await {
            Err(error) if error.code == 404 => Ok(None),
            pin => pin.map(Some),
        }
    }

    async fn has_replica(&self, pin: &Pin) -> Result<bool> {
        let counts = self.count_replicas(&[pin], Purpose::Release).await?;
        Ok(counts
            .iter()
            .any(|count| count.has(Threshold::One) || count.is_unsupported()))
    }

    async fn write(&self, pin: &Pin, car: Items<Bytes>) -> Result<Pin> {
        self.restore_archived(pin, car).await
    }

    async fn report_loss(&self, pin: &Pin) -> Result<()> {
        self.restore_as_lost(pin).await.map(drop)
    }

    async fn name_file(&self, cid: Cid, names: &[&str], is_new: bool) -> Result<()> {
        if is_new || self.file(cid).await?.file.name.is_empty() {
            self.set_file_names(cid, names).await?;
        }
        Ok(())
    }

    async fn retry(&self, cid: Cid) -> Result<()> {
        self.recover(cid, false).await.map(drop)
    }

    async fn names(&self) -> Result<Vec<PublishedName>> {
        self.published_names().await
    }
}
