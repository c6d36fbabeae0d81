//! The incidents of a run. Each injects faults and ends them, and the cluster must then recover.

use std::rc::Rc;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use futures::future::join_all;
use rustix::process::Signal;
use test_support::with_file;
use tokio::time::{Instant, sleep};

use super::clients::random_text;
use super::clock::Clock;
use super::cluster::Cluster;
use super::judge::{Judge, Promise, wait_for_clock_warning, watch_outage};
use super::ledger::Fate;
use super::machine::Machine;
use super::operator;
use super::plan::Build;
use super::requests::{fetch, send_write};
use super::survey::Inventory;
use super::writes::{Write, Writer};

/// The number of replicas in which one incident changes a bit.
const N_DAMAGED_REPLICAS: usize = 20;

/// By how many seconds a wrong clock is off: an hour, two days, or more than a year.
pub(super) const CLOCK_ERRORS: [i64; 3] = [3600, 2 * 86_400, 400 * 86_400];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Incident {
    /// All machines stop at once, and their disks lose what was not synced.
    PowerCut,
    /// One or two machines are killed.
    Crash,
    /// One or two machines are cut off from the others, and keep serving clients.
    Partition,
    /// The peer of the last release gets the tested build.
    Upgrade,
    /// Short faults follow each other, among drains and rebalances, without time to recover.
    Storm,
    /// Replicas are damaged silently. Later incidents meet the damage.
    ChangedBits,
    /// A machine is drained while others have faults, and is erased once that is called safe.
    Retirement,
    /// A disk fails under its running programs, and loses what was not synced.
    FailedDisk,
    FullDisk,
    /// A machine is erased without warning, and replaced.
    LostMachine,
    /// A machine is set back to a snapshot of its disk.
    RestoredDisk,
    /// Kubo is killed under its running peer.
    DaemonCrash,
    /// All Kubos are restarted together, and must then fetch from each other.
    DaemonRestart,
    /// For each kind of write, the machine that acknowledges it stops at that moment, and the others
    /// must have the write. The last of these machines is erased, and replaced.
    LossAtResponse,
    /// A peer starts with a clock that is ahead or behind. It jumps the other way, and is set right.
    WrongClock,
}

impl Incident {
    pub(super) const ALL: [Self; 15] = [
        Self::PowerCut,
        Self::Crash,
        Self::Partition,
        Self::Upgrade,
        Self::Storm,
        Self::ChangedBits,
        Self::Retirement,
        Self::FailedDisk,
        Self::FullDisk,
        Self::LostMachine,
        Self::RestoredDisk,
        Self::DaemonCrash,
        Self::DaemonRestart,
        Self::LossAtResponse,
        Self::WrongClock,
    ];

    pub(super) fn named(name: &str) -> Self {
        let found = Self::ALL.into_iter().find(|it| format!("{it:?}") == name);
        found.unwrap_or_else(|| panic!("{name:?} is none of the incidents {:?}", Self::ALL))
    }

    fn can_hit(self, machine: &Machine) -> bool {
        match self {
            Self::PowerCut | Self::Crash | Self::Partition | Self::Storm | Self::LostMachine => {
                true
            }
            Self::Upgrade => machine.build() == Build::Released,
            Self::DaemonCrash | Self::DaemonRestart => machine.has_kubo(),
            // The promise is for current peers.
            Self::LossAtResponse | Self::WrongClock => machine.build() == Build::Tested,
            // Other builds neither check their disks nor say which blocks they have.
            Self::ChangedBits
            | Self::Retirement
            | Self::FailedDisk
            | Self::FullDisk
            | Self::RestoredDisk => machine.build() == Build::Tested,
        }
    }
}

pub(super) struct Incidents<'a, 'j> {
    cluster: &'a Cluster,
    judge: &'a mut Judge<'j>,
    guest_token: &'a str,
    chance: Chance,
}

impl<'a, 'j> Incidents<'a, 'j> {
    pub(super) fn new(
        cluster: &'a Cluster,
        judge: &'a mut Judge<'j>,
        guest_token: &'a str,
    ) -> Self {
        Self {
            cluster,
            judge,
            guest_token,
            chance: cluster.plan.chance(0),
        }
    }

    pub(super) async fn run(mut self) -> Result<(), String> {
        let plan = &self.cluster.plan;
        let ends_at = Instant::now() + plan.duration;
        for incident in &plan.incidents {
            self.go_through(*incident).await?;
        }

        // A later power cut would hide the leaks of the first peer.
        let mut repeated = plan.incidents.clone();
        repeated.retain(|incident| *incident != Incident::PowerCut);
        while Instant::now() < ends_at && !repeated.is_empty() {
            sleep(plan.poll_every).await;
            let incident = self.chance.pick(&repeated);
            self.go_through(incident).await?;
        }
        Ok(())
    }

