//! Seeded simulation: replicas must converge after random writes, announcements, fetches,
//! partitions and restarts.
//!
//! Announcements are lost, duplicated, delayed and reordered. A block arrives late or never, and
//! only from replicas on the same side of a partition. A restart discards all in-memory state.
//! [`Kind`] selects which mechanisms a history uses.
//!
//! A failure prints its seed. `SIM_SEED=n cargo test -p cluster_crdt --lib sim::` replays one
//! history. The default run is short; `SIM_HISTORIES=n` runs `n` histories per test.

mod context;
mod long_history;
mod pruning;
mod rollback;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::Cid;
use cluster_types::testing::chance::{Chance, histories};

use self::snapshot::Transfer;
use super::negotiation::Deferral;
use super::tests::Replica;
use super::*;

/// Default number of simulated histories. A third each use plain DAG merging, snapshot transfers,
/// and compaction.
const HISTORIES: u64 = 150;

/// The keys that simulated replicas write.
const KEYS: [&str; 4] = ["/K0", "/K1", "/K2", "/K3"];

/// The mechanisms that the replicas use in a simulated history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// All replicas behave like Go peers and only merge DAG nodes.
    Nodes,
    /// Rust replicas also transfer snapshots, and some replicas behave like Go peers.
    Snapshots,
    /// Replicas also compact their history. No Go peer is present at the start.
    Compacted,
}

