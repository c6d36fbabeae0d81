//! Installs a downloaded snapshot on the worker thread, one transaction per step.

use std::time::Instant;

use state::consensus::PinsetEvent;
use state::consensus::bulk::Bulk;
use store::kv;
use tracing::{error, info};

use super::Worker;
use crate::core::{self, Change, Event};
use crate::snapshot::client::INITIAL_BACKOFF;
use crate::snapshot::install::{InstallProgress, InstallRequest, InstallStep};
use crate::transaction::{Committed, apply_effects};

impl Worker {
    /// Performs one installation step, and tells the snapshot client whether to continue.
    pub(super) fn on_install_request(&mut self, part: InstallRequest) {
        let is_wanted = match &part.step {
            InstallStep::Begin => self.state.can_merge_snapshot(),
            _ => self.state.is_merging_snapshot(),
        };
        let should_continue = is_wanted && self.install_or_reload(&part.step);

        if !self.state.is_merging_snapshot()
            && let Some(mut ended) = self.install_progress.take()
        {
            self.send(ended.bulk.end());
        }

        let _ = part.respond_to.send(should_continue);
    }

    /// Performs one installation step, and returns whether to continue. A failure is logged and
    /// rolled back.
    fn install_or_reload(&mut self, step: &InstallStep) -> bool {
        match self.install(step) {
            Ok(should_continue) => should_continue,
            Err(cause) => {
                error!(target: "crdt", "error installing a snapshot from another peer: {cause}");
                self.reload();
                false
            }
        }
    }

    fn send(&self, event: Option<PinsetEvent>) {
        if let Some(event) = event {
            // Sending a pinset event only fails if its receiver is shutting down.
            let _ = self.events.blocking_send(event);
        }
    }

    fn install(&mut self, part: &InstallStep) -> Result<bool, core::Error> {
        if let InstallStep::CheckUseful { is_overdue } = part {
            let is_overdue = *is_overdue
                || self
                    .install_progress
                    .as_ref()
                    .is_some_and(|progress| progress.was_stuck);
            return kv::read(&*self.kv, |view| {
                self.state.is_snapshot_useful(is_overdue, view)
            });
        }

        let was_stuck = self
            .merged_at
            .is_none_or(|at| at.elapsed() >= INITIAL_BACKOFF);
        let mut joined: Option<String> = None;
        while let Some(step) = part.step(joined.as_deref()) {
            let begun = || InstallProgress {
                since: Instant::now(),
                was_stuck,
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

        if let (InstallStep::End { from, .. }, Some(progress)) = (part, &self.install_progress) {
            let n_changed = progress.bulk.n_changed();
            let took = progress.since.elapsed();
            info!(
                target: "crdt",
                "installed the snapshot from {from}: {n_changed} pins changed in {took:.1?}"
            );
        }
        Ok(true)
    }
}
