//! Follows a file through the events and the rollbacks of one folder. There is no I/O here.

use std::collections::HashMap;

use folders::{Event, EventKind, Names};

/// A return to an earlier version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rollback {
    pub(super) stamp: u64,
    /// The stamp that the version had at first.
    pub(super) target: u64,
}

/// Where a file is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Position {
    /// Its path, or the last one that it had.
    pub(super) path: Names,
    /// How it has left the folder, if it has.
    pub(super) exit: Option<Exit>,
    /// The stamp of the last step that has concerned it.
    pub(super) stamp: u64,
    /// The number of those steps.
    pub(super) n_steps: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Exit {
    /// The stamp of the first version without the file.
    pub(super) stamp: u64,
    /// If it has gone to another folder, the key of that event and its path below the event's.
    pub(super) departure: Option<(String, Names)>,
}

impl Position {
    pub(super) fn new(path: Names, stamp: u64, ended_at: Option<u64>) -> Self {
        Self {
            path,
            exit: ended_at.map(Exit::at),
            stamp,
            n_steps: 0,
        }
    }

    /// Records a step that has concerned the file.
    pub(super) fn count(&mut self, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
        self.n_steps = self.n_steps.saturating_add(1);
    }

    fn is_in(&self, path: &Names) -> bool {
        self.path.starts_with(path)
    }

    /// Returns whether an event with this stamp and path has taken the file away.
    fn has_left_by(&self, stamp: u64, path: &Names) -> bool {
        self.exit.as_ref().is_some_and(|exit| exit.stamp == stamp) && self.is_in(path)
    }

    /// Replaces the beginning `from` of the path.
    fn shift(&mut self, from: &Names, to: &Names) {
        self.path.splice(..from.len(), to.iter().cloned());
    }
}

impl Exit {
    pub(super) const fn at(stamp: u64) -> Self {
        Self {
            stamp,
            departure: None,
        }
    }
}

/// What has happened in a folder.
pub(super) struct Course {
    /// In order, each with the stamp of its version.
    events: Vec<(u64, Event)>,
    /// The indexes of the removals, by their keys.
    removals: HashMap<String, usize>,
    /// In order.
    rollbacks: Vec<Rollback>,
}

impl Course {
    pub(super) fn new(events: Vec<(u64, Event)>, mut rollbacks: Vec<Rollback>) -> Self {
        let mut removals = HashMap::new();
        for (at, (_, event)) in events.iter().enumerate() {
            if event.removed_content().is_some() {
                removals.insert(event.key.clone(), at);
            }
        }

        rollbacks.retain(|rollback| rollback.target < rollback.stamp);
        rollbacks.sort_by_key(|rollback| rollback.stamp);
        Self {
            events,
            removals,
            rollbacks,
        }
    }

    pub(super) fn events(&self) -> &[(u64, Event)] {
        &self.events
    }

    pub(super) fn rollback_after(&self, stamp: u64) -> Option<Rollback> {
        self.rollbacks.iter().find(|it| it.stamp > stamp).copied()
    }

    /// Applies the events after the position's stamp, up to `until`. No rollback may lie between.
    pub(super) fn advance(&self, position: &mut Position, until: u64) {
        for (stamp, event) in &self.events[self.between(position.stamp, until)] {
            if self.apply(position, *stamp, event) {
                position.count(*stamp);
            }
        }
    }

    /// Returns where a file is after a rollback, or `None` if the events show that it did not
    /// exist in that version.
    pub(super) fn roll_back(&self, position: &Position, rollback: Rollback) -> Option<Position> {
        let left = self.leading_to(rollback.stamp - 1);
        let reached = self.leading_to(rollback.target);
        let n_common = left
            .iter()
            .zip(&reached)
            .take_while(|(a, b)| a == b)
            .count();

        let mut position = position.clone();
        for (stamp, event) in left[n_common..].iter().rev().map(|at| &self.events[*at]) {
            position = self.undo(position, *stamp, event)?;
        }
        for (stamp, event) in reached[n_common..].iter().map(|at| &self.events[*at]) {
            self.apply(&mut position, *stamp, event);
        }
        Some(position)
    }

    fn between(&self, after: u64, until: u64) -> std::ops::Range<usize> {
        let start = self.events.partition_point(|(stamp, _)| *stamp <= after);
        let end = self.events.partition_point(|(stamp, _)| *stamp <= until);
        start..end.max(start)
    }

    /// Returns the indexes of the events that are in effect at a stamp.
    fn leading_to(&self, mut stamp: u64) -> Vec<usize> {
        let mut indexes = Vec::new();
        while let Some(rollback) = self.rollbacks.iter().rfind(|it| it.stamp <= stamp) {
            indexes.extend(self.between(rollback.stamp, stamp).rev());
            stamp = rollback.target;
        }

        indexes.extend(self.between(0, stamp).rev());
        indexes.reverse();
        indexes
    }

    fn removal(&self, key: &str) -> Option<&(u64, Event)> {
        self.removals.get(key).map(|at| &self.events[*at])
    }

