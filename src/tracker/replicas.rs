//! What this peer can say about its own replicas.
//!
//! An allocated pin is confirmed once the daemon has pinned it, which deletes its outbox row. So
//! the unconfirmed pins can be listed without asking the daemon about each pin. A question about
//! given CIDs is always put to the daemon.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use cluster_types::api::failure::UNOBSERVED;
use cluster_types::go::time::{Duration, Time};
use cluster_types::{Cid, PeerId, Pin, Replica, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};
use wire::health::{MAX_UNCONFIRMED, Unconfirmed};
use wire::replicas::{Evidence, Reason};

use super::operation::{Kind, Operation, Phase};
use super::outbox::Mark;
use super::retry::Cause;
use super::{Error, Shared, State, Tracker, UNEXPECTEDLY_UNPINNED};

/// A daemon that has some content needs less than this to say so, or to report the first block.
const FIRST_BLOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a report waits for the events of committed writes, and how often it looks.
const EVENT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
const EVENT_POLL_EVERY: std::time::Duration = std::time::Duration::from_millis(10);
/// Maximum number of outbox rows that are read for one list of unconfirmed pins.
const MAX_SCANNED_ROWS: usize = 200_000;
/// Maximum number of concurrent requests to the daemon for one question.
const MAX_CONCURRENT_QUERIES: usize = 8;
/// The statuses in which a nested cluster has accepted a pin but lacks its content.
const UNFINISHED: TrackerStatus = TrackerStatus::PIN_QUEUED
    .union(TrackerStatus::PINNING)
    .union(TrackerStatus::PIN_ERROR);

/// The allocated pins that a peer has not confirmed.
#[derive(Debug, Default)]
pub struct UnconfirmedPins {
    pub pins: Vec<Unconfirmed>,
    /// The reason why the other allocated pins are not confirmed either. Empty if they are.
    pub gap: String,
}

/// What the tracker knows about a CID before it asks the daemon.
struct Lookup {
    cid: Cid,
    question: Question,
    /// The evidence if the daemon lacks the pin, or is not asked.
    otherwise: Evidence,
}

impl Lookup {
    /// For an allocated pin that the daemon has confirmed, and has lost if it lacks it now.
    fn confirmed(pin: &Pin) -> Self {
        Self {
            cid: pin.cid,
            question: Question::Confirmed(pin.max_depth),
            otherwise: Evidence {
                error: UNEXPECTEDLY_UNPINNED.into(),
                ..Evidence::new(Replica::Lost, TrackerStatus::UNEXPECTEDLY_UNPINNED)
            },
        }
    }

    /// For an allocated pin with unfinished work. Without `progress`, it waits in the outbox.
    fn unconfirmed(pin: &Pin, replica: Replica, progress: Option<Progress>) -> Self {
        let is_damaged = progress
            .as_ref()
            .is_some_and(|progress| progress.is_damaged);
        let question = if is_damaged {
            Question::None
        } else {
            Question::Unconfirmed(pin.max_depth)
        };

        let otherwise = match progress {
            Some(progress) => Evidence {
                replica,
                status: progress.status,
                n_attempts: progress.n_attempts,
                is_stalled: progress.is_stalled,
                error: progress.error,
                reason: progress.reason,
                daemon: None,
                is_direct: false,
            },
            None => Evidence::new(replica, TrackerStatus::PIN_QUEUED),
        };

        Self {
            cid: pin.cid,
            question,
            otherwise,
        }
    }
}

/// Classifies what the daemon says about a pin. A lower Rust cluster sends only a message.
fn reason_of(held: &kubo::PinState) -> Reason {
    if held.is_unobserved {
        Reason::Unobserved
    } else {
        Reason::from_message(&held.message)
    }
}

#[derive(PartialEq, Eq)]
enum Question {
    None,
    /// Whether the daemon still has a confirmed pin of this depth.
    Confirmed(i64),
    /// Whether the daemon already has an unconfirmed pin of this depth.
    Unconfirmed(i64),
    /// Whether the daemon still has a pin that is not allocated to this peer.
    Retained,
}

