//! Compares what a cluster shows with the model.

use std::collections::{BTreeMap, BTreeSet};

use cluster_compat::testing::chance::Chance;

use super::model::{Link, Model, Reading, composed, content_of, entry, listing_of, split};
use super::{Driver, Operation, TrashRow};

/// How often the oracle waits for links and deletions, which members pass on in the background.
const MAX_WAITS: usize = 5;

pub(super) struct Oracle<'a, D> {
    pub(super) driver: &'a mut D,
    pub(super) model: Model,
    /// Chooses the parts of the history that are compared after an ordinary operation.
    pub(super) chance: Chance,
}

/// What `versions` of one path must list, and may list.
#[derive(Default)]
struct ExpectedRows<'a> {
    current: Option<&'a String>,
    /// The contents of the live file, in this order.
    ordered: Vec<&'a String>,
    required: BTreeSet<&'a String>,
    allowed: BTreeSet<&'a String>,
}

impl<D: Driver> Oracle<'_, D> {
    /// Applies an operation to the cluster and to the model, and compares them.
    pub(super) async fn step(&mut self, mut operation: Operation) -> Result<(), String> {
        let needed_before = self.model.needed_contents();

        let response = self.driver.apply(&operation).await;
        match (response, self.model.refuses(&operation)) {
            (Ok(response), false) => {
                self.put_winner_last(&mut operation).await?;
                self.model.apply(&operation, &response)?;
            }
            (Ok(_), true) => return Err("the last operation was not refused".to_owned()),
            (Err(cause), false) => return Err(format!("the last operation has failed: {cause}")),
            (Err(_), true) => {}
        }

        self.compare_folders().await?;
        self.compare_trash().await?;
        self.compare_links().await?;
        for content in needed_before.difference(&self.model.needed_contents()) {
            self.expect_deleted(content).await?;
        }

        match operation {
            Operation::Remove {
                is_for_good: true, ..
            }
            | Operation::Delete { .. }
            | Operation::Collect
            | Operation::RestoreArchive => self.compare_all().await,
            _ => self.compare_sample().await,
        }
    }

    /// Compares every numbered version of every folder, and the versions of every path.
    pub(super) async fn compare_all(&mut self) -> Result<(), String> {
        for state in self.numbered_states() {
            self.compare_state(state).await?;
        }
        for path in self.file_paths() {
            self.compare_versions(&path).await?;
        }
        Ok(())
    }

    async fn compare_sample(&mut self) -> Result<(), String> {
        let states = self.numbered_states();
        if !states.is_empty() {
            let state = self.chance.pick(&states);
            self.compare_state(state).await?;
        }

        let paths = self.file_paths();
        if !paths.is_empty() {
            let path = self.chance.pick(&paths);
            self.compare_versions(&path).await?;
        }
        Ok(())
    }

    /// Finds out which of several simultaneous puts the cluster has applied last.
    async fn put_winner_last(&mut self, operation: &mut Operation) -> Result<(), String> {
        let Operation::Put { path, contents } = operation else {
            return Ok(());
        };
        if contents.len() == 1 {
            return Ok(());
        }

        let (folder, rest) = split(path);
        for (stored, content) in self.driver.list(folder, None).await? {
            if composed(&stored) == composed(rest) {
                contents.sort_by_key(|put| Some(put) == content.as_ref());
            }
        }
        Ok(())
    }

    async fn compare_folders(&mut self) -> Result<(), String> {
        let found = self.driver.folders().await?;
        let live = self.model.live_folders();
        let expected: BTreeMap<String, usize> =
            live.map(|(at, it)| (it.name.clone(), at)).collect();
        if !found.keys().eq(expected.keys()) {
            let found = found.keys();
            return Err(format!(
                "the folders are {found:?}, not {:?}",
                expected.keys()
            ));
        }

        for (name, folder) in expected {
            let listed = self.driver.list(&name, None).await?;
            let expected = listing_of(&self.model.folders[folder].tree);
            if listed != expected {
                return Err(format!("{name} has {listed:?}, not {expected:?}"));
            }
            self.model.note_version(folder, found[&name])?;
        }
        Ok(())
    }

    fn numbered_states(&self) -> Vec<usize> {
        let folders = self.model.live_folders();
        folders
            .flat_map(|(folder, _)| self.model.versions_of(folder).into_values())
            .collect()
    }

    /// A version that is older than 30 days may be gone, but it is never wrong.
    async fn compare_state(&mut self, at: usize) -> Result<(), String> {
        let state = &self.model.states[at];
        if state.reading == Reading::Open {
            return Ok(());
        }

        let name = &self.model.folders[state.folder].name;
        let version = format!("version {} of {name}", state.number.unwrap());
        let mut listed = match self.driver.list(name, state.number).await {
            Err(cause) if self.model.must_keep(state) => {
                return Err(format!("{version} cannot be read: {cause}"));
            }
            Err(_) => return Ok(()),
            Ok(_) if state.reading == Reading::Fails => {
                return Err(format!("{version} was dropped, but can be read"));
            }
            Ok(listed) => listed,
        };

        let mut expected = listing_of(&state.tree);
        if state.reading == Reading::FilesOnly {
            listed.retain(|_, content| content.is_some());
            expected.retain(|_, content| content.is_some());
        }
        if listed != expected {
            return Err(format!("{version} has {listed:?}, not {expected:?}"));
        }
        Ok(())
    }

    /// Returns each path from the top that a file has had in a live folder.
    fn file_paths(&self) -> Vec<String> {
        let mut paths = BTreeSet::new();
        for (at, folder) in self.model.live_folders() {
            for state in self.model.states.iter().filter(|state| state.folder == at) {
                let files = state.tree.iter().filter(|(_, it)| it.content.is_some());
                paths.extend(files.map(|(path, _)| composed(&format!("{}/{path}", folder.name))));
            }
        }
        paths.into_iter().collect()
    }

    async fn compare_versions(&mut self, path: &str) -> Result<(), String> {
        let expected = expected_rows(&self.model, path);
        let rows = match self.driver.versions(path).await {
            Err(_) if expected.required.is_empty() => return Ok(()),
            rows => rows.map_err(|cause| format!("versions of {path} has failed: {cause}"))?,
        };
        let contents: Vec<&String> = rows.iter().map(|row| &row.content).collect();
        let fail = |fault: String| Err(format!("versions of {path} lists {contents:?}: {fault}"));

        let current = rows.iter().filter(|row| row.is_current);
        if !current.map(|row| &row.content).eq(expected.current) {
            return fail(format!("the current one should be {:?}", expected.current));
        }

        if let Some(missing) = expected.required.iter().find(|it| !contents.contains(it)) {
            return fail(format!("{missing} is missing"));
        }
        if let Some(foreign) = contents.iter().find(|it| !expected.allowed.contains(*it)) {
            return fail(format!("{foreign} belongs to another file"));
        }

        let mut unread = contents.iter();
        let mut ordered = expected.ordered.iter();
        if !ordered.all(|wanted| unread.any(|content| content == wanted)) {
            return fail(format!("the file has had {:?}", expected.ordered));
        }
        Ok(())
    }

    /// Matches the rows of the trash with the items of the model, which thereby get their IDs.
    async fn compare_trash(&mut self) -> Result<(), String> {
        let rows = self.driver.trash().await?;
        let model = &mut self.model;

        let ids: BTreeSet<&String> = rows.iter().map(|row| &row.id).collect();
        if ids.len() < rows.len() {
            return Err(format!("two items of the trash have one ID: {rows:?}"));
        }

        // Only namesakes need to be told apart. Both lists have the latest first.
        let mut groups: BTreeMap<_, (Vec<&TrashRow>, Vec<usize>)> = BTreeMap::new();
        for row in &rows {
            let key = (row.kind.as_str(), row.path.clone());
            groups.entry(key).or_default().0.push(row);
        }
        for (at, item) in model.trash.iter().enumerate().rev() {
            if model.may_list(item) {
                let key = (item.kind(), model.path_of(item));
                groups.entry(key).or_default().1.push(at);
            }
        }

        for ((kind, path), (rows, items)) in groups {
            if !match_items(model, rows, items) {
                return Err(format!(
                    "the trash is wrong about the {kind} {path}: {ids:?}"
                ));
            }
        }
        Ok(())
    }

    async fn compare_links(&mut self) -> Result<(), String> {
        for (number, link) in self.model.links.iter().enumerate() {
            let allowed = allowed_contents(&self.model, link);

            for n_waits in 0.. {
                let shown = self.driver.open(&link.url).await;
                if allowed.contains(&shown.as_ref()) {
                    break;
                }
                if n_waits == MAX_WAITS {
                    return Err(format!("link {number} shows {shown:?}, not {allowed:?}"));
                }
                self.driver.wait().await;
            }
        }
        Ok(())
    }

    async fn expect_deleted(&mut self, content: &str) -> Result<(), String> {
        for _ in 0..MAX_WAITS {
            if !self.driver.is_stored(content).await {
                return Ok(());
            }
            self.driver.wait().await;
        }
        Err(format!(
            "{content} was deleted for good, but is still stored"
        ))
    }
}

