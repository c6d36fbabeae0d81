//! Compares MFS edits with a full import of their result, and counts the blocks that they read and
//! write.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::channel::mpsc;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::trickle::{CHUNK_BYTES, Encoder, FileFormat, Position};
use super::upload::{BlockWriter, Upload};
use bytes::Bytes;
use ipld::adder::DirectoryEntry;

use super::*;
use crate::EMPTY_DIRECTORY;
use crate::testing::{block, repo};

struct Tree {
    mfs: Mfs,
    source: Source,
    _dir: tempfile::TempDir,
}

fn at(path: &str, offset: u64) -> WriteArgs {
    WriteArgs {
        path: path.to_owned(),
        offset,
        create: true,
        ..WriteArgs::default()
    }
}

impl Tree {
    fn new() -> Self {
        let (_dir, repo) = repo();
        let empty = Block {
            cid: gc::empty_directory(),
            data: Bytes::from_static(EMPTY_DIRECTORY),
            is_spare: false,
        };
        repo.put(&[empty]).unwrap();
        Self {
            mfs: Mfs::new(),
            source: Source::new(repo, None, None),
            _dir,
        }
    }

    /// Returns the number of blocks that the write has read, and the number of file blocks that it
    /// has stored.
    async fn write(&self, args: WriteArgs, data: &[u8]) -> (usize, usize) {
        let source = self.source.recording();
        let n_stored = AtomicUsize::new(0);
        let count = |cids: &[Cid]| {
            n_stored.fetch_add(cids.len(), Ordering::Relaxed);
        };
        let data = stream::iter([Ok(Bytes::copy_from_slice(data))]);
        self.mfs.write(&source, &args, data, &count).await.unwrap();
        (source.recorded().len(), n_stored.into_inner())
    }

    async fn read(&self, path: &str) -> Vec<u8> {
        let cid = lookup(&self.source, path).await.unwrap();
        let pieces: Vec<Bytes> = unixfs::bytes(self.source.reader(), cid, 0..u64::MAX)
            .try_collect()
            .await
            .unwrap();
        pieces.concat()
    }

    /// Returns the number of blocks that the change has read, and the number that it has added to
    /// the repository.
    async fn set(&self, path: &str, item: Option<Item>) -> (usize, u64) {
        let source = self.source.recording();
        let before = self.source.repo().stat().n_objects;
        self.mfs
            .edit(source.clone(), None)
            .await
            .unwrap()
            .set(path, item)
            .await
            .unwrap();
        (
            source.recorded().len(),
            self.source.repo().stat().n_objects - before,
        )
    }

    async fn set_directory(&self, path: &str, entries: &BTreeMap<String, Item>) {
        let (root, blocks) = rebuild(entries);
        self.source.repo().put(&blocks).unwrap();
        self.set(path, Some(root)).await;
    }
}

fn rebuild(entries: &BTreeMap<String, Item>) -> (Item, Vec<Block>) {
    let entry = |(name, item): (&String, &Item)| DirectoryEntry {
        name: name.clone().into_bytes(),
        cid: item.cid,
        tsize: item.tsize,
    };
    let entries = entries.iter().map(entry).collect();
    let directory = Directory {
        entries,
        mode: None,
        mtime: None,
    };
    let mut blocks = Vec::new();
    (
        directory
            .write(&CidFormat::of(&gc::empty_directory()), &mut blocks)
            .unwrap(),
        blocks,
    )
}

fn file(number: u64) -> Item {
    Item {
        cid: block(&number.to_be_bytes()).cid,
        tsize: 8,
    }
}

#[tokio::test]
async fn cost_of_a_small_write_does_not_grow_with_the_file() {
    let tree = Tree::new();
    for size in [10_u64 << 20, 100 << 20, 1 << 40] {
        let path = format!("/{size}");
        tree.write(at(&path, size), b"end").await;
        for offset in [size + 3, size / 2 + 1] {
            let (n_read, n_stored) = tree.write(at(&path, offset), b"line\n").await;
            let limit = if size < 1 << 30 { 16 } else { 32 };
            assert!(
                n_read <= limit && n_stored <= limit / 4,
                "{size}: {n_read} read, {n_stored} stored"
            );
        }
        let (n_read, n_stored) = tree
            .write(
                WriteArgs {
                    truncate: true,
                    ..at(&path, 0)
                },
                b"new",
            )
            .await;
        assert!(
            n_read <= 10 && n_stored == 2,
            "{size}: {n_read} read, {n_stored} stored"
        );
    }
}

