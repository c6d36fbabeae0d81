//! Tests every traversal on DAGs with heavy repetition, great depth and great width.

use std::collections::HashSet;

use cluster_types::Block;
use cluster_types::testing::chance::{Chance, histories};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use super::car::{ExportScope, ExportSpec};
use super::directory::Entries;
use super::source::MAX_READS_WITHOUT_PROGRESS;
use super::walk::{Distinct, MAX_LINK_BYTES, MAX_VISITED};
use super::*;
use crate::pb::{Node, PbLink, RawLink};
use crate::testing::{block, block_with_codec, source};
use crate::unixfs::{Kind, UnixFs, file_of_parts, hamt, with_type};

/// Builds DAGs of UnixFS nodes.
#[derive(Default)]
pub(super) struct Dag(pub(super) Vec<Block>);

impl Dag {
    fn add(&mut self, block: Block) -> Cid {
        self.0.push(block);
        self.0[self.0.len() - 1].cid
    }

    fn node(&mut self, data: Vec<u8>, links: impl Iterator<Item = (String, Cid)>) -> Cid {
        let link = |(name, cid): (String, Cid)| {
            PbLink::decode(&RawLink {
                hash: &cid.to_bytes(),
                name: Some(name.as_bytes()),
                tsize: None,
            })
            .unwrap()
        };
        self.add(block_with_codec(
            crate::DAG_PB,
            &Node {
                links: links.map(link).collect(),
                data: Some(data),
            }
            .encode(),
        ))
    }

    pub(super) fn leaf(&mut self, content: &[u8]) -> Cid {
        self.node(UnixFs::file(content), [].into_iter())
    }

    /// Adds a file whose parts declare the given sizes.
    pub(super) fn file(&mut self, parts: &[(Cid, u64)]) -> Cid {
        let links = parts.iter().map(|(cid, _)| (String::new(), *cid));
        self.node(file_of_parts(parts.iter().map(|(_, size)| *size)), links)
    }

    /// Adds a directory whose entries are named by their positions.
    pub(super) fn directory(&mut self, entries: &[Cid]) -> Cid {
        self.node(
            with_type(Kind::Directory),
            entries
                .iter()
                .enumerate()
                .map(|(n, cid)| (n.to_string(), *cid)),
        )
    }

    /// Adds a shard without entries of its own. `salt` makes it distinct.
    fn shard(&mut self, shards: &[Cid], salt: usize) -> Cid {
        let links = shards
            .iter()
            .enumerate()
            .map(|(n, cid)| (format!("{n:02X}"), *cid));
        self.node(hamt(256, &salt.to_be_bytes()), links)
    }

    /// Adds a sharded directory without any entry, whose shards are all distinct.
    pub(super) fn hollow_directory(&mut self) -> Cid {
        let branch = |first: usize| {
            let shards: Vec<Cid> = (first..first + 256)
                .map(|salt| self.shard(&[], salt))
                .collect();
            self.shard(&shards, 0)
        };
        let branches: Vec<Cid> = (0..MAX_READS_WITHOUT_PROGRESS)
            .step_by(256)
            .map(branch)
            .collect();
        self.shard(&branches, 0)
    }

    /// Adds a file whose 200 bytes follow 2^60 empty leaves.
    pub(super) fn hollow_file(&mut self) -> Cid {
        let empty = self.add(block(b""));
        let hollow = (0..60).fold(empty, |below, _| self.file(&[(below, 0); 2]));
        let content = self.leaf(&[0; 200]);
        self.file(&[(hollow, 0), (content, 200)])
    }
}

fn export(root: Cid, allows_duplicates: bool) -> ExportSpec {
    let path_blocks = Vec::new();
    let rest = Some((root, ExportScope::All));
    let skips_missing = false;
    let includes_inlined = false;
    let max_blocks = MAX_VISITED;
    ExportSpec {
        root,
        path_blocks,
        rest,
        skips_missing,
        includes_inlined,
        allows_duplicates,
        max_blocks,
    }
}

async fn n_entries(source: &Source, cid: Cid) -> Result<usize, Error> {
    Ok(Entries::open(source, cid)
        .await?
        .unwrap()
        .sorted()
        .await?
        .count())
}

async fn n_tar_pieces(source: &Source, cid: Cid) -> Result<usize, Error> {
    let pieces = tar::pack(
        source.clone(),
        unixfs::stat(source, cid).await?,
        b"x".to_vec(),
        tar::Times::default(),
        super::archive::OnDenied::Fail,
    );
    Ok(pieces.try_collect::<Vec<_>>().await?.len())
}

#[track_caller]
pub(super) fn assert_over_budget<T>(result: Result<T, Error>) {
    let message = result.err().unwrap().to_string();
    assert!(
        message.contains("limit of 8192 consecutive blocks without content"),
        "{message}"
    );
}

#[tokio::test]
async fn blocks_without_content_exhaust_the_budget() {
    let mut dag = Dag::default();
    let directory = dag.hollow_directory();
    let file = dag.hollow_file();
    assert_over_budget(n_entries(&source(&dag.0), directory).await);
    assert_over_budget(
        unixfs::bytes(source(&dag.0), file, 0..200)
            .try_collect::<Vec<_>>()
            .await,
    );
    for root in [directory, file] {
        assert_over_budget(n_tar_pieces(&source(&dag.0), root).await);
    }
}

