//! Computes pin statuses from the operation table, then the pinset, then the daemon. Go:
//! `pintracker/stateless/stateless.go`.
//!
//! A full listing is a [merge join](super::merge_join) of the daemon's pins with the pinset.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_compat::types::{Cid, Pin, PinInfo, PinQuery, PinType, PinTypes, Retention, TrackerStatus};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt, future};
use tracing::error;

use super::merge_join::{Beside, Next};
use super::operation::OpId;
use super::{Error, Me, Shared, Tracker, UNEXPECTEDLY_UNPINNED};

/// Statuses that require a scan of the pinset. Filters without them are normally served from the operation table.
const OF_THE_PINSET: TrackerStatus = TrackerStatus(
    TrackerStatus::PINNED.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0
        | TrackerStatus::SHARDED.0
        | TrackerStatus::REMOTE.0,
);

/// Statuses that require the daemon's listing.
const OF_THE_DAEMON: TrackerStatus =
    TrackerStatus(TrackerStatus::PINNED.0 | TrackerStatus::UNEXPECTEDLY_UNPINNED.0);

/// Additional statuses that require the daemon's listing if the daemon is a nested cluster.
const OF_A_CLUSTER: TrackerStatus =
    TrackerStatus(TrackerStatus::PIN_ERROR.0 | TrackerStatus::PIN_QUEUED.0 | TrackerStatus::PINNING.0);

/// The generic error for a pin that failed in a nested cluster. A listing does not buffer the individual messages.
const FAILED_BELOW: &str =
    "the cluster in place of the IPFS daemon failed to pin it; its own status says why";

/// The pin types that are listed from the daemon. Shards are pinned recursively.
pub(super) const LISTED_TYPES: &[&str] = &["recursive", "direct"];

/// Number of statuses that are produced at a time. This bounds the duration of a poll and the size of a page.
const N_PER_PAGE: usize = 256;

impl Tracker {
    /// Returns the status of a CID on this peer.
    pub async fn status(&self, cid: &Cid) -> PinInfo {
        let me = self.shared.me();
        match self.shared.look_up(&me, cid) {
            Known::Status(info) => info,
            Known::Pin(pin) => self.shared.ask_daemon(&me, pin).await,
        }
    }

    /// Returns the statuses of up to a few dozen CIDs, in order. Recursive pins need only one request if none is lost.
    pub async fn statuses(&self, cids: &[Cid]) -> Vec<PinInfo> {
        let (shared, me) = (&self.shared, &self.shared.me());
        let known: Vec<Known> = cids.iter().map(|cid| shared.look_up(me, cid)).collect();
        let recursive = known.iter().filter_map(|known| match known {
            Known::Pin(pin) if pin.max_depth != 0 => Some(pin.cid),
            _ => None,
        });
        let recursive: Vec<Cid> = recursive.collect();
        // A nested cluster needs one query per pin. `is_cluster` is checked twice, because the response may reveal one.
        let are_held = !shared.ipfs.is_cluster()
            && matches!(shared.ipfs.holds_all(&recursive, -1).await, Ok(true))
            && !shared.ipfs.is_cluster();
        let statuses = known.into_iter().map(|known| match known {
            Known::Status(info) => future::ready(info).left_future(),
            Known::Pin(pin) if are_held && pin.max_depth != 0 => {
                future::ready(me.about_pin(pin, TrackerStatus::PINNED)).left_future()
            }
            Known::Pin(pin) => Box::pin(shared.ask_daemon(me, pin)).right_future(),
        });
        future::join_all(statuses).await
    }

    /// Streams the statuses that match `filter`, where 0 matches all. The stream ends after an error. Dropping the
    /// stream aborts its request to the daemon.
    pub fn status_all(&self, filter: TrackerStatus) -> BoxStream<'static, Result<PinInfo, Error>> {
        List::new(Arc::clone(&self.shared), filter).into_stream()
    }

    /// Streams the status of every pin in the pinset. If the daemon fails, the stream continues and reports the
    /// affected pins as `cluster_error`.
    pub fn status_of_pinset(&self) -> BoxStream<'static, Result<PinInfo, Error>> {
        let mut list = List::new(Arc::clone(&self.shared), TrackerStatus::UNDEFINED);
        list.is_whole = true;
        list.into_stream()
    }
}

/// The result of looking up a CID in the operation table and the pinset.
enum Known {
    Status(PinInfo),
    /// The pin is allocated to this peer and has no operation, so its status depends on the daemon.
    Pin(Pin),
}

