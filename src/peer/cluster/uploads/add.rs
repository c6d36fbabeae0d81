//! Adding content: runs the importer on an upload and implements the importer's `Host` trait for this peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base::memory::Memory;
use base::task::Tasks;
use cluster_compat::api;
use cluster_compat::api::{Items, LocalBlocks, Upload};
use cluster_compat::go::time::Time;
use cluster_compat::types::{
    AddParams, Cid, ImportEvent, ImportOptions, Owner, PeerId, Pin, PinOptions, PinType, Token,
};
use futures::{StreamExt as _, stream};
use ipld::adder;
use ipld::adder::{Batch, Error, Host, import_with};
use kubo::AwaitedPins;
use net::{SharedNetwork, rpc};
use state::Pinset;
use state::consensus::Consensus;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{info, warn};
use tracker::Tracker;
use wire::crdt_pb::SNAPSHOT_PROTOCOL;

use super::blocks::BlockSender;
use super::ingest::Ingest;
use crate::cluster::handles::Handles;
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::pins::sharded::{ShardedPins, larger_factors};
use crate::cluster::with_memory;
use crate::cluster::writes::callers::add_only_token;
use crate::cluster::writes::owners::PinOwners;
use crate::cluster::writes::writer::{PinWriter, Source, check_size};

/// Imports uploads and pins their roots.
pub(crate) struct Uploads {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    ipfs: kubo::Client,
    tracker: Tracker,
    memory: Memory,
    tasks: Tasks,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    shards: Arc<ShardedPins>,
    writer: Arc<PinWriter>,
    owners: Arc<PinOwners>,
    connect_daemons: Arc<Notify>,
    block_sender: Arc<BlockSender>,
}

impl Uploads {
    pub(crate) fn new(
        handles: &Handles,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        shards: &Arc<ShardedPins>,
        writer: &Arc<PinWriter>,
        owners: &Arc<PinOwners>,
        block_sender: &Arc<BlockSender>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            memory: handles.memory.clone(),
            tasks: handles.tasks.clone(),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            shards: Arc::clone(shards),
            writer: Arc::clone(writer),
            owners: Arc::clone(owners),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            block_sender: Arc::clone(block_sender),
        })
    }

    /// Imports an upload. The blocks go to the allocated peers, and the root is pinned at the end. `proxied` is set
    /// for an upload through the IPFS proxy, which keeps the options of an existing pin.
    pub(crate) fn add(
        self: &Arc<Self>,
        params: AddParams,
        options: ImportOptions,
        proxied: Option<LocalBlocks>,
        upload: Box<dyn Upload>,
        caller: Option<Arc<Token>>,
    ) -> Items<ImportEvent> {
        if let Err(refusal) = check_size(&Pin::with_options(Cid::default(), params.options.clone())) {
            return stream::iter([Err(refusal)]).boxed();
        }
        let host = UploadHost { uploads: Arc::clone(self), caller, proxied };
        with_memory(&self.memory, adder::memory_of(&params), move || {
            import_with(params, options, upload, Arc::new(host)).map(|item| item.map_err(Into::into)).boxed()
        })
    }
}

/// This peer's IPFS daemon as a destination for the blocks of an upload.
struct LocalDestination {
    ipfs: kubo::Client,
    tracker: Tracker,
    ingest: Ingest,
    /// Whether some blocks were stored by no other destination.
    is_alone: AtomicBool,
    pinset: Pinset,
    /// Whether the upload uses a token with the `add` scope. Such a token must not change existing pins, even in the
    /// IPFS daemon.
    is_add_only: bool,
}

impl LocalDestination {
    /// Protects an upload's blocks with a temporary pin, then pins each of the `new` roots whose DAG is complete. This
    /// is used instead of `dag/import` if a root may lack blocks or is already pinned, because Kubo would drop and
    /// recreate an existing pin.
    async fn protect_blocks(&self, roots: &[Cid], new: &[Cid]) -> Result<(), kubo::Error> {
        let protected = self.ingest.keep_until(AwaitedPins { cids: roots, is_remote: false }).await?;
        for root in new {
            if let Err(cause) = self.ipfs.pin_offline(root, -1).await {
                info!(target: "adder", "{root} is incomplete, and the missing blocks will be fetched: {cause}");
            }
        }
        protected.submitted();
        Ok(())
    }

