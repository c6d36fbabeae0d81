//! Carries out a [`Plan`]: its requirements, then one version of each folder, then its actions.

use cluster_api::{Code, Error, Files as _, FolderUpload, Result};
use cluster_types::{ChangedFolder, ChangedTree, Cid, Deletion};
use folders::{EventKind, Folder, Host as _, Step, Target};
use peer::writes::{Change, Request};
use state::consensus::operation;

use super::moving::own_parties;
use super::path::TreePath;
use super::plan::{Action, Batch, Plan, Removal, is_requirement};
use super::planning::Planner;
use crate::View;
use crate::folders::{Changed, Settings, describe, no_folder};
use crate::names::FolderId;
use crate::trash::file_id;

/// What a request has done so far.
#[derive(Default)]
struct Done {
    changed: ChangedTree,
    /// The IDs in the trash, each with the position of its change.
    removed: Vec<(usize, String)>,
    /// The names of the folders that have changed.
    names: Vec<String>,
}

impl Done {
    /// Records the result of a batch. Returns what must be deleted for good.
    fn add_version(&mut self, id: &str, changed: Changed, removals: Vec<Removal>) -> Vec<Target> {
        let mut removals = removals.into_iter();
        let mut targets = Vec::new();
        for event in &changed.events {
            let EventKind::Removed { is_replaced, .. } = event.kind else {
                continue;
            };

            let removal = if is_replaced { None } else { removals.next() };
            match removal {
                Some(removal) if removal.is_for_good => targets.push(Target::removal(&event.key)),
                _ if !changed.has_trash => {}
                Some(removal) => self
                    .removed
                    .push((removal.position, file_id(id, &event.key))),
                None => self.changed.replaced.push(file_id(id, &event.key)),
            }
        }

        self.names.push(changed.folder.version.name.clone());
        self.changed.folders.push(changed.folder);
        targets
    }

    fn add_deletion(&mut self, part: Deletion) {
        for folder in &mut self.changed.folders {
            let remaining = &mut folder.remaining_links;
            remaining.retain(|link| !part.ended_links.contains(link));
        }

        let all = self.changed.deletion.get_or_insert_default();
        all.n_deleted += part.n_deleted;
        add_new(&mut all.ended_links, part.ended_links);
        add_new(&mut all.still_needed_by, part.still_needed_by);
        add_new(&mut all.unreached, part.unreached);
        all.errors.extend(part.errors);
    }

    /// Forgets the version that a folder had before it was renamed or removed.
    fn on_name_ended(&mut self, name: &str) {
        let folders = &mut self.changed.folders;
        for folder in folders.extract_if(.., |it| it.version.name == name) {
            self.changed.ended_links.extend(folder.ended_links);
        }
        add_new(&mut self.names, vec![name.to_owned()]);
    }

    /// Makes an error say what has been changed before it.
    fn explain(&self, cause: Error) -> Error {
        if self.names.is_empty() {
            return cause;
        }

        let Error { code, message, .. } = cause.after_other_writes();
        let names = self.names.join(", ");
        Error::new(
            code,
            format!("{message}; the request has changed {names} before that"),
        )
    }
}

fn add_new(known: &mut Vec<String>, texts: Vec<String>) {
    for text in texts {
        if !known.contains(&text) {
            known.push(text);
        }
    }
}

