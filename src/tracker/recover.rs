//! The `recover` operations, which immediately retry failed operations and restore pins that the
//! IPFS daemon has lost.

use std::sync::atomic::Ordering;

use cluster_types::{Cid, Pin, PinInfo, TrackerStatus};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use tracing::{error, info, warn};

use super::operation::{Kind, OpId};
use super::{Error, Tracker};

/// Number of failed operations that are read from the table at a time.
const N_FAILED_PER_PAGE: usize = 64;

/// The status filter for pins that have failed or that the daemon has lost.
const RECOVERABLE: TrackerStatus =
    TrackerStatus(TrackerStatus::PIN_ERROR.0 | TrackerStatus::UNEXPECTEDLY_UNPINNED.0);

/// The result of requeueing a CID.
enum Retried {
    /// The operation was queued, and has this status.
    Queued(Box<PinInfo>),
    /// The pinset has changed since the status was read, so nothing was queued.
    Outdated,
    /// The pin's status shows no failure, so nothing was queued.
    Healthy,
}

impl Tracker {
    /// Retries a CID if its operation has failed or the daemon has lost it. Returns the resulting
    /// status.
    pub async fn recover(&self, cid: &Cid) -> Result<PinInfo, Error> {
        let before = self.status(cid).await;
        Ok(self
            .retry(&before.cid, before.short.status)
            .await?
            .unwrap_or(before))
    }

    /// Retries all failed operations and lost pins, and yields their new statuses. The stream ends
    /// after the first error, such as a full queue or a daemon that cannot list its pins.
    ///
    /// If a large pinset has failed pins and there is no sign of lost ones, the search for lost
    /// pins is left to background reconciliation.
    pub fn recover_all(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        // Failed unpins come first, because they can be found without the daemon.
        let unpins = self.retry_failed(TrackerStatus::UNPIN_ERROR);
        if !self.reconciles_incrementally() {
            return Self::until_error(unpins.chain(self.retry_listed(RECOVERABLE)));
        }

        // Failed pins are in the table, so their retry need not wait for the comparison of a large
        // pinset with the daemon.
        let tracker = self.clone();
        let has_failures = self.counts().errors > 0;
        let lost = stream::once(async move {
            if has_failures && matches!(tracker.suspects_losses().await, Ok(false)) {
                tracker.shared.reconcile_requested.notify_one();
                return stream::empty().boxed();
            }
            tracker.shared.has_seen_loss.store(false, Ordering::SeqCst);
            tracker
                .retry_listed(TrackerStatus::UNEXPECTEDLY_UNPINNED)
                .boxed()
        });

        Self::until_error(
            unpins
                .chain(self.retry_failed(TrackerStatus::PIN_ERROR))
                .chain(lost.flatten()),
        )
    }

    /// Requeues the pins that the daemon has lost, and leaves failed operations to their backoff.
    /// For a large pinset, this starts background reconciliation and returns an empty stream.
    pub fn recover_lost(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        if self.reconciles_incrementally() {
            self.shared.reconcile_requested.notify_one();
            return stream::empty().boxed();
        }
        Self::until_error(self.retry_listed(TrackerStatus::UNEXPECTEDLY_UNPINNED))
    }

    /// Retries the operations that have the given status. Each is retried once, even if it fails
    /// again during the scan.
    fn retry_failed(
        &self,
        status: TrackerStatus,
    ) -> impl Stream<Item = Option<Result<PinInfo, Error>>> + use<> {
        let tracker = self.clone();
        let until = self.shared.lock().ops.newest();
        let pages = stream::unfold(
            (self.clone(), Some(None)),
            move |(tracker, after)| async move {
                let (cids, next) = tracker.failed(status, after?, until);
                Some((stream::iter(cids), (tracker, next.map(Some))))
            },
        );

        pages.flatten().then(move |cid| {
            let tracker = tracker.clone();
            async move { tracker.retry(&cid, status).await.transpose() }
        })
    }