impl Tracker {
    /// Follows [`Tracker::sync_written`] if the write changed the allocations from `before`, where
    /// no peers mean all. A confirmed replica stays confirmed while the daemon is asked about it
    /// again.
    pub fn on_reallocated(&self, cid: &Cid, before: &[PeerId]) {
        let n_withdrawals = self.shared.daemon_watch.withdrawals().n_begun;
        let was_allocated = before.is_empty() || before.contains(&self.shared.peer);
        let history = *self.shared.history_start.lock();
        if !was_allocated
            && history.knows_all_allocations()
            && let Ok(Some(pin)) = self.shared.pinset.get(cid)
            && history.is_after(&pin)
            && !pin.is_remote(&self.shared.peer)
        {
            self.shared.outbox.mark(cid, Mark::FirstDownload);
        }

        let mut state = self.shared.lock();
        if state.was_idle.take() == Some(*cid) && was_allocated {
            state.ops.keep_confirmation(cid, n_withdrawals);
            // If the peer stops before the operation ends, its row looks like that of a new pin.
            if state.ops.get(cid).is_some() {
                self.shared.outbox.mark(cid, Mark::Inherited);
                self.shared.reconfirmations.add(*cid);
            }
        }
    }

    /// Returns the state of this peer's replicas of up to a few dozen CIDs, in order.
    pub async fn replicas(&self, cids: &[Cid]) -> Vec<Evidence> {
        let shared = &self.shared;
        if let Err(cause) = shared.require_storage() {
            return vec![Evidence::unknown(cause); cids.len()];
        }

        let failed = |cid, cause| Lookup {
            cid,
            question: Question::None,
            otherwise: Evidence::unknown(cause),
        };
        let lookups: Vec<Lookup> = cids
            .iter()
            .map(|cid| {
                shared
                    .look_up_replica(*cid)
                    .unwrap_or_else(|cause| failed(*cid, cause))
            })
            .collect();

        let batch: Vec<Cid> = lookups
            .iter()
            .filter(|lookup| shared.is_likely_pinned(lookup))
            .map(|lookup| lookup.cid)
            .collect();
        let holds_batch = batch.len() > 1 && shared.holds_all(&batch).await;

        let batch = &batch;
        let replicas = stream::iter(lookups).map(|lookup| async move {
            if holds_batch && batch.contains(&lookup.cid) {
                Evidence::new(Replica::Confirmed, TrackerStatus::PINNED)
            } else {
                shared
                    .ask_daemon(lookup)
                    .await
                    .unwrap_or_else(Evidence::unknown)
            }
        });
        let mut replicas: Vec<Evidence> = replicas.buffered(MAX_CONCURRENT_QUERIES).collect().await;

        if replicas.iter().any(|evidence| evidence.replica.counts()) {
            // The last ping may name a daemon that has been replaced since.
            match self.identify_daemon().await {
                Ok(daemon) => {
                    for evidence in &mut replicas {
                        evidence.daemon = daemon;
                    }
                }
                Err(cause) => replicas.fill(Evidence::unknown(cause)),
            }
        }
        replicas
    }

    /// Lists the allocated pins that this peer has not confirmed. It first checks that the daemon
    /// is the one that gave the other confirmations.
    pub async fn unconfirmed(&self) -> Result<UnconfirmedPins, Error> {
        self.check_daemon().await?;

        let shared = self.shared.clone();
        let before = self.shared.daemon_watch.withdrawals();
        let had_block_loss = self.shared.block_loss.is_unchecked();
        let listed = base::task::spawn_blocking(move || shared.list_unconfirmed()).await;
        let (mut pins, is_complete) =
            listed.map_err(|cause| state::Error::Aborted(cause.to_string()))??;
        self.shared.await_events(&mut pins).await?;
        let n_unobserved = if self.shared.ipfs.is_cluster() {
            self.add_unconfirmed_below(&mut pins).await?
        } else {
            0
        };

        let n_withdrawals = self.shared.daemon_watch.withdrawals().n_begun;
        let gap = if self.shared.outbox.progress.has_clone() {
            super::history::HAS_CLONE.to_owned()
        } else if before.is_active() || n_withdrawals != before.n_begun {
            "its IPFS daemon is being checked for lost pins".to_owned()
        } else if had_block_loss || self.shared.block_loss.is_unchecked() {
            super::block_loss::GAP.to_owned()
        } else if !is_complete || pins.len() > MAX_UNCONFIRMED {
            format!("it has more than {MAX_UNCONFIRMED} unfinished pins")
        } else if n_unobserved > 0 {
            format!(
                "the content of {n_unobserved} of its pins cannot be read through the proxy of \
                 its lower Go cluster"
            )
        } else {
            String::new()
        };

        pins.truncate(MAX_UNCONFIRMED);
        Ok(UnconfirmedPins { pins, gap })
    }

