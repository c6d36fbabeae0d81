//! Walks the pinset of one member in pages, with one short request for each.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, PeerId, PinInfo};
use futures::{StreamExt as _, stream};
use net::rpc::{self, Call, Encoding, Failure, Method};
use tracker::Tracker;
use wire::key;
use wire::status_page::{self, Page, Range, Request};

use super::merge::Pages;
use super::{RowError, StatusQueries, to_row_error};
use crate::membership::members::{REQUEST_TIMEOUT, TIME_PER_ROW, WaitBudget};

/// An untrusted member gets the time for this many rows even for a shorter page, which takes a
/// round trip too.
const MIN_TIMED_ROWS: usize = 256;

/// A page of large pins ends early, but not before it has this many bytes.
const MIN_SHORT_PAGE_BYTES: usize = 64 << 10;

/// Asks for several statuses at once. Go peers reject this argument of `PinTracker.Status`.
pub(super) struct GetPage(Request);

impl rpc::Request for GetPage {
    type Reply = Page;
    const METHOD: Method = Call::Status.method().variant();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| status_page::encode_request(&request.0),
        read: |data| Ok(status_page::decode_request(data).map(Self)),
        write_reply: status_page::encode,
        read_reply: |request, data, from| match &request.0 {
            Request::Cids(cids) => status_page::decode(data, from, cids.len()),
            Request::Range(range) => status_page::decode(data, from, range.n_pins),
        },
    };
}

pub(super) async fn serve(tracker: Tracker, GetPage(request): GetPage) -> Result<Page, Failure> {
    match request {
        Request::Cids(cids) => Ok(Page {
            rows: tracker.statuses(&cids).await,
            last: None,
        }),
        // The caller takes this for the rejection of a Go peer, and asks for a whole list.
        Request::Range(range) if range.after.is_none() && !tracker.offers_pages() => {
            Err(Failure::Argument("this peer offers no pages".into()))
        }
        Request::Range(range) => tracker
            .status_page(range, None)
            .await
            .map_err(Failure::method),
    }
}

/// The position in the pinset of one member.
pub(super) struct Walk {
    queries: Arc<StatusQueries>,
    peer: PeerId,
    /// The next page, or `None` after the last.
    range: Option<Range>,
    /// Whether the listing of local pins continues if the daemon fails.
    tolerates_daemon_failure: bool,
    /// The daemon's error, once it has failed.
    daemon_failure: Option<String>,
    /// The time that an untrusted member has.
    budget: WaitBudget,
    /// Number of rows that the member has sent. A short page that is not the last counts as full,
    /// unless its pins are large.
    n_rows: usize,
}

impl StatusQueries {
    /// Returns false for a Go peer, and for this peer if its daemon is a lower cluster.
    pub(super) fn may_offer_pages(&self, peer: &PeerId) -> bool {
        if *peer == self.peer {
            return self.tracker.offers_pages();
        }
        self.network.speaks(peer, wire::tokens::PROTOCOL)
    }

    /// Asks another member for several statuses. Returns `None` if it does not offer that.
    pub(super) async fn request_page(
        &self,
        peer: PeerId,
        request: &Request,
        limit: Option<Duration>,
    ) -> Result<Option<Page>, RowError> {
        let page = match self
            .members
            .send(peer, &GetPage(request.clone()), limit)
            .await
        {
            Ok(page) => page,
            Err(rpc::Error::Server(_)) => return Ok(None),
            Err(cause) => return Err(to_row_error(cause)),
        };

        let is_oversized = |row: &PinInfo| self.is_oversized(row, wire::status::encode(row).len());
        if !self.consensus.is_trusted(&peer) && page.rows.iter().any(is_oversized) {
            return Err(RowError::failed("a row is much larger than its pin"));
        }
        Ok(Some(page))
    }
}

