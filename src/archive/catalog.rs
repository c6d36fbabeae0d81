//! The catalog: where each block of the archive is, and what it links to. A command builds it from
//! the indexes.

use std::cell::{Ref, RefCell};
use std::io;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use cluster_types::Cid;

use crate::Result;
use crate::pack::Record;
use crate::scratch::Scratch;
use crate::table::Table;

/// Memory for the table of blocks, and again for their links. The rest is in temporary files.
const MAX_MEMORY_BYTES: u64 = 16 << 20;

/// Upper bound of the size of a binary CID.
const MAX_CID_BYTES: u64 = 96;

const ENTRY_BYTES: usize = 25;

/// The archive has no readable copy of the block.
pub(crate) const LOST: u8 = 1;
/// The archive has the block and all blocks below it.
pub(crate) const COMPLETE: u8 = 2;
/// A run that is kept needs the block.
pub(crate) const NEEDED: u8 = 4;
/// A run that is kept needs the block and all blocks below it.
pub(crate) const ALL_NEEDED: u8 = 8;

/// The best copy of a block.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) pack: usize,
    pub(crate) offset: u32,
    pub(crate) len: u32,
    /// The block's links, for [`Catalog::next_link`].
    pub(crate) links: Range<u64>,
    pub(crate) flags: u8,
}

impl Entry {
    pub(crate) const fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        let mut out = &mut bytes[..];
        for number in [
            self.pack as u32,
            self.offset,
            self.len,
            (self.links.end - self.links.start) as u32,
        ] {
            out.put_u32(number);
        }
        out.put_u64(self.links.start);
        out.put_u8(self.flags);
        bytes
    }

    fn decode(bytes: [u8; ENTRY_BYTES]) -> Self {
        let mut rest = &bytes[..];
        let [pack, offset, len, n_link_bytes] = [(); 4].map(|()| rest.get_u32());
        let at = rest.get_u64();
        Self {
            pack: pack as usize,
            offset,
            len,
            links: at..at + u64::from(n_link_bytes),
            flags: rest.get_u8(),
        }
    }
}

/// What is known about a CAR file and its index.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pack {
    pub(crate) name: String,
    /// The size of the CAR file, or `None` if it is missing.
    pub(crate) n_bytes: Option<u64>,
    /// What is wrong with the CAR file.
    pub(crate) damage: Option<String>,
    /// Whether the storage has failed to read the CAR file. Its lost blocks may then come back.
    pub(crate) is_unreadable: bool,
    pub(crate) has_index: bool,
    /// Whether a damage mark names the pack.
    pub(crate) is_marked: bool,
    /// Whether a deletion list names the pack.
    pub(crate) is_doomed: bool,
    /// Whether the pack has the chosen copy of a block that another pack has too.
    pub(crate) has_duplicates: bool,
    /// Whether a walk has needed a block that only this pack had, and has lost.
    pub(crate) is_missed: bool,
}

impl Pack {
    /// Returns whether the pack's blocks should move to other packs.
    pub(crate) const fn is_retiring(&self) -> bool {
        self.is_doomed || self.damage.is_some() || self.n_bytes.is_none()
    }
}

/// All blocks and packs. It is shared by the futures of one task, and nothing is borrowed across an
/// await.
pub(crate) struct Catalog {
    entries: RefCell<Table<ENTRY_BYTES>>,
    links: RefCell<Scratch>,
    packs: RefCell<Vec<Pack>>,
}

impl Catalog {
    pub(crate) fn new() -> Self {
        let entries = Table::new(MAX_MEMORY_BYTES);
        let links = Scratch::new(MAX_MEMORY_BYTES);
        Self {
            entries: entries.into(),
            links: links.into(),
            packs: RefCell::default(),
        }
    }

    /// Adds a pack, and returns its number.
    pub(crate) fn add_pack(&self, pack: Pack) -> usize {
        let mut packs = self.packs.borrow_mut();
        packs.push(pack);
        packs.len() - 1
    }

    pub(crate) fn pack(&self, n: usize) -> Ref<'_, Pack> {
        Ref::map(self.packs.borrow(), |packs| &packs[n])
    }

    /// Returns a copy of the packs as they are now.
    pub(crate) fn packs(&self) -> Vec<Pack> {
        self.packs.borrow().clone()
    }

    /// Records that a lost block is needed.
    pub(crate) fn on_missed(&self, entry: &Entry) {
        self.packs.borrow_mut()[entry.pack].is_missed = true;
    }

    pub(crate) fn get(&self, cid: &Cid) -> Result<Option<Entry>> {
        Ok(self.entries.borrow().get(cid)?.map(Entry::decode))
    }

    /// Returns the entry of a block that can be read.
    pub(crate) fn readable(&self, cid: &Cid) -> Result<Option<Entry>> {
        Ok(self.get(cid)?.filter(|entry| !entry.has(LOST)))
    }

    /// Records a copy of a block, unless the one that is known is as good.
    pub(crate) fn insert(&self, pack: usize, record: &Record) -> Result<()> {
        let Some(old) = self.get(&record.cid)? else {
            return self.replace(pack, record);
        };

        let rank = |pack: usize, is_lost: bool| (is_lost, self.pack(pack).is_retiring());
        let is_better = rank(pack, record.is_lost) < rank(old.pack, old.has(LOST));

        let may_exist = |pack: usize, is_lost: bool| !is_lost || self.pack(pack).is_unreadable;
        if may_exist(pack, record.is_lost) && may_exist(old.pack, old.has(LOST)) {
            let chosen = if is_better { pack } else { old.pack };
            self.packs.borrow_mut()[chosen].has_duplicates = true;
        }

        if is_better {
            self.replace(pack, record)?;
        }
        Ok(())
    }

    /// Records a copy of a block in place of any other.
    pub(crate) fn replace(&self, pack: usize, record: &Record) -> Result<()> {
        let at = self.links.borrow_mut().append(&record.links)?;
        let links = at..at + record.links.len() as u64;
        let flags = if record.is_lost { LOST } else { 0 };
        let entry = Entry {
            pack,
            offset: record.offset,
            len: record.len,
            links,
            flags: 0,
        };
        self.set_flags(&record.cid, &entry, flags)
    }

    pub(crate) fn set_flags(&self, cid: &Cid, entry: &Entry, flags: u8) -> Result<()> {
        let entry = Entry {
            flags: entry.flags | flags,
            ..entry.clone()
        };
        self.entries.borrow_mut().insert(cid, entry.encode())?;
        Ok(())
    }

    /// Takes the first link from the links of an entry.
    pub(crate) fn next_link(&self, links: &mut Range<u64>) -> Result<Option<Cid>> {
        if links.is_empty() {
            return Ok(None);
        }

        let mut bytes = [0; MAX_CID_BYTES as usize];
        let bytes = &mut bytes[..MAX_CID_BYTES.min(links.end - links.start) as usize];
        self.links.borrow().read_at(links.start, bytes)?;

        let mut rest = &bytes[..];
        let cid = Cid::read_bytes(&mut rest).map_err(io::Error::other)?;
        links.start += (bytes.len() - rest.len()) as u64;
        Ok(Some(cid))
    }
}