    /// Adds the pins that the lower cluster lacks to `pins`. Returns the number of further pins
    /// that a lower Go cluster lists but has not shown.
    async fn add_unconfirmed_below(&self, pins: &mut Vec<Unconfirmed>) -> Result<u64, Error> {
        let listed: HashSet<Cid> = pins.iter().map(|pin| pin.cid).collect();
        let ipfs = &self.shared.ipfs;
        let mut filter = UNFINISHED.union(TrackerStatus::UNEXPECTEDLY_UNPINNED);
        if ipfs.is_go_cluster() {
            filter = filter.union(TrackerStatus::PINNED);
        }
        let mut below = self.status_all(filter);

        let mut n_unobserved = 0;
        while pins.len() <= MAX_UNCONFIRMED
            && let Some(info) = below.try_next().await?
        {
            let (replica, has_failed) = match info.short.status {
                _ if listed.contains(&info.cid) => continue,
                TrackerStatus::UNEXPECTEDLY_UNPINNED => (Replica::Lost, false),
                TrackerStatus::PIN_ERROR => (Replica::Missing, true),
                _ if ipfs.is_go_cluster() => {
                    n_unobserved += u64::from(ipfs.is_unobserved(&info.cid));
                    continue;
                }
                _ => (Replica::Pending, false),
            };
            pins.push(Unconfirmed {
                cid: info.cid,
                replica,
                has_failed,
            });
        }

        Ok(n_unobserved)
    }
}

impl Shared {
    /// Returns whether a pin is allocated to this peer, and the daemon has confirmed its latest
    /// version.
    pub(super) fn is_confirmed(&self, pin: &Pin) -> bool {
        self.status_by_pin(pin).is_none() && self.is_idle(&pin.cid)
    }

    /// Returns whether a CID has an operation only because the allocations of its confirmed pin
    /// have changed.
    pub(super) fn awaits_reconfirmation(&self, cid: &Cid) -> bool {
        self.lock().ops.get(cid).is_some_and(|operation| {
            operation.confirmed_in.is_some() && operation.retry_state.is_none()
        })
    }

    /// Returns whether the daemon is to be asked for a recursive pin that it probably has.
    fn is_likely_pinned(&self, lookup: &Lookup) -> bool {
        match lookup.question {
            Question::Confirmed(depth) => depth != 0,
            Question::Unconfirmed(depth) => depth != 0 && self.awaits_reconfirmation(&lookup.cid),
            Question::None | Question::Retained => false,
        }
    }

    /// Describes the missing replicas among `pins` again, once the tracker has handled their
    /// writes. Until then, a replica whose pin was only reallocated looks like a missing one.
    async fn await_events(&self, pins: &mut Vec<Unconfirmed>) -> Result<(), state::Error> {
        let is_doubtful = |pin: &Unconfirmed| pin.replica == Replica::Missing && !pin.has_failed;
        let doubtful: Vec<Cid> = pins
            .extract_if(.., |pin| is_doubtful(pin))
            .map(|pin| pin.cid)
            .collect();

        let deadline = Instant::now() + EVENT_TIMEOUT;
        for cid in doubtful {
            while Instant::now() < deadline && self.awaits_event(&cid) {
                sleep(EVENT_POLL_EVERY).await;
            }
            pins.extend(self.describe_unconfirmed(cid)?);
        }
        Ok(())
    }

