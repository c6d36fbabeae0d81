//! Judges the warning that only one machine has a write. The product cannot excuse itself: the
//! warning counts only if the run has caused a fault that keeps others from confirming.

use std::cell::{Cell, RefCell};

use super::cluster::Cluster;
use super::machine::Machine;
use super::plan::Build;
use super::requests::{Confirmation, Receipt, last_document};

/// With timers of a few seconds, a busy computer makes peers seem offline and pins time out. The
/// short run therefore tolerates a warning for one in this many writes, and a few more.
const WRITES_PER_TOLERATED_WARNING: usize = 5;
const N_TOLERATED_WARNINGS: usize = 5;

/// The writes that were made while the cluster had no fault.
#[derive(Default)]
pub(super) struct CalmWrites {
    n_writes: Cell<usize>,
    /// Describes those that have got the warning.
    warned: RefCell<Vec<String>>,
}

impl Cluster {
    /// Returns what a write's response binds the cluster to. Call it as the response arrives.
    pub(super) async fn judge_response(
        &self,
        via: &Machine,
        receipt: &Receipt,
        subject: &str,
    ) -> Confirmation {
        // The promise of a second machine is for current peers.
        if via.build() != Build::Tested {
            return Confirmation::OneMachine;
        }
        if self.had_fault_since(receipt.sent_at - self.plan.fault_lingers) {
            return receipt.confirmation;
        }

        self.calm_writes.n_writes.update(|n| n + 1);
        if receipt.confirmation == Confirmation::TwoMachines {
            self.journal.count("write without a fault", &Ok(()));
            return Confirmation::TwoMachines;
        }
        if self.is_left_to_other_builds(via, subject).await {
            return Confirmation::OneMachine;
        }

        let write = format!("{subject} through {} has a warning", via.name);
        self.journal
            .count::<()>("write without a fault", &Err(write.clone()));
        self.calm_writes.warned.borrow_mut().push(write);
        Confirmation::TwoMachines
    }

    pub(super) fn report_warnings_without_fault(&self) {
        let mut n_tolerated = 0;
        if !self.plan.has_default_timers {
            let n_writes = self.calm_writes.n_writes.get();
            n_tolerated = N_TOLERATED_WARNINGS + n_writes / WRITES_PER_TOLERATED_WARNING;
        }

        let warned = self.calm_writes.warned.take();
        if warned.len() > n_tolerated {
            for write in warned {
                self.journal.violation(format!("without a fault, {write}"));
            }
        }
    }

    /// Returns whether a second copy depends on a peer that the promise does not cover.
    async fn is_left_to_other_builds(&self, via: &Machine, cid: &str) -> bool {
        let Ok(pin) = last_document(via.rest("GET", &format!("/allocations/{cid}"))).await else {
            return false;
        };

        let allocations = pin["allocations"].to_string();
        let mut others = self.machines();
        others.retain(|machine| machine.build() != Build::Tested);
        others.iter().any(|it| allocations.contains(&it.id))
    }
}