struct World {
    chance: Chance,
    replicas: Vec<Replica>,
    /// The replicas on the far side of the network partition. Empty if there is no partition.
    partitioned: BTreeSet<usize>,
    /// Announcements in flight: sender, receiver and heads.
    announcements: Vec<(usize, usize, Vec<Cid>)>,
    /// Outstanding fetches: the requesting replica and the block.
    fetches: Vec<(usize, Cid)>,
    kind: Kind,
    /// Whether fault injection is switched off so that the replicas can converge.
    is_healing: bool,
    /// Running snapshot transfers by receiving replica. A receiver merges no remote DAG nodes
    /// meanwhile.
    transfers: BTreeMap<usize, Transfer>,
    deferral: Deferral,
    /// Whether a replica may write while it negotiates a snapshot.
    may_write_meanwhile: bool,
    /// The replicas that do not write or serve snapshots. Their download of deferred hashes never
    /// gets its turn, so that it stays incomplete through a whole history.
    followers: BTreeSet<usize>,
    /// The blocks of all DAG nodes that have become a head where they were written.
    written: BTreeMap<Cid, Vec<u8>>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let n_replicas = 2 + chance.below(3);
        let mut replicas: Vec<_> = (0..n_replicas).map(|_| Replica::new()).collect();
        let kind = [Kind::Nodes, Kind::Snapshots, Kind::Compacted][(seed % 3) as usize];
        for replica in &mut replicas {
            if kind == Kind::Nodes || kind == Kind::Snapshots && chance.one_in(4) {
                replica.make_go_peer();
            } else if kind == Kind::Compacted {
                replica.feed(Event::Lean(true));
            }
        }
        let partitioned = BTreeSet::new();
        let transfers = BTreeMap::new();
        let deferral = Deferral {
            min_nodes: chance.below(8) as u64,
            n_listed_heights: chance.below(4) as u64,
        };
        Self {
            chance,
            replicas,
            partitioned,
            announcements: Vec::new(),
            fetches: Vec::new(),
            kind,
            is_healing: false,
            transfers,
            deferral,
            may_write_meanwhile: true,
            followers: BTreeSet::new(),
            written: BTreeMap::new(),
        }
    }

    /// Passes an event to a replica and queues the fetches that the replica requests.
    fn feed(&mut self, at: usize, event: Event<'_>) {
        let replica = &mut self.replicas[at];
        let n_made = replica.made.len();

        // A peer keeps its blocks until it has the deferred hashes. A follower's lease has ended.
        let keeps_all = replica.state.has_deferred() && !self.followers.contains(&at);
        replica.state.keep_blocks_above(keeps_all.then_some(0));

        let fetch = replica.feed_one(event);
        for cid in &replica.made[n_made..] {
            let block = blocks::load(&replica.kv, cid).unwrap();
            self.written.extend(block.map(|block| (*cid, block)));
        }
        self.fetches
            .extend(fetch.into_iter().map(|fetch| (at, fetch.cid)));
    }

    fn are_connected(&self, a: usize, b: usize) -> bool {
        self.partitioned.contains(&a) == self.partitioned.contains(&b)
    }

    /// Returns a block from any other replica that is reachable from the replica `to`.
    fn served(&self, to: usize, cid: &Cid) -> Option<Vec<u8>> {
        let from =
            (0..self.replicas.len()).filter(|from| *from != to && self.are_connected(*from, to));
        from.filter_map(|from| blocks::load(&self.replicas[from].kv, cid).unwrap())
            .next()
    }

    fn announce(&mut self, from: usize) {
        let heads = self.replicas[from].state.heads().list();
        for to in 0..self.replicas.len() {
            // One announcement in four is lost, and one in eight is duplicated.
            if to != from && !self.chance.one_in(4) {
                self.announcements.push((from, to, heads.clone()));
                if self.chance.one_in(8) {
                    self.announcements.push((from, to, heads.clone()));
                }
            }
        }
    }

    fn write(&mut self, at: usize) {
        if self.followers.contains(&at) {
            return;
        }

        let key = KEYS[self.chance.below(KEYS.len())];
        let value = format!("value {}", self.chance.below(1000));
        match self.chance.below(7) {
            0..=2 => self.feed(
                at,
                Event::Put {
                    key,
                    value: value.as_bytes(),
                },
            ),
            3 => self.feed(at, Event::Delete { key }),
            // Go peers do not make conditional writes.
            4..=5 if self.kind == Kind::Compacted && self.replicas[at].is_go_peer => {}
            4..=5 => {
                let stored = self.replicas[at].values();
                let items = stored.iter().filter(|(key, _)| *key != KEYS[0]);
                let items = items.map(|(key, (_, read))| Replacement {
                    key,
                    read,
                    value: value.as_bytes(),
                });
                match items.collect::<Vec<_>>()[..] {
                    [item, ..] if value.ends_with(['0', '1', '2']) => {
                        self.feed(
                            at,
                            Event::Edit {
                                item,
                                survives_deletes: value.ends_with('0'),
                            },
                        );
                    }
                    ref items => self.feed(at, Event::Replace(items)),
                }
            }
            _ => {
                // The batch contains each key at most once, because go-ds-crdt itself can diverge
                // if one DAG node writes a key twice.
                let skipped = self.chance.below(KEYS.len());
                for (i, key) in KEYS.iter().enumerate().filter(|(i, _)| *i != skipped) {
                    let value = (i % 2 == 0).then_some(value.as_bytes());
                    self.feed(
                        at,
                        Event::Queue {
                            key,
                            value,
                            is_journalled: true,
                        },
                    );
                }
                self.feed(at, Event::Commit);
            }
        }
    }

    fn deliver(&mut self) {
        if self.announcements.is_empty() {
            return;
        }
        let index = self.chance.below(self.announcements.len());
        let (from, to, heads) = self.announcements.swap_remove(index);
        if self.are_connected(from, to) && !self.transfers.contains_key(&to) {
            self.feed(to, Event::Announced(&heads));
        }
    }

    fn fetch(&mut self) {
        if self.fetches.is_empty() {
            return;
        }
        let fetch = self.chance.below(self.fetches.len());
        if self.transfers.contains_key(&self.fetches[fetch].0) {
            return;
        }
        let (at, cid) = self.fetches.swap_remove(fetch);
        match self.served(at, &cid) {
            Some(data) if !self.chance.one_in(6) => self.feed(at, Event::Block { cid, data }),
            _ => self.feed(at, Event::Unavailable(cid)),
        }
    }

    fn restart(&mut self, at: usize) {
        self.transfers.remove(&at);
        self.replicas[at].restart();
        self.fetches.retain(|(requester, _)| *requester != at);
        self.feed(at, Event::Continue);
    }

    fn step(&mut self) {
        let at = self.chance.below(self.replicas.len());
        if self.kind != Kind::Nodes && self.chance.one_in(3) {
            let from = self.chance.below(self.replicas.len());
            return if self.transfers.contains_key(&at) {
                self.transfer_step(at);
            } else if self.replicas[at].state.has_deferred() && self.chance.one_in(3) {
                self.download_history(at, from, 1);
            } else {
                self.begin_transfer(at, from);
            };
        }
        if self.kind == Kind::Compacted && !self.has_go_peer() && self.chance.one_in(8) {
            return self.compact(at);
        }
        match self.chance.below(16) {
            0..=3 => self.write(at),
            4..=5 => self.announce(at),
            6..=8 => self.deliver(),
            9..=12 => self.fetch(),
            13 => self.restart(at),
            14 if self.transfers.contains_key(&at) => {}
            14 => self.feed(at, Event::Repair),
            _ if self.partitioned.is_empty() => {
                self.partitioned.insert(at);
            }
            _ => self.partitioned.clear(),
        }
    }

    /// Runs a compaction round on a replica, unless the replica is receiving a snapshot.
    fn compact(&mut self, at: usize) {
        if !self.transfers.contains_key(&at) {
            let n_kept = self.chance.below(3);
            self.feed(at, Event::Compact(n_kept));
        }
    }

    fn has_go_peer(&self) -> bool {
        self.replicas.iter().any(|replica| replica.is_go_peer)
    }

    /// Adds a Go peer to replicas that have compacted their history. One replica writes a
    /// checkpoint for the Go peer.
    fn add_go_peer(&mut self) {
        self.heal();
        for at in 0..self.replicas.len() {
            self.feed(at, Event::Lean(false));
        }
        self.heal();
        let at = self.chance.below(self.replicas.len());
        let needs_checkpoint = store::kv::read(&self.replicas[at].kv, needs_checkpoint).unwrap();
        if needs_checkpoint {
            self.feed(at, Event::Root);
        }
        self.heal();
        self.replicas.push(Replica::new());
        self.replicas.last_mut().unwrap().make_go_peer();
        self.heal();
    }

    /// Transfers snapshots to the replicas that still miss DAG nodes.
    fn transfer_missing(&mut self) {
        for at in 0..self.replicas.len() {
            for from in 0..self.replicas.len() {
                if self.replicas[at].state.n_unfinished() > 0 {
                    self.transfer_snapshot(at, from);
                }
            }
        }
    }

    /// Ends the partition, then announces, repairs and fetches until no replica makes further
    /// progress.
    fn heal(&mut self) {
        self.partitioned.clear();
        self.announcements.clear();
        self.is_healing = true;
        while let Some(at) = self.transfers.keys().next().copied() {
            self.transfer_step(at);
        }
        loop {
            let before = self.progress();
            for at in 0..self.replicas.len() {
                self.feed(at, Event::Repair);
                for (heads, ..) in &before {
                    self.feed(at, Event::Announced(heads));
                }
            }
            while let Some((at, cid)) = self.fetches.pop() {
                match self.served(at, &cid) {
                    Some(data) => self.feed(at, Event::Block { cid, data }),
                    None if self.kind == Kind::Compacted => self.feed(at, Event::Unavailable(cid)),
                    None => panic!("no replica serves a known block"),
                }
            }
            self.transfer_missing();
            self.download_all_history();
            if self.progress() == before {
                self.is_healing = false;
                return;
            }
        }
    }

    fn progress(&self) -> Vec<(Vec<Cid>, usize, bool)> {
        let of = |Replica { state, .. }: &Replica| {
            (
                state.heads().list(),
                state.n_unfinished(),
                state.has_deferred(),
            )
        };
        self.replicas.iter().map(of).collect()
    }
}

