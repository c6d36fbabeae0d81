//! The simulated world: machines with a disk, an IPFS daemon and a cluster peer, on a network that
//! can be partitioned.

pub(crate) mod clocks;
mod consensus;
mod daemon;
mod disk;
mod go_peer;
mod log;
mod machine;
mod network;
mod operator;
mod proxy;
mod sharded;

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use base::task::wake_order::{Ordered, SeededWakeOrder, set_machine};
use cluster_compat::config::{self, Config};
use cluster_compat::types::{Multiaddr, PeerId, Pin};
use futures::FutureExt as _;
use requests::Cluster;
use tokio::time::{Instant, sleep};

use self::consensus::Roster;
pub(crate) use self::daemon::{
    Blocks, ConnectionFault, Content, DiskFault, Ipfs, NO_SPACE, RealBlocks, Repo, Shape,
};
pub(crate) use self::disk::Disk;
pub(crate) use self::log::has_warned;
use self::machine::{Machine, Process};
pub(crate) use self::network::ADDRESS_TTL;
use self::network::Switch;
pub(crate) use self::operator::{Removal, on, replicas};
pub(crate) use self::proxy::Lower;
use self::proxy::Proxy;
pub(crate) use self::sharded::Sharded;

pub(crate) const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(crate) const fn mins(n: u64) -> Duration {
    Duration::from_mins(n)
}

/// Runs a simulation on this thread. The same seed gives the same order of events. `SIM_LOG` is a
/// filter for the peers' log, such as `info`.
pub(crate) fn simulate<T>(seed: u64, scenario: impl Future<Output = T>) -> T {
    log::start();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let _order = SeededWakeOrder::new(seed);
    runtime.block_on(async {
        let _clock = clocks::start();
        Ordered::new(scenario).await
    })
}

/// Returns a peer id that depends only on its arguments.
fn peer_id(kind: u8, n: usize) -> PeerId {
    let digest = wire::crdt_pb::node_cid(&[&[kind][..], &n.to_be_bytes()].concat());
    PeerId::from_multihash(multihash::Multihash::wrap(0x12, digest.hash().digest()).unwrap())
        .unwrap()
}

fn address_of(peer: &PeerId) -> Multiaddr {
    format!("/dns4/machine/tcp/9096/p2p/{peer}")
        .parse()
        .unwrap()
}

/// A cluster and everything around it. Machines are numbered from 0, and the peer on machine 2 is
/// named `n2`.
pub(crate) struct Sim {
    pub(crate) ids: Vec<PeerId>,
    pub(crate) ipfs: Ipfs,
    real_blocks: Option<RealBlocks>,
    machines: Vec<Machine>,
    switch: Arc<Switch>,
}

impl Sim {
    /// Returns the number of RPC calls between all peers so far.
    pub(crate) fn n_calls(&self) -> usize {
        self.switch.n_calls()
    }

    /// Returns the number of metrics that all peers have gossiped so far. Each reaches every peer.
    pub(crate) fn n_gossiped_metrics(&self) -> usize {
        self.switch.n_gossiped_metrics()
    }

    /// Creates machines whose peers know each other's addresses. They have the default
    /// configuration. Their daemons run, but their peers do not.
    pub(crate) fn new(n_machines: usize) -> Self {
        let ids: Vec<PeerId> = (0..n_machines).map(|n| peer_id(0, n)).collect();
        let machine = |n: usize| {
            let mut config =
                Config::defaults(config::Consensus::Crdt, config::Engine::Lmdb, "/".as_ref());
            config.cluster.peername = format!("n{n}");
            Machine {
                config,
                disk: Disk::default(),
                peerstore: ids.iter().copied().collect(),
                members: Vec::new(),
                process: None,
                running: Arc::default(),
                lower: None,
                daemon: n,
                is_go: false,
                has_tokens: false,
                roster: None,
            }
        };
        let machines = (0..n_machines).map(machine).collect();
        let switch = Switch::new(Tasks::new());
        Self {
            ipfs: Ipfs::new(n_machines),
            real_blocks: None,
            machines,
            switch,
            ids,
        }
    }

    /// Creates and starts a cluster.
    pub(crate) async fn started(n_machines: usize) -> Self {
        Self::started_with(n_machines, |_, _| {}).await
    }

    /// Like [`Sim::started`], but repair is off, as in a file that Go has written.
    pub(crate) async fn started_without_repair(n_machines: usize) -> Self {
        Self::started_with(n_machines, |_, config| {
            config.cluster.disable_repinning = true;
        })
        .await
    }

    /// Like [`Sim::started`], but changes each machine's configuration first.
    pub(crate) async fn started_with(
        n_machines: usize,
        configure: impl Fn(usize, &mut Config),
    ) -> Self {
        let mut sim = Self::new(n_machines);
        (0..n_machines).for_each(|n| configure(n, sim.config(n)));
        sim.start_all(&(0..n_machines).collect::<Vec<_>>()).await;
        sim
    }