    /// Retries every pin that a status listing with `filter` returns.
    fn retry_listed(
        &self,
        filter: TrackerStatus,
    ) -> impl Stream<Item = Option<Result<PinInfo, Error>>> + use<> {
        let tracker = self.clone();
        self.status_all(filter).then(move |listed| {
            let tracker = tracker.clone();
            async move {
                match listed {
                    Ok(info) => tracker
                        .retry(&info.cid, info.short.status)
                        .await
                        .transpose(),
                    Err(e) => {
                        error!(target: "pintracker", "{e}");
                        Some(Err(e))
                    }
                }
            }
        })
    }

    fn until_error(
        retried: impl Stream<Item = Option<Result<PinInfo, Error>>> + Send + 'static,
    ) -> BoxStream<'static, Result<PinInfo, Error>> {
        let retried = retried.filter_map(futures::future::ready);
        // The stream includes the first error and then ends.
        let until_error = retried.scan(false, |has_failed, item| {
            let item = (!*has_failed).then_some(item);
            *has_failed = matches!(item, Some(Err(_)));
            futures::future::ready(item)
        });

        until_error
            .map(|item| item.map_err(|e| Error::RecoverAll(Box::new(e))))
            .boxed()
    }

    /// Requeues a CID if `status` calls for recovery, and then returns its new status.
    pub(super) async fn retry(
        &self,
        cid: &Cid,
        status: TrackerStatus,
    ) -> Result<Option<PinInfo>, Error> {
        match self.requeue(cid, status)? {
            Retried::Queued(info) => Ok(Some(*info)),
            Retried::Outdated => Ok(Some(self.status(cid).await)),
            Retried::Healthy => Ok(None),
        }
    }

    fn requeue(&self, cid: &Cid, status: TrackerStatus) -> Result<Retried, Error> {
        let me = self.shared.me();
        let _guard = self.shared.sync_lock();
        let (kind, pin) = match status {
            TrackerStatus::PIN_ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED => {
                match self.shared.pinset.get(cid) {
                    Ok(Some(pin)) if !pin.is_remote(&self.shared.peer) => (Kind::Pin, pin),
                    // The pin has been removed or allocated to other peers in the meantime.
                    Ok(_) => return Ok(Retried::Outdated),
                    Err(e) => {
                        warn!(target: "pintracker", %cid, "{e}");
                        return Ok(Retried::Outdated);
                    }
                }
            }
            // The CID is back in the pinset, so the failed unpin is obsolete. That change creates
            // its own operation.
            TrackerStatus::UNPIN_ERROR if self.shared.pinset.contains(cid)? => {
                return Ok(Retried::Outdated);
            }
            TrackerStatus::UNPIN_ERROR => (Kind::Unpin, Pin::new(*cid)),
            _ => return Ok(Retried::Healthy),
        };

        if status == TrackerStatus::UNEXPECTEDLY_UNPINNED {
            self.shared.on_lost(cid);
            self.shared.loss_signs.record();
        }
        let word = if kind == Kind::Pin { "pin" } else { "unpin" };
        info!(target: "pintracker", routine = true, "Restarting {word} operation for {cid}");

        let queued = self
            .shared
            .submit(kind, pin, None, |operation| me.operation_info(operation))?;
        Ok(queued.map_or(Retried::Outdated, |info| Retried::Queued(Box::new(info))))
    }

    /// Returns a page of CIDs whose operations have `status` and an id up to `until`, and the id to
    /// continue after.
    fn failed(
        &self,
        status: TrackerStatus,
        after: Option<OpId>,
        until: OpId,
    ) -> (Vec<Cid>, Option<OpId>) {
        let ops = &self.shared.lock().ops;
        let (mut cids, next) = ops.page(after, N_FAILED_PER_PAGE, status, |operation| {
            operation.pin.cid
        });
        cids.retain(|cid| ops.id(cid) <= Some(until));
        (cids, next.filter(|next| *next < until))
    }
}
