//! Finds what a path has had, in the versions of a folder and in its packs.

use cluster_types::go::time::Time;
use cluster_types::{Cid, ContentPath, PathState};
use ipld::edit::Item;

use crate::Job;
use crate::error::{Error, Result};
use crate::folder::{Folder, time_of};
use crate::path::FolderPath;

/// Maximum number of the latest contents of a path that are listed.
const MAX_LISTED: usize = 10_000;

/// What a path has had in one version.
#[derive(Debug, Clone)]
pub struct Found {
    pub number: u64,
    pub time: Time,
    pub state: PathState,
    pub cid: Cid,
    /// Where it can be read.
    pub source: ContentPath,
    /// For a rebuilt directory, the time until which added files may be in it too.
    pub includes_until: Option<Time>,
}

/// A whole version, or the part of one that a pack has.
pub(crate) struct Record {
    pub(crate) number: u64,
    pub(crate) from: u64,
    /// For a part of a version, the stamp of the next version.
    pub(crate) until: Option<u64>,
    /// For a whole version, the stamp of the next one, if a pack tells.
    pub(crate) replaced_at: Option<u64>,
    pub(crate) tree: Cid,
    source: ContentPath,
}

impl Job<'_> {
    /// Returns the contents that a path has had, the latest first.
    pub async fn history(&self, path: &FolderPath) -> Result<Vec<Found>> {
        let folder = self.existing().await?;
        let now = self.latest_at(&folder, path).await?;

        let mut found: Vec<Found> = Vec::new();
        let mut later = None;
        let mut has_later_directory = false;
        for record in self.records(&folder).await?.iter().rev() {
            let cid = self.find(record, path).await?;
            let is_directory = self.is_directory(cid).await?;
            if record.until.is_none() {
                has_later_directory = is_directory;
            } else if cid.is_none() || is_directory && has_later_directory {
                // A pack has only what was dropped, and so only a part of a directory that stays.
                continue;
            } else {
                has_later_directory |= is_directory;
            }

            let Some(cid) = cid else {
                later = None;
                continue;
            };
            if later == Some(cid)
                && let Some(same) = found.last_mut()
            {
                // The last version with a former content keeps its number when it is packed.
                if same.state == PathState::Current {
                    *same = record.found(path, cid, same.state);
                } else {
                    same.time = time_of(record.from);
                }
                continue;
            }

            if found.len() == MAX_LISTED {
                break;
            }
            let state = if found.is_empty() && now == Some(cid) {
                PathState::Current
            } else if later.is_some() {
                PathState::Replaced
            } else {
                PathState::Removed
            };
            found.push(record.found(path, cid, state));
            later = Some(cid);
        }
        Ok(found)
    }

    pub(crate) async fn existing(&self) -> Result<Folder> {
        let folder = self.read().await?;
        if !folder.exists() {
            return Err(Error::absent(format!("there is no folder {:?}", self.name)));
        }
        Ok(folder)
    }

    /// Returns all records, the oldest first.
    pub(crate) async fn records(&self, folder: &Folder) -> Result<Vec<Record>> {
        let stored = folder.versions.iter().filter(|it| it.was_stored());
        let mut records: Vec<Record> = stored
            .map(|version| Record {
                number: version.number,
                from: version.stamp,
                until: None,
                replaced_at: None,
                tree: version.cid,
                source: version.cid.into(),
            })
            .collect();

        for pack in &folder.packs {
            if !self.is_available(pack.cid).await? {
                continue;
            }
            let entries = self.read_pack(pack).await?;
            records.extend(entries.into_iter().map(|entry| Record {
                number: entry.number,
                from: entry.from,
                until: entry.seen.is_none().then_some(entry.until),
                replaced_at: None,
                tree: entry.tree.cid,
                source: ContentPath::from(pack.cid).join(&entry.name()),
            }));
        }

        records.sort_by_key(|record| (record.from, record.until));
        records.dedup_by(|repeated, first| {
            let is_same = repeated.from == first.from;
            if is_same {
                first.replaced_at = first.replaced_at.or(repeated.until);
            }
            is_same
        });
        Ok(records)
    }

    pub(crate) async fn latest_at(
        &self,
        folder: &Folder,
        path: &FolderPath,
    ) -> Result<Option<Cid>> {
        match folder.latest() {
            Some(latest) => self.lookup(latest.cid, path).await,
            None => Ok(None),
        }
    }

    pub(crate) async fn find(&self, record: &Record, path: &FolderPath) -> Result<Option<Cid>> {
        match self.lookup(record.tree, path).await {
            Err(_) if !self.is_available(record.tree).await? => Ok(None),
            found => found,
        }
    }

    async fn lookup(&self, cid: Cid, path: &FolderPath) -> Result<Option<Cid>> {
        let root = Item { cid, tsize: 0 };
        let found = self.editor.lookup(root, &path.names).await?;
        Ok(found.map(|item| item.cid))
    }

    pub(crate) async fn is_directory(&self, cid: Option<Cid>) -> Result<bool> {
        match cid {
            Some(cid) => Ok(self.editor.is_directory(cid).await?),
            None => Ok(false),
        }
    }
}

impl Record {
    pub(crate) fn found(&self, path: &FolderPath, cid: Cid, state: PathState) -> Found {
        let mut source = self.source.clone();
        source.segments.extend(path.names.iter().cloned());
        Found {
            number: self.number,
            time: time_of(self.from),
            state,
            cid,
            source,
            includes_until: None,
        }
    }
}
