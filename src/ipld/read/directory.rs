//! Reads plain and sharded UnixFS directories, one DAG node at a time. The shard format is in
//! [`crate::hamt`].

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use cluster_types::{Cid, byte_text};

use super::walk::{Fingerprint, LinkList, MAX_LINK_BYTES, Walk};
use super::{Error, Source, compute, unixfs};
use crate::hamt::{Listed, Lookup};
use crate::pb::PbLink;
use crate::unixfs::{Kind, UnixFs};
use crate::{RAW, hamt, pb};

/// Maximum number of shards remembered to detect repeated shards. A directory may have millions of
/// shards.
const MAX_REMEMBERED_SHARDS: usize = 16_384;

/// Maximum number of shards that are read ahead, and the maximum size of each. A directory of
/// 100,000 entries has 30,000 shards, and one of 10,000 only 1,000.
const MAX_SHARDS_AHEAD: usize = 512;
const MAX_AHEAD_BYTES: u64 = 16 << 10;

/// Result of looking up a name in a dag-pb node.
pub enum Child {
    Found(Box<PbLink>),
    Missing,
    /// The DAG node is a file, whose links have no names.
    InFile,
}

/// Looks up a name in a directory, or among the links of any other dag-pb node. The name has the
/// form of [`byte_text`].
pub async fn child(source: &Source, mut cid: Cid, name: &str) -> Result<Child, Error> {
    let name = byte_text::to_bytes(name);
    let mut lookup = Lookup::new(&name);
    let mut is_shard = false;
    // The names come from the request, which limits their number.
    source.record_progress();

    // The loop terminates, because each shard consumes bits of the name's hash.
    loop {
        let name = name.clone();
        let search = source.decode(cid, move |block| {
            search_node(&block, &name, lookup, is_shard)
        });
        match search.await? {
            Search::Done(child) => return Ok(child),
            Search::Below(shard, rest) => {
                cid = shard;
                lookup = rest;
                is_shard = true;
            }
        }
    }
}

/// The result of searching one DAG node for a name.
enum Search {
    Done(Child),
    /// The search continues in a shard.
    Below(Cid, Lookup),
}

/// Searches one dag-pb block for a name. `is_shard` says that a HAMT has linked to it as a shard.
fn search_node(
    block: &[u8],
    name: &[u8],
    mut lookup: Lookup,
    is_shard: bool,
) -> Result<Search, Error> {
    let data = pb::read(block, |_| Ok(()))?;
    let found = match UnixFs::decode(data.unwrap_or_default()) {
        Ok(unixfs) if is_shard || unixfs.kind == Kind::Hamt => lookup.step(block, unixfs.fanout),
        Err(cause) if is_shard => Err(cause),
        Ok(unixfs) if matches!(unixfs.kind, Kind::File | Kind::Raw) => {
            return Ok(Search::Done(Child::InFile));
        }
        _ => pb::find_link(block, |other| other == name).map(|link| link.map(Listed::Entry)),
    };

    Ok(match found? {
        None => Search::Done(Child::Missing),
        Some(Listed::Entry(link)) => Search::Done(Child::Found(Box::new(link))),
        Some(Listed::Node(shard)) => Search::Below(shard, lookup),
    })
}

/// The target of a directory's link: an entry or a HAMT shard.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// A directory entry, with the cumulative size of its DAG.
    Entry(u64),
    Shard,
}

/// Streams the entries of a directory in DAG order, so that the directory may be larger than
/// memory.
pub struct Entries {
    walk: Walk<Target>,
    /// Shards already read. A valid directory has each shard once; with repeated shards, a few
    /// blocks could list billions of entries.
    shards: HashSet<Fingerprint>,
    /// The blocks of pending shards that have been read with their siblings.
    ahead: HashMap<Cid, Bytes>,
}

impl Entries {
    /// Opens a directory. Returns `None` if the DAG node is not a directory.
    pub async fn open(source: &Source, cid: Cid) -> Result<Option<Self>, Error> {
        Self::open_within(source, cid, MAX_LINK_BYTES).await
    }

