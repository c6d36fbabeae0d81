//! Seeded histories about the question "is it stored?": sharded pins, replaced pins, published
//! names, a follower that lies, and corrupt replicas. Whatever has released other content, or is
//! reported as stored, must be on a daemon.
//!
//! `STORED_HISTORIES=n` runs `n` histories, and `STORED_SEED=n` replays one.

use cluster_compat::api::{
    ClusterApi as _, NameApi as _, Operations as _, PinRequest, Publication, Requester,
};
use cluster_compat::go::time::Time;
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::{
    HealthState, Party, Pin, PinOptions, PinType, PinTypes, Purpose, Threshold,
};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, Sharded, Sim, mins, on, replicas, secs, simulate};

const HISTORIES: u64 = 8;
const STEPS: usize = 10;
/// The machines of the trusted peers.
const MEMBERS: [usize; 3] = [0, 1, 2];
/// The machine of the untrusted follower, whose daemon claims to have whatever it is asked to pin.
const LIAR: usize = 3;
const NAME: &str = "site";

#[derive(Clone)]
struct File {
    root: Content,
    /// The shards, if they contain the whole DAG.
    sharded: Option<Sharded>,
}

impl File {
    fn pieces(&self) -> Vec<Content> {
        self.sharded
            .as_ref()
            .map_or_else(|| vec![self.root.clone()], |sharded| sharded.shards.clone())
    }

    fn is_readable(&self, sim: &Sim) -> bool {
        self.pieces()
            .iter()
            .all(|piece| !sim.ipfs.copies(piece).is_empty())
    }
}

struct History {
    sim: Sim,
    chance: Chance,
    /// Every file so far, also those that no daemon ever had.
    files: Vec<File>,
    /// The files that must stay readable.
    kept: Vec<File>,
    /// Pairs of a replaced file and its successor. One of each must stay readable.
    replaced: Vec<(File, File)>,
    steps: Vec<String>,
}

impl History {
    async fn new(seed: u64) -> Self {
        let mut sim = Sim::new(MEMBERS.len() + 1);
        let trusted: Vec<_> = MEMBERS.iter().map(|at| sim.ids[*at]).collect();
        for at in 0..=LIAR {
            let config = sim.config(at);
            config.crdt.trust_all = false;
            config.crdt.trusted_peers = trusted.clone();
            config.cluster.follower_mode = at == LIAR;
        }
        sim.ipfs.set_lying(LIAR);
        sim.start_all(&[0, 1, 2, LIAR]).await;
        let (files, kept, replaced, steps) = Default::default();
        Self {
            sim,
            chance: Chance::new(seed),
            files,
            kept,
            replaced,
            steps,
        }
    }

    fn note(&mut self, step: String) {
        self.steps.push(format!("{} {step}", Time::now()));
    }

    fn any_member(&mut self) -> usize {
        self.chance.below(MEMBERS.len())
    }

    fn any_options(&mut self) -> PinOptions {
        match self.chance.below(5) {
            0..=1 => replicas(-1, -1),
            2 => on(&[self.any_member()]),
            3 => on(&[self.any_member(), LIAR]),
            _ => on(&[LIAR]),
        }
    }

    /// Makes up a file. If `is_given` is set, the daemon of `via` gets its blocks.
    fn new_file(&mut self, via: usize, is_given: bool, is_sharded: bool) -> File {
        let root = Content::new(self.files.len());
        let file = File {
            sharded: is_sharded.then(|| self.sim.shard(&root, true)),
            root,
        };
        file.pieces()
            .iter()
            .filter(|_| is_given)
            .for_each(|piece| self.sim.ipfs.put(via, piece));
        self.files.push(file.clone());
        file
    }

    async fn store(&mut self, via: usize, is_given: bool, is_sharded: bool) -> Option<File> {
        let file = self.new_file(via, is_given, is_sharded);
        let options = self.any_options();
        self.note(format!(
            "n{via} pins {} (given: {is_given}, sharded: {is_sharded})",
            file.root.cid
        ));
        match &file.sharded {
            Some(sharded) => sharded
                .pin(&self.sim, via, self.sim.peer(via), &options)
                .await
                .ok()?,
            None => drop(self.sim.pin(via, &file.root, options).await.ok()?),
        }
        sleep(secs(5)).await;
        Some(file)
    }

