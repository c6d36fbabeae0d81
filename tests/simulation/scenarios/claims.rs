//! Content stays for as long as any party has a claim on it, whatever the other parties do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_compat::api::{ClusterApi, FetchLimits, Operations as _, PinRequest, Requester};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::testing::samples::peer;
use cluster_compat::types::{Party, Pin, PinEdit, PinOptions};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, NO_SPACE, Sim, mins, on, replicas, secs, simulate};

const N_PEERS: usize = 3;
const N_CONTENTS: usize = 4;

fn parties(sim: &Sim, at: usize, content: &Content) -> BTreeSet<Party> {
    let pin = sim.disk(at).pinset().get(&content.cid).unwrap();
    pin.iter()
        .flat_map(Pin::claims)
        .map(|claim| claim.party)
        .collect()
}

fn collect_garbage(sim: &Sim) {
    (0..sim.ids.len()).for_each(|at| sim.ipfs.collect_garbage(at));
}

async fn kubo_mode(n_peers: usize) -> Sim {
    Sim::started_with(n_peers, |_, config| {
        config.ipfsproxy.value.mode = "kubo".into();
        config.cluster.state_sync_interval = Duration::from_secs(10);
    })
    .await
}

/// A random history of requests, and the claims that it should leave.
struct History {
    sim: Sim,
    chance: Chance,
    /// The expiry time of each claim, by the number of its content.
    claims: BTreeMap<(usize, Party), Time>,
    /// The content that is the root of the first peer's MFS.
    mfs: Option<usize>,
    is_partitioned: bool,
}

impl History {
    /// Returns a party and the API that it uses. During a partition, each party stays on one side.
    fn client(&mut self) -> (Party, usize, Arc<dyn ClusterApi>, Requester) {
        let all = [
            Party::users(),
            Party::secret("a"),
            Party::secret("b"),
            Party::upper_cluster(peer(1)),
            Party::upper_cluster(peer(2)),
        ];
        let n = self.chance.below(all.len() + 2) % all.len();
        let via = if self.is_partitioned {
            n % N_PEERS
        } else {
            self.chance.below(N_PEERS)
        };
        let requester = if all[n].is_client() {
            Requester::User
        } else {
            Requester::UpperCluster
        };
        (
            all[n].clone(),
            via,
            self.sim.peer(via).acting_for(all[n].clone()).unwrap(),
            requester,
        )
    }

    async fn claim(&mut self, n: usize) {
        let (party, via, api, requester) = self.client();
        let content = Content::new(n);
        let mut options = [
            replicas(1, 1),
            replicas(1, 2),
            replicas(-1, -1),
            PinOptions::default(),
        ][self.chance.below(4)]
        .clone();
        if party.is_client() && self.chance.one_in(3) {
            options.expire_at = Time::now().add(Duration::from_secs(20)).truncate_to_secs();
        }
        let mut expire_at = options.expire_at;
        let pin = Pin::with_options(content.cid, options.clone());
        self.sim.ipfs.put(via, &content);
        let mut request = PinRequest::new(pin.clone(), requester);
        let written = match self.chance.below(if party.is_client() { 6 } else { 3 }) {
            0 => api
                .fetch_and_pin(request, FetchLimits::default())
                .try_collect::<Vec<_>>()
                .await
                .map(drop),
            kind @ (1 | 2) => {
                request.is_stored = kind == 1;
                api.merge_pin(request).await.map(drop)
            }
            3 => api
                .pin_path(&format!("/ipfs/{}", content.cid), options)
                .await
                .map(drop),
            _ => api.pin(pin).await.map(drop),
        };
        assert_eq!(written, Ok(()), "{party} pins {n}");
        if let Some(own) = self
            .claims
            .get(&(n, party.clone()))
            .filter(|_| party.is_restricted())
        {
            expire_at = cluster_compat::types::later_expiry(expire_at, *own);
        }
        self.claims.insert((n, party), expire_at);
    }

