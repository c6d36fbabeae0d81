//! The worker thread, which performs all CRDT writes. It uses group commit: all queued commands
//! share one transaction and fsync.

mod replicate;
mod snapshot;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use base::observe::metrics;
use cluster_types::Cid;
use state::consensus::{Error, PinsetEvent};
use state::index;
use store::{Kv, KvWrite, kv};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tracing::{error, info};

use super::commands::{Cmd, HistoryCmd, OwnedReplacement, respond};
use super::core::{self, Event, State};
use super::fetch::Arrival;
use super::inbox::Inbox;
use super::lag;
use super::replication::{RemoteInput, Replication, STORE_RETRY_DELAY};
use super::snapshot::digests::Digests;
use super::snapshot::install::{InstallProgress, WorkerRequest};
use super::snapshot::lease::Leases;
use super::transaction::Committed;
use super::unannounced::UnannouncedNodes;
use super::unfetched::UnfetchedHeads;

/// Maximum number of commands in one group commit.
const MAX_GROUP_COMMANDS: usize = 1024;

/// Error message for a write that arrives during shutdown. Go: `consensus/crdt/consensus.go`.
pub(super) const SHUTTING_DOWN: &str = "shutting down. Pin could not be batched";

/// The limits at which the pending batch is committed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batching {
    /// Number of queued writes and deletes at which a batch is committed.
    pub(super) max_size: usize,
    /// Maximum time since the first item of a batch.
    pub(super) max_age: Duration,
}

/// Callback that receives the CIDs of DAG nodes after they have been stored durably.
pub(super) type OnStored = Arc<dyn Fn(&[Cid]) + Send + Sync>;

/// Arguments for [`Worker::new`].
pub(super) struct WorkerArgs {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) commands: mpsc::Receiver<Cmd>,
    pub(super) events: mpsc::Sender<PinsetEvent>,
    pub(super) batching: Option<Batching>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) arrivals: mpsc::Receiver<Arrival>,
    /// Requests from the snapshot client to install the next part of a snapshot.
    pub(super) parts: mpsc::Receiver<WorkerRequest>,
    /// Signals the worker to retry unavailable DAG nodes.
    pub(super) repair: Arc<Notify>,
    pub(super) replication: Replication,
    pub(super) unfetched: Arc<UnfetchedHeads>,
    pub(super) unannounced: Arc<UnannouncedNodes>,
    pub(super) digests: Arc<Digests>,
    pub(super) leases: Arc<Leases>,
    /// Notifies the network of new blocks, because other peers may be waiting for them.
    pub(super) on_stored: OnStored,
    pub(super) indexer: index::Indexer,
}

pub(super) struct Worker {
    kv: Arc<dyn Kv>,
    state: State,
    commands: mpsc::Receiver<Cmd>,
    inbox: Arc<Inbox>,
    arrivals: mpsc::Receiver<Arrival>,
    parts: mpsc::Receiver<WorkerRequest>,
    install_progress: Option<InstallProgress>,
    /// When a DAG node of another peer was last merged.
    merged_at: Option<std::time::Instant>,
    /// The time since which ancestors of announced heads have been missing, or `None` if none are
    /// missing.
    walking: watch::Sender<Option<Instant>>,
    /// The time since which missing DAG nodes or a snapshot have been downloading, or `None` if
    /// nothing is.
    fetching: watch::Sender<Option<Instant>>,
    /// Whether the hashes of some old DAG nodes are missing.
    has_deferred: watch::Sender<bool>,
    repair: Arc<Notify>,
    replication: Replication,
    unfetched: Arc<UnfetchedHeads>,
    unannounced: Arc<UnannouncedNodes>,
    digests: Arc<Digests>,
    leases: Arc<Leases>,
    on_stored: OnStored,
    indexer: index::Indexer,
    /// When the merging of remote DAG nodes resumes after a failed merge transaction.
    paused_until: Option<Instant>,
    events: mpsc::Sender<PinsetEvent>,
    heads: watch::Sender<Vec<Cid>>,
    /// Number of DAG nodes created since startup. Each increase triggers an announcement of the
    /// heads.
    n_created: watch::Sender<usize>,
    batching: Option<Batching>,
    /// Number of items batched since the last logged batch commit.
    n_batched: usize,
    /// When the pending batch reaches its maximum age.
    due: watch::Sender<Option<Instant>>,
    /// The result of committing, at startup, the batch of writes that a crash left uncommitted. It
    /// is kept until the worker thread starts and publishes the resulting heads and pinset events.
    replayed: Committed,
}

