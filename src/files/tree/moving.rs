//! Plans moves and copies, whose sources can be in another folder or a pin.
//!
//! What moves between folders arrives first, and leaves only if it has not changed meanwhile.

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, ContentPath, FileKind, FolderChange, FolderMoment, MAX_FOLDER_CHANGES, Party, Pin,
    byte_text,
};
use folders::{Departure, Names, Step};
use futures::{StreamExt as _, TryStreamExt as _};

use super::path::{TreePath, quoted};
use super::plan::{Action, Need};
use super::planning::{Planner, needs_slash};

/// The name with which a step copies the entries of a directory.
const ENTRIES: &str = ".";

impl Planner<'_> {
    pub(super) async fn add_move(
        &mut self,
        from: &TreePath,
        to: &TreePath,
        may_replace: bool,
    ) -> Result<()> {
        let source = self.source_batch(from).await?;
        if from.is_folder() && !from.inner.has_dot {
            return self.rename_folder(source, from, to).await;
        }

        let target = self.target_batch(to).await?;
        if self.is_new_name(target, to) {
            let (_, cid) = self.unchanged(source, from).await?;
            let is_directory = self.view.layer.host.is_directory(cid).await?;
            if from.inner.has_dot || !is_directory || !self.makes_folder(target, to) {
                return Err(needs_slash(to));
            }
        }
        if !from.inner.has_dot {
            return self
                .move_one((source, from), (target, to), may_replace)
                .await;
        }

        let to = to.as_directory()?;
        for name in self.names_in(source, from).await? {
            let from = from.join(&name);
            self.move_one((source, &from), (target, &to), may_replace)
                .await?;
        }
        Ok(())
    }

    async fn rename_folder(&mut self, source: usize, from: &TreePath, to: &TreePath) -> Result<()> {
        self.view.check_publisher(None)?;

        let directory = &self.view.layer.names.directory;
        let is_free =
            to.is_bare && !self.has_batch(to) && directory.find(&to.folder).await?.is_none();
        if !is_free && from.folder_key() == to.folder_key() {
            return Err(Error::bad_request(format!(
                "cannot move {from} into itself"
            )));
        }
        if !is_free {
            return Err(Error::bad_request(format!(
                "{from} is a folder, which cannot go into {to}; rename it with a name that is free, \
                 or move what is in it by giving {}",
                quoted(&format!("{}/.", from.folder))
            )));
        }

        self.settle(from)?;
        self.settle(to)?;
        self.actions.push(Action::Rename {
            from: self.batches[source].opened.folder.name.clone(),
            to: to.folder.clone(),
            force: self.force,
        });
        Ok(())
    }

    /// Moves a path in one batch's folder to a path in another's, or in the same.
    async fn move_one(
        &mut self,
        (source, from): (usize, &TreePath),
        (target, to): (usize, &TreePath),
        may_replace: bool,
    ) -> Result<()> {
        if source == target {
            let step = move_inside(from.text.clone(), to.text.clone(), may_replace);
            self.batches[source].need(from, Need::Anything);
            self.batches[source].touched.add(&from.inner);
            self.push(source, step, to);
            return Ok(());
        }

        self.view.check_publisher(None)?;
        let (names, cid) = self.unchanged(source, from).await?;
        let key = hex::encode(rand::random::<[u8; 12]>());

        let departure = Departure {
            folder: self.batches[source].opened.folder.id.clone(),
            key: key.clone(),
        };
        let name = if self.makes_folder(target, to) {
            ENTRIES.to_owned()
        } else {
            self.last_name(source, &names)
        };
        let arrive = Step::Arrive {
            cid,
            name,
            to: to.text.clone(),
            replace: may_replace,
            from: Some(departure),
        };
        self.push(target, arrive, to);

        let leave = Step::Leave {
            path: from.text.clone(),
            expect: cid,
            key,
        };
        self.push(source, leave, from);
        self.batches[source].after.insert(target);
        Ok(())
    }

    pub(super) async fn add_copy(
        &mut self,
        from: &TreePath,
        to: &TreePath,
        at: &str,
    ) -> Result<()> {
        let moment = (!at.is_empty()).then(|| FolderMoment::parse(at, Time::now()));
        let moment = moment.transpose().map_err(Error::bad_request)?;
        let source = self.source_batch(from).await?;
        let target = self.target_batch(to).await?;

        if source != target {
            self.view.check_publisher(None)?;
        } else if moment.is_none() {
            let copy = FolderChange::Copy {
                from: from.text.clone(),
                to: to.text.clone(),
            };
            self.batches[source].need(from, Need::Anything);
            self.push(source, Step::Change(copy), to);
            return Ok(());
        }

        let (names, cid) = match moment {
            Some(moment) => self.earlier(source, from, moment).await?,
            None => self.unchanged(source, from).await?,
        };
        let host = &self.view.layer.host;
        let takes_entries =
            from.inner.has_dot || self.makes_folder(target, to) && host.is_directory(cid).await?;
        let name = if takes_entries {
            ENTRIES.to_owned()
        } else {
            self.refuse_file_name(target, to)?;
            self.last_name(source, &names)
        };

        let import = Step::Import {
            cid,
            name,
            to: to.text.clone(),
        };
        self.push(target, import, to);
        Ok(())
    }

    pub(super) async fn add_link(
        &mut self,
        cid: Cid,
        mut name: String,
        to: &TreePath,
    ) -> Result<()> {
        let target = self.target_batch(to).await?;
        self.view.check_publishers_source(&cid).await?;

        if self.makes_folder(target, to) && self.is_known_directory(cid).await? {
            ENTRIES.clone_into(&mut name);
        }
        if name != ENTRIES {
            self.refuse_file_name(target, to)?;
        }

        self.push(target, link(cid, name, to), to);
        Ok(())
    }

    pub(super) async fn add_pin_move(
        &mut self,
        cid: Cid,
        name: String,
        to: &TreePath,
        may_replace: bool,
    ) -> Result<()> {
        let view = self.view;
        view.check_publisher(None)?;
        let target = self.target_batch(to).await?;

        let found = view.peer.file_info.file(cid).await?;
        if own_parties(&found.pin, &view.caller.party).is_empty() {
            return Err(Error::bad_request(format!(
                "{cid} is pinned only for a folder, a site, a guest or another cluster, and cannot \
                 be moved; `cp` copies it"
            )));
        }

        let names = found.pin.names(&found.file);
        if !name.is_empty() && !names.contains(&name) {
            return Err(Error::bad_request(format!(
                "{cid} is not pinned as {}; move it by another name, or by its CID",
                quoted(&name)
            )));
        }

        let step = if self.makes_folder(target, to) && self.is_known_directory(cid).await? {
            if name.is_empty() || name == to.folder {
                self.batches[target].namesake = Some(cid);
            }
            link(cid, ENTRIES.to_owned(), to)
        } else if self.is_new_name(target, to) {
            return Err(needs_slash(to));
        } else {
            let label = if name.is_empty() {
                found.label()
            } else {
                &name
            };
            let last = label.split('/').rfind(|part| !part.is_empty());
            Step::Arrive {
                cid,
                name: byte_text::from_bytes(last.unwrap_or_default().as_bytes()),
                to: to.text.clone(),
                replace: may_replace,
                from: None,
            }
        };
        self.push(target, step, to);

        let keeps_other_names = !name.is_empty() && names.len() > 1;
        let lost_name = keeps_other_names.then_some(name);
        self.actions.push(Action::ReleasePin(cid, lost_name));
        Ok(())
    }

    /// Returns a source as it is before the request. Another folder cannot wait for its changes.
    async fn unchanged(&mut self, source: usize, from: &TreePath) -> Result<(Names, Cid)> {
        if self.batches[source].touched.overlaps(&from.inner) {
            return Err(Error::bad_request(format!(
                "an earlier change of the request concerns {from}; give each source once, or send \
                 the changes one after the other"
            )));
        }

        let (names, cid) = self
            .find(source, from)
            .await?
            .ok_or_else(|| from.absent())?;
        let needs_directory = from.inner.has_slash || from.inner.has_dot;
        if needs_directory && !self.view.layer.host.is_directory(cid).await? {
            return Err(Error::bad_request(format!("{from} is not a directory")));
        }
        Ok((names, cid))
    }

    /// Returns a source as it was at a moment, with the path that was asked for.
    async fn earlier(
        &self,
        source: usize,
        from: &TreePath,
        moment: FolderMoment,
    ) -> Result<(Names, Cid)> {
        let host = &self.view.layer.host;
        let job = host.job(&self.batches[source].opened.folder.id);
        let found = job.at(&from.inner, moment).await?;

        if let Some(until) = found.includes_until {
            return Err(Error::bad_request(format!(
                "release 0.4.0 has not kept {from} exactly as it was then, so it may have files that \
                 were added until {until}; copy single files, or save it with `get --at`"
            )));
        }
        Ok((from.inner.names.clone(), found.cid))
    }

    /// Returns the names in a source directory.
    async fn names_in(&mut self, source: usize, from: &TreePath) -> Result<Vec<Vec<u8>>> {
        self.view.check_publisher(None)?;
        let (segments, _) = self.unchanged(source, from).await?;
        let root = self.root(source).await?;

        let view = self.view;
        let path = ContentPath { root, segments };
        let entries = view.peer.content.list(&view.caller, &path, 0).await?;
        let names = entries.map_ok(|entry| entry.name_bytes());
        let names: Vec<Vec<u8>> = names.take(MAX_FOLDER_CHANGES + 1).try_collect().await?;

        let n_planned: usize = self
            .batches
            .iter()
            .map(|it| it.steps.len())
            .max()
            .unwrap_or(0);
        if n_planned + names.len() > MAX_FOLDER_CHANGES {
            return Err(Error::bad_request(format!(
                "the entries of {from} exceed the {MAX_FOLDER_CHANGES} changes of one request; move \
                 the directory itself"
            )));
        }
        names
            .iter()
            .try_for_each(|name| folders::check_name(name))?;
        Ok(names)
    }

    /// Returns the name that a source has, which may be that of its folder.
    fn last_name(&self, source: usize, names: &Names) -> String {
        match names.last() {
            Some(name) => byte_text::from_bytes(name),
            None => self.batches[source].opened.folder.name.clone(),
        }
    }

    /// Returns whether the cluster has some content, and it is a directory.
    async fn is_known_directory(&self, cid: Cid) -> Result<bool> {
        let view = self.view;
        match view.peer.content.stat(&view.caller, &cid.into()).await {
            Ok(entry) => Ok(entry.kind == FileKind::Directory),
            Err(cause) if cause.is_not_found() => Ok(false),
            Err(cause) => Err(cause),
        }
    }
}

const fn move_inside(from: String, to: String, may_replace: bool) -> Step {
    if may_replace {
        Step::Change(FolderChange::Move { from, to })
    } else {
        Step::Move { from, to }
    }
}

fn link(cid: Cid, name: String, to: &TreePath) -> Step {
    let to = to.text.clone();
    Step::Change(FolderChange::Link { cid, name, to })
}

/// Returns the parties of the claims that end if `party` moves a pin.
pub(super) fn own_parties(pin: &Pin, party: &Party) -> Vec<Party> {
    let is_own = |claim: &Claim| claim.is_released_by(party) && !claim.is_guest;
    let own = pin.claims().into_iter().filter(is_own);
    own.map(|claim| claim.party).collect()
}