    async fn end_claims(&mut self, n: usize) {
        let (party, _, api, requester) = self.client();
        let cid = Content::new(n).cid;
        if party.is_restricted() {
            return assert_eq!(
                api.release_pin(cid, requester).await.unwrap_err().status(),
                403
            );
        }
        let successor = self
            .claims
            .keys()
            .map(|(other, _)| *other)
            .find(|other| *other != n && self.is_permanent(*other));
        let kind = if party.is_client() {
            self.chance.below(6)
        } else {
            0
        };
        let ended = match (kind, successor.map(|other| Content::new(other).cid)) {
            // The users' requests also end the claims of others, which may be renewed on the other
            // side.
            _ if self.is_partitioned && party.is_client() => return,
            (1, Some(successor)) => api.release_pin_for(cid, successor, requester).await,
            (2, Some(successor)) => api.release_pin_after(cid, successor, requester).await,
            (3, _) if self.mfs != Some(n) => api.unpin(cid).await.map(drop),
            (4, _) if self.mfs != Some(n) => {
                api.unpin_path(&format!("/ipfs/{cid}")).await.map(drop)
            }
            _ => api.release_pin(cid, requester).await,
        };
        assert!(
            ended
                .as_ref()
                .map_or_else(|cause| cause.status() == 404, |()| true),
            "{ended:?}"
        );
        let before = self.claims.clone();
        let is_override = matches!(kind, 3 | 4) && self.mfs != Some(n);
        self.claims.retain(|(of, other), _| {
            *of != n || !(is_override || *other == party || party.is_client() && other.is_client())
        });
        if is_override
            && ended.is_ok()
            && before
                .keys()
                .any(|(of, other)| *of == n && other.is_client())
            && self.is_permanent_in(&before, n)
            && self.chance.one_in(2)
        {
            api.files().unwrap().restore_pin(cid, false).await.unwrap();
            self.claims = before;
        }
        // A successor that is removed before it is checked would leave the claims.
        sleep(secs(5)).await;
    }

    fn is_permanent(&self, n: usize) -> bool {
        self.is_permanent_in(&self.claims, n)
    }

    fn is_permanent_in(&self, claims: &BTreeMap<(usize, Party), Time>, n: usize) -> bool {
        !self.sim.ipfs.holders(&Content::new(n)).is_empty()
            && claims.iter().all(|((of, _), at)| *of != n || at.is_zero())
    }

    async fn step(&mut self, has_partitions: bool) {
        let n = self.chance.below(N_CONTENTS);
        match self.chance.below(12) {
            0..6 => self.claim(n).await,
            6..9 => self.end_claims(n).await,
            9 if !self.is_partitioned
                && self
                    .claims
                    .get(&(n, Party::users()))
                    .is_some_and(|at| at.is_zero()) =>
            {
                let edit = PinEdit {
                    name: Some("edited".into()),
                    replication_factor_min: Some(1),
                    replication_factor_max: Some(1),
                    ..PinEdit::default()
                };
                self.sim
                    .peer(self.chance.below(N_PEERS))
                    .edit(Content::new(n).cid, edit)
                    .await
                    .unwrap();
            }
            10 => {
                self.sim.write_mfs(0, &Content::new(n)).await;
                self.mfs = Some(n);
            }
            11 if has_partitions => {
                self.is_partitioned = !self.is_partitioned;
                self.sim
                    .partition(if self.is_partitioned { &[0] } else { &[] });
                // After a partition, the peers need a moment to exchange their writes and metrics.
                sleep(secs(if self.is_partitioned { 0 } else { 90 })).await;
            }
            _ => {}
        }
    }

    /// Collects garbage on all daemons, and checks that the content of each live claim is left.
    fn check_content(&self) {
        collect_garbage(&self.sim);
        for ((n, party), _) in self
            .claims
            .iter()
            .filter(|(_, at)| at.is_zero() || **at > Time::now())
        {
            assert!(
                !self.sim.ipfs.copies(&Content::new(*n)).is_empty(),
                "content {n} of {party} is lost"
            );
        }
    }
}

