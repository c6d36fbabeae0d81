//! Turns the changes of a request into a [`Plan`], and refuses those that cannot be made. It changes
//! nothing.

use std::collections::{HashMap, HashSet};

use cluster_api::{Error, Result};
use cluster_types::{Cid, FolderChange, MAX_FOLDER_CHANGES, TreeChange, TreeRequest};
use folders::{Folder, FolderPath, Host as _, Job, Names, Step, check_steps};
use peer::refuse_follower;

use super::path::TreePath;
use super::plan::{Action, Batch, Need, Plan, Removal, in_order};
use super::reading::not_replicated;
use crate::View;
use crate::folders::{Settings, check_request, no_folder};

/// Maximum number of folders that one request names.
const MAX_FOLDERS: usize = 1000;

pub(super) struct Planner<'a> {
    pub(super) view: &'a View,
    pub(super) batches: Vec<Batch>,
    pub(super) actions: Vec<Action>,
    pub(super) force: bool,
    /// The index of each folder's batch, by its key.
    indexes: HashMap<String, usize>,
    /// The keys of the names that an action removes, frees or gives.
    settled: HashSet<String>,
    /// The number of changes whose target is in each folder, by its key.
    n_sources: HashMap<String, usize>,
    /// Resolving a path needs only a root, so one job remembers the directories of all folders.
    resolver: Job<'a>,
}

