//! Chooses the operations of a history. It chooses only those whose result the rules determine.

use std::collections::BTreeSet;

use cluster_compat::testing::chance::Chance;

use super::model::{Model, Node, Reading, composed, is_within, split};
use super::{Kind, Operation, Plan};

const FOLDERS: [&str; 2] = ["a", "b"];
const FREE_NAME: &str = "B\u{fc}ro 1";
const PARENTS: [&str; 5] = ["", "", "d/", "e/", "d/e/"];

/// No file has the name of a directory.
const DIRECTORIES: [&str; 2] = ["d", "e"];
const FILES: [&str; 4] = ["x", "x", "y", "\u{e9}"];
const DECOMPOSED: &str = "e\u{301}";

/// No content is a part of another, or of a block that has no file.
const CONTENTS: [&str; 3] = ["<one>", "<two>", "<three>"];

const HOURS: [u64; 6] = [1, 2, 5, 26, 9 * 24, 25 * 24];

pub(super) struct Generator {
    chance: Chance,
    /// Each kind of this seed, as often as its weight says.
    kinds: Vec<Kind>,
    allows_archive: bool,
    /// Whether nearly all changes go to one folder, so that its versions are thinned.
    is_focused: bool,
    n_unique_contents: usize,
}

fn name_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Returns each file and directory, with its path from the top.
fn nodes(model: &Model) -> Vec<(String, &Node)> {
    let mut nodes = Vec::new();
    for (_, folder) in model.live_folders() {
        for (path, node) in &folder.tree {
            nodes.push((format!("{}/{path}", folder.name), node));
        }
    }
    nodes
}

/// Returns whether it is clear what has been removed from a directory: it is the only one that has
/// had its path, and no directory has moved into it or out of it.
fn has_plain_history(model: &Model, path: &str) -> bool {
    let (name, top) = split(path);
    let folder = model.folder_named(name).unwrap();

    let mut places = BTreeSet::new();
    for state in &model.states {
        for (path, node) in state.tree.iter().filter(|(_, node)| node.content.is_none()) {
            places.insert((node.id, state.folder, path));
        }
    }

    let is_inside = |at: usize, path: &str| at == folder && is_within(path, top);
    let mut inside = places.iter().filter(|(_, at, path)| is_inside(*at, path));
    let is_alone = |(id, _, path): &(usize, usize, &String)| {
        let is_related = |other: &&(usize, usize, &String)| {
            other.0 == *id || (other.1 == folder && other.2 == *path)
        };
        places.iter().filter(is_related).count() == 1
    };
    !model.folders[folder].was_rolled_back && inside.all(is_alone)
}

impl Generator {
    pub(super) fn new(plan: &Plan<'_>) -> Self {
        let mut chance = Chance::new(plan.seed);
        let unwanted = std::env::var("TREE_WITHOUT").unwrap_or_default();
        let is_wanted = |kind: Kind| unwanted.split(',').all(|name| name != format!("{kind:?}"));

        let mut kinds = Vec::new();
        let mut allows_archive = false;
        for kind in plan.kinds.iter().copied() {
            let is_chosen = !chance.one_in(5) && is_wanted(kind);
            if is_chosen || kind == Kind::Put {
                kinds.extend(std::iter::repeat_n(kind, kind.weight()));
                allows_archive |= kind == Kind::RestoreArchive;
            }
        }

        Self {
            is_focused: chance.one_in(2),
            chance,
            kinds,
            allows_archive,
            n_unique_contents: 0,
        }
    }

    pub(super) fn next_operation(&mut self, model: &Model) -> Operation {
        loop {
            let kind = self.chance.pick(&self.kinds);
            if let Some(operation) = self.of_kind(kind, model) {
                return operation;
            }
        }
    }

    pub(super) fn ends_with_an_archive(&mut self) -> bool {
        self.allows_archive && self.chance.one_in(4)
    }

    fn of_kind(&mut self, kind: Kind, model: &Model) -> Option<Operation> {
        match kind {
            Kind::Put | Kind::PutTogether | Kind::PutDecomposed => Some(self.put(kind, model)),
            Kind::Mkdir => self.mkdir(model),
            Kind::MkdirWithFreeName => {
                (!model.exists(FREE_NAME)).then(|| Operation::Mkdir(FREE_NAME.to_owned()))
            }
            Kind::Move | Kind::MoveBetweenFolders | Kind::Copy => self.transfer(kind, model),
            Kind::MoveNamesakes => self.move_namesakes(model),
            Kind::Remove | Kind::RemoveForGood => self.remove(kind == Kind::RemoveForGood, model),
            Kind::RenameFolder => {
                let from = self.live_folder(model)?;
                let to = self.chance.pick(&[FOLDERS[0], FOLDERS[1], FREE_NAME]);
                let to = to.to_owned();
                (from != to).then_some(Operation::RenameFolder { from, to })
            }
            Kind::RemoveFolder => Some(Operation::Remove {
                path: self.live_folder(model)?,
                is_recursive: true,
                is_for_good: false,
            }),
            Kind::Restore => {
                let (id, path) = self.item(model)?;
                Some(Operation::Restore { id, path })
            }
            Kind::Delete => {
                let (id, path) = self.item(model)?;
                Some(Operation::Delete { id, path })
            }
            Kind::Rollback => self.rollback(model),
            Kind::DropOlder => self.live_folder(model).map(Operation::DropOlder),
            Kind::Share => {
                let (path, node) = self.any(&nodes(model))?;
                let is_latest = self.chance.one_in(2);
                let share = Operation::Share { path, is_latest };
                node.content.is_some().then_some(share)
            }
            Kind::Collect => Some(Operation::Collect),
            Kind::Pass => Some(Operation::Pass {
                hours: self.chance.pick(&HOURS),
            }),
            Kind::Restart => Some(Operation::Restart),
            Kind::RestoreArchive => None,
        }
    }

