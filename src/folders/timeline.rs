//! All versions that a folder has had, pinned or not, and the entries between them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use cluster_types::Cid;
use ipld::edit::Item;

use crate::Job;
use crate::error::Result;
use crate::folder::{Ancestor, Folder, Version, heads_among};
use crate::journal::{Entry, Journal, Key, Kind, Line, Stop};
use crate::packs::Part;
use crate::patch::Patch;

/// One version.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) number: u64,
    /// Its root, if that is kept.
    pub(crate) whole: Option<Cid>,
    pub(crate) is_pinned: bool,
    pub(crate) incoming: Vec<Arc<Entry>>,
    pub(crate) outgoing: Vec<Arc<Entry>>,
    /// The first entry on a way to a whole version.
    pub(crate) onward: Option<Arc<Entry>>,
}

impl Node {
    /// Returns whether the version can be read as it was.
    pub(crate) const fn is_exact(&self) -> bool {
        self.whole.is_some() || self.onward.is_some()
    }

    /// Returns whether users may see it. A folder that is limited to some versions shows no others.
    pub(crate) const fn is_shown(&self, is_limited: bool) -> bool {
        self.is_pinned || self.is_exact() && !is_limited
    }
}

#[derive(Default)]
pub(crate) struct Timeline {
    /// By their stamps.
    pub(crate) nodes: BTreeMap<u64, Node>,
    /// What the packs have of further versions, the oldest first.
    pub(crate) parts: Vec<Part>,
    /// The entries that follow from pinned versions, and are not stored yet.
    pub(crate) unstored: Vec<Arc<Entry>>,
}

impl Timeline {
    fn node(&mut self, stop: Stop) -> &mut Node {
        let node = self.nodes.entry(stop.stamp).or_default();
        node.number = stop.number;
        node
    }

    fn add(&mut self, entry: &Arc<Entry>) {
        self.node(entry.to).incoming.push(Arc::clone(entry));
        if entry.from.stamp > 0 {
            self.node(entry.from).outgoing.push(Arc::clone(entry));
        }
    }

    fn find_ways(&mut self) {
        let mut exact = HashSet::new();
        for (stamp, node) in self.nodes.iter_mut().rev() {
            let leads_on = |it: &&Arc<Entry>| it.lines.is_some() && exact.contains(&it.to.stamp);
            node.onward = node.outgoing.iter().find(leads_on).cloned();
            if node.is_exact() {
                exact.insert(*stamp);
            }
        }
    }

    /// Returns the entries in the order of their versions.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.nodes.values().flat_map(|node| &node.incoming)
    }

    /// Returns the stamp of the first exact version after a stamp.
    pub(crate) fn exact_after(&self, stamp: u64) -> Option<u64> {
        let mut later = self.nodes.range(stamp.saturating_add(1)..);
        later.find(|(_, node)| node.is_exact()).map(|it| *it.0)
    }

    /// Returns the stamp of the last exact version up to a stamp.
    pub(crate) fn exact_until(&self, stamp: u64) -> Option<u64> {
        let mut earlier = self.nodes.range(..=stamp);
        earlier.rfind(|(_, node)| node.is_exact()).map(|it| *it.0)
    }
}

/// A step between two whole versions that the journal lacks.
pub(crate) struct Unstored<'a> {
    from: Stop,
    from_cid: Cid,
    to: &'a Version,
    kind: Kind,
}

impl<'a> Unstored<'a> {
    /// Returns the step to a version that has replaced another without being made from it.
    pub(crate) const fn replacing(from: &Version, to: &'a Version) -> Self {
        Self {
            from: from.stop(),
            from_cid: from.cid,
            to,
            kind: Kind::Publication,
        }
    }

    pub(crate) const fn key(&self) -> Key {
        (self.to.stamp, self.from.stamp, 0)
    }
}