impl Worker {
    pub(super) fn new(args: WorkerArgs) -> Result<Self, Error> {
        let WorkerArgs {
            kv,
            commands,
            events,
            batching,
            inbox,
            arrivals,
            parts,
            repair,
            replication,
            unfetched,
            unannounced,
            digests,
            leases,
            on_stored,
            indexer,
        } = args;
        let mut state = kv::read(&*kv, State::load).map_err(from_core)?;
        let replayed = replay(&*kv, &mut state)?;

        let heads = watch::Sender::new(state.heads().list());
        replication.recent.add(state.heads());

        let mut worker = Self {
            kv,
            state,
            commands,
            inbox,
            arrivals,
            parts,
            install_progress: None,
            merged_at: None,
            walking: watch::Sender::new(None),
            fetching: watch::Sender::new(None),
            has_deferred: watch::Sender::new(false),
            repair,
            replication,
            unfetched,
            unannounced,
            digests,
            leases,
            on_stored,
            indexer,
            paused_until: None,
            events,
            heads,
            n_created: watch::Sender::new(0),
            batching,
            n_batched: 0,
            due: watch::Sender::new(None),
            replayed,
        };

        worker.update_metrics(&Committed::default());
        Ok(worker)
    }

    pub(super) fn heads(&self) -> watch::Receiver<Vec<Cid>> {
        self.heads.subscribe()
    }

    pub(super) fn n_created(&self) -> watch::Receiver<usize> {
        self.n_created.subscribe()
    }

    pub(super) fn walking(&self) -> watch::Receiver<Option<Instant>> {
        self.walking.subscribe()
    }

    pub(super) fn fetching(&self) -> watch::Receiver<Option<Instant>> {
        self.fetching.subscribe()
    }

    pub(super) fn has_deferred(&self) -> watch::Receiver<bool> {
        self.has_deferred.subscribe()
    }

