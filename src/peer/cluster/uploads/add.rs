//! Adding content: runs the importer on an upload and implements the importer's `Host` trait for
//! this peer.

mod restore;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base::memory::Memory;
use base::task::Tasks;
use cluster_compat::api;
use cluster_compat::api::{ErrorKind, Items, LocalBlocks, Upload};
use cluster_compat::types::{
    AddParams, Cid, FileInfo, ImportEvent, ImportOptions, MAX_FILE_NAMES, Party, PeerId, Pin,
    PinOptions, PinType,
};
use futures::{StreamExt as _, stream};
use ipld::adder;
use ipld::adder::{Batch, Error, Host, import_with};
use kubo::AwaitedPins;
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{info, warn};
use tracker::Tracker;
use wire::crdt_pb::SNAPSHOT_PROTOCOL;

use super::blocks::BlockSender;
use super::ingest::Ingest;
use super::running::RunningUploads;
use crate::cluster::files::Records;
use crate::cluster::handles::Handles;
use crate::cluster::names::draft::Draft;
use crate::cluster::pins::allocate::{PinAllocator, SentBytes};
use crate::cluster::pins::parts;
use crate::cluster::with_memory;
use crate::cluster::writes::protection::Protection;
use crate::cluster::writes::{Change, Options, PinWriter, Request, Source, check_size};

/// Imports uploads and pins their roots.
pub(crate) struct Uploads {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    ipfs: kubo::Client,
    tracker: Tracker,
    memory: Memory,
    tasks: Tasks,
    allocator: Arc<PinAllocator>,
    writer: Arc<PinWriter>,
    connect_daemons: Arc<Notify>,
    block_sender: Arc<BlockSender>,
    records: Arc<Records>,
    pub(crate) running: Arc<RunningUploads>,
}

impl Uploads {
    pub(crate) fn new(
        handles: &Handles,
        allocator: &Arc<PinAllocator>,
        writer: &Arc<PinWriter>,
        block_sender: &Arc<BlockSender>,
        records: &Arc<Records>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            memory: handles.memory.clone(),
            tasks: handles.tasks.clone(),
            allocator: Arc::clone(allocator),
            writer: Arc::clone(writer),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            block_sender: Arc::clone(block_sender),
            records: Arc::clone(records),
            running: Arc::new(RunningUploads::new(handles.peer)),
        })
    }

    /// Imports an upload. The blocks go to the allocated peers, and the root is pinned at the end.
    pub(crate) fn add(
        self: &Arc<Self>,
        params: AddParams,
        options: ImportOptions,
        client: Client,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        if let Err(refusal) = check_size(&Pin::with_options(Cid::default(), params.options.clone()))
        {
            return stream::iter([Err(refusal)]).boxed();
        }
        self.import(params, options, self.host(client), upload)
    }

    fn host(self: &Arc<Self>, client: Client) -> UploadHost {
        UploadHost {
            uploads: Arc::clone(self),
            client,
            party: self.running.begin(),
            sent: Mutex::default(),
            guards: Arc::default(),
            parts: Mutex::default(),
            files: Mutex::default(),
            restored: None,
        }
    }

    fn import(
        &self,
        params: AddParams,
        options: ImportOptions,
        host: UploadHost,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        with_memory(&self.memory, adder::memory_of(&params), move || {
            import_with(params, options, upload, Arc::new(host))
                .map(|item| item.map_err(Into::into))
                .boxed()
        })
    }
}

/// Who uploads, and how the roots are pinned.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) party: Party,
    /// The name of the client's token. Empty if there is none.
    pub(crate) author: String,
    /// Whether the client has a token with the scope `own`.
    pub(crate) is_own_only: bool,
    pub(crate) options: Options,
    /// The role of the local daemon.
    pub(crate) local: LocalBlocks,
    /// The version that claims the root in place of the party, if the upload is published.
    pub(crate) draft: Option<Arc<Draft>>,
}

/// The guards of the roots that the local daemon has and that are not pinned in the cluster yet.
/// The lock is never held across an await.
type Guards = Arc<Mutex<HashMap<Cid, Protection>>>;