/// Returns the ancestors that a journal keeps.
pub(crate) fn ancestors_in(journal: &Journal) -> impl Iterator<Item = Ancestor> {
    journal.entries.values().filter_map(|(entry, _)| {
        let Kind::Ancestor(seen) = &entry.kind else {
            return None;
        };
        Some(Ancestor {
            stop: entry.from,
            seen: seen.clone(),
            cid: entry.lines().first()?.before?.cid,
        })
    })
}

/// Returns the steps to the pinned versions that the journal lacks.
pub(crate) fn unstored_steps<'a>(folder: &'a Folder, journal: &Journal) -> Vec<Unstored<'a>> {
    let stored = folder.stored();
    let mut whole: BTreeMap<u64, (Stop, Cid)> = BTreeMap::new();
    whole.extend(ancestors_in(journal).map(|it| (it.stop.stamp, (it.stop, it.cid))));
    whole.extend(stored.iter().map(|it| (it.stamp, (it.stop(), it.cid))));

    let mut steps = Vec::new();
    for (at, to) in stored.iter().enumerate() {
        let mut kind = to.kind();
        let parents = to.parents().iter().filter(|stamp| **stamp < to.stamp);
        let mut parents: Vec<(Stop, Cid)> =
            parents.filter_map(|it| whole.get(it).copied()).collect();

        // Release 0.4.0 names no parents, and releases versions without writing their entries.
        if parents.is_empty() && journal.steps_to(to.stamp).next().is_none() {
            let earlier = stored[..at].iter().copied();
            let earlier = earlier.filter(|it| to.descends_from(it)).collect();
            parents.extend(heads_among(earlier).iter().map(|it| (it.stop(), it.cid)));
            if to.is_change() {
                kind = if parents.len() > 1 {
                    Kind::Merge
                } else {
                    Kind::Inferred
                };
            }
        }

        for (from, from_cid) in parents {
            let step = Unstored {
                from,
                from_cid,
                to,
                kind: kind.clone(),
            };
            if !journal.entries.contains_key(&step.key()) {
                steps.push(step);
            }
        }
    }
    steps
}

/// Returns the steps of a journal whose versions have come about.
pub(crate) fn valid_steps<'a>(folder: &Folder, journal: &'a Journal) -> Vec<&'a Arc<Entry>> {
    let entries = || journal.entries.values().map(|(entry, _)| entry);
    let mut known: HashSet<u64> = entries().map(|entry| entry.from.stamp).collect();
    for version in &folder.versions {
        known.insert(version.stamp);
        known.extend(version.parents());
    }

    let is_valid = |entry: &&Arc<Entry>| !entry.is_tentative || known.contains(&entry.to.stamp);
    entries()
        .filter(|it| it.is_step())
        .filter(is_valid)
        .collect()
}

