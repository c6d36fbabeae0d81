//! Reads the rows of an LMDB data file with positioned reads instead of a memory map, so that a
//! damaged page costs only its own rows.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use super::{
    BIG, BRANCH, Checker, Fault, LEAF, MAX_DEPTH, NO_PAGE, Node, PAGE_FLAGS_AT, PAGE_HEADER_BYTES,
    Scope, Tree, WORD, nodes, number, read_page,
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
        let failed = |message: String| Error::Open {
            folder: dir.to_owned(),
            message,
        };

        match Self::read_tables(&dir.join(DATA_FILE)) {
            Ok(Some(reader)) => Ok(reader),
            Ok(None) => Err(failed(format!(
                "{DATA_FILE} is missing, or was written by another kind of machine"
            ))),
            Err(Fault::Page(page)) => Err(failed(format!("{DATA_FILE} is damaged at page {page}"))),
            Err(Fault::Io(cause)) => Err(failed(cause.to_string())),
        }
    }

    /// Opens a data file and reads its list of tables. Returns `None` if the file is missing or has
    /// an unsupported layout.
    fn read_tables(path: &Path) -> Result<Option<Self>, Fault> {
        let Some((mut checker, _, main)) = Checker::open(path, Scope::All)? else {
            return Ok(None);
        };
        checker.tree(&main)?;

        Ok(Some(Self {
            file: checker.file,
            page_bytes: checker.page_bytes,
            n_pages: checker.n_pages,
            tables: checker.tables,
        }))
    }

    /// Finds a row. A row below a damaged page is not found.
    pub fn find(&self, table: Table, key: &[u8]) -> Option<RowExtent> {
        let (mut at, depth) = self.root(table)?;
        for depth in (1..=depth).rev() {
            match self.decode(at, depth) {
                // LMDB ignores the first key of a branch page.
                Decoded::Branch(children) => {
                    let next = children[1..].partition_point(|(first, _)| **first <= *key);
                    at = children[next].1;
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
            .find(|tree| tree.name == table.name() && tree.root != NO_PAGE)?;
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
        let kind = if depth > 1 { BRANCH } else { LEAF };
        if number::<WORD>(page, 0)? != at || number::<1>(page, PAGE_FLAGS_AT)? != kind {
            return None;
        }

        let nodes = nodes(page)?.into_iter();
        if kind == BRANCH {
            let children = nodes.map(|node| (node.key.to_vec(), node.child()));
            return Some(Decoded::Branch(children.collect()));
        }

        let end = (at + 1) * self.page_bytes;
        let rows = nodes
            .map(|node| self.locate(&node, end))
            .collect::<Option<_>>()?;
        Some(Decoded::Leaf(Leaf::Rows(end - self.page_bytes..end, rows)))
    }

    /// Locates the value of a row whose leaf page ends at the offset `page_end`. Returns `None` if
    /// the place is impossible.
    fn locate(&self, node: &Node<'_>, page_end: u64) -> Option<RowExtent> {
        if node.size > self.n_pages * self.page_bytes {
            return None;
        }

        let (start, own_pages) = if node.flags == BIG {
            let first_page = number::<WORD>(node.rest, 0)?;
            let first = first_page
                .checked_mul(self.page_bytes)
                .filter(|at| *at < 1 << 62)?;
            let start = first + PAGE_HEADER_BYTES as u64;
            let end = (start + node.size).next_multiple_of(self.page_bytes);
            (start, first..end)
        } else {
            (page_end - node.rest.len() as u64, 0..0)
        };

        Some(RowExtent {
            key: node.key.to_vec(),
            value: start..start + node.size,
            own_pages,
        })
    }
}
