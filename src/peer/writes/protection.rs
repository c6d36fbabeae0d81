//! Keeps the local daemon's garbage collector from removing the content of a new pin until the
//! tracker has pinned it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Error, Result};
use cluster_types::{Cid, Claim, PartyKind, Pin, PinType};
use kubo::LocalContent;
use state::consensus::Consensus;
use tracker::Tracker;

use super::locks::CidLocks;
use super::pending::PendingWrites;
use super::request::{Change, Request, Source};
use crate::handles::Handles;
use crate::ipfs::gc_windows::GcWindows;

/// How long a daemon may take to finish or abandon a pin whose request was cancelled.
const CANCEL_DELAY: Duration = Duration::from_secs(1);

/// Creates the guards of new pins.
pub struct Protector {
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    tasks: Tasks,
    pending: Arc<PendingWrites>,
    pub(crate) windows: Arc<GcWindows>,
    pub(super) locks: CidLocks,
    /// Whether the proxy is in `kubo` mode, in which stored content is pinned in the daemon before
    /// the response.
    pub is_kubo_mode: AtomicBool,
}

/// Guards the content of one pin. Unless it is committed, dropping it restores what the daemon had
/// before.
pub struct Protection {
    protector: Arc<Protector>,
    cid: Cid,
    /// Set if the request has made a pin in the daemon, to whether the daemon had a direct pin
    /// before.
    was_direct: Option<bool>,
    is_committed: bool,
}

