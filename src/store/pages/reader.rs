//! Reads the rows of an LMDB data file with positioned reads instead of a memory map, so that a
//! damaged page costs only its own rows.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use super::{
    BIG, BRANCH, Checker, Fault, LEAF, MAX_DEPTH, PAGE_HEADER_BYTES, Scope, Tree, nodes, number,
    read_page,
};
use crate::disk::DATA_FILE;
use crate::{Error, Table};

/// A database that no process is writing to, and whose write-ahead log is empty.
pub struct Reader {
    file: File,
    page_bytes: u64,
    n_pages: u64,
    tables: Vec<Tree>,
}

/// A row's key, and the place of its value in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowExtent {
    /// The key of the row.
    pub key: Vec<u8>,
    /// The bytes of the value.
    pub value: Range<u64>,
    /// The pages that hold nothing but this value. Empty if the value is in the leaf page.
    pub own_pages: Range<u64>,
}

/// What a scan finds in place of a B-tree page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaf {
    /// An intact leaf page, with its bytes in the file and its rows.
    Rows(Range<u64>, Vec<RowExtent>),
    /// A page of zeros, such as a hole.
    Zeroed,
    /// A page that cannot be read or decoded.
    Damaged,
}

/// The content of an intact page.
enum Decoded {
    Branch(Vec<(Vec<u8>, u64)>),
    Leaf(Leaf),
}

impl Reader {
    /// Opens the database in a directory. Fails if its list of tables cannot be read.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(DATA_FILE);
        let failed = |message: String| Error::Open {
            folder: dir.to_owned(),
            message,
        };
        let opened = Checker::open(&path, Scope::All).and_then(|opened| {
            let Some((mut checker, _, main)) = opened else {
                return Ok(None);
            };
            checker.tree(&main).map(|()| Some(checker))
        });
        match opened {
            Ok(Some(Checker {
                file,
                page_bytes,
                n_pages,
                tables,
                ..
            })) => Ok(Self {
                file,
                page_bytes,
                n_pages,
                tables,
            }),
            Ok(None) => Err(failed(format!(
                "{DATA_FILE} is missing, or was not written by a 64-bit little-endian machine"
            ))),
            Err(Fault::Page(page)) => Err(failed(format!("{DATA_FILE} is damaged at page {page}"))),
            Err(Fault::Io(cause)) => Err(failed(cause.to_string())),
        }
    }

    /// Finds a row. A row below a damaged page is not found.
    pub fn find(&self, table: Table, key: &[u8]) -> Option<RowExtent> {
        let (mut at, depth) = self.root(table)?;
        for depth in (1..=depth).rev() {
            match self.decode(at, depth) {
                // LMDB ignores the first key of a branch page.
                Decoded::Branch(children) => {
                    at = children[children[1..].partition_point(|(first, _)| **first <= *key)].1;
                }
                Decoded::Leaf(Leaf::Rows(_, rows)) => {
                    return rows.into_iter().find(|row| row.key == key);
                }
                Decoded::Leaf(_) => break,
            }
        }
        None
    }

    /// Reads the value of a row.
    pub fn value(&self, row: &RowExtent) -> io::Result<Vec<u8>> {
        let mut value = vec![0; (row.value.end - row.value.start) as usize];
        std::os::unix::fs::FileExt::read_exact_at(&self.file, &mut value, row.value.start)
            .map(|()| value)
    }

    /// Visits the leaf pages of a table in key order, until the visitor fails.
    pub fn scan<E>(
        &self,
        table: Table,
        mut visit: impl FnMut(Leaf) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut todo = Vec::from_iter(self.root(table));
        let mut n_read = 0;
        while let Some((at, depth)) = todo.pop() {
            // Damaged branch pages can link to a page many times.
            n_read += 1;
            if n_read > 2 * self.n_pages + self.page_bytes {
                return visit(Leaf::Damaged);
            }
            match self.decode(at, depth) {
                Decoded::Branch(children) => todo.extend(
                    children
                        .into_iter()
                        .rev()
                        .map(|(_, child)| (child, depth - 1)),
                ),
                Decoded::Leaf(leaf) => visit(leaf)?,
            }
        }
        Ok(())
    }

    fn root(&self, table: Table) -> Option<(u64, u64)> {
        let tree = self
            .tables
            .iter()
            .find(|tree| tree.name == table.name() && tree.root != u64::MAX)?;
        Some((tree.root, tree.depth.clamp(1, MAX_DEPTH)))
    }

    fn decode(&self, at: u64, depth: u64) -> Decoded {
        match read_page(&self.file, at, self.page_bytes, self.page_bytes as usize) {
            Ok(page) if page.iter().all(|byte| *byte == 0) => Decoded::Leaf(Leaf::Zeroed),
            Ok(page) => self
                .parse(&page, at, depth)
                .unwrap_or(Decoded::Leaf(Leaf::Damaged)),
            Err(_) => Decoded::Leaf(Leaf::Damaged),
        }
    }

    fn parse(&self, page: &[u8], at: u64, depth: u64) -> Option<Decoded> {
        if number::<8>(page, 0)? != at
            || number::<1>(page, 10)? != if depth > 1 { BRANCH } else { LEAF }
        {
            return None;
        }
        let nodes = nodes(page)?.into_iter();
        if depth > 1 {
            return Some(Decoded::Branch(
                nodes
                    .map(|node| (node.key.to_vec(), node.flags << 32 | node.size))
                    .collect(),
            ));
        }
        let end = (at + 1) * self.page_bytes;
        let file_bytes = self.n_pages * self.page_bytes;
        let rows = nodes.map(|node| {
            let (start, own_pages) = if node.flags == BIG {
                let first = number::<8>(node.rest, 0)?
                    .checked_mul(self.page_bytes)
                    .filter(|at| *at < 1 << 62)?;
                let start = first + PAGE_HEADER_BYTES as u64;
                (
                    start,
                    first..(start + node.size).next_multiple_of(self.page_bytes),
                )
            } else {
                (end - node.rest.len() as u64, 0..0)
            };
            let value = start..start + node.size;
            (node.size <= file_bytes).then(|| RowExtent {
                key: node.key.to_vec(),
                value,
                own_pages,
            })
        });
        Some(Decoded::Leaf(Leaf::Rows(
            end - self.page_bytes..end,
            rows.collect::<Option<_>>()?,
        )))
    }
}