    fn any<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| self.chance.pick(items))
    }

    fn live_folder(&mut self, model: &Model) -> Option<String> {
        let names: Vec<&String> = model.live_folders().map(|(_, it)| &it.name).collect();
        self.any(&names).cloned()
    }

    /// Returns the name of a folder, which may not exist.
    fn any_folder(&mut self, model: &Model) -> String {
        let existing = self.live_folder(model).filter(|_| !self.chance.one_in(3));
        existing.unwrap_or_else(|| self.chance.pick(&FOLDERS).to_owned())
    }

    fn path_in(&mut self, folder: &str, names: &[&str]) -> String {
        let parent = self.chance.pick(&PARENTS);
        format!("{folder}/{parent}{}", self.chance.pick(names))
    }

    /// Some contents are unique, so that deleting them must free their blocks.
    fn content(&mut self) -> String {
        if self.chance.one_in(3) {
            self.n_unique_contents += 1;
            return format!("<secret {}>", self.n_unique_contents);
        }
        self.chance.pick(&CONTENTS).to_owned()
    }

    fn item(&mut self, model: &Model) -> Option<(String, String)> {
        let items: Vec<_> = model
            .trash
            .iter()
            .filter(|it| model.must_list(it))
            .collect();
        let item = self.any(&items)?;
        Some((item.id.clone(), model.path_of(item)))
    }

    fn put(&mut self, kind: Kind, model: &Model) -> Operation {
        let folder = match model.live_folders().next() {
            Some((_, first)) if self.is_focused => first.name.clone(),
            _ => self.any_folder(model),
        };
        let path = match kind {
            Kind::PutDecomposed => self.path_in(&folder, &[DECOMPOSED]),
            _ => self.path_in(&folder, &FILES),
        };

        let n_contents = if kind == Kind::PutTogether { 4 } else { 1 };
        let contents = (0..n_contents).map(|_| self.content()).collect();
        Operation::Put { path, contents }
    }

    fn mkdir(&mut self, model: &Model) -> Option<Operation> {
        let mut path = self.any_folder(model);
        if model.exists(&path) {
            path = self.path_in(&path, &DIRECTORIES);
        }
        (!model.exists(&path)).then_some(Operation::Mkdir(path))
    }

    /// Chooses a move or a copy.
    fn transfer(&mut self, kind: Kind, model: &Model) -> Option<Operation> {
        let (from, node) = self.any(&nodes(model))?;
        let source = split(&from).0;
        let target = match kind {
            Kind::Move => source.to_owned(),
            _ => self.any_folder(model),
        };
        if kind == Kind::MoveBetweenFolders && target == source {
            return None;
        }

        let is_file = node.content.is_some();
        let to = self.path_in(&target, if is_file { &FILES } else { &DIRECTORIES });
        let is_itself = is_within(&composed(&to), &composed(&from));
        if is_itself || (!is_file && model.exists(&to)) {
            return None;
        }

        if kind == Kind::Copy {
            return Some(Operation::Copy { from, to });
        }
        Some(Operation::Move {
            from,
            to,
            may_replace: !self.chance.one_in(4),
        })
    }

    fn move_namesakes(&mut self, model: &Model) -> Option<Operation> {
        let mut files = nodes(model);
        files.retain(|(_, node)| node.content.is_some());
        let (first, _) = self.any(&files)?;
        let folder = split(&first).0;
        let name = composed(name_of(&first));

        let is_namesake = |path: &String| {
            *path != first && split(path).0 == folder && composed(name_of(path)) == name
        };
        let (second, _) = files.into_iter().find(|(path, _)| is_namesake(path))?;

        let directory = self.path_in(folder, &DIRECTORIES);
        if model.exists(&format!("{directory}/{name}")) {
            return None;
        }
        Some(Operation::MoveNamesakes {
            sources: [first, second],
            directory,
        })
    }

    fn remove(&mut self, is_for_good: bool, model: &Model) -> Option<Operation> {
        let (path, node) = self.any(&nodes(model))?;
        let is_recursive = node.content.is_none();
        if is_for_good && is_recursive && !has_plain_history(model, &path) {
            return None;
        }

        Some(Operation::Remove {
            path,
            is_recursive,
            is_for_good,
        })
    }

    fn rollback(&mut self, model: &Model) -> Option<Operation> {
        let name = self.live_folder(model)?;
        let folder = model.folder_named(&name)?;

        let mut versions = Vec::new();
        for (number, at) in model.versions_of(folder) {
            let state = &model.states[at];
            let is_known = state.reading == Reading::Exact && model.must_keep(state);
            let is_reversible = at >= model.folders[folder].first_reversible;
            if is_known && is_reversible && state.ended_at.is_some() {
                versions.push(number);
            }
        }

        Some(Operation::Rollback {
            folder: name,
            version: self.any(&versions)?,
        })
    }
}
