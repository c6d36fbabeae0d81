//! Judges a history by the acknowledged requests and by the blocks in the simulated daemons.
//!
//! This module records what is needed, and checks that the cluster's own actions lose none of it.
//! `claims` checks what peers say, and `memory` what they must not forget. `exemptions` lists what
//! no implementation could know.
//! Allocations never show that content is safe.

mod claims;
mod exemptions;
mod memory;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use self::memory::Memory;
use crate::harness::{Blocks, Content, Ipfs, Sim, secs};

/// How long after a fault a peer may still say `healthy` or "drained": two ping intervals until a
/// peer is offline, and one more until a report has expired.
const DETECTION_TIME: Duration = secs(50);
/// How long a pin without any replica may pass for a first download: `pin_timeout`, and a report's
/// age.
const FIRST_DOWNLOAD_TIME: Duration = secs(150);

/// A way to damage some blocks of a DAG on one daemon.
pub(super) type Damage = fn(&Ipfs, usize, &Content, Blocks);

/// A kind of violated property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    /// The cluster has unpinned the last replica of a block.
    LostByRelease,
    /// The cluster's garbage collection has deleted the last replica of a block.
    LostByCollection,
    FalseSafeToStop,
    FalseDrained,
    FalseHealthy,
    /// The cluster says of content that it has lost that it was never stored.
    DeniedLoss,
    /// The cluster is healthy although a pin has its minimum only if a daemon counts twice.
    DaemonCountedTwice,
    SilentRemoval,
    EndlessDrain,
    /// A drain waits for content that cannot be copied, and does not name it.
    UnexplainedWait,
    NoRepair,
    NoCollection,
    NoExpiry,
}

/// Where the blocks were when a request was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// On the daemon of the peer that received the pin.
    Given,
    Absent,
    /// In the MFS of this machine's peer.
    Mfs(usize),
}

/// Content that was acknowledged, and that nobody has unpinned or replaced.
struct Need {
    origin: Origin,
    /// The lowest minimum that was ever requested. Concurrent requests may win in any order.
    min: usize,
    has_changed_factors: bool,
    /// The blocks that have been protected, and that no fault has destroyed since.
    kept: Blocks,
    /// The daemon that has forgotten its pin of the last replica.
    forgotten_on: Option<usize>,
    rots: Vec<Rot>,
    /// When a request or a fault last concerned the content.
    touched_at: Instant,
    /// When a peer acknowledged the content while it could tell all members about it.
    announced_at: Option<Instant>,
    /// When a fault last took a daemon's replica or its pin.
    harmed_at: Option<Instant>,
}

/// A block that became unreadable while its daemon kept the pin.
struct Rot {
    daemon: usize,
    block: Blocks,
    at: Instant,
}

pub(super) struct Oracle {
    needs: BTreeMap<Content, Need>,
    /// The machines whose peers have not been removed.
    members: Vec<usize>,
    /// The factor by which the peers' intervals exceed the defaults.
    timer_factor: u32,
    is_partitioned: bool,
    /// When the last fault began or ended.
    disturbed_at: Instant,
    /// When a peer last started, or a partition last began or ended.
    returned_at: Option<Instant>,
    /// When each machine was last seen to be in contact with the cluster.
    heard_at: Vec<Instant>,
    /// When each machine was first drained.
    drained_at: BTreeMap<usize, Instant>,
    /// When the disk of each daemon last failed.
    disk_failed_at: BTreeMap<usize, Instant>,
    memory: Memory,
    /// The first violation of each kind, in the order in which they were found.
    violations: Vec<(Violation, String)>,
}

impl Oracle {
    pub(super) fn new(n_machines: usize, timer_factor: u32) -> Self {
        let now = Instant::now();
        Self {
            needs: BTreeMap::new(),
            members: (0..n_machines).collect(),
            timer_factor,
            is_partitioned: false,
            disturbed_at: now,
            returned_at: None,
            heard_at: vec![now; n_machines],
            drained_at: BTreeMap::new(),
            disk_failed_at: BTreeMap::new(),
            memory: Memory::default(),
            violations: Vec::new(),
        }
    }

