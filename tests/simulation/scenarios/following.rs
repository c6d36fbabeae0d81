//! A followed name takes the versions of its source, and a faulty source costs it none.

use std::collections::BTreeSet;

use cluster_compat::api::{ClusterApi, NameApi, Publication};
use cluster_compat::go::time::Duration;
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::{FollowState, NameVersion, Pin, PublishedName, VersionState};
use tokio::time::sleep;

use crate::harness::{Content, Shape, Sim, mins, replicas, secs, simulate};

const N_PEERS: usize = 3;
const FOLLOWERS: [usize; 2] = [0, 1];

/// Numbers of blocks. The limit lies between the first two.
const USUAL: u32 = 12;
const TOO_LARGE: u32 = 31;
const TOO_SMALL: u32 = 1;
const MAX_BYTES: u64 = 20 * 500;

/// Starts a cluster whose name keeps two versions with two replicas, and has the content 0.
async fn following(go_peers: &[usize]) -> Sim {
    let mut sim = Sim::new(N_PEERS);
    for at in FOLLOWERS {
        let names = &mut sim.config(at).names;
        names.follow = [("docs".into(), "/ipns/docs.example.org".into())].into();
        names.follow_interval = Duration::from_mins(1);
        names.follow_max_size = MAX_BYTES;
    }
    for at in go_peers {
        sim.make_go(*at);
    }
    sim.start_all(&[0, 1, 2]).await;

    let first = offer(&sim, 0, USUAL);
    let pin = Pin::with_options(first.cid, replicas(2, 2));
    let names = sim.peer(0).view();
    let published = names.publish("docs", Some(2), Publication::Cid(Box::new(pin)));
    published.await.unwrap();
    until_current(&sim, &first).await;
    sim
}

/// Makes the source publish new content.
fn offer(sim: &Sim, n: usize, n_blocks: u32) -> Content {
    let content = Content::new(n);
    let shape = Shape {
        n_blocks,
        is_public: true,
        copy_time: secs(20),
        ..Shape::default()
    };
    sim.ipfs.define(&content, shape);
    sim.ipfs.point_source(Some(&content));
    content
}

/// Takes the source's blocks of some content off the network.
fn withdraw(sim: &Sim, content: &Content) {
    let shape = Shape {
        is_public: false,
        ..sim.ipfs.shape(content)
    };
    sim.ipfs.define(content, shape);
}

async fn docs(sim: &Sim, via: usize) -> PublishedName {
    sim.peer(via).view().get("docs").await.unwrap()
}

async fn until_current(sim: &Sim, content: &Content) {
    for via in FOLLOWERS.into_iter().filter(|at| sim.is_running(*at)) {
        let is_current = async || {
            let current = docs(sim, via).await.current;
            current.is_some_and(|version| version.cid == content.cid)
        };
        sim.until("the name switches", mins(20), is_current).await;
    }
}

/// Waits for a state on the first follower, and returns its detail.
async fn until_state(sim: &Sim, state: FollowState) -> String {
    let has_state = async || docs(sim, 0).await.follows.unwrap().state == state;
    sim.until(state.as_str(), mins(10), has_state).await;
    docs(sim, 0).await.follows.unwrap().detail
}

async fn has_warning(sim: &Sim) -> bool {
    let problems = sim.health(2).await.problems;
    let mut messages = problems.iter().map(|problem| &problem.message);
    messages.any(|message| message.contains("cannot update docs"))
}

#[test]
fn two_followers_publish_each_version_once_and_one_is_enough() {
    simulate(0, async {
        let mut sim = following(&[]).await;
        let second = offer(&sim, 1, USUAL);
        until_current(&sim, &second).await;
        until_state(&sim, FollowState::UpToDate).await;

        let name = docs(&sim, 0).await;
        assert_eq!(name.versions.len(), 2);
        assert_eq!(name.current.unwrap().replication_factor_min, 2);
        assert!(sim.peer(0).view().remove("docs", None).await.is_err());

        sim.crash(0).await;
        let third = offer(&sim, 2, USUAL);
        until_current(&sim, &third).await;
        assert_eq!(sim.ipfs.holders(&third), [1, 2]);
    });
}