impl Shared {
    fn look_up(&self, me: &Me, cid: &Cid) -> Known {
        let (are_all_in_table, retained) = {
            let state = self.lock();
            let retained = state.retained.get(cid);
            if let Some(operation) = state.ops.get(cid) {
                return Known::Status(with_retention(me.about_operation(operation), retained));
            }
            (!state.put_off.is_any, retained)
        };
        Known::Status(match self.pinset.get(cid) {
            Ok(Some(pin)) => match self.status_by_pin(&pin) {
                Some(status) => with_retention(me.about_pin(pin, status), retained),
                None if !are_all_in_table && self.waits_on_disk(cid) => {
                    me.about_pin(pin, TrackerStatus::PIN_QUEUED)
                }
                None => return Known::Pin(pin),
            },
            Ok(None) => me.about_cid(*cid, TrackerStatus::UNPINNED),
            Err(e) => {
                error!(target: "pintracker", %cid, "{e}");
                with_error(me.about_cid(*cid, TrackerStatus::CLUSTER_ERROR), e.to_string())
            }
        })
    }

    async fn ask_daemon(&self, me: &Me, pin: Pin) -> PinInfo {
        let cid = pin.cid;
        match self.ipfs.pin_state(&cid, pin.max_depth).await {
            Ok((held, reason)) => match held.to_tracker_status() {
                TrackerStatus::UNPINNED => self.about_lost(me, pin),
                status => with_error(me.about_pin(pin, status), reason),
            },
            Err(e) => {
                error!(target: "pintracker", %cid, "{e}");
                with_error(me.about_pin(pin, TrackerStatus::CLUSTER_ERROR), e.to_string())
            }
        }
    }

    /// Returns the status of a meta pin or a remote pin, which does not depend on the daemon.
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
    fn about_lost(&self, me: &Me, pin: Pin) -> PinInfo {
        self.has_seen_loss.store(true, Ordering::Relaxed);
        with_error(me.about_pin(pin, TrackerStatus::UNEXPECTEDLY_UNPINNED), UNEXPECTEDLY_UNPINNED.to_owned())
    }
}

fn with_retention(mut info: PinInfo, retained: Option<Box<Retention>>) -> PinInfo {
    info.short.retained = retained.filter(|_| info.short.status == TrackerStatus::REMOTE);
    info
}

fn with_error(mut info: PinInfo, error: String) -> PinInfo {
    info.short.error = error;
    info
}

/// Changes `unexpectedly_unpinned` to `cluster_error`, because a failed listing does not show that a pin is lost.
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
    me: Me,
    filter: TrackerStatus,
    stage: Stage,
    /// The newest operation id that the operations stage covered, if that stage ran. Used to avoid duplicates.
    listed_until: Option<OpId>,
    /// Whether the listing continues if the daemon fails.
    is_whole: bool,
    /// The error that ended the daemon's listing.
    daemon_failure: Option<String>,
    _listing: Listing,
}

/// A guard for the duration of a daemon listing. While it exists, the table remembers the pins that finish, because the
/// listing may not include them.
pub(super) struct Listing(Arc<Shared>);

impl Listing {
    pub(super) fn begin(shared: Arc<Shared>) -> Self {
        shared.lock().ops.list_begins();
        Self(shared)
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.0.lock().ops.list_ends();
    }
}

