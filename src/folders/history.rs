//! Lists the versions of a file, and dates the entries of a directory.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use cluster_types::go::time::Time;
use cluster_types::{Cid, ContentPath, PathState};

use crate::Job;
use crate::error::Result;
use crate::folder::{Folder, time_of};
use crate::journal::{Entry, Event, EventKind};
use crate::marks::Marks;
use crate::path::{FolderPath, Names};
use crate::timeline::{Node, Timeline, valid_steps};
use crate::trace::{End, Origin, Target, Trace};
use crate::trash::undone_removals;

/// Maximum number of the latest contents of a path that are listed.
const MAX_LISTED: usize = 100_000;

/// What a path has had in one version.
#[derive(Debug, Clone)]
pub struct Found {
    pub number: u64,
    /// The stamp of the first version with this content, or of the one that was asked for.
    pub stamp: u64,
    /// The stored path in the version `number`.
    pub path: Names,
    pub state: PathState,
    pub cid: Cid,
    /// Where it can be read.
    pub source: ContentPath,
    /// For a directory from a pack, the time until which added files may be in it too.
    pub includes_until: Option<Time>,
}

impl Found {
    /// Describes content that is read by its own CID, unless the version's `root` is pinned.
    pub(crate) fn new(
        number: u64,
        stamp: u64,
        path: &[Vec<u8>],
        cid: Cid,
        root: Option<Cid>,
    ) -> Self {
        let in_root = |root| ContentPath {
            root,
            segments: path.to_vec(),
        };
        Self {
            number,
            stamp,
            path: path.to_vec(),
            state: PathState::Replaced,
            cid,
            source: root.map_or_else(|| cid.into(), in_root),
            includes_until: None,
        }
    }
}

/// The versions of files in one folder, the latest first, and where their history continues.
#[derive(Debug, Default)]
pub struct History {
    pub found: Vec<Found>,
    pub origins: Vec<Origin>,
}

/// When the entries of a directory have last changed, as far as the history tells.
#[derive(Debug, Default)]
pub struct Dates {
    stamps: HashMap<Vec<u8>, u64>,
    /// When the directory arrived with all other entries.
    otherwise: Option<u64>,
}

impl Dates {
    pub fn of(&self, name: &[u8]) -> Option<Time> {
        self.stamps
            .get(name)
            .copied()
            .or(self.otherwise)
            .map(time_of)
    }
}

/// A file that has left a path.
pub(crate) struct Exit {
    pub(crate) end: End,
    /// The stamp of the first version without it.
    stamp: u64,
    /// Whether it lives on elsewhere. Otherwise it was removed, or a publication has dropped it.
    pub(crate) has_moved: bool,
}