    /// Like [`Self::open`], but the directory's unvisited links may use at most `max_bytes` of
    /// memory. A recursive traversal passes the amount that the parent directories have not used.
    pub async fn open_within(
        source: &Source,
        cid: Cid,
        max_bytes: usize,
    ) -> Result<Option<Self>, Error> {
        if cid.codec() == RAW {
            return Ok(None);
        }

        let mut entries = Self {
            walk: Walk::with_limit(source.clone(), max_bytes),
            shards: HashSet::new(),
            ahead: HashMap::new(),
        };
        let is_directory = entries.read(cid).await?.is_some();
        Ok(is_directory.then_some(entries))
    }

    /// Returns the next directory entry, or `None` after the last.
    pub async fn next(&mut self) -> Result<Option<PbLink>, Error> {
        while let Some((mut link, target)) = self.walk.next().await? {
            if let Target::Entry(tsize) = target {
                link.tsize = tsize;
                self.walk.source.record_progress();
                return Ok(Some(link));
            }

            let cid = link.cid;
            let shard = Fingerprint::of(&link.cid);
            if self.shards.contains(&shard) {
                return Err(Error::message(format!(
                    "invalid sharded directory: the shard {cid} occurs twice"
                )));
            }
            if self.shards.len() < MAX_REMEMBERED_SHARDS {
                self.shards.insert(shard);
            }

            if self.read(cid).await? != Some(Kind::Hamt) {
                return Err(Error::message(format!(
                    "invalid sharded directory: {cid} is not a shard"
                )));
            }
        }
        Ok(None)
    }

    /// Reads all remaining directory entries and returns them sorted by name.
    pub async fn sorted(
        mut self,
    ) -> Result<impl Iterator<Item = Result<PbLink, Error>> + use<>, Error> {
        let mut all = LinkList::new();
        while let Some(link) = self.next().await? {
            let unsortable = |cause| Error::message(format!("{cause}; list it with `ls --stream`"));
            all.push(&link, link.tsize).map_err(unsortable)?;
        }

        let n_bytes = MAX_LINK_BYTES - all.unused_bytes();
        let sorted = compute(n_bytes, move || {
            all.sort_by_name();
            Ok(all)
        });
        Ok(sorted.await?.into_sized_links())
    }

    /// Returns the names of the upcoming directory entries that are known without reading further
    /// shards.
    pub fn known_names(&self) -> impl Iterator<Item = &[u8]> {
        self.walk
            .pending
            .names()
            .filter(|(_, target)| **target != Target::Shard)
            .map(|(name, _)| name)
    }

    /// Returns the memory budget that remains for subdirectories.
    pub fn unused_bytes(&self) -> usize {
        self.walk
            .pending
            .unused_bytes()
            .saturating_sub(self.shards.capacity() * size_of::<Fingerprint>())
            .saturating_sub(self.ahead.values().map(Bytes::len).sum())
    }

    /// Queues the links of a DAG node and returns its UnixFS kind, or `None` if it is neither a
    /// directory nor a shard.
    async fn read(&mut self, cid: Cid) -> Result<Option<Kind>, Error> {
        unixfs::check_codec(&cid)?;
        let block = match self.ahead.remove(&cid) {
            Some(block) => self.walk.source.admit(&cid).await.map(|()| block)?,
            None => self.walk.source.block(cid).await?,
        };

        let n_ahead = MAX_SHARDS_AHEAD.saturating_sub(self.ahead.len());
        let decoded = self.walk.expand(cid, block, move |block| {
            let mut shards = Vec::new();
            let (UnixFs { kind, fanout, .. }, _) = unixfs::decode_apart(&block)?;
            if !matches!(kind, Kind::Directory | Kind::Hamt) {
                return Ok(((None, shards), LinkList::new()));
            }

            let mut links = LinkList::new();
            pb::each_link(&block, |link| {
                let listed = if kind == Kind::Hamt {
                    hamt::listed(link, fanout)?
                } else {
                    Listed::Entry(link)
                };
                match listed {
                    Listed::Entry(link) => links.push(&link, Target::Entry(link.tsize)),
                    Listed::Node(cid) => {
                        if shards.len() < n_ahead {
                            shards.push(cid);
                        }
                        links.push(&PbLink::unnamed(cid, None), Target::Shard)
                    }
                }
            })?;
            Ok(((Some(kind), shards), links))
        });
        let (kind, shards) = decoded.await?;

        let blocks = self.walk.source.small_blocks(shards, MAX_AHEAD_BYTES).await;
        self.ahead.extend(blocks);
        Ok(kind)
    }
}