fn assert_converged(world: &World, seed: u64) {
    let digest = |replica: &Replica| replica.read(|view| context_digest::floor_at(u64::MAX, view));
    let first = &world.replicas[0];
    for (at, other) in world.replicas.iter().enumerate().skip(1) {
        if world.kind == Kind::Compacted && other.is_go_peer {
            // A Go peer that joined through a checkpoint has other add ids and priorities, so only
            // values and heads are compared.
            let of = |replica: &Replica| {
                replica
                    .values()
                    .into_iter()
                    .map(|(key, (_, value))| (key, value))
                    .collect::<Vec<_>>()
            };
            assert_eq!(of(first), of(other), "seed {seed}: values of a Go peer");
            assert_eq!(
                first.rows(Table::Heads),
                other.rows(Table::Heads),
                "seed {seed}: heads of a Go peer"
            );
            continue;
        }
        assert_eq!(first.values(), other.values(), "seed {seed}: values");
        assert_eq!(
            first.live(&KEYS),
            other.live(&KEYS),
            "seed {seed}: live adds"
        );
        assert_eq!(digest(first), digest(other), "seed {seed}: digest of {at}");
        if !world.followers.contains(&at) {
            assert_eq!(first.merged(), other.merged(), "seed {seed}: merged nodes");
        }
        assert_eq!(
            first.rows(Table::Heads),
            other.rows(Table::Heads),
            "seed {seed}: heads"
        );
        if world.kind != Kind::Nodes {
            continue;
        }
        for table in [Table::Adds, Table::Tombs] {
            assert_eq!(
                first.pairs(table),
                other.pairs(table),
                "seed {seed}: table {}",
                table.name()
            );
        }
        assert_eq!(
            first.rows(Table::Blocks),
            other.rows(Table::Blocks),
            "seed {seed}: table blocks"
        );
    }
}

