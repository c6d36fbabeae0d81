//! The kinds of violation, and how long the judge waits before it calls something one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::growth::Quantity;
use super::known::KNOWN_VIOLATIONS;
use super::time::{MINUTE, STEP};
use super::world::World;

/// A check must keep failing this long by the machines' clocks. All periodic work runs meanwhile.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// It must also keep failing this long in real time, which the kernel and Kubo go by.
const REAL_TIMEOUT: Duration = Duration::from_secs(75);

/// Once the run has failed, a wrong verdict costs less than the wait.
const REAL_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(15);

/// A violation that is known, or has been reported, cannot change the result of the run.
const TIMEOUT_OF_REPEATS: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    /// An ordinary request or command keeps failing on a machine without a fault.
    RequestFails,

    // Kept.
    ContentIsLost,
    CopyIsNotMade,
    PinIsMissing,
    RemovedPinRemains,
    MfsFileIsMissing,
    FolderLacksFile,
    /// At its response, no second machine had a write.
    WriteIsOnOneMachine,
    WarningWithoutFault,
    CutOffMachineDoesNotWarn,

    // Dates hold.
    PinOutlivesItsDate,
    TokenEndsEarly,
    TokenOutlivesItsEnd,
    LinkEndsEarly,
    LinkEndsWithItsVersion,
    LinkOutlivesItsEnd,
    EndedLinkWorksAgain,

    // Space.
    QuotaIsExceeded,
    UsageIsWrong,
    RemovalCannotBeUndone,
    TrashGoesEarly,
    TrashGoesOutOfOrder,
    TrashCountsAsUsed,

    // Current.
    SiteIsOutdated,
    IpnsRecordIsOutdated,
    MirrorIsOutdated,
    MirrorKeepsWithdrawnVersion,

    // Quiet.
    UnhealthyWithoutFault,
    UnhealthyAfterRepair,
    HealthyInMinority,
    HealthyWithOneCopy,
    CronIsNoisy,
    /// Health or a command counts a peer that has never been a member.
    StrangerCountsAsMember,

    // No chores.
    HealthNamesNoRemedy,

    // No growth.
    Growth(Quantity),
}

impl Finding {
    pub(super) fn because(self, detail: impl Into<String>) -> Violation {
        Violation {
            finding: self,
            detail: detail.into(),
        }
    }

    fn known_fault(self) -> Option<&'static str> {
        let known = KNOWN_VIOLATIONS.iter().find(|(known, _)| *known == self);
        known.map(|(_, fault)| *fault)
    }
}

pub(super) struct Violation {
    finding: Finding,
    detail: String,
}

impl From<String> for Violation {
    fn from(cause: String) -> Self {
        Finding::RequestFails.because(cause)
    }
}

/// The days on which each kind of violation was found.
#[derive(Default)]
pub(super) struct Findings(RefCell<BTreeMap<Finding, Vec<u32>>>);

impl Findings {
    pub(super) fn print(&self) {
        eprintln!("\n| violation | times | first day | known fault |\n| --- | --- | --- | --- |");
        for (finding, days) in self.0.borrow().iter() {
            let fault = finding.known_fault().unwrap_or("none");
            eprintln!("| {finding:?} | {} | {} | {fault} |", days.len(), days[0]);
        }
    }

    fn real_timeout(&self) -> Duration {
        if self.0.borrow().keys().all(|it| it.known_fault().is_some()) {
            return REAL_TIMEOUT;
        }
        REAL_TIMEOUT_AFTER_FAILURE
    }

    fn is_new(&self, finding: Finding) -> bool {
        finding.known_fault().is_none() && !self.0.borrow().contains_key(&finding)
    }
}

impl World {
    /// Records a violation. The first of each kind fails the run, unless it is a known one.
    pub(super) fn report(&self, Violation { finding, detail }: Violation) {
        let text = format!("day {}: {finding:?}: {:.3000}", self.day(), detail.trim());
        let kind = format!("check: {finding:?}");
        self.journal.count::<()>(&kind, &Err(text.clone()));
        if self.findings.is_new(finding) {
            self.journal.violation(text);
        }

        let mut findings = self.findings.0.borrow_mut();
        findings.entry(finding).or_default().push(self.day());
    }

    /// Repeats a check while time passes. If it keeps failing, reports that and returns `None`.
    pub(super) async fn expect<T>(
        &self,
        check: impl AsyncFnMut() -> Result<T, Violation>,
    ) -> Option<T> {
        match self.retry(check).await {
            Ok(value) => Some(value),
            Err(violation) => {
                self.report(violation);
                None
            }
        }
    }

    /// Repeats a step without which the run cannot continue.
    pub(super) async fn insist<T>(
        &self,
        goal: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let began_at = Instant::now();
        loop {
            let cause = match attempt().await {
                Ok(value) => return Ok(value),
                Err(cause) => cause,
            };
            if began_at.elapsed() > 2 * REAL_TIMEOUT {
                return Err(format!("day {}: never true: {goal}: {cause}", self.day()));
            }

            self.supervise();
            sleep(Duration::from_millis(30)).await;
            self.step(STEP / 5).await;
        }
    }

    async fn retry<T>(
        &self,
        mut check: impl AsyncFnMut() -> Result<T, Violation>,
    ) -> Result<T, Violation> {
        let began_at = self.now();
        let really_began_at = Instant::now();
        loop {
            let violation = match check().await {
                Ok(value) => return Ok(value),
                Err(violation) => violation,
            };

            let waited = self.now() - began_at;
            if !self.findings.is_new(violation.finding) && waited > TIMEOUT_OF_REPEATS {
                return Err(violation);
            }
            if waited > TIMEOUT && really_began_at.elapsed() > self.findings.real_timeout() {
                return Err(violation);
            }

            self.supervise();
            if waited > TIMEOUT {
                sleep(Duration::from_secs(1)).await;
            }
            self.pass((waited / 4).clamp(STEP, MINUTE / 2)).await;
        }
    }

    fn supervise(&self) {
        for machine in self.machines() {
            machine.supervise();
        }
    }
}
