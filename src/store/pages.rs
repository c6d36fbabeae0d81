//! Checks the page structure of LMDB's data file before it is memory-mapped.
//!
//! LMDB trusts its pages, so a damaged page makes the process crash or miss rows. The contents of
//! rows are left to [`crate::Db::verify`]. The layouts are those of `MDB_page`, `MDB_node`,
//! `MDB_db` and `MDB_meta` in LMDB's `mdb.c`. Page numbers and counts have the size of a pointer.

mod reader;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

pub use self::reader::{Leaf, Reader, RowExtent};
use super::disk::{DATA_FILE, checksums};
use super::{Error, Table};

/// Maximum number of pages and maximum duration of the integrity check at startup. Both suffice for
/// about 200,000 pins.
const START_PAGES: u64 = 49_152;
const START_LIMIT: Duration = Duration::from_secs(2);

/// Number of bytes of a page number or a count.
const WORD: usize = size_of::<usize>();

/// The root of an empty tree.
const NO_PAGE: u64 = usize::MAX as u64;

/// LMDB's magic number and file version, which follow the header of a meta page.
pub(super) const MAGIC: u32 = 0xbeef_c0de;
const VERSION: u64 = 1;

/// The highest file version that LMDB has used, in its development builds.
const MAX_VERSION: u64 = 999;

/// Number of bytes that describe a tree.
const TREE_BYTES: usize = 8 + 5 * WORD;

/// The offsets of the fields of a meta page, and the number of its bytes that are in use.
const FREE_TREE_AT: usize = PAGE_HEADER_BYTES + 8 + 2 * WORD;
const MAIN_TREE_AT: usize = FREE_TREE_AT + TREE_BYTES;
const LAST_PAGE_AT: usize = MAIN_TREE_AT + TREE_BYTES;
const META_BYTES: usize = LAST_PAGE_AT + 2 * WORD;

/// Maximum number of pages that may be missing at the end of an intact file. LMDB does not write
/// pages that a transaction allocated and freed again.
const MAX_UNWRITTEN_PAGES: u64 = 1 << 20;

/// The offsets of the fields of a page's header. An overflow page has its number of pages in place
/// of the two bounds of the free space.
const PAGE_FLAGS_AT: usize = WORD + 2;
const BOUNDS_AT: usize = WORD + 4;

const PAGE_HEADER_BYTES: usize = WORD + 8;
const NODE_HEADER_BYTES: usize = 8;

/// LMDB's page type flags.
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const OVERFLOW: u64 = 4;
const META: u64 = 8;

/// LMDB's node flags: `BIG` marks a value in overflow pages, and `TABLE` marks a named table.
const BIG: u64 = 1;
const TABLE: u64 = 2;

/// The maximum B-tree depth that LMDB supports.
const MAX_DEPTH: u64 = 32;

/// How much of the database the page check covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Checks the Raft log, then the other tables from smallest to largest. Stops at the page or
    /// time limit for startup.
    Start,
    /// The tables that an export needs, whatever their size, so that pins can be rescued if another
    /// table is damaged.
    Pins,
    /// Check the pages of every table.
    All,
}

/// Checks the pages of a database that no process is writing to. Skips a file that is missing, or
/// that another LMDB version or architecture has written. An I/O error is not reported as damage.
/// Performs blocking I/O.
pub fn check(dir: &Path, scope: Scope) -> Result<(), Error> {
    let path = dir.join(DATA_FILE);
    let failed = |table: &str, fault| match fault {
        Fault::Page(page) => Error::Page {
            path: path.clone(),
            table: table.to_owned(),
            page,
        },
        Fault::Io(cause) => Error::Open {
            folder: dir.to_owned(),
            message: cause.to_string(),
        },
    };

    let opened = Checker::open(&path, scope).map_err(|fault| failed("header", fault))?;
    let Some((mut checker, free, main)) = opened else {
        return Ok(());
    };

    checker
        .tree(&main)
        .map_err(|fault| failed(&main.name, fault))?;

    let mut trees = std::mem::take(&mut checker.tables);

    // Keys out of order cannot crash LMDB, and with checksums their rows can still be salvaged.
    let has_checksums = trees
        .iter()
        .any(|tree| tree.name == checksums::TABLE_PREFIX && tree.n_pages > 0);
    checker.checks_order = scope != Scope::Pins || !has_checksums;

    trees.push(free);
    trees.sort_by_key(|tree| (tree.name != Table::RaftLog.name(), tree.n_pages));

    let mut n_left = START_PAGES;
    for tree in trees {
        let is_wanted = match checker.scope {
            Scope::Start if tree.n_pages <= n_left => {
                n_left -= tree.n_pages;
                true
            }
            Scope::Start => false,
            Scope::Pins => is_read_by_export(&tree.name),
            Scope::All => true,
        };
        if is_wanted {
            checker
                .tree(&tree)
                .map_err(|fault| failed(&tree.name, fault))?;
        }
    }
    Ok(())
}

