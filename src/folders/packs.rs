//! Reads the packs in which release 0.4.0 has kept the files of thinned versions.
//!
//! A pack is a directory with one *part* for each such version. That is what the version had and the
//! next one lacked, and its name is `NUMBER_FROM_UNTIL`. A version that a merge may need as its
//! ancestor is there completely, and its vector follows as `_WRITER-STAMP` for each writer.

use std::collections::HashSet;

use cluster_types::{Cid, VersionVector};
use ipld::edit::Item;

use crate::Job;
use crate::diff::MAX_DEPTH;
use crate::error::Result;
use crate::folder::{DayPin, Folder};
use crate::journal::Stop;
use crate::path::{Names, joined};

/// What a version had, and the next one had not.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) name: Vec<u8>,
    pub(crate) stop: Stop,
    /// The stamp of the next version.
    pub(crate) until: u64,
    /// The vector of the version, if the part has all of it.
    pub(crate) seen: Option<VersionVector>,
    pub(crate) tree: Item,
}

impl Part {
    fn parse(name: &[u8], tree: Item) -> Option<Self> {
        let mut fields = str::from_utf8(name).ok()?.split('_');
        let number = fields.next()?.parse().ok()?;
        let stamp = fields.next()?.parse().ok()?;
        let mut part = Self {
            name: name.to_vec(),
            stop: Stop { stamp, number },
            until: fields.next()?.parse().ok()?,
            seen: None,
            tree,
        };

        for field in fields {
            let (writer, stamp) = field.split_once('-')?;
            let seen = part.seen.get_or_insert_default();
            seen.advance(writer, stamp.parse().ok()?);
        }
        Some(part)
    }
}

impl Job<'_> {
    /// Returns the parts of a pack. A lost one has none.
    pub(crate) async fn read_pack(&self, pack: &DayPin) -> Result<Vec<Part>> {
        if !self.is_available(pack.cid).await? {
            return Ok(Vec::new());
        }

        let entries = self.editor.entries(pack.cid).await?;
        let parts = entries.iter().map(|(name, tree)| Part::parse(name, *tree));
        Ok(parts.flatten().collect())
    }

    /// Returns one part for each version, the oldest first. A whole one is preferred.
    pub(crate) async fn parts_of(&self, folder: &Folder) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        for pack in &folder.packs {
            parts.extend(self.read_pack(pack).await?);
        }

        parts.sort_by_key(|part| (part.stop.stamp, part.seen.is_none()));
        parts.dedup_by_key(|part| part.stop.stamp);
        Ok(parts)
    }

    /// Returns the outermost paths that the tree `before` has and `after` lacks.
    pub(crate) async fn dropped(&self, before: Cid, after: Cid) -> Result<Vec<(Names, Item)>> {
        let mut dropped = Vec::new();
        let mut compared = HashSet::new();
        let mut pending = vec![(Names::new(), before, after)];
        while let Some((path, before, after)) = pending.pop() {
            let are_directories =
                self.is_directory(before).await? && self.is_directory(after).await?;
            if !are_directories || path.len() >= MAX_DEPTH || !compared.insert((before, after)) {
                continue;
            }

            for (name, item) in self.editor.entries(before).await? {
                match self.child(after, &name).await? {
                    None => dropped.push((joined(&path, &name), item)),
                    Some(later) if later.cid == item.cid => {}
                    Some(later) => pending.push((joined(&path, &name), item.cid, later.cid)),
                }
            }
        }
        Ok(dropped)
    }
}
