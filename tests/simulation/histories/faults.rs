//! The steps that befall a cluster: outages, and damage to disks.

use cluster_compat::api::Operations as _;
use futures::StreamExt as _;
use tokio::time::sleep;

use super::oracle::Damage;
use super::{History, note};
use crate::harness::{Blocks, DiskFault, Ipfs, clocks, secs};

impl History {
    pub(super) async fn crash(&mut self, at: usize) {
        note(format!("n{at} loses power"));
        self.oracle.on_peer_killed(&self.sim, at);
        self.sim.crash(at).await;
    }

    pub(super) fn stop_daemon(&mut self, at: usize) {
        note(format!("the daemon of n{at} stops"));
        self.sim.ipfs.stop(self.sim.daemon_of(at));
        self.oracle.on_outage();
    }

    pub(super) async fn kill_peer(&mut self, at: usize) {
        note(format!("the peer n{at} is killed"));
        self.oracle.on_peer_killed(&self.sim, at);
        self.sim.kill_peer(at).await;
    }

    /// Makes the disk of a Rust peer's database fail, or that of its daemon, or both. The processes
    /// keep running.
    pub(super) fn fail_disk(&mut self, at: usize) {
        if self.sim.is_go(at) || !self.sim.works(at) {
            return;
        }

        let what = ["database", "repository", "both"][self.chance.below(3)];
        let fault = [DiskFault::Errors, DiskFault::Hangs][self.chance.below(2)];
        note(format!("a disk of n{at} fails: {what}, {fault:?}"));
        if what != "repository" {
            self.sim.disk(at).set_failed(true);
        }
        if what != "database" {
            self.sim.ipfs.fail_disk(self.sim.daemon_of(at), fault);
        }
        self.oracle.on_disk_failed(&self.sim, at);
    }

    /// Restarts a machine after a power cut that has emptied its latest blocks.
    pub(super) async fn cut_power(&mut self, at: usize) {
        let daemon = self.sim.daemon_of(at);
        self.crash(at).await;

        for (content, blocks) in self.sim.ipfs.unsynced(daemon) {
            if self.oracle.is_needed(&content) && !self.oracle.is_mfs_root(&content) {
                note(format!(
                    "{blocks:?} of {} are empty on n{daemon}",
                    content.cid
                ));
                self.oracle
                    .corrupt(&self.sim, daemon, &content, blocks, Ipfs::change_blocks);
                self.damaged = Some(content);
            }
        }
        self.start(at).await;
    }

    /// Starts a machine, and repairs its disks. A peer is restarted for that of its database.
    pub(super) async fn start(&mut self, at: usize) {
        if self.sim.works(at) && self.sim.ipfs.is_up(self.sim.daemon_of(at)) {
            return;
        }
        if self.sim.disk(at).has_failed() {
            self.kill_peer(at).await;
        }

        note(format!("n{at} starts"));
        if self.swarm.starts_deaf && !self.sim.ipfs.is_up(at) {
            self.sim.ipfs.deafen(at);
        }
        self.sim.start(at);
        self.oracle.on_return();
    }

    pub(super) fn partition(&mut self, at: usize) {
        let side: Vec<usize> = (0..self.swarm.n_machines)
            .filter(|n| *n == at || self.chance.one_in(4))
            .collect();

        note(format!("{side:?} are cut off"));
        self.sim.partition(&side);
        self.oracle.set_partitioned(true);
    }

    /// Keeps the changes of the pinset from a peer that still responds. The pinsets diverge as they
    /// do in a partition.
    pub(super) fn lag(&mut self, at: usize) {
        note(format!("n{at} lags behind"));
        self.sim.set_lagging(&[at]);
        self.oracle.set_partitioned(true);
    }

    /// Heals the network, and starts all members.
    pub(super) async fn heal(&mut self) {
        note("the network is whole");
        self.sim.partition(&[]);
        self.sim.set_lagging(&[]);
        self.oracle.set_partitioned(false);

        for at in self.oracle.members().to_vec() {
            self.start(at).await;
        }
    }