    pub(super) fn detection_time(&self) -> Duration {
        DETECTION_TIME * self.timer_factor
    }

    fn first_download_time(&self) -> Duration {
        FIRST_DOWNLOAD_TIME * self.timer_factor
    }

    pub(super) fn members(&self) -> &[usize] {
        &self.members
    }

    /// Returns the daemons that some of `peers` use, and no other member.
    pub(super) fn daemons_only_of(&self, sim: &Sim, peers: &[usize]) -> Vec<usize> {
        let is_used_by_others = |daemon: &usize| {
            let mut others = self.members.iter().filter(|at| !peers.contains(at));
            others.any(|at| sim.daemon_of(*at) == *daemon)
        };
        let daemons = peers.iter().map(|at| sim.daemon_of(*at));
        daemons.filter(|at| !is_used_by_others(at)).collect()
    }

    pub(super) fn is_needed(&self, content: &Content) -> bool {
        self.needs.contains_key(content)
    }

    pub(super) fn has_changed_factors(&self, content: &Content) -> bool {
        let need = self.needs.get(content);
        need.is_some_and(|need| need.has_changed_factors)
    }

    pub(super) fn is_mfs_root(&self, content: &Content) -> bool {
        let need = self.needs.get(content);
        need.is_some_and(|need| matches!(need.origin, Origin::Mfs(_)))
    }

    /// Returns the needed content apart from the roots of MFS.
    pub(super) fn pins(&self) -> Vec<Content> {
        let contents = self.needs.keys();
        contents
            .filter(|content| !self.is_mfs_root(content))
            .cloned()
            .collect()
    }

    pub(super) fn report(&mut self, kind: Violation, text: String) {
        if self.violations.iter().all(|(found, _)| *found != kind) {
            let text = format!("{kind:?}: {text}");
            super::note(&text);
            self.violations.push((kind, text));
        }
    }

    pub(super) fn violations(&self) -> Vec<String> {
        let texts = self.violations.iter();
        texts.map(|(_, text)| text.clone()).collect()
    }

    pub(super) fn on_acknowledged(
        &mut self,
        sim: &Sim,
        content: &Content,
        origin: Origin,
        min: i64,
    ) {
        let kept = match origin {
            Origin::Absent => Blocks::NONE,
            Origin::Given | Origin::Mfs(_) => sim.ipfs.shape(content).blocks(),
        };
        let need = Need {
            origin,
            min: usize::try_from(min).unwrap_or(1),
            has_changed_factors: false,
            kept,
            forgotten_on: None,
            rots: Vec::new(),
            touched_at: Instant::now(),
            announced_at: self
                .has_settled()
                .then(Instant::now)
                .filter(|_| !self.is_partitioned),
            harmed_at: None,
        };
        self.needs.insert(content.clone(), need);
    }

    pub(super) fn on_mfs_write(&mut self, sim: &Sim, root: &Content, via: usize) {
        self.forget_mfs(sim, sim.daemon_of(via));
        self.on_acknowledged(sim, root, Origin::Mfs(via), 1);
    }

    fn forget_mfs(&mut self, sim: &Sim, daemon: usize) {
        self.needs.retain(
            |_, need| !matches!(need.origin, Origin::Mfs(at) if sim.daemon_of(at) == daemon),
        );
    }

    /// Records a request that changes a pin, and the minimum that it asks for.
    pub(super) fn on_changed(&mut self, content: &Content, min: Option<i64>) {
        let Some(need) = self.needs.get_mut(content) else {
            return;
        };

        need.touched_at = Instant::now();
        self.memory.on_rewritten(content);
        if let Some(min) = min {
            need.has_changed_factors = true;
            need.min = need.min.min(usize::try_from(min).unwrap_or(1));
        }
    }

