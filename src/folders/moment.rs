//! Finds what a path had at one moment.
//!
//! If the version of that moment has gone, its files are in the packs or in the next whole version.
//! A directory is then rebuilt from those. Packs do not record additions, so it may have later files
//! too.

use cluster_types::go::time::Time;
use cluster_types::{Cid, FolderMoment, PathState};
use ipld::edit::Item;

use crate::Job;
use crate::error::{Error, Result};
use crate::folder::time_of;
use crate::history::{Found, Record};
use crate::packs::{DAY, HISTORY, MAX_DEPTH};
use crate::path::FolderPath;

impl Job<'_> {
    /// Returns what a path had at one moment.
    pub async fn at(&self, path: &FolderPath, moment: FolderMoment) -> Result<Found> {
        let folder = self.existing().await?;
        let records = self.records(&folder).await?;
        let packed_since = match folder.keep() {
            Some(_) => u64::MAX,
            None => self.host.now().saturating_sub(HISTORY) / DAY * DAY,
        };

        let (start, when) = match moment {
            FolderMoment::Version(number) => {
                let start = self.start_at_number(&records, number, packed_since, path);
                (start.await?, format!("version {number}"))
            }
            FolderMoment::Time(time) => {
                let when = format!("the version of {}", time.truncate_to_secs());
                (start_at_time(&records, time, packed_since), when)
            }
            _ => {
                return Err(Error::refusal(
                    "this peer does not know that kind of moment",
                ));
            }
        };

        let name = self.name;
        let Some(start) = start else {
            return Err(Error::absent(format!(
                "{when} of {name} is not kept; `versions` lists what is"
            )));
        };
        let Some(mut found) = self.rebuild(&records, start, path).await? else {
            return Err(Error::absent(format!("{when} of {name} has no {path}")));
        };

        found.state = match self.latest_at(&folder, path).await? {
            Some(now) if now == found.cid => PathState::Current,
            Some(_) => PathState::Replaced,
            None => PathState::Removed,
        };
        Ok(found)
    }

    /// Finds the record of a version. Fails if concurrent versions, which have one number, differ
    /// at the path.
    async fn start_at_number(
        &self,
        records: &[Record],
        number: u64,
        packed_since: u64,
        path: &FolderPath,
    ) -> Result<Option<Start>> {
        let mut numbered = None;
        let mut choices: Vec<(Cid, usize)> = Vec::new();
        for (at, record) in records.iter().enumerate().rev() {
            if record.number != number {
                continue;
            }
            numbered.get_or_insert(at);

            let cid = self.find(record, path).await?;
            let is_new = |cid: &Cid| choices.iter().all(|(known, _)| known != cid);
            choices.extend(cid.filter(is_new).map(|cid| (cid, at)));
        }

        if choices.len() > 1 {
            let describe =
                |(cid, at): &(Cid, usize)| format!("{} for {cid}", time_of(records[*at].from));
            let times: Vec<String> = choices.iter().map(describe).collect();
            return Err(Error::refusal(format!(
                "{} has several versions {number}, which were made apart; give one of their times: {}",
                self.name,
                times.join(", ")
            )));
        }
        if let Some(at) = choices.first().map(|(_, at)| *at).or(numbered) {
            return Ok(Some(Start::Own(at)));
        }

        // A version from which the next has dropped nothing has no record.
        let Some(next) = records.iter().position(|it| it.number > number) else {
            return Ok(None);
        };
        let is_packed = records[..next]
            .last()
            .is_some_and(|before| before.until.unwrap_or(before.from) >= packed_since);
        Ok(is_packed.then_some(Start::Later(next)))
    }

    /// Returns what a path has in a record, completed from the later ones up to a whole version.
    async fn rebuild(
        &self,
        records: &[Record],
        start: Start,
        path: &FolderPath,
    ) -> Result<Option<Found>> {
        let (Start::Own(first) | Start::Later(first)) = start;
        let mut layers: Vec<(&Record, Cid)> = Vec::new();
        let mut last = &records[first];
        for record in &records[first..] {
            last = record;
            if let Some(cid) = self.find(record, path).await? {
                if !self.editor.is_directory(cid).await? {
                    if layers.is_empty() {
                        return Ok(Some(record.found(path, cid, PathState::Removed)));
                    }
                    break;
                }
                layers.push((record, cid));
            }
            if record.until.is_none() {
                break;
            }
        }

        let Some(&(earliest, own)) = layers.first() else {
            return Ok(None);
        };
        let mut found = earliest.found(path, own, PathState::Removed);
        if matches!(start, Start::Own(_)) && records[first].until.is_none() {
            return Ok(Some(found));
        }

        found.includes_until = Some(time_of(last.from));
        found.cid = self.stack(&layers).await?;
        match layers.iter().find(|(_, cid)| *cid == found.cid) {
            Some((record, cid)) => found.source = record.found(path, *cid, found.state).source,
            None => {
                let blocks = self.editor.new_blocks([found.cid]);
                self.host.cache(found.cid, blocks).await?;
                found.source = found.cid.into();
            }
        }
        Ok(Some(found))
    }

    /// Combines directories, of which there is at least one. The earlier ones win.
    async fn stack(&self, layers: &[(&Record, Cid)]) -> Result<Cid> {
        let mut stacked: Option<Item> = None;
        for (_, cid) in layers.iter().rev() {
            let earlier = self.editor.item(*cid).await?;
            let combined = match stacked {
                Some(later) => self.overlay(earlier, later, 0).await?,
                None => earlier,
            };
            self.editor.retain([combined.cid]);
            stacked = Some(combined);
        }

        let stacked = stacked.ok_or_else(|| Error::absent("the folder has no version"))?;
        Ok(stacked.cid)
    }

    /// Returns `later` with everything that `earlier` has.
    async fn overlay(&self, earlier: Item, later: Item, depth: usize) -> Result<Item> {
        let editor = &self.editor;
        if depth >= MAX_DEPTH
            || !editor.is_directory(earlier.cid).await?
            || !editor.is_directory(later.cid).await?
        {
            return Ok(earlier);
        }

        let mut changes = Vec::new();
        for (name, item) in editor.only_in(earlier.cid, later.cid).await? {
            let combined = match editor.child(later.cid, &name).await? {
                Some(child) => Box::pin(self.overlay(item, child, depth + 1)).await?,
                None => item,
            };
            changes.push((name, Some(combined)));
        }
        Ok(editor.set_entries(later, changes).await?)
    }
}

/// The index of the first record that may have the files of a moment.
#[derive(Clone, Copy)]
enum Start {
    /// It is the record of that moment's version.
    Own(usize),
    /// That version has no record, because the versions until this one have only added files.
    Later(usize),
}

/// Finds the record of a time. The packs have all that was dropped after the stamp `packed_since`.
fn start_at_time(records: &[Record], time: Time, packed_since: u64) -> Option<Start> {
    // A time is shown in whole seconds, and stands for the end of its second.
    let seconds = u64::try_from(time.unix()).unwrap_or(0);
    let stamp = seconds.saturating_add(1).saturating_mul(1_000_000) - 1;
    let n_past = records.partition_point(|it| it.from <= stamp);
    let next = records.get(n_past);

    match records[..n_past].last() {
        Some(before) => {
            let has_lasted = match before.until.or(before.replaced_at) {
                Some(until) => until > stamp,
                None => next.is_none_or(|next| next.number <= before.number.saturating_add(1)),
            };
            if has_lasted {
                return Some(Start::Own(n_past - 1));
            }
        }
        None if next.is_some_and(|next| next.number <= 1) => return None,
        None => {}
    }

    let is_packed = next.is_some() && stamp >= packed_since;
    is_packed.then_some(Start::Later(n_past))
}