    async fn replace(&mut self, via: usize) {
        let is_given = self.chance.one_in(2);
        let is_sharded = self.chance.one_in(2);
        let Some(old) = self.store(via, true, false).await else {
            return;
        };
        let Some(new) = self.store(via, is_given, is_sharded).await else {
            return self.kept.push(old);
        };
        self.note(format!("{} replaces {}", new.root.cid, old.root.cid));
        let _ = self
            .sim
            .peer(via)
            .release_pin_for(old.root.cid, new.root.cid, Requester::User)
            .await;
        self.replaced.push((old, new));
    }

    async fn publish(&mut self, via: usize) {
        let is_given = self.chance.one_in(2);
        let file = self.new_file(via, is_given, false);
        let options = self.any_options();
        self.note(format!(
            "n{via} publishes {} (given: {is_given})",
            file.root.cid
        ));
        let pin = Box::new(Pin::with_options(file.root.cid, options));
        let _ = self
            .sim
            .peer(via)
            .view()
            .publish(NAME, Some(1), Publication::Cid(pin))
            .await;
    }

    /// A secret pins shards that lack the root block, as a Go peer lets it. Then a user pins
    /// the real file.
    async fn pin_over_incomplete_shards(&mut self, via: usize) {
        let file = self.new_file(via, false, false);
        self.note(format!(
            "{} is pinned in incomplete shards, and then for real",
            file.root.cid
        ));
        let sharded = self.sim.shard(&file.root, false);
        let options = replicas(-1, -1);
        sharded
            .shards
            .iter()
            .for_each(|shard| self.sim.ipfs.put(via, shard));
        let secret = self.sim.peer(via).acting_for(Party::secret("ci")).unwrap();
        let _ = sharded.pin(&self.sim, via, &*secret, &options).await;
        sleep(secs(5)).await;
        self.sim.ipfs.put(via, &file.root);
        if self.sim.pin(via, &file.root, options).await.is_ok() {
            self.kept.push(file);
        }
    }

    /// A sharded file is unpinned on one side of a partition and pinned again on the other, which
    /// holds it.
    async fn unpin_and_pin_apart(&mut self, via: usize) {
        let file = self.new_file(via, true, true);
        let other = (via + 1) % MEMBERS.len();
        self.note(format!(
            "{} is unpinned through n{other} and pinned again through n{via}",
            file.root.cid
        ));
        let Some(sharded) = &file.sharded else { return };
        if sharded
            .pin(&self.sim, via, self.sim.peer(via), &on(&[via]))
            .await
            .is_err()
        {
            return;
        }
        sleep(secs(10)).await;
        self.sim.partition(&[other]);
        let _ = self.sim.peer(other).unpin(file.root.cid).await;
        let again = PinRequest::new(Pin::new(file.root.cid), Requester::User);
        let is_pinned = self.sim.peer(via).merge_pin(again).await.is_ok();
        self.sim.reconnect(via, other);
        // A collection comes at the worst moment.
        for _ in 0..20 {
            sleep(secs(1)).await;
            self.sim.ipfs.collect_garbage(via);
        }
        self.kept.extend(is_pinned.then_some(file));
    }

    /// An unpin is killed after it has removed the root, or after it has removed a part as a Go
    /// peer does.
    async fn kill_unpin(&mut self, via: usize) {
        let Some(File {
            root,
            sharded: Some(sharded),
        }) = self.store(via, true, true).await
        else {
            return;
        };
        let removed = if self.chance.one_in(2) {
            &root
        } else {
            &sharded.shards[0]
        };
        self.note(format!(
            "an unpin of {} is killed after {}",
            root.cid, removed.cid
        ));
        self.sim.remove_from_pinset(via, removed).await;
    }

    /// All replicas of a file but one rot, and the machine with that one is retired if the cluster
    /// allows it.
    async fn rot_and_retire(&mut self, at: usize) {
        let file = self.new_file(at, true, false);
        let options = if self.chance.one_in(3) {
            replicas(1, 3)
        } else {
            replicas(-1, -1)
        };
        if self.sim.pin(at, &file.root, options).await.is_err() {
            return;
        }
        sleep(secs(10)).await;
        self.note(format!(
            "{} rots everywhere but on n{at}, which is drained",
            file.root.cid
        ));
        if self.sim.ipfs.holders(&file.root).contains(&at) {
            MEMBERS
                .iter()
                .filter(|other| **other != at)
                .for_each(|other| self.sim.ipfs.corrupt(*other, &file.root));
        }
        self.kept.push(file);
        let _ = self.sim.drain(at, at).await;
        for _ in 0..20 {
            sleep(secs(5)).await;
            if self.sim.is_drained(at, at).await
                && self
                    .sim
                    .at_risk(at, at)
                    .await
                    .is_ok_and(|pins| pins.is_empty())
            {
                self.note(format!("n{at} is retired"));
                self.sim.ipfs.wipe(at, false);
                break;
            }
        }
        let _ = self
            .sim
            .peer(at)
            .undrain(&self.sim.ids[at].to_string())
            .await;
    }

