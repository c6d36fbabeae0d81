//! Reproduces the extra blocks that the Go implementation sends in addition to a DAG. Go:
//! `adder/ipfsadd/add.go`.
//!
//! The Go importer builds an MFS tree and sends every block that the tree writes: an empty
//! directory for the tree and for each new subdirectory, a directory around a single file, and
//! repeated roots. These blocks are garbage, but `repo gc` lists them, and Go and Rust peers should
//! not differ in that output. Like Go, the unsharded sink skips a block that equals one of the
//! previous two.
//!
//! Go also sends directories several times. The repeats are omitted here for a tree with a HAMT,
//! and for a tree with sibling directories, which Go visits in random order.

use cluster_types::Block;

use super::Error;
use super::sink::Sink;
use crate::builder::{Link, directory};
use crate::cids::{CidBuilder, identifies_block};

/// Number of times that the Go implementation writes each directory.
const N_PASSES: usize = 3;

/// Sends the redundant blocks that the Go implementation sends during an import in addition to the
/// DAG.
pub(super) struct Extras {
    cids: CidBuilder,
    empty: Block,
    is_unused: bool,
}

impl Extras {
    pub(super) fn new(cids: CidBuilder) -> Self {
        Self {
            cids,
            empty: spare(directory(cids, &[]).block),
            is_unused: true,
        }
    }

    /// Whether no entry has been added to the import's directory tree yet.
    pub(super) fn is_unused(&self) -> bool {
        self.is_unused
    }

    /// Called before an entry is added to the import's directory tree. The first call sends an
    /// empty directory block, as Go does for the tree's root.
    pub(super) async fn entry(&mut self, sink: &mut Sink) -> Result<(), Error> {
        if std::mem::take(&mut self.is_unused) {
            sink.put(self.empty.clone()).await?;
        }
        Ok(())
    }

    /// Sends an empty directory block for a newly created directory at `depth` (counted from 1), as
    /// Go does. Nothing is sent for a top-level directory unless the upload is wrapped in a
    /// directory.
    pub(super) async fn directory(
        &mut self,
        is_new: bool,
        depth: usize,
        is_wrapped: bool,
        sink: &mut Sink,
    ) -> Result<(), Error> {
        if depth > 1 || is_wrapped {
            self.entry(sink).await?;
            if is_new {
                sink.put(self.empty.clone()).await?;
            }
        }
        Ok(())
    }

    /// Sends the two redundant blocks that Go sends after a top-level file or symlink: a directory
    /// that lists the entry under its CID, and a second copy of the entry's root block.
    pub(super) async fn after_single_file(
        &mut self,
        root: Block,
        tsize: u64,
        sink: &mut Sink,
    ) -> Result<(), Error> {
        let link = Link {
            name: root.cid.to_string().into_bytes(),
            cid: root.cid,
            tsize,
        };
        let around = spare(directory(self.cids, &[link]).block);
        if identifies_block(&around.cid, &around.data) {
            sink.put(around).await?;
        }

        sink.put(spare(root)).await
    }
}

/// Sends a chain of nested directories again, innermost first, as often as the Go implementation
/// does.
pub(super) async fn resend_chain(directories: &[Block], sink: &mut Sink) -> Result<(), Error> {
    for _ in 1..N_PASSES {
        for block in directories {
            sink.put(spare(block.clone())).await?;
        }
    }
    Ok(())
}

fn spare(block: Block) -> Block {
    Block {
        is_spare: true,
        ..block
    }
}