    async fn go_through(&mut self, incident: Incident) -> Result<(), String> {
        let journal = &self.cluster.journal;
        let mut candidates = self.cluster.machines().split_off(1);
        candidates.retain(|machine| incident.can_hit(machine));
        if candidates.is_empty() {
            journal.note(format_args!("{incident:?} applies to no machine"));
            return Ok(());
        }

        let victim = self.chance.pick(&candidates);
        journal.note(format_args!("== {incident:?} of {}", victim.name));
        match incident {
            Incident::PowerCut => self.cut_power().await,
            Incident::Crash => self.crash(victim).await,
            Incident::Partition => self.partition(victim).await,
            Incident::Upgrade => operator::upgrade(self.cluster, &victim).await?,
            Incident::Storm => self.storm(&victim).await?,
            Incident::ChangedBits => self.change_bits(victim).await?,
            Incident::Retirement => self.retire(&victim).await?,
            Incident::FailedDisk => self.fail_disk(&victim).await,
            Incident::FullDisk => self.fill_disk(&victim).await,
            Incident::LostMachine => self.lose_machine(&victim).await?,
            Incident::RestoredDisk => self.restore_disk(&victim).await?,
            Incident::DaemonCrash => self.crash_daemon(&victim).await,
            Incident::DaemonRestart => self.restart_daemons(&candidates).await?,
            Incident::LossAtResponse => self.lose_at_response(&victim, &candidates).await?,
            Incident::WrongClock => self.shift_clock(&victim).await?,
        }

        journal.note("the faults have ended");
        let result = self.judge.wait_for_recovery().await;
        journal.count(&format!("incident: {incident:?}"), &result);
        result
    }

    async fn cut_power(&mut self) {
        let (tested, others): (Vec<_>, Vec<_>) = self
            .cluster
            .machines()
            .into_iter()
            .partition(|machine| machine.build() == Build::Tested);

        // The disks of other builds have no faults.
        join_all(others.iter().map(|machine| machine.kill())).await;
        for machine in &tested {
            machine.halt();
        }

        join_all(tested.iter().map(async |machine| {
            machine.disk.fail().await;
            machine.kill().await;
            machine.disk.remount().await;
            self.judge.distrust(machine);
        }))
        .await;

        for machine in self.cluster.machines() {
            machine.resume();
        }
    }

    async fn crash(&mut self, victim: Rc<Machine>) {
        let victims = self.with_another(victim, &self.cluster.machines()[1..]);
        for victim in &victims {
            victim.kill().await;
        }
        self.outage().await;
        for victim in &victims {
            victim.resume();
        }
    }

    async fn partition(&mut self, victim: Rc<Machine>) {
        let side = self.with_another(victim, &self.cluster.machines());
        self.cluster.partition(&side);
        self.outage().await;
        self.cluster.end_partition();
    }

    async fn crash_daemon(&mut self, victim: &Machine) {
        victim.begin_fault();
        victim.kubo.stop(Signal::KILL).await;
        self.outage().await;
        victim.resume();
    }

    async fn restart_daemons(&mut self, machines: &[Rc<Machine>]) -> Result<(), String> {
        for machine in machines {
            machine.begin_fault();
            machine.kubo.stop(Signal::KILL).await;
        }
        for machine in machines {
            machine.resume();
        }

        // A Go peer neither protects an upload nor renews the connections of its daemon.
        let tested = || machines.iter().filter(|it| it.build() == Build::Tested);
        for source in tested() {
            for target in machines.iter().filter(|other| other.id != source.id) {
                self.transfer(source, target).await?;
            }
        }
        Ok(())
    }

    /// Adds a file to the daemon of `source`, and waits until that of `target` has fetched it.
    async fn transfer(&mut self, source: &Machine, target: &Rc<Machine>) -> Result<(), String> {
        let cluster = self.cluster;
        let add = format!(
            "/add?local=true&user-allocations={},{}",
            source.id, target.id
        );
        let upload = async || {
            let text = random_text(&mut self.chance);
            let request = with_file(source.rest("POST", &add), text.as_bytes());
            let receipt = send_write(request).await?;
            let cid = receipt.field("/cid")?;
            let confirmation = cluster.judge_response(source, &receipt, &cid).await;
            let ledger = &cluster.ledger;
            ledger.acknowledge(&cid, Fate::Pinned, confirmation, &add);

            // A peer whose daemon has not responded yet gets no pins.
            let pin = fetch(source.rest("GET", &format!("/allocations/{cid}"))).await?;
            if !String::from_utf8_lossy(&pin).contains(&target.id) {
                return Err(format!("{cid} is allocated to other peers"));
            }
            Ok(cid)
        };
        let cid = cluster.retry("a file is added", upload).await?;

        let has_fetched = async || {
            let daemon = Inventory::of(Rc::clone(target)).await;
            daemon.is_ok_and(|daemon| daemon.pins.contains(&cid))
        };
        let goal = format!("{} fetches {cid} from {}", target.name, source.name);
        cluster.wait_until(&goal, has_fetched).await
    }