fn is_read_by_export(name: &str) -> bool {
    let is_part_of = |table: Table| name == table.name() || name == checksums::table_name(table);
    let tables = [Table::Meta, Table::IndexState, Table::Values];
    name == checksums::TABLE_PREFIX || tables.into_iter().any(is_part_of)
}

/// The reason why the page check failed.
#[derive(Debug)]
enum Fault {
    /// The page with this number is damaged.
    Page(u64),
    Io(io::Error),
}

impl From<u64> for Fault {
    fn from(page: u64) -> Self {
        Self::Page(page)
    }
}

/// Reads the first bytes of a page. A page beyond the end of the file is damaged.
fn read_page(file: &File, at: u64, page_bytes: u64, n_bytes: usize) -> Result<Vec<u8>, Fault> {
    let mut page = vec![0; n_bytes];
    match file.read_exact_at(&mut page, at.checked_mul(page_bytes).ok_or(at)?) {
        Ok(()) => Ok(page),
        Err(cause) if cause.kind() == ErrorKind::UnexpectedEof => Err(Fault::Page(at)),
        Err(cause) => Err(Fault::Io(cause)),
    }
}

/// One of LMDB's two meta pages, which are at the start of the file and point to the roots of the
/// trees.
struct Meta {
    version: u64,
    page_bytes: u64,
    free: Tree,
    main: Tree,
    last_page: u64,
    transaction: u64,
}

impl Meta {
    fn parse(page: &[u8]) -> Option<Self> {
        let page_bytes = number::<4>(page, FREE_TREE_AT)
            .filter(|n| n.is_power_of_two() && (512..=1 << 16).contains(n))?;
        let is_meta = number::<2>(page, PAGE_FLAGS_AT)? & META != 0
            && number::<4>(page, PAGE_HEADER_BYTES)? == u64::from(MAGIC);
        let version = number::<4>(page, PAGE_HEADER_BYTES + 4)?;
        if !is_meta || !(VERSION..=MAX_VERSION).contains(&version) {
            return None;
        }

        Some(Self {
            version,
            page_bytes,
            free: Tree::parse(b"free pages", page.get(FREE_TREE_AT..)?)?,
            main: Tree {
                is_main: true,
                ..Tree::parse(b"tables", page.get(MAIN_TREE_AT..)?)?
            },
            last_page: number::<WORD>(page, LAST_PAGE_AT)?,
            transaction: number::<WORD>(page, LAST_PAGE_AT + WORD)?,
        })
    }

    /// Reads both meta pages and returns the newer one, or `None` if the file has an unsupported
    /// layout.
    fn read(file: &File) -> Result<Option<Self>, Fault> {
        let page = read_page(file, 0, 0, META_BYTES)?;

        // Recognize the layouts of other word sizes, LMDB 1.0 and big-endian machines, which this
        // check skips.
        let has = |at: usize, magic: u32| number::<4>(&page, at) == Some(magic.into());
        let is_big_endian = has(12, MAGIC.swap_bytes()) || has(16, MAGIC.swap_bytes());
        let is_elsewhere = |at: usize| at != PAGE_HEADER_BYTES && has(at, MAGIC);
        if [12, 16, 24].into_iter().any(is_elsewhere) || is_big_endian {
            return Ok(None);
        }

        let first = Self::parse(&page).ok_or(Fault::Page(0))?;
        let page = read_page(file, 1, first.page_bytes, META_BYTES)?;
        let second = Self::parse(&page).ok_or(Fault::Page(1))?;
        let has_same_layout =
            second.version == first.version && second.page_bytes == first.page_bytes;
        if !has_same_layout || second.transaction.abs_diff(first.transaction) > 1 {
            return Err(Fault::Page(1));
        }

        let newer = std::cmp::max_by_key(second, first, |meta| meta.transaction);
        Ok((newer.version == VERSION).then_some(newer))
    }
}