/// Gives namesakes in the trash the IDs of their rows. Returns whether the rows are possible.
fn match_items(model: &mut Model, mut rows: Vec<&TrashRow>, mut items: Vec<usize>) -> bool {
    items.retain(|at| {
        let known = rows.iter().position(|row| row.id == model.trash[*at].id);
        known.map(|row| rows.remove(row)).is_none()
    });

    // The rest is new, or has got other IDs with its restored folder.
    let mut required = items.clone();
    required.retain(|at| model.must_list(&model.trash[*at]));
    if !(required.len()..=items.len()).contains(&rows.len()) {
        return false;
    }

    for at in &items {
        model.trash[*at].id.clear();
    }
    if rows.len() == required.len() {
        items = required;
    }

    let is_ambiguous = rows.len() != items.len();
    for (n, at) in items.into_iter().enumerate() {
        let item = &mut model.trash[at];
        if is_ambiguous {
            item.is_certain = false;
        } else {
            item.id.clone_from(&rows[n].id);
        }
    }
    true
}

/// Returns what a link may show. `None` means that it has ended.
fn allowed_contents<'a>(model: &'a Model, link: &'a Link) -> Vec<Option<&'a String>> {
    let live = model.live_content(link.file);
    let shown = link.content.as_ref().or(live);

    if link.has_ended {
        vec![None]
    } else if link.is_certain {
        vec![live.and(shown)]
    } else {
        vec![None, shown]
    }
}

