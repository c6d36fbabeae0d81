//! The machines of a run and their present fault, with the records that all parts of the run share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use test_support::hosts::Lab;
use tokio::time::{Instant, timeout};

use super::calendar::{Failure, Incident};
use super::findings::Findings;
use super::plan::Plan;
use crate::chaos::clock::Clock;
use crate::chaos::journal::Journal;
use crate::chaos::ledger::Ledger;
use crate::chaos::machine::Machine;
use crate::chaos::plan::Software;
use crate::chaos::requests::{Receipt, run_program};
use crate::chaos::survey::Reader;

/// The real time that a request or a command may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// A failure that has begun, and has not ended.
#[derive(Clone)]
pub(super) struct Fault {
    pub(super) incident: Incident,
    pub(super) victim: Rc<Machine>,
}

impl Fault {
    /// Whether the victim's clients can still reach its peer.
    pub(super) fn victim_responds(&self) -> bool {
        use Failure::{Crash, Destroyed, PowerCut, RestoredDisk};
        !matches!(
            self.incident.failure,
            Crash | Destroyed | PowerCut | RestoredDisk
        )
    }

    /// Whether the other machines can still read the victim's replicas.
    pub(super) fn victim_has_replicas(&self) -> bool {
        let failure = self.incident.failure;
        matches!(failure, Failure::FullDisk | Failure::WrongClock)
    }
}

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) journal: Journal,
    pub(super) ledger: Ledger,
    pub(super) findings: Findings,
    pub(super) reader: Reader,
    pub(super) clock: Clock,
    pub(super) started_at: Instant,
    /// The members, including one that is destroyed but not yet removed.
    pub(super) machines: RefCell<Vec<Rc<Machine>>>,
    /// A machine that is a cluster of its own.
    pub(super) loner: RefCell<Option<Rc<Machine>>>,
    pub(super) fault: RefCell<Option<Fault>>,
    /// What the victim has acknowledged during its fault. The others need it only afterwards.
    pub(super) stranded: RefCell<BTreeSet<String>>,
    /// The id of a peer that has been in the same network, but never in the cluster.
    pub(super) stranger: RefCell<Option<String>>,
    /// The days on which the first machine has started.
    pub(super) starts_of_first: RefCell<Vec<u32>>,
    chance: RefCell<Chance>,
    n_installed: Cell<usize>,
    lab: Lab,
}

impl World {
    pub(super) async fn new(lab: Lab, plan: Plan) -> Self {
        Self {
            journal: Journal::new("year", plan.seed),
            ledger: Ledger::default(),
            findings: Findings::default(),
            reader: Reader::default(),
            clock: Clock::new(lab.dir()).await,
            started_at: Instant::now(),
            machines: RefCell::default(),
            loner: RefCell::default(),
            fault: RefCell::default(),
            stranded: RefCell::default(),
            stranger: RefCell::default(),
            starts_of_first: vec![0].into(),
            chance: plan.chance(1).into(),
            n_installed: Cell::new(0),
            plan,
            lab,
        }
    }

    /// Returns a machine with an empty disk, which is no member yet.
    pub(super) async fn buy_machine(&self, software: Software) -> Machine {
        self.n_installed.update(|n| n + 1);
        let number = self.n_installed.get();
        let machine = Machine::new(&self.lab, &self.journal, number, software).await;
        machine
            .clock
            .replace(Some(self.clock.for_another_machine()));
        machine
    }

    pub(super) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Returns the directory in which ctl runs.
    pub(super) fn work_dir(&self) -> &Path {
        self.lab.dir()
    }

    pub(super) fn machines(&self) -> Vec<Rc<Machine>> {
        self.machines.borrow().clone()
    }

    /// Returns the members and the loner, which all share one clock.
    pub(super) fn all_machines(&self) -> Vec<Rc<Machine>> {
        let mut machines = self.machines();
        machines.extend(self.loner.borrow().clone());
        machines
    }

    /// Returns the machine that the operator uses. Only a power cut restarts it, so that leaks add
    /// up.
    pub(super) fn first(&self) -> Rc<Machine> {
        Rc::clone(&self.machines.borrow()[0])
    }

    /// Returns the machines without a fault. They are a majority.
    pub(super) fn working(&self) -> Vec<Rc<Machine>> {
        let mut machines = self.machines();
        machines.retain(|machine| !self.is_victim(machine));
        machines
    }

    pub(super) fn any_working(&self) -> Rc<Machine> {
        self.pick(&self.working())
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        self.fault.borrow().clone()
    }

    pub(super) fn is_victim(&self, machine: &Machine) -> bool {
        let fault = self.fault();
        fault.is_some_and(|fault| fault.victim.id == machine.id)
    }

    pub(super) fn is_stranded(&self, cid: &str) -> bool {
        self.stranded.borrow().contains(cid)
    }

    pub(super) fn names_stranger(&self, text: &str) -> bool {
        let stranger = self.stranger.borrow();
        stranger.as_ref().is_some_and(|id| text.contains(id))
    }

    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        self.chance.borrow_mut().pick(items)
    }

    pub(super) fn one_in(&self, n: usize) -> bool {
        self.chance.borrow_mut().one_in(n)
    }

    pub(super) fn note(&self, event: impl std::fmt::Display) {
        self.journal
            .note(format_args!("day {}: {event}", self.day()));
    }

    /// Runs ctl against a machine. The arguments are separated by spaces.
    pub(super) async fn ctl(&self, via: &Machine, arguments: &str) -> Result<Receipt, String> {
        let mut command = via.ctl(self.work_dir(), arguments);
        let result = timeout(REQUEST_TIMEOUT, run_program(&mut command)).await;
        let result = result.unwrap_or_else(|_elapsed| Err("it does not end".to_owned()));
        result.map_err(|cause| format!("ctl {arguments} on {}: {cause}", via.name))
    }
}