/// Reads an `N`-byte little-endian number at an offset.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..)?.first_chunk::<N>()?;
    Some(
        bytes
            .iter()
            .rev()
            .fold(0, |n, byte| n << 8 | u64::from(*byte)),
    )
}

struct Tree {
    name: String,
    /// Whether the tree's keys are sorted bytewise.
    is_sorted: bool,
    /// Whether this is LMDB's main tree, whose rows describe the named tables.
    is_main: bool,
    depth: u64,
    n_pages: u64,
    root: u64,
}

impl Tree {
    fn parse(name: &[u8], bytes: &[u8]) -> Option<Self> {
        Some(Self {
            name: String::from_utf8_lossy(name).into_owned(),
            is_sorted: number::<2>(bytes, 4)? == 0,
            is_main: false,
            depth: number::<2>(bytes, 6)?,
            n_pages: number::<WORD>(bytes, 8)?.saturating_add(number::<WORD>(bytes, 8 + WORD)?),
            root: number::<WORD>(bytes, TREE_BYTES - WORD)?,
        })
    }
}

struct Checker {
    file: File,
    scope: Scope,
    checks_order: bool,
    page_bytes: u64,
    /// Number of pages in the file. If `n_read` exceeds it, some page is linked more than once.
    n_pages: u64,
    n_read: u64,
    until: Option<Instant>,
    tables: Vec<Tree>,
}

impl Checker {
    /// Opens the file and returns a checker, the free list tree and the main tree, according to the
    /// newer meta page.
    fn open(path: &Path, scope: Scope) -> Result<Option<(Self, Tree, Tree)>, Fault> {
        let file = match File::open(path) {
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(Fault::Io)?,
        };

        let Some(Meta {
            page_bytes,
            free,
            main,
            last_page,
            transaction,
            ..
        }) = Meta::read(&file)?
        else {
            return Ok(None);
        };

        let n_stored = file.metadata().map_err(Fault::Io)?.len() / page_bytes;
        if last_page > n_stored + MAX_UNWRITTEN_PAGES {
            return Err(Fault::Page(transaction % 2));
        }

        // The file may be truncated, and reading a page beyond its end through the map would kill
        // the process.
        let scope = if scope == Scope::Start && n_stored <= last_page {
            Scope::All
        } else {
            scope
        };

        let checker = Self {
            file,
            scope,
            checks_order: true,
            page_bytes,
            n_pages: n_stored.min(last_page + 1),
            n_read: 0,
            until: (scope == Scope::Start).then(|| Instant::now() + START_LIMIT),
            tables: Vec::new(),
        };
        Ok(Some((checker, free, main)))
    }

    /// Checks one B-tree, stopping at the first damaged page.
    fn tree(&mut self, tree: &Tree) -> Result<(), Fault> {
        match (tree.root, tree.depth) {
            (NO_PAGE, _) => Ok(()),
            (root, depth @ 1..=MAX_DEPTH) => self.subtree(tree, root, depth, KeyRange::default()),
            (root, _) => Err(root.into()),
        }
    }

