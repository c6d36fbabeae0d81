//! Lists the history of a path in a folder, and removes a path from it.

use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{
    ChangedFolder, ContentEntry, FileKind, FolderChange, FolderMoment, FolderRequest, PathVersion,
    RemovedPath,
};
use folders::history::Found;
use folders::{Contact, Folder, FolderPath, Host as _, Progress};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use super::coordinator::describe;
use crate::View;

const MAX_CONCURRENT_READS: usize = 8;

/// The pauses while the versions without a path wait for their replicas, and the longest wait.
const PURGE_BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(5));
const PURGE_TIMEOUT: Duration = Duration::from_secs(1800);

impl View {
    pub(crate) async fn read_history(
        &self,
        name: &str,
        path: &str,
        moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>> {
        let path = FolderPath::parse(path)?;
        let job = self.layer.folders.host.job(name);
        let found = match moment {
            Some(moment) => vec![job.at(&path, moment).await?],
            None => job.history(&path).await?,
        };

        let described = stream::iter(found).map(|found| self.describe(found));
        described.buffered(MAX_CONCURRENT_READS).try_collect().await
    }

    pub(crate) async fn read_removals(&self, name: &str) -> Result<Vec<RemovedPath>> {
        let removals = self.layer.folders.host.job(name).removals().await?;

        let described = stream::iter(removals).map(|removal| async move {
            let content = self.describe(removal.found).await?;
            Ok(RemovedPath::new(&removal.names, removal.time, content))
        });
        described.buffered(MAX_CONCURRENT_READS).try_collect().await
    }

    async fn describe(&self, found: Found) -> Result<PathVersion> {
        let entry = match self.peer.content.stat(&self.caller, &found.source).await {
            // The content is denied or out of reach, as in the list of a directory.
            Err(cause) if cause.is_not_found() => {
                ContentEntry::new(b"", found.cid, FileKind::Unknown, 0)
            }
            entry => entry?,
        };

        let Found {
            number,
            time,
            state,
            source,
            includes_until,
            ..
        } = found;
        let mut version = PathVersion::new(number, time, state, &source, &entry);
        version.includes_until = includes_until;
        Ok(version)
    }

    pub(crate) async fn purge(
        &self,
        name: &str,
        text: &str,
        is_recursive: bool,
    ) -> Result<ChangedFolder> {
        let host = &self.layer.folders.host;
        let path = FolderPath::parse(text)?;
        if host.contact().await != Contact::Complete {
            return Err(Error::bad_request(format!(
                "a member is out of reach, and its changes could bring {path} back; repeat the \
                 command when `health summary` shows all peers"
            )));
        }

        let removal = FolderRequest::new(vec![FolderChange::Remove {
            path: text.to_owned(),
            recursive: is_recursive,
            expect: String::new(),
        }]);
        // A path that was removed earlier is still in the history, and is purged from that.
        let changed = match self.apply_changes(name, removal, None).await {
            Err(cause) if cause.is_not_found() => {
                self.latest_if_in_history(name, &path).await?.ok_or(cause)?
            }
            changed => changed?,
        };

        let deadline = Instant::now() + PURGE_TIMEOUT;
        let mut backoff = PURGE_BACKOFF.start();
        while host.job(name).purge(&path, changed.version.stamp).await? == Progress::Waiting {
            if Instant::now() >= deadline {
                return Err(Error::internal(format!(
                    "some versions still have {path}, because their replacements lack replicas; \
                     repeat the command when `health summary` shows no problem"
                )));
            }
            sleep(backoff.next_delay()).await;
        }
        Ok(changed)
    }

    /// Returns the latest version of a folder if an earlier one has a path, and ends the shares of
    /// that.
    async fn latest_if_in_history(
        &self,
        name: &str,
        path: &FolderPath,
    ) -> Result<Option<ChangedFolder>> {
        let host = &self.layer.folders.host;
        if host.job(name).history(path).await?.is_empty() {
            return Ok(None);
        }

        let folder = Folder::of(name, &host.pins(name).await?);
        let Some(latest) = folder.latest().and_then(describe) else {
            return Ok(None);
        };
        let mut changed = ChangedFolder::from(latest);
        let paths = std::slice::from_ref(&path.names);
        self.layer
            .shares
            .on_paths_removed(paths, "", &mut changed)
            .await?;
        Ok(Some(changed))
    }
}