impl View {
    pub(super) async fn carry_out(
        &self,
        plan: Plan,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedTree> {
        let mut done = Done::default();
        let result = self.take_steps(plan, upload, &mut done).await;
        result.map_err(|cause| done.explain(cause))?;

        done.removed.sort_by_key(|(position, _)| *position);
        done.changed.removed = done.removed.into_iter().map(|(_, id)| id).collect();
        Ok(done.changed)
    }

    async fn take_steps(
        &self,
        plan: Plan,
        mut upload: Option<FolderUpload>,
        done: &mut Done,
    ) -> Result<()> {
        // The first folder that changes tests its requirements together with its steps.
        let first = plan.batches.iter().position(Batch::has_changes);
        for (index, batch) in plan.batches.iter().enumerate() {
            if Some(index) != first {
                Box::pin(self.check_requirements(batch)).await?;
            }
        }

        for batch in plan.batches {
            let upload = upload.take_if(|_| batch.has_put());
            Box::pin(self.apply_batch(batch, &plan.settings, upload, done)).await?;
        }
        for action in plan.actions {
            Box::pin(self.take_action(action, done)).await?;
        }
        Ok(())
    }

    /// Tests the requirements that come before the changes of a folder. That makes no version.
    async fn check_requirements(&self, batch: &Batch) -> Result<()> {
        let leading = batch.steps.iter().take_while(|step| is_requirement(step));
        let steps: Vec<Step> = leading.cloned().collect();
        let folder = &batch.opened.folder;

        if !folder.exists {
            let needs_content =
                |step: &Step| matches!(step, Step::Require { cids, .. } if !cids.is_empty());
            if steps.iter().any(needs_content) {
                return Err(Error::new(Code::Changed, no_folder(&folder.name).message));
            }
        } else if !steps.is_empty() {
            self.apply_to(&batch.opened, steps, &Settings::default(), None)
                .await?;
        }
        Ok(())
    }

    async fn apply_batch(
        &self,
        mut batch: Batch,
        settings: &Settings,
        upload: Option<FolderUpload>,
        done: &mut Done,
    ) -> Result<()> {
        let mut targets = std::mem::take(&mut batch.ended);
        if batch.has_changes() {
            // The folders that this request has created count towards the limit.
            if !batch.opened.folder.exists && !done.names.is_empty() {
                batch.opened = self.open_folder(&batch.opened.folder.name).await?;
            }

            let unchanged = Settings::default();
            let settings = if batch.is_target() {
                settings
            } else {
                &unchanged
            };
            let changed = Box::pin(self.apply_to(&batch.opened, batch.steps, settings, upload));
            let id = &batch.opened.folder.id;
            targets.extend(done.add_version(id, changed.await?, batch.removals));
        }

        if !targets.is_empty() {
            let id = &batch.opened.folder.id;
            done.add_deletion(Box::pin(self.purge_files(id, targets, true)).await?);
        }
        Ok(())
    }

    async fn take_action(&self, action: Action, done: &mut Done) -> Result<()> {
        match action {
            Action::Rename { from, to, force } => {
                let renamed = Box::pin(self.rename_folder(&from, &to, force)).await?;
                done.on_name_ended(&from);
                done.changed.folders.push(renamed);
            }
            Action::Remove(name, removal) => {
                let removed = Box::pin(self.remove_folder(&name)).await?;
                done.on_name_ended(&name);
                done.changed.ended_links.extend(removed.ended_links);

                if removal.is_for_good {
                    done.add_deletion(Box::pin(self.delete_items(vec![removed.trash_id])).await?);
                } else {
                    done.removed.push((removal.position, removed.trash_id));
                }
            }
            Action::ReleasePin(cid, name) => match self.release_moved(cid, name).await {
                // The request has named it twice, or somebody has just removed it.
                Err(cause) if cause.is_not_found() => {}
                result => result?,
            },
        }
        Ok(())
    }

    /// Takes a name from a pin that a folder has got, or without one ends the caller's claims.
    async fn release_moved(&self, cid: Cid, name: Option<String>) -> Result<()> {
        if let Some(name) = name {
            return self.remove_pin_name(cid, &name).await.map(drop);
        }

        let party = &self.caller.party;
        let pin = self.peer.reader.get_local(&cid)?;
        let parties = pin.map(|pin| own_parties(&pin, party)).unwrap_or_default();
        if parties.is_empty() {
            return Ok(());
        }

        // Claims that are given up first do not land in the trash, which lists no moves.
        let giving_up = Request::new(cid, party.clone(), Change::GiveUp(parties.clone()));
        operation(self.peer.writer.apply(self.caller.sign(giving_up))).await?;
        let ending = Request::new(cid, party.clone(), Change::EndClaims(parties));
        Box::pin(self.end_claims(ending)).await.map(drop)
    }

    /// Deletes a path in a folder for good.
    pub(crate) async fn purge(
        &self,
        name: &str,
        text: &str,
        is_recursive: bool,
    ) -> Result<ChangedFolder> {
        let path = TreePath::in_folder(name, text)?;
        if path.is_folder() {
            return Err(Error::bad_request(
                "the top of the folder cannot be removed; `rm -r` removes the whole folder",
            ));
        }

        let mut planner = Planner::new(self)?;
        let removal = Removal {
            position: 0,
            is_for_good: true,
        };
        Box::pin(planner.add_removal(&path, is_recursive, removal)).await?;
        let batch = planner.source_batch(&path).await?;
        let folder = planner.batches[batch].opened.folder.clone();

        let plan = Box::pin(planner.finish(Settings::default(), false)).await?;
        let mut done = Box::pin(self.carry_out(plan, None)).await?;
        let deletion = done.deletion.unwrap_or_default();
        if !deletion.errors.is_empty() {
            return Err(Error::internal(deletion.errors.join("; ")));
        }

        let mut changed = match done.folders.pop() {
            Some(changed) => changed,
            None => self.latest_version(&folder).await?,
        };
        add_new(&mut changed.ended_links, deletion.ended_links);
        Ok(changed)
    }

    async fn latest_version(&self, folder: &FolderId) -> Result<ChangedFolder> {
        let stored = Folder::of(&folder.id, &self.layer.host.pins(&folder.id).await?);
        let latest = stored.latest().and_then(describe);
        let mut latest = latest.ok_or_else(|| no_folder(&folder.name))?;

        latest.name.clone_from(&folder.name);
        Ok(latest.into())
    }
}
