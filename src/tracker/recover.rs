//! Trying again what failed or got lost.

use std::sync::atomic::Ordering;

use cluster_compat::types::{Cid, Pin, PinInfo, TrackerStatus};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use tracing::{error, info, warn};

use super::operation::{Kind, OpId};
use super::{Error, Tracker};

/// Failed operations looked at in one go.
const N_FAILED_PER_PAGE: usize = 64;

/// Pins that failed, and pins that the daemon lost.
const RECOVERABLE: TrackerStatus =
    TrackerStatus(TrackerStatus::PIN_ERROR.0 | TrackerStatus::UNEXPECTEDLY_UNPINNED.0);

/// What became of a CID that was to be tried again.
enum Retried {
    /// It waits for a worker.
    Queued(Box<PinInfo>),
    /// Its status is another by now.
    Outdated,
    /// There is nothing to try.
    Healthy,
}

impl Tracker {
    /// Tries a CID again where its operation failed or the daemon lost it; the status afterwards.
    pub async fn recover(&self, cid: &Cid) -> Result<PinInfo, Error> {
        let before = self.status(cid).await;
        Ok(self.retry(&before.cid, before.short.status).await?.unwrap_or(before))
    }

    /// Tries again all that failed or that the daemon lost; yields what was queued. Ends after the first operation
    /// that finds no place. When the daemon cannot list its pins only failed unpins are tried, and that is no error.
    ///
    /// In a large pinset with failed pins and no sign of lost ones, the search for those is left to the [`audit`](super::audit).
    pub fn recover_all(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        // unpins first: they need no daemon to be found
        let unpins = self.retry_failed(TrackerStatus::UNPIN_ERROR);
        if !self.is_compared_by_parts() {
            return Self::until_error(unpins.chain(self.retry_listed(RECOVERABLE)));
        }
        // what has failed is in the table, and does not wait until a large pinset has been compared with the daemon
        let (tracker, has_failures) = (self.clone(), self.counts().errors > 0);
        let lost = stream::once(async move {
            if has_failures && !tracker.suspects_losses().await {
                tracker.shared.audit_wanted.notify_one();
                return stream::empty().boxed();
            }
            tracker.shared.has_seen_loss.store(false, Ordering::Relaxed);
            tracker.retry_listed(TrackerStatus::UNEXPECTEDLY_UNPINNED).boxed()
        });
        Self::until_error(unpins.chain(self.retry_failed(TrackerStatus::PIN_ERROR)).chain(lost.flatten()))
    }

    /// Pins again what the daemon lost; what failed has its own time. Otherwise as [`Tracker::recover_all`]. Of a large
    /// pinset nothing is listed: it is compared in the background ([`audit`](super::audit)).
    pub fn recover_lost(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        if self.is_compared_by_parts() {
            self.shared.audit_wanted.notify_one();
            return stream::empty().boxed();
        }
        Self::until_error(self.retry_listed(TrackerStatus::UNEXPECTEDLY_UNPINNED))
    }

    /// Tries again the operations of the table with such a status, each once however soon it fails again.
    fn retry_failed(
        &self,
        status: TrackerStatus,
    ) -> impl Stream<Item = Option<Result<PinInfo, Error>>> + use<> {
        let (tracker, until) = (self.clone(), self.shared.lock().ops.newest());
        let pages = stream::unfold((self.clone(), Some(None)), move |(tracker, after)| async move {
            let (cids, next) = tracker.failed(status, after?, until);
            Some((stream::iter(cids), (tracker, next.map(Some))))
        });
        pages.flatten().then(move |cid| {
            let tracker = tracker.clone();
            async move { tracker.retry(&cid, status).await.transpose() }
        })
    }

    /// Tries again all pins with such a status.
    fn retry_listed(
        &self,
        filter: TrackerStatus,
    ) -> impl Stream<Item = Option<Result<PinInfo, Error>>> + use<> {
        let tracker = self.clone();
        self.status_all(filter).then(move |listed| {
            let tracker = tracker.clone();
            async move {
                match listed {
                    Ok(info) => tracker.retry(&info.cid, info.short.status).await.transpose(),
                    Err(e) => {
                        error!(target: "pintracker", "{e}");
                        None
                    }
                }
            }
        })
    }

    fn until_error(
        retried: impl Stream<Item = Option<Result<PinInfo, Error>>> + Send + 'static,
    ) -> BoxStream<'static, Result<PinInfo, Error>> {
        let retried = retried.filter_map(futures::future::ready);
        // up to and with the first error
        let until_error = retried.scan(false, |has_failed, item| {
            let item = (!*has_failed).then_some(item);
            *has_failed = matches!(item, Some(Err(_)));
            futures::future::ready(item)
        });
        until_error.map(|item| item.map_err(|e| Error::RecoverAll(Box::new(e)))).boxed()
    }

    /// Queues a CID again if `status` asks for it; what it became.
    pub(super) async fn retry(&self, cid: &Cid, status: TrackerStatus) -> Result<Option<PinInfo>, Error> {
        match self.requeue(cid, status)? {
            Retried::Queued(info) => Ok(Some(*info)),
            Retried::Outdated => Ok(Some(self.status(cid).await)),
            Retried::Healthy => Ok(None),
        }
    }

    fn requeue(&self, cid: &Cid, status: TrackerStatus) -> Result<Retried, Error> {
        let me = self.shared.me();
        let _turn = self.shared.looking();
        let (kind, pin) = match status {
            TrackerStatus::PIN_ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED => {
                match self.shared.pinset.get(cid) {
                    Ok(Some(pin)) if !pin.is_remote(&self.shared.peer) => (Kind::Pin, pin),
                    // it left the pinset meanwhile, or went to other peers
                    Ok(_) => return Ok(Retried::Outdated),
                    Err(e) => {
                        warn!(target: "pintracker", %cid, "{e}");
                        return Ok(Retried::Outdated);
                    }
                }
            }
            // one that was pinned again since has its own operation, or will have it in a moment
            TrackerStatus::UNPIN_ERROR if self.shared.pinset.contains(cid)? => return Ok(Retried::Outdated),
            TrackerStatus::UNPIN_ERROR => (Kind::Unpin, Pin::new(*cid)),
            _ => return Ok(Retried::Healthy),
        };
        let word = if kind == Kind::Pin { "pin" } else { "unpin" };
        info!(target: "pintracker", "Restarting {word} operation for {cid}");
        let queued = self.shared.enter(kind, pin, None, |operation| me.about_operation(operation))?;
        Ok(queued.map_or(Retried::Outdated, |info| Retried::Queued(Box::new(info))))
    }

    /// Some CIDs whose operations have a status, and the operation to go on after.
    fn failed(&self, status: TrackerStatus, after: Option<OpId>, until: OpId) -> (Vec<Cid>, Option<OpId>) {
        let ops = &self.shared.lock().ops;
        let (mut cids, next) = ops.page(after, N_FAILED_PER_PAGE, status, |operation| operation.pin.cid);
        cids.retain(|cid| ops.id(cid) <= Some(until));
        (cids, next.filter(|next| *next < until))
    }
}