    /// Handles a failure to protect the blocks in the local daemon. The upload fails unless another
    /// destination has stored them.
    fn on_protection_failure(&self, cause: &kubo::Error) -> Result<(), Error> {
        if self.is_alone.load(Ordering::Relaxed) {
            let text = format!("the daemon does not hold what was added: {cause}");
            return Err(Error::Api(api::Error::internal(text)));
        }
        warn!(target: "adder", "the daemon does not hold what was added, others do: {cause}");
        Ok(())
    }
}

/// The temporary pin that protects an upload until its cluster pin is submitted. It is `None` if the local daemon
/// failed and only other destinations have the blocks.
struct TempPinGuard(Option<kubo::TempPinGuard>);

impl adder::Guard for TempPinGuard {
    fn submitted(self: Box<Self>) {
        if let Some(protected) = self.0 {
            protected.submitted();
        }
    }
}

#[async_trait]
impl adder::Hold for LocalDestination {
    async fn store(&self, blocks: mpsc::Receiver<Batch>) -> Result<(), String> {
        self.ingest.store(blocks).await.map_err(|cause| cause.to_string())
    }

    fn on_only_replica(&self) {
        self.is_alone.store(true, Ordering::Relaxed);
    }

    async fn keep(&self, roots: &[Cid], may_lack: bool) -> Result<Vec<Cid>, Error> {
        let may_change = |root: &Cid| !self.is_add_only || matches!(self.pinset.contains(root), Ok(false));
        let n_pins = self.pinset.len().ok().and_then(|n_pins| usize::try_from(n_pins).ok());
        let candidates = roots.iter().copied().filter(may_change).collect();
        let new = self.ipfs.unpinned_among(candidates, n_pins.unwrap_or(usize::MAX)).await;
        let protected = match may_lack || new.len() < roots.len() {
            true => self.protect_blocks(roots, &new).await,
            false => self.tracker.protect_with(roots, self.ingest.pin_roots(roots)).await,
        };
        protected.or_else(|cause| self.on_protection_failure(&cause))?;
        Ok(new)
    }

    async fn keep_until(&self, pin: Cid) -> Result<Box<dyn adder::Guard>, Error> {
        match self.ingest.keep_until(AwaitedPins { cids: &[pin], is_remote: false }).await {
            Ok(protected) => Ok(Box::new(TempPinGuard(Some(protected)))),
            Err(cause) => self
                .on_protection_failure(&cause)
                .map(|()| Box::new(TempPinGuard(None)) as Box<dyn adder::Guard>),
        }
    }
}

/// The importer's view of this peer during one upload.
struct UploadHost {
    uploads: Arc<Uploads>,
    /// The scoped token of the request, if any.
    caller: Option<Arc<Token>>,
    /// The role of the local daemon, if the upload came through the IPFS proxy.
    proxied: Option<LocalBlocks>,
}

#[async_trait]
impl Host for UploadHost {
    fn local_peer(&self) -> PeerId {
        self.uploads.peer
    }

    async fn allocate(&self, options: &PinOptions) -> Result<Vec<PeerId>, Error> {
        let Uploads { peer, allocator, connect_daemons, .. } = &*self.uploads;
        let without_self = match self.proxied {
            Some(LocalBlocks::Only) => return Ok(vec![allocator.local_destination()?]),
            Some(LocalBlocks::Never) => allocator.allocate_blocks(options, &[*peer]).await.ok(),
            _ => None,
        };
        // The client may read the content through the local daemon next, and a destination that fails must fetch it.
        connect_daemons.notify_one();
        match without_self {
            Some(peers) => Ok(peers),
            None => Ok(allocator.allocate_blocks(options, &[]).await?),
        }
    }

