//! Pins given by an IPFS path.

use cluster_compat::api::Result;
use cluster_compat::types::{Cid, Pin, PinOptions};
use tracing::error;

use super::{Cluster, failed};

impl Cluster {
    /// The CID a path leads to, as this peer's daemon resolves it.
    pub(super) async fn resolve(&self, path: &str) -> Result<Cid> {
        self.inner.ipfs.resolve(path).await.map_err(|cause| {
            error!(target: "cluster", "could not resolve {path}: {cause}");
            failed(cause)
        })
    }

    pub(super) async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        let cid = self.resolve(path).await?;
        self.pin(Pin::with_options(cid, options)).await
    }

    pub(super) async fn unpin_path(&self, path: &str) -> Result<Pin> {
        let cid = self.resolve(path).await?;
        self.unpin(cid).await
    }
}
