//! The workers, which run jobs against the daemon and record the outcomes, and the task that
//! schedules retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::task::Tasks;
use cluster_types::go::time::{Duration, Time};
use cluster_types::{Pin, Retention, TrackerStatus};
use custody::Permit;
use store::outbox::Row;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::handover::{Handover, Released, unconfirmed_retention};
use super::operation::Kind;
use super::ops::{Activity, Finished, Job, Lane};
use super::retry::{Cause, Failure};
use super::{Running, Shared, State, damage};

/// Number of workers for pins that are allocated to other peers. Their questions share requests, so
/// there are enough to fill a batch at each step.
const N_REMOTE_WORKERS: usize = 3 * wire::replicas::MAX_ASKED;

/// Maximum number of requests that those workers send for single pins. The Go implementation has no
/// limit. This one keeps a burst of allocations from flooding the daemon.
pub(super) const MAX_REMOTE_REQUESTS: usize = 10;

/// Number of workers for the pins that a client waits for, in addition to `concurrent_pins`.
const N_AWAITED_WORKERS: usize = 4;

/// Number of concurrent unpins, as in the Go implementation.
const N_UNPIN_WORKERS: usize = 1;

/// Maximum number of failed operations that are requeued under one lock.
const N_RETRIES_PER_PAGE: usize = 256;

/// Maximum sleep of the retry task. Retry times use the wall clock, which can be adjusted.
const MAX_SLEEP: Duration = Duration::from_mins(1);

/// How long a pin may go without a new block before it is aborted, if another request is waiting
/// for the daemon's GC lock.
const STALLED_AFTER: std::time::Duration = std::time::Duration::from_secs(1);

/// Interval at which a pin that has received a block is checked for a stall.
const PROGRESS_CHECK_EVERY: std::time::Duration = std::time::Duration::from_secs(2);

/// Starts all workers; they run until `tasks` stops.
pub(super) fn start(shared: &Arc<Shared>, tasks: &Tasks, n_pin_workers: usize) {
    let lanes = [
        (Lane::Pins, n_pin_workers),
        (Lane::Awaited, N_AWAITED_WORKERS),
        (Lane::Unpins, N_UNPIN_WORKERS),
        (Lane::Remotes, N_REMOTE_WORKERS),
    ];
    for (lane, n_workers) in lanes {
        for i in 0..n_workers {
            let worker = Worker {
                shared: Arc::clone(shared),
                lane,
            };
            tasks.spawn_until_stopped(format!("tracker {lane:?} {i}"), worker.run());
        }
    }

    let retrying = Arc::clone(shared);
    tasks.spawn_until_stopped("tracker retries", async move {
        retrying.retry_when_due().await;
    });
}

impl Shared {
    /// Acknowledges the outbox row of a pin that the daemon has, and reports the new status.
    pub(super) fn on_pinned(&self, pin: &Pin, noted_by: Option<u64>) {
        // A lost pin is queued before it has its row, which has version 0.
        self.outbox.ack(&pin.cid, noted_by.unwrap_or(0));
        if let Some(reports) = self.reports.get() {
            reports(pin, TrackerStatus::PINNED, "");
        }
    }

    /// Returns whether the daemon has a pin that is allocated to other peers.
    async fn has_remote_pin(&self, pin: &Pin) -> Result<bool, kubo::Error> {
        let has_company = self.lock().ops.n_remotes() > 1;
        if has_company {
            let ipfs = self.ipfs.clone();
            let send = |cids: Vec<_>| async move { ipfs.has_pins(&cids).await };
            if let Some(Some(has_pin)) = self.remote_lookups.ask(pin.cid, send).await {
                return Ok(has_pin);
            }
        }

        let _request = self.remote_requests.acquire().await;
        self.ipfs.has_pin(&pin.cid).await
    }