impl Job<'_> {
    /// Reads the whole history.
    pub(crate) async fn timeline(&self, folder: &Folder) -> Result<Timeline> {
        self.timeline_with(folder, |_| true).await
    }

    /// Reads the history, and compares only those pinned versions whose steps are `is_wanted`.
    pub(crate) async fn timeline_with(
        &self,
        folder: &Folder,
        is_wanted: fn(&Kind) -> bool,
    ) -> Result<Timeline> {
        let journal = self.read_journal(folder, 0).await?;
        let mut timeline = Timeline::default();
        for entry in valid_steps(folder, &journal) {
            timeline.add(entry);
        }

        let mut steps = unstored_steps(folder, &journal);
        steps.retain(|step| is_wanted(&step.kind));
        for step in &steps {
            if let Some(entry) = self.compare(step).await? {
                timeline.add(&entry);
                timeline.unstored.push(entry);
            }
        }

        for ancestor in ancestors_in(&journal) {
            timeline.node(ancestor.stop).whole = Some(ancestor.cid);
        }
        for version in folder.stored() {
            let node = timeline.node(version.stop());
            node.whole = Some(version.cid);
            node.is_pinned = true;
        }

        timeline.find_ways();
        timeline.parts = self.parts_of(folder).await?;
        Ok(timeline)
    }

    /// Makes the entry of a step. Returns `None` if the content of one of its versions is lost.
    pub(crate) async fn compare(&self, step: &Unstored<'_>) -> Result<Option<Arc<Entry>>> {
        let key = (step.key(), step.from_cid, step.to.cid);
        if let Some(known) = self.cache.comparison(&key) {
            return Ok(Some(known));
        }
        if self.is_lost(step.from_cid).await? || self.is_lost(step.to.cid).await? {
            return Ok(None);
        }

        let lines = self.diff(step.from_cid, step.to.cid).await?;
        let mut entry = Entry::new(step.from, step.to.stop(), step.kind.clone(), None);
        if step.kind != Kind::Change {
            let has_removals = step.kind == Kind::Inferred;
            let events = self.infer_events(&lines, step.to.stamp, has_removals);
            entry.events = events.await?;
        }
        if let Some(lineage) = &step.to.lineage {
            entry.author.clone_from(&lineage.author);
        }
        entry.lines = Some(lines);

        let entry = Arc::new(entry);
        self.cache.add_comparison(key, &entry);
        Ok(Some(entry))
    }

    /// Returns the released versions that are kept whole.
    pub(crate) async fn ancestors_of(&self, folder: &Folder) -> Result<Vec<Ancestor>> {
        let mut ancestors: Vec<_> = ancestors_in(&self.read_journal(folder, 0).await?).collect();
        for part in self.parts_of(folder).await? {
            ancestors.extend(part.seen.map(|seen| Ancestor {
                stop: part.stop,
                seen,
                cid: part.tree.cid,
            }));
        }
        Ok(ancestors)
    }

    /// Returns what a path had before a line, which is that of the path or of a directory above it.
    pub(crate) async fn before(&self, line: &Line, path: &[Vec<u8>]) -> Result<Option<Item>> {
        match line.before.zip(path.strip_prefix(&line.path[..])) {
            Some((content, rest)) => self.lookup(content.into(), rest).await,
            None => Ok(None),
        }
    }

    /// Returns whether a path exists after such a line of `entry`. The line's own later content cannot
    /// be read, because nothing keeps a directory whose entries have changed since.
    pub(crate) async fn exists_after(
        &self,
        timeline: &Timeline,
        entry: &Entry,
        line: &Line,
        path: &[Vec<u8>],
    ) -> Result<bool> {
        if line.after.is_none() || line.path == path {
            return Ok(line.after.is_some());
        }
        Ok(self.state(timeline, entry.to.stamp, path).await?.is_some())
    }

    /// Returns what an exact version had at a path. A directory that is no longer stored is rebuilt
    /// in the editor, by undoing the entries up to a whole version.
    pub(crate) async fn state(
        &self,
        timeline: &Timeline,
        stamp: u64,
        path: &[Vec<u8>],
    ) -> Result<Option<Item>> {
        let mut undone: Vec<&[Line]> = Vec::new();
        let mut node = timeline.nodes.get(&stamp);
        let base = loop {
            if let Some(root) = node.and_then(|node| node.whole) {
                if self.is_lost(root).await? {
                    return Ok(None);
                }
                break self.lookup(self.root_item(root).await?, path).await?;
            }

            let Some(entry) = node.and_then(|node| node.onward.as_ref()) else {
                return Ok(None);
            };
            if let Some(line) = entry.line_over(path) {
                break self.before(line, path).await?;
            }
            undone.push(entry.lines_below(path));
            node = timeline.nodes.get(&entry.to.stamp);
        };

        let mut patch = Patch::default();
        for line in undone.into_iter().rev().flatten() {
            patch.set(&line.path[path.len()..], line.before.map(Item::from));
        }
        self.patched(base, &patch, base.map(|it| it.cid)).await
    }
}
