//! Reproduces the extra blocks that the Go implementation sends in addition to a DAG. Go: `adder/ipfsadd/add.go`.
//!
//! The Go importer builds an MFS tree and sends every block that the tree writes: an empty directory for the tree and
//! for each new subdirectory, a directory around a single file, and repeated roots. These blocks are garbage, but `repo
//! gc` lists them, and Go and Rust peers should not differ in that output. Like Go, the unsharded sink skips a block
//! that equals one of the previous two.
//!
//! Go also sends directories several times. The repeats are omitted here for a tree with a HAMT, and for a tree with
//! sibling directories, which Go visits in random order.

use cluster_compat::types::Block;

use super::Error;
use super::sink::Sink;
use crate::builder::{Link, directory};
use crate::cids::{CidBuilder, identifies_block};

/// Number of times that the Go implementation writes each directory.
const N_PASSES: usize = 3;

/// Sends the extra blocks of one import.
pub(super) struct Extras {
    cids: CidBuilder,
    empty: Block,
    is_unused: bool,
}

impl Extras {
    /// Creates the state for an import that computes its CIDs with `cids`.
    pub(super) fn new(cids: CidBuilder) -> Self {
        Self { cids, empty: spare(directory(cids, &[]).block), is_unused: true }
    }

    /// Whether no entry has been added to the tree yet.
    pub(super) fn is_unused(&self) -> bool {
        self.is_unused
    }

    /// Called before an entry is added to the tree. The first call sends the tree's empty root directory.
    pub(super) async fn entry(&mut self, sink: &mut Sink) -> Result<(), Error> {
        if std::mem::take(&mut self.is_unused) {
            sink.put(self.empty.clone()).await?;
        }
        Ok(())
    }

    /// Called after a directory was opened at `depth`, counted from 1. An unwrapped top-level directory is the tree's
    /// own root, so nothing is sent for it.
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

    /// Called after a top-level file or symlink. Sends a directory that contains the entry under its CID as the name,
    /// and then the entry's root again.
    pub(super) async fn after_single_file(
        &mut self,
        root: Block,
        tsize: u64,
        sink: &mut Sink,
    ) -> Result<(), Error> {
        let link = Link { name: root.cid.to_string().into_bytes(), cid: root.cid, tsize };
        let around = spare(directory(self.cids, &[link]).block);
        if identifies_block(&around.cid, &around.data) {
            sink.put(around).await?;
        }
        sink.put(spare(root)).await
    }
}

/// Sends a chain of nested directories again, innermost first, as often as the Go implementation does.
pub(super) async fn resend_chain(directories: &[Block], sink: &mut Sink) -> Result<(), Error> {
    for _ in 1..N_PASSES {
        for block in directories {
            sink.put(spare(block.clone())).await?;
        }
    }
    Ok(())
}

fn spare(block: Block) -> Block {
    Block { is_spare: true, ..block }
}
