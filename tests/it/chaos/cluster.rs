//! The machines of a run, with the records that all parts of the run share.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use test_support::hosts::Lab;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::journal::Journal;
use super::ledger::Ledger;
use super::machine::Machine;
use super::network;
use super::plan::{Plan, Software};
use super::requests::{Receipt, fetch, run_program};
use super::warnings::CalmWrites;

pub(super) struct Cluster {
    pub(super) plan: Plan,
    pub(super) journal: Journal,
    pub(super) ledger: Ledger,
    pub(super) end_of_work: CancellationToken,
    pub(super) calm_writes: CalmWrites,
    machines: RefCell<Vec<Rc<Machine>>>,
    n_installed: Cell<usize>,
    is_partitioned: Cell<bool>,
    /// When a partition has last ended, or a machine was last erased.
    disturbed_at: Cell<Instant>,
    lab: Lab,
}

impl Cluster {
    pub(super) fn new(lab: Lab, plan: Plan) -> Self {
        Self {
            journal: Journal::new("chaos", plan.seed),
            plan,
            ledger: Ledger::default(),
            end_of_work: CancellationToken::new(),
            calm_writes: CalmWrites::default(),
            machines: RefCell::default(),
            n_installed: Cell::new(0),
            is_partitioned: Cell::new(false),
            disturbed_at: Cell::new(Instant::now()),
            lab,
        }
    }

    pub(super) fn machines(&self) -> Vec<Rc<Machine>> {
        self.machines.borrow().clone()
    }

    /// Returns the machine that the operator uses. Only the power cut restarts it, so that leaks
    /// add up.
    pub(super) fn first(&self) -> Rc<Machine> {
        Rc::clone(&self.machines.borrow()[0])
    }

    /// Returns the directory in which ctl runs.
    pub(super) fn work_dir(&self) -> &Path {
        self.lab.dir()
    }

    pub(super) async fn form(&self, machines: &[Software]) -> Result<(), String> {
        for software in machines {
            self.join(software.clone()).await?;
        }
        Ok(())
    }

    /// Adds a machine, and waits until the first one can allocate pins to it.
    pub(super) async fn join(&self, software: Software) -> Result<Rc<Machine>, String> {
        self.n_installed.update(|n| n + 1);
        let number = self.n_installed.get();
        let mut machine = Machine::new(&self.lab, &self.journal, number, software).await;
        machine.initialize(self).await;

        let machine = Rc::new(machine);
        self.journal.note(format_args!(
            "{} joins as {} ({:?}, Kubo: {})",
            machine.name,
            machine.id,
            machine.build(),
            machine.has_kubo()
        ));
        machine.supervise();
        self.machines.borrow_mut().push(Rc::clone(&machine));

        for metric in ["ping", "freespace", "tag:group"] {
            let target = format!("/monitor/metrics/{metric}");
            let is_known = async || {
                let metrics = fetch(self.first().rest("GET", &target)).await;
                String::from_utf8_lossy(&metrics.unwrap_or_default()).contains(&machine.id)
            };
            self.wait_until("the new peer sends its metrics", is_known)
                .await?;
        }

        *machine.takes_requests.write().await = true;
        Ok(machine)
    }

    /// Ends a machine for good, without a word to the others.
    pub(super) async fn erase(&self, machine: &Machine) {
        self.journal
            .note(format_args!("{} is erased", machine.name));
        self.machines
            .borrow_mut()
            .retain(|other| other.id != machine.id);
        self.disturbed_at.set(Instant::now());
        machine.host.unplug();
        machine.kill().await;
    }

    /// Drops all packets between `side` and the other machines.
    pub(super) fn partition(&self, side: &[Rc<Machine>]) {
        self.is_partitioned.set(true);
        network::partition(side, &self.machines());
    }

    pub(super) fn end_partition(&self) {
        if self.is_partitioned.replace(false) {
            network::end_partition(&self.machines());
            self.disturbed_at.set(Instant::now());
        }
    }

    /// Returns whether the run has made any machine unreachable or unusable since that time.
    pub(super) fn had_fault_since(&self, time: Instant) -> bool {
        let machines = self.machines();
        self.is_partitioned.get()
            || self.disturbed_at.get() > time
            || machines.iter().any(|machine| machine.had_fault_since(time))
    }

    pub(super) async fn supervise(&self) -> Infallible {
        loop {
            sleep(Duration::from_secs(2)).await;
            for machine in self.machines() {
                machine.supervise();
            }
        }
    }

    /// Runs ctl against the first machine. The arguments are separated by spaces.
    pub(super) async fn ctl(&self, arguments: &str) -> Result<String, String> {
        Ok(self.ctl_with_receipt(arguments).await?.text)
    }

    /// Like [`Self::ctl`], for a command that writes.
    pub(super) async fn ctl_with_receipt(&self, arguments: &str) -> Result<Receipt, String> {
        let mut command = self.first().ctl(self.work_dir(), arguments);
        let result = timeout(self.plan.timeout, run_program(&mut command)).await;
        let result = result.unwrap_or_else(|_elapsed| Err("it does not end".to_owned()));
        result.map_err(|cause| format!("ctl {arguments}: {cause}"))
    }

    /// Repeats an attempt until it succeeds. After the plan's timeout, returns its last error.
    pub(super) async fn retry<T>(
        &self,
        goal: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let limit = self.plan.timeout;
        let started_at = Instant::now();
        let mut noted_at = started_at;
        loop {
            let cause = match attempt().await {
                Ok(value) => return Ok(value),
                Err(cause) => cause,
            };

            if started_at.elapsed() > limit {
                return Err(format!("not within {limit:?}: {goal}: {cause}"));
            }
            if noted_at.elapsed() > limit / 10 {
                self.journal
                    .note(format_args!("waiting until {goal}: {cause:.1000}"));
                noted_at = Instant::now();
            }
            sleep(self.plan.poll_every).await;
        }
    }

    pub(super) async fn wait_until(
        &self,
        goal: &str,
        mut is_reached: impl AsyncFnMut() -> bool,
    ) -> Result<(), String> {
        let attempt = async || {
            if is_reached().await {
                return Ok(());
            }
            Err("not yet".to_owned())
        };
        self.retry(goal, attempt).await
    }

    /// Pauses, and returns whether the work continues.
    pub(super) async fn continues_after(&self, pause: Duration) -> bool {
        timeout(pause, self.end_of_work.cancelled()).await.is_err()
    }
}
