//! What a request does to each folder, and in which order.

use std::collections::{BTreeSet, HashSet};

use cluster_api::{Error, Result};
use cluster_types::spellings::composed;
use cluster_types::{Cid, FolderChange};
use folders::{FolderPath, Step, Target, text_of};

use super::path::TreePath;
use crate::folders::{Opened, Settings};

pub(super) struct Plan {
    /// In the order in which they are carried out.
    pub(super) batches: Vec<Batch>,
    /// They come after the batches.
    pub(super) actions: Vec<Action>,
    /// They apply to the folders that get more than departures.
    pub(super) settings: Settings,
}

/// The steps that make one version of a folder.
pub(super) struct Batch {
    pub(super) opened: Opened,
    pub(super) steps: Vec<Step>,
    /// One for each step that removes, in order.
    pub(super) removals: Vec<Removal>,
    /// What was removed earlier, and is deleted for good.
    pub(super) ended: Vec<Target>,
    /// The indexes of the batches that must have got what leaves this folder.
    pub(super) after: BTreeSet<usize>,
    pub(super) touched: Touched,
    /// The root of the latest version, once that has been needed.
    pub(super) root: Option<Cid>,
    /// What the steps need of that version.
    pub(super) needs: Vec<(TreePath, Need)>,
    /// The pin whose name a new folder takes.
    pub(super) namesake: Option<Cid>,
}

/// What a step needs at its path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Anything,
    Nothing,
    /// A file or an empty directory.
    NoEntries,
}

pub(super) struct Removal {
    /// The position of its change in the request.
    pub(super) position: usize,
    pub(super) is_for_good: bool,
}

/// A change of a whole folder or of a pin.
pub(super) enum Action {
    Rename {
        from: String,
        to: String,
        force: bool,
    },
    Remove(String, Removal),
    /// Takes a name from a pin that a folder has got, or without one ends the caller's claims.
    ReleasePin(Cid, Option<String>),
}

impl Batch {
    pub(super) fn new(opened: Opened) -> Self {
        Self {
            opened,
            steps: Vec::new(),
            removals: Vec::new(),
            ended: Vec::new(),
            after: BTreeSet::new(),
            touched: Touched::default(),
            root: None,
            needs: Vec::new(),
            namesake: None,
        }
    }

    /// Returns whether the steps do more than test the folder.
    pub(super) fn has_changes(&self) -> bool {
        !self.steps.iter().all(is_requirement)
    }

    /// Returns whether the settings of the request apply to this folder.
    pub(super) fn is_target(&self) -> bool {
        let is_passive = |step: &Step| is_requirement(step) || matches!(step, Step::Leave { .. });
        !self.steps.iter().all(is_passive)
    }

    pub(super) fn has_put(&self) -> bool {
        let is_put = |step: &Step| matches!(step, Step::Change(FolderChange::Put { .. }));
        self.steps.iter().any(is_put)
    }

    /// Records what a step needs, unless an earlier one may provide it.
    pub(super) fn need(&mut self, path: &TreePath, need: Need) {
        if !self.touched.overlaps(&path.inner) {
            self.needs.push((path.clone(), need));
        }
    }
}

pub(super) const fn is_requirement(step: &Step) -> bool {
    matches!(step, Step::Require { .. })
}

/// The paths at or below which steps change a folder, in NFC.
#[derive(Default)]
pub(super) struct Touched {
    paths: HashSet<String>,
    /// The directories above them.
    parents: HashSet<String>,
}

impl Touched {
    pub(super) fn add(&mut self, path: &FolderPath) {
        let key = key_of(path);
        self.parents.extend(parents_of(&key).map(str::to_owned));
        self.paths.insert(key);
    }

    /// Returns whether the steps may change what is at a path.
    pub(super) fn overlaps(&self, path: &FolderPath) -> bool {
        let key = key_of(path);
        self.paths.contains(&key)
            || self.parents.contains(&key)
            || parents_of(&key).any(|parent| self.paths.contains(parent))
    }
}

fn key_of(path: &FolderPath) -> String {
    composed(&text_of(&path.names)).into_owned()
}

fn parents_of(key: &str) -> impl Iterator<Item = &str> {
    let top = (!key.is_empty()).then_some("");
    let below_top = key.match_indices('/').map(|(at, _)| &key[..at]);
    top.into_iter().chain(below_top)
}

/// Orders batches so that each comes after those that get what leaves it.
pub(super) fn in_order(batches: Vec<Batch>) -> Result<Vec<Batch>> {
    let mut waiting: Vec<(usize, Batch)> = batches.into_iter().enumerate().collect();
    let mut placed = BTreeSet::new();
    let mut ordered = Vec::new();

    while let Some((_, first)) = waiting.first() {
        let ready = waiting.iter().position(|it| it.1.after.is_subset(&placed));
        let ready = ready.ok_or_else(|| {
            Error::bad_request(format!(
                "files cannot move both ways between folders such as {:?} in one request; send the \
                 moves one after the other",
                first.opened.folder.name
            ))
        })?;

        let (index, batch) = waiting.remove(ready);
        placed.insert(index);
        ordered.push(batch);
    }
    Ok(ordered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_concerns_the_paths_above_and_below_it() {
        let path = |text| FolderPath::parse(text).unwrap();
        let mut touched = Touched::default();
        touched.add(&path("a/\u{fc}"));

        for text in ["", "a", "a/u\u{308}", "a/\u{fc}/b"] {
            assert!(touched.overlaps(&path(text)), "{text}");
        }
        for text in ["b", "a/b", "a/\u{fc}b"] {
            assert!(!touched.overlaps(&path(text)), "{text}");
        }
    }
}
