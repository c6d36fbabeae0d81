//! Memory-bounded state for DAG traversals: the pending links and the set of visited blocks.
//!
//! A decoded link takes 150 bytes but can come from only 8 bytes of a block, so lists keep links in
//! binary form.

use std::collections::HashMap;

use cluster_types::Cid;
use sha2::{Digest as _, Sha256};

use super::Error;
use crate::pb::PbLink;

/// Memory limit for the pending links of one request. About a million links fit.
pub const MAX_LINK_BYTES: usize = 64 << 20;
/// The higher limit for the DAGs of pins, which are read many DAG nodes at a time.
pub const MAX_PIN_LINK_BYTES: usize = 512 << 20;
/// Maximum number of distinct blocks that one RPC request tracks: 12 TiB in chunks of the default
/// size.
pub const MAX_VISITED: usize = 50_000_000;

/// A compact, memory-limited list or stack of DAG links, each with an associated value.
pub struct LinkList<T> {
    /// The concatenated CID and name bytes of all links.
    bytes: Vec<u8>,
    items: Vec<Item<T>>,
    max_bytes: usize,
    /// Peak memory use of the list. Popping a link does not release memory.
    peak_bytes: usize,
}

struct Item<T> {
    start: u32,
    name_start: u32,
    end: u32,
    value: T,
}

impl<T> Default for LinkList<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> LinkList<T> {
    /// Creates an empty list that is limited to [`MAX_LINK_BYTES`].
    pub fn new() -> Self {
        Self::with_limit(MAX_LINK_BYTES)
    }

    /// Creates an empty list with a custom memory limit, which must be below 4 GiB because offsets
    /// are 32 bits.
    pub fn with_limit(max_bytes: usize) -> Self {
        Self {
            bytes: Vec::new(),
            items: Vec::new(),
            max_bytes,
            peak_bytes: 0,
        }
    }

    /// Decodes the links of a block into a list, omitting their names.
    pub fn of_block(cid: &Cid, block: &[u8], value: T) -> Result<Self, Error>
    where
        T: Clone,
    {
        let mut links = Self::new();
        let mut add =
            |link: PbLink| links.push(&PbLink::unnamed(link.cid, link.long_cid), value.clone());
        crate::each_link(cid, block, &mut add)?;
        Ok(links)
    }

    pub(super) fn n_links(&self) -> usize {
        self.items.len()
    }

    /// Returns the memory that the list has allocated.
    pub(super) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.items.capacity() * size_of::<Item<T>>()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the list's memory limit minus its peak memory use.
    pub fn unused_bytes(&self) -> usize {
        self.max_bytes.saturating_sub(self.peak_bytes)
    }

    /// Appends the CID and name of a link. Fails if the list would exceed its memory limit.
    pub fn push(&mut self, link: &PbLink, value: T) -> Result<(), crate::Error> {
        match &link.long_cid {
            Some(long) => self.push_bytes(long, &link.name, value),
            None => self.push_bytes(&link.cid.to_bytes(), &link.name, value),
        }
    }

    /// Appends a link without a name.
    pub fn push_cid(&mut self, cid: &Cid, value: T) -> Result<(), Error> {
        Ok(self.push_bytes(&cid.to_bytes(), &[], value)?)
    }

    fn push_bytes(&mut self, cid: &[u8], name: &[u8], value: T) -> Result<(), crate::Error> {
        let start = self.bytes.len();
        let name_start = start + cid.len();
        let end = name_start + name.len();
        let n_bytes = end + (self.items.len() + 1) * size_of::<Item<T>>();
        if n_bytes > self.max_bytes {
            // The error names the memory limit of the whole request. This list's own limit may be
            // lower, because a subdirectory gets only the memory that its parent directories have
            // not used.
            let limit = self.max_bytes.max(MAX_LINK_BYTES) >> 20;
            return Err(crate::Error::TooWide(limit));
        }

        self.peak_bytes = self.peak_bytes.max(n_bytes);
        self.bytes.extend_from_slice(cid);
        self.bytes.extend_from_slice(name);
        self.items.push(Item {
            start: start as u32,
            name_start: name_start as u32,
            end: end as u32,
            value,
        });
        Ok(())
    }

    /// Pushes the links of a DAG node in reverse order, so that its first link is popped first.
    pub fn push_reversed(&mut self, links: Self) -> Result<(), Error> {
        for item in links.items.into_iter().rev() {
            let cid = item.cid(&links.bytes);
            let name = item.name(&links.bytes);
            self.push_bytes(cid, name, item.value)?;
        }
        Ok(())
    }

    /// Removes and returns the most recently pushed link.
    pub fn pop(&mut self) -> Result<Option<(PbLink, T)>, Error> {
        let Some(item) = self.items.pop() else {
            return Ok(None);
        };

        let link = item.link(&self.bytes)?;
        self.bytes.truncate(item.start as usize);
        Ok(Some((link, item.value)))
    }

