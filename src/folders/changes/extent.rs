//! Checks that the paths inside a directory stay within the limits at a new place.

use std::collections::HashMap;

use cluster_types::{Cid, MAX_PATH_DEPTH};
use ipld::edit::Item;

use super::Tree;
use crate::error::{Error, Result};
use crate::path::{FolderPath, check_name};

/// What a folder has already is measured only if it goes deeper than this. Measuring reads the first
/// block of every file, and paths that exist are accepted far beyond the limits.
const SHALLOW_DEPTH: usize = 8;

/// Maximum number of different files and directories that are measured.
const MAX_MEASURED: usize = 2_000_000;

/// The most names and the most bytes that a path below something has.
type Extent = (usize, usize);

impl Tree<'_> {
    /// Checks something that has been at the given depth of a folder.
    pub(super) async fn check_moved(
        &self,
        item: Item,
        depth: usize,
        target: &FolderPath,
    ) -> Result<()> {
        if target.names.len() <= depth.max(SHALLOW_DEPTH) {
            return Ok(());
        }
        self.check_whole(item, target).await
    }

    /// Checks all names and paths of something that goes to `target`.
    pub(super) async fn check_whole(&self, item: Item, target: &FolderPath) -> Result<()> {
        let (n_names, n_bytes) = self.extent(item.cid, 0, &mut HashMap::new()).await?;
        target.check_room(n_names, n_bytes)
    }

    async fn extent(
        &self,
        cid: Cid,
        depth: usize,
        known: &mut HashMap<Cid, Extent>,
    ) -> Result<Extent> {
        let editor = &self.draft.job.editor;
        if let Some(extent) = known.get(&cid) {
            return Ok(*extent);
        }
        if known.len() >= MAX_MEASURED {
            return Err(Error::refusal(format!(
                "a directory that is copied may have {MAX_MEASURED} different files and directories"
            )));
        }

        let mut extent = (0, 0);
        if depth <= MAX_PATH_DEPTH && editor.is_directory(cid).await? {
            for (name, item) in editor.entries(cid).await? {
                check_name(&name)?;
                let below = Box::pin(self.extent(item.cid, depth + 1, known)).await?;
                extent.0 = extent.0.max(below.0 + 1);
                extent.1 = extent.1.max(below.1 + 1 + name.len());
            }
        }

        known.insert(cid, extent);
        Ok(extent)
    }
}