#[test]
fn rollback_lasts_until_the_source_changes() {
    simulate(0, async {
        let sim = following(&[]).await;
        until_current(&sim, &offer(&sim, 1, USUAL)).await;

        sim.peer(2).view().rollback("docs", None).await.unwrap();
        let detail = until_state(&sim, FollowState::Differs).await;
        assert!(detail.contains("names rollback docs 2"), "{detail}");
        sleep(mins(10)).await;
        until_current(&sim, &Content::new(0)).await;

        until_current(&sim, &offer(&sim, 2, USUAL)).await;
    });
}

#[test]
fn mirror_goes_back_with_its_source_even_if_that_happens_during_a_restart() {
    simulate(0, async {
        let mut sim = following(&[]).await;
        until_state(&sim, FollowState::UpToDate).await;
        let first = Content::new(0);
        let second = offer(&sim, 1, USUAL);
        until_current(&sim, &second).await;

        sim.ipfs.point_source(Some(&first));
        until_current(&sim, &first).await;
        sleep(mins(2)).await;

        for at in FOLLOWERS {
            sim.crash(at).await;
        }
        sim.ipfs.point_source(Some(&second));
        sim.start_all(&FOLLOWERS).await;
        until_current(&sim, &second).await;
        assert_eq!(docs(&sim, 0).await.versions.len(), 2);
    });
}

#[test]
fn returning_follower_does_not_undo_a_rollback() {
    simulate(0, async {
        let mut sim = following(&[]).await;
        sleep(mins(2)).await;
        sim.crash(0).await;
        until_current(&sim, &offer(&sim, 1, USUAL)).await;
        sim.peer(1).view().rollback("docs", None).await.unwrap();
        until_current(&sim, &Content::new(0)).await;

        sim.start_all(&[0]).await;
        until_state(&sim, FollowState::Differs).await;
        sleep(mins(10)).await;
        let current = docs(&sim, 0).await.current.unwrap();
        assert_eq!(current.cid, Content::new(0).cid);
    });
}

#[test]
fn older_record_is_never_followed_but_a_newer_one_may_go_back() {
    simulate(0, async {
        let sim = following(&[]).await;
        sim.ipfs.number_record(2);
        let second = offer(&sim, 1, USUAL);
        until_current(&sim, &second).await;
        sleep(mins(2)).await;

        sim.ipfs.number_record(1);
        sim.ipfs.point_source(Some(&Content::new(0)));
        let detail = until_state(&sim, FollowState::Failed).await;
        assert!(detail.contains("has seen 2"), "{detail}");
        sleep(mins(10)).await;
        assert_eq!(docs(&sim, 0).await.current.unwrap().cid, second.cid);

        sim.ipfs.number_record(3);
        until_current(&sim, &Content::new(0)).await;
    });
}

#[test]
fn new_versions_stay_on_the_peers_of_the_current_one() {
    simulate(0, async {
        let sim = following(&[]).await;
        let holders = sim.ipfs.holders(&Content::new(0));
        for n in 1..5 {
            let next = offer(&sim, n, USUAL);
            until_current(&sim, &next).await;
            assert_eq!(sim.ipfs.holders(&next), holders);
        }
    });
}

#[test]
fn source_that_lies_about_its_size_is_read_once_up_to_the_limit() {
    simulate(0, async {
        let sim = following(&[]).await;
        let large = offer(&sim, 1, TOO_LARGE);
        sim.ipfs.understate_size(&large);

        let detail = until_state(&sim, FollowState::Refused).await;
        assert!(detail.contains("larger than the limit"), "{detail}");
        assert!(has_warning(&sim).await);
        assert!(sim.ipfs.copies(&large).is_empty());

        sim.ipfs.collect_garbage(0);
        sleep(mins(10)).await;
        assert!(sim.ipfs.stored(0, &large).is_empty());
        assert!(sim.peer(0).allocation(large.cid).await.is_err());
    });
}

#[test]
fn health_mentions_a_vanished_source_only_after_a_day() {
    simulate(0, async {
        let sim = following(&[]).await;
        sim.ipfs.point_source(None);
        until_state(&sim, FollowState::Failed).await;
        assert!(!has_warning(&sim).await);

        sim.skip_days(1);
        sim.until("a warning", mins(5), async || has_warning(&sim).await)
            .await;

        sim.ipfs.point_source(Some(&Content::new(0)));
        sim.until("no warning", mins(5), async || !has_warning(&sim).await)
            .await;
    });
}

