//! The statuses of given CIDs, and of a page of the pinset.
//!
//! The daemon is asked about just these pins. Nothing is kept between two pages, so a list may be
//! read at any pace.

use cluster_types::{Cid, Pin, PinInfo, TrackerStatus};
use futures::{StreamExt as _, stream};
use state::Cursor;
use wire::replicas::MAX_ASKED;
use wire::status_page::{Page, Range};

use super::status::{LocalStatus, with_error};
use super::{Error, LocalPeer, Tracker, scrub};

/// Maximum number of concurrent queries for single pins, after a combined query has failed.
const MAX_CONCURRENT_QUERIES: usize = 16;

impl Tracker {
    /// Returns the statuses of up to a few dozen CIDs, in order. Pins of one type need only one
    /// request if none is lost.
    pub async fn statuses(&self, cids: &[Cid]) -> Vec<PinInfo> {
        let me = self.shared.me();
        let mut statuses = self.look_up_all(&me, cids);

        let failure = self.ask_daemon(&me, &mut statuses).await.err();
        let cause = failure.map(|cause| cause.to_string()).unwrap_or_default();
        into_rows(&me, statuses, &cause)
    }

    /// Returns whether [`Tracker::status_page`] is efficient. A lower cluster needs a request for
    /// each pin.
    pub fn offers_pages(&self) -> bool {
        !self.shared.ipfs.is_cluster()
    }

    /// Returns the statuses of a part of the pinset. With a `daemon_failure`, the daemon is not
    /// asked, and its pins have that error.
    pub async fn status_page(
        &self,
        range: Range,
        daemon_failure: Option<&str>,
    ) -> Result<Page, Error> {
        let shared = &self.shared;
        let after = range
            .after
            .map(|cid| Cursor::from_bytes(wire::key::of_cid(&cid).into()));
        let (pins, next) = scrub::page(shared, after, range.n_pins).await?;
        let cids: Vec<Cid> = pins.into_iter().map(|pin| pin.cid).collect();

        let me = shared.me();
        let mut statuses = self.look_up_all(&me, &cids);
        let needs_daemon = range.filter != TrackerStatus::REMOTE;
        if daemon_failure.is_none() && needs_daemon {
            self.ask_daemon(&me, &mut statuses).await?;
        }

        let mut rows = into_rows(&me, statuses, daemon_failure.unwrap_or_default());
        let is_unknown = |row: &&PinInfo| row.short.status == TrackerStatus::CLUSTER_ERROR;
        if needs_daemon
            && !TrackerStatus::CLUSTER_ERROR.matches(range.filter)
            && let Some(hidden) = rows.iter().find(is_unknown)
        {
            return Err(kubo::Error::Reply(hidden.short.error.clone()).into());
        }

        // A pin may have been removed since the page was read.
        rows.retain(|row| {
            row.short.status != TrackerStatus::UNPINNED && row.short.status.matches(range.filter)
        });
        Ok(Page {
            rows,
            last: next.and(cids.last().copied()),
        })
    }

    fn look_up_all(&self, me: &LocalPeer, cids: &[Cid]) -> Vec<LocalStatus> {
        cids.iter()
            .map(|cid| self.shared.look_up(me, cid))
            .collect()
    }

    /// Fills in the statuses that depend on the daemon.
    async fn ask_daemon(
        &self,
        me: &LocalPeer,
        statuses: &mut [LocalStatus],
    ) -> Result<(), kubo::Error> {
        for depth in [-1, 0] {
            let mut open = Vec::new();
            for (index, status) in statuses.iter().enumerate() {
                if let LocalStatus::Pin(pin) = status
                    && (pin.max_depth == 0) == (depth == 0)
                {
                    open.push((index, pin.clone()));
                }
            }

            while !open.is_empty() {
                let batch = open.drain(..open.len().min(MAX_ASKED));
                let (indexes, pins): (Vec<usize>, Vec<Pin>) = batch.unzip();
                let rows = self.ask_about(me, pins, depth).await?;
                for (index, row) in indexes.into_iter().zip(rows) {
                    statuses[index] = LocalStatus::Status(row);
                }
            }
        }
        Ok(())
    }

    async fn ask_about(
        &self,
        me: &LocalPeer,
        pins: Vec<Pin>,
        depth: i64,
    ) -> Result<Vec<PinInfo>, kubo::Error> {
        self.shared.require_storage()?;
        let ipfs = &self.shared.ipfs;
        let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();

        // The response may be the first to show that the daemon is a lower cluster.
        if !ipfs.is_cluster() && ipfs.holds_all(&cids, depth).await? && !ipfs.is_cluster() {
            let pinned = pins
                .into_iter()
                .map(|pin| me.pin_info(pin, TrackerStatus::PINNED));
            return Ok(pinned.collect());
        }

        let rows = stream::iter(cids).map(|cid| async move { Box::pin(self.status(&cid)).await });
        Ok(rows.buffered(MAX_CONCURRENT_QUERIES).collect().await)
    }
}

/// Returns the rows of `statuses`. Those that the daemon has not filled in get the error `cause`.
fn into_rows(me: &LocalPeer, statuses: Vec<LocalStatus>, cause: &str) -> Vec<PinInfo> {
    let rows = statuses.into_iter().map(|status| match status {
        LocalStatus::Status(row) => row,
        LocalStatus::Pin(pin) => with_error(
            me.pin_info(pin, TrackerStatus::CLUSTER_ERROR),
            cause.to_owned(),
        ),
    });
    rows.collect()
}
