//! The format of a *pack*: a CAR file and the index of its blocks. There is no I/O here.

use bytes::{Buf as _, BufMut as _, Bytes};
use cluster_types::Cid;

use crate::block::{Block, car_header, section_len};

/// The first bytes of an index. The name of the pack follows.
const MAGIC: &[u8] = b"ipfs-cluster archive index 1\n";

const SHA2_256: u64 = 0x12;
const CHECKSUM_BYTES: usize = 32;

/// Size above which a file cannot be part of a pack, and is not read.
pub(crate) const MAX_FILE_BYTES: u64 = 256 << 20;

/// The place and the links of one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) cid: Cid,
    pub(crate) offset: u32,
    pub(crate) len: u32,
    pub(crate) links: Bytes,
    /// Whether the CAR file does not have the block any more.
    pub(crate) is_lost: bool,
}

/// The blocks of a CAR file, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) records: Vec<Record>,
    /// The size of the CAR file.
    pub(crate) n_bytes: u32,
}

/// Returns the header of every CAR file. Its root is `bafkqaaa`, which the specification recommends
/// for "no root".
pub(crate) fn header() -> Bytes {
    car_header(crate::source::no_pin())
}

pub(crate) fn new_name() -> String {
    format!("{:032x}", rand::random::<u128>())
}

pub(crate) fn is_name(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    let hash = ipld::hash::digest(SHA2_256, CHECKSUM_BYTES as u8, bytes);
    hash.map(|hash| hash.digest().to_vec()).unwrap_or_default()
}

impl Index {
    pub(crate) fn new() -> Self {
        Self {
            records: Vec::new(),
            n_bytes: header().len() as u32,
        }
    }

    /// Appends a block, and returns its record.
    pub(crate) fn push(&mut self, block: &Block) -> Record {
        let offset = self.n_bytes;
        let len = block.section.len() as u32;
        let record = Record {
            cid: block.cid,
            offset,
            len,
            links: block.links.clone(),
            is_lost: false,
        };

        self.records.push(record.clone());
        self.n_bytes += len;
        record
    }

    pub(crate) fn encode(&self, name: &str) -> Bytes {
        let mut out = [MAGIC, name.as_bytes()].concat();
        for record in &self.records {
            out.put_u32(record.len);
            out.put_u32(record.links.len() as u32);
            out.extend(record.cid.to_bytes());
            out.extend_from_slice(&record.links);
        }

        out.extend(checksum(&out));
        out.into()
    }

    /// Returns `None` if the index is damaged or belongs to another pack.
    pub(crate) fn decode(name: &str, file: &Bytes) -> Option<Self> {
        let (body, written) = file.split_at_checked(file.len().checked_sub(CHECKSUM_BYTES)?)?;
        let mut rest = body.strip_prefix(MAGIC)?.strip_prefix(name.as_bytes())?;
        if checksum(body) != written {
            return None;
        }

        let mut index = Self::new();
        while !rest.is_empty() {
            let len = rest.try_get_u32().ok()?;
            let n_link_bytes = rest.try_get_u32().ok()?;
            let cid = Cid::read_bytes(&mut rest).ok()?;
            let (links, after) = rest.split_at_checked(n_link_bytes as usize)?;

            let offset = index.n_bytes;
            let links = file.slice_ref(links);
            index.records.push(Record {
                cid,
                offset,
                len,
                links,
                is_lost: false,
            });
            index.n_bytes = offset.checked_add(len)?;
            rest = after;
        }

        (u64::from(index.n_bytes) <= MAX_FILE_BYTES).then_some(index)
    }

    /// Hashes every block of the CAR file, and marks those that differ as lost. Returns what is
    /// wrong with the file.
    pub(crate) fn compare(&mut self, car: &Bytes) -> Option<String> {
        for record in &mut self.records {
            let range = record.offset as usize..record.offset as usize + record.len as usize;
            let block = if range.end <= car.len() {
                Block::verify(car.slice(range)).ok()
            } else {
                None
            };
            record.is_lost =
                !block.is_some_and(|block| block.cid == record.cid && block.links == record.links);
        }

        let n_lost = self.records.iter().filter(|record| record.is_lost).count();
        let lost = format!(
            "{n_lost} of its {} blocks cannot be read",
            self.records.len()
        );
        if car.len() != self.n_bytes as usize {
            Some(format!(
                "has {} bytes instead of {}, and {lost}",
                car.len(),
                self.n_bytes
            ))
        } else if n_lost > 0 || !car.starts_with(&header()) {
            Some(format!("has changed, and {lost}"))
        } else {
            None
        }
    }

    /// Finds the valid blocks of a CAR file that has no index. Also returns what is wrong with the
    /// file.
    pub(crate) fn rebuild(car: &Bytes) -> (Self, Option<String>) {
        let mut index = Self::new();
        let mut is_sound = car.starts_with(&header());
        while let Some(rest) = car.get(index.n_bytes as usize..)
            && !rest.is_empty()
        {
            let Ok(Some(len)) = section_len(rest) else {
                break;
            };
            let Some(section) = rest.get(..len) else {
                break;
            };

            if let Ok(block) = Block::verify(car.slice_ref(section)) {
                index.push(&block);
            } else {
                index.n_bytes += section.len() as u32;
                is_sound = false;
            }
        }

        is_sound &= index.n_bytes as usize == car.len();
        let damage = format!(
            "has changed, and {} blocks can still be read",
            index.records.len()
        );
        (index, (!is_sound).then_some(damage))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::tests::{node, raw};

    #[test]
    fn any_changed_byte_or_cut_is_found_and_costs_only_the_blocks_that_it_touches() {
        let blocks = [
            raw(b"one"),
            raw(&[2; 300]),
            node(&[raw(b"one").cid, raw(b"x").cid]),
            raw(b""),
        ];
        let mut index = Index::new();
        let mut car = header().to_vec();
        let name = new_name();
        for block in &blocks {
            index.push(block);
            car.extend_from_slice(&block.section);
        }
        let encoded = index.encode(&name);
        assert_eq!(Index::decode(&name, &encoded).as_ref(), Some(&index));
        assert_eq!(Index::decode(&new_name(), &encoded), None);
        assert_eq!(Index::rebuild(&car.clone().into()), (index.clone(), None));

        let mut rng = StdRng::seed_from_u64(57);
        let mut changed = |bytes: &[u8], at: usize| {
            let mut bytes = bytes.to_vec();
            bytes[at] ^= rng.random_range(1..=255_u8);
            Bytes::from(bytes)
        };
        for at in 0..encoded.len() {
            assert_eq!(Index::decode(&name, &changed(&encoded, at)), None, "{at}");
            assert_eq!(Index::decode(&name, &encoded.slice(..at)), None, "{at}");
        }
        for at in 0..car.len() {
            for (damaged, is_cut) in [
                (changed(&car, at), false),
                (Bytes::from(car[..at].to_vec()), true),
            ] {
                let mut compared = index.clone();
                assert!(compared.compare(&damaged).is_some(), "{at}");
                for Record {
                    offset,
                    len,
                    is_lost,
                    ..
                } in compared.records
                {
                    assert_eq!(
                        is_lost,
                        (at as u32) < offset + len && (is_cut || at as u32 >= offset),
                        "{at}"
                    );
                }
                for record in Index::rebuild(&damaged).0.records {
                    let section = damaged
                        .slice(record.offset as usize..(record.offset + record.len) as usize);
                    assert_eq!(Block::verify(section).unwrap().cid, record.cid);
                }
            }
        }
    }
}
