//! Applies the steps of a request to a tree, with the rules of `cp`, `mv` and `rm`.

mod copying;
mod draft;
mod extent;

use std::collections::{BTreeSet, HashMap};

use cluster_types::{Cid, FolderChange, byte_text, parse_cid};
use ipld::edit::{Entries, Item};

pub(crate) use self::draft::Draft;
use crate::error::{Error, Result};
use crate::journal::{Event, EventKind};
use crate::path::{FolderPath, Names, check_name, with_suffix};
use crate::step::{Departure, Step, unknown};
use crate::trash::Removal;

/// A tree while one request changes it.
pub(crate) struct Tree<'a> {
    pub(crate) draft: Draft<'a>,
    /// The ID of the request, from which the keys of its events are derived.
    pub(crate) request: u64,
    /// Whether the folder is being created.
    pub(crate) is_new: bool,
    /// The directory that has the files of the request.
    pub(crate) upload: Option<Cid>,
    /// What the request may restore, by key.
    pub(crate) trash: HashMap<String, Removal>,
    /// The paths at which earlier requests of this version have put something.
    pub(crate) placed_before: &'a BTreeSet<Names>,
    pub(crate) outcome: Outcome,
}

/// What a request has done, besides changing the tree.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) events: Vec<Event>,
    /// The paths at which it has put something.
    pub(crate) placed: BTreeSet<Names>,
    /// Whether it has replaced what no version has yet.
    pub(crate) has_overwritten: bool,
    pub(crate) name: Option<String>,
}

