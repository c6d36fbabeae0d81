//! Pins new content that this peer's daemon already has, whether or not the pin is allocated to
//! this peer.
//!
//! If it is not, the content is unpinned once the allocated peers have it. Whether the daemon had
//! the content is cached, so that the pin worker need not ask again.

use std::collections::HashMap;
use std::time::Duration;

use cluster_types::{Cid, Pin, PinType};
use kubo::LocalContent;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::handover::Released;
use super::operation::{Kind, Phase};
use super::{Shared, Tracker};

/// How long a pin worker may reuse the cached answer to whether the daemon has a pin's content.
const LOOKUP_LIFETIME: Duration = Duration::from_secs(5);

/// Maximum number of cached answers to whether the daemon has a pin's content, at about 130 bytes
/// each.
const MAX_LOOKUPS: usize = 16_384;

/// Maximum time that a new pin waits for an earlier unpin of the same CID to finish.
const UNPIN_TIMEOUT: Duration = Duration::from_secs(5);
const UNPIN_POLL_EVERY: Duration = Duration::from_millis(10);

/// Caches whether the IPFS daemon already has the content of newly submitted pins, until the
/// tracker processes those pins.
#[derive(Default)]
pub(super) struct Lookups(HashMap<Cid, Lookup>);

#[derive(Clone, Copy)]
struct Lookup {
    /// How much of the content the daemon has. `None` if the query is still running, has failed or
    /// was invalidated by an unpin.
    content: Option<LocalContent>,
    is_direct: bool,
    /// Whether an unpin of the CID was queued after the query began.
    is_stale: bool,
    /// Whether the daemon had all blocks when they were last synced.
    is_synced: bool,
    at: Instant,
}

impl Lookup {
    /// Returns how much of a pin's content the daemon had, if that result is still valid.
    fn valid_for(&self, pin: &Pin) -> Option<LocalContent> {
        let is_valid =
            self.at.elapsed() < LOOKUP_LIFETIME && self.is_direct == (pin.max_depth == 0);
        self.content.filter(|_| is_valid)
    }
}

impl Lookups {
    fn begin(&mut self, cid: Cid, is_direct: bool) {
        if self.0.len() >= MAX_LOOKUPS {
            // Cache entries with a result are evicted first, because losing one only costs an extra
            // request to the daemon.
            self.0.retain(|_, lookup| lookup.content.is_none());
            if self.0.len() > MAX_LOOKUPS / 2 {
                self.0.clear();
            }
        }

        self.0.insert(
            cid,
            Lookup {
                content: None,
                is_direct,
                is_stale: false,
                is_synced: false,
                at: Instant::now(),
            },
        );
    }

    /// Caches how much of a CID's content the daemon has, unless the CID was unpinned during the
    /// query.
    fn finish(&mut self, cid: &Cid, content: LocalContent) {
        if let Some(lookup) = self.0.get_mut(cid) {
            lookup.content = (!lookup.is_stale).then_some(content);
        }
    }

    /// Invalidates the cached result for a CID that is about to be unpinned.
    pub(super) fn invalidate(&mut self, cid: &Cid) {
        if let Some(lookup) = self.0.get_mut(cid) {
            lookup.content = None;
            lookup.is_stale = true;
        }
    }

    pub(super) fn remove(&mut self, cid: &Cid) {
        self.0.remove(cid);
    }

    /// Removes a pin's cache entry, and returns how much of its content the daemon had, if that
    /// result is still valid.
    pub(super) fn take(&mut self, pin: &Pin) -> Option<LocalContent> {
        if self.0.is_empty() {
            return None;
        }

        self.0.remove(&pin.cid)?.valid_for(pin)
    }

    /// Returns whether all of a pin's content is on disk, so that its worker need not sync it.
    pub(super) fn is_synced(&self, cid: &Cid) -> bool {
        let lookup = self.0.get(cid);
        lookup.is_some_and(|lookup| {
            lookup.is_synced && !lookup.is_stale && lookup.at.elapsed() < LOOKUP_LIFETIME
        })
    }

    /// Returns whether the daemon has just pinned all of a pin's content.
    pub(super) fn has_just_pinned(&self, pin: &Pin) -> bool {
        let lookup = self.0.get(&pin.cid);
        lookup.and_then(|lookup| lookup.valid_for(pin)) == Some(LocalContent::Pinned)
    }
}

impl Tracker {
    /// Pins a new pin's content in the IPFS daemon right away, if the daemon already has all of its
    /// blocks. Returns `None` if the request failed; the tracker then tries again when it processes
    /// the pin.
    pub async fn protect(&self, pin: &Pin) -> Option<LocalContent> {
        let shared = &self.shared;
        let cid = &pin.cid;
        let _ = tokio::time::timeout(UNPIN_TIMEOUT, shared.wait_for_unpin(cid)).await;

        shared.lock().lookups.begin(*cid, pin.max_depth == 0);
        let content = match shared.ipfs.pin_local(pin).await {
            Ok(content) => content,
            Err(cause) => {
                debug!(target: "pintracker", %cid, "not protected yet: {cause}");
                return None;
            }
        };

        shared.lock().lookups.finish(cid, content);
        Some(content)
    }