#[test]
fn content_stays_while_any_claim_is_live_in_random_histories() {
    histories("claims", 24, |seed| {
        simulate(seed, async {
            let sim = kubo_mode(N_PEERS).await;
            let has_partitions = seed % 2 == 1;
            let mut history = History {
                sim,
                chance: Chance::new(seed),
                claims: BTreeMap::new(),
                mfs: None,
                is_partitioned: false,
            };
            for _ in 0..60 {
                history.step(has_partitions).await;
                history.check_content();
                sleep(secs(3)).await;
                history.check_content();
            }
            history.sim.partition(&[]);
            sleep(mins(5)).await;
            history.check_content();
            for (n, at) in (0..N_CONTENTS).flat_map(|n| (0..N_PEERS).map(move |at| (n, at))) {
                let live = history
                    .claims
                    .iter()
                    .filter(|((of, _), at)| *of == n && at.is_zero());
                let expected: BTreeSet<Party> = live.map(|((_, party), _)| party.clone()).collect();
                let (internal, found): (BTreeSet<Party>, _) =
                    parties(&history.sim, at, &Content::new(n))
                        .into_iter()
                        .partition(Party::is_internal);
                // A claim on one side of a partition undoes the removal of the whole pin on the
                // other.
                assert!(
                    found == expected || has_partitions && found.is_superset(&expected),
                    "{n}: {found:?}, not {expected:?}"
                );
                assert!(
                    internal.len() == usize::from(history.mfs == Some(n)) || has_partitions,
                    "{n}: {internal:?}"
                );
            }
        });
    });
}

#[test]
fn claims_on_both_sides_of_a_partition_survive_with_the_highest_replication() {
    for wide in [0, 1] {
        simulate(0, async {
            let sim = Sim::started_without_repair(3).await;
            let content = Content::new(0);
            sim.partition(&[0]);
            for (via, party) in [Party::users(), Party::secret("ci")]
                .into_iter()
                .enumerate()
            {
                sim.ipfs.put(via, &content);
                let options = if via == wide {
                    replicas(3, 3)
                } else {
                    on(&[via])
                };
                sim.peer(via)
                    .acting_for(party)
                    .unwrap()
                    .pin(Pin::with_options(content.cid, options))
                    .await
                    .unwrap();
            }
            // The write with fewer replicas is the higher one in the DAG.
            sim.pin(1 - wide, &Content::new(1), on(&[1 - wide]))
                .await
                .unwrap();
            let narrow = sim.peer(1 - wide);
            let party = if wide == 0 {
                Party::secret("ci")
            } else {
                Party::users()
            };
            let renamed = PinOptions {
                name: "again".into(),
                ..on(&[1 - wide])
            };
            narrow
                .acting_for(party)
                .unwrap()
                .pin(Pin::with_options(content.cid, renamed))
                .await
                .unwrap();
            sim.partition(&[]);
            sim.until_on(std::slice::from_ref(&content), &[0, 1, 2], mins(10))
                .await;
            assert_eq!(
                parties(&sim, 2, &content),
                [Party::users(), Party::secret("ci")].into()
            );
        });
    }
}

#[test]
fn replaced_pin_stays_until_its_successor_is_replicated_even_if_its_peer_is_lost() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        let old = sim.store(1, 0..1, on(&[1])).await.remove(0);
        let new = Content::new(1);
        sim.pin(0, &new, on(&[1])).await.unwrap();
        sim.peer(0)
            .release_pin_for(old.cid, new.cid, Requester::User)
            .await
            .unwrap();
        sleep(secs(5)).await;
        sim.crash(0).await;
        sleep(mins(20)).await;
        collect_garbage(&sim);
        assert_eq!(sim.ipfs.holders(&old), [1]);
        sim.ipfs.put(2, &new);
        sim.until("the old pin is removed", mins(30), async || {
            sim.ipfs.holders(&old).is_empty()
        })
        .await;
        assert_eq!(sim.ipfs.holders(&new), [1]);
    });
}

#[test]
fn updated_pin_stays_if_its_successor_is_given_up() {
    simulate(0, async {
        let sim = Sim::started_without_repair(2).await;
        let old = sim.store(0, 0..1, on(&[1])).await.remove(0);
        let new = Content::new(1);
        sim.pin(0, &new, on(&[1])).await.unwrap();
        sim.peer(0)
            .release_pin_after(old.cid, new.cid, Requester::User)
            .await
            .unwrap();
        sim.peer(0).unpin(new.cid).await.unwrap();
        sleep(mins(1)).await;
        assert_eq!(parties(&sim, 1, &old), [Party::users()].into());
    });
}

