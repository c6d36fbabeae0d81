//! The rules of the tree of files: folders, files with identities, history, the trash and links.
//!
//! The model knows nothing of journals, pins or blocks. It keeps every state of every folder whole.
//! Where the rules leave the result open, it says so, and the oracle accepts each possibility.

use std::collections::{BTreeMap, BTreeSet};

use super::{Listing, Operation};

/// History and the trash last 30 days. What is younger than this must be there.
const KEPT_HOURS: u64 = 29 * 24;

/// A file or directory. It keeps its ID when it moves, and when a file gets other content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) id: usize,
    /// `None` for a directory.
    pub(super) content: Option<String>,
}

/// Nodes by their paths in a folder, as these are spelled.
pub(super) type Tree = BTreeMap<String, Node>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Live,
    Removed,
    Deleted,
}

pub(super) struct Folder {
    pub(super) name: String,
    pub(super) tree: Tree,
    pub(super) status: Status,
    pub(super) was_rolled_back: bool,
    /// The first state after the last move from or to another folder. A rollback to an earlier one
    /// could put a file into two places.
    pub(super) first_reversible: usize,
}

/// What reading a [`State`] gives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Exact,
    /// Exactly its files. A directory that was deleted for good may have stayed, for other files.
    FilesOnly,
    Open,
    Fails,
}

/// What a folder has had at one time.
pub(super) struct State {
    pub(super) folder: usize,
    /// `None` for one of several simultaneous puts, whose order is unknown.
    pub(super) number: Option<u64>,
    pub(super) tree: Tree,
    pub(super) ended_at: Option<u64>,
    pub(super) reading: Reading,
}

/// Something in the trash.
pub(super) struct Item {
    /// The ID that the cluster has listed last.
    pub(super) id: String,
    pub(super) folder: usize,
    /// The empty path stands for the folder.
    pub(super) path: String,
    pub(super) nodes: Tree,
    removed_at: u64,
    /// The first state without it.
    next_state: usize,
    /// False if a rollback may have taken it out of the trash.
    pub(super) is_certain: bool,
}

pub(super) struct Link {
    pub(super) url: String,
    pub(super) file: usize,
    /// `None` for a link to the latest content.
    pub(super) content: Option<String>,
    /// Whether nothing can bring it back.
    pub(super) has_ended: bool,
    /// False if a rollback may have ended it.
    pub(super) is_certain: bool,
}

#[derive(Default)]
pub(super) struct Model {
    /// The hours since the start.
    now: u64,
    n_nodes: usize,
    pub(super) folders: Vec<Folder>,
    /// The states of all folders, the oldest first.
    pub(super) states: Vec<State>,
    /// The oldest first.
    pub(super) trash: Vec<Item>,
    pub(super) links: Vec<Link>,
    /// Each removal of a file: its ID, its folder and its composed path.
    pub(super) removals: BTreeSet<(usize, usize, String)>,
}

/// Returns the form in which two spellings of a path are equal.
pub(super) fn composed(path: &str) -> String {
    path.replace("e\u{301}", "\u{e9}")
}

/// Returns whether a path is `top`, or below it.
pub(super) fn is_within(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Splits a path from the top into the name of its folder and the rest.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Returns the node at a path in any spelling, with the stored spelling.
pub(super) fn entry<'a>(tree: &'a Tree, path: &str) -> Option<(&'a String, &'a Node)> {
    let wanted = composed(path);
    tree.iter().find(|(stored, _)| composed(stored) == wanted)
}

pub(super) fn content_of(tree: &Tree, file: usize) -> Option<&String> {
    let node = tree.values().find(|node| node.id == file)?;
    node.content.as_ref()
}

pub(super) fn listing_of(tree: &Tree) -> Listing {
    let entries = tree.iter();
    entries
        .map(|(path, node)| (path.clone(), node.content.clone()))
        .collect()
}

fn ids_in(tree: &Tree) -> BTreeSet<usize> {
    tree.values().map(|node| node.id).collect()
}

impl Item {
    pub(super) fn kind(&self) -> &'static str {
        match self.nodes.get(&self.path) {
            _ if self.path.is_empty() => "folder",
            Some(Node { content: None, .. }) => "directory",
            _ => "file",
        }
    }
}

/// Questions.
impl Model {
    pub(super) fn live_folders(&self) -> impl Iterator<Item = (usize, &Folder)> {
        let folders = self.folders.iter().enumerate();
        folders.filter(|(_, folder)| folder.status == Status::Live)
    }

    pub(super) fn folder_named(&self, name: &str) -> Option<usize> {
        let found = self.live_folders().find(|(_, folder)| folder.name == name);
        found.map(|(at, _)| at)
    }

