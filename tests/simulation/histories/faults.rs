//! The steps that befall a cluster: outages, and damage to disks.

use cluster_compat::api::ClusterApi as _;
use futures::StreamExt as _;
use tokio::time::sleep;

use super::{History, note};
use crate::harness::{Blocks, secs};

impl History {
    pub(super) async fn crash(&mut self, at: usize) {
        note(format!("n{at} loses power"));
        self.sim.crash(at).await;
        self.oracle.on_outage();
    }

    pub(super) fn stop_daemon(&mut self, at: usize) {
        note(format!("the daemon of n{at} stops"));
        self.sim.ipfs.stop(self.sim.daemon_of(at));
        self.oracle.on_outage();
    }

    pub(super) async fn kill_peer(&mut self, at: usize) {
        note(format!("the peer n{at} is killed"));
        self.sim.kill_peer(at).await;
        self.oracle.on_outage();
    }

    pub(super) fn start(&mut self, at: usize) {
        if self.sim.is_running(at) && self.sim.ipfs.is_up(self.sim.daemon_of(at)) {
            return;
        }

        note(format!("n{at} starts"));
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

    /// Heals the network, and starts all members.
    pub(super) fn heal(&mut self) {
        note("the network is whole");
        self.sim.partition(&[]);
        self.oracle.set_partitioned(false);

        for at in self.oracle.members().to_vec() {
            self.start(at);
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
        note(format!(
            "block {block:?} of {} rots on n{daemon}",
            content.cid
        ));
        self.oracle.corrupt(&self.sim, daemon, &content, block);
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
        self.start(at);
    }

    pub(super) async fn clean_state(&mut self) {
        let at = self.any_rust_peer().await;
        note(format!(
            "the state of n{at} is cleaned, and its orphans are removed"
        ));
        self.sim.clean_state(at).await;
        self.oracle.on_database_lost(&self.sim);
        self.start(at);

        sleep(secs(self.chance.below(3) as u64)).await;
        self.sim.peer(at).remove_orphans(None, true).count().await;
    }
}