    fn awaits_event(&self, cid: &Cid) -> bool {
        let state = self.lock();
        let is_handled = state.spill.has_spilled || state.ops.get(cid).is_some();
        drop(state);

        !is_handled && !self.is_idle(cid)
    }

    fn is_idle(&self, cid: &Cid) -> bool {
        let has_operation = self.lock().ops.get(cid).is_some();
        !has_operation && matches!(self.outbox.open_row(cid), Ok(None))
    }

    /// Withdraws the confirmation of a pin that the daemon lacks, if it has one.
    pub(super) fn on_lost(&self, cid: &Cid) {
        if self.is_idle(cid) {
            self.outbox.mark_lost(cid);
        }
    }

    /// Marks a pin as lost that was confirmed before its pending operation, and that the daemon
    /// lacks. Returns whether there is such an operation.
    fn withdraw_confirmation(&self, cid: &Cid) -> bool {
        // The lock keeps the operation from finishing before the mark is set, which would leave the
        // mark behind.
        let state = self.lock();
        let was_confirmed = state
            .ops
            .get(cid)
            .is_some_and(|operation| operation.confirmed_in.is_some());
        if was_confirmed {
            self.outbox.mark_lost(cid);
        }
        was_confirmed
    }

    /// Returns whether one request shows that the daemon pins all of `cids` recursively.
    pub(super) async fn holds_all(&self, cids: &[Cid]) -> bool {
        // If the daemon is the IPFS proxy of another cluster, each pin needs its own query.
        // `is_cluster` is checked again after the request, because the response may be the first to
        // show that.
        !self.ipfs.is_cluster()
            && self.require_storage().is_ok()
            && matches!(self.ipfs.holds_all(cids, -1).await, Ok(true))
            && !self.ipfs.is_cluster()
    }

    /// Describes an allocated pin that is not confirmed, and whose outbox row has the version
    /// `noted_by`.
    fn lacking(
        &self,
        pin: &Pin,
        noted_by: u64,
        progress: Option<&Progress>,
    ) -> Result<Replica, state::Error> {
        let is_inherited = self.history_start.lock().is_after(pin);
        let is_inherited = is_inherited || self.outbox.has_mark(&pin.cid, Mark::Inherited)?;

        let is_damaged = progress.is_some_and(|progress| progress.is_damaged);
        if is_damaged || self.outbox.is_damaged(&pin.cid) || self.outbox.is_lost(&pin.cid)? {
            return Ok(Replica::Lost);
        }

        // A row with version 0 restores a pin, and was not added by a change to the pinset.
        let was_confirmed = progress.is_some_and(|progress| progress.confirmed_in.is_some());
        let may_have_had = was_confirmed
            || noted_by == 0
            || self.outbox.has_mark(&pin.cid, Mark::LostElsewhere)?
            || is_inherited && !self.outbox.has_mark(&pin.cid, Mark::FirstDownload)?;
        Ok(if may_have_had {
            Replica::Missing
        } else {
            Replica::Pending
        })
    }

    fn look_up_replica(&self, cid: Cid) -> Result<Lookup, state::Error> {
        let pin = self.pinset.get(&cid)?;
        let state = self.lock();
        let is_unusable = state.releasing.contains(&cid) || state.damaged.contains(&cid);
        let progress = Progress::of(&state, &cid);
        let has_operation = state.ops.get(&cid).is_some();
        drop(state);
        let is_unusable = is_unusable || self.outbox.is_damaged(&cid);
        let row = self.outbox.open_row(&cid)?;
        let is_idle = !has_operation && row.is_none();
        let is_unread = |pin: &Pin| !pin.is_remote(&self.peer) && self.may_inherit_damage(pin);
        let is_unusable = is_unusable || !is_idle && pin.as_ref().is_some_and(is_unread);

        let mut lookup = match pin {
            Some(pin) if self.status_by_pin(&pin).is_none() && is_idle => Lookup::confirmed(&pin),
            Some(pin) if self.status_by_pin(&pin).is_none() => {
                let noted_by = row.map_or(0, |row| row.noted_by);
                let replica = self.lacking(&pin, noted_by, progress.as_ref())?;
                Lookup::unconfirmed(&pin, replica, progress)
            }
            pin => self.look_up_unallocated(cid, pin.as_ref(), is_idle),
        };

        // A pin that the daemon is dropping or that is damaged must not be confirmed, although the
        // daemon may list it.
        if is_unusable {
            lookup.question = Question::None;
        }
        Ok(lookup)
    }