    fn subtree(
        &mut self,
        tree: &Tree,
        at: u64,
        depth: u64,
        range: KeyRange<'_>,
    ) -> Result<(), Fault> {
        if self.until.is_some_and(|until| Instant::now() > until) {
            return Ok(());
        }

        let page = self.page(at, if depth == 1 { LEAF } else { BRANCH })?;
        let nodes = nodes(&page).ok_or(at)?;
        // LMDB ignores the first key of a branch page.
        let keys = nodes
            .iter()
            .skip(usize::from(depth > 1))
            .map(|node| node.key);
        if self.checks_order && tree.is_sorted && !range.has_in_order(keys) {
            return Err(at.into());
        }

        for (i, node) in nodes.iter().enumerate() {
            let Node {
                size,
                flags,
                key,
                rest,
            } = *node;
            match flags {
                _ if depth > 1 => {
                    self.subtree(tree, node.child(), depth - 1, range.of_child(&nodes, i))?;
                }
                TABLE if tree.is_main => self.tables.push(Tree::parse(key, rest).ok_or(at)?),
                BIG => self.overflow(number::<WORD>(rest, 0).ok_or(at)?, size)?,
                0 if !key.is_empty() && size <= rest.len() as u64 => {}
                _ => return Err(at.into()),
            }
        }
        Ok(())
    }

    fn overflow(&mut self, at: u64, size: u64) -> Result<(), Fault> {
        let n_pages = number::<4>(&self.page(at, OVERFLOW)?, BOUNDS_AT).ok_or(at)?;
        let fits = PAGE_HEADER_BYTES as u64 + size <= n_pages * self.page_bytes
            && at + n_pages <= self.n_pages;
        if fits { Ok(()) } else { Err(at.into()) }
    }

    /// Reads a page, and verifies that it lies within the file and that its header has the expected
    /// number and type.
    fn page(&mut self, at: u64, kind: u64) -> Result<Vec<u8>, Fault> {
        self.n_read += 1;
        if at >= self.n_pages || self.n_read > self.n_pages {
            return Err(at.into());
        }

        let page = read_page(&self.file, at, self.page_bytes, self.page_bytes as usize)?;
        let is_valid =
            number::<WORD>(&page, 0) == Some(at) && number::<1>(&page, PAGE_FLAGS_AT) == Some(kind);
        if is_valid { Ok(page) } else { Err(at.into()) }
    }
}

/// The keys for which a search arrives at a page.
#[derive(Clone, Copy, Default)]
struct KeyRange<'p> {
    from: &'p [u8],
    before: Option<&'p [u8]>,
}

impl<'p> KeyRange<'p> {
    /// Returns whether the keys ascend within this range.
    fn has_in_order(self, keys: impl Iterator<Item = &'p [u8]>) -> bool {
        let mut keys = keys.chain(self.before).peekable();
        keys.peek().is_none_or(|first| *first >= self.from) && keys.is_sorted_by(|a, b| a < b)
    }

    /// Returns the range of the child `i` of the branch page that has this range.
    fn of_child(self, nodes: &[Node<'p>], i: usize) -> Self {
        Self {
            from: if i == 0 { self.from } else { nodes[i].key },
            before: nodes.get(i + 1).map(|next| next.key).or(self.before),
        }
    }
}

/// An entry of a B-tree page: a row in a leaf, or a child pointer in a branch, where `flags` and
/// `size` hold the child's page number.
struct Node<'p> {
    size: u64,
    flags: u64,
    key: &'p [u8],
    /// The bytes from the end of the key to the end of the page.
    rest: &'p [u8],
}

impl Node<'_> {
    /// Returns the page to which an entry of a branch points.
    fn child(&self) -> u64 {
        (self.flags << 32 | self.size) & NO_PAGE
    }
}

/// Parses the entries of a page. Returns `None` if there are none or if one lies outside the page.
fn nodes(page: &[u8]) -> Option<Vec<Node<'_>>> {
    let lower = number::<2>(page, BOUNDS_AT)? as usize;
    let upper = number::<2>(page, BOUNDS_AT + 2)? as usize;
    let offsets = page
        .get(PAGE_HEADER_BYTES..lower)
        .filter(|offsets| !offsets.is_empty() && lower <= upper)?;

    offsets
        .chunks(2)
        .map(|offset| node_at(page, number::<2>(offset, 0)? as usize, upper))
        .collect()
}

