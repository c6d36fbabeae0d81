//! Finds what a path has had, in the versions of a folder and in its packs.

use cluster_types::go::time::Time;
use cluster_types::{Cid, ContentPath, FolderMoment, PathState};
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
}

/// A whole version, or the part of one that a pack has.
pub(crate) struct Record {
    number: u64,
    pub(crate) from: u64,
    /// For a part of a version, the stamp of the next version.
    pub(crate) until: Option<u64>,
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
            }

            let Some(cid) = cid else {
                later = None;
                continue;
            };
            let mut state = if found.is_empty() && now == Some(cid) {
                PathState::Current
            } else if later.is_some() {
                PathState::Replaced
            } else {
                PathState::Removed
            };

            // Of the versions with the same content, the first is listed.
            if later == Some(cid) {
                state = found.pop().map_or(state, |same| same.state);
            } else if found.len() == MAX_LISTED {
                break;
            }
            found.push(record.found(path, cid, state));
            later = Some(cid);
        }
        Ok(found)
    }

    /// Returns what a path had at one moment. Between two kept versions, that may be what it had a
    /// little earlier or later.
    pub async fn at(&self, path: &FolderPath, moment: FolderMoment) -> Result<Found> {
        let folder = self.existing().await?;
        let records = self.records(&folder).await?;
        let (candidates, when) = match moment {
            FolderMoment::Version(number) => {
                let numbered = records.iter().rev().filter(|it| it.number == number);
                (numbered.collect(), format!("version {number}"))
            }
            FolderMoment::Time(time) => {
                let when = format!("the version of {}", time.truncate_to_secs());
                (around(&records, time), when)
            }
            _ => {
                return Err(Error::refusal(
                    "this peer does not know that kind of moment",
                ));
            }
        };

        if matches!(moment, FolderMoment::Version(_)) {
            self.refuse_ambiguity(&candidates, path).await?;
        }

        let now = self.latest_at(&folder, path).await?;
        let mut part = None;
        for record in &candidates {
            let Some(cid) = self.find(record, path).await? else {
                continue;
            };
            let state = match now {
                Some(now) if now == cid => PathState::Current,
                Some(_) => PathState::Replaced,
                None => PathState::Removed,
            };

            let found = record.found(path, cid, state);
            if record.until.is_none() || !self.is_directory(Some(cid)).await? {
                return Ok(found);
            }
            part.get_or_insert(found);
        }

        let name = self.name;
        let is_whole = candidates.iter().any(|it| it.until.is_none());
        match part {
            Some(part) if is_whole || now.is_none() => Ok(part),
            _ if is_whole => Err(Error::absent(format!("{when} of {name} has no {path}"))),
            _ => Err(Error::absent(format!(
                "{when} of {name} is not kept; `versions` lists what is"
            ))),
        }
    }

    /// Fails if concurrent versions, which have one number, differ at a path.
    async fn refuse_ambiguity(&self, versions: &[&Record], path: &FolderPath) -> Result<()> {
        let mut choices: Vec<(Cid, &Record)> = Vec::new();
        for record in versions {
            let cid = self.find(record, path).await?;
            let is_new = |cid: &Cid| choices.iter().all(|(known, _)| known != cid);
            choices.extend(cid.filter(is_new).map(|cid| (cid, *record)));
        }

        let [(_, first), _, ..] = choices[..] else {
            return Ok(());
        };
        let times: Vec<String> = choices
            .iter()
            .map(|(cid, record)| format!("{} for {cid}", time_of(record.from).truncate_to_secs()))
            .collect();
        Err(Error::refusal(format!(
            "{} has several versions {}, which were made apart; give one of their times: {}",
            self.name,
            first.number,
            times.join(", ")
        )))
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
                tree: entry.tree.cid,
                source: ContentPath::from(pack.cid).join(&entry.name()),
            }));
        }

        records.sort_by_key(|record| (record.from, record.until));
        records.dedup_by_key(|record| record.from);
        Ok(records)
    }

    async fn latest_at(&self, folder: &Folder, path: &FolderPath) -> Result<Option<Cid>> {
        match folder.latest() {
            Some(latest) => self.lookup(latest.cid, path).await,
            None => Ok(None),
        }
    }

    async fn find(&self, record: &Record, path: &FolderPath) -> Result<Option<Cid>> {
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

    async fn is_directory(&self, cid: Option<Cid>) -> Result<bool> {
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
        }
    }
}

/// Returns the records that may have what a path had at a time, the most probable first.
fn around(records: &[Record], time: Time) -> Vec<&Record> {
    // A time is shown in whole seconds, and stands for the end of its second.
    let seconds = u64::try_from(time.unix()).unwrap_or(0);
    let stamp = seconds.saturating_add(1).saturating_mul(1_000_000) - 1;
    let (past, future) = records.split_at(records.partition_point(|it| it.from <= stamp));

    let before = past.iter().rfind(|it| it.until.is_none());
    let n_packed = future.iter().take_while(|it| it.until.is_some()).count();
    let after = future.get(n_packed);
    let covering = past.last().filter(|it| it.until > Some(stamp));
    if before.is_none() && covering.is_none() && future.first().is_none_or(|it| it.number <= 1) {
        return Vec::new();
    }

    // The kept version before is exact unless versions between it and the next have gone.
    let last_number = past.last().map_or(0, |it| it.number);
    let is_exact = before.is_some_and(|it| it.number == last_number)
        && future.first().is_none_or(|it| it.number == last_number + 1);
    if is_exact {
        return Vec::from_iter(before);
    }

    let is_outdated = past.last().is_some_and(|it| it.until.is_some());
    let later = future[..n_packed].iter().chain(after);
    let mut candidates = Vec::from_iter(covering);
    if is_outdated {
        candidates.extend(later.chain(before));
    } else {
        candidates.extend(before.into_iter().chain(later));
    }
    candidates
}