    /// Iterates over the CIDs in the order in which they will be popped.
    pub(super) fn upcoming(&self) -> impl Iterator<Item = Cid> {
        self.items
            .iter()
            .rev()
            .filter_map(|item| Some(item.link(&self.bytes).ok()?.cid))
    }

    /// Iterates over the name and associated value of each link.
    pub(super) fn names(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.items
            .iter()
            .map(|item| (item.name(&self.bytes), &item.value))
    }

    /// Consumes the list and yields its links in order.
    pub fn into_links(self) -> impl Iterator<Item = Result<(PbLink, T), Error>> {
        let bytes = self.bytes;
        self.items
            .into_iter()
            .map(move |item| Ok((item.link(&bytes)?, item.value)))
    }

    /// Sorts the links by name, stably. After sorting, the list must not be used as a stack.
    pub fn sort_by_name(&mut self) {
        self.items.sort_by_key(|item| item.name(&self.bytes));
    }

    /// Like [`Self::sort_by_name`], but the names only decide between equal keys of the values.
    pub fn sort_by_key_and_name<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.items
            .sort_by_key(|item| (key(&item.value), item.name(&self.bytes)));
    }
}

impl LinkList<u64> {
    /// Consumes a list whose values are the cumulative sizes of its links, and yields the links
    /// with those sizes.
    pub fn into_sized_links(self) -> impl Iterator<Item = Result<PbLink, Error>> {
        self.into_links().map(|item| {
            let (mut link, tsize) = item?;
            link.tsize = tsize;
            Ok(link)
        })
    }
}

impl<T> Item<T> {
    fn cid<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.start as usize..self.name_start as usize]
    }

    fn name<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.name_start as usize..self.end as usize]
    }

    fn link(&self, bytes: &[u8]) -> Result<PbLink, Error> {
        let raw = crate::pb::RawLink {
            hash: self.cid(bytes),
            name: Some(self.name(bytes)),
            tsize: None,
        };
        Ok(PbLink::decode(&raw)?)
    }
}

/// The first 128 bits of a SHA-256 hash, used as a collision-resistant substitute for a CID at a
/// sixth of its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint([u8; 16]);

impl Fingerprint {
    pub fn of(cid: &Cid) -> Self {
        Self::from_hasher(Sha256::new_with_prefix(cid.to_bytes()))
    }

    /// Creates a fingerprint from the data that was fed into `hasher`.
    pub fn from_hasher(hasher: Sha256) -> Self {
        Self(hasher.finalize().first_chunk().copied().unwrap_or_default())
    }
}

/// A size-limited map from the blocks that a traversal has visited to an associated value.
pub struct Visited<T = ()> {
    blocks: HashMap<Fingerprint, T>,
    limit: usize,
}

impl<T: Copy> Visited<T> {
    pub fn with_limit(limit: usize) -> Self {
        Self {
            blocks: HashMap::new(),
            limit,
        }
    }

    pub fn n_blocks(&self) -> usize {
        self.blocks.len()
    }

    pub fn get(&self, block: Fingerprint) -> Option<T> {
        self.blocks.get(&block).copied()
    }

    /// Records a block as visited, and returns whether it is new. Fails if a new block would exceed
    /// the limit.
    pub fn insert(&mut self, block: Fingerprint, value: T) -> Result<bool, Error> {
        if self.blocks.len() >= self.limit && !self.blocks.contains_key(&block) {
            let limit = self.limit;
            return Err(Error::message(format!(
                "the DAG exceeds the limit of {limit} blocks for one request"
            )));
        }

        Ok(self.blocks.insert(block, value).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{block, node};

    #[test]
    fn links_pop_in_order_and_respect_the_memory_limit() {
        let cids = [block(b"a").cid, block(b"b").cid];
        let parent = node(&cids);
        let links = || LinkList::of_block(&parent.cid, &parent.data, ()).unwrap();
        let mut stack = LinkList::with_limit(100);
        stack.push_reversed(links()).unwrap();
        let refused = stack.push_reversed(links()).unwrap_err().to_string();
        assert!(refused.contains("limit of 64 MiB"), "{refused}");
        let popped: Vec<Cid> = std::iter::from_fn(|| stack.pop().unwrap())
            .map(|(link, ())| link.cid)
            .collect();
        assert_eq!(popped, cids);
        assert_eq!(stack.unused_bytes(), 4);
    }

    #[test]
    fn only_new_blocks_count_towards_the_limit() {
        let [first, second] = [b"a", b"b"].map(|data| Fingerprint::of(&block(data).cid));
        let mut visited = Visited::with_limit(1);
        assert!(visited.insert(first, ()).unwrap());
        assert!(!visited.insert(first, ()).unwrap());
        assert!(
            visited
                .insert(second, ())
                .unwrap_err()
                .to_string()
                .contains("limit of 1 blocks")
        );
    }
}
