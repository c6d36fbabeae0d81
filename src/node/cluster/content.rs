//! Decides whether a block is the cluster's content, and finds the pin that contains it.

use std::collections::HashMap;
use std::sync::Arc;

use base::task::Tasks;
use blockstore::Repo;
use cluster_types::{Cid, Pin, PinType};
use futures::StreamExt as _;
use ipld::read::walk::Fingerprint;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Cluster;
use super::parents::{ParentIndex, Table, to_v1};
use super::protocol::Message;
use crate::blocking;
use crate::error::Error;

/// Number of blocks in each of the two generations of [`Confirmed`]. Both together take about 7 MB.
const GENERATION: usize = 100_000;

/// Maximum number of concurrent searches in the local index, and of concurrent searches among the
/// members.
const MAX_LOCAL_SEARCHES: usize = 16;
const MAX_REMOTE_SEARCHES: usize = 128;

/// The codecs under which a block may be pinned if a client asks for its bytes with the raw codec.
const CODECS: [u64; 4] = [ipld::RAW, ipld::DAG_PB, ipld::DAG_CBOR, ipld::DAG_JSON];

/// The relation of a block to the pinset.
#[derive(Debug)]
pub(crate) enum Ownership {
    /// The block and everything below it is part of this pin.
    Dag(Box<Pin>),
    /// The block has this direct pin, which does not cover its links.
    Block(Box<Pin>),
    Foreign,
    /// No pin was found, but a member is still starting or indexing its pins.
    Unknown,
}

/// Finds the pins of blocks. Clones share their state.
#[derive(Clone)]
pub(crate) struct Content(Arc<Inner>);

struct Inner {
    cluster: Cluster,
    repo: Repo,
    index: Arc<ParentIndex>,
    confirmed: Mutex<Confirmed>,
    local_searches: Semaphore,
    remote_searches: Semaphore,
}

/// Recently used blocks, each with the root of a DAG that contains it. If the newer generation is
/// full, the older one is dropped.
#[derive(Default)]
struct Confirmed {
    newer: HashMap<Fingerprint, Arc<Cid>>,
    older: HashMap<Fingerprint, Arc<Cid>>,
}

impl Confirmed {
    fn insert(&mut self, block: Fingerprint, root: Arc<Cid>) {
        if self.newer.len() >= GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(block, root);
    }

    fn get(&mut self, block: Fingerprint) -> Option<Cid> {
        if let Some(root) = self.older.remove(&block)
            && !self.newer.contains_key(&block)
        {
            self.insert(block, root);
        }

        self.newer.get(&block).map(|root| **root)
    }
}

/// Returns whether a pin stands for a whole DAG. The root of sharded content has the depth 0, but
/// its shards hold the DAG.
fn covers_dag(pin: &Pin) -> bool {
    pin.max_depth != 0 || pin.pin_type == PinType::Meta
}

/// Returns the CIDv1s under which a requested block may be known. Another codec is tried only for a
/// raw request, because the same bytes have other links under another codec.
fn aliases(cid: &Cid) -> Vec<Cid> {
    match cid.codec() {
        ipld::RAW => CODECS.map(|codec| Cid::new_v1(codec, *cid.hash())).to_vec(),
        _ => vec![to_v1(cid)],
    }
}

impl Content {
    pub(crate) fn new(cluster: Cluster, repo: Repo) -> Self {
        Self(Arc::new(Inner {
            cluster,
            repo,
            index: Arc::default(),
            confirmed: Mutex::default(),
            local_searches: Semaphore::new(MAX_LOCAL_SEARCHES),
            remote_searches: Semaphore::new(MAX_REMOTE_SEARCHES),
        }))
    }

    /// Starts the task that indexes the local pins. Unless `is_eager` is set, it waits for the
    /// first search.
    pub(super) fn start(&self, is_eager: bool, tasks: &Tasks) {
        tasks.spawn_until_stopped(
            "pin index",
            Arc::clone(&self.0.index).run(self.0.repo.clone(), is_eager),
        );
    }

    /// Finds the pin that contains a block. If `is_offline` is set, the other members are not
    /// asked.
    pub(crate) async fn owner(&self, cid: Cid, is_offline: bool) -> Result<Ownership, Error> {
        if !self.0.cluster.is_ready() {
            return Ok(Ownership::Unknown);
        }

        let direct = match self.read(move |inner| inner.known_pin(&cid)).await? {
            Some(pin) if covers_dag(&pin) => return Ok(Ownership::Dag(Box::new(pin))),
            direct => direct,
        };

        let mut found = match self.0.index.current().await {
            Some(table) => {
                let pin = self
                    .read(move |inner| inner.pin_above(&table, &cid))
                    .await?;
                pin.map_or(Ownership::Foreign, |pin| Ownership::Dag(Box::new(pin)))
            }
            None => Ownership::Unknown,
        };

        if !is_offline && !matches!(found, Ownership::Dag(_)) {
            match self.ask_members(cid).await? {
                Ownership::Foreign => {}
                other => found = other,
            }
        }

        if let Ownership::Dag(pin) = &found {
            self.confirm(pin.cid, &[cid]);
            return Ok(found);
        }

        Ok(match direct {
            Some(pin) => Ownership::Block(Box::new(pin)),
            None => found,
        })
    }