    /// Returns the configuration that a machine's peer reads at its next start.
    pub(crate) fn config(&mut self, at: usize) -> &mut Config {
        &mut self.machines[at].config
    }

    /// Replaces the peers whose addresses a machine's peer knows at its next start.
    pub(crate) fn tell(&mut self, at: usize, others: &[usize]) {
        self.machines[at].peerstore = others.iter().map(|n| self.ids[*n]).collect();
    }

    /// Makes the proxy of the peer `lower` the daemon of the peer `upper`, from its next start.
    pub(crate) fn stack(&mut self, upper: usize, lower: usize, kind: Lower) {
        self.machines[upper].lower = Some((lower, kind));
    }

    /// Makes the peer `at` use the daemon of the machine `owner`, from its next start.
    pub(crate) fn share_daemon(&mut self, at: usize, owner: usize) {
        self.machines[at].daemon = owner;
        self.ipfs.stop(at);
    }

    /// Returns the machine whose daemon a peer uses.
    pub(crate) fn daemon_of(&self, at: usize) -> usize {
        self.machines[at].daemon
    }

    /// Makes a machine run a model of a Go peer, from its next start. It has no [`Sim::peer`].
    pub(crate) fn make_go(&mut self, at: usize) {
        self.machines[at].is_go = true;
        self.switch.hide_rust_protocols(self.ids[at]);
    }

    /// Makes the pings of some machines look like those of 0.3.0. An empty list upgrades all.
    pub(crate) fn set_old(&self, machines: &[usize]) {
        self.switch
            .set_old(machines.iter().map(|n| self.ids[*n]).collect());
    }

    pub(crate) fn is_go(&self, at: usize) -> bool {
        self.machines[at].is_go
    }

    /// Gives the cluster an explicit membership as with Raft, so that a running peer can be
    /// removed. Call it before any peer starts.
    pub(crate) fn list_members(&mut self) {
        let roster = Roster::default();
        roster.lock().extend(&self.ids);
        for machine in &mut self.machines {
            machine.roster = Some(Arc::clone(&roster));
        }
    }

    /// Makes the daemons store real blocks, which [`Sim::ipfs`] does not show. Call it before any
    /// peer starts.
    pub(crate) fn use_real_blocks(&mut self) -> RealBlocks {
        let blocks = RealBlocks::new(self.ids.len());
        self.real_blocks.insert(blocks).clone()
    }

    /// Gives the peers that start from now on scoped tokens, and so shares.
    pub(crate) fn offer_tokens(&mut self) {
        for machine in &mut self.machines {
            machine.has_tokens = true;
        }
    }

    fn daemon_api(&self, at: usize) -> Arc<dyn kubo::InProcessDaemon> {
        if let Some(blocks) = &self.real_blocks {
            return blocks.api(at, self.ipfs.api(at));
        }

        let Some((lower, kind)) = self.machines[at].lower else {
            return self.ipfs.api(self.daemon_of(at));
        };
        let peer = Arc::clone(&self.machines[lower].running);
        Arc::new(Proxy {
            kind,
            upper: self.ids[at],
            peer,
            daemon: self.daemon_api(lower),
        })
    }

    /// Writes one pin behind the back of a machine's write path, with any allocations.
    pub(crate) async fn write_to_pinset(&self, at: usize, pin: Pin) {
        let process = self.machines[at].process.as_ref();
        let consensus = &process.expect("the peer must be running").consensus;
        consensus.log_pin(pin).await.unwrap();
    }

    /// Removes one pin behind the back of a machine's write path, as a Go peer or a killed request
    /// does.
    pub(crate) async fn remove_from_pinset(&self, at: usize, content: &Content) {
        let consensus = &self.machines[at]
            .process
            .as_ref()
            .expect("the peer must be running")
            .consensus;
        consensus.log_unpin(Pin::new(content.cid)).await.unwrap();
    }

    /// Starts a machine's daemon and peer, unless they are running.
    pub(crate) fn start(&mut self, at: usize) {
        self.ipfs.start(self.daemon_of(at));
        if self.machines[at].process.is_none() {
            set_machine(Some(at));
            let process = Process::start(
                self.ids[at],
                &self.machines[at],
                &self.switch,
                self.daemon_api(at),
            );
            self.machines[at]
                .running
                .lock()
                .clone_from(&process.cluster);
            self.machines[at].process = Some(process);
        }
    }

    /// Starts machines, and gives their peers time to exchange metrics.
    pub(crate) async fn start_all(&mut self, which: &[usize]) {
        for at in which {
            self.start(*at);
        }
        sleep(secs(20)).await;
    }

