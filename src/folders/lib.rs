//! Folders: published names whose directory can be changed. `docs/design/folders.md` explains the
//! design.
//!
//! ```text
//!   requests ─► write ─► base ─► merge           history, moment, trash, purge
//!                 ├────► changes                        │ trace
//!                 └────► journal ◄── thinning           ▼
//!                           └───────────────────────► timeline ◄── packs of 0.4.0
//! ```
//!
//! Invariants:
//! - A folder has no state outside the pinset and the blocks of its pins.
//! - A version is released only if a replicated one contains or replaces it, and if a replicated
//!   part of the journal can rebuild it.
//! - Nothing here opens a socket or reads a clock. A [`Host`] does that.

mod base;
mod changes;
mod diff;
mod directories;
mod error;
mod folder;
mod history;
mod host;
mod journal;
mod marks;
mod merge;
mod moment;
mod packs;
mod patch;
mod path;
mod purge;
mod rollbacks;
mod step;
#[cfg(test)]
mod tests;
mod thinning;
mod timeline;
mod trace;
mod trash;
mod write;
mod writers;

use ipld::edit::{Editor, SizeCache};

use self::directories::Directories;
pub use self::error::{Error, Result};
pub use self::folder::{Folder, Placement, Version, time_of};
pub use self::history::{Dates, Found, History};
pub use self::host::{Contact, Host, Need, Progress};
pub use self::journal::{Content, Event, EventKind, HISTORY, expiry_of_day};
pub use self::moment::Rebuilt;
pub use self::path::{FolderPath, Names, check_name, text_of};
pub use self::purge::Plan;
pub use self::step::{Departure, Step, check as check_steps};
pub use self::trace::{Origin, Target};
pub use self::trash::Removal;
pub use self::write::{Applied, Request};
use self::writers::LastChanges;

/// What the jobs of a peer remember. Its clones share their memory.
#[derive(Clone, Default)]
pub struct Cache {
    sizes: SizeCache,
    journal: journal::Cache,
    last_changes: LastChanges,
}

/// One piece of work on a folder. It keeps the blocks that it reads and makes in memory.
pub struct Job<'a> {
    host: &'a dyn Host,
    /// The ID of the folder.
    id: &'a str,
    editor: Editor,
    directories: Directories,
    cache: journal::Cache,
    last_changes: LastChanges,
}

impl<'a> Job<'a> {
    pub fn new(host: &'a dyn Host, id: &'a str, cache: Cache) -> Self {
        Self {
            host,
            id,
            editor: Editor::new(host.blocks(), cache.sizes),
            directories: Directories::default(),
            cache: cache.journal,
            last_changes: cache.last_changes,
        }
    }

    async fn read(&self) -> Result<Folder> {
        let mut folder = Folder::of(self.id, &self.host.pins(self.id).await?);
        if !folder.has_head_without_record() {
            return Ok(folder);
        }

        // No merge happens while an ancestor is out of reach.
        let ancestors = self.ancestors_of(&folder).await.unwrap_or_default();
        folder.use_released_witnesses(&ancestors);
        Ok(folder)
    }

    async fn existing(&self) -> Result<Folder> {
        let folder = self.read().await?;
        if !folder.exists() {
            return Err(Error::absent(format!("there is no folder {:?}", self.id)));
        }
        Ok(folder)
    }
}
