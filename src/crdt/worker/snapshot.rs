//! Installs a downloaded snapshot on the worker thread, one transaction per step.

use std::time::Instant;

use state::consensus::PinsetEvent;
use state::consensus::bulk::Bulk;
use store::kv;
use tracing::{error, info};

use super::Worker;
use crate::core::{self, Change, Event};
use crate::snapshot::install::{Part, PartOf, Progress};
use crate::taker::FIRST_PAUSE;
use crate::transaction::{Done, perform};

impl Worker {
    /// Performs one installation step, and tells the snapshot client whether to continue.
    pub(super) fn on_part(&mut self, part: Part) {
        let is_wanted = match &part.step {
            PartOf::Begin => self.state.can_take(),
            _ => self.state.is_taking(),
        };
        let goes_on = is_wanted
            && match self.take(&part.step) {
                Ok(goes_on) => goes_on,
                Err(cause) => {
                    error!(target: "crdt", "error taking the pinset of another peer: {cause}");
                    self.reload();
                    false
                }
            };
        if let Some(mut ended) = self.taking.take_if(|_| !self.state.is_taking()) {
            self.send(ended.bulk.end());
        }
        let _ = part.respond_to.send(goes_on);
    }

    fn send(&self, event: Option<PinsetEvent>) {
        if let Some(event) = event {
            // Sending only fails if the receiver is shutting down.
            let _ = self.events.blocking_send(event);
        }
    }

    fn take(&mut self, part: &PartOf) -> Result<bool, core::Error> {
        if let PartOf::Weigh { is_late } = part {
            let is_late = *is_late || self.taking.as_ref().is_some_and(|progress| progress.was_stuck);
            return kv::read(&*self.kv, |view| self.state.gains(is_late, view));
        }
        let was_stuck = self.merged_at.is_none_or(|at| at.elapsed() >= FIRST_PAUSE);
        let mut joined: Option<String> = None;
        while let Some(step) = part.step(joined.as_deref()) {
            let begun =
                || Progress { since: Instant::now(), was_stuck, bulk: Bulk::new(self.indexer.clone()) };
            let (state, bulk) = (&mut self.state, &mut self.taking.get_or_insert_with(begun).bulk);
            let effects = kv::write(&*self.kv, |transaction| {
                bulk.prepare(transaction)?;
                let effects = state.handle(Event::Take(step), transaction.as_read())?;
                perform(&effects, transaction)?;
                Ok::<_, core::Error>(effects)
            })?;
            self.digests.on_changed(effects.touched());
            joined = effects.joined;
            let (mut changes, unsettled) = (effects.changes, effects.unsettled);
            changes.retain(|change| bulk.count(matches!(change, Change::Put { before: None, .. })));
            let others = bulk.progress();
            self.publish(Done { changes, unsettled, is_taken: true, ..Done::default() });
            self.send(others);
            if joined.is_none() {
                break;
            }
        }
        if let (PartOf::End { from, .. }, Some(progress)) = (part, &self.taking) {
            let (n_changed, took) = (progress.bulk.n_changed(), progress.since.elapsed());
            info!(target: "crdt", "took the pinset of {from} as a whole: {n_changed} pins changed in {took:.1?}");
        }
        Ok(true)
    }
}