    /// Returns whether a folder, or a path in one, exists.
    pub(super) fn exists(&self, path: &str) -> bool {
        let (name, rest) = split(path);
        let Some(folder) = self.folder_named(name) else {
            return false;
        };
        rest.is_empty() || entry(&self.folders[folder].tree, rest).is_some()
    }

    pub(super) fn path_of(&self, item: &Item) -> String {
        let name = &self.folders[item.folder].name;
        if item.path.is_empty() {
            return name.clone();
        }
        format!("{name}/{}", item.path)
    }

    /// Returns whether an item may be listed. The items of a removed folder are not.
    pub(super) fn may_list(&self, item: &Item) -> bool {
        item.path.is_empty() || self.folders[item.folder].status == Status::Live
    }

    pub(super) fn must_list(&self, item: &Item) -> bool {
        self.may_list(item) && item.is_certain && self.now - item.removed_at < KEPT_HOURS
    }

    /// Returns whether the cluster must still have the files of a state.
    pub(super) fn must_keep(&self, state: &State) -> bool {
        let is_recent = state.ended_at.is_none_or(|at| self.now - at < KEPT_HOURS);
        is_recent && matches!(state.reading, Reading::Exact | Reading::FilesOnly)
    }

    /// Returns the state that each number of a folder stands for.
    pub(super) fn versions_of(&self, folder: usize) -> BTreeMap<u64, usize> {
        let mut versions = BTreeMap::new();
        for (at, state) in self.states.iter().enumerate() {
            if let Some(number) = state.number.filter(|_| state.folder == folder) {
                versions.insert(number, at);
            }
        }
        versions
    }

    /// Returns the content of a file, unless it or its folder has been removed.
    pub(super) fn live_content(&self, file: usize) -> Option<&String> {
        self.live_folders()
            .find_map(|(_, folder)| content_of(&folder.tree, file))
    }

    /// Returns the contents that something may still need.
    pub(super) fn needed_contents(&self) -> BTreeSet<String> {
        let mut needed = BTreeSet::new();
        for state in &self.states {
            if self.folders[state.folder].status != Status::Deleted {
                needed.extend(state.tree.values().filter_map(|node| node.content.clone()));
            }
        }

        let links = self.links.iter().filter(|link| !link.has_ended);
        needed.extend(links.filter_map(|link| link.content.clone()));
        needed
    }

    /// Returns whether the cluster must refuse an operation, and change nothing.
    pub(super) fn refuses(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Move {
                to, may_replace, ..
            } => !may_replace && self.exists(to),
            Operation::RenameFolder { to, .. } => self.exists(to),
            Operation::MoveNamesakes { .. } => true,
            _ => false,
        }
    }
}

/// Changes.
impl Model {
    /// Applies an operation that the cluster has accepted with this response. Of simultaneous puts,
    /// the last one wins.
    pub(super) fn apply(&mut self, operation: &Operation, response: &str) -> Result<(), String> {
        match operation {
            Operation::Put { path, contents } => self.put_together(path, contents),
            Operation::Mkdir(path) => {
                let (folder, path) = self.locate(path);
                self.make_directories(folder, &path);
            }
            Operation::Move { from, to, .. } => self.move_path(from, to),
            Operation::Copy { from, to } => self.copy(from, to),
            Operation::Remove {
                path, is_for_good, ..
            } => {
                let (folder, path) = self.locate(path);
                if *is_for_good {
                    self.remove_for_good(folder, &path);
                } else {
                    self.remove(folder, &path);
                }
            }
            Operation::RenameFolder { from, to } => {
                let (folder, _) = self.locate(from);
                self.folders[folder].name.clone_from(to);
            }
            Operation::Restore { id, .. } => self.restore(id, response)?,
            Operation::Delete { id, .. } => self.delete(id),
            Operation::Rollback { folder, version } => self.roll_back(folder, *version),
            Operation::DropOlder(folder) => self.drop_older(folder),
            Operation::Share { path, is_latest } => self.share(path, *is_latest, response),
            Operation::Pass { hours } => self.now += hours,
            // An archive has no tokens.
            Operation::RestoreArchive => self.links.clear(),
            Operation::MoveNamesakes { .. } | Operation::Collect | Operation::Restart => {}
        }
        Ok(())
    }