    /// Returns whether the event has concerned the file.
    fn apply(&self, position: &mut Position, stamp: u64, event: &Event) -> bool {
        let is_concerned = position.exit.is_none() && position.is_in(&event.path);
        match &event.kind {
            EventKind::Moved { to } if is_concerned => position.shift(&event.path, to),
            EventKind::Removed { .. } if is_concerned => position.exit = Some(Exit::at(stamp)),
            EventKind::Left if is_concerned => {
                let rest = position.path[event.path.len()..].to_vec();
                position.exit = Some(Exit {
                    stamp,
                    departure: Some((event.key.clone(), rest)),
                });
            }
            EventKind::Arrived { source, .. } => match self.removal(source) {
                Some((removed_at, removal)) if position.has_left_by(*removed_at, &removal.path) => {
                    position.shift(&removal.path, &event.path);
                    position.exit = None;
                }
                _ => return false,
            },
            _ => return false,
        }
        true
    }

    /// Returns where the file was before an event, or `None` if it has come into the folder since.
    fn undo(&self, mut position: Position, stamp: u64, event: &Event) -> Option<Position> {
        if position.exit.is_some() {
            let is_exit = matches!(event.kind, EventKind::Removed { .. } | EventKind::Left);
            if is_exit && position.has_left_by(stamp, &event.path) {
                position.exit = None;
            }
            return Some(position);
        }

        match &event.kind {
            EventKind::Moved { to } if position.is_in(to) => position.shift(to, &event.path),
            _ if !position.is_in(&event.path) => {}
            EventKind::Arrived { source, .. } => {
                let (removed_at, removal) = self.removal(source)?;
                position.shift(&event.path, &removal.path);
                position.exit = Some(Exit::at(*removed_at));
            }
            // Another file had the path.
            _ => return None,
        }
        Some(position)
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::Cid;
    use folders::Content;

    use super::*;

    fn names(path: &str) -> Names {
        path.split('/').map(|name| name.into()).collect()
    }

    /// Returns an event whose key is its stamp.
    fn event(stamp: u64, path: &str, kind: EventKind) -> (u64, Event) {
        let key = stamp.to_string();
        let path = names(path);
        (stamp, Event { key, path, kind })
    }

    fn moved(stamp: u64, from: &str, to: &str) -> (u64, Event) {
        event(stamp, from, EventKind::Moved { to: names(to) })
    }

    fn removed(stamp: u64, path: &str) -> (u64, Event) {
        let kind = EventKind::Removed {
            content: Content {
                cid: Cid::default(),
                tsize: 0,
            },
            is_replaced: false,
        };
        event(stamp, path, kind)
    }

    fn restored(stamp: u64, removal: u64, path: &str) -> (u64, Event) {
        let kind = EventKind::Arrived {
            source: removal.to_string(),
            folder: None,
        };
        event(stamp, path, kind)
    }

    fn follow(course: &Course, path: &str, after: u64, until: u64) -> Position {
        let mut position = Position::new(names(path), after, None);
        course.advance(&mut position, until);
        position
    }

    #[test]
    fn file_follows_its_directory_and_ignores_a_later_file_at_its_old_path() {
        let events = vec![
            moved(2, "d", "e/d"),
            removed(3, "d"),
            moved(4, "e/d/f", "g"),
        ];
        let course = Course::new(events, Vec::new());

        let position = follow(&course, "d/f", 1, 9);

        assert_eq!((position.path, position.exit), (names("g"), None));
        assert_eq!(follow(&course, "d/f", 2, 9).exit, Some(Exit::at(3)));
        assert_eq!(follow(&course, "dd", 1, 9).n_steps, 0);
    }

    #[test]
    fn only_the_restore_of_its_own_removal_brings_a_file_back() {
        let events = vec![
            removed(2, "d"),
            removed(3, "d"),
            restored(4, 3, "d"),
            restored(5, 2, "d (restored)"),
        ];
        let course = Course::new(events, Vec::new());

        assert_eq!(follow(&course, "d/f", 1, 4).exit, Some(Exit::at(2)));
        let position = follow(&course, "d/f", 1, 5);
        assert_eq!(position.path, names("d (restored)/f"));
        assert_eq!(position.exit, None);
    }

    #[test]
    fn departure_says_where_the_file_is_in_what_has_left() {
        let course = Course::new(vec![event(2, "d", EventKind::Left)], Vec::new());

        let exit = follow(&course, "d/e/f", 1, 9).exit.unwrap();

        assert_eq!(exit.departure, Some(("2".to_owned(), names("e/f"))));
    }

    #[test]
    fn rollbacks_undo_and_repeat_events() {
        let back = Rollback {
            stamp: 5,
            target: 1,
        };
        let forth = Rollback {
            stamp: 6,
            target: 2,
        };
        let events = vec![moved(2, "a", "b"), removed(3, "b")];
        let course = Course::new(events, vec![back, forth]);

        let first = course.roll_back(&follow(&course, "a", 1, 4), back).unwrap();
        let second = course.roll_back(&first, forth).unwrap();

        assert_eq!((first.path, first.exit), (names("a"), None));
        assert_eq!((second.path, second.exit), (names("b"), None));
        assert_eq!(course.roll_back(&follow(&course, "a", 4, 4), back), None);
    }
}
