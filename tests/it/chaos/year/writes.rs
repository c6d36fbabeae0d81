//! Sends the clients' writes, and judges each response at the moment that it arrives.

use reqwest::RequestBuilder;

use super::calendar::Failure;
use super::findings::{Finding, Violation};
use super::world::{REQUEST_TIMEOUT, World};
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::plan::Build;
use crate::chaos::requests::{Confirmation, Receipt, send_write};
use crate::chaos::survey::Inventory;

/// After one in this many uploads, the judge looks at the other machines' disks.
const UPLOADS_PER_SPOT_CHECK: usize = 3;

/// The response to a write with content.
pub(super) struct Upload {
    pub(super) receipt: Receipt,
    /// What the other daemons had at the response, if the judge has looked.
    others: Option<Vec<Inventory>>,
}

impl From<Receipt> for Upload {
    fn from(receipt: Receipt) -> Self {
        Self {
            receipt,
            others: None,
        }
    }
}

impl World {
    /// Sends a write whose response promises that a second machine has the content.
    pub(super) async fn upload(
        &self,
        via: &Machine,
        request: RequestBuilder,
    ) -> Result<Upload, String> {
        let receipt = send_write(request.timeout(REQUEST_TIMEOUT)).await?;
        let is_promised = self.promises_second_machine(via) && self.fault().is_none();
        if !is_promised || !self.one_in(UPLOADS_PER_SPOT_CHECK) {
            return Ok(receipt.into());
        }

        via.halt();
        let mut others = self.machines();
        others.retain(|other| other.id != via.id);
        let others = Inventory::of_all(others).await;
        via.resume();

        Ok(Upload {
            receipt,
            others: Some(others?),
        })
    }

    /// Enters a successful write into the ledger.
    pub(super) async fn acknowledge(
        &self,
        via: &Machine,
        kind: &str,
        cid: &str,
        fate: Fate,
        upload: Upload,
    ) {
        let confirmation = upload.receipt.confirmation;
        let event = format!("day {}: {kind} through {}", self.day(), via.name);
        self.ledger.acknowledge(cid, fate, confirmation, &event);
        self.journal.count(kind, &Ok(()));
        if self.is_victim(via) {
            self.stranded.borrow_mut().insert(cid.to_owned());
        }

        let finding = match confirmation {
            Confirmation::OneMachine if self.fault().is_none() => Finding::WarningWithoutFault,
            Confirmation::OneMachine => return,
            Confirmation::TwoMachines if self.must_warn(via, kind) => {
                Finding::CutOffMachineDoesNotWarn
            }
            Confirmation::TwoMachines if self.lacks_second_copy(cid, upload.others).await => {
                Finding::WriteIsOnOneMachine
            }
            Confirmation::TwoMachines => return,
        };
        self.report(self.violation_about(finding, cid, "has been acknowledged"));
    }

    /// Returns a violation that states a fact about a CID, followed by its history.
    pub(super) fn violation_about(&self, finding: Finding, cid: &str, fact: &str) -> Violation {
        finding.because(self.ledger.describe(cid, fact))
    }

    /// Repeats a client's operation until it succeeds. A machine with a fault may refuse it.
    pub(super) async fn perform<T>(
        &self,
        via: &Machine,
        mut operation: impl AsyncFnMut() -> Result<T, String>,
    ) -> Option<T> {
        if self.fault().is_none() {
            return self.expect(async || Ok(operation().await?)).await;
        }
        if !self.is_victim(via) {
            let attempt = async || Ok(self.while_time_passes(operation()).await?);
            return self.expect(attempt).await;
        }

        let result = self.while_time_passes(operation()).await;
        self.journal
            .count("write during its machine's fault", &result);
        result.ok()
    }

    fn promises_second_machine(&self, via: &Machine) -> bool {
        self.plan.has_settings_of_up() && via.build() == Build::Tested
    }

    fn must_warn(&self, via: &Machine, kind: &str) -> bool {
        let failure = self.fault().map(|fault| fault.incident.failure);
        let is_cut_off = self.is_victim(via) && failure == Some(Failure::CutOff);

        // Clients of Kubo's API see no warning, so it would not help them.
        is_cut_off && self.promises_second_machine(via) && kind.starts_with("Rest")
    }

    async fn lacks_second_copy(&self, cid: &str, others: Option<Vec<Inventory>>) -> bool {
        let Some(others) = others else {
            return false;
        };

        self.journal.count("spot check", &Ok(()));
        let incomplete = self.reader.incomplete(vec![cid.to_owned()], &others).await;
        !incomplete.is_empty()
    }
}
