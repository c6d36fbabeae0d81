//! Restores items of the trash.

use std::collections::{BTreeSet, HashMap};

use cluster_api::{Error, Result};
use cluster_types::{Cid, ContentState, Pin, PublishedName, RestoredItem, Title};
use folders::{EventKind, Folder, Removal, Step};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use state::removed::{Log, holds_history};

use super::claims::MAX_CONCURRENT_WRITES;
use super::folder::{Relation, Stages, TrashedFolder, pins_of};
use super::id::{Wanted, file_id};
use super::list::path_in;
use super::not_in_trash;
use super::pins::TrashedPin;
use crate::View;
use crate::folders::Settings;
use crate::names::FolderId;
use crate::undo::{Forgotten, Restorer, content_is_gone};

/// Number of times that the files of a folder are looked up, because one has left the trash meanwhile.
const MAX_ATTEMPTS: usize = 3;

/// Where an item is now.
pub(super) struct Restored {
    pub(super) path: String,
    pub(super) content: Option<ContentState>,
}

/// By the IDs of the items.
type Results = HashMap<String, Result<Restored>>;

impl View {
    /// Folders come first, because the files that were removed from them return into them.
    pub(super) async fn restore_items(&self, ids: Vec<String>) -> Result<Vec<RestoredItem>> {
        let wanted = Wanted::new(&ids);
        let mut results = Results::new();

        if wanted.has_folders() && !self.caller.is_guest {
            for (folder, logged) in self.inventory().await?.removed() {
                if wanted.has(&folder.trash_id) {
                    let result = self.restore_folder(&folder, &logged, false).await;
                    results.insert(folder.trash_id, result);
                }
            }
        }

        for folder in self.folders_for(&wanted).await? {
            match Box::pin(self.restore_files(&folder, &wanted)).await {
                Ok(restored) => results.extend(restored),
                Err(cause) => {
                    for id in wanted.files_of(folder.id()) {
                        results.entry(id).or_insert_with(|| Err(cause.clone()));
                    }
                }
            }
        }

        let pins = stream::iter(self.find_pins(&wanted).await?);
        let pins = pins.map(|pin| self.restore_trashed_pin(pin));
        let pins: Results = pins.buffer_unordered(MAX_CONCURRENT_WRITES).collect().await;
        results.extend(pins);

        Ok(ids.into_iter().map(|id| describe(id, &results)).collect())
    }

    async fn restore_trashed_pin(&self, pin: TrashedPin) -> (String, Result<Restored>) {
        let item = pin.item;
        let restorer = Restorer {
            log: self.removal_log(),
            caller: self.caller.clone(),
            needs_content: false,
            takes_folders: false,
        };

        let result = Box::pin(self.layer.undo.restore(&restorer, item.cid)).await;
        let result = result.map(|restored| Restored {
            path: item.path,
            content: Some(restored.content),
        });
        (item.id, result)
    }

    /// Restores the wanted files of one folder in one version.
    async fn restore_files(&self, folder: &PublishedName, wanted: &Wanted) -> Result<Results> {
        for _ in 1..MAX_ATTEMPTS {
            match self.try_restore_files(folder, wanted).await {
                Err(cause) if cause.is_not_found() => {}
                result => return result,
            }
        }
        self.try_restore_files(folder, wanted).await
    }

    async fn try_restore_files(&self, folder: &PublishedName, wanted: &Wanted) -> Result<Results> {
        let id = folder.id();
        let found = self.find_removals(folder, wanted).await?;
        let removals: Vec<Removal> = found.into_iter().map(|(_, removal)| removal).collect();
        if removals.is_empty() {
            return Ok(Results::new());
        }

        let mut settings = Settings::default();
        if has_history_elsewhere(id, &self.layer.names.directory.folder_pins(id).await?) {
            let cids: BTreeSet<Cid> = removals.iter().map(|it| it.content.cid).collect();
            settings.also_stored = cids.into_iter().collect();
        }

        // The latest removal comes first, so a directory is back before what had left it earlier.
        let steps = removals.into_iter().map(|it| Step::Restore { key: it.key });
        let target = FolderId::of(folder);
        let changed = self.apply_steps(&target, steps.collect(), &settings, None);

        let mut results = Results::new();
        for event in changed.await?.events {
            if let EventKind::Arrived { source, .. } = &event.kind {
                let restored = Restored {
                    path: path_in(&folder.name, &event.path),
                    content: None,
                };
                results.insert(file_id(id, source), Ok(restored));
            }
        }
        Ok(results)
    }

