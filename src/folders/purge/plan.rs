//! Finds every place of the files that are deleted for good.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cluster_types::Cid;

use crate::Job;
use crate::error::{Error, Result};
use crate::folder::Folder;
use crate::journal::{Entry, FileAt, Key, Kind};
use crate::marks::Marks;
use crate::path::{FolderPath, Names};
use crate::timeline::Timeline;
use crate::trace::{End, Origin, Target, Trace};

/// Where some files have been in one folder.
#[derive(Default)]
pub struct Plan {
    /// The marks of the whole versions and of the parts of packs, by their stamps.
    pub(super) versions: HashMap<u64, Marks>,
    /// The marks that concern the lines of an entry, before and after it.
    lines: HashMap<Key, (Marks, Marks)>,
    pub(super) events: HashMap<String, Marks>,
    /// The entries of versions that have failed, if they may keep some of the files.
    pub(super) abandoned: HashSet<Key>,
    /// The paths of deleted directories that have at some time had something that stays.
    pub(super) spared_directories: HashSet<Names>,
    /// The files that an earlier rollback has dropped, and a later one has brought back.
    dropped: Vec<End>,
    pub(super) places: BTreeSet<FileAt>,
    /// The stamps of all versions that have had some of the files.
    stamps: HashSet<u64>,
    /// Where the files were before. Those folders need plans too, which must be carried out first.
    pub origins: Vec<Origin>,
}

impl Plan {
    /// Returns each content that the files have had, with its path. Some are directories.
    pub fn places(&self) -> impl Iterator<Item = (&Names, Cid)> {
        self.places.iter().map(|place| (&place.path, place.cid))
    }

    /// Returns the marks before and after an entry, which may be younger than the plan.
    pub(super) fn marks_of(&self, entry: &Entry) -> (Option<&Marks>, Option<&Marks>) {
        let own = self.lines.get(&entry.key());
        let before = self.versions.get(&entry.from.stamp).or(own.map(|it| &it.0));
        let after = self.versions.get(&entry.to.stamp).or(own.map(|it| &it.1));
        (before, after.filter(|_| entry.is_step()))
    }

    fn mark_version(&mut self, stamp: u64, marks: &Marks) {
        self.versions.entry(stamp).or_default().add(marks.clone());
    }

    /// Records the marks of one version for its entries, and for the parts of packs next to it.
    fn record(&mut self, timeline: &Timeline, stamp: u64, marks: &Marks) {
        let Some(node) = timeline.nodes.get(&stamp) else {
            return;
        };
        self.stamps.insert(stamp);
        if node.whole.is_some() {
            self.mark_version(stamp, marks);
        }

        for entry in &node.outgoing {
            self.lines.entry(entry.key()).or_default().0 = within(entry, marks);

            let gone = entry.lines().iter().filter(|line| line.before.is_some());
            for line in gone.filter(|line| !marks.part(&line.path).is_full()) {
                let above = (1..line.path.len()).map(|n| &line.path[..n]);
                let marked = above.filter(|path| marks.has(path));
                self.spared_directories.extend(marked.map(<[_]>::to_vec));
            }
        }
        for entry in &node.incoming {
            if let Kind::Rollback(target) = entry.kind {
                self.dropped
                    .extend(dropped_between(timeline, target, stamp, marks));
            }
            self.lines.entry(entry.key()).or_default().1 = within(entry, marks);
        }

        if !timeline.parts.is_empty() {
            let earlier = timeline.exact_until(stamp.saturating_sub(1)).unwrap_or(0);
            let later = timeline.exact_after(stamp).unwrap_or(u64::MAX);
            let stamps = timeline.parts.iter().map(|part| part.stop.stamp);
            for near in stamps.filter(|it| earlier < *it && *it < later) {
                self.mark_version(near, marks);
            }
        }
    }
}