    /// Looks up a CID that is not in the pinset, or whose pin needs no replica on this peer.
    fn look_up_unallocated(&self, cid: Cid, pin: Option<&Pin>, is_idle: bool) -> Lookup {
        let status = pin
            .and_then(|pin| self.status_by_pin(pin))
            .unwrap_or(TrackerStatus::UNPINNED);

        // The daemon does not list uploaded content that only a temporary pin holds, such as a
        // shard.
        let is_uploaded = status == TrackerStatus::REMOTE && self.ipfs.is_awaited(&cid);
        let (question, replica) = if is_uploaded {
            (Question::None, Replica::Retained)
        } else if is_idle {
            (Question::None, Replica::Unallocated)
        } else {
            (Question::Retained, Replica::Unallocated)
        };

        Lookup {
            cid,
            question,
            otherwise: Evidence::new(replica, status),
        }
    }

    async fn ask_daemon(&self, lookup: Lookup) -> Result<Evidence, kubo::Error> {
        let Lookup {
            cid,
            question,
            otherwise,
        } = lookup;
        let depth = match question {
            Question::Retained if self.ipfs.has_pin(&cid).await? => {
                return Ok(Evidence {
                    replica: Replica::Retained,
                    ..otherwise
                });
            }
            Question::None | Question::Retained => return Ok(otherwise),
            Question::Confirmed(depth) | Question::Unconfirmed(depth) => depth,
        };

        let pin_type_depth = if depth == 0 { 0 } else { -1 };
        let held = self.ipfs.look_up_pin(&cid, pin_type_depth).await?;
        let status = held.status.to_tracker_status();
        let reason = reason_of(&held);

        let needs_root_check = status == TrackerStatus::PINNED && self.ipfs.is_go_cluster();
        if reason == Reason::Unobserved || needs_root_check && !self.ipfs.recheck_root(&cid).await?
        {
            return Ok(Evidence {
                error: UNOBSERVED.into(),
                reason: Reason::Unobserved,
                ..Evidence::new(Replica::Unknown, status)
            });
        }

        let (replica, status) = match status {
            TrackerStatus::PINNED => {
                // The worker may not have synced the blocks yet.
                let is_new = question == Question::Unconfirmed(depth);
                if is_new && self.needs_sync(&cid) && !self.awaits_reconfirmation(&cid) {
                    Box::pin(self.ipfs.sync_blocks()).await?;
                }

                return Ok(Evidence {
                    is_direct: depth == 0,
                    ..Evidence::new(Replica::Confirmed, status)
                });
            }
            TrackerStatus::UNEXPECTEDLY_UNPINNED => (Replica::Lost, status),
            TrackerStatus::UNPINNED if self.withdraw_confirmation(&cid) => {
                return Ok(Evidence {
                    replica: Replica::Lost,
                    ..otherwise
                });
            }
            _ if question == Question::Unconfirmed(depth) => return Ok(otherwise),
            TrackerStatus::UNPINNED => {
                self.has_seen_loss.store(true, Ordering::SeqCst);
                return Ok(otherwise);
            }
            TrackerStatus::PIN_ERROR => (Replica::Missing, status),
            _ if status.0 & UNFINISHED.0 != 0 => (Replica::Pending, status),
            _ => (Replica::Unknown, TrackerStatus::CLUSTER_ERROR),
        };
        Ok(Evidence {
            error: held.message,
            reason,
            ..Evidence::new(replica, status)
        })
    }