/// This peer's IPFS daemon as a destination for the blocks of an upload.
struct LocalDestination {
    uploads: Arc<Uploads>,
    ingest: Ingest,
    /// Whether some blocks were stored by no other destination.
    is_alone: AtomicBool,
    /// Whether a pin must protect the blocks before the response, as in Kubo.
    needs_pin: bool,
    guards: Guards,
}

impl LocalDestination {
    /// Protects the blocks of an upload until the tracker has pinned `roots`.
    async fn protect(&self, roots: &[Cid], may_lack: bool) -> Result<(), kubo::Error> {
        let Uploads {
            ipfs,
            tracker,
            writer,
            consensus,
            ..
        } = &*self.uploads;
        self.guards.lock().extend(
            roots
                .iter()
                .map(|root| (*root, writer.protector.guard(*root))),
        );
        if !may_lack
            && !self.needs_pin
            && self
                .ingest
                .store_in_window(&writer.protector.windows, roots)
                .await?
        {
            roots
                .iter()
                .for_each(|root| tracker.protect_later(&Pin::new(*root)));
            return Ok(());
        }
        // Kubo would drop and recreate an existing pin, and needs long to read a large DAG. It
        // cannot pin a partial one.
        if !may_lack && (self.needs_pin || self.ingest.is_short()) {
            let n_pins = consensus
                .pinset()
                .len()
                .ok()
                .and_then(|n_pins| usize::try_from(n_pins).ok());
            if ipfs
                .unpinned_among(roots.to_vec(), n_pins.unwrap_or(usize::MAX))
                .await
                .len()
                == roots.len()
            {
                self.guards
                    .lock()
                    .values_mut()
                    .for_each(|guard| guard.on_daemon_pin(false));
                return tracker
                    .protect_with(roots, self.ingest.pin_roots(roots))
                    .await;
            }
        }
        self.ingest
            .keep_until(AwaitedPins {
                cids: roots,
                is_remote: false,
            })
            .await?
            .submitted();
        roots
            .iter()
            .for_each(|root| tracker.protect_later(&Pin::new(*root)));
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

/// The temporary pin that protects an upload until its cluster pin is submitted. It is `None` if
/// the local daemon failed and only other destinations have the blocks.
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
        self.ingest
            .store(blocks)
            .await
            .map_err(|cause| cause.to_string())
    }

    fn on_only_replica(&self) {
        self.is_alone.store(true, Ordering::Relaxed);
    }

    async fn keep(&self, roots: &[Cid], may_lack: bool) -> Result<Vec<Cid>, Error> {
        self.protect(roots, may_lack)
            .await
            .or_else(|cause| self.on_protection_failure(&cause))?;
        // The guards undo the pins in the daemon, so the importer has none to undo.
        Ok(Vec::new())
    }

