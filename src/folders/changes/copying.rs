//! The steps that copy content into a tree. Directories that exist on both sides are combined.

use std::collections::HashMap;

use cluster_types::{Cid, MAX_PATH_DEPTH, byte_text};
use ipld::edit::{Entries, Item};
use ipld::read;

use super::{Tree, not_a_directory, refuse_inside};
use crate::error::{Error, Result};
use crate::path::{FolderPath, check_name};

/// Maximum number of different pairs of directories that one step combines.
const MAX_COMBINED: usize = 200_000;

/// The results so far, by the existing directory and the new one.
type Combined = HashMap<(Cid, Cid), Item>;

impl Tree<'_> {
    pub(super) async fn put(&mut self, from: &str, to: &str) -> Result<()> {
        let job = self.draft.job;
        let from = FolderPath::parse(from)?;
        let to = self.draft.parse(to).await?;

        let upload = self
            .upload
            .ok_or_else(|| Error::refusal("a put needs an upload"))?;
        let item = job
            .lookup(job.editor.item(upload).await?, &from.names)
            .await?;
        let item = item.ok_or_else(|| Error::refusal(format!("the upload has no {from}")))?;
        if from.has_dot {
            return self.place_entries(item, &from, &to).await;
        }

        let entries = match from.names.last() {
            Some(name) => Entries::from([(name.clone(), item)]),
            None => job.editor.entries(item.cid).await?,
        };
        if let Some((name, item)) = entries.first_key_value().filter(|_| entries.len() == 1) {
            let target = self.target(name, &to).await?;
            return self.combine_at(&target, *item).await;
        }

        entries.keys().try_for_each(|name| check_name(name))?;
        let directory = self.draft.directory(entries)?;
        self.combine_at(&to, directory).await
    }

    pub(super) async fn linked_item(&self, cid: Cid) -> Result<Item> {
        let item = self.draft.job.editor.item(cid).await;
        item.map_err(|cause| match cause {
            // Other errors, such as a missing block, say nothing about what the content is.
            read::Error::Message(_) | read::Error::Decode(_) => {
                Error::refusal(format!("{cid} is neither a file nor a directory: {cause}"))
            }
            cause => cause.into(),
        })
    }

    /// Copies content by its CID. With `is_checked`, it comes from a folder.
    pub(super) async fn link(
        &mut self,
        cid: Cid,
        name: &str,
        to: &str,
        is_checked: bool,
    ) -> Result<()> {
        let item = self.linked_item(cid).await?;
        let to = self.draft.parse(to).await?;
        let own_name = cid.to_string().into_bytes();
        let target = match name {
            "." => to,
            "" => self.target(&own_name, &to).await?,
            name => self.target(&byte_text::to_bytes(name), &to).await?,
        };

        if is_checked {
            self.check_moved(item, 0, &target).await?;
        } else {
            self.check_whole(item, &target).await?;
        }

        if name == "." {
            let from = FolderPath::of(vec![own_name]);
            return self.place_entries(item, &from, &target).await;
        }
        self.combine_at(&target, item).await
    }

    pub(super) async fn copy(&mut self, from: &str, to: &str) -> Result<()> {
        let from = self.draft.parse(from).await?;
        let to = self.draft.parse(to).await?;
        let item = self.draft.existing(&from).await?;
        let Some(name) = from.names.last().filter(|_| !from.has_dot) else {
            refuse_inside("copy", &from, &to)?;
            self.check_moved(item, from.names.len(), &to).await?;
            return self.place_entries(item, &from, &to).await;
        };

        let target = self.target(name, &to).await?;
        refuse_inside("copy", &from, &target)?;
        self.check_moved(item, from.names.len(), &target).await?;
        self.combine_at(&target, item).await
    }

    /// Copies the entries of the directory `item` into `to`.
    async fn place_entries(
        &mut self,
        item: Item,
        from: &FolderPath,
        to: &FolderPath,
    ) -> Result<()> {
        if !self.draft.job.editor.is_directory(item.cid).await? {
            return Err(not_a_directory(from));
        }
        self.combine_at(to, item).await
    }

    /// Stores an item at a path. A directory is combined with the one that is there.
    async fn combine_at(&mut self, path: &FolderPath, item: Item) -> Result<()> {
        let Some(existing) = self.draft.find(path).await? else {
            self.place_at(path, item);
            return Ok(());
        };

        let combined = self
            .combine(existing, item, path, &mut Combined::new())
            .await?;
        self.draft.set(path, Some(combined));
        Ok(())
    }

    async fn combine(
        &mut self,
        existing: Item,
        item: Item,
        path: &FolderPath,
        known: &mut Combined,
    ) -> Result<Item> {
        if existing.cid == item.cid {
            return Ok(item);
        }

        // A directory that is met again is treated like a file, without a look at its entries.
        let pair = (existing.cid, item.cid);
        let repeated = known.get(&pair).copied();
        if repeated.is_some() || !self.require_same_kind(existing, item, path).await? {
            self.check_overwrite(path)?;
            self.outcome.placed.insert(path.names.clone());
            return Ok(repeated.unwrap_or(item));
        }
        if path.names.len() > MAX_PATH_DEPTH || known.len() >= MAX_COMBINED {
            return Err(Error::refusal(format!(
                "a copy combines at most {MAX_COMBINED} directories in {MAX_PATH_DEPTH} levels, and \
                 {path} is beyond that"
            )));
        }

        let job = self.draft.job;
        let mut changes = Entries::new();
        for (name, new) in job.editor.only_in(item.cid, existing.cid).await? {
            let Some((name, old)) = job.spelled_child(existing.cid, &name).await? else {
                self.outcome.placed.insert(path.join(&name).names);
                changes.insert(name, new);
                continue;
            };

            // The source may have the name in two spellings.
            let old = changes.get(&name).copied().unwrap_or(old);
            let combined = Box::pin(self.combine(old, new, &path.join(&name), known)).await?;
            changes.insert(name, combined);
        }

        let changes = changes.into_iter().map(|(name, item)| (name, Some(item)));
        let combined = job.editor.set_entries(existing, changes.collect()).await?;
        known.insert(pair, combined);
        Ok(combined)
    }
}
