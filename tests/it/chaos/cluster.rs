//! The machines of a run and their networks, with the records that all parts of the run share.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use test_support::hosts::{Host, Lab};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::journal::Journal;
use super::ledger::Ledger;
use super::machine::Machine;
use super::plan::{Plan, Software};
use super::requests::{Receipt, fetch, run_program};

/// At this rate, a copy of a gigabyte takes a minute and a half.
const LIMIT_LINK: &str = "tc qdisc add dev eth0 root tbf rate 100mbit burst 256kb latency 50ms";

/// Creates one network for the peers and daemons, and one for clients. Returns the clients' host.
pub(super) fn create_networks(lab: &Lab) -> Host {
    lab.bridge("peers");
    lab.bridge("clients");
    lab.host("clients", "10.2.0.254/24")
}

pub(super) struct Cluster {
    pub(super) plan: Plan,
    pub(super) journal: Journal,
    pub(super) ledger: Ledger,
    pub(super) end_of_work: CancellationToken,
    machines: RefCell<Vec<Rc<Machine>>>,
    n_installed: Cell<usize>,
    is_partitioned: Cell<bool>,
    lab: Lab,
}

impl Cluster {
    pub(super) fn new(lab: Lab, plan: Plan) -> Self {
        Self {
            journal: Journal::new(plan.seed),
            plan,
            ledger: Ledger::default(),
            end_of_work: CancellationToken::new(),
            machines: RefCell::default(),
            n_installed: Cell::new(0),
            is_partitioned: Cell::new(false),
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

    /// Returns a host on both networks, and its address for clients.
    pub(super) fn create_host(&self, number: usize) -> (Host, String) {
        let host = self.lab.host("peers", &format!("10.1.0.{number}/24"));
        host.run(LIMIT_LINK);

        let api_ip = format!("10.2.0.{number}");
        host.add_interface("eth1", "clients", &format!("{api_ip}/24"));
        (host, api_ip)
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
        let machine = Rc::new(Machine::install(self, self.n_installed.get(), software).await);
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
        machine.host.unplug();
        machine.kill().await;
    }

    /// Drops all packets between `side` and the other machines.
    pub(super) fn partition(&self, side: &[Rc<Machine>]) {
        self.is_partitioned.set(true);
        let ips: Vec<&str> = side.iter().map(|machine| machine.host.ip()).collect();
        let ips = ips.join(", ");
        for machine in side {
            drop_packets(machine, &format!("ip saddr != {{ {ips} }}"));
        }
        for other in self.machines() {
            if side.iter().all(|machine| machine.id != other.id) {
                drop_packets(&other, &format!("ip saddr {{ {ips} }}"));
            }
        }
    }

    pub(super) fn end_partition(&self) {
        if !self.is_partitioned.replace(false) {
            return;
        }
        for machine in self.machines() {
            machine.host.run("nft flush ruleset");
        }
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
        let service = std::path::absolute(test_support::program()).unwrap();
        let mut command = Command::new(service.with_file_name("ipfs-cluster-ctl"));
        command.current_dir(self.work_dir());
        command.env_clear().env("HOME", self.work_dir());
        command.args(["--host", &format!("/ip4/{}/tcp/9094", self.first().api_ip)]);
        command.args(arguments.split(' '));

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

/// Drops packets as they arrive, so that their sender gets no error.
fn drop_packets(machine: &Machine, condition: &str) {
    machine.host.run(&format!(
        "nft 'add table ip cut; add chain ip cut in {{ type filter hook input priority 0; }}; \
         add rule ip cut in iifname eth0 {condition} drop'"
    ));
}