/// Checks that the heads are the DAG nodes without children, as far as the remaining blocks show.
fn assert_heads_have_no_children(world: &World, seed: u64) {
    let mut nodes = BTreeSet::new();
    let mut parents = BTreeSet::new();
    for (key, row) in world
        .replicas
        .iter()
        .flat_map(|replica| replica.rows(Table::Blocks))
    {
        nodes.insert(crdt_pb::cid_of_multihash(&key).unwrap());
        parents.extend(crdt_pb::decode_node(&row[1..]).unwrap().links);
    }
    let tops: BTreeSet<Cid> = nodes.difference(&parents).copied().collect();
    let heads: BTreeSet<Cid> = world.replicas[0].state.heads().list().into_iter().collect();
    match world.kind {
        Kind::Compacted => assert!(heads.is_subset(&tops), "seed {seed}: heads"),
        _ => assert_eq!(heads, tops, "seed {seed}: heads"),
    }
}

fn assert_no_pending_work(world: &World, seed: u64) {
    for replica in &world.replicas {
        assert_eq!(replica.state.n_unfinished(), 0, "seed {seed}: unfinished");
        assert!(
            replica.rows(Table::Unfinished).is_empty(),
            "seed {seed}: table unfinished"
        );
        assert!(
            !store::kv::read(&replica.kv, is_dirty).unwrap(),
            "seed {seed}: dirty"
        );
    }
}

/// Checks that a key has a value if and only if it has a live add.
fn assert_values_match_live_adds(world: &World, seed: u64) {
    let replica = &world.replicas[0];
    for key in KEYS {
        let (stored, live) = store::kv::read(&replica.kv, |view| {
            let stored = view.has(Table::Values, key.as_bytes())?;
            Ok::<_, Error>((stored, !adds::live_ids(key, view)?.is_empty()))
        })
        .unwrap();
        assert_eq!(stored, live, "seed {seed}: key {key}");
    }
}

/// Checks that every replica has flagged each key on which a repair or an edit conflicts with a
/// concurrent update, and that one replica's resolution fixes the key on all replicas.
fn resolve_conflicts(world: &mut World, seed: u64) {
    let is_late = |replica: &Replica| world.kind == Kind::Compacted && replica.is_go_peer;
    let n_rust_peers = world
        .replicas
        .iter()
        .filter(|replica| !is_late(replica))
        .count();
    let rust_peers = &world.replicas[..n_rust_peers];
    let flagged = |replica: &Replica| replica.read(|view| Ok(conditional_add::unsettled(view)?));
    let flagged_anywhere: Vec<String> = rust_peers.iter().flat_map(flagged).collect();

    for replica in rust_peers {
        // A replica cannot tell that a deferred add was deleted, and leaves that to the others.
        let flagged = if replica.has_ever_deferred {
            flagged_anywhere.clone()
        } else {
            flagged(replica)
        };
        for key in KEYS {
            let is_valid = replica.read(|view| {
                Ok(conditional_add::evaluate(key, view)? == conditional_add::Verdict::Valid)
            });
            assert!(
                is_valid || flagged.contains(&key.to_owned()),
                "seed {seed}: {key} has a conflict, {flagged:?} are flagged"
            );
        }
    }

    let mut at = world.chance.below(n_rust_peers);
    if world.followers.contains(&at) {
        at = 0;
    }
    for key in KEYS {
        world.feed(at, Event::Settle { key });
    }
    world.heal();
    for key in KEYS {
        let judged = store::kv::read(&world.replicas[0].kv, |view| {
            assert_eq!(
                conditional_add::evaluate(key, view)?,
                conditional_add::Verdict::Valid,
                "seed {seed}: {key}"
            );
            Ok::<_, Error>(())
        });
        judged.unwrap();
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..60 {
        world.step();
    }
    if world.kind == Kind::Compacted && world.chance.one_in(2) {
        world.add_go_peer();
        for _ in 0..30 {
            world.step();
        }
    }
    world.heal();
    assert_converged(&world, seed);
    resolve_conflicts(&mut world, seed);
    assert_converged(&world, seed);
    assert_heads_have_no_children(&world, seed);
    assert_no_pending_work(&world, seed);
    assert_values_match_live_adds(&world, seed);
}

#[test]
fn replicas_converge_despite_loss_delay_and_restarts() {
    histories("SIM", HISTORIES, run);
}