    /// Makes the clock of a Rust peer jump by hours. It stays wrong until the faults end.
    pub(super) fn set_clock(&mut self, at: usize) {
        if self.sim.is_go(at) {
            return;
        }

        let hours = [-30, -2, 2, 30][self.chance.below(4)];
        note(format!("the clock of n{at} is ahead by {hours} h"));
        clocks::set_skew(at, hours * 3600);
        self.oracle.on_return();
    }

    /// Makes all clocks right again.
    pub(super) fn correct_clocks(&mut self) {
        for at in (0..self.swarm.n_machines).filter(|at| clocks::skew_of(*at) != 0) {
            clocks::set_skew(at, 0);
            self.oracle.on_return();
        }
    }

    pub(super) fn slow_daemon(&mut self, at: usize) {
        let time = secs(1 + self.chance.below(10) as u64);
        note(format!("n{at} takes {time:?} for a block"));
        self.sim.ipfs.set_block_time(self.sim.daemon_of(at), time);
    }

    pub(super) fn wipe_daemon(&mut self, daemon: usize, keeps_id: bool) {
        note(format!(
            "the daemon of n{daemon} is wiped (keeps its ID: {keeps_id})"
        ));
        self.oracle
            .replace_repo(&self.sim, daemon, || self.sim.ipfs.wipe(daemon, keeps_id));
    }

    pub(super) fn forget_pins(&mut self, at: usize) {
        note(format!("the daemon of n{at} forgets its pins"));
        self.oracle.forget_pins(&self.sim, self.sim.daemon_of(at));
    }

    /// Damages one block of one replica.
    pub(super) fn corrupt(&mut self) {
        let pins = self.oracle.pins();
        let Some(content) = self.any_of(&pins) else {
            return;
        };
        let holders = self.sim.ipfs.holders(&content);
        let Some(daemon) = self.any_machine(&holders) else {
            return;
        };

        let n_blocks = self.sim.ipfs.shape(&content).n_blocks;
        let block = Blocks::only(self.chance.below(n_blocks as usize) as u32);
        let (what, fault): (_, Damage) = if self.chance.one_in(2) {
            ("vanishes", Ipfs::corrupt_blocks)
        } else {
            ("changes", Ipfs::change_blocks)
        };

        note(format!(
            "block {block:?} of {} {what} on n{daemon}",
            content.cid
        ));
        self.oracle
            .corrupt(&self.sim, daemon, &content, block, fault);
        self.damaged = Some(content);
    }

    pub(super) fn take_image(&mut self, at: usize) {
        let repo = self.sim.ipfs.image(self.sim.daemon_of(at));
        self.images.insert(at, (self.sim.disk(at).image(), repo));
    }

    /// Restores a machine's database, its repository or both from their last image, and takes the
    /// next image just before.
    pub(super) async fn restore(&mut self, at: usize) {
        let (disk, repo) = self.images.remove(&at).unwrap();
        self.take_image(at);

        let what = ["database", "repository", "both"][self.chance.below(3)];
        note(format!("n{at} is restored from an image: {what}"));
        self.oracle.on_peer_killed(&self.sim, at);
        self.sim.crash(at).await;
        if what != "repository" {
            self.sim.replace_disk(at, disk).await;
            self.oracle.on_database_lost(&self.sim);
        }
        if what != "database" {
            let daemon = self.sim.daemon_of(at);
            self.oracle
                .replace_repo(&self.sim, daemon, || self.sim.ipfs.restore(daemon, repo));
        }
        self.start(at).await;
    }

    pub(super) async fn clean_state(&mut self) {
        let at = self.any_rust_peer().await;
        note(format!(
            "the state of n{at} is cleaned, and its orphans are removed"
        ));
        self.sim.clean_state(at).await;
        self.oracle.on_database_lost(&self.sim);
        self.start(at).await;

        sleep(secs(self.chance.below(3) as u64)).await;
        self.sim.peer(at).remove_orphans(None, true).count().await;
    }
}
