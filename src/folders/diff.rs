//! Compares two versions, and infers what has happened between them if no request says so.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cluster_types::Cid;
use ipld::edit::{self, CidFormat, Item};

use crate::Job;
use crate::error::Result;
use crate::journal::{Event, EventKind, Line};
use crate::path::{Names, joined};

/// A deeper directory that has changed is one line.
pub(crate) const MAX_DEPTH: usize = 100;

/// Beyond this many lines, each further directory that has changed is one line.
const MAX_LINES: usize = 200_000;

/// Maximum number of entries of new directories among which the target of a move is searched.
const MAX_ARRIVALS: usize = 10_000;

impl Job<'_> {
    /// Returns the differences in the order of their paths. Undoing them gives `before` exactly.
    pub(crate) async fn diff(&self, before: Cid, after: Cid) -> Result<Vec<Line>> {
        let mut lines = Vec::new();
        let mut compared = HashSet::new();
        let roots = (self.root_item(before).await?, self.root_item(after).await?);
        let mut pending = vec![(Names::new(), roots.0, roots.1)];

        while let Some((path, before, after)) = pending.pop() {
            if before.cid == after.cid {
                continue;
            }

            // A tree can repeat a directory more often than any walk could visit it.
            let descends = path.len() < MAX_DEPTH
                && lines.len() + pending.len() < MAX_LINES
                && compared.insert((before.cid, after.cid))
                && self.are_alike(before.cid, after.cid).await?;
            if !descends {
                lines.push(Line::new(path, Some(before), Some(after)));
                continue;
            }

            let old = self.editor.only_in(before.cid, after.cid).await?;
            let new = self.editor.only_in(after.cid, before.cid).await?;
            for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                let path = joined(&path, name);
                match (old.get(name).copied(), new.get(name).copied()) {
                    (Some(old), Some(new)) => pending.push((path, old, new)),
                    (old, new) => lines.push(Line::new(path, old, new)),
                }
            }
        }

        lines.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(lines)
    }

    /// Like [`Self::diff`], with a line at or above each path of the events. Another file can take a
    /// path with equal content, and deleting one of the two must not affect the other.
    pub(crate) async fn diff_with(
        &self,
        before: Cid,
        after: Cid,
        events: &[Event],
    ) -> Result<Vec<Line>> {
        let mut lines = BTreeMap::new();
        for line in self.diff(before, after).await? {
            lines.insert(line.path.clone(), line);
        }

        let (before, after) = (self.root_item(before).await?, self.root_item(after).await?);
        for path in events.iter().flat_map(Event::paths) {
            if (0..=path.len()).any(|n| lines.contains_key(&path[..n])) {
                continue;
            }

            let below = lines.range(path.clone()..).map(|(own, _)| own.clone());
            let below: Vec<Names> = below.take_while(|own| own.starts_with(path)).collect();
            for own in &below {
                lines.remove(own);
            }

            let (old, new) = (
                self.lookup(before, path).await?,
                self.lookup(after, path).await?,
            );
            if old.is_some() || new.is_some() {
                lines.insert(path.clone(), Line::new(path.clone(), old, new));
            }
        }
        Ok(lines.into_values().collect())
    }

    /// Returns whether both are directories that differ only in their entries.
    async fn are_alike(&self, one: Cid, other: Cid) -> Result<bool> {
        let editor = &self.editor;
        if CidFormat::of(&one) != CidFormat::of(&other)
            || !editor.is_directory(one).await?
            || !editor.is_directory(other).await?
        {
            return Ok(false);
        }

        let one = edit::read(editor.source(), one).await?;
        let other = edit::read(editor.source(), other).await?;
        Ok((one.mode, one.mtime) == (other.mode, other.mtime))
    }

    /// Takes content that has left one path and arrived at another as moved. With `has_removals`,
    /// what has arrived nowhere is removed. `stamp` is that of the later version.
    pub(crate) async fn infer_events(
        &self,
        lines: &[Line],
        stamp: u64,
        has_removals: bool,
    ) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        if lines.iter().all(|line| line.before.is_none()) {
            return Ok(events);
        }

        // Only a merge moves a file away from a path that stays, when it renames it for a conflict.
        let is_conflict = |to: &Names| {
            let name = to.last().map(|name| String::from_utf8_lossy(name));
            name.is_some_and(|name| name.contains(".conflict-"))
        };
        let has_departure = lines.iter().any(|line| line.after.is_none());
        let mut arrivals = self.arrivals(lines, has_departure).await?;

        for line in lines {
            let Some(content) = line.before else {
                continue;
            };

            let target = arrivals.get(&content.cid);
            let is_moved = target.is_some_and(|to| line.after.is_none() || is_conflict(to));
            let kind = match is_moved.then(|| arrivals.remove(&content.cid)).flatten() {
                Some(to) => EventKind::Moved { to },
                None if has_removals && line.after.is_none() => EventKind::Removed {
                    content,
                    is_replaced: false,
                },
                None => continue,
            };
            events.push(Event {
                key: inferred_key(stamp, &line.path),
                path: line.path.clone(),
                kind,
            });
        }
        Ok(events)
    }

    /// Returns a new path of each content that has got one. With `descends`, also of those inside
    /// new directories.
    pub(crate) async fn arrivals(
        &self,
        lines: &[Line],
        descends: bool,
    ) -> Result<HashMap<Cid, Names>> {
        let mut arrivals = HashMap::new();
        let mut pending: Vec<(Names, Cid)> = Vec::new();
        for line in lines.iter().filter(|line| line.before.is_none()) {
            if let Some(after) = line.after {
                arrivals.entry(after.cid).or_insert(line.path.clone());
                pending.push((line.path.clone(), after.cid));
            }
        }

        let mut n_examined = 0;
        while let Some((path, cid)) = pending.pop().filter(|_| descends) {
            n_examined += 1;
            if n_examined > MAX_ARRIVALS {
                break;
            }
            if !self.editor.is_directory(cid).await? {
                continue;
            }

            for (name, Item { cid, .. }) in self.editor.entries(cid).await? {
                arrivals.entry(cid).or_insert_with(|| {
                    pending.push((joined(&path, &name), cid));
                    joined(&path, &name)
                });
            }
        }
        Ok(arrivals)
    }
}

/// Returns the key of an event that no request has recorded. Every peer derives the same.
pub(crate) fn inferred_key(stamp: u64, path: &[Vec<u8>]) -> String {
    let mut bytes = path.join(&b'/');
    bytes.extend(stamp.to_be_bytes());
    format!("{:016x}", ipld::hash::murmur3(&bytes))
}