impl Tree<'_> {
    pub(crate) async fn apply(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Change(FolderChange::Put { from, to }) => self.put(from, to).await,
            Step::Change(FolderChange::Copy { from, to }) => self.copy(from, to).await,
            Step::Change(FolderChange::Link { cid, name, to }) => {
                self.link(*cid, name, to, false).await
            }
            Step::Import { cid, name, to } => self.link(*cid, name, to, true).await,
            Step::Change(FolderChange::Mkdir { path, may_exist }) => {
                self.mkdir(path, *may_exist).await
            }
            Step::Change(FolderChange::Move { from, to }) => self.rename(from, to, true).await,
            Step::Move { from, to } => self.rename(from, to, false).await,
            Step::Arrive {
                cid,
                name,
                to,
                replace,
                from,
            } => self.arrive(*cid, name, to, *replace, from.as_ref()).await,
            Step::Leave { path, expect, key } => self.leave(path, *expect, key).await,
            Step::Change(FolderChange::Remove {
                path,
                recursive,
                expect,
            }) => self.remove(path, *recursive, expect).await,
            Step::Restore { key } => self.restore(key).await,
            Step::Require { path, cids } => self.require(path, cids).await,
            Step::Rename { name } => {
                self.outcome.name = Some(name.clone());
                Ok(())
            }
            Step::Change(_) => Err(unknown()),
        }
    }

    async fn rename(&mut self, from: &str, to: &str, may_replace: bool) -> Result<()> {
        let from = self.draft.parse(from).await?;
        let item = self.draft.existing(&from).await?;
        let Some(name) = from.names.last() else {
            return Err(Error::refusal("the top of the folder cannot be moved"));
        };

        let target = self.target(name, &self.draft.parse(to).await?).await?;
        refuse_inside("move", &from, &target)?;
        self.check_moved(item, from.names.len(), &target).await?;
        self.clear_target(&target, item, may_replace).await?;

        self.draft.set(&from, None);
        self.place_at(&target, item);
        self.record(from.names, EventKind::Moved { to: target.names });
        Ok(())
    }

    async fn arrive(
        &mut self,
        cid: Cid,
        name: &str,
        to: &str,
        may_replace: bool,
        from: Option<&Departure>,
    ) -> Result<()> {
        let item = self.linked_item(cid).await?;
        let to = self.draft.parse(to).await?;
        let becomes_folder = name == "." && self.is_new && to.names.is_empty();
        let target = match name {
            _ if becomes_folder => to,
            "" | "." => self.target(cid.to_string().as_bytes(), &to).await?,
            name => self.target(&byte_text::to_bytes(name), &to).await?,
        };

        match from {
            Some(_) => self.check_moved(item, 0, &target).await?,
            None => self.check_whole(item, &target).await?,
        }
        self.clear_target(&target, item, may_replace || becomes_folder)
            .await?;

        self.place_at(&target, item);
        if let Some(Departure { folder, key }) = from.cloned() {
            let arrival = EventKind::Arrived {
                source: key,
                folder: Some(folder),
            };
            self.record(target.names, arrival);
        }
        Ok(())
    }

    /// Makes room for what is moved. A file that is there goes to the trash.
    async fn clear_target(
        &mut self,
        target: &FolderPath,
        item: Item,
        may_replace: bool,
    ) -> Result<()> {
        let Some(existing) = self.draft.find(target).await? else {
            return Ok(());
        };

        let is_directory = self.require_same_kind(existing, item, target).await?;
        if is_directory && !self.draft.job.editor.is_empty(existing.cid).await? {
            return Err(Error::refusal(format!(
                "{target} is a directory that is not empty"
            )));
        }
        if !may_replace {
            return Err(Error::refusal(format!("{target} exists already")));
        }

        // The top of a new folder was never stored.
        if target.names.is_empty() {
            return Ok(());
        }

        self.check_overwrite(target)?;
        let removal = EventKind::Removed {
            content: existing.into(),
            is_replaced: true,
        };
        self.record(target.names.clone(), removal);
        Ok(())
    }

    async fn leave(&mut self, path: &str, expect: Cid, key: &str) -> Result<()> {
        let path = self.removable(path).await?;
        check_unchanged(&path, self.draft.existing(&path).await?, Some(expect))?;

        self.draft.set(&path, None);
        self.outcome.events.push(Event {
            key: key.to_owned(),
            path: path.names,
            kind: EventKind::Left,
        });
        Ok(())
    }

    async fn mkdir(&mut self, path: &str, may_exist: bool) -> Result<()> {
        let path = self.draft.parse(path).await?;
        let Some(is_directory) = self.draft.is_directory(&path).await? else {
            let empty = self.draft.directory(Entries::new())?;
            self.draft.set(&path, Some(empty));
            return Ok(());
        };

        let is_wanted = may_exist || self.is_new && path.names.is_empty();
        if is_wanted && is_directory {
            Ok(())
        } else {
            Err(Error::refusal(format!("{path} exists already")))
        }
    }

    async fn removable(&self, path: &str) -> Result<FolderPath> {
        let path = self.draft.parse(path).await?;
        if path.names.is_empty() {
            return Err(Error::refusal(
                "the top of the folder cannot be removed; `rm -r` removes the whole folder",
            ));
        }
        Ok(path)
    }

    async fn remove(&mut self, path: &str, recursive: bool, expect: &str) -> Result<()> {
        let path = self.removable(path).await?;
        let item = self.draft.existing(&path).await?;
        if !expect.is_empty() {
            check_unchanged(&path, item, parse_cid(expect).ok())?;
        }

        let editor = &self.draft.job.editor;
        if !recursive && editor.is_directory(item.cid).await? && !editor.is_empty(item.cid).await? {
            return Err(Error::refusal(format!(
                "{path} is a directory that is not empty; remove it with `rm -r`"
            )));
        }

        self.draft.set(&path, None);
        let removal = EventKind::Removed {
            content: item.into(),
            is_replaced: false,
        };
        self.record(path.names, removal);
        Ok(())
    }

    /// Puts something back at its path. A name on it that is taken gets a suffix.
    async fn restore(&mut self, key: &str) -> Result<()> {
        let removal = self.trash.remove(key);
        let removal = removal.ok_or_else(|| Error::absent("it is no longer in the trash"))?;

        let mut target = FolderPath::default();
        for (depth, name) in (1..).zip(&removal.path) {
            let mut path = self.draft.entry(&target, name).await?;
            for n in 1_u32.. {
                match self.draft.is_directory(&path).await? {
                    None => break,
                    Some(true) if depth < removal.path.len() => break,
                    Some(_) => path = self.draft.entry(&target, &restored_name(name, n)).await?,
                }
            }
            target = path;
        }

        self.place_at(&target, removal.content.into());
        let arrival = EventKind::Arrived {
            source: removal.key,
            folder: None,
        };
        self.record(target.names, arrival);
        Ok(())
    }

    async fn require(&mut self, path: &str, cids: &[String]) -> Result<()> {
        let path = self.draft.parse(path).await?;
        let found = self.draft.find(&path).await?;
        let is_wanted = |item: Item| {
            let mut wanted = cids.iter();
            wanted.any(|text| text == "*" || parse_cid(text).ok() == Some(item.cid))
        };

        match found.filter(|_| !self.is_new) {
            None if cids.is_empty() => Ok(()),
            None => Err(Error::changed(format!("{path} does not exist"))),
            Some(item) if is_wanted(item) => Ok(()),
            Some(item) => Err(Error::changed(format!("{path} is now {}", item.cid))),
        }
    }

    /// Returns where a source called `name` goes.
    async fn target(&self, name: &[u8], to: &FolderPath) -> Result<FolderPath> {
        let goes_inside = match self.draft.is_directory(to).await? {
            Some(true) => true,
            Some(false) if to.has_slash || to.has_dot => return Err(not_a_directory(to)),
            Some(false) => false,
            None => to.has_slash || to.has_dot,
        };
        if !goes_inside {
            return Ok(FolderPath::of(to.names.clone()));
        }

        check_name(name)?;
        let target = self.draft.entry(to, name).await?;
        target.check_room(0, 0)?;
        Ok(target)
    }

    /// Fails unless both are files or both are directories. Returns whether they are directories.
    async fn require_same_kind(
        &self,
        existing: Item,
        new: Item,
        path: &FolderPath,
    ) -> Result<bool> {
        let editor = &self.draft.job.editor;
        let is_directory = editor.is_directory(existing.cid).await?;
        match (is_directory, editor.is_directory(new.cid).await?) {
            (true, false) => Err(Error::refusal(format!(
                "{path} is a directory, and cannot be overwritten with a file"
            ))),
            (false, true) => Err(not_a_directory(path)),
            _ => Ok(is_directory),
        }
    }

    /// Keeps what is at a path from being replaced before a version has it.
    fn check_overwrite(&mut self, path: &FolderPath) -> Result<()> {
        let is_in = |placed: &BTreeSet<Names>| {
            (0..=path.names.len()).any(|n| placed.contains(&path.names[..n]))
        };
        if is_in(&self.outcome.placed) {
            return Err(Error::refusal(format!(
                "two sources would both become {path}; give them different targets"
            )));
        }

        self.outcome.has_overwritten |= is_in(self.placed_before);
        Ok(())
    }

    fn place_at(&mut self, path: &FolderPath, item: Item) {
        self.draft.set(path, Some(item));
        self.outcome.placed.insert(path.names.clone());
    }

    fn record(&mut self, path: Names, kind: EventKind) {
        let key = Event::key_in(self.request, self.outcome.events.len());
        self.outcome.events.push(Event { key, path, kind });
    }
}

/// Returns a name such as `report (restored 2).txt`.
fn restored_name(name: &[u8], n: u32) -> Vec<u8> {
    match n {
        1 => with_suffix(name, b" (restored)"),
        n => with_suffix(name, format!(" (restored {n})").as_bytes()),
    }
}

fn check_unchanged(path: &FolderPath, item: Item, expect: Option<Cid>) -> Result<()> {
    if expect == Some(item.cid) {
        return Ok(());
    }
    Err(Error::refusal(format!(
        "{path} has changed, and is now {}",
        item.cid
    )))
}

fn refuse_inside(verb: &str, from: &FolderPath, target: &FolderPath) -> Result<()> {
    if target.names == from.names {
        Err(Error::refusal(format!("cannot {verb} {from} onto itself")))
    } else if target.names.starts_with(&from.names) {
        Err(Error::refusal(format!("cannot {verb} {from} into itself")))
    } else {
        Ok(())
    }
}

fn not_a_directory(path: &FolderPath) -> Error {
    Error::refusal(format!("{path} is not a directory"))
}