impl Job<'_> {
    /// Returns the versions of the file at a path, and of those that were removed there. If none is
    /// there now, the files that have moved away count too.
    pub async fn history(&self, path: &FolderPath) -> Result<History> {
        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let Some(latest) = folder.latest() else {
            return Ok(History::default());
        };

        let spellings = self.spellings_in(latest.cid, path).await?;
        let live = self.resolve(latest.cid, path).await?;
        let mut ends = Vec::new();
        if let Some((stored, _)) = &live {
            ends.push((
                End::Path(latest.stamp, stored.clone()),
                u64::MAX,
                PathState::Current,
            ));
        }
        for exit in self.exits(&timeline, &spellings).await? {
            if !exit.has_moved || live.is_none() {
                ends.push((exit.end, exit.stamp, PathState::Removed));
            }
        }

        let mut history = self.trace_each(&folder, &timeline, ends).await?;
        self.add_packed(&timeline, spellings, &mut history.found)
            .await?;
        Ok(history)
    }

    /// Returns the versions that files had here, before they moved to another folder.
    pub async fn history_of(&self, target: &Target) -> Result<History> {
        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let ends = vec![(target.0.clone(), u64::MAX, PathState::Replaced)];
        self.trace_each(&folder, &timeline, ends).await
    }

    /// Returns where those files have come from that are in the folder or in its trash.
    pub async fn origins(&self) -> Result<Vec<Origin>> {
        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let revivals = self.revivals(&timeline).await?;
        let undone = undone_removals(&timeline, &revivals);

        let mut trace = Trace::new(self, &timeline, &revivals);
        if let Some(latest) = folder.latest() {
            trace.add(End::Path(latest.stamp, Names::new()));
        }
        for event in timeline.entries().flat_map(|entry| &entry.events) {
            if event.removed_content().is_some() && !undone.contains(&event.key) {
                trace.add(Target::removal(&event.key).0);
            }
        }

        while trace.next().await?.is_some() {}
        Ok(trace.origins)
    }

    /// Returns the IDs of the requests that the folder is known to have applied.
    pub async fn applied_requests(&self) -> Result<HashSet<u64>> {
        let folder = self.read().await?;
        let records = folder.versions.iter().filter_map(|it| it.lineage.as_ref());
        let mut ids: HashSet<u64> = records.flat_map(|it| it.requests.clone()).collect();

        let journal = self.read_journal(&folder, 0).await?;
        for entry in valid_steps(&folder, &journal) {
            ids.extend(entry.events.iter().filter_map(Event::request));
        }
        Ok(ids)
    }

    /// Returns whether the folder has the event at which a target begins.
    pub async fn has_target(&self, target: &Target) -> Result<bool> {
        let End::Event(key, _) = &target.0 else {
            return Ok(false);
        };

        let journal = self.read_journal(&self.read().await?, 0).await?;
        let mut events = journal
            .entries
            .values()
            .flat_map(|(entry, _)| &entry.events);
        Ok(events.any(|event| event.key == *key))
    }

    /// Returns the files that have left one of some paths, the latest first.
    pub(crate) async fn exits(&self, timeline: &Timeline, paths: &[Names]) -> Result<Vec<Exit>> {
        let undone = undone_removals(timeline, &self.revivals(timeline).await?);
        let mut exits = Vec::new();
        for entry in timeline.entries().rev() {
            for path in paths {
                exits.extend(self.exit(timeline, entry, path).await?);
            }
        }

        for exit in &mut exits {
            exit.has_moved |= matches!(&exit.end, End::Event(key, _) if undone.contains(key));
        }
        Ok(exits)
    }

    async fn exit(&self, timeline: &Timeline, entry: &Entry, path: &Names) -> Result<Option<Exit>> {
        let earlier = || End::Path(entry.from.stamp, path.clone());
        let exit = |end, has_moved| Exit {
            end,
            stamp: entry.to.stamp,
            has_moved,
        };

        for event in &entry.events {
            let Some(rest) = path.strip_prefix(&event.path[..]) else {
                continue;
            };

            match event.kind {
                EventKind::Removed { content, .. } => {
                    let found = self.lookup(content.into(), rest).await?;
                    let end = End::Event(event.key.clone(), Marks::of(rest));
                    return Ok(found.map(|_| exit(end, false)));
                }
                EventKind::Moved { .. } | EventKind::Left => {
                    let found = self.state(timeline, entry.from.stamp, path).await?;
                    return Ok(found.map(|_| exit(earlier(), true)));
                }
                EventKind::Arrived { .. } => {}
            }
        }

        let Some(line) = entry.line_over(path) else {
            return Ok(None);
        };
        let is_dropped = self.before(line, path).await?.is_some()
            && !self.exists_after(timeline, entry, line, path).await?;
        Ok(is_dropped.then(|| exit(earlier(), false)))
    }

    /// Lists the versions of one file after another, each up to a stamp. Its last version gets the
    /// given state.
    async fn trace_each(
        &self,
        folder: &Folder,
        timeline: &Timeline,
        ends: Vec<(End, u64, PathState)>,
    ) -> Result<History> {
        let revivals = self.revivals(timeline).await?;
        let mut history = History::default();
        let mut visited = HashSet::new();

        for (end, stamp, state) in ends {
            let mut trace = Trace::new(self, timeline, &revivals);
            trace.begin_at(stamp);
            trace.add(end);
            let mut found = self
                .contents(folder, timeline, &mut trace, &mut visited)
                .await?;
            if let Some(last) = found.first_mut() {
                last.state = state;
            }

            history.found.extend(found);
            history.origins.append(&mut trace.origins);
            if history.found.len() >= MAX_LISTED {
                break;
            }
        }

        if let Some(latest) = folder.latest() {
            number_current(timeline, latest.stamp, &mut history.found);
        }
        Ok(history)
    }

    /// Returns each content of a traced file with its last version and its first time.
    async fn contents(
        &self,
        folder: &Folder,
        timeline: &Timeline,
        trace: &mut Trace<'_>,
        visited: &mut HashSet<(u64, Names)>,
    ) -> Result<Vec<Found>> {
        let is_limited = folder.keep().is_some();
        let mut found: Vec<Found> = Vec::new();
        let mut later: Option<(u64, Names)> = None;
        let mut is_directory = false;

        while let Some(stamp) = trace.next().await? {
            let node = timeline.nodes.get(&stamp);
            let node = node.filter(|node| node.is_shown(is_limited));
            let (Some(node), Some(path)) = (node, trace.marks.paths().next()) else {
                continue;
            };
            // A file that was restored has been listed from its later place.
            if !visited.insert((stamp, path.clone())) || found.len() == MAX_LISTED {
                break;
            }

            let is_unchanged = node.onward.as_ref().is_some_and(|entry| {
                let follows = later
                    .as_ref()
                    .is_some_and(|it| it.0 == entry.to.stamp && it.1 == *path);
                follows && entry.line_over(path).is_none() && entry.lines_below(path).is_empty()
            });
            later = None;

            let cid = match found.last() {
                Some(last) if is_unchanged => last.cid,
                // Rebuilding a directory for each of its changes would take too long.
                _ if is_directory && node.whole.is_none() => continue,
                _ => match self.state(timeline, stamp, path).await? {
                    Some(item) => item.cid,
                    None => continue,
                },
            };
            later = Some((stamp, path.clone()));

            if let Some(same) = found.last_mut().filter(|last| last.cid == cid) {
                same.stamp = stamp;
                continue;
            }
            if found.is_empty() {
                is_directory = self.is_directory(cid).await?;
                self.expose(cid).await?;
            }
            let root = node.whole.filter(|_| node.is_pinned);
            found.push(Found::new(node.number, stamp, path, cid, root));
        }
        Ok(found)
    }

    /// Adds what the packs have at these paths, and at those of the listed versions.
    async fn add_packed(
        &self,
        timeline: &Timeline,
        paths: Vec<Names>,
        found: &mut Vec<Found>,
    ) -> Result<()> {
        let listed = found.iter().map(|it| it.path.clone());
        let paths: BTreeSet<Names> = listed.chain(paths).collect();
        let has_directory = match found.first() {
            Some(first) if !timeline.parts.is_empty() => self.is_directory(first.cid).await?,
            _ => false,
        };

        // A pack has only what was dropped, and so only a part of a directory that stays.
        for part in timeline.parts.iter().rev().filter(|_| !has_directory) {
            for path in &paths {
                let Some(item) = self.lookup(part.tree, path).await? else {
                    continue;
                };

                let mut packed =
                    Found::new(part.stop.number, part.stop.stamp, path, item.cid, None);
                if found.iter().all(|later| later.stamp <= packed.stamp) {
                    packed.state = PathState::Removed;
                }
                if timeline.exact_until(packed.stamp) != Some(packed.stamp) {
                    found.push(packed);
                }
            }
        }

        found.sort_by_key(|it| (it.state != PathState::Current, Reverse(it.stamp)));
        if !timeline.parts.is_empty() {
            found.dedup_by(|earlier, later| {
                let is_same = earlier.cid == later.cid && earlier.state == PathState::Replaced;
                if is_same {
                    later.stamp = earlier.stamp;
                }
                is_same
            });
        }
        Ok(())
    }

    /// Dates the entries of a directory in the latest version. `path` is the stored spelling.
    pub async fn dates(&self, path: &[Vec<u8>]) -> Result<Dates> {
        let timeline = self.timeline(&self.existing().await?).await?;
        let mut dates = Dates::default();
        for entry in timeline.entries().rev() {
            if entry.line_over(path).is_some() {
                dates.otherwise = Some(entry.to.stamp);
                return Ok(dates);
            }
            for line in entry.lines_below(path) {
                let name = line.path[path.len()].clone();
                dates.stamps.entry(name).or_insert(entry.to.stamp);
            }
        }

        let is_complete = timeline.entries().all(|entry| entry.lines.is_some());
        let first = timeline.nodes.first_key_value();
        let first = first.filter(|(_, node)| node.number == 1 && is_complete);
        dates.otherwise = first.map(|(stamp, _)| *stamp);
        Ok(dates)
    }
}

/// Gives the current content the number of the first version that has had it at its path since.
fn number_current(timeline: &Timeline, latest: u64, found: &mut [Found]) {
    let Some(current) = found
        .first_mut()
        .filter(|it| it.state == PathState::Current)
    else {
        return;
    };

    let later = timeline.nodes.range(current.stamp.min(latest)..=latest);
    let is_touched = |node: &Node| {
        node.incoming
            .iter()
            .any(|it| it.line_over(&current.path).is_some())
    };
    let mut unchanged = later.rev().filter(|(_, node)| node.is_exact()).peekable();
    while let Some((_, node)) = unchanged.next() {
        if is_touched(node) || unchanged.peek().is_none() {
            current.number = node.number;
            return;
        }
    }
}
