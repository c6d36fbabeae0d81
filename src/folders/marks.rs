//! A set of files and directories in one version, given by their paths.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::path::Names;

/// A path is marked like the nearest one at or above it that has a value, and otherwise not. So a
/// directory can be marked without something in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Marks(BTreeMap<Names, bool>);

impl Marks {
    /// Marks a path with all that is below it.
    pub(crate) fn of(path: &[Vec<u8>]) -> Self {
        Self([(path.to_vec(), true)].into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether everything is marked.
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() == 1 && self.has(&[])
    }

    pub(crate) fn has(&self, path: &[Vec<u8>]) -> bool {
        let mut above = (0..=path.len()).rev().map(|n| self.0.get(&path[..n]));
        above.find_map(|value| value.copied()).unwrap_or(false)
    }

    /// Returns the values at and below a path, in order.
    pub(crate) fn below(&self, path: &[Vec<u8>]) -> impl Iterator<Item = (&Names, bool)> {
        let later = self
            .0
            .range::<[_], _>((Bound::Included(path), Bound::Unbounded));
        let inside = later.take_while(move |(own, _)| own.starts_with(path));
        inside.map(|(own, value)| (own, *value))
    }

    /// Returns the outermost marked paths, and those that are marked inside an exception.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Names> {
        self.0.iter().filter(|it| *it.1).map(|(path, _)| path)
    }

    /// Returns the marks of what is at a path, as if that were the top.
    pub(crate) fn part(&self, path: &[Vec<u8>]) -> Self {
        let mut part = Self::default();
        part.set(&[], self.has(path));
        for (own, value) in self.below(path) {
            part.set(&own[path.len()..], value);
        }
        part
    }

    /// Makes a path and all below it follow its directory.
    pub(crate) fn clear(&mut self, path: &[Vec<u8>]) {
        let inside: Vec<Names> = self.below(path).map(|(own, _)| own.clone()).collect();
        for own in inside {
            self.0.remove(&own);
        }
    }

    /// Gives a path the marks of a [`Self::part`].
    pub(crate) fn replace(&mut self, path: &[Vec<u8>], part: &Self) {
        self.clear(path);
        self.set(path, part.has(&[]));
        for (own, value) in &part.0 {
            self.set(&[path, own].concat(), *value);
        }
    }

    /// Also marks what `other` has marked.
    pub(crate) fn add(&mut self, other: Self) {
        if self.is_empty() {
            *self = other;
            return;
        }

        for path in other.paths() {
            let (own, added) = (self.part(path), other.part(path));
            let paths = own.0.keys().chain(added.0.keys());
            let values: BTreeMap<_, _> =
                paths.map(|it| (it, own.has(it) || added.has(it))).collect();

            let mut both = Self::default();
            for (path, value) in values {
                both.set(path, value);
            }
            self.replace(path, &both);
        }
    }

    /// Sets a value unless it follows from those above. Values below must be set afterwards.
    fn set(&mut self, path: &[Vec<u8>], value: bool) {
        if self.has(path) != value {
            self.0.insert(path.to_vec(), value);
        }
    }
}