    /// Kills a machine's peer. Only what it has committed stays on its disk.
    pub(crate) async fn kill_peer(&mut self, at: usize) {
        self.check_tasks();
        let machine = &mut self.machines[at];
        let Some(process) = machine.process.take() else {
            return;
        };
        *machine.running.lock() = None;
        if let Some(cluster) = &process.cluster {
            machine.members = cluster.membership().to_save();
        }
        let survivor = machine.disk.image();
        let lost = std::mem::replace(&mut machine.disk, survivor);
        machine.peerstore = self.switch.unplug(&self.ids[at]);
        process.tasks.stop();
        process.tasks.join(Duration::ZERO).await;
        lost.erase();
    }

    /// Cuts a machine's power.
    pub(crate) async fn crash(&mut self, at: usize) {
        self.ipfs.stop(self.daemon_of(at));
        self.kill_peer(at).await;
    }

    pub(crate) fn disk(&self, at: usize) -> &Disk {
        &self.machines[at].disk
    }

    /// Kills a machine's peer, and replaces its database.
    pub(crate) async fn replace_disk(&mut self, at: usize, disk: Disk) {
        self.kill_peer(at).await;
        self.machines[at].disk = disk;
    }

    /// Kills a machine's peer, and replaces its database as `state cleanup` does.
    pub(crate) async fn clean_state(&mut self, at: usize) {
        self.kill_peer(at).await;
        let old = self.disk(at);
        let new = Disk::default();
        store::orphan_candidates::carry_over(old, &crdt::SetReads(old.clone()), &new).unwrap();
        self.machines[at].disk = new;
    }

    /// Kills a machine's peer, and loses its database.
    pub(crate) async fn lose_database(&mut self, at: usize) {
        self.replace_disk(at, Disk::default()).await;
        store::kv::write(self.disk(at), store::sync_state::record_loss).unwrap();
    }

    pub(crate) fn delete_members_file(&mut self, at: usize) {
        self.machines[at].members.clear();
    }

    /// Sets all clocks forward, as if that time had passed without any event.
    pub(crate) fn skip_days(&self, n_days: i64) {
        for at in 0..self.ids.len() {
            clocks::set_skew(at, clocks::skew_of(at) + n_days * 24 * 3600);
        }
    }

    /// Separates some machines from all others. An empty list heals the network.
    pub(crate) fn partition(&self, side: &[usize]) {
        self.switch
            .partition(side.iter().map(|n| self.ids[*n]).collect());
        self.ipfs.partition(side);
    }

    /// Keeps the changes of the pinset from some machines, which still respond to calls. An empty
    /// list lets all catch up.
    pub(crate) fn set_lagging(&self, machines: &[usize]) {
        self.switch
            .set_lagging(machines.iter().map(|n| self.ids[*n]).collect());
    }

    /// Heals the network and connects two peers at once, before they can have exchanged any
    /// message.
    pub(crate) fn reconnect(&self, a: usize, b: usize) {
        self.partition(&[]);
        self.switch.connect(self.ids[a], self.ids[b]);
    }

    /// Returns whether two peers are running and have a connection.
    pub(crate) fn are_connected(&self, a: usize, b: usize) -> bool {
        self.switch.are_connected(&self.ids[a], &self.ids[b])
    }

    /// Returns whether a machine's peer runs, and none of its disks has failed.
    pub(crate) fn works(&self, at: usize) -> bool {
        self.is_running(at)
            && !self.disk(at).has_failed()
            && self.ipfs.disk_fault(self.daemon_of(at)).is_none()
    }

    pub(crate) fn is_running(&self, at: usize) -> bool {
        self.machines[at].process.is_some()
    }

    /// Returns the API of a running peer. The test continues with the clock of its machine.
    pub(crate) fn peer(&self, at: usize) -> &Cluster {
        set_machine(Some(at));
        self.machines[at]
            .process
            .as_ref()
            .and_then(|process| process.cluster.as_ref())
            .expect("a Rust peer must be running")
    }

    /// Waits until a condition holds, and returns how long that took. Panics with `what` after
    /// `limit`.
    pub(crate) async fn until(
        &self,
        what: &str,
        limit: Duration,
        mut holds: impl AsyncFnMut() -> bool,
    ) -> Duration {
        let began = Instant::now();
        while !holds().await {
            self.check_tasks();
            assert!(began.elapsed() < limit, "not within {limit:?}: {what}");
            sleep((began.elapsed() / 20).clamp(Duration::from_millis(200), secs(15))).await;
        }
        began.elapsed()
    }

    /// Panics if a task of a peer has panicked.
    pub(crate) fn check_tasks(&self) {
        for process in self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref())
        {
            assert_eq!(
                process.tasks.panicked().now_or_never(),
                None,
                "a task has panicked"
            );
        }
    }
}

impl Drop for Sim {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.check_tasks();
        }
        // The components of a peer refer to each other, so dropping them would not free the
        // databases.
        self.machines
            .iter()
            .for_each(|machine| machine.disk.erase());
    }
}
