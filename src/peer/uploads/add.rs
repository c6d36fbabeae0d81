//! Adding content: runs the importer on an upload and implements the importer's `Host` trait for
//! this peer.

mod quota;
mod restore;
mod staged;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base::task::Tasks;
use cluster_api::acknowledgement::Notice;
use cluster_api::{self as api, Existing, Items, LocalBlocks, Upload};
use cluster_types::{
    AddParams, Cid, ClaimSize, FileInfo, Format, ImportEvent, ImportOptions, MAX_FILE_NAMES, Party,
    PeerId, Pin, PinOptions, PinType,
};
use custody::Intent;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder;
use ipld::adder::{Batch, Error, Host, MemoryUse, import};
use kubo::AwaitedPins;
use macros::outline_futures;
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{info, warn};
use tracker::Tracker;

use self::quota::UploadQuota;
pub use self::staged::Staged;
use self::staged::Staging;
use super::blocks::BlockSender;
use super::charge::UploadCharge;
use super::forecast::AnnouncedUploads;
use super::holders::Holders;
use super::ingest::Ingest;
use super::running::RunningUploads;
use super::warning;
use crate::acknowledgement::{Brought, Content, Write};
use crate::file_info::Records;
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::MemberClient;
use crate::memory::Memory;
use crate::pins::allocate::{PinAllocator, SentBytes};
use crate::pins::parts;
use crate::quotas::{Hold as QuotaHold, Quotas};
use crate::writes::protection::Protection;
use crate::writes::{Change, PinWriter, Request, Source, check_round_trip, check_size};

/// Imports uploads and pins their roots.
pub struct Uploads {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    placement: Placement,
    memory: Memory,
    tasks: Tasks,
    members: Arc<MemberClient>,
    allocator: Arc<PinAllocator>,
    writer: Arc<PinWriter>,
    connect_daemons: Arc<Notify>,
    block_sender: Arc<BlockSender>,
    records: Arc<Records>,
    daemons: Arc<Daemons>,
    quotas: Arc<Quotas>,
    pub(crate) running: Arc<RunningUploads>,
    pub announced: Arc<AnnouncedUploads>,
}

impl Uploads {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        allocator: &Arc<PinAllocator>,
        writer: &Arc<PinWriter>,
        block_sender: &Arc<BlockSender>,
        records: &Arc<Records>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            memory: handles.memory.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            allocator: Arc::clone(allocator),
            writer: Arc::clone(writer),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            block_sender: Arc::clone(block_sender),
            records: Arc::clone(records),
            daemons: Arc::clone(daemons),
            quotas: Arc::clone(&handles.quotas),
            running: Arc::new(RunningUploads::new(handles.peer)),
            announced: Arc::default(),
        })
    }

    /// Imports an upload. The blocks go to the allocated peers, and the root is pinned at the end.
    pub fn add(
        self: &Arc<Self>,
        params: AddParams,
        mut options: ImportOptions,
        client: Client,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        let pin = Pin::with_options(wire::crdt_pb::node_cid(b""), params.options.clone());
        if let Err(refusal) = check_size(&pin).and_then(|()| check_round_trip(&pin)) {
            return stream::iter([Err(refusal)]).boxed();
        }

        // Otherwise a file would be reported as added, and then be replaced by its namesake.
        options.unique_names = true;

        let mut host = self.host(client);
        // A CAR file may link to blocks that it lacks.
        host.has_all_content = params.format != Format::Car;
        let notice = host.client.notice.clone();

        let events = self.import(params, options, host, upload);
        if self.writer.acknowledger.requires_second_machine() {
            warning::on_last_result(events, notice)
        } else {
            events
        }
    }

    fn host(self: &Arc<Self>, client: Client) -> UploadHost {
        UploadHost {
            uploads: Arc::clone(self),
            client,
            party: self.running.begin(),
            sent: Mutex::default(),
            guards: Arc::default(),
            holders: Arc::default(),
            receivers: Holders::default(),
            parts: Mutex::default(),
            files: Mutex::default(),
            restored: None,
            staging: None,
            stored_by: Mutex::default(),
            has_all_content: false,
            charge: None,
            quota: None,
        }
    }

    fn import(
        &self,
        mut params: AddParams,
        options: ImportOptions,
        mut host: UploadHost,
        mut upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        // A guest's word must not decide about the operator's trash.
        if !host.client.is_guest && !options.only_hash {
            upload = self.announced.track(upload);
        }

        let memory = self.memory.clone();
        let quotas = Arc::clone(&self.quotas);
        let events = async move {
            let party = &host.client.party;
            if host.client.is_guest {
                let reservation = Box::pin(quotas.open(party, &params.options)).await?;
                host.quota = reservation.map(UploadQuota::new);
            }
            if host.quota.is_some() && !options.only_hash {
                Box::pin(quotas.wait_for_collection(party)).await?;
                params.local |= quotas.has_excess_elsewhere(party);
            }

            host.charge = UploadCharge::admit(&memory, &params, party).await;
            let events = import(params, options, upload, Arc::new(host));
            Ok::<_, api::Error>(events.map_err(api::Error::from))
        };
        stream::once(events).try_flatten().boxed()
    }

    /// Releases and removes the parts that the failed upload `party` has pinned. `done` is sent a
    /// value once that has succeeded, and is dropped otherwise.
    async fn roll_back(&self, party: Party, cids: Vec<Cid>, done: oneshot::Sender<()>) {
        // Without a Raft leader each write would time out, so the client gets its error without
        // waiting for them.
        let raft = self.consensus.health(false).await;
        let has_leader = raft.is_none_or(|raft| raft.leader.is_some());
        let done = has_leader.then_some(done);

        if let Err(cause) = self.release_parts(&party, &cids).await {
            warn!(target: "adder", "the shards of a failed add stay pinned: {cause}");
        } else if let Some(done) = done {
            // The receiver is closed if the import was cancelled.
            let _ = done.send(());
        }

        for cid in &cids {
            self.ipfs.on_unpinned(cid);
        }
    }

    async fn release_parts(&self, party: &Party, cids: &[Cid]) -> api::Result<()> {
        for cid in cids {
            info!(target: "adder", "releasing {cid}: its add has failed");
            let request = Request::new(*cid, party.clone(), Change::Release);
            if let Err(cause) = self.writer.apply(request).await
                && !cause.is_not_found()
            {
                return Err(cause);
            }
        }
        parts::remove_unused(&self.writer, cids.to_vec()).await
    }
}