    async fn shift_clock(&mut self, victim: &Machine) -> Result<(), String> {
        let cluster = self.cluster;
        let clock = Clock::new(cluster.work_dir()).await;
        let error = self.chance.pick(&CLOCK_ERRORS) * self.chance.pick(&[1, -1]);

        clock.set_error(error);
        victim.kill_peer().await;
        victim.clock.replace(Some(clock.clone()));
        victim.resume();
        victim.begin_fault();
        wait_for_clock_warning(cluster).await?;

        for offset in [error, -error] {
            let note = format_args!("the clock is off by {offset} s");
            cluster.journal.note(note);
            clock.set_error(offset);
            sleep(cluster.plan.max_outage / 2).await;
        }

        clock.set_error(0);
        victim.clock.take();
        victim.resume();
        Ok(())
    }

    async fn storm(&mut self, drained: &Machine) -> Result<(), String> {
        let drain = format!("/peers/{}/drain", drained.id);
        let commands = [
            ("POST", drain.as_str()),
            ("DELETE", drain.as_str()),
            ("POST", "/peers/rebalance"),
        ];

        let n_faults = self.cluster.plan.n_faults_in_storm;
        for (method, target) in commands.into_iter().cycle().take(n_faults) {
            let result = fetch(self.cluster.first().rest(method, target)).await;
            self.cluster.journal.count("operator's command", &result);
            self.short_fault(&self.cluster.machines()[1..]).await;
        }
        operator::cancel_moves(self.cluster).await
    }

    /// Kills, freezes or cuts off one or two of the machines. The cluster may not even notice.
    async fn short_fault(&mut self, candidates: &[Rc<Machine>]) {
        let longest = self.cluster.plan.max_outage.min(Duration::from_secs(40));
        sleep(self.up_to(longest / 2)).await;

        let victim = self.chance.pick(candidates);
        let victims = self.with_another(victim, candidates);
        let kind = match self.chance.below(4) {
            0 => {
                self.cluster.partition(&victims);
                "short partition"
            }
            1 => {
                for victim in &victims {
                    victim.freeze();
                }
                "short freeze"
            }
            _ => {
                for victim in &victims {
                    victim.kill_peer().await;
                }
                "short kill"
            }
        };

        let duration = self.up_to(longest);
        let journal = &self.cluster.journal;
        journal.note(format_args!("{kind} for {duration:.1?}"));
        journal.count(kind, &Ok(()));
        sleep(duration).await;

        self.cluster.end_partition();
        for victim in &victims {
            victim.resume();
        }
    }

    /// Damages replicas whose pins have another, so the cluster has to keep the right one.
    async fn change_bits(&mut self, victim: Rc<Machine>) -> Result<(), String> {
        let ledger = &self.cluster.ledger;
        let daemons = Inventory::of_all(self.cluster.machines()).await?;
        let mut cids = ledger.select(|entry| {
            let has_spare = !entry.allows_one_replica && !entry.has_changed_bit;
            entry.fate == Fate::Pinned && entry.text.is_some() && has_spare
        });
        cids.retain(|cid| {
            let holders: Vec<_> = daemons.iter().filter(|it| it.pins.contains(cid)).collect();
            holders.len() > 1 && holders.iter().any(|it| it.machine.id == victim.id)
        });

        let mut texts = Vec::new();
        for cid in cids.iter().take(N_DAMAGED_REPLICAS) {
            ledger.record(cid, &format!("changed bit on {}", victim.name), |entry| {
                entry.has_changed_bit = true;
                texts.push(entry.text.as_ref().unwrap()[100..140].to_owned());
            });
        }

        for _ in 0..victim.disk.change_bits(&texts).await {
            self.cluster.journal.count("changed bit", &Ok(()));
        }
        self.judge.distrust(&victim);
        Ok(())
    }

