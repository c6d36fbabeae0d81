//! Seeded histories of `create`, `prune`, `verify` and `restore` on a bucket with faults, with
//! kills and disasters.
//!
//! Every pin of a kept run that was reported as saved can be restored unless its bytes were
//! destroyed, and success means that nothing was left out. A seed fixes the steps, but not the
//! random names of files.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::go::time::Time;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use super::bucket::READ_ERRORS;
use super::*;
use crate::pack::Index;

const N_STEPS: usize = 40;

struct History {
    rng: StdRng,
    bucket: Bucket,
    world: World,
    /// The blocks of every pin that was ever made.
    dags: BTreeMap<Cid, BTreeSet<Cid>>,
    /// The pins that each run has reported as saved, until a prune removes it.
    saved: BTreeMap<String, BTreeSet<Cid>>,
    /// The pins that were saved and that no user has removed since.
    owed: BTreeSet<Cid>,
    /// The blocks of the CAR files that were changed or removed.
    destroyed: BTreeSet<Cid>,
}

impl History {
    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items
            .get(self.rng.random_range(0..items.len().max(1)))
            .cloned()
    }

    fn kill_point(&mut self) -> Option<u64> {
        self.rng
            .random_bool(0.25)
            .then(|| self.rng.random_range(1..60))
    }

    fn has(&self, world: &World, pin: &Cid) -> bool {
        world.cids().contains(pin)
            && self.dags[pin]
                .iter()
                .all(|cid| world.blocks.borrow().contains_key(cid))
    }

    fn blocks_in(&self, key: &str) -> Vec<Cid> {
        Index::rebuild(&self.bucket.state().objects[key].bytes)
            .0
            .records
            .iter()
            .map(|record| record.cid)
            .collect()
    }

    /// Returns the blocks that a restore cannot be blamed for.
    fn excused(&self) -> BTreeSet<Cid> {
        let mut keys = self.bucket.keys("cars");
        keys.retain(|key| self.bucket.state().objects[key].unreadable.is_some());
        keys.iter()
            .flat_map(|key| self.blocks_in(key))
            .chain(self.destroyed.iter().copied())
            .collect()
    }

    fn kept_runs(&self) -> BTreeSet<String> {
        let keys = [self.bucket.keys("runs/"), self.bucket.keys("copies/")].concat();
        keys.iter()
            .map(|key| {
                key.split_once('/')
                    .unwrap()
                    .1
                    .trim_end_matches(".jsonl")
                    .to_owned()
            })
            .collect()
    }

    async fn step(&mut self) {
        match self.rng.random_range(0..20) {
            0..4 => self.change_pins(),
            4..9 => drop(self.create().await),
            9..12 => self.prune().await,
            12 => self.verify_and_heal().await,
            13 | 14 => self.restore().await,
            15 => match self.rng.random_range(0..4) {
                0 => self.leave_a_stale_member().await,
                1 => self.restore_over_an_expiring_pin().await,
                _ => self.lose_cluster().await,
            },
            16 | 17 => self.damage(),
            _ => self.change_storage(),
        }
    }

    /// Adds a directory that may share files with other pins, and may remove some pins.
    fn change_pins(&mut self) {
        let mut pins = self.world.cids();
        let removed: Vec<Cid> = pins.extract_if(.., |_| self.rng.random_bool(0.3)).collect();
        self.owed.retain(|pin| !removed.contains(pin));
        let first = self.rng.random_range(0..30);
        let alone = self.world.successor();
        let root = alone.directory(first..first + self.rng.random_range(1..3));
        self.dags
            .insert(root, alone.blocks.borrow().keys().copied().collect());
        self.world.blocks.borrow_mut().extend(alone.blocks.take());
        pins.extend((!pins.contains(&root)).then_some(root));
        self.world.set_pins(&pins);
    }

    fn change_storage(&mut self) {
        let mut state = self.bucket.state();
        let rng = &mut self.rng;
        state.pass_an_hour();
        let end = Instant::now() + Duration::from_secs(rng.random_range(1..25));
        match rng.random_range(0..8) {
            0 | 1 => {
                state.quota = Some(
                    state.n_bytes() + rng.random_range(0..2) * rng.random_range(0..6000_usize),
                );
            }
            2 | 3 => state.is_append_only = true,
            4 => {
                state.is_locked = true;
                state.latency = Duration::from_millis(rng.random_range(0..3000));
            }
            5 => state.absent_until = Some(end),
            6 => state.throttled_until = Some((end, rng.random_range(0..30))),
            _ => (state.quota, state.is_append_only) = (None, false),
        }
    }

    fn damage(&mut self) {
        let dir = self.pick(&["cars", "cars", "index", "runs"]).unwrap();
        // A manifest survives the loss of one copy only, and a killed command can leave just one.
        let mut keys = self.bucket.keys(dir);
        let copies = self.bucket.keys("copies");
        keys.retain(|key| dir != "runs" || copies.contains(&key.replace("runs", "copies")));
        let Some(key) = self.pick(&keys) else { return };
        let kind = self.rng.random_range(0..5);
        let error = self.pick(&READ_ERRORS).unwrap();
        if kind < 2 && dir == "cars" {
            self.destroyed.extend(self.blocks_in(&key));
        }
        let mut state = self.bucket.state();
        let object = state.objects.get_mut(&key).unwrap();
        let mut bytes = object.bytes.to_vec();
        let at = self.rng.random_range(0..object.bytes.len());
        bytes[at] ^= 1;
        match kind {
            0 => object.bytes = bytes.into(),
            1 => drop(state.objects.remove(&key)),
            2 => object.unreadable = Some((at..at + 1, error)),
            _ => object.unreadable = Some((0..usize::MAX, error)),
        }
    }

    async fn create(&mut self) -> Option<Run> {
        let kill_point = self.kill_point();
        let is_limited = self.bucket.state().quota.is_some();
        let run = match self
            .bucket
            .kill_after(kill_point, self.world.create())
            .await?
        {
            Err(Error::Storage(_)) if is_limited => return None,
            Err(Error::Invalid(_)) if self.world.cids().is_empty() => return None,
            run => run.unwrap(),
        };
        let mut saved = BTreeSet::new();
        let visit = |pin: &Pin, _: &str, error: &str| !error.is_empty() || saved.insert(pin.cid);
        crate::each_pin(&self.bucket.open(), &run.id, visit)
            .await
            .unwrap();
        assert_eq!(run.is_good(), saved.len() == self.world.cids().len());
        assert!(
            self.world
                .cids()
                .iter()
                .all(|pin| saved.contains(pin) || !self.has(&self.world, pin))
        );
        self.owed.extend(&saved);
        self.saved.insert(run.id.clone(), saved);
        Some(run)
    }

    async fn prune(&mut self) {
        let kill_point = self.kill_point();
        let keep_last = self.rng.random_range(1..3);
        let is_append_only = self.bucket.state().is_append_only;
        let is_intact = self.excused().is_empty();
        let quota = self.bucket.state().quota;
        // Other users of the storage may take every byte that the prune frees.
        if !is_append_only && self.rng.random_bool(0.3) {
            self.bucket.state().quota = Some(0);
        }
        let pruning = self.world.prune_with(PruneOptions {
            keep_last,
            ..PruneOptions::default()
        });
        let pruned = self.bucket.kill_after(kill_point, pruning).await;
        let kept = self.kept_runs();
        self.bucket.state().quota = quota;
        self.saved.retain(|id, _| kept.contains(id));
        match pruned {
            None | Some(Err(Error::NoArchive(_) | Error::Unfinished(_))) => {}
            Some(Err(Error::Storage(_) | Error::Locked(_))) if is_append_only => {}
            Some(Err(Error::Invalid(_))) if !is_intact => {}
            Some(pruned) => {
                assert_eq!(pruned.unwrap().kept_runs, Vec::from_iter(kept.clone()));
                let mut needed = BTreeSet::<Cid>::new();
                for id in &kept {
                    let visit = |pin: &Pin, _: &str, _: &str| {
                        needed.extend(&self.dags[&pin.cid]);
                        true
                    };
                    crate::each_pin(&self.bucket.open(), id, visit)
                        .await
                        .unwrap();
                }
                for key in self.bucket.keys("cars").into_iter().filter(|_| is_intact) {
                    assert!(
                        self.blocks_in(&key).iter().any(|cid| needed.contains(cid)),
                        "{key} was not freed"
                    );
                }
            }
        }
    }

    /// After `verify`, a good run depends on no damaged file.
    async fn verify_and_heal(&mut self) {
        if self.kept_runs().is_empty() || self.bucket.state().quota.is_some() {
            return;
        }
        let kill_point = self.kill_point();
        let archive = self.bucket.open();
        let Some(found) = self
            .bucket
            .kill_after(kill_point, crate::verify(&self.world.context(&archive)))
            .await
        else {
            return;
        };
        let is_intact = found.unwrap().damaged_pins == 0;
        if let Some((id, pins)) = self.saved.last_key_value().filter(|_| is_intact) {
            self.check_restore(id, pins, &BTreeSet::new()).await;
        }
        if let Some(run) = self.create().await {
            self.check_restore(&run.id, &self.saved[&run.id], &BTreeSet::new())
                .await;
        }
    }

    async fn restore(&mut self) {
        let Some(id) = self.pick(&Vec::from_iter(self.saved.keys().cloned())) else {
            return;
        };
        let kill_point = self.kill_point();
        if let Some(restored) = self
            .bucket
            .kill_after(kill_point, self.world.restore(&id, &[]))
            .await
        {
            let is_whole = self.saved[&id].iter().all(|pin| self.has(&self.world, pin));
            assert!(is_whole || restored.unwrap().failed_pins > 0);
            self.check_restore(&id, &self.saved[&id], &self.excused())
                .await;
        }
    }

    /// Replaces the cluster, and restores one pin before the nightly run, or asks for the latest
    /// run.
    async fn lose_cluster(&mut self) {
        self.world = self.world.successor();
        let Some((id, pins)) = self.saved.last_key_value() else {
            return;
        };
        if let Some(pin) = pins.first().filter(|_| self.rng.random_bool(0.6)) {
            self.world.restore(id, &[*pin]).await.unwrap();
            return drop(self.create().await);
        }
        match self.world.restore("latest", &[]).await {
            Err(Error::Invalid(text)) if text.contains("ambiguous") => {}
            restored => {
                let is_whole = self.owed.iter().all(|pin| self.has(&self.world, pin));
                assert!(
                    restored.unwrap().failed_pins > 0 || is_whole,
                    "the latest run has left out a pin"
                );
            }
        }
    }

    /// Makes a run that is not recorded, and then loses all peers but one that has missed a new
    /// pin.
    async fn leave_a_stale_member(&mut self) {
        let survivor = self.world.successor();
        survivor.peer.set(self.rng.random_range(1..usize::MAX));
        survivor.set_pins(&self.world.cids());
        survivor.blocks.replace(self.world.blocks.borrow().clone());
        survivor.state.replace(self.world.state.take());
        self.world.is_read_only.set(true);
        self.world.peer.set(self.rng.random_range(1..usize::MAX));
        survivor.state.borrow_mut().state_created_at = Some(Time::from_unix(1, 0));
        self.change_pins();
        self.create().await;
        self.world = survivor;
        self.create().await;
    }

    /// Replaces the cluster, whose user adds an archived pin with an expiry time before the
    /// restore. It then expires.
    async fn restore_over_an_expiring_pin(&mut self) {
        self.world = self.world.successor();
        let Some((id, pins)) = self.saved.last_key_value() else {
            return;
        };
        let Some(pin) = pins.first() else { return };
        self.world.set_pins(&[*pin]);
        self.world.pins.borrow_mut()[0].options.expire_at =
            Time::from_unix(Time::now().unix() + 3600, 0);
        self.world.restore(id, &[]).await.unwrap();
        self.world
            .pins
            .borrow_mut()
            .retain(|other| other.cid != *pin);
        self.create().await;
    }

    /// Restores a run to an empty cluster, checks that it has `pins`, and returns it.
    async fn check_restore(
        &self,
        id: &str,
        pins: &BTreeSet<Cid>,
        excused: &BTreeSet<Cid>,
    ) -> World {
        let world = self.world.successor();
        let restored = world.restore(id, &[]).await.unwrap();
        for pin in pins.iter().filter(|pin| !self.has(&world, pin)) {
            assert!(
                restored.failed_pins > 0,
                "{pin} of {id} was left out silently"
            );
            assert!(
                !self.dags[pin].is_disjoint(excused),
                "{pin} of {id} is lost: {}",
                world.reports.borrow()
            );
        }
        world
    }

    /// Lifts the faults that destroy nothing, and restores every run.
    async fn finish(&mut self) {
        for object in self.bucket.state().objects.values_mut() {
            object.unreadable = None;
        }
        for id in self.kept_runs() {
            let world = self
                .check_restore(
                    &id,
                    &self.saved.get(&id).cloned().unwrap_or_default(),
                    &self.destroyed,
                )
                .await;
            let back: Vec<Cid> = self
                .owed
                .iter()
                .copied()
                .filter(|pin| self.has(&world, pin))
                .collect();
            self.owed.retain(|pin| !back.contains(pin));
        }
        for pin in &self.owed {
            assert!(
                !self.dags[pin].is_disjoint(&self.destroyed),
                "no run has {pin} any more"
            );
        }
    }
}

/// Prints the variable that repeats a history if that history fails.
struct Replay(u64);

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("to repeat this history, set ARCHIVE_SEED={}", self.0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn saved_pins_survive_seeded_histories() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text: String| text.parse::<u64>().unwrap())
    };
    let first = number("ARCHIVE_SEED")
        .or(number("ARCHIVE_FROM"))
        .unwrap_or(0);
    let n_histories =
        number("ARCHIVE_SEED").map_or(number("ARCHIVE_HISTORIES").unwrap_or(12), |_| 1);
    for seed in first..first + n_histories {
        let _replay = Replay(seed);
        let bucket = Bucket::default();
        let mut history = History {
            rng: StdRng::seed_from_u64(seed),
            world: World::on(&bucket),
            bucket,
            dags: BTreeMap::new(),
            saved: BTreeMap::new(),
            owed: BTreeSet::new(),
            destroyed: BTreeSet::new(),
        };
        for _ in 0..3 {
            history.change_pins();
        }
        for _ in 0..N_STEPS {
            Box::pin(history.step()).await;
        }
        history.finish().await;
    }
}
