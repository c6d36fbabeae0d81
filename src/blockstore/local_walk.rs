//! Traverses stored DAGs of any size with bounded memory, without reading their leaves.
//!
//! The index says which blocks have no links. Links are looked up in sorted batches, so that the
//! blocks of one index page share a read. The set of visited DAG nodes spills to disk.

use std::sync::Arc;

use cluster_types::Cid;
use ipld::inline_block;

use super::Error;
use crate::lsm::Lsm;
use crate::{Lookup, Repo};

/// Number of links that are looked up together. The traversal keeps at most one batch per level of
/// the DAG.
const BATCH: usize = 16_384;

/// What the repository has of a linked block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// The block is stored, or it is a raw block that was not looked up.
    Present,
    /// `was_stored` tells a lost block from one that was never fetched, as far as the index
    /// remembers.
    Missing {
        was_stored: bool,
        may_have_links: bool,
    },
}

/// Returns the value for the links of a DAG node, given its CID, its block and its own value.
/// `None` skips the links.
pub type Follow<R> = fn(&Cid, &[u8], &R) -> Option<R>;

/// A traversal of several DAGs that visits each DAG node once. `R` describes how a block was
/// reached. By default a block inherits it from its parent.
pub struct LocalWalk<R, V> {
    repo: Repo,
    looks_up_raw_blocks: bool,
    /// Called for each block at least once. A DAG node that turns out to be corrupt is reported
    /// again as missing.
    visit: V,
    follow: Follow<R>,
    visited: Arc<Lsm>,
    links: Vec<(Cid, R)>,
    nodes: Vec<(Cid, R)>,
}

impl<R: Clone, V: FnMut(&Cid, &R, Found)> LocalWalk<R, V> {
    pub fn new(repo: &Repo, looks_up_raw_blocks: bool, visit: V) -> Self {
        Self {
            repo: repo.clone(),
            looks_up_raw_blocks,
            visit,
            follow: |_, _, root| Some(root.clone()),
            visited: Arc::new(Lsm::temporary(&repo.scratch_dir())),
            links: Vec::new(),
            nodes: Vec::new(),
        }
    }

    pub fn following(self, follow: Follow<R>) -> Self {
        Self { follow, ..self }
    }

    /// Shares the table of visited DAG nodes with earlier traversals.
    pub fn continuing(self, visited: Arc<Lsm>) -> Self {
        Self { visited, ..self }
    }

    /// Adds a DAG. It has been traversed at the latest when [`LocalWalk::finish`] returns.
    pub fn add(&mut self, cid: Cid, root: R) -> Result<(), Error> {
        self.links.push((cid, root));
        if self.links.len() >= BATCH {
            self.finish()
        } else {
            Ok(())
        }
    }

    /// Traverses the DAGs that have been added.
    pub fn finish(&mut self) -> Result<(), Error> {
        while self.step()? {}
        Ok(())
    }

    /// Visits one batch of links. Returns false if there was none.
    pub fn step(&mut self) -> Result<bool, Error> {
        if self.links.is_empty() && self.nodes.is_empty() {
            return Ok(false);
        }

        self.look_up()?;

        while self.links.len() < BATCH
            && let Some((cid, root)) = self.nodes.pop()
        {
            self.repo.blocks().check_running()?;
            let Some(block) = self.repo.get(&cid)? else {
                self.visited.set_and_spill(cid.to_bytes(), None);
                let lost = Found::Missing {
                    was_stored: true,
                    may_have_links: true,
                };
                (self.visit)(&cid, &root, lost);
                continue;
            };

            let Some(root) = (self.follow)(&cid, &block, &root) else {
                continue;
            };
            // The block matches its CID, so if it cannot be decoded, nobody can follow further
            // links of it.
            let _ = ipld::each_link(&cid, &block, &mut |link| {
                self.links.push((link.cid, root.clone()));
                Ok(())
            });
        }
        Ok(true)
    }

    /// Visits the pending links, and keeps those that must be read.
    fn look_up(&mut self) -> Result<(), Error> {
        self.repo.blocks().check_running()?;
        self.links
            .sort_by(|(a, _), (b, _)| a.hash().digest().cmp(b.hash().digest()));

        for (cid, root) in self.links.drain(..) {
            let (found, is_node) = look_up_link(&self.repo, &cid, self.looks_up_raw_blocks)?;
            (self.visit)(&cid, &root, found);
            if !is_node {
                continue;
            }

            let key = cid.to_bytes();
            if self.visited.get(&key).map_err(scratch_failed)?.is_none() {
                self.visited.set_and_spill(key, Some(Vec::new()));
                self.nodes.push((cid, root));
            }
        }
        Ok(())
    }
}

/// Returns what the repository has of a block, and whether it must be read for its links.
#[inline]
fn look_up_link(repo: &Repo, cid: &Cid, looks_up_raw_blocks: bool) -> Result<(Found, bool), Error> {
    let is_raw = cid.codec() == ipld::RAW;
    if inline_block(cid).is_some() || (is_raw && !looks_up_raw_blocks) {
        return Ok((Found::Present, !is_raw));
    }

    let missing = match repo.lookup(cid)? {
        Lookup::Present(entry) => return Ok((Found::Present, !entry.is_leaf(cid.codec()))),
        Lookup::Lost(entry) => Found::Missing {
            was_stored: true,
            may_have_links: !entry.is_leaf(cid.codec()),
        },
        Lookup::Absent => Found::Missing {
            was_stored: false,
            may_have_links: !is_raw,
        },
    };
    Ok((missing, false))
}

/// Converts the error of a temporary table.
pub fn scratch_failed(cause: std::io::Error) -> Error {
    Error::message(format!("reading a temporary file: {cause}"))
}