    /// Returns the unconfirmed pins, and whether those are all. Performs blocking I/O.
    fn list_unconfirmed(&self) -> Result<(Vec<Unconfirmed>, bool), state::Error> {
        // A lost pin is in the table before it has a row. Failed pins come first, in case the list
        // is cut.
        let mut cids = self.lock().ops.pins(MAX_UNCONFIRMED + 1);
        let mut is_complete = cids.len() <= MAX_UNCONFIRMED;
        let mut pins = Vec::new();
        let mut seen = HashSet::new();
        let mut after = None;
        let mut has_rows = true;

        loop {
            for cid in cids.into_iter().filter(|cid| seen.insert(*cid)) {
                pins.extend(self.describe_unconfirmed(cid)?);
            }

            is_complete &= pins.len() <= MAX_UNCONFIRMED && seen.len() <= MAX_SCANNED_ROWS;
            if !is_complete || !has_rows {
                return Ok((pins, is_complete));
            }
            (cids, after) = self.outbox.page(after.as_deref())?;
            has_rows = after.is_some();
        }
    }

    fn describe_unconfirmed(&self, cid: Cid) -> Result<Option<Unconfirmed>, state::Error> {
        let Some(pin) = self
            .pinset
            .get(&cid)?
            .filter(|pin| self.status_by_pin(pin).is_none())
        else {
            return Ok(None);
        };

        let progress = Progress::of(&self.lock(), &cid);
        let row = self.outbox.open_row(&cid)?;
        let has_failed = match &progress {
            None if row.is_none() => return Ok(None),
            None => row.as_ref().is_some_and(|row| row.failure.is_some()),
            Some(progress) => progress.has_failed,
        };

        let replica = self.lacking(&pin, row.map_or(0, |row| row.noted_by), progress.as_ref())?;
        let is_stalled = progress
            .as_ref()
            .is_some_and(|progress| progress.is_stalled);
        let n_withdrawals = self.daemon_watch.withdrawals().n_begun;
        let keeps_confirmation = progress.is_some_and(|progress| {
            progress.confirmed_in == Some(n_withdrawals) && !progress.has_fetched
        });
        if keeps_confirmation && replica != Replica::Lost && !has_failed && !is_stalled {
            return Ok(None);
        }

        // Preempted pins can go without a failure for hours, which must not hide that their content
        // has no source.
        let timeout =
            Duration(i64::try_from(self.ipfs.pin_timeout().as_nanos()).unwrap_or(i64::MAX));
        let is_overdue = replica != Replica::Pending
            || timeout.0 > 0 && pin.timestamp.add(timeout) < Time::now();
        Ok(Some(Unconfirmed {
            cid,
            replica,
            has_failed: has_failed || is_stalled && is_overdue,
        }))
    }
}

/// The state of a pin operation at one moment.
struct Progress {
    status: TrackerStatus,
    n_attempts: u64,
    error: String,
    reason: Reason,
    is_damaged: bool,
    confirmed_in: Option<u64>,
    has_failed: bool,
    /// Whether the daemon is downloading blocks, so it did not have the pin.
    has_fetched: bool,
    /// Whether the daemon has looked for the content without finding any.
    is_stalled: bool,
}

impl Progress {
    fn of(state: &State, cid: &Cid) -> Option<Self> {
        let operation: &Operation = state
            .ops
            .get(cid)
            .filter(|operation| operation.kind == Kind::Pin)?;

        let running = state.ops.id(cid).and_then(|id| state.running.get(&id));
        let has_fetched =
            running.is_some_and(|running| running.progress.has_begun.load(Ordering::Relaxed));
        let is_late = operation.phase == Phase::InProgress
            && operation.changed_at.add(FIRST_BLOCK_TIMEOUT) < Time::now();
        let has_tried = operation
            .retry_state
            .as_ref()
            .is_some_and(|retry| retry.cause != Cause::NotTried);

        Some(Self {
            status: operation.status(),
            n_attempts: operation.n_attempts,
            error: operation.error().to_owned(),
            reason: operation.reason(),
            is_damaged: operation.is_damaged,
            confirmed_in: operation.confirmed_in,
            has_failed: operation.retry_state.is_some(),
            has_fetched,
            is_stalled: !has_fetched && (has_tried || operation.n_yields > 0 || is_late),
        })
    }
}