    async fn keep_until(&self, pin: Cid) -> Result<Box<dyn adder::Guard>, Error> {
        match self
            .ingest
            .keep_until(AwaitedPins {
                cids: &[pin],
                is_remote: false,
            })
            .await
        {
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
    client: Client,
    /// The party that claims the parts of a sharded upload until its meta pin is written.
    party: Party,
    /// The bytes of the finished shards. The lock is never held across an await.
    sent: Mutex<SentBytes>,
    guards: Guards,
    /// The parts that have such a claim. The lock is never held across an await.
    parts: Mutex<HashSet<Cid>>,
    /// The descriptions of the roots that are not pinned yet. The lock is never held across an
    /// await.
    files: Mutex<HashMap<Cid, FileInfo>>,
    /// The archived pin that is written for the root, if the upload restores one.
    restored: Option<Pin>,
}

impl UploadHost {
    fn request(&self, cid: Cid, change: Change) -> Request {
        let author = self.client.author.clone();
        let protection = self.guards.lock().remove(&cid);
        Request {
            source: Source::Upload,
            author,
            may_remove: self.client.is_own_only,
            protection,
            ..Request::new(cid, self.client.party.clone(), change)
        }
    }

    async fn write_pin(&self, pin: Pin) -> Result<Pin, Error> {
        let cid = pin.cid;
        if let Some(restored) = &self.restored {
            if cid != restored.cid {
                let text = format!(
                    "the CAR file has the root {cid} instead of {}",
                    restored.cid
                );
                return Err(api::Error::bad_request(text).into());
            }
            let change = Change::Restore(Box::new(Pin {
                allocations: pin.allocations,
                ..restored.clone()
            }));
            return Ok(self.uploads.writer.apply(self.request(cid, change)).await?);
        }
        let change = match pin.pin_type {
            PinType::Meta => return self.pin_meta(pin).await,
            PinType::Shard | PinType::ClusterDag => {
                self.parts.lock().insert(cid);
                for peer in pin
                    .allocations
                    .iter()
                    .flatten()
                    .filter(|_| pin.pin_type == PinType::Shard)
                {
                    *self.sent.lock().entry(*peer).or_default() += pin.options.shard_size;
                }
                Change::ClaimPart(Box::new(pin), self.party.clone())
            }
            _ => Change::Claim(Box::new(pin), self.client.options),
        };
        let request = self.request(cid, change);
        Ok(match &self.client.draft {
            Some(draft) => Box::pin(draft.write(request)).await?,
            None => self.uploads.writer.apply(request).await?,
        })
    }

    /// Writes a meta pin. Then ends the claims of this upload on its parts.
    async fn pin_meta(&self, meta: Pin) -> Result<Pin, Error> {
        let writer = &self.uploads.writer;
        let pin = writer
            .apply(self.request(
                meta.cid,
                Change::Claim(Box::new(meta.clone()), self.client.options),
            ))
            .await?;
        let cleanup = async {
            writer.reader.get_submitted(&meta.cid).await?;
            for cid in writer.shards.parts_of(&meta).await? {
                // If the pin has kept its old shards, the new ones are removed when the upload
                // ends.
                if pin.reference == meta.reference && self.parts.lock().contains(&cid) {
                    writer
                        .apply(Request::new(cid, self.party.clone(), Change::Release))
                        .await?;
                    self.parts.lock().remove(&cid);
                }
            }
            Ok::<_, api::Error>(())
        };
        if let Err(cause) = cleanup.await {
            warn!(target: "adder", "the shards of {} keep the claim of their upload for now: {}", pin.cid, cause.message);
        }
        Ok(pin)
    }
}

impl Drop for UploadHost {
    fn drop(&mut self) {
        let parts: Vec<Cid> = self.parts.lock().iter().copied().collect();
        if !parts.is_empty() {
            drop(self.take_back(parts));
        }
        self.uploads.running.end(&self.party);
    }
}

#[async_trait]
impl Host for UploadHost {
    fn local_peer(&self) -> PeerId {
        self.uploads.peer
    }

    async fn allocate(&self, options: &PinOptions) -> Result<Vec<PeerId>, Error> {
        let Uploads {
            peer,
            allocator,
            connect_daemons,
            ..
        } = &*self.uploads;
        let sent = self.sent.lock().clone();
        let without_self = match self.client.local {
            LocalBlocks::Only => return Ok(vec![allocator.local_destination()?]),
            LocalBlocks::Never => allocator
                .allocate_shard(options, &[*peer], &sent)
                .await
                .ok(),
            _ => None,
        };
        // The client may read the content through the local daemon next, and a destination that
        // fails must fetch it.
        connect_daemons.notify_one();
        match without_self {
            Some(peers) => Ok(peers),
            None => Ok(allocator.allocate_shard(options, &[], &sent).await?),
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
        self.uploads
            .block_sender
            .stream_blocks(destinations, hold, blocks)
            .await
    }

    fn hold(&self, destinations: &[PeerId]) -> Option<Arc<dyn adder::Hold>> {
        // Go peers do not protect received blocks from garbage collection. If all destinations are
        // Go peers, this peer keeps a replica until they have pinned the content.
        let network = &self.uploads.network;
        let is_go = |peer: &PeerId| {
            network.speaks(peer, rpc::PROTOCOL) && !network.speaks(peer, SNAPSHOT_PROTOCOL)
        };
        let has_only_go_peers = self.uploads.consensus.kind() == "crdt"
            && self.client.local != LocalBlocks::Never
            && !destinations.is_empty()
            && destinations.iter().all(is_go);
        if !destinations.contains(&self.uploads.peer)
            && !has_only_go_peers
            && self.client.local != LocalBlocks::Always
        {
            return None;
        }
        let uploads = Arc::clone(&self.uploads);
        Some(Arc::new(LocalDestination {
            ingest: Ingest::new(uploads.ipfs.clone(), uploads.tasks.clone()),
            is_alone: AtomicBool::new(false),
            needs_pin: self.client.options == Options::Merge
                && uploads
                    .writer
                    .protector
                    .is_kubo_mode
                    .load(Ordering::Relaxed),
            guards: Arc::clone(&self.guards),
            uploads,
        }))
    }

    fn isolates_shards(&self) -> bool {
        self.uploads.tracker.has_embedded_node()
    }

    fn check_roots(&self, roots: &[Cid]) -> Result<(), Error> {
        if self.client.draft.is_some() && roots.len() > 1 {
            let text = format!(
                "a version needs one root, not {}; wrap the files in a directory",
                roots.len()
            );
            return Err(api::Error::bad_request(text).into());
        }
        Ok(())
    }

    fn describe(&self, root: Cid, file: FileInfo) {
        let mut files = self.files.lock();
        match files.get_mut(&root) {
            Some(first) if first.other_names.len() < MAX_FILE_NAMES => {
                first.other_names.push(file.name)
            }
            Some(_) => {}
            None => drop(files.insert(root, file)),
        }
    }

    async fn pin(&self, mut pin: Pin) -> Result<Pin, Error> {
        let cid = pin.cid;
        let pinset = self.uploads.consensus.pinset();
        let party = &self.client.party;
        let mut file = self.files.lock().remove(&cid);
        // Everybody sees the file names of a pin. So a restricted party that shares the pin, or
        // that sees only its own claims, has its file name in its claim instead.
        let is_shared = || matches!(pinset.get(&cid), Ok(Some(pin)) if pin.claims().iter().any(|claim| claim.party != *party));
        if let Some(file) = &mut file
            && self.client.draft.is_none()
            && (self.client.is_own_only || party.is_restricted() && is_shared())
        {
            let name = std::mem::take(&mut file.name);
            file.other_names.clear();
            if pin.options.name.is_empty() {
                pin.options.name = name;
            }
        }
        let was_removed = matches!(
            (pinset.contains(&cid), pinset.is_known(&cid)),
            (Ok(false), Ok(true))
        );
        let pin = self.write_pin(pin).await?;
        if let Some(file) = file {
            self.uploads
                .records
                .on_upload(cid, &file, party, was_removed)
                .await;
        }
        Ok(pin)
    }

    async fn is_pinned(&self, cid: &Cid) -> Result<bool, Error> {
        // The pinset must be up to date for this read. A failed upload is rolled back by unpinning
        // every CID that was reported here as not pinned, so an outdated result could remove an
        // existing pin.
        Ok(self.uploads.writer.reader.get_fresh(cid).await?.is_some())
    }

    fn take_back(&self, cids: Vec<Cid>) -> oneshot::Receiver<()> {
        let (done, end) = oneshot::channel();
        let uploads = Arc::clone(&self.uploads);
        let party = self.party.clone();
        self.parts.lock().retain(|cid| !cids.contains(cid));
        self.uploads
            .tasks
            .spawn("taking back the pins of a failed add", async move {
                // Without a Raft leader each write would time out, so the client gets its error
                // without waiting for them.
                let has_leader = uploads
                    .consensus
                    .health(false)
                    .await
                    .is_none_or(|raft| raft.leader.is_some());
                let done = Some(done).filter(|_| has_leader);
                let writer = &uploads.writer;
                let rollback = async {
                    for cid in &cids {
                        info!(target: "adder", "releasing {cid}: its add has failed");
                        if let Err(cause) = writer
                            .apply(Request::new(*cid, party.clone(), Change::Release))
                            .await
                            && cause.kind != ErrorKind::NotFound
                        {
                            return Err(cause);
                        }
                    }
                    parts::remove_unused(writer, cids.clone()).await
                };
                match rollback.await {
                    // The receiver is closed if the import was cancelled.
                    Ok(()) => drop(done.map(|done| done.send(()))),
                    Err(cause) => {
                        warn!(target: "adder", "the shards of a failed add stay pinned: {cause}")
                    }
                }
                cids.iter().for_each(|cid| uploads.ipfs.on_unpinned(cid));
            });
        end
    }
}