/// Returns the marked paths that the rollbacks between two stamps have dropped.
fn dropped_between(timeline: &Timeline, after: u64, before: u64, marks: &Marks) -> Vec<End> {
    let between = timeline.nodes.range(after.min(before)..before);
    let entries = between.flat_map(|(_, node)| &node.incoming);
    let rollbacks =
        entries.filter(|it| matches!(it.kind, Kind::Rollback(_)) && it.from.stamp >= after);

    let mut ends = Vec::new();
    for entry in rollbacks {
        let is_dropped = |path: &&Names| {
            entry
                .line_over(path)
                .is_some_and(|line| line.after.is_none())
        };
        let paths = marks.paths().filter(is_dropped);
        ends.extend(paths.map(|path| End::Path(entry.from.stamp, path.clone())));
    }
    ends
}

/// Returns the marks at and below the paths of an entry's lines.
fn within(entry: &Entry, marks: &Marks) -> Marks {
    let mut own = Marks::default();
    for line in entry.lines() {
        own.replace(&line.path, &marks.part(&line.path));
    }
    own
}

impl Job<'_> {
    /// Returns the files that were removed at a path. Fails if there is none.
    pub async fn ended_at(&self, path: &FolderPath) -> Result<Vec<Target>> {
        if path.names.is_empty() {
            return Err(Error::refusal("the top of the folder cannot be deleted"));
        }

        let folder = self.existing().await?;
        let timeline = self.timeline(&folder).await?;
        let spellings = match folder.latest() {
            Some(latest) => self.spellings_in(latest.cid, path).await?,
            None => Vec::new(),
        };

        let exits = self.exits(&timeline, &spellings).await?;
        let has_moved = exits.iter().any(|exit| exit.has_moved);
        let ended = exits.into_iter().filter(|exit| !exit.has_moved);
        let mut targets: Vec<Target> = ended.map(|exit| Target(exit.end)).collect();
        for part in timeline.parts.iter().filter(|_| !has_moved) {
            for path in &spellings {
                if self.lookup(part.tree, path).await?.is_some() {
                    targets.push(Target(End::Path(part.stop.stamp, path.clone())));
                }
            }
        }

        match (targets.is_empty(), has_moved) {
            (false, _) => Ok(targets),
            (true, false) => Err(Error::absent(format!("{path} does not exist"))),
            (true, true) => Err(Error::absent(format!(
                "{path} has been moved; give the path that it has now"
            ))),
        }
    }

    /// Prepares the deletion of files that have left the folder. With `takes_removed`, that includes
    /// what was removed from their directories earlier.
    pub async fn plan(&self, targets: Vec<Target>, takes_removed: bool) -> Result<Plan> {
        let folder = self.existing().await?;
        let ends = targets.into_iter().map(|target| target.0).collect();
        let plan = self.plan_in(&folder, ends, takes_removed).await?;
        self.record_deletion(&folder, &plan).await?;
        Ok(plan)
    }

    pub(super) async fn plan_in(
        &self,
        folder: &Folder,
        mut ends: Vec<End>,
        takes_removed: bool,
    ) -> Result<Plan> {
        let timeline = self.timeline(folder).await?;
        self.store_steps(folder, &timeline).await?;

        // The other side of a split has had the files until the merge, and other versions until a
        // rollback.
        let mut plan = self.follow(&timeline, &ends, takes_removed).await?;
        let mut merged = self.dropped_by_merges(&timeline, &plan.places, 0).await?;
        merged.append(&mut plan.dropped);
        if !merged.is_empty() {
            ends.extend(merged);
            plan = self.follow(&timeline, &ends, takes_removed).await?;
        }

        let steps: HashSet<Key> = timeline.entries().map(|entry| entry.key()).collect();
        for (key, (entry, _)) in &self.read_journal(folder, 0).await?.entries {
            if entry.is_step() && !steps.contains(key) && plan.stamps.contains(&entry.from.stamp) {
                plan.abandoned.insert(*key);
            }
        }

        // A publication that never took effect is in no entry.
        for version in folder
            .versions
            .iter()
            .filter(|it| !timeline.nodes.contains_key(&it.stamp))
        {
            if self.is_available(version.cid).await? {
                let marks = self.marks_of_files(version.cid, &plan.places).await?;
                plan.mark_version(version.stamp, &marks);
            }
        }
        Ok(plan)
    }

    /// Stores the entries that follow from pinned versions, because those are about to change.
    async fn store_steps(&self, folder: &Folder, timeline: &Timeline) -> Result<()> {
        let Some(latest) = folder.latest().filter(|_| folder.is_folder()) else {
            return Ok(());
        };

        let mut days: BTreeMap<u64, Vec<Arc<Entry>>> = BTreeMap::new();
        for entry in &timeline.unstored {
            days.entry(self.day_for(entry))
                .or_default()
                .push(Arc::clone(entry));
        }
        for (day, entries) in days {
            self.store_entries(entries, day, &latest.placement).await?;
        }
        Ok(())
    }

    async fn follow(&self, timeline: &Timeline, ends: &[End], takes_removed: bool) -> Result<Plan> {
        let mut plan = Plan::default();
        let revivals = self.revivals(timeline).await?;
        let mut trace = Trace::new(self, timeline, &revivals);
        trace.takes_removed = takes_removed;
        for end in ends {
            match end {
                End::Path(stamp, path) if timeline.exact_until(*stamp) != Some(*stamp) => {
                    if let Some(end) = self.mark_parts(timeline, *stamp, path, &mut plan).await? {
                        trace.add(end);
                    }
                }
                end => trace.add(end.clone()),
            }
        }

        while let Some(stamp) = trace.next().await? {
            plan.record(timeline, stamp, &trace.marks);
        }
        plan.events = trace.events;
        plan.origins = trace.origins;
        plan.places = self.places_of(timeline, &plan).await?;
        Ok(plan)
    }

    /// Marks a path in the parts up to a stamp. Returns it in the version before them, if that has it.
    async fn mark_parts(
        &self,
        timeline: &Timeline,
        stamp: u64,
        path: &Names,
        plan: &mut Plan,
    ) -> Result<Option<End>> {
        let earlier = timeline.exact_until(stamp).unwrap_or(0);
        for part in &timeline.parts {
            if (earlier..=stamp).contains(&part.stop.stamp) && part.stop.stamp != earlier {
                plan.mark_version(part.stop.stamp, &Marks::of(path));
            }
        }

        let found = self.state(timeline, earlier, path).await?;
        Ok(found.map(|_| End::Path(earlier, path.clone())))
    }

    /// Returns the marked contents. The latest version has none, so the history keeps each somewhere.
    async fn places_of(&self, timeline: &Timeline, plan: &Plan) -> Result<BTreeSet<FileAt>> {
        let mut marked = Vec::new();
        for entry in timeline.entries() {
            let before = plan.lines.get(&entry.key()).map(|it| &it.0);
            for line in entry.lines() {
                let found = line.before.zip(before);
                marked.extend(
                    found.map(|(it, marks)| (&line.path[..], it.into(), marks.part(&line.path))),
                );
            }
            for event in &entry.events {
                let found = event.removed_content().zip(plan.events.get(&event.key));
                marked.extend(found.map(|(it, marks)| (&event.path[..], it.into(), marks.clone())));
            }
        }
        for part in &timeline.parts {
            let marks = plan.versions.get(&part.stop.stamp);
            marked.extend(marks.map(|marks| (&[][..], part.tree, marks.clone())));
        }

        let mut places = BTreeSet::new();
        for (base, item, marks) in marked {
            for rest in marks.paths() {
                let found = self.lookup(item, rest).await?;
                places.extend(found.map(|found| FileAt {
                    path: [base, rest].concat(),
                    cid: found.cid,
                }));
            }
        }
        Ok(places)
    }
}
