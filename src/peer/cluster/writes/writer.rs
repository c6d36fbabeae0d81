//! Pin, unpin and pin update. Go: `cluster.go`, `pin`, `Unpin`, `PinUpdate`.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::api::{Error, Result};
use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, EventKind, Pin, PinMode, PinOptions, PinType, Token};
use kubo::LocalContent;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::{error, info};
use tracker::Tracker;
use wire::pin_pb;

use super::callers::{Authors, add_only_token, check_no_mfs_root, check_unchanged};
use crate::cluster::handles::Handles;
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::pins::sharded::ShardedPins;
use crate::cluster::{internal_error, refuse_follower};
use crate::placement::Placement;

/// Where the content of a new pin comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The content is somewhere in IPFS, possibly only in this peer's daemon.
    Network,
    /// A client has just stored the root block in this peer's IPFS daemon.
    LocalBlock,
    /// This peer's IPFS daemon has just fetched and pinned all of the content.
    LocalDag,
    /// The content comes from an upload, which has already protected its blocks from garbage collection.
    Upload,
}

/// Validates, allocates and writes pins and unpins. In its methods, `caller` is the scoped token of the request, if
/// any.
pub(crate) struct PinWriter {
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    placement: Placement,
    authors: Arc<Authors>,
    connect_daemons: Arc<Notify>,
    tasks: Tasks,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    shards: Arc<ShardedPins>,
}

