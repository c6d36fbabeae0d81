//! What `create` needs from a cluster. A restore needs some of it too.

use bytes::Bytes;
use cluster_client::{self as client, Items, RestClient};
use cluster_types::backup::Line;
use cluster_types::{ArchiveState, Cid, ContentFormat, ContentPath, FileInfo, FileQuery};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};

use crate::{Error, Progress, Result};

pub(crate) const UNSUPPORTED: &str =
    "this peer runs the Go implementation; contact a peer that runs ipfs-cluster-rs";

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
    /// Returns what the cluster knows about its archives.
    async fn state(&self) -> Result<ArchiveState>;
    /// Adds a run to that record.
    async fn record_run(&self, id: &str, is_good: bool) -> client::Result<()>;
}

pub(crate) fn cluster_error(mut error: client::Error) -> Error {
    if matches!(error.code, 404 | 405) {
        error.message = UNSUPPORTED.to_owned();
    }
    Error::Cluster(error)
}

impl Source for RestClient {
    fn pinset(&self) -> BoxStream<'_, Result<Line>> {
        Self::backup(self).map_err(cluster_error).boxed()
    }

    fn file_names(&self) -> BoxStream<'_, Result<(Cid, FileInfo)>> {
        let files = self.every_file(&FileQuery::default());
        files
            .map_ok(|file| (file.pin.cid, file.file))
            .map_err(cluster_error)
            .boxed()
    }

    async fn read(&self, root: Cid, format: ContentFormat) -> client::Result<Items<Bytes>> {
        self.content_read(&ContentPath::from(root), format).await
    }

    async fn probe(&self) -> Result<()> {
        Self::version(self).await.map(drop).map_err(cluster_error)
    }

    async fn state(&self) -> Result<ArchiveState> {
        self.archive_state().await.map_err(cluster_error)
    }

    async fn record_run(&self, id: &str, is_good: bool) -> client::Result<()> {
        self.record_archive_run(id, is_good).await
    }
}

/// Returns a root for [`Source::read`] with which the peer searches only its cluster's daemons, and
/// waits for nothing.
pub(crate) fn no_pin() -> Cid {
    Cid::new_v1(ipld::RAW, cid::multihash::Multihash::default())
}

/// Adds a run to the cluster's record, and returns whether that has worked.
pub(crate) async fn record(
    source: &impl Source,
    progress: &dyn Progress,
    id: &str,
    is_good: bool,
) -> bool {
    let Err(error) = source.record_run(id, is_good).await else {
        return true;
    };
    progress.warn(&format!(
        "the cluster has not recorded this run, which needs the scope write, so it cannot report \
         the archive's age: {}",
        error.message
    ));
    false
}
