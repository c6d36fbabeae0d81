//! Pins content that the daemon already has, without fetching anything.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::observe::metrics;
use cluster_types::{Cid, Pin};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::pin::{Progress, StallTimer};
use super::request::Limit;
use super::verify::{means_absence, means_denial};
use super::{Client, Error};

/// Timeout of a block lookup, and how long the daemon may take to begin pinning local blocks.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long `block/stat` lookups are skipped after one has timed out, so that a hanging daemon does
/// not delay every pin request.
const SKIP_AFTER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long lookups are skipped after the daemon has reported that it has no `block/stat` command.
const SKIP_IF_UNSUPPORTED: Duration = Duration::from_secs(600);

/// How long a pin of local content may run before the daemon is asked whether it has the whole DAG.
const CHECK_DAG_AFTER: Duration = Duration::from_secs(1);

/// How much of a pin's content the daemon had locally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalContent {
    /// The daemon already had the pin.
    WasPinned,
    /// The daemon had all blocks, and has now pinned them.
    Pinned,
    /// The daemon has the root block, but not the whole DAG. Nothing was pinned.
    Incomplete,
    /// The daemon does not have the root block.
    Absent,
    /// The daemon has no `block/stat` command. This never happens with Kubo.
    Unsupported,
}

/// What the daemon says about one block.
#[derive(PartialEq, Eq)]
enum Presence {
    Stored,
    Absent,
    /// A denylist hides whether the block is stored.
    Denied,
}

/// A circuit breaker that suspends `block/stat` requests for a while. It stores when the suspension
/// ends, and the result to return to callers until then.
#[derive(Default)]
pub(super) struct LookupBreaker(Mutex<Option<(Instant, Result<LocalContent, Error>)>>);

impl LookupBreaker {
    fn result(&self) -> Option<Result<LocalContent, Error>> {
        self.0
            .lock()
            .as_ref()
            .filter(|(until, _)| Instant::now() < *until)
            .map(|(_, result)| result.clone())
    }

    fn open(
        &self,
        span: Duration,
        result: Result<LocalContent, Error>,
    ) -> Result<LocalContent, Error> {
        *self.0.lock() = Some((Instant::now() + span, result.clone()));
        result
    }
}

impl Client {
    /// Pins the content of `pin` if the daemon has all of it. An existing pin is left alone,
    /// because Kubo would drop it and recreate it without its name.
    pub async fn pin_local(&self, pin: &Pin) -> Result<LocalContent, Error> {
        if let Some(result) = self.inner.lookup_breaker.result() {
            return result;
        }
        // A request must not wait for the rate limit of a daemon that is down.
        if !self.is_responding() {
            return Err(Error::Reply("the IPFS daemon does not respond".into()));
        }

        Box::pin(self.look_up_and_pin(pin)).await
    }

    async fn look_up_and_pin(&self, pin: &Pin) -> Result<LocalContent, Error> {
        let breaker = &self.inner.lookup_breaker;
        match self.may_have_block(&pin.cid).await {
            Ok(false) => return Ok(LocalContent::Absent),
            // Access rules may forbid the lookup and still allow pinning.
            Ok(true)
            | Err(Error::Refused {
                status: 401 | 403, ..
            }) => {}
            Err(Error::Refused { status: 404, .. }) => {
                warn!(
                    target: "ipfshttp",
                    "the IPFS daemon has no block/stat command: content is not protected until \
                     its pin is processed"
                );
                return breaker.open(SKIP_IF_UNSUPPORTED, Ok(LocalContent::Unsupported));
            }
            Err(cause) if cause.is_late() => return breaker.open(SKIP_AFTER_TIMEOUT, Err(cause)),
            Err(cause) => return Err(cause),
        }

        let depth = if pin.max_depth == 0 { 0 } else { -1 };
        if self.covers(&pin.cid, depth).await? {
            return Ok(LocalContent::WasPinned);
        }

        if depth < 0 && self.update_offline(pin).await {
            return Ok(LocalContent::Pinned);
        }

        match self.pin_offline(&pin.cid, depth).await {
            Ok(()) => {
                info!(target: "ipfshttp", routine = true, "IPFS Pin request succeeded: {}", pin.cid);
                Ok(LocalContent::Pinned)
            }
            Err(cause @ Error::Daemon { .. }) => {
                debug!(target: "ipfshttp", "not all of {} is local: {cause}", pin.cid);
                // A garbage collection may have removed the root block since it was looked up.
                let is_absent = self.may_have_block(&pin.cid).await == Ok(false);
                Ok(if is_absent {
                    LocalContent::Absent
                } else {
                    LocalContent::Incomplete
                })
            }
            Err(cause) => Err(cause),
        }
    }

