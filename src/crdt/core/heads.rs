//! The heads of the DAG: the merged DAG nodes that have no known child.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cluster_types::Cid;
use store::{KvRead, Table};
use wire::crdt_pb;

use super::{Effects, Error};

/// An in-memory copy of the stored heads and their heights. Every change also emits the matching
/// database write.
#[derive(Debug, Clone, Default)]
pub struct Heads {
    heights: BTreeMap<Vec<u8>, (Cid, u64)>,
}

impl Heads {
    /// Loads the heads of the DAG from the database.
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, Error> {
        let mut heads = Self::default();
        let mut damaged = None;
        view.scan(Table::Heads, b"", None, &mut |multihash, height| {
            let cid = crdt_pb::cid_of_multihash(multihash);
            let height = height.try_into().map(u64::from_be_bytes);
            let (Some(cid), Ok(height)) = (cid, height) else {
                damaged = Some(hex::encode(multihash));
                return ControlFlow::Break(());
            };

            heads.heights.insert(cid.to_bytes(), (cid, height));
            ControlFlow::Continue(())
        })?;

        match damaged {
            Some(head) => Err(Error::Damaged(format!("head {head} cannot be read"))),
            None => Ok(heads),
        }
    }

    /// The heads, sorted by the bytes of their CIDs.
    pub fn list(&self) -> Vec<Cid> {
        self.heights.values().map(|(cid, _)| *cid).collect()
    }

    /// Returns the heads and their heights, sorted by the bytes of their CIDs.
    pub fn heights(&self) -> impl Iterator<Item = (Cid, u64)> {
        self.heights.values().copied()
    }

    /// Returns the height of the highest head, or 0 if there are no heads.
    pub fn max_height(&self) -> u64 {
        self.heights
            .values()
            .map(|(_, height)| *height)
            .max()
            .unwrap_or(0)
    }

    /// Returns whether there are no heads.
    pub fn is_empty(&self) -> bool {
        self.heights.is_empty()
    }

    pub(crate) fn contains(&self, cid: &Cid) -> bool {
        self.heights.contains_key(&cid.to_bytes())
    }

    pub(super) fn add(&mut self, cid: Cid, height: u64, effects: &mut Effects) {
        self.heights.insert(cid.to_bytes(), (cid, height));
        effects.put(
            Table::Heads,
            cid.hash().to_bytes(),
            height.to_be_bytes().to_vec(),
        );
    }

    pub(super) fn remove(&mut self, cid: &Cid, effects: &mut Effects) {
        if self.heights.remove(&cid.to_bytes()).is_some() {
            effects.delete(Table::Heads, cid.hash().to_bytes());
        }
    }
}