/// `versions` lists the live file through its moves, and the files that were removed at the path.
/// Without a live file, it also lists those that have moved away.
fn expected_rows<'a>(model: &'a Model, path: &str) -> ExpectedRows<'a> {
    let (name, path) = split(path);
    let folder = model.folder_named(name).unwrap();
    let live = entry(&model.folders[folder].tree, path).map(|(_, node)| node);
    let mut expected = ExpectedRows::default();

    let mut required_files = Vec::from_iter(live.map(|node| node.id));
    for item in &model.trash {
        if item.folder == folder && model.must_list(item) {
            required_files.extend(entry(&item.nodes, path).map(|(_, node)| node.id));
        }
    }

    let mut allowed_files = BTreeSet::from_iter(required_files.iter().copied());
    for state in model.states.iter().filter(|state| state.folder == folder) {
        let Some((_, node)) = entry(&state.tree, path) else {
            continue;
        };

        let was_removed = model.removals.contains(&(node.id, folder, composed(path)));
        if was_removed || live.is_none() || model.folders[folder].was_rolled_back {
            allowed_files.insert(node.id);
        }
        if live.is_none() && model.must_keep(state) {
            expected.required.extend(&node.content);
        }
    }

    for file in allowed_files {
        let states = model.states.iter();
        let contents = states.filter_map(|state| content_of(&state.tree, file));
        expected.allowed.extend(contents);
    }

    for file in required_files {
        for state in model.states.iter().rev() {
            let Some(content) = content_of(&state.tree, file) else {
                continue;
            };
            if !model.must_keep(state) {
                break;
            }

            expected.required.insert(content);
            if live.is_some_and(|node| node.id == file) && state.number.is_some() {
                expected.ordered.push(content);
            }
        }
    }

    expected.ordered.dedup();
    expected.current = live.and_then(|node| node.content.as_ref());
    expected
}