impl View {
    pub(super) async fn plan_changes(
        &self,
        request: TreeRequest,
        has_upload: bool,
    ) -> Result<Plan> {
        let n_changes = request.changes.len();
        if !(1..=MAX_FOLDER_CHANGES).contains(&n_changes) {
            return Err(Error::bad_request(format!(
                "a request must have 1 to {MAX_FOLDER_CHANGES} changes, not {n_changes}"
            )));
        }

        let mut planner = Planner::new(self)?;
        planner.force = request.force;
        for target in request.changes.iter().filter_map(target_of) {
            let key = TreePath::parse(target)?.folder_key();
            *planner.n_sources.entry(key).or_default() += 1;
        }
        for (position, change) in request.changes.into_iter().enumerate() {
            Box::pin(planner.add(position, change)).await?;
        }

        let settings = Settings {
            expect: request.expect,
            keep: request.keep,
            options: request.options,
            ..Settings::default()
        };
        Box::pin(planner.finish(settings, has_upload)).await
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(view: &'a View) -> Result<Self> {
        refuse_follower(&view.peer.config)?;
        Ok(Self {
            view,
            batches: Vec::new(),
            actions: Vec::new(),
            force: false,
            indexes: HashMap::new(),
            settled: HashSet::new(),
            n_sources: HashMap::new(),
            resolver: view.layer.host.job(""),
        })
    }

    async fn add(&mut self, position: usize, change: TreeChange) -> Result<()> {
        let parse = |text: String| TreePath::parse(&text);
        match change {
            TreeChange::Put { from, to } => self.add_put(from, &parse(to)?).await,
            TreeChange::Mkdir { path, may_exist } => self.add_mkdir(&parse(path)?, may_exist).await,
            TreeChange::Move { from, to, replace } => {
                Box::pin(self.add_move(&parse(from)?, &parse(to)?, replace)).await
            }
            TreeChange::Copy { from, to, at } => {
                Box::pin(self.add_copy(&parse(from)?, &parse(to)?, &at)).await
            }
            TreeChange::Link { cid, name, to } => {
                Box::pin(self.add_link(cid, name, &parse(to)?)).await
            }
            TreeChange::MovePin {
                cid,
                name,
                to,
                replace,
            } => Box::pin(self.add_pin_move(cid, name, &parse(to)?, replace)).await,
            TreeChange::Remove {
                path,
                recursive,
                all_versions,
            } => {
                let removal = Removal {
                    position,
                    is_for_good: all_versions,
                };
                Box::pin(self.add_removal(&parse(path)?, recursive, removal)).await
            }
            TreeChange::Require { path, cids } => {
                let path = parse(path)?;
                let batch = self.target_batch(&path).await?;
                let path = path.text;
                self.batches[batch].steps.push(Step::Require { path, cids });
                Ok(())
            }
            _ => Err(Error::bad_request(
                "this peer does not know that kind of change",
            )),
        }
    }

    async fn add_put(&mut self, from: String, to: &TreePath) -> Result<()> {
        let batch = self.target_batch(to).await?;
        if !FolderPath::parse(&from)?.has_dot {
            self.refuse_file_name(batch, to)?;
        }

        let put = FolderChange::Put {
            from,
            to: to.text.clone(),
        };
        self.push(batch, Step::Change(put), to);
        Ok(())
    }

    async fn add_mkdir(&mut self, path: &TreePath, may_exist: bool) -> Result<()> {
        let batch = self.target_batch(path).await?;
        if !may_exist && self.batches[batch].opened.folder.exists {
            if path.is_folder() {
                return Err(exists_already(path));
            }
            self.batches[batch].need(path, Need::Nothing);
        }

        let mkdir = FolderChange::Mkdir {
            path: path.text.clone(),
            may_exist,
        };
        self.push(batch, Step::Change(mkdir), path);
        Ok(())
    }

    pub(super) async fn add_removal(
        &mut self,
        path: &TreePath,
        is_recursive: bool,
        removal: Removal,
    ) -> Result<()> {
        if removal.is_for_good || path.is_folder() {
            self.view.check_publisher(None)?;
        }
        let batch = self.source_batch(path).await?;
        if path.is_folder() {
            return self.remove_folder(batch, path, is_recursive, removal).await;
        }

        // What was removed earlier is still in the history, and is deleted from that.
        let is_untouched = !self.batches[batch].touched.overlaps(&path.inner);
        if removal.is_for_good && is_untouched && self.find(batch, path).await?.is_none() {
            let batch = &mut self.batches[batch];
            let job = self.view.layer.host.job(&batch.opened.folder.id);
            batch.ended.extend(job.ended_at(&path.inner).await?);
            return Ok(());
        }

        let need = if is_recursive {
            Need::Anything
        } else {
            Need::NoEntries
        };
        self.batches[batch].need(path, need);
        self.batches[batch].removals.push(removal);

        let remove = FolderChange::Remove {
            path: path.text.clone(),
            recursive: is_recursive,
            expect: String::new(),
        };
        self.push(batch, Step::Change(remove), path);
        Ok(())
    }

    async fn remove_folder(
        &mut self,
        batch: usize,
        path: &TreePath,
        is_recursive: bool,
        removal: Removal,
    ) -> Result<()> {
        if path.inner.has_dot {
            return Err(Error::bad_request(format!(
                "the entries of {path} are removed by their paths, and the folder by its name alone"
            )));
        }

        let name = self.batches[batch].opened.folder.name.clone();
        self.view.refuse_followed(&name)?;
        if !is_recursive {
            let root = self.root(batch).await?;
            if self.batches[batch].has_changes() || self.has_entries(root).await? {
                return Err(Error::bad_request(format!(
                    "{path} is a folder that is not empty; remove it with `rm -r`"
                )));
            }
        }

        self.settle(path)?;
        self.actions.push(Action::Remove(name, removal));
        Ok(())
    }

    /// Adds a step that changes what is at a path.
    pub(super) fn push(&mut self, batch: usize, step: Step, changed: &TreePath) {
        let batch = &mut self.batches[batch];
        batch.steps.push(step);
        batch.touched.add(&changed.inner);
    }

    /// Returns the batch of a folder that may be new.
    pub(super) async fn target_batch(&mut self, path: &TreePath) -> Result<usize> {
        self.batch(path, true).await
    }

    /// Returns the batch of a folder that must exist.
    pub(super) async fn source_batch(&mut self, path: &TreePath) -> Result<usize> {
        let index = self.batch(path, false).await?;
        let batch = &self.batches[index];
        if !batch.opened.folder.exists && !batch.has_changes() {
            return Err(no_folder(&path.folder));
        }
        Ok(index)
    }

    async fn batch(&mut self, path: &TreePath, may_be_new: bool) -> Result<usize> {
        let key = path.folder_key();
        if self.settled.contains(&key) {
            return Err(settled_earlier(path));
        }
        if let Some(index) = self.indexes.get(&key) {
            return Ok(*index);
        }

        self.view.check_reader(&path.folder)?;
        self.view.check_publisher(Some(&path.folder))?;
        if self.batches.len() == MAX_FOLDERS {
            return Err(Error::bad_request(format!(
                "a request may name {MAX_FOLDERS} folders, and {path} is one more"
            )));
        }

        let opened = if may_be_new {
            Box::pin(self.view.open_folder(&path.folder)).await?
        } else {
            Box::pin(self.view.open_existing(&path.folder)).await?
        };
        self.indexes.insert(key, self.batches.len());
        self.batches.push(Batch::new(opened));
        Ok(self.batches.len() - 1)
    }

    /// Keeps later changes from naming a folder, because actions come after all batches.
    pub(super) fn settle(&mut self, path: &TreePath) -> Result<()> {
        if self.settled.insert(path.folder_key()) {
            Ok(())
        } else {
            Err(settled_earlier(path))
        }
    }

    /// Returns whether an earlier change has named a folder.
    pub(super) fn has_batch(&self, path: &TreePath) -> bool {
        self.indexes.contains_key(&path.folder_key())
    }

    /// Returns whether a target is a bare name that no folder has yet.
    pub(super) fn is_new_name(&self, batch: usize, to: &TreePath) -> bool {
        let batch = &self.batches[batch];
        to.is_bare && !batch.opened.folder.exists && !batch.has_changes()
    }

    /// Returns whether a directory that goes to a target becomes a new folder.
    pub(super) fn makes_folder(&self, batch: usize, to: &TreePath) -> bool {
        self.is_new_name(batch, to) && self.n_sources.get(&to.folder_key()) == Some(&1)
    }

    /// Refuses a new name that looks like that of a file.
    pub(super) fn refuse_file_name(&self, batch: usize, to: &TreePath) -> Result<()> {
        if self.is_new_name(batch, to) && to.folder.contains('.') {
            return Err(needs_slash(to));
        }
        Ok(())
    }

    /// Returns the root of a folder, with the changes that any member has acknowledged.
    pub(super) async fn root(&mut self, batch: usize) -> Result<Cid> {
        let batch = &mut self.batches[batch];
        if let Some(root) = batch.root {
            return Ok(root);
        }

        let folder = &batch.opened.folder;
        let stored = Folder::of(&folder.id, &self.view.layer.host.pins(&folder.id).await?);
        if !stored.exists() {
            return Err(no_folder(&folder.name));
        }

        let latest = stored
            .latest()
            .ok_or_else(|| not_replicated(&folder.name))?;
        batch.root = Some(latest.cid);
        Ok(latest.cid)
    }

    /// Returns the stored spelling and the content of a path, as they are before the request.
    pub(super) async fn find(
        &mut self,
        batch: usize,
        path: &TreePath,
    ) -> Result<Option<(Names, Cid)>> {
        let root = self.root(batch).await?;
        Ok(self.resolver.resolve(root, &path.inner).await?)
    }

    async fn has_entries(&self, cid: Cid) -> folders::Result<bool> {
        let editor = self.view.layer.host.editor();
        Ok(editor.is_directory(cid).await? && !editor.is_empty(cid).await?)
    }

    /// Checks the request as a whole, and orders its batches.
    pub(super) async fn finish(mut self, settings: Settings, has_upload: bool) -> Result<Plan> {
        self.check_settings(&settings)?;
        let n_uploads = self.batches.iter().filter(|it| it.has_put()).count();
        if n_uploads > 1 {
            return Err(Error::bad_request(
                "the files of one request go into one folder",
            ));
        }
        if n_uploads == 0 && has_upload {
            return Err(Error::bad_request("no change puts the uploaded files"));
        }

        for batch in self.batches.iter().filter(|it| !it.steps.is_empty()) {
            if !batch.has_changes() {
                check_steps(&batch.steps, false)?;
                continue;
            }

            check_request(&batch.steps, &settings, has_upload && batch.has_put())?;
            let folder = &batch.opened.folder;
            if !folder.exists {
                let refusal = self
                    .view
                    .refuse_other_namesake(&folder.name, batch.namesake);
                Box::pin(refusal).await?;
            }
        }

        // A single folder refuses its steps as a whole by itself.
        if self.batches.iter().filter(|it| it.has_changes()).count() > 1 {
            for batch in 0..self.batches.len() {
                self.check_needs(batch).await?;
            }
        }

        Ok(Plan {
            batches: in_order(self.batches)?,
            actions: self.actions,
            settings,
        })
    }

    /// Refuses settings that no folder would take.
    fn check_settings(&self, settings: &Settings) -> Result<()> {
        let n_targets = self.batches.iter().filter(|it| it.is_target()).count();
        let n_changed = self.batches.iter().filter(|it| it.has_changes()).count();
        if settings.expect.is_some() && (n_targets, n_changed) != (1, 1) {
            return Err(Error::bad_request(
                "expect needs a request that changes paths in a single folder",
            ));
        }

        if n_targets == 0 && settings.has_options() {
            return Err(Error::bad_request(
                "keep and the options of a pin need a request that changes a path in a folder",
            ));
        }
        Ok(())
    }

    async fn check_needs(&mut self, batch: usize) -> Result<()> {
        if !self.batches[batch].opened.folder.exists {
            return Ok(());
        }

        for (path, need) in std::mem::take(&mut self.batches[batch].needs) {
            match (self.find(batch, &path).await?, need) {
                (None, Need::Anything | Need::NoEntries) => return Err(path.absent()),
                (Some(_), Need::Nothing) => return Err(exists_already(&path)),
                (Some((_, cid)), Need::NoEntries) if self.has_entries(cid).await? => {
                    return Err(Error::bad_request(format!(
                        "{path} is a directory that is not empty; remove it with `rm -r`"
                    )));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn target_of(change: &TreeChange) -> Option<&str> {
    match change {
        TreeChange::Put { to, .. }
        | TreeChange::Move { to, .. }
        | TreeChange::Copy { to, .. }
        | TreeChange::Link { to, .. }
        | TreeChange::MovePin { to, .. } => Some(to),
        _ => None,
    }
}

fn exists_already(path: &TreePath) -> Error {
    Error::bad_request(format!("{path} exists already"))
}

fn settled_earlier(path: &TreePath) -> Error {
    Error::bad_request(format!(
        "an earlier change of the request removes or renames the folder of {path}"
    ))
}

pub(super) fn needs_slash(to: &TreePath) -> Error {
    Error::bad_request(format!(
        "there is no folder {to}, and files cannot lie at the top; to create it, write {}/",
        to.folder
    ))
}