    /// Requeues failed operations when their backoff expires. Never returns.
    async fn retry_when_due(&self) {
        let mut looked_at = Time::now();
        loop {
            // While the IPFS daemon is unreachable, probe it with `id` requests instead of retrying
            // every failed operation.
            if self.is_daemon_unreachable.load(Ordering::Relaxed)
                && matches!(self.ipfs.id().await, Err(kubo::Error::Unreachable { .. }))
            {
                tokio::time::sleep(self.probe_interval.to_std()).await;
                continue;
            }
            self.is_daemon_unreachable.store(false, Ordering::Relaxed);

            let now = Time::now();
            let set_back_by = looked_at.unix_nanos().saturating_sub(now.unix_nanos());
            if set_back_by > 0 {
                self.lock().ops.on_clock_set_back(set_back_by);
            }
            looked_at = now;
            // The clock may have gone ahead and back since the last look.
            self.lock().ops.cap_retries(Time::now());

            let (lanes, next_at) = self.lock().ops.retry_due(N_RETRIES_PER_PAGE, now);
            for lane in lanes {
                self.waiters(lane).notify_one();
            }

            let pause = next_at.map_or(MAX_SLEEP.0, |at| at.unix_nanos() - now.unix_nanos());
            let pause = Duration(pause.clamp(0, MAX_SLEEP.0)).to_std();
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause) => {}
                () = self.next_retry_changed.notified() => {}
            }
        }
    }
}

/// The start time and progress of a running job.
struct Run {
    start: Instant,
    progress: Arc<kubo::Progress>,
    /// Whether to leave this job out of the average time to first block, because it is not a pin or
    /// was already counted.
    is_counted: AtomicBool,
}

impl Run {
    fn of(lane: Lane, progress: Arc<kubo::Progress>) -> Self {
        let is_seen = !matches!(lane, Lane::Pins | Lane::Awaited);
        progress.has_begun.store(is_seen, Ordering::Relaxed);
        Self {
            start: Instant::now(),
            progress,
            is_counted: is_seen.into(),
        }
    }

    fn lasted(&self) -> Duration {
        Duration(i64::try_from(self.start.elapsed().as_nanos()).unwrap_or(i64::MAX))
    }
}

/// Measures how long a running pin has gone without a new block.
struct ProgressWatch {
    n_blocks: u64,
    changed_at: Instant,
}

impl ProgressWatch {
    fn new(run: &Run) -> Self {
        Self {
            n_blocks: run.progress.n_blocks.load(Ordering::Relaxed),
            changed_at: Instant::now(),
        }
    }

    fn activity(&mut self, job: &Job, run: &Run) -> Activity {
        if !run.progress.has_begun.load(Ordering::Relaxed) {
            return Activity::AwaitsFirstBlock;
        }
        if self.n_blocks != run.progress.n_blocks.load(Ordering::Relaxed) {
            *self = Self::new(run);
        }

        // The daemon reports no progress for an update or a repair.
        let is_silent =
            self.n_blocks == 0 || job.pin.options.pin_update.is_some() || job.is_damaged;
        let idle = if is_silent {
            std::time::Duration::ZERO
        } else {
            self.changed_at.elapsed()
        };
        Activity::Fetching {
            idle_for: Duration(i64::try_from(idle.as_nanos()).unwrap_or(i64::MAX)),
        }
    }
}

/// The result of the part of a job that can be aborted.
enum WorkResult {
    Done,
    /// The daemon keeps a replica of a pin that is allocated to other peers.
    Retained(Retention),
    /// Enough allocated peers have the content, so the local replica can be released.
    HandedOver(Box<Permit>),
    /// The IPFS node reports the pin as damaged, and is fetching the missing blocks itself.
    Damaged,
}

struct Worker {
    shared: Arc<Shared>,
    lane: Lane,
}

impl Worker {
    async fn run(self) {
        loop {
            let (job, running) = self.next_job().await;
            let run = Run::of(self.lane, Arc::clone(&running.progress));
            self.run_job(&job, &running, &run).await;
        }
    }

    async fn run_job(&self, job: &Job, running: &Running, run: &Run) {
        let cid = &job.pin.cid;
        let mut result = tokio::select! {
            biased;
            // The operation has already been replaced, so there is no outcome to record.
            () = running.abort.cancelled() => return debug!(target: "pintracker", %cid, "aborted"),
            result = self.work(job, &run.progress) => result,
            () = self.has_to_yield(job, run) => return self.on_yield(job),
            () = self.blocks_others(run), if job.kind == Kind::Pin => return self.on_yield(job),
        };

        // The release is outside the `select!`, so that no abort drops it halfway.
        if let Ok(WorkResult::HandedOver(permit)) = result {
            result = Box::pin(self.release(job, &permit)).await;
        }

        match result {
            Ok(WorkResult::Retained(retention)) => self.on_retained(job, retention),
            Ok(WorkResult::Damaged) => {
                self.on_done(job, Some(damage::failure(&self.shared.ipfs)), run);
            }
            result => self.on_done(job, result.err().map(Failure::from), run),
        }
    }