impl Walk {
    pub(super) fn new(
        queries: &Arc<StatusQueries>,
        peer: PeerId,
        first: Range,
        tolerates_daemon_failure: bool,
    ) -> Self {
        Self {
            queries: Arc::clone(queries),
            peer,
            range: Some(first),
            tolerates_daemon_failure,
            daemon_failure: None,
            budget: WaitBudget::new(TIME_PER_ROW * first.n_pins.max(MIN_TIMED_ROWS) as u32),
            n_rows: 0,
        }
    }

    /// Requests the first page, and returns the stream of all. Returns `None` if the member offers
    /// no pages.
    pub(super) async fn start(mut self) -> Option<Pages> {
        let first = self.range?;
        if !self.queries.may_offer_pages(&self.peer) {
            return None;
        }
        let first = self.next(first).await.transpose()?;

        let rest = stream::unfold(self, |mut walk| async move {
            let page = walk.next(walk.range?).await.transpose();
            let page = page.unwrap_or(Err(RowError::failed("it has stopped offering pages")));
            Some((page, walk))
        });
        Some(stream::iter([first]).chain(rest).boxed())
    }

    async fn next(&mut self, range: Range) -> Result<Option<Vec<PinInfo>>, RowError> {
        self.range = None;
        let page = if self.peer == self.queries.peer {
            Some(self.own_page(range).await.map_err(RowError::failed)?)
        } else {
            self.remote_page(range).await?
        };
        let Some(Page { rows, last }) = page else {
            return Ok(None);
        };

        self.range = last.map(|last| Range {
            after: Some(last),
            ..range
        });
        Ok(Some(rows))
    }

    async fn own_page(&mut self, range: Range) -> Result<Page, tracker::Error> {
        let tracker = &self.queries.tracker;
        match tracker
            .status_page(range, self.daemon_failure.as_deref())
            .await
        {
            Err(tracker::Error::Listing(cause)) if self.tolerates_daemon_failure => {
                let cause = self.daemon_failure.insert(cause.to_string());
                tracker.status_page(range, Some(cause)).await
            }
            page => page,
        }
    }

    async fn remote_page(&mut self, range: Range) -> Result<Option<Page>, RowError> {
        let queries = &self.queries;
        let request = Request::Range(range);
        let response = queries.request_page(self.peer, &request, None);
        let response = if queries.consensus.is_trusted(&self.peer) {
            response.await
        } else {
            let late = || RowError::failed(rpc::Error::Deadline(REQUEST_TIMEOUT));
            self.budget.wait(response).await.ok_or_else(late)?
        };
        let Some(page) = response? else {
            return Ok(None);
        };

        self.n_rows += n_covered(&page, range);
        let max_rows = queries.members.max_rows(&self.peer);
        if self.n_rows > max_rows {
            return Err(RowError::failed(rpc::Error::TooMuch("rows", max_rows)));
        }
        if !is_in_order(range.after, &page) {
            return Err(RowError::failed(
                "its list is not in the order of the pinset",
            ));
        }
        Ok(Some(page))
    }
}

/// Returns whether a page advances from `after`, with each CID once.
fn is_in_order(after: Option<Cid>, page: &Page) -> bool {
    let last_row = page.rows.last().map(|row| row.cid);
    let end = page.last.filter(|last| Some(*last) != last_row);

    let cids = after
        .into_iter()
        .chain(page.rows.iter().map(|row| row.cid))
        .chain(end);
    cids.map(|cid| key::of_cid(&cid))
        .is_sorted_by(|one, next| one < next)
}

/// Returns how many pins a page counts for, so that a member cannot send short pages without end.
fn n_covered(page: &Page, range: Range) -> usize {
    let n_bytes = || {
        page.rows
            .iter()
            .map(|row| wire::status::encode(row).len())
            .sum::<usize>()
    };
    let is_short = page.rows.len() < range.n_pins;

    if is_short && (page.last.is_none() || n_bytes() >= MIN_SHORT_PAGE_BYTES) {
        page.rows.len()
    } else {
        range.n_pins
    }
}