impl Protector {
    pub(super) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            tasks: handles.tasks.clone(),
            pending: Arc::clone(&handles.pending),
            windows: GcWindows::new(handles),
            locks: CidLocks::default(),
            is_kubo_mode: AtomicBool::new(false),
        })
    }

    /// Returns a guard that has done nothing yet.
    pub(crate) fn guard(self: &Arc<Self>, cid: Cid) -> Protection {
        self.pending.add_guard(cid);
        Protection {
            protector: Arc::clone(self),
            cid,
            was_direct: None,
            is_committed: false,
        }
    }

    /// Protects what the daemon has of a pin's content. Fails if it has lost what it should have
    /// according to the request's source.
    pub(super) async fn protect(
        &self,
        pin: &Pin,
        request: &Request,
        guard: &mut Protection,
    ) -> Result<()> {
        self.protect_content(pin, request.source, guard).await?;

        // The daemon may itself have pinned what a client has stored through the proxy.
        let has_pinned = guard.was_direct.is_some() || request.source == Source::LocalBlock;

        // The operator's restore can bring back the claim of a token. The holds of links and folders
        // are written as restores too.
        let is_restore = matches!(request.change, Change::Restore(_));
        let is_limited = |claim: &Claim| {
            claim.party.is_restricted() || claim.party.kind() == PartyKind::Successor
        };
        let is_for_token =
            request.party.is_restricted() || is_restore && pin.claims().iter().any(is_limited);
        if has_pinned && is_for_token {
            let was_direct = guard.was_direct == Some(true) && !self.ipfs.is_cluster();
            let recorded = self.tracker.record_daemon_pin(pin.cid, was_direct).await;
            recorded.map_err(|cause| Error::internal(cause.to_string()))?;
        }
        Ok(())
    }

    async fn protect_content(
        &self,
        pin: &Pin,
        source: Source,
        guard: &mut Protection,
    ) -> Result<()> {
        if source == Source::Upload || pin.pin_type == PinType::Meta {
            return Ok(());
        }

        // Pinning a raw block or a block alone reads no DAG. A lower Go cluster must take over the
        // pin that an import has left in its daemon.
        let pins_block_at_once = pin.cid.codec() == ipld::RAW
            || self.is_kubo_mode.load(Ordering::Relaxed)
            || self.ipfs.is_go_cluster();
        let is_whole =
            source == Source::LocalDag || source == Source::LocalBlock && pins_block_at_once;
        let mut content = None;
        if is_whole || !self.windows.add(pin).await {
            content = Box::pin(self.pin_in_daemon(pin, guard)).await;
        }

        if source == Source::LocalBlock
            && content.is_none_or(|content| content == LocalContent::Incomplete)
        {
            // The rest of the DAG may be elsewhere, but only this daemon has the root block.
            content = if matches!(self.ipfs.has_pin(&pin.cid).await, Ok(true)) {
                Some(LocalContent::WasPinned)
            } else {
                let direct = Pin {
                    max_depth: 0,
                    ..pin.clone()
                };
                Box::pin(self.pin_stored_block(&direct, guard)).await
            };
            self.tracker.protect_later(pin);
        }

        match (source, content) {
            (Source::LocalBlock, None | Some(LocalContent::Absent))
            | (Source::LocalDag, Some(LocalContent::Absent | LocalContent::Incomplete)) => {
                Err(Error::internal(format!(
                    "{} could not be pinned before a garbage collection or a failure of the IPFS \
                     daemon; store it again",
                    pin.cid
                )))
            }
            (Source::LocalBlock | Source::LocalDag, _) | (_, Some(LocalContent::Pinned)) => {
                let synced = self.ipfs.sync_blocks().await;
                let synced = synced.map_err(|cause| Error::internal(cause.to_string()))?;
                if synced == kubo::Synced::Certainly && content == Some(LocalContent::Pinned) {
                    self.tracker.on_synced(&[pin.cid]);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Pins a block that a client has just stored, and waits for a garbage collection if necessary.
    async fn pin_stored_block(&self, pin: &Pin, guard: &mut Protection) -> Option<LocalContent> {
        loop {
            let content = self.pin_in_daemon(pin, guard).await;
            if content.is_some()
                || !self.ipfs.is_responding()
                || self.ipfs.carry_through_collection(pin.cid).await != Ok(true)
            {
                return content;
            }
        }
    }

    async fn pin_in_daemon(&self, pin: &Pin, guard: &mut Protection) -> Option<LocalContent> {
        let was_direct = pin.max_depth != 0 && self.ipfs.has_direct_pin(&pin.cid).await;
        let content = self.tracker.protect(pin).await;
        if content == Some(LocalContent::Pinned) {
            guard.on_daemon_pin(was_direct);
        }
        content
    }
}

impl Protection {
    /// Records that the request makes a pin in the daemon, which had no pin before or only a direct
    /// one.
    pub(crate) fn on_daemon_pin(&mut self, was_direct: bool) {
        self.was_direct.get_or_insert(was_direct);
    }

    /// Leaves the content to the tracker, because the pin has been written. No daemon pins the root
    /// of a sharded pin.
    pub(super) fn commit(mut self, pin: &Pin) {
        self.is_committed = pin.pin_type != PinType::Meta || self.was_direct.is_none();
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        let this = Arc::clone(&self.protector);
        let cid = self.cid;
        let was_direct = self.was_direct;
        if self.is_committed {
            this.pending.remove_guard(&cid);
            return;
        }
        if was_direct.is_none() && !this.pending.is_written(&cid) {
            this.pending.remove_guard(&cid);
            this.ipfs.on_unpinned(&cid);
            return;
        }

        self.protector
            .tasks
            .spawn_until_stopped("undoing the protection of a pin", async move {
                // A write that has failed may still take effect, and this daemon may have the only
                // replica.
                this.consensus.wait_for_pending_writes().await;
                tokio::time::sleep(CANCEL_DELAY).await;

                let _lock = this.locks.lock(cid).await;
                // Without a quorum, the local pinset is the best available evidence.
                let _ = this.consensus.refresh_pin(&cid).await;
                if let Some(was_direct) = was_direct {
                    this.tracker.unprotect(&cid, was_direct).await;
                }

                this.pending.remove(&cid);
                this.pending.remove_guard(&cid);
                this.ipfs.on_unpinned(&cid);
            });
    }
}