    /// Records that a daemon has received content behind its peer's back.
    pub(super) fn on_supplied(&mut self, content: &Content) {
        self.on_changed(content, None);
        if let Some(need) = self.needs.get_mut(content) {
            need.announced_at = None;
        }
    }

    pub(super) fn on_unpinned(&mut self, content: &Content) {
        self.needs.remove(content);
    }

    pub(super) fn on_drain(&mut self, of: usize) {
        self.drained_at.entry(of).or_insert_with(Instant::now);
    }

    pub(super) fn on_outage(&mut self) {
        self.disturbed_at = self.disturbed_at.max(Instant::now());
    }

    /// Records a failed disk. One that hangs takes a ping interval longer to notice than silence.
    pub(super) fn on_disk_failed(&mut self, sim: &Sim, at: usize) {
        let noticed_from = Instant::now() + secs(15) * self.timer_factor;
        self.disturbed_at = noticed_from;
        self.disk_failed_at.insert(sim.daemon_of(at), noticed_from);
    }

    pub(super) fn on_peer_killed(&mut self, sim: &Sim, at: usize) {
        self.on_outage();
        self.memory.on_peer_killed(sim, at);
    }

    pub(super) fn on_return(&mut self) {
        self.on_outage();
        self.returned_at = Some(Instant::now());
    }

    pub(super) fn set_partitioned(&mut self, is_partitioned: bool) {
        if self.is_partitioned || is_partitioned {
            self.on_return();
        }
        self.is_partitioned = is_partitioned;
    }

    pub(super) fn on_removed(&mut self, sim: &Sim, of: usize) {
        self.members.retain(|at| *at != of);
        self.needs.retain(|_, need| need.origin != Origin::Mfs(of));
        self.on_database_lost(sim);
    }

    /// Gives up the pins that are in no member's database any more.
    pub(super) fn on_database_lost(&mut self, sim: &Sim) {
        self.on_outage();
        self.memory.on_database_lost();

        let members = self.members.iter();
        let pinsets: Vec<_> = members.map(|at| sim.disk(*at).pinset()).collect();
        self.needs.retain(|content, need| {
            let mut pinsets = pinsets.iter();
            matches!(need.origin, Origin::Mfs(_))
                || pinsets.any(|pinset| pinset.contains(&content.cid).unwrap())
        });
    }

    /// Runs a fault that replaces a daemon's repository, and gives up what it destroys.
    pub(super) fn replace_repo(&mut self, sim: &Sim, daemon: usize, fault: impl FnOnce()) {
        self.check_safety(sim);
        // A write to MFS is acknowledged before it is replicated.
        self.forget_mfs(sim, daemon);

        self.note_harm(sim, daemon);
        fault();
        self.note_harm(sim, daemon);

        // An image brings back the rot that it contains.
        let rots = self.needs.values_mut().flat_map(|need| &mut need.rots);
        for rot in rots.filter(|rot| rot.daemon == daemon) {
            rot.at = Instant::now();
        }
        self.give_up_destroyed(sim);
    }

    /// Makes a daemon forget its pins. Its blocks must stay until they are pinned again.
    pub(super) fn forget_pins(&mut self, sim: &Sim, daemon: usize) {
        self.check_safety(sim);
        self.note_harm(sim, daemon);
        sim.ipfs.forget_pins(daemon);

        for (content, need) in &mut self.needs {
            if !surviving(sim, content, need).contains(need.kept) {
                need.forgotten_on = Some(daemon);
            }
        }
        self.excuse_unknown_to_collector(sim);
        self.give_up_destroyed(sim);
    }

    /// Makes some blocks unreadable on one daemon.
    pub(super) fn corrupt(
        &mut self,
        sim: &Sim,
        daemon: usize,
        content: &Content,
        blocks: Blocks,
        damage: Damage,
    ) {
        self.check_safety(sim);
        damage(&sim.ipfs, daemon, content, blocks);

        let at = Instant::now();
        let need = self.needs.get_mut(content).unwrap();
        let rots = blocks.each().map(|block| Rot { daemon, block, at });
        need.rots.extend(rots);
        need.touched_at = at;
        need.kept = need.kept & surviving(sim, content, need);
    }

