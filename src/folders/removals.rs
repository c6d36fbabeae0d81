//! Finds the paths that a folder has had and no longer has, by comparing its records.

use std::collections::HashSet;

use cluster_types::go::time::Time;
use cluster_types::{Cid, PathState};
use ipld::edit::Item;

use crate::Job;
use crate::error::Result;
use crate::folder::time_of;
use crate::history::{Found, Record};
use crate::path::FolderPath;

/// Maximum number of the latest removals that are listed.
const MAX_LISTED: usize = 1000;

/// Maximum number of new entries among which the target of a move is searched.
const MAX_ARRIVALS: usize = 10_000;

/// A path that was removed.
#[derive(Debug, Clone)]
pub struct Removal {
    pub names: Vec<Vec<u8>>,
    /// The time of the first version without it.
    pub time: Time,
    pub found: Found,
}

/// The contents that have got new paths between two whole versions. Before the oldest there is none.
#[derive(Default)]
struct Arrivals {
    between: Option<(Option<Cid>, Cid)>,
    contents: HashSet<Cid>,
}

impl Job<'_> {
    /// Returns the removed paths, the latest first. A path that was moved is not among them, and
    /// neither is one that exists again.
    pub async fn removals(&self) -> Result<Vec<Removal>> {
        let folder = self.existing().await?;
        let Some(latest) = folder.latest() else {
            return Ok(Vec::new());
        };
        let latest = self.editor.item(latest.cid).await?;

        let mut records = Vec::new();
        for record in self.records(&folder).await? {
            if self.is_available(record.tree).await? {
                records.push(record);
            }
        }

        let mut removals = Vec::new();
        let mut seen = HashSet::new();
        let mut arrivals = Arrivals::default();
        for at in (0..records.len()).rev() {
            let record = &records[at];
            let Some(next) = records.get(at + 1) else {
                continue;
            };
            let time = time_of(record.until.unwrap_or(next.from));

            for (path, cid) in self.removed_after(&records, at, &mut arrivals).await? {
                let exists = self.editor.lookup(latest, &path.names).await?.is_some();
                if exists || !seen.insert(path.names.clone()) {
                    continue;
                }

                removals.push(Removal {
                    found: record.found(&path, cid, PathState::Removed),
                    names: path.names,
                    time,
                });
                if removals.len() == MAX_LISTED {
                    return Ok(removals);
                }
            }
        }
        Ok(removals)
    }

    /// Returns what the record at an index has, and the next whole version has at no new path.
    async fn removed_after(
        &self,
        records: &[Record],
        at: usize,
        arrivals: &mut Arrivals,
    ) -> Result<Vec<(FolderPath, Cid)>> {
        let is_whole = |record: &&Record| record.until.is_none();
        let Some(after) = records[at + 1..].iter().find(is_whole) else {
            return Ok(Vec::new());
        };

        let mut dropped = self.dropped(records[at].tree, after.tree).await?;
        let before = records[..=at].iter().rfind(is_whole);
        let before = before.map(|record| record.tree);
        if !dropped.is_empty() && arrivals.between != Some((before, after.tree)) {
            arrivals.contents = self.arrivals(before, after.tree).await?;
            arrivals.between = Some((before, after.tree));
        }

        dropped.retain(|(_, cid)| !arrivals.contents.contains(cid));
        Ok(dropped)
    }

    /// Returns the outermost paths that the tree `before` has and `after` lacks.
    async fn dropped(&self, before: Cid, after: Cid) -> Result<Vec<(FolderPath, Cid)>> {
        let mut dropped = Vec::new();
        let mut pending = vec![(FolderPath::default(), before, after)];
        while let Some((path, before, after)) = pending.pop() {
            for (name, item) in self.editor.only_in(before, after).await? {
                match self.editor.child(after, &name).await? {
                    None => dropped.push((path.join(&name), item.cid)),
                    Some(later) if self.are_directories(item, later).await? => {
                        pending.push((path.join(&name), item.cid, later.cid));
                    }
                    Some(_) => {}
                }
                if dropped.len() == MAX_LISTED {
                    return Ok(dropped);
                }
            }
        }
        Ok(dropped)
    }

    /// Returns the contents that the tree `after` has at paths where `before` has others, or none.
    async fn arrivals(&self, before: Option<Cid>, after: Cid) -> Result<HashSet<Cid>> {
        let mut arrivals = HashSet::new();
        let mut pending = vec![(before, after)];
        while let Some((before, after)) = pending.pop() {
            let entries = match before {
                Some(before) => self.editor.only_in(after, before).await?,
                None => self.editor.entries(after).await?,
            };

            for (name, item) in entries {
                if arrivals.len() == MAX_ARRIVALS {
                    return Ok(arrivals);
                }
                let is_new = arrivals.insert(item.cid);
                if !is_new || !self.editor.is_directory(item.cid).await? {
                    continue;
                }

                let earlier = match before {
                    Some(before) => self.editor.child(before, &name).await?,
                    None => None,
                };
                match earlier {
                    Some(earlier) if self.are_directories(earlier, item).await? => {
                        pending.push((Some(earlier.cid), item.cid));
                    }
                    _ => pending.push((None, item.cid)),
                }
            }
        }
        Ok(arrivals)
    }

    async fn are_directories(&self, one: Item, other: Item) -> Result<bool> {
        let editor = &self.editor;
        Ok(editor.is_directory(one.cid).await? && editor.is_directory(other.cid).await?)
    }
}
