//! Hashes an interrupted download before its replica is confirmed.
//!
//! A power cut can empty the blocks that Kubo has written last, and `pin/add` accepts such blocks.
//! The confirmation would then tell the user that the source may go.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use cluster_types::{Cid, Pin};
use kubo::{LocalContent, Progress, Verified};
use parking_lot::Mutex;
use tracing::warn;

use super::Shared;

/// Maximum number of pins that are remembered one by one.
const MAX_REMEMBERED: usize = 8192;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Suspicion {
    /// An earlier run has left work on the pin. Its download may not have begun.
    LeftOver,
    /// The daemon has blocks from an attempt that did not finish.
    Interrupted,
}

/// The pins whose downloads may have been interrupted. No other lock is taken while this one is
/// held.
#[derive(Default)]
pub(super) struct Interruptions(Mutex<Suspects>);

#[derive(Default)]
struct Suspects {
    by_cid: HashMap<Cid, Suspicion>,
    /// Whether there were too many, so that every pin is suspected until the outbox is empty.
    has_overflowed: bool,
}

impl Interruptions {
    /// Records a CID on which an earlier run has left work.
    pub(super) fn on_left_over(&self, cid: Cid) {
        if self.get(&cid).is_none() {
            self.set(cid, Suspicion::LeftOver);
        }
    }

    fn set(&self, cid: Cid, suspicion: Suspicion) {
        let mut suspects = self.0.lock();
        if suspects.by_cid.len() >= MAX_REMEMBERED {
            suspects.by_cid = HashMap::new();
            suspects.has_overflowed = true;
        }
        suspects.by_cid.insert(cid, suspicion);
    }

    fn get(&self, cid: &Cid) -> Option<Suspicion> {
        let suspects = self.0.lock();
        match suspects.by_cid.get(cid) {
            None if suspects.has_overflowed => Some(Suspicion::LeftOver),
            suspicion => suspicion.copied(),
        }
    }
}

impl Shared {
    /// Makes the daemon pin content. If that continues an earlier download whose blocks are bad,
    /// the pin gets a damage mark.
    pub(super) async fn download(
        &self,
        pin: &Pin,
        found: Option<LocalContent>,
        progress: &Progress,
    ) -> Result<(), kubo::Error> {
        let ipfs = &self.ipfs;
        let needs_check = match self.interruptions.get(&pin.cid) {
            // The embedded node syncs its blocks, and a lower cluster checks its own.
            _ if ipfs.is_embedded() || ipfs.is_cluster() => false,
            None => false,
            Some(Suspicion::Interrupted) => true,
            Some(Suspicion::LeftOver) => Box::pin(self.examine_left_over(pin, found)).await?,
        };

        if let Err(cause) = ipfs.pin_after_lookup(pin, found, progress).await {
            // The daemon's machine can lose power while this peer keeps running.
            if progress.has_begun.load(Ordering::Relaxed) {
                self.interruptions.set(pin.cid, Suspicion::Interrupted);
            }
            return Err(cause);
        }

        if needs_check && !ipfs.is_cluster() {
            Box::pin(self.check_download(pin, progress)).await?;
        }
        Ok(())
    }

    /// Returns whether an earlier run has begun a download without finishing it. The result is
    /// remembered, because the daemon no longer shows it after the next attempt.
    async fn examine_left_over(
        &self,
        pin: &Pin,
        found: Option<LocalContent>,
    ) -> Result<bool, kubo::Error> {
        let was_interrupted = match found {
            Some(LocalContent::Pinned | LocalContent::Incomplete) => true,
            Some(_) => false,
            None => self.has_unpinned_root(pin).await?,
        };

        if was_interrupted {
            self.interruptions.set(pin.cid, Suspicion::Interrupted);
        } else {
            self.end_suspicion(&pin.cid);
        }
        Ok(was_interrupted)
    }

    async fn has_unpinned_root(&self, pin: &Pin) -> Result<bool, kubo::Error> {
        let has_root = self.ipfs.has_block(&pin.cid).await;
        if matches!(
            has_root,
            Ok(false) | Err(kubo::Error::Refused { status: 404, .. })
        ) {
            return Ok(false);
        }

        let status = self.ipfs.pin_ls_cid(&pin.cid, pin.max_depth).await?;
        Ok(!status.is_pinned(pin.max_depth))
    }

    async fn check_download(&self, pin: &Pin, progress: &Progress) -> Result<(), kubo::Error> {
        // Like a repair, the check reports no progress, and must not pass for a stalled download.
        progress.has_begun.store(true, Ordering::Relaxed);
        progress.n_blocks.store(0, Ordering::Relaxed);

        let cid = pin.cid;
        match self.ipfs.verify_hashes(pin).await {
            Ok(Verified::Whole) => {}
            Ok(Verified::Damaged(message)) => self.on_damage_found(cid, message),
            Ok(Verified::NotPinned) => {
                let message = "the daemon has dropped the pin before its check";
                return Err(kubo::Error::Reply(message.into()));
            }
            // Such a replica is pinned, but no other is ever released in its favour.
            Err(cause) if cause.is_unverifiable() => {
                warn!(target: "pintracker", %cid, "cannot check a resumed download: {cause}");
            }
            Err(cause) => return Err(cause),
        }

        self.end_suspicion(&cid);
        Ok(())
    }

    fn end_suspicion(&self, cid: &Cid) {
        let is_last_row = matches!(self.outbox.len(), Ok(0 | 1));
        let mut suspects = self.interruptions.0.lock();
        suspects.by_cid.remove(cid);
        if is_last_row {
            suspects.has_overflowed = false;
        }
    }
}
