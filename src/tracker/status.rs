//! Computes pin statuses from the operation table, then the pinset, then the daemon. Go:
//! `pintracker/stateless/stateless.go`.
//!
//! A full listing is a [merge join](super::merge_join) of the daemon's pins with the pinset.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_types::{Cid, Pin, PinInfo, PinQuery, PinType, PinTypes, Retention, TrackerStatus};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tracing::error;

use super::merge_join::{MergeJoin, Next};
use super::operation::OpId;
use super::{Error, LocalPeer, Shared, Tracker, UNEXPECTEDLY_UNPINNED};

/// Statuses that require a scan of the pinset. Filters without them are normally served from the
/// operation table.
const NEEDS_PINSET: TrackerStatus = TrackerStatus(
    TrackerStatus::PINNED.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0
        | TrackerStatus::SHARDED.0
        | TrackerStatus::REMOTE.0,
);

/// Statuses that can be determined only by listing the daemon's pins.
const NEEDS_DAEMON: TrackerStatus =
    TrackerStatus(TrackerStatus::PINNED.0 | TrackerStatus::UNEXPECTEDLY_UNPINNED.0);

/// Additional statuses that require listing the daemon's pins if the daemon is the IPFS proxy of
/// another cluster.
const NEEDS_NESTED_CLUSTER: TrackerStatus = TrackerStatus(
    TrackerStatus::PIN_ERROR.0 | TrackerStatus::PIN_QUEUED.0 | TrackerStatus::PINNING.0,
);

/// The generic error for a pin that failed in the cluster whose IPFS proxy serves as this peer's
/// daemon. A status listing does not keep the individual messages.
const NESTED_PIN_FAILED: &str =
    "the cluster in place of the IPFS daemon failed to pin it; its own status says why";

/// The pin types that are listed from the daemon. Shards are pinned recursively.
pub(super) const LISTED_TYPES: &[&str] = &["recursive", "direct"];

/// Number of statuses that are produced at a time. This bounds the duration of a poll and the size
/// of a page.
const N_PER_PAGE: usize = 256;

impl Tracker {
    /// Returns the status of a CID on this peer.
    pub async fn status(&self, cid: &Cid) -> PinInfo {
        let me = self.shared.me();
        match self.shared.look_up(&me, cid) {
            LocalStatus::Status(info) => info,
            LocalStatus::Pin(pin) => self.shared.query_daemon(&me, pin).await,
        }
    }

    /// Streams the statuses that match `filter`, where 0 matches all. The stream ends after an
    /// error. Dropping the stream aborts its request to the daemon.
    pub fn status_all(&self, filter: TrackerStatus) -> BoxStream<'static, Result<PinInfo, Error>> {
        List::new(Arc::clone(&self.shared), filter).into_stream()
    }

    /// Streams the status of every pin in the pinset. If the daemon fails, the stream continues and
    /// reports the affected pins as `cluster_error`.
    pub fn status_of_pinset(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        let mut list = List::new(Arc::clone(&self.shared), TrackerStatus::UNDEFINED);
        list.tolerates_daemon_failure = true;
        list.into_stream()
    }
}

/// The result of looking up a CID in the operation table and the pinset.
pub(super) enum LocalStatus {
    Status(PinInfo),
    /// The pin is allocated to this peer and has no operation, so its status depends on the daemon.
    Pin(Pin),
}

impl Shared {
    pub(super) fn look_up(&self, me: &LocalPeer, cid: &Cid) -> LocalStatus {
        let (are_all_in_table, retained) = {
            let state = self.lock();
            let retained = state.retained.get(cid);
            if let Some(operation) = state.ops.get(cid) {
                return LocalStatus::Status(with_retention(me.operation_info(operation), retained));
            }
            (!state.spill.has_spilled, retained)
        };

        LocalStatus::Status(match self.pinset.get(cid) {
            Ok(Some(pin)) => match self.status_by_pin(&pin) {
                Some(status) => with_retention(me.pin_info(pin, status), retained),
                None if !are_all_in_table && self.waits_on_disk(cid) => {
                    me.pin_info(pin, TrackerStatus::PIN_QUEUED)
                }
                None => return LocalStatus::Pin(pin),
            },
            Ok(None) => me.cid_info(*cid, TrackerStatus::UNPINNED),
            Err(e) => {
                error!(target: "pintracker", routine = true, %cid, "{e}");
                with_error(
                    me.cid_info(*cid, TrackerStatus::CLUSTER_ERROR),
                    e.to_string(),
                )
            }
        })
    }

    async fn query_daemon(&self, me: &LocalPeer, pin: Pin) -> PinInfo {
        let cid = pin.cid;
        let state = match self.require_storage() {
            Ok(()) => self.ipfs.pin_state(&cid, pin.max_depth).await,
            Err(cause) => Err(cause),
        };

        match state {
            Ok((held, reason)) => match held.to_tracker_status() {
                TrackerStatus::UNPINNED => self.lost_pin_info(me, pin),
                status => with_error(me.pin_info(pin, status), reason),
            },
            Err(e) => {
                error!(target: "pintracker", routine = true, %cid, "{e}");
                with_error(
                    me.pin_info(pin, TrackerStatus::CLUSTER_ERROR),
                    e.to_string(),
                )
            }
        }
    }