    /// Restores a folder under a free name. `logged` is what the log of removed pins has of it.
    pub(super) async fn restore_folder(
        &self,
        folder: &TrashedFolder,
        logged: &[Forgotten],
        needs_content: bool,
    ) -> Result<Restored> {
        self.check_publisher(None)?;
        let undo = &self.layer.undo;
        let content = undo.look_for_root(&folder.last_pin(folder.name())).await;
        if needs_content && content == ContentState::Missing {
            return Err(content_is_gone(&folder.name()));
        }

        let target = Box::pin(self.write_folder_back(folder)).await?;
        self.wait_for_record(folder.last.cid).await?;

        // What the log has under the earlier ID would look like another removed folder.
        if target.id != folder.id() || folder.stamp.is_none() {
            undo.forget_claims(&Log::Cluster, logged).await?;
        }
        Ok(Restored {
            path: target.name,
            content: Some(content),
        })
    }

    async fn write_folder_back(&self, listed: &TrashedFolder) -> Result<FolderId> {
        let trash = &self.layer.trash;
        let _naming = trash.naming.lock().await;
        let folder = match listed.stamp {
            Some(stamp) => trash.wrapped_folder(listed.id(), stamp).await?,
            None => Some(listed.clone()),
        };
        let folder = folder.ok_or_else(|| not_in_trash(&listed.trash_id))?;

        let target = self.target_for(&folder).await?;
        let needs_title = !target.exists && folder.name_under(&target.id) != target.name;
        let title = needs_title.then(|| {
            let earlier = folder.published.title().map_or(0, |title| title.stamp);
            Title {
                stamp: self.layer.names.stamp_above(earlier),
                name: target.name.clone(),
            }
        });

        let title = title.as_ref();
        match folder.stamp {
            Some(stamp) => {
                let restore = trash.bring_back(&folder, stamp, &target.id, title, &self.caller);
                restore.await?;
            }
            None => self.put_logged_back(&folder, &target.id, title).await?,
        }

        // The versions of a site have no record that could take a title.
        if needs_title && folder.published.latest.is_none() {
            let site = FolderId {
                id: target.id.clone(),
                name: target.id.clone(),
                exists: true,
            };
            let name = target.name.clone();
            let steps = vec![Step::Rename { name }];
            self.apply_steps(&site, steps, &Settings::default(), None)
                .await?;
        }
        Ok(target)
    }

    /// Returns where a folder returns. That exists only if the folder is a part of it.
    async fn target_for(&self, folder: &TrashedFolder) -> Result<FolderId> {
        let publisher = &self.layer.names;
        let id = folder.id();
        let live = publisher.directory.get(id).await?;
        if (live.as_ref()).is_some_and(|live| folder.relation_to(live) != Relation::Unrelated) {
            return Ok(FolderId {
                id: id.to_owned(),
                name: publisher.directory.name_of(id).await?,
                exists: true,
            });
        }

        // Under its own ID, the items in its trash keep their IDs too.
        let mut target = publisher.free_name(folder.name()).await?;
        if live.is_none() && target.name == folder.name() {
            id.clone_into(&mut target.id);
        }
        Ok(target)
    }

    async fn put_logged_back(
        &self,
        folder: &TrashedFolder,
        id: &str,
        title: Option<&Title>,
    ) -> Result<()> {
        let undo = &self.layer.undo;
        let stages = Stages::of(&folder.published, folder.pins_under(id, title));
        for pins in stages.in_order_of_writing() {
            let writes = stream::iter(pins).map(|pin| undo.put_back(pin, &self.caller));
            let writes = writes.buffer_unordered(MAX_CONCURRENT_WRITES);
            writes.try_collect::<()>().await?;
        }

        // The links of release 0.4.0 name the ID, which may belong to another folder now.
        if id == folder.id() {
            for pin in &folder.pins {
                Box::pin(self.layer.shares.on_restored(pin, &self.caller.notice)).await?;
            }
        }
        Ok(())
    }
}

/// Returns whether some peer of a folder's latest version may lack a part of its history.
fn has_history_elsewhere(id: &str, pins: &[Pin]) -> bool {
    let folder = Folder::of(id, pins);
    let Some(placement) = folder.latest().map(|latest| &latest.placement) else {
        return false;
    };

    let pins = pins_of(id, pins);
    let mut history = pins.iter().flat_map(Pin::claims).filter(holds_history);
    history.any(|claim| {
        let is_everywhere = claim.factors().1 < 0;
        let has_all_peers = placement.peers.iter().all(|it| claim.peers.contains(it));
        !is_everywhere && (placement.peers.is_empty() || !has_all_peers)
    })
}

fn describe(id: String, results: &Results) -> RestoredItem {
    let mut item = RestoredItem::default();
    match results.get(&id) {
        Some(Ok(restored)) => {
            item.path.clone_from(&restored.path);
            item.content = restored.content;
        }
        Some(Err(Error { message, .. })) => item.error.clone_from(message),
        None => item.error = not_in_trash(&id).message,
    }
    item.id = id;
    item
}
