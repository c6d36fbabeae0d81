//! Follows files back through the versions: through their moves, to where they were created.

use std::collections::{BTreeMap, HashMap};

use ipld::edit::Item;

use crate::Job;
use crate::error::Result;
use crate::journal::{Entry, Event, EventKind, Kind};
use crate::marks::Marks;
use crate::path::Names;
use crate::rollbacks::Revivals;
use crate::timeline::Timeline;

/// Files at the end of their time in a folder.
#[derive(Debug, Clone)]
pub struct Target(pub(crate) End);

#[derive(Debug, Clone)]
pub(crate) enum End {
    /// A part of what the event with this key has taken away.
    Event(String, Marks),
    /// A path in the version with this stamp.
    Path(u64, Names),
}

impl Target {
    /// Returns all that the removal with this key has taken away.
    pub fn removal(key: &str) -> Self {
        Self(End::Event(key.to_owned(), Marks::of(&[])))
    }
}

/// Where files were before they came into a folder.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The ID that the other folder had then.
    pub folder: String,
    pub target: Target,
}

/// A walk through the versions that have had some files, the latest first.
pub(crate) struct Trace<'a> {
    job: &'a Job<'a>,
    timeline: &'a Timeline,
    revivals: &'a Revivals,
    /// Whether what was removed from a marked directory is marked too.
    pub(crate) takes_removed: bool,
    /// The files in the version that was returned last.
    pub(crate) marks: Marks,
    stamp: u64,
    pending: BTreeMap<u64, Marks>,
    /// The marks that wait for the event with a key.
    awaited: HashMap<String, Marks>,
    /// The marked part of what each event was about, by its key.
    pub(crate) events: HashMap<String, Marks>,
    pub(crate) origins: Vec<Origin>,
}

impl<'a> Trace<'a> {
    pub(crate) fn new(job: &'a Job<'a>, timeline: &'a Timeline, revivals: &'a Revivals) -> Self {
        Self {
            job,
            timeline,
            revivals,
            takes_removed: false,
            marks: Marks::default(),
            stamp: u64::MAX,
            pending: BTreeMap::new(),
            awaited: HashMap::new(),
            events: HashMap::new(),
            origins: Vec::new(),
        }
    }

    /// Adds files to a walk that has not begun.
    pub(crate) fn add(&mut self, end: End) {
        match end {
            End::Event(key, marks) => self.awaited.entry(key).or_default().add(marks),
            End::Path(stamp, path) => self.pending.entry(stamp).or_default().add(Marks::of(&path)),
        }
    }

    /// Leaves out the entries after a stamp, in a walk that has not begun.
    pub(crate) const fn begin_at(&mut self, stamp: u64) {
        self.stamp = stamp;
    }

    /// Returns the stamp of the next version that has some of the files.
    pub(crate) async fn next(&mut self) -> Result<Option<u64>> {
        let nodes = &self.timeline.nodes;
        loop {
            let mut marks = std::mem::take(&mut self.marks);
            let incoming = nodes.get(&self.stamp).map_or(&[][..], |it| &it.incoming);
            for (n, entry) in (1..).zip(incoming) {
                let own = if n == incoming.len() {
                    std::mem::take(&mut marks)
                } else {
                    marks.clone()
                };

                let earlier = self.undo(entry, own).await?;
                if !earlier.is_empty() && entry.from.stamp > 0 {
                    self.pending
                        .entry(entry.from.stamp)
                        .or_default()
                        .add(earlier);
                }
            }

            // Where older versions were dropped, only those with events have left entries.
            if let Some((stamp, node)) = nodes.range(..self.stamp).next_back()
                && !marks.is_empty()
                && node.incoming.iter().any(|entry| entry.lines.is_none())
            {
                self.pending.entry(*stamp).or_default().add(marks);
            }

            // An awaited event can be in any entry.
            let next = if self.awaited.is_empty() {
                self.pending.range(..self.stamp).next_back().map(|it| *it.0)
            } else {
                nodes.range(..self.stamp).next_back().map(|it| *it.0)
            };
            self.stamp = next.unwrap_or(0);
            self.marks = self.pending.remove(&self.stamp).unwrap_or_default();
            if next.is_none() || !self.marks.is_empty() {
                return Ok(next);
            }
        }
    }

    /// Returns where the marked files were before an entry.
    async fn undo(&mut self, entry: &Entry, mut marks: Marks) -> Result<Marks> {
        let known = match entry.kind {
            Kind::Rollback(target) if !marks.is_empty() => {
                self.undo_rollback(entry.to.stamp, target, &marks)
            }
            _ => None,
        };
        match known {
            Some(earlier) => marks = earlier,
            None => {
                for event in entry.events.iter().rev() {
                    self.undo_event(event, &mut marks);
                }
            }
        }

        for line in entry.lines() {
            let below = marks.below(&line.path).map(|(path, _)| path.clone());
            for path in below.collect::<Vec<_>>() {
                let Some(before) = self.job.before(line, &path).await? else {
                    marks.clear(&path);
                    continue;
                };

                // Only a recorded change says so if a file takes the place of a directory.
                if entry.kind != Kind::Change && self.has_changed_kind(entry, &path, before).await?
                {
                    marks.clear(&path);
                }
            }
        }
        Ok(marks)
    }

    /// Follows the files into the version that a rollback has returned to, and into the trash. Returns
    /// where they were just before, if recorded events tell that.
    fn undo_rollback(&mut self, stamp: u64, target: u64, marks: &Marks) -> Option<Marks> {
        if target < stamp {
            self.pending.entry(target).or_default().add(marks.clone());
        }

        let revival = self.revivals.get(&stamp)?;
        for (key, path) in &revival.removals {
            self.hand_over(key, marks.part(path));
        }
        revival.before(marks)
    }

    async fn has_changed_kind(&self, entry: &Entry, path: &Names, before: Item) -> Result<bool> {
        let job = self.job;
        let is_event = |event: &Event| path.starts_with(&event.path);
        if entry.events.iter().any(is_event) {
            return Ok(false);
        }

        let Some(after) = job.state(self.timeline, entry.to.stamp, path).await? else {
            return Ok(false);
        };
        Ok(job.is_directory(before.cid).await? != job.is_directory(after.cid).await?)
    }

    fn undo_event(&mut self, event: &Event, marks: &mut Marks) {
        let path = &event.path;
        let part = match &event.kind {
            EventKind::Moved { to } => {
                let part = marks.part(to);
                marks.clear(to);
                marks.replace(path, &part);
                part
            }
            EventKind::Removed { .. } | EventKind::Left => {
                marks.clear(path);
                let mut part = self.awaited.remove(&event.key).unwrap_or_default();
                if self.takes_removed && event.kind != EventKind::Left && marks.has(path) {
                    part = Marks::of(&[]);
                }
                marks.replace(path, &part);
                part
            }
            EventKind::Arrived { source, folder } => {
                let part = marks.part(path);
                marks.clear(path);
                match folder {
                    Some(folder) if !part.is_empty() => self.origins.push(Origin {
                        folder: folder.clone(),
                        target: Target(End::Event(source.clone(), part.clone())),
                    }),
                    _ => self.hand_over(source, part.clone()),
                }
                part
            }
        };

        if !part.is_empty() {
            self.events.insert(event.key.clone(), part);
        }
    }

    fn hand_over(&mut self, key: &str, part: Marks) {
        if !part.is_empty() {
            self.add(End::Event(key.to_owned(), part));
        }
    }
}
