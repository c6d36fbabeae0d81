//! Applies the changes of a request to a tree, with the rules of `cp`, `mv` and `rm`.

use cluster_types::{Cid, FolderChange, MAX_FOLDER_CHANGES, parse_cid};
use ipld::edit::{Editor, Entries, Item};

use crate::error::{Error, Result};
use crate::path::{FolderPath, check_name};

/// Directories that exist on both sides of a copy are combined down to this depth.
const MAX_COMBINED_DEPTH: usize = 100;

/// Refuses changes that could not be applied to any folder.
pub fn check(changes: &[FolderChange], has_upload: bool) -> Result<()> {
    if !(1..=MAX_FOLDER_CHANGES).contains(&changes.len()) {
        return Err(Error::refusal(format!(
            "a request must have 1 to {MAX_FOLDER_CHANGES} changes, not {}",
            changes.len()
        )));
    }

    let has_put = |change: &FolderChange| matches!(change, FolderChange::Put { .. });
    match (changes.iter().any(has_put), has_upload) {
        (true, false) => return Err(Error::refusal("a put needs an upload of files")),
        (false, true) => return Err(Error::refusal("no change puts the uploaded files")),
        _ => {}
    }

    for change in changes {
        match change {
            FolderChange::Put { from, to }
            | FolderChange::Move { from, to }
            | FolderChange::Copy { from, to } => {
                FolderPath::parse(from)?;
                FolderPath::parse(to)?.check_new()?;
            }
            FolderChange::Link { name, to, .. } => {
                if !matches!(name.as_str(), "" | ".") {
                    check_name(name.as_bytes())?;
                }
                FolderPath::parse(to)?.check_new()?;
            }
            FolderChange::Mkdir { path, .. } => FolderPath::parse(path)?.check_new()?,
            FolderChange::Remove { path, .. } => drop(FolderPath::parse(path)?),
            _ => return Err(unknown()),
        }
    }
    Ok(())
}

fn unknown() -> Error {
    Error::refusal("this peer does not know that kind of change")
}

/// A tree while it is being changed.
pub(crate) struct Tree<'a> {
    pub(crate) editor: &'a Editor,
    pub(crate) root: Item,
    /// Whether the folder is being created.
    pub(crate) is_new: bool,
    /// The directory that has the files of the request.
    pub(crate) upload: Option<Cid>,
}