    fn note_harm(&mut self, sim: &Sim, daemon: usize) {
        self.on_outage();
        for (content, need) in &mut self.needs {
            if !sim.ipfs.stored(daemon, content).is_empty() {
                need.touched_at = Instant::now();
                need.harmed_at = Some(Instant::now());
            }
        }
    }

    fn give_up_destroyed(&mut self, sim: &Sim) {
        for (content, need) in &mut self.needs {
            need.kept = need.kept & surviving(sim, content, need);
        }
    }

    /// Returns whether a daemon has the last replica of some content without a pin. No peer could
    /// save that from the daemon's own garbage collection.
    pub(super) fn has_forgotten_pins(&self, daemon: usize) -> bool {
        let mut needs = self.needs.values();
        needs.any(|need| need.forgotten_on == Some(daemon))
    }

    /// Safety: a needed block that was protected stays protected on some disk, unless a fault
    /// destroys it.
    pub(super) fn check_safety(&mut self, sim: &Sim) {
        sim.check_tasks();
        self.note_contacts(sim);
        self.note_stored(sim);
        self.excuse_unknown_to_collector(sim);

        let mut losses = Vec::new();
        for (content, need) in &self.needs {
            let lost = need.kept - surviving(sim, content, need);
            let lost = lost - self.excused_loss(sim, content, need);
            if lost.is_empty() {
                continue;
            }

            let kind = match need.forgotten_on {
                Some(_) => Violation::LostByCollection,
                None => Violation::LostByRelease,
            };
            losses.push((kind, describe(sim, content, need, lost)));
        }
        for (kind, what) in losses {
            self.report(kind, format!("no daemon protects {what}"));
        }

        for (content, need) in &mut self.needs {
            // A Go peer may drop what it has at any time, for example a pin from an old image.
            let rust_daemons = daemons(sim).filter(|at| !sim.is_go(*at));
            let gained = protected_on(sim, rust_daemons, content);
            need.kept = (need.kept & surviving(sim, content, need)) | gained;

            if protected_on(sim, daemons(sim), content).contains(need.kept) {
                need.forgotten_on = None;
            }
        }
    }
}

fn daemons(sim: &Sim) -> impl Iterator<Item = usize> + use<> {
    0..sim.ids.len()
}

/// Returns the blocks that some daemons would have after a garbage collection.
fn protected_on(sim: &Sim, daemons: impl Iterator<Item = usize>, content: &Content) -> Blocks {
    Blocks::union(daemons.map(|at| sim.ipfs.protected(at, content)))
}

/// Returns the blocks that are protected on any disk, or that wait there to be pinned again.
fn surviving(sim: &Sim, content: &Content, need: &Need) -> Blocks {
    let forgotten = need.forgotten_on.map(|at| sim.ipfs.stored(at, content));
    protected_on(sim, daemons(sim), content) | forgotten.unwrap_or_default()
}

/// Names some blocks of a DAG, and says what each daemon has of it.
fn describe(sim: &Sim, content: &Content, need: &Need, blocks: Blocks) -> String {
    let all = sim.ipfs.shape(content).blocks();
    let mut copies = Vec::new();
    for at in daemons(sim) {
        let stored = sim.ipfs.stored(at, content);
        let is_protected = !sim.ipfs.protected(at, content).is_empty();
        if stored.is_empty() {
            continue;
        }

        copies.push(format!(
            "n{at}{}{}: {}, {}",
            if sim.is_go(at) { " (Go)" } else { "" },
            if sim.ipfs.is_up(at) { "" } else { " (down)" },
            if stored == all { "whole" } else { "partial" },
            if is_protected { "pinned" } else { "unpinned" },
        ));
    }

    let which = if blocks == all {
        "all blocks".to_owned()
    } else {
        format!("the blocks {blocks:?}")
    };
    let copies = copies.join("; ");
    format!("{which} of {} [{:?}; {copies}]", content.cid, need.origin)
}
