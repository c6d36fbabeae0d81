//! Serves the requests about removed pins, in which a removed folder is the pin of its last version.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{Cid, ContentState, RemovedPin, RestoredPin};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::memory::charging_large_pins;
use peer::refuse_follower;
use state::removed::Log;

use super::folder::TrashedFolder;
use super::pins::TrashedPin;
use crate::View;
use crate::undo::{Forgotten, Restorer, time_ago};

impl View {
    /// Lists the removed pins and folders, the latest first.
    pub(crate) fn list_removed(
        &self,
        since: Option<Duration>,
        checks_content: bool,
    ) -> Items<RemovedPin> {
        let this = self.clone();
        let merged = async move {
            let folders = this.folders_as_records(since, checks_content).await?;
            let undo = Arc::clone(&this.layer.undo);
            let pins = if checks_content {
                undo.list_with_content(this.removal_log(), since)
            } else {
                undo.list(this.removal_log(), since)
            };
            Ok::<_, Error>(merge_by_time(folders, pins))
        };

        let removed = (self.peer).list(0, move || stream::once(merged).try_flatten().boxed());
        charging_large_pins(removed, |removed| removed.pin.excess_bytes())
    }

    async fn folders_as_records(
        &self,
        since: Option<Duration>,
        checks_content: bool,
    ) -> Result<Vec<RemovedPin>> {
        if self.caller.is_guest {
            return Ok(Vec::new());
        }

        let horizon = since.map_or(Time::ZERO, time_ago);
        let mut records = Vec::new();
        for folder in self.layer.trash.removed_folders().await? {
            if folder.removed_at <= horizon {
                break;
            }

            let mut record = RemovedPin::new(folder.last_pin(folder.name()), folder.removed_at);
            if checks_content {
                record.content = Some(self.layer.undo.look_for_root(&record.pin).await);
            }
            records.push(record);
        }
        Ok(records)
    }

    /// Restores the removed pin of a CID, or else the folder that has it as its last version.
    pub(crate) async fn restore_removed(
        &self,
        cid: Cid,
        needs_content: bool,
    ) -> Result<RestoredPin> {
        let undo = &self.layer.undo;
        let mut restorer = self.pin_restorer(needs_content);
        let mut folders = Vec::new();
        if !self.caller.is_guest {
            refuse_follower(&self.peer.config)?;
            folders = self.layer.trash.removed_folders().await?;
            folders.retain(|folder| folder.last.cid == cid);
        }
        if folders.is_empty() {
            return undo.restore(&restorer, cid).await;
        }

        let record = undo.record(&Log::Cluster, cid).await?;
        if record.is_some_and(|record| TrashedPin::of(&Log::Cluster, record).is_some()) {
            restorer.takes_folders = false;
            return undo.restore(&restorer, cid).await;
        }

        let [folder] = &folders[..] else {
            return Err(Error::bad_request(format!(
                "{cid} is the last version of {} removed folders; `trash ls` shows their IDs for \
                 `trash restore`",
                folders.len()
            )));
        };
        let logged = self
            .inventory()
            .await?
            .logged()
            .claims_of(&folder.published);
        self.restore_as_pin(folder, &logged, needs_content).await
    }

    /// Restores the folders and then the pins that were removed within `since`.
    pub(crate) fn restore_removed_since(
        &self,
        since: Duration,
        needs_content: bool,
    ) -> Items<RestoredPin> {
        let this = self.clone();
        let folders = async move {
            let folders = this.folders_removed_within(since).await?;
            let restored = stream::iter(folders).then(move |(folder, logged)| {
                let this = this.clone();
                async move {
                    let result = this.restore_as_pin(&folder, &logged, needs_content).await;
                    Ok(result.unwrap_or_else(|cause| {
                        RestoredPin::failed(folder.last_pin(folder.name()), cause.message)
                    }))
                }
            });
            Ok::<_, Error>(restored)
        };

        let pins = (self.layer.undo).restore_recent(self.pin_restorer(needs_content), since);
        stream::once(folders).try_flatten().chain(pins).boxed()
    }

    async fn folders_removed_within(
        &self,
        since: Duration,
    ) -> Result<Vec<(TrashedFolder, Vec<Forgotten>)>> {
        if self.caller.is_guest || self.peer.config.follower_mode {
            return Ok(Vec::new());
        }

        let horizon = time_ago(since);
        let inventory = self.inventory().await?;
        let mut folders = inventory.removed();
        folders.retain(|(it, _)| it.removed_at > horizon && !inventory.is_returning(it));
        Ok(folders)
    }

    async fn restore_as_pin(
        &self,
        folder: &TrashedFolder,
        logged: &[Forgotten],
        needs_content: bool,
    ) -> Result<RestoredPin> {
        let restored = self.restore_folder(folder, logged, needs_content).await?;
        let content = restored.content.unwrap_or(ContentState::Unknown);
        Ok(RestoredPin::new(
            folder.last_pin(&restored.path),
            content,
            false,
        ))
    }

    fn pin_restorer(&self, needs_content: bool) -> Restorer {
        Restorer {
            log: self.removal_log(),
            caller: self.caller.clone(),
            needs_content,
            takes_folders: true,
        }
    }
}

/// Merges two lists that have their latest record first.
fn merge_by_time(folders: Vec<RemovedPin>, pins: Items<RemovedPin>) -> Items<RemovedPin> {
    let mut folders = folders.into_iter().peekable();
    let pins_and_end = pins.map(Some).chain(stream::iter([None]));

    let merged = pins_and_end.flat_map(move |pin| {
        let is_due = |folder: &RemovedPin| match &pin {
            Some(Ok(pin)) => folder.removed_at >= pin.removed_at,
            _ => true,
        };

        let mut records = Vec::new();
        while let Some(folder) = folders.next_if(is_due) {
            records.push(Ok(folder));
        }
        records.extend(pin);
        stream::iter(records)
    });
    merged.boxed()
}