    /// Remembers that blocks are part of the DAG at `root`.
    pub(super) fn confirm(&self, root: Cid, blocks: &[Cid]) {
        let blocks: Vec<_> = blocks
            .iter()
            .map(|cid| Fingerprint::of(&to_v1(cid)))
            .collect();
        let root = Arc::new(root);

        let mut confirmed = self.0.confirmed.lock();
        for block in blocks {
            confirmed.insert(block, Arc::clone(&root));
        }
    }

    async fn ask_members(&self, cid: Cid) -> Result<Ownership, Error> {
        let _permit = self
            .0
            .remote_searches
            .acquire()
            .await
            .map_err(|_| Error::Stopped)?;

        let mut responses = self.0.cluster.ask_members(Message::FindPin(cid));
        let mut found = Ownership::Foreign;
        while let Some(response) = responses.next().await {
            match response {
                Message::Pin(root) => {
                    if let Some(pin) = self.read(move |inner| inner.dag_pin(&root)).await? {
                        return Ok(Ownership::Dag(Box::new(pin)));
                    }
                }
                Message::Indexing => found = Ownership::Unknown,
                _ => {}
            }
        }

        Ok(found)
    }

    async fn read(
        &self,
        job: impl FnOnce(&Inner) -> Result<Option<Pin>, Error> + Send + 'static,
    ) -> Result<Option<Pin>, Error> {
        let _permit = self
            .0
            .local_searches
            .acquire()
            .await
            .map_err(|_| Error::Stopped)?;

        let inner = Arc::clone(&self.0);
        blocking(move || job(&inner)).await
    }
}

/// These functions perform blocking I/O.
impl Inner {
    /// Returns the pins of a CID in both of its versions.
    fn pins(&self, cid: &Cid) -> Result<Vec<Pin>, Error> {
        let v0 = Cid::new_v0(*cid.hash())
            .ok()
            .filter(|_| cid.codec() == ipld::DAG_PB);
        let versions = [to_v1(cid)].into_iter().chain(v0);
        versions
            .filter_map(|cid| self.cluster.pin(&self.repo, &cid).transpose())
            .collect()
    }

    fn dag_pin(&self, root: &Cid) -> Result<Option<Pin>, Error> {
        Ok(self.pins(root)?.into_iter().find(covers_dag))
    }

    /// Returns a pin that contains a block and is known without a search. A direct pin is the last
    /// choice.
    fn known_pin(&self, cid: &Cid) -> Result<Option<Pin>, Error> {
        let mut direct = None;
        for cid in aliases(cid) {
            for pin in self.pins(&cid)? {
                if covers_dag(&pin) {
                    return Ok(Some(pin));
                }
                direct = Some(pin);
            }

            let root = self.confirmed.lock().get(Fingerprint::of(&cid));
            if let Some(root) = root
                && let Some(pin) = self.dag_pin(&root)?
            {
                return Ok(Some(pin));
            }
        }

        Ok(direct)
    }

    fn pin_above(&self, table: &Table, cid: &Cid) -> Result<Option<Pin>, Error> {
        for alias in aliases(cid) {
            if let Some(pin) = table.find_ancestor(&alias, |parent| self.dag_pin(parent))? {
                return Ok(Some(pin));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{block, block_with_codec};

    #[test]
    fn confirmed_blocks_are_bounded_and_used_ones_stay() {
        let mut confirmed = Confirmed::default();
        let root = Arc::new(block(b"root").cid);
        let of = |n: usize| Fingerprint::of(&Cid::new_v1(n as u64, *root.hash()));
        for n in 0..3 * GENERATION {
            confirmed.insert(of(n), Arc::clone(&root));
            assert!(n % 1000 > 0 || confirmed.get(of(0)).is_some());
        }
        assert!(confirmed.newer.len() + confirmed.older.len() <= 2 * GENERATION);
        assert_eq!(confirmed.get(of(1)), None);
    }

    #[test]
    fn only_a_raw_request_matches_other_codecs() {
        let raw = block(b"a").cid;
        let node = block_with_codec(ipld::DAG_PB, b"a").cid;
        assert!(aliases(&raw).contains(&node));
        assert_eq!(aliases(&Cid::new_v0(*node.hash()).unwrap()), [node]);
    }
}