    pub(super) fn due(&self) -> watch::Receiver<Option<Instant>> {
        self.due.subscribe()
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// Runs until [`Cmd::Stop`] arrives or all command senders are dropped. Blocks the calling
    /// thread, and uses `runtime` to wait for input.
    pub(super) fn run(mut self, runtime: &Handle) {
        let replayed = std::mem::take(&mut self.replayed);
        self.publish(replayed);
        match kv::read(&*self.kv, core::unsettled) {
            Ok(unsettled) => self.publish(Committed {
                unsettled,
                ..Committed::default()
            }),
            Err(cause) => {
                error!(target: "crdt", "error reading what is to be deleted again: {cause}");
            }
        }

        loop {
            let (mut group, mut input) = runtime.block_on(self.wait());
            let is_closed =
                group.is_empty() && self.commands.is_closed() && self.commands.is_empty();
            let stops_at = group
                .iter()
                .position(|command| matches!(command, Cmd::Stop));
            // The commands before a stop are still written, and those after it are refused.
            let late = stops_at.map(|at| group.split_off(at));

            if !group.is_empty() {
                self.on_group(group);
            }
            if late.is_some() || is_closed {
                self.on_stop(late.unwrap_or_default());
                return;
            }

            if let Some(part) = input.part.take() {
                self.on_snapshot_request(part);
            }

            let has_work = !input.is_empty() || self.has_more();
            if has_work && !self.replicate(input) {
                self.paused_until = Some(Instant::now() + STORE_RETRY_DELAY);
            }
        }
    }

    fn has_more(&self) -> bool {
        let has_backlog = !self.replication.backlog.is_empty() && !self.state.is_merging_snapshot();
        (has_backlog || self.state.has_more()) && self.paused_until.is_none()
    }

    /// Waits for work and returns the queued commands and replication input. Commands have
    /// priority.
    async fn wait(&mut self) -> (Vec<Cmd>, RemoteInput) {
        let mut group = Vec::new();
        let mut input = RemoteInput::default();
        let is_paused = self.paused_until.is_some();
        let resumes_at = self.paused_until.unwrap_or_else(Instant::now);
        // DAG nodes of other peers must wait while a snapshot is being merged.
        let can_merge = !is_paused && !self.state.is_merging_snapshot();
        // While there is a backlog, arrivals stay in their bounded channel, which slows the
        // fetcher.
        let takes_arrivals = can_merge && self.replication.backlog.is_empty();
        let has_more = self.has_more();
        let repair = Arc::clone(&self.repair);
        let inbox = Arc::clone(&self.inbox);

        tokio::select! {
            biased;
            _ = self.commands.recv_many(&mut group, MAX_GROUP_COMMANDS) => {}
            Some(part) = self.parts.recv(), if !is_paused => input.part = Some(part),
            Some(arrival) = self.arrivals.recv(), if takes_arrivals => input.arrivals.push(arrival),
            () = inbox.filled(), if can_merge => {}
            () = repair.notified(), if can_merge => input.repair = true,
            () = tokio::time::sleep_until(resumes_at), if is_paused => {
                self.paused_until = None;
            }
            () = std::future::ready(()), if has_more => {}
        }

        if can_merge {
            input.announced = self.inbox.take();
        }
        if takes_arrivals {
            input
                .arrivals
                .extend(std::iter::from_fn(|| self.arrivals.try_recv().ok()));
        }
        (group, input)
    }

    fn on_stop(&mut self, late: Vec<Cmd>) {
        // The channel is closed before it is drained, so that no command is left without a
        // response.
        self.commands.close();
        let queued = std::iter::from_fn(|| self.commands.try_recv().ok()).collect::<Vec<_>>();
        for command in late.into_iter().chain(queued) {
            respond(command, Err(Error::Message(SHUTTING_DOWN.into())), None);
        }

        if self.batching.is_some()
            && let Err(cause) = self.commit_batch("shutdown")
        {
            error!(target: "crdt", "error committing batch during shutdown: {cause}");
        }
    }

    /// Executes a group of commands in one transaction. If that fails, retries them individually so
    /// that one bad command does not fail the others.
    fn on_group(&mut self, group: Vec<Cmd>) {
        match self.write(&group) {
            Ok(mut done) => {
                let mut replaced = std::mem::take(&mut done.replaced).into_iter();
                // The events are queued before any caller learns that its write has succeeded.
                self.publish(done);
                for command in group {
                    respond(command, Ok(()), Some(&mut replaced));
                }
            }

            Err(_) if group.len() > 1 => {
                for command in group {
                    self.on_group(vec![command]);
                }
            }
            Err(cause) => {
                error!(target: "crdt", "error writing to the pinset: {cause}");
                match (group.into_iter().next(), self.batching) {
                    // If committing a batch at its maximum age failed, try again after another
                    // `max_age`.
                    (Some(Cmd::BatchAge(_)), Some(batching)) => {
                        self.due
                            .send_replace(Some(Instant::now() + batching.max_age));
                    }
                    (Some(command), _) => respond(command, Err(from_core(cause)), None),
                    (None, _) => {}
                }
            }
        }
    }

    /// Executes a group of commands in one transaction. If it fails, the in-memory state is rolled
    /// back.
    fn write(&mut self, group: &[Cmd]) -> Result<Committed, core::Error> {
        let due = *self.due.borrow();
        let must_flush = group.iter().any(|command| match command {
            Cmd::Flush { key: Some(key), .. } => self.state.has_pending_write(key),
            Cmd::Flush { key: None, .. } => true,
            _ => false,
        });
        for command in group {
            match command {
                Cmd::History(HistoryCmd::Reconcile { go_peers, .. }) => {
                    self.replication.go_peers.clone_from(go_peers);
                }
                Cmd::History(HistoryCmd::Compact { .. }) => {
                    self.state.keep_blocks_above(self.leases.kept_above());
                }
                _ => {}
            }
        }

        let n_batched_before = self.n_batched;
        let written = kv::write(&*self.kv, |transaction| {
            let writer = GroupWriter {
                state: &mut self.state,
                transaction,
                done: Committed::default(),
                batching: self.batching,
                n_batched: &mut self.n_batched,
                due,
                must_flush,
                is_single: group.len() == 1,
                unbatched_keys: HashSet::new(),
            };
            writer.execute_all(group)
        });

        if written.is_err() {
            self.n_batched = n_batched_before;
            self.reload();
        }
        written
    }

    /// Reloads the in-memory CRDT state from the database, because that state still includes the
    /// changes of a failed transaction.
    fn reload(&mut self) {
        match kv::read(&*self.kv, State::load) {
            Ok(state) => self.state = state,
            Err(cause) => error!(target: "crdt", "error reading the state again: {cause}"),
        }
    }

    fn commit_batch(&mut self, reason: &'static str) -> Result<(), Error> {
        let done = commit(&*self.kv, &mut self.state, reason, self.n_batched).map_err(from_core)?;
        self.n_batched = 0;
        self.publish(done);
        Ok(())
    }

    /// Publishes the results of a durable transaction: first the heads, then the pinset events in
    /// order.
    fn publish(&mut self, mut done: Committed) {
        if !done.touched.is_empty() {
            self.digests
                .on_changed(std::mem::take(&mut done.touched).into_iter());
        }

        for (reason, n_items) in &done.commits {
            info!(target: "crdt", routine = true, "batch commit ({reason}): {n_items} items");
        }
        done.maintenance.log();
        self.set_due(!done.commits.is_empty());
        self.update_metrics(&done);

        if !done.stored.is_empty() || done.is_from_snapshot {
            let heads = self.state.heads().list();
            self.replication.recent.add(self.state.heads());
            self.unfetched.on_heads(&done.made, &heads);
            self.unannounced.on_made(&done.made);
            self.heads.send_if_modified(|announced| {
                let is_new = *announced != heads;
                *announced = heads;
                is_new
            });
            if !done.stored.is_empty() {
                (self.on_stored)(&done.stored);
            }
        }

        if !done.made.is_empty() {
            self.n_created
                .send_modify(|n_created| *n_created += done.made.len());
        }

        for event in done.into_events() {
            // A full channel holds up the next transaction, because no event may be dropped.
            if self.events.blocking_send(event).is_err() {
                return;
            }
        }
    }

    /// Updates the metrics, the time of the last merge, and the time since which DAG nodes have
    /// been missing.
    fn update_metrics(&mut self, done: &Committed) {
        let to_gauge = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        if done.stored.len() > done.made.len() {
            self.merged_at = Some(std::time::Instant::now());
        }

        let n_unfinished = self.state.n_unfinished();
        lag::record(&self.walking, n_unfinished > 0);
        lag::record(
            &self.fetching,
            n_unfinished > self.state.n_stalled() || self.state.is_merging_snapshot(),
        );

        let has_deferred = self.state.has_deferred();
        self.has_deferred
            .send_if_modified(|had| std::mem::replace(had, has_deferred) != has_deferred);

        metrics::CRDT_NODES_MADE.inc_by(done.made.len() as u64);
        metrics::CRDT_NODES_MERGED.inc_by(done.stored.len().saturating_sub(done.made.len()) as u64);
        metrics::CRDT_BATCH_ITEMS.set(to_gauge(self.state.n_pending()));
        metrics::CRDT_UNFINISHED.set(to_gauge(self.state.n_unfinished()));
        metrics::CRDT_STALLED.set(to_gauge(self.state.n_stalled()));
        metrics::CRDT_HEADS.set(to_gauge(self.state.heads().heights().count()));
        metrics::CRDT_MAX_HEIGHT
            .set(i64::try_from(self.state.heads().max_height()).unwrap_or(i64::MAX));
    }

    /// Updates the deadline of the pending batch. The age of a batch counts from its first item.
    fn set_due(&self, is_new_batch: bool) {
        let Some(batching) = self.batching else {
            return;
        };

        self.due.send_if_modified(|due| {
            let before = *due;
            if self.n_batched == 0 {
                *due = None;
            } else if is_new_batch || before.is_none() {
                *due = Some(Instant::now() + batching.max_age);
            }
            *due != before
        });
    }
}

/// Executes the commands of one group commit in their transaction.
struct GroupWriter<'a> {
    state: &'a mut State,
    transaction: &'a mut dyn KvWrite,
    done: Committed,
    batching: Option<Batching>,
    /// Number of items batched since the last logged batch commit.
    n_batched: &'a mut usize,
    /// When the pending batch reaches its maximum age.
    due: Option<Instant>,
    /// Whether a [`Cmd::Flush`] of the group needs the pending batch to be committed.
    must_flush: bool,
    /// Whether the group has only one command.
    is_single: bool,
    /// Without batching, the keys of the writes that will share the next DAG node.
    unbatched_keys: HashSet<&'a str>,
}