    /// Pins a DAG that the daemon has completely. Fails if a block is missing, or if the daemon
    /// does not begin within 5 seconds, which means that it is collecting garbage or waiting to.
    pub async fn pin_offline(&self, cid: &Cid, depth: i64) -> Result<(), Error> {
        self.before_pin(cid).await?;

        let path = format!(
            "pin/add?arg={cid}&recursive={}&offline=true&progress=true",
            depth != 0
        );
        let progress = Progress::default();
        let has_lock = || progress.has_begun.load(Ordering::Relaxed);

        metrics::PIN_ADD.inc();
        let pinning = self.follow_pin(&path, LOCAL_TIMEOUT, &progress, None);
        let pinned = tokio::select! {
            biased;
            pinned = self.signal_contention(pinning, has_lock) => pinned,
            missing = self.missing_block(cid), if depth != 0 => Err(missing),
        };
        match pinned {
            Err(cause) if cause.is_stall() && !has_lock() => return Err(Error::Busy),
            pinned => pinned?,
        }

        metrics::IPFS_PINS.add(1);
        self.count_event();
        Ok(())
    }

    /// Resolves only if the daemon lacks a block of the DAG. Kubo's `pin/add` ignores `offline`
    /// below the root, and would download such a block or wait for it.
    async fn missing_block(&self, root: &Cid) -> Error {
        tokio::time::sleep(CHECK_DAG_AFTER).await;
        match Box::pin(self.read_dag(root, "&offline=true")).await {
            // The text of the error depends on the version of Kubo and on the codec of the missing
            // block.
            Err(cause @ Error::Daemon { .. }) => cause,
            _ => std::future::pending().await,
        }
    }

    /// Returns whether the daemon has a recursive or direct pin of the CID.
    pub async fn has_pin(&self, cid: &Cid) -> Result<bool, Error> {
        for depth in [-1, 0] {
            if self.pin_ls_cid(cid, depth).await? != super::IpfsPinStatus::Unpinned {
                return Ok(!self.is_foreign_pin(cid)?);
            }
        }
        Ok(false)
    }

    /// Returns whether the daemon is known to have a direct pin of the CID.
    pub async fn has_direct_pin(&self, cid: &Cid) -> bool {
        let listed = tokio::time::timeout(LOCAL_TIMEOUT, self.pin_ls_cid(cid, 0));
        self.is_responding() && matches!(listed.await, Ok(Ok(status)) if status.is_pinned(0))
    }

    /// Returns false while requests are delayed because the daemon has not responded to the last
    /// ones.
    pub fn is_responding(&self) -> bool {
        !self.inner.daemon.throttle.is_delaying()
    }

    /// Returns whether the daemon has a block, without fetching it. Fails if the daemon cannot read
    /// its storage, because the block may be there.
    pub async fn has_block(&self, cid: &Cid) -> Result<bool, Error> {
        Ok(self.look_up_block(cid).await? == Presence::Stored)
    }

    /// Like [`Client::has_block`], but a block that a denylist hides counts as stored. Use this
    /// before anything that would delete the block.
    pub async fn may_have_block(&self, cid: &Cid) -> Result<bool, Error> {
        Ok(self.look_up_block(cid).await? != Presence::Absent)
    }

    async fn look_up_block(&self, cid: &Cid) -> Result<Presence, Error> {
        let path = format!("block/stat?arg={cid}&offline=true");
        let stat = self
            .request_within(&path, Limit::after(LOCAL_TIMEOUT))
            .await;

        match stat {
            Ok(_) => Ok(Presence::Stored),
            Err(Error::Daemon { message, .. }) if means_denial(&message) => Ok(Presence::Denied),
            Err(Error::Daemon {
                status: 500,
                message,
                ..
            }) if means_absence(&message) => Ok(Presence::Absent),
            Err(cause) => Err(cause),
        }
    }

    /// Pins with an offline `pin/update` if the pin is an update of another pin, and returns
    /// whether that succeeded. The daemon then reads only the blocks in which the two DAGs differ.
    async fn update_offline(&self, pin: &Pin) -> bool {
        let Some(from) = pin.options.pin_update else {
            return false;
        };
        if self.before_pin(&pin.cid).await.is_err() {
            return false;
        }

        let path = format!(
            "pin/update?arg={from}&arg={}&unpin=false&offline=true",
            pin.cid
        );
        let stall = StallTimer {
            period: LOCAL_TIMEOUT,
            start: Instant::now(),
        };

        let updated = self.request_within(&path, stall.limit(stall.start)).await;
        if updated.is_ok() {
            metrics::IPFS_PINS.add(1);
        }
        updated.is_ok()
    }
}
