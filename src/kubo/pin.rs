//! The `pin/add`, `pin/update` and `pin/rm` commands.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base::observe::metrics;
use cluster_types::api::PIN_NOT_FOUND;
use cluster_types::go::query::escape;
use cluster_types::rpc::{MAX_PIN_NAME_BYTES, NOT_PINNED};
use cluster_types::{Cid, MAX_FURTHER_ORIGINS, Multiaddr, Pin, PinMode};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt};
use serde::de::IgnoredAny;
use tokio::time::Instant;
use tracing::{debug, info};

use super::content::FetchedEntry;
use super::json::{self, Documents, Text};
use super::request::Limit;
use super::{Cause, Client, Error, LocalContent};

/// Maximum number of a pin's origins that the daemon is asked to connect to.
const MAX_ORIGINS: usize = 10;

/// The error message if a response ends without the list of pins. Kubo reports a late failure only
/// in a trailer, which a reverse proxy may drop.
pub const PIN_UNCONFIRMED: &str =
    "the response ended before the daemon confirmed the pin; see the daemon's log";

json::object! {
    /// One line of a `pin/add` response.
    ProgressLine {
        progress: i64 = "Progress",
        bytes: u64 = "Bytes",
        pins: Option<IgnoredAny> = "Pins",
        message: Text<'a> = "Message",
    }
}

/// Returns the origins of a pin to which the daemon is asked to connect. A shared pin has those of
/// its further claims at the end, and the first claim must not crowd them out.
pub fn origins_to_try(pin: &Pin) -> Vec<&Multiaddr> {
    let origins = pin.options.origins.as_deref().unwrap_or_default();
    let (first, rest) = origins.split_at(origins.len().min(MAX_ORIGINS));

    let is_shared = pin.options.owners().nth(1).is_some();
    let n_further = if is_shared { MAX_FURTHER_ORIGINS } else { 0 };
    first
        .iter()
        .chain(&rest[rest.len().saturating_sub(n_further)..])
        .collect()
}

/// The progress of a running pin request.
#[derive(Debug, Default)]
pub struct Progress {
    /// Number of blocks that the daemon has fetched or found for the pin.
    pub n_blocks: AtomicU64,
    /// Whether the first block has arrived. Also set for requests that report no progress.
    pub has_begun: AtomicBool,
}

impl Client {
    /// Pins `pin` in the daemon, unless it is already pinned. There is no deadline as long as the
    /// pin makes progress.
    pub async fn pin(&self, pin: &Pin) -> Result<(), Error> {
        self.pin_counting(pin, &Progress::default()).await
    }

    /// Pins like [`Client::pin`], and reports the download progress in `progress`.
    pub async fn pin_counting(&self, pin: &Pin, progress: &Progress) -> Result<(), Error> {
        self.pin_after_lookup(pin, None, progress).await
    }

    /// Like [`Client::pin_counting`], but reuses a recent result of [`Client::pin_local`] to skip
    /// the `pin/ls` request.
    pub async fn pin_after_lookup(
        &self,
        pin: &Pin,
        found: Option<LocalContent>,
        progress: &Progress,
    ) -> Result<(), Error> {
        let is_pinned = match found {
            Some(LocalContent::Pinned | LocalContent::WasPinned) => true,
            Some(LocalContent::Absent) => false,
            _ => self.covers(&pin.cid, pin.max_depth).await?,
        };

        // A lower cluster learns the pin's name, and that this peer needs the pin, only from a
        // `pin/add` request.
        if is_pinned && !self.merges_pins() {
            debug!(target: "ipfshttp", "IPFS object is already pinned: {}", pin.cid);
        } else {
            self.before_pin(&pin.cid).await?;
            self.connect_and_fetch(pin, progress).await?;
        }

        self.inner.temp_pins.on_pinned(&pin.cid);
        Ok(())
    }

    async fn connect_and_fetch(&self, pin: &Pin, progress: &Progress) -> Result<(), Error> {
        self.count_event();
        let _event = self.event_at_end();

        let mut connecting: FuturesUnordered<_> = origins_to_try(pin)
            .into_iter()
            .map(|origin| self.connect(origin, Limit::NONE))
            .collect();
        let work = self.fetch(pin, progress);
        let empty_block = Box::pin(self.put_empty_block_for(&pin.cid, progress)).fuse();
        tokio::pin!(work, empty_block);

        loop {
            // Attempts to connect to the pin's origins are cancelled if they are still pending when
            // the pin ends.
            tokio::select! {
                biased;
                result = &mut work => return result,
                Some(result) = connecting.next() => if let Err(failure) = result {
                    debug!(target: "ipfshttp", "{failure}");
                },
                () = &mut empty_block => {}
            }
        }
    }