impl<'a> GroupWriter<'a> {
    fn execute_all(mut self, group: &'a [Cmd]) -> Result<Committed, core::Error> {
        for command in group {
            self.execute(command)?;
        }

        if !self.unbatched_keys.is_empty() {
            self.handle(Event::Commit)?;
        }
        Ok(self.done)
    }

    fn execute(&mut self, command: &'a Cmd) -> Result<(), core::Error> {
        match command {
            Cmd::Write { key, value, .. } => self.write(key, value.as_deref())?,
            // The timer may be that of a batch which has been committed for its size since.
            Cmd::BatchAge(at) if self.due == Some(*at) && *self.n_batched > 0 => {
                self.commit_batch("max age")?;
            }
            Cmd::Flush { .. } if self.must_flush && *self.n_batched > 0 => {
                self.commit_batch("read")?;
            }
            Cmd::Replace { items, .. } => {
                let items: Vec<_> = items.iter().map(OwnedReplacement::borrowed).collect();
                let mut replaced = Vec::new();
                for items in core::split_into_nodes(&items) {
                    replaced.extend(self.handle(Event::Replace(items))?);
                }
                self.done.replaced.push(replaced);
            }
            Cmd::Edit {
                item,
                survives_deletes,
                ..
            } => {
                let replaced = self.handle(Event::Edit {
                    item: item.borrowed(),
                    survives_deletes: *survives_deletes,
                })?;
                self.done.replaced.push(replaced);
            }
            Cmd::ResolveConflict { key, .. } => {
                self.handle(Event::Settle { key })?;
            }
            Cmd::History(history) => {
                self.handle(history.event())?;
            }
            Cmd::BatchAge(_) | Cmd::Flush { .. } | Cmd::Stop => {}
        }
        Ok(())
    }

