//! Lists the statuses of all pins.
//!
//! ```text
//!   a Rust peer ─── a page of its pinset at a time (`pages`) ────────────┐
//!                                                                        ├─► `merge` ─► client
//!   a Go peer, or any short list ─── a stream ─► sorted (`spool`) ───────┘
//! ```
//!
//! - No member or daemon waits for the client, and memory does not depend on the number of pins.
//! - A member that fails gets a `cluster_error` row in every entry that lacks its own row.
//! - If entries may be missing, the list ends with an error.

use std::sync::Arc;

use cluster_api::{Error, Items, Result, listing};
use cluster_types::api::phrases::is_unreachable;
use cluster_types::{GlobalPinInfo, PeerId, PinInfo, PinInfoShort, TrackerStatus};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::Call;
use wire::status_page::{MAX_PAGE_PINS, Range};

use super::merge::{Merge, Source};
use super::pages::Walk;
use super::{RowError, Rows, StatusQueries, log_broadcast_error, spool};

/// A pinset up to this size is streamed, which takes one request to each member and daemon.
const MAX_STREAMED_PINS: u64 = MAX_PAGE_PINS as u64;

/// Number of rows in the current pages of all members, and the least for one member.
const BUFFERED_ROWS: usize = 4096;
const MIN_PAGE_PINS: usize = 16;

/// The statuses that most pins have. A list of the others is usually short.
const COMMON: TrackerStatus = TrackerStatus::PINNED.union(TrackerStatus::REMOTE);

/// What the members list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Statuses(TrackerStatus),
    /// All statuses. This peer lists its whole pinset even if its daemon fails.
    Pinset,
    /// The pins whose failed operations are queued again.
    Recovered,
}

impl Subject {
    const fn filter(self) -> Option<TrackerStatus> {
        match self {
            Self::Statuses(filter) => Some(filter),
            Self::Pinset => Some(TrackerStatus::UNDEFINED),
            Self::Recovered => None,
        }
    }
}

/// A list in progress.
struct Listing {
    queries: Arc<StatusQueries>,
    subject: Subject,
    members: Vec<PeerId>,
    merge: Merge,
    /// The row that stands in for each failure of the merge, with the member's ID as text.
    error_rows: Vec<Option<(String, PinInfoShort)>>,
}

impl StatusQueries {
    pub fn status_all(
        self: &Arc<Self>,
        filter: TrackerStatus,
        local: bool,
    ) -> Items<GlobalPinInfo> {
        self.list(Subject::Statuses(filter), local)
    }

    /// Lists every pin of this peer's pinset with its status on all members.
    pub(crate) fn status_of_pinset(self: &Arc<Self>) -> Items<GlobalPinInfo> {
        self.list(Subject::Pinset, false)
    }

    /// Queues every failed operation again, on this peer or on all members, and lists the affected
    /// pins.
    pub fn recover_all(self: &Arc<Self>, local: bool) -> Items<GlobalPinInfo> {
        self.list(Subject::Recovered, local)
    }

    fn list(self: &Arc<Self>, subject: Subject, local: bool) -> Items<GlobalPinInfo> {
        // One member's rows need no order, and few of them cannot keep its daemon waiting.
        if local && !self.has_many_pins() {
            let rows = self.own_rows(subject).map_ok(PinInfo::into_global);
            return rows.map_err(Error::internal).boxed();
        }

        let begun = Box::pin(Listing::begin(Arc::clone(self), subject, local));
        let infos = stream::once(begun).map_ok(|listing| {
            stream::try_unfold(Box::new(listing), |mut listing| async move {
                Ok(listing.next().await?.map(|info| (info, listing)))
            })
        });
        infos.try_flatten().boxed()
    }

    fn has_many_pins(&self) -> bool {
        let n_pins = self.consensus.pinset().len();
        n_pins.is_ok_and(|n_pins| n_pins > MAX_STREAMED_PINS)
    }

    fn is_trusted(&self, peer: &PeerId) -> bool {
        *peer == self.peer || self.consensus.is_trusted(peer)
    }

