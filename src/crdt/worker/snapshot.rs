//! Installs a downloaded snapshot on the worker thread, one transaction per step.

use std::time::Instant;

use cluster_types::PeerId;
use state::consensus::PinsetEvent;
use state::consensus::bulk::Bulk;
use store::kv;
use tracing::{error, info};

use super::Worker;
use crate::core::sender_context::ContextStep;
use crate::core::{self, Change, Event};
use crate::snapshot::client::INITIAL_BACKOFF;
use crate::snapshot::install::{InstallProgress, InstallStep, Missing, WorkerRequest};
use crate::transaction::{Committed, apply_effects};

impl Worker {
    pub(super) fn on_snapshot_request(&mut self, request: WorkerRequest) {
        match request {
            WorkerRequest::Install { step, respond_to } => {
                let _ = respond_to.send(self.on_install_step(&step));
            }
            WorkerRequest::Missing { respond_to } => {
                let is_idle = self
                    .merged_at
                    .is_none_or(|at| at.elapsed() >= INITIAL_BACKOFF);
                let _ = respond_to.send(Missing {
                    nodes: self.state.wanted(),
                    is_stuck: is_idle || self.state.is_holding_back(),
                });
            }
        }
    }

    /// Performs one installation step if it is due, and returns whether to continue.
    fn on_install_step(&mut self, step: &InstallStep) -> bool {
        let is_merging = self.state.is_merging_snapshot();
        let is_wanted = match step {
            InstallStep::Begin | InstallStep::Context(ContextStep::History(_)) => {
                self.state.can_merge_snapshot()
            }
            InstallStep::Context(ContextStep::Agree(terms)) => {
                is_merging && self.state.accepts(*terms)
            }
            _ => is_merging,
        };
        let should_continue = is_wanted && self.install_or_reload(step);

        if !self.state.is_merging_snapshot()
            && let Some(mut ended) = self.install_progress.take()
        {
            self.send(ended.bulk.end());
        }
        should_continue
    }

    /// Performs one installation step, and returns whether to continue. A failure is logged and
    /// rolled back.
    fn install_or_reload(&mut self, step: &InstallStep) -> bool {
        let Err(cause) = self.install(step) else {
            return true;
        };

        error!(target: "crdt", "error installing a snapshot from another peer: {cause}");
        self.reload();
        false
    }

    fn send(&self, event: Option<PinsetEvent>) {
        if let Some(event) = event {
            // Sending a pinset event only fails if its receiver is shutting down.
            let _ = self.events.blocking_send(event);
        }
    }

    fn install(&mut self, part: &InstallStep) -> Result<(), core::Error> {
        match part {
            InstallStep::Context(step) => self.install_context(step),
            InstallStep::End { from, .. } => self.complete(part, *from),
            _ => self.merge_step(part),
        }
    }

    fn install_context(&mut self, step: &ContextStep) -> Result<(), core::Error> {
        let state = &mut self.state;
        kv::write(&*self.kv, |transaction| {
            let effects = state.handle_context(step, transaction.as_read())?;
            apply_effects(&effects, transaction)?;
            Ok::<_, core::Error>(())
        })?;

        self.publish(Committed {
            is_from_snapshot: true,
            ..Committed::default()
        });
        Ok(())
    }

    /// Performs the last step, and drops the fetches and announcements that it has outdated.
    fn complete(&mut self, end: &InstallStep, from: PeerId) -> Result<(), core::Error> {
        let awaited = self.state.awaited().clone();
        self.merge_step(end)?;

        for covered in awaited.difference(self.state.awaited()) {
            self.replication.fetcher.cancel(covered);
        }
        self.inbox.keep_latest();

        if let Some(progress) = &self.install_progress {
            let n_changed = progress.bulk.n_changed();
            let took = progress.since.elapsed();
            info!(
                target: "crdt",
                "installed the snapshot from {from}: {n_changed} pins changed in {took:.1?}"
            );
        }
        Ok(())
    }

    fn merge_step(&mut self, part: &InstallStep) -> Result<(), core::Error> {
        let mut joined: Option<String> = None;
        while let Some(step) = part.step(joined.as_deref()) {
            let begun = || InstallProgress {
                since: Instant::now(),
                bulk: Bulk::new(self.indexer.clone()),
            };
            let state = &mut self.state;
            let bulk = &mut self.install_progress.get_or_insert_with(begun).bulk;

            let effects = kv::write(&*self.kv, |transaction| {
                bulk.prepare(transaction)?;
                let effects = state.handle(Event::Take(step), transaction.as_read())?;
                apply_effects(&effects, transaction)?;
                Ok::<_, core::Error>(effects)
            })?;

            self.digests.on_changed(effects.touched());
            joined = effects.joined;

            let mut changes = effects.changes;
            changes.retain(|change| bulk.count(matches!(change, Change::Put { before: None, .. })));
            let progress_event = bulk.progress();
            self.publish(Committed {
                changes,
                unsettled: effects.unsettled,
                is_from_snapshot: true,
                ..Committed::default()
            });
            self.send(progress_event);

            if joined.is_none() {
                break;
            }
        }
        Ok(())
    }
}