    async fn put_blocks(
        &self,
        destinations: &[PeerId],
        hold: Option<Arc<dyn adder::Hold>>,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Error> {
        let mut destinations = destinations.to_vec();
        if hold.is_some() && !destinations.contains(&self.uploads.peer) {
            destinations.push(self.uploads.peer);
        }
        self.uploads.block_sender.stream_blocks(destinations, hold, blocks).await
    }

    fn hold(&self, destinations: &[PeerId]) -> Option<Arc<dyn adder::Hold>> {
        // Go peers do not protect received blocks from garbage collection. If all destinations are Go peers, this peer
        // keeps a replica until they have pinned the content.
        let network = &self.uploads.network;
        let is_go =
            |peer: &PeerId| network.speaks(peer, rpc::PROTOCOL) && !network.speaks(peer, SNAPSHOT_PROTOCOL);
        let has_only_go_peers = self.uploads.consensus.kind() == "crdt"
            && self.proxied != Some(LocalBlocks::Never)
            && !destinations.is_empty()
            && destinations.iter().all(is_go);
        if !destinations.contains(&self.uploads.peer)
            && !has_only_go_peers
            && self.proxied != Some(LocalBlocks::Always)
        {
            return None;
        }
        let ipfs = self.uploads.ipfs.clone();
        let ingest = Ingest::new(ipfs.clone(), self.uploads.tasks.clone());
        Some(Arc::new(LocalDestination {
            ipfs,
            tracker: self.uploads.tracker.clone(),
            ingest,
            is_alone: AtomicBool::new(false),
            pinset: self.uploads.consensus.pinset(),
            is_add_only: add_only_token(self.caller.as_deref()).is_some(),
        }))
    }

    fn let_go(&self, roots: Vec<Cid>) {
        let (uploads, stop) = (Arc::clone(&self.uploads), self.uploads.tasks.token());
        self.uploads.tasks.spawn("letting go what was not pinned", async move {
            // A pinset write that was reported as failed may still take effect, so wait for pending writes before
            // releasing the content. This daemon may have the only replica.
            tokio::select! {
                biased;
                () = uploads.consensus.wait_for_pending_writes() => {}
                () = stop.cancelled() => return,
            }
            for root in roots {
                uploads.ipfs.on_unpinned(&root);
                uploads.tracker.unprotect(&root).await;
            }
        });
    }

    async fn pin(&self, mut pin: Pin) -> Result<Pin, Error> {
        if pin.pin_type == PinType::Shard
            && let Some(shared) =
                self.uploads.reader.get_local(&pin.cid)?.filter(|stored| stored.pin_type == PinType::Shard)
        {
            // Another sharded pin may use the same shard, so the shard's replication factors must not decrease.
            self.uploads.allocator.apply_default_factors(&mut pin);
            let factors = larger_factors(&pin.options, &shared.options);
            if factors.1 != pin.options.replication_factor_max {
                pin.allocations = shared.allocations;
            }
            (pin.options.replication_factor_min, pin.options.replication_factor_max) = factors;
            if pin.options.expire_at != shared.options.expire_at {
                pin.options.expire_at = Time::ZERO;
            }
        }
        if pin.pin_type == PinType::Data && self.proxied.is_some() {
            return Ok(self
                .uploads
                .owners
                .pin(pin, &Owner::User, Source::Upload, self.caller.as_deref())
                .await?);
        }
        if pin.pin_type != PinType::Meta {
            return Ok(self.uploads.writer.submit(pin, Source::Upload, self.caller.as_deref()).await?);
        }
        let before = self.uploads.reader.get_local(&pin.cid)?;
        let pin = self.uploads.writer.submit(pin, Source::Upload, self.caller.as_deref()).await?;
        if let Some(before) = before
            && let Err(cause) = self.uploads.shards.replace_meta(&before, &pin).await
        {
            warn!(target: "adder", "the old shards of {} stay pinned: {}", pin.cid, cause.message);
        }
        Ok(pin)
    }

    async fn is_pinned(&self, cid: &Cid) -> Result<bool, Error> {
        // The pinset must be up to date for this read. A failed upload is rolled back by unpinning every CID that was
        // reported here as not pinned, so an outdated result could remove an existing pin.
        Ok(self.uploads.reader.get_current(cid).await?.is_some())
    }

    fn take_back(&self, cids: Vec<Cid>) -> oneshot::Receiver<()> {
        let (done, end) = oneshot::channel();
        let uploads = Arc::clone(&self.uploads);
        self.uploads.tasks.spawn("taking back the pins of a failed add", async move {
            let mut done = Some(done);
            if uploads.consensus.health(false).await.is_some_and(|raft| raft.leader.is_none()) {
                // Without a Raft leader each unpin would time out, so the client gets its error without waiting for the
                // rollback.
                done = None;
            }
            for cid in cids {
                info!(target: "adder", "unpinning {cid}: its add has failed");
                let pin = uploads.reader.get_local(&cid).ok().flatten().unwrap_or_else(|| Pin::new(cid));
                if let Err(cause) = uploads.consensus.log_unpin(pin).await {
                    warn!(target: "adder", "{cid} of a failed add stays pinned: {cause}");
                    done = None;
                }
                uploads.ipfs.on_unpinned(&cid);
            }
            // The receiver is closed if the import was cancelled.
            let _ = done.map(|done| done.send(()));
        });
        end
    }
}