/// Who uploads, and how the roots are pinned.
#[derive(Clone)]
pub struct Client {
    pub party: Party,
    /// The name of the client's token. Empty if there is none.
    pub author: String,
    /// Whether the client has a token with the scope `own`.
    pub is_guest: bool,
    pub options: Existing,
    /// The role of the local daemon.
    pub local: LocalBlocks,
    /// The version that claims the root in place of the party, if the upload is published.
    pub draft: Option<Arc<dyn Claimant>>,
    pub notice: Notice,
}

/// Something that claims the root of an upload in place of its client.
pub trait Claimant: Send + Sync {
    /// Applies the client's request as a claim of its own.
    fn write(&self, request: Request) -> BoxFuture<'_, api::Result<Pin>>;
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
    holders: Arc<Holders>,
    staging: Option<Arc<Staging>>,
}

impl LocalDestination {
    /// Protects the blocks of an upload until the tracker has pinned `roots`.
    async fn protect(&self, roots: &[Cid], may_lack: bool) -> Result<(), kubo::Error> {
        let Uploads {
            tracker, writer, ..
        } = &*self.uploads;
        let guards = roots
            .iter()
            .map(|root| (*root, writer.protector.guard(*root)));
        self.guards.lock().extend(guards);

        if !self.is_alone.load(Ordering::Relaxed) {
            self.ingest.on_stored_elsewhere();
        }

        let windows = &writer.protector.windows;
        let may_use_window = !may_lack && !self.needs_pin;
        if may_use_window && self.ingest.store_in_window(windows, roots).await? {
            self.protect_later(roots);
            return Ok(());
        }

        // Kubo would drop and recreate an existing pin, and needs long to read a large DAG. It
        // cannot pin a partial one.
        let may_pin = !may_lack && (self.needs_pin || self.ingest.is_short());
        if may_pin && self.are_all_unpinned(roots).await {
            for guard in self.guards.lock().values_mut() {
                guard.on_daemon_pin(false);
            }
            return tracker
                .protect_with(roots, self.ingest.pin_roots(roots))
                .await;
        }

        let pins = AwaitedPins {
            cids: roots,
            sender: None,
        };
        self.ingest.keep_until(pins).await?.submitted();
        self.protect_later(roots);
        Ok(())
    }