/// Parses the entry at an offset of a page, whose entries begin at `upper`.
fn node_at(page: &[u8], at: usize, upper: usize) -> Option<Node<'_>> {
    if at < upper {
        return None;
    }

    let node = page.get(at..)?;
    let key_len = number::<2>(node, 6)? as usize;
    let (key, rest) = node.get(NODE_HEADER_BYTES..)?.split_at_checked(key_len)?;
    Some(Node {
        size: number::<4>(node, 0)?,
        flags: number::<2>(node, 4)?,
        key,
        rest,
    })
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use cluster_types::testing::chance::Chance;

    use super::*;
    use crate::{Db, kv};

    const MAP: u64 = 1 << 30;
    const TABLES: [Table; 2] = [Table::Values, Table::RaftLog];

    /// Creates a database by writing and deleting rows of many sizes, and checks its pages after
    /// each transaction.
    fn filled(n_rounds: usize, chance: &mut Chance) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open_direct(dir.path(), MAP).unwrap();
        for round in 0..n_rounds {
            kv::write(&db, |t| {
                (0..200).try_for_each(|_| {
                    let table = TABLES[chance.below(2)];
                    let n = chance.below(400);
                    let key = format!("{n:0width$}", width = n * 7 % 600).into_bytes();
                    if round % 40 > 15 || chance.one_in(5) {
                        return t.delete(table, &key).map(drop);
                    }
                    t.put(
                        table,
                        &key,
                        &vec![
                            7;
                            if chance.one_in(40) {
                                9000
                            } else {
                                chance.below(99)
                            }
                        ],
                    )
                })
            })
            .unwrap();
            check(dir.path(), Scope::All).unwrap();
        }
        db.punch_holes().unwrap();
        dir
    }

    fn keys(dir: &Path) -> Result<Vec<Vec<u8>>, Error> {
        let db = Db::open_direct(dir, MAP).unwrap();
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        };
        kv::read(&db, |view| {
            TABLES
                .iter()
                .try_for_each(|table| view.scan(*table, b"", None, &mut visit))
        })?;
        Ok(keys)
    }

    #[test]
    fn intact_database_passes_the_page_check() {
        check(filled(120, &mut Chance::new(1)).path(), Scope::Start).unwrap();
    }

    #[test]
    fn damaged_page_is_reported_unless_unused() {
        let mut chance = Chance::new(2);
        let dir = filled(3, &mut chance);
        let all = keys(dir.path()).unwrap();
        let path = dir.path().join(DATA_FILE);
        let intact = std::fs::read(&path).unwrap();
        let mut tables = Vec::new();
        let page_bytes = Checker::open(&path, Scope::All)
            .unwrap()
            .unwrap()
            .0
            .page_bytes as usize;
        let file = File::options().write(true).open(&path).unwrap();
        for (at, before) in (0..).zip(intact.chunks(page_bytes)).skip(2) {
            let write = |page: &[u8]| file.write_all_at(page, at * page_bytes as u64).unwrap();
            let noise: Vec<u8> = before.iter().map(|_| chance.below(256) as u8).collect();
            for damaged in [&noise, &vec![0; page_bytes]] {
                write(damaged);
                match check(dir.path(), Scope::Start) {
                    Err(Error::Page { table, page, .. }) => {
                        assert_eq!(page, at);
                        assert!(table != "raft log" || check(dir.path(), Scope::Pins).is_ok());
                        tables.push(table);
                    }
                    Err(other) => panic!("page {at}: {other}"),
                    // Only its checksum covers the later pages of a large value.
                    Ok(()) => match keys(dir.path()) {
                        Ok(keys) => assert!(keys == all, "page {at}"),
                        Err(cause) => assert!(cause.is_damage(), "page {at}: {cause}"),
                    },
                }
            }
            // The check must terminate without a panic on a page with random corruption.
            write(
                &before
                    .iter()
                    .zip(&noise)
                    .map(|(byte, n)| if chance.one_in(50) { *n } else { *byte })
                    .collect::<Vec<_>>(),
            );
            let _ = check(dir.path(), Scope::All);
            write(before);
        }
        assert!(
            ["values", "raft log", "tables", "free pages"]
                .iter()
                .all(|name| tables.iter().any(|t| t == name))
        );
        file.set_len(intact.len() as u64 / 2).unwrap();
        assert!(
            check(dir.path(), Scope::Start).is_err(),
            "a truncated file is damaged"
        );
    }
}