    /// Unpins a replica that has been handed over. It is checked again if its pin has changed.
    async fn release(&self, job: &Job, permit: &Permit) -> Result<WorkResult, kubo::Error> {
        let _request = self.shared.remote_requests.acquire().await;
        let is_current = |state: &State| state.ops.id(&job.pin.cid) == Some(job.id);
        Ok(match self.shared.release(permit, is_current).await? {
            Released::Unpinned => WorkResult::Done,
            Released::Outdated => WorkResult::Retained(unconfirmed_retention(&job.pin)),
        })
    }

    async fn next_job(&self) -> (Job, Running) {
        let waiters = self.shared.waiters(self.lane);
        loop {
            if let Some(taken) = self.take_job() {
                return taken;
            }
            waiters.notified().await;
        }
    }

    /// Takes a queued job and registers its request. Wakes another worker if more jobs are queued.
    fn take_job(&self) -> Option<(Job, Running)> {
        let shared = &self.shared;
        let mut state = shared.lock();
        let job = state.ops.take(self.lane, Time::now())?;

        if state.ops.has_jobs(self.lane) {
            shared.waiters(self.lane).notify_one();
        }
        if state.spill.has_spilled && state.ops.n_queued_pins() == shared.reload_target() / 2 {
            shared.pins_drained.notify_one();
        }
        if let Some(operation) = state.ops.get(&job.pin.cid) {
            shared.report(operation);
        }

        // The job is registered under the lock that took it, so whoever replaces it can abort it.
        let running = Running::default();
        state.running.insert(job.id, running.clone());
        Some((job, running))
    }

    /// Runs the abortable part of a job. Rare paths are boxed to keep the future small, because it
    /// is moved for every job.
    async fn work(&self, job: &Job, progress: &kubo::Progress) -> Result<WorkResult, kubo::Error> {
        let ipfs = &self.shared.ipfs;
        let cid = &job.pin.cid;
        debug!(target: "pintracker", %cid, kind = ?job.kind, "asking the daemon");

        self.shared.wait_for_release(cid).await;
        let is_listed = self.shared.lock().damaged.contains(cid);
        match job.kind {
            Kind::Pin if is_listed => return Ok(WorkResult::Damaged),
            Kind::Pin if job.is_damaged || self.shared.outbox.is_damaged(cid) => {
                Box::pin(self.shared.heal(&job.pin, progress)).await?;
                Box::pin(self.shared.make_durable(&job.pin, progress, true)).await?;
            }
            Kind::Pin => {
                if job.pin.max_depth == 0 || job.pin.options.has_marks() {
                    Box::pin(self.shared.prepare_depth(&job.pin)).await?;
                }

                let is_synced = self.shared.lock().lookups.is_synced(cid);
                let looked_up = self
                    .shared
                    .lock()
                    .lookups
                    .take(&job.pin)
                    .filter(|_| !ipfs.is_cluster());
                self.shared.download(&job.pin, looked_up, progress).await?;

                let is_repaired = self.shared.may_inherit_damage(&job.pin);
                if is_repaired {
                    Box::pin(self.shared.heal(&job.pin, progress)).await?;
                }
                if is_repaired || !is_synced {
                    Box::pin(self.shared.make_durable(&job.pin, progress, is_repaired)).await?;
                }
                if ipfs.is_go_cluster() {
                    self.shared.pinned_in_go_cluster.notify_one();
                }
            }
            Kind::Unpin => self.shared.unpin(cid).await?,
            Kind::Remote => return Box::pin(self.check_handover(&job.pin)).await,
        }
        Ok(WorkResult::Done)
    }

    /// Decides whether the local replica of a pin that is allocated to other peers can be removed.
    /// Those peers are contacted only if the daemon has the pin, or has lost it.
    async fn check_handover(&self, pin: &Pin) -> Result<WorkResult, kubo::Error> {
        let shared = &self.shared;
        shared.protect_late(pin).await?;
        if !shared.has_remote_pin(pin).await? {
            if shared.remembers_replica(&pin.cid)
                && let Some(check) = shared.replica_check.get()
            {
                check.report_loss(pin).await;
            }
            shared.ipfs.on_unpinned(&pin.cid);
            return Ok(WorkResult::Done);
        }

        match shared.handover_of(pin).await {
            Handover::Retain(retention) => Ok(WorkResult::Retained(retention)),
            Handover::Release(permit) => Ok(WorkResult::HandedOver(Box::new(permit))),
            Handover::Share => {
                shared.ipfs.on_unpinned(&pin.cid);
                Ok(WorkResult::Done)
            }
        }
    }