    fn own_rows(&self, subject: Subject) -> BoxStream<'static, Result<PinInfo, tracker::Error>> {
        match subject {
            Subject::Statuses(filter) => self.tracker.status_all(filter),
            Subject::Pinset => self.tracker.status_of_pinset(),
            Subject::Recovered => self.tracker.recover_all(),
        }
    }

    fn stream_of(self: &Arc<Self>, peer: PeerId, subject: Subject) -> spool::List {
        let rows: Rows = if peer == self.peer {
            self.own_rows(subject).map_err(RowError::failed).boxed()
        } else if let Some(filter) = subject.filter() {
            self.request_rows(
                peer,
                Call::StatusAll,
                vec![wire::status::encode_filter(filter)],
            )
        } else {
            self.request_rows(peer, Call::RecoverAllLocal, Vec::new())
        };

        spool::List {
            peer,
            is_trusted: self.is_trusted(&peer),
            max_rows: self.members.max_rows(&peer),
            rows,
        }
    }

    /// Returns the first page of each member, if the list is long enough for pages.
    fn first_range(&self, subject: Subject, n_members: usize) -> Option<Range> {
        let filter = subject.filter()?;
        if !filter.matches(COMMON) || !self.has_many_pins() {
            return None;
        }

        Some(Range {
            after: None,
            n_pins: (BUFFERED_ROWS / n_members).clamp(MIN_PAGE_PINS, MAX_PAGE_PINS),
            filter,
        })
    }
}

impl Listing {
    async fn begin(queries: Arc<StatusQueries>, subject: Subject, local: bool) -> Result<Self> {
        let own = queries.peer;
        let mut members = vec![own];
        if !local {
            let present = queries.members.roster().await?.present;
            members.extend(present.into_iter().filter(|peer| *peer != own));
        }

        let range = queries.first_range(subject, members.len());
        let walks = members.iter().map(|peer| {
            let walk =
                range.map(|range| Walk::new(&queries, *peer, range, subject == Subject::Pinset));
            async move { walk?.start().await }
        });
        let walks = future::join_all(walks.collect::<Vec<_>>()).await;

        let mut sources = Vec::new();
        let mut streamed = Vec::new();
        for (peer, pages) in members.iter().copied().zip(walks) {
            match pages {
                Some(pages) => sources.push(Source::new(vec![peer], pages)),
                None => streamed.push(queries.stream_of(peer, subject)),
            }
        }

        let senders = streamed.iter().map(|list| list.peer).collect();
        let spooled = spool::sort(streamed, &queries.scratch).await?;
        sources.push(Source::new(senders, spooled.pages));

        Ok(Self {
            queries,
            subject,
            members,
            merge: Merge {
                own,
                sources,
                failures: spooled.failures,
            },
            error_rows: Vec::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<GlobalPinInfo>> {
        let next = self.merge.next().await;
        self.note_failures();
        let Some(mut info) = next else {
            return self.check_complete().map(|()| None);
        };

        for (peer, row) in self.error_rows.iter().flatten() {
            if !info.peer_map.contains_key(peer) {
                info.peer_map.insert(peer.clone(), row.clone());
            }
        }
        Ok(Some(info))
    }

    /// Logs the new failures, and builds their rows.
    fn note_failures(&mut self) {
        for (peer, failure) in &self.merge.failures[self.error_rows.len()..] {
            let RowError::Failed(cause) = failure else {
                self.error_rows.push(None);
                continue;
            };

            log_broadcast_error(self.queries.peer, *peer, cause);
            let row =
                self.queries
                    .placeholder_status(peer, TrackerStatus::CLUSTER_ERROR, cause.clone());
            self.error_rows.push(Some((peer.to_string(), row)));
        }
    }

    /// Fails if a member has failed whose entries may be missing. A member that could not be
    /// reached is named only if no other one has failed, because ctl merely warns of it.
    fn check_complete(&self) -> Result<()> {
        let failures = self.merge.failures.iter();
        let gaps = failures.filter_map(|(peer, failure)| match failure {
            RowError::Failed(cause) if self.is_needed(peer) => Some((peer, cause)),
            _ => None,
        });
        let Some((peer, cause)) = gaps.min_by_key(|(_, cause)| is_unreachable(cause)) else {
            return Ok(());
        };

        let name = self.queries.placement.membership().label_of(peer);
        Err(listing::incomplete(&name, cause))
    }

    /// Returns whether the list is incomplete without a member. Anybody can become an untrusted
    /// member, and so must not be able to fail every list. Nor must planned downtime.
    fn is_needed(&self, peer: &PeerId) -> bool {
        let queries = &self.queries;
        let has_listed_all = |member: &PeerId| {
            let mut failed = self.merge.failures.iter().map(|(peer, _)| peer);
            queries.is_trusted(member) && !failed.any(|peer| peer == member)
        };

        match self.subject {
            Subject::Pinset => *peer == queries.peer,
            // Every member lists every pin, so one of them is enough.
            Subject::Statuses(TrackerStatus::UNDEFINED) => {
                *peer == queries.peer && !self.members.iter().any(has_listed_all)
            }
            Subject::Statuses(_) | Subject::Recovered => {
                queries.is_trusted(peer) && !queries.placement.is_departing(peer)
            }
        }
    }
}
