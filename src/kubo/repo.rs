//! The `repo/stat`, `repo/gc`, `files/stat` and `block/get` commands.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::internal::RepoUsage;
use cluster_types::{Cid, IpfsRepoStat, RepoGcKey, parse_cid};
use futures::{StreamExt as _, stream};
use tracing::{error, warn};

use super::json::{self, Documents, Text};
use super::request::Limit;
use super::{Client, Error};

/// Kubo's final message after a garbage collection whose errors it has already listed line by line.
const GC_SUMMARY: &str = "encountered errors during gc run";

/// Maximum number of removed blocks that the result of a garbage collection lists. Each takes about
/// 130 bytes of memory.
const MAX_LISTED_BLOCKS: usize = 250_000;

/// Maximum number of errors that the result of a garbage collection lists.
const MAX_LISTED_ERRORS: usize = 10_000;

/// The first removed blocks and errors of a garbage collection, and the number of all of them.
#[derive(Default)]
struct GcResult {
    keys: Vec<RepoGcKey>,
    n_removed: usize,
    n_errors: usize,
}

impl GcResult {
    fn push(&mut self, key: RepoGcKey) {
        let (count, max) = if key.error.is_empty() {
            (&mut self.n_removed, MAX_LISTED_BLOCKS)
        } else {
            (&mut self.n_errors, MAX_LISTED_ERRORS)
        };

        *count += 1;
        if *count <= max {
            self.keys.push(key);
        }
    }

    /// Returns the list. Blocks that were left out are only logged, because clients take any other
    /// row for an error.
    fn into_keys(mut self) -> Vec<RepoGcKey> {
        if self.n_removed > MAX_LISTED_BLOCKS {
            let n = self.n_removed;
            warn!(
                target: "ipfshttp",
                "garbage collection removed {n} blocks; only {MAX_LISTED_BLOCKS} are listed"
            );
        }

        if self.n_errors > MAX_LISTED_ERRORS {
            let error = format!(
                "{} more errors are not listed",
                self.n_errors - MAX_LISTED_ERRORS
            );
            self.keys.push(RepoGcKey { key: None, error });
        }
        self.keys
    }
}

/// Maximum number of sizes that one caller looks up concurrently.
const MAX_SIZE_QUERIES: usize = 4;

json::object! {
    /// The response of `repo/stat`.
    RepoStatReply {
        repo_size: u64 = "RepoSize",
        storage_max: u64 = "StorageMax",
    }
}

json::object! {
    /// The response of `files/stat`.
    FileStatReply {
        size: u64 = "CumulativeSize",
    }
}

json::object! {
    /// A CID in the JSON form `{"/":"<cid>"}`.
    Link {
        cid: Text<'a> = "/",
    }
}

json::object! {
    /// One line of a `repo/gc` response.
    GcLine {
        key: Link<'a> = "Key",
        error: Text<'a> = "Error",
        message: Text<'a> = "Message",
    }
}

/// Returns the bytes that the daemon gives up by itself when it needs room. Performs blocking I/O.
pub(super) type Reclaimable = Arc<dyn Fn() -> u64 + Send + Sync>;

impl Client {
    /// Installs the source of the embedded node's reclaimable space. Later calls have no effect.
    #[doc(hidden)]
    pub fn set_reclaimable(&self, source: Arc<dyn Fn() -> u64 + Send + Sync>) {
        let _ = self.inner.reclaimable.set(source);
    }

    /// Returns whether [`Client::repo_usage`] knows the size of the trash.
    #[doc(hidden)]
    pub fn measures_trash(&self) -> bool {
        self.inner.reclaimable.get().is_some()
    }

    /// Like [`Client::repo_stat`], with the part of the repository that counts as free.
    #[doc(hidden)]
    pub async fn repo_usage(&self) -> Result<RepoUsage, Error> {
        let stat = self.repo_stat().await?;
        let mut trash_bytes = 0;
        if let Some(source) = self.inner.reclaimable.get().cloned() {
            let measured = tokio::task::spawn_blocking(move || source()).await;
            trash_bytes = measured.map_err(Error::reply)?;
        }
        Ok(RepoUsage { stat, trash_bytes })
    }

    /// Returns the current and the maximum size of the daemon's repository. On a full disk, they
    /// are the same.
    pub async fn repo_stat(&self) -> Result<IpfsRepoStat, Error> {
        let body = self.request("repo/stat?size-only=true").await?;

        let reply: RepoStatReply<'_> =
            json::document(&body).inspect_err(|cause| error!(target: "ipfshttp", "{cause}"))?;

        let storage_max = if self.is_disk_full() {
            reply.storage_max.min(reply.repo_size)
        } else {
            reply.storage_max
        };
        Ok(IpfsRepoStat {
            repo_size: reply.repo_size,
            storage_max,
        })
    }

