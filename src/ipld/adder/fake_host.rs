//! A fake `Host` for tests. It records blocks and pins in memory and can simulate failing
//! destinations.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Cid, PeerId, Pin, PinOptions};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use super::{Batch, Error, Hold, Host};

/// How the fake destination handles blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Accepts,
    /// The fake peer fails after receiving the first batch of blocks.
    Fails,
    /// The destination never reads a block and never finishes.
    Stalls,
}

/// A [`Host`] that records what an import sends and pins.
pub(super) struct FakeHost {
    local: PeerId,
    allocations: Vec<PeerId>,
    destination: Destination,
    recorded: Mutex<Recorded>,
}

#[derive(Default)]
pub(super) struct Recorded {
    pub(super) blocks: HashMap<Cid, Bytes>,
    /// CIDs of all blocks in arrival order.
    pub(super) puts: Vec<Cid>,
    /// CIDs of the blocks that were flagged as redundant, which need no protection from garbage
    /// collection.
    pub(super) spare: HashSet<Cid>,
    /// Destinations of the most recent transfer.
    pub(super) destinations: Vec<PeerId>,
    pub(super) all_destinations: Vec<Vec<PeerId>>,
    /// Number of blocks that had arrived when each transfer began.
    pub(super) starts: Vec<usize>,
    pub(super) pins: Vec<Pin>,
    pub(super) rolled_back: Vec<Cid>,
    pub(super) is_put_dropped: bool,
}

/// Returns a test peer ID derived from `n`.
pub(super) fn peer(n: u8) -> PeerId {
    let digest = multihash::Multihash::wrap(0, &[n; 38]).unwrap();
    PeerId::from_multihash(digest).unwrap()
}

impl FakeHost {
    pub(super) fn new() -> Self {
        Self::with(Destination::Accepts, vec![peer(1)])
    }

    pub(super) fn with(destination: Destination, allocations: Vec<PeerId>) -> Self {
        Self {
            local: peer(9),
            allocations,
            destination,
            recorded: Mutex::default(),
        }
    }

    pub(super) fn recorded(&self) -> MutexGuard<'_, Recorded> {
        self.recorded.lock()
    }

    /// Asserts that every block of the DAG under `root` was received.
    #[track_caller]
    pub(super) fn assert_complete(&self, root: Cid) {
        let recorded = self.recorded();
        let mut todo = vec![root];
        while let Some(cid) = todo.pop() {
            let inlined =
                (cid.hash().code() == crate::names::IDENTITY).then(|| cid.hash().digest());
            let data = inlined.or(recorded.blocks.get(&cid).map(|data| &data[..]));
            let data = data.unwrap_or_else(|| panic!("{cid} was not put"));
            if cid.codec() == 0x70 {
                todo.extend(links(data));
            }
        }
    }
}

/// Returns the CIDs that a dag-pb node links to.
pub(super) fn links(mut node: &[u8]) -> Vec<Cid> {
    fn field<'a>(bytes: &mut &'a [u8]) -> (u8, &'a [u8]) {
        let tag = bytes[0];
        let (len, rest) = unsigned_varint::decode::usize(&bytes[1..]).unwrap();
        let (value, rest) = rest.split_at(len);
        *bytes = rest;
        (tag, value)
    }
    let mut cids = Vec::new();
    while !node.is_empty() {
        let (tag, mut value) = field(&mut node);
        if tag == 0x12 {
            let (tag, hash) = field(&mut value);
            assert_eq!(tag, 0x0a, "the hash of a link comes first");
            cids.push(Cid::try_from(hash).unwrap());
        }
    }
    cids
}

struct OnDrop<'a>(&'a FakeHost);

impl Drop for OnDrop<'_> {
    fn drop(&mut self) {
        self.0.recorded().is_put_dropped = true;
    }
}

#[async_trait]
impl Host for FakeHost {
    fn local_peer(&self) -> PeerId {
        self.local
    }

    async fn allocate(&self, _: &PinOptions) -> Result<Vec<PeerId>, Error> {
        Ok(self.allocations.clone())
    }

    async fn put_blocks(
        &self,
        destinations: &[PeerId],
        _: Option<Arc<dyn Hold>>,
        mut blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Error> {
        let _guard = OnDrop(self);
        {
            let mut recorded = self.recorded();
            let n_puts = recorded.puts.len();
            recorded.starts.push(n_puts);
            recorded.destinations = destinations.to_vec();
            recorded.all_destinations.push(destinations.to_vec());
        }
        match self.destination {
            Destination::Accepts => {
                while let Some(batch) = blocks.recv().await {
                    let mut recorded = self.recorded();
                    for block in batch {
                        recorded.puts.push(block.cid);
                        if block.is_spare {
                            recorded.spare.insert(block.cid);
                        }
                        recorded.blocks.insert(block.cid, block.data);
                    }
                }
                Ok(())
            }
            Destination::Fails => {
                blocks.recv().await;
                Err(Error::AllDestinationsFailed(String::new()))
            }
            Destination::Stalls => std::future::pending().await,
        }
    }

    async fn pin(&self, pin: Pin) -> Result<Pin, Error> {
        self.recorded().pins.push(pin.clone());
        Ok(pin)
    }

    async fn is_pinned(&self, cid: &Cid) -> Result<bool, Error> {
        Ok(self.recorded().pins.iter().any(|pin| pin.cid == *cid))
    }

    fn take_back(&self, cids: Vec<Cid>) -> oneshot::Receiver<()> {
        let (done, end) = oneshot::channel();
        let mut recorded = self.recorded();
        recorded.pins.retain(|pin| !cids.contains(&pin.cid));
        recorded.rolled_back.extend(cids);
        let _ = done.send(());
        end
    }
}