impl PinWriter {
    pub(crate) fn new(
        handles: &Handles,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        shards: &Arc<ShardedPins>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            authors: Arc::clone(&handles.authors),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            tasks: handles.tasks.clone(),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            shards: Arc::clone(shards),
        })
    }

    /// Pins content that is already in IPFS. Returns the pin as submitted.
    pub(crate) async fn pin(self: &Arc<Self>, pin: Pin, caller: Option<&Token>) -> Result<Pin> {
        self.submit(pin, Source::Network, caller).await
    }

    /// Validates a pin, fills in defaults, allocates it and writes it. Every pin request goes through this method.
    /// Returns the pin as submitted.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        mut pin: Pin,
        source: Source,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        refuse_follower(&self.config)?;
        if let Some(from) = pin.options.pin_update
            && from != pin.cid
        {
            return Box::pin(self.update(from, pin.cid, &pin.options, caller)).await;
        }
        if let Some(existing) = self.existing_to_keep(&pin, source, caller).await? {
            return Ok(existing);
        }
        // If the pin exists locally, wait for all acknowledged writes and read it again. A new pin skips that wait,
        // because the client gets no response before the write is committed.
        let existing = match self.reader.get_local(&pin.cid)? {
            Some(_) => self.reader.get_current(&pin.cid).await?.map(|stored| stored.pin),
            None => None,
        };
        self.allocator.apply_default_factors(&mut pin);
        pin.options.check_factors().map_err(internal_error)?;
        pin.options.check_expiry().map_err(internal_error)?;
        if let Some(existing) = &existing {
            check_repin(existing, &pin)?;
        }
        pin.timestamp = Time::now();
        if pin.pin_type != PinType::Meta && pin.allocations.as_ref().is_none_or(Vec::is_empty) {
            let chosen = self.allocator.reallocate(&pin.cid, existing.as_ref(), &pin.options).await?;
            pin.allocations = Some(chosen);
        } else if pin.allocations.as_ref().is_some_and(|peers| !peers.is_empty()) {
            // An upload has just chosen these peers as the destinations of its blocks.
            self.allocator.record_choice(&pin.cid);
        }
        match pin.allocations.as_deref() {
            None | Some([]) => info!(target: "cluster", "pinning {} everywhere:", pin.cid),
            Some(peers) => {
                let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
                info!(target: "cluster", "pinning {} on [{}]:", pin.cid, peers.join(" "));
            }
        }
        self.protect_and_write(pin, source, caller).await
    }

    /// Protects the local copy of the content from the IPFS daemon's garbage collector. Fails if the daemon has lost
    /// what it should have according to `source`.
    pub(crate) async fn protect(&self, pin: &Pin, source: Source) -> Result<Option<LocalContent>> {
        let tracker = &self.tracker;
        let mut content = match source != Source::Upload && pin.pin_type != PinType::Meta {
            true => tracker.protect(pin).await,
            false => None,
        };
        if source == Source::LocalBlock && content == Some(LocalContent::Incomplete) {
            // The rest of the DAG may be on other IPFS nodes, but the root block is only in this daemon, so protect it
            // with a direct pin.
            content = Box::pin(tracker.protect(&Pin { max_depth: 0, ..pin.clone() })).await;
        }
        if matches!(
            (source, content),
            (Source::LocalBlock, None | Some(LocalContent::Absent))
                | (Source::LocalDag, Some(LocalContent::Absent | LocalContent::Incomplete))
        ) {
            return Err(Error::internal(format!(
                "{} could not be pinned before a garbage collection or a failure of the IPFS daemon; store it again",
                pin.cid
            )));
        }
        Ok(content)
    }

    /// Protects the local copy of the content, then writes the pin.
    async fn protect_and_write(
        self: &Arc<Self>,
        pin: Pin,
        source: Source,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        let Self { tracker, consensus, placement, authors, .. } = &**self;
        check_size(&pin)?;
        let content = self.protect(&pin, source).await?;
        // Another client may have created the pin while peers were chosen and the content was protected.
        if let Some(existing) = self.existing_to_keep(&pin, Source::Upload, caller).await? {
            return Ok(existing);
        }
        let write = consensus.log_pin(pin.clone());
        if let Err(cause) = authors.attribute((pin.cid, EventKind::Pinned), caller, write).await {
            if content == Some(LocalContent::Pinned) && cause.may_take_effect() {
                let (this, cid) = (Arc::clone(self), pin.cid);
                self.tasks.spawn_until_stopped("protecting a pin in doubt", async move {
                    this.consensus.wait_for_pending_writes().await;
                    this.tracker.unprotect(&cid).await;
                });
            } else if content == Some(LocalContent::Pinned) {
                Box::pin(tracker.unprotect(&pin.cid)).await;
            }
            return Err(internal_error(cause));
        }
        placement.finish_handover(&pin);
        if content.is_some_and(|content| content != LocalContent::Absent) {
            self.connect_daemons.notify_one();
        }
        Ok(pin)
    }

    /// If the caller's token may only add pins, returns the existing pin of the CID, or fails if `wanted` would change
    /// it. Returns `None` for other callers and for new pins.
    async fn existing_to_keep(
        &self,
        wanted: &Pin,
        source: Source,
        caller: Option<&Token>,
    ) -> Result<Option<Pin>> {
        let Some(token) = add_only_token(caller) else { return Ok(None) };
        let Some(existing) = self.reader.get_fresh(&wanted.cid).await? else {
            return check_no_mfs_root(token, wanted).map(|()| None);
        };
        if source != Source::Network {
            // The IPFS daemon has just received the content, but the pinset will not change, so notify the tracker
            // directly.
            Box::pin(self.tracker.resync(existing.cid)).await;
        }
        check_unchanged(token, &existing, wanted).map(|()| Some(existing))
    }

    /// Copies the pin of `from` to `to`. Only the name, the expiry time and the owners are taken from `options`.
    async fn update(
        self: &Arc<Self>,
        from: Cid,
        to: Cid,
        options: &PinOptions,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        let mut pin = self.reader.get_existing(&from).await?;
        if pin.pin_type != PinType::Data {
            return Err(Error::internal("this pin type cannot be updated"));
        }
        pin.cid = to;
        pin.options.clear_owners();
        for (key, value) in options.owners() {
            // An owner other than the users needs the pin until it releases it.
            pin.options.expire_at = Time::ZERO;
            pin.options.metadata.get_or_insert_default().insert(key.to_owned(), value.to_owned());
        }
        pin.options.pin_update = Some(from);
        pin.timestamp = Time::now();
        if !options.name.is_empty() {
            pin.options.name.clone_from(&options.name);
        }
        if !options.expire_at.is_zero() && options.expire_at > pin.timestamp {
            pin.options.expire_at = options.expire_at;
        }
        if let Some(existing) = self.existing_to_keep(&pin, Source::Network, caller).await? {
            return Ok(existing);
        }
        if let Some(existing) = self.reader.get_local(&to)? {
            check_repin(&existing, &pin)?;
            if let Some(chosen) = pin.allocations.take_if(|peers| !peers.is_empty()) {
                let holders =
                    self.placement.holders_among(&to, &self.allocator.possible_holders(&existing)).await;
                pin.allocations = Some(holders.kept_after(chosen, existing.is_pin_everywhere()));
            }
        }
        self.protect_and_write(pin, Source::Network, caller).await
    }

    /// Unpins a CID and returns the removed pin. A sharded pin is removed together with its shards.
    pub(crate) async fn unpin(&self, cid: Cid, caller: Option<&Token>) -> Result<Pin> {
        refuse_follower(&self.config)?;
        info!(target: "cluster", "unpinning {cid}");
        self.remove(self.reader.get_existing(&cid).await?, caller).await
    }

    /// Unpins a pin that the caller has just read behind a read barrier.
    pub(crate) async fn remove(&self, pin: Pin, caller: Option<&Token>) -> Result<Pin> {
        let event = (pin.cid, EventKind::Unpinned);
        match pin.pin_type {
            PinType::Data => {
                let write = self.consensus.log_unpin(pin.clone());
                self.authors.attribute(event, caller, write).await.map_err(internal_error)?;
            }
            PinType::Shard => {
                return Err(Error::internal("cannot unpin a shard directly. Unpin content root CID instead"));
            }
            PinType::ClusterDag => {
                return Err(Error::internal(
                    "cannot unpin a Cluster DAG directly. Unpin content root CID instead",
                ));
            }
            PinType::Meta => self.authors.attribute(event, caller, self.shards.remove_meta(&pin)).await?,
            PinType::Bad => return Err(Error::internal("unrecognized pin type")),
        }
        Ok(pin)
    }

    /// Resolves an IPFS path to a CID through this peer's IPFS daemon.
    pub(crate) async fn resolve(&self, path: &str) -> Result<Cid> {
        self.ipfs.resolve(path).await.map_err(|cause| {
            error!(target: "cluster", "could not resolve {path}: {cause}");
            internal_error(cause)
        })
    }

    pub(crate) async fn pin_path(
        self: &Arc<Self>,
        path: &str,
        options: PinOptions,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        let cid = self.resolve(path).await?;
        self.pin(Pin::with_options(cid, options), caller).await
    }

    pub(crate) async fn unpin_path(&self, path: &str, caller: Option<&Token>) -> Result<Pin> {
        let cid = self.resolve(path).await?;
        self.unpin(cid, caller).await
    }
}