    /// Protects the blocks of an upload, and writes them to disk.
    async fn secure(&self, roots: &[Cid], may_lack: bool) -> Result<(), kubo::Error> {
        self.protect(roots, may_lack).await?;

        let synced = self.uploads.ipfs.sync_blocks().await?;
        if synced == kubo::Synced::Certainly && !may_lack {
            self.uploads.tracker.on_synced(roots);
        }
        Ok(())
    }

    /// Like [`Self::secure`], with temporary pins that wait for `pins`.
    async fn secure_until(&self, pins: AwaitedPins<'_>) -> Result<kubo::TempPinGuard, kubo::Error> {
        let protected = self.ingest.keep_until(pins).await?;
        self.uploads.ipfs.sync_blocks().await?;
        Ok(protected)
    }

    fn protect_later(&self, roots: &[Cid]) {
        for root in roots {
            self.uploads.tracker.protect_later(&Pin::new(*root));
        }
    }

    /// Returns whether the local daemon is known to pin none of `roots`.
    async fn are_all_unpinned(&self, roots: &[Cid]) -> bool {
        let n_pins = match self.uploads.consensus.pinset().len() {
            Ok(n_pins) => usize::try_from(n_pins).unwrap_or(usize::MAX),
            Err(_) => usize::MAX,
        };
        let unpinned = self
            .uploads
            .ipfs
            .unpinned_among(roots.to_vec(), n_pins)
            .await;
        unpinned.len() == roots.len()
    }