    async fn retire(&mut self, victim: &Machine) -> Result<(), String> {
        let cluster = self.cluster;
        let mut others = cluster.machines().split_off(1);
        others.retain(|other| other.id != victim.id);

        let drain = operator::drain_and_erase(cluster, victim);
        let (drained, ()) = tokio::join!(drain, self.short_fault(&others));
        drained?;

        operator::remove(cluster, victim).await?;
        let software = victim.software.borrow().clone();
        cluster.join(software).await.map(drop)
    }

    async fn fail_disk(&mut self, victim: &Machine) {
        victim.begin_fault();
        victim.disk.fail().await;
        self.outage().await;

        victim.kill().await;
        victim.disk.remount().await;
        self.judge.distrust(victim);
        victim.resume();
    }

    async fn fill_disk(&mut self, victim: &Machine) {
        victim.begin_fault();
        victim.disk.fill().await;

        // Garbage collection frees space, which the filler takes again.
        let mut outage = Box::pin(self.outage());
        let pause = Duration::from_secs(1);
        while tokio::time::timeout(pause, &mut outage).await.is_err() {
            victim.disk.fill().await;
        }
        drop(outage);

        victim.disk.remove_filler().await;
        // Kubo's database refuses all writes after a failed one. The peer must need no restart.
        victim.kubo.stop(Signal::KILL).await;
        self.judge.distrust(victim);
        victim.resume();
    }

    async fn lose_machine(&mut self, victim: &Machine) -> Result<(), String> {
        let survey = self.judge.check_losses().await?;
        self.judge.kill_with_data(victim, &survey).await;
        self.cluster.erase(victim).await;
        self.outage().await;
        operator::replace(self.cluster, self.judge, victim).await
    }

    /// A replacement takes long, so all machines but the last return after their write is checked.
    async fn lose_at_response(
        &mut self,
        victim: &Machine,
        candidates: &[Rc<Machine>],
    ) -> Result<(), String> {
        let last = self.chance.pick(&Write::ALL);
        for write in Write::ALL.into_iter().filter(|write| *write != last) {
            let via = self.chance.pick(candidates);
            let (promise, event) = self.write_and_halt(&via, write).await?;
            self.judge.check_survival(&promise, &via, &event).await?;
            via.resume();
        }

        let survey = self.judge.check_losses().await?;
        let (promise, event) = self.write_and_halt(victim, last).await?;
        self.judge.kill_with_data(victim, &survey).await;
        self.cluster.erase(victim).await;
        self.judge.check_survival(&promise, victim, &event).await?;

        // Unlike after `lose_machine`, repair restores the replicas without a drain.
        self.judge.remove_lost_pins().await?;
        let software = victim.software.borrow().clone();
        operator::remove(self.cluster, victim).await?;
        self.cluster.join(software).await.map(drop)
    }

    /// Returns what the write has promised, and a description of it.
    async fn write_and_halt(
        &mut self,
        via: &Machine,
        write: Write,
    ) -> Result<(Promise, String), String> {
        let writer = Writer {
            cluster: self.cluster,
            via,
            guest_token: self.guest_token,
            chance: &mut self.chance,
        };
        let promise = writer.write_and_halt(write).await?;

        let event = format!("{write:?} through {}", via.name);
        let journal = &self.cluster.journal;
        journal.note(format_args!("halted at the response to {event}"));
        Ok((promise, event))
    }

    async fn restore_disk(&mut self, victim: &Machine) -> Result<(), String> {
        victim.begin_fault();
        victim.disk.take_snapshot().await;
        victim.resume();
        sleep(self.cluster.plan.max_outage / 2).await;

        let survey = self.judge.check_losses().await?;
        self.judge.kill_with_data(victim, &survey).await;
        victim.disk.restore_snapshot().await;
        victim.resume();
        Ok(())
    }

    async fn outage(&mut self) {
        let half = self.cluster.plan.max_outage / 2;
        watch_outage(self.cluster, half + self.up_to(half)).await;
    }

    /// Returns the victim, in half of the cases with a second one.
    fn with_another(&mut self, victim: Rc<Machine>, others: &[Rc<Machine>]) -> Vec<Rc<Machine>> {
        let other = self.chance.pick(others);
        let mut victims = vec![victim];
        if other.id != victims[0].id && self.chance.one_in(2) {
            victims.push(other);
        }

        let names: Vec<&String> = victims.iter().map(|victim| &victim.name).collect();
        self.cluster
            .journal
            .note(format_args!("a fault hits {names:?}"));
        victims
    }

    fn up_to(&mut self, longest: Duration) -> Duration {
        longest * u32::try_from(self.chance.below(100)).unwrap() / 100
    }
}
