//! Seeded histories in which files have identities, with few names and few contents. Every version,
//! the versions of every file, the trash and the kept content are compared with a model.

use std::collections::{BTreeSet, HashSet};

use cluster_types::FolderMoment;
use cluster_types::testing::chance::{Chance, histories};

use super::world::{MINUTE, Side};
use super::*;
use crate::{Applied, EventKind, Step, Target, text_of};

const N_STEPS: usize = 50;
const DIRECTORIES: [&str; 4] = ["a", "b", "a/c", "b/c"];

/// The identity and the content of the file at each path.
type Tree = BTreeMap<String, (usize, Cid)>;

struct Model {
    chance: Chance,
    side: Side,
    now: Tree,
    versions: BTreeMap<u64, Tree>,
    /// By key, what was removed. Its paths are relative to the removed one.
    trash: BTreeMap<String, Tree>,
    n_files: usize,
}

impl Model {
    fn file_path(&mut self) -> String {
        let directory = self.chance.pick(&["", "a/", "b/", "a/c/"]);
        format!("{directory}{}", self.chance.pick(&["f", "g"]))
    }

    fn any_path(&mut self) -> String {
        if self.chance.one_in(3) {
            self.chance.pick(&DIRECTORIES).to_owned()
        } else {
            self.file_path()
        }
    }

    fn take(&mut self, path: &str) -> Tree {
        let is_inside =
            |own: &String, _: &mut _| own == path || own.starts_with(&format!("{path}/"));
        let taken = self.now.extract_if(.., is_inside);
        taken
            .map(|(own, it)| (own[path.len()..].to_owned(), it))
            .collect()
    }

    fn place(&mut self, path: &str, tree: Tree) {
        let placed = tree
            .into_iter()
            .map(|(rest, it)| (format!("{path}{rest}"), it));
        self.now.extend(placed);
    }

    fn follow(&mut self, applied: &Applied) {
        for event in &applied.events {
            let path = text_of(&event.path);
            let tree = match &event.kind {
                EventKind::Arrived { source, .. } => self.trash.remove(source).unwrap(),
                _ => self.take(&path),
            };
            match &event.kind {
                EventKind::Moved { to } => self.place(&text_of(to), tree),
                EventKind::Arrived { .. } => self.place(&path, tree),
                _ => drop(self.trash.insert(event.key.clone(), tree)),
            }
        }
        self.versions
            .insert(applied.version.number, self.now.clone());
    }

    async fn put(&mut self) {
        let (to, n) = (self.file_path(), self.chance.below(3));
        let into_directory = format!("{to}/");
        let link = FolderChange::Link {
            cid: file(n).cid,
            name: "f".to_owned(),
            to: to.clone(),
        };
        let Ok(applied) = self.side.change(vec![link]).await else {
            return;
        };

        let editor = self.side.editor();
        let is_inside = files_of(&editor, applied.version.cid)
            .await
            .contains_key(&format!("{into_directory}f"));
        let to = if is_inside { into_directory + "f" } else { to };

        self.n_files += 1;
        self.now.entry(to).or_insert((self.n_files, file(n).cid)).1 = file(n).cid;
        self.follow(&applied);
    }

    async fn step(&mut self) {
        let mut changes = Vec::new();
        let keys: Vec<String> = self.trash.keys().cloned().collect();
        match self.chance.below(12) {
            0..=3 => self.put().await,
            4 | 5 => changes.push(rename(&self.any_path(), &self.any_path())),
            6 => changes.push(remove(&self.any_path())),
            7 => changes.extend([
                rename(&self.any_path(), &self.any_path()),
                remove(&self.any_path()),
            ]),
            8 if !keys.is_empty() => {
                let key = self.chance.pick(&keys);
                let applied = self.side.step(Step::Restore { key }).await.unwrap();
                self.follow(&applied);
            }
            9 if !keys.is_empty() => {
                let key = self.chance.pick(&keys);
                self.purge(&key).await;
            }
            _ => {
                self.side.wait(self.chance.pick(&[1, 15, 300]) * MINUTE);
                self.side.settle().await;
                self.side.collect();
            }
        }

        if !changes.is_empty()
            && let Ok(applied) = self.side.change(changes).await
        {
            self.follow(&applied);
        }
        self.side.activate();
    }

