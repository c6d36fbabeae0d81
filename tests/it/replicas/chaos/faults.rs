//! Injects the faults of the chaos test, and issues operator commands such as drain and rebalance.

use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use rustix::process::{Pid, Signal, kill_process};
use test_support::SECRET;
use tokio::time::sleep;

use super::machines::{Endpoint, Machines, connect_daemons, succeeded};
use super::oracle::Ledger;

/// A second cluster secret. Restarting some peers with it simulates a network partition.
const OTHER_SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// Injects one fault at a time. Drains and rebalances keep running in the background during later
/// faults.
pub(super) struct Faults<'a> {
    machines: &'a mut Machines,
    endpoints: &'a [Endpoint],
    ledger: &'a Ledger,
    chance: Chance,
}

impl<'a> Faults<'a> {
    pub(super) fn new(
        machines: &'a mut Machines,
        endpoints: &'a [Endpoint],
        ledger: &'a Ledger,
        chance: Chance,
    ) -> Self {
        Self {
            machines,
            endpoints,
            ledger,
            chance,
        }
    }

    /// Injects faults while `should_continue` is true. Returns an error as soon as acknowledged
    /// content is lost.
    pub(super) async fn run(mut self, should_continue: impl Fn() -> bool) -> Result<(), String> {
        while should_continue() {
            self.pause(1000, 3000).await;
            self.command().await;
            let victims = self.victims();
            match self.chance.below(5) {
                0 => self.freeze(&victims).await,
                1 => self.partition(&victims).await,
                2 if !self.machines.kubos.is_empty() => self.stop_daemons(&victims).await,
                _ => {
                    self.kill(&victims);
                    self.pause(0, 8000).await;
                }
            }
            self.machines.restart_stopped_peers();
            self.pause(1500, 2500).await;
            // Reconnect the IPFS daemons only now, so that the peers first have to act while
            // content cannot be transferred.
            connect_daemons(self.endpoints).await;
            self.ledger.check_nothing_is_lost(self.endpoints).await?;
        }
        Ok(())
    }

    async fn pause(&mut self, min_millis: usize, max_millis: usize) {
        let millis = min_millis + self.chance.below(max_millis - min_millis);
        sleep(Duration::from_millis(millis as u64)).await;
    }

    /// Picks one or two random machines for the next fault.
    fn victims(&mut self) -> Vec<usize> {
        let mut victims: Vec<usize> = (0..2)
            .map(|_| self.chance.below(self.endpoints.len()))
            .collect();
        victims.dedup();
        victims
    }

    fn count(&self, victim: usize) {
        let n_faults = &self.endpoints[victim].n_faults;
        n_faults.set(n_faults.get() + 1);
    }

    /// Cancels all drains, then randomly drains one peer, starts a rebalance or does nothing.
    async fn command(&mut self) {
        let [via, peer] =
            [(); 2].map(|()| &self.endpoints[self.chance.below(self.endpoints.len())]);
        for other in self.endpoints {
            succeeded(via.rest("DELETE", &format!("/peers/{}/drain", other.id))).await;
        }
        match self.chance.below(3) {
            0 => succeeded(via.rest("POST", &format!("/peers/{}/drain", peer.id))).await,
            1 => succeeded(via.rest("POST", "/peers/rebalance")).await,
            _ => None,
        };
    }

    fn kill(&mut self, victims: &[usize]) {
        for victim in victims {
            self.count(*victim);
            let peer = &mut self.machines.members.peers[*victim];
            if peer.is_running() {
                peer.kill();
            }
        }
    }

    async fn freeze(&mut self, victims: &[usize]) {
        self.signal(victims, Signal::STOP);
        self.pause(1000, 6000).await;
        self.signal(victims, Signal::CONT);
    }

    fn signal(&mut self, victims: &[usize], signal: Signal) {
        for victim in victims {
            self.count(*victim);
            let peer = &mut self.machines.members.peers[*victim];
            if peer.is_running() {
                kill_process(
                    Pid::from_raw(peer.pid().try_into().unwrap()).unwrap(),
                    signal,
                )
                .unwrap();
            }
        }
    }

    /// Simulates a network partition by running the given peers with another cluster secret for a
    /// while. Both sides keep serving clients, but cannot reach each other. Unlike a firewall, this
    /// needs no privileges.
    async fn partition(&mut self, victims: &[usize]) {
        self.restart_with(victims, OTHER_SECRET);
        self.pause(5000, 10_000).await;
        self.restart_with(victims, SECRET);
    }

    fn restart_with(&mut self, victims: &[usize], secret: &str) {
        self.kill(victims);
        for victim in victims {
            self.machines.members.peers[*victim]
                .reconfigure(|config| config["cluster"]["secret"] = secret.into());
        }
        self.machines.restart_stopped_peers();
    }

    async fn stop_daemons(&mut self, victims: &[usize]) {
        for victim in victims {
            self.count(*victim);
            self.machines.kubos[*victim].kill().await;
        }
        self.pause(2000, 10_000).await;
        for victim in victims {
            self.machines.kubos[*victim]
                .restart(self.machines.kubo_program.as_ref().unwrap())
                .await;
        }
    }
}