#[tokio::test]
async fn upload_keeps_one_link_for_each_full_subtree() {
    let tree = Tree::new();
    let format = FileFormat {
        cids: CidFormat::of(&gc::empty_directory()),
        raw_leaves: true,
    };
    // The upload starts in the last leaf before the first subtree of depth 2, and ends in the first
    // leaf after it.
    let subtree = Position {
        start: 870 * CHUNK_BYTES,
        depth: 2,
    };
    let chunk = Bytes::from(vec![0; CHUNK_BYTES as usize]);
    let data = stream::repeat(Ok(chunk)).take(871);
    let mut writer = BlockWriter::new(tree.source.repo().clone(), &|_| ());
    let upload = Upload::read(data, subtree.start - 5, format.clone(), &mut writer)
        .await
        .unwrap();
    let encoder = Encoder::new(&format).unwrap();
    assert!(
        matches!(upload.subtrees[..], [(only, link)] if only == subtree && encoder.matches(&link.cid, only))
    );
    let fragments: Vec<_> = upload
        .fragments
        .iter()
        .map(|(start, bytes)| (*start, bytes.len() as u64))
        .collect();
    assert_eq!(
        fragments,
        [
            (subtree.start - 5, 5),
            (subtree.range().end, CHUNK_BYTES - 5)
        ]
    );
}

/// Writes 12 MiB at offset 10, and runs `meanwhile` before the upload ends. Returns the uploaded
/// bytes.
async fn write_slowly(tree: &Tree, meanwhile: impl Future<Output = ()>) -> Vec<u8> {
    let data: Vec<u8> = (0..3_u32 << 20).flat_map(u32::to_le_bytes).collect();
    let (mut sender, receiver) = mpsc::channel(0);
    let client = async {
        for piece in data.chunks(100_000) {
            sender
                .send(Ok(Bytes::copy_from_slice(piece)))
                .await
                .unwrap();
        }
        meanwhile.await;
        drop(sender);
    };
    let args = at("/file", 10);
    let (written, ()) = tokio::join!(
        tree.mfs.write(&tree.source, &args, receiver, &|_| ()),
        client
    );
    written.unwrap();
    data
}

#[tokio::test]
async fn unfinished_upload_allows_other_writes_and_survives_a_collection() {
    let tree = Tree::new();
    let data = write_slowly(&tree, async {
        tree.write(at("/file", 0), b"0123456789abc").await;
        assert!(
            tree.source.repo().stat().n_objects > 16,
            "a part of the upload is stored"
        );
        gc::collect(tree.source.repo(), |_| ()).unwrap();
    });
    let expected = [b"0123456789", &data.await[..]].concat();
    assert!(tree.read("/file").await == expected);
}

#[tokio::test]
async fn upload_takes_the_format_of_a_file_that_was_created_meanwhile() {
    let tree = Tree::new();
    let cid_format = Some(CidFormat {
        version: 1,
        hash: "sha2-512".to_owned(),
    });
    let data = write_slowly(&tree, async {
        tree.write(
            WriteArgs {
                cid_format: cid_format.clone(),
                ..at("/file", 0)
            },
            b"0123456789",
        )
        .await;
    });
    let expected = [b"0123456789", &data.await[..]].concat();
    tree.write(
        WriteArgs {
            cid_format,
            ..at("/whole", 0)
        },
        &expected,
    )
    .await;
    assert_eq!(
        lookup(&tree.source, "/file").await.unwrap(),
        lookup(&tree.source, "/whole").await.unwrap()
    );
}

#[tokio::test]
async fn concurrent_writes_that_convert_a_file_all_take_effect() {
    let tree = Tree::new();
    let mut expected = vec![7; 3 << 20];
    tree.write(
        WriteArgs {
            raw_leaves: Some(true),
            ..at("/file", 0)
        },
        &expected,
    )
    .await;
    let offsets = (0..6).map(|n| n * 400_000);
    futures::future::join_all(
        offsets
            .clone()
            .map(|offset| tree.write(at("/file", offset as u64), b"x")),
    )
    .await;
    offsets.for_each(|offset| expected[offset] = b'x');
    assert!(tree.read("/file").await == expected);
}

