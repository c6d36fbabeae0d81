//! Finds what a path had at one moment.
//!
//! A version that is no longer pinned is rebuilt from the journal. If release 0.4.0 has thinned it,
//! its files are in the packs or in the next exact version. Packs do not record additions, so such a
//! directory may have later files too.

use std::collections::HashMap;

use cluster_types::go::time::Time;
use cluster_types::{Block, Cid, FolderMoment, PathState};
use ipld::edit::Item;

use crate::Job;
use crate::diff::MAX_DEPTH;
use crate::error::{Error, Result};
use crate::folder::{Folder, time_of};
use crate::history::Found;
use crate::journal::{DAY, HISTORY, Kind, Stop};
use crate::path::{FolderPath, Names};
use crate::timeline::Timeline;
use crate::trace::{End, Trace};

/// The root of an earlier version.
pub struct Rebuilt {
    pub cid: Cid,
    pub stamp: u64,
    /// The blocks that may be stored nowhere.
    pub blocks: Vec<Block>,
}

/// How the version of a moment is read.
#[derive(Clone, Copy)]
enum Start {
    Exact(Stop),
    /// From the parts of packs from this stamp on.
    Packed(Stop),
}

impl Job<'_> {
    /// Returns what a path had at one moment. If there was no such path, the file that is there now
    /// is found at the path that it had.
    pub async fn at(&self, path: &FolderPath, moment: FolderMoment) -> Result<Found> {
        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let latest = folder.latest().or(folder.versions.last());
        let latest = latest.ok_or_else(|| Error::absent("the folder has no version"))?;
        let spellings = self.spellings_in(latest.cid, path).await?;
        let live = self.resolve(latest.cid, path).await?;

        let starts = self.starts(&folder, &timeline, moment)?;
        let mut choices: Vec<Found> = Vec::new();
        for start in &starts {
            choices.extend(self.first_at(&timeline, *start, &spellings).await?);
        }
        if let ([], [Start::Exact(stop), ..], Some((stored, cid))) =
            (&choices[..], &starts[..], &live)
            && !self.is_directory(*cid).await?
        {
            let end = End::Path(latest.stamp, stored.clone());
            let earlier = self.paths_at(&timeline, end, stop.stamp).await?;
            choices.extend(self.first_at(&timeline, starts[0], &earlier).await?);
        }

        let mut found = choose(&folder, choices, moment)?.ok_or_else(|| {
            let name = folder.name();
            Error::absent(format!("{} of {name} has no {path}", describe(moment)))
        })?;
        found.state = match live {
            Some((_, now)) if now == found.cid => PathState::Current,
            Some(_) => PathState::Replaced,
            None => PathState::Removed,
        };
        self.expose(found.cid).await?;
        Ok(found)
    }

    /// Rebuilds the version with a number, for a rollback.
    pub async fn rebuild(&self, number: u64) -> Result<Rebuilt> {
        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let moment = FolderMoment::Version(number);

        let mut choices = Vec::new();
        for start in self.starts(&folder, &timeline, moment)? {
            choices.extend(self.first_at(&timeline, start, &[Names::new()]).await?);
        }
        match choose(&folder, choices, moment)? {
            Some(found) if found.includes_until.is_none() => Ok(Rebuilt {
                cid: found.cid,
                stamp: found.stamp,
                blocks: self.editor.new_blocks([found.cid]),
            }),
            _ => Err(Error::refusal(format!(
                "version {number} of {} is not kept whole; `get --at {number}` saves its files",
                folder.name()
            ))),
        }
    }

    /// Lets clients read a directory that was rebuilt.
    pub(crate) async fn expose(&self, cid: Cid) -> Result<()> {
        let blocks = self.editor.new_blocks([cid]);
        if !blocks.is_empty() {
            self.host.cache(cid, blocks).await?;
        }
        Ok(())
    }

    /// Returns the paths that a file had in an earlier version.
    async fn paths_at(&self, timeline: &Timeline, end: End, stamp: u64) -> Result<Vec<Names>> {
        let revivals = self.revivals(timeline).await?;
        let mut trace = Trace::new(self, timeline, &revivals);
        trace.add(end);
        while let Some(reached) = trace.next().await?.filter(|reached| *reached >= stamp) {
            if reached == stamp {
                return Ok(trace.marks.paths().cloned().collect());
            }
        }
        Ok(Vec::new())
    }

    /// Returns the versions of a moment, the oldest first. Only a number can have several.
    fn starts(
        &self,
        folder: &Folder,
        timeline: &Timeline,
        moment: FolderMoment,
    ) -> Result<Vec<Start>> {
        let is_limited = folder.keep().is_some();
        let mut known: Vec<(Stop, Start)> = Vec::new();
        for (stamp, node) in timeline.nodes.iter().filter(|it| it.1.is_shown(is_limited)) {
            let stop = Stop {
                stamp: *stamp,
                number: node.number,
            };
            known.push((stop, Start::Exact(stop)));
        }
        let parts = timeline.parts.iter().filter(|_| !is_limited);
        known.extend(parts.map(|part| (part.stop, Start::Packed(part.stop))));
        known.sort_by_key(|(stop, _)| stop.stamp);
        known.dedup_by_key(|(stop, _)| stop.stamp);

        let (n_past, mut starts) = match moment {
            FolderMoment::Version(number) => {
                let numbered = known.iter().filter(|(stop, _)| stop.number == number);
                let later = known.iter().position(|(stop, _)| stop.number > number);
                (
                    later.unwrap_or(known.len()),
                    numbered.map(|it| it.1).collect(),
                )
            }
            FolderMoment::Time(time) => {
                let stamp = end_of_second(time);
                let n_past = known.partition_point(|(stop, _)| stop.stamp <= stamp);
                let last = known[..n_past].last();
                let lasting = last.filter(|(stop, _)| has_lasted(timeline, *stop, stamp));
                (n_past, Vec::from_iter(lasting.map(|it| it.1)))
            }
            _ => {
                return Err(Error::refusal(
                    "this peer does not know that kind of moment",
                ));
            }
        };

        // Release 0.4.0 has packed nothing of a version to which the next one has only added.
        let packed_since = self.host.now().saturating_sub(HISTORY) / DAY * DAY;
        if let (Some((before, _)), Some((next, _))) = (known[..n_past].last(), known.get(n_past))
            && starts.is_empty()
            && !is_limited
            && is_inferred(timeline, *next)
        {
            let (stamp, number) = match moment {
                FolderMoment::Version(number) => (before.stamp, number),
                FolderMoment::Time(time) => (end_of_second(time), before.number),
                _ => (0, 0),
            };
            if stamp >= packed_since {
                let stamp = stamp.saturating_add(1);
                starts.push(Start::Packed(Stop { stamp, number }));
            }
        }

        if starts.is_empty() {
            return Err(Error::absent(format!(
                "{} of {} is not kept; `versions` lists what is",
                describe(moment),
                folder.name()
            )));
        }
        Ok(starts)
    }

    /// Returns what a version had at the first of some paths that it had.
    async fn first_at(
        &self,
        timeline: &Timeline,
        start: Start,
        paths: &[Names],
    ) -> Result<Option<Found>> {
        for path in paths {
            let found = match start {
                Start::Packed(stop) => self.packed_at(timeline, stop, path).await?,
                Start::Exact(Stop { stamp, number }) => {
                    let node = timeline.nodes.get(&stamp).filter(|node| node.is_pinned);
                    let root = node.and_then(|node| node.whole);
                    let item = self.state(timeline, stamp, path).await?;
                    item.map(|item| Found::new(number, stamp, path, item.cid, root))
                }
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Lays the parts from a stamp on over the next whole version.
    async fn packed_at(
        &self,
        timeline: &Timeline,
        stop: Stop,
        path: &Names,
    ) -> Result<Option<Found>> {
        let exact = timeline.exact_after(stop.stamp.saturating_sub(1));
        let mut until = exact.unwrap_or(u64::MAX);
        let mut layers = Vec::new();
        for part in &timeline.parts {
            if (stop.stamp..until).contains(&part.stop.stamp) {
                layers.extend(self.lookup(part.tree, path).await?);
                if part.seen.is_some() {
                    until = part.stop.stamp;
                }
            }
        }
        if exact == Some(until) {
            layers.extend(self.state(timeline, until, path).await?);
        }

        let Some(mut stacked) = layers.pop() else {
            return Ok(None);
        };
        while let Some(earlier) = layers.pop() {
            stacked = self
                .overlay(earlier, stacked, 0, &mut HashMap::new())
                .await?;
            self.editor
                .retain(layers.iter().chain([&stacked]).map(|it| it.cid));
        }

        let mut found = Found::new(stop.number, stop.stamp, path, stacked.cid, None);
        if until != stop.stamp && self.is_directory(stacked.cid).await? {
            found.includes_until = Some(time_of(until));
        }
        Ok(Some(found))
    }

    /// Returns `later` with everything that `earlier` has.
    async fn overlay(
        &self,
        earlier: Item,
        later: Item,
        depth: usize,
        known: &mut HashMap<(Cid, Cid), Item>,
    ) -> Result<Item> {
        let editor = &self.editor;
        if let Some(item) = known.get(&(earlier.cid, later.cid)) {
            return Ok(*item);
        }
        if depth >= MAX_DEPTH
            || !editor.is_directory(earlier.cid).await?
            || !editor.is_directory(later.cid).await?
        {
            return Ok(earlier);
        }

        let mut changes = Vec::new();
        for (name, item) in editor.only_in(earlier.cid, later.cid).await? {
            let combined = match editor.child(later.cid, &name).await? {
                Some(child) => Box::pin(self.overlay(item, child, depth + 1, known)).await?,
                None => item,
            };
            changes.push((name, Some(combined)));
        }

        let item = editor.set_entries(later, changes).await?;
        known.insert((earlier.cid, later.cid), item);
        Ok(item)
    }
}

/// Returns the one content of a moment. Concurrent versions have one number, and can differ.
fn choose(folder: &Folder, mut choices: Vec<Found>, moment: FolderMoment) -> Result<Option<Found>> {
    choices.dedup_by_key(|found| found.cid);
    if choices.len() < 2 {
        return Ok(choices.pop());
    }

    let time_and_cid = |found: &Found| format!("{} for {}", time_of(found.stamp), found.cid);
    let times: Vec<String> = choices.iter().rev().map(time_and_cid).collect();
    Err(Error::refusal(format!(
        "{} has several versions {moment}, which were made apart; give one of their times: {}",
        folder.name(),
        times.join(", ")
    )))
}

fn describe(moment: FolderMoment) -> String {
    match moment {
        FolderMoment::Time(time) => format!("the version of {}", time.truncate_to_secs()),
        number => format!("version {number}"),
    }
}

/// A time is shown in whole seconds, and stands for the end of its second.
fn end_of_second(time: Time) -> u64 {
    let seconds = u64::try_from(time.unix()).unwrap_or(0);
    seconds.saturating_add(1).saturating_mul(1_000_000) - 1
}

/// Returns whether a version was still the latest at a stamp, before which no later one can be read.
fn has_lasted(timeline: &Timeline, stop: Stop, stamp: u64) -> bool {
    if let Some(part) = timeline.parts.iter().find(|it| it.stop.stamp == stop.stamp) {
        return part.until > stamp;
    }

    let Some((next_stamp, next)) = timeline.nodes.range(stop.stamp.saturating_add(1)..).next()
    else {
        return true;
    };
    let is_direct = next.incoming.iter().any(|entry| {
        entry.from.stamp == stop.stamp && matches!(entry.kind, Kind::Change | Kind::Merge)
    });
    *next_stamp > stamp && (is_direct || next.number <= stop.number.saturating_add(1))
}

/// Returns whether release 0.4.0 may have thinned the versions before one.
fn is_inferred(timeline: &Timeline, stop: Stop) -> bool {
    timeline.nodes.get(&stop.stamp).is_none_or(|node| {
        let mut incoming = node.incoming.iter();
        incoming.any(|entry| entry.kind == Kind::Inferred && entry.lines.is_some())
    })
}