    async fn fetch(&self, pin: &Pin, progress: &Progress) -> Result<(), Error> {
        if let Some(from) = &pin.options.pin_update {
            let is_updated = self.try_update(from, pin, progress).await?;
            // A lower cluster learns the pin's name only from a `pin/add` request.
            if is_updated && !self.merges_pins() {
                return Ok(());
            }
        }

        metrics::PIN_ADD.inc();
        let added = self.pin_add(pin, progress).await;
        added.inspect_err(|_| metrics::PIN_ADD_ERRORS.inc())?;

        metrics::IPFS_PINS.add(1);
        info!(target: "ipfshttp", routine = true, "IPFS Pin request succeeded: {}", pin.cid);
        Ok(())
    }

    /// Pins with `pin/update` if the daemon has the older pin `from`, and returns whether that
    /// succeeded. Fails only if the root block does not arrive.
    async fn try_update(&self, from: &Cid, pin: &Pin, progress: &Progress) -> Result<bool, Error> {
        let depth = match pin.options.mode {
            PinMode::Recursive => -1,
            PinMode::Direct => 0,
        };
        // If the older pin's status cannot be queried, it is treated as absent.
        let has_older_pin = self
            .pin_ls_cid(from, depth)
            .await
            .is_ok_and(|status| status.is_pinned(-1));
        // A Go cluster would copy the options of the older pin, such as another user's expiry.
        if !has_older_pin || self.is_go_cluster() {
            return Ok(false);
        }

        self.fetch_root(&pin.cid).await?;
        progress.has_begun.store(true, Ordering::Relaxed);
        progress.n_blocks.store(1, Ordering::Relaxed);

        // A failed update falls back to `pin/add`. The old pin may just have been removed, or the
        // update may have timed out, since `pin/update` reports no progress. Blocks that were
        // already fetched are reused.
        if let Err(failure) = self.pin_update(from, &pin.cid).await {
            info!(target: "ipfshttp", routine = true, "IPFS Pin Update request failed, pinning anew: {failure}");
            return Ok(false);
        }
        Ok(true)
    }

    /// Waits until the daemon has the root block of a pin. Fails only if the block does not arrive
    /// within `pin_timeout`.
    ///
    /// `pin/update` takes the daemon's pin lock at its start, so an unavailable root would block
    /// garbage collections and adds. (`pin/add` fetches the root before it takes the lock.) Other
    /// errors are left for the next request to report.
    pub(super) async fn fetch_root(&self, root: &Cid) -> Result<(), Error> {
        let stall = StallTimer {
            period: self.inner.options.pin_timeout,
            start: Instant::now(),
        };
        let path = format!("block/stat?arg={root}");

        match self.request_within(&path, stall.limit(stall.start)).await {
            Err(failure) if failure.is_stall() => Err(failure),
            Err(failure) => {
                debug!(target: "ipfshttp", "whether {root} is there is not known: {failure}");
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }

    async fn pin_update(&self, from: &Cid, to: &Cid) -> Result<(), Error> {
        let path = format!("pin/update?arg={from}&arg={to}&unpin=false");
        let stall = StallTimer {
            period: self.inner.options.pin_timeout,
            start: Instant::now(),
        };
        self.request_within(&path, stall.limit(stall.start)).await?;

        metrics::IPFS_PINS.add(1);
        info!(
            target: "ipfshttp",
            routine = true,
            "IPFS Pin Update request succeeded. {from} -> {to} (unpin=false)"
        );
        Ok(())
    }

    pub(super) async fn pin_add(&self, pin: &Pin, progress: &Progress) -> Result<(), Error> {
        let cid = pin.cid;
        let depth = pin.max_depth;
        let name = &pin.options.name;
        let mut path = match depth {
            ..0 => format!("pin/add?arg={cid}&recursive=true&progress=true"),
            0 => format!("pin/add?arg={cid}&recursive=false&progress=true"),
            1.. => format!("pin/add?arg={cid}&max-depth={depth}&recursive=true&progress=true"),
        };
        if self.merges_pins() && !name.is_empty() {
            let name = &name[..name.floor_char_boundary(MAX_PIN_NAME_BYTES)];
            path = format!("{path}&name={}", escape(name));
        }

        let fetched = FetchedEntry(&self.inner.fetched, pin.cid);
        self.follow_pin(
            &path,
            self.inner.options.pin_timeout,
            progress,
            Some(&fetched),
        )
        .await
    }

    /// Returns whether the daemon is the IPFS proxy of a lower cluster that keeps the options of
    /// existing pins.
    pub fn merges_pins(&self) -> bool {
        self.inner.daemon.kind().merges_pins
    }

    /// Sends a `pin/add` request and follows its progress. The first block must arrive within
    /// `first_timeout`; after that, the stall timeout is `pin_timeout`.
    pub(super) async fn follow_pin(
        &self,
        path: &str,
        first_timeout: Duration,
        progress: &Progress,
        fetched: Option<&FetchedEntry<'_>>,
    ) -> Result<(), Error> {
        let stall = StallTimer {
            period: self.inner.options.pin_timeout,
            start: Instant::now(),
        };
        let first = StallTimer {
            period: first_timeout,
            ..stall
        };

        let mut reply = self.open_reply(path, first.limit(first.start)).await?;

        let mut documents = Documents::default();
        let mut highest = 0;
        let mut is_confirmed = false;
        while let Some(chunk) = reply.chunk().await? {
            let mut has_progress = false;
            let mut failure = None;
            documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<ProgressLine<'_>>()? {
                    if !line.message.0.is_empty() {
                        failure = Some(line.message.0.into_owned());
                        break;
                    }
                    is_confirmed |= line.pins.is_some();
                    if line.progress <= highest {
                        continue;
                    }

                    highest = line.progress;
                    has_progress = true;
                    progress
                        .n_blocks
                        .store(highest.unsigned_abs(), Ordering::Relaxed);
                    if let Some(fetched) = fetched
                        && line.bytes > 0
                    {
                        fetched.set(line.bytes);
                    }
                }
                Ok(())
            })?;
            if let Some(message) = failure {
                return Err(reply.failure(message));
            }
            if has_progress {
                progress.has_begun.store(true, Ordering::Relaxed);
                reply.limit = stall.limit(Instant::now());
            }
        }