    async fn step(&mut self) {
        let via = self.any_member();
        match self.chance.below(12) {
            0..=1 => {
                let is_sharded = self.chance.one_in(2);
                let file = self.store(via, true, is_sharded).await;
                self.kept.extend(file);
            }
            2..=3 => self.replace(via).await,
            4..=5 => self.publish(via).await,
            6 => self.pin_over_incomplete_shards(via).await,
            7 => self.unpin_and_pin_apart(via).await,
            8 => self.kill_unpin(via).await,
            9..=10 => self.rot_and_retire(via).await,
            _ => {
                self.note(format!("n{via} restarts"));
                self.sim.crash(via).await;
                self.sim.start_all(&[via]).await;
            }
        }
    }

    async fn observe(&mut self) {
        sleep(secs([2, 20, 60][self.chance.below(3)])).await;
        let via = self.any_member();
        let sim = &self.sim;
        for at in MEMBERS {
            sim.ipfs.collect_garbage(at);
        }
        sim.check_tasks();
        for file in &self.kept {
            assert!(file.is_readable(sim), "{} is lost", file.root.cid);
        }
        for (old, new) in &self.replaced {
            assert!(
                old.is_readable(sim) || new.is_readable(sim),
                "{} was released too early",
                old.root.cid
            );
        }
        if let Some(version) = sim
            .peer(via)
            .file_layer()
            .published_names()
            .current(NAME)
            .await
            .unwrap()
        {
            assert!(
                !sim.ipfs.copies(&Content::of(version.cid)).is_empty(),
                "the name serves the lost {}",
                version.cid
            );
        }
        for file in &self.files {
            for count in sim
                .peer(via)
                .replica_counts(&[file.root.cid], Purpose::Report)
                .await
                .unwrap()
            {
                assert!(
                    !count.has(Threshold::One) || file.is_readable(sim),
                    "n{via} wrongly reports {count:?}"
                );
            }
        }
    }

    /// In the end each root has its parts, no part lacks a root, and no lost file passes for
    /// healthy.
    async fn finish(&self) {
        sleep(mins(4)).await;
        let sim = &self.sim;
        let pins: Vec<Pin> = sim
            .peer(0)
            .allocations(PinTypes::ALL)
            .try_collect()
            .await
            .unwrap();
        let pin_of = |content: &Content| pins.iter().find(|pin| pin.cid == content.cid);
        for file in &self.files {
            let Some(Sharded {
                root,
                shards,
                index,
            }) = &file.sharded
            else {
                continue;
            };
            let is_rooted = pin_of(root).is_some_and(|pin| pin.pin_type == PinType::Meta);
            // Parts whose root was never written may belong to an upload that still runs.
            if is_rooted || sim.disk(0).pinset().is_known(&root.cid).unwrap() {
                for part in shards.iter().chain([index]) {
                    assert_eq!(
                        pin_of(part).is_some(),
                        is_rooted,
                        "the part {} of {}",
                        part.cid,
                        root.cid
                    );
                }
            }
        }
        if sim.health(0).await.state == HealthState::Healthy {
            for file in self
                .files
                .iter()
                .filter(|file| pin_of(&file.root).is_some())
            {
                assert!(
                    file.is_readable(sim),
                    "the cluster is healthy without {}",
                    file.root.cid
                );
            }
        }
    }
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.steps.join("\n"));
        }
    }
}

#[test]
fn what_is_released_or_reported_as_stored_is_on_a_daemon() {
    histories("STORED", HISTORIES, |seed| {
        simulate(seed, async {
            let mut history = History::new(seed).await;
            for _ in 0..STEPS {
                history.step().await;
                history.observe().await;
            }
            history.finish().await;
        });
    });
}
