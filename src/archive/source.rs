//! What `create` needs from a cluster.

use bytes::Bytes;
use cluster_compat::backup::Line;
use cluster_compat::client::{self, Items, RestClient};
use cluster_compat::types::{Cid, ContentFormat, ContentPath, FileInfo, FileQuery};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};

use crate::{Error, Result};

pub(crate) const UNSUPPORTED: &str = "this peer runs the Go implementation or an older release; contact a peer with this release of ipfs-cluster-rs";

/// The cluster that is archived.
pub(crate) trait Source {
    /// Returns a backup of the pinset. It fails if the peer does not know the pinset.
    fn pinset(&self) -> BoxStream<'_, Result<Line>>;
    /// Returns the file names of each pin, which may be empty.
    fn file_names(&self) -> BoxStream<'_, Result<(Cid, FileInfo)>>;
    /// Returns a CAR file with some or all blocks of the pin `root`.
    async fn read(&self, root: Cid, format: ContentFormat) -> client::Result<Items<Bytes>>;
    /// Fails if the peer serves no request at all.
    async fn probe(&self) -> Result<()>;
}

pub(crate) fn cluster_error(error: client::Error) -> Error {
    Error::Cluster(match error.code {
        404 | 405 => UNSUPPORTED.to_owned(),
        _ => error.message,
    })
}

impl Source for RestClient {
    fn pinset(&self) -> BoxStream<'_, Result<Line>> {
        Self::backup(self).map_err(cluster_error).boxed()
    }

    fn file_names(&self) -> BoxStream<'_, Result<(Cid, FileInfo)>> {
        let files = self.every_file(&FileQuery::default());
        files.map_ok(|file| (file.pin.cid, file.file)).map_err(cluster_error).boxed()
    }

    async fn read(&self, root: Cid, format: ContentFormat) -> client::Result<Items<Bytes>> {
        self.content_read(&ContentPath::from(root), format).await
    }

    async fn probe(&self) -> Result<()> {
        Self::version(self).await.map(drop).map_err(cluster_error)
    }
}