    /// Returns the status of a sharded pin's root or of a pin that is allocated to other peers.
    /// Neither depends on the daemon.
    pub(super) fn status_by_pin(&self, pin: &Pin) -> Option<TrackerStatus> {
        if pin.pin_type == PinType::Meta {
            Some(TrackerStatus::SHARDED)
        } else if pin.is_remote(&self.peer) {
            Some(TrackerStatus::REMOTE)
        } else {
            None
        }
    }

    /// Builds the status of a pin that the daemon has lost, and records that a loss was seen.
    fn lost_pin_info(&self, me: &LocalPeer, pin: Pin) -> PinInfo {
        self.has_seen_loss.store(true, Ordering::SeqCst);
        with_error(
            me.pin_info(pin, TrackerStatus::UNEXPECTEDLY_UNPINNED),
            UNEXPECTEDLY_UNPINNED.to_owned(),
        )
    }
}

fn with_retention(mut info: PinInfo, retained: Option<Box<Retention>>) -> PinInfo {
    info.short.retained = retained.filter(|_| info.short.status == TrackerStatus::REMOTE);
    info
}

pub(super) fn with_error(mut info: PinInfo, error: String) -> PinInfo {
    info.short.error = error;
    info
}

/// Changes `unexpectedly_unpinned` to `cluster_error`, because a failed listing does not show that
/// a pin is lost.
fn without_daemon(info: &mut PinInfo, cause: &str) {
    if info.short.status == TrackerStatus::UNEXPECTEDLY_UNPINNED {
        info.short.status = TrackerStatus::CLUSTER_ERROR;
        cause.clone_into(&mut info.short.error);
    }
}

type Page = Vec<Result<PinInfo, Error>>;

/// The state of a status listing in progress.
struct List {
    shared: Arc<Shared>,
    me: LocalPeer,
    filter: TrackerStatus,
    stage: Stage,
    /// Operations up to this id have already been listed from the operation table, so their pins
    /// must not be listed again.
    listed_until: Option<OpId>,
    /// Whether the listing continues if the daemon fails.
    tolerates_daemon_failure: bool,
    /// The error that ended the daemon's listing.
    daemon_failure: Option<String>,
    _listing: ListingGuard,
}

/// A guard for the duration of a daemon listing. While it exists, the table remembers the pins that
/// finish, because the listing may not include them.
pub(super) struct ListingGuard(Arc<Shared>);

impl ListingGuard {
    pub(super) fn begin(shared: Arc<Shared>) -> Self {
        shared.lock().ops.list_begins();
        Self(shared)
    }
}

impl Drop for ListingGuard {
    fn drop(&mut self) {
        self.0.lock().ops.list_ends();
    }
}

enum Stage {
    /// Lists the operation table, continuing after this id.
    Operations(Option<OpId>),
    /// Joins the pinset with the daemon's listing.
    MergeJoin(Box<MergeJoin>),
    /// Lists the pinset without contacting the daemon.
    Pinset(BoxStream<'static, Result<Vec<Pin>, state::Error>>),
    /// The listing has ended.
    Done,
}

impl List {
    fn new(shared: Arc<Shared>, filter: TrackerStatus) -> Self {
        let stage = if !filter.matches(NEEDS_PINSET) {
            Stage::Operations(None)
        } else if filter.matches(NEEDS_DAEMON) {
            Stage::merge_join(&shared)
        } else if filter == TrackerStatus::SHARDED {
            let types = PinTypes(PinType::Meta.bit());
            Stage::Pinset(shared.pinset.pages_of(PinQuery {
                types,
                ..PinQuery::default()
            }))
        } else {
            Stage::Pinset(shared.pinset.pages())
        };

        let listing = ListingGuard::begin(Arc::clone(&shared));
        let me = shared.me();
        Self {
            shared,
            me,
            filter,
            stage,
            listed_until: None,
            tolerates_daemon_failure: false,
            daemon_failure: None,
            _listing: listing,
        }
    }

    fn into_stream(self) -> BoxStream<'static, Result<PinInfo, Error>> {
        stream::unfold(self, |mut list| async move {
            let page = list.next_page().await?;
            Some((stream::iter(page), list))
        })
        .flatten()
        .boxed()
    }