    /// Returns the cumulative size of a DAG in bytes, as recorded in its root block. The daemon
    /// downloads that block if it lacks it.
    pub async fn size_of(&self, cid: &Cid) -> Result<u64, Error> {
        self.cumulative_size(&format!("files/stat?arg=/ipfs/{cid}"))
            .await
    }

    /// Like [`Client::size_of`], but fails if the daemon lacks the root block.
    pub async fn stored_size_of(&self, cid: &Cid) -> Result<u64, Error> {
        // A nested cluster may keep the block on another one of its daemons than the contacted one.
        let offline = if self.is_cluster() {
            ""
        } else {
            "&offline=true"
        };
        self.cumulative_size(&format!("files/stat?arg=/ipfs/{cid}{offline}"))
            .await
    }

    /// Like [`Client::stored_size_of`] for a few dozen CIDs, in order. A failure gives `None`.
    pub async fn stored_sizes_of(&self, cids: Vec<Cid>) -> Vec<Option<u64>> {
        let sizes =
            stream::iter(cids).map(|cid| async move { self.stored_size_of(&cid).await.ok() });
        sizes.buffered(MAX_SIZE_QUERIES).collect().await
    }

    async fn cumulative_size(&self, command: &str) -> Result<u64, Error> {
        let body = self.request(command).await?;
        let reply: FileStatReply<'_> = json::document(&body)?;
        Ok(reply.size)
    }

    /// Runs a garbage collection. Returns up to 250,000 of the removed blocks, and the error if the
    /// collection ended early.
    pub async fn repo_gc(&self) -> (Vec<RepoGcKey>, Option<Error>) {
        let mut keys = GcResult::default();
        let result = self.collect(&mut keys).await;
        (keys.into_keys(), result.err())
    }

    async fn collect(&self, keys: &mut GcResult) -> Result<(), Error> {
        let limit = Limit::after(self.inner.options.repogc_timeout);
        let path = "repo/gc?stream-errors=true";
        // A pin that waits for an unavailable block holds the GC lock, and must be asked to release
        // it.
        let request = self.open_reply(path, limit);
        let mut reply = self.signal_contention(request, || false).await?;
        let _event = self.event_at_end();

        let mut documents = Documents::default();
        loop {
            let chunk = match reply.chunk().await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => break,
                Err(Error::Daemon { message, .. }) if is_summary(&message, keys) => break,
                Err(failure) => return Err(failure),
            };

            let mut failure = None;
            let read = documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<GcLine<'_>>()? {
                    if !line.message.0.is_empty() {
                        failure = Some(line.message.0.into_owned());
                        return Ok(());
                    }

                    let key = match &*line.key.cid.0 {
                        "" => None,
                        text => Some(parse_cid(text).map_err(Error::reply)?),
                    };
                    keys.push(RepoGcKey {
                        key,
                        error: line.error.0.into_owned(),
                    });
                }
                Ok(())
            });

            read.inspect_err(|cause| error!(target: "ipfshttp", "{cause}"))?;
            match failure {
                Some(message) if is_summary(&message, keys) => {}
                Some(message) => return Err(reply.failure(message)),
                None => {}
            }
        }

        documents.finish()
    }

    /// Returns the content of a block.
    pub async fn block_get(&self, cid: &Cid) -> Result<Bytes, Error> {
        self.request(&format!("block/get?arg={cid}")).await
    }
}

fn is_summary(message: &str, keys: &GcResult) -> bool {
    message == GC_SUMMARY && keys.n_errors > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_gc_result_is_truncated_but_keeps_later_errors() {
        let mut result = GcResult::default();
        for (n, error) in [
            (MAX_LISTED_BLOCKS + 5, ""),
            (MAX_LISTED_ERRORS + 2, "failed"),
        ] {
            (0..n).for_each(|_| {
                result.push(RepoGcKey {
                    key: Some(Cid::default()),
                    error: error.into(),
                });
            });
        }
        let keys = result.into_keys();
        assert_eq!(keys.len(), MAX_LISTED_BLOCKS + MAX_LISTED_ERRORS + 1);
        assert_eq!(keys.last().unwrap().error, "2 more errors are not listed");
    }
}
