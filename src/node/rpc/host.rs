//! Connects the UnixFS importer to the node's repository, for `add`.

use std::sync::Arc;

use async_trait::async_trait;
use blockstore::lease::Lease;
use blockstore::{Pin, PinKind};
use cluster_types::{Cid, PeerId, Pin as ClusterPin, PinOptions};
use ipld::adder;
use ipld::adder::{Batch, Hold, Host};
use tokio::sync::{mpsc, oneshot};

use crate::{Core, blocking};

/// Total size up to which queued blocks are merged into one write, so that they share a disk sync.
const WRITE_BYTES: usize = 8 << 20;

/// Importer backend that stores blocks and pins in the node's repository.
pub(super) struct NodeHost {
    core: Arc<Core>,
    peer: PeerId,
    name: String,
    /// Protects the imported blocks from garbage collection until they are pinned.
    _lease: Lease,
}

impl NodeHost {
    /// Creates an importer backend whose pins are called `name`.
    pub(super) fn new(core: Arc<Core>, name: String) -> Self {
        let peer = core.keypair.public().to_peer_id();
        Self {
            peer,
            name,
            _lease: core.repo.leases().acquire(None),
            core,
        }
    }
}

#[async_trait]
impl Host for NodeHost {
    fn local_peer(&self) -> PeerId {
        self.peer
    }

    async fn allocate(&self, _options: &PinOptions) -> Result<Vec<PeerId>, adder::Error> {
        Ok(vec![self.peer])
    }

    async fn put_blocks(
        &self,
        _destinations: &[PeerId],
        _hold: Option<Arc<dyn Hold>>,
        mut blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), adder::Error> {
        while let Some(mut batch) = blocks.recv().await {
            let mut n_bytes: usize = batch.iter().map(|block| block.data.len()).sum();
            while n_bytes < WRITE_BYTES
                && let Ok(more) = blocks.try_recv()
            {
                n_bytes += more.iter().map(|block| block.data.len()).sum::<usize>();
                batch.extend(more);
            }

            let repo = self.core.repo.clone();
            let cids: Vec<Cid> = batch.iter().map(|block| block.cid).collect();
            blocking(move || Ok(repo.put(&batch)?))
                .await
                .map_err(failed)?;
            self.core.stored(&cids);
        }
        Ok(())
    }

    async fn pin(&self, pin: ClusterPin) -> Result<ClusterPin, adder::Error> {
        let repo = self.core.repo.clone();
        let cid = pin.cid;
        let stored = Pin {
            kind: PinKind::Recursive,
            name: self.name.clone(),
        };
        blocking(move || Ok(repo.pins().set(cid, stored)?))
            .await
            .map_err(failed)?;

        self.core.provide(&[cid]);
        Ok(pin)
    }

    async fn is_pinned(&self, cid: &Cid) -> Result<bool, adder::Error> {
        let repo = self.core.repo.clone();
        let cid = *cid;
        let pin = blocking(move || Ok(repo.pins().get(&cid)?)).await;
        Ok(pin.map_err(failed)?.is_some())
    }

    /// Does nothing. Only sharded imports create pins that may need a rollback, and the node never
    /// shards.
    fn take_back(&self, _cids: Vec<Cid>) -> oneshot::Receiver<()> {
        let (done, end) = oneshot::channel();
        let _ = done.send(());
        end
    }
}

fn failed(cause: crate::error::Error) -> adder::Error {
    adder::Error::Api(cluster_api::Error::internal(cause.to_string()))
}
