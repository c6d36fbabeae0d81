//! Folders: published names whose directory can be changed. `docs/design/folders.md` explains the
//! design.
//!
//! ```text
//!   requests ─► write ─► base ─► merge        thinning ─► packs ◄─ history, moment, purge
//!                 └────► changes
//! ```
//!
//! Invariants:
//! - A folder has no state outside the pinset and the blocks of its pins.
//! - A version is released only if a replicated one contains or replaces it, and if the files that
//!   only it has are in a replicated pack.
//! - Nothing here opens a socket or reads a clock. A [`Host`] does that.

mod base;
mod changes;
mod error;
mod folder;
pub mod history;
mod host;
mod merge;
mod moment;
mod packs;
mod path;
mod purge;
pub mod removals;
#[cfg(test)]
mod tests;
mod thinning;
mod write;

use ipld::edit::{Editor, SizeCache};

pub use self::changes::check as check_changes;
pub use self::error::{Error, Result};
pub use self::folder::{Folder, Placement, Version};
pub use self::host::{Contact, Host, Need, Progress};
pub use self::path::FolderPath;
pub use self::write::{Applied, Request};

/// One piece of work on a folder. It keeps the blocks that it reads and makes in memory.
pub struct Job<'a> {
    host: &'a dyn Host,
    name: &'a str,
    editor: Editor,
}

impl<'a> Job<'a> {
    pub fn new(host: &'a dyn Host, name: &'a str, sizes: SizeCache) -> Self {
        Self {
            host,
            name,
            editor: Editor::new(host.blocks(), sizes),
        }
    }

    async fn read(&self) -> Result<Folder> {
        let mut folder = Folder::of(self.name, &self.host.pins(self.name).await?);
        if !folder.has_head_without_record() {
            return Ok(folder);
        }

        // No merge happens while a pack is out of reach.
        let mut packed = Vec::new();
        for pack in &folder.packs {
            packed.extend(self.read_pack(pack).await.unwrap_or_default());
        }
        folder.use_packed_witnesses(&packed);
        Ok(folder)
    }
}
