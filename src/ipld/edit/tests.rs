//! Tests the editing of directories.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::Cid;
use cluster_types::testing::chance::Chance;

use super::*;
use crate::read::{BlockSource, Error};
use crate::testing::block;

struct NoBlocks;

#[async_trait::async_trait]
impl BlockSource for NoBlocks {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        Err(Error::NotFound(cid))
    }
}

/// With names of this length, a directory is sharded from about 260 entries on.
fn name(n: usize) -> Vec<u8> {
    format!("{n:0>1000}").into_bytes()
}

fn file(n: usize) -> Item {
    Item {
        cid: block(&n.to_be_bytes()).cid,
        tsize: 8,
    }
}

#[tokio::test]
async fn changed_directory_equals_a_new_one_and_differs_by_its_changes() {
    let mut chance = Chance::new(135);
    let editor = Editor::new(Arc::new(NoBlocks), SizeCache::default());
    let mut entries = Entries::new();
    let mut directory = editor.directory(entries.clone(), None).unwrap();

    for round in 0..40 {
        let before = entries.clone();
        let is_growing = round % 20 < 10;
        let mut changes = std::collections::BTreeMap::new();
        for _ in 0..chance.pick(&[1, 5, 100, 400]) {
            let item = (chance.one_in(8) != is_growing).then(|| file(chance.below(3)));
            changes.insert(name(chance.below(600)), item);
        }
        for (name, item) in changes.clone() {
            match item {
                Some(item) => entries.insert(name, item),
                None => entries.remove(&name),
            };
        }

        let changes = changes.into_iter().collect();
        let changed = editor.set_entries(directory, changes).await.unwrap();

        let mut added = entries.clone();
        added.retain(|name, item| before.get(name) != Some(item));
        assert!(editor.only_in(changed.cid, directory.cid).await.unwrap() == added);

        editor.retain([changed.cid]);
        assert!(editor.entries(changed.cid).await.unwrap() == entries);
        assert_eq!(changed, editor.directory(entries.clone(), None).unwrap());
        directory = changed;
    }
}
