//! Seeded histories with concurrent writers, splits, crashes, collections and a peer of release
//! 0.3.0.
//!
//! Each put has its own content. The oracle follows *placements*, which are a content at a path:
//! one that was acknowledged is in the final folder, unless a writer who saw it has dropped it. One
//! that was dropped does not return, except in a conflict among three or more sides.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use cluster_types::testing::chance::{Chance, histories};

use super::world::{MINUTE, Side};
use super::*;

const N_STEPS: usize = 60;

/// A content, and its path without the suffix of a conflict.
type Placed = (String, Cid);

struct History {
    chance: Chance,
    sides: Vec<Side>,
    n_contents: usize,
    acknowledged: BTreeSet<Placed>,
    dropped: BTreeSet<Placed>,
    /// Whether a whole tree has been published since the sides were last one.
    has_published: bool,
    /// The largest number of sides since they were last one.
    most_sides: usize,
}

fn placements(files: &Files) -> BTreeSet<Placed> {
    let plain = |path: &String| path.split(".conflict").next().unwrap().to_owned();
    files
        .iter()
        .map(|(path, cid)| (plain(path), *cid))
        .collect()
}

impl History {
    fn new_path(&mut self) -> String {
        let directory = self.chance.pick(&["", "a/", "a/b/", "c/"]);
        format!("{directory}f{}", self.chance.below(4))
    }

    fn new_content(&mut self) -> usize {
        self.n_contents += 1;
        self.n_contents
    }

    async fn step(&mut self) {
        let at = self.chance.below(self.sides.len());
        match self.chance.below(20) {
            0..=8 => self.change(at).await,
            9 => {
                for _ in 0..self.chance.pick(&[3, 12, 30]) {
                    self.change(at).await;
                }
            }
            10 | 11 if self.sides[at].peers.lock().len() > 1 => self.split(at),
            12 | 13 if self.sides.len() > 1 => self.heal(at).await,
            14 if !self.has_published => self.publish(at).await,
            15 => self.crash(at).await,
            16 => self.sides[at].wait(self.chance.pick(&[1, 15, 90, 600]) * MINUTE),
            17 => self.sides[at].release_as_old_peer(),
            _ => self.sides[at].settle().await,
        }

        if self.chance.one_in(3) {
            self.sides[at % self.sides.len()].collect();
        }
    }

    async fn change(&mut self, at: usize) {
        self.sides[at].job().converge().await.unwrap();
        let before = self.sides[at].files().await;
        let existing: Vec<String> = before.keys().cloned().collect();

        let change = match self.chance.below(8) {
            0 | 1 if !existing.is_empty() => remove(&self.chance.pick(&existing)),
            2 if !existing.is_empty() => {
                let target = format!("c/moved{}", self.new_content());
                rename(&self.chance.pick(&existing), &target)
            }
            3 if self.chance.one_in(3) => remove(self.chance.pick(&["a", "a/b", "c"])),
            _ => put(self.new_content(), &self.new_path()),
        };
        if self.sides[at].change(vec![change]).await.is_ok() {
            self.record(&before, &self.sides[at].files().await);
        }
        if self.chance.one_in(2) {
            self.sides[at].activate();
        }
    }

    /// Replaces the folder by a whole tree, as a rollback or a publication does. Of two concurrent
    /// ones the later wins, so there is only one in each split.
    async fn publish(&mut self, at: usize) {
        self.sides[at].job().converge().await.unwrap();
        let before = self.sides[at].files().await;
        let mut files = before.clone();
        files.retain(|_, _| self.chance.one_in(2));
        files.insert(self.new_path(), file(self.new_content()).cid);

        // An earlier release does not say what it has seen. The numbers tell if it has parted from
        // the others at once.
        let is_alone = self.sides.len() == 1;
        if is_alone && self.chance.one_in(2) {
            self.split(at);
            self.sides[1]
                .publish(&files, Some(self.chance.pick(&[1, 100])))
                .await;
        } else {
            self.sides[at].publish(&files, None).await;
        }
        self.record(&before, &files);
        self.has_published = self.sides.len() > 1;
    }

    fn record(&mut self, before: &Files, after: &Files) {
        let before = placements(before);
        let after = placements(after);
        self.acknowledged.extend(after.difference(&before).cloned());
        self.dropped.extend(before.difference(&after).cloned());
    }

    /// Lets a peer crash in the middle of its background work.
    async fn crash(&mut self, at: usize) {
        let side = &self.sides[at];
        let n_writes = self.chance.below(4) as u64;
        side.n_writes_left.store(n_writes, Ordering::Relaxed);
        let _ = side.job().converge().await;
        let _ = side.job().thin().await;
        side.n_writes_left.store(u64::MAX, Ordering::Relaxed);
    }

    fn split(&mut self, at: usize) {
        let n_peers = self.sides[at].peers.lock().len();
        let side = self.sides[at].split(1 + self.chance.below(n_peers - 1));
        side.has_majority
            .store(self.chance.one_in(2), Ordering::Relaxed);
        self.sides.push(side);
        self.most_sides = self.most_sides.max(self.sides.len());
    }

    async fn heal(&mut self, at: usize) {
        let other = self.sides.remove(at);
        let side = &self.sides[self.chance.below(self.sides.len())];

        // Both may merge before either learns that the other has.
        if self.chance.one_in(3) {
            side.learn_from(&other);
            other.learn_from(side);
            let own = side.job().converge().await;
            assert_eq!(own.unwrap(), other.job().converge().await.unwrap());
            assert_eq!(side.files().await, other.files().await);
        }

        side.learn_from(&other);
        side.peers.lock().extend(other.peers.into_inner());
        side.peers.lock().rotate_left(self.chance.below(2));
        side.has_majority.store(true, Ordering::Relaxed);
        if self.chance.one_in(2) {
            side.release_as_old_peer();
            side.collect();
        }
        if self.sides.len() == 1 {
            self.check().await;
            self.has_published = false;
            self.most_sides = 1;
        }
    }

    async fn check(&mut self) {
        let side = &self.sides[0];
        side.settle().await;
        side.collect();

        let name = side.name().unwrap();
        let current = name.current.unwrap().cid;
        assert!(name.latest.is_none_or(|latest| latest.cid == current));
        assert!(name.versions.len() <= 100);

        let mut files = files_of(&side.editor(), current).await;
        let found = placements(&files);
        if self.most_sides > 2 {
            files.retain(|path, _| path.contains(".conflict"));
            let copies = placements(&files);
            let has_conflict = |path: &String| copies.iter().any(|(other, _)| other == path);
            self.dropped
                .retain(|placed| !found.contains(placed) || !has_conflict(&placed.0));
        }

        let expected = &self.acknowledged - &self.dropped;
        assert_eq!(&expected - &found, BTreeSet::new(), "files are lost");
        assert_eq!(&found - &expected, BTreeSet::new(), "files have returned");
    }
}

#[test]
fn no_file_is_lost_and_no_removed_file_returns() {
    histories("FOLDER", 40, |seed| {
        let mut history = History {
            chance: Chance::new(seed),
            sides: vec![Side::new()],
            n_contents: 0,
            acknowledged: BTreeSet::new(),
            dropped: BTreeSet::new(),
            has_published: false,
            most_sides: 1,
        };

        block_on(async {
            history.sides[0].change(vec![put(0, "f0")]).await.unwrap();
            history.record(&Files::new(), &history.sides[0].files().await);
            for _ in 0..N_STEPS {
                history.step().await;
            }
            while history.sides.len() > 1 {
                history.heal(0).await;
            }
            history.check().await;
        });
    });
}