#[tokio::test]
async fn false_size_fails_a_read_however_it_is_resumed() {
    let mut dag = Dag::default();
    for leaf in [dag.add(block(b"abcd")), dag.leaf(b"abcd")] {
        for size in [0, 3, 5] {
            let inner = dag.file(&[(leaf, 4), (leaf, size)]);
            let wrapped = dag.file(&[(leaf, 4)]);
            for parts in [
                &[(leaf, size)][..],
                &[(wrapped, size), (leaf, 4)],
                &[(inner, 4 + size)],
                &[(inner, 4 + size), (leaf, 4)],
            ] {
                let root = dag.file(parts);
                let total = parts.iter().map(|(_, size)| size).sum::<u64>();
                let mut offset = 0;
                let refusal = loop {
                    match unixfs::bytes(source(&dag.0), root, offset..total)
                        .boxed()
                        .try_next()
                        .await
                    {
                        Ok(piece) => offset += piece.unwrap().len() as u64,
                        Err(error) => break error.to_string(),
                    }
                    assert!(offset < total, "{parts:?}");
                };
                assert!(
                    refusal.contains(&format!("has 4 bytes, but is declared with {size}")),
                    "{refusal}"
                );
            }
        }
    }
}

#[tokio::test]
async fn every_range_of_a_file_with_empty_parts_is_read() {
    let mut dag = Dag::default();
    let empty = dag.leaf(b"");
    let raw = dag.add(block(b"ab"));
    let leaf = dag.leaf(b"cd");
    let inner = dag.file(&[(empty, 0), (raw, 2), (empty, 0)]);
    let root = dag.file(&[(inner, 2), (empty, 0), (leaf, 2), (empty, 0)]);
    for start in 0..=4 {
        for end in start..=4 {
            let pieces = unixfs::bytes_with_prefetch(
                source(&dag.0),
                root,
                start as u64..end as u64,
                unixfs::Prefetch::new(1),
            );
            assert_eq!(
                pieces.try_collect::<Vec<_>>().await.unwrap().concat(),
                &b"abcd"[start..end]
            );
        }
    }
}

#[tokio::test]
async fn source_yields_although_its_blocks_are_always_ready() {
    let leaf = block(b"leaf");
    let source = source(std::slice::from_ref(&leaf));
    let endless = async {
        loop {
            source.record_progress();
            source.block(leaf.cid).await.unwrap();
        }
    };
    assert_eq!(endless.now_or_never(), None::<()>);
}

#[tokio::test]
async fn wide_directory_of_empty_files_is_within_the_budget() {
    let mut dag = Dag::default();
    let empty = dag.leaf(b"");
    let n = MAX_READS_WITHOUT_PROGRESS + 100;
    let root = dag.directory(&vec![empty; n]);
    let source = source(&dag.0);
    assert_eq!(n_entries(&source, root).await.unwrap(), n);
    assert_eq!(n_tar_pieces(&source, root).await.unwrap(), 1 + n + 1);
    let sections: Vec<_> = car::write(source, export(root, true))
        .try_collect()
        .await
        .unwrap();
    assert_eq!(sections.len(), 2 + n);
}

#[test]
fn each_distinct_block_is_visited_once_whatever_the_shape() {
    histories("WALK", 6, |seed| {
        let mut dag = Dag::default();
        let mut chance = Chance::new(seed);
        // Each level links to every node of the level below, so the number of paths grows
        // exponentially.
        let (n_levels, width, n_repeats) =
            [(9000, 1, 2), (2, 9000, 1), (30, 4, 30)][seed as usize % 3];
        let mut level: Vec<Cid> = (0..width)
            .map(|n| dag.leaf(format!("{n}").as_bytes()))
            .collect();
        for _ in 0..n_levels {
            let n_nodes = 1 + chance.below(width.min(3));
            level = (0..n_nodes)
                .map(|n| dag.directory(&level.repeat(n_repeats + n)))
                .collect();
        }
        let root = dag.directory(&level);
        let all: HashSet<Cid> = dag.0.iter().map(|block| block.cid).collect();
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(async {
                let mut walk = Distinct::new(source(&dag.0), MAX_LINK_BYTES);
                let mut visited = vec![root];
                walk.descend(root).await.unwrap();
                while let Some(link) = walk.next().await.unwrap() {
                    walk.descend(link.cid).await.unwrap();
                    visited.push(link.cid);
                }
                assert_eq!(
                    (visited.len(), HashSet::from_iter(visited)),
                    (all.len(), all.clone())
                );
                let sections = car::write(source(&dag.0), export(root, false)).map(Result::unwrap);
                assert_eq!(sections.count().await, 1 + all.len());
            });
    });
}

#[tokio::test]
async fn wide_root_is_loaded_only_with_a_shared_permit() {
    let mut dag = Dag::default();
    let leaf = dag.leaf(b"x");
    let wide = dag.file(&vec![(leaf, 1); 2000]);
    let decoders = std::sync::Arc::new(tokio::sync::Semaphore::new(0));
    let source = source(&dag.0)
        .sharing(decoders.clone())
        .with_recording(true);

    assert_eq!(unixfs::stat(&source, leaf).await.unwrap().size, 1);
    assert!(unixfs::stat(&source, wide).now_or_never().is_none());
    assert_eq!(source.recorded(), [leaf]);

    decoders.add_permits(1);
    assert_eq!(unixfs::stat(&source, wide).await.unwrap().size, 2000);
}