#[test]
fn slow_follower_does_not_switch_back_to_older_content() {
    simulate(0, async {
        let sim = following(&[]).await;
        sim.ipfs.set_block_time(0, secs(60));
        offer(&sim, 1, USUAL);
        sim.ipfs.set_refusal(0, Some("the disk is full"));
        sleep(secs(65)).await;

        let latest = offer(&sim, 2, USUAL);
        until_current(&sim, &latest).await;
        sleep(mins(30)).await;
        assert_eq!(docs(&sim, 0).await.current.unwrap().cid, latest.cid);
    });
}

/// A random history of the source and of the network.
struct History {
    sim: Sim,
    chance: Chance,
    /// The acceptable content that the source has offered, and the unacceptable.
    good: Vec<Content>,
    bad: Vec<Content>,
    /// The content that each follower had as a version at the last look.
    kept: [BTreeSet<Content>; 2],
}

impl History {
    fn step(&mut self) {
        let sim = &self.sim;
        let n = self.good.len() + self.bad.len();
        match self.chance.below(9) {
            0..=2 => self.good.push(offer(sim, n, USUAL)),
            3 => sim.ipfs.point_source(Some(&self.chance.pick(&self.good))),
            4 => sim.ipfs.point_source(None),
            5 => withdraw(sim, &self.good[self.good.len() - 1]),
            6 => {
                let n_blocks = self.chance.pick(&[TOO_LARGE, TOO_SMALL]);
                let content = offer(sim, n, n_blocks);
                sim.ipfs.understate_size(&content);
                self.bad.push(content);
            }
            7 => sim.partition(&[self.chance.pick(&FOLLOWERS)]),
            _ => sim.partition(&[]),
        }
    }

    /// Checks that no version is released unless a later one is complete. A follower that is cut
    /// off still lists the versions that the others have released.
    async fn check(&mut self) {
        let mut latest: Option<NameVersion> = None;
        let mut has_released = false;
        for via in FOLLOWERS {
            let name = docs(&self.sim, via).await;
            let versions = name.versions.iter().map(|one| Content::of(one.cid));
            let kept: BTreeSet<Content> = versions.collect();
            assert!(self.bad.iter().all(|content| !kept.contains(content)));

            has_released |= !kept.is_superset(&self.kept[via]);
            self.kept[via] = kept;
            let currents = latest.into_iter().chain(name.current);
            latest = currents.max_by_key(|version| version.stamp);
        }

        let holders = self.sim.ipfs.holders(&Content::of(latest.unwrap().cid));
        assert!(!holders.is_empty());
        assert!(!has_released || holders.len() >= 2, "{holders:?}");
    }

    /// Heals the network, gives up versions that nobody has, and expects the next one to arrive.
    async fn finish(&self) {
        let sim = &self.sim;
        sim.partition(&[]);
        let last = offer(sim, 1000, USUAL);
        sleep(mins(10)).await;

        for version in docs(sim, 0).await.versions {
            let is_lost = sim.ipfs.copies(&Content::of(version.cid)).is_empty();
            if version.state == VersionState::Pending && is_lost {
                sim.peer(0)
                    .view()
                    .remove("docs", Some(&version.id))
                    .await
                    .unwrap();
            }
        }
        until_current(sim, &last).await;
    }
}

#[test]
fn no_version_is_released_unless_a_later_one_is_complete() {
    histories("following", 12, |seed| {
        simulate(seed, async {
            let go_peers: &[usize] = if seed % 3 == 2 { &[2] } else { &[] };
            let mut history = History {
                sim: following(go_peers).await,
                chance: Chance::new(seed),
                good: vec![Content::new(0)],
                bad: Vec::new(),
                kept: Default::default(),
            };

            for _ in 0..15 {
                history.step();
                for _ in 0..=history.chance.below(30) {
                    sleep(secs(5)).await;
                    history.check().await;
                }
            }
            history.finish().await;
        });
    });
}