    /// Like [`Tracker::protect`], but the content is pinned only when the tracker processes the
    /// pin.
    pub fn protect_later(&self, pin: &Pin) {
        self.shared
            .lock()
            .lookups
            .begin(pin.cid, pin.max_depth == 0);
    }

    /// Records that the daemon had all blocks of some protected roots before they were synced.
    pub fn on_synced(&self, roots: &[Cid]) {
        let lookups = &mut self.shared.lock().lookups;
        for root in roots {
            if let Some(lookup) = lookups.0.get_mut(root) {
                lookup.is_synced = !lookup.is_direct;
            }
        }
    }

    /// Returns whether the daemon has confirmed the latest change of a pin by pinning it.
    pub fn has_pinned(&self, pin: &Pin) -> bool {
        if pin.is_remote(&self.shared.peer) {
            self.shared.lock().retained.get(&pin.cid).is_some()
        } else {
            matches!(self.shared.outbox.get(&pin.cid), Ok(None))
        }
    }

    /// Runs `pinning`, which protects the content of new pins and returns whether it has pinned
    /// `roots` recursively in the daemon. If so, the pin workers need not ask the daemon about
    /// them.
    pub async fn protect_with<E>(
        &self,
        roots: &[Cid],
        pinning: impl Future<Output = Result<bool, E>>,
    ) -> Result<(), E> {
        let shared = &self.shared;

        let unpins = async {
            for root in roots {
                shared.wait_for_unpin(root).await;
                shared.lock().lookups.begin(*root, false);
            }
        };
        // A root that is not reached in time gets no cache entry, so its worker asks the daemon.
        let _ = tokio::time::timeout(UNPIN_TIMEOUT, unpins).await;

        let pinned = pinning.await;
        let lookups = &mut shared.lock().lookups;
        for root in roots {
            match pinned {
                Ok(true) => lookups.finish(root, LocalContent::Pinned),
                Ok(false) | Err(_) => lookups.remove(root),
            }
        }
        pinned.map(drop)
    }

    /// Processes an unchanged pin again, after its content was added to the local IPFS daemon. If
    /// the pin is allocated to other peers, the daemon keeps the content only until those peers
    /// have it.
    pub async fn resync(&self, cid: Cid) {
        let tracker = self.clone();
        let enqueued = base::task::spawn_blocking(move || {
            tracker
                .shared
                .outbox
                .enqueue(&cid)
                .map(|()| tracker.sync(&cid))
        });
        if let Ok(Err(cause)) = enqueued.await {
            warn!(
                target: "pintracker",
                %cid,
                "the IPFS daemon may keep a surplus replica: {cause}"
            );
        }
    }

    /// Undoes a daemon pin that protected new content, unless the pinset needs it. With
    /// `was_direct`, the daemon had a direct pin before, and gets it back.
    pub async fn unprotect(&self, cid: &Cid, was_direct: bool) {
        let shared = &self.shared;
        // A token may have claimed the CID since the request pinned it.
        if shared.is_operators_pin(cid) == Ok(true)
            && let Err(cause) = self.record_daemon_pin(*cid, was_direct).await
        {
            warn!(target: "pintracker", %cid, "the IPFS daemon may keep a surplus pin: {cause}");
        }

        let is_unneeded = |pin: &Option<Pin>| {
            pin.as_ref()
                .is_none_or(|pin| pin.pin_type == PinType::Meta || was_direct && pin.max_depth == 0)
        };
        let Some(current) = shared.pinset.get(cid).ok().filter(is_unneeded) else {
            return self.resync(*cid).await;
        };

        let restored = match shared.release_unneeded(cid, current.as_ref()).await {
            Ok(Released::Outdated) => return self.resync(*cid).await,
            Ok(Released::Unpinned) if was_direct => shared.ipfs.pin_offline(cid, 0).await,
            released => released.map(drop),
        };
        if let Err(cause) = restored {
            warn!(
                target: "pintracker",
                %cid,
                "the IPFS daemon's pin could not be restored after a refused write: {cause}"
            );
        }
    }
}

impl Shared {
    /// Waits until an earlier unpin cannot remove the pin that is about to be made.
    async fn wait_for_unpin(&self, cid: &Cid) {
        if matches!(self.outbox.get(cid), Ok(Some(_)))
            && matches!(self.pinset.contains(cid), Ok(false))
        {
            self.sync(cid, None);
        }

        let is_unpinning = || {
            self.lock()
                .ops
                .get(cid)
                .is_some_and(|op| op.kind == Kind::Unpin && op.phase != Phase::Failed)
        };
        while is_unpinning() {
            tokio::time::sleep(UNPIN_POLL_EVERY).await;
        }
        self.wait_for_release(cid).await;
    }

    /// Tries again to pin content that the daemon already has, if an earlier [`Tracker::protect`]
    /// for this CID did not succeed.
    pub(super) async fn protect_late(&self, pin: &Pin) -> Result<(), kubo::Error> {
        let lookup = self.lock().lookups.0.get(&pin.cid).copied();
        if lookup.is_some_and(|lookup| lookup.content.is_none()) {
            self.ipfs.pin_local(pin).await?;
        }

        self.lock().lookups.remove(&pin.cid);
        Ok(())
    }
}
