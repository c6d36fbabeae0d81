//! Compares the merge of random trees with a merge of their lists of files.

use cluster_types::testing::chance::{Chance, histories};

use super::world::Side;
use super::*;
use crate::merge::merge;

/// Changes some files. Directories have other names than files.
fn changed(chance: &mut Chance, mut files: Files) -> Files {
    for _ in 0..chance.below(8) {
        let directory = chance.pick(&["", "a/", "a/b/", "c/"]);
        let path = format!("{directory}{}.txt", chance.below(3));
        match chance.below(5) {
            0 => files.retain(|other, _| directory.is_empty() || !other.starts_with(directory)),
            1 => drop(files.remove(&path)),
            _ => drop(files.insert(path, file(chance.below(4)).cid)),
        }
    }
    files
}

async fn merged(editor: &Editor, base: &Files, first: &Files, second: &Files) -> Files {
    let base = tree_of(editor, base).await.cid;
    let first = tree_of(editor, first).await;
    let root = merge(editor, Some(base), first, tree_of(editor, second).await).await;
    files_of(editor, root.unwrap().cid).await
}

#[test]
fn merge_has_the_changes_of_both_sides_and_nothing_else() {
    histories("MERGE", 500, |seed| {
        let chance = &mut Chance::new(seed);
        let base = changed(chance, Files::new());
        let first = changed(chance, base.clone());
        let second = changed(chance, base.clone());

        let mut expected = Files::new();
        for path in first.keys().chain(second.keys()) {
            let before = base.get(path);
            let winner = match (first.get(path), second.get(path)) {
                (own, other) if own == before => other,
                (own, other) if other == before || own == other => own,
                (Some(own), Some(other)) => {
                    let cid = other.to_string();
                    let suffix = format!(".conflict-{}.txt", &cid[cid.len() - 8..]);
                    expected.insert(path.replace(".txt", &suffix), *other);
                    Some(own)
                }
                (own, other) => own.or(other),
            };
            expected.extend(winner.map(|cid| (path.clone(), *cid)));
        }

        let editor = Side::new().editor();
        assert_eq!(block_on(merged(&editor, &base, &first, &second)), expected);
    });
}

#[tokio::test]
async fn directory_keeps_its_name_against_a_file() {
    let editor = Side::new().editor();
    let with_file = Files::from([("a".to_owned(), file(1).cid)]);
    let with_directory = Files::from([("a/b".to_owned(), file(2).cid)]);

    let one = merged(&editor, &Files::new(), &with_file, &with_directory).await;
    let other = merged(&editor, &Files::new(), &with_directory, &with_file).await;

    assert_eq!(one, other);
    assert_eq!(one["a/b"], file(2).cid);
    assert!(one.values().any(|cid| *cid == file(1).cid));
}