    /// Records the number that the cluster has given to the present state of a folder.
    pub(super) fn note_version(&mut self, folder: usize, number: u64) -> Result<(), String> {
        let Folder { name, tree, .. } = &self.folders[folder];

        if let Some(at) = self.versions_of(folder).get(&number) {
            let state = &self.states[*at];
            let is_exact = state.reading == Reading::Exact;
            if is_exact && listing_of(&state.tree) != listing_of(tree) {
                return Err(format!("{name} has used version {number} for two states"));
            }
            if is_exact && state.ended_at.is_none() && state.tree == *tree {
                return Ok(());
            }
        }

        self.push_state(folder, Some(number));
        Ok(())
    }

    fn push_state(&mut self, folder: usize, number: Option<u64>) {
        if let Some(last) = self.states.iter_mut().rfind(|it| it.folder == folder) {
            last.ended_at = Some(self.now);
        }

        self.states.push(State {
            folder,
            number,
            tree: self.folders[folder].tree.clone(),
            ended_at: None,
            reading: Reading::Exact,
        });
    }

    /// Returns the folder of a path, which is created if necessary, and the stored rest of it.
    fn locate(&mut self, path: &str) -> (usize, String) {
        let (name, rest) = split(path);
        let folder = self.folder_named(name).unwrap_or(self.folders.len());
        if folder == self.folders.len() {
            self.folders.push(Folder {
                name: name.to_owned(),
                tree: Tree::new(),
                status: Status::Live,
                was_rolled_back: false,
                first_reversible: 0,
            });
        }

        let stored = entry(&self.folders[folder].tree, rest);
        (folder, stored.map_or(rest, |(path, _)| path).to_owned())
    }

    /// Returns the node at a path, which is a new directory if there was none.
    fn node_at(&mut self, folder: usize, path: &str) -> &mut Node {
        self.make_directories(folder, parent_of(path));

        self.n_nodes += 1;
        let new = Node {
            id: self.n_nodes,
            content: None,
        };
        let tree = &mut self.folders[folder].tree;
        tree.entry(path.to_owned()).or_insert(new)
    }

    fn make_directories(&mut self, folder: usize, path: &str) {
        if !path.is_empty() {
            self.node_at(folder, path);
        }
    }

    /// Takes a path and everything below it out of a folder.
    fn take(&mut self, folder: usize, top: &str) -> Tree {
        let tree = &mut self.folders[folder].tree;
        tree.extract_if(.., |path, _| is_within(path, top))
            .collect()
    }

    /// Puts the nodes that were at `from` or below it into a folder.
    fn insert(&mut self, nodes: Tree, from: &str, folder: usize, to: &str) {
        for (path, node) in nodes {
            *self.node_at(folder, &path.replacen(from, to, 1)) = node;
        }
    }

    fn put_together(&mut self, path: &str, contents: &[String]) {
        let (folder, path) = self.locate(path);
        for content in contents {
            self.node_at(folder, &path).content = Some(content.clone());
            if contents.len() > 1 {
                self.push_state(folder, None);
            }
        }
    }

    fn move_path(&mut self, from: &str, to: &str) {
        let replaces = self.exists(to);
        let (source, from) = self.locate(from);
        let (target, to) = self.locate(to);
        if replaces {
            self.remove(target, &to);
        }

        let nodes = self.take(source, &from);
        if source != target {
            let moved = ids_in(&nodes);
            for link in &mut self.links {
                link.has_ended |= link.content.is_none() && moved.contains(&link.file);
            }
            for folder in [source, target] {
                self.folders[folder].first_reversible = self.states.len();
            }
        }
        self.insert(nodes, &from, target, &to);
    }

    /// A copy is a new file, unless it gives a file other content.
    fn copy(&mut self, from: &str, to: &str) {
        let (source, from) = self.locate(from);
        let (target, to) = self.locate(to);

        for (path, node) in self.folders[source].tree.clone() {
            if is_within(&path, &from) {
                self.node_at(target, &path.replacen(&from, &to, 1)).content = node.content;
            }
        }
    }

    fn remove(&mut self, folder: usize, path: &str) {
        let mut nodes = Tree::new();
        if path.is_empty() {
            self.folders[folder].status = Status::Removed;
        } else {
            nodes = self.take(folder, path);
        }

        for (path, node) in &nodes {
            self.removals.insert((node.id, folder, composed(path)));
        }
        self.trash.push(Item {
            id: String::new(),
            folder,
            path: path.to_owned(),
            nodes,
            removed_at: self.now,
            next_state: self.states.len(),
            is_certain: true,
        });
    }