#[test]
fn content_that_mfs_links_to_survives_an_unpin_through_another_peer() {
    simulate(0, async {
        let sim = kubo_mode(2).await;
        let linked = sim.store(1, 0..1, on(&[1])).await.remove(0);
        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.write_mfs(0, &Content::new(1)).await;
        sim.peer(0).on_mfs_link(linked.cid).await;
        sleep(secs(1)).await;
        sim.peer(1).unpin(linked.cid).await.unwrap();
        sleep(mins(5)).await;
        assert_eq!(sim.ipfs.holders(&linked), [1]);
        sim.ipfs.set_refusal(1, None);
        sim.until("the root takes its place", mins(30), async || {
            sim.ipfs.holders(&linked).is_empty()
        })
        .await;
    });
}

#[test]
fn newer_mfs_root_stays_after_the_peer_or_its_daemon_is_restored_from_an_image() {
    for restores_peer in [false, true] {
        simulate(0, async {
            let mut sim = kubo_mode(2).await;
            let roots = [0, 1, 2].map(Content::new);
            sim.write_mfs(0, &roots[0]).await;
            sleep(secs(30)).await;
            let disk = sim.disk(0).image();
            let repo = sim.ipfs.image(0);
            sim.write_mfs(0, &roots[1]).await;
            sleep(secs(30)).await;
            assert_eq!(
                (sim.ipfs.holders(&roots[0]), sim.ipfs.holders(&roots[1])),
                (vec![], vec![0, 1])
            );
            sim.ipfs.restore(0, repo);
            if restores_peer {
                sim.replace_disk(0, disk).await;
                sim.start_all(&[0]).await;
            }
            sim.write_mfs(0, &roots[2]).await;
            sleep(mins(5)).await;
            collect_garbage(&sim);
            assert!(
                sim.ipfs.holders(&roots[1]).contains(&1)
                    && sim.ipfs.holders(&roots[2]).contains(&1)
            );
        });
    }
}

#[test]
fn newer_mfs_root_stays_if_a_write_bypasses_the_proxy_of_a_restored_daemon() {
    // Either the check of MFS or the tracker notices the loss first.
    for delay in (0..60).step_by(10) {
        simulate(0, async {
            let sim = kubo_mode(2).await;
            let roots = [0, 1].map(Content::new);
            let repo = sim.ipfs.image(0);
            sim.write_mfs(0, &roots[0]).await;
            sleep(secs(30 + delay)).await;

            sim.ipfs.restore(0, repo);
            sim.ipfs.set_mfs(0, &roots[1]);
            sleep(mins(5)).await;
            collect_garbage(&sim);

            for root in &roots {
                assert!(sim.ipfs.holders(root).contains(&1), "{delay} s");
            }
        });
    }
}

#[test]
fn newer_mfs_root_stays_if_the_daemon_is_restored_between_two_writes() {
    simulate(0, async {
        let sim = kubo_mode(2).await;
        let roots = [0, 1, 2].map(Content::new);
        let repo = sim.ipfs.image(0);
        sim.write_mfs(0, &roots[0]).await;
        sleep(secs(30)).await;

        sim.write_mfs(0, &roots[1]).await;
        sim.ipfs.restore(0, repo);
        sim.write_mfs(0, &roots[2]).await;
        sleep(mins(5)).await;
        collect_garbage(&sim);

        assert!(sim.ipfs.holders(&roots[0]).contains(&1));
        assert!(sim.ipfs.holders(&roots[2]).contains(&1));
    });
}

#[test]
fn failed_write_leaves_the_daemon_with_the_pin_that_it_had() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let content = Content::new(0);
        let direct = PinOptions {
            mode: cluster_compat::types::PinMode::Direct,
            ..on(&[0])
        };
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, direct).await.unwrap();
        sleep(secs(5)).await;
        // The daemon fetches and pins the whole DAG before the allocation fails.
        let request = PinRequest::new(
            Pin::with_options(content.cid, replicas(2, 2)),
            Requester::User,
        );
        sim.peer(0)
            .fetch_and_pin(request, FetchLimits::default())
            .try_collect::<Vec<_>>()
            .await
            .unwrap_err();
        assert_eq!(sim.ipfs.is_recursive(0, &content), Some(true));
        sleep(secs(5)).await;
        assert_eq!(sim.ipfs.is_recursive(0, &content), Some(false));
    });
}