    async fn purge(&mut self, key: &str) {
        self.side.purge(Target::removal(key), false).await.unwrap();

        let files: HashSet<usize> = self
            .trash
            .remove(key)
            .unwrap()
            .values()
            .map(|it| it.0)
            .collect();
        for version in self.versions.values_mut() {
            version.retain(|_, (file, _)| !files.contains(file));
        }
    }

    async fn check(&self) {
        let side = &self.side;
        for (number, tree) in &self.versions {
            let found = side
                .job()
                .at(&path(""), FolderMoment::Version(*number))
                .await;
            let shown = files_of(&side.editor(), found.unwrap().cid).await;
            let expected = tree.iter().map(|(path, it)| (path.clone(), it.1));
            assert_eq!(shown, expected.collect(), "version {number}");
        }

        let trash = side.job().removals().await.unwrap();
        let keys: BTreeSet<&String> = trash.iter().map(|it| &it.key).collect();
        assert_eq!(keys, self.trash.keys().collect());

        for (own, (id, _)) in &self.now {
            let states = self.versions.values().flat_map(Tree::values);
            let mut expected: Vec<Cid> = states.filter(|it| it.0 == *id).map(|it| it.1).collect();
            expected.dedup();

            // The other rows are those of files that were removed at this path.
            let listed = side.job().history(&path(own)).await.unwrap().found;
            let mut listed = listed.iter().map(|it| it.cid);
            let is_listed = |cid: &Cid| listed.any(|own| own == *cid);
            assert!(
                expected.iter().rev().all(is_listed),
                "the versions of {own}"
            );
        }

        let trees = self.versions.values().chain(self.trash.values());
        assert_eq!(
            side.kept_files(),
            trees.flat_map(Tree::values).map(|it| it.1).collect()
        );
    }
}

#[test]
fn history_is_exact_and_a_deletion_reaches_only_its_files() {
    histories("JOURNAL", 50, |seed| {
        let mut model = Model {
            chance: Chance::new(seed),
            side: Side::new(),
            now: Tree::new(),
            versions: BTreeMap::new(),
            trash: BTreeMap::new(),
            n_files: 0,
        };

        block_on(async {
            model.put().await;
            for _ in 0..N_STEPS {
                model.step().await;
            }
            model.check().await;
        });
    });
}

#[tokio::test]
async fn rollback_takes_a_file_out_of_the_trash_with_its_history() {
    let side = Side::new();
    for change in [
        put(1, "a"),
        put(2, "a"),
        put(3, "b"),
        remove("a"),
        put(4, "a"),
    ] {
        side.change(vec![change]).await.unwrap();
        side.activate();
    }

    side.roll_back(2).await;
    assert!(side.job().removals().await.unwrap().is_empty());
    let removal = side.change(vec![remove("a")]).await.unwrap();
    side.purge(Target::removal(&removal.events[0].key), false)
        .await
        .unwrap();

    assert_eq!(side.kept_files(), [3, 4].map(|n| file(n).cid).into());
}

#[tokio::test]
async fn deletion_follows_a_file_that_one_rollback_has_dropped_and_another_brought_back() {
    let side = Side::new();
    for change in [put(1, "a"), put(2, "b"), put(3, "b")] {
        side.change(vec![change]).await.unwrap();
        side.activate();
    }
    side.roll_back(1).await;
    side.roll_back(2).await;

    let removal = side.change(vec![remove("b")]).await.unwrap();
    side.purge(Target::removal(&removal.events[0].key), false)
        .await
        .unwrap();

    assert_eq!(side.kept_files(), [file(1).cid].into());
}
