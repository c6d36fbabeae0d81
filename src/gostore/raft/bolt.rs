//! BoltDB, a B+ tree of pages. Only its two meta pages have checksums, so the structure is checked
//! as it is read.

use crate::bytes::{Reader, le};
use crate::directory::Input;
use crate::error::{Decoded, damaged, require, unsupported};

// boltdb/bolt 1.3.1, `db.go` and `page.go`.
const MAGIC: u64 = 0xed0c_daed;
const VERSION: u64 = 2;
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const PAGE_HEADER_BYTES: u64 = 16;
const ELEMENT_BYTES: u64 = 16;
const META_BYTES: u64 = 64;

/// The size of a bucket's header. If the header names no root page, the bucket's only page follows
/// it.
const BUCKET_HEADER_BYTES: u64 = 16;

/// Maximum height of a tree. Every branch has at least two children.
const MAX_DEPTH: usize = 64;

type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Decoded<()> + 'a;

pub(crate) struct Bolt {
    input: Input,
    page_bytes: u64,
    root: u64,
}

impl Bolt {
    pub(crate) fn open(input: Input) -> Decoded<Self> {
        let first = Meta::decode(&input.read(PAGE_HEADER_BYTES, META_BYTES)?)?;
        // Bolt would fall back to the older meta page, and so forget an acknowledged entry.
        let second = Meta::decode(&input.read(first.page_bytes + PAGE_HEADER_BYTES, META_BYTES)?)?;

        let Meta {
            page_bytes, root, ..
        } = if first.transaction > second.transaction {
            first
        } else {
            second
        };
        Ok(Self {
            input,
            page_bytes,
            root,
        })
    }

    /// Visits the keys and values of a top-level bucket in key order. Returns whether the bucket
    /// exists.
    pub(crate) fn scan(&self, name: &[u8], visit: &mut Visit<'_>) -> Decoded<bool> {
        let mut bucket = None;
        self.scan_tree(&self.page(self.root)?, &mut |key, value| {
            if key == name {
                bucket = Some(value.to_vec());
            }
            Ok(())
        })?;
        let Some(bucket) = bucket else {
            return Ok(false);
        };

        match Reader::new(&bucket).le(8)? {
            0 => self.scan_tree(Reader::at(&bucket, BUCKET_HEADER_BYTES)?.rest, visit)?,
            root => self.scan_tree(&self.page(root)?, visit)?,
        }
        Ok(true)
    }

    /// Rejecting keys that do not ascend also rejects a tree that lists a page twice.
    fn scan_tree(&self, root: &[u8], visit: &mut Visit<'_>) -> Decoded<()> {
        let mut last_key = Vec::new();
        self.scan_page(root, 0, &mut |key, value| {
            require(key > &last_key[..], "its keys are out of order")?;
            key.clone_into(&mut last_key);
            visit(key, value)
        })
    }

    fn scan_page(&self, page: &[u8], depth: usize, visit: &mut Visit<'_>) -> Decoded<()> {
        let children = decode_page(page, depth == 0, visit)?;
        require(depth < MAX_DEPTH, "its pages form a cycle")?;

        for child in children {
            self.scan_page(&self.page(child)?, depth + 1, visit)?;
        }
        Ok(())
    }

    /// Reads a page with its overflow pages.
    fn page(&self, id: u64) -> Decoded<Vec<u8>> {
        let offset = id.saturating_mul(self.page_bytes);
        let header = self.input.read(offset, PAGE_HEADER_BYTES)?;
        if le(&header[..8]) != id {
            return Err(damaged(format!("page {id} has another number")));
        }

        self.input.read(
            offset,
            (1 + le(&header[12..])).saturating_mul(self.page_bytes),
        )
    }
}

/// Visits the keys and values of a leaf page, or returns the children of a branch page.
pub(crate) fn decode_page(page: &[u8], is_root: bool, visit: &mut Visit<'_>) -> Decoded<Vec<u64>> {
    let mut header = Reader::at(page, 8)?;
    let flags = header.le(2)?;
    let n_elements = header.le(2)?;
    require(
        matches!(flags, BRANCH | LEAF) && (is_root || n_elements > 0),
        "a page is empty or of a wrong type",
    )?;

    let mut children = Vec::new();
    for index in 0..n_elements {
        // The position of a key is relative to its element.
        let offset = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
        let mut element = Reader::at(page, offset)?;
        let position = match flags {
            BRANCH => {
                let position = element.le(4)?;
                let _n_key_bytes = element.le(4)?;
                children.push(element.le(8)?);
                position
            }
            _ => {
                let _flags = element.le(4)?;
                let position = element.le(4)?;
                let mut data = Reader::at(page, offset + position)?;
                visit(data.take(element.le(4)?)?, data.take(element.le(4)?)?)?;
                position
            }
        };

        // The first key follows the last element, so a changed count cannot hide entries.
        require(
            index > 0 || position == n_elements * ELEMENT_BYTES,
            "a page has a wrong number of entries",
        )?;
    }
    Ok(children)
}

struct Meta {
    page_bytes: u64,
    root: u64,
    transaction: u64,
}

impl Meta {
    fn decode(meta: &[u8]) -> Decoded<Self> {
        let field = |offset: u64, n_bytes: u64| Reader::at(meta, offset)?.le(n_bytes);
        let fnv1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let checksum = Reader::new(meta)
            .take(56)?
            .iter()
            .fold(0xcbf2_9ce4_8422_2325, fnv1a);
        require(
            field(0, 4)? == MAGIC && field(56, 8)? == checksum,
            "a meta page is not intact",
        )?;

        match field(4, 4)? {
            VERSION => Ok(Self {
                page_bytes: field(8, 4)?,
                root: field(16, 8)?,
                transaction: field(48, 8)?,
            }),
            other => Err(unsupported(format!("BoltDB's format version {other}"))),
        }
    }
}
