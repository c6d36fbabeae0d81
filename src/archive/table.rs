//! A hash table from CIDs to values of a fixed size, which need not fit into memory.

use std::hash::{BuildHasher as _, RandomState};
use std::io;

use cluster_types::Cid;

use crate::scratch::Scratch;

/// Size of a key. Keys are hashes with a random seed, so content cannot be made to collide.
const KEY_BYTES: usize = 16;

/// Maximum size of a key and its value.
const MAX_SLOT_BYTES: usize = 64;

/// Number of slots that are read at once while the table grows.
const SLOTS_PER_READ: u64 = 1024;

type Key = [u8; KEY_BYTES];

/// A table with linear probing that is at most half full. Both versions of a CID are the same key.
pub(crate) struct Table<const N: usize> {
    slots: Scratch,
    n_slots: u64,
    n_entries: u64,
    seeds: [RandomState; 2],
    max_memory_bytes: u64,
}

impl<const N: usize> Table<N> {
    const SLOT_BYTES: usize = KEY_BYTES + N;

    pub(crate) fn new(max_memory_bytes: u64) -> Self {
        const { assert!(KEY_BYTES + N <= MAX_SLOT_BYTES) };
        let slots = Scratch::new(max_memory_bytes);
        Self {
            slots,
            n_slots: 0,
            n_entries: 0,
            seeds: Default::default(),
            max_memory_bytes,
        }
    }

    pub(crate) fn get(&self, cid: &Cid) -> io::Result<Option<[u8; N]>> {
        if self.n_slots == 0 {
            Ok(None)
        } else {
            Ok(self.find(&self.key(cid))?.1)
        }
    }

    /// Sets the value of a CID, and returns whether the CID is new.
    pub(crate) fn insert(&mut self, cid: &Cid, value: [u8; N]) -> io::Result<bool> {
        if self.n_entries * 2 >= self.n_slots {
            self.grow()?;
        }

        let key = self.key(cid);
        let (at, old) = self.find(&key)?;
        let mut slot = [0; MAX_SLOT_BYTES];
        slot[..KEY_BYTES].copy_from_slice(&key);
        slot[KEY_BYTES..Self::SLOT_BYTES].copy_from_slice(&value);
        self.slots.write_at(at, &slot[..Self::SLOT_BYTES])?;

        self.n_entries += u64::from(old.is_none());
        Ok(old.is_none())
    }

    /// Returns the key of a CID. It is never zero, which marks an empty slot.
    fn key(&self, cid: &Cid) -> Key {
        let name = (cid.codec(), cid.hash().code(), cid.hash().digest());
        let [high, low] = self
            .seeds
            .each_ref()
            .map(|seed| u128::from(seed.hash_one(name)));
        ((high << 64) | low | 1).to_be_bytes()
    }

    /// Returns the position and the value of a key, or else the position of the empty slot that it
    /// would take.
    fn find(&self, key: &Key) -> io::Result<(u64, Option<[u8; N]>)> {
        // The leading bits choose the slot, so that growing writes the new table from front to
        // back.
        let mut n = (u128::from_be_bytes(*key) >> (128 - self.n_slots.ilog2())) as u64;
        let mut slot = [0; MAX_SLOT_BYTES];
        loop {
            let at = n * Self::SLOT_BYTES as u64;
            self.slots.read_at(at, &mut slot[..Self::SLOT_BYTES])?;
            if slot[..KEY_BYTES] == *key {
                return Ok((at, slot[KEY_BYTES..].first_chunk().copied()));
            }
            if slot[..KEY_BYTES] == [0; KEY_BYTES] {
                return Ok((at, None));
            }
            n = (n + 1) % self.n_slots;
        }
    }

    fn grow(&mut self) -> io::Result<()> {
        let old = std::mem::replace(&mut self.slots, Scratch::new(self.max_memory_bytes));
        self.n_slots = (self.n_slots * 2).max(16);
        self.slots.grow(self.n_slots * Self::SLOT_BYTES as u64)?;

        let step = SLOTS_PER_READ * Self::SLOT_BYTES as u64;
        for at in (0..old.len()).step_by(step as usize) {
            let mut slots = vec![0; step.min(old.len() - at) as usize];
            old.read_at(at, &mut slots)?;
            for slot in slots.chunks(Self::SLOT_BYTES) {
                if let Some(key) = slot.first_chunk().filter(|key| **key != [0; KEY_BYTES]) {
                    let (at, _) = self.find(key)?;
                    self.slots.write_at(at, slot)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::raw;

    #[test]
    fn table_keeps_its_entries_when_it_grows_and_moves_to_disk() {
        let cid = |n: u32| raw(&n.to_le_bytes()).cid;
        let mut table = Table::<4>::new(4096);
        for n in 0..5000 {
            assert!(table.insert(&cid(n), n.to_le_bytes()).unwrap());
        }
        assert!(!table.insert(&cid(7), [9; 4]).unwrap());
        for n in 0..6000_u32 {
            let expected = if n == 7 {
                Some([9; 4])
            } else {
                (n < 5000).then(|| n.to_le_bytes())
            };
            assert_eq!(table.get(&cid(n)).unwrap(), expected);
        }
    }
}