    /// Writes a key, or deletes it if `value` is `None`.
    fn write(&mut self, key: &'a str, value: Option<&[u8]>) -> Result<(), core::Error> {
        if value.is_some_and(|value| value.len() > core::MAX_BATCHED_VALUE_BYTES) {
            self.handle(Event::Commit)?;
        }

        let Some(batching) = self.batching else {
            return self.write_unbatched(key, value);
        };

        self.handle(Event::Queue {
            key,
            value,
            is_journalled: true,
        })?;
        *self.n_batched += 1;
        if *self.n_batched >= batching.max_size {
            self.commit_batch("size")?;
        }
        Ok(())
    }

    fn write_unbatched(&mut self, key: &'a str, value: Option<&[u8]>) -> Result<(), core::Error> {
        // A write that shares its transaction with no other command gets its own DAG node, as in
        // Go.
        if self.is_single {
            let event = match value {
                Some(value) => Event::Put { key, value },
                None => Event::Delete { key },
            };
            return self.handle(event).map(drop);
        }

        // Replicas only agree on the order of two writes to the same key if the writes are in
        // different DAG nodes.
        if !self.unbatched_keys.insert(key) {
            self.handle(Event::Commit)?;
            self.unbatched_keys = HashSet::from([key]);
        }

        self.handle(Event::Queue {
            key,
            value,
            is_journalled: false,
        })?;
        Ok(())
    }

    /// Commits the pending batch, and records `reason` for the log.
    fn commit_batch(&mut self, reason: &'static str) -> Result<(), core::Error> {
        self.handle(Event::Commit)?;
        self.done.commits.push((reason, *self.n_batched));
        *self.n_batched = 0;
        Ok(())
    }

    /// Applies an event. Returns, for each of its compare-and-swap writes, whether it was applied.
    fn handle(&mut self, event: Event<'_>) -> Result<Vec<bool>, core::Error> {
        let effects = self.done.handle(self.state, event, self.transaction)?;
        Ok(effects.replaced)
    }
}

/// Commits the batch of writes that a crash left uncommitted in the database. This must happen
/// before the pinset can be read, because those writes were acknowledged. Performs blocking I/O.
pub(super) fn replay(kv: &dyn Kv, state: &mut State) -> Result<Committed, Error> {
    match state.n_pending() {
        0 => Ok(Committed::default()),
        n_items => commit(kv, state, "restart", n_items).map_err(|cause| {
            Error::Message(format!(
                "cannot commit the {n_items} batched writes of the last run: {cause}"
            ))
        }),
    }
}

fn commit(
    kv: &dyn Kv,
    state: &mut State,
    reason: &'static str,
    n_items: usize,
) -> Result<Committed, core::Error> {
    kv::write(kv, |transaction| {
        let mut done = Committed {
            commits: vec![(reason, n_items)],
            ..Committed::default()
        };
        done.handle(state, Event::Commit, transaction)?;
        Ok(done)
    })
}

fn from_core(cause: core::Error) -> Error {
    match cause {
        core::Error::Store(cause) => Error::Store(cause),
        cause => Error::Message(cause.to_string()),
    }
}
