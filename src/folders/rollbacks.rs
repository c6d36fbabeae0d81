//! Tells which files of a rollback are those of the version that it has replaced, or of the trash.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::Job;
use crate::error::Result;
use crate::journal::{Entry, Event, EventKind, Kind};
use crate::marks::Marks;
use crate::path::Names;
use crate::timeline::Timeline;

/// What each rollback has undone, by its stamp.
pub(crate) type Revivals = HashMap<u64, Revival>;

/// What has happened between a version and the rollback to it.
pub(crate) struct Revival {
    /// The keys of the removals that are undone, each with the path to which it has returned.
    pub(crate) removals: Vec<(String, Names)>,
    sources: Sources,
}

impl Revival {
    /// Returns where the marked files were just before the rollback, if any event tells.
    pub(crate) fn before(&self, marks: &Marks) -> Option<Marks> {
        let mut earlier = marks.clone();
        for (path, source) in &self.sources.0 {
            let part = source.as_ref().map(|source| marks.part(source));
            earlier.replace(path, &part.unwrap_or_default());
        }
        (!self.sources.0.is_empty()).then_some(earlier)
    }
}

/// For the paths that events have concerned, the path that their content had at first, if any.
#[derive(Default)]
struct Sources(BTreeMap<Names, Option<Names>>);

impl Sources {
    fn of(&self, path: &[Vec<u8>]) -> Option<Names> {
        let mut above = (0..=path.len()).rev();
        match above.find_map(|n| Some((n, self.0.get(&path[..n])?))) {
            Some((n, source)) => Some([source.as_deref()?, &path[n..]].concat()),
            None => Some(path.to_vec()),
        }
    }

    /// Empties a path, and returns what was known below it.
    fn take(&mut self, path: &Names) -> Vec<(Names, Option<Names>)> {
        let below = self.0.range(path.clone()..).map(|(own, _)| own.clone());
        let below: Vec<Names> = below.take_while(|own| own.starts_with(path)).collect();
        let below = below.iter().filter_map(|own| self.0.remove_entry(own));
        let taken = below.collect();
        self.0.insert(path.clone(), None);
        taken
    }
}

/// Returns where the files are after some entries, and the removals that no restore has undone. Each
/// has the path that its subject may have had before the first entry.
fn replay<'a>(entries: impl Iterator<Item = &'a Entry>) -> (Sources, Vec<(&'a Event, Names)>) {
    let mut sources = Sources::default();
    let mut removed: BTreeMap<&str, (&Event, Names)> = BTreeMap::new();
    for entry in entries {
        // A whole version says nothing about its files but their paths.
        if matches!(entry.kind, Kind::Rollback(_) | Kind::Publication) {
            sources = Sources::default();
            continue;
        }

        for event in &entry.events {
            let source = sources.of(&event.path);
            let below = sources.take(&event.path);
            match &event.kind {
                EventKind::Moved { to } => {
                    sources.take(to);
                    sources.0.insert(to.clone(), source);
                    let moved = below
                        .into_iter()
                        .map(|(own, it)| ([to, &own[event.path.len()..]].concat(), it));
                    sources.0.extend(moved);
                }
                EventKind::Removed { .. } => {
                    removed.extend(source.map(|it| (&*event.key, (event, it))));
                }
                EventKind::Arrived { source, .. } => {
                    let restored = removed.remove(&**source).map(|(_, path)| path);
                    sources.0.insert(event.path.clone(), restored);
                }
                EventKind::Left => {}
            }
        }
    }
    (sources, removed.into_values().collect())
}

impl Job<'_> {
    pub(crate) async fn revivals(&self, timeline: &Timeline) -> Result<Revivals> {
        let mut revivals = Revivals::new();
        let mut revived: HashSet<&str> = HashSet::new();
        for rollback in timeline.entries() {
            let stamp = rollback.to.stamp;
            let Kind::Rollback(target) = rollback.kind else {
                continue;
            };
            if revivals.contains_key(&stamp) {
                continue;
            }

            let between = timeline.nodes.range(target.min(stamp)..stamp);
            let entries = between.flat_map(|(_, node)| &node.incoming);
            let entries = entries.filter(|entry| entry.to.stamp > target);
            let (sources, removed) = replay(entries.map(|entry| &**entry));

            let mut removals = Vec::new();
            for (removal, path) in removed {
                if self.state(timeline, stamp, &path).await?.is_some()
                    && revived.insert(&removal.key)
                {
                    removals.push((removal.key.clone(), path));
                }
            }
            revivals.insert(stamp, Revival { removals, sources });
        }
        Ok(revivals)
    }
}