    /// Waits until the job's pin is stalled while another request waits for the GC lock. Kubo holds
    /// that lock during a pin, so a garbage collection and everything queued behind it would wait
    /// until the pin times out.
    async fn blocks_others(&self, run: &Run) {
        loop {
            self.shared.ipfs.lock_contended().await;
            let n_blocks = run.progress.n_blocks.load(Ordering::Relaxed);
            tokio::time::sleep(STALLED_AFTER).await;
            if n_blocks > 0 && n_blocks == run.progress.n_blocks.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    /// Ends an attempt to remove a local replica that the allocated peers do not have yet. The
    /// outbox row is kept, so that the removal is tried again later.
    fn on_retained(&self, job: &Job, retention: Retention) {
        let shared = &self.shared;
        let cid = job.pin.cid;
        let mut state = shared.lock();
        state.running.remove(&job.id);
        shared.remote_finished.notify_one();

        let had_failed = state
            .ops
            .by_id(job.id)
            .is_some_and(|operation| operation.retry_state.is_some());
        let Finished::Done { noted_by } = state.ops.finish(job.id, None, Time::now(), 0.0) else {
            return;
        };

        if had_failed && let Some(noted_by) = noted_by {
            shared.outbox.update(
                &cid,
                Row {
                    noted_by,
                    failure: None,
                },
            );
        }

        let waits_for = retention.describe(ToString::to_string);
        if state.retained.insert(cid, retention, Instant::now()) {
            info!(target: "pintracker", routine = true, "retaining the replica of {cid}: {waits_for}");
        }
        shared.replica_retained.notify_one();
    }

    /// Resolves when the job must give up its worker to another pin.
    async fn has_to_yield(&self, job: &Job, run: &Run) {
        let shared = &self.shared;
        // A queued pin could not use the worker of an awaited one.
        if self.lane != Lane::Pins {
            return std::future::pending().await;
        }

        // Most pins end within their first time slice, in which only another party can preempt
        // them.
        let turn_wanted = shared.turn_wanted.notified();
        let mut time_slice = shared.lock().ops.time_slice().to_std();
        let _ = tokio::time::timeout(time_slice, turn_wanted).await;

        let mut watch = ProgressWatch::new(run);
        loop {
            // The waiter is created before the state is read, so that no wakeup is lost.
            let queued = shared.pin_queued.notified();
            {
                let mut state = shared.lock();
                let activity = watch.activity(job, run);
                if activity != Activity::AwaitsFirstBlock
                    && !run.is_counted.swap(true, Ordering::Relaxed)
                {
                    state.ops.record_first_block_time(run.lasted());
                }
                if state.ops.must_make_way(job.id, run.lasted(), activity)
                    || state.ops.needs_new_origins(job.id, &job.pin, activity)
                {
                    return;
                }
                if activity != Activity::AwaitsFirstBlock {
                    time_slice = PROGRESS_CHECK_EVERY;
                }
            }

            let _ = tokio::time::timeout(time_slice, queued).await;
        }
    }

    fn on_yield(&self, job: &Job) {
        debug!(target: "pintracker", cid = %job.pin.cid, "making way for other pins");
        let mut state = self.shared.lock();
        state.running.remove(&job.id);
        self.requeue(&mut state, job);
        if let Some(operation) = state.ops.get(&job.pin.cid) {
            self.shared.report(operation);
        }
    }

    fn requeue(&self, state: &mut State, job: &Job) {
        state.ops.yielded(job.id, Time::now());

        // This worker does not serve the queue to which the pin has returned.
        if self.lane == Lane::Awaited {
            self.shared.waiters(Lane::Pins).notify_one();
        }
    }

    fn on_done(&self, job: &Job, failure: Option<Failure>, run: &Run) {
        let shared = &self.shared;
        let cid = &job.pin.cid;
        let cause = failure.as_ref().map(|failure| failure.cause);
        let is_unreachable = cause == Some(Cause::NotTried);
        shared
            .is_daemon_unreachable
            .store(is_unreachable, Ordering::Relaxed);

        let jitter = base::task::jitter();
        let mut state = shared.lock();
        state.running.remove(&job.id);
        if failure.is_none() && self.must_send_new_name(&state, job) {
            return self.requeue(&mut state, job);
        }

        if job.kind == Kind::Remote {
            shared.remote_finished.notify_one();
        }
        if failure.is_none() && !run.is_counted.load(Ordering::Relaxed) {
            state.ops.record_first_block_time(run.lasted());
        }

        // The node's list of damaged pins may have changed while the job ran.
        let is_listed = job.kind == Kind::Pin && state.damaged.contains(cid);
        let failure = match failure {
            None if is_listed => Some(damage::failure(&shared.ipfs)),
            None if job.kind == Kind::Pin => shared.unhealed(cid),
            failure => failure,
        };

        if job.kind == Kind::Pin {
            shared.finished.record(cid);
        }
        if let Some(failure) = &failure {
            log_first_failure(&mut state, job, failure);
        }
        match state.ops.finish(job.id, failure, Time::now(), jitter) {
            Finished::Done { noted_by } => {
                log_recovery(&mut state);
                self.on_success(&mut state, job, noted_by);
            }
            Finished::Failed => {
                let is_repaired = !is_listed && cause == Some(Cause::Damaged);
                if is_repaired {
                    state.ops.clear_damage(cid, Time::now());
                }
                self.record_failure(&state, job, cause);
                shared.on_failure(state);
            }
            Finished::Replaced => {}
        }
    }

    /// Returns whether a finished pin must be requested again. A running pin absorbs changes to its
    /// options, but a lower cluster learns a new name only from a new request.
    fn must_send_new_name(&self, state: &State, job: &Job) -> bool {
        let operation = state.ops.by_id(job.id);
        let is_renamed = operation.is_some_and(|now| now.pin.options.name != job.pin.options.name);

        is_renamed && job.kind == Kind::Pin && self.shared.ipfs.merges_pins()
    }

    /// Acknowledges the outbox row of a job that has succeeded, and reports the new status.
    fn on_success(&self, state: &mut State, job: &Job, noted_by: Option<u64>) {
        let shared = &self.shared;
        let cid = &job.pin.cid;

        if job.kind == Kind::Pin {
            return shared.on_pinned(&job.pin, noted_by);
        }

        if let Some(noted_by) = noted_by
            && !shared.aborted_pins.contains(cid)
        {
            shared.outbox.ack_unpin(cid, noted_by);
        }
        if job.kind == Kind::Remote {
            state.retained.remove(cid);
        } else if let Some(reports) = shared.reports.get() {
            reports(&job.pin, TrackerStatus::UNPINNED, "");
        }
    }

    /// Reports and stores the failure of a job. A replica that was confirmed before is lost if the
    /// daemon has tried in vain to pin it.
    fn record_failure(&self, state: &State, job: &Job, cause: Option<Cause>) {
        let shared = &self.shared;
        let cid = &job.pin.cid;
        let Some(operation) = state.ops.get(cid) else {
            return;
        };

        shared.report(operation);
        shared.outbox.update(cid, operation.to_row());
        shared.keep_if_inherited(operation);

        let has_tried = matches!(cause, Some(Cause::Stalled | Cause::Refused));
        if operation.confirmed_in.is_some() && has_tried {
            shared.outbox.mark_lost(cid);
        }
    }
}

/// Logs the failure of a pin, unless pins are failing already. A daemon that is down has a line of
/// its own.
fn log_first_failure(state: &mut State, job: &Job, failure: &Failure) {
    let is_current = state.ops.by_id(job.id).is_some();
    let is_news = job.kind == Kind::Pin && failure.cause != Cause::NotTried;
    if is_current && is_news && !std::mem::replace(&mut state.is_failure_logged, true) {
        warn!(target: "pintracker", "pins are failing, such as {}: {}", job.pin.cid, failure.text);
    }
}

fn log_recovery(state: &mut State) {
    if state.is_failure_logged && state.ops.n_failing() == 0 {
        state.is_failure_logged = false;
        info!(target: "pintracker", "no pin is failing any more");
    }
}