    /// Returns the next page of statuses, which may be empty, or `None` at the end.
    async fn next_page(&mut self) -> Option<Page> {
        if matches!(self.stage, Stage::MergeJoin(_))
            && self.daemon_failure.is_none()
            && let Err(cause) = self.shared.require_storage()
        {
            return Some(self.on_daemon_failure(cause));
        }

        match &mut self.stage {
            Stage::Operations(after) => {
                let after = *after;
                Some(self.page_of_operations(after))
            }
            Stage::MergeJoin(join) => match join.next(&self.shared).await {
                Next::Progress => Some(Vec::new()),
                Next::Pins(pins) => {
                    let mut page = self.shared.statuses_of_page(
                        &self.me,
                        self.filter,
                        Some(&mut **join),
                        pins,
                        self.listed_until,
                    );
                    if let Some(cause) = &self.daemon_failure {
                        for info in page.iter_mut().flatten() {
                            without_daemon(info, cause);
                        }
                    }
                    Some(page)
                }
                Next::DaemonFailed(e) => Some(self.on_daemon_failure(e)),
                Next::PinsetFailed(e) => Some(self.fail(e)),
                Next::End => {
                    self.shared
                        .n_held
                        .store(join.n_held_max(), Ordering::Relaxed);
                    None
                }
            },
            Stage::Pinset(pages) => match pages.next().await? {
                Ok(pins) => Some(self.shared.statuses_of_page(
                    &self.me,
                    self.filter,
                    None,
                    pins,
                    self.listed_until,
                )),
                Err(e) => Some(self.fail(e)),
            },
            Stage::Done => None,
        }
    }

    /// Ends the listing, or continues it without the daemon.
    fn on_daemon_failure(&mut self, cause: kubo::Error) -> Page {
        error!(target: "pintracker", routine = true, "could not get pinset from IPFS: {cause}");
        if self.tolerates_daemon_failure
            && let Stage::MergeJoin(join) = &mut self.stage
        {
            self.daemon_failure = Some(cause.to_string());
            join.abandon_listing();
            return Vec::new();
        }

        self.stage = Stage::Done;
        vec![Err(Error::Listing(cause))]
    }

    /// Lists a page of the operation table, and chooses the next stage.
    fn page_of_operations(&mut self, after: Option<OpId>) -> Page {
        let state = self.shared.lock();
        let (page, next) = state.ops.page(after, N_PER_PAGE, self.filter, |operation| {
            Ok(self.me.operation_info(operation))
        });
        self.listed_until = Some(state.ops.newest());
        let has_spilled = state.spill.has_spilled;
        drop(state);

        // The table lacks the unfinished pins of a lower cluster, and those queued only on disk.
        let needs_daemon =
            self.shared.ipfs.is_cluster() && self.filter.matches(NEEDS_NESTED_CLUSTER);
        let needs_pinset = has_spilled && self.filter.matches(TrackerStatus::PIN_QUEUED);
        self.stage = match next {
            Some(id) => Stage::Operations(Some(id)),
            None if needs_daemon || needs_pinset => Stage::merge_join(&self.shared),
            None => Stage::Done,
        };

        page
    }

    /// Ends the listing with an error from reading the pinset.
    fn fail(&mut self, cause: state::Error) -> Page {
        error!(target: "pintracker", "{cause}");
        self.stage = Stage::Done;
        vec![Err(Error::State(cause))]
    }
}

impl Stage {
    fn merge_join(shared: &Shared) -> Self {
        Self::MergeJoin(Box::new(MergeJoin::new(
            shared,
            shared.n_held.load(Ordering::Relaxed),
        )))
    }
}

impl Shared {
    /// Returns the statuses of `pins` that match `filter`, in order. Skips pins that were already
    /// listed from the operation table. Defers pins that the IPFS daemon's unfinished `pin/ls`
    /// response may still include.
    fn statuses_of_page(
        &self,
        me: &LocalPeer,
        filter: TrackerStatus,
        mut join: Option<&mut MergeJoin>,
        pins: Vec<Pin>,
        listed_until: Option<OpId>,
    ) -> Page {
        let state = self.lock();
        let no_operations = state.ops.is_empty();
        let mut items = Vec::with_capacity(pins.len());

        for pin in pins {
            if !no_operations && let Some(operation) = state.ops.get(&pin.cid) {
                // If a pin has an operation, the operation alone determines its status.
                let is_listed = state.ops.id(&pin.cid) <= listed_until;
                if !is_listed && operation.status().matches(filter) {
                    items.push(Ok(with_retention(
                        me.operation_info(operation),
                        state.retained.get(&pin.cid),
                    )));
                }
                continue;
            }

            let listed = || join.as_mut().and_then(|join| join.take(&pin.cid));
            let status = match self.status_by_pin(&pin).or_else(listed) {
                Some(status) => status,
                None if state.ops.has_finished(&pin.cid) => TrackerStatus::PINNED,
                None if join.as_mut().is_some_and(|join| join.defer(&pin.cid)) => continue,
                None if state.spill.has_spilled && self.waits_on_disk(&pin.cid) => {
                    TrackerStatus::PIN_QUEUED
                }
                None => TrackerStatus::UNEXPECTEDLY_UNPINNED,
            };
            if !status.matches(filter) {
                continue;
            }

            items.push(Ok(match status {
                TrackerStatus::UNEXPECTEDLY_UNPINNED => self.lost_pin_info(me, pin),
                TrackerStatus::PIN_ERROR => {
                    with_error(me.pin_info(pin, status), NESTED_PIN_FAILED.to_owned())
                }
                TrackerStatus::REMOTE => {
                    let retained = state.retained.get(&pin.cid);
                    with_retention(me.pin_info(pin, status), retained)
                }
                status => me.pin_info(pin, status),
            }));
        }

        items
    }
}
