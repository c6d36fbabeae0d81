//! Compares the entries of two directories. Shards that both have are not read.

use std::collections::HashMap;

use cluster_types::Cid;

use super::directory::{Directory, Item, MemoryBudget, read};
use super::editor::{Editor, Entries};
use crate::hamt::{self, Listed};
use crate::pb;
use crate::read::Error;
use crate::unixfs::Kind;

/// A HAMT has no more levels, because each takes at least three bits of a 64-bit hash.
const MAX_LEVELS: usize = 21;

impl Editor {
    /// Returns the entries of the directory `own` that `other` lacks, or has with other content.
    pub async fn only_in(&self, own: Cid, other: Cid) -> Result<Entries, Error> {
        if own == other {
            return Ok(Entries::new());
        }

        self.source().record_progress();
        let own_root = read(self.source(), own).await?;
        let other_root = read(self.source(), other).await?;
        let budget = &mut MemoryBudget::default();
        if own_root.kind == Kind::Hamt && other_root.kind == Kind::Hamt {
            if own_root.fanout == other_root.fanout {
                return self.compare_shards(own, other, own_root.fanout).await;
            }
        } else if other_root.kind == Kind::Hamt {
            let entries = self.load(own, budget).await?;
            return self.look_up_each(entries, other).await;
        }

        let mut entries = self.load(own, budget).await?;
        remove_equal(&mut entries, self.load(other, budget).await?);
        Ok(entries)
    }

    /// Returns all entries of a directory.
    pub async fn entries(&self, directory: Cid) -> Result<Entries, Error> {
        self.load(directory, &mut MemoryBudget::default()).await
    }

    async fn load(&self, directory: Cid, budget: &mut MemoryBudget) -> Result<Entries, Error> {
        self.source().record_progress();
        let loaded = Directory::read(self.source(), directory, budget).await?;
        let entries = loaded.entries.into_iter();
        Ok(entries
            .map(|entry| {
                let item = Item {
                    cid: entry.cid,
                    tsize: entry.tsize,
                };
                (entry.name, item)
            })
            .collect())
    }

    /// Returns those of `entries` that a sharded directory lacks.
    async fn look_up_each(&self, entries: Entries, sharded: Cid) -> Result<Entries, Error> {
        let mut lacking = Entries::new();
        for (name, item) in entries {
            let found = self.child(sharded, &name).await?;
            if found.is_none_or(|found| found.cid != item.cid) {
                lacking.insert(name, item);
            }
        }
        Ok(lacking)
    }

    async fn compare_shards(&self, own: Cid, other: Cid, fanout: u64) -> Result<Entries, Error> {
        let budget = &mut MemoryBudget::default();
        let mut lacking = Entries::new();
        let mut pending = vec![(own, other, 1)];

        while let Some((own, other, level)) = pending.pop() {
            if level > MAX_LEVELS {
                return Err(Error::Decode(hamt::TooDeep.into()));
            }

            let mut other_slots = self.slots(other, fanout).await?;
            for (slot, own) in self.slots(own, fanout).await? {
                match (own, other_slots.remove(&slot)) {
                    (Listed::Node(own), Some(Listed::Node(other))) if own == other => {}
                    (Listed::Node(own), Some(Listed::Node(other))) => {
                        budget.spend(size_of::<Cid>())?;
                        pending.push((own, other, level + 1));
                    }
                    (own, other) => {
                        let mut entries = self.entries_in_slot(own, budget).await?;
                        if let Some(other) = other {
                            remove_equal(&mut entries, self.entries_in_slot(other, budget).await?);
                        }
                        budget.spend(entries.len() * size_of::<Item>())?;
                        lacking.extend(entries);
                    }
                }
            }
        }
        Ok(lacking)
    }

    /// Returns the links of a shard by the prefixes of their names.
    async fn slots(&self, shard: Cid, fanout: u64) -> Result<HashMap<Vec<u8>, Listed>, Error> {
        self.source().record_progress();
        let width = hamt::prefix_len(fanout);
        let decoded = self.source().decode(shard, move |block| {
            let mut slots = HashMap::new();
            pb::each_link(&block, |link| {
                let slot = link.name.get(..width).unwrap_or_default().to_vec();
                slots.insert(slot, hamt::listed(link, fanout)?);
                Ok(())
            })?;
            Ok(slots)
        });
        decoded.await
    }

    async fn entries_in_slot(
        &self,
        slot: Listed,
        budget: &mut MemoryBudget,
    ) -> Result<Entries, Error> {
        match slot {
            Listed::Node(shard) => self.load(shard, budget).await,
            Listed::Entry(link) => {
                let item = Item {
                    cid: link.cid,
                    tsize: link.tsize,
                };
                Ok(Entries::from([(link.name, item)]))
            }
        }
    }
}

fn remove_equal(entries: &mut Entries, others: Entries) {
    for (name, other) in others {
        if entries.get(&name).is_some_and(|own| own.cid == other.cid) {
            entries.remove(&name);
        }
    }
}