impl Tree<'_> {
    pub(crate) async fn apply(&mut self, change: &FolderChange) -> Result<()> {
        let parse = |text: &String| FolderPath::parse(text);
        match change {
            FolderChange::Put { from, to } => self.put(&parse(from)?, &parse(to)?).await,
            FolderChange::Mkdir { path, may_exist } => self.mkdir(&parse(path)?, *may_exist).await,
            FolderChange::Move { from, to } => self.rename(&parse(from)?, &parse(to)?).await,
            FolderChange::Copy { from, to } => self.copy(&parse(from)?, &parse(to)?).await,
            FolderChange::Link { cid, name, to } => self.link(*cid, name, &parse(to)?).await,
            FolderChange::Remove {
                path,
                recursive,
                expect,
            } => self.remove(&parse(path)?, *recursive, expect).await,
            _ => Err(unknown()),
        }
    }

    async fn put(&mut self, from: &FolderPath, to: &FolderPath) -> Result<()> {
        let upload = self
            .upload
            .ok_or_else(|| Error::refusal("a put needs an upload"))?;
        let upload = self.editor.item(upload).await?;
        let item = self.editor.lookup(upload, &from.names).await?;
        let item = item.ok_or_else(|| Error::refusal(format!("the upload has no {from}")))?;

        if from.has_dot {
            return self.place_entries(item, from, to).await;
        }

        let entries = match from.names.last() {
            Some(name) => Entries::from([(name.clone(), item)]),
            None => self.editor.entries(item.cid).await?,
        };
        self.place(entries, to).await
    }

    async fn link(&mut self, cid: Cid, name: &str, to: &FolderPath) -> Result<()> {
        let item = self.editor.item(cid).await.map_err(|cause| match cause {
            // Other errors, such as a missing block, say nothing about what the content is.
            ipld::read::Error::Message(_) | ipld::read::Error::Decode(_) => {
                Error::refusal(format!("{cid} is neither a file nor a directory: {cause}"))
            }
            cause => cause.into(),
        })?;

        let own_name = cid.to_string().into_bytes();
        let name = match name {
            "." => {
                let from = FolderPath::of(vec![own_name]);
                return self.place_entries(item, &from, to).await;
            }
            "" => own_name,
            name => name.into(),
        };
        self.place(Entries::from([(name, item)]), to).await
    }

    async fn copy(&mut self, from: &FolderPath, to: &FolderPath) -> Result<()> {
        let item = self.existing(from).await?;
        let Some(name) = from.names.last().filter(|_| !from.has_dot) else {
            refuse_inside("copy", from, to)?;
            return self.place_entries(item, from, to).await;
        };

        let target = self.target(name, to).await?;
        refuse_inside("copy", from, &target)?;
        self.combine_at(&target, item).await
    }

    async fn rename(&mut self, from: &FolderPath, to: &FolderPath) -> Result<()> {
        let item = self.existing(from).await?;
        let Some(name) = from.names.last() else {
            return Err(Error::refusal("the top of the folder cannot be moved"));
        };

        let target = self.target(name, to).await?;
        refuse_inside("move", from, &target)?;
        if let Some(existing) = self.find(&target).await? {
            let is_directory = self.require_same_kind(existing, item, &target).await?;
            if is_directory && !self.editor.is_empty(existing.cid).await? {
                return Err(Error::refusal(format!(
                    "{target} is a directory that is not empty"
                )));
            }
        }

        self.set(from, None).await?;
        self.set(&target, Some(item)).await
    }

    async fn mkdir(&mut self, path: &FolderPath, may_exist: bool) -> Result<()> {
        let Some(existing) = self.find(path).await? else {
            let empty = self.editor.directory(Entries::new(), Some(self.root.cid))?;
            return self.set(path, Some(empty)).await;
        };

        let is_wanted = may_exist || self.is_new && path.names.is_empty();
        if is_wanted && self.editor.is_directory(existing.cid).await? {
            Ok(())
        } else {
            Err(Error::refusal(format!("{path} exists already")))
        }
    }

    async fn remove(&mut self, path: &FolderPath, recursive: bool, expect: &str) -> Result<()> {
        if path.names.is_empty() {
            return Err(Error::refusal(
                "the top of the folder cannot be removed; `names rm` removes the whole folder",
            ));
        }

        let item = self.existing(path).await?;
        if !expect.is_empty() && parse_cid(expect).ok() != Some(item.cid) {
            return Err(Error::refusal(format!(
                "{path} has changed, and is now {}",
                item.cid
            )));
        }
        if !recursive
            && self.editor.is_directory(item.cid).await?
            && !self.editor.is_empty(item.cid).await?
        {
            return Err(Error::refusal(format!(
                "{path} is a directory that is not empty; remove it with `rm -r`"
            )));
        }
        self.set(path, None).await
    }

    /// Copies one entry to `to`, or several into it.
    async fn place(&mut self, entries: Entries, to: &FolderPath) -> Result<()> {
        if let Some((name, item)) = entries.first_key_value().filter(|_| entries.len() == 1) {
            let target = self.target(name, to).await?;
            return self.combine_at(&target, *item).await;
        }

        entries.keys().try_for_each(|name| check_name(name))?;
        let directory = self.editor.directory(entries, Some(self.root.cid))?;
        self.combine_at(to, directory).await
    }

    /// Copies the entries of the directory `item` into `to`.
    async fn place_entries(
        &mut self,
        item: Item,
        from: &FolderPath,
        to: &FolderPath,
    ) -> Result<()> {
        if !self.editor.is_directory(item.cid).await? {
            return Err(not_a_directory(from));
        }
        self.combine_at(to, item).await
    }

    /// Returns where a source called `name` goes.
    async fn target(&self, name: &[u8], to: &FolderPath) -> Result<FolderPath> {
        let goes_inside = match self.find(to).await? {
            Some(existing) if self.editor.is_directory(existing.cid).await? => true,
            Some(_) if to.has_slash || to.has_dot => return Err(not_a_directory(to)),
            Some(_) => false,
            None => to.has_slash || to.has_dot,
        };
        if !goes_inside {
            return Ok(FolderPath::of(to.names.clone()));
        }

        check_name(name)?;
        Ok(to.join(name))
    }

    /// Stores an item at a path. A directory is combined with the one that is there.
    async fn combine_at(&mut self, path: &FolderPath, item: Item) -> Result<()> {
        let combined = match self.find(path).await? {
            Some(existing) => self.combine(existing, item, path).await?,
            None => item,
        };
        self.set(path, Some(combined)).await
    }

    async fn combine(&self, existing: Item, item: Item, path: &FolderPath) -> Result<Item> {
        if existing.cid == item.cid || !self.require_same_kind(existing, item, path).await? {
            return Ok(item);
        }
        if path.names.len() > MAX_COMBINED_DEPTH {
            return Err(Error::refusal(format!(
                "{path} is nested more than {MAX_COMBINED_DEPTH} levels deep"
            )));
        }

        let mut changes = Vec::new();
        for (name, new) in self.editor.only_in(item.cid, existing.cid).await? {
            let combined = match self.editor.child(existing.cid, &name).await? {
                Some(old) => Box::pin(self.combine(old, new, &path.join(&name))).await?,
                None => new,
            };
            changes.push((name, Some(combined)));
        }
        Ok(self.editor.set_entries(existing, changes).await?)
    }

    /// Fails unless both are files or both are directories. Returns whether they are directories.
    async fn require_same_kind(
        &self,
        existing: Item,
        new: Item,
        path: &FolderPath,
    ) -> Result<bool> {
        let is_directory = self.editor.is_directory(existing.cid).await?;
        match (is_directory, self.editor.is_directory(new.cid).await?) {
            (true, false) => Err(Error::refusal(format!(
                "{path} is a directory, and cannot be overwritten with a file"
            ))),
            (false, true) => Err(not_a_directory(path)),
            _ => Ok(is_directory),
        }
    }

    /// Returns what is at a path. Fails if a file is on the way.
    async fn find(&self, path: &FolderPath) -> Result<Option<Item>> {
        let mut item = self.root;
        for (depth, name) in path.names.iter().enumerate() {
            if !self.editor.is_directory(item.cid).await? {
                return Err(not_a_directory(&FolderPath::of(
                    path.names[..depth].to_vec(),
                )));
            }
            match self.editor.child(item.cid, name).await? {
                Some(child) => item = child,
                None => return Ok(None),
            }
        }
        Ok(Some(item))
    }

    async fn existing(&self, path: &FolderPath) -> Result<Item> {
        let item = self.find(path).await?;
        let item = item.ok_or_else(|| Error::absent(format!("{path} does not exist")))?;
        if path.has_slash && !self.editor.is_directory(item.cid).await? {
            return Err(not_a_directory(path));
        }
        Ok(item)
    }

    async fn set(&mut self, path: &FolderPath, item: Option<Item>) -> Result<()> {
        self.root = self.editor.set(self.root, &path.names, item).await?;
        Ok(())
    }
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
