//! Tests folders on blocks and pinsets in memory.

mod changes;
mod history;
mod identity;
mod merges;
mod seeds;
mod trash;
mod world;

use std::collections::BTreeMap;

use cluster_types::{Cid, FolderChange};
use ipld::edit::{Editor, Entries, Item};

/// The files of a tree, by their paths.
type Files = BTreeMap<String, Cid>;

fn path(text: &str) -> crate::FolderPath {
    crate::FolderPath::parse(text).unwrap()
}

/// Returns a file whose CID contains it.
fn file(n: usize) -> Item {
    let hash = ipld::hash::digest(0, 8, &(n as u64).to_be_bytes()).unwrap();
    Item {
        cid: Cid::new_v1(ipld::RAW, hash),
        tsize: 8,
    }
}

fn put(n: usize, path: &str) -> FolderChange {
    FolderChange::Link {
        cid: file(n).cid,
        name: String::new(),
        to: path.to_owned(),
    }
}

fn remove(path: &str) -> FolderChange {
    FolderChange::Remove {
        path: path.to_owned(),
        recursive: true,
        expect: String::new(),
    }
}

fn rename(from: &str, to: &str) -> FolderChange {
    FolderChange::Move {
        from: from.to_owned(),
        to: to.to_owned(),
    }
}

async fn tree_of(editor: &Editor, files: &Files) -> Item {
    let mut root = editor.directory(Entries::new(), None).unwrap();
    for (path, cid) in files {
        let names: Vec<Vec<u8>> = path.split('/').map(Vec::from).collect();
        let item = editor.item(*cid).await.unwrap();
        root = editor.set(root, &names, Some(item)).await.unwrap();
    }
    root
}

async fn files_of(editor: &Editor, root: Cid) -> Files {
    let mut files = Files::new();
    let mut pending = vec![(String::new(), root)];
    while let Some((prefix, cid)) = pending.pop() {
        for (name, item) in editor.entries(cid).await.unwrap() {
            let path = format!("{prefix}{}", String::from_utf8(name).unwrap());
            if editor.is_directory(item.cid).await.unwrap() {
                pending.push((path + "/", item.cid));
            } else {
                files.insert(path, item.cid);
            }
        }
    }
    files
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(work)
}