        documents.finish()?;
        if is_confirmed {
            Ok(())
        } else {
            Err(reply.failure(PIN_UNCONFIRMED.to_owned()))
        }
    }

    /// Unpins `cid` in the daemon. Idempotent: succeeds if the CID is not pinned.
    pub async fn unpin(&self, cid: &Cid) -> Result<(), Error> {
        self.on_unpinned(cid);
        if self.inner.options.unpin_disable {
            return Err(Error::UnpinDisabled);
        }

        if !self.may_unpin(cid).await? {
            return Ok(());
        }

        match self.remove_pin(cid).await {
            // The IPFS proxy of a lower cluster reports a missing pin in its own words.
            Err(Error::Daemon { message, .. }) if message == PIN_NOT_FOUND => {}
            removed => removed?,
        }

        self.after_unpin(cid).await
    }

    pub(super) async fn remove_pin(&self, cid: &Cid) -> Result<(), Error> {
        let limit = Limit::after(self.inner.options.unpin_timeout);
        let path = format!("pin/rm?arg={cid}");

        match self.request_within(&path, limit).await {
            Ok(_) => {
                metrics::IPFS_PINS.add(-1);
                info!(target: "ipfshttp", routine = true, "IPFS Unpin request succeeded: {cid}");
                Ok(())
            }
            Err(Error::Daemon { message, .. }) if message == NOT_PINNED => {
                debug!(target: "ipfshttp", "IPFS object is already unpinned: {cid}");
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Stall detection for pins. A check runs every `period` after `start`, and aborts the pin if its
/// last progress is at least one period old. A stall is therefore detected after one to two
/// periods.
pub(super) struct StallTimer {
    /// Interval between checks of whether a pin request is making progress. Zero disables the
    /// checks.
    pub(super) period: Duration,
    pub(super) start: Instant,
}

impl StallTimer {
    /// Returns the time at which stall detection aborts the pin if it makes no progress after
    /// `progress_at`.
    pub(super) fn limit(&self, progress_at: Instant) -> Limit {
        let period = self.period.as_nanos();
        if period == 0 {
            return Limit {
                at: None,
                cause: Cause::Canceled,
            };
        }

        let elapsed = progress_at.duration_since(self.start);
        let n_checks = elapsed.as_nanos().div_ceil(period) + 1;
        let at = u32::try_from(n_checks)
            .ok()
            .and_then(|n| self.period.checked_mul(n));
        Limit {
            at: at.and_then(|after| self.start.checked_add(after)),
            cause: Cause::Canceled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_is_detected_after_one_to_two_periods() {
        let stall = StallTimer {
            period: Duration::from_secs(2),
            start: Instant::now(),
        };
        for (progress_ms, end_ms) in [
            (0, 2000),
            (1, 4000),
            (1999, 4000),
            (2000, 4000),
            (2001, 6000),
        ] {
            let limit = stall.limit(stall.start + Duration::from_millis(progress_ms));
            assert_eq!(
                limit.at,
                Some(stall.start + Duration::from_millis(end_ms)),
                "progress at {progress_ms}"
            );
        }
        let unlimited = StallTimer {
            period: Duration::ZERO,
            start: Instant::now(),
        };
        assert_eq!(unlimited.limit(unlimited.start).at, None);
    }
}