    /// Handles a failure to protect the blocks in the local daemon. The upload fails unless another
    /// destination has stored them.
    fn on_protection_failure(&self, cause: &kubo::Error) -> Result<(), Error> {
        if self.is_alone.load(Ordering::Relaxed) {
            let text = format!("the daemon does not hold what was added: {cause}");
            return Err(Error::Api(api::Error::internal(text)));
        }
        warn!(target: "adder", "the daemon does not hold what was added, others do: {cause}");
        self.holders.remove(self.uploads.peer);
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
#[outline_futures]
impl adder::Hold for LocalDestination {
    async fn store(
        &self,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.ingest.store(blocks).await?)
    }

    fn on_only_replica(&self) {
        self.is_alone.store(true, Ordering::Relaxed);
    }

    async fn keep(&self, roots: &[Cid], may_lack: bool) -> Result<Vec<Cid>, Error> {
        if let Some((staging, root)) = self.staging.as_ref().zip(roots.last()) {
            staging.on_protected(adder::Hold::keep_until(self, *root).await?);
            return Ok(Vec::new());
        }

        self.secure(roots, may_lack)
            .await
            .or_else(|cause| self.on_protection_failure(&cause))?;
        // The guards undo the pins in the daemon, so the importer has none to undo.
        Ok(Vec::new())
    }

    async fn keep_until(&self, pin: Cid) -> Result<Box<dyn adder::Guard>, Error> {
        let pins = AwaitedPins {
            cids: &[pin],
            sender: None,
        };
        let protected = match self.secure_until(pins).await {
            Ok(protected) => Some(protected),
            Err(cause) => {
                self.on_protection_failure(&cause)?;
                None
            }
        };
        Ok(Box::new(TempPinGuard(protected)))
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
    holders: Arc<Holders>,
    /// The peers that have stored all those blocks, whether or not they protect them.
    receivers: Holders,
    /// The parts that have such a claim. The lock is never held across an await.
    parts: Mutex<HashSet<Cid>>,
    /// The descriptions of the roots that are not pinned yet. The lock is never held across an
    /// await.
    files: Mutex<HashMap<Cid, FileInfo>>,
    /// The archived pin that is written for the root, if the upload restores one.
    restored: Option<Pin>,
    /// Set if the root is not pinned, because a version of a folder takes its content.
    staging: Option<Arc<Staging>>,
    /// The peers that have stored the latest blocks. The lock is never held across an await.
    stored_by: Mutex<Vec<PeerId>>,
    /// Whether every block is made from bytes that the client has sent.
    has_all_content: bool,
    /// `None` if the peer has no memory limit.
    charge: Option<UploadCharge>,
    /// `None` unless the client is a guest with a quota.
    quota: Option<UploadQuota>,
}

/// What the request for the claim of an upload says about its content.
#[derive(Default)]
struct ClaimFacts {
    file_names: Vec<String>,
    known_file_names: Vec<String>,
    size: ClaimSize,
}

impl UploadHost {
    fn request(&self, cid: Cid, change: Change) -> Request {
        let author = self.client.author.clone();
        let protection = self.guards.lock().remove(&cid);
        Request {
            source: Source::Upload,
            author,
            may_remove: self.client.is_guest,
            has_all_content: self.has_all_content,
            protection,
            ..Request::new(cid, self.client.party.clone(), change)
        }
    }

    async fn write_pin(&self, pin: Pin, facts: ClaimFacts) -> Result<Pin, Error> {
        if let Some(restored) = &self.restored {
            return self.write_restored(restored, pin).await;
        }

        let cid = pin.cid;
        let change = match pin.pin_type {
            PinType::Meta => return self.pin_meta(pin, facts).await,
            PinType::Shard | PinType::ClusterDag => {
                self.parts.lock().insert(cid);
                if pin.pin_type == PinType::Shard {
                    for peer in pin.allocations.iter().flatten() {
                        *self.sent.lock().entry(*peer).or_default() += pin.options.shard_size;
                    }
                }
                Change::ClaimPart(Box::new(pin), self.party.clone())
            }
            _ => Change::Claim(Box::new(pin), self.client.options),
        };

        let request = Request {
            file_names: facts.file_names,
            known_file_names: facts.known_file_names,
            size: facts.size,
            ..self.request(cid, change)
        };
        Ok(match &self.client.draft {
            Some(draft) => draft.write(request).await?,
            None => self.uploads.writer.apply(request).await?,
        })
    }

    /// Counts a root against the client's quota, if it has one.
    async fn hold_root(
        &self,
        pin: &Pin,
        file: Option<&FileInfo>,
    ) -> api::Result<Option<QuotaHold>> {
        let is_root = matches!(pin.pin_type, PinType::Data | PinType::Meta);
        let Some(quota) = self.quota.as_ref().filter(|_| is_root) else {
            return Ok(None);
        };

        let daemons = &self.uploads.daemons;
        let stored_by = self.stored_by.lock().clone();
        let mut holders = daemons.peers().into_iter();
        let holder = holders.find(|peer| stored_by.contains(peer) && !daemons.is_go_peer(peer));
        let holder = holder.unwrap_or(self.uploads.peer);

        let held = Box::pin(quota.hold_root(pin, file, daemons, holder)).await;
        held.map(Some)
    }

    /// Has the replicas checked if the content is pinned already, because Kubo has then ignored the
    /// uploaded blocks. Fails if the upload would be acknowledged without any good copy.
    async fn check_stored_copies(&self, cid: &Cid) -> Result<(), Error> {
        let Ok(Some(pin)) = self.uploads.consensus.pinset().get(cid) else {
            return Ok(());
        };
        if pin.pin_type == PinType::Meta {
            return Ok(());
        }
        if !self.uploads.placement.are_all_damaged(&pin).await {
            return Box::pin(self.check_go_copies(&pin)).await;
        }

        Err(api::Error::internal(format!(
            "the stored copies of {cid} are damaged, and the IPFS daemon has kept their blocks \
             instead of the uploaded ones; it is removing them now, so add the content once more"
        ))
        .into())
    }

    /// Fails if the only replicas are on Go peers, and the upload has left them corrupt.
    async fn check_go_copies(&self, pin: &Pin) -> Result<(), Error> {
        let placement = &self.uploads.placement;
        // If an unallocated peer has stored the upload, the write may still move the pin there.
        let is_stored_elsewhere = self.stored_by.lock().iter().any(|peer| pin.is_remote(peer));

        if !is_stored_elsewhere
            && placement.has_known_damage(pin)
            && let Some(damage) = placement.find_kept_damage(pin).await
            && !self.uploads.writer.replicas.is_stored(pin).await
        {
            return Err(api::Error::internal(damage).into());
        }
        Ok(())
    }

    /// Fails if another peer has taken this upload for abandoned, and has removed one of its parts.
    async fn check_parts(&self) -> api::Result<()> {
        let reader = &self.uploads.writer.reader;
        let parts: Vec<Cid> = self.parts.lock().iter().copied().collect();
        for cid in parts {
            if reader.get_local(&cid)?.is_none() && reader.get_fresh(&cid).await?.is_none() {
                return Err(api::Error::internal(format!(
                    "the shard {cid} was unpinned during the upload; check the clocks of the \
                     peers, and add the content again"
                )));
            }
        }
        Ok(())
    }

    /// Like [`Self::check_stored_copies`] for a pin that had been removed and is written again.
    /// Kubo keeps the blocks of a removed pin until a garbage collection.
    async fn check_leftover_copies(&self, pin: &Pin) -> Result<(), Error> {
        let uploads = &self.uploads;
        let has_kubo = !uploads.tracker.has_embedded_node() && !uploads.ipfs.is_cluster();
        if !has_kubo || pin.pin_type == PinType::Meta {
            return Ok(());
        }

        uploads.writer.replicas.wait_for_leftovers(pin).await;
        self.check_stored_copies(&pin.cid).await
    }

    /// Returns when a written pin of this upload may be acknowledged.
    async fn acknowledge(&self, pin: &Pin, has_file_names: bool) -> Result<(), Error> {
        let acknowledger = &self.uploads.writer.acknowledger;
        let mut holders = self.holders.of(pin);
        let receivers = self.receivers.of(pin).unwrap_or_default();
        if holders.as_ref().is_some_and(Vec::is_empty) {
            holders = Some(acknowledger.wait_for_first_replica(pin).await?);
        }

        let write = Write {
            cid: pin.cid,
            has_file_names,
            content: holders.map(|holders| Content {
                receivers,
                ..Content::new(pin, holders, Brought::AnyBlock)
            }),
        };
        Ok(acknowledger.wait(write, &self.client.notice).await?)
    }

    /// Writes a meta pin. Then ends the claims of this upload on its parts.
    async fn pin_meta(&self, meta: Pin, facts: ClaimFacts) -> Result<Pin, Error> {
        let writer = &self.uploads.writer;
        self.check_parts().await?;
        let claim = Change::Claim(Box::new(meta.clone()), self.client.options);
        let request = Request {
            file_names: facts.file_names,
            known_file_names: facts.known_file_names,
            size: facts.size,
            ..self.request(meta.cid, claim)
        };
        let pin = writer.apply(request).await?;

        // If the pin has kept its old shards or is not sharded, the new parts are removed when the
        // upload ends. But they may be the only source of a pin that is not stored yet.
        let are_parts_needed = pin.reference == meta.reference
            || pin.pin_type == PinType::Data
                && !writer.replicas.suffice(&pin, Intent::Supersede, None).await;

        let cleanup = async {
            writer.reader.get_submitted(&meta.cid).await?;
            for cid in writer.shards.parts_of(&meta).await? {
                if are_parts_needed && self.parts.lock().contains(&cid) {
                    writer
                        .apply(Request::new(cid, self.party.clone(), Change::Release))
                        .await?;
                    self.parts.lock().remove(&cid);
                }
            }
            Ok::<_, api::Error>(())
        };

        if let Err(cause) = cleanup.await {
            warn!(
                target: "adder",
                "the shards of {} keep the claim of their upload for now: {}",
                pin.cid,
                cause.message
            );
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
#[outline_futures]
impl Host for UploadHost {
    fn local_peer(&self) -> PeerId {
        self.uploads.peer
    }

    async fn allocate(&self, options: &PinOptions) -> Result<Vec<PeerId>, Error> {
        let Uploads {
            peer,
            allocator,
            connect_daemons,
            placement,
            ..
        } = &*self.uploads;
        placement.check_upload().await?;
        if let Some(staging) = &self.staging {
            return Ok(staging.destinations.clone());
        }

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
        let (chosen, excluded) = match without_self {
            Some(peers) => (peers, vec![*peer]),
            None => (
                allocator.allocate_shard(options, &[], &sent).await?,
                Vec::new(),
            ),
        };

        if !self.uploads.writer.acknowledger.requires_second_machine() {
            return Ok(chosen);
        }
        let reachable = allocator.replace_unreachable(chosen, options, excluded, &sent);
        Ok(Box::pin(reachable).await)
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

        let uploads = &self.uploads;
        let sender = &uploads.block_sender;
        let delivery = sender.stream_blocks(destinations, hold, blocks).await?;
        self.receivers.on_blocks(delivery.stored_by.clone());
        *self.stored_by.lock() = delivery.stored_by;
        self.holders.on_blocks(delivery.protected_by);
        Ok(())
    }

    fn hold(&self, destinations: &[PeerId]) -> Option<Arc<dyn adder::Hold>> {
        // Go peers do not protect received blocks from garbage collection. If all destinations are
        // Go peers, this peer keeps a replica until they have pinned the content.
        let is_go = |peer: &PeerId| self.uploads.members.is_go_peer(peer);
        let has_only_go_peers = self.client.local != LocalBlocks::Never
            && !destinations.is_empty()
            && destinations.iter().all(is_go);

        let is_destination = destinations.contains(&self.uploads.peer)
            || has_only_go_peers
            || self.client.local == LocalBlocks::Always;
        if !is_destination {
            return None;
        }

        let uploads = Arc::clone(&self.uploads);
        let is_kubo_mode = uploads
            .writer
            .protector
            .is_kubo_mode
            .load(Ordering::Relaxed);
        Some(Arc::new(LocalDestination {
            ingest: Ingest::new(uploads.ipfs.clone(), uploads.tasks.clone()),
            is_alone: AtomicBool::new(false),
            needs_pin: self.client.options == Existing::Merge && is_kubo_mode,
            guards: Arc::clone(&self.guards),
            holders: Arc::clone(&self.holders),
            staging: self.staging.clone(),
            uploads,
        }))
    }

    fn isolates_shards(&self) -> bool {
        self.uploads.tracker.has_embedded_node()
    }

    fn limits_memory(&self) -> bool {
        self.charge.is_some()
    }

    async fn charge(&self, memory: MemoryUse) -> Result<(), Error> {
        match &self.charge {
            Some(charge) => Ok(charge.follow(memory).await?),
            None => Ok(()),
        }
    }

    fn count_block(&self, n_bytes: u64) -> Result<(), Error> {
        match &self.quota {
            Some(quota) => Ok(quota.count_block(n_bytes)?),
            None => Ok(()),
        }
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
                first.other_names.push(file.name);
            }
            Some(_) => {}
            None => drop(files.insert(root, file)),
        }
    }

    async fn pin(&self, mut pin: Pin) -> Result<Pin, Error> {
        if let Some(staging) = &self.staging {
            staging.on_root(pin.cid, &self.holders, &self.receivers);
            return Ok(pin);
        }

        let cid = pin.cid;
        let pinset = self.uploads.consensus.pinset();
        let party = &self.client.party;
        let mut file = self.files.lock().remove(&cid);

        // Everybody sees the file names of a pin. So a restricted party that shares the pin, or
        // that sees only its own claims, has its file name in its claim instead.
        let existing = pinset.get(&cid).ok().flatten();
        let mut visible = existing.as_ref().map(Pin::claims).unwrap_or_default();
        visible.retain(|claim| !claim.is_guest);
        let is_shared = visible.iter().any(|claim| claim.party != *party);
        let mut facts = ClaimFacts::default();
        if let Some(file) = &mut file
            && self.client.draft.is_none()
            && (self.client.is_guest || party.is_restricted() && is_shared)
        {
            if self.client.is_guest {
                facts.file_names.extend(file.names().map(str::to_owned));
            }

            let name = std::mem::take(&mut file.name);
            file.other_names.clear();
            if pin.options.name.is_empty() {
                pin.options.name = name;
            }
        }

        if !self.client.is_guest {
            let names = file.iter().flat_map(FileInfo::names);
            facts.file_names.extend(names.map(str::to_owned));
            if existing.is_some() || self.uploads.writer.is_pending(&cid) {
                facts.known_file_names = self.uploads.records.names_of(cid).await?;
            }
        }

        self.check_stored_copies(&cid).await?;
        let was_removed = visible.is_empty() && matches!(pinset.is_known(&cid), Ok(true));
        let hold = self.hold_root(&pin, file.as_ref()).await?;
        facts.size = hold.as_ref().map(|hold| hold.size).unwrap_or_default();
        let pin = self.write_pin(pin, facts).await?;
        if let Some(file) = &file {
            self.uploads
                .records
                .on_upload(cid, file, party, was_removed)
                .await;
        }

        if was_removed && existing.is_none() {
            Box::pin(self.check_leftover_copies(&pin)).await?;
        }

        let has_file_names = file.is_some_and(|file| file.names().next().is_some());
        self.acknowledge(&pin, has_file_names).await?;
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
                uploads.roll_back(party, cids, done).await;
            });
        end
    }
}