enum Stage {
    /// Lists the operation table, continuing after this id.
    Operations(Option<OpId>),
    /// Joins the pinset with the daemon's listing.
    Beside(Box<Beside>),
    /// Lists the pinset without contacting the daemon.
    Pinset(BoxStream<'static, Result<Vec<Pin>, state::Error>>),
    /// The listing has ended.
    Done,
}

impl List {
    fn new(shared: Arc<Shared>, filter: TrackerStatus) -> Self {
        let stage = if !filter.matches(OF_THE_PINSET) {
            Stage::Operations(None)
        } else if filter.matches(OF_THE_DAEMON) {
            Stage::beside(&shared)
        } else if filter == TrackerStatus::SHARDED {
            let types = PinTypes(PinType::Meta.bit());
            Stage::Pinset(shared.pinset.pages_of(PinQuery { types, ..PinQuery::default() }))
        } else {
            Stage::Pinset(shared.pinset.pages())
        };
        let (listing, me) = (Listing::begin(Arc::clone(&shared)), shared.me());
        Self {
            shared,
            me,
            filter,
            stage,
            listed_until: None,
            is_whole: false,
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
        match &mut self.stage {
            Stage::Operations(after) => {
                let state = self.shared.lock();
                let (page, next) = state.ops.page(*after, N_PER_PAGE, self.filter, |operation| {
                    Ok(self.me.about_operation(operation))
                });
                self.listed_until = Some(state.ops.newest());
                let waits_on_disk = state.put_off.is_any;
                drop(state);
                self.stage = match next {
                    Some(id) => Stage::Operations(Some(id)),
                    None if self.shared.ipfs.is_cluster() && self.filter.matches(OF_A_CLUSTER) => {
                        Stage::beside(&self.shared)
                    }
                    None if waits_on_disk && self.filter.matches(TrackerStatus::PIN_QUEUED) => {
                        Stage::beside(&self.shared)
                    }
                    None => Stage::Done,
                };
                Some(page)
            }
            Stage::Beside(beside) => match beside.next(&self.shared).await {
                Next::Progress => Some(Vec::new()),
                Next::Pins(pins) => {
                    let (me, filter) = (&self.me, self.filter);
                    let mut page = self.shared.join(me, filter, Some(&mut **beside), pins, self.listed_until);
                    if let Some(cause) = &self.daemon_failure {
                        page.iter_mut().flatten().for_each(|info| without_daemon(info, cause));
                    }
                    Some(page)
                }
                Next::DaemonFailed(e) => {
                    error!(target: "pintracker", "could not get pinset from IPFS: {e}");
                    if self.is_whole {
                        self.daemon_failure = Some(e.to_string());
                        beside.forget_daemon();
                        return Some(Vec::new());
                    }
                    self.stage = Stage::Done;
                    Some(vec![Err(Error::Listing(e))])
                }
                Next::PinsetFailed(e) => Some(self.fail(e)),
                Next::End => {
                    self.shared.n_held.store(beside.n_held_max(), Ordering::Relaxed);
                    None
                }
            },
            Stage::Pinset(pages) => match pages.next().await? {
                Ok(pins) => Some(self.shared.join(&self.me, self.filter, None, pins, self.listed_until)),
                Err(e) => Some(self.fail(e)),
            },
            Stage::Done => None,
        }
    }

    /// Ends the listing with an error from reading the pinset.
    fn fail(&mut self, cause: state::Error) -> Page {
        error!(target: "pintracker", "{cause}");
        self.stage = Stage::Done;
        vec![Err(Error::State(cause))]
    }
}

impl Stage {
    fn beside(shared: &Shared) -> Self {
        Self::Beside(Box::new(Beside::new(shared, shared.n_held.load(Ordering::Relaxed))))
    }
}

impl Shared {
    /// Returns the statuses of `pins` that match `filter`, in order. Skips operations that were already listed, and
    /// defers pins that the daemon may still list.
    fn join(
        &self,
        me: &Me,
        filter: TrackerStatus,
        mut beside: Option<&mut Beside>,
        pins: Vec<Pin>,
        listed_until: Option<OpId>,
    ) -> Page {
        let state = self.lock();
        let no_operations = state.ops.is_empty();
        let mut items = Vec::with_capacity(pins.len());
        for pin in pins {
            if !no_operations && let Some(operation) = state.ops.get(&pin.cid) {
                // An operation determines the pin's status, so the pin is omitted if that status does not match the
                // filter.
                let is_listed = state.ops.id(&pin.cid) <= listed_until;
                if !is_listed && operation.status().matches(filter) {
                    items.push(Ok(with_retention(
                        me.about_operation(operation),
                        state.retained.get(&pin.cid),
                    )));
                }
                continue;
            }
            let listed = || beside.as_mut().and_then(|beside| beside.take(&pin.cid));
            let status = match self.status_by_pin(&pin).or_else(listed) {
                Some(status) => status,
                None if state.ops.has_finished(&pin.cid) => TrackerStatus::PINNED,
                None if beside.as_mut().is_some_and(|beside| beside.waits_for(&pin.cid)) => continue,
                None if state.put_off.is_any && self.waits_on_disk(&pin.cid) => TrackerStatus::PIN_QUEUED,
                None => TrackerStatus::UNEXPECTEDLY_UNPINNED,
            };
            if !status.matches(filter) {
                continue;
            }
            items.push(Ok(match status {
                TrackerStatus::UNEXPECTEDLY_UNPINNED => self.about_lost(me, pin),
                TrackerStatus::PIN_ERROR => with_error(me.about_pin(pin, status), FAILED_BELOW.to_owned()),
                TrackerStatus::REMOTE => {
                    let retained = state.retained.get(&pin.cid);
                    with_retention(me.about_pin(pin, status), retained)
                }
                status => me.about_pin(pin, status),
            }));
        }
        items
    }
}