/// Rejects a pin that is too large to replicate.
pub(crate) fn check_size(pin: &Pin) -> Result<()> {
    pin_pb::check_size(pin).map_err(Error::bad_request)
}

/// Rejects a repin that changes the pin's type or turns a recursive pin into a direct one, or whose fields are invalid
/// for its type. Go: `cluster.go`, `setupPin`.
fn check_repin(existing: &Pin, pin: &Pin) -> Result<()> {
    if existing.pin_type != pin.pin_type {
        return Err(Error::internal(format!(
            "cannot repin CID with different tracking method, clear state with pin rm to proceed. New: {}. Was: {}",
            pin.pin_type.as_str(),
            existing.pin_type.as_str()
        )));
    }
    if existing.options.mode == PinMode::Recursive
        && pin.options.mode == PinMode::Direct
        && pin.max_depth == 0
    {
        return Err(Error::internal(
            "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first.",
        ));
    }
    let message = match pin.pin_type {
        PinType::Data if pin.reference.is_some() => "data pins should not reference other pins",
        PinType::Shard if pin.max_depth != 1 => "must pin shards go depth 1",
        PinType::ClusterDag if pin.max_depth != 0 => "must pin roots directly",
        PinType::ClusterDag if pin.reference.is_none() => "clusterDAG pins should reference a Meta pin",
        PinType::Meta if pin.allocations.as_ref().is_some_and(|peers| !peers.is_empty()) => {
            "meta pin should not specify allocations"
        }
        PinType::Meta if pin.reference.is_none() => "metaPins should reference a ClusterDAG",
        PinType::Bad => "unrecognized pin type",
        _ => return Ok(()),
    };
    Err(Error::internal(message))
}