#[tokio::test]
async fn cost_of_a_link_does_not_grow_with_the_directory() {
    let mut first_reads = Vec::new();
    for n_entries in [8_000, 80_000] {
        let tree = Tree::new();
        tree.set_directory(
            "/dir",
            &(0..n_entries)
                .map(|n| (format!("file-{n:06}"), file(1)))
                .collect(),
        )
        .await;
        first_reads.push(tree.set("/dir/first", Some(file(2))).await.0);
        if n_entries == 8_000 {
            // A directory just above the threshold is the most expensive one to scan.
            assert!(first_reads[0] < 400, "{first_reads:?}");
        }
        for (name, item) in [
            ("new", Some(file(2))),
            ("file-000007", Some(file(3))),
            ("file-000008", None),
        ] {
            let (n_read, n_added) = tree.set(&format!("/dir/{name}"), item).await;
            assert!(
                n_read <= 10 && n_added <= 5,
                "{n_entries}, {name}: {n_read} read, {n_added} added"
            );
        }
    }
    assert!(first_reads[1] <= first_reads[0], "{first_reads:?}");
}

#[tokio::test]
async fn directory_switches_between_basic_and_sharded_like_a_rebuilt_one() {
    let tree = Tree::new();
    let mut rng = StdRng::seed_from_u64(53);
    // An entry has 1,024 bytes, so 256 entries are exactly at the threshold.
    let name = |n: u64| format!("{n:0>988}");
    let mut entries: BTreeMap<_, _> = (0..350).map(|n| (name(n), file(n))).collect();
    tree.set_directory("/dir", &entries).await;
    let mut n_switches = 0;
    let mut was_sharded = true;
    for step in 0..300 {
        let existing = entries
            .keys()
            .nth(rng.random_range(0..entries.len()))
            .unwrap()
            .clone();
        let (name, item) = match rng.random_range(0..5) {
            // A CIDv0 is two bytes shorter, so a replacement can cross the threshold too.
            0 => (
                existing,
                Some(Item {
                    cid: gc::empty_directory(),
                    tsize: 4,
                }),
            ),
            _ if entries.len() > rng.random_range(254..259) => (existing, None),
            _ => (name(1000 + step), Some(file(step))),
        };
        tree.set(&format!("/dir/{name}"), item).await;
        entries.remove(&name);
        entries.extend(item.map(|item| (name, item)));
        let (root, blocks) = rebuild(&entries);
        assert_eq!(
            lookup(&tree.source, "/dir").await.unwrap(),
            root.cid,
            "step {step}"
        );
        n_switches +=
            usize::from(std::mem::replace(&mut was_sharded, blocks.len() > 1) != was_sharded);
    }
    assert!(n_switches >= 4, "{n_switches}");
}

#[tokio::test]
async fn sharded_directory_keeps_its_metadata() {
    let tree = Tree::new();
    tree.set_directory(
        "/dir",
        &(0..300).map(|n| (format!("{n:0>988}"), file(n))).collect(),
    )
    .await;
    let edit = tree.mfs.edit(tree.source.clone(), None).await.unwrap();
    edit.update_metadata("/dir", |mode, mtime| {
        (*mode, *mtime) = (Some(0o750), Some((5, 6)));
    })
    .await
    .unwrap();
    let before = root(&tree.source).await.unwrap();
    edit.mkdir("/dir/a/b", true, None).await.unwrap();
    edit.mkdir("/dir/a/c", false, None).await.unwrap();
    edit.set("/dir/a", None).await.unwrap();
    assert_eq!(root(&tree.source).await.unwrap(), before);
}

#[tokio::test]
async fn no_move_of_a_directory_loses_its_file() {
    let targets = ["/", "/a", "/a/", "/a/b", "/a/b/", "/a/c", "/c"];
    for from in ["/a", "/a/b"] {
        for to in targets {
            let tree = Tree::new();
            let args = WriteArgs {
                parents: true,
                ..at("/a/b/file", 0)
            };
            tree.write(args, b"content").await;

            let edit = tree.mfs.edit(tree.source.clone(), None).await.unwrap();
            let moved = edit.rename(from, to).await;

            let mut n_found = 0;
            for dir in ["/a/b", "/a/c", "/b", "/c", "/c/b"] {
                if lookup(&tree.source, &format!("{dir}/file")).await.is_ok() {
                    n_found += 1;
                }
            }
            assert_eq!(n_found, 1, "mv {from} {to}: {moved:?}");
        }
    }
}

#[tokio::test]
async fn empty_mfs_is_readable_without_a_stored_block() {
    let (_dir, repo) = repo();
    let source = Source::new(repo, None, None);

    let root = lookup(&source, "/").await.unwrap();
    assert!(is_directory(&source, root).await.unwrap());
}