    /// A directory takes with it what was removed from it. A file takes no earlier namesake.
    fn remove_for_good(&mut self, folder: usize, path: &str) {
        let nodes = self.take(folder, path);
        let mut ids = ids_in(&nodes);

        if nodes[path].content.is_none() {
            let is_below = |item: &mut Item| item.folder == folder && is_within(&item.path, path);
            for item in self.trash.extract_if(.., is_below) {
                ids.extend(ids_in(&item.nodes));
            }
        }
        self.purge(&ids);
    }

    fn purge(&mut self, ids: &BTreeSet<usize>) {
        for state in &mut self.states {
            for (_, node) in state.tree.extract_if(.., |_, node| ids.contains(&node.id)) {
                if node.content.is_none() && state.reading == Reading::Exact {
                    state.reading = Reading::FilesOnly;
                }
            }
        }

        for link in &mut self.links {
            link.has_ended |= ids.contains(&link.file);
        }
    }

    fn take_item(&mut self, id: &str) -> Item {
        let at = self.trash.iter().position(|item| item.id == id);
        self.trash.remove(at.unwrap())
    }

    fn restore(&mut self, id: &str, restored: &str) -> Result<(), String> {
        let item = self.take_item(id);
        let original = self.path_of(&item);

        let is_right = if self.exists(&original) {
            !self.exists(restored) && parent_of(restored) == parent_of(&original)
        } else {
            restored == original
        };
        if !is_right {
            return Err(format!("{original} was restored as {restored}"));
        }

        if item.path.is_empty() {
            let folder = &mut self.folders[item.folder];
            folder.status = Status::Live;
            restored.clone_into(&mut folder.name);
        } else {
            self.insert(item.nodes, &item.path, item.folder, split(restored).1);
        }
        Ok(())
    }

    fn delete(&mut self, id: &str) {
        let item = self.take_item(id);
        if item.path.is_empty() {
            self.delete_folder(item.folder);
        } else {
            self.purge(&ids_in(&item.nodes));
        }
    }

    fn delete_folder(&mut self, folder: usize) {
        self.folders[folder].status = Status::Deleted;
        self.trash.retain(|item| item.folder != folder);

        let mut last_folders = BTreeMap::new();
        let mut last_here = BTreeMap::new();
        for (at, state) in self.states.iter().enumerate() {
            let ids = state.tree.values().map(|node| node.id);
            last_folders.extend(ids.clone().map(|id| (id, state.folder)));
            last_here.extend(ids.filter(|_| state.folder == folder).map(|id| (id, at)));
        }
        last_folders.retain(|_, last| *last == folder);
        self.purge(&last_folders.into_keys().collect());

        // The way of a file that has passed through the folder is forgotten, with all before it.
        for (at, state) in self.states.iter_mut().enumerate() {
            if state.folder == folder {
                state.reading = Reading::Fails;
            }
            for node in state.tree.values_mut() {
                if last_here.get(&node.id).is_some_and(|last| at <= *last) {
                    node.id += (folder + 1) << 16;
                }
            }
        }
    }

    fn roll_back(&mut self, name: &str, version: u64) {
        let (folder, _) = self.locate(name);
        let target = self.versions_of(folder)[&version];
        let tree = self.states[target].tree.clone();
        let earlier = std::mem::replace(&mut self.folders[folder].tree, tree.clone());
        self.folders[folder].was_rolled_back = true;

        let is_back = |(path, node): (&String, &Node)| tree.get(path) == Some(node);
        self.trash
            .retain(|item| item.folder != folder || !item.nodes.iter().all(is_back));

        let returned = ids_in(&tree);
        for item in self.trash.iter_mut().filter(|item| item.folder == folder) {
            let is_untouched =
                item.next_state <= target && ids_in(&item.nodes).is_disjoint(&returned);
            item.is_certain &= is_untouched;
        }

        for link in &mut self.links {
            let path_in = |tree: &Tree| {
                let found = tree.iter().find(|(_, node)| node.id == link.file);
                found.map(|(path, _)| path.clone())
            };
            link.is_certain &= path_in(&earlier) == path_in(&tree);
        }
    }

    fn drop_older(&mut self, name: &str) {
        let (folder, _) = self.locate(name);

        // The latest state may get another number.
        for state in self.states.iter_mut().filter(|it| it.folder == folder) {
            state.reading = match state.ended_at {
                Some(_) => Reading::Fails,
                None => Reading::Open,
            };
        }
    }

    fn share(&mut self, path: &str, is_latest: bool, url: &str) {
        let (folder, path) = self.locate(path);
        let node = &self.folders[folder].tree[&path];

        self.links.push(Link {
            url: url.to_owned(),
            file: node.id,
            content: node.content.clone().filter(|_| !is_latest),
            has_ended: false,
            is_certain: true,
        });
    }
}
